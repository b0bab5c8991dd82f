//! Java's objects as Clojure prints them. Equal objects must give equal values.

use jiff::Timestamp;

use crate::Value;

/// Returns the value of `#tag form`.
pub(super) fn tagged(tag: &str, form: Value) -> Value {
    let canonical = match (tag, &form) {
        ("inst", Value::String(text)) => instant(text),
        ("object", Value::Vector(parts)) => without_address(parts),
        _ => None,
    };
    Value::tagged(tag, canonical.unwrap_or(form))
}

/// Spells an instant as Clojure does a `Date`. A `Timestamp`, which JDBC returns for it, has six
/// more digits, and a `Calendar` has a time zone.
fn instant(text: &str) -> Option<Value> {
    let instant: Timestamp = text.parse().ok()?;
    let digits = if instant.subsec_nanosecond() % 1_000_000 == 0 { 3 } else { 9 };
    Some(format!("{instant:.digits$}").replace('Z', "-00:00").into())
}

/// Drops the identity hash, in which equal objects differ.
fn without_address(parts: &[Value]) -> Option<Value> {
    let [class, Value::Int(_), text] = parts else { return None };
    Some(Value::vector([class.clone(), text.clone()]))
}

/// Returns whether `#tag form` is a Java array, of which only the address is printed. The name of
/// its class is a string such as `"[B"`.
pub(super) fn is_array(tag: &str, form: &Value) -> bool {
    let class = form.as_sequence().and_then(<[Value]>::first);
    tag == "object" && matches!(class, Some(Value::String(name)) if name.starts_with('['))
}
