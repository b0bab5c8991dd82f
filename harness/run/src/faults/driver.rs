//! [`FaultDriver`]: executes the nemesis thread's operations through a [`FaultLink`], and writes
//! `schedule.jsonl`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use async_trait::async_trait;
use labrys_faults::lines::FileError;
use labrys_faults::types::{
    Effect, Failure, Family, Fault, FaultReport, InjectedFault, Nodes, Request, Schedule,
    ScheduleWriter, Scheduled,
};
use labrys_history::faults::{FaultEvent, Phase};
use labrys_history::{Clock, Draft, EventKind, Process, Value};
use labrys_nemesis::{ClientError, Resolver, RunTag, View};
use labrys_seed::Seed;
use labrys_sort::InsertAll as _;
use labrys_testbed::process::lock;
use labrys_testbed::{FaultLink, NetnsTestbedConfig};
use labrys_workloads::Op;
use labrys_workloads::generator::Threads;
use serde::{Deserialize, Serialize};

use super::due::DueTimes;
use super::generator::{Action, operation, step_of};
use super::io_points::IoPoints;
use super::link::EXIT_TIMEOUT;
use crate::interpreter::{EventSink, NemesisDriver};
use crate::under_test::Readiness;

/// The contents of the nemesis process's setup file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NemesisSetup {
    /// The tag on everything that the nemesis creates on hosts.
    pub run_tag: RunTag,
    /// The write-ahead journal of faults.
    pub journal: PathBuf,
    /// The machines.
    pub testbed: NetnsTestbedConfig,
}

/// A callback that adds the current cluster state that a fault needs, such as the leaders, to a
/// view.
pub type UpdateView = Arc<dyn Fn(&Fault, &mut View) + Send + Sync>;

struct State {
    writer: ScheduleWriter,
    resolver: Resolver,
    injected: BTreeMap<u64, InjectedFault>,
    /// IDs of membership faults.
    membership_faults: BTreeSet<u64>,
    /// The number of faults applied outside the schedule.
    unscheduled: u64,
    failure: Option<anyhow::Error>,
    /// The first undo error of each fault.
    undo_errors: BTreeMap<u64, String>,
}

impl State {
    /// If some faults could not be undone and all of them are membership faults, returns a message
    /// with the reason.
    fn missing_members(&self, response: &Result<Vec<FaultReport>, ClientError>) -> Option<String> {
        let Err(ClientError::Refused(Failure { faults, left_behind, .. })) = response else {
            return None;
        };
        let left = faults.iter().filter(|report| left_behind.contains(&report.fault_id));
        let why = left.flat_map(|report| &report.failures).next_back();
        let why = why.map(|failure| format!(": {}", failure.detail)).unwrap_or_default();
        let are_only_members_missing = !left_behind.is_empty()
            && left_behind.iter().all(|id| self.membership_faults.contains(id));
        are_only_members_missing
            .then(|| format!("the cluster did not re-add its removed members{why}"))
    }
}

/// The connection to the nemesis; `None` after shutdown.
struct Connection(RwLock<Option<Box<dyn FaultLink>>>);

impl Connection {
    /// Sends a request. A nemesis that times out is killed, because its late response could be
    /// mistaken for the response to the next request.
    fn request(&self, request: Request) -> Result<Vec<FaultReport>, ClientError> {
        let sent_at = Instant::now();
        let response = match &*self.0.read().unwrap_or_else(PoisonError::into_inner) {
            Some(nemesis) => nemesis.request(request),
            None => return Err(ClientError::NemesisExited),
        };
        if let Err(ClientError::Connection(error)) = &response
            && error.kind() == ErrorKind::WouldBlock
            && let Some(nemesis) = self.take()
        {
            // If killing the nemesis fails, the kernel kills it when the test's namespaces are
            // destroyed.
            let _ = nemesis.finish(Duration::ZERO);
            let detail = format!("no response for {:.1} s", sent_at.elapsed().as_secs_f64());
            return Err(ClientError::Connection(std::io::Error::new(ErrorKind::TimedOut, detail)));
        }
        response
    }

    fn take(&self) -> Option<Box<dyn FaultLink>> {
        self.0.write().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Sends a request about one fault. A response without a report is an error, because the
    /// fault's outcome would be unknown.
    fn request_one(&self, request: Request) -> Result<FaultReport, ClientError> {
        let report = self.request(request)?.pop();
        report.ok_or_else(|| {
            ClientError::MalformedResponse("the response has no report of the fault".to_owned())
        })
    }
}

/// Executes the operations of the nemesis threads. Its methods block.
#[derive(Clone)]
pub struct FaultDriver {
    nemesis: Arc<Connection>,
    threads: usize,
    /// Held for reading while a fault is applied or undone, and for writing by `heal`.
    steps: Arc<RwLock<()>>,
    state: Arc<Mutex<State>>,
    planned: Arc<BTreeMap<u64, Scheduled>>,
    view: Arc<View>,
    update_view: UpdateView,
    /// Whether targets avoid the nodes that are down. Those of the user's schedule do not.
    pub(super) aims_at_live_nodes: bool,
    /// Chooses the I/O point for each `io-point` fault that does not specify one.
    pub(super) io_points: Option<Arc<IoPoints>>,
    clock: Arc<dyn Clock>,
    pub(crate) due_times: DueTimes,
    /// The active faults, by ID.
    active: Arc<Mutex<BTreeMap<u64, Fault<Nodes>>>>,
}

impl FaultDriver {
    /// Creates a driver that records injected faults in `schedule_file`. `view` and `update_view`
    /// are used to resolve targets to nodes: `view` holds the facts that do not change during the
    /// run, and `update_view` adds the others.
    pub(crate) fn new(
        nemesis: Box<dyn FaultLink>,
        schedule: &Schedule,
        schedule_file: &Path,
        view: View,
        update_view: UpdateView,
        clock: Arc<dyn Clock>,
        seed: Seed,
    ) -> Result<FaultDriver> {
        let state = State {
            writer: ScheduleWriter::open(schedule_file)?,
            resolver: Resolver::new(seed),
            injected: BTreeMap::new(),
            membership_faults: BTreeSet::new(),
            unscheduled: 0,
            failure: None,
            undo_errors: BTreeMap::new(),
        };
        Ok(FaultDriver {
            threads: if nemesis.is_concurrent() { Threads::MAX_NEMESES } else { 1 },
            nemesis: Arc::new(Connection(RwLock::new(Some(nemesis)))),
            steps: Arc::default(),
            state: Arc::new(Mutex::new(state)),
            planned: Arc::new(
                schedule.faults.iter().map(|fault| (fault.id, fault.clone())).insert_all(),
            ),
            view: Arc::new(view),
            update_view,
            aims_at_live_nodes: false,
            io_points: None,
            due_times: DueTimes::default(),
            clock,
            active: Arc::default(),
        })
    }

    /// Returns descriptions of the active faults, in ID order.
    pub fn active(&self) -> Vec<String> {
        lock(&self.active).values().map(Fault::to_string).collect()
    }

    /// Returns the nodes that the active faults keep down, whether or not they have killed them.
    pub(crate) fn held_down(&self) -> Vec<String> {
        let active = lock(&self.active);
        let holding = active
            .values()
            .filter(|fault| fault.holds_down() && !matches!(fault, Fault::IoPoint { .. }));
        holding.flat_map(Fault::nodes).map(str::to_owned).collect()
    }

    /// Executes one operation of [`PlannedFaults`](super::PlannedFaults). Returns the value and the
    /// error, if any, for the history.
    pub fn perform(&self, op: &Op) -> (Value, Option<Value>) {
        crate::idle::end();
        let step =
            step_of(&op.value).and_then(|(id, action)| Some((action, self.planned.get(&id)?)));
        let Some((action, planned)) = step else {
            return (op.value.clone(), Some(Value::from("this is not a step of the plan")));
        };
        let _step = self.steps.read().unwrap_or_else(PoisonError::into_inner);
        let mut state = lock(&self.state);
        let resolved = match state.injected.get(&planned.id) {
            Some(injected) => injected.resolved.clone(),
            None => {
                let mut view = View::clone(&self.view);
                (self.update_view)(&planned.fault, &mut view);
                if self.aims_at_live_nodes {
                    view.down = self.held_down();
                    view.leaders.retain(|node| !view.down.contains(node));
                }
                let mut resolved = state.resolver.resolve_by_id(planned, view);
                self.io_points.iter().for_each(|points| {
                    points.choose(&mut resolved, planned.id, planned.duration_ms)
                });
                resolved
            }
        };
        drop(state);
        let outcome = match action {
            Action::Apply => self.apply(planned, &resolved),
            Action::Undo => self.undo(planned.id, &resolved),
        };
        let mut state = lock(&self.state);
        let error = outcome.as_ref().err().map(|error| Value::from(error.to_string()));
        let value = describe(planned.id, action, &resolved, outcome.as_ref().ok()).value();
        match outcome {
            Ok(_) => {}
            // The run gets no verdict if a fault cannot be applied, or if `schedule.jsonl` cannot
            // be written: an incomplete schedule would misrepresent the run.
            Err(error) if action == Action::Apply || error.is::<FileError>() => {
                state.failure.get_or_insert(error);
            }
            // Re-adding a member needs a working cluster, and other faults may keep the cluster
            // down for a while. So this failure is not worth a warning.
            Err(_) if resolved.family() == Family::Membership => {}
            // Any other failed undo is only a warning, because it is retried, at the latest when
            // the run ends. The cause may be a node that crashes on every restart. That is a bug in
            // the system, and the history shows it.
            Err(error) => {
                state.undo_errors.entry(planned.id).or_insert_with(|| error.to_string());
            }
        }
        (value, error)
    }

    /// Applies or undoes a fault at once, and records that in the history. Sweeps use this instead
    /// of the generator.
    pub async fn step(
        &self,
        action: Action,
        fault: &Scheduled,
        history: &dyn EventSink,
    ) -> Result<()> {
        let op = operation(action, fault);
        history.record(nemesis_event(&op, op.value.clone(), None))?;
        let (value, error) = self.invoke(&op).await;
        history.record(nemesis_event(&op, value, error))?;
        self.failure().map_or(Ok(()), Err)
    }

    fn request_apply(
        &self,
        fault_id: u64,
        resolved: &Fault<Nodes>,
    ) -> Result<FaultReport, ClientError> {
        if resolved.family() == Family::Membership {
            lock(&self.state).membership_faults.insert(fault_id);
        }
        self.nemesis.request_one(Request::Apply { fault_id, resolved: resolved.clone() })
    }

    fn apply(&self, planned: &Scheduled, resolved: &Fault<Nodes>) -> Result<FaultReport> {
        lock(&self.active).insert(planned.id, resolved.clone());
        let response = self.request_apply(planned.id, resolved);
        let applied_at_ms = response.is_ok().then(|| self.now_ms());
        let report = response.as_ref().ok().cloned().unwrap_or_default();
        let injected = InjectedFault {
            id: planned.id,
            planned: Some(planned.clone()),
            resolved: resolved.clone(),
            applied_at_ms,
            undone_at_ms: None,
            due_ms: None,
            took_effect: report.evidence.took_effect,
            evidence: report.evidence,
            errors: response.as_ref().err().map(ToString::to_string).into_iter().collect(),
        };
        lock(&self.state).injected.insert(planned.id, injected);
        response.map_err(|error| anyhow!("the nemesis could not apply `{resolved}`: {error}"))
    }

    /// Undoes a fault. On failure it stays active until a retry or [`FaultDriver::heal`].
    fn undo(&self, id: u64, resolved: &Fault<Nodes>) -> Result<FaultReport> {
        if !lock(&self.state).injected.contains_key(&id) {
            return Ok(FaultReport::default());
        }
        let response = self.nemesis.request_one(Request::Undo { fault_id: id });
        let mut state = lock(&self.state);
        match response {
            Ok(report) => {
                self.record_end(&mut state, id, Ok(Some(&report)))?;
                Ok(report)
            }
            Err(error) => {
                if let Some(injected) = state.injected.get_mut(&id) {
                    injected.errors.push(error.to_string());
                }
                Err(anyhow!("the nemesis could not undo `{resolved}`: {error}"))
            }
        }
    }

    /// Appends a fault to `schedule.jsonl`, with its final report or the error that prevented its
    /// undo.
    fn record_end(
        &self,
        state: &mut State,
        id: u64,
        end: Result<Option<&FaultReport>, String>,
    ) -> Result<()> {
        let Some(mut injected) = state.injected.remove(&id) else { return Ok(()) };
        injected.due_ms = self.due_times.of(id);
        match end {
            Ok(report) => {
                injected.undone_at_ms = Some(self.now_ms());
                if let Some(report) = report {
                    injected.took_effect = report.evidence.took_effect;
                    injected.evidence = report.evidence.clone();
                    injected.errors.extend(report.failures.iter().map(ToString::to_string));
                    injected.errors.dedup();
                }
            }
            Err(error) => injected.errors.push(error),
        }
        lock(&self.active).remove(&id);
        self.io_points.iter().for_each(|points| points.record(&injected));
        state.writer.append(&injected)?;
        Ok(())
    }

    /// Applies a fault that is not in the schedule. It stays active until [`FaultDriver::heal`]. It
    /// is recorded only in the nemesis's journal, so replays do not repeat it.
    pub fn apply_unscheduled(&self, fault: &Fault) -> Result<FaultReport> {
        let mut state = lock(&self.state);
        let resolved =
            state.resolver.resolve(&Scheduled::at(0, 0, fault.clone()), View::clone(&self.view));
        state.unscheduled += 1;
        let fault_id =
            self.planned.keys().last().map_or(0, |id| *id).saturating_add(state.unscheduled);
        drop(state);
        let response = self.request_apply(fault_id, &resolved);
        response.map_err(|error| anyhow!("the nemesis could not apply `{resolved}`: {error}"))
    }

    /// Undoes all faults that are still active because the run was stopped or an undo failed, and
    /// records the results in the history and `schedule.jsonl`.
    ///
    /// Returns `Ok(Err(reason))` if the cluster did not re-add its removed members before the
    /// timeout `within` expired. The system is to blame for that, not the harness.
    ///
    /// # Errors
    /// Fails if any other fault cannot be undone.
    pub fn heal(&self, history: &dyn EventSink, within: Duration) -> Result<Readiness> {
        let _alone = self.steps.write().unwrap_or_else(PoisonError::into_inner);
        let mut state = lock(&self.state);
        let still_applied = self.planned.values().filter_map(|planned| {
            let resolved = state.injected.get(&planned.id)?.resolved.clone();
            Some((planned.id, operation(Action::Undo, planned), resolved))
        });
        let mut still_applied: Vec<(u64, Op, Fault<Nodes>)> = still_applied.collect();
        for (_, op, _) in &still_applied {
            history.record(nemesis_event(op, op.value.clone(), None))?;
        }
        let began = Instant::now();
        loop {
            let response = self.nemesis.request(Request::UndoAll);
            let missing = state.missing_members(&response);
            let is_last = missing.is_none() || began.elapsed() >= within;
            let has_ended = |(id, ..): &mut (u64, Op, Fault<Nodes>)| {
                is_last || outcome_of(*id, &response).is_ok()
            };
            for (id, op, resolved) in still_applied.extract_if(.., has_ended) {
                let end = outcome_of(id, &response);
                let value =
                    describe(id, Action::Undo, &resolved, end.as_ref().ok().copied().flatten())
                        .value();
                let error = end.as_ref().err().map(|error| Value::from(error.clone()));
                self.record_end(&mut state, id, end)?;
                history.record(nemesis_event(&op, value, error))?;
            }
            match (response, missing) {
                (Ok(_), _) => return Ok(Ok(())),
                (Err(error), None) => bail!("the nemesis could not undo all faults: {error}"),
                (_, Some(why)) if is_last => return Ok(Err(why)),
                _ => {}
            }
        }
    }

    /// Returns the first error of each fault that could not be undone on time.
    pub fn undo_errors(&self) -> Vec<String> {
        lock(&self.state).undo_errors.values().cloned().collect()
    }

    /// Takes the first error from applying or recording a fault. A run with such an error has no
    /// verdict.
    pub fn failure(&self) -> Option<anyhow::Error> {
        lock(&self.state).failure.take()
    }

    /// Shuts the nemesis down and waits for it to exit.
    pub fn finish(&self) -> Result<()> {
        let Some(nemesis) = self.nemesis.take() else { return Ok(()) };
        nemesis
            .finish(EXIT_TIMEOUT)
            .map_err(|error| anyhow!("the nemesis did not shut down cleanly: {error}"))
    }

    fn now_ms(&self) -> u64 {
        self.clock.now_ns() / 1_000_000
    }
}

#[async_trait]
impl NemesisDriver for FaultDriver {
    fn threads(&self) -> usize {
        self.threads
    }

    async fn invoke(&self, op: &Op) -> (Value, Option<Value>) {
        let driver = self.clone();
        let step = op.clone();
        match tokio::task::spawn_blocking(move || driver.perform(&step)).await {
            Ok(performed) => performed,
            // The interpreter handles panics.
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(error) => (op.value.clone(), Some(Value::from(error.to_string()))),
        }
    }
}

/// Extracts one fault's outcome, and its report if there is one, from the response to `UndoAll`.
fn outcome_of(
    id: u64,
    response: &Result<Vec<FaultReport>, ClientError>,
) -> Result<Option<&FaultReport>, String> {
    let reports = match response {
        Ok(reports) => reports,
        Err(ClientError::Refused(failure)) if !failure.left_behind.contains(&id) => &failure.faults,
        Err(error) => return Err(error.to_string()),
    };
    Ok(reports.iter().find(|report| report.fault_id == id))
}

fn nemesis_event(op: &Op, value: Value, error: Option<Value>) -> Draft {
    Draft::new(Process::nemesis(), EventKind::Info, op.f.clone(), value).with_error(error)
}

/// Returns the event of a completed step.
pub fn describe(
    id: u64,
    action: Action,
    resolved: &Fault<Nodes>,
    report: Option<&FaultReport>,
) -> FaultEvent {
    let mut event = FaultEvent::new(id, action, Phase::Complete, resolved.family());
    let details = &mut event.details;
    if resolved.name() != resolved.family().name() {
        details.name = Some(resolved.name().to_owned());
    }
    details.what = resolved.to_string();
    details.nodes = resolved.nodes().into_iter().map(str::to_owned).collect();
    if let (Fault::Partition(cut), Action::Apply) = (resolved, action) {
        details.cut = cut.links.iter().map(|link| (link.from.clone(), link.to.clone())).collect();
    }
    let Some(FaultReport { evidence, .. }) = report else { return event };
    details.took_effect = Some(evidence.took_effect);
    details.evidence = evidence.to_string();
    for seen in &evidence.details {
        let on_node = |text: &String| (seen.node.clone(), text.clone());
        if let Effect::UnsyncedLost { lost, .. } = &seen.effect {
            details.lost_files.extend(lost.files.iter().map(on_node));
            details.discarded.extend(lost.discarded.iter().map(on_node));
        } else if let Effect::CommandAccepted { output, .. } = &seen.effect
            && !output.is_empty()
        {
            details.output.push(on_node(output));
        }
    }
    event
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use labrys_faults::types::{Evidence, Fault, MembershipChange, Outcome, Target, read_schedule};
    use labrys_history::{Event, MonotonicClock};

    use super::*;
    use crate::faults::link::NemesisProcess;
    use crate::interpreter::MemorySink;

    struct Fixture {
        driver: FaultDriver,
        sink: MemorySink,
        directory: tempfile::TempDir,
    }

    impl Fixture {
        /// Creates a driver whose fake nemesis sends these responses in order, and then hangs.
        fn new(outcomes: Vec<Outcome>) -> Fixture {
            Fixture::with(Fault::Pause { target: Target::One }, outcomes)
        }

        fn with(fault: Fault, outcomes: Vec<Outcome>) -> Fixture {
            // Use a short timeout only when the test expects it to fire.
            let response_timeout =
                Duration::from_millis(if outcomes.is_empty() { 500 } else { 60_000 });
            let responses = outcomes.into_iter().map(|response| {
                let line = serde_json::to_string(&response).expect("a serializable response");
                format!("read line; echo '{line}'\n")
            });
            let script = responses.collect::<String>() + "while read line; do :; done";
            let mut command = Command::new("sh");
            command.args(["-c", &script]);
            let process = NemesisProcess::spawn(command, response_timeout).expect("a shell");
            let directory = tempfile::tempdir().expect("a directory");
            let fault = Scheduled::at(1, 1, fault);
            let clock = Arc::new(MonotonicClock::start());
            let driver = FaultDriver::new(
                Box::new(process),
                &Schedule { faults: vec![fault] },
                &directory.path().join("schedule.jsonl"),
                View { nodes: vec!["n1".to_owned()], ..View::default() },
                Arc::new(|_, _| ()),
                clock.clone(),
                Seed(1),
            );
            Fixture { driver: driver.expect("a driver"), sink: MemorySink::new(clock), directory }
        }

        fn perform(&self, action: Action) -> Option<Value> {
            self.driver.perform(&operation(action, &self.driver.planned[&0])).1
        }

        /// Returns the history's steps as (action, phase, has error, took effect).
        fn steps(&self) -> Vec<(String, String, bool, Option<Value>)> {
            let word = |event: &Event, name| {
                event.value.get(name).and_then(Value::as_text).unwrap_or_default().to_owned()
            };
            let step = |event: &Event| {
                (
                    word(event, "action"),
                    word(event, "phase"),
                    event.error().is_some(),
                    event.value.get("took_effect").cloned(),
                )
            };
            self.sink.events().iter().map(step).collect()
        }

        fn schedule(&self) -> Vec<InjectedFault> {
            read_schedule(&self.directory.path().join("schedule.jsonl")).expect("a schedule")
        }
    }

    fn report() -> FaultReport {
        let evidence = Evidence { took_effect: true, ..Evidence::default() };
        FaultReport { fault_id: 0, evidence, failures: Vec::new() }
    }

    fn refused() -> Outcome {
        let message = "n1 did not resume".to_owned();
        Err(Failure { message, faults: vec![report()], left_behind: vec![0] })
    }

    fn step(
        phase: &str,
        is_error: bool,
        took_effect: Option<bool>,
    ) -> (String, String, bool, Option<Value>) {
        ("undo".to_owned(), phase.to_owned(), is_error, took_effect.map(Value::Bool))
    }

    #[test]
    fn a_fault_undone_by_heal_is_recorded() {
        for undo_failed_before in [false, true] {
            let mut outcomes = vec![Ok(vec![report()])];
            if undo_failed_before {
                outcomes.push(refused());
            }
            outcomes.push(Ok(vec![report()]));
            let fixture = Fixture::new(outcomes);
            assert_eq!(fixture.perform(Action::Apply), None);
            if undo_failed_before {
                assert!(fixture.perform(Action::Undo).is_some());
            }
            assert_eq!(fixture.driver.active(), ["pause n1"]);
            assert_eq!(fixture.driver.heal(&fixture.sink, Duration::ZERO).expect("healed"), Ok(()));
            assert_eq!(
                fixture.steps(),
                [step("invoke", false, None), step("complete", false, Some(true))]
            );
            let [fault] = &fixture.schedule()[..] else { panic!("{:?}", fixture.schedule()) };
            assert!(fault.took_effect && fault.undone_at_ms.is_some());
            assert_eq!(fault.errors.len(), usize::from(undo_failed_before));
            assert_eq!(fixture.driver.undo_errors().len(), usize::from(undo_failed_before));
            assert_eq!(fixture.driver.active(), Vec::<String>::new());
        }
    }

    #[test]
    fn a_retried_undo_is_reported_once() {
        let undone = Ok(vec![report()]);
        let fixture = Fixture::new(vec![Ok(vec![report()]), refused(), refused(), undone]);
        assert_eq!(fixture.perform(Action::Apply), None);
        let tried = [(); 3].map(|()| fixture.perform(Action::Undo).is_some());
        assert_eq!(tried, [true, true, false]);
        assert_eq!(fixture.driver.active(), Vec::<String>::new());
        assert_eq!(fixture.driver.undo_errors().len(), 1);
        let [fault] = &fixture.schedule()[..] else { panic!("{:?}", fixture.schedule()) };
        assert!(fault.undone_at_ms.is_some());
    }

    #[test]
    fn a_fault_that_cannot_be_undone_is_an_error_and_recorded() {
        let fixture = Fixture::new(vec![Ok(vec![report()]), refused()]);
        fixture.perform(Action::Apply);
        let error = fixture.driver.heal(&fixture.sink, Duration::ZERO).expect_err("left behind");
        assert!(error.to_string().contains("n1 did not resume"), "{error}");
        assert_eq!(fixture.steps(), [step("invoke", false, None), step("complete", true, None)]);
        let [fault] = &fixture.schedule()[..] else { panic!("{:?}", fixture.schedule()) };
        assert_eq!((fault.undone_at_ms, fault.errors.len()), (None, 1));
    }

    #[test]
    fn failing_to_re_add_members_is_the_systems_failure() {
        let removal = Fault::Membership { target: Target::One, change: MembershipChange::Remove };
        let fixture =
            Fixture::with(removal.clone(), vec![Ok(vec![report()]), refused(), refused()]);
        fixture.perform(Action::Apply);
        assert!(fixture.perform(Action::Undo).is_some());
        assert_eq!(fixture.driver.undo_errors(), Vec::<String>::new());
        let healed = fixture.driver.heal(&fixture.sink, Duration::ZERO).expect("no error");
        assert_eq!(healed, Err("the cluster did not re-add its removed members".to_owned()));

        let fixture =
            Fixture::with(removal, vec![Ok(vec![report()]), refused(), Ok(vec![report()])]);
        fixture.perform(Action::Apply);
        assert_eq!(fixture.driver.heal(&fixture.sink, Duration::MAX).expect("no error"), Ok(()));
        assert_eq!(
            fixture.steps(),
            [step("invoke", false, None), step("complete", false, Some(true))]
        );
    }

    #[test]
    fn a_response_without_a_report_leaves_the_fault_active() {
        let fixture = Fixture::new(vec![Ok(Vec::new()), Ok(Vec::new())]);
        for action in [Action::Apply, Action::Undo] {
            let error = fixture.perform(action);
            let text = error.as_ref().and_then(Value::as_text).unwrap_or_default();
            assert!(text.contains("no report of the fault"), "{error:?}");
            assert_eq!(fixture.driver.active(), ["pause n1"]);
        }
    }

    #[test]
    fn an_unresponsive_nemesis_is_killed() {
        let fixture = Fixture::new(vec![]);
        assert!(fixture.perform(Action::Apply).is_some());
        let failure = fixture.driver.failure().expect("a failure").to_string();
        assert!(failure.contains("no response for "), "{failure}");
        let error = fixture
            .driver
            .heal(&fixture.sink, Duration::ZERO)
            .expect_err("the nemesis was killed")
            .to_string();
        assert!(error.contains("the nemesis exited"), "{error}");
        fixture.driver.finish().expect("the nemesis has already exited");
    }
}
