//! One campaign of a gate.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use labrys_checker::verdict::Validity;
use labrys_checker::violation::Violation;
use labrys_config::output::{self, Content};
use labrys_config::run_directory::RunDirectory;
use labrys_config::shard::Shard;
use labrys_config::{RecordedViolation, TestConfig, TestOptions, interrupt};
use labrys_recorded::result::RunResult;
use labrys_run::runner::{RunRequest, configure};
use labrys_seed::Seed;

use super::results::Reproduction;
use super::waivers::{Waivers, signature};
use super::{GateFile, QueuedRun};
use crate::agenda::{Agenda, MAX_CONSECUTIVE_ERRORS, Slot};
use crate::follow_up::Announce;
use crate::placement::on_real_nodes;
use crate::{Caller, Seeds, Series, SeriesObserver, Tester};

/// A campaign and its progress.
pub struct Campaign {
    pub name: String,
    options: TestOptions,
    pub agenda: Agenda,
    jobs: Option<u64>,
    repetitions: u64,
    directory: PathBuf,
}

impl Campaign {
    /// Creates the campaign `name` of `gate`, and writes its options to `OUT/NAME/campaign.toml`.
    pub fn new(
        name: &str,
        options: &TestOptions,
        gate: &GateFile,
        series: &Series,
        out: &Path,
    ) -> anyhow::Result<Campaign> {
        let directory = out.join(name);
        output::create(&directory, Content::Runs)
            .with_context(|| directory.display().to_string())?;
        output::write_campaign(&directory.join("campaign.toml"), &options.to_toml())?;
        let seeds = match (&options.violation, options.seed) {
            // A regression test is one replay, which makes as many further runs as it needs.
            (Some(_), Some(seed)) => Seeds::repeated(seed.0, 1),
            _ => series.seeds.clone(),
        };
        let real_every = if options.capabilities().replays { gate.real_every } else { 0 };
        let series = Series { seeds, ..*series };
        Ok(Campaign {
            name: name.to_owned(),
            options: TestOptions { out: Some(out.to_owned()), ..options.clone() },
            agenda: Agenda::of(options, &series).in_gate(real_every),
            jobs: series.jobs,
            repetitions: gate.repetitions,
            directory,
        })
    }

    /// Writes `runs.json`, from which the index learns about the runs that have no run directory.
    pub fn write_list(&self, runs: &[RunResult]) -> anyhow::Result<()> {
        let file = self.directory.join("campaign.toml");
        crate::list::write_list(&self.directory, &self.options, Some(&file), runs)
    }

    /// Executes the next batch of runs: as many as may run concurrently.
    pub fn run_batch(&mut self, tester: &Tester, announce: Announce<'_>) -> Vec<RunResult> {
        let request = RunRequest::new(self.options.clone());
        let observer = SeriesObserver { announce, ..SeriesObserver::default() };
        let perform = |slot| tester.run_slot(&request, slot, &[], &observer);
        let mut runs = self.agenda.take_turn(self.agenda.jobs(), perform);
        prune(&mut runs, &self.options, tester);
        if self.agenda.is_stopped() {
            (tester.log)(&format!(
                "{}: giving up after {MAX_CONSECUTIVE_ERRORS} runs without a verdict",
                self.name
            ));
        }
        runs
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
        let slots = self.agenda.take_all();
        let run = |slot: Slot| QueuedRun {
            campaign: self.name.clone(),
            seed: slot.seed,
            request: serde_json::json!(RunRequest::new(TestOptions {
                out: None,
                ..slot.options(&self.options)
            })),
            known: known.clone(),
            sweep_shard: (self.agenda.sweep_seed() == Some(slot.seed))
                .then(|| format!("{}/{}", shard.number, shard.count)),
            sweep_budget: budget,
            is_for_real_nodes: slot.is_for_real_nodes,
        };
        slots.into_iter().map(run).collect()
    }

    /// Repeats `run` with the same seed, and writes a campaign file for each of its `new`
    /// violations. Returns the reproductions by signature.
    pub fn reproduce(
        &self,
        run: &mut RunResult,
        new: &[Violation],
        tester: &Tester,
    ) -> anyhow::Result<BTreeMap<String, Reproduction>> {
        let options = self.agenda.slot(run.seed).options(&self.options);
        // A sweep has repeated its violations already.
        let shown_by = |run: &RunResult, violation: &Violation| {
            run.in_campaign
                .sweep
                .as_ref()
                .and(RunDirectory::open(run.directory_of(&violation.id)?).ok())
        };
        let repeat = |options: &TestOptions, jobs, tester: &Tester| {
            let series = Series { jobs, ..Series::of(Seeds::repeated(run.seed, self.repetitions)) };
            let request = RunRequest::new(options.clone());
            let mut runs = tester.run_series(&request, &series, &SeriesObserver::default());
            prune(&mut runs, options, tester);
            runs
        };
        let repeated = if interrupt::received().is_some()
            || new.iter().all(|violation| shown_by(run, violation).is_some())
        {
            Vec::new()
        } else if run.in_campaign.is_on_real_nodes {
            repeat(&options, Some(1), &with_real_nodes(tester))
        } else if self.options.capabilities().replays {
            // A simulated run is deterministic, so one repetition is enough.
            let request = RunRequest::new(options.clone()).with_seed(run.seed);
            let listener = |message| tester.log_new_warning(&request, message);
            let caller = Caller { knows_violation: true, ..Caller::new(&listener) };
            vec![tester.run_for(&request, caller)]
        } else {
            repeat(&self.options, self.jobs, tester)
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
            Some(real) if run.in_campaign.is_on_real_nodes => real,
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

fn with_real_nodes(tester: &Tester) -> Tester {
    let mut tester = tester.clone();
    tester.prefers_real_nodes = true;
    tester
}

/// Deletes the directories of the valid `runs` of `options`, which would otherwise fill the disk.
pub fn prune(runs: &mut [RunResult], options: &TestOptions, tester: &Tester) {
    // Keep a sweep: it lists its points and the errors that it tolerated.
    for run in
        runs.iter_mut().filter(|run| run.is(Validity::Valid) && run.in_campaign.sweep.is_none())
    {
        remove_if_fetched(run, tester);
    }
    if let Some(out) = &options.out
        && !out.join("latest").exists()
    {
        // The link is dangling, or there is none.
        let _ = fs::remove_file(out.join("latest"));
    }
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
