//! Keys on which a function no longer works, although it does on others.

use std::collections::{BTreeMap, BTreeSet};

use labrys_history::{Operation, Value};

use super::run::{Run, attempts, is_answered, keys_of, kind_of};
use crate::types::account::Gap;

/// Before its final reads, a built-in workload retries an update of each old key until the system
/// answers. Finds one that got no answer.
pub(super) fn gap(run: &Run<'_>) -> Option<Gap> {
    if run.is_custom {
        return None;
    }
    let (main, last) = run.phases();
    let final_reads = run.final_reads?;
    let old: BTreeSet<&Value> = main.iter().flat_map(keys_of).collect();
    let mut tried: BTreeMap<(&Value, &str), Vec<&Operation<'_>>> = BTreeMap::new();
    for operation in last {
        for key in keys_of(operation).filter(|key| old.contains(key)) {
            tried.entry((key, kind_of(operation))).or_default().push(operation);
        }
    }
    // A function that works on no key is another gap.
    let working: BTreeSet<&str> =
        last.iter().filter(|operation| is_answered(operation)).map(kind_of).collect();
    let ((key, function), failed) = tried.into_iter().find(|((_, function), tried)| {
        working.contains(function)
            && tried[0].invoke_index() < final_reads
            && !tried.iter().any(|operation| is_answered(operation))
    })?;
    let function = function.to_owned();
    let key = key.to_string();
    Some(Gap::FailsOnKey { function, key, attempts: attempts(failed) })
}
