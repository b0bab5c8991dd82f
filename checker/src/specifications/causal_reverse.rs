//! Values that are written one after the other, and read together: a read that shows a value also shows all that had been written before that
//! one began. A strictly serializable store does so; one that is only serializable may not.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `write v` | `ok` | `v` is there from then on; each value is written once |
//! | `read` | `ok [v …]` | the values that were there |
//!
//! A read must not show what only a failed write would have written, nor what is written later. O(n log n) for n writes and all values that were read.

use labrys_history::{Completion, Operation, Value};
use rustc_hash::{FxHashMap, FxHashSet};

use super::findings::Findings;
use crate::check::CheckError;
use crate::linearizable::Initial;
use crate::models::{elements, unknown_function, wrong_argument, wrong_result};

pub(super) const NAME: &str = "causal-reverse";

/// Whether numbers are written, and sets are read. No register would return them.
pub(super) fn is_shown_by(operations: &[Operation<'_>]) -> bool {
    let reads_set = |operation: &Operation<'_>| {
        operation.f() == "read"
            && matches!(operation.completion(), Completion::Ok { value: Value::Set(_), .. })
    };
    let writes_number =
        |operation: &Operation<'_>| operation.f() == "write" && operation.value().as_int().is_some();
    operations.iter().any(reads_set)
        && operations.iter().any(writes_number)
        && operations.iter().all(|operation| operation.f() == "read" || writes_number(operation))
}

/// Compares each read with the order of the writes.
pub(super) fn check(
    operations: &[Operation<'_>],
    _: &Initial,
    findings: &mut Findings,
) -> Result<(), CheckError> {
    let (mut writes, mut numbers) = (Vec::new(), FxHashMap::default());
    let mut failed: FxHashSet<&Value> = FxHashSet::default();
    for operation in operations.iter().filter(|operation| operation.f() == "write") {
        if matches!(operation.completion(), Completion::Fail { .. }) {
            failed.insert(operation.value());
            continue;
        }
        if numbers.insert(operation.value(), writes.len()).is_some() {
            return Err(wrong_argument(NAME, operation, "a value that is written only once").into());
        }
        writes.push(operation);
    }
    // The writes that succeeded, in order of their ends; and the place of each write among them.
    let is_ok = |write: &Operation<'_>| matches!(write.completion(), Completion::Ok { .. });
    let end = |(number, write): (usize, &&Operation<'_>)| {
        write.completed_at().filter(|_| is_ok(write)).map(|end| (end, number))
    };
    let mut ended: Vec<(u64, usize)> = writes.iter().enumerate().filter_map(end).collect();
    ended.sort_unstable();
    let mut places = vec![usize::MAX; writes.len()];
    for (place, (_, number)) in ended.iter().enumerate() {
        places[*number] = place;
    }
    // By write, the last read that shows it.
    let mut shown_by = vec![usize::MAX; writes.len()];
    for (read, operation) in operations.iter().enumerate() {
        match (operation.f(), operation.completion()) {
            ("write", _) => continue,
            ("read", Completion::Ok { value, .. }) => {
                let values = elements(value)
                    .ok_or_else(|| wrong_result(NAME, operation, "the values that were there", value))?;
                let mut shown: Vec<usize> = Vec::new();
                for value in values {
                    match numbers.get(value) {
                        Some(&write) if Some(writes[write].invoked_at()) <= operation.completed_at() => {
                            shown.push(write);
                        }
                        // It was there at first.
                        None if !failed.contains(value) => {}
                        _ => {
                            let what = format!("a read showed {value}, which no operation had written");
                            findings.add("unexpected", &[operation], &what);
                        }
                    }
                }
                shown.retain(|write| std::mem::replace(&mut shown_by[*write], read) != read);
                let Some(last) = shown.iter().max_by_key(|write| writes[**write].invoked_at()) else {
                    continue;
                };
                findings.observe(1);
                // All that had ended when the last one of them began must be there.
                let before = ended.partition_point(|(end, _)| *end < writes[*last].invoked_at());
                if shown.iter().filter(|write| places[**write] < before).count() == before {
                    continue;
                }
                let missing = ended[..before].iter().find(|(_, write)| shown_by[*write] != read);
                let Some((_, missing)) = missing else { continue };
                let (missing, last) = (writes[*missing], writes[*last]);
                let what = format!(
                    "a read showed {}, but not {}, which had been written before",
                    last.value(),
                    missing.value()
                );
                findings.add("missing", &[missing, last, operation], &what);
            }
            ("read", _) => {}
            _ => return Err(unknown_function(NAME, operation, "read, write").into()),
        }
    }
    Ok(())
}
