//! Shrinking in the simulator.
//!
//! Any reduction changes all later random choices, so the original seed may no longer trigger the failure. Each candidate is therefore
//! tried with several seeds, and keeps the first seed with which it fails.

use labrys_harness::config::TestConfig;
use labrys_history::{Event, Process};
use labrys_nemesis::{Scheduled, TimedFault};
use labrys_store_simulator::failure::Failure;
use labrys_store_simulator::{Simulated, simulate};

use super::{Failed, Limits, OutOfRuns, Search, Shrunk, Size, Trial, Trials, reseeded, with_faults};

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
    let Some(failed) = failed(config, &simulated, violates) else { return Ok(None) };
    let (before, violates) = (failed.size, failed.failure.name.clone());
    let blames_defect = !config.defect.is_empty() && !fails_without_defect(config, &violates);
    let trials = &mut Simulations { violates, blames_defect };
    let mut search =
        Search { best: config.clone(), failed, runs: 1, limits, required_failures: 1, trials, report };
    let is_minimal = search.accept(explicit(config, &simulated)).and_then(|_| search.reduce()).is_ok();
    let mut shrunk = search.finish(before, is_minimal);
    shrunk.config.simulation.violates = Some(shrunk.failure.name.clone());
    Ok(Some(shrunk))
}

struct Simulations {
    violates: String,
    /// Whether the correct store passes the original run, and so must pass every candidate.
    blames_defect: bool,
}

impl Trials for Simulations {
    fn run(&mut self, candidate: &TestConfig, attempt: u64) -> Result<Trial, OutOfRuns> {
        let candidate = reseeded(candidate, "shrink", attempt);
        let Ok(simulated) = simulate(&candidate) else { return Ok(Trial::Rejected) };
        Ok(match failed(&candidate, &simulated, Some(&self.violates)) {
            Some(failed) if !(self.blames_defect && fails_without_defect(&candidate, &self.violates)) => {
                Trial::Failed(Box::new(candidate), failed)
            }
            _ => Trial::Passed,
        })
    }
}

fn failed(config: &TestConfig, simulated: &Simulated, violates: Option<&str>) -> Option<Failed> {
    let is_client_event =
        |event: &&Event| event.process != Process::observer() && event.process != Process::nemesis();
    let last = simulated.history.events().iter().rev().find(is_client_event);
    Some(Failed {
        failure: Failure::first_of(&simulated.verdict, violates)?,
        size: Size::of(config, simulated.schedule.len(), &simulated.history, simulated.simulated),
        last_ms: last.map_or(0, |event| event.time_ns.div_ceil(1_000_000)),
    })
}

/// Returns whether `config` still violates the property or checker `violates` when its defects are disabled.
fn fails_without_defect(config: &TestConfig, violates: &str) -> bool {
    let mut correct = config.clone();
    correct.defect.clear();
    simulate(&correct).is_ok_and(|simulated| Failure::first_of(&simulated.verdict, Some(violates)).is_some())
}

/// Returns `config` with an explicit list of the injected faults, each aimed at the nodes that it actually hit.
fn explicit(config: &TestConfig, simulated: &Simulated) -> TestConfig {
    let faults = simulated.schedule.iter().filter_map(|fault| {
        let planned = fault.planned.clone()?;
        Some(Scheduled { fault: fault.resolved.clone().into(), ..planned })
    });
    let mut faults: Vec<Scheduled> = faults.collect();
    faults.sort_by_key(|fault| fault.id);
    with_faults(config, faults.into_iter().map(TimedFault::from).collect())
}

/// Simulates `config` repeatedly, first with its own seed and then with other seeds, each of which gives a different interleaving.
/// Yields the configuration of each run that fails, and `None` for the others. If `violates` is given, only a violation of that
/// property or checker counts.
pub fn reproductions(
    config: &TestConfig,
    violates: Option<&str>,
) -> impl Iterator<Item = anyhow::Result<Option<TestConfig>>> {
    (0..).map(move |attempt| {
        let config = reseeded(config, "reproduction", attempt);
        Ok(Failure::first_of(&simulate(&config)?.verdict, violates).map(|_| config))
    })
}
