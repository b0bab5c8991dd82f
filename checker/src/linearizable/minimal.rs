//! Reduces a non-linearizable partition to a minimal counterexample. There are three ways, and the
//! first that gives a few operations wins.
//!
//! 1. A [`BadRead`] names two or three operations that contradict each other by real time alone.
//! 2. A model with a class has rules by which operations can be dropped. This module applies them,
//!    to the algorithm's [`Witness`] if there is one.
//! 3. [`labrys_search::counterexample`] works for any model.
//!
//! # The rules
//!
//! Everything after the shortest non-linearizable prefix is dropped, because linearizability is
//! prefix-closed. Further operations are dropped as long as [`Removal`] allows it and the rest is
//! still non-linearizable, in the manner of delta debugging (Zeller and Hildebrandt, "Simplifying
//! and isolating failure-inducing input", IEEE Trans. Softw. Eng. 28(2), 2002). The first guess
//! keeps the last operations to complete and their dependencies. Then chunks of halving size are
//! removed, down to single operations.
//!
//! Each candidate subset is checked by a polynomial algorithm or by a short general search. If the
//! check is inconclusive, the candidate is rejected. No counterexample is reported if the prefix
//! exceeds [`OPERATIONS_LIMIT`], or if more than `MINIMAL_LIMIT` operations remain in the end.

use labrys_history::Value;
use labrys_search::budget::{Account, Exhausted, Meter};
use labrys_search::counterexample::{self, Violation};
use rustc_hash::FxHashSet;

use super::bad_read::{BadRead, Origin};
use super::erased::{Call, Erased, State};
use super::explain::Ending;
use super::impasse::Witness;
use super::is_non_linearizable;
use super::polynomial::{self, Answer};
use super::removal::Removal;
use crate::support::sort::sort_by_numbers;
use crate::types::access::Effect;
use crate::types::class::{Class, ClassCall};
use crate::types::interval::Interval;
use crate::types::model::Model;

/// [`with_fewer_pure`] leaves prefixes with fewer operations unchanged.
const MIN_OPERATIONS_TO_DROP_PURE: usize = 1_000;
const OPERATIONS_LIMIT: usize = 300_000;
/// A longer counterexample is not reported.
const MINIMAL_LIMIT: usize = 200;
/// Number of operations in the first guess.
const GUESS: usize = 8;
/// Factor by which each further guess grows.
const GROWTH: usize = 4;
/// The pair (a, b) limits the work: the weights of all checked candidates may add up to a + b × the
/// weight of the prefix.
const DECIDED_OPERATIONS: (usize, usize) = (100_000, 50);
/// An operation's weight estimates the cost of checking it. It is 1, plus 1 for every this many
/// bytes or elements that it read.
const OBSERVED_PER_OPERATION: usize = 8;
const STEPS: u64 = 50_000;
/// A counterexample with at most this many operations can be read at a glance.
const SMALL: usize = 12;
/// Maximum number of writes that are tried as the one that an operation missed.
const OVERWRITERS_TRIED: usize = 10_000;

/// A counterexample.
pub(super) struct Minimal {
    /// The state to start from, unless that is the initial state.
    pub start: Option<State>,
    /// The positions of the operations, including the blocked one.
    pub positions: Vec<u32>,
    /// Whether the removal of every operation was tried.
    pub is_minimal: bool,
}

/// A prefix that is not linearizable.
#[derive(Clone, Copy)]
pub(super) struct Prefix<'p> {
    pub model: Erased<'p>,
    pub intervals: &'p [Interval<Call>],
    pub ending: Ending,
    /// A legal order of all operations that complete before the blocked one, if one is known.
    pub order: Option<&'p [u32]>,
    /// The operations that prove the violation, if the algorithm knows them.
    pub witness: Option<&'p Witness>,
    pub meter: &'p Meter<'p>,
}

impl<'p> Prefix<'p> {
    /// Returns the prefix that ends with the completion of `blocked`, without an order or a
    /// witness.
    pub fn of(
        model: Erased<'p>,
        intervals: &'p [Interval<Call>],
        blocked: u32,
        meter: &'p Meter<'p>,
    ) -> Self {
        let ending = Ending::of(intervals, blocked);
        Prefix { model, intervals, ending, order: None, witness: None, meter }
    }

    pub fn call(&self, position: u32) -> &Call {
        &self.intervals[position as usize].call
    }

    /// Returns a counterexample, or the reason why there is none.
    pub fn minimal(&self) -> Result<Minimal, String> {
        // A model without a class has a witness only from a few values, and that is reduced.
        if let (Some(witness), None) = (self.witness, self.model.class()) {
            let positions = witness.positions.clone();
            return Ok(Minimal { start: None, positions, is_minimal: false });
        }
        // The removal of an element that was never inserted is a violation by itself, but that does
        // not show what the container held.
        let is_container = matches!(
            self.model.class(),
            Some(Class::Queue | Class::Stack | Class::Bag | Class::PriorityQueue)
        );
        let fewest = if is_container { 2 } else { 1 };
        let reduced = match self.model.class().map(|_| by_rules(self)) {
            Some(Ok(minimal)) if (fewest..=SMALL).contains(&minimal.positions.len()) => {
                return Ok(minimal);
            }
            reduced => reduced,
        };
        let Prefix { model, intervals, ending, order, meter, .. } = *self;
        let find = |order| {
            let violation =
                Violation { machine: &model, intervals, order, blocked: ending.blocked };
            counterexample::find(violation, meter).ok().flatten()
        };
        match order.and_then(find) {
            Some(found) => {
                Ok(Minimal { start: found.start, positions: found.positions, is_minimal: true })
            }
            // Without a class there are no rules, so they keep everything.
            None => reduced.unwrap_or_else(|| {
                by_rules(self).map_err(|why| match meter.check_time() {
                    Ok(()) => "the search for it gave up".to_owned(),
                    Err(_) => why,
                })
            }),
        }
    }

    /// Returns the counterexample that consists of the blocked operation, the write of the value
    /// that it found, and a write that it missed. The position of the latter comes second.
    pub fn of_bad_read(&self, bad_read: &BadRead<'_>) -> (Minimal, Option<u32>) {
        let model = self.model;
        let latest = bad_read.overwriters.first().copied();
        let minimal = |start, others: [Option<u32>; 2]| {
            let positions = others.into_iter().flatten().chain([self.ending.blocked]).collect();
            (Minimal { start, positions, is_minimal: true }, others[1])
        };
        // The latest write is only context for a value that nothing had written.
        let context =
            || latest.filter(|&latest| model.step(&model.init(), self.call(latest)).is_some());
        let source = match bad_read.origin {
            // An earlier delete adds nothing to the story of an object that vanished, nor does an
            // initial value.
            _ if bad_read.is_absence()
                && !matches!(bad_read.seen, Effect::Expected(_))
                && latest.is_some() =>
            {
                None
            }
            Origin::Write(source) => Some(source),
            Origin::Initial => None,
            Origin::Future(later) => return minimal(None, [Some(later), context()]),
            Origin::Nowhere => return minimal(None, [None, context()]),
        };
        // Conditional writes are legal only in some states. Choose one that makes the
        // counterexample legal without the blocked operation.
        let overwriter_from = |start: &State| {
            let state = source
                .map_or(Some(start.clone()), |source| model.step(start, self.call(source)))?;
            let mut tried = bad_read.overwriters.iter().copied().take(OVERWRITERS_TRIED);
            tried.find(|&overwriter| model.step(&state, self.call(overwriter)).is_some())
        };
        if let Some(overwriter) = overwriter_from(&model.init()) {
            return minimal(None, [source, Some(overwriter)]);
        }
        let start = source.or(latest).and_then(|first| self.state_before(first));
        match start.as_ref().and_then(overwriter_from) {
            Some(overwriter) => minimal(start, [source, Some(overwriter)]),
            None => minimal(None, [source, latest]),
        }
    }

    /// Returns the state in which the known order applies the operation at `position`.
    fn state_before(&self, position: u32) -> Option<State> {
        let order = self.order?;
        let before = &order[..order.iter().position(|&other| other == position)?];
        before.iter().try_fold(self.model.init(), |state, &earlier| {
            self.meter.check_time().ok()?;
            self.model.step(&state, self.call(earlier))
        })
    }
}

/// Drops operations by the rules of [`Removal`].
fn by_rules(whole: &Prefix<'_>) -> Result<Minimal, String> {
    let Prefix { model, intervals, ref ending, meter, .. } = *whole;
    meter.check_time().map_err(|why| why.to_string())?;
    let mut account = Account::open(meter);
    let prefix = prefix(whole, &mut account)?;
    let prefix = with_fewer_pure(model, prefix, ending.operation, meter);
    let blocked = prefix.iter().position(|interval| interval.operation == ending.operation);
    let blocked = blocked.expect("the prefix has the operation that ends it");
    let mut removal = Removal::of(&model, &prefix);
    removal.removable[blocked] = false;
    let unremovable = removal.removable.iter().filter(|&&is_removable| !is_removable).count();
    if unremovable > MINIMAL_LIMIT {
        return Err(format!("the search for it gave up with {unremovable} operations left"));
    }
    let weights: Vec<usize> = prefix.iter().map(|interval| weight(model, &interval.call)).collect();
    let (at_least, per_operation) = DECIDED_OPERATIONS;
    let mut reduction = Reduction {
        model,
        meter,
        bonds: Bonds::of(&removal, prefix.len()),
        prefix: &prefix,
        operations_left: at_least + per_operation * weights.iter().sum::<usize>(),
        weights,
        steps_left: STEPS,
        is_exact: true,
        exhausted: None,
    };
    let guess = reduction.guess(blocked as u32);
    let kept = reduction.reduce(guess);
    let is_found = kept.len() < prefix.len() || reduction.is_violation(&kept);
    if !is_found || kept.len() > MINIMAL_LIMIT {
        let why = reduction.exhausted.map(|exhausted| format!(": {exhausted}")).unwrap_or_default();
        return Err(format!("{} of {} operations are left{why}", kept.len(), prefix.len()));
    }
    let kept = reduction.without_irrelevant(&kept).unwrap_or(kept);
    let kept: FxHashSet<u64> =
        kept.iter().map(|&position| prefix[position as usize].operation).collect();
    let positions = (0..).zip(intervals).filter(|(_, interval)| kept.contains(&interval.operation));
    Ok(Minimal {
        start: None,
        positions: positions.map(|(position, _)| position).collect(),
        is_minimal: reduction.is_exact,
    })
}

/// Returns the operations of the prefix, or of its witness, sorted by invocation. Those in flight
/// at its end become incomplete, or are dropped if they are pure.
fn prefix(whole: &Prefix<'_>, account: &mut Account<'_>) -> Result<Vec<Interval<Call>>, String> {
    let Prefix { model, intervals, ending, witness, .. } = *whole;
    let of_witness: Option<Vec<Interval<Call>>> = witness.map(|witness| {
        witness.positions.iter().map(|&position| intervals[position as usize].clone()).collect()
    });
    let intervals = of_witness.as_deref().unwrap_or(intervals);
    let is_required = |interval: &Interval<Call>| {
        interval.operation == ending.operation || ending.completes_within(interval)
    };
    let is_inside = |interval: &&Interval<Call>| {
        ending.has(interval) && (is_required(interval) || !model.is_pure(&interval.call))
    };
    let operations = intervals.iter().filter(is_inside).count();
    if operations > OPERATIONS_LIMIT {
        return Err(format!(
            "the prefix has {operations} operations, but the limit is {OPERATIONS_LIMIT}"
        ));
    }
    // Account for two copies: the prefix and one candidate.
    account.set(2 * operations * size_of::<Interval<Call>>()).map_err(|why| why.to_string())?;
    let mut prefix: Vec<Interval<Call>> = intervals.iter().filter(is_inside).cloned().collect();
    for interval in &mut prefix {
        if !is_required(interval) {
            interval.completed = None;
        }
    }
    sort_by_numbers(&mut prefix, |interval| (interval.invoked_at, interval.operation));
    Ok(prefix)
}

/// Drops all pure calls except `blocked`, if the rest is still a violation. Otherwise tries the
/// same with only the failed comparisons. This reduces the number of bonds (dependencies between
/// operations). Dropping pure calls is sound for every model.
fn with_fewer_pure(
    model: Erased<'_>,
    prefix: Vec<Interval<Call>>,
    blocked: u64,
    meter: &Meter<'_>,
) -> Vec<Interval<Call>> {
    if prefix.len() < MIN_OPERATIONS_TO_DROP_PURE {
        return prefix;
    }
    for only_unequal in [false, true] {
        let is_kept = |interval: &&Interval<Call>| {
            if interval.operation == blocked || !model.is_pure(&interval.call) {
                return true;
            }
            only_unequal
                && !matches!(model.role(&interval.call), Some(ClassCall::CompareUnequal(_)))
        };
        let rest: Vec<Interval<Call>> = prefix.iter().filter(is_kept).cloned().collect();
        if let Ok(Some(Answer::NonLinearizable(_))) = polynomial::decide(&model, &rest, meter) {
            return rest;
        }
    }
    prefix
}

fn weight(model: Erased<'_>, call: &Call) -> usize {
    let observed = match model.role(call) {
        Some(ClassCall::Read(Value::String(text))) => text.len(),
        Some(ClassCall::Read(Value::Vector(elements) | Value::List(elements))) => elements.len(),
        Some(ClassCall::Members(members)) => members.len(),
        Some(ClassCall::Poll(_, records, _)) => records.len(),
        _ => 0,
    };
    1 + observed / OBSERVED_PER_OPERATION
}

/// The bonds of a [`Removal`] as a graph, in both directions.
pub(crate) struct Bonds {
    removable: Vec<bool>,
    /// The operations that must be dropped with each one.
    dependents: Vec<Vec<u32>>,
    /// The operations that must be kept with each one.
    needs: Vec<Vec<u32>>,
}

impl Bonds {
    pub(crate) fn of(removal: &Removal, operations: usize) -> Bonds {
        assert_eq!(removal.removable.len(), operations, "the rules cover every operation");
        let mut dependents = vec![Vec::new(); operations];
        let mut needs = vec![Vec::new(); operations];
        for &(source, dependent) in &removal.bonds {
            dependents[source as usize].push(dependent);
            needs[dependent as usize].push(source);
        }
        Bonds { removable: removal.removable.clone(), dependents, needs }
    }

    /// Marks the operations that must be dropped with `positions`. Returns `None` if one of them is
    /// not removable.
    pub(crate) fn removed_with(&self, positions: Vec<u32>) -> Option<Vec<bool>> {
        let removed = reachable(&self.dependents, positions);
        let are_removable =
            removed.iter().zip(&self.removable).all(|(removed, removable)| !removed || *removable);
        are_removable.then_some(removed)
    }

    /// Returns `positions`, the operations that are not removable, and all that must be kept with
    /// them, in ascending order.
    fn kept_with(&self, positions: impl Iterator<Item = u32>) -> Vec<u32> {
        let all = 0..self.removable.len() as u32;
        let fixed = all.clone().filter(|&position| !self.removable[position as usize]);
        let is_kept = reachable(&self.needs, fixed.chain(positions).collect());
        all.filter(|&position| is_kept[position as usize]).collect()
    }
}

/// Marks the vertices on `stack`, and everything reachable from them.
fn reachable(successors: &[Vec<u32>], mut stack: Vec<u32>) -> Vec<bool> {
    let mut marked = vec![false; successors.len()];
    while let Some(vertex) = stack.pop() {
        if !std::mem::replace(&mut marked[vertex as usize], true) {
            stack
                .extend(successors[vertex as usize].iter().filter(|&&next| !marked[next as usize]));
        }
    }
    marked
}

struct Reduction<'r> {
    model: Erased<'r>,
    meter: &'r Meter<'r>,
    prefix: &'r [Interval<Call>],
    bonds: Bonds,
    operations_left: usize,
    /// The cost of checking each operation.
    weights: Vec<usize>,
    steps_left: u64,
    /// Whether every candidate was decided.
    is_exact: bool,
    /// The first limit that was reached.
    exhausted: Option<Exhausted>,
}

impl Reduction<'_> {
    /// Returns the sorted positions of a non-linearizable subset: `blocked`, the last operations to
    /// complete before it, and their dependencies. Tries growing numbers of operations, and falls
    /// back to the whole prefix.
    fn guess(&mut self, blocked: u32) -> Vec<u32> {
        let mut by_completion: Vec<u32> = (0..self.prefix.len() as u32).collect();
        by_completion.retain(|&position| self.prefix[position as usize].completed.is_some());
        sort_by_numbers(&mut by_completion, |&position| {
            let completed = self.prefix[position as usize].completed;
            completed.map_or((0, 0), |completed| (completed.at, completed.index))
        });
        let mut size = GUESS;
        while size < by_completion.len() {
            let last = by_completion.iter().copied().rev().take(size);
            let kept = self.bonds.kept_with(last.chain([blocked]));
            if kept.len() == self.prefix.len() {
                break;
            }
            if self.is_violation(&kept) {
                return kept;
            }
            size *= GROWTH;
        }
        (0..self.prefix.len() as u32).collect()
    }

    /// Drops the crashed operations that can never take effect, which the rules keep for the reads
    /// of their values. Returns `None` if other operations were kept in order to rule them out,
    /// because then they are part of the explanation.
    fn without_irrelevant(&mut self, kept: &[u32]) -> Option<Vec<u32>> {
        let part: Vec<Interval<Call>> =
            kept.iter().map(|&position| self.prefix[position as usize].clone()).collect();
        if part.len() > SMALL || part.iter().all(|interval| interval.completed.is_some()) {
            return None;
        }
        let were_legal = counterexample::refute(&self.model, &part, self.meter).ok()??;
        let relevant = (0..kept.len()).filter(|&at| were_legal[at] || part[at].completed.is_some());
        let rest: Vec<u32> = relevant.map(|at| kept[at]).collect();
        (rest.len() < kept.len() && self.reduce(rest.clone()) == rest).then_some(rest)
    }

    /// Drops operations from `kept` until no more can be dropped.
    fn reduce(&mut self, mut kept: Vec<u32>) -> Vec<u32> {
        let mut size = kept.len().div_ceil(2);
        loop {
            let before = kept.len();
            // Drop early operations first, so that those near the violation remain.
            let mut start = 0;
            while start < kept.len() {
                let end = kept.len().min(start + size);
                if let Some(rest) = self.without(&kept, start..end) {
                    let first = kept[start];
                    start = rest.partition_point(|&position| position < first);
                    kept = rest;
                } else {
                    start = end;
                }
            }
            if size > 1 {
                size = size.div_ceil(2);
            } else if kept.len() == before {
                return kept;
            }
        }
    }

    /// Returns `kept` without the operations at `range` and their dependents, if that is still
    /// non-linearizable.
    fn without(&mut self, kept: &[u32], range: std::ops::Range<usize>) -> Option<Vec<u32>> {
        let is_removable = |position: &u32| self.bonds.removable[*position as usize];
        let removable: Vec<u32> = kept[range].iter().copied().filter(is_removable).collect();
        if removable.is_empty() {
            return None;
        }
        let removed = self.bonds.removed_with(removable)?;
        let rest: Vec<u32> =
            kept.iter().copied().filter(|&position| !removed[position as usize]).collect();
        self.is_violation(&rest).then_some(rest)
    }

    /// Returns whether the operations at `positions` are certainly non-linearizable.
    fn is_violation(&mut self, positions: &[u32]) -> bool {
        if positions.is_empty() {
            return false;
        }
        let cost = positions.iter().map(|&position| self.weights[position as usize]).sum();
        let Some(left) = self.operations_left.checked_sub(cost) else {
            return self.reject_undecided(None);
        };
        self.operations_left = left;
        if let Err(exhausted) = self.meter.check_time() {
            // Stop trying further candidates.
            self.operations_left = 0;
            return self.reject_undecided(Some(exhausted));
        }
        let part: Vec<Interval<Call>> =
            positions.iter().map(|&position| self.prefix[position as usize].clone()).collect();
        match polynomial::decide(&self.model, &part, self.meter) {
            Ok(Some(answer)) => matches!(answer, Answer::NonLinearizable(_)),
            Ok(None) => self.is_violation_by_search(&part),
            Err(exhausted) => self.reject_undecided(Some(exhausted)),
        }
    }

    /// Records an undecided candidate, and returns `false` to reject it.
    fn reject_undecided(&mut self, exhausted: Option<Exhausted>) -> bool {
        self.is_exact = false;
        self.exhausted = self.exhausted.or(exhausted);
        false
    }

    fn is_violation_by_search(&mut self, part: &[Interval<Call>]) -> bool {
        // Preprocessing costs one step for each operation.
        self.steps_left = self.steps_left.saturating_sub(part.len() as u64);
        let answer = match self.steps_left {
            0 => None,
            _ => is_non_linearizable(self.model, part, self.meter, &mut self.steps_left),
        };
        if answer.is_none() {
            self.is_exact = false;
        }
        answer == Some(true)
    }
}
