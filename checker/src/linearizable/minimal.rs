//! Reduces a non-linearizable partition to a minimal counterexample.
//!
//! Everything after the shortest non-linearizable prefix is dropped, because linearizability is prefix-closed. Further
//! operations are dropped as long as [`Removal`] allows it and the rest is still non-linearizable, in the manner of
//! delta debugging (Zeller and Hildebrandt, "Simplifying and isolating failure-inducing input", IEEE Trans. Softw. Eng.
//! 28(2), 2002). The first guess keeps the last operations to complete and their dependencies. Then chunks of halving
//! size are removed, down to single operations.
//!
//! Each candidate subset is checked by a polynomial algorithm or by a short general search. If the check is inconclusive, the candidate
//! is rejected. No counterexample is reported if the prefix exceeds [`OPERATIONS_LIMIT`], or if more than `MINIMAL_LIMIT` operations
//! remain in the end.

use std::cell::Cell;

use labrys_history::Value;
use rustc_hash::FxHashMap;

use super::erased::{Call, Erased};
use super::explain::Ending;
use super::is_non_linearizable;
use crate::budget::{Account, Exhausted, Meter};
use crate::class::Role;
use crate::failure::Order;
use crate::interval::Interval;
use crate::model::Model;
use crate::polynomial::{self, Answer};
use crate::removal::Removal;
use crate::sort::sort_by_numbers;
use crate::verdict::{MinimalHistory, MinimalOperation};

/// [`with_fewer_pure`] leaves prefixes with fewer operations unchanged.
const MIN_OPERATIONS_TO_DROP_PURE: usize = 1_000;
const OPERATIONS_LIMIT: usize = 300_000;
/// A longer counterexample is not reported.
const MINIMAL_LIMIT: usize = 200;
/// Number of operations in the first guess.
const GUESS: usize = 8;
/// Factor by which each further guess grows.
const GROWTH: usize = 4;
/// The pair (a, b) limits the work: the weights of all checked candidates may add up to a + b × the weight of the prefix.
const DECIDED_OPERATIONS: (usize, usize) = (100_000, 50);
/// An operation's weight estimates the cost of checking it. It is 1, plus 1 for every this many bytes or elements that it read.
const OBSERVED_PER_OPERATION: usize = 8;
const STEPS: u64 = 50_000;
/// Number of states in which [`apparently_pure`] tries each call.
const SAMPLED_STATES: usize = 16;

/// Returns a minimal counterexample within the prefix that ends at `ending`, or the reason why there is none.
pub(crate) fn minimal(
    model: Erased<'_>,
    intervals: &[Interval<Call>],
    meter: &Meter<'_>,
    ending: &Ending,
    order: Option<&Order>,
) -> Result<MinimalHistory, String> {
    meter.check_time().map_err(|why| why.to_string())?;
    let mut account = Account::open(meter);
    let prefix = prefix(model, intervals, ending, &mut account)?;
    let prefix = with_fewer_pure(model, prefix, ending.operation, meter);
    let blocked = prefix.iter().position(|interval| interval.operation == ending.operation);
    let blocked = blocked.expect("the prefix has the operation that ends it");
    let mut removal = Removal::of(&model, &prefix);
    if let Some(order) = order.filter(|_| model.class().is_none() && !removal.removable.contains(&true)) {
        removal.removable = apparently_pure(model, intervals, order, &prefix, meter)?;
    }
    let unremovable = removal.removable.iter().filter(|&&is_removable| !is_removable).count();
    if unremovable > MINIMAL_LIMIT {
        return Err(format!("{unremovable} of {} operations cannot be removed", prefix.len()));
    }
    let weights: Vec<usize> = prefix.iter().map(|interval| weight(model, &interval.call)).collect();
    let (at_least, per_operation) = DECIDED_OPERATIONS;
    let reduction = Reduction {
        model,
        meter,
        bonds: Bonds::of(&removal, prefix.len()),
        prefix: &prefix,
        operations_left: Cell::new(at_least + per_operation * weights.iter().sum::<usize>()),
        weights,
        steps_left: Cell::new(STEPS),
        is_exact: Cell::new(true),
        exhausted: Cell::new(None),
    };
    let kept = reduction.reduce(reduction.guess(blocked as u32));
    let is_found = kept.len() < prefix.len() || reduction.is_violation(&kept);
    if !is_found || kept.len() > MINIMAL_LIMIT {
        let why = reduction.exhausted.get().map(|exhausted| format!(": {exhausted}")).unwrap_or_default();
        return Err(format!("{} of {} operations are left{why}", kept.len(), prefix.len()));
    }
    let operations = kept.iter().map(|&position| operation(model, &prefix[position as usize]));
    Ok(MinimalHistory { operations: operations.collect(), is_minimal: reduction.is_exact.get() })
}

/// Returns for each operation of `prefix` whether it seems never to change the state, for a model that does not declare its pure calls.
///
/// An operation qualifies if it changes neither the state in which `order` applies it, nor any of the last few states of `order`. The
/// second test excludes a write of the value that is already there. A wrong guess cannot affect the verdict, and the counterexample
/// is still checked with the real model; but it might then show a different violation than the whole history does.
fn apparently_pure(
    model: Erased<'_>,
    intervals: &[Interval<Call>],
    order: &Order,
    prefix: &[Interval<Call>],
    meter: &Meter<'_>,
) -> Result<Vec<bool>, String> {
    let mut is_pure: FxHashMap<Call, bool> = FxHashMap::default();
    let mut states = vec![model.init()];
    for &position in &order.positions {
        meter.check_time().map_err(|why| why.to_string())?;
        let (call, state) = (intervals[position as usize].call, &states[states.len() - 1]);
        if let Some(next) = model.step(state, &call).filter(|next| next != state) {
            is_pure.insert(call, false);
            states.push(next);
        }
        if states.len() > MINIMAL_LIMIT {
            return Err(format!(
                "more than {MINIMAL_LIMIT} of {} operations cannot be left out",
                prefix.len()
            ));
        }
    }
    let samples = &states[states.len().saturating_sub(SAMPLED_STATES)..];
    let keeps_samples = |call: &Call| {
        let keeps = |state| model.step(state, call).is_none_or(|next| next == *state);
        samples.iter().chain(&states[..1]).all(keeps)
    };
    let test = |interval: &Interval<Call>| {
        meter.check_time().map_err(|why| why.to_string())?;
        Ok(*is_pure.entry(interval.call).or_insert_with_key(keeps_samples))
    };
    prefix.iter().map(test).collect()
}

fn operation(model: Erased<'_>, interval: &Interval<Call>) -> MinimalOperation {
    MinimalOperation {
        operation: interval.operation,
        description: model.describe_call(&interval.call),
        invoked_at: interval.invoked_at,
        completion: interval.completed.map(|completed| completed.index),
        completed_at: interval.completed.map(|completed| completed.at),
    }
}

/// Returns the operations of the prefix, sorted by invocation. Those in flight at its end become incomplete, or are
/// dropped if they are pure.
fn prefix(
    model: Erased<'_>,
    intervals: &[Interval<Call>],
    ending: &Ending,
    account: &mut Account<'_>,
) -> Result<Vec<Interval<Call>>, String> {
    let is_required = |interval: &Interval<Call>| {
        interval.operation == ending.operation || ending.completes_within(interval)
    };
    let is_inside = |interval: &&Interval<Call>| {
        ending.has(interval) && (is_required(interval) || !model.is_pure(&interval.call))
    };
    let operations = intervals.iter().filter(is_inside).count();
    if operations > OPERATIONS_LIMIT {
        return Err(format!("the prefix has {operations} operations, but the limit is {OPERATIONS_LIMIT}"));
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

/// Drops all pure calls except `blocked`, if the rest is still a violation. Otherwise tries the same with only the failed comparisons.
/// This reduces the number of bonds (dependencies between operations). Dropping pure calls is sound for every model.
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
            let is_unequal = matches!(model.role(&interval.call), Some(Role::CompareUnequal(_)));
            interval.operation == blocked || !model.is_pure(&interval.call) || (only_unequal && !is_unequal)
        };
        let rest: Vec<Interval<Call>> = prefix.iter().filter(is_kept).cloned().collect();
        if let Ok(Some(Answer::NonLinearizable)) = polynomial::decide(&model, &rest, meter) {
            return rest;
        }
    }
    prefix
}

fn weight(model: Erased<'_>, call: &Call) -> usize {
    let observed = match model.role(call) {
        Some(Role::Read(Value::String(text))) => text.len(),
        Some(Role::Read(Value::Vector(elements) | Value::List(elements))) => elements.len(),
        Some(Role::Members(members)) => members.len(),
        Some(Role::Poll(_, records, _)) => records.len(),
        _ => 0,
    };
    1 + observed / OBSERVED_PER_OPERATION
}

/// The bonds of a [`Removal`] as a graph, in both directions.
pub(crate) struct Bonds {
    removable: Vec<bool>,
    /// The operations that must be dropped with each one.
    dependents: Adjacency,
    /// The operations that must be kept with each one.
    needs: Adjacency,
}

impl Bonds {
    pub(crate) fn of(removal: &Removal, operations: usize) -> Bonds {
        assert_eq!(removal.removable.len(), operations, "the rules cover every operation");
        Bonds {
            removable: removal.removable.clone(),
            dependents: Adjacency::of(operations, removal.bonds.iter().copied()),
            needs: Adjacency::of(operations, removal.bonds.iter().map(|&(a, b)| (b, a))),
        }
    }

    /// Marks the operations that must be dropped with `positions`. Returns `None` if one of them is not removable.
    pub(crate) fn removed_with(&self, positions: Vec<u32>) -> Option<Vec<bool>> {
        let mut removed = vec![false; self.removable.len()];
        for &position in &positions {
            removed[position as usize] = true;
        }
        self.dependents.close(&mut removed, positions);
        let are_removable =
            removed.iter().zip(&self.removable).all(|(removed, removable)| !removed || *removable);
        are_removable.then_some(removed)
    }
}

/// A graph in compressed sparse row form.
struct Adjacency {
    starts: Vec<u32>,
    targets: Vec<u32>,
}

impl Adjacency {
    fn of(vertices: usize, edges: impl Iterator<Item = (u32, u32)> + Clone) -> Adjacency {
        let mut starts = vec![0_u32; vertices + 1];
        for (from, _) in edges.clone() {
            starts[from as usize + 1] += 1;
        }
        for vertex in 0..vertices {
            starts[vertex + 1] += starts[vertex];
        }
        let mut next = starts.clone();
        let mut targets = vec![0; starts[vertices] as usize];
        for (from, to) in edges {
            targets[next[from as usize] as usize] = to;
            next[from as usize] += 1;
        }
        Adjacency { starts, targets }
    }

    fn of_vertex(&self, vertex: u32) -> &[u32] {
        &self.targets[self.starts[vertex as usize] as usize..self.starts[vertex as usize + 1] as usize]
    }

    /// Marks everything reachable from `stack`.
    fn close(&self, marked: &mut [bool], mut stack: Vec<u32>) {
        while let Some(vertex) = stack.pop() {
            for &target in self.of_vertex(vertex) {
                if !std::mem::replace(&mut marked[target as usize], true) {
                    stack.push(target);
                }
            }
        }
    }
}

struct Reduction<'r> {
    model: Erased<'r>,
    meter: &'r Meter<'r>,
    prefix: &'r [Interval<Call>],
    bonds: Bonds,
    operations_left: Cell<usize>,
    /// The cost of checking each operation.
    weights: Vec<usize>,
    steps_left: Cell<u64>,
    /// Whether every candidate was decided.
    is_exact: Cell<bool>,
    /// The first limit that was reached.
    exhausted: Cell<Option<Exhausted>>,
}

impl Reduction<'_> {
    /// Returns the sorted positions of a non-linearizable subset: `blocked`, the last operations to complete before it, and their
    /// dependencies. Tries growing numbers of operations, and falls back to the whole prefix.
    fn guess(&self, blocked: u32) -> Vec<u32> {
        let mut by_completion: Vec<u32> = (0..self.prefix.len() as u32).collect();
        by_completion.retain(|&position| self.prefix[position as usize].completed.is_some());
        sort_by_numbers(&mut by_completion, |&position| {
            let completed = self.prefix[position as usize].completed;
            completed.map_or((0, 0), |completed| (completed.at, completed.index))
        });
        let mut size = GUESS;
        while size < by_completion.len() {
            let mut kept: Vec<bool> = self.bonds.removable.iter().map(|removable| !removable).collect();
            for &position in by_completion.iter().rev().take(size).chain([&blocked]) {
                kept[position as usize] = true;
            }
            let kept = self.closed(kept, &self.bonds.needs);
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

    /// Returns the marked positions and everything reachable from them.
    fn closed(&self, mut marked: Vec<bool>, along: &Adjacency) -> Vec<u32> {
        let stack = (0..).zip(&marked).filter(|&(_, &is_marked)| is_marked).map(|(position, _)| position);
        let stack: Vec<u32> = stack.collect();
        along.close(&mut marked, stack);
        (0..).zip(marked).filter(|&(_, is_marked)| is_marked).map(|(position, _)| position).collect()
    }

    /// Drops operations from `kept` until no more can be dropped.
    fn reduce(&self, mut kept: Vec<u32>) -> Vec<u32> {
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

    /// Returns `kept` without the operations at `range` and their dependents, if that is still non-linearizable.
    fn without(&self, kept: &[u32], range: std::ops::Range<usize>) -> Option<Vec<u32>> {
        let is_removable = |position: &u32| self.bonds.removable[*position as usize];
        let removable: Vec<u32> = kept[range].iter().copied().filter(is_removable).collect();
        if removable.is_empty() {
            return None;
        }
        let removed = self.bonds.removed_with(removable)?;
        let rest: Vec<u32> = kept.iter().copied().filter(|&position| !removed[position as usize]).collect();
        self.is_violation(&rest).then_some(rest)
    }

    /// Returns whether the operations at `positions` are certainly non-linearizable.
    fn is_violation(&self, positions: &[u32]) -> bool {
        if positions.is_empty() {
            return false;
        }
        let cost = positions.iter().map(|&position| self.weights[position as usize]).sum();
        let Some(left) = self.operations_left.get().checked_sub(cost) else {
            return self.reject_undecided(None);
        };
        self.operations_left.set(left);
        if let Err(exhausted) = self.meter.check_time() {
            // Stop trying further candidates.
            self.operations_left.set(0);
            return self.reject_undecided(Some(exhausted));
        }
        let part: Vec<Interval<Call>> =
            positions.iter().map(|&position| self.prefix[position as usize].clone()).collect();
        match polynomial::decide(&self.model, &part, self.meter) {
            Ok(Some(answer)) => answer == Answer::NonLinearizable,
            Ok(None) => self.is_violation_by_search(&part),
            Err(exhausted) => self.reject_undecided(Some(exhausted)),
        }
    }

    /// Records an undecided candidate, and returns `false` to reject it.
    fn reject_undecided(&self, exhausted: Option<Exhausted>) -> bool {
        self.is_exact.set(false);
        self.exhausted.set(self.exhausted.get().or(exhausted));
        false
    }

    fn is_violation_by_search(&self, part: &[Interval<Call>]) -> bool {
        // Preprocessing costs one step for each operation.
        let mut steps = self.steps_left.get().saturating_sub(part.len() as u64);
        let answer = match steps {
            0 => None,
            _ => is_non_linearizable(self.model, part, self.meter, &mut steps),
        };
        self.steps_left.set(steps);
        if answer.is_none() {
            self.is_exact.set(false);
        }
        answer == Some(true)
    }
}
