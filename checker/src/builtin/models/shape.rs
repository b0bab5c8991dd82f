//! Helpers that models share for interpreting operations and formatting values.

use std::fmt::Write as _;

use labrys_history::{Completion, Notation, Operation, Process, Text, Value};

use crate::builtin::declaration::{Declaration, is_field};
pub(super) use crate::types::model::elements;
use crate::types::model::{Meaning, ModelError};

/// The error of an operation that found its key absent.
pub(crate) const NOT_FOUND: &str = "not-found";

/// The maximum number of elements that a description shows.
const MAX_SHOWN_ELEMENTS: usize = 20;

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
pub(crate) fn flag(
    model: &Declaration,
    operation: &Operation,
    name: &str,
) -> Result<bool, ModelError> {
    let Some(value) = field(operation, name) else { return Ok(false) };
    as_yes_or_no(value)
        .ok_or_else(|| model.wrong_field(operation, &format!("true or false as `{name}`"), value))
}

/// Reads a boolean, 0 or 1.
pub(crate) fn as_yes_or_no(value: &Value) -> Option<bool> {
    match *value {
        Value::Bool(yes) => Some(yes),
        Value::Int(number @ (0 | 1)) => Some(number == 1),
        _ => None,
    }
}

/// Interprets an update whose result carries no information.
pub(crate) fn of_update<C>(operation: &Operation, call: C) -> Meaning<C> {
    match operation.completion() {
        Completion::Ok { .. } => Meaning::Completed(call),
        Completion::Fail { .. } => Meaning::Nothing,
        Completion::Info { .. } => Meaning::Crashed(call),
    }
}

/// Interprets an operation that counts only if it has succeeded, such as a read. `call` gets its
/// result.
pub(crate) fn of_success<C>(operation: &Operation, call: impl FnOnce(&Value) -> C) -> Meaning<C> {
    operation.result().map(call).map_or(Meaning::Nothing, Meaning::Completed)
}

/// Like [`of_success`], but `parse` returns `None` for a result that is not the `expected` one.
pub(crate) fn of_result<C>(
    model: &Declaration,
    operation: &Operation,
    expected: &str,
    parse: impl FnOnce(&Value) -> Option<C>,
) -> Result<Meaning<C>, ModelError> {
    let Some(result) = operation.result() else { return Ok(Meaning::Nothing) };
    parse(result)
        .map(Meaning::Completed)
        .ok_or_else(|| model.wrong_result(operation, expected, result))
}

/// Returns whether `operation` has failed with the string, keyword or symbol `error`.
pub(crate) fn failed_with(operation: &Operation, error: &str) -> bool {
    operation.has_failed() && operation.error().and_then(Value::as_text) == Some(error)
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
