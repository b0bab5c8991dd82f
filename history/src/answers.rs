//! What the completion of an operation says about the system that served it. Workloads use this to
//! decide whether to try again, and the checker to decide what a run covered.

use crate::functions::{Signature, is_transaction};
use crate::{EventKind, MicroOp, Value};

/// The error of an insertion that found a row.
const NOT_EMPTY: &str = "not-empty";

/// The error of any operation with a lease that has ended.
const LEASE_UNKNOWN: &str = "lease-unknown";

/// Errors with which a healthy system rejects an operation because the stored data does not meet
/// the operation's condition.
const REJECTIONS: [&str; 6] =
    ["precondition-failed", "not-found", NOT_EMPTY, "held", "not-holder", LEASE_UNKNOWN];

/// The name of the error for a reply that arrived but could not be understood:
/// `["unreadable-reply", "what arrived"]`.
pub const UNREADABLE_REPLY: &str = "unreadable-reply";

/// Names of the errors that mean that a result was lost in the client rather than in the network.
const LOST_RESULTS: [&str; 4] =
    [UNREADABLE_REPLY, "client-bug", "client-failed", "client-panicked"];

/// Returns whether a completion shows that the system processed the operation: it is `ok`, or a
/// rejection such as `not-found`.
#[must_use]
pub fn is_answer(kind: EventKind, error: Option<&Value>) -> bool {
    let is_rejection =
        error.and_then(Value::as_text).is_some_and(|error| REJECTIONS.contains(&error));
    kind == EventKind::Ok || (kind == EventKind::Fail && is_rejection)
}

/// Returns whether a built-in model takes this error of the function `f` for an observation,
/// although it is no standard outcome.
#[must_use]
pub fn is_read_by_a_model(f: &str, error: &str) -> bool {
    error == LEASE_UNKNOWN || Signature::of(f).answers.contains(&error)
}

/// Returns whether the completion of a built-in workload's final operation shows what its key
/// holds: it is `ok`, or it is an insertion that found a row.
#[must_use]
pub fn shows_final_state(kind: EventKind, error: Option<&Value>) -> bool {
    kind == EventKind::Ok
        || (kind == EventKind::Fail && error.and_then(Value::as_text) == Some(NOT_EMPTY))
}

/// Returns whether an error says that the reply was garbled, or that the client crashed. Unlike a
/// timeout, that may hide a violation.
#[must_use]
pub fn is_lost_result(error: &Value) -> bool {
    let name = error.as_sequence().and_then(<[Value]>::first).unwrap_or(error);
    name.as_text().is_some_and(|name| LOST_RESULTS.contains(&name))
}

/// Returns the kind of an operation with this function and value: the function, except that
/// transactions without a write are a kind of their own. A system that has turned read-only still
/// commits those.
#[must_use]
pub fn operation_kind<'f>(f: &'f str, value: &Value) -> &'f str {
    if is_transaction(value) && MicroOp::all_in(value).all(|step| step.f == "r") {
        "read-only txn"
    } else {
        f
    }
}
