//! A counter: `add`, `read`, and `add-and-get`.
//!
//! The meaning of each operation and its completion:
//!
//! - `add n`, `add` → `ok`: adds `n`, or 1; `n` may be negative.
//! - `increment`, `decrement`, with or without `n`: same as `add n` and `add -n`.
//! - `read` → `ok t`: the value was `t`; nil is 0.
//! - `read` → `fail`, `info`: ignored.
//! - `add-and-get n`, `increment-and-get` → `ok t`, or `ok [n t]`: adds `n`, or 1; the new value is
//!   `t`.
//! - `decrement-and-get`, with or without `n` → `ok t`, or `ok [n t]`: same as `add-and-get -n`.
//! - `add-and-get n` → `ok nil`: same as `add n`.
//! - Any addition → `fail`: no effect.
//! - Any addition → `info`: may take effect at any later time.
//!
//! The initial value defaults to 0.

use std::collections::BTreeSet;

use labrys_history::{Completion, Operation, Part, Value};

use super::register::REGISTER;
use super::{ModelChoiceError, shape};
use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Levels, Property,
    Texts, Time,
};
use crate::builtin::inference::{self, Belief};
use crate::linearizable::Linearizable;
use crate::types::class::{Class, ClassCall};
use crate::types::initial::Candidates;
use crate::types::model::{Meaning, Model, ModelError};

pub(crate) static COUNTER: Declaration = Declaration {
    name: "counter",
    description: "a number: add, read, add-and-get; --initial NUMBER (default: 0)",
    functions: &[
        Function::update(&["add"]).with_returning_variant("add-and-get"),
        Function::update(&["increment"]).requiring(&[]).with_returning_variant("increment-and-get"),
        Function::update(&["decrement"]).requiring(&[]).with_returning_variant("decrement-and-get"),
        Function::query(&["read"]),
        Function::call(&["add-and-get"]),
        Function::call(&["increment-and-get"]).requiring(&[Part::Result]),
        Function::call(&["decrement-and-get"]).requiring(&[Part::Result]),
    ],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::Plain,
    inference: Inference::Candidates {
        candidates: |operations| {
            Candidates::guesses(initial_totals(operations).into_iter().map(Value::Int))
        },
        is_plausible: |_, total| total.as_int() > Some(0),
        open: Some(|_| inference::open(Counter::default(), (), learn)),
    },
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[&REGISTER] },
    property: Property::Linearizable {
        start: |initial| Counter::with_initial(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    not_checked: &[],
};

/// A call on a counter, with its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CounterCall {
    Add(i64),
    /// A read that returned this value.
    Total(i64),
    /// The amount added, and the new value.
    AddAndTotal(i64, i64),
}

/// The model `counter`. The state is a sum of fewer than 2^64 amounts of 64 bits, so it fits in an
/// `i128`.
#[derive(Clone, Debug, Default)]
pub struct Counter {
    initial: i64,
    /// Whether the history has no decrements.
    only_grows: bool,
}

impl Counter {
    /// Parses `--initial`, which must be a 64-bit integer.
    pub fn with_initial(initial: &Value) -> Result<Counter, ModelChoiceError> {
        match initial {
            Value::Nil => Ok(Counter::default()),
            Value::Int(number) => Ok(Counter { initial: *number, only_grows: false }),
            _ => Err(COUNTER.wrong_initial("a number", initial)),
        }
    }
}

/// Returns the signed amount of an addition; the argument defaults to 1.
fn amount(operation: &Operation, sign: i64) -> Result<i64, ModelError> {
    let amount = match operation.value() {
        Value::Nil => Some(sign),
        value => value.as_int().and_then(|number| number.checked_mul(sign)),
    };
    amount.ok_or_else(|| COUNTER.wrong_argument(operation, "a 64-bit integer or nil"))
}

fn add_and_get_meaning(
    operation: &Operation,
    sign: i64,
) -> Result<Meaning<CounterCall>, ModelError> {
    let amount = amount(operation, sign)?;
    let is_amount = |number: &Value| {
        number.as_int().and_then(|number| number.checked_mul(sign)) == Some(amount)
    };
    let Some(value) = operation.result() else {
        return Ok(shape::of_update(operation, CounterCall::Add(amount)));
    };
    let total = match value.as_sequence() {
        Some([added, total]) if is_amount(added) => total,
        _ => value,
    };
    match total {
        Value::Int(total) => Ok(Meaning::Completed(CounterCall::AddAndTotal(amount, *total))),
        Value::Nil => Ok(Meaning::Completed(CounterCall::Add(amount))),
        _ => Err(COUNTER.wrong_result(operation, "a 64-bit integer or [added total]", value)),
    }
}

impl Model for Counter {
    type State = i128;
    type Call = CounterCall;

    fn name(&self) -> &str {
        COUNTER.name
    }

    fn init(&self) -> i128 {
        self.initial.into()
    }

    fn prepared(&self, operations: &[Operation]) -> Option<Counter> {
        let subtracts = |operation: &Operation| {
            operation.f().starts_with("decrement")
                || operation.value().as_int().is_some_and(|number| number < 0)
        };
        Some(Counter { only_grows: !operations.iter().any(subtracts), ..self.clone() })
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<CounterCall>, ModelError> {
        let add =
            |sign| Ok(shape::of_update(operation, CounterCall::Add(amount(operation, sign)?)));
        match operation.f() {
            "add" | "increment" => add(1),
            "decrement" => add(-1),
            "add-and-get" | "increment-and-get" => add_and_get_meaning(operation, 1),
            "decrement-and-get" => add_and_get_meaning(operation, -1),
            "read" => shape::of_result(&COUNTER, operation, "a 64-bit integer", |total| {
                Some(CounterCall::Total(if total.is_nil() { 0 } else { total.as_int()? }))
            }),
            _ => Err(COUNTER.unknown_function(operation)),
        }
    }

    fn step(&self, &current: &i128, call: &CounterCall) -> Option<i128> {
        match *call {
            CounterCall::Add(amount) => Some(current + i128::from(amount)),
            CounterCall::Total(read) => (i128::from(read) == current).then_some(current),
            CounterCall::AddAndTotal(added, returned) => {
                let after = current + i128::from(added);
                (after == i128::from(returned)).then_some(after)
            }
        }
    }

    fn refusal(&self, current: &i128, call: &CounterCall) -> String {
        match call {
            CounterCall::Add(read) | CounterCall::Total(read) => {
                format!("read {read}, but the counter is {current}")
            }
            CounterCall::AddAndTotal(added, returned) => {
                let expected = current + i128::from(*added);
                format!("added {added} to {current} and got {returned} instead of {expected}")
            }
        }
    }

    fn is_unreachable(&self, &current: &i128, call: &CounterCall) -> bool {
        let needed = match *call {
            CounterCall::Add(_) => return false,
            CounterCall::Total(read) => i128::from(read),
            CounterCall::AddAndTotal(added, returned) => i128::from(returned) - i128::from(added),
        };
        self.only_grows && needed < current
    }

    fn class(&self) -> Option<Class> {
        Some(Class::Counter)
    }

    fn role<'c>(&self, call: &'c CounterCall) -> Option<ClassCall<'c>> {
        let gained = |total: i64| total.checked_sub(self.initial);
        Some(match *call {
            CounterCall::Add(amount) => ClassCall::Add(amount),
            CounterCall::Total(total) => ClassCall::Total(gained(total)?),
            CounterCall::AddAndTotal(amount, total) => {
                ClassCall::AddAndTotal(amount, gained(total)?)
            }
        })
    }

    fn describe_call(&self, call: &CounterCall) -> String {
        match call {
            CounterCall::Add(amount) => format!("add {amount}"),
            CounterCall::Total(total) => format!("read → {total}"),
            CounterCall::AddAndTotal(amount, total) => format!("add-and-get {amount} → {total}"),
        }
    }

    fn describe_state(&self, current: &i128) -> String {
        format!("counter = {current}")
    }
}

/// Until a result shows the total, nothing is known about it.
fn learn((): &(), call: &CounterCall) -> Vec<Belief<i128, ()>> {
    vec![match *call {
        CounterCall::Add(_) => Belief::Partial(()),
        CounterCall::Total(total) | CounterCall::AddAndTotal(_, total) => {
            Belief::Exact(total.into())
        }
    }]
}

/// Returns some initial values of a counter that could explain the first total that an operation
/// returned. The list is empty if an initial value of 0 explains that total, or if no operation
/// returned a total.
fn initial_totals(operations: &[Operation<'_>]) -> Vec<i64> {
    const MAX_TOTALS: usize = 64;
    let total = |operation: &Operation<'_>| match operation.result() {
        Some(value) if operation.f() == "read" || operation.f().ends_with("-and-get") => {
            value.as_sequence().and_then(<[Value]>::last).unwrap_or(value).as_int()
        }
        _ => None,
    };
    let results = operations.iter().filter_map(|operation| Some((operation, total(operation)?)));
    let Some((first, total)) = results.min_by_key(|(operation, _)| operation.completed_at()) else {
        return Vec::new();
    };
    let mut totals = BTreeSet::from([total]);
    for operation in operations.iter().filter(|operation| {
        operation.f() != "read" && Some(operation.invoked_at()) <= first.completed_at()
    }) {
        let sign = if operation.f().starts_with("decrement") { -1 } else { 1 };
        let amount = operation.value().as_int().unwrap_or(1).saturating_mul(sign);
        let before: BTreeSet<i64> =
            totals.iter().map(|total| total.saturating_sub(amount)).collect();
        match operation.completion() {
            Completion::Fail { .. } => {}
            Completion::Ok { .. }
                if operation == first || operation.completed_at() < Some(first.invoked_at()) =>
            {
                totals = before
            }
            _ if totals.len() < MAX_TOTALS || before.contains(&0) => totals.extend(before),
            _ => {}
        }
    }
    if totals.contains(&0) { Vec::new() } else { totals.into_iter().take(MAX_TOTALS).collect() }
}

#[cfg(test)]
mod tests {
    use labrys_history::Value;
    use labrys_seed::Rng;
    use rand::RngExt as _;

    use crate::builtin::models::testing::{
        Answer, Called, Object, Op, Outcome, agrees_on, agrees_with_brute_force,
    };

    /// A counter with amounts in `MIN..=MAX`.
    struct Number<const MIN: i64, const MAX: i64>;

    impl<const MIN: i64, const MAX: i64> Object for Number<MIN, MAX> {
        type State = i64;
        const NAME: &'static str = "counter";

        fn start(rng: &mut Rng) -> (Value, i64) {
            match rng.random_range(0..4) {
                0 => (Value::Int(-1), -1),
                _ => (Value::Nil, 0),
            }
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let number = Value::Int(rng.random_range(MIN..=MAX));
            let (f, argument) = match rng.random_range(0..6) {
                0 => ("add", number),
                1 => ("increment", Value::Nil),
                2 if MIN < 0 => {
                    (["decrement", "decrement-and-get"][rng.random_range(0..2)], number)
                }
                2 => ("add", number),
                3 => ("add-and-get", number),
                4 => ("increment-and-get", Value::Nil),
                _ => ("read", Value::Nil),
            };
            Called { process, key: None, f, argument }
        }

        fn answers(&state: &i64, call: &Called) -> Vec<(Answer, i64)> {
            let number = call.argument.as_int().unwrap_or(1);
            let after =
                if call.f.starts_with("decrement") { state - number } else { state + number };
            let ok = |value: i64| Answer::Ok(Value::Int(value));
            match call.f {
                "read" => vec![(ok(state), state)],
                "add-and-get" | "increment-and-get" | "decrement-and-get" => {
                    let pair = Value::vector(vec![Value::Int(number), Value::Int(after)]);
                    vec![(ok(after), after), (Answer::Ok(pair), after)]
                }
                _ => vec![(Answer::Ok(call.argument.clone()), after)],
            }
        }
    }

    const IN_FLIGHT: u64 = u64::MAX;

    fn op(f: &'static str, total: Option<i64>, invoked: u64, completed: u64) -> Op {
        let call = Called { process: invoked, key: None, f, argument: Value::Nil };
        let outcome = Outcome::Answered(Answer::Ok(total.map_or(Value::Nil, Value::Int)));
        Op { call, outcome, invoked, completed }
    }

    #[test]
    fn an_increment_in_flight_with_a_total_may_precede_one_without() {
        let part = [
            op("increment-and-get", Some(1), 0, IN_FLIGHT),
            op("increment", None, 1, 2),
            op("read", Some(2), 3, 4),
        ];
        agrees_on::<Number<1, 1>>(Value::Nil, &0, &part);
    }

    #[test]
    fn an_explanation_names_no_total_outside_its_counterexample() {
        let part = [
            op("increment", None, 0, 1),
            op("increment", None, 2, IN_FLIGHT),
            op("read", Some(1), 3, 4),
            op("read", Some(-1), 5, 6),
        ];
        agrees_on::<Number<1, 1>>(Value::Int(-1), &-1, &part);
    }

    #[test]
    fn the_model_agrees_with_brute_force_on_counters_that_only_grow() {
        let outcomes = "add, add-and-get, increment, increment-and-get, read";
        agrees_with_brute_force::<Number<0, 3>>(outcomes);
        agrees_with_brute_force::<Number<1, 1>>(outcomes);
    }

    #[test]
    fn the_model_agrees_with_brute_force() {
        agrees_with_brute_force::<Number<-1, 2>>(
            "add, add-and-get, decrement, decrement-and-get, increment, increment-and-get, read",
        );
    }
}
