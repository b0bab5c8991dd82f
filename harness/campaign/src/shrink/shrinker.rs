//! Shrinking on real nodes or in the simulator, where a run takes seconds.
//!
//! In the simulator, each attempt has another seed, and a candidate keeps the seed with which it
//! has failed. On real nodes, a candidate must fail twice, so that the search does not drift
//! towards runs that hardly ever fail. If the repetitions of the original run produced only one
//! violation, a candidate also needs only one. Every outcome is appended to a journal. The search
//! depends only on these outcomes, so an interrupted search is resumed by replaying the journal.

use std::path::Path;
use std::time::Duration;

use labrys_checker::violation::Violation;
use labrys_config::TestConfig;
use labrys_config::run_directory::RunDirectory;
use labrys_recorded::runs;
use labrys_reports::cause::Rate;
use labrys_reports::story::Story;
use labrys_run::parallel::{in_parallel, job_count};
use labrys_run::runner::RunRequest;

use super::executor::Executor;
use super::journal::{Entry, Journal};
use super::wanted::Wanted;
use super::{
    AttemptOutcome, Attempts, Failed, Limits, OutOfRuns, Reproduced, Search, Shrunk, Size, reseeded,
};
use crate::Tester;

/// How often a candidate must show the violation on real nodes. Once could be luck, and each
/// further time costs more runs.
const REQUIRED_VIOLATIONS: usize = 2;
/// The share of the remaining time that the search may use. The rest is for measuring how often the
/// shrunk run fails.
const SEARCH_SHARE: f64 = 0.75;
/// The share of the remaining time for each phase before the search: confirming the faults, making
/// them milder, and finding the moment. It is below half, so that each phase leaves most of the
/// time to the later ones.
pub(super) const STEP_SHARE: f64 = 0.4;
/// Maximum number of parallel attempts at one candidate. They are speculative: once one reproduces
/// the violation, the rest are wasted.
const MAX_JOBS: u64 = 6;
/// Makes attempts at candidates, and remembers their outcomes.
pub struct Shrinker<'a> {
    pub(super) executor: Executor<'a>,
    pub(super) wanted: Wanted,
    journal: Journal,
    /// Why the last candidate was [rejected](AttemptOutcome::Rejected).
    pub(super) last_error: Option<String>,
}

impl<'a> Shrinker<'a> {
    /// Opens or creates the journal. `violates` names the checker or anomaly to preserve, and
    /// defaults to the first one violated.
    pub fn open(
        tester: &'a Tester,
        request: &'a RunRequest,
        journal: &Path,
        budget: Duration,
        violates: Option<String>,
    ) -> anyhow::Result<Shrinker<'a>> {
        Ok(Shrinker {
            journal: Journal::open(journal)?,
            // The system's temporary directory is often too small for a cluster's data.
            executor: Executor::new(tester, request, &journal.with_file_name("."), budget)?,
            wanted: Wanted::new(violates),
            last_error: None,
        })
    }

    /// Searches for a smaller run. `report` is called on each improvement.
    pub fn shrink(
        &mut self,
        start: &Reproduced,
        limits: Limits,
        report: &mut dyn FnMut(&Size, u64),
    ) -> Shrunk {
        self.executor.allow(SEARCH_SHARE);
        let log = self.executor.tester.log;
        let mut search = self.search(start, limits, report);
        let is_minimal = search.reduce().is_ok();
        // For a simulated run, `explain` does this.
        if !start.config.capabilities().replays
            && let Ok(Some(assumption)) = search.soften()
        {
            log(&assumption);
        }
        search.finish(start.before, is_minimal)
    }

    pub(super) fn search<'s>(
        &'s mut self,
        start: &Reproduced,
        limits: Limits,
        report: &'s mut dyn FnMut(&Size, u64),
    ) -> Search<'s> {
        let Rate { failed: required_violations, runs } = start.rate;
        let limits = Limits { seeds: limits.seeds.max(runs + runs / 2), ..limits };
        Search {
            best: start.config.clone(),
            failed: start.failed.clone(),
            runs,
            limits,
            required_violations,
            attempts: self,
            report,
        }
    }

    /// Logs the story of `violation`. Returns whether `run` has it.
    pub(super) fn tell_story(&self, run: &RunDirectory, violation: &Violation) -> bool {
        let story = runs::read_json::<Story>(&run.story());
        let Some(story) =
            story.filter(|story| story.violation.as_ref().is_none_or(|id| *id == violation.id))
        else {
            return false;
        };
        format!("{violation}\n\n{}\n", story.text()).lines().for_each(self.executor.tester.log);
        true
    }

    /// Runs `config` up to `repeats` times in the rest of the budget, and returns the numbers of
    /// violations and of runs. Outcomes from the journal are not reused: the search accepted
    /// `config` because those runs failed, so they would bias the violation rate upwards.
    pub fn measure(&mut self, config: &TestConfig, repeats: u64) -> Rate {
        let mut failed = 0;
        let mut runs = 0;
        while runs < repeats && !self.executor.is_stopped() {
            let violations = self.execute(&attempted(config, "reproduction", runs + 1));
            if !self.executor.is_stopped() {
                runs += 1;
                failed += u64::from(
                    violations.is_ok_and(|violations| self.wanted.choose(violations).is_some()),
                );
            }
        }
        Rate { failed, runs }
    }

    fn execute(&self, config: &TestConfig) -> anyhow::Result<Vec<Failed>> {
        self.executor.violations(config, self.wanted.preserved())
    }

    /// Returns the next outcome of an attempt from the journal. If none is left, performs it and
    /// appends its outcome to the journal. The other `jobs` meanwhile perform the following
    /// attempts.
    fn replay_or_execute(
        &mut self,
        candidate: &TestConfig,
        attempt: u64,
        jobs: u64,
    ) -> Result<anyhow::Result<Vec<Failed>>, OutOfRuns> {
        let text = attempted(candidate, "shrink", attempt).to_toml();
        if let Some(violations) = self.journal.replay(&text) {
            return Ok(Ok(violations));
        }
        if !self.executor.may_start() {
            return Err(OutOfRuns);
        }
        let configs =
            (attempt..attempt + jobs).map(|attempt| attempted(candidate, "shrink", attempt));
        let outcomes = in_parallel(configs, jobs, |config| {
            Ok(Entry::new(config.to_toml(), self.execute(&config)?))
        });
        if self.executor.is_stopped() {
            return Err(OutOfRuns);
        }
        for entry in outcomes.iter().flatten() {
            if let Err(error) = self.journal.append(entry) {
                self.executor
                    .tester
                    .warn(&format!("this run cannot be recorded for resuming: {error}"));
            }
        }
        let mut outcomes = outcomes.into_iter();
        let first = outcomes.next().expect("there is at least one job");
        for entry in outcomes.flatten() {
            self.journal.keep(entry);
        }
        Ok(first.map(|entry| entry.violations))
    }

    /// Makes an attempt. The other `jobs` meanwhile make the following ones.
    pub(super) fn attempt(
        &mut self,
        candidate: &TestConfig,
        attempt: u64,
        jobs: u64,
    ) -> Result<AttemptOutcome, OutOfRuns> {
        let violations = self.replay_or_execute(candidate, attempt, jobs)?;
        Ok(match violations.map(|violations| self.wanted.choose(violations)) {
            Ok(Some(failed)) => {
                AttemptOutcome::Failed(Box::new(attempted(candidate, "shrink", attempt)), failed)
            }
            Ok(None) => AttemptOutcome::Passed,
            Err(error) => {
                self.last_error = Some(format!("{error:#}"));
                AttemptOutcome::Rejected
            }
        })
    }
}

impl Attempts for Shrinker<'_> {
    fn run(&mut self, candidate: &TestConfig, attempt: u64) -> Result<AttemptOutcome, OutOfRuns> {
        // The first attempt keeps its seed and usually reproduces the violation, so parallel
        // attempts would be wasted.
        let jobs = if candidate.capabilities().replays && attempt > 0 {
            job_count(None, MAX_JOBS)
        } else {
            1
        };
        self.attempt(candidate, attempt, jobs)
    }
}

pub(super) fn required_violations(candidate: &TestConfig) -> usize {
    if candidate.capabilities().replays { 1 } else { REQUIRED_VIOLATIONS }
}

/// Returns the configuration for an attempt. Real nodes need no new seed, because every execution
/// differs anyway.
pub(super) fn attempted(config: &TestConfig, purpose: &str, attempt: u64) -> TestConfig {
    reseeded(config, purpose, if config.capabilities().replays { attempt } else { 0 })
}
