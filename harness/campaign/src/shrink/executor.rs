//! [`Executor`]: performs the runs of `labrys shrink` within its time budget.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use labrys_checker::verdict::{Validity, Verdict};
use labrys_checker::violation::{Violation, ViolationId};
use labrys_config::run_directory::RunDirectory;
use labrys_config::{TestConfig, interrupt};
use labrys_history::History;
use labrys_recorded::result::{completed_ns, violations};
use labrys_run::runner::{Experiment, Purpose, RunRequest, Until};
use tempfile::TempDir;

use super::fault_lists::schedule;
use super::{Failed, SLACK_MS, Size, time_limit_ms};
use crate::{Caller, Tester};

pub(super) struct Executor<'a> {
    pub tester: &'a Tester,
    /// The run that is shrunk, whose paths and variables the candidates get.
    request: &'a RunRequest,
    /// Holds the directories of the current runs.
    out: TempDir,
    started: Instant,
    budget: Duration,
    /// The deadline of the current phase, relative to `started`. No run starts after it.
    step_ends: Duration,
}

impl<'a> Executor<'a> {
    /// Returns an executor whose runs are in a temporary directory in `parent`.
    pub fn new(
        tester: &'a Tester,
        request: &'a RunRequest,
        parent: &Path,
        budget: Duration,
    ) -> anyhow::Result<Executor<'a>> {
        let out = tempfile::Builder::new().prefix(".shrinking-").tempdir_in(parent)?;
        Ok(Executor { tester, request, out, started: Instant::now(), budget, step_ends: budget })
    }

    /// Gives the next step this share of the remaining time.
    pub fn allow(&mut self, share: f64) {
        let spent = self.started.elapsed();
        self.step_ends = spent + self.budget.saturating_sub(spent).mul_f64(share);
    }

    pub fn may_start(&self) -> bool {
        !self.is_stopped() && self.started.elapsed() < self.step_ends
    }

    /// Returns whether runs in progress have been told to stop. Their outcomes then mean nothing.
    pub fn is_stopped(&self) -> bool {
        interrupt::received().is_some() || self.started.elapsed() >= self.budget
    }

    /// Performs a run, and returns its directory. On real nodes, only the `preserved` violation
    /// stops it.
    pub fn run(
        &self,
        config: &TestConfig,
        preserved: Option<&ViolationId>,
    ) -> anyhow::Result<RunDirectory> {
        if config.capabilities().replays {
            return self.experiment(config, Experiment::default(), None);
        }
        let request = RunRequest {
            until: Until::as_before(preserved.cloned()),
            ..self.request_for(config, Purpose::Test)
        };
        let listener = |message| self.tester.log_new_warning(&request, message);
        self.perform(&request, Caller::new(&listener))
    }

    /// Performs a simulated run, with the `story` of a violation if one is given.
    pub fn experiment(
        &self,
        config: &TestConfig,
        experiment: Experiment,
        story: Option<&ViolationId>,
    ) -> anyhow::Result<RunDirectory> {
        let request = self.request_for(config, Purpose::Experiment(experiment));
        // The many experiments on one run would only repeat its warnings.
        self.perform(&request, Caller { story, ..Caller::new(&|_| ()) })
    }

    fn request_for(&self, config: &TestConfig, purpose: Purpose) -> RunRequest {
        let config = TestConfig { out: self.out.path().to_owned(), ..config.clone() };
        self.request.related(&config, purpose)
    }

    fn perform(&self, request: &RunRequest, caller: Caller<'_>) -> anyhow::Result<RunDirectory> {
        let deadline = self.started.checked_add(self.budget);
        let result = self.tester.run_for(request, Caller { deadline, ..caller });
        ensure!(
            !self.is_stopped(),
            "the run was stopped by an interrupt, or at the end of --budget"
        );
        result.directory()
    }

    /// Like [`Executor::run`], but returns only the violations.
    pub fn violations(
        &self,
        config: &TestConfig,
        preserved: Option<&ViolationId>,
    ) -> anyhow::Result<Vec<Failed>> {
        let result = self.run(config, preserved).and_then(|run| take_outcome(config, &run));
        // Do not log simulated runs: there are so many that they would push the results off the
        // screen.
        if !config.capabilities().replays && !self.is_stopped() {
            let verdict = result.as_ref().map_or("cannot run", |(validity, _)| validity.name());
            let faults = config.faults.0.len();
            let length_s = config.time_limit.as_secs_f64();
            (self.tester.log)(&format!("  faults: {faults}, length: {length_s:.1} s: {verdict}"));
        }
        result.map(|(_, violations)| violations)
    }
}

/// Reads the verdict and the violations of a run, and removes its directory.
pub(super) fn take_outcome(
    config: &TestConfig,
    run: &RunDirectory,
) -> anyhow::Result<(Validity, Vec<Failed>)> {
    let outcome = run
        .read_verdict()
        .and_then(|verdict| Ok((verdict.validity, violations_of_run(config, run)?)));
    fs::remove_dir_all(run.path()).with_context(|| run.path().display().to_string())?;
    outcome
}

/// Returns when the history first shows `violation`, or one like it.
pub(super) fn detected_ns(
    violation: &Violation,
    history: &History,
    verdict: &Verdict,
) -> Option<u64> {
    let alike = violations(verdict).filter(|(id, _)| id.is_alike(&violation.id));
    alike.filter_map(|(_, evidence)| completed_ns(evidence, history)).min()
}

/// Returns every violation of the run in `directory`.
pub(super) fn violations_of_run(
    config: &TestConfig,
    directory: &RunDirectory,
) -> anyhow::Result<Vec<Failed>> {
    let verdict = directory.read_verdict()?;
    let history = directory.read_history()?;
    let size = Size::of(config, schedule(directory)?.len(), &history, config.time_limit);
    let limit_ms = time_limit_ms(config);
    let failed = |violation: Violation| {
        let detected_ms =
            detected_ns(&violation, &history, &verdict).map(|time_ns| time_ns / 1_000_000);
        // Round up to whole seconds, so that a violation that comes slightly earlier by chance does
        // not count as progress.
        let last_ms = detected_ms.map_or(limit_ms, |ms| (ms + SLACK_MS).next_multiple_of(1_000));
        Failed { violation, size, last_ms }
    };
    Ok(Violation::all(&verdict).into_iter().map(failed).collect())
}
