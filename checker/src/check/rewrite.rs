//! Applies `--compare` and `--nil-read` to a history. Events keep their indices, so evidence refers
//! to the original history too. O(size of the history).

use std::borrow::Cow;

use labrys_history::{EventKind, EventRef, FOUND, History, MicroOp, NULL_WORDS, Value, is_read};

use crate::types::model::elements;
use crate::types::spec::{CheckSpec, Compare, NilRead};

/// Returns `history` as the checkers get it under `spec`.
#[must_use]
pub fn under<'h>(history: &'h History, spec: &CheckSpec) -> Cow<'h, History> {
    let mut history = Cow::Borrowed(history);
    if spec.nil_read == Some(NilRead::Any) {
        history = Cow::Owned(without_nil_reads(&history));
    }
    if spec.compare == Some(Compare::Loose) {
        history = Cow::Owned(loosened(&history));
    }
    history
}

/// Returns the events of the clients.
pub fn client_events(history: &History) -> impl Iterator<Item = EventRef<'_>> {
    history.events().iter().filter(|event| event.process.is_client())
}

fn is_nil_read(step: &MicroOp<'_>) -> bool {
    step.f == "r" && step.value.is_nil()
}

/// Returns whether `event` completes a read with nil, and does not say explicitly that the key is
/// absent.
fn reads_nil(event: EventRef<'_>) -> bool {
    let is_nil = || {
        event.value.is_nil()
            || event.key.is_none() && matches!(event.value.as_sequence(), Some([_, Value::Nil]))
    };
    event.kind == EventKind::Ok && is_read(event.f) && is_nil() && event.field(FOUND).is_none()
}

fn is_committed_transaction(event: EventRef<'_>) -> bool {
    event.kind == EventKind::Ok && event.f == "txn"
}

/// Returns whether [`NilRead::Any`] changes anything.
#[must_use]
pub fn has_nil_reads(history: &History) -> bool {
    client_events(history).any(|event| {
        reads_nil(event)
            || is_committed_transaction(event)
                && MicroOp::all_in(event.value).any(|step| is_nil_read(&step))
    })
}

/// Returns a copy of the history in which reads of nil have no result, so that they match any
/// state.
fn without_nil_reads(history: &History) -> History {
    let is_changed = |event: EventRef<'_>| {
        event.process.is_client() && (reads_nil(event) || is_committed_transaction(event))
    };
    history.rewritten(is_changed, |event| {
        if is_read(&event.f) {
            event.kind = EventKind::Info;
        } else {
            let steps = event.value.as_sequence().unwrap_or_default().iter();
            event.value = Value::Vector(
                steps
                    .filter(|step| !MicroOp::parse(step).is_some_and(|step| is_nil_read(&step)))
                    .cloned()
                    .collect(),
            );
        }
    })
}

/// Returns the canonical form of a scalar under loose comparison, if that differs from the scalar
/// itself.
#[must_use]
pub fn canonical(value: &Value) -> Option<Value> {
    // C's `%.17g` prints the float 0.1 as 0.10000000000000001.
    const FLOAT_DIGITS: usize = 17;
    if let Value::Decimal(text) = value {
        let mantissa =
            text.trim_start_matches(['-', '0', '.']).bytes().take_while(|byte| *byte != b'e');
        if mantissa.filter(u8::is_ascii_digit).count() <= FLOAT_DIGITS {
            return text.parse().ok().map(Value::Float);
        }
    }
    let text = value.as_text()?;
    let number = Value::integer(text).filter(|number| number.to_string() == text);
    match value {
        _ if text.is_empty() => Some(Value::Nil),
        Value::String(_) => number,
        // Cells of a table.
        Value::Symbol(_) if NULL_WORDS.contains(&text) => Some(Value::Nil),
        _ => number.or_else(|| Some(Value::from(text))),
    }
}

/// Replaces the scalars in `value` by their canonical forms. A string of digits becomes a number if
/// `has_numbers` is true, and otherwise the reverse.
pub(super) fn loosen(value: &Value, has_numbers: bool) -> Value {
    let all =
        |elements: &[Value]| elements.iter().map(|element| loosen(element, has_numbers)).collect();
    match value {
        Value::Vector(elements) | Value::List(elements) => Value::Vector(all(elements)),
        Value::Set(elements) => Value::Set(all(elements)),
        Value::Int(number) if !has_numbers => number.to_string().into(),
        _ => canonical(value)
            .filter(|form| has_numbers || !matches!(form, Value::Int(_) | Value::BigInt(_)))
            .unwrap_or_else(|| value.clone()),
    }
}

/// Returns whether some key or value is or contains an integer.
pub(super) fn has_numbers(history: &History) -> bool {
    fn has_number(value: &Value) -> bool {
        matches!(value, Value::Int(_) | Value::BigInt(_))
            || elements(value).is_some_and(|elements| elements.iter().any(has_number))
    }
    client_events(history).any(|event| has_number(event.value) || event.key.is_some_and(has_number))
}

/// Returns the history with all keys and values in their canonical form.
#[must_use]
pub fn loosened(history: &History) -> History {
    // A value that is appended to a string must stay a string, even if it consists of digits.
    let is_text = client_events(history).any(|event| event.f == "append")
        && !client_events(history).any(|event| event.value.as_sequence().is_some());
    let has_numbers = has_numbers(history);
    history.rewritten(
        |event| event.process.is_client(),
        |event| {
            event.key = event.key.as_ref().map(|key| loosen(key, has_numbers));
            event.value = match &event.value {
                Value::Int(number) if is_text => number.to_string().into(),
                value => loosen(value, has_numbers && !is_text),
            };
        },
    )
}
