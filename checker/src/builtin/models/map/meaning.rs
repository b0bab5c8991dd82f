//! Interprets operations as calls on a map.

use labrys_history::{Completion, MicroOp, Operation, Value};

use super::{MapCall, MapStep};
use crate::builtin::declaration::Declaration;
use crate::builtin::models::register::PRECONDITION_FAILED;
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
        f => argument(operation).is_some_and(|(_, value)| stores(f, &value)),
    }
}

/// Returns the steps of a transaction: from its completion if it succeeded, and otherwise from its
/// invocation.
pub(super) fn steps<'h>(operation: &Operation<'h>) -> &'h [Value] {
    let steps = match operation.completion() {
        Completion::Ok { value, .. } => value,
        _ => operation.value(),
    };
    steps.as_sequence().unwrap_or_default()
}

fn is_write(f: &Value) -> bool {
    matches!(f.as_name(), Some("write" | "w"))
}

fn is_read(f: &Value) -> bool {
    matches!(f.as_name(), Some("read" | "r"))
}

/// Returns the keys of an operation. A malformed operation has none; [`of`] reports it.
pub(super) fn keys(operation: &Operation) -> Vec<Value> {
    match operation.f() {
        "txn" => {
            let key = |step: &Value| step.as_sequence().and_then(|step| step.get(1)).cloned();
            steps(operation).iter().filter_map(key).collect()
        }
        "get" | "read" | "delete" | "remove" => vec![single_key(operation)],
        _ => argument(operation).map(|(key, _)| key).into_iter().collect(),
    }
}

/// Returns the key of an operation whose only argument is the key.
fn single_key(operation: &Operation) -> Value {
    match (operation.key(), operation.value().as_sequence()) {
        (Some(key), _) => key.clone(),
        (None, Some([key, Value::Nil])) => key.clone(),
        (None, _) => operation.value().clone(),
    }
}

/// Returns the key and the argument of an operation that has both.
fn argument(operation: &Operation) -> Option<(Value, Value)> {
    match (operation.key(), operation.value().as_sequence()) {
        (Some(key), _) => Some((key.clone(), operation.value().clone())),
        (None, Some([key, argument])) => Some((key.clone(), argument.clone())),
        (None, _) => None,
    }
}

pub(super) fn of(
    declaration: &Declaration,
    operation: &Operation,
    has_vectors: bool,
) -> Result<Meaning<MapCall>, ModelError> {
    let model = declaration.name;
    let with_argument = || {
        argument(operation).ok_or_else(|| {
            shape::wrong_argument(model, operation, "a pair [key value], or a key of its own")
        })
    };
    match operation.f() {
        "get" | "read" => Ok(get(operation, has_vectors)),
        "put" | "write" => {
            let (key, value) = with_argument()?;
            Ok(shape::of_update(
                operation.completion(),
                single_step(key, RegisterCall::Write(value)),
            ))
        }
        "append" => {
            let (key, value) = with_argument()?;
            Ok(shape::of_update(
                operation.completion(),
                single_step(key, RegisterCall::Append(value)),
            ))
        }
        "delete" | "remove" => Ok(delete(operation)),
        "cas" => {
            let (key, pair) = with_argument()?;
            let Some([expected, new]) = pair.as_sequence() else {
                return Err(shape::wrong_argument(
                    model,
                    operation,
                    "a key and a pair [expected new]",
                ));
            };
            Ok(cas(operation, key, expected, new))
        }
        "txn" => transaction(model, operation),
        _ => Err(declaration.unknown_function(operation)),
    }
}

fn single_step(key: Value, action: RegisterCall) -> MapCall {
    vec![MapStep { key, action }]
}

fn get(operation: &Operation, has_vectors: bool) -> Meaning<MapCall> {
    let key = single_key(operation);
    let may_be_pair = operation.key().is_none() && !(has_vectors && *operation.value() == key);
    let value = match operation.completion() {
        Completion::Ok { value, .. } => match value.as_sequence() {
            Some([same, value]) if may_be_pair && *same == key => value,
            _ => value,
        },
        Completion::Fail { error, .. } if shape::is_text(error, NOT_FOUND) => &Value::Nil,
        _ => return Meaning::Nothing,
    };
    Meaning::Completed(single_step(key, RegisterCall::Read(value.clone())))
}

fn delete(operation: &Operation) -> Meaning<MapCall> {
    let key = single_key(operation);
    match operation.completion() {
        Completion::Fail { error, .. } if shape::is_text(error, NOT_FOUND) => {
            Meaning::Completed(single_step(key, RegisterCall::Read(Value::Nil)))
        }
        completion => {
            shape::of_update(completion, single_step(key, RegisterCall::Write(Value::Nil)))
        }
    }
}

fn cas(operation: &Operation, key: Value, expected: &Value, new: &Value) -> Meaning<MapCall> {
    let action = match operation.completion() {
        Completion::Fail { error, .. } if shape::is_text(error, PRECONDITION_FAILED) => {
            RegisterCall::CasUnequal(expected.clone())
        }
        Completion::Fail { error, .. } if shape::is_text(error, NOT_FOUND) => {
            RegisterCall::Read(Value::Nil)
        }
        completion => {
            return shape::of_update(
                completion,
                single_step(
                    key,
                    RegisterCall::Cas { expected: expected.clone(), new: new.clone() },
                ),
            );
        }
    };
    Meaning::Completed(single_step(key, action))
}

fn transaction(model: &'static str, operation: &Operation) -> Result<Meaning<MapCall>, ModelError> {
    const EXPECTED: &str = "steps [[f key value] …] with f read, write or append";
    let steps = match operation.completion() {
        Completion::Ok { value, .. } => value,
        Completion::Fail { .. } => return Ok(Meaning::Nothing),
        Completion::Info { .. } => operation.value(),
    };
    let is_completed = matches!(operation.completion(), Completion::Ok { .. });
    let wrong = || match operation.completion() {
        Completion::Ok { value, .. } => shape::wrong_result(model, operation, EXPECTED, value),
        _ => shape::wrong_argument(model, operation, EXPECTED),
    };
    let mut call = MapCall::new();
    for step in steps.as_sequence().ok_or_else(wrong)? {
        let Some([f, key, value]) = step.as_sequence() else { return Err(wrong()) };
        let action = match f.as_name() {
            Some("append") => RegisterCall::Append(value.clone()),
            _ if is_write(f) => RegisterCall::Write(value.clone()),
            _ if !is_read(f) => return Err(wrong()),
            _ if !is_completed => continue,
            _ => RegisterCall::Read(value.clone()),
        };
        call.push(MapStep { key: key.clone(), action });
    }
    Ok(match (call.is_empty(), is_completed) {
        (true, _) => Meaning::Nothing,
        (false, true) => Meaning::Completed(call),
        (false, false) => Meaning::Crashed(call),
    })
}
