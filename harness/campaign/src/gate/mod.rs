//! A gate runs several campaigns and fails only on new violations. Known ones have *waivers*, which
//! are listed in `waivers.toml`.

#[cfg(feature = "queue")]
mod address;
mod campaign;
#[cfg(feature = "queue")]
mod excerpt;
mod file;
mod index;
#[cfg_attr(not(feature = "queue"), path = "without_queue.rs")]
mod queue;
mod results;
mod summary;
#[cfg(feature = "queue")]
mod transfer;
mod waivers;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_checker::violation::Violation;
use labrys_config::date::RUNS_PER_GATE;
use labrys_config::{TestOptions, interrupt};
use labrys_sort::{InsertAll as _, SharedSort as _};
use labrys_testbed::process::lock;

use self::campaign::{Campaign, prune};
pub use self::file::{GateFile, RawGateFile};
pub use self::index::after_waivers;
pub use self::queue::ServerAddr;
use self::results::Status;
pub use self::results::{FILE, Results};
pub use self::summary::{Report, Summary};
use labrys_config::shard::Shard;
use labrys_recorded::result::RunResult;
use labrys_run::runner::RunRequest;

use self::waivers::{Day, Waivers, covering, signature};
use crate::agenda::{Agenda, Campaigns, Slot, take_turns};
use crate::{Ledger, Seeds, Series, SeriesObserver, Subject, Tester};

/// The largest seed of a gate. The seed of a run is the gate's seed times a million plus the run's
/// number, and must fit in 63 bits.
pub const MAX_SEED: u64 = 9_000_000_000_000;

/// The settings of a gate that are not in its file.
pub struct Settings {
    /// The seed from which the seeds of all runs derive. `None`: today's date.
    pub seed: Option<u64>,
    /// The part of the runs that this machine executes.
    pub shard: Shard,
    /// Number of concurrent runs; see [`Series::jobs`](crate::Series::jobs).
    pub jobs: Option<u64>,
    /// Directory for `gate.json` and the run directories.
    pub out: PathBuf,
    /// Whether to go on with an interrupted gate.
    pub resume: bool,
}

/// A run that is waiting for a worker.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct QueuedRun {
    campaign: String,
    seed: u64,
    /// A [`RunRequest`]. It is parsed later, so that a worker can answer one that it does not
    /// understand.
    request: serde_json::Value,
    #[serde(default)]
    known: Waivers,
    /// For a sweep, the shard of its points to try, in the syntax of `--shard`.
    sweep_shard: Option<String>,
    /// For a sweep, what was left of the budget when it was queued. It is not a time of day, since
    /// the machines' clocks may differ.
    sweep_budget: Option<Duration>,
    #[serde(default)]
    is_for_real_nodes: bool,
}

/// Results by campaign and seed.
pub(crate) type QueuedResults = BTreeMap<(String, u64), RunResult>;

/// Callbacks for the progress of a gate.
pub struct Observer<'a> {
    /// Called with the result of each run.
    pub on_result: &'a dyn Fn(&RunResult),
    /// Saves the results so far, which are marked as interrupted.
    pub save: &'a dyn Fn(&Results) -> anyhow::Result<()>,
}

/// A gate in progress.
pub struct Gate {
    campaigns: Vec<Campaign>,
    /// The record of its runs.
    pub ledger: Arc<Ledger>,
    results: Results,
    tester: Tester,
    out: PathBuf,
}

impl Gate {
    /// Prepares the output directory and writes each campaign's file into it.
    ///
    /// # Errors
    /// A [`ConfigError`](labrys_config::ConfigError) if the shard is empty; otherwise I/O
    /// errors.
    pub fn new(file: GateFile, settings: &Settings, mut tester: Tester) -> anyhow::Result<Gate> {
        let day = Day::of(SystemTime::now());
        let seeds_of = |seed: u64| {
            Seeds::consecutive(seed.saturating_mul(RUNS_PER_GATE), file.test_count, settings.shard)
        };
        let subject = Subject {
            out: &settings.out,
            name: "gate",
            campaigns: file.campaigns.clone(),
            earlier_campaigns: file.as_written.clone(),
            selection: format!("{:?} {:?}", settings.seed, settings.shard),
            seed: settings.seed.unwrap_or(day.as_number()),
            budget: file.budget,
            resume: settings.resume,
        };
        seeds_of(subject.seed)?;
        let ledger = Arc::new(Ledger::open(subject, tester.log)?);
        let seed = ledger.seed;
        let series = Series {
            budget: ledger.budget_left(),
            jobs: settings.jobs,
            ..Series::of(seeds_of(seed)?)
        };
        let out =
            fs::canonicalize(&settings.out).with_context(|| settings.out.display().to_string())?;
        let campaign =
            |name: &String| Campaign::new(name, ledger.options(name), &file, &series, &out);
        let mut campaigns =
            file.campaigns.keys().map(campaign).collect::<anyhow::Result<Vec<_>>>()?;
        // Sweeps go last, so that they can use whatever time is left after each other campaign's
        // first batch.
        campaigns.shared_sort_by_key(|campaign| campaign.agenda.sweep_seed().is_some());
        let results = Results {
            schema: Results::SCHEMA,
            seed,
            day,
            shard_count: settings.shard.count,
            shards: BTreeSet::from([settings.shard.number]),
            interrupted: true,
            campaigns: file.campaigns.keys().map(|name| (name.clone(), Vec::new())).insert_all(),
            waivers: file.waivers,
            reproductions: BTreeMap::new(),
        };
        (tester.log)(&format!("seed {seed}  {}", out.display()));
        tester.sweep.jobs = settings.jobs;
        tester.sweep.shard = settings.shard;
        let gate = Gate { campaigns, tester: tester.with_ledger(&ledger), ledger, results, out };
        // If this gate were killed, an earlier `gate.json` would be mistaken for its result.
        gate.results().write(&gate.out)?;
        Ok(gate)
    }

    /// Runs the campaigns on this machine until they are done or the budget is spent.
    pub fn run_locally(&mut self, observer: &Observer<'_>) {
        self.save(observer);
        take_turns(&mut Local { gate: self, observer });
        self.results.interrupted = interrupt::received().is_some();
    }

    /// Queues all runs for workers and waits for their results. New violations are reproduced on
    /// this machine.
    ///
    /// The gate must have a test count.
    pub fn run_on_workers(
        &mut self,
        server: &ServerAddr,
        observer: &Observer<'_>,
    ) -> anyhow::Result<()> {
        self.save(observer);
        // Further rounds replace the runs that did not count.
        loop {
            let known = self.known();
            let shard = self.tester.sweep.shard;
            let budget = self.ledger.budget_left();
            let runs = self.campaigns.iter_mut().flat_map(|it| it.take_runs(&known, shard, budget));
            let runs: Vec<QueuedRun> = runs.collect();
            self.submit(runs.clone(), server, observer)?;
            let results = self.results().campaigns;
            for Campaign { name, agenda, .. } in &mut self.campaigns {
                let own = runs.iter().filter(|run| run.campaign == *name);
                let own: BTreeSet<u64> = own.map(|run| run.seed).collect();
                let ended = results[name].iter().filter(|run| own.contains(&run.seed));
                agenda.replace_missed(ended);
            }
            let is_over = self.ledger.budget_left() == Some(Duration::ZERO);
            if self.remaining_runs() == 0 || is_over || interrupt::received().is_some() {
                break;
            }
        }
        self.results.interrupted = interrupt::received().is_some();
        Ok(())
    }

    /// Has workers perform those of `runs` that have no result from before a resume.
    fn submit(
        &mut self,
        mut runs: Vec<QueuedRun>,
        server: &ServerAddr,
        observer: &Observer<'_>,
    ) -> anyhow::Result<()> {
        let log = self.tester.log;
        let earlier = self.results().campaigns;
        runs.retain(|run| {
            earlier[&run.campaign].binary_search_by_key(&run.seed, |done| done.seed).is_err()
        });
        // All campaigns use the same seeds, so this interleaves them.
        runs.shared_sort_by_key(|run| run.seed);
        log(&format!("queued {} runs for `labrys gate worker`", runs.len()));
        let add_to_ledger = |campaign: &str, run: &RunResult| {
            self.ledger.add(campaign, &RunResult { run_directory: None, ..run.clone() });
        };
        let on_result = |campaign: &str, run: &RunResult| {
            // An error is recorded only at the end, because a second delivery of its run may still
            // bring a verdict.
            if run.validity.is_some() {
                add_to_ledger(campaign, run);
                self.save(observer);
            } else {
                log(&format!("a worker reports {campaign} seed {}: {run}", run.seed));
            }
            (observer.on_result)(run);
        };
        let submitted = queue::submit(
            server,
            &runs,
            &self.out,
            self.ledger.budget_left().unwrap_or(Duration::MAX),
            log,
            on_result,
        );
        let mut results = tokio::runtime::Runtime::new()?.block_on(submitted)?;
        for ((campaign, _), run) in results.iter().filter(|(_, run)| run.validity.is_none()) {
            add_to_ledger(campaign, run);
        }
        if results.len() < runs.len() {
            log(&format!("stopped after {} of {} runs", results.len(), runs.len()));
        }
        // An unfinished sweep counts as unknown, even if the campaign's random runs were all valid.
        for QueuedRun { campaign, seed, .. } in runs.iter().filter(|run| run.sweep_shard.is_some())
        {
            let reason = "no worker has finished the sweep. Raise the budget".to_owned();
            results.entry((campaign.clone(), *seed)).or_insert(RunResult {
                seed: *seed,
                validity: Some(Validity::Unknown(UnknownKind::Limit)),
                reason,
                ..RunResult::default()
            });
        }
        for ((name, _), run) in results {
            if let Some(index) = self.campaigns.iter().position(|campaign| campaign.name == name) {
                self.logger(index)(&run);
                self.record(index, vec![run]);
            }
        }
        Ok(())
    }

    /// Returns the results so far.
    pub fn results(&self) -> Results {
        let mut results = self.results.clone();
        for (name, runs) in &mut results.campaigns {
            // The ledger adds the runs from before a resume, the runs that have not been reproduced
            // yet, and the repetitions.
            runs.extend(self.ledger.results(name));
            runs.shared_sort_by_key(|run| {
                (
                    run.seed,
                    Reverse((run.is(Validity::Invalid), run.validity.is_none(), run.validity)),
                )
            });
            runs.dedup_by(|later, kept| {
                let is_same_run = later.seed == kept.seed;
                if is_same_run {
                    kept.add_checks_of(later);
                }
                is_same_run
            });
            for run in runs {
                run.run_directory.take_if(|directory| !directory.is_dir());
            }
        }
        results
    }

    fn save(&self, observer: &Observer<'_>) {
        self.ledger.save(|| {
            let results = self.results();
            results.write(&self.out).and((observer.save)(&results))
        });
    }

    /// Returns the number of runs that have not started.
    pub fn remaining_runs(&self) -> u64 {
        self.campaigns
            .iter()
            .map(|campaign| campaign.agenda.remaining_runs())
            .fold(0, u64::saturating_add)
    }

    /// Writes `gate.json`, and each campaign's list of runs for the index.
    pub fn write_results(&self) -> anyhow::Result<()> {
        let results = self.results();
        results.write(&self.out)?;
        for campaign in &self.campaigns {
            campaign.write_list(&results.campaigns[&campaign.name])?;
        }
        Ok(())
    }

    /// Returns the waivers that have not expired.
    fn known(&self) -> Waivers {
        let mut known = self.results.waivers.clone();
        known.retain(|_, waiver| waiver.expires >= self.results.day);
        known
    }

    /// Returns a tester whose sweep ends at a new violation of this campaign, and shares the rest
    /// of the budget with the later sweeps.
    fn tester_of(&self, index: usize) -> Tester {
        let share = self
            .ledger
            .budget_left()
            .map(|left| left.div_f64((self.campaigns.len() - index) as f64));
        let mut tester = with_waivers(&self.tester, &self.campaigns[index].name, self.known());
        tester.sweep.deadline = share.and_then(|share| Instant::now().checked_add(share));
        tester
    }

    /// Executes the next batch of a campaign.
    fn turn(&mut self, index: usize, observer: &Observer<'_>) -> Vec<RunResult> {
        let tester = self.tester_of(index);
        let logged = Mutex::new(BTreeSet::new());
        let log_run = self.logger(index);
        let log_once = |run: &RunResult| {
            if lock(&logged).insert(run.seed) {
                log_run(run);
            }
        };
        let runs = self.campaigns[index].run_batch(&tester, &log_once);
        self.save(observer);
        for run in &runs {
            log_once(run);
            (observer.on_result)(run);
        }
        runs
    }

    /// Adds runs to the results, and reproduces those of their violations that are neither known
    /// nor reproduced yet.
    fn record(&mut self, index: usize, runs: Vec<RunResult>) {
        for mut run in runs {
            let campaign = &self.campaigns[index];
            let is_new = |violation: &&Violation| {
                let signature = signature(&campaign.name, &violation.id);
                self.results.status(&campaign.name, &violation.id) != Status::Known
                    && !self.results.reproductions.contains_key(&signature)
            };
            let new: Vec<Violation> = run.violates.iter().filter(is_new).cloned().collect();
            if !new.is_empty() {
                match campaign.reproduce(&mut run, &new, &self.tester_of(index)) {
                    // Discard interrupted repetitions: they do not show how often the violation
                    // recurs.
                    _ if interrupt::received().is_some() => {}
                    Ok(reproductions) => self.results.reproductions.extend(reproductions),
                    // The violation fails the gate even though it could not be repeated.
                    Err(error) => self.tester.warn(&format!("{error:#}")),
                }
            }
            self.results.campaigns.entry(campaign.name.clone()).or_default().push(run);
        }
    }

    /// Returns a function that logs the verdict of a run of this campaign.
    fn logger(&self, index: usize) -> impl Fn(&RunResult) + Send + Sync + use<> {
        let name = self.campaigns[index].name.clone();
        let known = self.known();
        let log = self.tester.log;
        move |run| {
            let place = if run.in_campaign.is_on_real_nodes { ", on real nodes" } else { "" };
            let is_new = |violation: &&Violation| covering(&known, &name, &violation.id).is_none();
            let result = match run.violates.iter().find(is_new) {
                _ if run.violates.is_empty() || run.failure.error.is_some() => run.brief(),
                Some(violation) => {
                    interrupt::keep_violation();
                    format!("invalid: {}", violation.id)
                }
                None => format!("{} (waived)", run.brief()),
            };
            log(&format!("{name} seed {}{place}: {result}", run.seed));
        }
    }
}

/// A gate whose runs are made on this machine.
struct Local<'a> {
    gate: &'a mut Gate,
    observer: &'a Observer<'a>,
}

impl Campaigns for Local<'_> {
    fn agendas(&self) -> Vec<&Agenda> {
        self.gate.campaigns.iter().map(|campaign| &campaign.agenda).collect()
    }

    fn take_turn(&mut self, index: usize) -> Vec<RunResult> {
        self.gate.turn(index, self.observer)
    }

    fn record(&mut self, index: usize, runs: Vec<RunResult>) {
        self.gate.record(index, runs);
    }
}

/// Returns a tester whose runs and sweeps continue past the violations that have a waiver in
/// `known`.
fn with_waivers(tester: &Tester, campaign: &str, known: Waivers) -> Tester {
    let mut tester = tester.clone();
    let campaign = campaign.to_owned();
    tester.runner.known = known
        .keys()
        .filter_map(|key| Some(key.strip_prefix(&campaign)?.strip_prefix('/')?.to_owned()))
        .collect();
    tester.sweep.goes_on_after =
        Arc::new(move |violation| covering(&known, &campaign, violation).is_some());
    tester
}

/// Executes queued runs one at a time, with run directories in `out`. Returns only on an error.
pub fn serve_as_worker(server: &ServerAddr, out: PathBuf, tester: Tester) -> anyhow::Result<()> {
    let log = tester.log;
    let execute = move |run: &QueuedRun| {
        execute_queued(run, &out, &tester)
            .unwrap_or_else(|error| RunResult::failed(run.seed, &error))
    };
    tokio::runtime::Runtime::new()?.block_on(queue::serve(server, log, execute))
}

fn execute_queued(run: &QueuedRun, out: &Path, tester: &Tester) -> anyhow::Result<RunResult> {
    // A message is untrusted, so it can ask only for a test, and cannot say where the results go.
    let RunRequest { options, .. } =
        serde_json::from_value(run.request.clone()).context("reading the queued run")?;
    let options =
        TestOptions { out: Some(out.to_owned()), name: Some(run.campaign.clone()), ..options };
    let mut tester = with_waivers(tester, &run.campaign, run.known.clone());
    let log = tester.log;
    let announce = |result: &RunResult| {
        log(&format!("{} seed {}: {}", run.campaign, run.seed, result.brief()))
    };
    if let Some(shard) = &run.sweep_shard {
        tester.sweep.shard = shard.parse().map_err(anyhow::Error::msg)?;
    }
    tester.sweep.deadline = run.sweep_budget.and_then(|budget| Instant::now().checked_add(budget));
    // The submitter has already removed the sweep from the options of the runs that follow it.
    let slot =
        Slot { seed: run.seed, follows_sweep: false, is_for_real_nodes: run.is_for_real_nodes };
    let observer = SeriesObserver { announce: &announce, ..SeriesObserver::default() };
    let mut result = tester.run_slot(&RunRequest::new(options.clone()), slot, &[], &observer);
    prune(std::slice::from_mut(&mut result), &options, &tester);
    Ok(result)
}

#[cfg(test)]
mod tests;
