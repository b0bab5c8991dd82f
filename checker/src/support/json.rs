//! Converts values to JSON for verdicts.

use labrys_history::{Notation, Value};

/// Converts `value` to JSON. Types that JSON lacks become strings of EDN, so the result cannot be
/// converted back.
pub(crate) fn to_json(value: &Value) -> serde_json::Value {
    match value {
        Value::Nil => serde_json::Value::Null,
        Value::Bool(b) => (*b).into(),
        Value::Int(number) => (*number).into(),
        Value::String(text) => (**text).into(),
        Value::Vector(elements) => elements.iter().map(to_json).collect(),
        Value::Float(number) if number.is_finite() => (*number).into(),
        Value::Map(entries) if entries.iter().all(|(key, _)| matches!(key, Value::String(_))) => {
            entries
                .iter()
                .map(|(key, value)| (key.as_text().expect("every key is a string"), to_json(value)))
                .collect()
        }
        other => {
            let _notation = Notation::Edn.enter();
            other.to_string().into()
        }
    }
}
