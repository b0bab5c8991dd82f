//! Runs a campaign on any testbed, each run in a child process.

use std::path::PathBuf;

use labrys_harness::config::{ConfigError, TestConfig, TestOptions, TestbedKind};
use labrys_harness::system::System;
use labrys_seed::Seed;

use crate::{RunResult, Series, child, job_count};

/// Executes runs.
#[derive(Clone, Debug)]
pub struct Runner {
    /// The `labrys` binary.
    pub program: PathBuf,
    /// Receives progress lines and warnings.
    pub log: fn(&str),
    /// The options of a simulated run whose paths and environment all runs get.
    pub replayed: Option<PathBuf>,
    /// An empty file, if only the first run with each problem is to be repeated: see [`Seen`](crate::problems::Seen).
    pub seen: Option<PathBuf>,
}

impl Runner {
    /// Runs a series and returns its results in seed order. Calls `on_result` after each run, in completion order.
    pub fn run_series(
        &self,
        options: &TestOptions,
        series: &Series,
        on_result: impl Fn(&RunResult) + Sync,
    ) -> Vec<RunResult> {
        let jobs = jobs_for(options, series.jobs, series.seeds.remaining());
        series.execute(jobs, |seed| {
            let result = self.run_recorded(options, seed);
            on_result(&result);
            result
        })
    }

    /// Runs one seed in a child process, which writes a run directory with a report.
    pub fn run_recorded(&self, options: &TestOptions, seed: u64) -> RunResult {
        self.run_child(options, seed).unwrap_or_else(|error| RunResult::failed(seed, &error))
    }

    pub(crate) fn warn(&self, warning: &str) {
        (self.log)(&format!("labrys: warning: {warning}"));
    }

    fn run_child(&self, options: &TestOptions, seed: u64) -> anyhow::Result<RunResult> {
        let (config, _) = configure(options, Seed(seed))?;
        child::run(self, &config, options.failure.as_ref(), None, None)
    }
}

/// Returns the number of concurrent runs. On real nodes the default is 1, because a cluster that is starved of CPU exposes fewer bugs.
/// On remote machines it is always 1.
pub(crate) fn jobs_for(options: &TestOptions, requested: Option<u64>, runs: u64) -> u64 {
    let has_machines = options.hosts.as_ref().is_some_and(|hosts| !hosts.machines.is_empty());
    match requested {
        _ if options.testbed == Some(TestbedKind::Sim) => job_count(requested, runs),
        Some(jobs) if !has_machines => job_count(Some(jobs), runs),
        _ => 1,
    }
}

/// Returns the configuration and the system of the run with this seed. With `swarm`, the seed also chooses the unset options.
pub fn configure(options: &TestOptions, seed: Seed) -> Result<(TestConfig, System), ConfigError> {
    labrys_systems::resolve(TestOptions { seed: Some(seed), ..options.clone() }, seed)
}
