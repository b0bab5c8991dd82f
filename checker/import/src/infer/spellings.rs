//! Finds keys and values that a history may spell in two ways, such as `1` and `"1"`. O(n).

use labrys_checker::initial::Initial;
use labrys_checker::model::elements;
use labrys_checker::rewrite::{canonical, client_events};
use labrys_checker::{Question, keys_in_argument};
use labrys_history::{EventKind, History, Value, is_read, only_returns};
use rustc_hash::{FxHashMap, FxHashSet};

/// Returns whether two of `values` differ, but are equal under loose comparison.
fn have_collision<'v>(values: impl Iterator<Item = &'v Value> + Clone) -> bool {
    let mut spellings = FxHashMap::default();
    for value in values.clone() {
        if canonical(value).is_some_and(|form| *spellings.entry(form).or_insert(value) != value) {
            return true;
        }
    }
    !spellings.is_empty() && values.clone().any(|value| spellings.contains_key(value))
}

/// Returns whether the history spells one key in two ways, such as `1` and `"1"`.
pub(super) fn has_similar_keys(history: &History, question: &Question) -> bool {
    if history.has_keys() && have_collision(history.events().iter().filter_map(|event| event.key)) {
        return true;
    }
    if !question.is_map() {
        return false;
    }
    let keys: FxHashSet<&Value> =
        history.each_operation().flat_map(|operation| keys_in_argument(&operation)).collect();
    have_collision(keys.iter().copied().filter(|key| !key.is_nil()))
}

/// Returns whether a table has a word such as `None` as a value. Taking it for null can create a
/// violation, as well as remove one.
pub(super) fn has_null_words(history: &History) -> bool {
    history.source().format == Some(labrys_history::Format::Csv)
        && client_events(history).any(|event| matches!(event.value, Value::Symbol(_)))
}

/// Adds `value` to `scalars`, or else its elements at any depth.
fn collect<'v>(value: &'v Value, scalars: &mut FxHashSet<&'v Value>) {
    match elements(value) {
        Some(elements) => elements.iter().for_each(|element| collect(element, scalars)),
        None => drop(scalars.insert(value)),
    }
}

/// Returns whether `value`, or else one of its elements at any depth, has another spelling.
fn has_other_spelling(value: &Value) -> bool {
    match elements(value) {
        Some(elements) => elements.iter().any(has_other_spelling),
        None => canonical(value).is_some(),
    }
}

/// Returns whether the history spells one value in two ways.
pub(super) fn has_similar_values(history: &History, initial: &Initial) -> bool {
    has_colliding_values(history, initial) || appends_numbers_to_text(history)
}

fn has_colliding_values(history: &History, initial: &Initial) -> bool {
    let mut values = client_events(history).map(|event| event.value).chain(initial.values());
    // Most histories have none, and this costs far less than the set of all their values.
    if !values.any(has_other_spelling) {
        return false;
    }
    let mut scalars = FxHashSet::default();
    scalars.insert(&Value::Nil);
    client_events(history).for_each(|event| collect(event.value, &mut scalars));
    initial.values().into_iter().for_each(|value| collect(value, &mut scalars));
    // An empty string that is written, or is the initial value, is a value, not a way to spell nil.
    let empty = Value::from("");
    if initial.values().contains(&&empty)
        || client_events(history).any(|event| {
            event.kind == EventKind::Invoke
                && !only_returns(event.f)
                && event.f.as_str() != "delete"
                && *event.value == empty
        })
    {
        scalars.retain(|value| **value != empty);
    }
    have_collision(scalars.iter().copied())
}

fn appends_numbers_to_text(history: &History) -> bool {
    client_events(history).any(|event| event.f == "append" && matches!(event.value, Value::Int(_)))
        && client_events(history).any(|event| {
            is_read(event.f)
                && event.kind == EventKind::Ok
                && matches!(event.value, Value::String(_) | Value::Int(_))
        })
}
