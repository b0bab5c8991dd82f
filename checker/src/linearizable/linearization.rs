//! Verifies a linearization before the verdict `valid` is given.
//!
//! The checks follow the definition (Herlihy and Wing 1990, section 2) and do not depend on how the order was found.
//! They use only [`Model::init`](crate::model::Model::init) and [`Model::step`](crate::model::Model::step), so neither
//! a bug in an algorithm nor a wrong declaration by a model, such as its class or its pure calls, can cause a false `valid`. O(n) steps
//! of the model.

use super::erased::Operations;

/// Checks that `order`, a list of positions, contains every completed operation once and every other one at most once,
/// respects real time, and is legal in the model.
///
/// # Errors
/// Describes the first rule that is broken.
pub(crate) fn verify(operations: &Operations<'_>, order: &[u32]) -> Result<(), String> {
    let intervals = &operations.intervals;
    let mut is_placed = vec![false; intervals.len()];
    let mut latest_invocation = 0;
    for &position in order {
        let interval = &intervals[position as usize];
        let name = interval.operation;
        if std::mem::replace(&mut is_placed[position as usize], true) {
            return Err(format!("operation {name} appears twice in the linearization"));
        }
        if interval.completed.is_some_and(|completed| completed.at < latest_invocation) {
            return Err(format!("operation {name} violates real-time order in the linearization"));
        }
        latest_invocation = latest_invocation.max(interval.invoked_at);
    }
    let mut all = intervals.iter().zip(is_placed);
    if let Some((missing, _)) = all.find(|(interval, is_placed)| interval.completed.is_some() && !is_placed) {
        return Err(format!("operation {} is missing from the linearization", missing.operation));
    }
    operations.replay(order).map_err(|(position, refusal)| {
        let name = intervals[position as usize].operation;
        format!("operation {name} is illegal in the linearization: {refusal}")
    })
}

#[cfg(test)]
mod tests {
    use labrys_history::Value;

    use super::*;
    use crate::interval::{Completed, Interval};
    use crate::models::{Register, RegisterCall};

    #[test]
    fn only_a_linearization_passes() {
        let (write, read) = (|n| RegisterCall::Write(Value::Int(n)), |n| RegisterCall::Read(Value::Int(n)));
        let calls =
            [(write(1), 0, Some(1)), (write(2), 2, Some(5)), (read(1), 3, Some(6)), (write(3), 4, None)];
        let interval = |(operation, (call, invoked_at, completed)): (u64, (_, u64, Option<u64>))| Interval {
            call,
            operation,
            invoked_at,
            completed: completed.map(|at| Completed { at, index: 10 + operation }),
        };
        let model = Register::new(Value::Nil);
        let operations = Operations::of(&model, (0..).zip(calls).map(interval));
        let problem = |order: &[u32]| verify(&operations, order).err().unwrap_or_default();
        assert_eq!(problem(&[0, 2, 1]), "");
        assert_eq!(problem(&[0, 2, 1, 3]), "");
        assert_eq!(problem(&[0, 2]), "operation 1 is missing from the linearization");
        assert_eq!(problem(&[0, 2, 1, 1]), "operation 1 appears twice in the linearization");
        assert_eq!(problem(&[1, 0, 2]), "operation 0 violates real-time order in the linearization");
        assert!(problem(&[0, 1, 2]).starts_with("operation 2 is illegal in the linearization: read 1"));
    }
}
