//! Verifies a linearization before the verdict `valid` is given.
//!
//! The checks follow the definition (Herlihy and Wing 1990, section 2) and do not depend on how the
//! order was found. They use only [`Model::init`](crate::model::Model::init) and
//! [`Model::step`](crate::model::Model::step), so neither a bug in an algorithm nor a wrong
//! declaration by a model, such as its class or its pure calls, can cause a false `valid`. O(n)
//! steps of the model.

use labrys_search::budget::{Meter, Pace};

use super::erased::Operations;
use crate::types::checker::bug_report;

/// Checks that `order`, a list of positions, contains every completed operation once and every
/// other one at most once, respects real time, and is legal in the model.
///
/// # Errors
/// Fails at the first rule that is broken, or if the time is up.
pub(crate) fn verify(
    operations: &Operations<'_>,
    order: &[u32],
    meter: &Meter<'_>,
) -> Result<(), String> {
    let intervals = &operations.intervals;
    labrys_search::order::verify(intervals, order).map_err(|problem| bug_report(&problem))?;
    let replayed = operations
        .calls
        .replay(order, &mut Pace::new(meter))
        .map_err(|exhausted| format!("{exhausted} while the linearization was verified"))?;
    replayed.map_err(|(position, refusal)| {
        let name = intervals[position as usize].operation;
        bug_report(&format!("operation {name} is illegal in the linearization: {refusal}"))
    })
}

#[cfg(test)]
mod tests {
    use labrys_history::Value;

    use super::*;
    use crate::builtin::models::{Register, RegisterCall};
    use crate::types::interval::{Completed, Interval};

    #[test]
    fn only_a_linearization_passes() {
        let write = |n| RegisterCall::Write(Value::Int(n));
        let read = |n| RegisterCall::Read(Value::Int(n));
        let calls = [
            (write(1), 0, Some(1)),
            (write(2), 2, Some(5)),
            (read(1), 3, Some(6)),
            (write(3), 4, None),
        ];
        let interval =
            |(operation, (call, invoked_at, completed)): (u64, (_, u64, Option<u64>))| Interval {
                call,
                operation,
                invoked_at,
                completed: completed.map(|at| Completed { at, index: 10 + operation }),
            };
        let model = Register::new(Value::Nil);
        let operations = Operations::of(&model, (0..).zip(calls).map(interval));
        let problem = |order: &[u32]| match verify(
            &operations,
            order,
            &Meter::new(labrys_search::budget::Budget::unlimited()),
        ) {
            Ok(()) => String::new(),
            Err(reason) => reason.strip_prefix(&bug_report(&"")).expect(&reason).to_owned(),
        };
        assert_eq!(problem(&[0, 2, 1]), "");
        assert_eq!(problem(&[0, 2, 1, 3]), "");
        assert_eq!(problem(&[0, 2]), "operation 1 is missing from the linearization");
        assert_eq!(problem(&[0, 2, 1, 1]), "operation 1 appears twice in the linearization");
        assert_eq!(
            problem(&[1, 0, 2]),
            "operation 0 violates real-time order in the linearization"
        );
        assert!(
            problem(&[0, 1, 2]).starts_with("operation 2 is illegal in the linearization: read 1")
        );
    }
}
