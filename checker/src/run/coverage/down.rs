//! Whether the system was down while no fault was active.
//!
//! A *streak* is a series of operations that all fail or time out, with no answer in between. It
//! lasts from the first invocation to the last completion, but counts only from the end of the
//! preceding fault. Idle time and slow successes are therefore no streak, so a low rate or a busy
//! machine does not cause one.
//!
//! There is one limit: in no stretch of the run may the system be down for [`FAILOVERS`] failover
//! times longer than it is up. A single streak is the simplest such stretch.

use std::collections::BTreeMap;

use labrys_history::Operation;

use super::run::{Run, attempts, is_answered, kind_of};
use crate::types::account::Gap;

const MILLISECOND_NS: u64 = 1_000_000;
const SECOND_NS: u64 = 1_000_000_000;

/// The limit, in failover times.
const FAILOVERS: u64 = 5;

/// Failover times below this count as this, because a busy machine stalls any system for some
/// hundred milliseconds.
const MIN_FAILOVER_MS: u64 = 1_000;

/// The [weight](weight) of failures from which they show a streak of the whole system, and one of
/// a single function. A conditional write may well fail many times in a row.
const SYSTEM_WEIGHT: u64 = 20;
const FUNCTION_WEIGHT: u64 = 100;

/// A period in which clients run and no fault is active.
#[derive(Clone, Copy)]
struct Period {
    from_ns: u64,
    until_ns: u64,
    /// How much longer a streak may be if it continues one that a fault caused.
    recovery_ns: u64,
}

struct Streak<'a, 'h> {
    from_ns: u64,
    duration_ns: u64,
    /// [`Period::recovery_ns`] if the streak is at the start of its period, and otherwise 0.
    recovery_ns: u64,
    failures: &'a [&'a Operation<'h>],
}

pub(super) fn gaps(run: &Run<'_>) -> Vec<Gap> {
    let failover_ns = run.planned.failover_ms.max(MIN_FAILOVER_MS).saturating_mul(MILLISECOND_NS);
    let periods = periods(run);
    let mut completed: Vec<&Operation<'_>> = run
        .operations
        .iter()
        .filter(|operation| operation.completion().time_ns().is_some())
        .collect();
    completed.sort_by_key(|operation| completed_ns(operation));

    let mut of_system = streaks(&completed, &periods, SYSTEM_WEIGHT);
    extend_over_recovery(&mut of_system, run);
    if let Some(gap) = too_long(None, of_system, failover_ns) {
        return vec![gap];
    }
    // A program has errors of its own, so it is not known which of them are ordinary answers.
    if run.is_custom {
        return Vec::new();
    }
    let mut by_function: BTreeMap<&str, Vec<&Operation<'_>>> = BTreeMap::new();
    for operation in &completed {
        by_function.entry(kind_of(operation)).or_default().push(operation);
    }
    // A function that has not come back is a gap of its own.
    by_function.retain(|_, operations| {
        operations.iter().any(|operation| {
            operation.is_ok()
                && operation.invoke_time_ns() >= run.recovery.map_or(0, |recovery| recovery.time_ns)
        })
    });
    by_function
        .iter()
        .filter_map(|(function, operations)| {
            too_long(Some(function), streaks(operations, &periods, FUNCTION_WEIGHT), failover_ns)
        })
        .collect()
}

/// Returns the first stretch of `streaks` that exceeds the limit.
fn too_long(
    function: Option<&str>,
    mut streaks: Vec<Streak<'_, '_>>,
    failover_ns: u64,
) -> Option<Gap> {
    // A system is entitled to one failover at any time.
    streaks.retain(|streak| streak.duration_ns >= failover_ns);
    let mut first = 0;
    // By how much the system has been down longer than up since `streaks[first]` began.
    let mut excess_ns: u64 = 0;
    let mut up_since_ns = 0;
    for (position, streak) in streaks.iter().enumerate() {
        excess_ns = excess_ns.saturating_sub(streak.from_ns.saturating_sub(up_since_ns));
        if excess_ns == 0 || streak.recovery_ns > 0 {
            first = position;
            excess_ns = 0;
        }
        excess_ns = excess_ns.saturating_add(streak.duration_ns.saturating_sub(streak.recovery_ns));
        up_since_ns = streak.from_ns.saturating_add(streak.duration_ns);
        let limit_ns = failover_ns.saturating_mul(FAILOVERS);
        if excess_ns > limit_ns {
            let stretch = &streaks[first..=position];
            let durations_ns = stretch.iter().map(|streak| streak.duration_ns);
            return Some(Gap::Down {
                function: function.map(str::to_owned),
                outages: stretch.len(),
                from_ms: stretch[0].from_ns / MILLISECOND_NS,
                duration_ms: durations_ns.fold(0, u64::saturating_add) / MILLISECOND_NS,
                limit_ms: limit_ns.saturating_add(stretch[0].recovery_ns) / MILLISECOND_NS,
                attempts: attempts(stretch.iter().flat_map(|streak| streak.failures).copied()),
            });
        }
    }
    None
}

/// Returns the milliseconds from the end of the last fault to the next success.
pub(super) fn recovery_ms(run: &Run<'_>) -> Option<u64> {
    let (_, last_ns) = run.fault_span_ns()?;
    let successes_ns =
        run.operations.iter().filter(|operation| operation.is_ok()).map(completed_ns);
    successes_ns
        .filter_map(|time_ns| time_ns.checked_sub(last_ns))
        .min()
        .map(|ns| ns / MILLISECOND_NS)
}

fn completed_ns(operation: &Operation<'_>) -> u64 {
    operation.completion().time_ns().unwrap_or(0)
}

fn end_ns(operations: &[Operation<'_>]) -> u64 {
    operations.iter().map(completed_ns).max().unwrap_or(0)
}

/// Returns the fault-free parts of the main phase, and the final phase, in order.
fn periods(run: &Run<'_>) -> Vec<Period> {
    let (main, last) = run.phases();
    let main_end_ns = end_ns(main);
    let faults = run.active_ns();
    let mut periods = Vec::new();
    let mut from_ns = 0;
    let mut recovery_ns = 0;
    for (began_ns, ended_ns) in faults.into_iter().chain([(u64::MAX, u64::MAX)]) {
        periods.push(Period { from_ns, until_ns: began_ns.min(main_end_ns), recovery_ns });
        // Nodes may have to start again, and peers that back off exponentially may wait as long as
        // the fault lasted.
        (from_ns, recovery_ns) = (
            ended_ns,
            run.planned.start_ms.saturating_mul(MILLISECOND_NS).saturating_add(ended_ns - began_ns),
        );
    }
    periods.extend(run.recovery.map(|recovery| Period {
        from_ns: recovery.time_ns,
        until_ns: end_ns(last),
        recovery_ns: 0,
    }));
    periods.retain(|period| period.from_ns < period.until_ns);
    periods
}

/// Returns the streaks among `completed`, which is sorted by completion.
fn streaks<'a, 'h>(
    completed: &'a [&'a Operation<'h>],
    periods: &[Period],
    least_weight: u64,
) -> Vec<Streak<'a, 'h>> {
    let mut streaks = Vec::new();
    for period in periods {
        let up_to = |time_ns: u64| {
            completed.partition_point(|operation| completed_ns(operation) <= time_ns)
        };
        let mut from_ns = period.from_ns;
        let mut recovery_ns = period.recovery_ns;
        for alike in completed[up_to(period.from_ns)..up_to(period.until_ns)]
            .chunk_by(|a, b| is_answered(a) == is_answered(b))
        {
            let until_ns = completed_ns(alike[alike.len() - 1]);
            if is_answered(alike[0]) {
                (from_ns, recovery_ns) = (until_ns, 0);
            } else if alike.iter().map(|operation| weight(operation)).sum::<u64>() >= least_weight {
                let from_ns = alike
                    .iter()
                    .map(|operation| operation.invoke_time_ns())
                    .fold(until_ns, u64::min)
                    .max(from_ns);
                streaks.push(Streak {
                    from_ns,
                    duration_ns: until_ns - from_ns,
                    recovery_ns,
                    failures: alike,
                });
            }
        }
    }
    streaks
}

/// Returns how much a failure counts. A client can be refused many times in the time of one
/// timeout.
fn weight(operation: &Operation<'_>) -> u64 {
    let is_slow = completed_ns(operation).saturating_sub(operation.invoke_time_ns()) >= SECOND_NS;
    if is_slow || operation.is_unknown() { 10 } else { 1 }
}

/// Adds the wait for recovery, in which no client runs, to a streak that was under way when the
/// main phase ended, unless a fault had caused it. `--recovery-timeout` limits that wait, as it
/// does for a fault that lasts until the end.
fn extend_over_recovery(streaks: &mut [Streak<'_, '_>], run: &Run<'_>) {
    let (Some(recovery), main_end_ns) = (run.recovery, end_ns(run.phases().0)) else { return };
    let is_under_way = |streak: &&mut Streak<'_, '_>| {
        // The timeouts of one slow node always complete last, although the others answered to the
        // end.
        let is_new = |failure: &&Operation<'_>| failure.invoke_time_ns() >= streak.from_ns;
        streak.recovery_ns == 0
            && streak.failures.iter().any(is_new)
            && streak.duration_ns >= SECOND_NS
            && streak.from_ns + streak.duration_ns == main_end_ns
    };
    if let Some(streak) = streaks.iter_mut().find(is_under_way) {
        streak.duration_ns =
            streak.duration_ns.saturating_add(recovery.waited_ms.saturating_mul(MILLISECOND_NS));
    }
}
