//! Tests of the state machine.

mod defects;
mod formats;
pub(crate) mod properties;
mod reference;
mod sessions;
mod sizes;
mod snapshots;
mod steps;

use labrys_raft::{Defect, Term};
use proptest::prelude::*;

use super::*;
use crate::disk::SimulatedDisk;
use crate::snapshots::SnapshotStore;
use crate::snapshots::tests::point;

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str) -> Operation {
    Operation::put(bytes(key), bytes(value))
}

fn cas(key: &str, expected: Option<&str>, value: &str) -> Operation {
    Operation::compare_and_set(bytes(key), expected.map(bytes), bytes(value))
}

fn step(result: StepResult) -> Done {
    Done::Step(result)
}

fn options() -> MachineOptions {
    let sessions = SessionLimits { count: 8, ttl_ms: 1_000_000, first_write_ms: 1_000_000 };
    MachineOptions { sessions, kept_digests: 4, ..MachineOptions::default() }
}

/// A state machine under test, with the log time and the last sequence number of session 0.
struct Driver {
    machine: Machine,
    time_ms: u64,
    sequence: u64,
    store: SnapshotStore,
    /// A checkpoint that has begun.
    saving: Option<MachineSnapshot>,
}

impl Driver {
    fn new(max_sessions: usize, defects: Defects) -> Driver {
        let mut options = options();
        options.sessions.count = max_sessions;
        Driver::with(options, defects)
    }

    fn with(options: MachineOptions, defects: Defects) -> Driver {
        let store = SnapshotStore::open(Box::new(SimulatedDisk::new()), options, defects).unwrap();
        Driver {
            machine: Machine::new(options, defects),
            time_ms: 0,
            sequence: 0,
            store,
            saving: None,
        }
    }

    fn begin_or_end_checkpoint(&mut self) {
        match self.saving.take() {
            None => self.saving = Some(self.machine.begin_checkpoint()),
            Some(state) => self
                .machine
                .end_checkpoint(&self.store.take(point(state.applied().0), &state).unwrap()),
        }
    }

    /// Takes a checkpoint, and goes on with a machine that has been opened from it.
    fn restart(&mut self) {
        self.saving = None;
        self.store.take(point(self.machine.applied().0), &self.machine.snapshot()).unwrap();
        self.machine = self.store.newest().unwrap().unwrap().1;
    }

    fn run(
        &mut self,
        session: u128,
        sequence: u64,
        established: bool,
        operation: Operation,
    ) -> Outcome {
        let write_id = WriteId { session: SessionId(session), sequence, established };
        self.body(Body::Client(Command { write_id, operation })).unwrap()
    }

    /// Executes a new operation in session 0 and returns its result.
    fn done(&mut self, operation: Operation) -> Done {
        self.sequence += 1;
        match self.run(0, self.sequence, false, operation) {
            Outcome::Done(written) => written.done,
            other => panic!("{other:?}"),
        }
    }

    fn transact(
        &mut self,
        conditions: Vec<Condition>,
        then: Vec<Step>,
        otherwise: Vec<Step>,
    ) -> Done {
        self.done(Operation::Transaction(Transaction { conditions, then, otherwise }))
    }

    /// Advances the log time by applying a `Tick` entry.
    fn advance(&mut self, duration_ms: u64) {
        self.time_ms += duration_ms;
        self.body(Body::Tick { revoked: Vec::new() });
    }

    fn body(&mut self, body: Body) -> Option<Outcome> {
        self.entry(Payload::Command(Stamped { time_ms: self.time_ms, body }.encode()))
    }

    fn entry(&mut self, payload: Payload) -> Option<Outcome> {
        let index = self.machine.applied().next();
        self.machine.apply(&Entry { term: Term(1), index, payload })
    }

    fn value(&self, key: &str) -> Option<Bytes> {
        self.machine.get(key.as_bytes())
    }

    fn at(&self, revision: u64, key: &str) -> Result<Option<Bytes>, RevisionProblem> {
        let query = Query::Get { key: bytes(key), revision: Some(Revision(revision)) };
        match self.machine.read(&query).found {
            Found::Value(record) => Ok(record.map(|record| record.value.clone())),
            Found::Problem(problem) => Err(problem),
            other => panic!("{other:?}"),
        }
    }

    /// Appends one byte to each of these keys, in one transaction.
    fn append_to(&mut self, keys: &[&str]) -> Done {
        let steps =
            keys.iter().map(|key| Step::Append { key: bytes(key), suffix: bytes("1") }).collect();
        self.transact(Vec::new(), steps, Vec::new())
    }

    fn lease(&mut self, ttl_ms: u64) -> LeaseId {
        match self.done(Operation::GrantLease { ttl_ms }) {
            Done::LeaseGranted { lease } => lease,
            other => panic!("{other:?}"),
        }
    }
}

fn done_at(index: u64, revision: u64, done: Done) -> Outcome {
    Outcome::Done(Written { index: LogIndex(index), revision: Revision(revision), done })
}

#[test]
fn put_compare_and_set_and_delete() {
    let swapped = || Done::Transaction { held: true, results: vec![StepResult::Put] };
    let mut driver = Driver::new(8, Defects::NONE);
    assert_eq!(driver.run(1, 1, false, put("x", "0")), done_at(1, 2, step(StepResult::Put)));
    assert_eq!(driver.run(1, 2, true, cas("x", Some("0"), "1")), done_at(2, 3, swapped()));
    assert_eq!(
        driver.run(1, 3, true, cas("x", Some("0"), "2")),
        done_at(3, 3, Done::Transaction { held: false, results: Vec::new() })
    );
    assert_eq!(driver.value("x"), Some(bytes("1")));
    assert_eq!(driver.run(1, 4, true, cas("y", None, "new")), done_at(4, 4, swapped()));
    let deleted = |existed| step(StepResult::Deleted { existed });
    assert_eq!(
        driver.run(1, 5, true, Operation::Step(Step::Delete { key: "x".into() })),
        done_at(5, 5, deleted(true))
    );
    assert_eq!(
        driver.run(1, 6, true, Operation::Step(Step::Delete { key: "x".into() })),
        done_at(6, 5, deleted(false))
    );
    assert_eq!((driver.value("x"), driver.value("y")), (None, Some(bytes("new"))));
}

#[test]
fn a_retry_gets_the_original_outcome_and_changes_nothing() {
    let mut driver = Driver::new(8, Defects::NONE);
    driver.run(9, 1, false, put("x", "0"));
    let first = driver.run(1, 1, false, cas("x", Some("0"), "1"));
    driver.run(2, 1, false, cas("x", Some("1"), "0"));
    assert_eq!(driver.run(1, 1, false, cas("x", Some("0"), "1")), first);
    assert_eq!(driver.value("x"), Some(bytes("0")));
}

#[test]
fn without_deduplication_a_retry_is_executed_again() {
    let mut driver = Driver::new(8, Defects::NONE.with(Defect::NoRequestDeduplication));
    driver.run(9, 1, false, put("x", "0"));
    driver.run(1, 1, false, cas("x", Some("0"), "1"));
    driver.run(2, 1, false, cas("x", Some("1"), "0"));
    driver.run(1, 1, false, cas("x", Some("0"), "1"));
    assert_eq!(driver.value("x"), Some(bytes("1")));
}

#[test]
fn a_late_duplicate_of_an_earlier_operation_is_refused() {
    let mut driver = Driver::new(8, Defects::NONE);
    driver.run(1, 1, false, put("x", "1"));
    driver.run(1, 2, true, put("x", "2"));
    assert_eq!(driver.run(1, 1, false, put("x", "1")), Outcome::SequencePassed);
    assert_eq!(driver.value("x"), Some(bytes("2")));
}

#[test]
fn undecodable_command_changes_nothing() {
    let mut driver = Driver::new(2, Defects::NONE);
    assert_eq!(
        driver.entry(Payload::Command(Bytes::from_static(b"\xff\xff"))),
        Some(Outcome::Malformed)
    );
    assert_eq!(driver.entry(Payload::Noop), None);
    assert_eq!(driver.machine.applied(), LogIndex(2));
}

#[test]
fn digests_are_kept_for_the_latest_indexes_and_differ_after_any_difference() {
    let mut left = Driver::new(8, Defects::NONE);
    let mut right = Driver::new(8, Defects::NONE);
    for sequence in 1..=6 {
        left.run(1, sequence, false, put("x", "same"));
        right.run(1, sequence, false, put("x", if sequence == 5 { "other" } else { "same" }));
    }
    let known: Vec<u64> =
        (0..9).filter(|index| left.machine.digest(LogIndex(*index)).is_some()).collect();
    assert_eq!(known, [3, 4, 5, 6]);
    assert_eq!(left.machine.digest(LogIndex(4)), right.machine.digest(LogIndex(4)));
    assert_ne!(left.machine.digest(LogIndex(5)), right.machine.digest(LogIndex(5)));
    assert_ne!(
        left.machine.digest(LogIndex(6)),
        right.machine.digest(LogIndex(6)),
        "later digests differ too"
    );
}

#[test]
fn the_digest_covers_outcomes_as_well_as_entries() {
    let mut right = Driver::new(8, Defects::NONE);
    let mut wrong = Driver::new(8, Defects::NONE.with(Defect::NoRequestDeduplication));
    for driver in [&mut right, &mut wrong] {
        driver.run(1, 1, false, cas("x", None, "1"));
        driver.run(1, 1, false, cas("x", None, "1"));
    }
    assert_ne!(right.machine.digest(LogIndex(2)), wrong.machine.digest(LogIndex(2)));
}

#[test]
#[should_panic(expected = "in order")]
fn an_entry_out_of_order_is_never_applied() {
    let mut driver = Driver::new(8, Defects::NONE);
    driver.machine.apply(&Entry { term: Term(1), index: LogIndex(2), payload: Payload::Noop });
}
