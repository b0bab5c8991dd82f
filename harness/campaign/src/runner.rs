//! Runs a campaign on any testbed: simulated runs in this process, real runs in child processes.

use std::path::PathBuf;
use std::time::Instant;

use labrys_checker::Budget;
use labrys_harness::config::{ConfigError, TestConfig, TestOptions, TestbedKind};
use labrys_harness::memory::memory_budget_bytes;
use labrys_harness::system::System;
use labrys_history::write_json_lines;
use labrys_seed::Seed;
use labrys_store_simulator::Simulated;
use labrys_systems::testbed_of;

use crate::{RunResult, Series, SimulationStats, child, job_count};

/// Executes runs.
#[derive(Clone, Debug)]
pub struct Runner {
    /// The `labrys` binary.
    pub program: PathBuf,
    /// Receives progress lines and warnings.
    pub log: fn(&str),
    /// Whether to compute [`SimulationStats::history_crc32c`].
    pub checksums: bool,
}

impl Runner {
    /// Runs a series and returns its results in seed order. Calls `on_result` after each run, in completion order.
    ///
    /// In the simulator, the results do not depend on the number of jobs, and runs leave no run directory.
    pub fn run_series(
        &self,
        options: &TestOptions,
        series: &Series,
        on_result: impl Fn(&RunResult) + Sync,
    ) -> Vec<RunResult> {
        let jobs = jobs_for(options, series.jobs, series.seeds.remaining());
        let memory_bytes = memory_budget_bytes() / usize::try_from(jobs).unwrap_or(1).max(1);
        let mut results = series.execute(jobs, |seed| {
            let result = if is_simulated(options) {
                self.run_simulated(options, seed, memory_bytes)
            } else {
                self.run_child(options, seed)
            };
            let result = result.unwrap_or_else(|error| RunResult::failed(seed, &error));
            on_result(&result);
            result
        });
        if is_simulated(options) {
            series.truncate(&mut results);
        }
        results
    }

    /// Runs one seed in a child process. The child writes a run directory with a report, even for a simulated run.
    pub fn run_recorded(&self, options: &TestOptions, seed: u64) -> RunResult {
        self.run_child(options, seed).unwrap_or_else(|error| RunResult::failed(seed, &error))
    }

    pub(crate) fn warn(&self, warning: &str) {
        (self.log)(&format!("labrys: warning: {warning}"));
    }

    fn run_child(&self, options: &TestOptions, seed: u64) -> anyhow::Result<RunResult> {
        child::run(self, &configure(options, Seed(seed))?.0, None)
    }

    fn run_simulated(
        &self,
        options: &TestOptions,
        seed: u64,
        memory_bytes: usize,
    ) -> anyhow::Result<RunResult> {
        let (config, _) = configure(options, Seed(seed))?;
        let simulated = simulate(&config, memory_bytes, false)?;
        let mut history = Vec::new();
        if self.checksums {
            write_json_lines(&mut history, simulated.history.events())?;
        }
        let stats = SimulationStats {
            simulated: simulated.simulated,
            events: simulated.events,
            history_crc32c: crc32c::crc32c(&history),
        };
        Ok(RunResult { simulation: stats, ..RunResult::of_verdict(&config, &simulated.verdict) })
    }
}

pub(crate) fn is_simulated(options: &TestOptions) -> bool {
    testbed_of(options) == TestbedKind::Sim
}

/// Returns the number of concurrent runs. On real nodes the default is 1, because a cluster that is starved of CPU exposes fewer bugs.
/// On remote machines it is always 1.
pub(crate) fn jobs_for(options: &TestOptions, requested: Option<u64>, runs: u64) -> u64 {
    let has_machines = options.hosts.as_ref().is_some_and(|hosts| !hosts.machines.is_empty());
    match requested {
        _ if matches!(testbed_of(options), TestbedKind::Sim | TestbedKind::Supervised) => {
            job_count(requested, runs)
        }
        Some(jobs) if !has_machines => job_count(Some(jobs), runs),
        _ => 1,
    }
}

/// Returns the configuration and the system of the run with this seed. With `swarm`, the seed also chooses the unset options.
pub fn configure(options: &TestOptions, seed: Seed) -> Result<(TestConfig, System), ConfigError> {
    labrys_systems::resolve(TestOptions { seed: Some(seed), ..options.clone() }, seed)
}

/// Simulates one run. `memory_bytes` limits the checkers. With `trace`, messages are recorded for a diagram.
pub fn simulate(config: &TestConfig, memory_bytes: usize, trace: bool) -> anyhow::Result<Simulated> {
    let started = Instant::now();
    let clock = || started.elapsed();
    let budget = Budget::unlimited()
        .with_time_limit(&clock, config.check_time_limit)
        .with_memory_limit_bytes(memory_bytes);
    labrys_store_simulator::run(config, budget, trace)
}
