//! A series: its seeds, its limits, its runs and its verdict.

use std::sync::Mutex;
use std::time::{Duration, UNIX_EPOCH};

use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_config::shard::Shard;
use labrys_config::{ConfigError, TestOptions, interrupt, invalid};
use labrys_recorded::result::RunResult;
use labrys_recorded::runs;
use labrys_reports::ViolationSummary;
use labrys_run::runner::RunRequest;
use labrys_run::suite::TestsOfRun;
use labrys_run::swarm;
use labrys_seed::Seed;
use labrys_testbed::process::lock;

use crate::Tester;
use crate::agenda::{Agenda, Policy};
use crate::follow_up::Announce;

/// Runs record their seed as a TOML integer.
const MAX_SEED: u64 = i64::MAX as u64;

/// The seeds of a series: an arithmetic progression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seeds {
    next: u64,
    step: u64,
    remaining: u64,
    planned: u64,
    /// The number of runs that did not count.
    missed: u64,
}

impl Seeds {
    /// Returns the part of `first`, `first + 1`, … that belongs to `shard`. `count` is the total
    /// over all shards; `None` means unlimited.
    ///
    /// # Errors
    /// The shard would be empty, or a seed would be too large.
    pub fn consecutive(first: u64, count: Option<u64>, shard: Shard) -> Result<Seeds, ConfigError> {
        let available = (MAX_SEED + 1).saturating_sub(first);
        let count = count.unwrap_or(available.max(1));
        if count > available {
            let problem = format!(
                "{count} seeds starting at {first} exceed the largest seed, {MAX_SEED}. Use a \
                 smaller --seed"
            );
            return Err(invalid("--test-count", problem));
        }
        let planned = shard.share_of(count)?;
        Ok(Seeds {
            next: first + shard.number - 1,
            step: shard.count,
            ..Seeds::repeated(first, planned)
        })
    }

    /// Returns the same seed `count` times.
    pub fn repeated(seed: u64, count: u64) -> Seeds {
        Seeds { next: seed, step: 0, remaining: count, planned: count, missed: 0 }
    }

    /// Returns the number of seeds left.
    pub fn remaining(&self) -> u64 {
        self.remaining
    }

    /// Adds a seed for each of `runs` that does not [count](Validity::counts), and more if those
    /// that count could otherwise not be most. Gives up after as many as were planned.
    pub(crate) fn replace(&mut self, runs: impl IntoIterator<Item = Validity>) {
        /// Even a series of one run should survive some bad luck.
        const MIN_ATTEMPTS: u64 = 5;
        for _ in runs.into_iter().filter(|run| !run.counts()) {
            self.missed += 1;
            if self.step > 0 && self.missed < self.planned.max(MIN_ATTEMPTS) {
                self.remaining += if self.missed < self.planned { 1 } else { 2 };
            }
        }
    }

    /// Removes and returns the next `count` seeds, or as many as are left.
    pub(crate) fn take_next(&mut self, count: u64) -> Seeds {
        let taken = Seeds { remaining: count.min(self.remaining), ..*self };
        self.next += taken.remaining * self.step;
        self.remaining -= taken.remaining;
        taken
    }
}

impl Iterator for Seeds {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        (self.remaining > 0).then(|| self.take_next(1).next)
    }
}

/// A series of runs of one campaign.
#[derive(Clone, Debug)]
pub struct Series {
    /// The seeds, in the order in which their runs start.
    pub seeds: Seeds,
    /// Time after which no further run starts, measured from the start of the series. Runs in
    /// progress finish.
    pub budget: Option<Duration>,
    /// Number of concurrent runs. `None`: one per core in the simulator, otherwise 1.
    pub jobs: Option<u64>,
    /// Whether to continue after a violation or a run without a verdict. An unknown verdict never
    /// stops a series.
    pub keep_going: bool,
}

impl Series {
    /// Returns a series that runs all of `seeds`, whatever their verdicts.
    pub fn of(seeds: Seeds) -> Series {
        Series { seeds, budget: None, jobs: None, keep_going: true }
    }

    /// Calls `run` for each seed on `jobs` threads, and returns the results in seed order.
    pub fn execute(&self, jobs: u64, run: impl Fn(u64) -> RunResult + Sync) -> Vec<RunResult> {
        Agenda::new(self, jobs).finish(|slot| run(slot.seed))
    }

    /// Returns whether no further run starts after this one.
    pub fn stops_at(&self, result: &RunResult) -> bool {
        self.policy().stops_at(result)
    }

    pub(crate) fn policy(&self) -> Policy {
        if self.keep_going { Policy::KeepGoing } else { Policy::StopAtFailure }
    }
}

/// Callbacks for the runs of a series.
#[derive(Clone, Copy)]
pub struct SeriesObserver<'a> {
    /// Receives the seed and the current activity of a run.
    pub on_progress: &'a (dyn Fn(u64, &str) + Sync),
    /// Receives the verdict of a run early, if its follow-ups would hold it up.
    pub announce: Announce<'a>,
    /// Receives the seed of a run, and how the tests that drove its cluster have ended.
    pub on_tests: &'a (dyn Fn(u64, TestsOfRun) + Sync),
    /// Receives the result of each run at its end.
    pub on_result: &'a (dyn Fn(&RunResult) + Sync),
}

impl Default for SeriesObserver<'_> {
    /// Ignores everything.
    fn default() -> Self {
        SeriesObserver {
            on_progress: &|_, _| (),
            announce: &|_| (),
            on_tests: &|_, _| (),
            on_result: &|_| (),
        }
    }
}

impl Tester {
    /// Runs `request` with each seed of a series, and returns the results in seed order. If
    /// `request` is a sweep, the later seeds have random faults.
    pub fn run_series(
        &self,
        request: &RunRequest,
        series: &Series,
        observer: &SeriesObserver<'_>,
    ) -> Vec<RunResult> {
        let shown: Mutex<Vec<(u64, ViolationSummary)>> = Mutex::default();
        let agenda = Agenda::of(&request.options, series);
        let stop_if_needed = agenda.stopper();
        let announce = |run: &RunResult| {
            stop_if_needed(run);
            (observer.announce)(run);
        };
        agenda.finish(|slot| {
            // Only lower seeds count, so the first run with a violation has its story, whatever the
            // number of jobs.
            let mut earlier = lock(&shown).clone();
            earlier.retain(|(seed, _)| *seed <= slot.seed);
            let seen: Vec<_> = earlier.into_iter().map(|(_, violation)| violation).collect();
            let observer = SeriesObserver { announce: &announce, ..*observer };
            let result = self.run_slot(request, slot, &seen, &observer);
            if !result.is(Validity::Valid)
                && let Some(summary) = result.run_directory.as_deref().and_then(runs::recorded)
            {
                let is_new = |violation: &ViolationSummary| {
                    seen.iter().all(|seen| seen.identity() != violation.identity())
                };
                let new = summary.violations.into_iter().filter(is_new);
                lock(&shown).extend(new.map(|violation| (slot.seed, violation)));
            }
            result
        })
    }
}

/// Returns a seed that is short enough to retype.
pub fn random_seed() -> Seed {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    Seed(Seed(now.as_nanos() as u64).fork("fresh").0 >> 32)
}

/// Returns the first seed of a series of at most `count` runs.
pub fn first_seed(options: &TestOptions, count: u64, is_sharded: bool) -> Seed {
    match options.seed {
        Some(seed) => seed,
        // All shards must start from the same seed.
        None if is_sharded || options.capabilities().replays => Seed(1),
        None => align(random_seed(), count),
    }
}

/// Rounds the first seed down to the start of a block of `SEEDS_PER_BLOCK` seeds, because the seeds
/// within one block get options that differ as much as possible. A series that is shorter than a
/// block is not aligned: some workloads occur only at certain positions in a block, and a short
/// series that always began at the start would never reach them.
fn align(first: Seed, count: u64) -> Seed {
    if count < swarm::SEEDS_PER_BLOCK {
        first
    } else {
        Seed(first.0 - first.0 % swarm::SEEDS_PER_BLOCK)
    }
}

/// Returns the [verdict of a series](Validity::of_series), which is not valid if it was
/// interrupted.
pub fn validity_of(runs: &[RunResult]) -> Validity {
    let worst = Validity::of_series(runs.iter().map(RunResult::validity_or_unknown));
    if interrupt::received().is_some() {
        worst.max(Validity::Unknown(UnknownKind::Interrupted))
    } else {
        worst
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs seeds 1 to 9 on one thread, and returns those that ran. Seeds in `errors` have no
    /// verdict.
    fn seeds_run(series: impl Fn(Series) -> Series, invalid: u64, errors: &[u64]) -> Vec<u64> {
        let series = series(Series::of(Seeds::consecutive(1, Some(9), Shard::default()).unwrap()));
        let results = series.execute(1, |seed| match seed {
            _ if errors.contains(&seed) => RunResult::failed(seed, &anyhow::anyhow!("stuck")),
            _ if seed == invalid => {
                RunResult { seed, validity: Some(Validity::Invalid), ..RunResult::default() }
            }
            _ => RunResult {
                seed,
                validity: Some(Validity::Unknown(UnknownKind::Limit)),
                ..RunResult::default()
            },
        });
        results.iter().map(|result| result.seed).collect()
    }

    #[test]
    fn only_series_of_ten_or_more_are_aligned_to_a_block() {
        assert_eq!([1, 9, 10, 25].map(|count| align(Seed(137), count).0), [137, 137, 130, 130]);
    }

    #[test]
    fn a_series_stops_at_a_violation_or_an_error_unless_it_keeps_going() {
        let stopping = |series| Series { keep_going: false, ..series };
        assert_eq!(seeds_run(stopping, 2, &[]), [1, 2]);
        assert_eq!(seeds_run(stopping, 0, &[3]), [1, 2, 3]);
        assert_eq!(seeds_run(|series| series, 2, &[3, 4, 6]).len(), 9);
    }

    #[test]
    fn runs_that_do_not_count_are_replaced_and_must_be_the_minority() {
        const MISSED: Validity = Validity::Unknown(UnknownKind::FaultMissed);
        let outcome = |count, validity_of_seed: fn(u64) -> Validity| {
            let series = Series::of(Seeds::consecutive(1, Some(count), Shard::default()).unwrap());
            let runs = series.execute(2, |seed| RunResult {
                seed,
                validity: Some(validity_of_seed(seed)),
                ..RunResult::default()
            });
            assert!(runs.iter().map(|run| run.seed).eq(1..=runs.len() as u64));
            (runs.len(), validity_of(&runs))
        };
        let first_misses = |seed| if seed == 1 { MISSED } else { Validity::Valid };
        assert_eq!(outcome(20, first_misses), (21, Validity::Valid));
        assert_eq!(outcome(1, first_misses), (3, Validity::Valid));
        assert_eq!(outcome(20, |_| MISSED), (39, MISSED));
        assert_eq!(
            outcome(20, |seed| if seed % 3 == 0 { Validity::Valid } else { MISSED }).1,
            MISSED
        );
        const STUCK: Validity = Validity::Unknown(UnknownKind::NotRecovered);
        assert_eq!(
            outcome(20, |seed| if seed == 7 { STUCK } else { Validity::Valid }),
            (20, STUCK)
        );
    }

    #[test]
    fn three_consecutive_errors_stop_any_series() {
        assert_eq!(seeds_run(|series| series, 0, &[2, 3, 4]), [1, 2, 3, 4]);
    }

    #[test]
    fn no_run_starts_after_the_budget() {
        assert_eq!(
            seeds_run(|series| Series { budget: Some(Duration::ZERO), ..series }, 0, &[]),
            [0; 0]
        );
    }

    #[test]
    fn each_seed_is_in_exactly_one_shard() {
        for (runs, count) in [(10, 3), (3, 3), (7, 1), (5, 4)] {
            let of_shard =
                |number| Seeds::consecutive(100, Some(runs), Shard { number, count }).unwrap();
            let mut all: Vec<u64> = (1..=count).flat_map(of_shard).collect();
            all.sort_unstable();
            assert_eq!(all, (100..100 + runs).collect::<Vec<_>>(), "{runs} runs in {count} shards");
        }
    }

    #[test]
    fn seeds_never_exceed_the_largest_one() {
        let from = |first, count| {
            Seeds::consecutive(first, count, Shard::default()).map(Iterator::collect::<Vec<_>>).ok()
        };
        assert_eq!(from(MAX_SEED - 1, None), Some(vec![MAX_SEED - 1, MAX_SEED]));
        assert_eq!((from(MAX_SEED, Some(2)), from(u64::MAX, None)), (None, None));
    }
}
