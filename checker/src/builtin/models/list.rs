//! An append-only list.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `append v` | `ok` | appends `v` |
//! | `append v` | `fail` | no effect |
//! | `append v` | `info` | may take effect at any later time |
//! | `read` | `ok` with a vector or list | the whole list, in order; nil is empty |
//! | `read` | `fail`, `info` | ignored |
//!
//! The initial value is a vector or list, and is empty by default.

use labrys_history::{Operation, Value};

use super::register::REGISTER;
use super::register_call::RegisterCall;
use super::register_initial::{self, TimedCall};
use super::{ModelChoiceError, shape};
use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Levels, Property,
    Texts, Time,
};
use crate::linearizable::Linearizable;
use crate::support::persistent::Chain;
use crate::types::class::{Class, ClassCall};
use crate::types::initial::Candidates;
use crate::types::model::{Meaning, Model, ModelError};

pub(crate) static LIST: Declaration = Declaration {
    name: "list",
    description: "append, read; --initial ELEMENTS (default: [])",
    functions: &[Function::update(&["append"]), Function::query(&["read"])],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::Plain,
    inference: Inference::Candidates {
        candidates,
        is_plausible: register_initial::is_plausible,
        open: None,
    },
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[&REGISTER] },
    property: Property::Linearizable {
        start: |initial| List::with_initial(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    not_checked: &[],
};

fn candidates(operations: &[Operation<'_>]) -> Candidates {
    let on_register = |call| match call {
        ListCall::Append(element) => Some(RegisterCall::Append(element)),
        ListCall::Read(list) => Some(RegisterCall::Read(list)),
    };
    register_initial::candidates(&TimedCall::all(&List::default(), operations, on_register))
}

/// Explanations show lists up to this length in full.
const SHOWN_WHOLE: usize = 12;

/// A call on a list, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ListCall {
    Append(Value),
    Read(Value),
}

fn elements(vector: &Value) -> &[Value] {
    vector.as_sequence().unwrap_or_default()
}

/// Returns whether the list equals the result of a read. Compares from the end, in O(n).
fn is_equal(current: &Chain<Value>, read: &[Value]) -> bool {
    current.len() == read.len() && current.backwards().eq(read.iter().rev())
}

/// The model `list`.
#[derive(Clone, Debug)]
pub struct List {
    /// The initial elements, as a vector.
    initial: Value,
}

impl Default for List {
    fn default() -> List {
        List { initial: Value::vector(Vec::new()) }
    }
}

impl List {
    /// Parses `--initial`, which must be a vector or list.
    pub fn with_initial(initial: &Value) -> Result<List, ModelChoiceError> {
        match initial.as_sequence() {
            None if initial.is_nil() => Ok(List::default()),
            Some(elements) => Ok(List { initial: Value::vector(elements.to_vec()) }),
            None => Err(LIST.wrong_initial("elements, such as [1 2]", initial)),
        }
    }
}

impl Model for List {
    type State = Chain<Value>;
    type Call = ListCall;

    fn name(&self) -> &str {
        LIST.name
    }

    fn init(&self) -> Chain<Value> {
        elements(&self.initial).iter().cloned().collect()
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<ListCall>, ModelError> {
        match operation.f() {
            "append" => {
                Ok(shape::of_update(operation, ListCall::Append(operation.value().clone())))
            }
            "read" => shape::of_result(&LIST, operation, "a vector or list", |read| match read {
                Value::Nil => Some(ListCall::Read(Value::vector([]))),
                Value::Vector(elements) | Value::List(elements) => {
                    Some(ListCall::Read(Value::Vector(elements.clone())))
                }
                _ => None,
            }),
            _ => Err(LIST.unknown_function(operation)),
        }
    }

    fn step(&self, current: &Chain<Value>, call: &ListCall) -> Option<Chain<Value>> {
        match call {
            ListCall::Append(value) => Some(current.with(value.clone())),
            ListCall::Read(read) => is_equal(current, elements(read)).then(|| current.clone()),
        }
    }

    fn refusal(&self, current: &Chain<Value>, call: &ListCall) -> String {
        let (ListCall::Read(read) | ListCall::Append(read)) = call;
        let read = elements(read);
        let current = current.forwards();
        if read.len().max(current.len()) <= SHOWN_WHOLE {
            let read = shape::format_list(read);
            let current = shape::format_list(current);
            return format!("read {read}, but the list is {current}");
        }
        match read.iter().zip(&current).position(|(read, &current)| read != current) {
            Some(position) => {
                let read = &read[position];
                let current = current[position];
                format!("read {read} as element {position}, but the list has {current} there")
            }
            None => match (read.get(current.len()), current.get(read.len())) {
                (Some(extra), _) => format!("read {extra} after the end of the list"),
                (None, Some(next)) => format!("did not read {next} at the end of the list"),
                (None, None) => String::new(),
            },
        }
    }

    /// The list only grows, so a read can become legal only if the current list is a prefix of its
    /// result.
    fn is_unreachable(&self, current: &Chain<Value>, call: &ListCall) -> bool {
        let ListCall::Read(read) = call else { return false };
        let is_prefix =
            elements(read).get(..current.len()).is_some_and(|begin| is_equal(current, begin));
        !is_prefix
    }

    fn class(&self) -> Option<Class> {
        Some(Class::Register { initial: self.initial.clone() })
    }

    fn role<'c>(&self, call: &'c ListCall) -> Option<ClassCall<'c>> {
        Some(match call {
            ListCall::Append(value) => ClassCall::Append(value),
            ListCall::Read(elements) => ClassCall::Read(elements),
        })
    }

    fn heap_bytes(&self, current: &Chain<Value>) -> usize {
        current.own_bytes()
    }

    fn describe_call(&self, call: &ListCall) -> String {
        match call {
            ListCall::Append(value) => format!("append {value}"),
            ListCall::Read(read) => format!("read → {}", shape::format_list(elements(read))),
        }
    }

    fn describe_state(&self, current: &Chain<Value>) -> String {
        format!("list = {}", shape::format_list(current.forwards()))
    }
}

#[cfg(test)]
mod tests {
    use labrys_history::Value;
    use labrys_seed::Rng;
    use rand::RngExt as _;

    use crate::builtin::models::testing::{Answer, Called, Object, agrees_with_brute_force};

    /// A list with `VALUES` distinct elements.
    struct Elements<const VALUES: i64>;

    impl<const VALUES: i64> Object for Elements<VALUES> {
        type State = Vec<Value>;
        const NAME: &'static str = "list";

        fn start(rng: &mut Rng) -> (Value, Vec<Value>) {
            match rng.random_range(0..4) {
                0 => (Value::List(vec![Value::Int(1)].into()), vec![Value::Int(1)]),
                _ => (Value::Nil, Vec::new()),
            }
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let (f, argument) = match rng.random_range(0..2) {
                0 => ("append", Value::Int(rng.random_range(0..VALUES))),
                _ => ("read", Value::Nil),
            };
            Called { process, key: None, f, argument }
        }

        fn answers(state: &Vec<Value>, call: &Called) -> Vec<(Answer, Vec<Value>)> {
            if call.f == "read" {
                return vec![
                    (Answer::Ok(Value::vector(state.clone())), state.clone()),
                    (Answer::Ok(Value::List(state.clone().into())), state.clone()),
                ];
            }
            let after = [state.as_slice(), std::slice::from_ref(&call.argument)].concat();
            vec![(Answer::Ok(call.argument.clone()), after)]
        }
    }

    #[test]
    fn the_model_agrees_with_brute_force() {
        agrees_with_brute_force::<Elements<3>>("append, read");
    }

    #[test]
    fn the_model_agrees_with_brute_force_on_unique_elements() {
        agrees_with_brute_force::<Elements<12>>("append, read");
    }
}
