//! Finds the elements that a collection held before the history began. O(size of the history).

use labrys_history::{Completion, Operation, Value};
use rustc_hash::{FxHashMap, FxHashSet};

use crate::builtin::declaration::Inference;
use crate::linearizable::Linearizable;
use crate::types::initial::Candidates;
use crate::types::model::elements;

/// The inference for a workload checker that needs only the elements that must have been there.
pub(crate) const LEAST: Inference = Inference::Candidates {
    candidates: least,
    is_plausible: |operations, _| is_shown(operations),
    open: None,
};

/// Returns the inference for a linearizable collection, given its `open` variant.
pub(crate) const fn inference(open: fn(&[Operation<'_>]) -> Linearizable) -> Inference {
    Inference::Candidates {
        candidates: |operations| guess(required(operations)),
        is_plausible: |operations, _| is_shown_early(operations),
        open: Some(open),
    }
}

fn adds(operation: &Operation<'_>) -> bool {
    matches!(
        operation.f(),
        "add" | "append" | "broadcast" | "enqueue" | "insert" | "push" | "write"
    ) && observed(operation).is_empty()
}

fn removes_next(operation: &Operation<'_>) -> bool {
    matches!(operation.f(), "dequeue" | "pop" | "remove-min" | "remove")
        && operation.value().is_nil()
}

/// Returns the elements that `operation` found in the collection.
fn observed<'h>(operation: &Operation<'h>) -> &'h [Value] {
    let argument = std::slice::from_ref(operation.value());
    match (operation.f(), operation.completion()) {
        ("read", Completion::Ok { value, .. }) => elements(value).unwrap_or_default(),
        (_, Completion::Ok { value, .. }) if removes_next(operation) => std::slice::from_ref(value),
        (_, Completion::Ok { value, .. }) if value == operation.value() => &[],
        ("contains" | "remove", Completion::Ok { value: Value::Bool(true), .. })
        | ("add", Completion::Ok { value: Value::Bool(false), .. }) => argument,
        ("contains", Completion::Ok { value, .. })
            if matches!(value.as_sequence(), Some([_, Value::Bool(true)])) =>
        {
            argument
        }
        ("add", Completion::Fail { error: Some(error), .. })
            if error.as_text() == Some("present") =>
        {
            argument
        }
        _ => &[],
    }
}

/// Returns the distinct elements that were observed before any of `additions` began to add them, in
/// order of first appearance. Each comes with the time at which the observing operation was
/// invoked.
fn unexplained<'a, 'h: 'a>(
    operations: &[Operation<'h>],
    additions: impl Iterator<Item = &'a Operation<'h>>,
) -> Vec<(u64, &'h Value)> {
    let mut first_added: FxHashMap<&Value, u64> = FxHashMap::default();
    for addition in additions {
        first_added.entry(addition.value()).or_insert(addition.invoked_at());
    }
    let mut found = Vec::new();
    let mut seen = FxHashSet::default();
    for operation in operations {
        for element in observed(operation) {
            let is_added =
                first_added.get(element).is_some_and(|at| Some(*at) <= operation.completed_at());
            if !is_added && !element.is_nil() && seen.insert(element) {
                found.push((operation.invoked_at(), element));
            }
        }
    }
    found
}

/// Returns the elements that must have been there initially, in order of first appearance.
pub(crate) fn required(operations: &[Operation<'_>]) -> Vec<Value> {
    let may_add = |operation: &&Operation<'_>| adds(operation) && !operation.has_failed();
    unexplained(operations, operations.iter().filter(may_add))
        .into_iter()
        .map(|(_, element)| element.clone())
        .collect()
}

/// Returns `elements` as a guess.
pub(crate) fn guess(elements: Vec<Value>) -> Candidates {
    Candidates::guesses((!elements.is_empty()).then(|| elements.into()))
}

/// Returns the one candidate of a checker for which a further initial element never excuses a
/// violation: the [`required`] elements.
fn least(operations: &[Operation<'_>]) -> Candidates {
    Candidates { is_complete: true, ..guess(required(operations)) }
}

/// Returns whether a result shows an element that no operation had even tried to add.
fn is_shown(operations: &[Operation<'_>]) -> bool {
    !unexplained(operations, operations.iter().filter(|operation| adds(operation))).is_empty()
}

/// Like [`is_shown`], for a linearizable collection. Once a result has shown its whole contents, a
/// new element cannot be an initial one.
pub(crate) fn is_shown_early(operations: &[Operation<'_>]) -> bool {
    let shows_all = |operation: &&Operation<'_>| match operation.completion() {
        Completion::Ok { value, .. } => {
            operation.f() == "read" || removes_next(operation) && value.is_nil()
        }
        Completion::Fail { error, .. } => {
            removes_next(operation)
                && matches!(error.and_then(Value::as_text), Some("empty" | "not-found"))
        }
        Completion::Info { .. } => false,
    };
    let known_from = operations.iter().filter(shows_all).filter_map(Operation::completed_at).min();
    let found = unexplained(operations, operations.iter().filter(|operation| adds(operation)));
    found
        .iter()
        .any(|(invoked_at, _)| known_from.is_none_or(|known_from| *invoked_at <= known_from))
}
