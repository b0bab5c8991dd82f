//! Shrinking in the simulator.
//!
//! Any reduction changes all later random choices, so the original seed may no longer trigger the
//! violation. Each candidate is therefore tried with several seeds, and keeps the first seed with
//! which it fails.
//!
//! Shrinking also preserves the cause. If the original run passes once its defects are disabled,
//! then a candidate must pass without them too. This rejects a candidate that fails for an
//! unrelated reason, e.g. because it dropped an option that the store needs.

use std::cell::RefCell;

use labrys_campaign::shrink::{
    AttemptOutcome, Attempts, Failed, Limits, OutOfRuns, Search, Shrunk, Size, reseeded,
    with_faults,
};
use labrys_config::TestConfig;
use labrys_faults::plan::TimedFault;
use labrys_faults::types::Scheduled;

use crate::{Config, Simulated, SimulationOptions, simulate, violation};

/// Changes that make the environment plainer.
const SIMPLIFICATIONS: [fn(&mut SimulationOptions); 4] = [
    |simulation| simulation.core = false,
    |simulation| simulation.randomize_store = false,
    |simulation| simulation.short_log = false,
    |simulation| simulation.log_write_us = SimulationOptions::default().log_write_us,
];

/// Shrinks `config` using at most `limits.runs` runs, or returns `None` if it does not fail.
/// `violates` names the property or checker to preserve, and defaults to the first one violated.
/// `report` is called on each improvement.
pub fn shrink(
    config: &Config,
    violates: Option<&str>,
    limits: Limits,
    report: &mut dyn FnMut(&Size, u64),
) -> anyhow::Result<Option<(Config, Shrunk)>> {
    let simulated = simulate(config)?;
    let Some(failed) = failed(&config.test, &simulated, violates) else { return Ok(None) };
    let before = failed.size;
    let violates = violates.unwrap_or(&failed.violation.id.checker).to_owned();
    let blames_defect = !config.test.defect.is_empty() && !fails_without_defect(config, &violates);
    let simulation = RefCell::new(SimulationOptions {
        violates: Some(violates.clone()),
        ..config.simulation.clone()
    });
    let attempts = &mut Simulations { simulation: &simulation, violates, blames_defect };
    let mut search = Search {
        best: config.test.clone(),
        failed,
        runs: 1,
        limits,
        required_violations: 1,
        attempts,
        report,
    };
    let listed = search.accept(explicit(&config.test, &simulated));
    let is_minimal = listed.and_then(|_| reduce(&mut search, &simulation)).is_ok();
    let shrunk = search.finish(before, is_minimal);
    Ok(Some((Config { test: shrunk.config.clone(), simulation: simulation.into_inner() }, shrunk)))
}

fn reduce(
    search: &mut Search<'_>,
    simulation: &RefCell<SimulationOptions>,
) -> Result<(), OutOfRuns> {
    search.reduce()?;
    let before = simulation.borrow().clone();
    simplify(search, simulation)?;
    if *simulation.borrow() == before { Ok(()) } else { search.reduce() }
}

/// Keeps those of the [`SIMPLIFICATIONS`] with which the best run still fails.
fn simplify(
    search: &mut Search<'_>,
    simulation: &RefCell<SimulationOptions>,
) -> Result<(), OutOfRuns> {
    for change in SIMPLIFICATIONS {
        let before = simulation.borrow().clone();
        change(&mut simulation.borrow_mut());
        if *simulation.borrow() == before {
            continue;
        }
        let still_fails = search.accept(search.best.clone());
        if !matches!(still_fails, Ok(true)) {
            simulation.replace(before);
        }
        still_fails?;
    }
    Ok(())
}

struct Simulations<'a> {
    simulation: &'a RefCell<SimulationOptions>,
    violates: String,
    /// Whether the correct store passes the original run, and so must pass every candidate.
    blames_defect: bool,
}

impl Attempts for Simulations<'_> {
    fn run(&mut self, candidate: &TestConfig, attempt: u64) -> Result<AttemptOutcome, OutOfRuns> {
        let candidate = Config {
            test: reseeded(candidate, "shrink", attempt),
            simulation: self.simulation.borrow().clone(),
        };
        let Ok(simulated) = simulate(&candidate) else { return Ok(AttemptOutcome::Rejected) };
        Ok(match failed(&candidate.test, &simulated, Some(&self.violates)) {
            Some(failed)
                if !(self.blames_defect && fails_without_defect(&candidate, &self.violates)) =>
            {
                AttemptOutcome::Failed(Box::new(candidate.test), failed)
            }
            _ => AttemptOutcome::Passed,
        })
    }

    fn are_instant(&self) -> bool {
        true
    }
}

fn failed(config: &TestConfig, simulated: &Simulated, violates: Option<&str>) -> Option<Failed> {
    let last = simulated.history.events().iter().rev().find(|event| event.process.is_client());
    Some(Failed {
        violation: violation::first(&simulated.verdict, violates)?,
        size: Size::of(config, simulated.schedule.len(), &simulated.history, simulated.simulated),
        last_ms: last.map_or(0, |event| event.time_ns.div_ceil(1_000_000)),
    })
}

/// Returns whether `config` still violates the property or checker `violates` when its defects are
/// disabled.
fn fails_without_defect(config: &Config, violates: &str) -> bool {
    let mut correct = config.clone();
    correct.test.defect.clear();
    simulate(&correct)
        .is_ok_and(|simulated| violation::first(&simulated.verdict, Some(violates)).is_some())
}

/// Returns `config` with an explicit list of the injected faults, each aimed at the nodes that it
/// actually hit.
fn explicit(config: &TestConfig, simulated: &Simulated) -> TestConfig {
    let faults = simulated.schedule.iter().filter_map(|fault| {
        let planned = fault.planned.clone()?;
        Some(Scheduled { fault: fault.resolved.clone().into(), ..planned })
    });
    let mut faults: Vec<Scheduled> = faults.collect();
    faults.sort_by_key(|fault| fault.id);
    with_faults(config, faults.into_iter().map(TimedFault::from).collect())
}

/// Simulates `config` repeatedly, first with its own seed and then with other seeds, each of which
/// gives a different interleaving. Yields the configuration of each run that fails, and `None` for
/// the others. If `violates` is given, only a violation of that property or checker counts.
pub fn reproductions(
    config: &Config,
    violates: Option<&str>,
) -> impl Iterator<Item = anyhow::Result<Option<Config>>> {
    (0..).map(move |attempt| {
        let config =
            Config { test: reseeded(&config.test, "reproduction", attempt), ..config.clone() };
        Ok(violation::first(&simulate(&config)?.verdict, violates).map(|_| config))
    })
}
