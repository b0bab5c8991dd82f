//! The `causal-reverse` checker: a read that observes a write must also observe every write that
//! completed before that write was invoked. Strict serializability guarantees this; serializability
//! does not.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `write v` | `ok` | inserts `v`; values are unique |
//! | `read` | `ok [v …]` | all inserted values |
//!
//! Every value in a read must be an initial value, or come from a write that did not fail and was
//! invoked before the read completed. O(n log n), where n counts the writes and all values that
//! were read.

use labrys_history::{Operation, Value};
use rustc_hash::{FxHashMap, FxHashSet};

use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, InitialValue, Keys, Property, Texts, Time,
};
use crate::builtin::inference::preexisting;
use crate::builtin::models::elements;
use crate::builtin::violations::Violations;
use crate::types::checker::CheckError;
use crate::types::initial::Initial;
use crate::types::verdict::Anomaly;

pub(crate) static CAUSAL_REVERSE: Declaration = Declaration {
    name: "causal-reverse",
    description: "write, read of all values: a read that sees a write also sees all earlier \
        writes; --initial VALUES (default: [])",
    functions: &[Function::query(&["read"]), Function::update(&["write"])],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::Plain,
    inference: preexisting::LEAST,
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::ByShape(is_shown_by),
    property: Property::Workload { check, implied_by: None },
    not_checked: &[],
};

/// Returns whether the operations write integers and read sets, which rules out a register.
fn is_shown_by(operations: &[Operation<'_>]) -> bool {
    let reads_set = |operation: &Operation<'_>| {
        operation.f() == "read" && matches!(operation.result(), Some(Value::Set(_)))
    };
    let writes_number = |operation: &Operation<'_>| {
        operation.f() == "write" && operation.value().as_int().is_some()
    };
    operations.iter().any(reads_set)
        && operations.iter().any(writes_number)
        && operations.iter().all(|operation| operation.f() == "read" || writes_number(operation))
}

fn check(
    operations: &[Operation<'_>],
    initial: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    let initial_value = initial.of(None);
    let initial: FxHashSet<&Value> = elements(&initial_value)
        .ok_or_else(|| CAUSAL_REVERSE.wrong_initial("values, such as [1 2]", &initial_value))?
        .iter()
        .collect();
    let mut writes = Vec::new();
    let mut numbers = FxHashMap::default();
    for operation in operations.iter().filter(|operation| operation.f() == "write") {
        if operation.has_failed() {
            continue;
        }
        if numbers.insert(operation.value(), writes.len()).is_some() {
            let expected = "a value that is written only once";
            return Err(CAUSAL_REVERSE.wrong_argument(operation, expected).into());
        }
        writes.push(operation);
    }
    // The successful writes in completion order, and each write's position in that order.
    let end = |(number, write): (usize, &&Operation<'_>)| {
        if write.is_ok() { write.completed_at().map(|end| (end, number)) } else { None }
    };
    let mut completed: Vec<(u64, usize)> = writes.iter().enumerate().filter_map(end).collect();
    completed.sort_unstable();
    let mut positions = vec![usize::MAX; writes.len()];
    for (position, (_, number)) in completed.iter().enumerate() {
        positions[*number] = position;
    }
    // For each write, the last read that observed it.
    let mut observed_by = vec![usize::MAX; writes.len()];
    for (read, operation) in operations.iter().enumerate() {
        match (operation.f(), operation.result()) {
            ("write", _) => continue,
            ("read", Some(value)) => {
                let values = elements(value).ok_or_else(|| {
                    CAUSAL_REVERSE.wrong_result(operation, "a collection of values", value)
                })?;
                let mut observed: Vec<usize> = Vec::new();
                for value in values {
                    match numbers.get(value) {
                        _ if initial.contains(value) => {}
                        Some(&write)
                            if Some(writes[write].invoked_at()) <= operation.completed_at() =>
                        {
                            observed.push(write);
                        }
                        _ => {
                            let message =
                                format!("a read returned {value}, which had not been written");
                            violations.add(Anomaly::UnexpectedElement, &[operation], &message);
                        }
                    }
                }
                observed.retain(|write| std::mem::replace(&mut observed_by[*write], read) != read);
                let Some(last) = observed.iter().max_by_key(|write| writes[**write].invoked_at())
                else {
                    continue;
                };
                violations.observe(1);
                // The read must observe every write that completed before `last` was invoked.
                let before =
                    completed.partition_point(|(end, _)| *end < writes[*last].invoked_at());
                if observed.iter().filter(|write| positions[**write] < before).count() == before {
                    continue;
                }
                let missing =
                    completed[..before].iter().find(|(_, write)| observed_by[*write] != read);
                let Some((_, missing)) = missing else { continue };
                let missing = writes[*missing];
                let last = writes[*last];
                let message = format!(
                    "a read returned {} but not {}, which was written earlier",
                    last.value(),
                    missing.value()
                );
                violations.add(Anomaly::CausalReverse, &[missing, last, operation], &message);
            }
            ("read", _) => {}
            _ => return Err(CAUSAL_REVERSE.unknown_function(operation).into()),
        }
    }
    Ok(())
}
