//! Interprets operations as calls on a map.

use labrys_history::{MicroOp, Operation, Value};

use super::{MapCall, MapStep};
use crate::builtin::declaration::Declaration;
use crate::builtin::models::register::cas_meaning;
use crate::builtin::models::register_call::RegisterCall;
use crate::builtin::models::shape::{self, NOT_FOUND};
use crate::types::model::{Meaning, ModelError};

/// Returns whether `operation` stores a vector under some key.
pub(super) fn stores_vector(operation: &Operation) -> bool {
    let stores = |f: &str, value: &Value| match (f, value.as_sequence()) {
        ("append", _) => value.as_text().is_none(),
        ("put" | "write" | "w", elements) => elements.is_some(),
        ("cas", Some([_, new])) => new.as_sequence().is_some(),
        _ => false,
    };
    match operation.f() {
        "txn" => steps(operation)
            .iter()
            .filter_map(MicroOp::parse)
            .any(|step| stores(step.f, step.value)),
        f => argument(operation).is_some_and(|(_, value)| stores(f, value)),
    }
}

/// Returns the steps of a transaction: from its completion if it succeeded, and otherwise from its
/// invocation.
pub(super) fn steps<'h>(operation: &Operation<'h>) -> &'h [Value] {
    operation.result().unwrap_or(operation.value()).as_sequence().unwrap_or_default()
}

/// Returns the keys of an operation. A malformed operation has none; [`of`] reports it.
pub(super) fn keys<'h>(operation: &Operation<'h>) -> impl Iterator<Item = &'h Value> + use<'h> {
    let (steps, single) = match operation.f() {
        "txn" => (steps(operation), None),
        "get" | "read" | "delete" | "remove" => (&[][..], Some(single_key(operation))),
        _ => (&[][..], argument(operation).map(|(key, _)| key)),
    };
    single.into_iter().chain(steps.iter().filter_map(|step| step.as_sequence()?.get(1)))
}

/// Returns the key of an operation whose only argument is the key.
fn single_key<'h>(operation: &Operation<'h>) -> &'h Value {
    match (operation.key(), operation.value().as_sequence()) {
        (Some(key), _) | (None, Some([key, Value::Nil])) => key,
        (None, _) => operation.value(),
    }
}

/// Returns the key and the argument of an operation that has both.
fn argument<'h>(operation: &Operation<'h>) -> Option<(&'h Value, &'h Value)> {
    match (operation.key(), operation.value().as_sequence()) {
        (Some(key), _) => Some((key, operation.value())),
        (None, Some([key, argument])) => Some((key, argument)),
        (None, _) => None,
    }
}

pub(super) fn of(
    model: &Declaration,
    operation: &Operation,
    has_vectors: bool,
) -> Result<Meaning<MapCall>, ModelError> {
    let wrong = |expected| model.wrong_argument(operation, expected);
    let with_argument =
        || argument(operation).ok_or_else(|| wrong("a pair [key value], or a key of its own"));
    let (key, meaning) = match operation.f() {
        "get" | "read" | "delete" | "remove" if shape::failed_with(operation, NOT_FOUND) => {
            (single_key(operation), Meaning::Completed(RegisterCall::Read(Value::Nil)))
        }
        "get" | "read" => {
            let key = single_key(operation);
            let meaning = get(operation, key, has_vectors);
            (key, meaning)
        }
        "delete" | "remove" => {
            (single_key(operation), shape::of_update(operation, RegisterCall::Write(Value::Nil)))
        }
        "put" | "write" => {
            let (key, value) = with_argument()?;
            (key, shape::of_update(operation, RegisterCall::Write(value.clone())))
        }
        "append" => {
            let (key, value) = with_argument()?;
            (key, shape::of_update(operation, RegisterCall::Append(value.clone())))
        }
        "cas" => {
            let (key, pair) = with_argument()?;
            let Some([expected, new]) = pair.as_sequence() else {
                return Err(wrong("a key and a pair [expected new]"));
            };
            (key, cas_meaning(operation, expected, new))
        }
        "txn" => return transaction(model, operation),
        _ => return Err(model.unknown_function(operation)),
    };
    Ok(meaning.map(|action| MapCall::from([MapStep { key: key.clone(), action }])))
}

fn get(operation: &Operation, key: &Value, has_vectors: bool) -> Meaning<RegisterCall> {
    let may_be_pair = operation.key().is_none() && !(has_vectors && operation.value() == key);
    shape::of_success(operation, |result| match result.as_sequence() {
        Some([same, value]) if may_be_pair && same == key => RegisterCall::Read(value.clone()),
        _ => RegisterCall::Read(result.clone()),
    })
}

fn transaction(model: &Declaration, operation: &Operation) -> Result<Meaning<MapCall>, ModelError> {
    const EXPECTED: &str = "steps [[f key value] …] with f read, write or append";
    if operation.has_failed() {
        return Ok(Meaning::Nothing);
    }
    let result = operation.result();
    let wrong = || match result {
        Some(result) => model.wrong_result(operation, EXPECTED, result),
        None => model.wrong_argument(operation, EXPECTED),
    };
    let mut call = MapCall::new();
    for step in result.unwrap_or(operation.value()).as_sequence().ok_or_else(wrong)? {
        let Some([f, key, value]) = step.as_sequence() else { return Err(wrong()) };
        let action = match f.as_name() {
            Some("append") => RegisterCall::Append(value.clone()),
            Some("write" | "w") => RegisterCall::Write(value.clone()),
            Some("read" | "r") if result.is_none() => continue,
            Some("read" | "r") => RegisterCall::Read(value.clone()),
            _ => return Err(wrong()),
        };
        call.push(MapStep { key: key.clone(), action });
    }
    Ok(if call.is_empty() { Meaning::Nothing } else { shape::of_update(operation, call) })
}
