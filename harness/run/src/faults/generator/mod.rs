//! [`PlannedFaults`]: the generator that turns a schedule into nemesis operations.

mod durations;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use labrys_checker::observer::Observation;
use labrys_faults::types::{
    Condition, Fault, PointAction, Schedule, Scheduled, Trigger, TriggerEvent,
};
pub use labrys_history::faults::{Action, step_of};
use labrys_history::faults::{FaultEvent, Phase};
use labrys_history::{Event, EventKind, Process, Text, Value};
use labrys_sort::{InsertAll as _, SharedSort as _};
use labrys_testbed::process::lock;
use labrys_workloads::generator::{Context, Generator, Invocation, Peek};
use labrys_workloads::{Op, UNSUPPORTED_OPERATION};

use super::budget::OutageBudget;
use super::due::DueTimes;
use crate::under_test::ClusterSignals;

/// Returns the cluster state that triggers depend on.
pub type Signals = Arc<dyn Fn() -> ClusterSignals + Send + Sync>;

/// Returns whether a fault has fired at its I/O point on any node.
pub(crate) type HasFired = Box<dyn Fn(&Scheduled) -> bool + Send>;

/// Generates an `apply` at each fault's start time and an `undo` after its duration. If the nemesis
/// falls behind, overdue operations follow in order as soon as it is free. Two settings change this
/// timing: [`PlannedFaults::preserve_spacing`] delays later operations, and a spent outage budget
/// ends or skips faults.
///
/// With several nemesis threads, each fault also keeps its own duration, however slow the steps of
/// the others are: see the module `durations`.
///
/// Triggers are polled every 10 ms. A triggered fault is applied when its trigger fires, and undone
/// after its duration, when its `while` condition stops holding, or at the end of the run. A
/// triggered fault is skipped if the end of the run would shorten it to less than a second, because
/// so brief a fault would affect no operations.
///
/// A fault at an I/O point can stay armed beyond its duration, until it fires.
///
/// A failed undo is retried until the run ends, with exponential backoff from 0.5 s.
///
/// It uses only the nemesis threads, but must see the events of all threads.
pub struct PlannedFaults {
    steps: VecDeque<(u64, Op)>,
    all: BTreeMap<u64, Scheduled>,
    begun: u64,
    /// The number of undo retries, by fault.
    retries: BTreeMap<u64, u32>,
    waiting: Vec<ArmedFault>,
    /// Active faults with a `while` condition, and their deadlines.
    held: Vec<(u64, Condition, Scheduled)>,
    signals: Signals,
    tally: Tally,
    skipped_faults: SkippedFaults,
    due_times: DueTimes,
    checks_at_ns: u64,
    ends_ns: u64,
    /// The time of the last planned step, if spacing is preserved.
    last_step_ns: Option<u64>,
    /// The number of answers that the first fault waits for; 0 if it waits for none.
    awaited_answers: u64,
    /// The start of the final faults of the last episode.
    closing_ns: u64,
    /// Whether the outage budget was spent at the last check.
    is_suspended: bool,
    /// The function that returns the faults to keep, and when to poll it next. `None` once it has
    /// returned a list.
    kept_poll: Option<(PollKept, u64)>,
    has_fired: Option<HasFired>,
    /// The faults that may stay armed. For each one that is overdue, when it should have ended and
    /// when it was last seen not to have fired.
    armed: BTreeMap<u64, Option<(u64, u64)>>,
}

/// Returns the IDs of the faults to keep, or `None` while all are kept. See the module `kept`.
type PollKept = fn() -> Option<Vec<u64>>;

const NANOSECONDS_PER_MILLISECOND: u64 = 1_000_000;

/// How often triggers are polled. A shorter interval catches briefer states, but wakes the
/// generator more often.
const POLL_INTERVAL_NS: u64 = 10 * NANOSECONDS_PER_MILLISECOND;

/// A triggered fault is skipped if the end of the run would cut it shorter than this.
const MIN_DURATION_NS: u64 = 1_000 * NANOSECONDS_PER_MILLISECOND;

/// A step (an apply or an undo) may start this late without delaying later steps. Some lateness is
/// normal, because several steps may be planned for the same time and run one after another. Most
/// take less time than this.
const MAX_LATENESS_NS: u64 = 50 * NANOSECONDS_PER_MILLISECOND;

/// How often to poll for the faults to keep while no operation wakes the generator. It is longer
/// than `POLL_INTERVAL_NS`, because each wake-up of a simulated run costs real time.
const IDLE_POLL_INTERVAL_NS: u64 = 100 * NANOSECONDS_PER_MILLISECOND;

/// How often to check whether an overdue fault has fired. Each check may read a file on every node.
const ARMED_POLL_INTERVAL_NS: u64 = 100 * NANOSECONDS_PER_MILLISECOND;

/// The delay before the first retry of a failed undo. A shorter one ends the fault sooner, but
/// keeps the nemesis busy while the cause persists.
const RETRY_AFTER_NS: u64 = 500 * NANOSECONDS_PER_MILLISECOND;

struct ArmedFault {
    fault: Scheduled,
    trigger: Trigger,
    /// The state when the trigger was armed.
    since: Option<(Tally, ClusterSignals)>,
}

/// Counts of the events that the generator has seen.
#[derive(Clone, Debug, Default)]
struct Tally {
    completed: u64,
    not_ok: u64,
    answers: u64,
    /// For each function that has completed, whether the system has ever answered it.
    is_answered: BTreeMap<Text, bool>,
    applied: BTreeSet<u64>,
    undone: BTreeSet<u64>,
    /// Completed nemesis operations, successful or not.
    ended: u64,
    /// Faults that were applied since the last check, and when.
    newly_applied: Vec<(u64, u64)>,
    /// Faults whose undo has failed since the last check.
    not_undone: Vec<u64>,
    budget: Option<OutageBudget>,
}

/// The faults that were not injected: their trigger has not fired, or they were skipped.
#[derive(Clone, Debug, Default)]
pub struct SkippedFaults(Arc<Mutex<BTreeMap<u64, Scheduled>>>);

impl SkippedFaults {
    /// Returns the faults in ID order.
    pub fn faults(&self) -> Vec<Scheduled> {
        lock(&self.0).values().cloned().collect()
    }

    /// Returns the observation that a fault was not injected.
    pub fn describe(fault: &Scheduled) -> Observation {
        let waited_for = fault.trigger.as_ref().map_or(
            "the workload to work, or earlier faults to end".to_owned(),
            Trigger::to_string,
        );
        Observation::FaultNotInjected {
            fault: fault.id,
            kind: fault.fault.family().to_string(),
            waited_for,
        }
    }
}

impl PlannedFaults {
    /// Creates the generator. Triggers stay armed until `ends_ms`. O(n log n).
    pub fn new(schedule: &Schedule, ends_ms: u64, signals: Signals) -> PlannedFaults {
        let mut steps: Vec<(u64, Action, &Scheduled)> = Vec::new();
        for fault in schedule.faults.iter().filter(|fault| fault.trigger.is_none()) {
            steps.push((fault.at_ms, Action::Apply, fault));
            steps.push((fault.at_ms.saturating_add(fault.duration_ms), Action::Undo, fault));
        }
        steps.shared_sort_by_key(|(at_ms, action, fault)| (*at_ms, *action, fault.id));
        let operation = |(at_ms, action, fault): (u64, Action, &Scheduled)| {
            (at_ms.saturating_mul(NANOSECONDS_PER_MILLISECOND), operation(action, fault))
        };
        let waits = |fault: &Scheduled| {
            let trigger = fault.trigger.clone()?;
            Some(ArmedFault { fault: fault.clone(), trigger, since: None })
        };
        let waiting: Vec<ArmedFault> = schedule.faults.iter().filter_map(waits).collect();
        let skipped_faults =
            waiting.iter().map(|waiting| (waiting.fault.id, waiting.fault.clone())).insert_all();
        PlannedFaults {
            steps: steps.into_iter().map(operation).collect(),
            all: schedule.faults.iter().map(|fault| (fault.id, fault.clone())).insert_all(),
            begun: 0,
            retries: BTreeMap::new(),
            waiting,
            held: Vec::new(),
            signals,
            tally: Tally::default(),
            skipped_faults: SkippedFaults(Arc::new(Mutex::new(skipped_faults))),
            due_times: DueTimes::default(),
            checks_at_ns: 0,
            ends_ns: ends_ms.saturating_mul(NANOSECONDS_PER_MILLISECOND),
            last_step_ns: None,
            awaited_answers: 0,
            closing_ns: u64::MAX,
            is_suspended: false,
            kept_poll: None,
            has_fired: None,
            armed: BTreeMap::new(),
        }
    }

    /// Sets whether a late step delays all later ones. If it does not, overdue steps run back to
    /// back. A fault may then be undone before the cluster notices it, and a sequence of related
    /// faults loses the timing that it relies on.
    ///
    /// No step is delayed beyond the planned time of the last step, so the end of the run is still
    /// free of faults. A fault whose start would be delayed that far is skipped, unless it
    /// continues a sequence.
    pub fn preserve_spacing(self, preserves_spacing: bool) -> PlannedFaults {
        let last_step_ns =
            if preserves_spacing { self.steps.back().map(|(at_ns, _)| *at_ns) } else { None };
        PlannedFaults { last_step_ns, ..self }
    }

    /// Sets the start time of the last episode's final faults. Those are neither delayed nor
    /// skipped, and the others end before them. Call it after [`PlannedFaults::preserve_spacing`].
    pub(crate) fn closing_at(self, closing_ms: Option<u64>) -> PlannedFaults {
        let Some(closing_ns) = closing_ms.map(|ms| ms * NANOSECONDS_PER_MILLISECOND) else {
            return self;
        };
        let last_step_ns =
            self.steps.iter().map(|(at_ns, _)| *at_ns).rfind(|at_ns| *at_ns < closing_ns);
        PlannedFaults { closing_ns, last_step_ns, ..self }
    }

    /// Delays all faults until the workload works: it has had so many answers, and one to each
    /// function that it has tried. Has no effect unless spacing is preserved.
    pub(crate) fn after_answers(self, awaited_answers: u64) -> PlannedFaults {
        PlannedFaults { awaited_answers, ..self }
    }

    fn await_workload(&mut self, now_ns: u64) {
        let Some((next_ns, _)) = self.steps.front() else { return };
        let works = self.tally.answers >= self.awaited_answers
            && self.tally.is_answered.values().all(|is_answered| *is_answered);
        if !works && self.awaited_answers > 0 && self.begun == 0 {
            // A simulated run wakes then anyway, so a list of these faults replays it.
            let wakes_ns = (now_ns + 1).next_multiple_of(IDLE_POLL_INTERVAL_NS);
            self.delay(wakes_ns.saturating_sub(*next_ns));
        }
    }

    /// If the next step is late, delays the remaining steps by as much as its lateness exceeds
    /// `MAX_LATENESS_NS`.
    fn postpone(&mut self, now_ns: u64) {
        let Some((next_ns, _)) = self.steps.front() else { return };
        self.delay(now_ns.saturating_sub(*next_ns).saturating_sub(MAX_LATENESS_NS));
    }

    /// Delays the remaining steps, if spacing is preserved. O(steps), or O(1) for no delay.
    fn delay(&mut self, by_ns: u64) {
        // Round down to milliseconds, so that a fault list can express the new times.
        let by_ns = by_ns - by_ns % NANOSECONDS_PER_MILLISECOND;
        let (Some(last_ns), 1..) = (self.last_step_ns, by_ns) else { return };
        for (at_ns, _) in self.steps.iter_mut().take_while(|(at_ns, _)| *at_ns < last_ns) {
            *at_ns = at_ns.saturating_add(by_ns).min(last_ns);
        }
    }

    /// Sets where to note when each step was due.
    pub(crate) fn with_due_times(self, due_times: DueTimes) -> PlannedFaults {
        PlannedFaults { due_times, ..self }
    }

    /// Sets the outage budget. While it is spent, active faults are undone early and due faults are
    /// skipped.
    pub(crate) fn within(mut self, budget: Option<OutageBudget>) -> PlannedFaults {
        self.tally.budget = budget;
        self
    }

    /// Lets each fault at an I/O point stay armed until it fires, or until the last step of a plan,
    /// or the end of the run. The steps of a sequence and the faults that follow a condition keep
    /// their ends.
    pub(crate) fn waiting_for_points(self, has_fired: HasFired) -> PlannedFaults {
        let waits = |fault: &&Scheduled| {
            let has_fixed_end =
                fault.sequence_at_ms.is_some() || matches!(fault.trigger, Some(Trigger::While(_)));
            let Fault::IoPoint { action, .. } = fault.fault else {
                return !has_fixed_end && matches!(fault.fault, Fault::Message { .. });
            };
            // A corruption does not wait for its point, and a delay hits no process.
            !has_fixed_end && (action.kills() || action == PointAction::Error)
        };
        let armed = self.all.values().filter(waits).map(|fault| (fault.id, None)).insert_all();
        PlannedFaults { has_fired: Some(has_fired), armed, ..self }
    }

    /// Postpones the undo that is due, if its fault is still armed. Once an overdue fault has fired
    /// on one node, the others get a third of its duration to reach the point too. Returns `None`
    /// if nothing was postponed.
    fn keep_armed(&mut self, now_ns: u64) -> Option<()> {
        let has_fired = self.has_fired.as_ref()?;
        let last_ns = self.last_step_ns.unwrap_or(self.ends_ns);
        let (_, due) = self.steps.front().filter(|(at_ns, _)| *at_ns <= now_ns)?;
        let (id, _) = step_of(&due.value).filter(|(_, action)| *action == Action::Undo)?;
        let idle_ns = self.armed.remove(&id)?;
        let fault = &self.all[&id];
        let is_idle = !has_fired(fault);
        let idle_ns = if is_idle {
            Some((idle_ns.map_or(now_ns, |(from_ns, _)| from_ns), now_ns))
        } else {
            idle_ns
        };
        let (from_ns, until_ns) = idle_ns?;
        let idle_ms =
            (from_ns / NANOSECONDS_PER_MILLISECOND, until_ns / NANOSECONDS_PER_MILLISECOND);
        let undo = operation_with(Action::Undo, fault, Some(idle_ms));
        let rest_ns = if is_idle { ARMED_POLL_INTERVAL_NS } else { duration_ns(fault) / 3 };
        if is_idle && now_ns < last_ns {
            self.armed.insert(id, idle_ns);
        }
        self.steps.pop_front();
        self.plan(now_ns.saturating_add(rest_ns).min(last_ns).max(now_ns), undo);
        Some(())
    }

    /// Sets the function that returns the faults to keep. It is polled every 10 ms, and before each
    /// fault begins.
    pub(crate) fn with_kept_faults(self, ask: Option<PollKept>) -> PlannedFaults {
        PlannedFaults { kept_poll: ask.map(|ask| (ask, 0)), ..self }
    }

    /// Polls for the faults to keep, and skips or ends all others. Returns when to poll again.
    fn check_kept(&mut self, now_ns: u64) -> Option<u64> {
        let (ask, polls_at_ns) = self.kept_poll?;
        // The outage budget is checked at whole seconds, which are multiples of this interval. So a
        // run wakes at the same times with planned faults as with a fault list, which has no
        // budget.
        let intervals = if crate::idle::lateness().as_secs() > 0 { 10 } else { 1 };
        let wakes_ns = (now_ns + 1).next_multiple_of(intervals * IDLE_POLL_INTERVAL_NS);
        if now_ns < polls_at_ns && self.due(now_ns).is_none() {
            return Some(wakes_ns);
        }
        let Some(kept) = ask() else {
            self.kept_poll = Some((ask, (now_ns + 1).next_multiple_of(POLL_INTERVAL_NS)));
            return Some(wakes_ns);
        };
        let is_dropped = |id: u64| !kept.contains(&id);
        self.kept_poll = None;
        let mut skipped = self.not_begun();
        skipped.retain(|id| is_dropped(*id));
        lock(&self.skipped_faults.0).extend(skipped.iter().map(|id| (*id, self.all[id].clone())));
        self.armed.retain(|id, _| !is_dropped(*id));
        self.waiting.retain(|waiting| !is_dropped(waiting.fault.id));
        self.held.retain(|(.., fault)| !skipped.contains(&fault.id));
        self.steps
            .retain(|(_, op)| step_of(&op.value).is_none_or(|(id, _)| !skipped.contains(&id)));
        for (ends_ns, ..) in self.held.iter_mut().filter(|(.., fault)| is_dropped(fault.id)) {
            *ends_ns = now_ns;
        }
        self.end_now(now_ns, is_dropped);
        None
    }

    /// Returns the IDs of the faults whose `apply` is still planned.
    fn not_begun(&self) -> BTreeSet<u64> {
        let steps = self.steps.iter().filter_map(|(_, op)| step_of(&op.value));
        steps.filter(|(_, action)| *action == Action::Apply).map(|(id, _)| id).collect()
    }

    /// Moves the steps of the chosen faults to the present.
    fn end_now(&mut self, now_ns: u64, is_chosen: impl Fn(u64) -> bool) {
        for (at_ns, op) in &mut self.steps {
            if step_of(&op.value).is_some_and(|(id, _)| is_chosen(id)) {
                *at_ns = now_ns.min(*at_ns);
            }
        }
        // The sort must be stable: undoing a membership change may depend on an earlier partition
        // having ended.
        self.steps.make_contiguous().shared_sort_by_key(|(at_ns, _)| *at_ns);
    }

    /// Suspends or resumes faults according to the budget. Returns when to check again.
    fn check_budget(&mut self, now_ns: u64) -> Option<u64> {
        let budget = self.tally.budget?;
        let was_suspended = std::mem::replace(
            &mut self.is_suspended,
            now_ns < self.closing_ns && budget.is_spent(now_ns),
        );
        if self.is_suspended && !was_suspended {
            let later = self.not_begun();
            self.end_now(now_ns, |id| !later.contains(&id));
        }
        Some(OutageBudget::next_second_ns(now_ns))
    }

    fn skip(&mut self, now_ns: u64) {
        while let Some(fault) =
            self.due(now_ns).filter(|fault| self.is_skipped(fault, now_ns)).cloned()
        {
            self.steps.retain(|(_, op)| step_of(&op.value).is_none_or(|(id, _)| id != fault.id));
            lock(&self.skipped_faults.0).insert(fault.id, fault);
        }
    }

    /// Returns whether to skip a fault that is due. A sequence that is merely late is completed,
    /// because its first steps test little without the others.
    fn is_skipped(&self, fault: &Scheduled, now_ns: u64) -> bool {
        let is_in_sequence = |id: &u64| {
            self.all.get(id).is_some_and(|other| other.sequence_at_ms == fault.sequence_at_ms)
        };
        let has_begun =
            || fault.sequence_at_ms.is_some() && self.tally.applied.iter().any(is_in_sequence);
        let is_closing = fault.at_ms.saturating_mul(NANOSECONDS_PER_MILLISECOND) >= self.closing_ns;
        let is_too_late = !is_closing && self.last_step_ns.is_some_and(|last_ns| now_ns >= last_ns);
        if fault.trigger.is_some() {
            return false;
        }
        if self.is_suspended {
            return true;
        }
        is_too_late && !has_begun()
    }

    /// Returns the next step's fault, if that step is an `apply` that is due.
    fn due(&self, now_ns: u64) -> Option<&Scheduled> {
        let (_, op) = self.steps.front().filter(|(at_ns, _)| *at_ns <= now_ns)?;
        let (id, action) = step_of(&op.value)?;
        if action == Action::Apply { self.all.get(&id) } else { None }
    }

    /// Returns a live view of the faults that have not been injected.
    pub fn skipped_faults(&self) -> SkippedFaults {
        self.skipped_faults.clone()
    }

    fn is_watching(&self) -> bool {
        !self.waiting.is_empty() || !self.held.is_empty()
    }

    /// Schedules the faults whose trigger has fired, and the undo of each `while` fault whose
    /// condition no longer holds or whose duration is over.
    fn check_triggers(&mut self, now_ns: u64) {
        if !self.is_watching() || now_ns < self.checks_at_ns {
            return;
        }
        self.checks_at_ns = now_ns.saturating_add(POLL_INTERVAL_NS);
        let signals = (self.signals)();
        let left_ns = self.ends_ns.saturating_sub(now_ns);
        for mut waiting in std::mem::take(&mut self.waiting) {
            let at_ns = waiting.fault.at_ms.saturating_mul(NANOSECONDS_PER_MILLISECOND);
            if left_ns < MIN_DURATION_NS.min(duration_ns(&waiting.fault)) {
                // Too late: the fault stays listed as not injected.
            } else if now_ns >= at_ns && has_fired(&mut waiting, &self.tally, &signals) {
                self.begin(now_ns, waiting);
            } else {
                self.waiting.push(waiting);
            }
        }
        for (ends_ns, condition, fault) in std::mem::take(&mut self.held) {
            if now_ns >= ends_ns || holds(&condition, &signals) == Some(false) {
                self.plan(now_ns, operation(Action::Undo, &fault));
            } else {
                self.held.push((ends_ns, condition, fault));
            }
        }
    }

    fn begin(&mut self, now_ns: u64, ArmedFault { fault, trigger, .. }: ArmedFault) {
        lock(&self.skipped_faults.0).remove(&fault.id);
        self.plan(now_ns, operation(Action::Apply, &fault));
        let ends_ns = now_ns.saturating_add(duration_ns(&fault)).min(self.ends_ns);
        match trigger {
            Trigger::After(_) => self.plan(ends_ns, operation(Action::Undo, &fault)),
            Trigger::While(condition) => self.held.push((ends_ns, condition, fault)),
        }
    }

    fn retry_failed_undos(&mut self, now_ns: u64) {
        let not_undone = std::mem::take(&mut self.tally.not_undone);
        for id in not_undone {
            let Some(fault) = self.all.get(&id) else { continue };
            let op = operation(Action::Undo, fault);
            let tried = self.retries.entry(id).or_default();
            let again_ns = now_ns.saturating_add(RETRY_AFTER_NS << (*tried).min(8));
            *tried += 1;
            // After the end of the run, `heal` undoes whatever is left.
            if again_ns < self.ends_ns {
                self.plan(again_ns, op);
            }
        }
    }

    /// Inserts a step after those planned for the same time.
    fn plan(&mut self, at_ns: u64, op: Op) {
        let position = self.steps.partition_point(|(planned_ns, _)| *planned_ns <= at_ns);
        self.steps.insert(position, (at_ns, op));
    }
}

fn has_fired(waiting: &mut ArmedFault, tally: &Tally, signals: &ClusterSignals) -> bool {
    let (before, then) = &*waiting.since.get_or_insert_with(|| (tally.clone(), signals.clone()));
    let has_recurred = |name: &str| {
        let count =
            |signals: &ClusterSignals| signals.states.get(name).map_or(0, |state| state.count);
        count(signals) > count(then)
    };
    match waiting.trigger {
        Trigger::While(ref condition) => {
            holds(condition, signals).unwrap_or_else(|| has_recurred(&condition.to_string()))
        }
        Trigger::After(TriggerEvent::State(ref name)) => has_recurred(name),
        // Compare terms, not nodes: a leader may only have been unreachable for a while.
        Trigger::After(TriggerEvent::NewLeader) => signals.newest_term_led > then.newest_term_led,
        Trigger::After(TriggerEvent::OperationsFailed(count)) => {
            tally.not_ok - before.not_ok >= count
        }
        Trigger::After(TriggerEvent::OperationsCompleted(count)) => {
            tally.completed - before.completed >= count
        }
        Trigger::After(TriggerEvent::FaultApplied(fault)) => tally.applied.contains(&fault),
        Trigger::After(TriggerEvent::FaultUndone(fault)) => tally.undone.contains(&fault),
    }
}

/// Returns whether `condition` holds now. Returns `None` for a state that is recognized by a log
/// line, because the log shows only when it begins. A state in the system's description takes
/// precedence over a built-in condition of the same name.
fn holds(condition: &Condition, signals: &ClusterSignals) -> Option<bool> {
    match (signals.states.get(&condition.to_string()), condition) {
        (Some(state), _) => state.holds,
        (None, Condition::SnapshotInFlight) => Some(signals.snapshot_in_flight),
        (None, Condition::NoLeader) => Some(signals.leader.is_none()),
        (None, Condition::State(_)) => Some(false),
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
        self.await_workload(context.time_ns);
        self.check_triggers(context.time_ns);
        let wakes_ns = [self.check_budget(context.time_ns), self.check_kept(context.time_ns)];
        let is_any_free = durations::free_nemeses(context).next().is_some();
        // Early undos and retries are scheduled from the current time, so they must not be
        // postponed.
        let is_concurrent = context.threads().nemesis_count() > 1;
        if is_concurrent && !self.is_suspended {
            self.keep_durations(context);
        } else if is_any_free && !self.is_suspended {
            self.postpone(context.time_ns);
        }
        self.tally.newly_applied.clear();
        self.retry_failed_undos(context.time_ns);
        self.skip(context.time_ns);
        while self.keep_armed(context.time_ns).is_some() {
            self.skip(context.time_ns);
        }
        let next_check_ns = self.is_watching().then_some(self.checks_at_ns);
        let next_step_ns = self
            .next_step(context)
            .map(|at| wakes_ns.into_iter().flatten().fold(self.steps[at].0, u64::min));
        match (next_step_ns, next_check_ns) {
            (None, None) if self.begun == self.tally.ended => Peek::Exhausted,
            // The operation in flight may fail and need a retry.
            (None, None) => Peek::Pending,
            _ if !is_any_free => Peek::Pending,
            (step_ns, poll_ns) => {
                let at_ns = step_ns.into_iter().chain(poll_ns).min().unwrap_or(context.time_ns);
                Peek::At(at_ns.max(context.time_ns))
            }
        }
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let step = self.next_step(context).and_then(|position| self.steps.remove(position));
        let (due_ns, op) = step.expect("take follows a successful peek");
        self.due_times.note(&op.value, due_ns / NANOSECONDS_PER_MILLISECOND);
        let thread = durations::free_nemeses(context)
            .next()
            .expect("a step is chosen only if a thread is free");
        self.begun += 1;
        Invocation { thread, process: context.process(thread), op }
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        self.tally.count(event, context.time_ns);
    }
}

impl Tally {
    fn count(&mut self, event: &Event, now_ns: u64) {
        if let Process::Client(_) = event.process {
            self.completed += 1;
            self.not_ok += u64::from(event.kind != EventKind::Ok);
            let is_answer = labrys_history::is_answer(event.kind, event.error());
            let is_lacking = event.error().and_then(Value::as_text) == Some(UNSUPPORTED_OPERATION);
            self.answers += u64::from(is_answer);
            *self.is_answered.entry(event.f.clone()).or_default() |= is_answer || is_lacking;
            if let Some(budget) = self.budget.as_mut()
                && event.kind == EventKind::Ok
            {
                budget.record_success(now_ns);
            }
            return;
        }
        let Some((id, action)) = step_of(&event.value) else { return };
        self.ended += 1;
        match (action, event.error()) {
            (Action::Apply, None) => {
                self.applied.insert(id);
                self.newly_applied.push((id, now_ns));
            }
            (Action::Undo, None) => drop(self.undone.insert(id)),
            (Action::Undo, Some(_)) => self.not_undone.push(id),
            (Action::Apply, Some(_)) => {}
        }
    }
}

#[cfg(test)]
mod tests;
