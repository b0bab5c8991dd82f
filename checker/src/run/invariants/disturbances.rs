//! [`Disturbances`]: the periods in which faults excuse a lease or a lock from keeping time.

use labrys_history::History;
use labrys_history::faults::{self, Family, Phase};
use labrys_sort::SharedSort as _;

use crate::types::observer::{Observation, applied_faults, observations};

/// How long a node may take to notice that a fault has ended, such as a change of its clock that it
/// missed while it was paused.
const AFTERMATH_NS: u64 = 1_000_000_000;

/// A maximal period in which some fault was active.
#[derive(Clone, Copy, Debug)]
struct Period {
    from_ns: u64,
    to_ns: u64,
    /// The beginning of its first fault that may have changed how nodes measure durations.
    clock_from_ns: Option<u64>,
}

/// Sorted, disjoint periods.
#[derive(Debug)]
pub(crate) struct Disturbances(Vec<Period>);

impl Disturbances {
    /// A fault whose end the history does not record, such as one of Jepsen's, lasts forever.
    pub fn of(history: &History) -> Disturbances {
        let are_spared =
            observations(history).any(|(_, seen)| seen == Observation::MonotonicClocksSpared);
        let period = |family: Family, from_ns: u64, to_ns: u64| {
            let is_clock = !are_spared && family == Family::Clock;
            Period {
                from_ns,
                to_ns: to_ns.saturating_add(AFTERMATH_NS),
                clock_from_ns: is_clock.then_some(from_ns),
            }
        };
        let applied = applied_faults(history).into_iter();
        let mut periods: Vec<Period> = applied
            .map(|fault| {
                period(fault.family, fault.applied_ns, fault.undone_ns.unwrap_or(u64::MAX))
            })
            .collect();
        // A fault acts while it is being applied, even if that fails. The nemesis takes one step at
        // a time.
        let steps: Vec<_> = faults::events(history).collect();
        for (position, (time_ns, step)) in steps.iter().enumerate() {
            let to_ns = match step.phase {
                _ if step.id.is_none() => u64::MAX,
                Some(Phase::Invoke) => steps.get(position + 1).map_or(u64::MAX, |next| next.0),
                Some(Phase::Complete) | None => *time_ns,
            };
            periods.push(period(step.family, *time_ns, to_ns));
        }
        periods.shared_sort_by_key(|period| period.from_ns);
        periods.dedup_by(|next, last| {
            let overlaps = next.from_ns <= last.to_ns;
            if overlaps {
                last.to_ns = last.to_ns.max(next.to_ns);
                last.clock_from_ns = last.clock_from_ns.or(next.clock_from_ns);
            }
            overlaps
        });
        Disturbances(periods)
    }

    /// Returns the periods that have begun by this time, latest first.
    fn begun(&self, at_ns: u64) -> impl Iterator<Item = &Period> {
        self.0[..self.0.partition_point(|period| period.from_ns <= at_ns)].iter().rev()
    }

    /// Returns whether the nodes could measure this interval correctly.
    pub fn keeps_time(&self, from_ns: u64, to_ns: u64) -> bool {
        let mut overlapping = self.begun(to_ns).take_while(|period| period.to_ns >= from_ns);
        overlapping.all(|period| period.clock_from_ns.is_none_or(|clock_ns| clock_ns > to_ns))
    }

    /// Returns the end of the last period that has begun by this time, which may be later than it.
    pub fn last_end_ns(&self, at_ns: u64) -> Option<u64> {
        self.begun(at_ns).next().map(|period| period.to_ns)
    }
}
