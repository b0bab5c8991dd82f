//! Finds a small counterexample for any model, with nothing but its `step`.
//!
//! That a few operations are not linearizable means little by itself: drop a write, and every read
//! of its value is a violation. The search of the whole history has found a legal order of
//! everything before the *blocked* operation, and has proved that this operation has no place in
//! any order. A counterexample is a part of that order, plus the blocked operation, that fails for
//! the same reason:
//!
//! 1. It is not linearizable. This is checked by an exhaustive search with the real model.
//! 2. It is legal without the blocked operation, so leaving operations out has made no other
//!    operation wrong.
//! 3. It explains the blocked operation's result as the whole order does ([`Missed`]), so it keeps
//!    the writes of a stale value. If the whole order has no such explanation, both lead to the
//!    same state.
//! 4. No omitted operation from its time would make it linearizable.
//!
//! Where an acknowledged operation can take the place of a crashed one, it does. A result that has
//! no explanation is shown with the writes of its values, which would otherwise seem to come from
//! nowhere.
//!
//! If that takes more than a few operations from the initial state, as for a counter or a bank, the
//! counterexample starts from a state that the order reaches. If the result has no explanation
//! either, it keeps every change that is concurrent with the blocked operation. Operations are
//! dropped by delta debugging (Zeller and Hildebrandt, "Simplifying and isolating failure-inducing
//! input", IEEE Trans. Softw. Eng. 28(2), 2002). The cost is one replay of the order and a bounded
//! number of further steps. The clock is read before each step.

use std::cell::Cell;
use std::collections::VecDeque;

use rustc_hash::FxHashSet;

use crate::budget::{Account, Exhausted, Meter};
use crate::mention::Mention;
use crate::{Call, Interval, Machine, State};

/// Number of operations at the end of the order among which the explanation is sought.
const WINDOW: usize = 4_096;
/// Number of changes at the end of the order that are tried as the one that was lost, or as those
/// that lead to its last state.
const RECENT: usize = 64;
/// Maximum number of operations that lead from the start to the state that explains the blocked
/// operation.
const SOURCES_LIMIT: usize = 8;
/// Maximum number of concurrent operations that are kept.
const CONCURRENT_LIMIT: usize = 11;
/// Maximum number of writes that are added for the values of a result. More would hide the proof.
const WRITES_LIMIT: usize = 4;
/// The successive guesses have this many neighbours on each side of the missed operation, and
/// before the blocked one.
const NEIGHBOURS: [usize; 7] = [0, 1, 2, 4, 8, 16, 32];
/// Maximum number of times that an omitted operation is taken back in.
const REPAIRS_LIMIT: usize = 4;
/// Maximum number of model steps for one attempt, and for one exhaustive search.
const ATTEMPT_STEPS: u64 = 200_000;
const SEARCH_STEPS: u64 = 20_000;

/// A partition that is not linearizable. Operations are identified by their position in
/// `intervals`.
#[derive(Clone, Copy)]
pub struct Violation<'v> {
    /// The model.
    pub machine: &'v dyn Machine,
    /// The operations.
    pub intervals: &'v [Interval<Call>],
    /// A legal order that includes every operation that completed before `blocked`.
    pub order: &'v [u32],
    /// The operation whose completion ends the shortest prefix that is not linearizable.
    pub blocked: u32,
}

/// A few operations that are not linearizable. Those that complete after the blocked operation
/// count as crashed.
#[derive(Clone, Debug)]
pub struct Counterexample {
    /// The state to start from, unless that is the initial state.
    pub start: Option<State>,
    /// The positions of the operations, including the blocked one, ascending.
    pub positions: Vec<u32>,
}

/// The change that an illegal call seems to have missed.
#[derive(Clone, Debug)]
pub struct Missed {
    /// Its index in the order.
    pub rank: usize,
    /// Whether the call fits the order without only this change. Otherwise it fits the order up to
    /// this change.
    pub is_lost: bool,
    /// The state in which the call is legal.
    pub state: State,
}

/// Returns a small counterexample, or `None` if none was found.
///
/// # Errors
/// Fails if the budget runs out first.
pub fn find(
    violation: Violation<'_>,
    meter: &Meter<'_>,
) -> Result<Option<Counterexample>, Exhausted> {
    let Violation { machine, intervals, order, blocked } = violation;
    let model = Stepper::new(machine, meter);
    let calls: Vec<Call> =
        order.iter().map(|&position| intervals[position as usize].call).collect();
    let mut account = Account::open(meter);
    let Some(trace) = Trace::of(&model, machine.init(), &calls, &mut account)? else {
        return Ok(None);
    };
    let call = intervals[blocked as usize].call;
    let missed = trace.missed(&model, call)?;
    let pinned: Vec<usize> =
        missed.iter().filter(|missed| missed.is_lost).map(|missed| missed.rank).collect();
    let from = |start| Attempt {
        violation,
        model: &model,
        trace: &trace,
        missed: missed.as_ref(),
        start,
        pinned: pinned.clone(),
        unordered: Vec::new(),
    };
    let later_start = trace.source(&model, call, missed.as_ref())?;
    let with_concurrent = if missed.is_none() { from(later_start).with_concurrent() } else { None };
    for attempt in [Some(from(0)), with_concurrent, Some(from(later_start))].into_iter().flatten() {
        model.steps_left.set(ATTEMPT_STEPS);
        match attempt.clone().run() {
            Ok(None) | Err(Exhausted::Steps) => {}
            // The counterexample is a proof as it is, so the budget may run out from here on.
            Ok(Some(found)) if missed.is_none() => {
                return Ok(Some(attempt.with_writes(&found).ok().flatten().unwrap_or(found)));
            }
            found => return found,
        }
    }
    Ok(None)
}

/// Returns the change of `order` that `call` seems to have missed, if there is one and `order` is
/// legal from `start`.
///
/// # Errors
/// Fails if the budget runs out.
pub fn missed(
    machine: &dyn Machine,
    start: State,
    order: &[Call],
    call: Call,
    meter: &Meter<'_>,
) -> Result<Option<Missed>, Exhausted> {
    let model = Stepper::new(machine, meter);
    let Some(trace) = Trace::of(&model, start, order, &mut Account::open(meter))? else {
        return Ok(None);
    };
    trace.missed(&model, call)
}

/// If a short exhaustive search shows that `intervals` are not linearizable, returns for each
/// whether it was ever legal.
///
/// # Errors
/// Fails if the budget runs out.
pub fn refute(
    machine: &dyn Machine,
    intervals: &[Interval<Call>],
    meter: &Meter<'_>,
) -> Result<Option<Vec<bool>>, Exhausted> {
    Ok(match Stepper::new(machine, meter).search(&machine.init(), intervals)? {
        Searched::Refuted { were_legal } => {
            Some((0..intervals.len()).map(|at| were_legal >> at & 1 == 1).collect())
        }
        Searched::Linearizable | Searched::Undecided => None,
    })
}

/// A model whose steps are counted and timed.
struct Stepper<'s> {
    machine: &'s dyn Machine,
    meter: &'s Meter<'s>,
    steps_left: Cell<u64>,
}

enum Searched {
    Linearizable,
    Refuted { were_legal: u128 },
    Undecided,
}

impl<'s> Stepper<'s> {
    fn new(machine: &'s dyn Machine, meter: &'s Meter<'s>) -> Stepper<'s> {
        Stepper { machine, meter, steps_left: Cell::new(u64::MAX) }
    }

    /// Returns the model's answer, or `None` if it fails. No real order may reach `state`.
    fn answer(&self, state: &State, call: Call) -> Result<Option<Option<State>>, Exhausted> {
        self.steps_left.set(self.steps_left.get().checked_sub(1).ok_or(Exhausted::Steps)?);
        self.meter.check_time()?;
        let answers = self.machine.speculate(&mut std::iter::once((state, call)));
        if answers.is_none() {
            self.meter.check_time()?;
        }
        Ok(answers.and_then(|answers| answers.into_iter().next()))
    }

    /// Returns the next state, if the model is known to accept `call`.
    fn step(&self, state: &State, call: Call) -> Result<Option<State>, Exhausted> {
        Ok(self.answer(state, call)?.flatten())
    }

    /// Applies those `calls` that are legal in turn.
    fn apply(
        &self,
        mut state: State,
        calls: impl Iterator<Item = Call>,
    ) -> Result<State, Exhausted> {
        for call in calls {
            state = self.step(&state, call)?.unwrap_or(state);
        }
        Ok(state)
    }

    /// Tries all orders of a few operations. Unlike the main search, this needs no preparation and
    /// can start in any state.
    fn search(&self, start: &State, intervals: &[Interval<Call>]) -> Result<Searched, Exhausted> {
        if intervals.len() > u128::BITS as usize {
            return Ok(Searched::Undecided);
        }
        let steps_before = self.steps_left.get();
        let mut stack = vec![(0_u128, start.clone())];
        let mut seen = FxHashSet::default();
        let mut were_legal = 0;
        while let Some((done, state)) = stack.pop() {
            let waiting = || intervals.iter().enumerate().filter(|(at, _)| done >> at & 1 == 0);
            let Some(deadline) =
                waiting().filter_map(|(_, interval)| interval.completed_at()).min()
            else {
                return Ok(Searched::Linearizable);
            };
            if steps_before - self.steps_left.get() > SEARCH_STEPS {
                return Ok(Searched::Undecided);
            }
            for (at, interval) in waiting().filter(|(_, interval)| interval.invoked_at <= deadline)
            {
                let Some(answer) = self.answer(&state, interval.call)? else {
                    return Ok(Searched::Undecided);
                };
                let Some(next) = answer else { continue };
                were_legal |= 1 << at;
                if seen.insert((done | 1 << at, next.clone())) {
                    stack.push((done | 1 << at, next));
                }
            }
        }
        Ok(Searched::Refuted { were_legal })
    }
}

/// The last states of a legal order. A *rank* is an index into the order.
struct Trace<'t> {
    calls: &'t [Call],
    initial: State,
    /// The rank of the first operation whose previous state is kept.
    first: usize,
    states: VecDeque<State>,
}

impl<'t> Trace<'t> {
    /// Returns `None` if the order is not legal.
    fn of(
        model: &Stepper<'_>,
        initial: State,
        calls: &'t [Call],
        account: &mut Account<'_>,
    ) -> Result<Option<Trace<'t>>, Exhausted> {
        let mut trace =
            Trace { calls, first: 0, states: VecDeque::from([initial.clone()]), initial };
        let mut bytes = model.machine.heap_bytes(&trace.initial);
        for (rank, &call) in calls.iter().enumerate() {
            let Some(next) = model.step(trace.before(rank), call)? else { return Ok(None) };
            bytes += model.machine.heap_bytes(&next);
            trace.states.push_back(next);
            if trace.states.len() > WINDOW
                && let Some(oldest) = trace.states.pop_front()
            {
                bytes = bytes.saturating_sub(model.machine.heap_bytes(&oldest));
                trace.first += 1;
            }
            account.set(bytes)?;
        }
        Ok(Some(trace))
    }

    /// Returns the state before the operation at `rank`, which must be 0 or at least `first`.
    fn before(&self, rank: usize) -> &State {
        if rank == 0 { &self.initial } else { &self.states[rank - self.first] }
    }

    /// Returns the ranks in `from..to` of the operations that changed the state, as far as the
    /// trace reaches back.
    fn changes(&self, from: usize, to: usize) -> impl DoubleEndedIterator<Item = usize> {
        (from.max(self.first)..to).filter(|&rank| self.before(rank) != self.before(rank + 1))
    }

    /// Returns the last change before which `call` was legal, or without which it would be legal at
    /// the end. An earlier change may have been undone since.
    fn missed(&self, model: &Stepper<'_>, call: Call) -> Result<Option<Missed>, Exhausted> {
        let changes = || self.changes(0, self.calls.len()).rev();
        let mut stale = None;
        for rank in changes().chain((self.first > 0).then_some(0)) {
            if model.step(self.before(rank), call)?.is_some() {
                stale = Some(Missed { rank, is_lost: false, state: self.before(rank).clone() });
                break;
            }
        }
        let is_later = |rank: &usize| stale.as_ref().is_none_or(|stale| *rank > stale.rank);
        let recent: Vec<usize> = changes().take_while(is_later).take(RECENT).collect();
        for (number, &rank) in recent.iter().enumerate() {
            let later = recent[..number].iter().rev().map(|&later| self.calls[later]);
            let state = model.apply(self.before(rank).clone(), later)?;
            if model.step(&state, call)?.is_some() {
                return Ok(Some(Missed { rank, is_lost: true, state }));
            }
        }
        Ok(stale)
    }

    /// Returns the rank at which the explanation of `call` begins: for a stale result, that of the
    /// change that made it legal.
    fn source(
        &self,
        model: &Stepper<'_>,
        call: Call,
        missed: Option<&Missed>,
    ) -> Result<usize, Exhausted> {
        let Some(missed) = missed else { return Ok(self.calls.len()) };
        if !missed.is_lost {
            for rank in self.changes(0, missed.rank).rev() {
                if model.step(self.before(rank), call)?.is_none() {
                    return Ok(rank);
                }
            }
        }
        Ok(missed.rank)
    }
}

/// The search for a counterexample that starts in the state before the rank `start`. Lists of ranks
/// are ascending.
#[derive(Clone)]
struct Attempt<'a> {
    violation: Violation<'a>,
    model: &'a Stepper<'a>,
    trace: &'a Trace<'a>,
    missed: Option<&'a Missed>,
    start: usize,
    /// The ranks that every candidate includes.
    pinned: Vec<usize>,
    /// The positions of operations outside the order that every candidate includes.
    unordered: Vec<u32>,
}

impl Attempt<'_> {
    /// Starts before the operations that are concurrent with the blocked one, and pins the changes
    /// among them. A correct result might reflect any of these, so without them it would look wrong
    /// too. Returns `None` if there are too many.
    fn with_concurrent(mut self) -> Option<Self> {
        let Violation { machine, intervals, order, blocked } = self.violation;
        let blocked_interval = &intervals[blocked as usize];
        let overlaps = |interval: &Interval<Call>| {
            interval.completed_at() >= Some(blocked_interval.invoked_at)
                && Some(interval.invoked_at) <= blocked_interval.completed_at()
        };
        let changes: Vec<usize> = self.trace.changes(0, order.len()).collect();
        let first = changes.iter().position(|&rank| overlaps(&intervals[order[rank] as usize]));
        self.pinned = changes[first.unwrap_or(changes.len())..].to_vec();
        self.start = self.pinned.first().copied().unwrap_or(order.len());
        let others = (0..).zip(intervals).filter(|&(position, interval)| {
            position != blocked
                && overlaps(interval)
                && !machine.is_pure(&interval.call)
                && !order.contains(&position)
        });
        self.unordered = others.map(|(position, _)| position).collect();
        (self.pinned.len() + self.unordered.len() <= CONCURRENT_LIMIT).then_some(self)
    }

    fn run(mut self) -> Result<Option<Counterexample>, Exhausted> {
        let Some(sources) = self.sources()? else { return Ok(None) };
        let required = self.pinned.clone();
        for _ in 0..=REPAIRS_LIMIT {
            let Some(guess) = self.guess(&sources)? else { return Ok(None) };
            let Some(kept) = shrink(guess, usize::MAX, |ranks| self.refuted(ranks))? else {
                return Ok(None);
            };
            let Some(repair) = self.repair(&kept)? else {
                let kept = self.with_fewer_crashed(kept, &required);
                let start = (self.start > 0).then(|| self.trace.before(self.start).clone());
                return Ok(Some(Counterexample { start, positions: self.positions(&kept) }));
            };
            match self.violation.order.iter().position(|&position| position == repair) {
                Some(rank) => self.pinned.push(rank),
                None => self.unordered.push(repair),
            }
        }
        Ok(None)
    }

    /// Returns a counterexample that also has the write of each value that, in `found`, only the
    /// blocked operation mentions. Returns `None` if there is nothing to add.
    fn with_writes(mut self, found: &Counterexample) -> Result<Option<Counterexample>, Exhausted> {
        let Violation { machine, intervals, order, blocked } = self.violation;
        let mentions = |position: u32| machine.mentions(&intervals[position as usize].call);
        let mut unexplained: FxHashSet<Mention> = mentions(blocked).into_iter().collect();
        unexplained.retain(|mention| !matches!(mention, Mention::Tag(_)));
        for &position in found.positions.iter().filter(|&&position| position != blocked) {
            for mention in mentions(position) {
                unexplained.remove(&mention);
            }
        }
        // The first change that mentions a value has written it. Later ones may only remove it.
        let mut explain = |position: u32| {
            mentions(position).iter().filter(|mention| unexplained.remove(mention)).count() > 0
        };
        let changes = self.trace.changes(0, order.len());
        let writes: Vec<usize> = changes.filter(|&rank| explain(order[rank])).collect();

        // The write may also be outside the order, because it is still in flight or began later.
        let ordered: FxHashSet<u32> = order.iter().copied().collect();
        let end = self.trace.before(order.len());
        let mut late_writes = Vec::new();
        for (position, interval) in (0..).zip(intervals) {
            if unexplained.is_empty() {
                break;
            }
            if position == blocked || ordered.contains(&position) || machine.is_pure(&interval.call)
            {
                continue;
            }
            self.model.meter.check_time()?;
            let values = mentions(position);
            if values.iter().any(|value| unexplained.contains(value))
                && self.model.step(end, interval.call)?.is_some_and(|next| next != *end)
            {
                unexplained.retain(|value| !values.contains(value));
                late_writes.push(position);
            }
        }
        if !(1..=WRITES_LIMIT).contains(&(writes.len() + late_writes.len())) {
            return Ok(None);
        }
        self.start = writes.iter().copied().fold(self.start, usize::min);
        self.pinned.extend(writes);
        self.unordered.extend(late_writes);
        self.run()
    }

    /// Replaces the crashed operations of the counterexample `kept` that are not `required`, for as
    /// long as the budget lasts.
    fn with_fewer_crashed(&self, mut kept: Vec<usize>, required: &[usize]) -> Vec<usize> {
        for rank in kept.clone().into_iter().rev() {
            if self.has_crashed(rank) && kept.contains(&rank) && !required.contains(&rank) {
                let mut attempt = self.clone();
                attempt.pinned.retain(|pinned| *pinned != rank && kept.contains(pinned));
                if let Ok(Some(better)) = attempt.replacing(rank, &kept) {
                    kept = better;
                }
            }
        }
        kept
    }

    /// Returns a counterexample like `kept`, with an acknowledged operation in place of `crashed`.
    /// The guesses overlook one that changed nothing in the order, because the crashed one had
    /// already had the same effect.
    fn replacing(&self, crashed: usize, kept: &[usize]) -> Result<Option<Vec<usize>>, Exhausted> {
        let Violation { machine, order, .. } = self.violation;
        let is_candidate = |rank: &usize| {
            !self.has_crashed(*rank)
                && !kept.contains(rank)
                && !machine.is_pure(&self.trace.calls[*rank])
        };
        // The likeliest source of a result is the last one before it.
        let next = kept.iter().copied().find(|&rank| rank > crashed).unwrap_or(order.len());
        let earlier = (self.start..next).rev().filter(is_candidate).take(RECENT);
        let later = (next..order.len()).filter(is_candidate).take(RECENT);
        let accept = |ranks: &[usize]| match self.refuted(ranks)? {
            Some(ranks) if self.repair(&ranks)?.is_none() => Ok(Some(ranks)),
            Some(_) | None => Ok(None),
        };
        for other in earlier.chain(later) {
            let rest = kept.iter().copied().filter(|&rank| rank != crashed);
            if let Some(ranks) = accept(&rest.chain([other]).collect::<Vec<_>>())? {
                return shrink(ranks, usize::MAX, accept);
            }
        }
        Ok(None)
    }

    fn has_crashed(&self, rank: usize) -> bool {
        self.violation.intervals[self.violation.order[rank] as usize].completed.is_none()
    }

    /// Returns the few changes that explain the blocked operation's result, or `None` if that takes
    /// too many.
    fn sources(&self) -> Result<Option<Vec<usize>>, Exhausted> {
        let stale = self.missed.filter(|missed| !missed.is_lost);
        let end = stale.map_or(self.trace.calls.len(), |missed| missed.rank);
        let changes: Vec<usize> = self.trace.changes(self.start, end).collect();
        let mut length = 0;
        loop {
            if let Some(ranks) = self.explaining(&changes[changes.len() - length..])? {
                return shrink(ranks, SOURCES_LIMIT + self.pinned.len(), |ranks| {
                    self.explaining(ranks)
                });
            }
            // Merely reaching the same state is not worth a long search.
            if length == changes.len() || (self.missed.is_none() && length >= RECENT) {
                return Ok(None);
            }
            length = (2 * length).clamp(1, changes.len());
        }
    }

    /// Adds ever more operations around the missed one and before the blocked one, until the result
    /// is not linearizable.
    fn guess(&self, sources: &[usize]) -> Result<Option<Vec<usize>>, Exhausted> {
        let end = self.trace.calls.len();
        let focus = self.missed.map_or(end, |missed| missed.rank);
        for neighbours in NEIGHBOURS {
            let around = focus.saturating_sub(neighbours)..end.min(focus + neighbours + 1);
            let near = around
                .chain(end.saturating_sub(neighbours)..end)
                .filter(|&rank| rank >= self.start);
            if let Some(ranks) =
                self.refuted(&near.chain(sources.iter().copied()).collect::<Vec<_>>())?
            {
                return Ok(Some(ranks));
            }
        }
        Ok(None)
    }

    /// Returns those of `ranks` and of the pinned ranks that are legal in turn, if they meet
    /// conditions 2 and 3.
    fn explaining(&self, ranks: &[usize]) -> Result<Option<Vec<usize>>, Exhausted> {
        let Attempt { model, trace, .. } = *self;
        let mut ranks = [ranks, &self.pinned].concat();
        ranks.sort_unstable();
        ranks.dedup();
        let mut state = trace.before(self.start).clone();
        // The state that the blocked operation would meet without what it missed.
        let mut seen = state.clone();
        let mut legal = Vec::new();
        for rank in ranks {
            let Some(next) = model.step(&state, trace.calls[rank])? else { continue };
            state = next;
            legal.push(rank);
            match self.missed {
                Some(missed) if rank < missed.rank => seen = state.clone(),
                Some(missed) if missed.is_lost && rank > missed.rank => {
                    seen = model.step(&seen, trace.calls[rank])?.unwrap_or(seen)
                }
                Some(_) | None => {}
            }
        }
        let is_explained = match self.missed {
            Some(_) => model.step(&seen, self.interval(self.violation.blocked).call)?.is_some(),
            None => state == *trace.before(trace.calls.len()),
        };
        Ok((is_explained && self.pinned.iter().all(|rank| legal.contains(rank))).then_some(legal))
    }

    /// Like [`Attempt::explaining`], but also requires condition 1.
    fn refuted(&self, ranks: &[usize]) -> Result<Option<Vec<usize>>, Exhausted> {
        let Some(ranks) = self.explaining(ranks)? else { return Ok(None) };
        let is_refuted = matches!(self.search(&self.positions(&ranks))?, Searched::Refuted { .. });
        Ok(is_refuted.then_some(ranks))
    }

    /// Returns the position of an omitted operation that violates condition 4.
    fn repair(&self, kept: &[usize]) -> Result<Option<u32>, Exhausted> {
        let Violation { machine, intervals, order, blocked } = self.violation;
        let mut positions = self.positions(kept);
        let began_at =
            positions.iter().map(|&position| intervals[position as usize].invoked_at).min();
        let ended_at = intervals[blocked as usize].completed_at();
        let settled = &order[..self.start.max(self.trace.first)];
        let excluded: FxHashSet<u32> = settled.iter().chain(&positions).copied().collect();
        for (position, interval) in (0..).zip(intervals) {
            let is_in_time = Some(interval.invoked_at) <= ended_at
                && interval.completed.is_none_or(|completed| Some(completed.at) >= began_at);
            if !is_in_time || excluded.contains(&position) || machine.is_pure(&interval.call) {
                continue;
            }
            positions.push(position);
            if let Searched::Linearizable = self.search(&positions)? {
                return Ok(Some(position));
            }
            positions.pop();
        }
        Ok(None)
    }

    fn search(&self, positions: &[u32]) -> Result<Searched, Exhausted> {
        let intervals: Vec<Interval<Call>> =
            positions.iter().map(|&position| self.interval(position)).collect();
        self.model.search(self.trace.before(self.start), &intervals)
    }

    /// Returns the positions of a candidate's operations.
    fn positions(&self, ranks: &[usize]) -> Vec<u32> {
        let ordered = ranks.iter().map(|&rank| self.violation.order[rank]);
        let mut positions: Vec<u32> =
            ordered.chain(self.unordered.iter().copied()).chain([self.violation.blocked]).collect();
        positions.sort_unstable();
        positions
    }

    /// Returns an operation as it is when the blocked one completes: one that completes later
    /// counts as crashed.
    fn interval(&self, position: u32) -> Interval<Call> {
        let Violation { intervals, blocked, .. } = self.violation;
        let mut interval = intervals[position as usize].clone();
        if interval.completed > intervals[blocked as usize].completed {
            interval.completed = None;
        }
        interval
    }
}

/// Drops chunks of halving size from `kept`, early ones first, until no single rank can be dropped.
/// `accept` returns what remains of a candidate, if that is good enough. Returns `None` as soon as
/// more than `limit` chunks are needed.
fn shrink(
    mut kept: Vec<usize>,
    limit: usize,
    accept: impl Fn(&[usize]) -> Result<Option<Vec<usize>>, Exhausted>,
) -> Result<Option<Vec<usize>>, Exhausted> {
    let mut size = kept.len().div_ceil(2).max(1);
    loop {
        let before = kept.len();
        let mut needed = 0;
        while needed * size < kept.len() {
            let from = needed * size;
            let to = kept.len().min((needed + 1) * size);
            match accept(&[&kept[..from], &kept[to..]].concat())? {
                Some(rest) if rest.len() < kept.len() => kept = rest,
                Some(_) | None if needed == limit => return Ok(None),
                Some(_) | None => needed += 1,
            }
        }
        if size == 1 && kept.len() == before {
            return Ok(Some(kept));
        }
        size = size.div_ceil(2);
    }
}
