//! Shrinking: finds a small run that fails in the same way as a given one.
//!
//! First the faults' targets are replaced by the nodes that they actually hit, except that real
//! runs keep targets such as `leader`. The search starts from the first of the run's `excerpts`
//! that fails too, or else from the whole run. Then reductions are applied until none helps or the
//! run limit is reached: an earlier end and start; fewer faults, by delta debugging
//! ([`labrys_checker::delta`]; Zeller and Hildebrandt, *Simplifying and Isolating Failure-Inducing
//! Input*, TSE 2002); fewer targets; shorter faults; default settings; and fewer nodes, clients,
//! keys and operations. Each reduction yields a *candidate*, a smaller configuration, which is kept
//! only if it still has the same violation.
//!
//! A candidate that still has the bug may pass a run by chance, so each candidate is run several
//! times. The [`Search`] reaches the testbed only through the trait [`Attempts`], which
//! [`Shrinker`] implements. That has three parts: `reproducer` finds a run to start from,
//! `executor` performs runs within the budget, and `wanted` says which violation counts.

mod cause;
mod excerpts;
mod executor;
mod explain;
mod fault_lists;
mod journal;
mod reductions;
mod reproducer;
mod shrinker;
mod wanted;

use std::time::Duration;

use labrys_checker::violation::Violation;
use labrys_config::{RecordedViolation, TestConfig};
use labrys_faults::plan::{FaultList, TimedFault};
use labrys_history::{EventKind, History};
use labrys_reports::cause::Rate;
use labrys_seed::Seed;
use serde::{Deserialize, Serialize};

pub use self::journal::journal_schema;
pub use explain::Explained;
pub(crate) use fault_lists::with_faults_of;
pub use reproducer::Reproduced;
pub use shrinker::Shrinker;

/// Clients need about this long to warm up before the first fault.
const LEAD_MS: u64 = 1_000;
/// How long a shortened run continues past the time of the last observed violation, because the
/// violation may come later next time.
const SLACK_MS: u64 = 1_500;

/// Limits on the effort of shrinking.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum total number of runs.
    pub runs: u64,
    /// Maximum number of runs per candidate.
    pub seeds: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { runs: 400, seeds: 3 }
    }
}

/// The size of a run.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Size {
    pub faults: usize,
    pub nodes: usize,
    pub clients: usize,
    pub operations: usize,
    pub duration: Duration,
}

impl Size {
    /// Measures a run. `injected` is the number of injected faults, which is used only if `config`
    /// does not list its faults.
    pub fn of(config: &TestConfig, injected: usize, history: &History, duration: Duration) -> Size {
        Size {
            faults: if config.faults.0.is_empty() { injected } else { config.faults.0.len() },
            nodes: config.nodes,
            clients: config.threads(),
            operations: history
                .events()
                .iter()
                .filter(|event| event.kind == EventKind::Invoke)
                .count(),
            duration,
        }
    }

    /// Returns the size as `labrys shrink --json` prints it.
    pub fn to_json(&self) -> serde_json::Value {
        serde_json::json!({
            "faults": self.faults,
            "nodes": self.nodes,
            "clients": self.clients,
            "operations": self.operations,
            "duration_s": self.duration.as_secs_f64(),
        })
    }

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
            self.duration.as_secs_f64()
        )
    }
}

/// The result of shrinking.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Debug)]
pub struct Shrunk {
    pub config: TestConfig,
    pub violation: Violation,
    pub before: Size,
    pub after: Size,
    pub runs: u64,
    /// Whether shrinking finished before it reached a limit.
    pub is_minimal: bool,
}

impl Shrunk {
    /// Returns a campaign file that reproduces the shrunk run, which fails at this rate. That of a
    /// simulated run is a regression test.
    pub fn to_toml(&self, Rate { failed, runs }: Rate) -> String {
        let campaign = self.config.to_campaign(&self.comment(), |options, seed| {
            Ok(labrys_run::resolve::resolve(options, seed)?.0)
        });
        if !self.config.capabilities().replays {
            return campaign;
        }
        RecordedViolation { failed, runs, ..RecordedViolation::of(&self.violation.id) }
            .added_to(&campaign)
    }

    /// Describes the violation, and how much smaller its run has become.
    pub fn comment(&self) -> String {
        format!(
            "{}\nShrunk from {} to {}.",
            self.violation,
            self.before.describe(),
            self.after.describe()
        )
    }
}

/// Returns `config` with exactly these faults. Options that only affect fault planning or the run
/// directory are reset.
pub fn with_faults(config: &TestConfig, faults: Vec<TimedFault>) -> TestConfig {
    let unset = TestConfig::defaults();
    TestConfig {
        // An empty fault list means that the planner generates the faults, so a run without faults
        // needs the nemesis `none`.
        nemesis: if faults.is_empty() { vec!["none".to_owned()] } else { unset.nemesis },
        nemesis_interval: unset.nemesis_interval,
        outage_budget: unset.outage_budget,
        fault_free: unset.fault_free,
        require_effect: unset.require_effect,
        out: unset.out,
        faults: FaultList(faults),
        sweep: unset.sweep,
        ..config.clone()
    }
}

/// Returns `config` unchanged for attempt 0, and with a new seed for each later attempt. New seeds
/// have 16 bits, so that they are easy to type.
pub fn reseeded(config: &TestConfig, purpose: &str, attempt: u64) -> TestConfig {
    let other = Seed(config.seed.fork(purpose).fork_index(attempt).0 >> 48);
    TestConfig { seed: if attempt == 0 { config.seed } else { other }, ..config.clone() }
}

fn time_limit_ms(config: &TestConfig) -> u64 {
    config.time_limit.as_millis().try_into().unwrap_or(u64::MAX)
}

/// Returns when the last of the listed faults ends, or 0 if there is none.
fn end_of_faults_ms(config: &TestConfig) -> u64 {
    let faults = config.faults.0.iter();
    faults.map(|fault| fault.at_ms.saturating_add(fault.duration_ms)).max().unwrap_or(0)
}

/// A run that failed in the way that is being preserved.
#[derive(Clone, Debug, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Failed {
    /// How it failed.
    pub violation: Violation,
    /// Its size.
    pub size: Size,
    /// Time into the run, in milliseconds, after which nothing is needed to reproduce the
    /// violation.
    pub last_ms: u64,
}

/// The result of one run of a candidate.
pub enum AttemptOutcome {
    /// The run failed in the same way as the original. Holds the configuration that ran, whose seed
    /// may differ from the candidate's.
    Failed(Box<TestConfig>, Failed),
    /// The run was valid or unknown, or failed in another way.
    Passed,
    /// The candidate should not be tried again, e.g. because it cannot run.
    Rejected,
}

/// The search must stop: it has reached its run limit or time budget, or was interrupted.
pub struct OutOfRuns;

/// Runs candidates on a testbed.
pub trait Attempts {
    /// Runs `candidate`. `attempt` counts its earlier runs.
    fn run(&mut self, candidate: &TestConfig, attempt: u64) -> Result<AttemptOutcome, OutOfRuns>;

    /// Returns whether a run takes milliseconds and needs no time to warm up. The search then tries
    /// many more times and durations.
    fn are_instant(&self) -> bool {
        false
    }
}

/// Whether a candidate failed in the same way as the original run, and so became the new best: the
/// smallest invalid run so far.
pub type Tried = Result<bool, OutOfRuns>;

/// The search for a smaller run.
pub struct Search<'a> {
    /// The smallest invalid run so far.
    pub best: TestConfig,
    /// How that run has failed.
    pub failed: Failed,
    /// Number of runs so far.
    pub runs: u64,
    /// When to stop.
    pub limits: Limits,
    /// Number of times that a candidate must fail, within `limits.seeds` runs, to be accepted.
    pub required_violations: u64,
    /// Runs the candidates.
    pub attempts: &'a mut dyn Attempts,
    /// Called on each improvement, with the number of runs so far.
    pub report: &'a mut dyn FnMut(&Size, u64),
}

impl Search<'_> {
    /// Makes `candidate` the new best if it fails in the same way often enough.
    pub fn accept(&mut self, candidate: TestConfig) -> Tried {
        let attempts = self.limits.seeds.max(self.required_violations);
        let mut missing = self.required_violations;
        for attempt in 0..attempts {
            if missing > attempts - attempt {
                break;
            }
            if self.runs >= self.limits.runs {
                return Err(OutOfRuns);
            }
            let outcome = self.attempts.run(&candidate, attempt)?;
            self.runs += 1;
            match outcome {
                AttemptOutcome::Rejected => break,
                AttemptOutcome::Passed => {}
                AttemptOutcome::Failed(..) if missing > 1 => missing -= 1,
                AttemptOutcome::Failed(config, failed) => {
                    (self.best, self.failed) = (*config, failed);
                    (self.report)(&self.failed.size, self.runs);
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the best run so far. `before` is the size of the original.
    pub fn finish(self, before: Size, is_minimal: bool) -> Shrunk {
        let Failed { violation, size: after, .. } = self.failed;
        Shrunk { config: self.best, violation, before, after, runs: self.runs, is_minimal }
    }
}

#[cfg(test)]
mod tests {
    use labrys_checker::violation::ViolationId;
    use labrys_faults::types::{Fault, PartitionShape, PowerLoss, Target};

    use super::*;

    /// A fake testbed. A candidate that contains the 777 ms fault fails in every `period`th run.
    /// Any other candidate fails only in its first run.
    struct Flaky {
        period: u64,
    }

    fn failed(config: &TestConfig) -> Failed {
        let violation =
            Violation { id: ViolationId::of_checker("linearizable"), message: String::new() };
        Failed {
            violation,
            size: Size::of(config, 0, &History::default(), config.time_limit),
            last_ms: 60_000,
        }
    }

    impl Attempts for Flaky {
        fn run(
            &mut self,
            candidate: &TestConfig,
            attempt: u64,
        ) -> Result<AttemptOutcome, OutOfRuns> {
            let has_cause = candidate.faults.0.iter().any(|fault| fault.duration_ms == 777);
            let fails =
                if has_cause { (attempt + 1).is_multiple_of(self.period) } else { attempt == 0 };
            Ok(if fails {
                AttemptOutcome::Failed(Box::new(candidate.clone()), failed(candidate))
            } else {
                AttemptOutcome::Passed
            })
        }
    }

    /// A fake testbed, on which a run fails if its fault is one of these.
    struct FailsWith<'a>(&'a [Fault]);

    impl Attempts for FailsWith<'_> {
        fn run(&mut self, candidate: &TestConfig, _: u64) -> Result<AttemptOutcome, OutOfRuns> {
            let fails = self.0.contains(&candidate.faults.0[0].fault);
            Ok(if fails {
                AttemptOutcome::Failed(Box::new(candidate.clone()), failed(candidate))
            } else {
                AttemptOutcome::Passed
            })
        }
    }

    #[test]
    fn the_mildest_form_of_a_power_cut_is_kept() {
        let cut = |loss| Fault::PowerCut { target: Target::Leader, loss };
        let forms = [
            cut(PowerLoss::Torn),
            cut(PowerLoss::Everything),
            Fault::Kill { target: Target::Leader },
        ];
        for (mildest, words) in
            ["data survives", "needs no torn write", "needs no loss"].into_iter().enumerate()
        {
            let best = with_faults(
                &TestConfig::defaults(),
                vec![TimedFault::at(100, 100, forms[0].clone())],
            );
            let mut search = Search {
                failed: failed(&best),
                best,
                runs: 0,
                limits: Limits::default(),
                required_violations: 1,
                attempts: &mut FailsWith(&forms[..=mildest]),
                report: &mut |_, _| (),
            };
            assert!(
                matches!(search.soften(), Ok(Some(sentence)) if sentence.contains(words)),
                "{words}"
            );
            assert_eq!(search.best.faults.0[0].fault, forms[mildest]);
        }
    }

    #[test]
    fn a_rare_violation_is_kept_and_a_single_chance_violation_is_not() {
        let cut = |number: u64| {
            let duration_ms = if number == 5 { 777 } else { 500 };
            TimedFault::at(
                number * 1_000,
                duration_ms,
                Fault::partition(PartitionShape::Links(Vec::new())),
            )
        };
        let best = with_faults(&TestConfig::defaults(), (1..=8).map(cut).collect());
        let mut search = Search {
            failed: failed(&best),
            best,
            runs: 0,
            limits: Limits { runs: 10_000, seeds: 6 },
            required_violations: 2,
            attempts: &mut Flaky { period: 3 },
            report: &mut |_, _| (),
        };
        assert!(search.reduce().is_ok());
        let left: Vec<u64> = search.best.faults.0.iter().map(|fault| fault.duration_ms).collect();
        assert_eq!(left, [777]);
    }
}
