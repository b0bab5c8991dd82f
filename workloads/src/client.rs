//! The interface between the harness and the client of any system.

use std::time::Duration;

use async_trait::async_trait;
use labrys_history::{Draft, Event, EventKind, Process, Text, Value, is_answer};
use thiserror::Error;

/// The error of an operation that the clients do not have.
pub const UNSUPPORTED_OPERATION: &str = "unsupported-operation";

/// Extra fields of an operation or an outcome, by name.
pub type Fields = Vec<(Text, Value)>;

/// An operation for a client to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    /// The function: `read`, `write`, `cas`, …
    pub f: Text,
    /// The key, if the workload uses independent keys.
    pub key: Option<Value>,
    /// The argument.
    pub value: Value,
    /// Further arguments, e.g. the condition of a write.
    pub fields: Fields,
}

impl Op {
    /// Creates an operation without a key.
    pub fn new(f: impl Into<Text>, value: Value) -> Op {
        Op { f: f.into(), key: None, value, fields: Fields::new() }
    }

    /// Sets the operation's key.
    pub fn on_key(self, key: Value) -> Op {
        Op { key: Some(key), ..self }
    }

    /// Adds an extra field.
    pub fn with_field(mut self, name: &str, value: Value) -> Op {
        self.fields.push((name.into(), value));
        self
    }

    /// Returns the event with which `process` invokes this operation.
    pub fn invocation(&self, process: Process) -> Draft {
        let Op { f, key, value, fields } = self.clone();
        Draft { key, fields, ..Draft::new(process, EventKind::Invoke, f, value) }
    }
}

/// The outcome of an operation, as far as the client knows.
///
/// `Fail` is a promise: the operation has not happened and never will. Where a client cannot
/// promise that, it returns `Info`. A wrong `Fail` makes a correct system look broken, whereas a
/// needless `Info` only makes the checker's work harder.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "`error` is the reason")]
pub enum Outcome {
    /// The operation took effect, with this result.
    Ok(Value),
    /// The operation did not take effect and never will.
    Fail { error: Value },
    /// The outcome is unknown.
    Info { error: Value },
    /// One of the above, with extra fields for the model and the report, e.g. the version that a
    /// write created.
    WithFields(Box<Outcome>, Fields),
}

/// Returns the error `[:name "detail"]`.
pub fn error(name: &str, detail: &str) -> Value {
    Value::vector(vec![Value::keyword(name), Value::from(detail)])
}

impl Outcome {
    /// Returns the outcome without its extra fields.
    pub fn without_fields(self) -> Outcome {
        match self {
            Outcome::WithFields(outcome, _) => outcome.without_fields(),
            outcome => outcome,
        }
    }

    /// See [`is_answer`].
    pub fn is_answer(&self) -> bool {
        match self {
            Outcome::Ok(_) => true,
            Outcome::Fail { error } => is_answer(EventKind::Fail, Some(error)),
            Outcome::Info { .. } => false,
            Outcome::WithFields(outcome, _) => outcome.is_answer(),
        }
    }

    /// Returns the completion of `invocation`. Its value is the result for `ok`, and the
    /// invocation's value otherwise.
    pub fn completion(self, invocation: &Event) -> Draft {
        let without_result = |kind, error| {
            Draft::completion(invocation, kind, invocation.value.clone()).with_error(Some(error))
        };
        match self {
            Outcome::Ok(value) => Draft::completion(invocation, EventKind::Ok, value),
            Outcome::Fail { error } => without_result(EventKind::Fail, error),
            Outcome::Info { error } => without_result(EventKind::Info, error),
            Outcome::WithFields(outcome, fields) => {
                Draft { fields, ..outcome.completion(invocation) }
            }
        }
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Outcome::Ok(value) => write!(formatter, "`ok` and {value}"),
            Outcome::Fail { error } => write!(formatter, "`fail` ({error})"),
            Outcome::Info { error } => write!(formatter, "`info` ({error})"),
            Outcome::WithFields(outcome, _) => outcome.fmt(formatter),
        }
    }
}

/// A client could not be opened. No operation was sent.
#[derive(Debug, Error)]
#[error("cannot open a client for process {process} at {address}: {detail}")]
#[allow(missing_docs, reason = "the error message documents the fields")]
pub struct OpenError {
    pub process: u64,
    pub address: String,
    pub detail: String,
}

/// One process's connection to the system. Operations come one at a time. Dropping a client closes
/// it.
#[async_trait]
pub trait Client: Send {
    /// Executes `op`. Must return within `timeout`, with `Info` or `Fail` if there is no reply by
    /// then. If this method has not returned shortly after the timeout, the interpreter records
    /// `Info` and drops the client.
    async fn invoke(&mut self, op: &Op, timeout: Duration) -> Outcome;

    /// Returns the node that the last operation was sent to, as a name, a host or `host:port`.
    /// `None` means the node that the client was opened for. Only reports use this.
    fn last_node(&self) -> Option<&str> {
        None
    }
}

/// Opens clients.
#[async_trait]
pub trait ClientFactory: Send + Sync {
    /// Opens a client for `process`, bound to the node with index `node`. The client may switch to
    /// other nodes if the system's usual client library would.
    async fn open(&self, process: u64, node: usize) -> Result<Box<dyn Client>, OpenError>;

    /// Returns whether the clients support the function `f`. Workloads omit optional functions that
    /// are unsupported.
    fn offers(&self, _f: &str) -> bool {
        true
    }

    /// Returns how often clients retried a write whose earlier attempt may have taken effect, or
    /// `None` if they do not count this.
    fn retried_writes(&self) -> Option<u64> {
        None
    }
}
