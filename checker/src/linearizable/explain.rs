//! Builds the evidence for a non-linearizable partition, whichever algorithm decided it.
//!
//! The verdict is settled before this module runs ([`Failure`]). Each piece of evidence may run out of budget or fail
//! independently; the omission is then recorded as a [`CutShort`](crate::verdict::CutShort).
//!
//! - [`Explainer::explain_order`] replays the order before the failure and lists the candidates for the next step.
//! - [`super::surviving`] finds the last surviving configurations.
//! - [`super::minimal`] finds a minimal counterexample.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use rustc_hash::FxHashSet;

use super::erased::{Call, Erased, State};
use super::surviving::{self, Cut};
use super::{anomaly, minimal};
use crate::budget::{Exhausted, Meter, Pace};
use crate::failure::{Failure, Order, guarded};
use crate::interval::{Completed, Interval};
use crate::model::Model;
use crate::sort::sort_by_numbers;
use crate::verdict::{Candidate, ExplanationPart, NonLinearizable, Step, Surviving};

/// Maximum number of steps of the longest linearization in the evidence. The last ones are kept.
pub const STEPS_LIMIT: usize = 1_000;
/// Maximum number of candidates in the evidence.
pub const CANDIDATES_LIMIT: usize = 200;

/// Returns the evidence for a failure and a one-sentence summary, `ANOMALY: …`. Pieces that fail are omitted and listed in
/// `cut_short`.
pub(crate) fn explain(
    model: Erased<'_>,
    intervals: &[Interval<Call>],
    failure: Failure,
    meter: &Meter<'_>,
) -> (NonLinearizable, String) {
    let Failure { blocked, order, cut_short } = failure;
    let ending = Ending::of(intervals, blocked);
    let mut evidence = NonLinearizable {
        prefix_end: ending.completed.index,
        operation: ending.operation,
        headline: String::new(),
        longest_linearization: Vec::new(),
        omitted_steps: 0,
        state: String::new(),
        candidates: Vec::new(),
        surviving: Surviving::default(),
        minimal: None,
        cut_short,
    };
    let call = &intervals[blocked as usize].call;
    let blocked_call = catch_unwind(AssertUnwindSafe(|| model.describe_call(call)));
    let blocked_call = blocked_call.unwrap_or_else(|_| "its result".to_owned());
    evidence.headline = format!("#{} ({blocked_call}) cannot be linearized", ending.operation);
    let name = catch_unwind(AssertUnwindSafe(|| anomaly::name(&model, intervals, blocked))).ok().flatten();
    let function = blocked_call
        .split(|c: char| !c.is_ascii_alphabetic() && c != '-')
        .next()
        .filter(|word| !word.is_empty());
    let name =
        name.map_or_else(|| format!("Non-linearizable {}", function.unwrap_or("operation")), str::to_owned);
    let mut reason = format!("{name}: {}", evidence.headline);
    if let Some(order) = &order {
        let explainer = Explainer { model, intervals, ending, blocked_call: &blocked_call };
        let part = ExplanationPart::LongestLinearization;
        let explained = guarded(part, &mut evidence.cut_short, || {
            explainer.explain_order(order, meter).map_err(|why| why.to_string())
        });
        if let Some(Explained { steps, omitted, state, candidates, own, states }) = explained {
            let which = if order.is_longest { "the longest" } else { "a" };
            reason = format!("{reason}: {which} linearization of the operations before it ends with {state}");
            (evidence.longest_linearization, evidence.omitted_steps) = (steps, omitted);
            (evidence.state, evidence.candidates) = (state, candidates);
            evidence.surviving.configurations.push(own.clone());
            let part = ExplanationPart::SurvivingConfigurations;
            let surviving = guarded(part, &mut evidence.cut_short, || {
                surviving::surviving(&explainer, &order.positions, own, states, meter)
            });
            evidence.surviving = surviving.unwrap_or(evidence.surviving);
        }
    }
    let found = guarded(ExplanationPart::MinimalHistory, &mut evidence.cut_short, || {
        minimal::minimal(model, intervals, meter, &ending, order.as_ref())
    });
    evidence.minimal = found;
    (evidence, reason)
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
        let end = (self.completed.at, self.completed.index);
        interval.completed.is_some_and(|completed| (completed.at, completed.index) < end)
    }

    /// Returns whether an operation is invoked within the prefix.
    pub fn has<C>(&self, interval: &Interval<C>) -> bool {
        interval.invoked_at <= self.completed.at
    }

    /// Returns the operations that are in flight at the end of the prefix and are not in `order`. Those that eventually complete come
    /// first, in completion order. They are followed by one crashed operation for each distinct non-pure call, in invocation order.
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
        sort_by_numbers(&mut completing, |&position| {
            let completed = intervals[position as usize].completed;
            completed.map_or((0, 0), |completed| (completed.at, completed.index))
        });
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
    steps: Vec<Step>,
    omitted: u64,
    state: String,
    candidates: Vec<Candidate>,
    /// The configuration at the end of the order.
    own: crate::verdict::Configuration,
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
}

impl Explainer<'_> {
    fn explain_order(&self, order: &Order, meter: &Meter<'_>) -> Result<Explained, Exhausted> {
        let Explainer { model, intervals, ending, .. } = *self;
        let cuts = surviving::cuts(intervals, &ending, &order.positions);
        let mut replay = Replay::new(model, intervals, meter);
        let mut states = Vec::with_capacity(cuts.len());
        let first_included = order.positions.len().saturating_sub(STEPS_LIMIT);
        for at in 0..=order.positions.len() {
            states.extend(cuts.iter().filter(|cut| cut.at == at).map(|&cut| (cut, replay.state.clone())));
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
        let pending: Vec<_> = pending.iter().map(|&position| &intervals[position as usize]).collect();
        let placed = order.positions.iter().chain(&replay.lengthened);
        let placed = placed.map(|&position| &intervals[position as usize]);
        let candidates = self.candidates(&replay.state, &pending, CANDIDATES_LIMIT, &mut replay.pace)?;
        let own = surviving::configuration(self, &replay.state, placed, &pending, &mut replay.pace)?;
        let Replay { steps, omitted, state, .. } = replay;
        let state = model.describe_state(&state);
        Ok(Explained { steps: steps.into(), omitted, state, candidates, own, states })
    }

    /// Returns, for up to `limit` pending operations, why each is illegal in `state` or does not help.
    pub fn candidates(
        &self,
        state: &State,
        pending: &[&Interval<Call>],
        limit: usize,
        pace: &mut Pace<'_>,
    ) -> Result<Vec<Candidate>, Exhausted> {
        let candidate = |interval: &&Interval<Call>| {
            pace.work(Pace::units_of_bytes(self.model.heap_bytes(state)))?;
            let next = self.model.step(state, &interval.call);
            let reason = next.map(|next| self.does_not_help(&next));
            let reason = reason.unwrap_or_else(|| self.model.refusal(state, &interval.call));
            let description = self.model.describe_call(&interval.call);
            Ok(Candidate { operation: interval.operation, description, reason })
        };
        pending.iter().take(limit).map(candidate).collect()
    }

    fn does_not_help(&self, after: &State) -> String {
        format!(
            "possible, but does not help: then {}, and #{} ({}) still cannot be linearized",
            self.model.describe_state(after),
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
    /// The most recent steps. `omitted` counts the earlier ones.
    steps: VecDeque<Step>,
    omitted: u64,
    lengthened: Vec<u32>,
}

impl<'r> Replay<'r> {
    fn new(model: Erased<'r>, intervals: &'r [Interval<Call>], meter: &'r Meter<'r>) -> Self {
        let (steps, lengthened) = (VecDeque::new(), Vec::new());
        Replay {
            model,
            intervals,
            pace: Pace::new(meter),
            state: model.init(),
            steps,
            omitted: 0,
            lengthened,
        }
    }

    fn call(&self, position: u32) -> &'r Call {
        &self.intervals[position as usize].call
    }

    /// Returns the state after a step, if it is legal.
    fn next(&mut self, position: u32) -> Result<Option<State>, Exhausted> {
        let next = self.model.step(&self.state, self.call(position));
        let bytes = self.model.heap_bytes(next.as_ref().unwrap_or(&self.state));
        self.pace.work(Pace::units_of_bytes(bytes))?;
        Ok(next)
    }

    fn step(&mut self, position: u32, is_included: bool) -> Result<(), Exhausted> {
        let next = self.next(position)?;
        let next = next.unwrap_or_else(|| panic!("operation {position} of an order is not legal in it"));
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
        self.steps.push_back(Step {
            operation: self.intervals[position as usize].operation,
            description: self.model.describe_call(self.call(position)),
            state: self.model.describe_state(&self.state),
        });
    }

    /// Greedily appends the legal non-crashed operations of `pending`, pure ones first. Returns the rest.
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
