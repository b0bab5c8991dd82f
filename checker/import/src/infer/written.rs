//! What the clients of a history have written, and so what a result can be.

use labrys_checker::rewrite::client_events;
use labrys_history::{History, Value};

/// Returns whether the history has updates that combine their argument with the state. A result
/// may then be a value that nobody wrote.
pub(super) fn computes_results(history: &History) -> bool {
    const COMBINING: [&str; 5] = ["add", "append", "decrement", "increment", "transfer"];
    client_events(history).any(|event| COMBINING.contains(&event.f.trim_end_matches("-and-get")))
}

/// Returns the numbers and texts in `value`, as a table would have them.
pub(super) fn scalars(value: &Value) -> Vec<String> {
    match value {
        Value::Nil => Vec::new(),
        Value::Map(entries) => {
            entries.iter().flat_map(|(key, value)| [key, value]).flat_map(scalars).collect()
        }
        _ => match labrys_checker::model::elements(value) {
            Some(elements) => elements.iter().flat_map(scalars).collect(),
            None => vec![value.as_name().map_or_else(|| value.to_string(), str::to_owned)],
        },
    }
}

/// Returns the most that `value` can add to a total. An update without an argument counts one.
pub(super) fn magnitude(value: &Value) -> u64 {
    let numbers = scalars(value).into_iter().filter_map(|word| word.parse::<i64>().ok());
    numbers.map(i64::unsigned_abs).fold(0, u64::saturating_add).max(1)
}
