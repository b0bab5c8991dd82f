//! [`PlannedFaults`]: a schedule as a generator of the nemesis thread.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use labrys_history::{Event, EventKind, Process, Value};
use labrys_nemesis::{Condition, Happening, Schedule, Scheduled, Trigger};
use labrys_testbed::process::lock;
use labrys_workloads::Op;
use labrys_workloads::generator::{
    BoxGenerator, Context, Generator, GeneratorExt, Invocation, Peek, Thread, nemesis,
};

use super::budget::OutageBudget;
use crate::system::ClusterSignals;

/// What an operation of the nemesis does to its fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Undo it. Before `Apply` at the same time: what ends then makes room for what begins.
    Undo,
    /// Apply it.
    Apply,
}

impl Action {
    /// The word in the history: `apply`, `undo`.
    pub fn name(self) -> &'static str {
        match self {
            Action::Apply => "apply",
            Action::Undo => "undo",
        }
    }
}

/// What the cluster is doing, for faults that wait for it.
pub type Signals = Arc<dyn Fn() -> ClusterSignals + Send + Sync>;

/// A schedule, as operations of the nemesis thread: each fault is applied at its time and undone at the end of its duration.
/// If the nemesis falls behind, its operations come as soon as it is free, in order; but see [`PlannedFaults::keeping_distances`] and
/// the outage budget of real runs.
///
/// A fault that waits for something is applied when that is so, and undone its duration later, or when it is so no more if that is
/// what it waited for. Whether it is so is looked at every 10 ms. It ends with the run at the latest, and does not begin if less than a
/// second of its time is left by then: it would meet no operation.
///
/// A fault that could not be undone is tried again after 0.5 s, and then after twice as long each time, while the run lasts.
pub struct PlannedFaults {
    steps: VecDeque<(u64, Op)>,
    all: BTreeMap<u64, Scheduled>,
    begun: u64,
    /// How often the undoing of a fault has been tried again.
    retries: BTreeMap<u64, u32>,
    waiting: Vec<Waiting>,
    /// Active while their condition holds, with the time at which they end in any case.
    held: Vec<(u64, Condition, Scheduled)>,
    signals: Signals,
    tally: Arc<Mutex<Tally>>,
    unmet: Unmet,
    checks_at_ns: u64,
    ends_ns: u64,
    /// If steps keep their distances: when the last one is planned.
    last_step_ns: Option<u64>,
    /// Whether the outage budget was spent when that was looked at last.
    rests: bool,
}

const NANOSECONDS_PER_MILLISECOND: u64 = 1_000_000;

const CHECK_EVERY_NS: u64 = 10 * NANOSECONDS_PER_MILLISECOND;

/// A fault that waits and would have less of its time before the end of the run does not begin.
const LEAST_NS: u64 = 1_000 * NANOSECONDS_PER_MILLISECOND;

/// A step may be so late without moving those after it. Most steps take less than that, and several may be planned for the same moment.
const LATE_NS: u64 = 50 * NANOSECONDS_PER_MILLISECOND;

const RETRY_AFTER_NS: u64 = 500 * NANOSECONDS_PER_MILLISECOND;

struct Waiting {
    fault: Scheduled,
    trigger: Trigger,
    /// What was so when it began to wait.
    since: Option<(Tally, ClusterSignals)>,
}

/// What has happened so far, as the generator was told.
#[derive(Clone, Debug, Default)]
struct Tally {
    completed: u64,
    not_ok: u64,
    applied: BTreeSet<u64>,
    undone: BTreeSet<u64>,
    /// Steps of faults that came to their end, well or not.
    ended: u64,
    /// The faults that could not be undone, since that was looked at last.
    not_undone: Vec<u64>,
    budget: Option<OutageBudget>,
}

/// The faults that still wait, waited in vain, or were skipped.
#[derive(Clone, Debug, Default)]
pub struct Unmet(Arc<Mutex<BTreeMap<u64, Scheduled>>>);

impl Unmet {
    /// By number.
    pub fn faults(&self) -> Vec<Scheduled> {
        lock(&self.0).values().cloned().collect()
    }

    /// What the history is to say of such a fault: the convention that checkers read.
    pub fn describe(fault: &Scheduled) -> Value {
        let waited_for = fault.trigger.map_or("the nemesis".to_owned(), |trigger| trigger.to_string());
        Value::fields([
            ("fault", Value::Int(i64::try_from(fault.id).unwrap_or(i64::MAX))),
            ("kind", Value::from(fault.fault.family().to_string())),
            ("waited-for", Value::from(waited_for)),
        ])
    }
}

impl PlannedFaults {
    /// The steps of `schedule`, in order of time; what waits for something waits until `ends_ms`. O(n log n).
    pub fn new(schedule: &Schedule, ends_ms: u64, signals: Signals) -> PlannedFaults {
        let mut steps: Vec<(u64, Action, &Scheduled)> = Vec::with_capacity(schedule.faults.len() * 2);
        for fault in schedule.faults.iter().filter(|fault| fault.trigger.is_none()) {
            steps.push((fault.at_ms, Action::Apply, fault));
            steps.push((fault.at_ms.saturating_add(fault.duration_ms), Action::Undo, fault));
        }
        steps.sort_by_key(|(at_ms, action, fault)| (*at_ms, *action, fault.id));
        let operation = |(at_ms, action, fault): (u64, Action, &Scheduled)| {
            (at_ms.saturating_mul(NANOSECONDS_PER_MILLISECOND), operation(action, fault))
        };
        let waits = |fault: &Scheduled| {
            let trigger = fault.trigger?;
            Some(Waiting { fault: fault.clone(), trigger, since: None })
        };
        let waiting: Vec<Waiting> = schedule.faults.iter().filter_map(waits).collect();
        let unmet = waiting.iter().map(|waiting| (waiting.fault.id, waiting.fault.clone())).collect();
        PlannedFaults {
            steps: steps.into_iter().map(operation).collect(),
            all: schedule.faults.iter().map(|fault| (fault.id, fault.clone())).collect(),
            begun: 0,
            retries: BTreeMap::new(),
            waiting,
            held: Vec::new(),
            signals,
            tally: Arc::default(),
            unmet: Unmet(Arc::new(Mutex::new(unmet))),
            checks_at_ns: 0,
            ends_ns: ends_ms.saturating_mul(NANOSECONDS_PER_MILLISECOND),
            last_step_ns: None,
            rests: false,
        }
    }

    /// Whether a step that is late moves all steps after it. Otherwise the steps that fell due meanwhile come at once, one after the other: a fault is
    /// undone before the cluster has noticed it, and a sequence loses its meaning. No step is moved beyond the planned time of the last one, so that the
    /// run ends without faults; a fault that would begin then is skipped.
    pub fn keeping_distances(self, keeps_distances: bool) -> PlannedFaults {
        let last_step_ns = self.steps.back().map(|(at_ns, _)| *at_ns).filter(|_| keeps_distances);
        PlannedFaults { last_step_ns, ..self }
    }

    /// O(steps) if the next step is late, else O(1).
    fn postpone(&mut self, now_ns: u64) {
        let (Some(last_ns), Some((next_ns, _))) = (self.last_step_ns, self.steps.front()) else { return };
        let Some(by_ns) = now_ns.saturating_sub(*next_ns).checked_sub(LATE_NS) else { return };
        for (at_ns, _) in self.steps.iter_mut().take_while(|(at_ns, _)| *at_ns < last_ns) {
            *at_ns = at_ns.saturating_add(by_ns).min(last_ns);
        }
    }

    /// While `budget` is spent, no fault is active: those that are, are undone early, and those that are due are skipped.
    pub(crate) fn within(self, budget: Option<OutageBudget>) -> PlannedFaults {
        lock(&self.tally).budget = budget;
        self
    }

    /// Begins or ends a rest. The result is when that can happen next, without a success.
    fn check_budget(&mut self, now_ns: u64) -> Option<u64> {
        let budget = lock(&self.tally).budget?;
        let rested = std::mem::replace(&mut self.rests, budget.is_spent(now_ns));
        if self.rests && !rested {
            let steps = self.steps.iter().filter_map(|(_, op)| step_of(&op.value));
            let later: BTreeSet<u64> =
                steps.filter(|(_, action)| *action == Action::Apply).map(|(id, _)| id).collect();
            for (at_ns, op) in &mut self.steps {
                if step_of(&op.value).is_some_and(|(id, _)| !later.contains(&id)) {
                    *at_ns = now_ns.min(*at_ns);
                }
            }
            // Stable: to undo a change of the members, the partition that was to end before it must have ended.
            self.steps.make_contiguous().sort_by_key(|(at_ns, _)| *at_ns);
        }
        Some(OutageBudget::next_second_ns(now_ns))
    }

    fn skip(&mut self, now_ns: u64) {
        let is_skipped = self.rests || self.last_step_ns.is_some_and(|last_ns| now_ns >= last_ns);
        while let Some(fault) =
            self.due(now_ns).filter(|fault| is_skipped && fault.trigger.is_none()).cloned()
        {
            self.steps.retain(|(_, op)| step_of(&op.value).is_none_or(|(id, _)| id != fault.id));
            lock(&self.unmet.0).insert(fault.id, fault);
        }
    }

    /// The fault that is to be applied now, if that is the next step.
    fn due(&self, now_ns: u64) -> Option<&Scheduled> {
        let (_, op) = self.steps.front().filter(|(at_ns, _)| *at_ns <= now_ns)?;
        let (id, action) = step_of(&op.value)?;
        self.all.get(&id).filter(|_| action == Action::Apply)
    }

    /// Those that still wait, live.
    pub fn unmet(&self) -> Unmet {
        self.unmet.clone()
    }

    /// On the nemesis thread, told of everything that happens in the run.
    pub fn boxed(self) -> BoxGenerator {
        let tally = Arc::clone(&self.tally);
        Tallying { inner: nemesis(self), tally }.boxed()
    }

    fn is_watching(&self) -> bool {
        !self.waiting.is_empty() || !self.held.is_empty()
    }

    /// What has come is to be done, and what holds no more is to be undone.
    fn check_triggers(&mut self, now_ns: u64) {
        if !self.is_watching() || now_ns < self.checks_at_ns {
            return;
        }
        self.checks_at_ns = now_ns.saturating_add(CHECK_EVERY_NS);
        let (tally, signals) = (lock(&self.tally).clone(), (self.signals)());
        let left_ns = self.ends_ns.saturating_sub(now_ns);
        for mut waiting in std::mem::take(&mut self.waiting) {
            let at_ns = waiting.fault.at_ms.saturating_mul(NANOSECONDS_PER_MILLISECOND);
            if left_ns < LEAST_NS.min(duration_ns(&waiting.fault)) {
                // It is too late for it; that it never came is known.
            } else if now_ns >= at_ns && has_come(&mut waiting, &tally, &signals) {
                self.begin(now_ns, waiting);
            } else {
                self.waiting.push(waiting);
            }
        }
        for (ends_ns, condition, fault) in std::mem::take(&mut self.held) {
            if now_ns >= ends_ns || !holds(condition, &signals) {
                self.plan(now_ns, operation(Action::Undo, &fault));
            } else {
                self.held.push((ends_ns, condition, fault));
            }
        }
    }

    fn begin(&mut self, now_ns: u64, Waiting { fault, trigger, .. }: Waiting) {
        lock(&self.unmet.0).remove(&fault.id);
        self.plan(now_ns, operation(Action::Apply, &fault));
        let ends_ns = now_ns.saturating_add(duration_ns(&fault)).min(self.ends_ns);
        match trigger {
            Trigger::After(_) => self.plan(ends_ns, operation(Action::Undo, &fault)),
            Trigger::While(condition) => self.held.push((ends_ns, condition, fault)),
        }
    }

    fn try_again(&mut self, now_ns: u64) {
        let not_undone = std::mem::take(&mut lock(&self.tally).not_undone);
        for id in not_undone {
            let Some(fault) = self.all.get(&id) else { continue };
            let op = operation(Action::Undo, fault);
            let tried = self.retries.entry(id).or_default();
            let again_ns = now_ns.saturating_add(RETRY_AFTER_NS << (*tried).min(8));
            *tried += 1;
            // What is there at the end is undone then, whatever it is.
            if again_ns < self.ends_ns {
                self.plan(again_ns, op);
            }
        }
    }

    /// Behind what is planned for the same time.
    fn plan(&mut self, at_ns: u64, op: Op) {
        let position = self.steps.partition_point(|(planned_ns, _)| *planned_ns <= at_ns);
        self.steps.insert(position, (at_ns, op));
    }
}

fn has_come(waiting: &mut Waiting, tally: &Tally, signals: &ClusterSignals) -> bool {
    let (before, then) = waiting.since.get_or_insert_with(|| (tally.clone(), signals.clone()));
    match waiting.trigger {
        Trigger::While(condition) => holds(condition, signals),
        // Not who is seen to lead now and was not then: he may have been out of sight.
        Trigger::After(Happening::NewLeader) => signals.newest_term_led > then.newest_term_led,
        Trigger::After(Happening::OperationsFailed(many)) => tally.not_ok - before.not_ok >= many,
        Trigger::After(Happening::OperationsCompleted(many)) => tally.completed - before.completed >= many,
        Trigger::After(Happening::FaultApplied(fault)) => tally.applied.contains(&fault),
        Trigger::After(Happening::FaultUndone(fault)) => tally.undone.contains(&fault),
    }
}

fn holds(condition: Condition, signals: &ClusterSignals) -> bool {
    match condition {
        Condition::SnapshotInFlight => signals.snapshot_in_flight,
        Condition::NoLeader => signals.leader.is_none(),
    }
}

fn duration_ns(fault: &Scheduled) -> u64 {
    fault.duration_ms.saturating_mul(NANOSECONDS_PER_MILLISECOND)
}

/// The operation of the nemesis thread that does `action` to `fault`.
pub fn operation(action: Action, fault: &Scheduled) -> Op {
    let value = Value::fields([
        ("fault", Value::Int(i64::try_from(fault.id).unwrap_or(i64::MAX))),
        ("action", Value::from(action.name())),
        ("phase", Value::from("invoke")),
    ]);
    Op::new(fault.fault.family().to_string(), value)
}

/// Of which fault an operation of the nemesis thread is, and what it does to it.
pub fn step_of(value: &Value) -> Option<(u64, Action)> {
    let id = u64::try_from(value.get("fault")?.as_int()?).ok()?;
    let word = value.get("action")?.as_text()?;
    [Action::Undo, Action::Apply].into_iter().find(|action| action.name() == word).map(|action| (id, action))
}

impl Generator for PlannedFaults {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        self.check_triggers(context.time_ns);
        let budget_ns = self.check_budget(context.time_ns);
        // The steps of a rest, and new attempts, have their times from now, and not from the plan.
        if context.any_free() && !self.rests {
            self.postpone(context.time_ns);
        }
        self.try_again(context.time_ns);
        self.skip(context.time_ns);
        let next_check_ns = self.is_watching().then_some(self.checks_at_ns);
        let next_step_ns = self.steps.front().map(|(at_ns, _)| budget_ns.unwrap_or(u64::MAX).min(*at_ns));
        match (next_step_ns, next_check_ns) {
            (None, None) if self.begun == lock(&self.tally).ended => Peek::Exhausted,
            // What is being done may fail, and is tried again then.
            (None, None) => Peek::Pending,
            _ if !context.any_free() => Peek::Pending,
            (step_ns, look_ns) => {
                let at_ns = step_ns.into_iter().chain(look_ns).min().unwrap_or(context.time_ns);
                Peek::At(at_ns.max(context.time_ns))
            }
        }
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let (_, op) = self.steps.pop_front().expect("take comes after a peek that said when");
        self.begun += 1;
        Invocation { thread: Thread::Nemesis, process: context.process(Thread::Nemesis), op }
    }
}

/// Counts the completions of all threads on their way to a generator of one.
struct Tallying<G> {
    inner: G,
    tally: Arc<Mutex<Tally>>,
}

impl<G: Generator> Generator for Tallying<G> {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        self.inner.peek(context)
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        self.inner.take(context)
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        lock(&self.tally).count(event, context.time_ns);
        self.inner.update(context, event);
    }
}

impl Tally {
    fn count(&mut self, event: &Event, now_ns: u64) {
        if let Process::Client(_) = event.process {
            self.completed += 1;
            self.not_ok += u64::from(event.kind != EventKind::Ok);
            if let Some(budget) = self.budget.as_mut().filter(|_| event.kind == EventKind::Ok) {
                budget.note_success(now_ns);
            }
            return;
        }
        let Some((id, action)) = step_of(&event.value) else { return };
        self.ended += 1;
        match (action, event.error()) {
            (Action::Apply, None) => drop(self.applied.insert(id)),
            (Action::Undo, None) => drop(self.undone.insert(id)),
            (Action::Undo, Some(_)) => self.not_undone.push(id),
            (Action::Apply, Some(_)) => {}
        }
    }
}

#[cfg(test)]
mod tests;
