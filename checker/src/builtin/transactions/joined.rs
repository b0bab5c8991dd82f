//! Joins the databases of a history's independent keys into one.

use std::collections::BTreeMap;

use labrys_history::{EventRef, History, Value};

use super::history::initial_value;
use crate::types::initial::Initial;

/// Returns the history and the initial state in which the key `x` under the independent key `a` is
/// called `[a x]`.
pub(super) fn as_one_database(history: &History, initial: &Initial) -> (History, Initial) {
    let mut events = Vec::new();
    let mut values = BTreeMap::new();
    for operation in history.operations() {
        let mut renamed = |step: &Value| {
            let mut parts = step.as_sequence().unwrap_or_default().to_vec();
            let Some(key) = parts.get_mut(1) else { return step.clone() };
            let name = Value::vector([operation.key().cloned().unwrap_or_default(), key.clone()]);
            values
                .entry(name.clone())
                .or_insert_with(|| initial_value(&initial.under(operation.key()), key));
            *key = name;
            Value::vector(parts)
        };
        let ends =
            [Some(operation.invoke_index()), operation.completion().index()].into_iter().flatten();
        for mut event in ends.filter_map(|index| history.event(index)).map(EventRef::to_event) {
            event.key = None;
            if let Some(steps) = event.value.as_sequence() {
                event.value = Value::Vector(steps.iter().map(&mut renamed).collect());
            }
            events.push(event);
        }
    }
    events.sort_unstable_by_key(|event| event.index);
    let initial =
        if *initial == Initial::Unknown { Initial::Unknown } else { Initial::ByKey(values) };
    (history.with_events(events), initial)
}
