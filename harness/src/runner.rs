//! [`run`]: executes one test, from building the testbed to the verdict.
//!
//! The phases are: build the testbed, start the system, run the clients and the nemesis, undo all faults, wait for
//! recovery, check liveness, run the final phase, collect the last observations, tear down, and check the history.
//! If a phase fails, the run ends with an error rather than a verdict, and keeps what it has recorded.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail};
use labrys_checker::invariants::environment_exit;
use labrys_checker::observer::Observation;
use labrys_checker::verdict::{Validity, Verdict};
use labrys_checker::{Budget, CheckError, Checker};
use labrys_history::{History, MonotonicClock, ReadOptions, Recorder, read_history};
use labrys_nemesis::Plan;
use labrys_programs::{Model, ProgramError, Session};
use labrys_simulator::control::{self, Request};
use labrys_testbed::namespaces::TestNamespaces;
use labrys_testbed::remove_data;
use labrys_workloads::generator::{BoxGenerator, GeneratorExt, any, from_iter};
use labrys_workloads::{Workload, WorkloadError, WorkloadOptions, register};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::config::{ClockControl, ConfigError, InboundCut, TestConfig};
use crate::deployment::{Deployment, only_steps_wall_clocks};
use crate::fail_fast::{self, FailFast};
use crate::faults::{
    FaultDriver, OutageBudget, PlannedFaults, SkippedFaults, announce, kept_faults, planned, start_nemesis,
    unplanned_faults,
};
use crate::interpreter::{
    Components, Counters, EventSink, Interpreter, InterpreterConfig, NemesisDriver, NoNemesis, Stop,
};
use crate::interrupt;
use crate::liveness::liveness;
use crate::memory::memory_budget_bytes;
use crate::progress::{Phase, Progress};
use crate::run_directory::RunDirectory;
use crate::system::{
    Cluster, Readiness, System, Unhealthy, set_up_and_start, wait_until_recovered, wait_until_stable,
};
use crate::verdict::check_run_with;
use crate::workload::{Commands, Generators, Source, after, ensure_healthy};

/// Returns whether an error is due to invalid input rather than the environment.
pub fn is_usage(error: &anyhow::Error) -> bool {
    error.is::<WorkloadError>()
        || error.is::<ConfigError>()
        || error.is::<ProgramError>()
        || matches!(error.downcast_ref(), Some(CheckError::Program(_)))
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct RunOutcome {
    /// The verdict, also stored in the run directory.
    pub verdict: Verdict,
    /// Why the run was stopped before its time limit: a signal, or `--fail-fast`.
    pub stopped_early: Option<String>,
    /// Problems that do not affect the verdict, such as a failed teardown.
    pub warnings: Vec<String>,
}

/// A run whose history is complete, but has not been checked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Recorded {
    stopped_early: Option<String>,
    warnings: Vec<String>,
    /// Why faults could not be undone.
    nemesis_error: Option<String>,
}

/// How far [`run`] has taken a run.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "there is one for each run")]
pub enum Ran {
    /// To its verdict.
    Checked(RunOutcome),
    /// Under the supervisor, time is virtual and no limit on the check would hold. Call [`check_later`] outside.
    Unchecked(Recorded),
}

impl Ran {
    fn warnings(&mut self) -> &mut Vec<String> {
        match self {
            Ran::Checked(RunOutcome { warnings, .. }) | Ran::Unchecked(Recorded { warnings, .. }) => warnings,
        }
    }
}

/// Minimum timeout of the final reads once the system has recovered. The usual timeout is short, so that clients do not stall during
/// faults. Final reads need longer: they can be large, and all clients start them at once. If they time out, the verdict is unknown.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The function that `register` replaces by writes if the clients lack it.
const COMPARE_AND_SET: &str = "cas";

const SLOW_CLIENTS_WARNING: &str = "not all client programs replied within --recovery-timeout, so the first operations may fail. \
    Read clients.log, raise --recovery-timeout, or lower --concurrency";

const REPORT_EVERY: Duration = Duration::from_millis(200);
const OBSERVE_EVERY: Duration = Duration::from_millis(100);

/// Runs one test. An [interrupt] stops the clients early; the run is still checked, but cannot be valid. Only the testbed of network
/// namespaces needs `namespaces`.
pub async fn run(
    config: &TestConfig,
    system: &System,
    namespaces: Option<&TestNamespaces>,
    directory: &RunDirectory,
    progress: watch::Sender<Progress>,
) -> Result<Ran> {
    let result = run_unmasked(config, system, namespaces, directory, progress).await;
    // Nodes and clients write their own logs, which can only be masked once they have stopped.
    match (result, tokio::task::block_in_place(|| directory.mask_secrets(directory.path()))) {
        (result, Ok(())) => result,
        (Ok(mut outcome), Err(unmasked)) => {
            outcome.warnings().push(format!("{unmasked:#}"));
            Ok(outcome)
        }
        (Err(error), Err(unmasked)) => Err(error.context(format!("{unmasked:#}"))),
    }
}

async fn run_unmasked(
    config: &TestConfig,
    system: &System,
    namespaces: Option<&TestNamespaces>,
    directory: &RunDirectory,
    progress: watch::Sender<Progress>,
) -> Result<Ran> {
    tracing::info!("{}", Phase::SettingUp);
    progress.send_modify(|progress| progress.phase = Phase::SettingUp);
    let unpacked = system.unpacked(&directory.system());
    let system = &unpacked.with_context(|| directory.system().display().to_string())?;
    let located = |name: &str| name.replace("{system}", &system.directory.to_string_lossy());
    let mut workload = tokio::task::block_in_place(|| Source::load(&located(&config.workload)))?;
    let Model { name, checkers } =
        tokio::task::block_in_place(|| Model::load(&located(config.checked_by())))?;
    // A workload's file may name a built-in model.
    let config = &TestConfig {
        model: if config.has_command() { config.model.clone() } else { name },
        ..config.clone()
    };
    let plan = planned(config)?;
    let mut deployment = tokio::task::block_in_place(|| {
        Deployment::build(config, system, &workload, &plan.schedule, namespaces, directory)
    })?;
    if let Source::Program(program) = &mut workload {
        program.environment = deployment.cluster.workload_environment()?;
    }
    let stop = Stop::new();
    let watcher = tokio::spawn(stop_on_interrupt(stop.clone()));
    let test = Test { config, workload: &workload, plan: &plan, directory };
    let result = run_on(&mut deployment, test, checkers, progress, &stop).await;
    watcher.abort();
    let was_valid = result
        .as_ref()
        .is_ok_and(|ran| matches!(ran, Ran::Checked(outcome) if outcome.verdict.validity == Validity::Valid));
    let problems =
        tokio::task::block_in_place(|| deployment.testbed.tear_down(&directory.nodes(), was_valid));
    problems.iter().for_each(|problem| tracing::warn!("{problem}"));
    let mut ran = result?;
    ran.warnings().extend(problems);
    Ok(ran)
}

/// Checks a run that [`run`] has left [unchecked](Ran::Unchecked), and writes its verdict.
pub fn check_later(
    config: &TestConfig,
    system: &System,
    directory: &RunDirectory,
    recorded: Recorded,
) -> Result<RunOutcome> {
    let system =
        system.unpacked(&directory.system()).with_context(|| directory.system().display().to_string())?;
    let Model { name, checkers } =
        Model::load(&config.checked_by().replace("{system}", &system.directory.to_string_lossy()))?;
    let outcome = conclude(&TestConfig { model: name, ..config.clone() }, &checkers, directory, recorded)?;
    if outcome.verdict.validity == Validity::Valid {
        config.node_names().iter().for_each(|node| remove_data(&directory.nodes().join(node)));
    }
    Ok(outcome)
}

/// Checks the history, and writes the verdict.
fn conclude(
    config: &TestConfig,
    own_checkers: &[Arc<dyn Checker>],
    directory: &RunDirectory,
    recorded: Recorded,
) -> Result<RunOutcome> {
    let Recorded { stopped_early, mut warnings, nemesis_error } = recorded;
    let history = read_history(directory.history(), &ReadOptions::default())?.history;
    let verdict = check_within_limits(config, own_checkers, &history)?;
    directory.write_verdict(&verdict)?;
    // A violation stands even if the environment killed a node.
    if verdict.validity != Validity::Invalid
        && let Some(reason) = environment_exit(&history)
    {
        bail!(reason);
    }
    match nemesis_error {
        Some(error) if verdict.validity != Validity::Invalid => bail!(error),
        // A violation stands even if faults could not be undone.
        error => warnings.extend(error),
    }
    Ok(RunOutcome { verdict, stopped_early, warnings })
}

async fn stop_on_interrupt(stop: Stop) {
    let interrupted = interrupt::wait().await;
    tracing::info!("{interrupted}");
    stop.request();
}

/// What is decided before the first node starts.
#[derive(Clone, Copy)]
struct Test<'a> {
    config: &'a TestConfig,
    workload: &'a Source,
    plan: &'a Plan,
    directory: &'a RunDirectory,
}

/// Runs all phases from the first start of the nodes to the verdict.
async fn run_on(
    deployment: &mut Deployment,
    test: Test<'_>,
    own_checkers: Vec<Arc<dyn Checker>>,
    progress: watch::Sender<Progress>,
    stop: &Stop,
) -> Result<Ran> {
    let Test { config, plan, directory, .. } = test;
    let time_limit = config.time_limit;
    progress.send_modify(|progress| progress.time_limit = time_limit);
    let enter = |phase: Phase| {
        tracing::info!("{phase}");
        progress.send_modify(|progress| progress.phase = phase);
    };
    let mut warnings = unplanned_faults(plan);
    enter(Phase::Starting);
    let starting = Instant::now();
    let show = |step| progress.send_modify(|progress| progress.slow_step = step);
    let started = set_up_and_start(&deployment.cluster, config.recovery_timeout);
    deployment.cluster.with_progress(started, |step| show(Some(step))).await?;
    show(None);
    let start_time = starting.elapsed();
    tokio::select! {
        // Check the deadline first. The probe of an unresponsive client program times out at the same moment, and must not suppress the
        // warning.
        biased;
        () = tokio::time::sleep(config.recovery_timeout) => warnings.push(SLOW_CLIENTS_WARNING.to_owned()),
        () = deployment.cluster.start_clients(config.threads(), config.recovery_timeout) => {}
        () = stop.requested() => {}
    }
    let first_digests = deployment.cluster.first_digests(config.recovery_timeout).await?;
    if config.is_simulated() {
        deployment.cluster.log_messages()?;
    }
    let commands = config.has_command().then(|| Commands::find(config, &deployment.cluster)).transpose()?;
    if let Some(commands) = &commands
        && stop.unless_requested(commands.begin(&mut warnings)).await? == Some(false)
    {
        stop.request();
    }
    let mut active = ActiveRun::start(test, deployment, commands, stop)?;
    let client_nodes = deployment.cluster.client_nodes().into_iter().map(|(name, _)| name).collect();
    active.record(announce(config, plan, client_nodes, start_time)?)?;
    if config.clock_by == ClockControl::Libfaketime
        || only_steps_wall_clocks(config, &deployment.cluster.system, &plan.schedule)
    {
        active.record(Observation::MonotonicClocksSpared)?;
    }
    if config.workload == register::NAME && deployment.cluster.lacks_unannounced(COMPARE_AND_SET) {
        let system = &config.system;
        warnings.push(format!(
            "the clients of {system} have no `{COMPARE_AND_SET}`: registers are only read and written"
        ));
    }
    if config.fail_fast && active.fail_fast.is_none() {
        let workload = &config.workload;
        warnings.push(format!("--fail-fast has no effect: a run of `{workload}` is checked only at its end"));
    }
    // Report these now rather than with the outcome, which may be hours away.
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    progress.send_modify(|progress| progress.warnings = std::mem::take(&mut warnings));
    enter(Phase::Running);
    tracing::info!(seed = config.seed.0, faults = plan.schedule.faults.len(), "starting the clients");
    let reporter = tokio::spawn(report_progress(
        progress.clone(),
        active.interpreter.counters(),
        Arc::clone(&deployment.cluster),
        active.faults.clone(),
    ));
    let started = Instant::now();
    let result = active.run_clients(stop).await;
    let ran_for = started.elapsed();
    reporter.abort();
    result?;
    let stopped_early = active.end_fail_fast(&mut warnings)?;
    active.record_skipped_faults()?;
    if let Some(count) = deployment.cluster.clients().retried_writes() {
        active.record(Observation::RetriedWrites(count))?;
    }

    enter(Phase::Recovering);
    let (has_recovered, nemesis_error) =
        active.recover(&deployment.cluster, config, stop, &enter, &mut warnings).await?;
    enter(Phase::FinalReads);
    let serves = active.run_again(has_recovered, &deployment.cluster, stop).await?;
    if serves {
        // Some replicas catch up only with a new write. But an update of an old key could repair it.
        if has_recovered && !stop.is_requested() {
            let leaves_data = labrys_workloads::entry(&config.workload)
                .is_ok_and(|entry| entry.clients == labrys_workloads::register::NAME);
            let digests = deployment
                .cluster
                .compare_replicas(&first_digests, leaves_data, config.recovery_timeout, &mut warnings)
                .await?;
            digests.into_iter().try_for_each(|digest| active.record(digest))?;
        }
        active.interpreter.run(&mut active.old_keys, stop).await?;
    }
    active.run_final_reads(serves, has_recovered, stop).await?;
    enter(Phase::TearingDown);
    active.stop_observing(&deployment.cluster, &mut warnings).await?;
    active.record_unprotected_data(&deployment.cluster, &mut warnings)?;
    warnings.extend(deployment.tear_down().await);
    let stopped_early = stopped_early.or(active.record_interrupt(ran_for, time_limit)?);
    if let Some(error) = &nemesis_error {
        let reason = labrys_sanitize::secrets::mask(&format!("{error:#}"));
        active.record(Observation::finding("faults-undone", Validity::Unknown, &reason))?;
    }
    active.close(&deployment.cluster).await?;
    let (states, statements) = deployment.cluster.reached().await?;
    crate::reached::record(config, states, statements);

    enter(Phase::Checking);
    // Mask before the check: a verdict quotes shortened errors, and a secret that was cut short could no longer be recognized.
    tokio::task::block_in_place(|| directory.mask_secrets(&directory.history()))?;
    let recorded =
        Recorded { stopped_early, warnings, nemesis_error: nemesis_error.map(|error| format!("{error:#}")) };
    if config.is_simulated() {
        return Ok(Ran::Unchecked(recorded));
    }
    let (config, directory) = (config.clone(), directory.clone());
    let checked = tokio::task::spawn_blocking(move || conclude(&config, &own_checkers, &directory, recorded));
    Ok(Ran::Checked(checked.await??))
}

/// The components of a running test.
struct ActiveRun {
    recorder: Arc<Recorder>,
    fail_fast: Option<Arc<FailFast>>,
    interpreter: Interpreter,
    generator: BoxGenerator,
    /// The process that runs the workload, if the workload is a file rather than built in.
    session: Option<Session>,
    skipped_faults: SkippedFaults,
    again: BoxGenerator,
    old_keys: BoxGenerator,
    final_generator: BoxGenerator,
    /// The task that records observations, and the token that stops it.
    observer: Option<(JoinHandle<Result<()>>, Stop)>,
    faults: Option<FaultDriver>,
    commands: Option<Arc<Commands>>,
}

impl ActiveRun {
    fn start(
        test: Test<'_>,
        deployment: &Deployment,
        commands: Option<Arc<Commands>>,
        stop: &Stop,
    ) -> Result<ActiveRun> {
        let Test { config, workload, plan: plan @ Plan { schedule, .. }, directory } = test;
        let compare_and_set = deployment.cluster.clients().offers(COMPARE_AND_SET);
        let options = WorkloadOptions {
            compare_and_set,
            reads_after_outages: true,
            nodes: deployment.cluster.client_nodes().len(),
            ..config.workload_options()
        };
        let Generators { setup, workload: Workload { generator, again, old_keys, final_generator }, session } =
            workload.start(&options, stop)?;
        let model = config.checked_by();
        let version = (!config.has_machines()).then(|| deployment.cluster.installed_version()).flatten();
        let (clock, is_supervised) = (MonotonicClock::start(), config.is_simulated());
        if is_supervised {
            control::request(&Request::Origin).context("telling the supervisor when the history begins")?;
        }
        let recorder = Arc::new(Recorder::create(directory.history(), clock)?);
        // Reports use this to place the nodes' logs on the history's clock.
        let unix_us = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
        let unix_us = i64::try_from(unix_us).unwrap_or(i64::MAX);
        recorder.record(Observation::RunStarted { unix_us, version }.draft())?;
        commands.iter().try_for_each(|commands| commands.record_in(&recorder))?;
        let faults = start_nemesis(config, directory, deployment, schedule, clock)?;
        let driver: Arc<dyn NemesisDriver> = match &faults {
            Some(driver) => Arc::new(driver.clone()),
            None => Arc::new(NoNemesis),
        };
        let limits = fail_fast::Limits {
            time_limit: config.check_time_limit,
            memory_limit_bytes: memory_budget_bytes() / 2,
        };
        let fail_fast = (config.fail_fast && FailFast::supports(model))
            .then(|| FailFast::start(recorder.clone(), model, limits, stop.clone()))
            .transpose()?;
        let sink: Arc<dyn EventSink> = match &fail_fast {
            Some(checker) => checker.clone(),
            None => recorder.clone(),
        };
        let end = Stop::new();
        let observer = tokio::spawn(observe(
            Arc::clone(&deployment.cluster),
            faults.clone(),
            Arc::clone(&sink),
            end.clone(),
        ));
        let components = Components {
            clients: deployment.cluster.clients(),
            nemesis: driver,
            sink,
            clock: Arc::new(clock),
        };
        let interpreter_config = InterpreterConfig {
            client_threads: config.threads(),
            nodes: deployment
                .cluster
                .client_nodes()
                .into_iter()
                .map(|(name, address)| (name.into(), address))
                .collect(),
            operation_timeout: config.operation_timeout,
            seed: config.seed.fork("interpreter"),
        };
        let (cluster, disks) = (Arc::clone(&deployment.cluster), Arc::clone(&deployment.cluster));
        let ends_ms = u64::try_from(config.time_limit.as_millis()).unwrap_or(u64::MAX);
        let steps = PlannedFaults::new(schedule, ends_ms, Arc::new(move || cluster.signals()))
            // Preserving the spacing can skip faults, which is acceptable only for planned ones.
            .preserve_spacing(config.faults.0.is_empty())
            .closing_at(plan.closing_ms())
            .waiting_for_points(Box::new(move |fault| disks.has_fired(fault)))
            .noting(faults.as_ref().map(|driver| driver.due_times.clone()).unwrap_or_default())
            .within(OutageBudget::of(config))
            .asking(is_supervised.then_some(kept_faults));
        let skipped_faults = steps.skipped_faults();
        Ok(ActiveRun {
            recorder,
            fail_fast,
            interpreter: Interpreter::new(&interpreter_config, components),
            generator: after(setup, any(vec![generator, steps.boxed()]).boxed()),
            session,
            skipped_faults,
            again,
            old_keys,
            final_generator,
            observer: Some((observer, end)),
            faults,
            commands,
        })
    }

    fn record(&self, observation: Observation) -> Result<()> {
        self.recorder.record(observation.draft())?;
        Ok(())
    }

    async fn run_clients(&mut self, stop: &Stop) -> Result<()> {
        let driven = async {
            let Some(commands) = &self.commands else { return Ok(None) };
            stop.unless_requested(Arc::clone(commands).drive()).await
        };
        tokio::try_join!(self.interpreter.run(&mut self.generator, stop), driven)?;
        ensure_healthy(self.session.as_ref())?;
        self.faults.as_ref().and_then(FaultDriver::failure).map_or(Ok(()), Err)
    }

    fn record_skipped_faults(&self) -> Result<()> {
        self.skipped_faults.faults().iter().try_for_each(|fault| self.record(SkippedFaults::describe(fault)))
    }

    /// Reports data that the run's disk faults could not reach. If a node has no other data, they tested nothing there.
    fn record_unprotected_data(&self, cluster: &Cluster, warnings: &mut Vec<String>) -> Result<()> {
        match cluster.has_disk_faults().then(|| cluster.unprotected_data()).flatten() {
            Some(found) if found.is_all_data => {
                self.record(Observation::finding("data-in-volumes", Validity::Unknown, &found.message))?;
            }
            found => warnings.extend(found.map(|found| found.message)),
        }
        Ok(())
    }

    /// Ends the online check. If it stopped the run, records and returns the reason.
    fn end_fail_fast(&mut self, warnings: &mut Vec<String>) -> Result<Option<String>> {
        let outcome = self.fail_fast.take().map(|checker| tokio::task::block_in_place(|| checker.finish()));
        let violation = match outcome {
            None | Some(fail_fast::OnlineOutcome::Fine) => return Ok(None),
            Some(fail_fast::OnlineOutcome::GaveUp(reason)) => {
                warnings.push(format!("--fail-fast stopped checking, and the run continued: {reason}"));
                return Ok(None);
            }
            Some(fail_fast::OnlineOutcome::Violated(violation)) => violation,
        };
        let key = violation.key.as_ref().map(|key| format!(" on key {key}")).unwrap_or_default();
        let why = format!("stopped at the first violation: event {}{key}", violation.prefix_end);
        self.record(Observation::StoppedEarly { what: why.clone(), event: Some(violation.prefix_end) })?;
        Ok(Some(why))
    }

    /// If the process was interrupted, records that and returns the message.
    fn record_interrupt(&self, ran_for: Duration, time_limit: Duration) -> Result<Option<String>> {
        let Some(interrupted) = interrupt::received() else { return Ok(None) };
        let (seconds, limit) = (ran_for.as_secs_f64(), humantime::format_duration(time_limit));
        // The supervisor passes on every signal as SIGTERM.
        let interrupted =
            if control::is_inside() { "interrupted".to_owned() } else { interrupted.to_string() };
        let reason = format!("{interrupted} after {seconds:.1} s of {limit}");
        self.record(Observation::StoppedEarly { what: reason.clone(), event: None })?;
        Ok(Some(reason))
    }

    /// Undoes all active faults. Undos that failed earlier become warnings.
    fn heal(&self, config: &TestConfig, warnings: &mut Vec<String>) -> Result<Readiness> {
        let Some(faults) = &self.faults else { return Ok(Ok(())) };
        warnings.extend(faults.undo_errors());
        tokio::task::block_in_place(|| faults.heal(&*self.recorder, config.recovery_timeout))
    }

    /// Undoes the faults and waits for recovery. Returns whether the system recovered, how long the wait took, and the nemesis's error,
    /// if any.
    async fn heal_and_wait(
        &mut self,
        cluster: &Cluster,
        config: &TestConfig,
        warnings: &mut Vec<String>,
    ) -> Result<(Readiness, Duration, Option<anyhow::Error>)> {
        let healed = self.heal(config, warnings);
        let recovering = Instant::now();
        let health = match &healed {
            Ok(Err(missing)) => Err(missing.clone()),
            _ => readiness(wait_until_recovered(cluster, config.recovery_timeout).await)?,
        };
        Ok((health, recovering.elapsed(), healed.err()))
    }

    /// Undoes the faults, waits for recovery, checks liveness, and records the results. Returns whether the system
    /// recovered, and the nemesis's error, if any.
    async fn recover(
        &mut self,
        cluster: &Cluster,
        config: &TestConfig,
        stop: &Stop,
        enter: &(dyn Fn(Phase) + Sync),
        warnings: &mut Vec<String>,
    ) -> Result<(bool, Option<anyhow::Error>)> {
        let (mut health, after, mut nemesis_error) = self.heal_and_wait(cluster, config, warnings).await?;
        if config.inbound_cut != InboundCut::None
            && health.is_ok()
            && nemesis_error.is_none()
            && !stop.is_requested()
        {
            enter(Phase::CheckingLiveness);
            let seen = liveness(cluster, self.faults.as_ref(), config, stop).await;
            (health, _, nemesis_error) = self.heal_and_wait(cluster, config, &mut Vec::new()).await?;
            match seen {
                // If a node has exited in the meantime, the others may have had no majority, so the liveness result is dropped.
                Ok(Some(seen)) if health.is_ok() => self.record(seen)?,
                Ok(_) => {}
                Err(error) => nemesis_error = Some(error),
            }
        }
        if health.is_ok() && !stop.is_requested() {
            health = readiness(wait_until_stable(cluster, config.recovery_timeout).await)?;
        }
        let has_recovered = health.is_ok();
        self.record(Observation::recovery(after.as_millis() as u64, health.err()))?;
        Ok((has_recovered, nemesis_error))
    }

    /// Runs the workload again, and returns whether the system serves. It may do so without a node that has crashed for good, and that
    /// crash must not hide what the others have lost.
    async fn run_again(&mut self, has_recovered: bool, cluster: &Cluster, stop: &Stop) -> Result<bool> {
        if !has_recovered && !cluster.is_half_alive().await? {
            return Ok(false);
        }
        let [successes_before, ..] = self.interpreter.counters().now();
        self.interpreter.raise_operation_timeout(FINAL_READ_TIMEOUT);
        self.interpreter.run(&mut self.again, stop).await?;
        let [successes, ..] = self.interpreter.counters().now();
        Ok(has_recovered || successes > successes_before || self.session.is_some())
    }

    /// Performs the final reads.
    async fn run_final_reads(&mut self, serves: bool, has_recovered: bool, stop: &Stop) -> Result<()> {
        let mut reads = std::mem::replace(&mut self.final_generator, from_iter([]).boxed());
        // The run cannot be valid any more, so it does not wait long. The nodes that do answer may still show lost writes.
        if !serves || stop.is_requested() {
            reads = reads.patience(FINAL_READ_TIMEOUT).boxed();
        }
        self.record(Observation::FinalReads { is_custom: self.session.is_some() })?;
        // Signals do not cancel the final reads, without which lost writes would go unnoticed.
        self.interpreter.run(&mut reads, &Stop::new()).await?;
        if let Some(commands) = &self.commands
            && has_recovered
        {
            stop.unless_requested(commands.finish()).await?;
        }
        if let Some(why) = self.session.as_ref().and_then(Session::incomplete_final_phase) {
            self.record(Observation::FinalPhaseAbandoned(why.to_owned()))?;
        }
        ensure_healthy(self.session.as_ref())
    }

    /// Records the last observations of the live nodes, and stops the observer and the nemesis.
    async fn stop_observing(&mut self, cluster: &Cluster, warnings: &mut Vec<String>) -> Result<()> {
        if let Some((observer, end)) = self.observer.take() {
            end.request();
            observer.await??;
        }
        for observation in cluster.final_observations().await? {
            self.record(observation)?;
        }
        if let Some(faults) = &self.faults {
            // Only a warning: undo failures were already reported, and the kernel removes any remaining faults along with the namespaces.
            let finished = tokio::task::block_in_place(|| faults.finish());
            warnings.extend(finished.err().map(|error| format!("{error:#}")));
        }
        Ok(())
    }

    /// Records how the nodes exited, and closes the history. Call it after teardown.
    async fn close(&mut self, cluster: &Cluster) -> Result<()> {
        for observation in cluster.closing_observations().await? {
            self.record(observation)?;
        }
        // The request fails on real nodes.
        if let Some(features) = labrys_simulator::control::missing().ok().filter(|all| !all.is_empty()) {
            self.record(Observation::NotSimulated(features))?;
        }
        self.record(Observation::RunEnded)?;
        self.recorder.finish()?;
        Ok(())
    }
}

/// Separates a wait that the system has failed, whose inner error says what is missing, from other errors.
fn readiness(waited: Result<()>) -> Result<Readiness> {
    match waited {
        // Keep only the first line of the error. The rest quotes the node's log, which the exit event already contains.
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
    end: Stop,
) -> Result<()> {
    let mut ticker = tokio::time::interval(OBSERVE_EVERY);
    ticker.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = end.requested() => return Ok(()),
            _ = ticker.tick() => {}
        }
        cluster.follow_policies(faults.iter().flat_map(FaultDriver::held_down).collect()).await?;
        for observation in cluster.observe().await? {
            sink.record(observation.draft())?;
        }
    }
}

async fn report_progress(
    progress: watch::Sender<Progress>,
    counters: Arc<Counters>,
    cluster: Arc<Cluster>,
    faults: Option<FaultDriver>,
) {
    let started = Instant::now();
    let mut ticker = tokio::time::interval(REPORT_EVERY);
    let mut before: Vec<u64> = Vec::new();
    let window = usize::try_from(Duration::from_secs(1).as_millis() / REPORT_EVERY.as_millis()).unwrap_or(1);
    loop {
        ticker.tick().await;
        let counts = counters.now();
        let completed: u64 = counts.iter().sum();
        before.push(completed);
        let second_ago = before[before.len().saturating_sub(window + 1)];
        progress.send_modify(|progress| {
            progress.elapsed = started.elapsed();
            [progress.ok, progress.fail, progress.info] = counts;
            progress.operations_per_s = completed - second_ago;
            progress.leaders = cluster.primaries();
            progress.faults = faults.as_ref().map(|faults| faults.active()).unwrap_or_default();
        });
    }
}

/// Checks the history on disk. This also works for a run that was killed before its own check.
pub fn check_recorded_run(
    config: &TestConfig,
    own_checkers: &[Arc<dyn Checker>],
    directory: &RunDirectory,
) -> Result<Verdict> {
    let history = read_history(directory.history(), &ReadOptions::default())?.history;
    check_within_limits(config, own_checkers, &history)
}

fn check_within_limits(
    config: &TestConfig,
    own_checkers: &[Arc<dyn Checker>],
    history: &History,
) -> Result<Verdict> {
    let started = Instant::now();
    let clock = || started.elapsed();
    let budget = Budget::unlimited()
        .with_time_limit(&clock, config.check_time_limit)
        .with_memory_limit_bytes(memory_budget_bytes());
    check_run_with(config, own_checkers, history, budget)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TestOptions;
    use labrys_seed::Seed;

    fn config(toml: &str, seed: u64) -> TestConfig {
        let options = TestOptions::parse(toml, std::path::Path::new("test.toml")).expect("options");
        options.resolve(Seed(seed)).expect("a configuration")
    }

    #[test]
    fn the_default_run_has_a_fault_of_each_kind_on_every_seed() {
        for seed in 0..100 {
            let config = config("", seed);
            assert_eq!(unplanned_faults(&planned(&config).expect("known kinds")), Vec::<String>::new());
            let faults = planned(&config).expect("known kinds").schedule.faults;
            for kind in &config.nemesis {
                let count = faults.iter().filter(|fault| fault.fault.family().to_string() == *kind).count();
                assert!(count >= 2, "seed {seed}: {count} of {kind}");
            }
        }
    }

    #[test]
    fn a_fault_kind_that_cannot_be_injected_is_reported_with_the_reason() {
        let unplanned = |toml: &str| unplanned_faults(&planned(&config(toml, 1)).expect("known kinds"));
        assert_eq!(
            unplanned("nodes = 1\nnemesis = [\"partition\", \"kill\"]"),
            ["no partition will happen in this run: the cluster is too small for one"]
        );
        assert_eq!(
            unplanned("time-limit = \"10ms\"\nnemesis = [\"pause\"]"),
            ["no pause will happen in this run: the time limit is too short for one"]
        );
    }
}
