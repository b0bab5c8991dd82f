//! One campaign of a gate.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use labrys_checker::verdict::Validity;
use labrys_checker::violation::Violation;
use labrys_config::output::{self, Content};
use labrys_config::run_directory::RunDirectory;
use labrys_config::shard::Shard;
use labrys_config::{RecordedViolation, TestConfig, TestOptions, interrupt};
use labrys_run::parallel::in_parallel;
use labrys_run::recorded::result::RunResult;
use labrys_run::runner::{RunRequest, configure};
use labrys_seed::Seed;

use super::results::Reproduction;
use super::waivers::{Waivers, signature};
use super::{GateFile, QueuedRun, RUNS_PER_GATE};
use crate::real_nodes::on_real_nodes;
use crate::series::MAX_CONSECUTIVE_ERRORS;
use crate::tester::jobs_for;
use crate::{Seeds, Series, Tester};

/// A campaign and its progress.
pub struct Campaign {
    pub name: String,
    /// Wall time used so far.
    pub spent: Duration,
    options: TestOptions,
    /// The seeds that have not run yet.
    pub seeds: Seeds,
    /// Seeds that are deferred to real nodes, where each run needs the whole machine.
    for_real_nodes: VecDeque<u64>,
    /// The seed of the first run, if that is a sweep. The others have random faults.
    pub sweep_seed: Option<u64>,
    jobs: Option<u64>,
    repetitions: u64,
    real_every: u64,
    directory: PathBuf,
    consecutive_errors: u64,
}

impl Campaign {
    /// Creates the campaign `name` of `gate`, and writes its options to `OUT/NAME/campaign.toml`.
    pub fn new(
        name: &str,
        gate: &GateFile,
        seeds: Seeds,
        jobs: Option<u64>,
        out: &Path,
    ) -> anyhow::Result<Campaign> {
        let options = &gate.campaigns[name];
        let directory = out.join(name);
        output::create(&directory, Content::Runs)
            .with_context(|| directory.display().to_string())?;
        output::write_campaign(&directory.join("campaign.toml"), &options.to_toml())?;
        let seeds = match (&options.violation, options.seed) {
            // A regression test is one replay, which makes as many further runs as it needs.
            (Some(_), Some(seed)) => Seeds::repeated(seed.0, 1),
            _ => seeds,
        };
        let sweep_seed =
            if RunRequest::new(options.clone()).is_sweep() { seeds.clone().next() } else { None };
        Ok(Campaign {
            sweep_seed,
            name: name.to_owned(),
            spent: Duration::ZERO,
            options: TestOptions { out: Some(out.to_owned()), ..options.clone() },
            seeds,
            jobs,
            repetitions: gate.repetitions,
            for_real_nodes: VecDeque::new(),
            real_every: gate.real_every,
            directory,
            consecutive_errors: 0,
        })
    }

    fn options_of(&self, seed: u64) -> TestOptions {
        let follows_sweep = self.sweep_seed.is_some_and(|first| first != seed);
        if follows_sweep { self.options.clone().after_sweep() } else { self.options.clone() }
    }

    /// Returns whether this seed is one of those that run on real nodes.
    fn is_for_real_nodes(&self, seed: u64) -> bool {
        let after_first = (seed % RUNS_PER_GATE).checked_sub(1);
        self.options.capabilities().replays
            && self.sweep_seed != Some(seed)
            && after_first.and_then(|number| number.checked_rem(self.real_every)) == Some(0)
    }

    pub fn has_more_runs(&self) -> bool {
        self.remaining_runs() > 0 && self.consecutive_errors < MAX_CONSECUTIVE_ERRORS
    }

    pub fn remaining_runs(&self) -> u64 {
        self.seeds.remaining() + self.for_real_nodes.len() as u64
    }

    /// Writes `runs.json`, from which the index learns about the runs that have no run directory.
    pub fn write_list(&self, runs: &[RunResult]) -> anyhow::Result<()> {
        let file = self.directory.join("campaign.toml");
        crate::list::write_list(&self.directory, &self.options, Some(&file), runs)
    }

    /// Executes the next batch of runs: as many as may run concurrently.
    pub fn run_batch(&mut self, tester: &Tester) -> Vec<RunResult> {
        let started = Instant::now();
        let runs = if let Some(seed) = self.for_real_nodes.pop_front() {
            run_and_prune(
                &self.options_of(seed),
                Seeds::repeated(seed, 1),
                None,
                &with_real_nodes(tester),
            )
        } else {
            self.run_next_seeds(tester)
        };
        self.seeds.replace(runs.iter().map(validity_if_waived));
        for run in &runs {
            self.consecutive_errors =
                if run.error.is_some() { self.consecutive_errors + 1 } else { 0 };
        }
        if self.consecutive_errors >= MAX_CONSECUTIVE_ERRORS {
            (tester.log)(&format!(
                "{}: giving up after {MAX_CONSECUTIVE_ERRORS} runs without a verdict",
                self.name
            ));
        }
        self.spent += started.elapsed();
        runs
    }

    /// Runs as many seeds as there are jobs. Those for real nodes are put off, since they must not
    /// be starved of CPU time.
    fn run_next_seeds(&mut self, tester: &Tester) -> Vec<RunResult> {
        let Some(first) = self.seeds.clone().next() else { return Vec::new() };
        // A sweep uses all jobs by itself.
        let jobs = if self.sweep_seed == Some(first) {
            1
        } else {
            jobs_for(&self.options, self.jobs, self.seeds.remaining())
        };
        let (real, simulated): (Vec<u64>, Vec<u64>) =
            self.seeds.take_next(jobs).partition(|&seed| self.is_for_real_nodes(seed));
        self.for_real_nodes.extend(real);
        let run =
            |seed| run_and_prune(&self.options_of(seed), Seeds::repeated(seed, 1), None, tester);
        in_parallel(simulated.into_iter(), jobs, run).concat()
    }

    /// Takes all remaining runs, as messages for workers. The number of seeds must be limited.
    pub fn take_runs(
        &mut self,
        known: &Waivers,
        shard: Shard,
        budget: Option<Duration>,
    ) -> Vec<QueuedRun> {
        let prefix = format!("{}/", self.name);
        let mut known = known.clone();
        known.retain(|signature, _| signature.starts_with(&prefix));
        let seeds = self.seeds.take_next(u64::MAX);
        let run = |seed| QueuedRun {
            campaign: self.name.clone(),
            seed,
            request: serde_json::json!(RunRequest::new(TestOptions {
                out: None,
                ..self.options_of(seed)
            })),
            known: known.clone(),
            sweep_shard: (self.sweep_seed == Some(seed))
                .then(|| format!("{}/{}", shard.number, shard.count)),
            sweep_budget: budget,
            is_for_real_nodes: self.is_for_real_nodes(seed),
        };
        seeds.map(run).collect()
    }

    /// Repeats `run` with the same seed, and writes a campaign file for each of its `new`
    /// violations. Returns the reproductions by signature.
    pub fn reproduce(
        &self,
        run: &mut RunResult,
        new: &[Violation],
        tester: &Tester,
    ) -> anyhow::Result<BTreeMap<String, Reproduction>> {
        let options = self.options_of(run.seed);
        // A sweep has repeated its violations already.
        let shown_by = |run: &RunResult, violation: &Violation| {
            run.sweep.as_ref().and(RunDirectory::open(run.directory_of(&violation.id)?).ok())
        };
        let seeds = Seeds::repeated(run.seed, self.repetitions);
        let repeated = if interrupt::received().is_some()
            || new.iter().all(|violation| shown_by(run, violation).is_some())
        {
            Vec::new()
        } else if run.is_on_real_nodes {
            run_and_prune(&options, seeds, Some(1), &with_real_nodes(tester))
        } else if self.options.capabilities().replays {
            // A simulated run is deterministic, so one repetition is enough.
            let request = RunRequest::new(options.clone()).with_seed(run.seed);
            vec![tester.run_quietly(&RunRequest { is_repetition: true, ..request })]
        } else {
            run_and_prune(&self.options, seeds, self.jobs, tester)
        };
        if run.run_directory.is_none() {
            run.run_directory =
                repeated.iter().find_map(|repetition| repetition.run_directory.clone());
        }
        // The index counts directories, so a repetition keeps one only for another violation.
        for repetition in &repeated {
            let is_known = |it: &Violation| run.violates.iter().any(|known| known.id == it.id);
            if repetition.run_directory != run.run_directory
                && repetition.violates.iter().all(is_known)
            {
                remove_if_fetched(&mut repetition.clone(), tester);
            }
        }
        if let Ok(directory) = run.directory() {
            directory.make_latest()?;
        }
        // The file includes the randomized options, so that it describes the same run even if a
        // later release randomizes differently.
        let options = TestOptions { out: None, seed: Some(Seed(run.seed)), ..options };
        let config = match on_real_nodes(&options) {
            Some(real) if run.is_on_real_nodes => real,
            Some(_) | None => configure(&options, Seed(run.seed))?.0,
        };
        let mut reproductions = BTreeMap::new();
        for violation in new {
            let file = self.directory.join(file_name(violation));
            let mut campaign = match shown_by(run, violation) {
                Some(own) => TestConfig { out: config.out.clone(), ..own.read_config()? }.to_toml(),
                None => config.to_toml(),
            };
            if config.capabilities().replays {
                let recorded = self
                    .options
                    .violation
                    .clone()
                    .unwrap_or_else(|| RecordedViolation::of(&violation.id));
                campaign = recorded.added_to(&campaign);
            }
            output::write_campaign(&file, &campaign)?;
            let is_same = |repetition: &&RunResult| {
                repetition.violates.iter().any(|other| other.id == violation.id)
            };
            let repetitions = repeated.len() as u64;
            let failed = repeated.iter().filter(is_same).count() as u64;
            let reproduction = Reproduction { file, testbed: config.testbed, repetitions, failed };
            reproductions.insert(signature(&self.name, &violation.id), reproduction);
        }
        Ok(reproductions)
    }
}

/// Returns the verdict that a run has if its violations have waivers.
pub fn validity_if_waived(run: &RunResult) -> Validity {
    let doubt = run.undecided.iter().map(|check| Validity::Unknown(check.unknown_kind)).max();
    doubt.unwrap_or(run.validity_or_unknown())
}

fn with_real_nodes(tester: &Tester) -> Tester {
    let mut tester = tester.clone();
    tester.prefers_real_nodes = true;
    tester
}

/// Runs `seeds` and deletes the directories of valid runs, which would otherwise fill the disk.
pub fn run_and_prune(
    options: &TestOptions,
    seeds: Seeds,
    jobs: Option<u64>,
    tester: &Tester,
) -> Vec<RunResult> {
    let mut runs = tester.run_series(
        &RunRequest::new(options.clone()),
        &Series { jobs, ..Series::of(seeds) },
        |_| (),
    );
    // Keep a sweep: it lists its points and the errors that it tolerated.
    for run in runs.iter_mut().filter(|run| run.is(Validity::Valid) && run.sweep.is_none()) {
        remove_if_fetched(run, tester);
    }
    if let Some(out) = &options.out
        && !out.join("latest").exists()
    {
        // The link is dangling, or there is none.
        let _ = fs::remove_file(out.join("latest"));
    }
    runs
}

/// Deletes the directory of a run, unless the cleanup of remote machines still needs it.
fn remove_if_fetched(run: &mut RunResult, tester: &Tester) {
    if run.directory().is_ok_and(|directory| !directory.unfetched().exists())
        && let Some(directory) = run.run_directory.take()
        && let Err(error) = fs::remove_dir_all(&directory)
    {
        tester.warn(&format!("{}: {error}", directory.display()));
    }
}

/// Returns the name of the campaign file that reproduces a violation. The name is sanitized and
/// truncated, because it may contain an arbitrary test name.
fn file_name(violation: &Violation) -> String {
    /// Leaves room for a suffix within the 255 bytes of a file name.
    const MAX_CHARS: usize = 180;
    let whole = violation.id.to_string();
    let plain = |c: char| if c.is_ascii_alphanumeric() || "._".contains(c) { c } else { '-' };
    let name: String = whole.chars().take(MAX_CHARS).map(plain).collect();
    if name == whole.replacen('/', "-", 2) {
        format!("{name}.toml")
    } else {
        format!("{name}-{:08x}.toml", crc32c::crc32c(whole.as_bytes()))
    }
}
