//! `run`: executes one test, from building the testbed to the verdict.
//!
//! The phases are: build the testbed, start the system, run the clients and the nemesis, undo all
//! faults, wait for recovery, hold the lasting faults, check liveness, run the final phase, collect
//! the last observations, tear down, and check the history. If a phase fails, the run ends with an
//! error rather than a verdict. Its history is checked all the same, and a violation wins over the
//! error. A run that stops at a violation goes straight to the teardown.

mod active;
mod between_tests;
mod check;
mod fail_fast;
mod history_check;
mod hosts;
mod lasting;
mod length;
mod load;
mod masked_events;
mod standalone;
mod usage;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use labrys_checker::observer::Observation;
use labrys_checker::verdict::{UnknownKind, Validity, Verdict};
use labrys_config::inventory::Obstacle;
use labrys_programs::Model;
use labrys_sanitize::output;
use labrys_testbed::namespaces::TestNamespaces;
use labrys_workloads::register;
use tokio::sync::watch;

use self::active::{ActiveRun, COMPARE_AND_SET, Test};
pub(crate) use self::check::Checked;
use self::check::conclude;
pub use self::check::{Recorded, RunOutcome, check_later};
pub use self::fail_fast::OnlineCheckerFn;
pub use self::history_check::HistoryCheck;
use labrys_catalog::system::System;
use labrys_config::error::ErrorKind;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{ClockMechanism, NO_SYSTEM, TestConfig};

use crate::deployment::{Deployment, blame_lost_host, only_steps_wall_clocks};
use crate::faults::{FaultDriver, planned, possible_faults, unplanned_faults};
use crate::interpreter::{Counters, Stop};
use crate::progress::{Phase, Progress};
use crate::suite::FindSuite;
use crate::under_test::{Cluster, python_directory, set_up_and_start};
use crate::workload::Source;

/// How far `run` has taken a run.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "there is one for each run")]
pub enum Ran {
    /// The run has a verdict.
    Checked(RunOutcome),
    /// The run was simulated, and the checker's time limit would not work in virtual time. Call
    /// [`check_later`] outside the simulator.
    Unchecked(Recorded),
}

impl Ran {
    /// Returns the errors that do not affect the verdict.
    pub fn warnings(&mut self) -> &mut Vec<String> {
        match self {
            Ran::Checked(RunOutcome { warnings, .. })
            | Ran::Unchecked(Recorded { warnings, .. }) => warnings,
        }
    }
}

const SLOW_CLIENTS_WARNING: &str = "not all client programs replied within --recovery-timeout, so \
    the first operations may fail. Read nodes/clients.log, raise --recovery-timeout, or lower \
    --concurrency";

/// How often the progress is updated. It must divide one second, the window over which the rate is
/// computed.
const REPORT_EVERY: Duration = Duration::from_millis(200);

/// What a test runs, and where.
pub(crate) struct Setup {
    pub config: TestConfig,
    pub system: System,
    /// Only the testbed of network namespaces needs them.
    pub namespaces: Option<TestNamespaces>,
    pub directory: RunDirectory,
    pub find_suite: FindSuite,
}

/// Runs one test. An interrupt stops the clients early; the run is still checked, but cannot be
/// valid.
pub(crate) async fn run(
    setup: Setup,
    online_checker: Option<OnlineCheckerFn>,
    progress: watch::Sender<Progress>,
) -> Result<Ran> {
    let directory = &setup.directory;
    let is_simulated = setup.config.capabilities().has_virtual_time;
    if is_simulated {
        output::begin_simulated();
    } else {
        output::begin(&directory.internal()).context("collecting the output of programs")?;
    }
    let result = run_unmasked(&setup, online_checker.as_ref(), &progress).await;
    let package = python_directory(&directory.internal());
    if package.exists()
        && let Err(error) = std::fs::remove_dir_all(&package)
    {
        tracing::warn!("{}: {error}", package.display());
    }
    if is_simulated {
        // The simulator masks the files before they leave its memory.
        return result;
    }
    // The files that programs write by themselves can only be masked once those have stopped.
    let finish = || {
        let closed = output::close_all().context("completing the logs");
        let masked = directory.mask_secrets(directory.path());
        directory.link_logs(&setup.system.short_name());
        masked.and(closed)
    };
    match (result, tokio::task::block_in_place(finish)) {
        (result, Ok(())) => result,
        (Ok(mut outcome), Err(unmasked)) => {
            outcome.warnings().push(format!("{unmasked:#}"));
            Ok(outcome)
        }
        (Err(error), Err(unmasked)) => Err(error.context(format!("{unmasked:#}"))),
    }
}

async fn run_unmasked(
    setup: &Setup,
    online_checker: Option<&OnlineCheckerFn>,
    progress: &watch::Sender<Progress>,
) -> Result<Ran> {
    let Setup { config, system, namespaces, directory, .. } = setup;
    tracing::info!("{}", Phase::SettingUp);
    let unpacked = system.unpacked(&directory.system());
    let system = &unpacked.with_context(|| directory.system().display().to_string())?;
    let mut workload =
        tokio::task::block_in_place(|| Source::load(&system.locate(&config.workload)))?;
    let Model { name, checkers } =
        tokio::task::block_in_place(|| Model::load(&system.locate(config.checked_by())))?;
    // A workload's file may name a built-in model.
    let config = &TestConfig {
        model: if config.model_is_for_commands() { config.model.clone() } else { name },
        ..config.clone()
    };
    let plan = planned(config)?;
    let possible = possible_faults(config, &plan)?;
    let mut deployment = tokio::task::block_in_place(|| {
        Deployment::build(config, system, &workload, &possible, namespaces.as_ref(), directory)
    })?;
    if config.capabilities().is_local && !config.is_standalone_command() {
        deployment.cluster.open_logs().context("creating the logs of the nodes")?;
        if !config.capabilities().has_virtual_time {
            // CI uploads them even if it has to kill the run.
            directory.link_logs(&system.short_name());
        }
    }
    if let Source::Program(program) = &mut workload {
        program.environment = deployment.cluster.workload_environment()?;
    }
    let stop = Stop::new();
    let watcher = tokio::spawn(stop_on_interrupt(stop.clone()));
    let test = Test {
        config,
        workload: &workload,
        plan: &plan,
        directory,
        check: &Arc::new(HistoryCheck::new(config, &checkers, directory)?),
        online_checker,
        find_suite: setup.find_suite,
        cluster: &Arc::clone(&deployment.cluster),
        progress,
        stop: &stop,
    };
    let result = run_on(&mut deployment, test).await;
    watcher.abort();
    let was_valid = result.as_ref().is_ok_and(
        |ran| matches!(ran, Ran::Checked(outcome) if outcome.verdict.validity == Validity::Valid),
    );
    let result = tokio::task::block_in_place(|| attribute_to_lost_host(&deployment, result));
    let problems = tokio::task::block_in_place(|| deployment.testbed.tear_down(was_valid));
    problems.iter().for_each(|problem| tracing::warn!("{problem}"));
    let mut ran = result?;
    ran.warnings().extend(problems);
    Ok(ran)
}

/// If a machine was unreachable, reports that as the cause of an error or of an unknown verdict.
fn attribute_to_lost_host(deployment: &Deployment, result: Result<Ran>) -> Result<Ran> {
    /// An older outage of a machine does not explain an unknown verdict. A run that is blamed on a
    /// machine may be repeated, so too long a window would hide a system that hangs.
    const RECENT: Duration = Duration::from_secs(120);
    let outages =
        deployment.testbed.machines().map(|machines| machines.outages()()).unwrap_or_default();
    let is_explained = |verdict: &Verdict| {
        // Repeating the seed could hide a bug.
        let may_be_bug = verdict.checks.iter().any(|check| {
            matches!(
                check.validity,
                Validity::Unknown(UnknownKind::NotRecovered | UnknownKind::Suspect)
            )
        });
        if outages.iter().any(|outage| outage.is_final) {
            return true;
        }
        !may_be_bug && outages.iter().any(|outage| outage.since.elapsed() < RECENT)
    };
    match result {
        Ok(Ran::Checked(outcome))
            if is_explained(&outcome.verdict)
                && outcome.verdict.validity.is_unknown()
                && outcome.stopped_early.is_none() =>
        {
            Err(blame_lost_host(&*deployment.testbed, anyhow!("the verdict is unknown")))
        }
        Err(error) if ErrorKind::of(&error) != ErrorKind::Usage => {
            Err(blame_lost_host(&*deployment.testbed, error))
        }
        result => result,
    }
}

async fn stop_on_interrupt(stop: Stop) {
    let interrupted = crate::signals::wait().await;
    tracing::info!("{interrupted}");
    stop.request();
}

/// Runs all phases from the first start of the nodes to the verdict.
async fn run_on(deployment: &mut Deployment, test: Test<'_>) -> Result<Ran> {
    let Test { config, directory, progress, .. } = test;
    progress.send_modify(|progress| progress.time_limit = config.time_limit);
    let recorded = if config.is_standalone_command() {
        test.enter(Phase::Running);
        standalone::record(test).await?
    } else {
        record_or_salvage(deployment, test).await?
    };
    test.enter(Phase::Checking);
    if config.capabilities().has_virtual_time {
        return Ok(Ran::Unchecked(recorded));
    }
    let (check, directory) = (Arc::clone(test.check), directory.clone());
    let checked = tokio::task::spawn_blocking(move || conclude(&check, &directory, recorded));
    Ok(Ran::Checked(checked.await??))
}

async fn record_or_salvage(deployment: &mut Deployment, test: Test<'_>) -> Result<Recorded> {
    let mut active = begin(deployment, test).await?;
    match record(&mut active, deployment, test).await {
        Err(error) if ErrorKind::of(&error) != ErrorKind::Usage => {
            tokio::task::block_in_place(|| {
                deployment.testbed.machines().iter().for_each(|machines| machines.settle())
            });
            let closed = active.abandon(&error).await;
            let warnings = closed
                .err()
                .iter()
                .map(|error| format!("closing the history: {error:#}"))
                .collect();
            Ok(Recorded { stopped_early: None, warnings, error: Some(error.into()) })
        }
        recorded => recorded,
    }
}

impl Test<'_> {
    fn enter(&self, phase: Phase) {
        tracing::info!("{phase}");
        self.progress.send_modify(|progress| progress.phase = phase);
    }
}

/// Starts the nodes and the clients, and begins the history.
async fn begin<'a>(deployment: &mut Deployment, test: Test<'a>) -> Result<ActiveRun<'a>> {
    let Test { config, plan, cluster, progress, stop, .. } = test;
    let mut warnings = unplanned_faults(plan);
    // Show this warning now, because a missing file may keep a node from starting.
    progress.send_modify(|progress| progress.warnings.extend(deployment.upload_warning.take()));
    test.enter(Phase::Starting);
    let starting = Instant::now();
    let show = |step| progress.send_modify(|progress| progress.slow_step = step);
    let started = set_up_and_start(cluster, config.recovery_timeout());
    cluster.with_progress(started, |step| show(Some(step))).await.map_err(|error| {
        // Somebody else may be about to start an attached cluster again.
        if !config.capabilities().starts_nodes {
            ErrorKind::Unavailable(Obstacle::Unready).wrap(error)
        } else {
            error
        }
    })?;
    show(None);
    let start_time = starting.elapsed();
    tokio::select! {
        // Check the deadline first. The probe of an unresponsive client program times out at the
        // same moment, and must not suppress the warning.
        biased;
        () = tokio::time::sleep(config.recovery_timeout()) => {
            warnings.push(SLOW_CLIENTS_WARNING.to_owned());
        }
        () = cluster.start_clients(config.threads(), config.recovery_timeout()) => {}
        () = stop.requested() => {}
    }
    let first_digests = cluster.first_digests(config.recovery_timeout()).await?;
    if config.capabilities().sees_messages {
        cluster.log_messages()?;
    }
    if config.has_command() && config.system != NO_SYSTEM && config.capabilities().is_local {
        cluster.publish_ports().await?;
    }
    let commands = config.has_command().then(|| (test.find_suite)(config, cluster)).transpose()?;
    if let Some(commands) = &commands
        && stop.unless_requested(commands.begin(test.directory, &mut warnings)).await?
            == Some(false)
    {
        stop.request();
    }
    tokio::task::block_in_place(|| deployment.prepare_machines())?;
    let active = ActiveRun::start(test, deployment, commands, first_digests, start_time)?;
    active.record_plan()?;
    if config.clock_by == ClockMechanism::Libfaketime
        || only_steps_wall_clocks(config, &cluster.system, &plan.possible())
    {
        active.record(Observation::MonotonicClocksSpared)?;
    }
    if config.workload == register::NAME && cluster.lacks_unannounced(COMPARE_AND_SET) {
        let system = &config.system;
        warnings.push(format!(
            "the clients of {system} have no `{COMPARE_AND_SET}`: registers are only read and \
             written"
        ));
    }
    // Report these now rather than with the outcome, which may be hours away.
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    progress.send_modify(|progress| progress.warnings.append(&mut warnings));
    Ok(active)
}

/// Runs the clients and the faults, and then the final phases. Completes the history.
async fn record(
    active: &mut ActiveRun<'_>,
    deployment: &mut Deployment,
    test: Test<'_>,
) -> Result<Recorded> {
    let Test { config, plan, cluster, progress, .. } = test;
    let mut warnings = Vec::new();
    test.enter(Phase::Running);
    tracing::info!(
        seed = config.seed.0,
        faults = plan.schedule.faults.len(),
        "starting the clients"
    );
    // On virtual time, nobody reads the progress.
    let reporter = (!config.capabilities().has_virtual_time).then(|| {
        tokio::spawn(report_progress(
            progress.clone(),
            active.interpreter.counters(),
            Arc::clone(cluster),
            active.faults.clone(),
        ))
    });
    let started = Instant::now();
    let result = active.run_main_phase().await;
    let ran_for = started.elapsed();
    reporter.inspect(|reporter| reporter.abort());
    let has_violation = result?;
    active.record_trials()?;
    active.record_skipped_faults()?;
    if let Some(count) = cluster.clients().retried_writes() {
        active.record(Observation::RetriedWrites(count))?;
    }

    warnings.extend(active.late_ends());
    // After an error in a user's fault, the cluster is in a state that nobody intended.
    let nemesis_error = if has_violation || active.has_broken_fault() {
        active.heal().err()
    } else {
        run_final_phases(active, test, &mut warnings).await?
    };

    test.enter(Phase::TearingDown);
    warnings.extend(active.stop_observing().await?);
    active.record_implied_faults()?;
    if let Some(doubt) = cluster.doubt_of_power_cuts(&possible_faults(config, plan)?) {
        active.record(doubt)?;
    }
    active.record_external_exits(deployment)?;
    if cluster.has_disk_faults() {
        warnings.extend(cluster.unprotected_data());
    }
    active.record(Observation::TearingDown)?;
    warnings.extend(deployment.tear_down().await);
    let stopped_early = active.record_interrupt(ran_for)?;
    if let Some(error) = &nemesis_error {
        let reason = labrys_sanitize::secrets::mask(&format!("{error:#}"));
        active.record(Observation::check_result(
            "faults-undone",
            Validity::Unknown(UnknownKind::Disturbed),
            &reason,
        ))?;
    }
    warnings.extend(active.own_faults_left_behind());
    let own_error = active.record_error_of_own_fault()?;
    active.close().await?;

    Ok(Recorded { stopped_early, warnings, error: own_error.or(nemesis_error).map(Into::into) })
}

/// Waits for the recovery, and reads the final state. Returns the nemesis's error, if any.
async fn run_final_phases(
    active: &mut ActiveRun<'_>,
    test: Test<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<anyhow::Error>> {
    let Test { config, cluster, stop, .. } = test;
    test.enter(Phase::Recovering);
    active.end_user_faults()?;
    if active.has_broken_fault() {
        return Ok(active.heal().err());
    }
    let (has_recovered, nemesis_error) = active.recover().await?;
    test.enter(Phase::FinalReads);
    let serves = active.run_again(has_recovered).await?;
    if serves {
        // Compare the replicas after new writes, which some need in order to catch up, but before
        // the updates of old keys, which could repair a divergence.
        if has_recovered && !stop.is_requested() {
            let leaves_data = labrys_workloads::entry(&config.workload)
                .is_ok_and(|entry| entry.clients() == register::NAME);
            let (digests, not_compared) = cluster
                .compare_replicas(&active.first_digests, leaves_data, config.recovery_timeout())
                .await?;
            warnings.extend(not_compared);
            digests.into_iter().try_for_each(|digest| active.record(digest))?;
        }
        active.interpreter.run(&mut active.workload.old_keys, stop).await?;
    }
    active.run_final_reads(serves, has_recovered).await?;
    for observation in cluster.final_observations().await? {
        active.record(observation)?;
    }
    Ok(nemesis_error)
}

async fn report_progress(
    progress: watch::Sender<Progress>,
    counters: Arc<Counters>,
    cluster: Arc<Cluster>,
    faults: Option<FaultDriver>,
) {
    let started = Instant::now();
    let mut ticker = tokio::time::interval(REPORT_EVERY);
    let mut before: VecDeque<u64> = VecDeque::new();
    let window = (1_000 / REPORT_EVERY.as_millis()) as usize;
    loop {
        ticker.tick().await;
        let counts = counters.now();
        let completed: u64 = counts.iter().sum();
        before.push_front(completed);
        before.truncate(window + 1);
        let second_ago = before[before.len() - 1];
        progress.send_modify(|progress| {
            progress.elapsed = started.elapsed();
            [progress.ok, progress.fail, progress.info] = counts;
            progress.operations_per_s = completed - second_ago;
            progress.faults = faults.iter().flat_map(FaultDriver::active).collect();
            progress.leaders = cluster.leaders_on_display(!progress.faults.is_empty());
        });
    }
}

#[cfg(test)]
mod tests {
    use labrys_config::TestOptions;
    use labrys_seed::Seed;

    use super::*;

    fn config(toml: &str, seed: u64) -> TestConfig {
        let options = TestOptions::parse(toml, std::path::Path::new("test.toml")).expect("options");
        options.resolve(Seed(seed)).expect("a configuration")
    }

    #[test]
    fn the_default_run_has_a_fault_of_each_kind_on_every_seed() {
        for seed in 0..100 {
            let config = config("", seed);
            assert_eq!(
                unplanned_faults(&planned(&config).expect("known kinds")),
                Vec::<String>::new()
            );
            let faults = planned(&config).expect("known kinds").schedule.faults;
            for kind in &config.nemesis {
                let count =
                    faults.iter().filter(|fault| fault.fault.family().to_string() == *kind).count();
                assert!(count >= 2, "seed {seed}: {count} of {kind}");
            }
        }
    }

    #[test]
    fn a_fault_kind_that_cannot_be_injected_is_reported_with_the_reason() {
        let unplanned =
            |toml: &str| unplanned_faults(&planned(&config(toml, 1)).expect("known kinds"));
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
