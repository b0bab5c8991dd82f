//! Runs concurrent coordinators and oracles in random interleavings, with delayed, lost and
//! duplicated commands and with crashes, and compares the results with a model.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use labrys_raft::{Defect, Defects};
use xxhash_rust::xxh3::xxh3_64;

use crate::percolator::coordinator::{Cluster, Coordinator, Settings};
use crate::percolator::oracle::{Oracle, StoredBound};
use crate::percolator::shard::{Command, Query, Reply, Shard, Status};
use crate::percolator::{Error, KeyRange, Page, Timestamp, Write};

const SEEDS: u64 = 300;
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// The random choices of a run, and its scheduler.
#[derive(Default)]
struct Chance {
    state: Cell<u64>,
    is_faulty: Cell<bool>,
}

type Task<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

impl Chance {
    fn new(seed: u64) -> Chance {
        Chance { state: seed.into(), is_faulty: true.into() }
    }

    fn below(&self, limit: usize) -> usize {
        self.state.set(xxh3_64(&self.state.get().to_le_bytes()));
        (self.state.get() % limit as u64) as usize
    }

    fn fault(&self, one_in: usize) -> bool {
        self.is_faulty.get() && self.below(one_in) == 0
    }

    /// Yields to other tasks a random number of times: usually at most twice, but sometimes much
    /// more often.
    async fn delay(&self) {
        for _ in 0..self.below(if self.fault(8) { 60 } else { 3 }) {
            let mut is_first = true;
            std::future::poll_fn(|_| {
                if std::mem::take(&mut is_first) { Poll::Pending } else { Poll::Ready(()) }
            })
            .await;
        }
    }

    /// Runs the tasks, `width` at a time. Sometimes drops an unfinished task, which simulates a
    /// crash.
    fn run<'a>(
        &self,
        width: usize,
        mut waiting: impl Iterator<Item = Task<'a>>,
        between: impl Fn(),
    ) {
        let mut running: Vec<Task<'a>> = waiting.by_ref().take(width).collect();
        while !running.is_empty() {
            let chosen = self.below(running.len());
            let context = &mut Context::from_waker(Waker::noop());
            if self.fault(400) || running[chosen].as_mut().poll(context).is_ready() {
                drop(running.swap_remove(chosen));
                running.extend(waiting.next());
            }
            between();
        }
    }
}

fn lost<T>() -> Result<T, Error> {
    Err(Error::Unavailable("lost".to_owned()))
}

/// What the shards have been told about a transaction.
#[derive(Default)]
struct Transaction {
    snapshot: Timestamp,
    writes: BTreeMap<Bytes, Option<Bytes>>,
    committed: Option<Timestamp>,
}

#[derive(Default)]
struct World {
    chance: Chance,
    defects: Defects,
    now: Cell<Timestamp>,
    shards: RefCell<[Shard; 3]>,
    in_flight: RefCell<Vec<(usize, Command)>>,
    transactions: RefCell<BTreeMap<Timestamp, Transaction>>,
    reads: RefCell<Vec<(Timestamp, KeyRange, Page)>>,
    /// The results of commits, by snapshot.
    outcomes: RefCell<BTreeMap<Timestamp, Result<Timestamp, Error>>>,
}

impl World {
    fn apply(&self, shard: usize, command: Command) -> Reply {
        let reply = self.shards.borrow_mut()[shard].apply(command.clone(), self.defects);
        let mut transactions = self.transactions.borrow_mut();
        match (command, &reply) {
            (Command::Prewrite { txn, snapshot, writes, .. }, _) => {
                let transaction = transactions.entry(txn).or_default();
                transaction.snapshot = snapshot;
                transaction.writes.extend(writes);
            }
            (Command::Commit { txn, .. }, Reply::Status(Status::Committed(at))) => {
                transactions.entry(txn).or_default().committed = Some(*at);
            }
            _ => {}
        }
        reply
    }

    /// Sometimes delivers a delayed command.
    fn background(&self) {
        let count = self.in_flight.borrow().len();
        if count > 0 && self.chance.below(15) == 0 {
            let (shard, command) =
                self.in_flight.borrow_mut().swap_remove(self.chance.below(count));
            self.apply(shard, command);
        }
    }

    async fn transact(
        &self,
        coordinator: &Coordinator<'_, &World>,
        range: KeyRange,
        writes: Vec<Write>,
    ) {
        let Ok(snapshot) = self.timestamp().await else { return };
        let Ok(page) = coordinator.read(range.clone(), snapshot).await else { return };
        self.reads.borrow_mut().push((snapshot, range, page));
        if !writes.is_empty() {
            let outcome = coordinator.commit(snapshot, writes).await;
            self.outcomes.borrow_mut().insert(snapshot, outcome);
        }
    }

    /// Checks snapshot isolation: reads see exactly the commits below their snapshot, concurrent
    /// commits write disjoint keys, and every commit or definite failure that a coordinator
    /// reported matches what happened on the shards.
    fn check(&self) -> Result<(), String> {
        let transactions = self.transactions.borrow();
        let committed: BTreeMap<Timestamp, &Transaction> =
            transactions.values().filter_map(|one| Some((one.committed?, one))).collect();
        for (snapshot, range, page) in self.reads.borrow().iter() {
            let state: BTreeMap<_, _> = committed
                .range(..snapshot)
                .flat_map(|(_, one)| &one.writes)
                .fold(BTreeMap::new(), |mut state, (key, value)| {
                    state.insert(key.clone(), value.clone());
                    state
                });
            let rows = state.into_iter().filter_map(|(key, value)| Some((key, value?)));
            let expected =
                Page { rows: rows.filter(|(key, _)| range.contains(key)).collect(), next: None };
            if *page != expected {
                return Err(format!("read {page:?} at {snapshot}, not {expected:?}"));
            }
        }
        for (at, one) in &committed {
            let mut concurrent =
                committed.range(one.snapshot..*at).flat_map(|(_, other)| other.writes.keys());
            if let Some(key) = concurrent.find(|key| one.writes.contains_key(*key)) {
                return Err(format!("the commit at {at} lost an update of {key:?}"));
            }
        }
        for (snapshot, outcome) in self.outcomes.borrow().iter() {
            let truth =
                committed.iter().find(|(_, one)| one.snapshot == *snapshot).map(|(at, _)| at);
            if outcome.as_ref().ok() != truth && !matches!(outcome, Err(Error::Unknown(_))) {
                return Err(format!("{outcome:?} was reported for a commit at {truth:?}"));
            }
        }
        Ok(())
    }
}

impl Cluster for &World {
    async fn timestamp(&self) -> Result<Timestamp, Error> {
        self.chance.delay().await;
        let timestamp = self.now.get().plus_ms(1);
        self.now.set(timestamp);
        self.chance.delay().await;
        if self.chance.fault(100) { lost() } else { Ok(timestamp) }
    }

    async fn read(&self, shard: usize, query: Query) -> Result<Reply, Error> {
        self.chance.delay().await;
        let reply = self.shards.borrow()[shard].read(&query, self.defects);
        self.chance.delay().await;
        if self.chance.fault(100) { lost() } else { Ok(reply) }
    }

    async fn write(&self, shard: usize, command: Command) -> Result<Reply, Error> {
        self.chance.delay().await;
        if self.chance.fault(30) {
            self.write_later(shard, command);
            return lost();
        }
        if self.chance.fault(30) {
            self.write_later(shard, command.clone());
        }
        let reply = self.apply(shard, command);
        self.chance.delay().await;
        if self.chance.fault(30) { lost() } else { Ok(reply) }
    }

    fn write_later(&self, shard: usize, command: Command) {
        if !self.chance.fault(3) {
            self.in_flight.borrow_mut().push((shard, command));
        }
    }

    async fn back_off(&self, _attempt: u32) {
        self.chance.delay().await;
    }
}

fn settings(lock_ttl_ms: u64, retention_ms: u64, defects: Defects) -> Settings {
    Settings { splits: vec!["c".into(), "e".into()], lock_ttl_ms, retention_ms, defects }
}

/// Runs random transactions and garbage collections under faults. Then turns the faults off,
/// collects all garbage and reads all keys.
fn run_transactions(seed: u64, defects: Defects) -> World {
    let world = World { chance: Chance::new(seed), defects, ..World::default() };
    let chance = &world.chance;
    let usual = settings([1, 4, 20][chance.below(3)], [3, 15, 60][chance.below(3)], defects);
    let coordinator = Coordinator { cluster: &world, settings: &usual };
    let key = || Bytes::from(KEYS[chance.below(KEYS.len())]);
    let task = |number: u32| -> Task<'_> {
        if chance.below(8) == 0 {
            return Box::pin(async { drop(coordinator.collect_garbage().await) });
        }
        let write = |_| (key(), (chance.below(5) > 0).then(|| number.to_string().into()));
        let writes = (0..chance.below(4)).map(write).collect();
        Box::pin(world.transact(&coordinator, KeyRange::inclusive(&key(), &key()), writes))
    };
    chance.run(4, (0..60).map(task), || world.background());

    chance.is_faulty.set(false);
    let last = settings(0, 0, defects);
    let finish = async {
        let coordinator = Coordinator { cluster: &world, settings: &last };
        coordinator.collect_garbage().await.expect("all locks have expired");
        world.transact(&coordinator, KeyRange::default(), Vec::new()).await;
    };
    chance.run(1, std::iter::once(Box::pin(finish) as Task<'_>), || world.background());
    world
}

#[test]
fn transactions_have_snapshot_isolation_and_leave_no_garbage() {
    let mut outcomes = BTreeMap::new();
    for seed in 0..SEEDS {
        let world = run_transactions(seed, Defects::NONE);
        assert_eq!(world.check(), Ok(()), "seed {seed}");
        let (_, range, last) = world.reads.borrow_mut().pop().unwrap();
        let mut shards = world.shards.borrow_mut();
        let items = shards.iter_mut().flat_map(Shard::tables).flat_map(|(id, rows)| rows.all(id));
        // A version has two rows.
        assert_eq!(
            (range, items.count()),
            (KeyRange::default(), 2 * last.rows.len()),
            "seed {seed}"
        );
        for outcome in world.outcomes.borrow().values() {
            *outcomes.entry(outcome.as_ref().map_or_else(Error::name, |_| "ok")).or_insert(0) += 1;
        }
    }
    let frequent: Vec<&str> =
        outcomes.iter().filter(|(_, count)| **count > 50).map(|(name, _)| *name).collect();
    assert_eq!(
        frequent,
        ["conflict", "ok", "rolled-back", "too-old", "unavailable", "unknown"],
        "{outcomes:?}"
    );
}

#[test]
fn each_defect_of_the_protocol_breaks_snapshot_isolation() {
    for defect in [
        Defect::ShardedReadIgnoresLock,
        Defect::ShardedCommitSkipsLockCheck,
        Defect::ShardedLatePrewrite,
        Defect::ShardedSecondaryRolledBack,
    ] {
        assert!(
            (0..SEEDS)
                .any(|seed| run_transactions(seed, Defects::NONE.with(defect)).check().is_err()),
            "{defect}"
        );
    }
}

#[test]
fn a_large_range_is_read_in_pages_across_shards() {
    let world = World::default();
    let settings = settings(1000, 1000, Defects::NONE);
    let coordinator = Coordinator { cluster: &world, settings: &settings };
    let read = async {
        let writes = KEYS.map(|key| (key.into(), Some(vec![0; Page::FULL_BYTES].into())));
        let snapshot = coordinator.commit(Timestamp(0), writes.to_vec()).await.unwrap();
        let mut pages = Vec::new();
        let mut next = Some(Bytes::from("b"));
        while let Some(start) = next {
            let page = coordinator
                .read(KeyRange { start, end: Some("f".into()) }, snapshot)
                .await
                .unwrap();
            pages.push(page.rows.into_iter().map(|(key, _)| key).collect::<Vec<_>>());
            next = page.next;
        }
        assert_eq!(pages, [["b"], ["c"], ["d"], ["e"]]);
    };
    world.chance.run(1, std::iter::once(Box::pin(read) as Task<'_>), || {});
}

impl StoredBound for (&Chance, &Cell<Timestamp>) {
    async fn load(&mut self) -> Result<Timestamp, Error> {
        self.0.delay().await;
        let bound = self.1.get();
        self.0.delay().await;
        Ok(bound)
    }

    async fn replace(&mut self, old: Timestamp, new: Timestamp) -> Result<(), Error> {
        self.0.delay().await;
        if self.1.get() != old {
            return lost();
        }
        self.1.set(new);
        self.0.delay().await;
        if self.0.fault(10) { lost() } else { Ok(()) }
    }
}

/// Runs competing oracles with jumping clocks. Returns whether all batches of timestamps were
/// disjoint, and each batch was above every batch that had been returned before it was requested.
fn timestamps_increase(seed: u64, defects: Defects) -> bool {
    let chance = Chance::new(seed);
    let bound = Cell::default();
    let batches = RefCell::new(Vec::<(u64, u64)>::new());
    let is_ordered = Cell::new(true);
    let node = |_| -> Task<'_> {
        Box::pin(async {
            let mut oracle = Oracle::new(defects);
            let mut now_ms = 0;
            for _ in 0..20 {
                now_ms =
                    if chance.fault(10) { chance.below(5000) } else { now_ms + chance.below(3) };
                let floor = batches.borrow().iter().map(|(_, end)| *end).max().unwrap_or(0);
                let count = 1 + chance.below(2000) as u32;
                if let Ok(first) =
                    oracle.allocate(&mut (&chance, &bound), count, now_ms as u64).await
                {
                    is_ordered.set(is_ordered.get() && first.0 >= floor);
                    batches.borrow_mut().push((first.0, first.0 + u64::from(count)));
                }
            }
        })
    };
    chance.run(2, (0..5).map(node), || {});
    let mut batches = batches.take();
    batches.sort_unstable();
    assert!(batches.len() > 1, "seed {seed}");
    is_ordered.get() && batches.windows(2).all(|pair| pair[0].1 <= pair[1].0)
}

#[test]
fn timestamps_increase_across_failovers_and_clock_jumps_only_with_a_bound() {
    assert_eq!((0..SEEDS).find(|seed| !timestamps_increase(*seed, Defects::NONE)), None);
    assert!(
        !(0..SEEDS).all(|seed| timestamps_increase(
            seed,
            Defects::NONE.with(Defect::ShardedOracleSavesTime)
        ))
    );
}
