//! The depth-first search for a linearization.
//!
//! The algorithm is that of Wing and Gong, "Testing and verifying concurrent objects" (J. Parallel
//! Distrib. Comput. 17, 1993), with Lowe's memoization ("Testing for linearizability", Concurrency
//! Computat.: Pract. Exper. 29, 2017). A configuration consists of a level (see
//! [`super::problem`]), the linearized operations in flight, the state, and the crashed operations
//! used. A step linearizes an operation in flight or uses a crashed one. When the operation that
//! completes at the current level is linearized, the level advances to the next completion whose
//! operation is not yet linearized. Reaching the last level means that everything is linearized.
//!
//! The worst case is exponential in the number of operations in flight (the problem is
//! NP-complete), not in the length of the history: for each level there are at most 2^(in flight) ×
//! states × crash sets configurations, and each is entered once.
//!
//! # Uncounted crashed operations
//!
//! A search may count the uses of only some groups of crashed operations. An uncounted group can be
//! used any number of times once its first member is invoked. If the model is not finite
//! ([`Machine::is_finite`]), such a search might not terminate, so the uncounted groups together
//! may be used only as often as their operations have been invoked so far, unless `ceilings` limit
//! them. Such a search over-approximates the history; `super::refine` makes the answer exact.
//!
//! # Pruning rules and their proof
//!
//! Call a configuration *good to level l* if some sequence of steps leads from it to level l or
//! beyond, and let its *distance* be the least number of steps of such a sequence. Call a
//! configuration *closed* if it has linearized every pure operation in flight (one that changes no
//! state, like a read) that is legal in it, and *searched* if its steps were tried. The claim is
//! that, if the start is good to l, then the search reaches l.
//!
//! From every configuration the search first moves to a closed one (first rule below), which is
//! good to l if the original is, at no greater distance. Suppose that l is not reached. Among the
//! searched closed configurations that are good to l, take those of minimal distance d, and among
//! those the one searched first, C. Then d > 0, and a shortest sequence from C starts with a step
//! to some C' of distance d - 1. Each rule that could have pruned C' or its *closure*, the closed
//! configuration that C' moves to, gives a contradiction: it exhibits a searched closed
//! configuration that is good to l and has a smaller distance than d, or the same distance and was
//! searched before C.
//!
//! - **Pure operations first.** If a pure operation p in flight is legal, it is linearized at once
//!   and nothing else is tried. Real time allows this, because p is in flight. If p occurs in a
//!   shortest sequence, it can move to the front, since it changes no state; if not, it can be
//!   prepended. Either way, the configuration after p is good to l at no greater distance. There
//!   are finitely many operations in flight, so this ends in a closed configuration.
//! - **Memo.** The closure of C' equals a searched configuration, whose distance is at most d - 1.
//! - **Equal calls in flight.** Of operations in flight with equal calls, only the one that
//!   completes first is tried. Let a and b be equal, with a completing first, and suppose that a
//!   sequence takes b now and takes a later or never. Swap them: both are in flight now, and b is
//!   allowed wherever a was, because b completes after a. The sequence is no longer and starts with
//!   a step that is tried.
//! - **Operations in flight before crashed ones.** A crashed operation is tried only after all
//!   equal operations in flight are linearized. The same swap applies, because a crashed operation
//!   never completes.
//! - **Fewer crashed operations** (`super::memo`). A searched configuration D differs from the
//!   closure of C' only in having used fewer crashed operations. The remaining steps are legal from
//!   D, so its distance is at most d - 1.
//! - **Crashed operations without effect.** A crashed operation that leaves the state unchanged is
//!   not used. C' differs from C only in having used one more crashed operation, so the d - 1 steps
//!   from C' are legal from C, whose distance is d.
//! - **Crashed operations that enable nothing.** If a crashed operation x led from B to C, a step y
//!   from C is not tried if it is also legal in B and leads to the same state. Using x does not
//!   advance the level, so a shortest sequence from C that starts with y is also legal from B,
//!   which is closed and was searched before C. If every step that can follow x is of this kind, x
//!   is not used in B at all: it could be dropped from a shortest sequence.
//! - **Unobserved crashed operations.** A crashed operation x is not used while it can influence no
//!   operation in flight, not even through other crashed ones ([`super::problem::Group`]). Take a
//!   shortest sequence from C in which crashed operations come as late as possible, and suppose
//!   that it starts with x. Its first non-crashed operation y is in flight, so x does not influence
//!   y. The last such crashed operation before y influences none of the steps from there to y, so
//!   it can be dropped or move after y. Both contradict the choice of the sequence.
//!
//! # Unreachable calls
//!
//! A search has a *target* level, usually the last one. If an operation in flight completes
//! before the target and can never become legal ([`Machine::is_unreachable`]), the configuration is
//! not good to the target and is pruned. So is one whose crashed operations have added more than
//! such an operation, which is not invoked yet, will find (`ceilings`).
//!
//! By the argument above with l = target, a search that misses its target proves that the target is
//! unreachable. But it may have pruned configurations that are good to a lower level, so it does
//! not learn the furthest reachable level. To find that level, [`Targeted`] retries with lower
//! targets.
//!
//! # The result of a failed search
//!
//! **Furthest level.** The claim holds for every l, so a failed search has reached the furthest
//! reachable level. That completion ends the shortest non-linearizable prefix, in which the
//! operations still in flight have the results that they returned later.
//!
//! **Longest order.** Among the orders that reach the furthest level, an exhaustive search keeps
//! one with the most non-crashed operations. No rule loses it: swaps preserve the number, taking
//! pure operations first can only increase it, and crashed operations do not count.

mod ceilings;
mod targeted;

use self::ceilings::Ceilings;
pub(crate) use self::targeted::Targeted;
use super::compiled::{CallId, Compiled, REFUSED, StateId, UNREACHABLE, WORK_PER_STEP};
use super::crashed::{CrashSetId, CrashSets, UNCOUNTED};
use super::memo::Memo;
use super::problem::{Entry, Group, NONE, Problem};
use crate::bits::{clear, has, set};
use crate::budget::{Account, Exhausted, Meter, Pulse};
use crate::found::{Found, Taken};
use crate::machine::Machine;

/// Number of further configurations that a search may enter after reaching its target, to look for
/// a longer order to report.
pub(crate) const CONFIGURATIONS_FOR_LONGER: u64 = 20_000;

/// A step that could be taken next.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    taken: Taken,
    next_state: StateId,
}

/// The result of scanning the pure operations in flight.
enum PureScan {
    /// This operation is legal, and is taken at once.
    Pure(Candidate),
    /// An operation that completes before the target level can never become legal.
    Unreachable,
    Neither,
}

/// A configuration on the DFS stack.
#[derive(Clone, Copy, Debug)]
struct Frame {
    /// The step that led to it; the root has none.
    taken: Option<Taken>,
    /// Undo information for that step.
    state_before: StateId,
    used_before: CrashSetId,
    level_before: u32,
    /// Its candidates begin at `start` in the list of all; `next` is the first untried one.
    next: usize,
    start: usize,
}

#[derive(Debug, Default)]
struct Best {
    level: u32,
    linearized: usize,
    path: Vec<Taken>,
    /// Length of the common prefix of the current stack and the stack at the time `path` was
    /// recorded.
    shared: usize,
}

pub(crate) struct DepthFirst<'p> {
    problem: &'p Problem,
    compiled: Compiled<'p>,
    level: u32,
    state: StateId,
    used: CrashSetId,
    crash_sets: CrashSets,
    /// Slots of the operations in flight.
    in_flight: Vec<u64>,
    /// Slots of the operations in flight that are linearized.
    linearized: Vec<u64>,
    /// The entry in each slot.
    current: Vec<u32>,
    memo: Memo,
    key: Vec<u64>,
    frames: Vec<Frame>,
    candidates: Vec<Candidate>,
    /// For each group of crashed operations, whether its uses are counted.
    counted: &'p [bool],
    /// Whether the uses of all uncounted groups are limited by a shared total. This is the case if
    /// the model is not finite, and no ceilings limit them.
    counts_total: bool,
    /// See [`Problem::uncounted_arrivals`].
    uncounted_arrivals: Vec<u32>,
    ceilings: Option<Ceilings>,
    /// For each call, the last configuration in which it was seen in flight.
    last_seen: Vec<u64>,
    best: Best,
    pub furthest: u32,
    pub configurations: u64,
    /// The configuration count at which to stop; set once `target` is reached.
    stop_at: u64,
    pub target: u32,
    /// Whether a configuration was pruned because of the target.
    pub has_pruned: bool,
    pulse: Pulse,
    /// Frames pushed and popped.
    moves: u64,
    /// The values of `moves` and of [`Compiled::work`] at which to check the budget next.
    next_check: u64,
    next_check_at_work: u64,
    /// The work reported to the account so far.
    reported: u64,
}

impl<'p> DepthFirst<'p> {
    /// Creates a search that counts the uses of the `counted` groups. If `target` is not the last
    /// level, the search stops soon after reaching it. It then reports no linearization, which is a
    /// proof only if `target` is known to be an upper bound on the reachable level.
    pub fn new(
        model: &'p dyn Machine,
        problem: &'p Problem,
        counted: &'p [bool],
        target: u32,
    ) -> Self {
        assert_eq!(counted.len(), problem.groups.len());
        let ceilings = Ceilings::of(model, problem, target);
        let counts_total =
            !model.is_finite() && !ceilings.as_ref().is_some_and(Ceilings::limit_uses);
        let words = problem.slots.div_ceil(64);
        let mut search = DepthFirst {
            problem,
            compiled: Compiled::new(model, &problem.calls),
            level: 0,
            state: 0,
            used: CrashSets::EMPTY,
            crash_sets: CrashSets::new(),
            in_flight: vec![0; words],
            linearized: vec![0; words],
            current: vec![NONE; problem.slots],
            memo: Memo::new(
                words + 1,
                !problem.groups.is_empty() && (counts_total || counted.contains(&true)),
            ),
            key: vec![0; words + 1],
            frames: Vec::new(),
            candidates: Vec::new(),
            counted,
            counts_total,
            uncounted_arrivals: problem.uncounted_arrivals(counted),
            ceilings,
            last_seen: vec![0; problem.calls.calls.len()],
            best: Best::default(),
            furthest: 0,
            configurations: 0,
            stop_at: u64::MAX,
            target,
            has_pruned: false,
            pulse: Pulse::new(),
            next_check: 0,
            next_check_at_work: 0,
            moves: 0,
            reported: 0,
        };
        search.arrive();
        search
    }

    fn bytes(&self) -> usize {
        self.problem.bytes()
            + self.compiled.bytes()
            + self.crash_sets.bytes()
            + self.memo.bytes()
            + self.ceilings.as_ref().map_or(0, Ceilings::bytes)
            + self.frames.capacity() * size_of::<Frame>()
            + self.candidates.capacity() * size_of::<Candidate>()
            + self.best.path.capacity() * size_of::<Taken>()
            + self.last_seen.capacity() * size_of::<u64>()
    }

    /// Runs until it has an answer or the budget runs out. Returns `None` if it has entered `until`
    /// configurations in all without finishing; it can then be resumed.
    pub fn run(
        &mut self,
        until: u64,
        account: &mut Account<'_>,
    ) -> Result<Option<Found>, Exhausted> {
        self.next_check = self.moves;
        self.pulse.pause();
        if self.frames.is_empty() {
            self.enter(None, account)?;
        }
        loop {
            if self.configurations >= until {
                return Ok(None);
            }
            self.check_if_due(account)?;
            self.moves += 1;
            if self.level as usize == self.problem.completes.len() {
                let taken = self.frames.iter().filter_map(|frame| frame.taken).collect();
                return Ok(Some(Found::Linearization(taken)));
            }
            if self.configurations > self.stop_at {
                return Ok(Some(self.no_linearization()));
            }
            let frame =
                self.frames.last_mut().expect("the search ends when the root frame is popped");
            if let Some(&candidate) = self.candidates.get(frame.next) {
                frame.next += 1;
                self.enter(Some(candidate), account)?;
            } else if self.leave() {
                return Ok(Some(self.no_linearization()));
            }
        }
    }

    /// Checks the budget if enough moves or model work have accumulated.
    #[inline]
    fn check_if_due(&mut self, account: &mut Account<'_>) -> Result<(), Exhausted> {
        if self.moves < self.next_check && self.compiled.work < self.next_check_at_work {
            return Ok(());
        }
        let moves = self.pulse.check(account.meter())?;
        self.next_check = self.moves + moves;
        self.next_check_at_work = self.compiled.work + moves * WORK_PER_STEP;
        account.set(self.bytes())?;
        let work = self.configurations + self.compiled.steps;
        account.report(work - std::mem::replace(&mut self.reported, work), self.furthest)
    }

    /// Takes `step`, which only the root lacks. Pushes a frame for the new configuration, and
    /// generates its candidates.
    fn enter(
        &mut self,
        step: Option<Candidate>,
        account: &mut Account<'_>,
    ) -> Result<(), Exhausted> {
        let start = self.candidates.len();
        let taken = step.map(|step| step.taken);
        let state_before = self.state;
        self.frames.push(Frame {
            taken,
            state_before,
            used_before: self.used,
            level_before: self.level,
            next: start,
            start,
        });
        if let Some(step) = step {
            self.take(step.taken);
            self.state = step.next_state;
        }
        self.furthest = self.furthest.max(self.level);
        if self.level as usize == self.problem.completes.len() {
            return Ok(());
        }
        self.configurations += 1;
        match self.scan_pure() {
            PureScan::Pure(pure) => self.candidates.push(pure),
            PureScan::Unreachable => self.has_pruned = true,
            PureScan::Neither => {
                if self.is_new(account.meter())? {
                    let before = matches!(taken, Some(Taken::Crashed(_))).then_some(state_before);
                    if self.add_in_flight(before, start) {
                        self.add_crashed(before, account)?;
                    } else {
                        self.has_pruned = true;
                    }
                }
            }
        }
        if self.candidates.len() == start {
            self.record_best();
        }
        Ok(())
    }

    /// Pops the top frame. Returns `true` if it was the root.
    fn leave(&mut self) -> bool {
        let frame = self.frames.pop().expect("the stack is not empty");
        self.candidates.truncate(frame.start);
        self.best.shared = self.best.shared.min(self.frames.len());
        let Some(taken) = frame.taken else { return true };
        self.undo(taken, frame.level_before);
        self.state = frame.state_before;
        self.used = frame.used_before;
        false
    }

    fn no_linearization(&mut self) -> Found {
        let mut longest = std::mem::take(&mut self.best.path);
        while matches!(longest.last(), Some(Taken::Crashed(_))) {
            longest.pop();
        }
        Found::Nothing { level: self.best.level, longest }
    }

    /// Records the current path if it is the best so far. Copies only the changed suffix, so the
    /// cost is amortized O(1) per step.
    fn record_best(&mut self) {
        let pending: u32 = self.linearized.iter().map(|word| word.count_ones()).sum();
        let linearized = self.level as usize + pending as usize;
        if !self.best.path.is_empty()
            && (self.level, linearized) <= (self.best.level, self.best.linearized)
        {
            return;
        }
        // The root frame has no step: frame i holds step i - 1.
        let shared = self.best.shared.max(1);
        self.best.path.truncate(shared - 1);
        self.best.path.extend(
            self.frames[shared.min(self.frames.len())..].iter().filter_map(|frame| frame.taken),
        );
        self.best.shared = self.frames.len();
        if self.stop_at == u64::MAX && self.level >= self.target {
            self.stop_at = self.configurations + CONFIGURATIONS_FOR_LONGER;
        }
        self.best.level = self.level;
        self.best.linearized = linearized;
    }

    fn is_new(&mut self, meter: &Meter<'_>) -> Result<bool, Exhausted> {
        self.key[0] = u64::from(self.level) << 32 | u64::from(self.state);
        self.key[1..].copy_from_slice(&self.linearized);
        self.memo.insert(&self.key, self.used, &self.crash_sets, meter)
    }

    /// Looks for a pure operation in flight that is legal or unreachable.
    fn scan_pure(&mut self) -> PureScan {
        for word in 0..self.in_flight.len() {
            let mut bits = self.in_flight[word] & !self.linearized[word];
            while bits != 0 {
                let entry = self.current[word * 64 + bits.trailing_zeros() as usize];
                bits &= bits - 1;
                let Entry { call, level, .. } = self.problem.entries[entry as usize];
                if !self.compiled.is_pure(call) {
                    continue;
                }
                match self.compiled.try_step(self.state, call) {
                    UNREACHABLE if level < self.target => return PureScan::Unreachable,
                    UNREACHABLE | REFUSED => {}
                    _ => {
                        return PureScan::Pure(Candidate {
                            taken: Taken::Entry(entry),
                            next_state: self.state,
                        });
                    }
                }
            }
        }
        PureScan::Neither
    }

    /// Adds the legal operations in flight as candidates, earliest completion first, and marks the
    /// calls in flight in `last_seen`. If an operation that completes before the target can never
    /// become legal, adds nothing and returns `false`.
    fn add_in_flight(&mut self, before: Option<StateId>, start: usize) -> bool {
        for word in 0..self.in_flight.len() {
            let mut bits = self.in_flight[word] & !self.linearized[word];
            while bits != 0 {
                let entry = self.current[word * 64 + bits.trailing_zeros() as usize];
                bits &= bits - 1;
                self.candidates.push(Candidate { taken: Taken::Entry(entry), next_state: REFUSED });
            }
        }
        let entries = &self.problem.entries;
        self.candidates[start..].sort_unstable_by_key(|candidate| match candidate.taken {
            Taken::Entry(entry) => entries[entry as usize].level,
            Taken::Crashed(_) => unreachable!("crashed operations are added later"),
        });
        let mut kept = start;
        for position in start..self.candidates.len() {
            let Candidate { taken, .. } = self.candidates[position];
            let Taken::Entry(entry) = taken else { continue };
            let Entry { call, level, .. } = self.problem.entries[entry as usize];
            if std::mem::replace(&mut self.last_seen[call as usize], self.configurations)
                == self.configurations
            {
                continue;
            }
            if level < self.target && self.compiled.try_step(self.state, call) == UNREACHABLE {
                self.candidates.truncate(start);
                return false;
            }
            if let Some(next_state) = self.useful_step(before, call) {
                self.candidates[kept] = Candidate { taken, next_state };
                kept += 1;
            }
        }
        self.candidates.truncate(kept);
        true
    }

    /// Returns the state after `call`, or `None` if the call is illegal. If the last step used a
    /// crashed operation, `before` is the state before that step. If `call` leads to the same state
    /// from there, the crashed step was unnecessary, and the result is also `None`.
    fn useful_step(&mut self, before: Option<StateId>, call: CallId) -> Option<StateId> {
        let next_state = self.compiled.step(self.state, call);
        let is_useful = next_state != REFUSED
            && before.is_none_or(|before| self.compiled.step(before, call) != next_state);
        is_useful.then_some(next_state)
    }

    /// Adds crashed operations as candidates. Must follow `add_in_flight`, which marks the calls in
    /// flight.
    fn add_crashed(
        &mut self,
        before: Option<StateId>,
        account: &mut Account<'_>,
    ) -> Result<(), Exhausted> {
        let uncounted_invoked =
            self.uncounted_arrivals.partition_point(|&arrival| arrival <= self.level) as u32;
        let uncounted_used = self.crash_sets.used(self.used, UNCOUNTED);
        for number in 0..self.problem.groups.len() {
            let group = &self.problem.groups[number];
            let invoked = group.arrivals.partition_point(|&arrival| arrival <= self.level) as u32;
            if invoked == 0 {
                // Groups are sorted by first arrival.
                break;
            }
            if !self.is_observable(group) {
                continue;
            }
            self.check_if_due(account)?;
            let call = group.call;
            let number = number as u32;
            let is_used_up = if self.counted[number as usize] {
                self.crash_sets.used(self.used, number) == invoked
            } else {
                self.counts_total && uncounted_used == uncounted_invoked
            };
            if is_used_up || self.last_seen[call as usize] == self.configurations {
                continue;
            }
            if self.ceilings.as_ref().is_some_and(|limit| !limit.admits(number, self.level)) {
                self.has_pruned = true;
                continue;
            }
            match self.useful_step(before, call) {
                Some(next_state)
                    if next_state != self.state && self.enables_something(next_state) =>
                {
                    self.candidates.push(Candidate { taken: Taken::Crashed(number), next_state });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns whether an unlinearized operation in flight may observe the effect of `group`.
    fn is_observable(&self, group: &Group) -> bool {
        let Some(observers) = &group.observers else { return true };
        for word in 0..self.in_flight.len() {
            let mut bits = self.in_flight[word] & !self.linearized[word];
            while bits != 0 {
                let entry = self.current[word * 64 + bits.trailing_zeros() as usize];
                bits &= bits - 1;
                if observers[self.problem.entries[entry as usize].call as usize] {
                    return true;
                }
            }
        }
        false
    }

    /// Returns whether a crashed step to `next_state` enables any step that is illegal or has a
    /// different outcome in the current state.
    fn enables_something(&mut self, next_state: StateId) -> bool {
        for word in 0..self.in_flight.len() {
            let mut bits = self.in_flight[word] & !self.linearized[word];
            while bits != 0 {
                let entry = self.current[word * 64 + bits.trailing_zeros() as usize];
                bits &= bits - 1;
                let call = self.problem.entries[entry as usize].call;
                if self.compiled.is_enabled(self.state, next_state, call) {
                    return true;
                }
            }
        }
        for group in &self.problem.groups {
            if group.arrivals[0] > self.level {
                return false;
            }
            if self.compiled.is_enabled(self.state, next_state, group.call) {
                return true;
            }
        }
        false
    }

    /// Updates the level, the slots and the crash set for a step. The caller updates the model's
    /// state.
    fn take(&mut self, taken: Taken) {
        self.ceilings.iter_mut().for_each(|ceilings| ceilings.take(taken));
        match taken {
            Taken::Crashed(group) if self.counted[group as usize] => {
                self.used = self.crash_sets.with_one_more(self.used, group);
            }
            Taken::Crashed(_) if self.counts_total => {
                self.used = self.crash_sets.with_one_more(self.used, UNCOUNTED);
            }
            Taken::Crashed(_) => {}
            Taken::Entry(entry) => {
                set(&mut self.linearized, self.problem.entries[entry as usize].slot);
                self.advance();
            }
        }
    }

    /// Advances the level past all completions whose operations are linearized.
    fn advance(&mut self) {
        while let Some(&entry) = self.problem.completes.get(self.level as usize) {
            let slot = self.problem.entries[entry as usize].slot;
            if !has(&self.linearized, slot) {
                break;
            }
            clear(&mut self.linearized, slot);
            clear(&mut self.in_flight, slot);
            self.level += 1;
            self.arrive();
        }
    }

    /// Adds the operations that come in flight at this level.
    fn arrive(&mut self) {
        for entry in self.problem.arriving(self.level) {
            let slot = self.problem.entries[entry as usize].slot;
            self.current[slot as usize] = entry;
            set(&mut self.in_flight, slot);
        }
    }

    /// Undoes [`DepthFirst::take`], except for the crash set.
    fn undo(&mut self, taken: Taken, level_before: u32) {
        self.ceilings.iter_mut().for_each(|ceilings| ceilings.undo(taken));
        let Taken::Entry(entry) = taken else { return };
        while self.level > level_before {
            for arrived in self.problem.arriving(self.level) {
                let Entry { slot, displaced, .. } = self.problem.entries[arrived as usize];
                clear(&mut self.in_flight, slot);
                self.current[slot as usize] = displaced;
            }
            self.level -= 1;
            let completed = self.problem.completes[self.level as usize];
            let slot = self.problem.entries[completed as usize].slot;
            set(&mut self.in_flight, slot);
            set(&mut self.linearized, slot);
        }
        clear(&mut self.linearized, self.problem.entries[entry as usize].slot);
    }
}
