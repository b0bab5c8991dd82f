//! The merged search, which can only refute.
//!
//! A real configuration is a state with the set D of the open operations that are linearized. The
//! sweep goes through the levels with one *merged* configuration for each state, which has two sets
//! in place of all those D. So its cost is polynomial in the number of states.
//!
//! # Why it is sound
//!
//! **Invariant.** For each real configuration (s, D) at the current level, s is kept, and
//! `must` ⊆ D ⊆ `may`.
//!
//! - *A step* applies some x that is not in D, and so not in `must`. The merged search takes that
//!   step too, with x added to both sets. Merging into the next state only widens `may` and narrows
//!   `must`.
//! - *A completion* of x keeps the real configurations with x in D. Their states have x in `may`,
//!   and only other states are dropped. Each of them applied x in a step that the merged search
//!   took, so D contains what `must` held after *every* such step (`needs`), and that is added to
//!   `must`.
//!
//! So if no state is left, no order gets past this completion. This assumes nothing about the
//! model, and uses none of its declarations.

use rustc_hash::FxHashMap;

use crate::budget::{Account, Exhausted, Meter};
use crate::compiled::{REFUSED, StateId};
use crate::found::{Found, Taken};
use crate::machine::Machine;
use crate::oracle::{INITIAL, Oracle, RETIRED};
use crate::problem::Problem;
use crate::rival::{Refutation, Rival};
use crate::timeline::{OpId, Timeline};

/// With more states at one level than this, they multiply, and the merged search gives up.
const STATES_LIMIT: usize = 1 << 16;
/// The number of states whose steps are asked for together.
const STATES_PER_ROUND: usize = 64;

/// A set of open operations.
#[derive(Clone)]
struct Set(Box<[u64]>);

impl Set {
    fn has(&self, bit: usize) -> bool {
        self.0[bit / 64] >> (bit % 64) & 1 == 1
    }

    fn put(&mut self, bit: usize, is_member: bool) {
        self.0[bit / 64] =
            self.0[bit / 64] & !(1 << (bit % 64)) | u64::from(is_member) << (bit % 64);
    }

    /// Combines each word with that of `other`, and returns whether one changed.
    fn combine(&mut self, other: &Set, how: impl Fn(u64, u64) -> u64) -> bool {
        let mut changed = 0;
        for (word, &other) in self.0.iter_mut().zip(&other.0) {
            changed |= *word ^ how(*word, other);
            *word = how(*word, other);
        }
        changed != 0
    }
}

struct Merged {
    may: Set,
    must: Set,
    /// The open operations that are legal in the state, with the state after each.
    steps: Vec<(OpId, StateId)>,
    /// Operations that have not been tried, because they were in `must`.
    deferred: Vec<OpId>,
    /// The operations before this one are in `steps` or `deferred`, or are illegal or complete.
    tried: OpId,
    is_queued: bool,
}

impl Merged {
    fn new(may: Set, must: Set) -> Merged {
        Merged { may, must, steps: Vec::new(), deferred: Vec::new(), tried: 0, is_queued: false }
    }
}

pub(crate) struct MergedSearch<'p> {
    oracle: Oracle<'p>,
    timeline: Timeline,
    /// The bit of each operation in a [`Set`].
    bits: Vec<usize>,
    level: u32,
    /// The operations that have started and not completed, ascending.
    open: Vec<OpId>,
    started: OpId,
    merged: FxHashMap<StateId, Merged>,
    /// The states whose steps must be taken again.
    queue: Vec<StateId>,
    /// By bit: what was in `must` after every step of that operation, if there was one.
    needs: Vec<Option<Set>>,
}

impl<'p> MergedSearch<'p> {
    pub fn new(model: &'p dyn Machine, problem: &'p Problem, meter: &'p Meter<'p>) -> Self {
        let timeline = Timeline::whole(problem);
        let mut width = problem.slots;
        let bits = timeline.ops.iter().map(|op| match op.taken {
            Taken::Entry(entry) => problem.entries[entry as usize].slot as usize,
            Taken::Crashed(_) => {
                width += 1;
                width - 1
            }
        });
        let bits = bits.collect();
        let empty = Set(vec![0; width.div_ceil(64)].into());
        let mut sweep = MergedSearch {
            oracle: Oracle::new(model, problem, meter),
            timeline,
            bits,
            level: 0,
            open: Vec::new(),
            started: 0,
            merged: [(INITIAL, Merged::new(empty.clone(), empty))].into_iter().collect(),
            queue: Vec::new(),
            needs: vec![None; width],
        };
        sweep.admit();
        sweep
    }

    /// Opens the operations that start at the current level.
    fn admit(&mut self) {
        let started = self.timeline.started_by(self.level);
        if started > self.started {
            self.open.extend(self.started..started);
            self.started = started;
            self.queue = self.merged.keys().copied().collect();
            self.merged.values_mut().for_each(|merged| merged.is_queued = true);
        }
    }

    /// Asks the model for the steps from `states` that are not known.
    fn learn(&mut self, states: &[StateId]) -> Result<(), Exhausted> {
        let ops = &self.timeline.ops;
        let mut asked: Vec<(StateId, OpId)> = Vec::new();
        for &state in states {
            let merged = self.merged.get_mut(&state).expect("a queued state is kept");
            merged.is_queued = false;
            merged
                .deferred
                .extend(&self.open[self.open.partition_point(|&op| op < merged.tried)..]);
            merged.tried = self.started;
            merged.steps.retain(|&(op, _)| ops[op].end >= self.level);
            merged.deferred.retain(|&op| ops[op].end >= self.level);
            let are_free = merged.deferred.extract_if(.., |op| !merged.must.has(self.bits[*op]));
            asked.extend(are_free.map(|op| (state, op)));
        }
        let steps: Vec<_> = asked.iter().map(|&(state, op)| (state, ops[op].call)).collect();
        for ((state, op), next) in asked.into_iter().zip(self.oracle.all(&steps)?) {
            if next != REFUSED {
                self.merged.get_mut(&state).expect("a queued state is kept").steps.push((op, next));
            }
        }
        Ok(())
    }

    /// Takes all steps from `state`, and queues the states that this changes.
    fn spread(&mut self, state: StateId) -> Result<(), Exhausted> {
        let from = self.merged.get_mut(&state).expect("a queued state is kept");
        // What leaves the state as it is comes first, so that the other steps pass it on.
        for &(op, next) in &from.steps {
            if next == state && !from.must.has(self.bits[op]) {
                from.may.put(self.bits[op], true);
            }
        }
        let (mut may, mut must, steps) = (from.may.clone(), from.must.clone(), from.steps.clone());
        self.oracle.spend(1 + steps.len() * (1 + may.0.len() / 4) / 4)?;
        for (op, next) in steps {
            let bit = self.bits[op];
            if must.has(bit) {
                continue;
            }
            let was_possible = may.has(bit);
            may.put(bit, true);
            must.put(bit, true);
            self.needs[bit].get_or_insert_with(|| must.clone()).combine(&must, |a, b| a & b);
            let mut has_changed = false;
            let to = self.merged.entry(next).or_insert_with(|| {
                has_changed = true;
                Merged::new(may.clone(), must.clone())
            });
            has_changed |= to.may.combine(&may, |a, b| a | b);
            has_changed |= to.must.combine(&must, |a, b| a & b);
            if has_changed && !std::mem::replace(&mut to.is_queued, true) {
                self.queue.push(next);
            }
            may.put(bit, was_possible);
            must.put(bit, false);
        }
        Ok(())
    }

    /// Drops the states that cannot have done the operation which completes now.
    fn complete(&mut self) -> Result<(), Exhausted> {
        let op = self.timeline.completes[self.level as usize];
        let bit = self.bits[op];
        self.oracle.spend(self.merged.len() + self.open.len())?;
        self.merged.retain(|_, merged| merged.may.has(bit));
        let Some(needs) = self.needs[bit].take() else { return Ok(()) };
        #[expect(clippy::iter_over_hash_type, reason = "each state is updated independently")]
        for merged in self.merged.values_mut() {
            merged.must.combine(&needs, |a, b| a | b);
            merged.must.put(bit, false);
            merged.may.put(bit, false);
        }
        self.open.retain(|&other| other != op);
        for &other in &self.open {
            if let Some(needs) = &mut self.needs[self.bits[other]] {
                needs.put(bit, false);
            }
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        let set = self.needs.len() / 8;
        let merged = size_of::<Merged>() + 2 * set + self.open.len() * size_of::<(OpId, StateId)>();
        self.oracle.bytes()
            + self.timeline.bytes()
            + self.merged.len() * merged
            + self.open.len() * set
    }
}

impl Rival for MergedSearch<'_> {
    fn run(&mut self, until: u64, account: &mut Account<'_>) -> Result<Option<Found>, Exhausted> {
        account.set(self.bytes())?;
        while self.work() < until && !self.merged.is_empty() {
            if self.level as usize == self.timeline.completes.len()
                || self.merged.len() > STATES_LIMIT
            {
                return Err(RETIRED);
            }
            if self.queue.is_empty() {
                self.complete()?;
                if !self.merged.is_empty() {
                    self.level += 1;
                    self.admit();
                }
                continue;
            }
            let count = self.queue.len().min(STATES_PER_ROUND);
            let states: Vec<StateId> = self.queue.drain(..count).collect();
            self.learn(&states)?;
            states.into_iter().try_for_each(|state| self.spread(state))?;
        }
        Ok(None)
    }

    fn refutation(&mut self) -> Option<Refutation> {
        self.merged.is_empty().then_some(Refutation { bound: self.level, operations: None })
    }

    fn work(&self) -> u64 {
        self.oracle.work()
    }

    fn furthest(&self) -> u32 {
        self.level
    }
}
