//! The store's two kinds of transactions: one-shot, with all steps in one command, and interactive.
//! Every second client is interactive, so a run exercises both.
//!
//! An interactive transaction gets the latest revision, reads keys one by one at that revision, and
//! commits its writes. A read-only one needs no commit. `store/server/README.md` states the
//! guarantees.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use labrys_history::Value;
use labrys_store::client::logic::Request;
use labrys_store::client::{Success, Written};
use labrys_store::machine::{
    Commit, Done, Found, Isolation, Operation, Query, ReadItem, Reading, Step as StoreStep,
    StepResult, Transaction,
};
use labrys_workloads::Outcome;
use labrys_workloads::transactions::{Action, TransactionStep, completed};

use super::client::{Next, decode, decode_record, encode, encode_element};

/// Suffix of the names of the isolation levels at which a commit need not validate the read set.
const SNAPSHOT_ISOLATION: &str = "snapshot-isolation";

/// How a client runs transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionMode {
    /// All steps in one command, which takes effect at a single log index.
    OneShot,
    /// One request per key read, and then a commit at this isolation level.
    Interactive(Isolation),
}

impl TransactionMode {
    /// Returns the mode for the client of `process` under the isolation level `consistency`.
    pub fn for_client(process: u64, consistency: &str) -> TransactionMode {
        if process.is_multiple_of(2) {
            TransactionMode::OneShot
        } else if consistency.ends_with(SNAPSHOT_ISOLATION) {
            TransactionMode::Interactive(Isolation::Snapshot)
        } else {
            TransactionMode::Interactive(Isolation::Serializable)
        }
    }
}

/// A transaction step with its key and value encoded for the store.
pub(super) struct Access {
    pub key: Bytes,
    /// The mutation, or `None` for a read.
    pub change: Option<Change>,
}

/// A mutation of one key.
pub(super) enum Change {
    Append(Bytes),
    Put(Bytes),
    /// Adds to the key's number. A missing key counts as 0.
    Add(i64),
}

impl Change {
    /// Returns the value after this change.
    pub fn applied_to(self, before: Option<Bytes>) -> Bytes {
        match self {
            Change::Append(suffix) => {
                Bytes::from([&before.unwrap_or_default()[..], &suffix[..]].concat())
            }
            Change::Put(value) => value,
            Change::Add(by) => {
                let number = before.as_ref().and_then(|value| decode(value).as_int()).unwrap_or(0);
                Bytes::from(number.saturating_add(by).to_string())
            }
        }
    }
}

impl Access {
    pub fn of(step: &TransactionStep) -> Result<Access, Outcome> {
        let change = match step.action {
            Action::Read => None,
            Action::Append => Some(Change::Append(encode_element(&step.value)?)),
            Action::Write => Some(Change::Put(encode(&step.value)?)),
        };
        Ok(Access { key: Bytes::from(step.key.to_string()), change })
    }

    fn into_step(self) -> StoreStep {
        let Access { key, change } = self;
        match change {
            None => StoreStep::Get { key },
            Some(Change::Append(suffix)) => StoreStep::Append { key, suffix },
            Some(Change::Put(value)) => StoreStep::Put { key, value, lease: None },
            Some(Change::Add(by)) => StoreStep::Increment { key, by },
        }
    }
}

/// Returns the next step of a transaction, given the store's replies so far.
pub(super) fn next(
    steps: Vec<TransactionStep>,
    transactions: TransactionMode,
    replies: &[Success],
) -> Next {
    let accesses = match steps.iter().map(Access::of).collect::<Result<Vec<_>, _>>() {
        Ok(accesses) => accesses,
        Err(unsent) => return Next::Done(unsent),
    };
    match run(accesses, transactions, replies) {
        ControlFlow::Continue(seen) => Next::Done(Outcome::Ok(completed(steps, seen))),
        ControlFlow::Break(next) => next,
    }
}

/// Returns `Continue` with the values read if the transaction has succeeded, or else `Break` with
/// the next step.
pub(super) fn run(
    accesses: Vec<Access>,
    transactions: TransactionMode,
    replies: &[Success],
) -> ControlFlow<Next, Vec<Value>> {
    match transactions {
        TransactionMode::OneShot => one_shot(accesses, replies),
        TransactionMode::Interactive(isolation) => interactive(accesses, isolation, replies),
    }
}

fn send<T>(request: Request) -> ControlFlow<Next, T> {
    ControlFlow::Break(Next::Send(request))
}

fn one_shot(accesses: Vec<Access>, replies: &[Success]) -> ControlFlow<Next, Vec<Value>> {
    let Some(reply) = replies.first() else {
        let then = accesses.into_iter().map(Access::into_step).collect();
        return send(Request::Write(Operation::Transaction(Transaction {
            then,
            ..Transaction::default()
        })));
    };
    let Success::Written(Written { done: Done::Transaction { results, .. }, .. }) = reply else {
        return ControlFlow::Break(Next::fail("aborted"));
    };
    let read = |result: &StepResult| match result {
        StepResult::Value(record) => Some(decode_record(record.as_ref())),
        _ => None,
    };
    ControlFlow::Continue(results.iter().filter_map(read).collect())
}

fn interactive(
    accesses: Vec<Access>,
    isolation: Isolation,
    replies: &[Success],
) -> ControlFlow<Next, Vec<Value>> {
    let mut replies = replies.iter();
    let Some(Success::Read(Reading { revision: snapshot, .. })) = replies.next() else {
        return send(Request::Read(Query::Revision));
    };
    // The transaction's view of the keys that it has accessed, and its write set.
    let mut values: BTreeMap<Bytes, Option<Bytes>> = BTreeMap::new();
    let mut changed: BTreeSet<Bytes> = BTreeSet::new();
    let mut seen = Vec::new();
    for Access { key, change } in accesses {
        if !matches!(change, Some(Change::Put(_))) && !values.contains_key(&key) {
            let value = match replies.next() {
                None => return send(Request::Read(Query::Get { key, revision: Some(*snapshot) })),
                Some(Success::Read(Reading { found: Found::Value(record), .. })) => {
                    record.as_ref().map(|record| record.value.clone())
                }
                Some(_) => return ControlFlow::Break(Next::fail("snapshot-lost")),
            };
            values.insert(key.clone(), value);
        }
        let before = values.get(&key).cloned().flatten();
        let Some(change) = change else {
            seen.push(before.as_ref().map_or(Value::Nil, decode));
            continue;
        };
        values.insert(key.clone(), Some(change.applied_to(before)));
        changed.insert(key);
    }
    if changed.is_empty() {
        return ControlFlow::Continue(seen);
    }
    match replies.next() {
        None => {
            // The read set omits written keys, which the store validates anyway.
            let (writes, reads): (Vec<_>, Vec<_>) =
                values.into_iter().partition(|(key, _)| changed.contains(key));
            let reads = reads.into_iter().map(|(key, _)| ReadItem::Key(key)).collect();
            send(Request::Write(Operation::Commit(Commit {
                snapshot: *snapshot,
                isolation,
                reads,
                writes,
            })))
        }
        Some(Success::Written(Written { done: Done::Committed, .. })) => {
            ControlFlow::Continue(seen)
        }
        Some(_) => ControlFlow::Break(Next::fail("conflict")),
    }
}

#[cfg(test)]
#[path = "transactions_tests.rs"]
mod tests;
