//! Masks the secrets in an event before it is written to the history.
//!
//! What clients have sent and received stays as distinct as it was, so that a stale read never
//! equals a fresh one. The checker says `unknown` where that is not enough for the model.

use std::sync::Arc;

use labrys_history::{Details, Event, Text, Value};
use labrys_sanitize::secrets;

/// The fields in which the observer and the nemesis quote other programs.
const QUOTATIONS: [&str; 8] =
    ["digest", "error", "log", "message", "output", "reason", "version", "what"];

/// Where a value of an event comes from.
#[derive(Clone, Copy)]
enum Origin {
    /// A client or a workload.
    Operation,
    /// Labrys, whose words give an event its meaning even if a secret is a part of one.
    Labrys,
    /// Another program, as Labrys quotes it.
    Quotation,
}

/// Returns `event` with masks, or `None` if it has no secrets.
pub(super) fn masked(event: &Event) -> Option<Event> {
    let origin = if event.process.is_client() { Origin::Operation } else { Origin::Labrys };
    let key = event.key.as_ref().and_then(|key| masked_value(key, origin));
    let value = masked_value(&event.value, origin);
    let error = event.error().and_then(|error| masked_value(error, Origin::Operation));
    let extra = with_changes(event.extra(), |(name, value)| {
        // The nemesis and the observer name the node too.
        let origin = if name == "node" { Origin::Labrys } else { origin };
        Some((name.clone(), masked_value(value, origin)?))
    });
    if key.is_none() && value.is_none() && error.is_none() && extra.is_none() {
        return None;
    }
    let error = error.or_else(|| event.error().cloned());
    Some(Event {
        key: key.or_else(|| event.key.clone()),
        value: value.unwrap_or_else(|| event.value.clone()),
        details: Details::new(error, extra.unwrap_or_else(|| event.extra().to_vec())),
        ..event.clone()
    })
}

/// Returns `value` with masks, or `None` if it has no secrets.
fn masked_value(value: &Value, origin: Origin) -> Option<Value> {
    let items = |items: &[Value]| with_changes(items, |item| masked_value(item, origin));
    Some(match value {
        Value::Nil
        | Value::Bool(_)
        | Value::Int(_)
        | Value::BigInt(_)
        | Value::Float(_)
        | Value::Decimal(_)
        | Value::Char(_) => return None,
        Value::String(text) => Value::String(masked_text(text, origin)?),
        Value::Keyword(text) => Value::Keyword(masked_text(text, origin)?),
        Value::Symbol(text) => Value::Symbol(masked_text(text, origin)?),
        Value::List(elements) => Value::List(items(elements)?.into()),
        Value::Vector(elements) => Value::Vector(items(elements)?.into()),
        Value::Set(elements) => Value::Set(items(elements)?.into()),
        Value::Map(entries) => {
            Value::map(with_changes(entries, |entry| masked_entry(entry, origin))?)
        }
        Value::Tagged(tagged) => {
            Value::Tagged(Arc::new((tagged.0.clone(), masked_value(&tagged.1, origin)?)))
        }
    })
}

fn masked_entry((key, value): &(Value, Value), origin: Origin) -> Option<(Value, Value)> {
    let is_quotation = matches!(origin, Origin::Labrys)
        && key.as_text().is_some_and(|name| QUOTATIONS.contains(&name));
    let masked_key = masked_value(key, origin);
    let masked = masked_value(value, if is_quotation { Origin::Quotation } else { origin });
    if masked_key.is_none() && masked.is_none() {
        return None;
    }
    Some((masked_key.unwrap_or_else(|| key.clone()), masked.unwrap_or_else(|| value.clone())))
}

fn masked_text(text: &str, origin: Origin) -> Option<Text> {
    let is_in_word = |byte: u8| byte.is_ascii_lowercase() || matches!(byte, b'-' | b'_');
    let masked = match origin {
        Origin::Operation => secrets::mask_distinctly(text)?,
        Origin::Labrys if text.bytes().all(is_in_word) => return None,
        Origin::Labrys | Origin::Quotation => secrets::mask(text),
    };
    (masked != text).then(|| masked.into())
}

/// Returns a copy of `items` with the replacements that `change` gives, or `None` if it gives none.
fn with_changes<T: Clone>(items: &[T], change: impl Fn(&T) -> Option<T>) -> Option<Vec<T>> {
    let mut changed: Option<Vec<T>> = None;
    for (position, item) in items.iter().enumerate() {
        if let Some(replacement) = change(item) {
            changed.get_or_insert_with(|| items.to_vec())[position] = replacement;
        }
    }
    changed
}
