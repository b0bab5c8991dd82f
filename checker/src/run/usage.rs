//! The samples of what the nodes use, and the rule for steady growth.

use std::collections::BTreeMap;

use labrys_history::History;

use crate::types::observer::{Observation, observations};
use crate::types::usage::{Growth, Resource};

/// The time of a node's samples is divided into so many stretches. The first is left out, because
/// caches and pools fill then.
const STRETCHES: u64 = 5;

/// From one stretch to the next, the level must rise by the total rise divided by this. A single
/// step is then no steady growth.
const EVENNESS: u64 = 10;

/// The total rise must be at least the first level divided by this.
const SIGNIFICANCE: u64 = 10;

/// Amounts, each with its time in nanoseconds, in order.
pub type Samples = Vec<(u64, u64)>;

/// Returns the samples of each resource and node.
#[must_use]
pub fn samples(history: &History) -> BTreeMap<Resource, BTreeMap<String, Samples>> {
    let mut all: BTreeMap<Resource, BTreeMap<String, Samples>> = BTreeMap::new();
    for (event, seen) in observations(history) {
        let Observation::Usage { node, amounts } = seen else { continue };
        for (resource, amount) in amounts {
            let of_node = all.entry(resource).or_default().entry(node.clone()).or_default();
            of_node.push((event.time_ns, amount));
        }
    }
    all
}

pub(super) fn growth(history: &History) -> Vec<Growth> {
    let mut found = Vec::new();
    for (resource, nodes) in samples(history) {
        for (node, samples) in nodes {
            if let Some((from, to)) = steady_rise(&samples, least_rise(resource)) {
                found.push(Growth { resource, node, from, to });
            }
        }
    }
    found
}

/// Returns the rise below which every short run of a healthy system would have something to name.
fn least_rise(resource: Resource) -> u64 {
    match resource {
        Resource::Memory => 16 << 20,
        Resource::OpenFiles => 30,
        Resource::Threads => 15,
        Resource::Data => 64 << 20,
    }
}

/// Returns the first and the last level. A level is a median, which the peaks before a garbage
/// collection or a compaction do not move.
fn steady_rise(samples: &[(u64, u64)], least_rise: u64) -> Option<(u64, u64)> {
    let (first_ns, last_ns) = (samples.first()?.0, samples.last()?.0);
    let stretch_ns = (last_ns - first_ns) / STRETCHES + 1;
    let level = |stretch: u64| {
        let within = samples.iter().filter(|(ns, _)| (ns - first_ns) / stretch_ns == stretch);
        let mut amounts: Vec<u64> = within.map(|(_, amount)| *amount).collect();
        amounts.sort_unstable();
        amounts.get(amounts.len() / 2).copied()
    };
    let levels: Vec<u64> = (1..STRETCHES).map(level).collect::<Option<_>>()?;
    let (from, to) = (*levels.first()?, *levels.last()?);
    let rise = to.checked_sub(from)?;
    let is_even = levels.array_windows().all(|[a, b]| b.saturating_sub(*a) >= rise / EVENNESS);
    (is_even && rise >= least_rise.max(from / SIGNIFICANCE)).then_some((from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grows(amount: fn(u64) -> u64) -> bool {
        let samples: Samples = (0..100).map(|time| (time, amount(time))).collect();
        steady_rise(&samples, 30).is_some()
    }

    #[test]
    fn a_leak_grows_even_under_a_sawtooth_but_a_step_or_a_cache_does_not() {
        assert!(grows(|time| 100 + time));
        assert!(grows(|time| 100 + 2 * time + time % 5 * 50));
        assert!(!grows(|time| 100 + time % 30 * 50));
        assert!(!grows(|time| if time < 50 { 100 } else { 900 }));
        assert!(!grows(|time| 100 * time.min(45)));
        assert!(!grows(|time| 100_000 + time));
        assert!(!grows(|time| time / 4));
    }
}
