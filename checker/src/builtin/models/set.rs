//! A set with `add`, `remove`, `contains` and `read`.
//!
//! The meaning of each operation and its completion:
//!
//! - `add v` → `ok`: inserts `v` if absent.
//! - `add v` → `ok true`: inserts `v`, which was absent.
//! - `add v` → `ok false`; `fail` with the error `present` or `precondition-failed`: `v` was
//!   present.
//! - `remove v` → `ok`: removes `v` if present.
//! - `remove v` → `ok true`: removes `v`, which was present.
//! - `remove v` → `ok false`; `fail` with the error `absent` or `not-found`: `v` was absent.
//! - `add v`, `remove v` → any other `fail`: no effect.
//! - `add v`, `remove v` → `info`: may take effect at any later time.
//! - `contains v` → `ok true`, `ok false`, `ok [v true]`, `ok [v false]`: whether `v` was present.
//! - `read` → `ok` with a set, vector or list: all members; a duplicate is a violation.
//! - `contains v`, `read` → `ok nil`, `not-found`: `v` was absent; for `read`, the set was empty.
//! - `contains v`, `read` → `fail`, `info`: ignored.
//!
//! The initial value is a set, vector or list, and is empty by default.
//!
//! If the history has no `read`, operations on different values are independent, so each value is
//! checked as its own partition. The state is a bit mask if the history has at most 64 distinct
//! values, and a persistent tree otherwise.

use labrys_history::{Operation, Value};
use rustc_hash::FxHashSet;

use super::register::REGISTER;
use super::{ModelChoiceError, shape};
use crate::builtin::declaration::{
    Argument, Clients, Declaration, Detection, Function, InitialValue, Keys, Levels, Mode,
    Property, Returns, Texts, Time,
};
use crate::builtin::inference::{self, Belief, preexisting};
use crate::linearizable::Linearizable;
use crate::support::persistent::Entries;
use crate::types::access::{Access, Effect};
use crate::types::class::{Class, ClassCall};
use crate::types::model::{Meaning, Model, ModelError};

pub(crate) static SET: Declaration = Declaration {
    name: "set",
    description: "members: add, remove, contains, read; --initial MEMBERS (default: #{})",
    functions: &[
        Function::new(&["add"], Argument::Value, Returns::Boolean),
        Function::new(&["remove"], Argument::Value, Returns::Boolean),
        Function::call(&["contains"]).with_mode(Mode::Read),
        Function::query(&["read"]),
    ],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::Plain,
    inference: preexisting::inference(open),
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[&REGISTER] },
    property: Property::Linearizable {
        start: |initial| Set::with_initial(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    not_checked: &[],
};

/// The maximum number of distinct values for a bit mask.
const BITS: usize = u64::BITS as usize;

/// A value and its bit in [`Members::Few`]. The bit is 0 if the state is a tree.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    value: Value,
    bit: u64,
}

/// A call on a set, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SetCall {
    /// Sets the membership of a value.
    Put(Member, bool),
    /// Like `Put`, but legal only if it changes the set.
    Change(Member, bool),
    Contains(Member, bool),
    /// A read of all members.
    Members {
        /// In ascending order.
        values: Vec<Value>,
        /// The bit mask, if the state is a bit mask and `values` has no duplicates.
        bits: Option<u64>,
    },
}

/// The state of a set.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Members {
    /// One bit for each value of the history.
    Few(u64),
    Many(Entries<Value, ()>),
}

impl Members {
    fn contains(&self, member: &Member) -> bool {
        match self {
            Members::Few(bits) => bits & member.bit != 0,
            Members::Many(members) => members.contains(&member.value),
        }
    }

    /// Returns the state with `member` inserted or removed.
    fn after(&self, member: &Member, is_in: bool) -> Members {
        match self {
            Members::Few(bits) if is_in => Members::Few(bits | member.bit),
            Members::Few(bits) => Members::Few(bits & !member.bit),
            Members::Many(members) if is_in => Members::Many(members.with_member(&member.value)),
            Members::Many(members) if members.contains(&member.value) => {
                Members::Many(members.without(&member.value))
            }
            Members::Many(_) => self.clone(),
        }
    }
}

/// The model `set`.
#[derive(Clone, Debug, Default)]
pub struct Set {
    initial: Entries<Value, ()>,
    /// All values of the history in ascending order, if they fit in a bit mask.
    few: Option<Vec<Value>>,
    /// Whether each value is a partition.
    is_split: bool,
    /// The values that are added more than once; `None` before [`Model::prepared`]. A value that is
    /// added only once, and is not initially present, is always absent before its `add`.
    added_again: Option<FxHashSet<Value>>,
}

impl Set {
    /// Parses `--initial`, which must be a collection.
    pub fn with_initial(initial: &Value) -> Result<Set, ModelChoiceError> {
        let members = shape::elements(initial)
            .ok_or_else(|| SET.wrong_initial("members, such as #{1 2}", initial))?;
        Ok(Set {
            initial: members.iter().map(|member| (member.clone(), ())).collect(),
            ..Set::default()
        })
    }

    /// Returns the initial values and those of the history in ascending order, or `None` if they do
    /// not fit in a bit mask.
    fn few_values(&self, operations: &[Operation]) -> Option<Vec<Value>> {
        let initial = self.initial.iter().take(BITS + 1).map(|(member, ())| member.clone());
        let mut values: Vec<Value> = initial.collect();
        for value in operations.iter().flat_map(values_of) {
            if let Err(position) = values.binary_search(value) {
                values.insert(position, value.clone());
            }
            if values.len() > BITS {
                return None;
            }
        }
        (values.len() <= BITS).then_some(values)
    }

    fn bit(&self, value: &Value) -> u64 {
        let Some(few) = &self.few else { return 0 };
        1 << few.binary_search(value).expect("the model was prepared for this history")
    }

    fn member(&self, value: &Value) -> Member {
        Member { value: value.clone(), bit: self.bit(value) }
    }

    /// Returns the members in ascending order.
    fn members<'s>(&'s self, state: &'s Members) -> Vec<&'s Value> {
        match state {
            Members::Few(bits) => {
                let few = (0_u32..).zip(self.few.iter().flatten());
                few.filter(|&(number, _)| bits >> number & 1 == 1).map(|(_, value)| value).collect()
            }
            Members::Many(members) => members.iter().map(|(member, ())| member).collect(),
        }
    }

    /// Interprets an `add` or a `remove`. `unchanged` is the error that says that the set did not
    /// change: `present` for an `add`, and `absent` for a `remove`.
    fn update(&self, operation: &Operation, is_added: bool, unchanged: &str) -> Meaning<SetCall> {
        let member = self.member(operation.value());
        let standard_error =
            if is_added { super::register::PRECONDITION_FAILED } else { shape::NOT_FOUND };
        if shape::failed_with(operation, unchanged) || shape::failed_with(operation, standard_error)
        {
            return Meaning::Completed(SetCall::Contains(member, is_added));
        }
        match operation.result() {
            Some(Value::Bool(is_changed)) if *operation.value() != Value::Bool(*is_changed) => {
                Meaning::Completed(if !is_changed {
                    SetCall::Contains(member, is_added)
                } else if is_added && self.is_added_once(&member.value) {
                    SetCall::Put(member, true)
                } else {
                    SetCall::Change(member, is_added)
                })
            }
            _ => shape::of_update(operation, SetCall::Put(member, is_added)),
        }
    }

    fn is_added_once(&self, value: &Value) -> bool {
        !self.initial.contains(value)
            && self.added_again.as_ref().is_some_and(|again| !again.contains(value))
    }

    fn contains_meaning(&self, operation: &Operation) -> Result<Meaning<SetCall>, ModelError> {
        let contains = |answer| SetCall::Contains(self.member(operation.value()), answer);
        if shape::failed_with(operation, shape::NOT_FOUND) {
            return Ok(Meaning::Completed(contains(false)));
        }
        shape::of_result(&SET, operation, "true or false", |result| {
            let answer = match result.as_sequence() {
                Some([member, answer]) if *member == *operation.value() => answer,
                _ => result,
            };
            match answer {
                Value::Bool(answer) => Some(contains(*answer)),
                Value::Nil => Some(contains(false)),
                _ => None,
            }
        })
    }

    fn read_meaning(&self, operation: &Operation) -> Result<Meaning<SetCall>, ModelError> {
        shape::of_result(&SET, operation, "a set, vector or list", |members| {
            let mut values = shape::elements(members)?.to_vec();
            values.sort_unstable();
            let has_bits = self.few.is_some() && is_ascending(&values);
            let bits =
                has_bits.then(|| values.iter().fold(0, |bits, value| bits | self.bit(value)));
            Some(SetCall::Members { values, bits })
        })
    }
}

/// Returns the argument of an operation, or the elements that a read returned.
fn values_of<'h>(operation: &Operation<'h>) -> &'h [Value] {
    if operation.f() == "read" {
        operation.result().and_then(shape::elements).unwrap_or_default()
    } else {
        std::slice::from_ref(operation.value())
    }
}

/// Returns whether `values` is strictly ascending.
fn is_ascending(values: &[Value]) -> bool {
    values.is_sorted_by(|a, b| a < b)
}

impl Model for Set {
    type State = Members;
    type Call = SetCall;

    fn name(&self) -> &str {
        SET.name
    }

    fn init(&self) -> Members {
        match self.few {
            Some(_) => Members::Few(
                self.initial.iter().fold(0, |bits, (member, ())| bits | self.bit(member)),
            ),
            None => Members::Many(self.initial.clone()),
        }
    }

    fn prepared(&self, operations: &[Operation]) -> Option<Set> {
        let is_split = !operations.iter().any(|operation| operation.f() == "read");
        let mut added = FxHashSet::default();
        let additions =
            operations.iter().filter(|operation| operation.f() == "add").map(Operation::value);
        let again = additions.filter(|value| !added.insert(*value)).cloned().collect();
        let few = self.few_values(operations);
        Some(Set { few, is_split, added_again: Some(again), ..self.clone() })
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<SetCall>, ModelError> {
        match operation.f() {
            "add" => Ok(self.update(operation, true, "present")),
            "remove" => Ok(self.update(operation, false, "absent")),
            "contains" => self.contains_meaning(operation),
            "read" => self.read_meaning(operation),
            _ => Err(SET.unknown_function(operation)),
        }
    }

    fn step(&self, state: &Members, call: &SetCall) -> Option<Members> {
        let is_legal = match (call, state) {
            (SetCall::Put(member, is_in), _) => return Some(state.after(member, *is_in)),
            (SetCall::Change(member, is_in), _) => {
                return (state.contains(member) != *is_in).then(|| state.after(member, *is_in));
            }
            (SetCall::Contains(member, answer), _) => state.contains(member) == *answer,
            (SetCall::Members { bits, .. }, Members::Few(members)) => *bits == Some(*members),
            (SetCall::Members { values, .. }, Members::Many(members)) => {
                values.len() == members.len()
                    && is_ascending(values)
                    && values.iter().all(|value| members.contains(value))
            }
        };
        is_legal.then(|| state.clone())
    }

    fn refusal(&self, state: &Members, call: &SetCall) -> String {
        let wrong = match call {
            // Legal in every state.
            SetCall::Put(..) => None,
            SetCall::Change(member, true) => {
                return format!(
                    "added {} as a new member, but it is already in the set",
                    member.value
                );
            }
            SetCall::Change(member, false) => {
                return format!("removed {}, but it is not in the set", member.value);
            }
            SetCall::Contains(member, answer) => Some((&member.value, !answer)),
            SetCall::Members { values, .. } => {
                if let Some(pair) = values.windows(2).find(|pair| pair[0] == pair[1]) {
                    return format!("read {} twice, but a set has no duplicates", pair[0]);
                }
                let members = self.members(state);
                let extra = values.iter().find(|value| members.binary_search(value).is_err());
                let missing = members.iter().find(|member| values.binary_search(member).is_err());
                extra.map(|value| (value, false)).or(missing.map(|&member| (member, true)))
            }
        };
        match wrong {
            Some((value, true)) => format!("did not find {value}, but it is in the set"),
            Some((value, false)) => format!("found {value}, but it is not in the set"),
            None => String::new(),
        }
    }

    fn is_pure(&self, call: &SetCall) -> bool {
        matches!(call, SetCall::Contains(..) | SetCall::Members { .. })
    }

    /// Every state is a subset of the initial and the added values.
    fn is_finite(&self) -> bool {
        true
    }

    fn class(&self) -> Option<Class> {
        self.initial.is_empty().then_some(Class::Set)
    }

    fn role<'c>(&self, call: &'c SetCall) -> Option<ClassCall<'c>> {
        match call {
            SetCall::Put(member, true) => Some(ClassCall::Insert(&member.value)),
            SetCall::Put(member, false) => Some(ClassCall::Remove(&member.value)),
            SetCall::Change(..) => None,
            SetCall::Contains(member, answer) => Some(ClassCall::Contains(&member.value, *answer)),
            SetCall::Members { values, .. } => {
                is_ascending(values).then_some(ClassCall::Members(values))
            }
        }
    }

    fn heap_bytes(&self, state: &Members) -> usize {
        match state {
            Members::Few(_) => 0,
            Members::Many(members) => members.own_bytes(),
        }
    }

    fn partition(&self, operation: &Operation) -> Option<Value> {
        let member = self.is_split.then(|| operation.value().clone());
        shape::part_within(operation.key(), member)
    }

    /// Each element counts as a key.
    fn accesses<'c>(&'c self, call: &'c SetCall) -> Vec<Access<'c>> {
        let found = |is_in| if is_in { Effect::FoundAny } else { Effect::Found(&Value::Nil) };
        let wrote = |is_in| if is_in { Effect::Changed } else { Effect::Wrote(&Value::Nil) };
        match call {
            SetCall::Put(member, is_in) => vec![Access::of(&member.value, wrote(*is_in))],
            SetCall::Change(member, is_in) => {
                vec![
                    Access::of(&member.value, found(!is_in)),
                    Access::of(&member.value, wrote(*is_in)),
                ]
            }
            SetCall::Contains(member, answer) => vec![Access::of(&member.value, found(*answer))],
            SetCall::Members { values, .. } => {
                let others =
                    Access::of_all(|value| values.binary_search(value).is_err(), found(false));
                std::iter::once(others)
                    .chain(values.iter().map(|value| Access::of(value, found(true))))
                    .collect()
            }
        }
    }

    fn initial_value(&self, element: &Value) -> &Value {
        if self.initial.contains(element) { &Value::Bool(true) } else { &Value::Nil }
    }

    fn describe_call(&self, call: &SetCall) -> String {
        match call {
            SetCall::Put(member, true) => format!("add {}", member.value),
            SetCall::Put(member, false) => format!("remove {}", member.value),
            SetCall::Change(member, true) => format!("add {} → true", member.value),
            SetCall::Change(member, false) => format!("remove {} → true", member.value),
            SetCall::Contains(member, answer) => format!("contains {} → {answer}", member.value),
            SetCall::Members { values, .. } => format!("read → {}", shape::format_list(values)),
        }
    }

    fn describe_state(&self, state: &Members) -> String {
        format!("set = {}", shape::format_list(self.members(state)))
    }
}

fn open(operations: &[Operation<'_>]) -> Linearizable {
    // Even a value that is added only once may have been present before.
    let set = Set { added_again: None, ..Set::default().prepared(operations).unwrap_or_default() };
    inference::open(set, Entries::new(), learn)
}

/// Whether each value is a member, where that is known.
type Known = Entries<Value, bool>;

fn learn(known: &Known, call: &SetCall) -> Vec<Belief<Members, Known>> {
    let may_be =
        |member: &Member, is_in: bool| known.get(&member.value).is_none_or(|known| *known == is_in);
    let with =
        |member: &Member, is_in: bool| Belief::Partial(known.with(member.value.clone(), is_in));
    match call {
        SetCall::Put(member, is_in) => Some(with(member, *is_in)),
        SetCall::Change(member, is_in) => may_be(member, !is_in).then(|| with(member, *is_in)),
        SetCall::Contains(member, is_in) => may_be(member, *is_in).then(|| with(member, *is_in)),
        SetCall::Members { values, bits } => {
            let agrees =
                known.iter().all(|(value, is_in)| values.binary_search(value).is_ok() == *is_in);
            let many = || Members::Many(values.iter().map(|value| (value.clone(), ())).collect());
            (agrees && is_ascending(values))
                .then(|| Belief::Exact(bits.map_or_else(many, Members::Few)))
        }
    }
    .into_iter()
    .collect()
}

#[cfg(test)]
mod tests {
    use labrys_history::Value;
    use labrys_seed::{Rng, Seed};
    use rand::RngExt as _;

    use super::{Members, Set};
    use crate::builtin::models::testing::{
        Answer, Called, Object, Op, Outcome, agrees_with_brute_force, recorded,
    };
    use crate::linearizable::interval_of;
    use crate::types::model::Model;

    /// A set as a bit mask.
    struct Bits<const READS: bool>;

    fn members(state: u32) -> Vec<Value> {
        (0..3).filter(|member| state >> member & 1 == 1).map(Value::Int).collect()
    }

    impl<const READS: bool> Object for Bits<READS> {
        type State = u32;
        const NAME: &'static str = "set";
        const OPERATIONS: usize = 7;

        fn start(rng: &mut Rng) -> (Value, u32) {
            match rng.random_range(0..4) {
                0 => (Value::Set(vec![Value::Int(1), Value::Int(2)].into()), 0b110),
                _ => (Value::Nil, 0),
            }
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let member = Value::Int(rng.random_range(0..3));
            let (f, argument) = match rng.random_range(0..if READS { 5 } else { 4 }) {
                0 | 1 => ("add", member),
                2 => ("remove", member),
                3 => ("contains", member),
                _ => ("read", Value::Nil),
            };
            Called { process, key: None, f, argument }
        }

        fn answers(&state: &u32, call: &Called) -> Vec<(Answer, u32)> {
            let bit = 1_u32 << call.argument.as_int().unwrap_or(0);
            let is_in = state & bit != 0;
            let done = Answer::Ok(call.argument.clone());
            let is_changed = |is_changed| Answer::Ok(Value::Bool(is_changed));
            match call.f {
                "add" if is_in => {
                    vec![
                        (done, state),
                        (is_changed(false), state),
                        (Answer::Fail("present"), state),
                    ]
                }
                "add" => vec![(done, state | bit), (is_changed(true), state | bit)],
                "remove" if is_in => vec![(done, state & !bit), (is_changed(true), state & !bit)],
                "remove" => {
                    vec![(done, state), (is_changed(false), state), (Answer::Fail("absent"), state)]
                }
                "contains" => {
                    let pair = Value::vector(vec![call.argument.clone(), Value::Bool(is_in)]);
                    vec![(Answer::Ok(Value::Bool(is_in)), state), (Answer::Ok(pair), state)]
                }
                _ => {
                    let backwards = members(state).into_iter().rev().collect();
                    vec![
                        (Answer::Ok(Value::Set(members(state).into())), state),
                        (Answer::Ok(Value::List(backwards)), state),
                    ]
                }
            }
        }
    }

    #[test]
    fn the_model_agrees_with_brute_force() {
        agrees_with_brute_force::<Bits<true>>(
            "add, add present, contains, read, remove absent, remove",
        );
    }

    #[test]
    fn the_model_agrees_with_brute_force_if_split_by_value() {
        agrees_with_brute_force::<Bits<false>>("add, add present, contains, remove absent, remove");
    }

    #[test]
    fn bit_mask_and_tree_states_agree() {
        let mut rng = Seed(0x5e7).rng();
        let op = |number: u64| {
            let call = Bits::<true>::call(&mut rng, 0);
            let mut answers = Bits::<true>::answers(&rng.random_range(0..8), &call);
            let (answer, _) = answers.swap_remove(rng.random_range(0..answers.len()));
            Op {
                call,
                outcome: Outcome::Answered(answer),
                invoked: 2 * number,
                completed: 2 * number + 1,
            }
        };
        let ops: Vec<Op> = (0..500).map(op).collect();
        let recorded = recorded(&ops);
        let operations = recorded.operations();
        let tree = Set::default();
        let word = tree.prepared(&operations).expect("a set is always prepared");
        let mut in_tree = tree.init();
        let mut in_word = word.init();
        assert!(matches!((&in_tree, &in_word), (Members::Many(_), Members::Few(0))));
        let mut refused = 0;
        for operation in &operations {
            let called = [&tree, &word].map(|set| interval_of(set, operation).unwrap());
            let [Some(one), Some(other)] = called else { panic!("{operation:?}") };
            let one = &one.call;
            let other = &other.call;
            assert_eq!(tree.describe_call(one), word.describe_call(other));
            match (tree.step(&in_tree, one), word.step(&in_word, other)) {
                (Some(next_in_tree), Some(next_in_word)) => {
                    (in_tree, in_word) = (next_in_tree, next_in_word);
                }
                (None, None) => {
                    assert_eq!(tree.refusal(&in_tree, one), word.refusal(&in_word, other));
                    refused += 1;
                }
                different => panic!("{one:?} in {in_tree:?} and in {in_word:?}: {different:?}"),
            }
            assert_eq!(tree.describe_state(&in_tree), word.describe_state(&in_word));
        }
        assert!(refused > 50, "{refused}");
    }
}
