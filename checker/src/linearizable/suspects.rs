//! Finds the operations whose result may be the wrong one.
//!
//! A search notices a wrong result only when some completion contradicts it, and that one may be
//! right. [`possible`] lists the operations that take part in the contradiction and have a result.
//! [`narrow`] checks the partition again for each, with its outcome unknown. If one result is
//! wrong, that mends the history; if several are, it moves the first violation furthest. An
//! operation stays a suspect if it does best, or if its check says nothing.

use std::panic::{AssertUnwindSafe, catch_unwind};

use labrys_history::{Operation, Value};
use labrys_search::budget::{Budget, Meter};
use labrys_search::{Machine, Mention};
use rustc_hash::{FxHashMap, FxHashSet};

use super::erased::AnyModel;
use super::impasse::with_allowance;
use super::minimal::Prefix;
use super::{parts, reason};
use crate::types::checker::Context;
use crate::types::verdict::{CheckVerdict, Evidence, MinimalOperation, NonLinearizable, Validity};

/// The number of operations at the end of an order that are looked at.
const RECENT: usize = 64;
/// Maximum number of suspects of a violation. Each takes a check of its partition.
const SUSPECTS_LIMIT: usize = 24;

/// Checks the operations of one partition, among which the one with this index has been given an
/// unknown outcome. Returns `None` if the model cannot say what that operation might have done.
pub type Recheck<'r> = &'r dyn Fn(&[Operation], u64, &Context<'_>) -> Option<CheckVerdict>;

/// Returns the operations that might be to blame for `evidence`, the likeliest first, or `None` if
/// only one might or the model fails.
pub(super) fn possible(
    prefix: &Prefix<'_>,
    evidence: &NonLinearizable,
) -> Option<Vec<MinimalOperation>> {
    let Prefix { model, intervals, ending, order, .. } = *prefix;
    let at = |position: u32| &intervals[position as usize];
    let order = order.unwrap_or_default();
    let recent = &order[order.len().saturating_sub(RECENT)..];
    let behaviour = Behaviour::of(prefix, order)?;

    let minimal = evidence.minimal.as_ref();
    let shown = minimal.iter().flat_map(|minimal| &minimal.operations).map(|one| one.operation);
    let shown: FxHashSet<u64> = shown.chain(evidence.named.iter().copied()).collect();
    let all = 0..intervals.len() as u32;
    let mut found = vec![ending.blocked];
    found.extend(all.rev().filter(|&position| shown.contains(&at(position).operation)));
    // The wrong result of an update in flight keeps the update from its place.
    let pending = ending.pending(model, intervals, order.iter().copied());
    found.extend(pending.into_iter().filter(|&position| behaviour.may_change(position)));
    // A counterexample that begins in the middle takes the order before it for granted.
    if minimal.is_none_or(|minimal| minimal.start.is_some() && !minimal.holds_from_any_start) {
        let open = found.iter().filter(|&&position| at(position).completed.is_some());
        let began_at = open.map(|&position| at(position).invoked_at).min();
        found.extend(recent.iter().rev().filter(|&&other| at(other).completed_at() >= began_at));
    }

    let mut seen = FxHashSet::default();
    found.retain(|&position| {
        let is_blamed = position == ending.blocked || at(position).operation == evidence.operation;
        seen.insert(position)
            && (is_blamed || at(position).completed.is_some() && behaviour.has_result(position))
    });
    found.truncate(SUSPECTS_LIMIT);
    let describe = |&position: &u32| {
        let description = crate::Model::describe_call(&model, prefix.call(position));
        reason::operation(at(position), description)
    };
    (found.len() > 1).then(|| found.iter().map(describe).collect())
}

/// What an order shows about the calls of a model.
struct Behaviour<'b> {
    prefix: &'b Prefix<'b>,
    /// The initial state, and the last ones of the order.
    states: Vec<labrys_search::State>,
    /// The functions that have changed the state, and those that have been used.
    changing: FxHashSet<Option<Mention>>,
    used: FxHashSet<Option<Mention>>,
}

impl<'b> Behaviour<'b> {
    fn of(prefix: &'b Prefix<'b>, order: &[u32]) -> Option<Self> {
        let mut state = Machine::init(&prefix.model);
        let mut behaviour = Behaviour {
            prefix,
            states: vec![state.clone()],
            changing: FxHashSet::default(),
            used: FxHashSet::default(),
        };
        // Built-in models say all this themselves, and their histories are the longest.
        if prefix.model.is_well_known() {
            return Some(behaviour);
        }
        for (rank, &position) in order.iter().enumerate() {
            prefix.meter.check_time().ok()?;
            let next = crate::Model::step(&prefix.model, &state, prefix.call(position))?;
            if rank + RECENT >= order.len() {
                let function = behaviour.function(position);
                if next != state {
                    behaviour.changing.insert(function.clone());
                    behaviour.states.push(next.clone());
                }
                behaviour.used.insert(function);
            }
            state = next;
        }
        Some(behaviour)
    }

    fn function(&self, position: u32) -> Option<Mention> {
        self.prefix.model.mentions(self.prefix.call(position)).into_iter().next()
    }

    fn may_change(&self, position: u32) -> bool {
        let function = self.function(position);
        !self.prefix.model.is_pure(self.prefix.call(position))
            && (self.changing.contains(&function) || !self.used.contains(&function))
    }

    /// A call that every state accepts, such as a write, says nothing that could be wrong.
    fn has_result(&self, position: u32) -> bool {
        let (model, call) = (self.prefix.model, self.prefix.call(position));
        let step = |state: &labrys_search::State| {
            model.speculate(&mut std::iter::once((state, *call)))?.pop()
        };
        let is_refused = |state| match step(state) {
            Some(Some(next)) => matches!(step(&next), Some(None)),
            answer => answer.is_some(),
        };
        // A read that finds nothing may be legal everywhere, if data can expire.
        let is_idle = || step(&self.states[0]).flatten().as_ref() == Some(&self.states[0]);
        model.is_pure(call)
            || self.states.iter().any(is_refused)
            || !model.is_well_known() && is_idle()
    }
}

/// Clears the suspects of `verdict` that other results vindicate.
pub(super) fn narrow<'h>(
    model: &dyn AnyModel,
    operations: impl FnOnce() -> Vec<Operation<'h>>,
    verdict: &mut CheckVerdict,
    context: &Context<'_>,
    recheck: Recheck<'_>,
) {
    let mut open: Vec<&mut NonLinearizable> = (verdict.partitions.iter_mut())
        .flat_map(|partition| &mut partition.evidence)
        .filter_map(|evidence| match evidence {
            Evidence::NonLinearizable(found) if !found.suspects.is_empty() => Some(found),
            _ => None,
        })
        .collect();
    if open.is_empty() {
        return;
    }
    let operations = operations();
    let prepared = model.prepared(&operations);
    let model = prepared.as_deref().unwrap_or(model);
    let blamed: FxHashSet<u64> = open.iter().map(|found| found.operation).collect();
    let key_of: FxHashMap<u64, Option<Value>> = (operations.iter())
        .filter(|operation| blamed.contains(&operation.invoke_index()))
        .map(|operation| (operation.invoke_index(), model.partition(operation)))
        .collect();
    let mut by_key: FxHashMap<Option<Value>, Vec<Operation>> = FxHashMap::default();
    for operation in &operations {
        by_key.entry(model.partition(operation)).or_default().push(*operation);
    }
    with_allowance(&Meter::new(context.budget), operations.len(), |meter| {
        let context = Context {
            budget: meter.budget(),
            algorithm: context.algorithm,
            skips_explanation: true,
            ..Context::default()
        };
        for found in &mut open {
            let part = key_of.get(&found.operation).map_or(&[][..], |key| &by_key[key]);
            narrow_one(found, part, &context, recheck);
        }
    });
    parts::refresh_reasons(verdict);
}

/// What the check of a partition shows once the outcome of a suspect is unknown.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mended {
    /// The model cannot say, or there was no time to ask.
    Untested,
    OutOfTime,
    /// The end of the shortest prefix that is not linearizable.
    Until(u64),
    Wholly,
}

fn mended(suspect: u64, part: &[Operation], context: &Context<'_>, recheck: Recheck<'_>) -> Mended {
    if Meter::new(context.budget).check_time().is_err() {
        return Mended::Untested;
    }
    let mut part = part.to_vec();
    for operation in part.iter_mut().filter(|operation| operation.invoke_index() == suspect) {
        *operation = operation.without_completion();
    }
    // A model may never have seen an operation without a result.
    let verdict = catch_unwind(AssertUnwindSafe(|| recheck(&part, suspect, context)));
    let Ok(Some(verdict)) = verdict else { return Mended::Untested };
    match (verdict.validity, verdict.all_evidence().next()) {
        (Validity::Valid, _) => Mended::Wholly,
        (_, Some(Evidence::NonLinearizable(next))) => Mended::Until(next.prefix_end),
        _ => Mended::OutOfTime,
    }
}

fn narrow_one(
    found: &mut NonLinearizable,
    part: &[Operation],
    context: &Context<'_>,
    recheck: Recheck<'_>,
) {
    let mut results = Vec::new();
    for (number, suspect) in found.suspects.iter().enumerate() {
        // A search that does not end must leave time for the other suspects. The first is the
        // likeliest, and gets a third.
        let shares = if number == 0 { 3 } else { (found.suspects.len() - number) as u32 };
        let time = context.budget.time.map(|(clock, limit)| {
            let now = clock().min(limit);
            (clock, now + (limit - now) / shares)
        });
        let context = Context { budget: Budget { time, ..context.budget }, ..*context };
        results.push(mended(suspect.operation, part, &context, recheck));
    }
    name_mending(found, &results);
    let best = results.iter().copied().max().unwrap_or(Mended::Untested);
    let is_suspect = |result: &Mended| match *result {
        Mended::Untested => true,
        // An order is found far sooner than a refutation.
        Mended::OutOfTime => best != Mended::Wholly,
        result => result == best && best > Mended::Until(found.prefix_end),
    };
    let mut are_suspects = results.iter().map(is_suspect).collect::<Vec<_>>().into_iter();
    // One defect may cause several wrong results. Another operation then mends more than the first
    // of them does, so that one is never cleared.
    let first = found.operation;
    found.suspects.retain(|one| are_suspects.next() == Some(true) || one.operation == first);
    found.suspects.sort_unstable_by_key(|suspect| suspect.operation);
    if found.suspects.len() < 2 {
        found.suspects.clear();
    }
}

/// Names the one suspect that mends the history, unless that is the blocked operation. Of an update
/// that had completed before, it would say nothing new: a lost write mends any history.
fn name_mending(found: &mut NonLinearizable, results: &[Mended]) {
    let blocked = found.suspects.iter().find(|suspect| suspect.operation == found.operation);
    let mut mending = found.suspects.iter().zip(results).filter(|(_, it)| **it == Mended::Wholly);
    if let (Some(blocked), Some((only, _)), None) = (blocked, mending.next(), mending.next())
        && only.operation != blocked.operation
        && only.completed_at >= Some(blocked.invoked_at)
    {
        let label = reason::label(only.operation, &only.description);
        found.what += &format!(" If {label} had timed out, there would be a legal order.");
    }
}
