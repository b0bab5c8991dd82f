//! Searches for a total order of all operations that respects session order and explains every
//! read. If the level requires real-time order, an operation that completed before another one was
//! invoked comes first.
//!
//! The problem is NP-complete. A greedy depth-first search runs first, and takes O(n · clients) if
//! it needs no backtracking, as is usual when timestamps reflect the commit order. It builds the
//! order by *placing* one operation after another. Which operations may come next depends only on
//! the set of placed operations, not on their order, because a value is overwritten only after all
//! its readers (Biswas and Enea, "On the complexity of checking transactional consistency", OOPSLA
//! 2019). The search therefore memoizes the sets that led to a dead end.
//!
//! Most operations need no choice and are placed as early as possible: see [`Order::is_safe`]. A
//! wrong choice may not lead to a dead end until all concurrent operations have been placed. So
//! when the search stops making progress, it looks ahead and prunes
//! [deadlocked](Order::is_deadlocked) prefixes. After too many dead ends, the [`polygraph`] solver
//! takes over. Either way, the order found is [replayed](verify) before it counts.
//!
//! **Snapshots**: a transaction that reads from one state and writes to a later one is two
//! operations ([`Accesses::split`]). Under snapshot isolation, transactions that write the same key
//! do not overlap: the first operation claims the keys that the second will write.

use std::collections::BTreeSet;

use labrys_search::budget::{Account, Exhausted, Meter, Pace};
use rustc_hash::FxHashSet;

use super::accesses::Accesses;
use super::graph::{Dependency, Edges, Graph};
use super::history::{INITIAL, NONE};
use super::polygraph;
use super::seen::Constraint;

/// The search starts to test for deadlocks after this many dead ends without progress, which cost
/// about as much as one test.
const DEAD_ENDS_BEFORE_DEADLOCK_TEST: usize = 16;
/// The greedy search gives up after this many dead ends without progress, plus one for every 64
/// operations.
const MAX_DEAD_ENDS: usize = 256;
/// The test for a deadlock looks two operations ahead for each session, but no further than this.
const MAX_LOOKAHEAD: usize = 512;

/// Returns whether an order exists that also satisfies `constraints`.
///
/// `ends` are the completion times, used only as a heuristic. If `is_exclusive`, each pair of
/// operations is one transaction, and transactions that write the same key do not overlap.
///
/// # Errors
/// Returns the limit that was reached.
pub(super) fn exists(
    accesses: &Accesses,
    constraints: &[Constraint],
    ends: &[u64],
    is_exclusive: bool,
    effort: Effort,
    meter: &Meter<'_>,
) -> Result<bool, Exhausted> {
    if constraints.iter().any(|constraint| constraint.after == INITIAL) {
        return Ok(false);
    }
    let known = precedence(accesses, constraints);
    let dead_ends = MAX_DEAD_ENDS + accesses.operation_count() as usize / 64;
    let order = match search(Order::new(accesses, &known, is_exclusive), ends, dead_ends, meter) {
        Err(Exhausted::Steps | Exhausted::Memory(_)) if effort == Effort::Complete => {
            polygraph::solve(accesses, pairs(&known), ends, is_exclusive, meter)?
        }
        order => order?,
    };
    if let Some(order) = &order {
        // `check` reports a panic as a bug, with the verdict unknown.
        assert_eq!(
            verify(accesses, &known, is_exclusive, order),
            Ok(()),
            "the commit order failed its replay"
        );
    }
    Ok(order.is_some())
}

/// How hard [`exists`] tries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effort {
    /// Only the greedy search. It fails with [`Exhausted::Steps`] if it gets stuck.
    Greedy,
    /// Until the question is decided or the budget runs out.
    Complete,
}

/// Returns the edges that every order must respect: session order, write-read dependencies,
/// `constraints` and real time.
fn precedence(accesses: &Accesses, constraints: &[Constraint]) -> Graph {
    let mut edges = Edges::new(accesses.operation_count() as usize);
    for operation in 0..accesses.operation_count() {
        let previous = accesses.previous[operation as usize];
        if previous != NONE {
            edges.add(previous, operation, Dependency::Process);
        }
        for read in accesses.reads(operation).iter().filter(|read| read.writer != INITIAL) {
            edges.add(read.writer, operation, Dependency::WriteRead);
        }
    }
    for constraint in constraints {
        edges.add(constraint.before, constraint.after, Dependency::WriteWrite);
    }
    for &(earlier, later) in &accesses.in_real_time {
        edges.add(earlier, later, Dependency::Realtime);
    }
    edges.into_graph()
}

/// An indeterminate operation that wrote nothing needs no place.
fn is_required(accesses: &Accesses, operation: u32) -> bool {
    accesses.is_known(operation) || !accesses.writes(operation).is_empty()
}

fn pairs(graph: &Graph) -> impl Iterator<Item = (u32, u32)> {
    (0..graph.nodes()).flat_map(|from| graph.edges_of(from).iter().map(move |edge| (from, edge.to)))
}

/// Replays `order` against the definition, independently of how it was found. O(n + edges).
///
/// # Errors
/// Returns the rule that is broken.
fn verify(
    accesses: &Accesses,
    known: &Graph,
    is_exclusive: bool,
    order: &[u32],
) -> Result<(), &'static str> {
    let require = |condition: bool, rule| if condition { Ok(()) } else { Err(rule) };
    let mut positions = vec![NONE; accesses.operation_count() as usize];
    let mut last_writers = vec![INITIAL; accesses.keys];
    for (position, &operation) in (0..).zip(order) {
        require(
            std::mem::replace(&mut positions[operation as usize], position) == NONE,
            "no operation twice",
        )?;
        for read in accesses.reads(operation) {
            require(last_writers[read.key as usize] == read.writer, "reads return the last write")?;
        }
        for &key in accesses.writes(operation) {
            let previous = std::mem::replace(&mut last_writers[key as usize], operation);
            if is_exclusive && previous != INITIAL {
                // An indeterminate transaction has no first half.
                let start = operation - u32::from(accesses.is_known(operation));
                require(
                    positions[previous as usize] < positions[start as usize],
                    "writers do not overlap",
                )?;
            }
        }
    }
    let mut required =
        (0..accesses.operation_count()).filter(|&operation| is_required(accesses, operation));
    require(
        required.all(|operation| positions[operation as usize] != NONE),
        "no operation is missing",
    )?;
    require(
        pairs(known).all(|(from, to)| positions[from as usize] < positions[to as usize]),
        "known edges hold",
    )
}

/// The greedy search. Returns an order, or `None` if there is none. Fails with [`Exhausted::Steps`]
/// after `dead_ends` dead ends without progress, or once the total exceeds the number of operations
/// by `dead_ends`.
fn search(
    mut order: Order<'_>,
    ends: &[u64],
    dead_ends: usize,
    meter: &Meter<'_>,
) -> Result<Option<Vec<u32>>, Exhausted> {
    let mut pace = Pace::new(meter);
    let mut account = Account::open(meter);
    let mut failed: FxHashSet<Box<[u32]>> = FxHashSet::default();
    let mut failed_bytes = 0;
    // The choice points: the length of the prefix, and the untried next operations.
    let mut choices: Vec<(usize, Vec<u32>)> = Vec::new();
    // The longest prefix so far, and the number of dead ends before it was found.
    let mut longest = 0;
    let mut failed_before = 0;
    loop {
        order.place_safe(&mut pace)?;
        if order.placed.len() > longest {
            longest = order.placed.len();
            failed_before = failed.len();
        }
        if order.placed.len() == order.number {
            return Ok(Some(order.placed));
        }
        let has_failed = failed.contains(&order.key());
        choices.push((order.placed.len(), if has_failed { Vec::new() } else { order.next(ends) }));
        let next = loop {
            let Some((placed, untried)) = choices.last_mut() else { return Ok(None) };
            order.truncate(*placed);
            let is_slow = failed.len() - failed_before > DEAD_ENDS_BEFORE_DEADLOCK_TEST;
            if let Some(operation) = untried.pop()
                && !(is_slow && order.is_deadlocked(longest, &mut pace)?)
            {
                break operation;
            }
            choices.pop();
            let key = order.key();
            failed_bytes += size_of_val(&*key) + 2 * size_of_val(&key);
            failed.insert(key);
            if failed.len() - failed_before.min(order.number) > dead_ends {
                return Err(Exhausted::Steps);
            }
            account.set(failed_bytes)?;
        };
        order.place(next);
    }
}

/// A prefix of an order.
struct Order<'a> {
    accesses: &'a Accesses,
    /// The unplaced operations whose predecessors are all placed. Only these are looked at, so
    /// sessions that have ended or not yet begun cost nothing.
    unblocked: BTreeSet<u32>,
    /// The number of operations that must be placed.
    number: usize,
    /// See [`precedence`].
    successors: &'a Graph,
    /// The number of unplaced predecessors of each operation.
    missing: Vec<u32>,
    /// The number of readers of each write.
    readers: Vec<u32>,
    /// For each key, the number of unplaced readers of its current value.
    waiting: Vec<u32>,
    /// The prefix.
    placed: Vec<u32>,
    /// See [`exists`].
    is_exclusive: bool,
    /// For each key, the first operation of the running transaction that will write it.
    claimed_by: Vec<u32>,
}

impl<'a> Order<'a> {
    fn new(accesses: &'a Accesses, successors: &'a Graph, is_exclusive: bool) -> Order<'a> {
        let number = accesses.operation_count();
        let mut readers = vec![0; accesses.number_of_writes()];
        let mut waiting = vec![0; accesses.keys];
        for operation in 0..number {
            for read in accesses.reads(operation) {
                if read.writer == INITIAL {
                    waiting[read.key as usize] += 1;
                } else if let Some(write) = accesses.write(read.writer, read.key) {
                    readers[write] += 1;
                }
            }
        }
        let mut missing = vec![0; number as usize];
        for operation in 0..number {
            successors.edges_of(operation).iter().for_each(|edge| missing[edge.to as usize] += 1);
        }
        let required = || (0..number).filter(|&operation| is_required(accesses, operation));
        Order {
            accesses,
            unblocked: required().filter(|&operation| missing[operation as usize] == 0).collect(),
            number: required().count(),
            successors,
            missing,
            readers,
            waiting,
            placed: Vec::new(),
            is_exclusive,
            claimed_by: vec![NONE; accesses.keys],
        }
    }

    /// Returns what identifies the set of placed operations: all others follow an unblocked one.
    fn key(&self) -> Box<[u32]> {
        self.unblocked.iter().copied().collect()
    }

    /// Returns the first unblocked operation that is `wanted`, beginning at `start` and wrapping
    /// around.
    fn find_from(
        &self,
        start: u32,
        pace: &mut Pace<'_>,
        wanted: impl Fn(u32) -> bool,
    ) -> Result<Option<u32>, Exhausted> {
        for &operation in self.unblocked.range(start..).chain(self.unblocked.range(..start)) {
            pace.work(1)?;
            if wanted(operation) {
                return Ok(Some(operation));
            }
        }
        Ok(None)
    }

    /// Returns whether an unblocked operation can be placed now. A key that is in `open` may be
    /// overwritten even if its current value has unplaced readers.
    fn is_ready(&self, operation: u32, open: &[bool]) -> bool {
        let own =
            |key: u32| self.accesses.reads(operation).iter().filter(|read| read.key == key).count();
        // No other operation still needs the value that it overwrites.
        let replaces = |key: &u32| {
            self.waiting[*key as usize] as usize == own(*key)
                || open.get(*key as usize) == Some(&true)
        };
        let is_free = |key: &u32| {
            let by = self.claimed_by[*key as usize];
            by == NONE || by + 1 == operation
        };
        self.accesses.writes(operation).iter().all(replaces)
            && self.claims(operation).iter().all(is_free)
    }

    /// Returns the keys that an operation, or its transaction, writes.
    fn claims(&self, operation: u32) -> &'a [u32] {
        self.accesses.writes(if self.is_exclusive { operation | 1 } else { operation })
    }

    /// Claims a transaction's keys at its first operation and releases them at its second; the
    /// reverse if `is_undone`.
    fn claim(&mut self, operation: u32, is_undone: bool) {
        if !self.is_exclusive {
            return;
        }
        // An indeterminate transaction has only its second operation.
        let first = operation & !1;
        let is_claimed = (operation == first) != is_undone && is_required(self.accesses, first);
        for &key in self.claims(operation) {
            self.claimed_by[key as usize] = if is_claimed { first } else { NONE };
        }
    }

    /// Returns the operations that can be placed now, latest completion first.
    fn next(&self, ends: &[u64]) -> Vec<u32> {
        let ready =
            self.unblocked.iter().copied().filter(|&operation| self.is_ready(operation, &[]));
        let mut ready: Vec<(u64, u32)> =
            ready.map(|operation| (ends[operation as usize], operation)).collect();
        ready.sort_unstable();
        ready.into_iter().rev().map(|(_, operation)| operation).collect()
    }

    /// Returns whether a ready operation can be placed now without losing a solution: in any order
    /// that completes this prefix, it could be moved to this point. Placing an operation can block
    /// others only if it claims keys, or if it writes a value that has readers. Such a write is
    /// harmless if the other writers of the key must wait for this operation anyway, because it
    /// reads the key's current value or its transaction has claimed the key.
    fn is_safe(&self, operation: u32) -> bool {
        let is_harmless = |(write, key): (usize, u32)| {
            self.readers[write] == 0
                || self.waiting[key as usize] > 0
                || self.claimed_by[key as usize] != NONE
        };
        let begins_claim = self.accesses.writes(operation).len() < self.claims(operation).len();
        !begins_claim && self.accesses.numbered_writes(operation).all(is_harmless)
    }

    /// Places safe operations until none is ready.
    fn place_safe(&mut self, pace: &mut Pace<'_>) -> Result<(), Exhausted> {
        let mut last = 0;
        while let Some(operation) =
            self.find_from(last, pace, |next| self.is_ready(next, &[]) && self.is_safe(next))?
        {
            self.place(operation);
            last = operation;
        }
        Ok(())
    }

    /// Returns whether operations wait for each other, so that this prefix cannot be completed. The
    /// test places further operations as if their writes and claims blocked nothing. If even then
    /// it cannot get a little beyond the `longest` prefix found so far, there is a deadlock. It
    /// undoes these placements before it returns.
    fn is_deadlocked(&mut self, longest: usize, pace: &mut Pace<'_>) -> Result<bool, Exhausted> {
        let goal = self.number.min(longest + MAX_LOOKAHEAD.min(2 * self.accesses.sessions.len()));
        let placed = self.placed.len();
        let claimed_by = self.claimed_by.clone();
        let mut open = vec![false; self.accesses.keys];
        while self.placed.len() < goal
            && let Some(operation) = self.find_from(0, pace, |next| self.is_ready(next, &open))?
        {
            self.place(operation);
            self.claims(operation).iter().for_each(|key| self.claimed_by[*key as usize] = NONE);
            self.accesses.writes(operation).iter().for_each(|key| open[*key as usize] = true);
        }
        let is_deadlocked = self.placed.len() < goal;
        self.truncate(placed);
        self.claimed_by = claimed_by;
        Ok(is_deadlocked)
    }

    fn place(&mut self, operation: u32) {
        self.placed.push(operation);
        self.claim(operation, false);
        self.unblocked.remove(&operation);
        for read in self.accesses.reads(operation) {
            self.waiting[read.key as usize] -= 1;
        }
        for (write, key) in self.accesses.numbered_writes(operation) {
            self.waiting[key as usize] += self.readers[write];
        }
        for edge in self.successors.edges_of(operation) {
            self.missing[edge.to as usize] -= 1;
            if self.missing[edge.to as usize] == 0 && is_required(self.accesses, edge.to) {
                self.unblocked.insert(edge.to);
            }
        }
    }

    /// Undoes placements until `placed` operations remain.
    fn truncate(&mut self, placed: usize) {
        while self.placed.len() > placed {
            let Some(operation) = self.placed.pop() else { return };
            self.claim(operation, true);
            self.unblocked.insert(operation);
            for edge in self.successors.edges_of(operation) {
                self.missing[edge.to as usize] += 1;
                self.unblocked.remove(&edge.to);
            }
            for (write, key) in self.accesses.numbered_writes(operation) {
                self.waiting[key as usize] -= self.readers[write];
            }
            for read in self.accesses.reads(operation) {
                self.waiting[read.key as usize] += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use labrys_seed::{Rng, Seed};
    use rand::RngExt as _;
    use rand::seq::IndexedRandom as _;

    use super::*;
    use crate::builtin::transactions::accesses::Read;
    use labrys_search::budget::Budget;

    /// Returns a few transactions, each of which reads one of the last versions of some keys.
    fn transactions(rng: &mut Rng) -> Accesses {
        let number = rng.random_range(3..16);
        let keys = rng.random_range(1..6);
        let staleness = rng.random_range(1..5);
        let reading = rng.random_range(0.1..0.5);
        let sessions = if rng.random() { number } else { 3 };
        let mut accesses = Accesses::new(sessions as usize, keys as usize);
        let mut writers = vec![vec![INITIAL]; keys as usize];
        for transaction in 0..number {
            let is_known = rng.random_bool(0.8);
            let read = |key: u32| {
                let versions = &writers[key as usize];
                let writer = *versions[versions.len().saturating_sub(staleness)..].choose(rng)?;
                (is_known && rng.random_bool(reading)).then_some(Read { key, writer })
            };
            let reads: Vec<Read> = (0..keys).filter_map(read).collect();
            let writes: Vec<u32> = (0..keys).filter(|_| rng.random()).collect();
            writes.iter().for_each(|key| writers[*key as usize].push(transaction));
            accesses.push(transaction % sessions, is_known, &reads, &writes);
        }
        accesses
    }

    /// `tests/checker/transactions/deciders.rs` compares the greedy search with brute force. Its
    /// histories are too small to reach the solver.
    #[test]
    fn the_solver_agrees_with_the_exhaustive_search() {
        let meter = Meter::new(Budget::unlimited());
        let mut counts = [0; 2];
        for number in 0..5_000 {
            let rng = &mut Seed(0x1a).fork_index(number).rng();
            let whole = transactions(rng);
            let split = whole.split();
            for (accesses, is_exclusive) in [(&whole, false), (&split, false), (&split, true)] {
                let ends: Vec<u64> =
                    (0..accesses.operation_count()).map(|_| rng.random()).collect();
                let known = precedence(accesses, &[]);
                let expected =
                    search(Order::new(accesses, &known, is_exclusive), &ends, usize::MAX, &meter)
                        .unwrap();
                let found =
                    polygraph::solve(accesses, pairs(&known), &ends, is_exclusive, &meter).unwrap();
                assert_eq!(
                    found.is_some(),
                    expected.is_some(),
                    "{number}, {is_exclusive}: {accesses:?}"
                );
                counts[usize::from(found.is_some())] += 1;
                for order in found.iter().chain(&expected) {
                    assert_eq!(verify(accesses, &known, is_exclusive, order), Ok(()), "{number}");
                }
            }
        }
        assert!(counts.iter().all(|count| *count > 1_500), "{counts:?}");
    }

    #[test]
    fn the_replay_rejects_a_wrong_order() {
        // Two sessions write key 0, and the second one then reads its own write.
        let mut whole = Accesses::new(2, 1);
        whole.push(0, true, &[], &[0]);
        whole.push(1, true, &[], &[0]);
        whole.push(1, true, &[Read { key: 0, writer: 1 }], &[]);
        let split = whole.split();
        let replay = |order: &[u32]| verify(&split, &precedence(&split, &[]), true, order);
        assert_eq!(replay(&[0, 1, 2, 3, 4, 5]), Ok(()));
        assert_eq!(replay(&[0, 1, 2, 3, 4, 5, 5]), Err("no operation twice"));
        assert_eq!(replay(&[2, 3, 0, 1, 4, 5]), Err("reads return the last write"));
        assert_eq!(replay(&[0, 2, 1, 3, 4, 5]), Err("writers do not overlap"));
        assert_eq!(replay(&[0, 1, 2, 3, 4]), Err("no operation is missing"));
        assert_eq!(replay(&[0, 1, 2, 3, 5, 4]), Err("known edges hold"));
    }
}
