//! [`shrink()`]: the smallest run that fails in the same way as a given one.
//!
//! The faults are made explicit (who was hit, not who was meant), then the run is reduced step by step: an earlier end and beginning, fewer faults by
//! delta debugging ([`labrys_checker::delta`]: Zeller and Hildebrandt, *Simplifying and Isolating Failure-Inducing Input*, TSE 2002), fewer nodes hit,
//! shorter faults, no tuning, fewer nodes, clients, keys and operations, until nothing of it helps any more or the number of runs is
//! spent. Every step is checked by a run, and counts only if that fails by the same property or checker.
//!
//! If an enabled defect is the cause (the correct store passes the same run), it must stay the cause: a smaller run that the correct store
//! does not pass either, because it lacks an option that the faults need, does not count.
//!
//! Whatever is left out shifts every later random choice, as in any simulation, so that a smaller run may survive by mere luck. For
//! that a candidate gets several seeds; the one that fails stands in the file.

mod reductions;

use std::time::Duration;

use labrys_checker::Budget;
use labrys_harness::config::TestConfig;
use labrys_history::{EventKind, Process};
use labrys_nemesis::{FaultList, Scheduled, TimedFault};
use labrys_seed::Seed;

use crate::failure::Failure;
use crate::run::{Simulated, run};

/// How much is tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Simulated runs, all together.
    pub runs: u64,
    /// Seeds for each candidate.
    pub seeds: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { runs: 400, seeds: 3 }
    }
}

/// How large a run is.
#[allow(missing_docs, reason = "the names say it")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub faults: usize,
    pub nodes: usize,
    pub clients: usize,
    pub operations: usize,
    pub simulated: Duration,
}

impl Size {
    /// For people.
    pub fn in_words(&self) -> String {
        let count = |number: usize, what: &str| match number {
            1 => format!("1 {what}"),
            _ => format!("{number} {what}s"),
        };
        format!(
            "{}, {}, {}, {} and {:.2} s",
            count(self.faults, "fault"),
            count(self.nodes, "node"),
            count(self.clients, "client"),
            count(self.operations, "operation"),
            self.simulated.as_secs_f64()
        )
    }
}

/// What shrinking came to.
#[allow(missing_docs, reason = "the names say it")]
#[derive(Debug)]
pub struct Shrunk {
    pub config: TestConfig,
    pub failure: Failure,
    pub before: Size,
    pub after: Size,
    pub runs: u64,
    /// Whether nothing was left to try; otherwise the runs were spent.
    pub is_minimal: bool,
}

impl Shrunk {
    /// The text of a campaign file that gives this run.
    pub fn to_toml(&self) -> String {
        let (before, after) = (self.before.in_words(), self.after.in_words());
        self.config.to_campaign(&format!("{}\nShrunk from {before} to {after}.", self.failure))
    }
}

/// The checkers' part of a run is limited by memory only: time would make the result another one on another machine.
const CHECKER_BYTES: usize = 256 << 20;

/// Runs `config` as shrinking and the search for defects do.
pub fn simulate(config: &TestConfig) -> anyhow::Result<Simulated> {
    run(config, Budget::unlimited().with_memory_limit_bytes(CHECKER_BYTES), false)
}

/// The smallest run that fails like `config`; `None` if that does not fail. `of` says by which property or checker; without it, by the
/// first that reports a violation. `report` is called for each improvement. At most `limits.runs` runs. A candidate that cannot be run is none.
pub fn shrink(
    config: &TestConfig,
    of: Option<&str>,
    limits: Limits,
    report: &mut dyn FnMut(&Size, u64),
) -> anyhow::Result<Option<Shrunk>> {
    let simulated = simulate(config)?;
    let Some(failure) = Failure::first_of(&simulated.verdict, of) else { return Ok(None) };
    let before = size_of(config, &simulated);
    let is_defective = !config.defect.is_empty();
    let mut search = Search {
        best: config.clone(),
        blames_defect: is_defective && !fails_without_defect(config, &failure.of),
        failure,
        size: before,
        last_ms: last_ms(&simulated),
        runs: 1,
        limits,
        report,
    };
    let explicit = explicit(config, &simulated);
    let is_minimal = search.accept(explicit).and_then(|_| search.reduce()).is_ok();
    let Search { best: mut config, failure, size, runs, .. } = search;
    config.simulation.violates = Some(failure.of.clone());
    Ok(Some(Shrunk { config, failure, before, after: size, runs, is_minimal }))
}

/// Whether the same run of the correct store fails in the same way.
fn fails_without_defect(config: &TestConfig, of: &str) -> bool {
    let mut correct = config.clone();
    correct.defect.clear();
    simulate(&correct).is_ok_and(|simulated| Failure::first_of(&simulated.verdict, Some(of)).is_some())
}

/// The same run with the faults as they were injected.
fn explicit(config: &TestConfig, simulated: &Simulated) -> TestConfig {
    let faults = simulated.schedule.iter().filter_map(|fault| {
        let planned = fault.planned.clone()?;
        Some(Scheduled { fault: fault.resolved.clone().into(), ..planned })
    });
    let mut faults: Vec<Scheduled> = faults.collect();
    faults.sort_by_key(|fault| fault.id);
    with_faults(config, faults.into_iter().map(TimedFault::from).collect())
}

/// The same run with these faults and no others. Options that only plan faults, or only name the run directory, get their defaults.
fn with_faults(config: &TestConfig, faults: Vec<TimedFault>) -> TestConfig {
    let unset = TestConfig::defaults();
    TestConfig {
        // Without a list, faults would be planned.
        nemesis: if faults.is_empty() { vec!["none".to_owned()] } else { unset.nemesis },
        nemesis_interval: unset.nemesis_interval,
        outage_budget: unset.outage_budget,
        fault_free: unset.fault_free,
        fault_free_every: unset.fault_free_every,
        require_effect: unset.require_effect,
        name: unset.name,
        out: unset.out,
        faults: FaultList(faults),
        ..config.clone()
    }
}

fn size_of(config: &TestConfig, simulated: &Simulated) -> Size {
    let events = simulated.history.events();
    Size {
        faults: if config.faults.0.is_empty() { simulated.schedule.len() } else { config.faults.0.len() },
        nodes: config.nodes,
        clients: config.threads(),
        operations: events.iter().filter(|event| event.kind == EventKind::Invoke).count(),
        simulated: simulated.simulated,
    }
}

/// When the last thing was recorded.
fn last_ms(simulated: &Simulated) -> u64 {
    let of_clients = |event: &&labrys_history::Event| {
        event.process != Process::observer() && event.process != Process::nemesis()
    };
    let last = simulated.history.events().iter().rev().find(of_clients);
    last.map_or(0, |event| event.time_ns.div_ceil(1_000_000))
}

/// Runs a schedule with one seed after the other, the first of them its own: of what else happens at the same time, much hangs on the seed. An
/// item is the run, if it fails. `of` says what counts as a failure; without it, any does.
pub fn reproductions(
    config: &TestConfig,
    of: Option<&str>,
) -> impl Iterator<Item = anyhow::Result<Option<TestConfig>>> {
    (0..).map(move |attempt| {
        let mut config = config.clone();
        if attempt > 0 {
            config.seed = small(config.seed.fork("reproduction").fork_index(attempt));
        }
        Ok(Failure::first_of(&simulate(&config)?.verdict, of).map(|_| config))
    })
}

/// There are no more runs.
struct Spent;

/// Whether a candidate fails in the same way, and is the best now.
type Tried = Result<bool, Spent>;

/// The search for a smaller run.
struct Search<'a> {
    best: TestConfig,
    /// The correct store passes the same run, and has to pass the smaller ones.
    blames_defect: bool,
    failure: Failure,
    size: Size,
    /// When the last thing happened in the best run.
    last_ms: u64,
    runs: u64,
    limits: Limits,
    report: &'a mut dyn FnMut(&Size, u64),
}

impl Search<'_> {
    /// Takes a candidate for the best if it fails in the same way with one of the seeds.
    fn accept(&mut self, candidate: TestConfig) -> Tried {
        for attempt in 0..self.limits.seeds.max(1) {
            if self.runs >= self.limits.runs {
                return Err(Spent);
            }
            let mut candidate = candidate.clone();
            if attempt > 0 {
                candidate.seed = small(candidate.seed.fork("shrink").fork_index(attempt));
            }
            self.runs += 1;
            // What cannot be run, or not with these options, is not a smaller failure.
            let Ok(simulated) = simulate(&candidate) else { return Ok(false) };
            if let Some(failure) = Failure::first_of(&simulated.verdict, Some(&self.failure.of))
                && !(self.blames_defect && fails_without_defect(&candidate, &self.failure.of))
            {
                self.size = size_of(&candidate, &simulated);
                self.last_ms = last_ms(&simulated);
                self.best = candidate;
                self.failure = failure;
                (self.report)(&self.size, self.runs);
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// A seed that can be typed again.
fn small(seed: Seed) -> Seed {
    Seed(seed.0 >> 48)
}
