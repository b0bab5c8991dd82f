//! The reductions that shrinking applies.

use std::time::Duration;

use labrys_checker::delta::minimise;
use labrys_config::{Concurrency, InboundCut, TestConfig};
use labrys_faults::plan::TimedFault;
use labrys_faults::types::{Fault, PartitionShape, PointAction, PowerLoss, Target};
use labrys_host::CLIENTS;

use super::{LEAD_MS, OutOfRuns, Search, Tried, end_of_faults_ms, time_limit_ms, with_faults};

/// Maximum number of passes over all reductions. One reduction can enable another, but each pass
/// costs runs.
const MAX_ROUNDS: usize = 4;
/// End times and fault durations are rounded to multiples of this. Finer steps would mean more
/// candidates for little gain.
const GRANULARITY_MS: u64 = 10;

impl<'a> Search<'a> {
    /// Applies all reductions repeatedly while any of them helps.
    pub fn reduce(&mut self) -> Result<(), OutOfRuns> {
        let steps: [fn(&mut Search<'a>) -> Tried; 10] = [
            Search::end_earlier,
            Search::remove_faults,
            Search::begin_earlier,
            Search::end_earlier,
            Search::reset_settings,
            Search::reduce_nodes,
            Search::reduce_load,
            Search::reduce_targets,
            Search::shorten_faults,
            Search::end_earlier,
        ];
        for _ in 0..MAX_ROUNDS {
            let mut helped = false;
            for step in steps {
                helped |= step(self)?;
            }
            if !helped {
                break;
            }
        }
        Ok(())
    }

    /// Replaces the power cuts by the mildest form that still causes the violation. If the run has
    /// power cuts, returns a sentence that says which disk behaviour the violation depends on.
    pub(super) fn soften(&mut self) -> Result<Option<String>, OutOfRuns> {
        let best = self.best.clone();
        let with = |change: fn(Fault) -> Fault| {
            with_each_fault(&best, |timed| Some(TimedFault { fault: change(timed.fault), ..timed }))
        };
        let killed = with(as_kill);
        let clean = with(as_clean_loss);
        let sentence = if killed.faults == best.faults {
            return Ok(None);
        } else if self.accept(killed)? {
            "It also fails with a kill in place of the power cut, so it needs no loss of unsynced \
             data."
        } else if clean.faults == best.faults {
            "It assumes that unsynced data is lost: it did not reproduce with a kill in place of \
             the power cut."
        } else if self.accept(clean)? {
            "It also fails with a clean loss of all unsynced data, so it needs no torn write. It \
             did not reproduce with a kill."
        } else {
            "It assumes that a part of the unsynced data survives: it reproduced neither with a \
             clean loss nor with a kill."
        };
        Ok(Some(sentence.to_owned()))
    }

    /// Makes the first candidate that reproduces the violation the new best. Skips candidates that
    /// equal the current best.
    fn first_of(&mut self, candidates: impl IntoIterator<Item = TestConfig>) -> Tried {
        for candidate in candidates {
            if candidate != self.best && self.accept(candidate)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn end_earlier(&mut self) -> Tried {
        let limit_ms = time_limit_ms(&self.best);
        let seen_ms = rounded_up(self.failed.last_ms);
        let ends = if self.attempts.are_instant() {
            vec![limit_ms / 8, limit_ms / 4, limit_ms / 2, limit_ms * 3 / 4, seen_ms]
        } else {
            // Try many end times only if runs are cheap. A violation may show only in the final
            // reads, long after the last fault.
            let last_ms = end_of_faults_ms(&self.best).saturating_add(LEAD_MS);
            if last_ms < seen_ms { vec![last_ms, seen_ms] } else { vec![seen_ms] }
        };
        let best = self.best.clone();
        let earlier = ends.into_iter().map(rounded_up).filter(|end_ms| *end_ms < limit_ms);
        self.first_of(earlier.map(|end_ms| ending(&best, end_ms)))
    }

    /// Moves all faults earlier, to shorten the time before the first one.
    fn begin_earlier(&mut self) -> Tried {
        let best = self.best.clone();
        let first_ms = best.faults.0.iter().map(|fault| fault.at_ms).min().unwrap_or(0);
        let starts = if self.attempts.are_instant() {
            vec![100, first_ms / 4, first_ms / 2, first_ms * 3 / 4]
        } else {
            vec![LEAD_MS, (first_ms / 2).max(2 * LEAD_MS)]
        };
        let starts = starts.into_iter().map(|start_ms| start_ms.next_multiple_of(GRANULARITY_MS));
        let earlier = starts.filter(|start_ms| *start_ms < first_ms);
        self.first_of(earlier.map(|start_ms| earlier_by(&best, first_ms - start_ms)))
    }

    fn remove_faults(&mut self) -> Tried {
        let faults = self.best.faults.0.clone();
        let mut is_out_of_runs = false;
        let found = minimise(&faults, &mut |subset| {
            let tried = self.accept(with_faults(&self.best, subset.to_vec()));
            is_out_of_runs |= tried.is_err();
            tried.ok()
        });
        if is_out_of_runs { Err(OutOfRuns) } else { Ok(found.len() < faults.len()) }
    }

    /// Tries to remove one node from each fault that targets several.
    fn reduce_targets(&mut self) -> Tried {
        self.change_faults(|fault| match fault.fault.target() {
            Some(Target::Named(names)) if names.len() > 1 => {
                let spared = |spared: &String| {
                    names.iter().filter(|name| *name != spared).cloned().collect()
                };
                names.iter().map(|name| with_target(fault, Target::Named(spared(name)))).collect()
            }
            _ => Vec::new(),
        })
    }

    fn shorten_faults(&mut self) -> Tried {
        let shortest_ms = if self.attempts.are_instant() { 0 } else { LEAD_MS / 2 };
        self.change_faults(|fault| {
            let lengths = [fault.duration_ms / 8, fault.duration_ms / 2].map(rounded_up);
            let shorter =
                lengths.into_iter().filter(|ms| (shortest_ms..fault.duration_ms).contains(ms));
            shorter.map(|duration_ms| TimedFault { duration_ms, ..fault.clone() }).collect()
        })
    }

    /// Replaces each fault in turn with the first of its `smaller` variants for which the run still
    /// fails.
    fn change_faults(&mut self, smaller: impl Fn(&TimedFault) -> Vec<TimedFault>) -> Tried {
        let mut helped = false;
        for position in 0..self.best.faults.0.len() {
            let best = self.best.clone();
            for changed in smaller(&best.faults.0[position]) {
                let mut candidate = best.clone();
                candidate.faults.0[position] = changed;
                if self.accept(candidate)? {
                    helped = true;
                    break;
                }
            }
        }
        Ok(helped)
    }

    /// Tries to do without the liveness check, each lasting fault, and each of the system's
    /// options.
    fn reset_settings(&mut self) -> Tried {
        let mut helped =
            self.first_of([TestConfig { inbound_cut: InboundCut::None, ..self.best.clone() }])?;
        for fault in self.best.lasting().unwrap_or_default() {
            let mut others = self.best.lasting().unwrap_or_default();
            others.retain(|other| *other != fault);
            let lasting_faults = others.iter().map(ToString::to_string).collect();
            helped |= self.first_of([TestConfig { lasting_faults, ..self.best.clone() }])?;
        }
        for option in self.best.option.clone() {
            let mut candidate = self.best.clone();
            candidate.option.retain(|other| *other != option);
            helped |= self.accept(candidate)?;
        }
        Ok(helped)
    }

    fn reduce_nodes(&mut self) -> Tried {
        let best = self.best.clone();
        let fewer = [3, 4].into_iter().filter(|nodes| *nodes < best.nodes);
        self.first_of(fewer.map(|nodes| with_nodes(&best, nodes)))
    }

    fn reduce_load(&mut self) -> Tried {
        let mut helped = false;
        for fewer in [fewer_threads, fewer_keys, fewer_operations] {
            helped |= self.first_of(fewer(&self.best))?;
        }
        Ok(helped)
    }
}

/// Rounds up to a multiple of [`GRANULARITY_MS`] other than 0.
fn rounded_up(time_ms: u64) -> u64 {
    time_ms.next_multiple_of(GRANULARITY_MS).max(GRANULARITY_MS)
}

fn as_kill(mut fault: Fault) -> Fault {
    if let Fault::IoPoint { action: action @ PointAction::PowerCut, .. } = &mut fault {
        *action = PointAction::Kill;
    }
    if let Fault::PowerCut { target, .. } = fault { Fault::Kill { target } } else { fault }
}

fn as_clean_loss(mut fault: Fault) -> Fault {
    if let Fault::PowerCut { loss, .. } = &mut fault {
        *loss = PowerLoss::Everything;
    }
    fault
}

fn fewer_threads(best: &TestConfig) -> Vec<TestConfig> {
    let threads = [1, 2, 3, 5].into_iter().filter(|threads| *threads < best.threads());
    let with = |threads: usize| TestConfig {
        concurrency: Concurrency::Threads(threads),
        key_count: best.key_count.min(threads),
        ..best.clone()
    };
    threads.map(with).collect()
}

fn fewer_keys(best: &TestConfig) -> Vec<TestConfig> {
    let keys = [1, 2].into_iter().filter(|keys| *keys < best.key_count);
    keys.map(|key_count| TestConfig { key_count, ..best.clone() }).collect()
}

fn fewer_operations(best: &TestConfig) -> Vec<TestConfig> {
    let rates = [0.1, 0.5].map(|part| (best.rate * part).round());
    let rates = rates.into_iter().filter(|rate| *rate >= 1.0 && *rate < best.rate);
    rates.map(|rate| TestConfig { rate, ..best.clone() }).collect()
}

/// Returns `config` ending at `end_ms`, without the faults that would start later.
fn ending(config: &TestConfig, end_ms: u64) -> TestConfig {
    let config = TestConfig { time_limit: Duration::from_millis(end_ms), ..config.clone() };
    with_each_fault(&config, |fault| (fault.at_ms < end_ms).then_some(fault))
}

/// Returns `config` with its faults and its end moved earlier.
fn earlier_by(config: &TestConfig, by_ms: u64) -> TestConfig {
    let time_limit = config.time_limit.saturating_sub(Duration::from_millis(by_ms));
    let config = TestConfig { time_limit, ..config.clone() };
    with_each_fault(&config, |fault| {
        Some(TimedFault { at_ms: fault.at_ms.saturating_sub(by_ms), ..fault })
    })
}

/// Maps or removes each listed fault. Does nothing if the faults are planned rather than listed.
fn with_each_fault(
    config: &TestConfig,
    change: impl Fn(TimedFault) -> Option<TimedFault>,
) -> TestConfig {
    if config.faults.0.is_empty() {
        return config.clone();
    }
    with_faults(config, config.faults.0.iter().cloned().filter_map(change).collect())
}

/// Returns the fault with its target replaced. A fault that has no target is returned unchanged.
fn with_target(timed: &TimedFault, target: Target) -> TimedFault {
    TimedFault { fault: timed.fault.clone().with_target(target), ..timed.clone() }
}

/// Returns `config` with only the first `nodes` nodes, and its faults restricted to them.
fn with_nodes(config: &TestConfig, nodes: usize) -> TestConfig {
    let is_kept = |name: &str| (1..=nodes).any(|number| name == format!("n{number}"));
    let is_kept_endpoint = |name: &str| is_kept(name) || name == CLIENTS;
    let restrict = |timed: TimedFault| {
        if let Fault::Partition(cut) = &timed.fault
            && let Some(links) = cut.shape.links()
        {
            let mut links = links.to_vec();
            links.retain(|link| is_kept_endpoint(&link.from) && is_kept_endpoint(&link.to));
            let fault = Fault::partition(match cut.shape {
                PartitionShape::DataLinks(_) => PartitionShape::DataLinks(links.clone()),
                _ => PartitionShape::Links(links.clone()),
            });
            return (!links.is_empty()).then_some(TimedFault { fault, ..timed });
        }
        let Some(Target::Named(names)) = timed.fault.target() else { return Some(timed) };
        let names: Vec<String> = names.iter().filter(|name| is_kept(name)).cloned().collect();
        (!names.is_empty()).then(|| with_target(&timed, Target::Named(names)))
    };
    with_each_fault(&TestConfig { nodes, ..config.clone() }, restrict)
}
