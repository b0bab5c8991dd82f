//! [`ActiveRun`]: the clients, the nemesis and the history of a run, and what each phase does with
//! them.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};
use labrys_checker::Checker as _;
use labrys_checker::invariants::NO_CRASHES;
use labrys_checker::lasting::LastingFault;
use labrys_checker::observer::Observation;
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_config::run_directory::RunDirectory;
use labrys_config::{InboundCut, NO_WORKLOAD, TestConfig, interrupt, milliseconds};
use labrys_faults::plan::Plan;
use labrys_faults::types::{Fault, Schedule, Target};
use labrys_history::{Event, MonotonicClock, Recorder};
use labrys_programs::Session;
use labrys_simulator::control::{self, Request};
use labrys_testbed::process::lock;
use labrys_workloads::generator::{BoxGenerator, GeneratorExt, any, from_iter};
use labrys_workloads::parts::Parts;
use labrys_workloads::{Workload, WorkloadEntry, WorkloadOptions};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::between_tests;
use super::fail_fast::{OnlineCheckerFn, await_violation};
use super::history_check::HistoryCheck;
use super::hosts::HostWatch;
use super::lasting::{LastingFaults, Writes};
use super::length::{Length, WithinLength};
use super::load::LoadWatch;
use super::usage;
use crate::control::{Control, ControlSocket, OwnFaults};
use crate::deployment::Deployment;
use crate::faults::{
    Action, FaultDriver, OutageBudget, PlannedFaults, RunningTrials, SkippedFaults, TrialLog,
    TrialsOnCluster, announce_for, implied_faults, kept_faults, promise_of, record_implied,
    requested_faults, start_nemesis, step_of,
};
use crate::interpreter::{
    Components, EventSink, Interpreter, InterpreterConfig, NemesisDriver, NoNemesis, Stop,
};
use crate::liveness::liveness;
use crate::progress::{Phase, Progress};
use crate::suite::{FindSuite, Suite};
use crate::under_test::{Cluster, Readiness, Unhealthy, wait_until_recovered, wait_until_stable};
use crate::workload::{Generators, Source, after, ensure_healthy};

/// Minimum timeout of the final reads once the system has recovered. The usual timeout is short, so
/// that clients do not stall during faults. Final reads need longer: they can be large, and all
/// clients start them at once. If they time out, the verdict is unknown.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a run with `fail-fast` has stopped early.
const AFTER_VIOLATION: &str = "stopped after a violation";

/// The function that `register` replaces by writes if the clients lack it.
pub(super) const COMPARE_AND_SET: &str = "cas";

/// How often observations are written to the history. It matches the interval at which the watcher
/// makes them.
const OBSERVE_EVERY: Duration = Duration::from_millis(100);

/// What all phases of a run share. It is fixed before the first node starts.
#[derive(Clone, Copy)]
pub(super) struct Test<'a> {
    pub config: &'a TestConfig,
    pub workload: &'a Source,
    pub plan: &'a Plan,
    pub directory: &'a RunDirectory,
    pub check: &'a Arc<HistoryCheck>,
    pub online_checker: Option<&'a OnlineCheckerFn>,
    pub find_suite: FindSuite,
    pub cluster: &'a Arc<Cluster>,
    pub progress: &'a watch::Sender<Progress>,
    pub stop: &'a Stop,
}

/// The components of a running test.
pub(super) struct ActiveRun<'a> {
    test: Test<'a>,
    recorder: Arc<Recorder>,
    pub interpreter: Interpreter,
    generator: BoxGenerator,
    /// The process that runs the workload, if the workload is a file rather than built in.
    session: Option<Session>,
    skipped_faults: SkippedFaults,
    trial_log: Arc<TrialLog>,
    /// The time that the cluster took to start.
    start_time: Duration,
    /// See [`InterpreterConfig::client_period`].
    client_period: usize,
    /// The generators of the later phases. With `parts`, they are known only after the main phase.
    pub workload: Workload,
    /// The workload, if it is built in.
    parts: Option<Parts>,
    length: Arc<Length>,
    /// The task that records observations, and the token that stops it.
    observer: Option<(JoinHandle<Result<()>>, Stop)>,
    pub faults: Option<FaultDriver>,
    control: Arc<Control>,
    own_faults: Arc<OwnFaults>,
    commands: Option<Arc<dyn Suite>>,
    hosts: Option<Arc<HostWatch>>,
    /// The replicas' digests before the first operation.
    pub first_digests: Vec<String>,
}

impl<'a> ActiveRun<'a> {
    pub fn start(
        test: Test<'a>,
        deployment: &Deployment,
        commands: Option<Arc<dyn Suite>>,
        first_digests: Vec<String>,
        start_time: Duration,
    ) -> Result<ActiveRun<'a>> {
        let Test { config, workload, plan, directory, cluster, stop, .. } = test;
        let schedule = &plan.schedule;
        let options = WorkloadOptions {
            compare_and_set: cluster.clients().offers(COMPARE_AND_SET),
            reads_after_outages: true,
            nodes: cluster.client_nodes().len(),
            ..config.workload_options()
        };
        let Generators { setup, workload: mut generators, session } =
            workload.start(&options, stop)?;
        let version = if config.has_machines() {
            None
        } else {
            labrys_catalog::system::version(&cluster.system)
        };
        let (recorder, clock) = begin_history(test, version)?;
        if !config.capabilities().starts_nodes {
            recorder.record(
                Observation::Attached { watches_processes: config.hosts.process.is_some() }.draft(),
            )?;
        }
        let hosts = config.has_machines().then(|| {
            HostWatch::start(deployment.testbed.machines(), recorder.clone(), stop.clone())
        });
        commands.iter().try_for_each(|commands| commands.record_in(&recorder))?;
        let control = Arc::new(Control::new(config, cluster, stop));
        let own_faults = Arc::new(OwnFaults::new(Arc::clone(&control), directory.faults_log()));
        let history = (recorder.clone() as Arc<dyn EventSink>, clock);
        let trial_log = Arc::new(TrialLog::default());
        let logged_plan = (plan, Arc::clone(&trial_log));
        let faults =
            start_nemesis(config, directory, deployment, logged_plan, history, own_faults.clone())?;
        if let Some(driver) = &faults
            && !config.own_faults.0.is_empty()
        {
            tokio::task::block_in_place(|| own_faults.load(driver))?;
        }
        let driver: Arc<dyn NemesisDriver> = match &faults {
            Some(driver) => Arc::new(driver.clone()),
            None => Arc::new(NoNemesis),
        };
        let length = Arc::new(Length::new(test, &recorder));
        let end = Stop::new();
        let judges_outages = promise_of(config, &cluster.system.description).is_some();
        let load =
            (judges_outages && !config.capabilities().has_virtual_time).then(LoadWatch::start);
        let observer = tokio::spawn(observe(
            Arc::clone(cluster),
            faults.clone(),
            recorder.clone(),
            load,
            Arc::clone(&length),
            end.clone(),
        ));
        let components = Components {
            clients: cluster.clients(),
            nemesis: driver,
            sink: recorder.clone(),
            clock: Arc::new(clock),
        };
        let interpreter_config = InterpreterConfig {
            client_threads: config.threads(),
            nodes: cluster
                .client_nodes()
                .into_iter()
                .map(|(name, address)| (name.into(), address))
                .collect(),
            // A user's workload may rely on the node or the connection of a client.
            may_take_turns: matches!(
                workload,
                Source::BuiltIn(entry) if entry.lets_clients_move(&options)
            ),
            operation_timeout: config.operation_timeout,
            seed: config.seed.fork("interpreter"),
        };
        let watched = Arc::clone(cluster);
        let led = Arc::clone(cluster);
        let disks = Arc::clone(cluster);
        let ends_ms = milliseconds(config.time_limit);
        // The suite injects the faults at points itself, one for each execution of the tests.
        let timed = if config.has_scheduled_faults() { schedule } else { &Schedule::default() };
        let trials = plan.trials.clone().zip(faults.clone()).map(|(trials, driver)| {
            let host = Box::new(TrialsOnCluster { driver, cluster: Arc::clone(cluster) });
            RunningTrials::new(trials, host, Arc::clone(&trial_log), answers_before_faults(config))
        });
        let steps = PlannedFaults::new(timed, ends_ms, Arc::new(move || watched.signals()))
            .watching_leaders(Box::new(move || led.watch_leaders()))
            // Preserving the spacing can skip faults, which is acceptable only for planned ones.
            .preserve_spacing(config.faults.0.is_empty())
            .with_trials(trials)
            .after_answers(answers_before_faults(config))
            .waiting_for_points(Box::new(move |fault| disks.nodes_hit(fault) > 0))
            .with_due_times(faults.as_ref().map(|driver| driver.due_times()).unwrap_or_default())
            .within(OutageBudget::of(config))
            .with_kept_faults(config.capabilities().has_virtual_time.then_some(kept_faults));
        let parts = match workload {
            Source::BuiltIn(entry) => Some(in_parts(entry, &options, &faults, config, &length)),
            Source::Program(_) | Source::None => None,
        };
        let generator = match &parts {
            Some(parts) => parts.main_phase(),
            None => std::mem::replace(&mut generators.generator, from_iter([]).boxed()),
        };
        let skipped_faults = steps.skipped_faults();
        let mut generator = after(setup, any(vec![generator, steps.boxed()]).boxed());
        // A command decides for itself when the main phase ends.
        if !config.has_command() {
            generator = WithinLength(generator, Arc::clone(&length)).boxed();
        }
        let interpreter = Interpreter::new(&interpreter_config, components);
        control.counters.get_or_init(|| interpreter.counters());
        Ok(ActiveRun {
            test,
            recorder,
            interpreter,
            generator,
            session,
            skipped_faults,
            trial_log,
            start_time,
            client_period: interpreter_config.client_period(),
            workload: generators,
            parts,
            length,
            observer: Some((observer, end)),
            faults,
            control,
            own_faults,
            commands,
            hosts,
            first_digests,
        })
    }

    pub fn record(&self, observation: Observation) -> Result<()> {
        self.recorder.record(observation.draft())?;
        Ok(())
    }

    /// Runs the clients and the faults. Returns whether a violation has stopped them.
    pub async fn run_main_phase(&mut self) -> Result<bool> {
        let test @ Test { config, cluster, stop, .. } = self.test;
        let (recorder, length) = (Arc::clone(&self.recorder), Arc::clone(&self.length));
        let violation = async {
            // After each point, the suite checks the system itself.
            if !config.has_scheduled_faults() {
                std::future::pending::<()>().await;
            }
            await_violation(test, &recorder, &length).await
        };
        let capabilities = config.capabilities();
        let _sampling = (capabilities.starts_nodes && !capabilities.has_virtual_time)
            .then(|| usage::sample(cluster, &recorder));
        set_latency(config, config.link_latency, config.sync_latency)?;
        let has_violation = tokio::select! {
            biased;
            ended = self.run_clients() => ended.map(|()| false)?,
            found = violation => found.map(|()| true)?,
        };
        if has_violation {
            stop.request();
            self.interpreter.abandon().await;
            self.record(Observation::StoppedEarly { what: AFTER_VIOLATION.to_owned() })?;
        } else if let Some(parts) = &self.parts {
            self.workload = parts.last_part();
        }
        if let Some(reason) = length.early_end() {
            let doubt = Validity::Unknown(UnknownKind::Limit);
            self.record(Observation::check_result("run-length", doubt, reason))?;
        }
        // Remove the added latency, which `--recovery-timeout` does not allow for.
        set_latency(config, Duration::ZERO, Duration::ZERO)?;
        Ok(has_violation)
    }

    async fn run_clients(&mut self) -> Result<()> {
        let Test { config, plan, stop, .. } = self.test;
        let socket = match &self.faults {
            Some(driver) if config.has_own_test() => {
                let control = Arc::clone(&self.control);
                let check = between_tests::check(self.test, &self.recorder, driver);
                Some(ControlSocket::open(control, driver.clone(), self.recorder.clone(), check)?)
            }
            Some(_) | None => None,
        };
        // The workload and the planned faults of a user's test last as long as that does.
        let end_of_test = Stop::new();
        let driven = async {
            let Some(commands) = &self.commands else { return Ok(None) };
            if config.has_scheduled_faults() {
                let driven = stop.unless_requested(Arc::clone(commands).drive(socket)).await;
                end_of_test.request();
                driven
            } else if let Some(nemesis) = &self.faults {
                stop.unless_requested(commands.try_points(&plan.schedule.faults, nemesis)).await
            } else {
                Ok(None)
            }
        };
        let end = if config.has_own_test() { &end_of_test } else { stop };
        tokio::try_join!(self.interpreter.run(&mut self.generator, end), driven)?;
        ensure_healthy(self.session.as_ref())?;
        self.faults.as_ref().and_then(FaultDriver::failure).map_or(Ok(()), Err)
    }

    /// Records what the run is meant to test, with its trials so far.
    pub fn record_plan(&self) -> Result<()> {
        let Test { config, plan, cluster, .. } = self.test;
        let plan = (plan, &*self.trial_log);
        self.record(announce_for(cluster, config, plan, self.start_time, self.client_period)?)
    }

    /// Records the plan again, if trials have added to it.
    pub fn record_trials(&self) -> Result<()> {
        if self.trial_log.is_empty() { Ok(()) } else { self.record_plan() }
    }

    /// Records the faults that must have tested something, and where the nodes have written. Call
    /// it when all faults have ended, while the disks are mounted.
    pub fn record_implied_faults(&self) -> Result<()> {
        let Test { config, plan, cluster, .. } = self.test;
        let Some(driver) = &self.faults else { return Ok(()) };
        let implied = implied_faults(
            config,
            &cluster.system.description.faults,
            &requested_faults(config, plan, &self.trial_log.faults())?,
            &driver.ended(),
        );
        tokio::task::block_in_place(|| record_implied(implied, config, cluster, &self.recorder))
    }

    pub fn record_skipped_faults(&self) -> Result<()> {
        self.skipped_faults
            .faults()
            .iter()
            .try_for_each(|fault| self.record(SkippedFaults::describe(fault)))
    }

    /// If the process was interrupted, records that and returns the message.
    pub fn record_interrupt(&self, ran_for: Duration) -> Result<Option<String>> {
        let Some(interrupted) = interrupt::received() else { return Ok(None) };
        let seconds = ran_for.as_secs_f64();
        let limit = humantime::format_duration(self.test.config.time_limit);
        // The simulator passes on every signal as SIGTERM.
        let interrupted =
            if control::is_inside() { "interrupted".to_owned() } else { interrupted.to_string() };
        let reason = format!("{interrupted} after {seconds:.1} s of {limit}");
        self.record(Observation::StoppedEarly { what: reason.clone() })?;
        Ok(Some(reason))
    }

    /// Returns a warning for each fault that could not be undone on time.
    pub fn late_ends(&self) -> Vec<String> {
        self.faults.iter().flat_map(FaultDriver::late_ends).collect()
    }

    /// Ends the user's faults that are still active, with retries.
    pub fn end_user_faults(&self) -> Result<()> {
        let Some(faults) = &self.faults else { return Ok(()) };
        let within = self.test.config.recovery_timeout();
        tokio::task::block_in_place(|| faults.end_user_faults(within))
    }

    /// Returns whether one of the user's faults has failed, or will never end.
    pub fn has_broken_fault(&self) -> bool {
        self.own_faults.is_broken()
    }

    /// Records and returns the error of a user's fault, if there is one.
    pub fn record_error_of_own_fault(&self) -> Result<Option<anyhow::Error>> {
        let Some(error) = self.own_faults.error() else { return Ok(None) };
        // The traceback is printed with the error.
        let message = labrys_sanitize::secrets::mask(&format!("{error:#}"));
        let reason = message.lines().next().unwrap_or_default().to_owned();
        let doubt = Validity::Unknown(UnknownKind::Disturbed);
        self.record(Observation::check_result("own-faults", doubt, &reason))?;
        if self.has_broken_fault() {
            self.record(Observation::FinalPhaseAbandoned(reason.clone()))?;
            self.record(Observation::StoppedEarly { what: reason })?;
        }
        Ok(Some(error))
    }

    /// Returns a warning for each of the user's faults that an early stop has left unended.
    pub fn own_faults_left_behind(&self) -> Vec<String> {
        self.own_faults.left_behind()
    }

    /// Undoes all active faults.
    pub fn heal(&self) -> Result<Readiness> {
        let Some(faults) = &self.faults else { return Ok(Ok(())) };
        let within = self.test.config.recovery_timeout();
        tokio::task::block_in_place(|| faults.heal(within))
    }

    /// Undoes the faults and waits for recovery. Returns whether the system recovered, how long the
    /// wait took, and the nemesis's error, if any.
    async fn heal_and_wait(&mut self) -> Result<(Readiness, Duration, Option<anyhow::Error>)> {
        let Test { config, cluster, stop, .. } = self.test;
        let healed = self.heal();
        let recovering = Instant::now();
        // Whoever has interrupted the run may kill it soon.
        let out_of_time = async {
            stop.requested().await;
            tokio::time::sleep(FINAL_READ_TIMEOUT).await;
        };
        let health = match &healed {
            Ok(Err(missing)) => Err(missing.clone()),
            Ok(Ok(())) | Err(_) => tokio::select! {
                biased;
                waited = wait_until_recovered(cluster, config.recovery_timeout()) => {
                    readiness(waited)?
                }
                () = out_of_time => Err("the run was stopped before a recovery".to_owned()),
            },
        };
        Ok((health, recovering.elapsed(), healed.err()))
    }

    /// Runs the workload while the lasting faults are held. The cluster must have recovered.
    /// Returns whether it has also recovered from each of them.
    async fn hold_lasting_faults(&mut self, faults: &[LastingFault]) -> Result<Readiness> {
        let driver = self.faults.as_ref().context("this testbed cannot inject faults")?;
        let mut writes = Writes::new(self.client_period, self.test.cluster.client_nodes().len());
        // A user's workload may come to its end first.
        let end = Stop::new();
        let mut phase = LastingFaults {
            test: self.test,
            driver,
            recorder: &self.recorder,
            writes: writes.watcher(),
            least_timeout: self.interpreter.least_operation_timeout(),
            workload_end: &end,
        };
        let workload = std::mem::replace(&mut self.workload.prolonged, from_iter([]).boxed());
        let mut workload = workload.inspect(move |event| writes.note(event));
        let clients = async {
            let result = self.interpreter.run(&mut workload, &end).await;
            end.request();
            result
        };
        let held = async {
            let result = phase.run(faults).await;
            end.request();
            result
        };
        let (served, held) = tokio::join!(clients, held);
        served.and(held)
    }

    /// Undoes the faults, waits for recovery, holds the lasting faults, checks liveness, and
    /// records the results. Returns whether the system recovered, and the nemesis's error, if any.
    pub async fn recover(&mut self) -> Result<(bool, Option<anyhow::Error>)> {
        let Test { config, cluster, stop, .. } = self.test;
        let (mut health, mut after, mut nemesis_error) = self.heal_and_wait().await?;
        let lasting = config.lasting()?;
        if !lasting.is_empty() && health.is_ok() && nemesis_error.is_none() && !stop.is_requested()
        {
            self.test.enter(Phase::HoldingFaults);
            let held = self.hold_lasting_faults(&lasting).await;
            ensure_healthy(self.session.as_ref())?;
            if let Ok(Err(reason)) = held {
                (health, after) = (Err(reason), config.recovery_timeout());
            } else {
                (health, after, nemesis_error) = self.heal_and_wait().await?;
                nemesis_error = held.err().or(nemesis_error);
            }
        }
        if config.inbound_cut != InboundCut::None
            && health.is_ok()
            && nemesis_error.is_none()
            && !stop.is_requested()
        {
            self.test.enter(Phase::CheckingLiveness);
            let seen = liveness(cluster, self.faults.as_ref(), config, stop).await;
            (health, _, nemesis_error) = self.heal_and_wait().await?;
            match seen {
                // If a node has exited in the meantime, the others may have had no majority, so the
                // liveness result is dropped.
                Ok(Some(seen)) if health.is_ok() => self.record(seen)?,
                Ok(_) => {}
                Err(error) => nemesis_error = Some(error),
            }
        }
        if health.is_ok() && !stop.is_requested() {
            health = readiness(wait_until_stable(cluster, config.recovery_timeout()).await)?;
        }
        let has_recovered = health.is_ok();
        self.record(Observation::recovery(after.as_millis() as u64, health.err()))?;
        Ok((has_recovered, nemesis_error))
    }

    /// Runs the workload again after the faults, and returns whether the system serves clients.
    /// This is tried even if a node stays down, so that its crash does not hide data loss on the
    /// others.
    pub async fn run_again(&mut self, has_recovered: bool) -> Result<bool> {
        if !has_recovered && !self.test.cluster.is_half_alive().await? {
            return Ok(false);
        }
        let [successes_before, ..] = self.interpreter.counters().now();
        *lock(&self.interpreter.least_operation_timeout()) = FINAL_READ_TIMEOUT;
        self.interpreter.run(&mut self.workload.again, self.test.stop).await?;
        let [successes, ..] = self.interpreter.counters().now();
        Ok(has_recovered || successes > successes_before || self.session.is_some())
    }

    /// Performs the final reads.
    pub async fn run_final_reads(&mut self, serves: bool, has_recovered: bool) -> Result<()> {
        let stop = self.test.stop;
        let mut reads =
            std::mem::replace(&mut self.workload.final_generator, from_iter([]).boxed());
        // The run cannot be valid any more, so it does not wait long. The nodes that do answer may
        // still show lost writes.
        if !serves || stop.is_requested() {
            reads = reads.patience(FINAL_READ_TIMEOUT).boxed();
        }
        self.record(Observation::FinalReads { is_custom: self.session.is_some() })?;
        // Signals do not cancel the final reads, without which lost writes would go unnoticed.
        self.interpreter.run(&mut reads, &Stop::new()).await?;
        // These may take minutes, so a signal does cancel them.
        if serves && let Some(mut reads) = self.parts.as_ref().and_then(Parts::all_retired_keys) {
            self.interpreter.run(&mut reads, stop).await?;
        }
        if let Some(commands) = &self.commands
            && has_recovered
        {
            if commands.waits_after_failure()
                && has_new_violation(self.test, &self.recorder).await?
            {
                self.record(Observation::StoppedEarly { what: AFTER_VIOLATION.to_owned() })?;
            } else {
                stop.unless_requested(commands.finish()).await?;
            }
        }
        if let Some(why) = self.session.as_ref().and_then(Session::incomplete_final_phase) {
            self.record(Observation::FinalPhaseAbandoned(why.to_owned()))?;
        }
        ensure_healthy(self.session.as_ref())
    }

    /// Stops the observer and the nemesis. Returns a warning if the nemesis did not stop cleanly.
    pub async fn stop_observing(&mut self) -> Result<Option<String>> {
        if let Some((observer, end)) = self.observer.take() {
            end.request();
            observer.await??;
        }
        let Some(faults) = &self.faults else { return Ok(None) };
        // Only a warning: undo failures were already reported, and the kernel removes any
        // remaining faults along with the namespaces.
        let finished = tokio::task::block_in_place(|| faults.finish());
        Ok(finished.err().map(|error| format!("{error:#}")))
    }

    /// Records whether a process of an attached cluster has exited. Its status is not known, so a
    /// crash cannot be distinguished from a stop by an operator.
    pub fn record_external_exits(&self, deployment: &Deployment) -> Result<()> {
        let Some(machines) = deployment.testbed.machines() else { return Ok(()) };
        // This also waits until it is known whether each machine is still there.
        let Some(nodes) = tokio::task::block_in_place(|| machines.vanished())? else {
            return Ok(());
        };
        let nodes = nodes.join(", ");
        if nodes.is_empty() {
            return self.record(Observation::check_result(NO_CRASHES.name(), Validity::Valid, ""));
        }
        let reason = format!(
            "the process of {nodes} exited, although no fault had killed it. Its own log may say \
             why. If it was only a launcher, let `pid` in hosts.toml read a PID file"
        );
        self.record(Observation::check_result(
            NO_CRASHES.name(),
            Validity::Unknown(UnknownKind::Suspect),
            &reason,
        ))
    }

    /// Closes the history of a run that `error` has ended, after recording the observations of the
    /// nodes that are still reachable.
    pub async fn abandon(&mut self, error: &anyhow::Error) -> Result<()> {
        if let Some((observer, _)) = self.observer.take() {
            observer.abort();
        }
        self.hosts.iter().try_for_each(|hosts| hosts.record())?;
        let (observations, _of_lost_nodes) = self.test.cluster.remaining_observations().await?;
        observations.into_iter().try_for_each(|observation| self.record(observation))?;
        self.record(Observation::FinalPhaseAbandoned(format!("{error:#}")))?;
        self.record(Observation::StoppedEarly { what: format!("{error:#}") })?;
        self.end_history()
    }

    /// Records how the nodes exited, and closes the history. Call it after teardown.
    pub async fn close(&mut self) -> Result<()> {
        for observation in self.test.cluster.closing_observations().await? {
            self.record(observation)?;
        }
        self.test.cluster.note_sent(&self.test.config.command);
        let history = || {
            self.recorder.flush();
            self.test.directory.read_last_part()
        };
        if let Some(doubt) = self.test.cluster.doubt_of_data_files(history)? {
            self.record(doubt)?;
        }
        record_what_was_not_simulated(&self.recorder)?;
        self.end_history()
    }

    fn end_history(&mut self) -> Result<()> {
        self.hosts.take().iter().try_for_each(|hosts| hosts.record())?;
        self.record(Observation::RunEnded)?;
        self.recorder.finish()?;
        // Only the report needs them, so the run keeps its verdict.
        if let Err(error) = self.test.cluster.write_log_arrivals(self.test.directory) {
            tracing::warn!("the logs will be placed by their timestamps: {error:#}");
        }
        Ok(())
    }
}

/// Returns whether the history so far has a violation that stops the run.
pub(super) async fn has_new_violation(test: Test<'_>, recorder: &Recorder) -> Result<bool> {
    let Some(online_checker) = test.online_checker.cloned() else { return Ok(false) };
    recorder.flush();
    let check = Arc::clone(test.check);
    Ok(tokio::task::spawn_blocking(move || online_checker(&check, &false.into())).await?)
}

/// Returns how many operations must have been answered before the first random fault.
fn answers_before_faults(config: &TestConfig) -> u64 {
    /// Enough for the common functions of a workload to occur.
    const MOST: f64 = 10.0;
    if config.workload == NO_WORKLOAD {
        return 0;
    }
    let rate = config.workload_options().rate_per_second.unwrap_or(f64::INFINITY);
    // A slow workload may spend a tenth of the run on them.
    (rate * config.time_limit.as_secs_f64() / 10.0).clamp(1.0, MOST) as u64
}

/// Creates the history, whose clock starts now. `version` is that of the system.
pub(super) fn begin_history(
    test: Test<'_>,
    version: Option<String>,
) -> Result<(Arc<Recorder>, MonotonicClock)> {
    let clock = MonotonicClock::start();
    if test.config.capabilities().has_virtual_time {
        control::request(&Request::Origin)
            .context("telling the supervisor when the history begins")?;
    }
    let recorder = Recorder::create(test.directory.history(), clock)?;
    let recorder = Arc::new(recorder.with_censor(super::masked_events::masked));
    // Reports use this to place the nodes' logs on the history's clock.
    let unix_us = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
    let unix_us = i64::try_from(unix_us).unwrap_or(i64::MAX);
    recorder.record(Observation::RunStarted { unix_us, version }.draft())?;
    crate::idle::end();
    Ok((recorder, clock))
}

pub(super) fn record_what_was_not_simulated(recorder: &Recorder) -> Result<()> {
    // The request fails on real nodes.
    if let Some(features) = control::missing().ok().filter(|all| !all.is_empty()) {
        recorder.record(Observation::NotSimulated(features).draft())?;
    }
    Ok(())
}

fn set_latency(config: &TestConfig, link: Duration, sync: Duration) -> Result<()> {
    if config.capabilities().has_virtual_time {
        let link_us = link.as_micros().try_into()?;
        let sync_us = sync.as_micros().try_into()?;
        control::request(&Request::SetLatency { link_us, sync_us })
            .context("setting the latencies")?;
    }
    Ok(())
}

/// Returns a built-in workload, which is built anew for each part.
fn in_parts(
    entry: &'static WorkloadEntry,
    options: &WorkloadOptions,
    faults: &Option<FaultDriver>,
    config: &TestConfig,
    length: &Arc<Length>,
) -> Parts {
    let (faults, nodes) = (faults.clone(), config.node_names());
    let build = move |options: &WorkloadOptions| {
        let workload = entry.build_under(options);
        let is_restart = ends_of_restarts(faults.clone(), nodes.clone());
        let generator = entry.reading_after_restarts(workload.generator, options, is_restart);
        Workload { generator, ..workload }
    };
    Parts::new(options, entry, Box::new(build), length.clone())
}

/// Returns a function that tells whether an event is the end of a fault that has restarted all
/// nodes.
fn ends_of_restarts(driver: Option<FaultDriver>, nodes: Vec<String>) -> impl Fn(&Event) -> bool {
    move |event| {
        let Some((id, Action::Undo)) = step_of(&event.value) else { return false };
        let Some(planned) = driver.as_ref().and_then(|driver| driver.planned(id)) else {
            return false;
        };
        let target = match &planned.fault {
            Fault::Kill { target } | Fault::PowerCut { target, .. } => target,
            Fault::IoPoint { target, action, point: Some(_), .. } if action.kills() => target,
            _ => return false,
        };
        // A recorded fault list names each node instead of `all`.
        nodes.len() == 1
            || *target == Target::All
            || nodes.iter().all(|node| target.names().contains(&node.as_str()))
    }
}

/// Converts the result of a wait: an unhealthy system becomes `Ok(Err(reason))`, and any other
/// error stays an error.
pub(super) fn readiness(waited: Result<()>) -> Result<Readiness> {
    match waited {
        // Keep only the first line of the error. The rest quotes the node's log, which the exit
        // event already contains.
        Err(error) if error.is::<Unhealthy>() => {
            Ok(Err(error.to_string().lines().next().unwrap_or_default().to_owned()))
        }
        other => other.map(Ok),
    }
}

async fn observe(
    cluster: Arc<Cluster>,
    faults: Option<FaultDriver>,
    sink: Arc<dyn EventSink>,
    mut load: Option<LoadWatch>,
    length: Arc<Length>,
    end: Stop,
) -> Result<()> {
    let mut ticker = tokio::time::interval(OBSERVE_EVERY);
    ticker.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = end.requested() => return Ok(()),
            _ = async {
                crate::idle::wait(OBSERVE_EVERY).await;
                ticker.tick().await
            } => {}
        }
        cluster.follow_policies(faults.iter().flat_map(FaultDriver::held_down).collect()).await?;
        length.watch_disk();
        let overload = load.as_mut().and_then(LoadWatch::sample);
        for observation in cluster.observe().await?.into_iter().chain(overload) {
            sink.record(observation.draft())?;
        }
    }
}
