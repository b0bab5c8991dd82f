//! Client for the reference store, built on the store's client library. Each process of the history
//! has its own session.
//!
//! | f | call | `ok` with | `fail :precondition-failed` if |
//! | --- | --- | --- | --- |
//! | `read` | get | the value; the argument if the key does not exist | never |
//! | `write` | put | the argument | never |
//! | `cas` | compare-and-set | the argument | the key had another value |
//!
//! If a `cas` expects nil, the key must not exist.
//!
//! | f | call | `ok` with | `fail :lease-unknown` if |
//! | --- | --- | --- | --- |
//! | `grant` | grant a lease | the lease ID and its TTL | never |
//! | `put` | put with a lease | the argument | the lease is unknown |
//! | `keep-alive` | renew a lease | the argument | the lease is unknown |
//! | `revoke` | revoke a lease | the argument | the lease is unknown |
//!
//! A lease is unknown if it has expired, was revoked, or never existed. `grant` ends with
//! `fail :too-many-leases` if there are too many.
//!
//! `add` and `enqueue` append to a list, `increment` adds to a number, and `generate` adds 1 and
//! returns the result. Each of these is atomic. `dequeue` reads the list and then removes its first
//! element with a compare-and-set. It is `fail :conflict` if the list changed between the two
//! requests.
//!
//! Transactions (`txn`), bank operations, row insertions, locks and watches may take several
//! requests: see [`super::transactions`], [`super::accounts`], [`super::rows`], [`super::locks`]
//! and [`super::watches`].
//!
//! Any other error is `[:name "detail"]`, named as in the client library, and is `fail` only if the
//! library reports it as definite. `systems/labrys-store/client-errors.md` has the full table,
//! which a test checks row by row.
//!
//! Keys are stored as EDN text, and values as decimal integers or, for the watch workload's `send`,
//! as raw strings. Each element of a list is followed by a space.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use labrys_history::Value;
use labrys_seed::Seed;
use labrys_store::client::logic::Request;
use labrys_store::client::{ClientError, ClientOptions, StoreClient, Success, Written};
use labrys_store::machine::{
    Done, Found, LeaseId, Operation, Query, Reading, Record, Step, StepProblem, StepResult,
};
use labrys_testbed::process::lock;
use labrys_workloads::additions::{Addition, DEQUEUE};
use labrys_workloads::bank::BankOp;
use labrys_workloads::client::error;
use labrys_workloads::lease::{self, LEASE_UNKNOWN, LeaseOp};
use labrys_workloads::lock::LockOp;
use labrys_workloads::register::{PRECONDITION_FAILED, RegisterOp};
use labrys_workloads::transactions::steps_of;
use labrys_workloads::watch::WatchOp;
use labrys_workloads::write_skew::row_of;
use labrys_workloads::{Client, ClientFactory, Op, OpenError, Outcome};

use super::transactions::{self, TransactionMode};
use super::watches::{self, PendingWatch};
use super::{accounts, locks, rows};
use crate::clients::{Endpoints, registers};

/// Opens sessions with the store.
///
/// Session IDs derive from the run's seed, and a process gets a new ID each time its client is
/// opened. IDs are unique within a cluster only because every run has its own cluster. Two runs
/// with the same seed against one cluster would share sessions, and the second run's writes would
/// be deduplicated against the first's.
pub(super) struct Sessions {
    endpoints: Endpoints,
    options: ClientOptions,
    /// Number of times that a client has been opened for each process.
    openings: Mutex<BTreeMap<u64, u64>>,
    retried_writes: Arc<AtomicU64>,
}

impl Sessions {
    pub fn new(endpoints: &Endpoints, options: ClientOptions) -> Sessions {
        Sessions {
            endpoints: endpoints.clone(),
            options,
            openings: Mutex::default(),
            retried_writes: Arc::default(),
        }
    }

    fn next_session(&self, process: u64) -> u128 {
        let mut openings = lock(&self.openings);
        let opening = openings.entry(process).or_insert(0);
        let session =
            session_of(self.endpoints.seed.fork("labrys-store-sessions"), process, *opening);
        *opening += 1;
        session
    }
}

/// Returns the session ID for a client of `process`, where `opening` is the number of clients
/// opened for that process before. The upper half of the ID is a bijection of `process`, and the
/// lower half a bijection of `opening` ([`Seed::fork_index`]), so IDs never collide.
pub fn session_of(sessions: Seed, process: u64, opening: u64) -> u128 {
    let of_process = sessions.fork("process").fork_index(process);
    let of_opening = sessions.fork("opening").fork_index(opening);
    u128::from(of_process.0) << 64 | u128::from(of_opening.0)
}

#[async_trait]
impl ClientFactory for Sessions {
    /// The library connects lazily, so a connection error becomes a `fail` of the first operation.
    async fn open(&self, process: u64, node: usize) -> Result<Box<dyn Client>, OpenError> {
        let options =
            ClientOptions { session: Some(self.next_session(process)), ..self.options.clone() };
        let nodes = self.endpoints.addresses.clone();
        let session = StoreClient::connect(nodes.clone(), node, options).map_err(|error| {
            OpenError { process, address: error.address.clone(), detail: error.to_string() }
        })?;
        Ok(Box::new(LabrysStoreClient {
            session,
            transactions: TransactionMode::for_client(process, &self.endpoints.consistency),
            nodes,
            node,
            retried_writes: Arc::clone(&self.retried_writes),
            is_watching: false,
        }))
    }

    fn retried_writes(&self) -> Option<u64> {
        Some(self.retried_writes.load(Ordering::Relaxed))
    }
}

struct LabrysStoreClient {
    session: StoreClient,
    transactions: TransactionMode,
    nodes: Vec<String>,
    /// Index of the preferred node.
    node: usize,
    /// Whether the last request was a watch, which bypasses the session.
    is_watching: bool,
    /// Number of retried writes, summed over all clients of the run.
    retried_writes: Arc<AtomicU64>,
}

#[async_trait]
impl Client for LabrysStoreClient {
    async fn invoke(&mut self, op: &Op, timeout: Duration) -> Outcome {
        let began = Instant::now();
        let (mut execution, mut next) = Execution::begin(op.clone(), self.transactions);
        loop {
            let left = timeout.saturating_sub(began.elapsed());
            match next {
                Next::Done(outcome) => return outcome,
                Next::Send(request) => {
                    self.is_watching = false;
                    let before = self.session.retried_writes();
                    next = execution.on_reply(self.session.perform(request, left).await);
                    self.retried_writes
                        .fetch_add(self.session.retried_writes() - before, Ordering::Relaxed);
                }
                Next::Watch(watching) => {
                    self.is_watching = true;
                    return watches::watch(&self.nodes, self.node, watching, left).await;
                }
            }
        }
    }

    fn last_node(&self) -> Option<&str> {
        if self.is_watching { None } else { self.session.last_address() }
    }
}

/// The next step of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Send this request to the store.
    Send(Request),
    /// Watch until [`PendingWatch::receive`] returns an outcome.
    Watch(PendingWatch),
    /// The operation has completed.
    Done(Outcome),
}

impl Next {
    /// Completes an operation that had no effect as `fail`, with the error `reason`.
    pub(super) fn fail(reason: &str) -> Next {
        Next::Done(Outcome::Fail { error: Value::keyword(reason) })
    }
}

/// An in-flight operation as a sequence of requests. Real and simulated clients share it, and
/// differ only in how they send the requests.
#[derive(Clone, Debug)]
pub struct Execution {
    op: Op,
    transactions: TransactionMode,
    replies: Vec<Success>,
}

impl Execution {
    /// Starts `op` and returns its first step.
    pub fn begin(op: Op, transactions: TransactionMode) -> (Execution, Next) {
        let execution = Execution { op, transactions, replies: Vec::new() };
        let next = execution.next_step();
        (execution, next)
    }

    /// Records the reply to the last request and returns the next step.
    pub fn on_reply(&mut self, reply: Result<Success, ClientError>) -> Next {
        match reply {
            Ok(success) => {
                self.replies.push(success);
                self.next_step()
            }
            // Only this request decides the outcome. The operation's earlier requests have no
            // visible effect: at most they leave an unused lease.
            Err(error) => Next::Done(error_outcome(&error)),
        }
    }

    /// Computes the next step from the operation and the replies so far.
    fn next_step(&self) -> Next {
        if let Some(steps) = steps_of(&self.op) {
            return transactions::next(steps, self.transactions, &self.replies);
        }
        if let Some(bank_op) = BankOp::parse(&self.op) {
            return accounts::next(&self.op, bank_op, self.transactions, &self.replies);
        }
        if let Some(row) = row_of(&self.op) {
            return rows::next(&self.op, row, self.transactions, &self.replies);
        }
        if let Some(lock_op) = LockOp::parse(&self.op) {
            return locks::next(&self.op, lock_op, &self.replies);
        }
        if let Some(watch_op) = WatchOp::parse(&self.op) {
            return watches::next(&self.op, watch_op, &self.replies);
        }
        if *self.op.f == *DEQUEUE {
            return dequeue(&self.op, &self.replies);
        }
        match self.replies.first() {
            Some(success) => Next::Done(outcome_of(&self.op, success)),
            None => request_of(&self.op).map_or_else(Next::Done, Next::Send),
        }
    }
}

/// Returns the stored form of the operation's key, or empty bytes if it has none.
pub(super) fn key_of(op: &Op) -> Bytes {
    Bytes::from(op.key.as_ref().map_or_else(String::new, Value::to_string))
}

/// Builds the request for a single-request operation.
///
/// # Errors
/// A `fail` outcome if the operation or its value is unsupported.
fn request_of(op: &Op) -> Result<Request, Outcome> {
    let key = key_of(op);
    if let Some(op) = LeaseOp::parse(op) {
        return request_of_lease(key, op);
    }
    if let Some(addition) = Addition::parse(op) {
        return Ok(Request::Write(Operation::Step(match addition {
            Addition::Element(element) => Step::Append { key, suffix: encode_element(&element)? },
            Addition::Number(by) => Step::Increment { key, by },
            Addition::Identifier => Step::Increment { key, by: 1 },
        })));
    }
    match RegisterOp::parse(op) {
        None => Err(unsent("unsupported-operation", format!("{} {}", op.f, op.value))),
        Some(RegisterOp::Read) => Ok(Request::Read(Query::Get { key, revision: None })),
        Some(RegisterOp::Write(value)) => Ok(Request::Write(Operation::put(key, encode(&value)?))),
        Some(RegisterOp::CompareAndSet { expected, new }) => {
            let expected = match &expected {
                Value::Nil => None,
                value => Some(encode(value)?),
            };
            Ok(Request::Write(Operation::compare_and_set(key, expected, encode(&new)?)))
        }
    }
}

/// Returns the next step of a dequeue, given the store's replies so far.
fn dequeue(op: &Op, replies: &[Success]) -> Next {
    let list = match replies {
        [] => return Next::Send(Request::Read(Query::Get { key: key_of(op), revision: None })),
        [Success::Read(Reading { found: Found::Value(Some(record)), .. }), ..] => {
            record.value.clone()
        }
        _ => return Next::Done(Outcome::Ok(Value::Nil)),
    };
    let Some(end) = list.iter().position(|byte| *byte == b' ') else {
        return Next::Done(Outcome::Ok(Value::Nil));
    };
    let first = decode(&list.slice(..end));
    let rest = list.slice(end + 1..);
    match replies.get(1) {
        None => {
            Next::Send(Request::Write(Operation::compare_and_set(key_of(op), Some(list), rest)))
        }
        Some(Success::Written(Written { done: Done::Transaction { held: false, .. }, .. })) => {
            Next::fail("conflict")
        }
        Some(_) => Next::Done(Outcome::Ok(first)),
    }
}

fn request_of_lease(key: Bytes, op: LeaseOp) -> Result<Request, Outcome> {
    Ok(Request::Write(match op {
        LeaseOp::Grant { ttl_ms } => Operation::GrantLease { ttl_ms },
        LeaseOp::Put { lease, value } => {
            let lease = Some(LeaseId(lease));
            Operation::Step(Step::Put { key, value: encode(&value)?, lease })
        }
        LeaseOp::KeepAlive { lease } => Operation::RenewLease { lease: LeaseId(lease) },
        LeaseOp::Revoke { lease } => Operation::RevokeLease { lease: LeaseId(lease) },
    }))
}

/// Returns the outcome of a single-request operation.
pub(super) fn outcome_of(op: &Op, success: &Success) -> Outcome {
    match success {
        Success::Read(reading) => match &reading.found {
            Found::Value(None) => Outcome::Ok(op.value.clone()),
            Found::Value(record) => Outcome::Ok(decode_record(record.as_ref())),
            other => unreachable!("a read of the latest value cannot return {other:?}"),
        },
        Success::Written(written) => match &written.done {
            Done::Transaction { held: false, .. } => {
                Outcome::Fail { error: Value::keyword(PRECONDITION_FAILED) }
            }
            // Both `generate` and `increment` get this reply. Only `generate` has a nil argument,
            // and only it returns the new value.
            Done::Step(StepResult::Incremented { value }) if op.value.is_nil() => {
                Outcome::Ok(Value::Int(*value))
            }
            Done::LeaseGranted { lease } => {
                let ttl_ms = op.value.as_int().unwrap_or(0).cast_unsigned();
                Outcome::Ok(lease::granted(lease.0, ttl_ms))
            }
            Done::TooManyLeases => Outcome::Fail { error: Value::keyword("too-many-leases") },
            Done::LeaseUnknown | Done::Step(StepResult::Problem(StepProblem::LeaseUnknown)) => {
                Outcome::Fail { error: Value::keyword(LEASE_UNKNOWN) }
            }
            Done::Step(StepResult::Problem(problem)) => {
                unsent("unsupported-value", format!("{problem:?}"))
            }
            _ => Outcome::Ok(op.value.clone()),
        },
        other => unreachable!("no operation changes the cluster: {other:?}"),
    }
}

/// Encodes a value for storage.
///
/// # Errors
/// A `fail` outcome if the value is not an integer.
pub(super) fn encode(value: &Value) -> Result<Bytes, Outcome> {
    match value {
        Value::Int(number) => Ok(Bytes::from(number.to_string())),
        other => Err(unsent("unsupported-value", other.to_string())),
    }
}

/// Like [`encode`], for a list element.
pub(super) fn encode_element(value: &Value) -> Result<Bytes, Outcome> {
    encode(value).map(|bytes| Bytes::from([&bytes[..], b" "].concat()))
}

/// Decodes a stored value. Non-integers are kept as strings: they were either written by `send` or
/// are corrupt, which the checker must see.
pub(super) fn decode(bytes: &Bytes) -> Value {
    let text = String::from_utf8_lossy(bytes);
    // Decode a list as a list even if its tail is corrupt: the list checker refuses to check a
    // history in which a read returns a non-list.
    if text.contains(' ') {
        Value::vector(text.split_terminator(' ').map(registers::decode).collect::<Vec<Value>>())
    } else {
        registers::decode(&text)
    }
}

/// Decodes a record's value, or returns nil if the key does not exist.
pub(super) fn decode_record(record: Option<&Arc<Record>>) -> Value {
    record.map_or(Value::Nil, |record| decode(&record.value))
}

/// Returns the `fail` outcome of an operation that had no effect.
fn unsent(name: &str, detail: String) -> Outcome {
    Outcome::Fail { error: error(name, &detail) }
}

/// Converts a client library error into an outcome. Only the library knows about all attempts, so
/// it decides whether the error is definite.
fn error_outcome(failed: &ClientError) -> Outcome {
    let error = error(failed.error.name(), &failed.detail);
    if failed.definite { Outcome::Fail { error } } else { Outcome::Info { error } }
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
