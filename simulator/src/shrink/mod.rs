//! Shrinking: finds a small run that fails in the same way as a given one.
//!
//! First the faults' targets are replaced by the nodes that they actually hit. Then reductions are applied until none helps or
//! the run limit is reached: an earlier end and start; fewer faults, by delta debugging ([`labrys_checker::delta`]; Zeller and
//! Hildebrandt, *Simplifying and Isolating Failure-Inducing Input*, TSE 2002); fewer targets; shorter faults; default settings;
//! and fewer nodes, clients, keys and operations. A reduction is kept only if the run still violates the same property or
//! checker.
//!
//! If an enabled defect is the cause, meaning that the correct store passes the same run, it must remain the cause. A candidate
//! that the correct store also fails, e.g. because it lacks an option that the faults need, is rejected.
//!
//! Any reduction shifts all later random choices, so a candidate may pass by chance. Each candidate is therefore tried with
//! several seeds, and the one that fails is kept.

mod reductions;

use std::time::Duration;

use labrys_checker::Budget;
use labrys_harness::config::TestConfig;
use labrys_history::{EventKind, Process};
use labrys_nemesis::{FaultList, Scheduled, TimedFault};
use labrys_seed::Seed;

use crate::failure::Failure;
use crate::run::{Simulated, run};

/// Limits on the effort of shrinking.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum total number of simulated runs.
    pub runs: u64,
    /// Number of seeds tried per candidate.
    pub seeds: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { runs: 400, seeds: 3 }
    }
}

/// The size of a run.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub faults: usize,
    pub nodes: usize,
    pub clients: usize,
    pub operations: usize,
    pub simulated: Duration,
}

impl Size {
    /// Formats the size for display.
    pub fn describe(&self) -> String {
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

/// The result of shrinking.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Debug)]
pub struct Shrunk {
    pub config: TestConfig,
    pub failure: Failure,
    pub before: Size,
    pub after: Size,
    pub runs: u64,
    /// Whether shrinking finished before it reached the run limit.
    pub is_minimal: bool,
}

impl Shrunk {
    /// Returns a campaign file that reproduces the shrunk run.
    pub fn to_toml(&self) -> String {
        let (before, after) = (self.before.describe(), self.after.describe());
        self.config.to_campaign(&format!("{}\nShrunk from {before} to {after}.", self.failure))
    }
}

/// The checkers' memory limit. There is no time limit, which would make results depend on the machine.
const CHECKER_BYTES: usize = 256 << 20;

/// Runs `config` with a deterministic checker budget and no trace.
pub fn simulate(config: &TestConfig) -> anyhow::Result<Simulated> {
    run(config, Budget::unlimited().with_memory_limit_bytes(CHECKER_BYTES), false)
}

/// Shrinks `config` using at most `limits.runs` runs, or returns `None` if it does not fail. `violates` names the property or checker
/// to preserve, and defaults to the first one violated. `report` is called on each improvement. Candidates that cannot run are
/// skipped.
pub fn shrink(
    config: &TestConfig,
    violates: Option<&str>,
    limits: Limits,
    report: &mut dyn FnMut(&Size, u64),
) -> anyhow::Result<Option<Shrunk>> {
    let simulated = simulate(config)?;
    let Some(failure) = Failure::first_of(&simulated.verdict, violates) else { return Ok(None) };
    let before = size_of(config, &simulated);
    let is_defective = !config.defect.is_empty();
    let mut search = Search {
        best: config.clone(),
        blames_defect: is_defective && !fails_without_defect(config, &failure.name),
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
    config.simulation.violates = Some(failure.name.clone());
    Ok(Some(Shrunk { config, failure, before, after: size, runs, is_minimal }))
}

/// Returns whether the correct store fails the same run in the same way.
fn fails_without_defect(config: &TestConfig, violates: &str) -> bool {
    let mut correct = config.clone();
    correct.defect.clear();
    simulate(&correct).is_ok_and(|simulated| Failure::first_of(&simulated.verdict, Some(violates)).is_some())
}

/// Returns `config` with its faults listed as they were injected.
fn explicit(config: &TestConfig, simulated: &Simulated) -> TestConfig {
    let faults = simulated.schedule.iter().filter_map(|fault| {
        let planned = fault.planned.clone()?;
        Some(Scheduled { fault: fault.resolved.clone().into(), ..planned })
    });
    let mut faults: Vec<Scheduled> = faults.collect();
    faults.sort_by_key(|fault| fault.id);
    with_faults(config, faults.into_iter().map(TimedFault::from).collect())
}

/// Returns `config` with exactly these faults. Options that only affect fault planning or the run directory are reset.
fn with_faults(config: &TestConfig, faults: Vec<TimedFault>) -> TestConfig {
    let unset = TestConfig::defaults();
    TestConfig {
        // With an empty list, the planner would generate faults.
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

/// Returns the time of the last client event.
fn last_ms(simulated: &Simulated) -> u64 {
    let of_clients = |event: &&labrys_history::Event| {
        event.process != Process::observer() && event.process != Process::nemesis()
    };
    let last = simulated.history.events().iter().rev().find(of_clients);
    last.map_or(0, |event| event.time_ns.div_ceil(1_000_000))
}

/// Replays a schedule with successive seeds, starting with its own, since the seed determines the interleaving. Yields the
/// configuration of each run that fails, and `None` for the others. `violates` restricts which failure counts.
pub fn reproductions(
    config: &TestConfig,
    violates: Option<&str>,
) -> impl Iterator<Item = anyhow::Result<Option<TestConfig>>> {
    (0..).map(move |attempt| {
        let mut config = config.clone();
        if attempt > 0 {
            config.seed = small(config.seed.fork("reproduction").fork_index(attempt));
        }
        Ok(Failure::first_of(&simulate(&config)?.verdict, violates).map(|_| config))
    })
}

/// The run limit was reached.
struct OutOfRuns;

/// Whether a candidate failed in the same way and became the new best.
type Tried = Result<bool, OutOfRuns>;

/// The search for a smaller run.
struct Search<'a> {
    best: TestConfig,
    /// Whether the correct store passes the original run, and so must pass every candidate.
    blames_defect: bool,
    failure: Failure,
    size: Size,
    /// Time of the last client event in the best run.
    last_ms: u64,
    runs: u64,
    limits: Limits,
    report: &'a mut dyn FnMut(&Size, u64),
}

impl Search<'_> {
    /// Makes `candidate` the new best if it fails in the same way with one of the seeds.
    fn accept(&mut self, candidate: TestConfig) -> Tried {
        for attempt in 0..self.limits.seeds.max(1) {
            if self.runs >= self.limits.runs {
                return Err(OutOfRuns);
            }
            let mut candidate = candidate.clone();
            if attempt > 0 {
                candidate.seed = small(candidate.seed.fork("shrink").fork_index(attempt));
            }
            self.runs += 1;
            // A candidate that cannot run is not a smaller failure.
            let Ok(simulated) = simulate(&candidate) else { return Ok(false) };
            if let Some(failure) = Failure::first_of(&simulated.verdict, Some(&self.failure.name))
                && !(self.blames_defect && fails_without_defect(&candidate, &self.failure.name))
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

/// Shortens a seed to 16 bits, so that it is easy to type.
fn small(seed: Seed) -> Seed {
    Seed(seed.0 >> 48)
}
