//! The client of the reference store: one session of its client library per process.
//!
//! | f | call | `ok` with | `fail :precondition-failed` if |
//! | --- | --- | --- | --- |
//! | `read` | get | the value; the argument if the key does not exist | never |
//! | `write` | put | the argument | never |
//! | `cas` | compare-and-set; an expected nil: the key must not exist | the argument | the key had another value |
//!
//! | f | call | `ok` with | `fail :lease-unknown` if |
//! | --- | --- | --- | --- |
//! | `grant` | grant a lease | the lease and its time to live | never; `fail :too-many-leases` if there are too many |
//! | `put` | put with a lease | the argument | there is no such lease (any more) |
//! | `keep-alive` | renew a lease | the argument | likewise |
//! | `revoke` | revoke a lease | the argument | likewise |
//!
//! `add` and `enqueue` append an element to a list, `increment` adds to a number, and `generate` adds 1 and returns the sum, each in one step.
//! `dequeue` gets a list, and compares-and-sets it to the rest; `fail :conflict` if it has changed in between.
//!
//! Transactions (`txn`), accounts, insertions of rows, locks and watches may take several requests: see [`super::transactions`], [`super::accounts`],
//! [`super::rows`], [`super::locks`] and [`super::watches`].
//!
//! Any other error is `[:name "detail"]`, where the name is that of the library's table of errors, and it is `fail` only if
//! the library says that it is definite. `systems/labrys-store/client-errors.md` has the whole table, and a test per
//! row.
//!
//! Keys are stored as EDN text, values as decimal integers or, by `send`, as the texts that they are, and lists as their elements with a space behind
//! each.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use labrys_harness::system::Endpoints;
use labrys_history::Value;
use labrys_seed::Seed;
use labrys_store::client::logic::Request;
use labrys_store::client::{ClientError, ClientOptions, StoreClient, Success, Written};
use labrys_store::machine::{
    Done, Found, LeaseId, Operation, Query, Reading, Record, Step, StepProblem, StepResult,
};
use labrys_workloads::additions::{Addition, DEQUEUE};
use labrys_workloads::bank::BankOp;
use labrys_workloads::lease::{self, LEASE_UNKNOWN, LeaseOp};
use labrys_workloads::lock::LockOp;
use labrys_workloads::register::{PRECONDITION_FAILED, RegisterOp};
use labrys_workloads::transactions::steps_of;
use labrys_workloads::watch::WatchOp;
use labrys_workloads::write_skew::row_of;
use labrys_workloads::{Client, ClientFactory, Op, OpenError, Outcome};

use super::accounts;
use super::locks;
use super::rows;
use super::transactions::{self, Transactions};
use super::watches::{self, Watching};
use crate::registers::{self, error};

/// Opens sessions with the store.
///
/// Their ids are functions of the run's seed, like everything else that is random in a run. The n-th opening of a process
/// (of a thread, that is, and its generation: no two share a process) has an id of its own. They are unique in the life of a
/// cluster because every run has a cluster of its own; two runs of one seed against one cluster would share sessions, and
/// the second would have its writes answered by the first's.
pub(super) struct Sessions {
    addresses: Vec<String>,
    options: ClientOptions,
    /// The level that transactions must satisfy; empty: strict serializability.
    consistency: String,
    sessions: Seed,
    /// How often each process has been opened.
    openings: Mutex<BTreeMap<u64, u64>>,
    retried_writes: Arc<AtomicU64>,
}

impl Sessions {
    pub fn new(endpoints: &Endpoints, options: ClientOptions) -> Sessions {
        let Endpoints { addresses, consistency, seed, .. } = endpoints.clone();
        let sessions = seed.fork("labrys-store-sessions");
        Sessions {
            addresses,
            options,
            consistency,
            sessions,
            openings: Mutex::default(),
            retried_writes: Arc::default(),
        }
    }

    fn next_session(&self, process: u64) -> u128 {
        let mut openings = self.openings.lock().unwrap_or_else(PoisonError::into_inner);
        let opening = openings.entry(process).or_insert(0);
        let session = session_of(self.sessions, process, *opening);
        *opening += 1;
        session
    }
}

/// The session of an opening of a process, counted from 0. The halves are bijections of the two ([`Seed::fork_index`]), so no two
/// are alike.
pub fn session_of(sessions: Seed, process: u64, opening: u64) -> u128 {
    let of_process = sessions.fork("process").fork_index(process);
    let of_opening = sessions.fork("opening").fork_index(opening);
    u128::from(of_process.0) << 64 | u128::from(of_opening.0)
}

#[async_trait]
impl ClientFactory for Sessions {
    /// Connects to nothing yet: the library does so with the first operation, and an operation that could not be sent is
    /// `fail`.
    async fn open(&self, process: u64, node: usize) -> Result<Box<dyn Client>, OpenError> {
        let options = ClientOptions { session: Some(self.next_session(process)), ..self.options.clone() };
        let session = StoreClient::connect(self.addresses.clone(), node, options).map_err(|error| {
            OpenError { process, address: error.address.clone(), detail: error.to_string() }
        })?;
        let transactions = Transactions::of_client(process, &self.consistency);
        let (nodes, retried_writes) = (self.addresses.clone(), Arc::clone(&self.retried_writes));
        Ok(Box::new(LabrysStoreClient { session, transactions, nodes, node, retried_writes }))
    }

    fn retried_writes(&self) -> Option<u64> {
        Some(self.retried_writes.load(Ordering::Relaxed))
    }
}

struct LabrysStoreClient {
    session: StoreClient,
    transactions: Transactions,
    nodes: Vec<String>,
    /// The one that it prefers.
    node: usize,
    /// Of all clients of the run.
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
                Next::End(outcome) => return outcome,
                Next::Ask(request) => {
                    let before = self.session.retried_writes();
                    next = execution.answered(self.session.perform(request, left).await);
                    self.retried_writes.fetch_add(self.session.retried_writes() - before, Ordering::Relaxed);
                }
                Next::Watch(watching) => {
                    return watches::watch(&self.nodes, self.node, watching, left).await;
                }
            }
        }
    }

    async fn close(self: Box<Self>) {
        // A session ends by being dropped; the store forgets it after a while.
    }
}

/// What a client does next for an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Ask the store for this.
    Ask(Request),
    /// Watch until [`Watching::told`] says how the operation ends.
    Watch(Watching),
    /// Nothing: the operation has ended.
    End(Outcome),
}

/// An operation on its way: one request after the other. Real and simulated clients differ only in how they send them.
#[derive(Clone, Debug)]
pub struct Execution {
    op: Op,
    transactions: Transactions,
    answers: Vec<Success>,
}

impl Execution {
    /// Begins `op`, and says what to do first.
    pub fn begin(op: Op, transactions: Transactions) -> (Execution, Next) {
        let execution = Execution { op, transactions, answers: Vec::new() };
        let next = execution.next_step();
        (execution, next)
    }

    /// What to do after this answer to the last request.
    pub fn answered(&mut self, answer: Result<Success, ClientError>) -> Next {
        match answer {
            Ok(success) => {
                self.answers.push(success);
                self.next_step()
            }
            // No operation shows what earlier requests have changed: at most, there is a lease that no client uses.
            Err(error) => Next::End(error_outcome(&error)),
        }
    }

    /// A function of the operation and the answers so far.
    fn next_step(&self) -> Next {
        if let Some(steps) = steps_of(&self.op) {
            return transactions::next(steps, self.transactions, &self.answers);
        }
        if let Some(bank_op) = BankOp::parse(&self.op) {
            return accounts::next(&self.op, bank_op, self.transactions, &self.answers);
        }
        if let Some(row) = row_of(&self.op) {
            return rows::next(&self.op, row, self.transactions, &self.answers);
        }
        if let Some(lock_op) = LockOp::parse(&self.op) {
            return locks::next(&self.op, lock_op, &self.answers);
        }
        if let Some(watch_op) = WatchOp::parse(&self.op) {
            return watches::next(&self.op, watch_op, &self.answers);
        }
        if *self.op.f == *DEQUEUE {
            return dequeue(&self.op, &self.answers);
        }
        match self.answers.first() {
            Some(success) => Next::End(outcome_of(&self.op, success)),
            None => request_of(&self.op).map_or_else(Next::End, Next::Ask),
        }
    }
}

/// The key of an operation as it is stored; empty if it has none.
pub(super) fn key_of(op: &Op) -> Bytes {
    Bytes::from(op.key.as_ref().map_or_else(String::new, Value::to_string))
}

/// What an operation of one request asks of the store.
///
/// # Errors
/// How it ends if there is nothing to send.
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

/// What to do next to take the first element out of a list, after the store has given these answers.
fn dequeue(op: &Op, answers: &[Success]) -> Next {
    let list = match answers {
        [] => return Next::Ask(Request::Read(Query::Get { key: key_of(op), revision: None })),
        [Success::Read(Reading { found: Found::Value(Some(record)), .. }), ..] => record.value.clone(),
        _ => return Next::End(Outcome::Ok(Value::Nil)),
    };
    let Some(end) = list.iter().position(|byte| *byte == b' ') else {
        return Next::End(Outcome::Ok(Value::Nil));
    };
    let (first, rest) = (decode(&list.slice(..end)), list.slice(end + 1..));
    match answers.get(1) {
        None => Next::Ask(Request::Write(Operation::compare_and_set(key_of(op), Some(list), rest))),
        Some(Success::Written(Written { done: Done::Step(StepResult::NotSwapped { .. }), .. })) => {
            Next::End(Outcome::Fail { error: Value::keyword("conflict") })
        }
        Some(_) => Next::End(Outcome::Ok(first)),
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

/// How an operation of one request ended.
pub(super) fn outcome_of(op: &Op, success: &Success) -> Outcome {
    match success {
        Success::Read(reading) => match &reading.found {
            Found::Value(None) => Outcome::Ok(op.value.clone()),
            Found::Value(record) => Outcome::Ok(decode_record(record.as_ref())),
            other => unreachable!("the client's logic lets no {other:?} through for the latest value"),
        },
        Success::Written(written) => match &written.done {
            Done::Step(StepResult::NotSwapped { .. }) => {
                Outcome::Fail { error: Value::keyword(PRECONDITION_FAILED) }
            }
            // An identifier: `increment` has the argument 1.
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
            Done::Step(StepResult::Problem(problem)) => unsent("unsupported-value", format!("{problem:?}")),
            _ => Outcome::Ok(op.value.clone()),
        },
        other => unreachable!("no operation changes the cluster: {other:?}"),
    }
}

/// A value as it is stored.
///
/// # Errors
/// How the operation ends if it cannot be.
pub(super) fn encode(value: &Value) -> Result<Bytes, Outcome> {
    match value {
        Value::Int(number) => Ok(Bytes::from(number.to_string())),
        other => Err(unsent("unsupported-value", other.to_string())),
    }
}

/// The same for an element of a list.
pub(super) fn encode_element(value: &Value) -> Result<Bytes, Outcome> {
    encode(value).map(|bytes| Bytes::from([&bytes[..], b" "].concat()))
}

/// A stored value. Of what is not an integer only `send` writes some; anything else is shown as the text that it is, so that the
/// checker finds a value that nobody wrote.
pub(super) fn decode(bytes: &Bytes) -> Value {
    let text = String::from_utf8_lossy(bytes);
    // A list whose end is damaged is still a list: a checker of lists refuses a history with anything else.
    match text.contains(' ') {
        true => Value::vector(text.split_terminator(' ').map(registers::decode).collect::<Vec<Value>>()),
        false => registers::decode(&text),
    }
}

/// What a key holds; nil if it does not exist.
pub(super) fn decode_record(record: Option<&Arc<Record>>) -> Value {
    record.map_or(Value::Nil, |record| decode(&record.value))
}

/// Nothing has been sent.
fn unsent(name: &str, detail: String) -> Outcome {
    Outcome::Fail { error: error(name, &detail) }
}

/// What an error of the library says about the operation. The library decides: it knows of all attempts, and this does not.
fn error_outcome(failed: &ClientError) -> Outcome {
    let error = error(failed.error.name(), &failed.detail);
    if failed.definite { Outcome::Fail { error } } else { Outcome::Info { error } }
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
