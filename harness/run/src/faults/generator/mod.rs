//! [`PlannedFaults`]: the generator that turns a schedule into nemesis operations. Its steps are on
//! a `timeline`, and each of the other modules has one reason to move them.

mod dropping;
mod durations;
mod first_answers;
mod points;
mod retries;
mod skipped;
mod timeline;
mod trials;
mod triggered;

use std::sync::Arc;

use labrys_faults::types::{Schedule, Scheduled};
pub use labrys_history::faults::{Action, step_of};
use labrys_history::faults::{FaultEvent, Phase};
use labrys_history::{Event, EventKind, Process};
use labrys_workloads::Op;
use labrys_workloads::generator::{Context, Generator, Invocation, Peek};

use self::dropping::{KeptPoll, PollKept};
use self::first_answers::FirstAnswers;
use self::points::{ArmedPoints, HasFired};
use self::retries::Retries;
pub use self::skipped::SkippedFaults;
use self::timeline::Timeline;
use self::trials::Progress;
pub(crate) use self::trials::{RunningTrials, TrialHost};
use self::triggered::Triggered;
use super::budget::OutageBudget;
use super::due::DueTimes;
use super::triggers::Happened;
use crate::under_test::ClusterSignals;

/// Returns the cluster state that triggers depend on.
pub type Signals = Arc<dyn Fn() -> ClusterSignals + Send + Sync>;

/// Generates an `apply` at each fault's start time and an `undo` after its duration. If the nemesis
/// falls behind, overdue operations follow in order as soon as it is free. Two settings change this
/// timing: [`PlannedFaults::preserve_spacing`] delays later operations, and a spent outage budget
/// ends or skips faults.
///
/// It uses only the nemesis threads, but must see the events of all threads.
pub struct PlannedFaults {
    timeline: Timeline,
    triggered: Triggered,
    retries: Retries,
    points: Option<ArmedPoints>,
    trials: Option<RunningTrials>,
    first_answers: FirstAnswers,
    budget: Option<OutageBudget>,
    /// Whether the outage budget was spent at the last check.
    is_suspended: bool,
    /// `None` once it has returned a list.
    kept_poll: Option<KeptPoll>,
    /// That list.
    kept: Option<Vec<u64>>,
    happened: Happened,
    /// The faults that were applied since the last `peek`, and when.
    newly_applied: Vec<(u64, u64)>,
    /// The numbers of steps that have begun, and that have ended, successfully or not.
    begun: u64,
    ended: u64,
    skipped_faults: SkippedFaults,
    due_times: DueTimes,
}

const NANOSECONDS_PER_MILLISECOND: u64 = 1_000_000;

/// How often triggers are polled. A shorter interval catches briefer states, but wakes the
/// generator more often.
const POLL_INTERVAL_NS: u64 = 10 * NANOSECONDS_PER_MILLISECOND;

/// How often to poll for the faults to keep while no operation wakes the generator. It is longer
/// than `POLL_INTERVAL_NS`, because each wake-up of a simulated run costs real time.
const IDLE_POLL_INTERVAL_NS: u64 = 100 * NANOSECONDS_PER_MILLISECOND;

impl PlannedFaults {
    /// Creates the generator. Triggers stay armed until `ends_ms`. O(n log n).
    pub fn new(schedule: &Schedule, ends_ms: u64, signals: Signals) -> PlannedFaults {
        let triggered = Triggered::new(schedule, signals);
        let skipped_faults = SkippedFaults::default();
        triggered.waiting.iter().for_each(|(fault, _)| skipped_faults.insert(fault.clone()));
        PlannedFaults {
            timeline: Timeline::new(schedule, ends_ms),
            triggered,
            retries: Retries::default(),
            points: None,
            trials: None,
            first_answers: FirstAnswers::default(),
            budget: None,
            is_suspended: false,
            kept_poll: None,
            kept: None,
            happened: Happened::default(),
            newly_applied: Vec::new(),
            begun: 0,
            ended: 0,
            skipped_faults,
            due_times: DueTimes::default(),
        }
    }

    /// Sets whether a late step delays all later ones. If it does not, overdue steps run back to
    /// back. A fault may then be undone before the cluster notices it, and a sequence of related
    /// faults loses the timing that it relies on.
    ///
    /// No step is delayed beyond the planned time of the last step, so the end of the run is still
    /// free of faults. A fault whose start would be delayed that far is skipped, unless it
    /// continues a sequence.
    pub fn preserve_spacing(mut self, preserves_spacing: bool) -> PlannedFaults {
        if preserves_spacing {
            self.timeline.last_step_ns = self.timeline.steps.back().map(|(at_ns, _)| *at_ns);
        }
        self
    }

    /// Sets the trials that follow the faults of the schedule.
    pub(crate) fn with_trials(self, trials: Option<RunningTrials>) -> PlannedFaults {
        PlannedFaults { trials, ..self }
    }

    /// Delays all faults until the workload works: it has had so many answers, and one to each
    /// function that it has tried. Has no effect unless spacing is preserved.
    pub(crate) fn after_answers(mut self, awaited: u64) -> PlannedFaults {
        self.first_answers.awaited = awaited;
        self
    }

    /// Sets where to note when each step was due.
    pub(crate) fn with_due_times(self, due_times: DueTimes) -> PlannedFaults {
        PlannedFaults { due_times, ..self }
    }

    /// Sets the outage budget. While it is spent, active faults are undone early and due faults are
    /// skipped.
    pub(crate) fn within(self, budget: Option<OutageBudget>) -> PlannedFaults {
        PlannedFaults { budget, ..self }
    }

    /// Lets each fault at an I/O point stay armed until it fires, or until the last step of a plan,
    /// or the end of the run.
    pub(crate) fn waiting_for_points(self, has_fired: HasFired) -> PlannedFaults {
        PlannedFaults { points: Some(ArmedPoints::new(&self.timeline, has_fired)), ..self }
    }

    /// Sets the function that returns the faults to keep. It is polled every 10 ms, and before each
    /// fault begins.
    pub(crate) fn with_kept_faults(self, ask: Option<PollKept>) -> PlannedFaults {
        PlannedFaults { kept_poll: ask.map(|ask| KeptPoll { ask, polls_at_ns: 0 }), ..self }
    }

    /// Returns a live view of the faults that have not been injected.
    pub fn skipped_faults(&self) -> SkippedFaults {
        self.skipped_faults.clone()
    }

    fn await_workload(&mut self, now_ns: u64) {
        let Some((next_ns, _)) = self.timeline.steps.front() else { return };
        if self.begun == 0 && self.first_answers.are_awaited() {
            // A simulated run wakes then anyway, so a list of these faults replays it.
            let wakes_ns = (now_ns + 1).next_multiple_of(IDLE_POLL_INTERVAL_NS);
            self.timeline.delay(wakes_ns.saturating_sub(*next_ns));
        }
    }

    /// Suspends or resumes faults according to the budget. Returns when to check again.
    fn check_budget(&mut self, now_ns: u64) -> Option<u64> {
        let is_spent = self.budget?.is_spent(now_ns);
        if is_spent && !self.is_suspended {
            let later = self.timeline.not_begun();
            self.timeline.end_now(now_ns, |id| !later.contains(&id));
        }
        self.is_suspended = is_spent;
        Some(OutageBudget::next_second_ns(now_ns))
    }

    /// Lets the trials go on. Returns when to call again, unless they are over.
    fn advance_trials(&mut self, now_ns: u64) -> Option<u64> {
        let trials = self.trials.as_mut()?;
        let is_held = !trials.has_begun() && self.begun == 0 && self.first_answers.are_awaited();
        let answers = if is_held { 0 } else { self.first_answers.count };
        let starved_ms = self.first_answers.starved_ns(now_ns) / NANOSECONDS_PER_MILLISECOND;
        let progress =
            Progress { has_step_in_flight: self.begun > self.ended, answers, starved_ms };
        let planned = self.timeline.faults.len();
        let wakes_ns = trials.advance(now_ns, progress, &mut self.timeline);
        if trials.has_begun() {
            // Trials wait for each recovery, so they need no budget.
            self.budget = None;
            self.is_suspended = false;
        }
        if self.timeline.faults.len() > planned {
            self.drop_faults(now_ns);
        }
        wakes_ns
    }

    fn skip(&mut self, now_ns: u64) {
        while let Some(fault) = self.timeline.due(now_ns, Action::Apply)
            && self.is_skipped(fault, now_ns)
        {
            let fault = fault.clone();
            self.timeline.remove(|id| id == fault.id);
            self.skipped_faults.insert(fault);
        }
    }

    /// Returns whether to skip a fault that is due. A sequence that is merely late is completed,
    /// because its first steps test little without the others.
    fn is_skipped(&self, fault: &Scheduled, now_ns: u64) -> bool {
        let is_in_sequence = |id: &u64| {
            self.timeline
                .faults
                .get(id)
                .is_some_and(|other| other.sequence_at_ms == fault.sequence_at_ms)
        };
        let has_begun =
            || fault.sequence_at_ms.is_some() && self.happened.applied.iter().any(is_in_sequence);
        let is_too_late = self.timeline.last_step_ns.is_some_and(|last_ns| now_ns >= last_ns);
        if fault.trigger.is_some() {
            return false;
        }
        if self.is_suspended {
            return true;
        }
        is_too_late && !has_begun()
    }
}

fn duration_ns(fault: &Scheduled) -> u64 {
    fault.duration_ms.saturating_mul(NANOSECONDS_PER_MILLISECOND)
}

/// Returns the nemesis operation that performs `action` on `fault`.
pub fn operation(action: Action, fault: &Scheduled) -> Op {
    operation_with(action, fault, None)
}

fn operation_with(action: Action, fault: &Scheduled, idle_ms: Option<(u64, u64)>) -> Op {
    let mut event = FaultEvent::new(fault.id, action, Phase::Invoke, fault.fault.family());
    event.details.idle_ms = idle_ms;
    Op::new(event.family.name(), event.value())
}

impl Generator for PlannedFaults {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        let now_ns = context.time_ns;
        self.await_workload(now_ns);
        self.triggered.check(now_ns, &self.happened, &mut self.timeline, &self.skipped_faults);
        let wakes_ns = [self.check_budget(now_ns), self.check_kept(now_ns)];
        let is_any_free = durations::free_nemeses(context).next().is_some();
        // Early undos and retries are scheduled from the current time, so they must not be
        // postponed.
        let is_concurrent = context.threads().nemesis_count() > 1;
        if is_concurrent && !self.is_suspended {
            self.keep_durations(context);
        } else if is_any_free && !self.is_suspended {
            self.timeline.postpone(now_ns);
        }
        self.newly_applied.clear();
        self.retries.plan(now_ns, &mut self.timeline);
        self.skip(now_ns);
        while let Some(points) = &mut self.points
            && points.keep_armed(now_ns, &mut self.timeline)
        {
            self.skip(now_ns);
        }
        let trials_ns = self.advance_trials(now_ns);
        let next_step_ns = self
            .next_step(context)
            .map(|at| wakes_ns.into_iter().flatten().fold(self.timeline.steps[at].0, u64::min));
        let poll_ns = self.triggered.next_check_ns().into_iter().chain(trials_ns).min();
        match (next_step_ns, poll_ns) {
            (None, None) if self.begun == self.ended => Peek::Exhausted,
            // The operation in flight may fail and need a retry.
            (None, None) => Peek::Pending,
            _ if !is_any_free => Peek::Pending,
            (step_ns, poll_ns) => {
                let at_ns = step_ns.into_iter().chain(poll_ns).min().unwrap_or(now_ns);
                Peek::At(at_ns.max(now_ns))
            }
        }
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let step =
            self.next_step(context).and_then(|position| self.timeline.steps.remove(position));
        let (due_ns, op) = step.expect("take follows a successful peek");
        self.due_times.note(&op.value, due_ns / NANOSECONDS_PER_MILLISECOND);
        let thread = durations::free_nemeses(context)
            .next()
            .expect("a step is chosen only if a thread is free");
        self.begun += 1;
        Invocation { thread, process: context.process(thread), op }
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        if let Process::Client(_) = event.process {
            self.happened.completed += 1;
            self.happened.not_ok += u64::from(event.kind != EventKind::Ok);
            self.first_answers.count(event);
            if let Some(budget) = &mut self.budget
                && event.kind == EventKind::Ok
            {
                budget.record_success(context.time_ns);
            }
            return;
        }
        let Some((id, action)) = step_of(&event.value) else { return };
        self.ended += 1;
        match (action, event.error()) {
            (Action::Apply, None) => {
                self.happened.applied.insert(id);
                self.newly_applied.push((id, context.time_ns));
            }
            (Action::Undo, None) => drop(self.happened.undone.insert(id)),
            (Action::Undo, Some(_)) => self.retries.failed.push(id),
            (Action::Apply, Some(_)) => {}
        }
    }
}

#[cfg(test)]
mod tests;
