//! [`FaultDriver`]: the one door through which faults begin and end.
//!
//! The plan of a run, its suite, the liveness check, `labrys system check` and the user's programs
//! are all its clients. It resolves targets, passes each step to the nemesis or to the user's
//! program, and records it in the history. A fault that has ended is appended to `schedule.jsonl`.

mod connection;
mod events;
mod healing;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use async_trait::async_trait;
use labrys_faults::lines::FileError;
use labrys_faults::plan::{Plan, ReachedPoint};
use labrys_faults::types::{
    Fault, FaultReport, InjectedFault, Nodes, Request, ScheduleWriter, Scheduled,
};
use labrys_history::faults::{Action, FaultEvent, Phase};
use labrys_history::{Clock, Event};
use labrys_host::DaemonSpec;
use labrys_nemesis::{Resolver, View};
use labrys_seed::Seed;
use labrys_sort::InsertAll as _;
use labrys_testbed::FaultLink;
use labrys_testbed::process::lock;
use labrys_workloads::Op;
use labrys_workloads::generator::Threads;

use self::connection::Connection;
pub use self::events::describe;
use super::due::DueTimes;
use super::implied::Ended;
use super::io_points::IoPoints;
use super::link::EXIT_TIMEOUT;
use super::triggers::Happened;
use crate::interpreter::{EventSink, NemesisDriver};

/// A callback that returns the state of the cluster that the targets of a fault depend on. It is
/// also told whether the fault is in the plan.
pub(crate) type Look = Box<dyn Fn(&Scheduled, bool) -> View + Send + Sync>;

/// A callback that precedes each step of the nemesis, and gets the id of the fault.
pub(crate) type BeforeStep = Box<dyn Fn(u64, &Fault<Nodes>, Action) + Send + Sync>;

/// Performs the faults that the user has written. Their steps call the driver in turn.
pub(crate) trait UserFaults: Send + Sync {
    /// Begins the [`Fault::Own`] with this id.
    fn begin(
        &self,
        driver: &FaultDriver,
        id: u64,
        name: &str,
        seed: Option<u32>,
        targets: &[String],
    ) -> Result<OwnEffect>;

    /// Prepares for a fault that runs one of the user's commands on `nodes`.
    fn begin_command(&self, driver: &FaultDriver, id: u64, nodes: &[String]) -> Result<()>;

    /// Ends a fault, which has a `name` unless it is a command, and heals what it has left.
    fn end(&self, driver: &FaultDriver, id: u64, name: Option<&str>) -> Result<()>;

    /// Notes that a fault will never end, so that the nodes are not to blame for what follows.
    fn abandon(&self);

    /// Returns whether [`UserFaults::abandon`] has been called.
    fn is_abandoned(&self) -> bool;

    /// Returns whether the run is stopping, so that retries should not delay it.
    fn is_stopping(&self) -> bool;
}

/// What one of the user's own faults has done.
pub(crate) struct OwnEffect {
    pub nodes: Vec<String>,
    /// Completes a sentence that begins with its name.
    pub result: String,
    pub progress: OwnProgress,
}

/// How far one turn of a user's fault has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OwnProgress {
    /// It has declined, or has given up before its first step.
    Nothing,
    /// It has given up after some steps. A replay needs those, but the fault has not been tested.
    Partial,
    Complete,
}

/// What a [`FaultDriver`] works with.
pub(crate) struct DriverParts<'a> {
    pub nemesis: Box<dyn FaultLink>,
    pub plan: &'a Plan,
    pub schedule_file: &'a Path,
    pub history: Arc<dyn EventSink>,
    pub clock: Arc<dyn Clock>,
    pub seed: Seed,
    pub look: Look,
    pub before_step: BeforeStep,
    /// Whether planned targets avoid the nodes that are down. Those of the user's schedule do not.
    pub aims_at_live_nodes: bool,
    /// Chooses the I/O point for each `io-point` fault that does not specify one.
    pub io_points: Option<IoPoints>,
    pub user_faults: Option<Arc<dyn UserFaults>>,
}

/// A fault that has begun, or is beginning, and has not ended.
#[derive(Clone)]
struct Active {
    injected: InjectedFault,
    /// The user's fault of which it is a part.
    within: Option<u64>,
    /// The nodes that a user's fault has hit, which need not be its targets.
    hit: Option<Nodes>,
    /// Whether it is a user's fault that has given up after some steps.
    is_partial: bool,
    /// Whether a program has asked for it.
    is_named: bool,
}

struct State {
    writer: ScheduleWriter,
    resolver: Resolver,
    planned: BTreeMap<u64, Scheduled>,
    active: BTreeMap<u64, Active>,
    ended: BTreeMap<u64, Ended>,
    /// The id of the last fault, planned or not.
    last_id: u64,
    happened: Happened,
    failure: Option<anyhow::Error>,
    /// A warning for each fault that could not be undone on time.
    late_ends: BTreeMap<u64, String>,
}

struct Shared {
    nemesis: Connection,
    threads: usize,
    /// Held for reading while the nemesis applies or undoes a fault, and for writing while it
    /// undoes them all.
    steps: RwLock<()>,
    /// Never held while a fault is applied or undone.
    state: Mutex<State>,
    history: Arc<dyn EventSink>,
    clock: Arc<dyn Clock>,
    look: Look,
    before_step: BeforeStep,
    aims_at_live_nodes: bool,
    io_points: Option<IoPoints>,
    user_faults: Option<Arc<dyn UserFaults>>,
    due_times: DueTimes,
}

/// Begins and ends faults, and records each. Its methods block, unless they are `async`.
#[derive(Clone)]
pub struct FaultDriver(Arc<Shared>);

impl FaultDriver {
    pub(crate) fn new(parts: DriverParts<'_>) -> Result<FaultDriver> {
        let planned: BTreeMap<u64, Scheduled> =
            parts.plan.schedule.faults.iter().map(|fault| (fault.id, fault.clone())).insert_all();
        // A user's fault may wait for the cluster, which the end of another fault must not.
        let has_slow_steps = parts.nemesis.is_concurrent()
            || parts
                .plan
                .possible()
                .faults
                .iter()
                .any(|planned| matches!(planned.fault, Fault::Own { .. }));
        let state = State {
            writer: ScheduleWriter::open(parts.schedule_file)?,
            resolver: Resolver::new(parts.seed),
            active: BTreeMap::new(),
            ended: BTreeMap::new(),
            last_id: planned.keys().last().map_or(0, |id| *id),
            planned,
            happened: Happened::default(),
            failure: None,
            late_ends: BTreeMap::new(),
        };
        Ok(FaultDriver(Arc::new(Shared {
            nemesis: Connection::new(parts.nemesis),
            threads: if has_slow_steps { Threads::MAX_NEMESES } else { 1 },
            steps: RwLock::default(),
            state: Mutex::new(state),
            history: parts.history,
            clock: parts.clock,
            look: parts.look,
            before_step: parts.before_step,
            aims_at_live_nodes: parts.aims_at_live_nodes,
            io_points: parts.io_points,
            user_faults: parts.user_faults,
            due_times: DueTimes::default(),
        })))
    }

    /// Begins a fault that is not in the plan, as a part of the user's fault `within`, if any.
    /// Returns its id, its nodes and its evidence so far.
    ///
    /// A replay does not repeat it: whoever has begun it will do so again.
    pub(crate) fn begin(
        &self,
        fault: &Fault,
        within: Option<u64>,
    ) -> Result<(u64, Fault<Nodes>, FaultReport)> {
        let id = self.next_id();
        let resolved = self.resolve(&Scheduled { id, ..Scheduled::at(0, 0, fault.clone()) }, false);
        self.activate(id, None, resolved.clone(), within);
        let invocation = FaultEvent::new(id, Action::Apply, Phase::Invoke, fault.family());
        let (_, outcome) = self.take_step(invocation)?;
        if outcome.is_err() {
            // If this fails too, the fault stays active until the run heals it.
            let _ = self.end(id);
        }
        Ok((id, resolved, outcome?))
    }

    /// Notes that a program has asked for an active fault, so that it must test something.
    pub(crate) fn require(&self, id: u64) {
        lock(&self.0.state).active.entry(id).and_modify(|active| active.is_named = true);
    }

    /// Adds a fault to the plan, and returns it with its id.
    pub(crate) fn plan(&self, fault: Scheduled) -> Scheduled {
        let fault = Scheduled { id: self.next_id(), ..fault };
        lock(&self.0.state).planned.insert(fault.id, fault.clone());
        fault
    }

    pub(crate) fn planned(&self, id: u64) -> Option<Scheduled> {
        lock(&self.0.state).planned.get(&id).cloned()
    }

    /// Returns the leader whose links a sequence of faults has hit last.
    pub(crate) fn last_leader(&self) -> Option<String> {
        lock(&self.0.state).resolver.last_leader().map(str::to_owned)
    }

    /// Returns the I/O points that the nodes have reached.
    pub(crate) fn io_points(&self) -> Vec<ReachedPoint> {
        self.0.io_points.iter().flat_map(IoPoints::of_all_nodes).collect()
    }

    /// Ends a fault, unless it has ended. After an error it stays active.
    pub(crate) fn end(&self, id: u64) -> Result<()> {
        let Some(family) = self.resolved(id).map(|fault| fault.family()) else { return Ok(()) };
        self.take_step(FaultEvent::new(id, Action::Undo, Phase::Invoke, family))?.1.map(drop)
    }

    /// Applies or undoes a planned fault at once. Faults at points need no generator.
    pub async fn step(&self, action: Action, fault: &Scheduled) -> Result<()> {
        self.invoke(&super::operation(action, fault)).await?;
        self.failure().map_or(Ok(()), Err)
    }

    /// Takes a step of the plan, and returns its last event.
    fn take_planned_step(&self, op: &Op) -> Result<Event> {
        let invocation = FaultEvent::read((&events::draft_of(op).at(0, 0)).into());
        let planned = invocation.id.and_then(|id| self.planned(id));
        let (planned, action) =
            planned.zip(invocation.action).context("this is not a step of the plan")?;
        if action == Action::Apply {
            let resolved = self.resolve(&planned, self.0.aims_at_live_nodes);
            self.activate(planned.id, Some(planned.clone()), resolved, None);
        }
        let (event, outcome) = self.take_step(invocation)?;
        let mut state = lock(&self.0.state);
        match outcome {
            Ok(_) if action == Action::Apply => drop(state.happened.applied.insert(planned.id)),
            Ok(_) => drop(state.happened.undone.insert(planned.id)),
            // Whoever performs the user's faults reports their errors.
            Err(_) if matches!(planned.fault, Fault::Own { .. }) => {}
            // The run gets no verdict if a fault cannot be applied, or if `schedule.jsonl` cannot
            // be written: an incomplete schedule would misrepresent the run.
            Err(error) if action == Action::Apply || error.is::<FileError>() => {
                state.failure.get_or_insert(error);
            }
            // A failed undo is retried, at the latest when the run ends.
            Err(_) => {}
        }
        Ok(event)
    }

    fn next_id(&self) -> u64 {
        let mut state = lock(&self.0.state);
        state.last_id += 1;
        state.last_id
    }

    fn resolve(&self, planned: &Scheduled, aims_at_live_nodes: bool) -> Fault<Nodes> {
        let mut view = (self.0.look)(planned, self.planned(planned.id).is_some());
        if aims_at_live_nodes {
            view.down = self.held_down();
            view.leaders.retain(|node| !view.down.contains(node));
        }
        let mut state = lock(&self.0.state);
        let mut resolved = state.resolver.resolve_by_id(planned, view);
        if let Some(points) = &self.0.io_points {
            points.choose(&mut resolved, planned.id, planned.duration_ms);
        }
        resolved
    }

    fn activate(
        &self,
        id: u64,
        planned: Option<Scheduled>,
        resolved: Fault<Nodes>,
        within: Option<u64>,
    ) {
        let injected = InjectedFault {
            id,
            planned,
            resolved,
            applied_at_ms: None,
            undone_at_ms: None,
            due_ms: None,
            took_effect: false,
            evidence: Default::default(),
            errors: Vec::new(),
        };
        lock(&self.0.state)
            .active
            .insert(id, Active { injected, within, hit: None, is_partial: false, is_named: false });
    }

    fn resolved(&self, id: u64) -> Option<Fault<Nodes>> {
        Some(lock(&self.0.state).active.get(&id)?.injected.resolved.clone())
    }

    /// Tells the nemesis how to start a node from now on.
    pub(crate) fn set_start(&self, node: &str, spec: &DaemonSpec) -> Result<()> {
        let daemons = BTreeMap::from([(node.to_owned(), spec.clone())]);
        self.0
            .nemesis
            .request(Request::SetDaemons { daemons })
            .context("configuring the nemesis")?;
        Ok(())
    }

    /// Returns descriptions of the active faults, in ID order.
    pub fn active(&self) -> Vec<String> {
        lock(&self.0.state).active.values().map(|active| active.shown().to_string()).collect()
    }

    /// Returns the active faults that are in no plan and are parts of `within`, newest first.
    pub(crate) fn parts_of(&self, within: Option<u64>) -> Vec<(u64, Fault<Nodes>)> {
        let state = lock(&self.0.state);
        let parts = state.active.iter().rev();
        let parts = parts.filter(|(_, it)| it.within == within && it.injected.planned.is_none());
        parts.map(|(id, active)| (*id, active.injected.resolved.clone())).collect()
    }

    /// Returns whether any fault is active, apart from the user's fault `own`.
    pub(crate) fn has_faults_beside(&self, own: Option<u64>) -> bool {
        lock(&self.0.state).active.keys().any(|id| Some(*id) != own)
    }

    /// Returns whether any fault is active, apart from the user's fault `own` and its parts.
    pub(crate) fn is_alone(&self, own: u64) -> bool {
        lock(&self.0.state).active.iter().all(|(id, it)| *id == own || it.within == Some(own))
    }

    /// Returns the nodes that the active faults keep down, whether or not they have killed them.
    pub(crate) fn held_down(&self) -> Vec<String> {
        self.nodes_of(|fault| fault.holds_down() && !matches!(fault, Fault::IoPoint { .. }))
    }

    pub(crate) fn paused(&self) -> Vec<String> {
        self.nodes_of(|fault| matches!(fault, Fault::Pause { .. }))
    }

    fn nodes_of(&self, is_wanted: impl Fn(&Fault<Nodes>) -> bool) -> Vec<String> {
        let state = lock(&self.0.state);
        let faults = state.active.values().map(|active| &active.injected.resolved);
        faults.filter(|fault| is_wanted(fault)).flat_map(Fault::nodes).map(str::to_owned).collect()
    }

    /// Returns the faults that have ended, by id.
    pub(crate) fn ended(&self) -> BTreeMap<u64, Ended> {
        lock(&self.0.state).ended.clone()
    }

    /// Removes the faults that a test has asked for, with their parts, from those that have
    /// [ended](Self::ended), and returns them.
    pub(crate) fn take_ended_of_test(&self) -> BTreeMap<u64, Ended> {
        let all = &mut lock(&self.0.state).ended;
        let mut taken: BTreeMap<u64, Ended> =
            all.extract_if(.., |_, ended| ended.is_named && ended.within.is_none()).collect();
        let is_part = |ended: &Ended| ended.within.is_some_and(|owner| taken.contains_key(&owner));
        let parts: Vec<(u64, Ended)> = all.extract_if(.., |_, ended| is_part(ended)).collect();
        taken.extend(parts);
        taken
    }

    /// Returns which planned faults have been applied and undone.
    pub(crate) fn happened(&self) -> Happened {
        lock(&self.0.state).happened.clone()
    }

    /// Returns where the generator notes when each step was due.
    pub(crate) fn due_times(&self) -> DueTimes {
        self.0.due_times.clone()
    }

    /// Returns a warning for each fault of ours that could not be undone on time.
    pub fn late_ends(&self) -> Vec<String> {
        lock(&self.0.state).late_ends.values().cloned().collect()
    }

    /// Takes the first error from applying or recording a planned fault. A run with such an error
    /// has no verdict.
    pub fn failure(&self) -> Option<anyhow::Error> {
        lock(&self.0.state).failure.take()
    }

    /// Shuts the nemesis down and waits for it to exit.
    pub fn finish(&self) -> Result<()> {
        let Some(nemesis) = self.0.nemesis.take() else { return Ok(()) };
        nemesis
            .finish(EXIT_TIMEOUT)
            .map_err(|error| anyhow!("the nemesis did not shut down cleanly: {error}"))
    }

    fn now_ms(&self) -> u64 {
        Duration::from_nanos(self.0.clock.now_ns()).as_millis() as u64
    }
}

impl Active {
    /// Returns the fault as the history shows it.
    fn shown(&self) -> Fault<Nodes> {
        let mut shown = self.injected.resolved.clone();
        if let (Fault::Own { target, .. }, Some(hit)) = (&mut shown, &self.hit) {
            target.clone_from(hit);
        }
        shown
    }
}

#[async_trait]
impl NemesisDriver for FaultDriver {
    fn threads(&self) -> usize {
        self.0.threads
    }

    async fn invoke(&self, op: &Op) -> Result<Event> {
        let driver = self.clone();
        let op = op.clone();
        match tokio::task::spawn_blocking(move || driver.take_planned_step(&op)).await {
            // The interpreter handles panics.
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            joined => joined?,
        }
    }
}
