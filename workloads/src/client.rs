//! The interface between the harness and the client of any system.

use std::time::Duration;

use async_trait::async_trait;
use labrys_history::{Text, Value};
use thiserror::Error;

/// An operation for a client to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    /// The function: `read`, `write`, `cas`, …
    pub f: Text,
    /// The independent key, if the workload has them.
    pub key: Option<Value>,
    /// The argument.
    pub value: Value,
}

impl Op {
    /// Creates an operation without a key.
    pub fn new(f: impl Into<Text>, value: Value) -> Op {
        Op { f: f.into(), key: None, value }
    }

    /// Sets the operation's key.
    pub fn on_key(self, key: Value) -> Op {
        Op { key: Some(key), ..self }
    }
}

/// The outcome of an operation, as far as the client knows.
///
/// `Fail` is a promise: the operation has not happened and never will. Where a client cannot promise that, it says
/// `Info`; a wrong `Fail` makes a correct system look broken, a needless `Info` only makes the checker's work harder.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "`error` is the reason")]
pub enum Outcome {
    /// The operation took effect, with this result.
    Ok(Value),
    /// The operation did not take effect and never will.
    Fail { error: Value },
    /// The outcome is unknown.
    Info { error: Value },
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

/// One process's connection to the system. Operations come one at a time.
#[async_trait]
pub trait Client: Send {
    /// Executes `op`. Must return within `timeout`, with `Info` or `Fail` if necessary. Shortly after that, the interpreter
    /// records `Info` and drops the client.
    async fn invoke(&mut self, op: &Op, timeout: Duration) -> Outcome;

    /// Returns the node that the last operation was sent to, as a name, a host or `host:port`. `None` means the node that the
    /// client was opened for. Only reports use this.
    fn last_node(&self) -> Option<&str> {
        None
    }

    /// Closes the connection gracefully. Dropping a client must be safe too.
    async fn close(self: Box<Self>);
}

/// Opens clients.
#[async_trait]
pub trait ClientFactory: Send + Sync {
    /// Opens a client for `process`, bound to the node with index `node`. The client may move on to other nodes if the system's
    /// own clients do.
    async fn open(&self, process: u64, node: usize) -> Result<Box<dyn Client>, OpenError>;

    /// Returns whether the clients support the function `f`. Workloads omit optional functions that are unsupported.
    fn offers(&self, _f: &str) -> bool {
        true
    }

    /// Returns how often clients retried a write whose earlier attempt may have taken effect, or `None` if they do not count
    /// this.
    fn retried_writes(&self) -> Option<u64> {
        None
    }
}
