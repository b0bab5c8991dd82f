//! [`Reproducer`]: makes a run fail again, so that the search has a start.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use labrys_checker::verdict::Evidence;
use labrys_checker::violation::Violation;
use labrys_config::error::usage;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{ConfigError, TestConfig, TestbedKind, invalid};
use labrys_faults::types::InjectedFault;
use labrys_recorded::result::{completed_ns, violations};
use labrys_reports::cause::Rate;

use super::excerpts::{self, Attempt, Sighting};
use super::executor::violations_of_run;
use super::fault_lists::{explicit, planned, schedule};
use super::shrinker::{STEP_SHARE, attempted, required_violations};
use super::{
    AttemptOutcome, Attempts as _, Failed, OutOfRuns, Shrinker, Size, end_of_faults_ms, with_faults,
};

/// Number of seeds with which the simulator tries to reproduce a violation from real nodes. Each
/// miss takes time from shrinking on real nodes.
const SIMULATED_ATTEMPTS: u64 = 4;
/// Maximum operations per second in those attempts. Each simulated operation costs CPU time.
const SIMULATED_RATE: f64 = 100.0;

/// A run that reproduced the violation.
pub struct Reproduced {
    /// Its options.
    pub config: TestConfig,
    pub(super) failed: Failed,
    /// The size of the original run.
    pub(super) before: Size,
    /// Whether it is an exact replay of that run.
    pub(super) is_original: bool,
    /// How many runs it took, and how many of them failed.
    pub(super) rate: Rate,
}

/// What the directory of an invalid run says about its violation.
struct Original {
    size: Size,
    schedule: Vec<InjectedFault>,
    sighting: Sighting,
    /// The violation, if the user has been told its story.
    told: Option<Violation>,
}

/// The attempts that have shown the violation, and how many were made.
#[derive(Default)]
struct Tally {
    failures: Vec<(TestConfig, Failed)>,
    runs: u64,
}

struct Reproducer<'s, 'a> {
    shrinker: &'s mut Shrinker<'a>,
    /// The options that the user has given.
    config: &'s TestConfig,
    /// The most attempts at the whole run.
    repeats: u64,
}

impl Shrinker<'_> {
    /// Makes `config` fail again. `directory`, if given, holds an invalid run of `config`, whose
    /// story is logged at once, and whose faults are the starting point. Returns `None` if the
    /// violation cannot be reproduced in `repeats` runs. With `prefers_simulator`, a violation on
    /// real nodes is first tried in the simulator.
    ///
    /// # Errors
    /// Returns an error if the run in `directory` is unreadable or has no violation, or if `config`
    /// cannot run.
    pub fn reproduce(
        &mut self,
        config: &TestConfig,
        directory: Option<&Path>,
        repeats: u64,
        prefers_simulator: bool,
    ) -> anyhow::Result<Option<Reproduced>> {
        if config.has_own_test() && config.faults.0.is_empty() && config.fault_kinds()?.is_empty() {
            return Err(usage(anyhow!(
                "this test makes all its faults itself, so Labrys can remove none. Shorten it by \
                 hand, or look at its end with `labrys inspect`"
            )));
        }
        // Excerpts need the record of a run. So do trials, which are chosen while it goes on.
        let needs_record =
            config.capabilities().replays || labrys_run::faults::planned(config)?.trials.is_some();
        let mut reproducer = Reproducer { shrinker: self, config, repeats };
        if directory.is_none() && needs_record {
            let Some((config, run)) = reproducer.record()? else { return Ok(None) };
            return self.reproduce(&config, Some(run.path()), repeats, prefers_simulator);
        }
        reproducer.reproduce(directory, prefers_simulator)
    }
}

impl Reproducer<'_, '_> {
    /// Returns the first run that has the violation.
    fn record(&mut self) -> anyhow::Result<Option<(TestConfig, RunDirectory)>> {
        let Shrinker { executor, wanted, .. } = &mut *self.shrinker;
        for attempt in 0..self.repeats {
            let config = attempted(self.config, "shrink", attempt);
            let run = match executor.run(&config, wanted.preserved()) {
                Err(_) if executor.is_stopped() => break,
                run => run?,
            };
            if wanted.choose(violations_of_run(&config, &run)?).is_some() {
                return Ok(Some((config, run)));
            }
            fs::remove_dir_all(run.path()).with_context(|| run.path().display().to_string())?;
        }
        Ok(None)
    }

    /// Tries the cheapest runs first: in the simulator, then some of the faults, then all.
    fn reproduce(
        &mut self,
        directory: Option<&Path>,
        prefers_simulator: bool,
    ) -> anyhow::Result<Option<Reproduced>> {
        let config = self.config;
        let (whole, original) = match directory {
            Some(path) => self.read(path).map(|(whole, original)| (whole, Some(original)))?,
            None if config.faults.0.is_empty() => (with_faults(config, planned(config)?), None),
            None => (config.clone(), None),
        };
        let excerpts_of = |whole: &TestConfig| match &original {
            Some(original) => excerpts::attempts(whole, &original.schedule, original.sighting),
            None => Vec::new(),
        };
        let told = original.as_ref().and_then(|original| original.told.as_ref());

        let mut tally = Tally::default();
        if prefers_simulator && !config.capabilities().replays {
            let simulated = for_simulator(&whole);
            tally.failures.extend(self.try_simulator(&simulated, &excerpts_of(&simulated)));
        }
        if tally.failures.is_empty() {
            tally = self.try_excerpts(&excerpts_of(&whole));
        }
        if tally.failures.is_empty() {
            tally = self.try_whole(&whole, told.is_some())?;
        }

        let rate = Rate { failed: tally.failures.len() as u64, runs: tally.runs };
        let latest = tally.failures.into_iter().max_by_key(|(_, failed)| failed.last_ms);
        let Some((best, failed)) = latest else { return Ok(None) };
        Ok(Some(Reproduced {
            before: original.as_ref().map_or(failed.size, |original| original.size),
            is_original: best == *config && told == Some(&failed.violation),
            config: TestConfig { out: TestConfig::defaults().out, ..best },
            failed,
            rate,
        }))
    }

    /// Reads the invalid run in `path`, and tells its story. Also returns the options that have its
    /// faults as a list.
    fn read(&mut self, path: &Path) -> anyhow::Result<(TestConfig, Original)> {
        // The check of a fix may be invalid, but its violation is in another run.
        let whole = RunDirectory::open(path)?;
        let directory = whole.first_run();
        let recorded = directory.read_config()?;
        let violations = violations_of_run(&recorded, &directory)?;
        let names: Vec<String> =
            violations.iter().map(|failed| failed.violation.id.to_string()).collect();
        if names.is_empty() {
            let problem = if whole.has_first_run() {
                "nothing to shrink in the check of a fix. If it has found a violation, shrink the \
                 run that it has printed"
            } else {
                "nothing to shrink, because the run has no violation"
            };
            let problem = problem.to_owned();
            bail!(ConfigError::System { path: path.to_owned(), problem });
        }
        let Some(failed) = self.shrinker.wanted.choose(violations) else {
            let problem = format!("the run has no such violation. Use {}", names.join(" or "));
            bail!(invalid("--property", problem));
        };
        let schedule = schedule(&directory)?;
        let mut whole = explicit(self.config, schedule.clone());
        if !self.config.capabilities().replays && self.config.fail_fast {
            // The run has stopped at its violation, perhaps hours before its time limit.
            let last_ms = end_of_faults_ms(&whole).max(failed.last_ms);
            whole.time_limit = whole.time_limit.min(Duration::from_millis(last_ms) * 2);
        }
        let sighting = sighting(&failed.violation, &directory)?;
        let is_told = recorded.to_toml() == self.config.to_toml()
            && self.shrinker.tell_story(&directory, &failed.violation);
        let told = is_told.then_some(failed.violation);
        Ok((whole, Original { size: failed.size, schedule, sighting, told }))
    }

    /// Tries all faults. `is_told` says whether the user has seen the story of the original run.
    fn try_whole(&mut self, whole: &TestConfig, is_told: bool) -> anyhow::Result<Tally> {
        let mut attempts: Vec<_> = (0..self.repeats).map(|attempt| (whole, attempt)).collect();
        if self.config.capabilities().replays {
            // If a story was shown, try the original run first, so that the cause refers to the
            // same execution. But handovers and trials at points depend on those before them, so a
            // continuation that drops one would give the later ids to other faults.
            let trials = labrys_run::faults::planned(self.config)?.trials;
            let is_fixed = trials.is_none_or(|trials| !trials.are_adaptive());
            let position = if is_told && is_fixed { 0 } else { attempts.len() };
            attempts.insert(position, (self.config, 0));
        }
        let tally = self.repeat(&attempts)?;
        if !tally.failures.is_empty() {
            return Ok(tally);
        }
        // Which anomaly a bug causes depends on what the clients happen to do, and the original may
        // have been a rare one.
        let Some(rare) = self.shrinker.wanted.widen() else { return Ok(tally) };
        let line = format!("{rare} did not reproduce, so any violation of {} counts", rare.checker);
        (self.shrinker.executor.tester.log)(&line);
        self.repeat(&attempts)
    }

    /// Performs `attempts` until enough of them have failed.
    fn repeat(&mut self, attempts: &[(&TestConfig, u64)]) -> anyhow::Result<Tally> {
        let mut tally = Tally::default();
        for (candidate, attempt) in attempts {
            match self.shrinker.run(candidate, *attempt) {
                Ok(AttemptOutcome::Failed(config, failed)) => {
                    tally.failures.push((*config, failed))
                }
                Ok(AttemptOutcome::Passed) => {}
                Ok(AttemptOutcome::Rejected) => {
                    bail!(self.shrinker.last_error.take().expect("a rejection has a reason"))
                }
                Err(OutOfRuns) => break,
            }
            tally.runs += 1;
            if tally.failures.len() >= required_violations(candidate) {
                break;
            }
        }
        Ok(tally)
    }

    /// Performs `attempts` until one excerpt has failed often enough, and returns its tally.
    fn try_excerpts(&mut self, attempts: &[Attempt]) -> Tally {
        let log = self.shrinker.executor.tester.log;
        if !attempts.is_empty() {
            log("Some of the faults alone");
        }
        self.shrinker.executor.allow(STEP_SHARE);
        let mut failures: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        let mut rejected = BTreeSet::new();
        let mut found = None;
        for Attempt { config, number, what } in attempts {
            if rejected.contains(what) {
                continue;
            }
            // The next attempt is seldom one at the same excerpt, so idle cores would guess wrong.
            match self.shrinker.attempt(config, *number, 1) {
                Ok(AttemptOutcome::Failed(ran, failed)) => {
                    let seen = failures.entry(what).or_default();
                    seen.push((*ran, failed));
                    if seen.len() >= required_violations(config) {
                        log(&format!("  {what}: enough for the violation"));
                        found = Some(Tally { failures: std::mem::take(seen), runs: number + 1 });
                        break;
                    }
                }
                Ok(AttemptOutcome::Passed) if *number == 0 => {
                    log(&format!("  {what}: no violation so far"))
                }
                Ok(AttemptOutcome::Passed) => {}
                // If it is not the excerpt's fault, the whole run will have the same error.
                Ok(AttemptOutcome::Rejected) => drop(rejected.insert(what)),
                Err(OutOfRuns) => break,
            }
        }
        self.shrinker.last_error = None;
        self.shrinker.executor.allow(1.0);
        if found.is_none() && !attempts.is_empty() {
            log("  None has shown the violation, so the whole run is next.");
        }
        found.unwrap_or_default()
    }

    /// Tries to reproduce a violation from real nodes in the simulator.
    fn try_simulator(
        &mut self,
        simulated: &TestConfig,
        excerpts: &[Attempt],
    ) -> Option<(TestConfig, Failed)> {
        (self.shrinker.executor.tester.log)("trying the faults in the simulator");
        if let Some(found) = self.try_excerpts(excerpts).failures.pop() {
            return Some(found);
        }
        for attempt in 0..SIMULATED_ATTEMPTS {
            match self.shrinker.run(simulated, attempt) {
                Ok(AttemptOutcome::Failed(config, failed)) => return Some((*config, failed)),
                Ok(AttemptOutcome::Passed) => {}
                Ok(AttemptOutcome::Rejected) | Err(OutOfRuns) => break,
            }
        }
        let why = self
            .shrinker
            .last_error
            .take()
            .unwrap_or_else(|| "the violation does not reproduce in the simulator".to_owned());
        (self.shrinker.executor.tester.log)(&format!("continuing on real nodes: {why}"));
        None
    }
}

fn for_simulator(real: &TestConfig) -> TestConfig {
    let rate = real.rate.min(SIMULATED_RATE);
    let hosts = TestConfig::defaults().hosts;
    TestConfig { testbed: TestbedKind::Sim, rate, hosts, ..real.clone() }
}

/// Returns the times of the earliest evidence for `violation`, or for one like it. Without
/// evidence, they are the end of the run.
fn sighting(violation: &Violation, run: &RunDirectory) -> anyhow::Result<Sighting> {
    let history = run.read_history()?;
    let verdict = run.read_verdict()?;
    let end_ns = history.events().last().map_or(0, |event| event.time_ns);
    let alike = violations(&verdict).filter(|(id, _)| id.is_alike(&violation.id));
    let timed = alike.filter_map(|(_, found)| Some((completed_ns(found, &history)?, found)));
    let earliest = timed.min_by_key(|(time_ns, _)| *time_ns);
    let events = match earliest {
        Some((_, Evidence::NonLinearizable(found))) => found.named.clone(),
        Some((_, other)) => other.statement().map_or(Vec::new(), |(_, events)| events),
        None => Vec::new(),
    };
    let shown_ns = earliest.map_or(end_ns, |(time_ns, _)| time_ns);
    let first = events.into_iter().min().and_then(|index| history.event(index));
    let first_ns = first.map_or(shown_ns, |event| event.time_ns);
    Ok(Sighting { first_ms: first_ns / 1_000_000, shown_ms: shown_ns / 1_000_000 })
}
