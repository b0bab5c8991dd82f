//! Decides whether a change has fixed a violation that the simulator found.
//!
//! A passing replay proves little, because any change can alter the schedule. So the same faults
//! are injected in further runs, called *variations*:
//!
//! - One in three has other operations, but keeps the seed, and with it the places where the
//!   simulator stalls threads. These are the most likely to show the violation again.
//! - The others have new seeds. Only these count as evidence, because recompiling a program moves
//!   those places.
//!
//! The rarer the violation was before the change, the more variations must pass: see
//! [`variations_needed`].

use std::ops::{ControlFlow, Range};
use std::path::PathBuf;

use anyhow::Result;
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_config::{RecordedViolation, TestConfig, interrupt};
use labrys_recorded::result::RunResult;
use labrys_run::parallel::{in_parallel, job_count};
use labrys_run::runner::{Experiment, Listener, Message};

use crate::shrink::reseeded;

/// Significance level: the highest accepted probability of calling a violation fixed when it is as
/// frequent as before. A lower level needs more variations.
const SIGNIFICANCE: f64 = 0.001;
/// Every `PERIOD`th variation keeps the original seed. Those expose a bad fix soonest, but do not
/// count as evidence of a good one.
const PERIOD: u64 = 3;
/// Minimum number of variations. Fewer would be significant for a violation that occurred in every
/// run, but would miss a change that only makes it rarer.
const MIN_VARIATIONS: u64 = 30;
/// Maximum number of variations. It bounds the wait, at the price of an unknown verdict for the fix
/// of a very rare violation.
const MAX_VARIATIONS: u64 = 450;
/// The baseline is run until it has shown the violation this many times, or for [`MAX_RUNS_BEFORE`]
/// runs. The more occurrences there are, the fewer variations are needed.
const ENOUGH_VIOLATIONS: u64 = 8;
/// Maximum number of baseline runs. More would measure rarer violations, but lengthen the wait.
const MAX_RUNS_BEFORE: u64 = 100;

/// Returns how many variations must pass if `failed` of `runs` with other seeds have failed before,
/// or `None` if that is too many.
///
/// This is Fisher's exact test: if the change made no difference, how likely is it that all
/// violations fall on the runs before it?
pub fn variations_needed(failed: u64, runs: u64) -> Option<u64> {
    // A change that fixes nothing can easily make a timing-dependent violation several times rarer.
    let fewest = if failed < runs { 2 * MIN_VARIATIONS } else { MIN_VARIATIONS };
    (fewest..=MAX_VARIATIONS).find(|variations| {
        let other_seeds = (variations - variations.div_ceil(PERIOD)) as f64;
        let places_before = (1..=runs).rev().take(failed.min(MAX_RUNS_BEFORE) as usize);
        let chances = places_before.map(|places| places as f64 / (places as f64 + other_seeds));
        chances.product::<f64>() <= SIGNIFICANCE
    })
}

/// The baseline: the system as it was when it showed the violation.
pub struct Baseline {
    /// The configuration of the invalid run.
    pub config: TestConfig,
    /// The same configuration, with an explicit list of faults.
    pub listed: TestConfig,
    /// The archive of that run's programs, if it saved one.
    pub programs: Option<PathBuf>,
}

/// Performs a run.
type Perform<'a> = &'a (dyn Fn(&TestConfig, &Experiment) -> RunResult + Sync);

/// What the variations have shown. Each case has a sentence with the numbers.
pub enum Conclusion {
    /// Enough variations passed.
    Fixed(String),
    /// No variation was invalid, but that may be luck.
    Undecided(UnknownKind, String),
    /// The variation with this configuration and result was invalid.
    Failed(String, Box<(TestConfig, RunResult)>),
}

impl Conclusion {
    /// Returns the verdict of the check, and its reason.
    pub fn verdict(&self) -> (Validity, String) {
        match self {
            Conclusion::Fixed(numbers) => (Validity::Valid, numbers.clone()),
            Conclusion::Undecided(kind, why) => {
                (Validity::Unknown(*kind), format!("not shown to be fixed: {why}"))
            }
            Conclusion::Failed(what, _) => (Validity::Invalid, what.clone()),
        }
    }
}

/// The variations of a replay that has passed.
pub struct Variations<'a> {
    run: Perform<'a>,
    listener: Listener<'a>,
    config: &'a TestConfig,
    listed: &'a TestConfig,
    violation: &'a mut RecordedViolation,
    runs: u64,
    /// Number of variations whose faults overlapped no operation. They prove nothing, so they are
    /// replaced.
    missed: u64,
    /// The first variation that is invalid, or else the first that is not valid.
    worst: Option<(TestConfig, RunResult)>,
}

impl<'a> Variations<'a> {
    /// Prepares to vary the run of `config`. `listed` is the same, with its faults as a list.
    pub fn new(
        run: Perform<'a>,
        listener: Listener<'a>,
        config: &'a TestConfig,
        listed: &'a TestConfig,
        violation: &'a mut RecordedViolation,
    ) -> Variations<'a> {
        Variations { run, listener, config, listed, violation, runs: 0, missed: 0, worst: None }
    }

    /// Runs the variations on all cores. If the violation's original rate is too uncertain,
    /// measures it on the baseline that `before` returns.
    pub fn conclude(mut self, before: impl FnOnce() -> Result<Option<Baseline>>) -> Conclusion {
        // These are needed in any case, and expose most changes that fix nothing.
        self.extend_to(MIN_VARIATIONS);
        if self.worst.is_none() && self.needed().is_none() {
            match before() {
                Ok(Some(before)) => self.measure(&before),
                Ok(None) => {}
                Err(error) => (self.listener)(Message::Warning(format!(
                    "the old system cannot run: {error:#}"
                ))),
            }
        }
        self.extend_to(self.needed().unwrap_or(MIN_VARIATIONS));
        self.conclusion()
    }

    fn log(&self, line: String) {
        (self.listener)(Message::Note(line));
    }

    fn needed(&self) -> Option<u64> {
        variations_needed(self.violation.failed, self.violation.runs)
    }

    fn has_recurred(&self, result: &RunResult) -> bool {
        result.violates.iter().any(|violation| self.violation.is_alike(&violation.id))
    }

    /// Performs further variations, until there are `count` or one is invalid.
    fn extend_to(&mut self, count: u64) {
        if self.worst.as_ref().is_some_and(|(_, result)| result.is(Validity::Invalid)) {
            return;
        }
        let same = lenient(self.config.clone());
        let listed = lenient(self.listed.clone());
        let variation = |number: u64| {
            if number.is_multiple_of(PERIOD) {
                TestConfig {
                    variation: same.variation.wrapping_add(number as u32 + 1),
                    ..same.clone()
                }
            } else {
                reseeded(&listed, "reproduction", number - number / PERIOD)
            }
        };
        let missed = self.missed;
        let numbers = self.runs + missed..count + missed;
        self.perform(numbers, variation, &Experiment::default(), |this, config, result| {
            if result.has_missed_operations && this.missed < MAX_VARIATIONS {
                this.missed += 1;
                return ControlFlow::Continue(());
            }
            this.runs += 1;
            this.log(format!("  now, run {} of {count}: {result}", this.runs));
            if result.is(Validity::Invalid) {
                this.worst = Some((config, result));
                return ControlFlow::Break(());
            }
            if !result.is(Validity::Valid) {
                this.worst.get_or_insert((config, result));
            }
            ControlFlow::Continue(())
        });
        if self.missed > missed {
            self.extend_to(count);
        }
    }

    /// Counts how often the old system fails with other seeds, provided that it still fails with
    /// its own.
    fn measure(&mut self, before: &Baseline) {
        let experiment = Experiment { programs: before.programs.clone(), ..Experiment::default() };
        let replay = (self.run)(&before.config, &experiment);
        if !self.has_recurred(&replay) {
            self.log(format!("the old system does not fail as it did: {replay}"));
            return;
        }
        self.log(format!(
            "measuring the old system, until {ENOUGH_VIOLATIONS} runs have failed or \
             {MAX_RUNS_BEFORE} are done"
        ));
        (self.violation.failed, self.violation.runs) = (0, 0);
        let listed = lenient(before.listed.clone());
        let variation = |number| reseeded(&listed, "reproduction", number + 1);
        self.perform(0..MAX_RUNS_BEFORE, variation, &experiment, |this, _, result| {
            this.violation.runs += 1;
            this.violation.failed += u64::from(this.has_recurred(&result));
            let RecordedViolation { failed, runs, .. } = *this.violation;
            this.log(format!("  before the change: {failed} of {runs} failed"));
            if failed < ENOUGH_VIOLATIONS {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })
    }

    /// Passes the results of runs to `note` in order, so that the conclusion does not depend on the
    /// number of cores.
    fn perform(
        &mut self,
        mut numbers: Range<u64>,
        variation: impl Fn(u64) -> TestConfig,
        experiment: &Experiment,
        note: impl Fn(&mut Self, TestConfig, RunResult) -> ControlFlow<()>,
    ) {
        let jobs = job_count(None, MIN_VARIATIONS);
        while !numbers.is_empty() && interrupt::received().is_none() {
            let batch: Vec<TestConfig> =
                numbers.by_ref().take(jobs as usize).map(&variation).collect();
            let results = in_parallel(batch.iter(), jobs, |config| (self.run)(config, experiment));
            for (config, result) in batch.into_iter().zip(results) {
                // A violation counts even in a run that was interrupted.
                let counts = interrupt::received().is_none() || result.is(Validity::Invalid);
                if counts && note(self, config, result).is_break() {
                    return;
                }
            }
        }
    }

    fn conclusion(&self) -> Conclusion {
        let numbers = |now: u64| match *self.violation {
            RecordedViolation { runs: 0, .. } => {
                format!("failed in {now} of {} runs now", self.runs)
            }
            RecordedViolation { failed, runs, .. } => {
                format!("failed in {failed} of {runs} runs before; in {now} of {} now", self.runs)
            }
        };
        let doubt = match &self.worst {
            Some((config, result)) if result.is(Validity::Invalid) => {
                let what = if self.has_recurred(result) {
                    format!("not fixed: {}", numbers(1))
                } else {
                    format!("run {} with the same faults showed a different violation", self.runs)
                };
                return Conclusion::Failed(what, Box::new((config.clone(), result.clone())));
            }
            Some((_, result)) => {
                format!("not all of these were valid. The first that was not: {result}")
            }
            None if self.needed().is_some_and(|needed| self.runs >= needed) => {
                return Conclusion::Fixed(numbers(0));
            }
            None if interrupt::received().is_some() => "the runs were interrupted".to_owned(),
            None if self.violation.runs == 0 => {
                "there is no baseline: the old system was not saved or could not be measured. \
                Undo the change, run `labrys shrink`, and replay its shrunk.toml with the change"
                    .to_owned()
            }
            None => "the violation is so rare that these runs may have missed it. Make it more \
                     frequent first, with `labrys shrink`, a higher --rate or a longer \
                     --time-limit"
                .to_owned(),
        };
        let kind = match &self.worst {
            Some((_, result)) => result.validity_or_unknown().unknown_kind(),
            None => interrupt::received().map(|_| UnknownKind::Interrupted),
        };
        let kind = kind.unwrap_or(UnknownKind::NothingTested);
        Conclusion::Undecided(kind, format!("{}, but {doubt}", numbers(0)))
    }
}

/// Allows faults to have no effect. The replay has shown that they can take effect, and with
/// another seed one could miss before the change, too.
fn lenient(config: TestConfig) -> TestConfig {
    TestConfig { require_effect: vec!["none".to_owned()], ..config }
}

#[cfg(test)]
mod tests {
    use labrys_seed::Seed;

    use super::*;

    #[test]
    fn a_rarer_violation_needs_more_runs() {
        assert_eq!([variations_needed(20, 20), variations_needed(14, 20)], [Some(30), Some(60)]);
        assert!(variations_needed(8, 80) > Some(150));
        for (failed, runs) in [(0, 0), (0, 100), (1, 1), (2, 100), (u64::MAX, 0)] {
            assert_eq!(variations_needed(failed, runs), None, "{failed} of {runs}");
        }
    }

    #[test]
    fn a_violation_that_is_as_frequent_as_before_is_hardly_ever_called_fixed() {
        for percent in [1, 3, 10, 30] {
            let is_called_fixed = |trial: &u64| {
                let fails = |run: u64| Seed(*trial).fork_index(run).0 % 100 < percent;
                let mut failed = 0;
                let mut runs = 0;
                while failed < ENOUGH_VIOLATIONS && runs < MAX_RUNS_BEFORE {
                    failed += u64::from(fails(runs));
                    runs += 1;
                }
                let passes = |number: u64| number.is_multiple_of(PERIOD) || !fails(runs + number);
                variations_needed(failed, runs).is_some_and(|needed| (0..needed).all(passes))
            };
            let wrong = (0..2_000).filter(is_called_fixed).count();
            assert!(wrong <= 6, "{percent} %: {wrong}");
        }
    }
}
