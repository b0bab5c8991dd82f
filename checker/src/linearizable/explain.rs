//! Builds the evidence for a non-linearizable partition, whichever algorithm decided it.
//!
//! The verdict is settled before this module runs ([`Impasse`]). Each piece of evidence may run out
//! of budget or fail independently; the omission is then recorded as a
//! [`CutShort`](crate::verdict::CutShort).
//!
//! - [`Explainer::explain_order`] replays the order before the impasse and lists the candidates for
//!   the next step.
//! - [`super::surviving`] finds the last surviving configurations.
//! - [`super::minimal`] finds a minimal counterexample, and [`super::reason`] puts it into words.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use labrys_history::{Completion, Operation, Value};
use labrys_search::budget::{Budget, Exhausted, Meter, Pace};
use labrys_search::{Finding, differing};
use labrys_sort::SharedSort as _;
use rustc_hash::FxHashSet;

use super::bad_read::{BadRead, Origin, Writes};
use super::erased::{Call, Erased, Operations, State};
use super::impasse::{Impasse, Order, Witness, guarded};
use super::minimal::{Minimal, Prefix};
use super::reason::{self, Reason, Replayed};
use super::surviving::{self, Cut};
use super::{DECLARATION, anomaly, suspects, totals};
use crate::support::sort::sort_by_numbers;
use crate::types::class::{Class, ClassCall};
use crate::types::interval::{Completed, Interval};
use crate::types::model::Model;
use crate::types::verdict::{
    Anomaly, Candidate, ExplanationPart, LinearizedOperation, MinimalHistory, NonLinearizable,
    Surviving,
};

/// Maximum number of steps of the longest linearization in the evidence. The last ones are kept.
pub const STEPS_LIMIT: usize = 1_000;
/// Maximum number of candidates in the evidence.
const CANDIDATES_LIMIT: usize = 200;

/// Returns the evidence for an impasse of the partition with `key`. Pieces that fail are omitted
/// and listed in `cut_short`.
pub(crate) fn explain(
    model: Erased<'_>,
    intervals: &[Interval<Call>],
    key: Option<&Value>,
    impasse: Impasse,
    meter: &Meter<'_>,
) -> NonLinearizable {
    let Impasse { blocked, order, witness, rests_on_declaration, cut_short } = impasse;
    let prefix = Prefix {
        order: order.as_ref().map(|order| &*order.positions),
        witness: witness.as_ref(),
        ..Prefix::of(model, intervals, blocked, meter)
    };
    let ending = prefix.ending;
    let mut evidence = NonLinearizable { cut_short, ..unexplained(&ending) };
    let call = prefix.call(blocked);
    let blocked_call = catch_unwind(AssertUnwindSafe(|| model.describe_call(call)));
    let blocked_call = blocked_call.unwrap_or_else(|_| "its result".to_owned());
    let anomaly =
        catch_unwind(AssertUnwindSafe(|| anomaly::name(&model, intervals, blocked))).ok().flatten();
    let error = totals::error_of_blocked(&prefix);
    // The counterexample comes first, because it matters most if time is short.
    let found = guarded(ExplanationPart::MinimalHistory, &mut evidence.cut_short, || {
        counterexample(&prefix, anomaly, error)
    });
    let explainer = Explainer { model, intervals, ending, blocked_call: &blocked_call, meter };
    let by_model = order.as_ref().and_then(|order| explainer.add_orders(order, &mut evidence));
    let own = evidence.candidates.iter().find(|candidate| candidate.operation == ending.operation);
    let in_history = own.map(|own| own.reason.as_str());
    let (minimal, shown) = found.unzip();
    let refused =
        |refusal: Option<&str>| reason::refused(ending.operation, &blocked_call, refusal, anomaly);
    let mut reason = match shown {
        Some(Shown::Reason(reason)) => reason,
        Some(Shown::Total(error)) => reason::of_total(&prefix, &blocked_call, error, anomaly),
        None if model.class() == Some(Class::Counter) => {
            reason::of_total(&prefix, &blocked_call, error, anomaly)
        }
        // A state is quoted only if both the counterexample and the whole history reach it.
        Some(Shown::Refusal(refusal)) => {
            refused(in_history.filter(|_| in_history == refusal.as_deref()))
        }
        None => refused(in_history),
    };
    reason.anomaly = by_model.unwrap_or(reason.anomaly);
    if reason.anomaly == Anomaly::MutualExclusion
        && let Some(last) = minimal.as_ref().and_then(|minimal| minimal.linearization.last())
        && let Some(holder) = intervals.iter().position(|other| other.operation == last.operation)
        && let Some(ClassCall::Acquire(..)) = model.role(&intervals[holder].call)
    {
        reason.text += &format!(" #{} had acquired the lock before.", last.operation);
        reason.named.push(holder as u32);
    }
    evidence.minimal = minimal;
    if let Some(claim) = witness.as_ref().and_then(|witness| witness.claim.as_ref()) {
        evidence.operation = intervals[claim.culprit() as usize].operation;
    }
    set_reason(&mut evidence, reason, intervals, key);
    let possible = catch_unwind(AssertUnwindSafe(|| suspects::possible(&prefix, &evidence)));
    evidence.suspects = possible.ok().flatten().unwrap_or_default();
    if rests_on_declaration {
        add_premise(&mut evidence);
    }
    evidence
}

fn add_premise(evidence: &mut NonLinearizable) {
    evidence.what = format!("{} {}", evidence.what, Finding::premise(DECLARATION));
}

/// Returns the evidence for a bad read about the blocked operation of `prefix`, which need not be
/// the first violation.
pub(super) fn explain_bad_read(
    prefix: &Prefix<'_>,
    key: Option<&Value>,
    writes: &Writes<'_>,
    bad_read: &BadRead<'_>,
) -> NonLinearizable {
    let (minimal, reason) = of_bad_read(prefix, writes, bad_read);
    let mut evidence = NonLinearizable { minimal: Some(minimal), ..unexplained(&prefix.ending) };
    set_reason(&mut evidence, reason, prefix.intervals, key);
    evidence
}

/// Returns evidence that only says where the violation is.
pub(super) fn location(operations: &Operations<'_>, impasse: &Impasse) -> NonLinearizable {
    let ending = Ending::of(&operations.intervals, impasse.blocked);
    let headline = format!("no order explains the result of #{}", ending.operation);
    let what = format!("{}: {headline}.", Anomaly::ImpossibleResult.title());
    let mut evidence =
        NonLinearizable { headline, what, named: vec![ending.operation], ..unexplained(&ending) };
    if impasse.rests_on_declaration {
        add_premise(&mut evidence);
    }
    evidence
}

fn unexplained(ending: &Ending) -> NonLinearizable {
    NonLinearizable {
        anomaly: Anomaly::ImpossibleResult,
        prefix_end: ending.completed.index,
        operation: ending.operation,
        headline: String::new(),
        what: String::new(),
        named: Vec::new(),
        suspects: Vec::new(),
        longest_linearization: Vec::new(),
        omitted_steps: 0,
        state: String::new(),
        candidates: Vec::new(),
        surviving: Surviving::default(),
        minimal: None,
        cut_short: Vec::new(),
    }
}

fn set_reason(
    evidence: &mut NonLinearizable,
    reason: Reason,
    intervals: &[Interval<Call>],
    key: Option<&Value>,
) {
    let others = reason.named.iter().map(|&position| intervals[position as usize].operation);
    evidence.named = std::iter::once(evidence.operation).chain(others).collect();
    evidence.what = reason.with_title(key);
    (evidence.anomaly, evidence.headline) = (reason.anomaly, reason.headline);
}

/// What a counterexample shows.
enum Shown {
    Reason(Reason),
    /// Only that the total of a counter is wrong, and perhaps by how much.
    Total(Option<totals::Error>),
    /// Only that the blocked operation is not possible, with the model's words if the others have a
    /// known order.
    Refusal(Option<String>),
}

/// Returns a counterexample and what it shows. `anomaly` is the one that the blocked operation's
/// role implies, and `error` that of its total.
fn counterexample(
    prefix: &Prefix<'_>,
    anomaly: Option<Anomaly>,
    error: Option<totals::Error>,
) -> Result<(MinimalHistory, Shown), String> {
    if let Some(Witness { positions, claim: Some(claim) }) = prefix.witness {
        let minimal = Minimal { start: None, positions: positions.clone(), is_minimal: true };
        let replayed = Replayed::of(prefix, minimal);
        return Ok((replayed.evidence(), Shown::Reason(reason::of_claim(prefix, claim))));
    }
    prefix.meter.check_time().map_err(|why| why.to_string())?;
    let writes = Writes::of(&prefix.model, prefix.intervals);
    if let Some(bad_read) = writes.bad_reads(prefix.ending.blocked).next() {
        let (minimal, reason) = of_bad_read(prefix, &writes, &bad_read);
        return Ok((minimal, Shown::Reason(reason)));
    }
    let minimal = prefix.minimal()?;
    let error = error.map(|error| error.anchored_in(&minimal.positions));
    let replayed = Replayed::of(prefix, minimal);
    let shown = if prefix.model.class() == Some(Class::Counter) {
        replayed.lacking_increment(error).map_or(Shown::Total(error), Shown::Reason)
    } else {
        let reason = replayed.skipped_element(&writes).or_else(|| replayed.reason(anomaly));
        reason.map_or_else(|| Shown::Refusal(replayed.refusal()), Shown::Reason)
    };
    Ok((replayed.evidence(), shown))
}

fn of_bad_read(
    prefix: &Prefix<'_>,
    writes: &Writes<'_>,
    bad_read: &BadRead<'_>,
) -> (MinimalHistory, Reason) {
    let anomaly = reason::anomaly_of(writes, prefix.ending.blocked, bad_read);
    let (minimal, missed) = prefix.of_bad_read(bad_read);
    let mut minimal = Replayed::of(prefix, minimal).evidence();
    minimal.holds_from_any_start = bad_read.holds_from_any_start();
    (minimal, reason::of_bad_read(prefix, anomaly, bad_read, missed))
}

/// If `evidence` is about a value that nothing wrote, but a failed operation tried to, makes that
/// operation the explanation. The search never sees failed writes, so this starts again from
/// `operations`, those of the partition with `key`.
pub(super) fn blame_failed_write(
    model: &dyn super::AnyModel,
    operations: &[Operation],
    key: Option<&Value>,
    evidence: &mut NonLinearizable,
) -> Option<()> {
    let observer =
        operations.iter().find(|operation| operation.invoke_index() == evidence.operation)?;
    let has_failed_before = |operation: &&Operation| {
        matches!(operation.completion(), Completion::Fail { .. })
            && Some(operation.invoked_at()) <= observer.completed_at()
    };
    let failed: Vec<Operation> = operations.iter().filter(has_failed_before).copied().collect();
    let mut all = Operations::on(model);
    all.extend(operations).ok()?;
    let first_attempt = all.intervals.len();
    all.extend(&failed.iter().map(|operation| operation.without_completion()).collect::<Vec<_>>())
        .ok()?;
    let (model, intervals) = all.erased();
    let blocked =
        intervals.iter().position(|interval| interval.operation == evidence.operation)? as u32;
    let is_unwritten =
        |bad_read: &BadRead<'_>| matches!(bad_read.origin, Origin::Nowhere | Origin::Future(_));
    let bad_read =
        Writes::of(&model, &intervals[..first_attempt]).bad_reads(blocked).find(is_unwritten);
    let meter = &Meter::new(Budget::unlimited());
    let prefix = Prefix::of(model, &intervals, blocked, meter);
    let mut attempts = (first_attempt as u32..intervals.len() as u32).rev();
    let reason = match &bad_read {
        Some(bad_read) => {
            attempts.find_map(|attempt| reason::of_failed_write(&prefix, bad_read, attempt))?
        }
        None => reason::of_failed_addition(&prefix, first_attempt)?,
    };
    let attempt = &intervals[reason.named[0] as usize];
    let writer = failed.iter().find(|operation| operation.invoke_index() == attempt.operation)?;
    let completed = writer
        .completed_at()
        .zip(writer.completion().index())
        .map(|(at, index)| Completed { at, index });
    let describe = |interval: &Interval<Call>| model.describe_call(&interval.call);
    let blocked = &intervals[blocked as usize];
    let mut shown = vec![
        reason::operation(
            &Interval { completed, ..attempt.with(()) },
            format!("{} (failed)", describe(attempt)),
        ),
        reason::operation(blocked, describe(blocked)),
    ];
    shown.shared_sort_by_key(|shown| (shown.invoked_at, shown.operation));
    evidence.minimal = Some(MinimalHistory {
        operations: shown,
        is_minimal: true,
        holds_from_any_start: bad_read.is_some_and(|read| read.holds_from_any_start()),
        ..MinimalHistory::default()
    });
    evidence.suspects.clear();
    set_reason(evidence, reason, &intervals, key);
    Some(())
}

/// The end of a prefix.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ending {
    /// Position of the operation that completes there.
    pub blocked: u32,
    pub operation: u64,
    pub completed: Completed,
}

impl Ending {
    pub fn of<C>(intervals: &[Interval<C>], blocked: u32) -> Ending {
        let interval = &intervals[blocked as usize];
        let completed = interval.completed.expect("a prefix ends with a completion");
        Ending { blocked, operation: interval.operation, completed }
    }

    /// Returns whether an operation completes before the end of the prefix.
    pub fn completes_within<C>(&self, interval: &Interval<C>) -> bool {
        interval.completed.is_some_and(|completed| completed < self.completed)
    }

    /// Returns whether an operation is invoked within the prefix.
    pub fn has<C>(&self, interval: &Interval<C>) -> bool {
        interval.invoked_at <= self.completed.at
    }

    /// Returns the operations that are in flight at the end of the prefix and are not in `order`.
    /// Those that eventually complete come first, in completion order. They are followed by one
    /// crashed operation for each distinct non-pure call, in invocation order.
    pub fn pending(
        &self,
        model: Erased<'_>,
        intervals: &[Interval<Call>],
        order: impl Iterator<Item = u32>,
    ) -> Vec<u32> {
        let mut is_done = vec![false; intervals.len()];
        order.for_each(|position| is_done[position as usize] = true);
        let is_pending = |&position: &u32| {
            let interval = &intervals[position as usize];
            self.has(interval) && !is_done[position as usize] && !self.completes_within(interval)
        };
        let pending = (0..intervals.len() as u32).filter(is_pending);
        let (mut completing, mut crashed): (Vec<u32>, Vec<u32>) =
            pending.partition(|&position| intervals[position as usize].completed.is_some());
        completing.shared_sort_by_key(|&position| intervals[position as usize].completed);
        sort_by_numbers(&mut crashed, |&position| {
            let interval = &intervals[position as usize];
            (interval.invoked_at, interval.operation)
        });
        let mut seen_calls: FxHashSet<Call> = FxHashSet::default();
        crashed.retain(|&position| {
            let call = &intervals[position as usize].call;
            !model.is_pure(call) && seen_calls.insert(*call)
        });
        completing.append(&mut crashed);
        completing
    }
}

/// The evidence obtained by replaying an order.
struct Explained {
    steps: Vec<LinearizedOperation>,
    omitted: u64,
    state: String,
    /// The model's name for the refusal of the blocked operation in that state.
    anomaly: Option<Anomaly>,
    candidates: Vec<Candidate>,
    /// The configuration at the end of the order.
    own: crate::types::verdict::Configuration,
    /// The points in the order from which `surviving` searches, each with the state at that point.
    states: Vec<(Cut, State)>,
}

/// Describes the situation at the end of a prefix.
pub(crate) struct Explainer<'t> {
    pub model: Erased<'t>,
    pub intervals: &'t [Interval<Call>],
    pub ending: Ending,
    /// Description of the call that cannot be linearized.
    pub blocked_call: &'t str,
    pub meter: &'t Meter<'t>,
}

impl Explainer<'_> {
    /// Adds the longest linearization and the surviving configurations to `evidence`. Returns the
    /// model's own name for the anomaly, if it has one.
    fn add_orders(&self, order: &Order, evidence: &mut NonLinearizable) -> Option<Anomaly> {
        let explained =
            guarded(ExplanationPart::LongestLinearization, &mut evidence.cut_short, || {
                self.explain_order(order).map_err(|why| why.to_string())
            });
        let Explained { steps, omitted, state, anomaly, candidates, own, states } = explained?;
        (evidence.longest_linearization, evidence.omitted_steps) = (steps, omitted);
        (evidence.state, evidence.candidates) = (state, candidates);
        // If an exact search of a black box did not decide, it would not get through this either.
        let surviving = if order.is_longest || self.model.class().is_some() {
            guarded(ExplanationPart::SurvivingConfigurations, &mut evidence.cut_short, || {
                surviving::surviving(self, &order.positions, own.clone(), states)
            })
        } else {
            None
        };
        evidence.surviving = surviving
            .unwrap_or_else(|| Surviving { configurations: vec![own], ..Surviving::default() });
        anomaly
    }

    fn explain_order(&self, order: &Order) -> Result<Explained, Exhausted> {
        let Explainer { model, intervals, ending, meter, .. } = *self;
        let cuts = surviving::cuts(intervals, &ending, &order.positions);
        let mut replay = Replay::new(model, intervals, meter);
        let mut states = Vec::with_capacity(cuts.len());
        let first_included = order.positions.len().saturating_sub(STEPS_LIMIT);
        for at in 0..=order.positions.len() {
            states.extend(
                cuts.iter().filter(|cut| cut.at == at).map(|&cut| (cut, replay.state.clone())),
            );
            if let Some(&position) = order.positions.get(at) {
                replay.step(position, at >= first_included)?;
            }
        }
        let mut pending = ending.pending(model, intervals, order.positions.iter().copied());
        if !order.is_longest {
            pending = replay.lengthen(pending)?;
        }
        assert!(
            pending.contains(&ending.blocked),
            "the blocked operation must be pending, or the prefix would be linearizable"
        );
        let pending: Vec<_> =
            pending.iter().map(|&position| &intervals[position as usize]).collect();
        let placed = order.positions.iter().chain(&replay.lengthened);
        let placed = placed.map(|&position| &intervals[position as usize]);
        let candidates =
            self.candidates(&replay.state, &pending, CANDIDATES_LIMIT, &mut replay.pace)?;
        let own =
            surviving::configuration(self, &replay.state, placed, &pending, &mut replay.pace)?;
        let Replay { steps, omitted, state, .. } = replay;
        let call = &intervals[ending.blocked as usize].call;
        let is_refused = model.step(&state, call).is_none();
        let anomaly = if is_refused { model.anomaly(&state, call) } else { None };
        let state = model.describe_state(&state);
        Ok(Explained { steps: steps.into(), omitted, state, anomaly, candidates, own, states })
    }

    /// Returns, for up to `limit` pending operations, why each is illegal in `state` or does not
    /// help.
    pub fn candidates(
        &self,
        state: &State,
        pending: &[&Interval<Call>],
        limit: usize,
        pace: &mut Pace<'_>,
    ) -> Result<Vec<Candidate>, Exhausted> {
        let candidate = |interval: &&Interval<Call>| {
            pace.step()?;
            let reason = match self.model.step(state, &interval.call) {
                Some(next) => self.does_not_help(state, &next),
                None => self.model.refusal(state, &interval.call),
            };
            let description = self.model.describe_call(&interval.call);
            Ok(Candidate { operation: interval.operation, description, reason })
        };
        pending.iter().take(limit).map(candidate).collect()
    }

    fn does_not_help(&self, before: &State, after: &State) -> String {
        format!(
            "possible, but does not help: then {}, and #{} ({}) is still not possible",
            differing(&self.model.describe_state(after), &self.model.describe_state(before)),
            self.ending.operation,
            self.blocked_call
        )
    }
}

/// A replay of an order through the model. Holds only the current state.
struct Replay<'r> {
    model: Erased<'r>,
    intervals: &'r [Interval<Call>],
    pace: Pace<'r>,
    state: State,
    /// The description of the state after the last of `steps`.
    described: String,
    /// The most recent steps. `omitted` counts the earlier ones.
    steps: VecDeque<LinearizedOperation>,
    omitted: u64,
    lengthened: Vec<u32>,
}

impl<'r> Replay<'r> {
    fn new(model: Erased<'r>, intervals: &'r [Interval<Call>], meter: &'r Meter<'r>) -> Self {
        Replay {
            model,
            intervals,
            pace: Pace::new(meter),
            state: model.init(),
            described: String::new(),
            steps: VecDeque::new(),
            omitted: 0,
            lengthened: Vec::new(),
        }
    }

    fn call(&self, position: u32) -> &'r Call {
        &self.intervals[position as usize].call
    }

    /// Returns the state after a step, if it is legal.
    fn next(&mut self, position: u32) -> Result<Option<State>, Exhausted> {
        self.pace.step()?;
        Ok(self.model.step(&self.state, self.call(position)))
    }

    fn step(&mut self, position: u32, is_included: bool) -> Result<(), Exhausted> {
        let next = self.next(position)?;
        let next =
            next.unwrap_or_else(|| panic!("operation {position} of an order is not legal in it"));
        if is_included {
            self.take(position, next);
        } else {
            self.state = next;
            self.omitted += 1;
        }
        Ok(())
    }

    fn take(&mut self, position: u32, next: State) {
        self.state = next;
        if self.steps.len() == STEPS_LIMIT {
            self.steps.pop_front();
            self.omitted += 1;
        }
        let described = self.model.describe_state(&self.state);
        self.steps.push_back(LinearizedOperation {
            operation: self.intervals[position as usize].operation,
            description: self.model.describe_call(self.call(position)),
            state: differing(&described, &self.described),
        });
        self.described = described;
    }

    /// Greedily appends the legal non-crashed operations of `pending`, pure ones first. Returns the
    /// rest.
    fn lengthen(&mut self, mut pending: Vec<u32>) -> Result<Vec<u32>, Exhausted> {
        'lengthening: loop {
            for pure in [true, false] {
                for at in 0..pending.len() {
                    let position = pending[at];
                    let is_candidate = self.intervals[position as usize].completed.is_some()
                        && self.model.is_pure(self.call(position)) == pure;
                    if is_candidate && let Some(next) = self.next(position)? {
                        pending.remove(at);
                        self.lengthened.push(position);
                        self.take(position, next);
                        continue 'lengthening;
                    }
                }
            }
            return Ok(pending);
        }
    }
}
