//! Infers the initial contents of a counter or a collection. O(size of the history).

use std::collections::BTreeSet;

use labrys_history::{Completion, Operation, Value};
use rustc_hash::FxHashSet;

use crate::models::elements;

/// Maximum number of candidates for the initial value of a counter.
const MAX_TOTALS: usize = 64;

/// Returns the elements that results contain although no operation tried to add them, in order of first appearance.
pub(crate) fn elements_never_added(operations: &[Operation<'_>]) -> Vec<Value> {
    let adds = |operation: &&Operation<'_>| {
        matches!(operation.f(), "add" | "append" | "enqueue" | "insert" | "push" | "write")
    };
    let mut known: FxHashSet<&Value> = operations.iter().filter(adds).map(Operation::value).collect();
    let mut found = Vec::new();
    for operation in operations {
        let Completion::Ok { value, .. } = operation.completion() else { continue };
        let observed = match (operation.f(), value) {
            ("read", _) => elements(value).unwrap_or_default(),
            ("contains" | "remove", Value::Bool(true)) => std::slice::from_ref(operation.value()),
            ("dequeue" | "pop" | "remove-min", _) => std::slice::from_ref(value),
            ("remove", _) if operation.value().is_nil() => std::slice::from_ref(value),
            _ => &[],
        };
        found.extend(observed.iter().filter(|element| !element.is_nil() && known.insert(element)).cloned());
    }
    found
}

/// Returns the initial values of a counter that could explain the first total that an operation returned. The list is empty if an
/// initial value of 0 explains that total, or if no operation returned a total.
pub(crate) fn totals(operations: &[Operation<'_>]) -> Vec<i64> {
    let total = |operation: &Operation<'_>| match operation.completion() {
        Completion::Ok { value, .. } if operation.f() == "read" || operation.f().ends_with("-and-get") => {
            value.as_sequence().and_then(<[Value]>::last).unwrap_or(value).as_int()
        }
        _ => None,
    };
    let results = operations.iter().filter_map(|operation| Some((operation, total(operation)?)));
    let Some((first, total)) = results.min_by_key(|(operation, _)| operation.completed_at()) else {
        return Vec::new();
    };
    let mut totals = BTreeSet::from([total]);
    for operation in operations
        .iter()
        .filter(|operation| operation.f() != "read" && Some(operation.invoked_at()) <= first.completed_at())
    {
        let sign = if operation.f().starts_with("decrement") { -1 } else { 1 };
        let amount = operation.value().as_int().unwrap_or(1).saturating_mul(sign);
        let before: BTreeSet<i64> = totals.iter().map(|total| total.saturating_sub(amount)).collect();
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
