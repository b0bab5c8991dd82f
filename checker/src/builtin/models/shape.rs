//! Helpers that models share for interpreting operations and formatting values.

use std::fmt::Write as _;

use labrys_history::{Completion, Notation, Operation, Process, Text, Value};

use super::ModelChoiceError;
use crate::builtin::declaration::is_field;
pub(super) use crate::types::model::elements;
use crate::types::model::{Meaning, ModelError};

/// The error of an operation that found its key absent.
pub(crate) const NOT_FOUND: &str = "not-found";

/// The maximum number of elements that a description shows.
const MAX_SHOWN_ELEMENTS: usize = 20;

/// Returns the error for an initial value that does not suit `model`.
pub(crate) fn wrong_initial(model: &str, expected: &str, found: &Value) -> ModelChoiceError {
    let model = model.to_owned();
    let expected = expected.to_owned();
    ModelChoiceError::WrongInitial { model, expected, found: found.to_string() }
}

/// Returns the error for an argument of the wrong shape.
pub(crate) fn wrong_argument(model: &str, operation: &Operation, expected: &str) -> ModelError {
    wrong(model, operation, operation.invoke_index(), expected, operation.value())
}

/// Returns the error for a result of the wrong shape.
pub(crate) fn wrong_result(
    model: &str,
    operation: &Operation,
    expected: &str,
    found: &Value,
) -> ModelError {
    let event = operation.completion().index().unwrap_or(operation.invoke_index());
    wrong(model, operation, event, &format!("{expected} as the result"), found)
}

/// Returns the error for an extra field of the wrong shape.
pub(crate) fn wrong_field(
    model: &str,
    operation: &Operation,
    expected: &str,
    found: &Value,
) -> ModelError {
    wrong(model, operation, operation.invoke_index(), expected, found)
}

/// Returns the field `name` of `fields`. Nil and the empty string count as missing: Go programs and
/// CSV files write them for unset fields.
pub fn field_in<'h>(fields: &'h [(Text, Value)], name: &str) -> Option<&'h Value> {
    let (_, value) = fields.iter().find(|(written, _)| is_field(written, name))?;
    (!value.is_nil() && value.as_text() != Some("")).then_some(value)
}

/// Returns the extra field `name` of the invocation.
pub(crate) fn field<'h>(operation: &Operation<'h>, name: &str) -> Option<&'h Value> {
    field_in(operation.fields(), name)
}

/// Returns a boolean field, which is false if it is missing.
pub(crate) fn flag(model: &str, operation: &Operation, name: &str) -> Result<bool, ModelError> {
    let Some(value) = field(operation, name) else { return Ok(false) };
    as_yes_or_no(value)
        .ok_or_else(|| wrong_field(model, operation, &format!("true or false as `{name}`"), value))
}

/// Reads a boolean, 0 or 1.
pub(crate) fn as_yes_or_no(value: &Value) -> Option<bool> {
    match *value {
        Value::Bool(yes) => Some(yes),
        Value::Int(number @ (0 | 1)) => Some(number == 1),
        _ => None,
    }
}

fn wrong(
    model: &str,
    operation: &Operation,
    event: u64,
    expected: &str,
    found: &Value,
) -> ModelError {
    ModelError::WrongShape {
        event,
        f: operation.f().to_string(),
        model: model.to_owned(),
        expected: expected.to_owned(),
        found: found.to_string(),
    }
}

/// Interprets an update whose result carries no information.
pub(crate) fn of_update<C>(completion: Completion, call: C) -> Meaning<C> {
    match completion {
        Completion::Ok { .. } => Meaning::Completed(call),
        Completion::Fail { .. } => Meaning::Nothing,
        Completion::Info { .. } => Meaning::Crashed(call),
    }
}

/// Returns whether `error` is the string, keyword or symbol `text`.
pub(crate) fn is_text(error: Option<&Value>, text: &str) -> bool {
    error.and_then(Value::as_text) == Some(text)
}

/// Returns the client of an operation: the `:client` field of its argument, or else its process.
pub(crate) fn caller(operation: &Operation) -> Value {
    operation.value().get("client").cloned().unwrap_or_else(|| process(operation))
}

/// Returns the operation's process as a value.
pub(crate) fn process(operation: &Operation) -> Value {
    match operation.process() {
        Process::Client(number) => Value::Int(i64::try_from(*number).unwrap_or(i64::MAX)),
        Process::Named(name) => Value::String(name.clone()),
    }
}

/// Formats values as `[1 2 3]` or `[1, 2, 3]`, truncating long lists.
pub(crate) fn format_list(values: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    let mut text = String::new();
    let mut length = 0;
    for value in values {
        if length < MAX_SHOWN_ELEMENTS {
            let _ = write!(
                text,
                "{}{value}",
                if length > 0 { Notation::current().separator() } else { "" }
            );
        }
        length += 1;
    }
    match length.saturating_sub(MAX_SHOWN_ELEMENTS) {
        0 => format!("[{text}]"),
        more => format!("[{text} … and {more} more]"),
    }
}

/// Returns the name of the partition `part` within the independent key `key`: the pair
/// `[key part]`, or whichever of the two is given.
pub(crate) fn part_within(key: Option<&Value>, part: Option<Value>) -> Option<Value> {
    match (key, part) {
        (Some(key), Some(part)) => Some(Value::vector(vec![key.clone(), part])),
        (Some(key), None) => Some(key.clone()),
        (None, part) => part,
    }
}
