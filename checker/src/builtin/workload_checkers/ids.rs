//! The `unique-ids` and `monotonic-ids` checkers: generated IDs are distinct, or increase in
//! real-time order.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `generate` | `ok id` | `id` was generated during the operation |
//! | `generate` | `ok nil` | a violation: the ID is missing |
//! | `generate` | `fail`, `info` | ignored: no client received an ID |
//!
//! O(n log n).

use labrys_history::{Completion, Operation, Value};
use rustc_hash::FxHashMap;

use super::WorkloadChecker;
use super::violations::Violations;
use crate::builtin::declaration::{
    Declaration, Detection, Function, Inference, InitialValue, Keys, Mode, Property, Time,
};
use crate::types::checker::CheckError;
use crate::types::initial::Initial;
use crate::types::verdict::Anomaly;

pub(crate) static UNIQUE_IDS: Declaration = Declaration {
    name: "unique-ids",
    description: "generate: IDs are unique",
    functions: &[Function::query(&["generate"]).with_mode(Mode::ReadWrite)],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::None,
    inference: Inference::Refused,
    time: Time::Ignored,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[] },
    property: Property::Workload {
        checker: |initial| WorkloadChecker::boxed(&UNIQUE_IDS, check_uniqueness, initial),
        implied_by: None,
    },
    not_checked: &[],
};

pub(crate) static MONOTONIC_IDS: Declaration = Declaration {
    name: "monotonic-ids",
    description: "generate: IDs increase in real-time order",
    functions: &[Function::query(&["generate"]).with_mode(Mode::ReadWrite)],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::None,
    inference: Inference::Refused,
    time: Time::Order,
    detection: Detection::Never,
    property: Property::Workload {
        checker: |initial| WorkloadChecker::boxed(&MONOTONIC_IDS, check_order, initial),
        implied_by: None,
    },
    not_checked: &[],
};

/// Returns the IDs that clients received, with their operations.
fn generated<'o, 'h>(
    model: &Declaration,
    operations: &'o [Operation<'h>],
    violations: &mut Violations,
) -> Result<Vec<(&'o Operation<'h>, &'h Value)>, CheckError> {
    let mut generated = Vec::new();
    for operation in operations {
        if operation.f() != "generate" {
            return Err(model.unknown_function(operation).into());
        }
        match operation.completion() {
            Completion::Ok { value: Value::Nil, .. } => {
                violations.add(Anomaly::MissingId, &[operation], "generate succeeded without an ID")
            }
            Completion::Ok { value, .. } => generated.push((operation, value)),
            _ => {}
        }
    }
    Ok(generated)
}

/// Reports duplicate IDs.
fn check_uniqueness(
    operations: &[Operation<'_>],
    _: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    let generated = generated(&UNIQUE_IDS, operations, violations)?;
    violations.observe(generated.len());
    let mut by_id: FxHashMap<&Value, &Operation<'_>> = FxHashMap::default();
    for (operation, id) in generated {
        if let Some(first) = by_id.insert(id, operation) {
            violations.add(
                Anomaly::DuplicateId,
                &[first, operation],
                &format!("{id} was generated twice"),
            );
        }
    }
    Ok(())
}

/// Reports duplicate IDs, and IDs that are out of order. An ID must be greater than every ID that
/// was returned before its operation was invoked.
fn check_order(
    operations: &[Operation<'_>],
    _: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    let generated = generated(&MONOTONIC_IDS, operations, violations)?;
    violations.observe(generated.len());
    let end = |(number, (operation, _)): (usize, &(&Operation<'_>, &Value))| {
        operation.completed_at().map(|end| (end, number))
    };
    let mut completed: Vec<(u64, usize)> = generated.iter().enumerate().filter_map(end).collect();
    completed.sort_unstable();
    // `greatest[i]` is the operation with the greatest ID among the first `i + 1` to complete.
    let mut greatest: Vec<usize> = Vec::with_capacity(completed.len());
    for (_, number) in &completed {
        let before =
            greatest.last().copied().filter(|before| generated[*before].1 >= generated[*number].1);
        greatest.push(before.unwrap_or(*number));
    }
    let mut by_id: FxHashMap<&Value, &Operation<'_>> = FxHashMap::default();
    for &(operation, id) in &generated {
        let duplicate = by_id.insert(id, operation);
        let before = completed.partition_point(|(end, _)| *end < operation.invoked_at());
        let not_less = before
            .checked_sub(1)
            .map(|last| generated[greatest[last]])
            .filter(|(_, earlier)| *earlier >= id);
        if let Some((first, other)) = not_less {
            let message = format!("{id} was generated after {other}");
            violations.add(Anomaly::NonMonotonicId, &[first, operation], &message);
        } else if let Some(first) = duplicate {
            violations.add(
                Anomaly::DuplicateId,
                &[first, operation],
                &format!("{id} was generated twice"),
            );
        }
    }
    Ok(())
}
