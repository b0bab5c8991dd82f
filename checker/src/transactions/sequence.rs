//! Is there one order of all operations, with those of each session in their order, that explains what was read? If real time counts, an operation
//! that ended before another one began comes first.
//!
//! NP-complete, so this is a search with a budget. For a fixed number of sessions it is polynomial: which operations were placed decides what may
//! come next, however they were ordered, since a value is replaced only when all have read it that do (Biswas and Enea, "On the complexity of
//! checking transactional consistency", OOPSLA 2019). So a set of operations that led nowhere is not tried again. Only such sets are kept: in
//! O(n · sessions), an order is found that needs no second attempts, as a rule that of real time.
//!
//! Most operations are no choice, and are placed as soon as they can be: see [`Order::is_safe`]. A wrong choice may show only when
//! all concurrent operations are placed. So a search that makes no progress gives up beginnings that are [deadlocked](Order::is_deadlocked), without
//! trying these operations in every order. If that is not enough either, it begins again with all that is [`implied`], unless there are more than
//! [`implied::MOST_OPERATIONS`].
//!
//! **Snapshots**: a transaction that reads from one state and writes to a later one is two operations ([`Accesses::split`]). With snapshot isolation no
//! two transactions overlap that write the same key: a read then claims the keys that its transaction will write.

use rustc_hash::FxHashSet;

use super::accesses::Accesses;
use super::graph::{Dependency, Edges, Graph};
use super::history::{INITIAL, NONE};
use super::implied;
use super::seen::Constraint;
use crate::budget::{Account, Exhausted, Meter, Pace};

/// So many dead ends without progress cost about as much as one search for a deadlock.
const USUAL_DEAD_ENDS: usize = 16;

/// Whether there is such an order. `constraints` must hold in it. `ends` are the moments at which the operations ended: those that ended earlier are
/// tried first. `is_exclusive`: each two operations are one transaction, and no two overlap that write the same key. The search is given up when more
/// than `dead_ends` beginnings of an order have led nowhere.
///
/// # Errors
/// What ran out.
pub(super) fn exists(
    accesses: &Accesses,
    constraints: &[Constraint],
    ends: &[u64],
    is_exclusive: bool,
    dead_ends: usize,
    meter: &Meter<'_>,
) -> Result<bool, Exhausted> {
    if constraints.iter().any(|constraint| constraint.after == INITIAL) {
        return Ok(false);
    }
    let number = accesses.number();
    let at_first =
        if number <= implied::MOST_OPERATIONS { dead_ends.min(number as usize) } else { dead_ends };
    match search(Order::new(accesses, constraints, is_exclusive), ends, at_first, meter) {
        Err(Exhausted::Steps | Exhausted::Memory(_)) if at_first < dead_ends => {
            let order = Order::with_implied(accesses, constraints, is_exclusive, meter)?;
            order.map_or(Ok(false), |order| search(order, ends, dead_ends, meter))
        }
        found => found,
    }
}

/// Whether all operations can be placed: see [`exists`].
fn search(
    mut order: Order<'_>,
    ends: &[u64],
    dead_ends: usize,
    meter: &Meter<'_>,
) -> Result<bool, Exhausted> {
    let (mut pace, mut account) = (Pace::new(meter), Account::open(meter));
    let mut failed: FxHashSet<Box<[u32]>> = FxHashSet::default();
    let bytes_of_set = size_of_val(&*order.heads) + 2 * size_of::<Box<[u32]>>();
    // Where there was a choice: how many operations had been placed, and those that were not yet tried as the next one.
    let mut choices: Vec<(usize, Vec<u32>)> = Vec::new();
    // The longest beginning so far, and the number of dead ends before it was found.
    let (mut longest, mut failed_before) = (0, 0);
    loop {
        order.place_safe(&mut pace)?;
        if order.placed.len() > longest {
            (longest, failed_before) = (order.placed.len(), failed.len());
        }
        if order.placed.len() == order.number {
            return Ok(true);
        }
        let has_failed = failed.contains(&*order.heads);
        choices.push((order.placed.len(), if has_failed { Vec::new() } else { order.next(ends) }));
        let next = loop {
            let Some((placed, untried)) = choices.last_mut() else { return Ok(false) };
            order.take_back(*placed);
            let is_slow = failed.len() - failed_before > USUAL_DEAD_ENDS;
            if let Some(operation) = untried.pop()
                && !(is_slow && order.is_deadlocked(longest, &mut pace)?)
            {
                break operation;
            }
            choices.pop();
            failed.insert(order.heads.clone().into_boxed_slice());
            if failed.len() > dead_ends {
                return Err(Exhausted::Steps);
            }
            account.set(failed.len() * bytes_of_set)?;
        };
        order.place(next);
    }
}

/// A beginning of an order.
struct Order<'a> {
    accesses: &'a Accesses,
    /// The sessions, and each operation of unknown outcome by itself.
    chains: Vec<Vec<u32>>,
    /// By operation, its chain.
    chain_of: Vec<u32>,
    /// By chain, how many of its operations are placed.
    heads: Vec<u32>,
    /// The number of operations in all chains.
    number: usize,
    /// Which operations come behind which.
    behind: Graph,
    /// By operation, how many that come before it are not placed.
    missing: Vec<u32>,
    /// By write, how many operations read it.
    readers: Vec<u32>,
    /// By key, how many operations are not placed and read what it holds.
    waiting: Vec<u32>,
    /// The operations, in order.
    placed: Vec<u32>,
    /// Whether each two operations are one transaction, which claims what it will write.
    is_exclusive: bool,
    /// By key, the operation that has claimed it.
    claimed_by: Vec<u32>,
}

impl<'a> Order<'a> {
    fn new(accesses: &'a Accesses, constraints: &[Constraint], is_exclusive: bool) -> Order<'a> {
        let number = accesses.number();
        let mut chains = accesses.sessions.clone();
        let mut edges = Edges::new(number as usize);
        let mut readers = vec![0; accesses.number_of_writes()];
        let mut waiting = vec![0; accesses.keys];
        for operation in 0..number {
            if !accesses.is_known(operation) && !accesses.writes(operation).is_empty() {
                chains.push(vec![operation]);
            }
            let previous = accesses.previous[operation as usize];
            if previous != NONE {
                edges.add(previous, operation, Dependency::Process);
            }
            for read in accesses.reads(operation) {
                if read.writer == INITIAL {
                    waiting[read.key as usize] += 1;
                    continue;
                }
                edges.add(read.writer, operation, Dependency::WriteRead);
                if let Some(write) = accesses.write(read.writer, read.key) {
                    readers[write] += 1;
                }
            }
        }
        for constraint in constraints {
            edges.add(constraint.before, constraint.after, Dependency::WriteWrite);
        }
        for &(earlier, later) in &accesses.in_real_time {
            edges.add(earlier, later, Dependency::Realtime);
        }
        let behind = edges.into_graph();
        let (mut missing, mut chain_of) = (vec![0; number as usize], vec![NONE; number as usize]);
        for operation in 0..number {
            behind.edges_of(operation).iter().for_each(|edge| missing[edge.to as usize] += 1);
        }
        for (chain, operations) in (0..).zip(&chains) {
            operations.iter().for_each(|operation| chain_of[*operation as usize] = chain);
        }
        Order {
            accesses,
            chain_of,
            heads: vec![0; chains.len()],
            number: chains.iter().map(Vec::len).sum(),
            chains,
            behind,
            missing,
            readers,
            waiting,
            placed: Vec::new(),
            is_exclusive,
            claimed_by: vec![NONE; accesses.keys],
        }
    }

    /// The same with what is [`implied`], unless that is a contradiction.
    fn with_implied(
        accesses: &'a Accesses,
        constraints: &[Constraint],
        is_exclusive: bool,
        meter: &Meter<'_>,
    ) -> Result<Option<Order<'a>>, Exhausted> {
        let known = Order::new(accesses, constraints, is_exclusive).behind;
        let implied = implied::constraints(accesses, &known, is_exclusive, meter)?;
        Ok(implied.map(|implied| Order::new(accesses, &[constraints, &implied].concat(), is_exclusive)))
    }

    /// The next operation of a chain, if it can be placed now. Keys that are `open` can be written although their values have still to be read.
    fn ready(&self, chain: usize, open: &[bool]) -> Option<u32> {
        let operation = *self.chains[chain].get(self.heads[chain] as usize)?;
        let own = |key: u32| self.accesses.reads(operation).iter().filter(|read| read.key == key).count();
        // All others have read what it replaces.
        let replaces = |key: &u32| {
            self.waiting[*key as usize] as usize == own(*key) || open.get(*key as usize) == Some(&true)
        };
        let is_free = |key: &u32| {
            let by = self.claimed_by[*key as usize];
            by == NONE || by + 1 == operation
        };
        let is_ready = self.missing[operation as usize] == 0
            && self.accesses.writes(operation).iter().all(replaces)
            && self.claims(operation).iter().all(is_free);
        is_ready.then_some(operation)
    }

    /// The keys that an operation writes, or that its transaction will write.
    fn claims(&self, operation: u32) -> &'a [u32] {
        self.accesses.writes(if self.is_exclusive { operation | 1 } else { operation })
    }

    /// Claims the keys that a transaction writes when its first operation is placed, and gives them back with its second one; or, if `is_undone`,
    /// the reverse.
    fn claim(&mut self, operation: u32, is_undone: bool) {
        if !self.is_exclusive {
            return;
        }
        // One of unknown outcome has only its second operation.
        let first = operation & !1;
        let is_claimed = (operation == first) != is_undone && self.chain_of[first as usize] != NONE;
        for &key in self.claims(operation) {
            self.claimed_by[key as usize] = if is_claimed { first } else { NONE };
        }
    }

    /// The operations that write and can be placed now. The last one ended first.
    fn next(&self, ends: &[u64]) -> Vec<u32> {
        let ready = (0..self.chains.len()).filter_map(|chain| self.ready(chain, &[]));
        let mut ready: Vec<(u64, u32)> =
            ready.map(|operation| (ends[operation as usize], operation)).collect();
        ready.sort_unstable();
        ready.into_iter().rev().map(|(_, operation)| operation).collect()
    }

    /// Whether an operation that can be placed now can be moved here in every order. Placing it only lets others be placed, with two exceptions:
    /// it claims keys, or it writes a value that is read, so that other writes of the key must wait. The second does no harm if these must wait
    /// anyway, because the operation reads the present value or has claimed the key.
    fn is_safe(&self, operation: u32) -> bool {
        let is_harmless = |(write, key): (usize, u32)| {
            self.readers[write] == 0
                || self.waiting[key as usize] > 0
                || self.claimed_by[key as usize] != NONE
        };
        let begins_claim = self.accesses.writes(operation).len() < self.claims(operation).len();
        !begins_claim && self.accesses.numbered_writes(operation).all(is_harmless)
    }

    /// Places operations that are safe, until none of them can be placed.
    fn place_safe(&mut self, pace: &mut Pace<'_>) -> Result<(), Exhausted> {
        let (mut chain, mut unchanged) = (0, 0);
        while unchanged < self.chains.len() {
            pace.work(1)?;
            match self.ready(chain, &[]).filter(|operation| self.is_safe(*operation)) {
                Some(operation) => {
                    self.place(operation);
                    unchanged = 0;
                }
                None => {
                    chain = (chain + 1) % self.chains.len();
                    unchanged += 1;
                }
            }
        }
        Ok(())
    }

    /// Whether operations wait for each other, so that no order begins like this. Operations are placed as if their writes and claims kept no others
    /// waiting, a little further than the `longest` beginning so far, and taken back.
    fn is_deadlocked(&mut self, longest: usize, pace: &mut Pace<'_>) -> Result<bool, Exhausted> {
        let goal = self.number.min(longest + 2 * self.chains.len());
        let (placed, claimed_by) = (self.placed.len(), self.claimed_by.clone());
        let mut open = vec![false; self.accesses.keys];
        let (mut chain, mut unchanged) = (0, 0);
        while unchanged < self.chains.len() && self.placed.len() < goal {
            pace.work(1)?;
            unchanged += 1;
            if let Some(operation) = self.ready(chain, &open) {
                self.place(operation);
                self.claims(operation).iter().for_each(|key| self.claimed_by[*key as usize] = NONE);
                self.accesses.writes(operation).iter().for_each(|key| open[*key as usize] = true);
                unchanged = 0;
            }
            chain = (chain + 1) % self.chains.len();
        }
        let is_deadlocked = self.placed.len() < goal;
        self.take_back(placed);
        self.claimed_by = claimed_by;
        Ok(is_deadlocked)
    }

    fn place(&mut self, operation: u32) {
        self.placed.push(operation);
        self.claim(operation, false);
        self.heads[self.chain_of[operation as usize] as usize] += 1;
        for read in self.accesses.reads(operation) {
            self.waiting[read.key as usize] -= 1;
        }
        for (write, key) in self.accesses.numbered_writes(operation) {
            self.waiting[key as usize] += self.readers[write];
        }
        for edge in self.behind.edges_of(operation) {
            self.missing[edge.to as usize] -= 1;
        }
    }

    /// Leaves only the first operations, so many of them.
    fn take_back(&mut self, placed: usize) {
        while self.placed.len() > placed {
            let Some(operation) = self.placed.pop() else { return };
            self.claim(operation, true);
            self.heads[self.chain_of[operation as usize] as usize] -= 1;
            for edge in self.behind.edges_of(operation) {
                self.missing[edge.to as usize] += 1;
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
    use rand::Rng as _;
    use rand::seq::IndexedRandom as _;

    use super::*;
    use crate::budget::Budget;
    use crate::transactions::accesses::Read;

    /// A few transactions that read what any earlier one wrote.
    fn transactions(rng: &mut Rng) -> Accesses {
        let (number, keys) = (rng.random_range(3..10), rng.random_range(1..4));
        let sessions = if rng.random() { number } else { 3 };
        let mut accesses = Accesses::new(sessions as usize, keys as usize);
        let mut writers = vec![vec![INITIAL]; keys as usize];
        for transaction in 0..number {
            let is_known = rng.random_bool(0.8);
            let read = |key: u32| {
                let writer = *writers[key as usize].choose(rng)?;
                (is_known && rng.random_bool(0.4)).then_some(Read { key, writer })
            };
            let reads: Vec<Read> = (0..keys).filter_map(read).collect();
            let writes: Vec<u32> = (0..keys).filter(|_| rng.random()).collect();
            writes.iter().for_each(|key| writers[*key as usize].push(transaction));
            accesses.push(transaction % sessions, is_known, &reads, &writes);
        }
        accesses
    }

    /// The search by itself is compared with all orders in `tests/checker/transactions/deciders.rs`. Histories of that size hardly get further.
    #[test]
    fn what_is_implied_changes_no_answer_and_gives_most_of_those_without_an_order() {
        let meter = Meter::new(Budget::unlimited());
        let (mut with_order, mut refuted, mut left_to_search) = (0, 0, 0);
        for number in 0..10_000 {
            let whole = transactions(&mut Seed(0x1a).fork_index(number).rng());
            let split = whole.split();
            for (accesses, is_exclusive) in [(&whole, false), (&split, false), (&split, true)] {
                let ends: Vec<u64> = (0..u64::from(accesses.number())).collect();
                let exists = |order| search(order, &ends, usize::MAX, &meter).unwrap();
                let expected = exists(Order::new(accesses, &[], is_exclusive));
                let found = Order::with_implied(accesses, &[], is_exclusive, &meter).unwrap().map(exists);
                assert_eq!(found.unwrap_or(false), expected, "{number}, {is_exclusive}: {accesses:?}");
                match found {
                    Some(true) => with_order += 1,
                    Some(false) => left_to_search += 1,
                    None => refuted += 1,
                }
            }
        }
        assert!(with_order > 5_000 && refuted > 2_000, "{with_order}, {refuted}");
        assert!(left_to_search * 20 < refuted, "{left_to_search}, {refuted}");
    }
}
