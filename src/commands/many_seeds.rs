//! [`simulate_seeds`]: many simulated runs, several at a time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use labrys_checker::Budget;
use labrys_checker::verdict::{CheckVerdict, Validity, Verdict};
use labrys_harness::config::{TestConfig, TestOptions};
use labrys_harness::interrupt;
use labrys_harness::memory::half_of_the_memory_bytes;
use labrys_harness::runner::is_usage;
use labrys_history::write_json_lines;
use labrys_seed::Seed;
use labrys_simulator::failure::Failure as Violation;
use labrys_simulator::{Simulated, run as simulate};

use super::child_run::{RunResult, violations};
use super::in_parallel::in_parallel;
use super::test::run_of;

/// What is kept of each run.
pub struct Brief {
    /// Its verdict, with the first checker that decided it.
    pub run: RunResult,
    pub simulated: Duration,
    /// Number of events that the simulator handled.
    pub events: u64,
    /// Checksum of the history in its file format; 0 if it was not asked for.
    pub history_crc32c: u32,
}

pub struct HowToSimulate {
    pub jobs: u64,
    pub keep_going: bool,
    /// Whether to compute the checksums of the histories.
    pub is_summed: bool,
}

/// Simulates the runs of `options` with these seeds until the first that is invalid, or all of them. `on_end` is called after each run, in
/// any order. The results are in the order of `seeds`, and do not depend on the number of jobs. An error of one seed leaves the others as they
/// are; only wrong usage, which every seed would report, ends the search at once.
pub fn simulate_seeds(
    seeds: impl Iterator<Item = u64> + Send,
    options: &TestOptions,
    how: &HowToSimulate,
    on_end: impl Fn(u64, &anyhow::Result<Brief>) + Sync,
) -> Vec<(u64, anyhow::Result<Brief>)> {
    let memory_bytes = half_of_the_memory_bytes() / usize::try_from(how.jobs).unwrap_or(1).max(1);
    results_of(seeds, how, |seed| {
        let result = brief_of(options, seed, memory_bytes, how.is_summed);
        on_end(seed, &result);
        result
    })
}

fn results_of(
    seeds: impl Iterator<Item = u64> + Send,
    how: &HowToSimulate,
    simulate: impl Fn(u64) -> anyhow::Result<Brief> + Sync,
) -> Vec<(u64, anyhow::Result<Brief>)> {
    let is_last = |result: &anyhow::Result<Brief>| match result {
        Ok(brief) => !how.keep_going && brief.run.is(Validity::Invalid),
        Err(error) => !how.keep_going || is_usage(error),
    };
    let is_over = AtomicBool::new(false);
    let perform = |seed: u64| {
        let result = simulate(seed);
        // After a signal, continue until a run has recorded it, so that the results are not all valid.
        let is_valid = result.as_ref().is_ok_and(|brief| brief.run.is(Validity::Valid));
        if is_last(&result) || (interrupt::received().is_some() && !is_valid) {
            is_over.store(true, Ordering::Relaxed);
        }
        (seed, result)
    };
    let seeds = seeds.take_while(|_| !is_over.load(Ordering::Relaxed));
    let mut results = in_parallel(seeds, how.jobs, perform);
    // The seeds before the last one have begun, so their runs end, too. How many after it have begun depends on the number of jobs.
    let count = results.iter().position(|(_, result)| is_last(result)).map_or(results.len(), |last| last + 1);
    results.truncate(count);
    results
}

/// Simulates a run. The limits on time and memory are those of the checkers. With `is_traced`, messages are kept for a picture.
pub fn simulate_within(
    config: &TestConfig,
    memory_bytes: usize,
    is_traced: bool,
) -> anyhow::Result<Simulated> {
    let started = Instant::now();
    let clock = || started.elapsed();
    let budget = Budget::unlimited()
        .with_time_limit(&clock, config.check_time_limit)
        .with_memory_limit_bytes(memory_bytes);
    simulate(config, budget, is_traced)
}

fn brief_of(options: &TestOptions, seed: u64, memory_bytes: usize, is_summed: bool) -> anyhow::Result<Brief> {
    let (config, _) = run_of(options, Seed(seed))?;
    let simulated = simulate_within(&config, memory_bytes, false)?;
    let run = RunResult {
        seed,
        validity: Some(simulated.verdict.validity),
        reason: reason_of(&simulated.verdict),
        violates: violations(&simulated.verdict, config.consistency_level()),
        ..RunResult::default()
    };
    Ok(Brief {
        run,
        simulated: simulated.simulated,
        events: simulated.events,
        history_crc32c: if is_summed { checksum(&simulated) } else { 0 },
    })
}

fn checksum(simulated: &Simulated) -> u32 {
    let mut bytes = Vec::new();
    match write_json_lines(&mut bytes, simulated.history.events()) {
        Ok(()) => crc32c::crc32c(&bytes),
        Err(error) => unreachable!("writing to memory: {error}"),
    }
}

/// The first checker with the validity of the verdict, and its reason; empty if the run is valid.
fn reason_of(verdict: &Verdict) -> String {
    let decides =
        |check: &&CheckVerdict| check.validity == verdict.validity && check.validity != Validity::Valid;
    let check = verdict.checks.iter().find(decides);
    check.map_or_else(String::new, |check| Violation::from(check).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_one_seed_leaves_the_results_of_the_others() {
        let simulate = |seed: u64| match seed {
            3 => Err(anyhow::anyhow!("stuck")),
            _ => {
                let run = RunResult { seed, validity: Some(Validity::Valid), ..RunResult::default() };
                Ok(Brief { run, simulated: Duration::ZERO, events: 0, history_crc32c: 0 })
            }
        };
        let with_verdict = |keep_going: bool| {
            let how = HowToSimulate { jobs: 2, keep_going, is_summed: false };
            let results = results_of(1..=5, &how, simulate).into_iter();
            results.map(|(seed, result)| (seed, result.is_ok())).collect::<Vec<_>>()
        };
        assert_eq!(with_verdict(false), [(1, true), (2, true), (3, false)]);
        assert_eq!(with_verdict(true), [(1, true), (2, true), (3, false), (4, true), (5, true)]);
    }
}
