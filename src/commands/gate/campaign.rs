//! [`Campaign`]: the runs of one campaign of a gate.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use labrys_checker::verdict::Validity;
use labrys_harness::config::{SIMULATOR, TestOptions};
use labrys_seed::Seed;
use labrys_simulator::defects::seed_of;
use labrys_simulator::failure::Failure as Violation;

use super::findings::signature;
use super::queue::QueuedRun;
use super::results::Reproduction;
use crate::commands::child_run::{RunResult, checker_of};
use crate::commands::in_parallel::jobs;
use crate::commands::many_seeds::{Brief, HowToSimulate, simulate_seeds};
use crate::commands::shrink::shrink_file;
use crate::commands::test::run_of;
use crate::exit::{self, Failure};
use crate::output::write_file;
use crate::shard::Shard;

/// A campaign stops after this number of successive runs without a verdict: the environment does not recover by itself.
const MOST_ERRORS: u64 = 3;

#[derive(Default)]
pub struct Plan {
    /// The seed of the gate, from which the seeds of all runs derive.
    pub seed: u64,
    /// The part of the runs that takes place here.
    pub shard: Shard,
    /// Number of runs of each campaign, in all shards together; `None`: no limit.
    pub runs: Option<u64>,
    /// Number of times that a new failure of real nodes is repeated.
    pub repetitions: u64,
    /// Number of simulated runs to make a new failure smaller; 0: it stays as it is.
    pub shrink_runs: u64,
    pub out: PathBuf,
}

/// A campaign, and how far it is.
pub struct Campaign<'a> {
    pub name: String,
    /// Time that its runs have taken.
    pub spent: Duration,
    options: TestOptions,
    plan: &'a Plan,
    /// Number of runs of this shard.
    share: u64,
    begun: u64,
    /// Number of the last runs that have no verdict.
    errors: u64,
}

impl<'a> Campaign<'a> {
    pub fn new(name: String, options: TestOptions, plan: &'a Plan) -> Result<Campaign<'a>, Failure> {
        // The name may come from a queue message.
        labrys_sanitize::fs::check_name(&name).map_err(|problem| Failure::usage(anyhow!(problem)))?;
        let share = plan.runs.map_or(Ok(u64::MAX), |runs| plan.shard.share_of(runs))?;
        let campaign = Campaign { name, spent: Duration::ZERO, options, plan, share, begun: 0, errors: 0 };
        let directory = campaign.directory();
        labrys_sanitize::fs::create_dir(&directory).with_context(|| directory.display().to_string())?;
        write_file(&campaign.file(), campaign.options.to_toml())?;
        Ok(campaign)
    }

    fn directory(&self) -> PathBuf {
        self.plan.out.join(&self.name)
    }

    /// Its file for `labrys test`.
    fn file(&self) -> PathBuf {
        self.directory().join("campaign.toml")
    }

    pub fn is_simulated(&self) -> bool {
        self.options.testbed.as_deref() == Some(SIMULATOR)
    }

    pub fn goes_on(&self) -> bool {
        self.begun < self.share && self.errors < MOST_ERRORS
    }

    /// The next run; in the simulator one for each core.
    pub fn next_runs(&mut self) -> Vec<RunResult> {
        let count = if self.is_simulated() { jobs(None, self.share - self.begun) } else { 1 };
        let seeds = (self.begun..self.begun + count).map(|position| self.seed_at(position));
        let runs = self.perform(seeds.collect());
        self.begun += runs.len() as u64;
        for run in &runs {
            self.errors = if run.error.is_some() { self.errors + 1 } else { 0 };
        }
        if self.errors >= MOST_ERRORS {
            eprintln!("{}: no further runs: the last {MOST_ERRORS} have no verdict", self.name);
        }
        runs
    }

    /// All its runs, for workers. Their number must be limited.
    pub fn queued(&self) -> Vec<QueuedRun> {
        let options = self.options.to_toml();
        let run = |position: u64| QueuedRun {
            campaign: self.name.clone(),
            seed: self.seed_at(position),
            options: options.clone(),
        };
        (0..self.share).map(run).collect()
    }

    fn seed_at(&self, position: u64) -> u64 {
        seed_of(self.plan.seed, self.plan.shard.run_at(position)).0
    }

    /// The runs with these seeds; in the simulator all at the same time.
    pub fn perform(&self, seeds: Vec<u64>) -> Vec<RunResult> {
        if !self.is_simulated() {
            return seeds.into_iter().map(|seed| self.run(seed)).collect();
        }
        let how = HowToSimulate { jobs: seeds.len() as u64, keep_going: true, is_summed: false };
        let results = simulate_seeds(seeds.into_iter(), &self.options, &how, |_, _| ()).into_iter();
        let of_seed = |(seed, result): (u64, anyhow::Result<Brief>)| {
            result.map_or_else(|error| RunResult::failed(seed, &error), |brief| brief.run)
        };
        results.map(of_seed).collect()
    }

    /// A run of `labrys test`. A valid one leaves no run directory: a gate would fill the disk.
    fn run(&self, seed: u64) -> RunResult {
        let out = &self.plan.out;
        let mut run = RunResult::of(&[self.file().to_string_lossy().into_owned()], seed, out);
        if run.is(Validity::Valid)
            && let Some(directory) = run.run_directory.take()
        {
            if let Err(error) = fs::remove_dir_all(&directory) {
                eprintln!("labrys: warning: {}: {error}", directory.display());
            }
            let latest = out.join("latest");
            if !latest.exists() {
                // It pointed to that directory.
                let _ = fs::remove_file(latest);
            }
        }
        run
    }

    /// Repeats a run with the same seed, and writes a file for each of its `new` violations; simulated runs are made smaller. Gives them by
    /// signature.
    pub fn reproduce(
        &self,
        run: &mut RunResult,
        new: &[Violation],
    ) -> Result<BTreeMap<String, Reproduction>, Failure> {
        // A simulated run is the same every time, but so far it has no run directory with a report.
        let repetitions = if self.is_simulated() { 1 } else { self.plan.repetitions };
        let repeated: Vec<RunResult> = (0..repetitions).map(|_| self.run(run.seed)).collect();
        if run.run_directory.is_none() {
            run.run_directory = repeated.iter().find_map(|again| again.run_directory.clone());
        }
        // Also what the seed has drawn, so that a later release repeats the same run.
        let (config, _) = run_of(&self.options, Seed(run.seed)).map_err(Failure::usage)?;
        let mut reproductions = BTreeMap::new();
        for violation in new {
            let of = &violation.of;
            let file = self.directory().join(format!("{}.toml", of.replace('/', "-")));
            write_file(&file, config.to_toml())?;
            if self.is_simulated()
                && self.plan.shrink_runs > 0
                && let Err(failure) = shrink_file(&file, checker_of(violation), self.plan.shrink_runs)
            {
                eprintln!("labrys: warning: {}", exit::in_words(&failure.error));
            }
            let is_alike = |again: &&RunResult| again.violates.iter().any(|other| other.of == *of);
            let failed = repeated.iter().filter(is_alike).count() as u64;
            reproductions.insert(signature(&self.name, of), Reproduction { file, repetitions, failed });
        }
        Ok(reproductions)
    }
}
