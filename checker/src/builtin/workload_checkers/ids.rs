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

use labrys_history::{Operation, Value};
use rustc_hash::FxHashMap;

use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Mode, Property,
    Texts, Time,
};
use crate::builtin::violations::Violations;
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
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[] },
    property: Property::Workload { check: check_uniqueness, implied_by: None },
    not_checked: &[],
};

pub(crate) static MONOTONIC_IDS: Declaration = Declaration {
    name: "monotonic-ids",
    description: "generate: IDs increase in real-time order",
    time: Time::Order,
    texts: Texts::Interpreted,
    detection: Detection::Never,
    property: Property::Workload { check: check_order, implied_by: None },
    ..UNIQUE_IDS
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
        match operation.result() {
            Some(Value::Nil) => {
                violations.add(Anomaly::MissingId, &[operation], "generate succeeded without an ID")
            }
            Some(value) => generated.push((operation, value)),
            None => {}
        }
    }
    violations.observe(generated.len());
    Ok(generated)
}

/// Reports duplicate IDs.
fn check_uniqueness(
    operations: &[Operation<'_>],
    _: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    let generated = generated(&UNIQUE_IDS, operations, violations)?;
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
    let mut completed = generated.clone();
    completed.sort_by_key(|(operation, _)| operation.completed_at());
    // `greatest[i]` has the greatest ID among the first `i + 1` to complete.
    let mut greatest = completed.clone();
    for position in 1..greatest.len() {
        if greatest[position - 1].1 >= greatest[position].1 {
            greatest[position] = greatest[position - 1];
        }
    }
    let mut by_id: FxHashMap<&Value, &Operation<'_>> = FxHashMap::default();
    for &(operation, id) in &generated {
        let duplicate = by_id.insert(id, operation);
        let before = completed
            .partition_point(|(other, _)| other.completed_at() < Some(operation.invoked_at()));
        if let Some(&(first, other)) = greatest[..before].last()
            && other >= id
        {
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
