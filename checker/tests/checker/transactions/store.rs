//! A small multi-version store for tests, with overlapping transactions. Its histories satisfy its
//! isolation level, and show the anomalies that the level allows.

use std::collections::BTreeSet;

use labrys_checker::transactions::{Assumption, DataModel};
use labrys_checker::verdict::Validity;
use labrys_checker::{Budget, CheckConfig, Isolation};
use labrys_history::{Draft, Event, EventKind, History, Process, Value};
use labrys_seed::{Rng, Seed};
use rand::RngExt as _;

use super::{anomalies, check_operations, level, names};
use crate::support::histories;

/// The store's isolation level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    /// Reads from a snapshot, and aborts if a key that it read or wrote has changed.
    Serializable,
    /// Reads from a snapshot, and aborts if a key that it wrote has changed.
    Snapshot,
    /// Reads the latest committed state. Writes take locks.
    ReadCommitted,
    /// Like `ReadCommitted`, but reads also see uncommitted writes.
    ReadUncommitted,
}

impl Store {
    /// Returns the strongest level that it guarantees.
    fn level(self) -> &'static str {
        match self {
            Store::Serializable => "strict-serializable",
            Store::Snapshot => "strong-snapshot-isolation",
            Store::ReadCommitted => "strong-read-committed",
            Store::ReadUncommitted => "strong-read-uncommitted",
        }
    }

    fn reads_snapshot(self) -> bool {
        matches!(self, Store::Serializable | Store::Snapshot)
    }
}

/// The size of a history.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    pub transactions: usize,
    pub clients: usize,
    pub keys: usize,
    pub steps: usize,
    /// Rate of indeterminate transactions.
    pub unknown_per_mille: u32,
}

/// A running transaction.
#[derive(Default)]
struct Running {
    /// Number of commits before it began.
    began: usize,
    steps_left: usize,
    read: BTreeSet<usize>,
    /// Key and value.
    written: Vec<(usize, i64)>,
    /// The micro-operations of the invocation and of the completion.
    invoked: Vec<Value>,
    completed: Vec<Value>,
    /// The position of the invocation among the events.
    invocation: usize,
}

/// Generates a history.
pub fn run(store: Store, data: DataModel, size: Size, rng: &mut Rng) -> History {
    // The committed values of each key, with their commit numbers.
    let mut committed: Vec<Vec<(i64, usize)>> = vec![Vec::new(); size.keys];
    let mut commits = 0;
    let mut fresh = 0;
    let mut begun = 0;
    let mut drafts: Vec<Draft> = Vec::new();
    let mut processes: Vec<u64> = (0..size.clients as u64).collect();
    let mut running: Vec<Option<Running>> = (0..size.clients).map(|_| None).collect();
    while begun < size.transactions || running.iter().any(Option::is_some) {
        let client = rng.random_range(0..size.clients);
        let Some(mut txn) = running[client].take() else {
            if begun < size.transactions {
                begun += 1;
                let steps_left = rng.random_range(1..=size.steps);
                let invocation = drafts.len();
                drafts.push(Draft::new(
                    Process::Client(processes[client]),
                    EventKind::Invoke,
                    "txn",
                    Value::Nil,
                ));
                running[client] =
                    Some(Running { began: commits, steps_left, invocation, ..Running::default() });
            }
            continue;
        };
        let key = rng.random_range(0..size.keys);
        let writes = txn.steps_left > 0 && rng.random_bool(0.5);
        let mut others = running.iter().flatten().flat_map(|other| &other.written);
        let is_locked = !store.reads_snapshot() && writes && others.any(|(other, _)| *other == key);
        if txn.steps_left > 0 && !is_locked {
            txn.steps_left -= 1;
            let step = |f: &str, value: Value| {
                Value::vector([Value::keyword(f), Value::Int(key as i64), value])
            };
            if writes {
                fresh += 1;
                txn.written.push((key, fresh));
                let f = if data == DataModel::ListAppend { "append" } else { "w" };
                txn.invoked.push(step(f, Value::Int(fresh)));
                txn.completed.push(step(f, Value::Int(fresh)));
            } else {
                let is_visible = |at: usize| at <= txn.began || !store.reads_snapshot();
                let visible = committed[key]
                    .iter()
                    .filter(|(_, at)| is_visible(*at))
                    .map(|(value, _)| *value);
                let exposed = if store == Store::ReadUncommitted { &running[..] } else { &[] };
                let dirty = exposed.iter().flatten();
                let written = dirty.chain([&txn]).flat_map(|txn| &txn.written);
                let written = written.filter(|(other, _)| *other == key).map(|(_, value)| *value);
                let seen: Vec<Value> = visible.chain(written).map(Value::Int).collect();
                let seen = match data {
                    DataModel::ListAppend => Value::vector(seen),
                    DataModel::RwRegister => seen.last().cloned().unwrap_or_default(),
                };
                txn.read.insert(key);
                txn.invoked.push(step("r", Value::Nil));
                txn.completed.push(step("r", seen));
            }
            running[client] = Some(txn);
            continue;
        }
        let is_changed = |key: usize| committed[key].last().is_some_and(|(_, at)| *at > txn.began);
        let has_conflict = match store {
            Store::Serializable => {
                txn.read.iter().any(|key| is_changed(*key))
                    || txn.written.iter().any(|(key, _)| is_changed(*key))
            }
            Store::Snapshot => txn.written.iter().any(|(key, _)| is_changed(*key)),
            Store::ReadCommitted | Store::ReadUncommitted => is_locked || rng.random_bool(0.1),
        };
        let is_unknown = rng.random_range(0..1_000) < size.unknown_per_mille;
        let takes_effect = !has_conflict && (!is_unknown || rng.random_bool(0.5));
        if takes_effect {
            commits += 1;
            txn.written.iter().for_each(|(key, value)| committed[*key].push((*value, commits)));
        }
        let kind = match (is_unknown, takes_effect) {
            (true, _) => EventKind::Info,
            (false, true) => EventKind::Ok,
            (false, false) => EventKind::Fail,
        };
        drafts[txn.invocation].value = Value::vector(txn.invoked.clone());
        let value = if kind == EventKind::Ok { txn.completed } else { txn.invoked };
        drafts.push(Draft::new(
            Process::Client(processes[client]),
            kind,
            "txn",
            Value::vector(value),
        ));
        if is_unknown {
            processes[client] += size.clients as u64;
        }
    }
    let events = (0..).zip(drafts).map(|(index, draft)| draft.at(index, index));
    History::new(events.collect()).expect("a valid history")
}

pub fn size(rng: &mut Rng) -> Size {
    Size {
        transactions: rng.random_range(5..60),
        clients: rng.random_range(2..8),
        keys: rng.random_range(1..6),
        steps: rng.random_range(1..6),
        unknown_per_mille: [0, 100][rng.random_range(0..2)],
    }
}

const HISTORIES: u64 = if option_env!("TEST_FULL_SIZE").is_some() { 10_000 } else { 2_000 };

/// No search of so few transactions should need more.
const MEMORY_LIMIT_BYTES: usize = 16 << 20;

/// Returns how many of `number` histories violate the level `required`. If `required` is the
/// store's own level, asserts that no history violates it. Also asserts that every history with
/// dependencies is decided, unless `required` is `cursor-stability`, which has no decider.
fn violations(store: Store, data: DataModel, required: &str, number: u64) -> u64 {
    let isolation = Isolation { level: level(required), ..Isolation::of(data) };
    let mut invalid = 0;
    for number in 0..number {
        let mut rng = Seed(0x150).fork(store.level()).fork_index(number).rng();
        let size = size(&mut rng);
        let budget = Budget::unlimited().with_memory_limit_bytes(MEMORY_LIMIT_BYTES);
        let config = CheckConfig::default().with(isolation.clone()).within(budget);
        let verdict = config.check(&run(store, data, size, &mut rng)).unwrap().checks.remove(0);
        let is_decided =
            !verdict.validity.is_unknown() || verdict.reason.starts_with("nothing was checked");
        assert!(
            is_decided || required == "cursor-stability",
            "{store:?} {data:?} {number}: {verdict:#?}"
        );
        let is_short = verdict.validity.is_unknown() || verdict.reason.chars().count() <= 200;
        assert!(is_short, "{}", verdict.reason);
        invalid += u64::from(verdict.validity == Validity::Invalid);
        if required == store.level() {
            assert_ne!(
                verdict.validity,
                Validity::Invalid,
                "{store:?} {data:?} {number}: {verdict:#?}"
            );
        }
    }
    invalid
}

#[test]
fn a_store_shows_no_anomaly_that_its_level_forbids() {
    for store in
        [Store::Serializable, Store::Snapshot, Store::ReadCommitted, Store::ReadUncommitted]
    {
        for data in DataModel::ALL {
            violations(store, data, store.level(), histories(HISTORIES));
        }
    }
}

#[test]
fn a_store_shows_the_anomalies_of_its_level_when_checked_at_a_stronger_one() {
    let number = histories(HISTORIES);
    for data in DataModel::ALL {
        for (store, required) in [
            (Store::Snapshot, "serializable"),
            (Store::ReadCommitted, "snapshot-isolation"),
            (Store::ReadCommitted, "cursor-stability"),
            (Store::ReadUncommitted, "read-committed"),
        ] {
            assert!(violations(store, data, required, number) > 0, "{store:?} {data:?} {required}");
        }
    }
}

#[test]
fn keys_of_a_serializable_store_are_linearizable() {
    let isolation = Isolation {
        assumption: Assumption::LinearizableKeys,
        ..Isolation::of(DataModel::RwRegister)
    };
    for number in 0..histories(500) {
        let mut rng = Seed(0x151).fork_index(number).rng();
        let size = size(&mut rng);
        let history = run(Store::Serializable, DataModel::RwRegister, size, &mut rng);
        let verdict = check_operations(&history, isolation.clone());
        assert!(anomalies(&verdict).is_empty(), "history {number}: {verdict:#?}");
        assert!(names(&verdict, "not").is_empty());
    }
}

#[test]
fn long_histories_with_large_components_are_checked_to_the_end() {
    let size =
        Size { transactions: 20_000, clients: 20, keys: 10, steps: 4, unknown_per_mille: 10 };
    let mut rng = Seed(0x152).rng();
    let history = run(Store::ReadCommitted, DataModel::RwRegister, size, &mut rng);
    let isolation =
        Isolation { level: level("serializable"), ..Isolation::of(DataModel::RwRegister) };
    let verdict = CheckConfig::default().with(isolation).check(&history).unwrap();
    assert_eq!(verdict.validity, Validity::Invalid);
    let found = anomalies(&verdict.checks[0]);
    assert!(found.contains("lost-update") && !found.contains("G1c"), "{found:?}");
}

/// Returns `history` with its sessions one after another, as in the formats that record no times.
fn without_times(history: History) -> History {
    let mut events = history.events().to_vec();
    events.sort_by_key(|event| event.process.to_string());
    let renumbered =
        (0..).zip(events).map(|(index, event)| Event { index, time_ns: index, ..event });
    History::new(renumbered.collect()).expect("a valid history")
}

/// Blind writes to many keys put few constraints on the commit order. A backtracking search exceeds
/// the memory limit on these histories.
#[test]
fn snapshot_isolation_is_decided_for_many_sessions_without_times() {
    let mut not_serializable = 0;
    let sizes = if option_env!("TEST_FULL_SIZE").is_some() { 4 } else { 2 };
    for (number, (clients, keys)) in
        (0..sizes).zip([(20, 5_000), (20, 500), (50, 3_000), (30, 10_000)])
    {
        let size = Size { transactions: 2_000, clients, keys, steps: 20, unknown_per_mille: 0 };
        let mut rng = Seed(0x153).fork_index(number).rng();
        let history = without_times(run(Store::Snapshot, DataModel::RwRegister, size, &mut rng));
        let validity = |required| {
            let isolation =
                Isolation { level: level(required), ..Isolation::of(DataModel::RwRegister) };
            let budget = Budget::unlimited().with_memory_limit_bytes(2 * MEMORY_LIMIT_BYTES);
            CheckConfig::default().with(isolation).within(budget).check(&history).unwrap().validity
        };
        assert_eq!(validity("strong-session-snapshot-isolation"), Validity::Valid, "{size:?}");
        let serializable = validity("strong-session-serializable");
        assert!(!serializable.is_unknown(), "{size:?}");
        not_serializable += u32::from(serializable == Validity::Invalid);
    }
    assert!(not_serializable > 0);
}
