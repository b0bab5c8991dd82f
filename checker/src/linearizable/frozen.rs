//! Asks a model whether a *frozen* store could have given the results of a history. Such a store
//! drops every update, so it answers every operation from its initial state.

use labrys_history::{Completion, Operation};
use rustc_hash::FxHashMap;

use super::AnyModel;

/// Returns whether some result rules out a frozen store. At most five steps for each operation, and
/// usually only the first few operations are needed.
pub(crate) fn shows_update(model: &dyn AnyModel, operations: &[Operation<'_>]) -> bool {
    let prepared = model.prepared(operations);
    let model = prepared.as_deref().unwrap_or(model);
    let unexamined = model.init();
    let mut examined = FxHashMap::default();
    let mut calls = model.calls();
    let mut count = 0;
    let mut results = FxHashMap::default();
    for operation in operations {
        let Ok(Some(interval)) = calls.push(operation) else { continue };
        let call = count;
        count += 1;
        if interval.completed.is_none() {
            continue;
        }
        let partition = model.partition(operation);
        let initial = examined.get(&partition).unwrap_or(&unexamined).clone();
        let Some(after) = calls.step(&initial, call) else { return true };
        examined.extend(calls.revealed(&initial, call).map(|state| (partition, state)));
        let Completion::Ok { value, .. } = operation.completion() else { continue };
        let request = (operation.f(), operation.key(), operation.value());
        let result = (value, operation.result_fields());
        let (first_result, first_call) = *results.entry(request).or_insert((result, call));
        if result == first_result {
            continue;
        }
        // The model allows two results at first, but a frozen store may have to choose one. It
        // cannot repeat a unique ID, nor show other balances than at the first read.
        let after_first = calls.step(&initial, first_call);
        if calls.step(&after, call).is_none()
            || after_first.is_some_and(|state| calls.step(&state, call).is_none())
        {
            return true;
        }
    }
    false
}
