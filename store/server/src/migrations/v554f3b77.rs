//! The formats of commit 554f3b77, and their translation.
//!
//! That version had a step `CompareAndSet`, with the results `Swapped` and `NotSwapped`. Postcard
//! numbers variants by their position, so the later steps and results had other numbers too. Steps
//! are in the log, and results in the rows of sessions. All else is the same.
//!
//! A compare-and-set kept the key's lease, and saw the earlier steps of its transaction. No present
//! step does both, so the log is replayed, and each one is replaced by what it did. That depends
//! only on the entries before it, so all nodes translate an entry alike, committed or not.
//!
//! Nodes have their snapshots at different indexes, and their digests must still agree. So an entry
//! whose digest would change [carries the old one](crate::machine::with_digest).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use labrys_raft::{Entry, LogIndex, Payload};
use serde::{Deserialize, Serialize};

use crate::database::{encode, id, stream};
use crate::machine::{
    Body, Command, Condition, Done, LeaseId, Machine, Operation, Outcome, RangeQuery, RangeResult,
    Record, Revision, Stamped, Step, StepProblem, StepResult, Transaction, WriteId, Written,
    with_digest,
};

pub(super) const LOG: u32 = 2;
pub(super) const PAGES: u32 = 5;
pub(super) const BACKUP: u32 = 2;

// The enums below end with their last variant that has steps or results. A value of a later variant
// cannot be decoded, and needs no translation.

#[derive(Deserialize)]
struct OldStamped {
    time_ms: u64,
    body: OldBody,
}

#[derive(Deserialize)]
enum OldBody {
    Client(WriteId, OldOperation),
}

#[derive(Deserialize)]
enum OldOperation {
    Step(OldStep),
    Transaction { conditions: Vec<Condition>, then: Vec<OldStep>, otherwise: Vec<OldStep> },
}

#[derive(Deserialize)]
enum OldStep {
    Get { key: Bytes },
    Range(RangeQuery),
    Put { key: Bytes, value: Bytes, lease: Option<LeaseId> },
    CompareAndSet { key: Bytes, expected: Option<Bytes>, value: Bytes },
    Delete { key: Bytes },
    Append { key: Bytes, suffix: Bytes },
    Increment { key: Bytes, by: i64 },
    WholeRange(RangeQuery),
    DeleteRange(RangeQuery),
}

#[derive(Clone, Serialize, Deserialize)]
enum OldOutcome {
    Done { index: LogIndex, revision: Revision, done: OldDone },
}

#[derive(Clone, Serialize, Deserialize)]
enum OldDone {
    Step(OldResult),
    Transaction { held: bool, results: Vec<OldResult> },
}

#[derive(Clone, Serialize, Deserialize)]
enum OldResult {
    Value(Option<Arc<Record>>),
    Range(RangeResult),
    Put,
    Swapped,
    NotSwapped { actual: Option<Bytes> },
    Deleted { existed: bool },
    Appended { length_bytes: u64 },
    Incremented { value: i64 },
    Problem(StepProblem),
    DeletedRange { count: u64 },
}

/// Returns what stands for a compare-and-set that has failed within a transaction. It does nothing,
/// and its result depends on nothing.
fn idle_step() -> Step {
    Step::DeleteRange(RangeQuery { start: Bytes::new(), end: Some(Bytes::new()), limit: 0 })
}

impl OldResult {
    fn translated(self) -> StepResult {
        match self {
            OldResult::Value(record) => StepResult::Value(record),
            OldResult::Range(range) => StepResult::Range(range),
            OldResult::Put | OldResult::Swapped => StepResult::Put,
            // The result of `idle_step`.
            OldResult::NotSwapped { .. } => StepResult::DeletedRange { count: 0 },
            OldResult::Deleted { existed } => StepResult::Deleted { existed },
            OldResult::Appended { length_bytes } => StepResult::Appended { length_bytes },
            OldResult::Incremented { value } => StepResult::Incremented { value },
            OldResult::Problem(problem) => StepResult::Problem(problem),
            OldResult::DeletedRange { count } => StepResult::DeletedRange { count },
        }
    }

    fn of(result: StepResult) -> OldResult {
        match result {
            StepResult::Value(record) => OldResult::Value(record),
            StepResult::Range(range) => OldResult::Range(range),
            StepResult::Put => OldResult::Put,
            StepResult::Deleted { existed } => OldResult::Deleted { existed },
            StepResult::Appended { length_bytes } => OldResult::Appended { length_bytes },
            StepResult::Incremented { value } => OldResult::Incremented { value },
            StepResult::Problem(problem) => OldResult::Problem(problem),
            StepResult::DeletedRange { count } => OldResult::DeletedRange { count },
        }
    }
}

impl OldOutcome {
    /// Returns the outcome of the translated command. A retry of a compare-and-set gets the reply
    /// that [`Operation::compare_and_set`] has.
    fn translated(self) -> Outcome {
        let OldOutcome::Done { index, revision, done } = self;
        let done = match done {
            OldDone::Step(OldResult::Swapped) => {
                Done::Transaction { held: true, results: vec![StepResult::Put] }
            }
            OldDone::Step(OldResult::NotSwapped { .. }) => {
                Done::Transaction { held: false, results: Vec::new() }
            }
            OldDone::Step(result) => Done::Step(result.translated()),
            OldDone::Transaction { held, results } => Done::Transaction {
                held,
                results: results.into_iter().map(OldResult::translated).collect(),
            },
        };
        Outcome::Done(Written { index, revision, done })
    }
}

/// Translates a [stream] of rows, which may arrive in parts.
#[derive(Default)]
pub(crate) struct RowStream {
    /// The start of a row whose end has not arrived.
    partial_row: Vec<u8>,
    /// The outcomes that sessions have stored, by the index of their write.
    outcomes: BTreeMap<LogIndex, OldOutcome>,
}

impl RowStream {
    /// Returns the translation of the rows that `part` completes.
    pub(crate) fn translate(&mut self, part: &[u8]) -> Vec<u8> {
        let mut translated = Vec::new();
        // The stream is damaged, and stays incomplete.
        if self.partial_row.len() > stream::MAX_ROW_BYTES {
            return translated;
        }
        let mut bytes = std::mem::take(&mut self.partial_row);
        bytes.extend_from_slice(part);
        let mut rest = &bytes[..];
        while let Some((key, value)) = stream::take_row(&mut rest) {
            let is_session = key.first() == Some(&id::SESSIONS);
            let session = if is_session { self.translate_session(value) } else { None };
            stream::write_row(&mut translated, key, session.as_deref().unwrap_or(value))
                .expect("a vector takes all bytes");
        }
        self.partial_row = rest.to_vec();
        translated
    }

    /// Returns whether the stream so far ends with a whole row.
    pub(crate) fn is_complete(&self) -> bool {
        self.partial_row.is_empty()
    }

    /// A session begins with its sequence number and its outcome.
    fn translate_session(&mut self, row: &[u8]) -> Option<Vec<u8>> {
        let ((sequence, outcome), rest) =
            postcard::take_from_bytes::<(u64, OldOutcome)>(row).ok()?;
        let OldOutcome::Done { index, .. } = outcome;
        self.outcomes.insert(index, outcome.clone());
        Some([&encode(&(sequence, outcome.translated())), rest].concat())
    }
}

/// The results that the compare-and-sets of one command have, by the position of their step.
type Swaps = BTreeMap<usize, OldResult>;

/// The [`Swaps`] of a command, in the shape of its operation.
enum Shape {
    Step(Swaps),
    Transaction { then: Swaps, otherwise: Swaps },
}

/// Translates the entries that follow a snapshot, in order.
pub(super) struct Replay {
    machine: Machine,
    /// The old outcomes that a retry may get, by the index of their write.
    outcomes: BTreeMap<LogIndex, OldOutcome>,
}

impl Replay {
    /// Begins with `machine`, whose rows came from `rows`.
    pub(super) fn new(machine: Machine, rows: RowStream) -> Replay {
        Replay { machine: machine.with_one_digest(), outcomes: rows.outcomes }
    }

    /// Returns the translation of the next entry.
    pub(super) fn translate(&mut self, old: &Entry) -> Entry {
        let Payload::Command(old_bytes) = &old.payload else {
            self.machine.apply(old);
            return old.clone();
        };
        let (bytes, shape) = match postcard::from_bytes(old_bytes) {
            Ok(OldStamped { time_ms, body: OldBody::Client(write_id, operation) }) => {
                let (operation, shape) = self.operation(operation, old, time_ms);
                let body = Body::Client(Command { write_id, operation });
                (Stamped { time_ms, body }.encode(), Some(shape))
            }
            Err(_) => (old_bytes.clone(), None),
        };
        let before = self.machine.clone();
        let new = Entry { payload: Payload::Command(bytes.clone()), ..old.clone() };
        let outcome = self.machine.apply(&new);
        let old_outcome = match self.old_outcome(outcome.clone(), old.index, shape) {
            Some(old_outcome) => encode(&Some(old_outcome)),
            None => encode(&outcome),
        };
        let digest = self.machine.digest_since(&before, old, &old_outcome);
        if self.machine.digest(old.index) == Some(digest) {
            return new;
        }
        let new = Entry { payload: Payload::Command(with_digest(&bytes, digest)), ..new };
        self.machine = before;
        self.machine.apply(&new);
        new
    }

    fn operation(&self, old: OldOperation, entry: &Entry, time_ms: u64) -> (Operation, Shape) {
        match old {
            OldOperation::Step(OldStep::CompareAndSet { key, expected, value }) => {
                let mut operation =
                    Operation::compare_and_set(key.clone(), expected.clone(), value.clone());
                let step = OldStep::CompareAndSet { key, expected, value };
                let (mut steps, swaps) = self.steps(vec![step], entry, time_ms);
                // Alone, the step reports a problem in another way than a transaction does.
                if self.dry_run(steps.clone(), entry, time_ms).is_none() {
                    return (Operation::Step(steps.remove(0)), Shape::Step(Swaps::new()));
                }
                if let (Operation::Transaction(transaction), Some(OldResult::Swapped)) =
                    (&mut operation, swaps.get(&0))
                {
                    // This one has the key's lease.
                    transaction.then = steps;
                }
                (operation, Shape::Step(swaps))
            }
            OldOperation::Step(step) => {
                let (mut steps, swaps) = self.steps(vec![step], entry, time_ms);
                (Operation::Step(steps.remove(0)), Shape::Step(swaps))
            }
            OldOperation::Transaction { conditions, then, otherwise } => {
                let (then, then_swaps) = self.steps(then, entry, time_ms);
                let (otherwise, other_swaps) = self.steps(otherwise, entry, time_ms);
                let shape = Shape::Transaction { then: then_swaps, otherwise: other_swaps };
                (Operation::Transaction(Transaction { conditions, then, otherwise }), shape)
            }
        }
    }

    /// Translates steps that run together.
    fn steps(&self, old: Vec<OldStep>, entry: &Entry, time_ms: u64) -> (Vec<Step>, Swaps) {
        let mut steps = Vec::new();
        let mut swaps = Swaps::new();
        for (position, step) in old.into_iter().enumerate() {
            let step = match step {
                OldStep::Get { key } => Step::Get { key },
                OldStep::Range(range) => Step::Range(range),
                OldStep::Put { key, value, lease } => Step::Put { key, value, lease },
                OldStep::Delete { key } => Step::Delete { key },
                OldStep::Append { key, suffix } => Step::Append { key, suffix },
                OldStep::Increment { key, by } => Step::Increment { key, by },
                OldStep::WholeRange(range) => Step::WholeRange(range),
                OldStep::DeleteRange(range) => Step::DeleteRange(range),
                OldStep::CompareAndSet { key, expected, value } => {
                    let found = self.record_after(&steps, &key, entry, time_ms);
                    let actual = found.as_ref().map(|record| record.value.clone());
                    if actual == expected {
                        swaps.insert(position, OldResult::Swapped);
                        Step::Put { key, value, lease: found.and_then(|record| record.lease) }
                    } else {
                        swaps.insert(position, OldResult::NotSwapped { actual });
                        idle_step()
                    }
                }
            };
            steps.push(step);
        }
        (steps, swaps)
    }

    /// Returns the record that `key` has after `steps`. If one of those fails, the answer does not
    /// matter, because the transaction ends there.
    fn record_after(
        &self,
        steps: &[Step],
        key: &Bytes,
        entry: &Entry,
        time_ms: u64,
    ) -> Option<Arc<Record>> {
        // Without their reads, there is room for this one within the limit on results.
        let is_write =
            |step: &&Step| !matches!(step, Step::Get { .. } | Step::Range(_) | Step::WholeRange(_));
        let mut steps: Vec<Step> = steps.iter().filter(is_write).cloned().collect();
        steps.push(Step::Get { key: key.clone() });
        let Some(StepResult::Value(record)) = self.dry_run(steps, entry, time_ms)?.pop() else {
            unreachable!("a read returns a value");
        };
        record
    }

    /// Returns the results that `then` would have in place of `entry`, unless a step fails. Leases
    /// expire first, as they do for the entry itself.
    fn dry_run(&self, then: Vec<Step>, entry: &Entry, time_ms: u64) -> Option<Vec<StepResult>> {
        let operation = Operation::Transaction(Transaction { then, ..Transaction::default() });
        let body = Body::Client(Command { write_id: WriteId::NONE, operation });
        let payload = Payload::Command(Stamped { time_ms, body }.encode());
        let outcome = self.machine.clone().apply(&Entry { payload, ..entry.clone() });
        let Some(Outcome::Done(Written { done: Done::Transaction { results, .. }, .. })) = outcome
        else {
            return None;
        };
        Some(results)
    }

    /// Returns the outcome that the old version had for the entry at `index`, unless it has the
    /// same encoding as `outcome`.
    fn old_outcome(
        &mut self,
        outcome: Option<Outcome>,
        index: LogIndex,
        shape: Option<Shape>,
    ) -> Option<OldOutcome> {
        let Outcome::Done(written) = outcome? else { return None };
        // The entry is a retry.
        if written.index != index {
            return self.outcomes.get(&written.index).cloned();
        }
        let done = match (shape?, written.done) {
            (Shape::Step(_), Done::Step(result)) => OldDone::Step(OldResult::of(result)),
            (Shape::Step(mut swaps), Done::Transaction { .. }) => OldDone::Step(swaps.remove(&0)?),
            (Shape::Transaction { then, otherwise }, Done::Transaction { held, results }) => {
                let mut swaps = if held { then } else { otherwise };
                let results = results.into_iter().enumerate().map(|(position, result)| {
                    swaps.remove(&position).unwrap_or_else(|| OldResult::of(result))
                });
                OldDone::Transaction { held, results: results.collect() }
            }
            (Shape::Step(_) | Shape::Transaction { .. }, _) => return None,
        };
        let old = OldOutcome::Done { index, revision: written.revision, done };
        self.outcomes.insert(index, old.clone());
        Some(old)
    }
}
