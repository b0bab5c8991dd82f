//! Finds the [`Cause`] of a failure under the supervisor, by *continuations*: runs that replay the failing one up to some time, and go on with
//! another seed.
//!
//! - The **moment** is found by bisection: the earliest time from which most continuations fail although all faults end then. If the rate
//!   has no clear step there, as when it stays near a half for long, it is the earliest time from which they all fail.
//! - A fault is **needed** if continuations from just before it fail with it, and none does without it. Both kinds do without the later
//!   faults that make no difference, because one of those could cause the same failure in its place.
//!
//! A continuation shares the whole past of the failing run, so this also works for a failure that no other seed shows.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use labrys_reports::cause::{Cause, Rate, Suspect};
use serde::{Deserialize, Serialize};

const MILLISECOND_NS: u64 = 1_000_000;
/// The bisection ends at this width. A run notices no sooner that its faults must end.
const RESOLUTION_NS: u64 = 10 * MILLISECOND_NS;
/// Number of continuations behind each finding.
const SEEDS: u64 = 6;

/// What a supervised run does besides being a run. Such a run is not repeated if it fails.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Experiment {
    /// Where it leaves the execution of its seed.
    pub continuation: Option<Continuation>,
    /// The period of its history for which it records the nodes' steps.
    pub watch: Option<Range<Duration>>,
}

/// How a run goes on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continuation {
    /// From when, on the clock of the history.
    pub at_ns: u64,
    /// Distinguishes the seeds of continuations.
    pub number: u64,
    /// The IDs of the faults that go on. All others end, or never begin.
    pub kept: Vec<u64>,
}

/// Performs continuations. Returns whether each fails in the same way, or `None` if it could not be performed, e.g. for lack of time.
pub(super) type Perform<'a> = &'a dyn Fn(&[Continuation]) -> Vec<Option<bool>>;

/// Fills in the curve of `cause`, and the rates of its faults, whose IDs are `ids`. O(log(duration) + faults) continuations.
pub(super) fn investigate(cause: &mut Cause, ids: &[u64], perform: Perform<'_>) {
    let mut rates = BTreeMap::new();
    for is_gradual in [false, true] {
        cause.is_gradual = is_gradual;
        bisect(&mut rates, cause.shown_ns, |rate| rate.is_past_the_moment(is_gradual), perform);
        cause.curve = rates.clone().into_iter().collect();
        if cause.moment().is_none_or(|[(_, before), (_, after)]| is_clear_step(before, after)) {
            break;
        }
    }
    // The latest first: if time runs out, the untested ones are the least suspect.
    let mut kept = ids.to_vec();
    for (fault, id) in cause.faults.iter_mut().zip(ids).rev() {
        let others: Vec<u64> = kept.iter().copied().filter(|other| other != id).collect();
        examine(fault, &kept, &others, perform);
        if fault.without.runs > 0 && fault.without.failed == fault.without.runs {
            kept = others;
        }
    }
}

/// Returns whether two rates differ by more than chance would explain. Rates that time has cut short count as clear: there is no more to learn.
fn is_clear_step(before: Rate, after: Rate) -> bool {
    before.failed == 0 || after.failed >= before.failed + SEEDS - 1 || before.runs.min(after.runs) < SEEDS
}

/// Performs further continuations, until `rate` has as many as `runs`.
fn extend(rate: &mut Rate, runs: u64, (at_ns, kept): (u64, &[u64]), perform: Perform<'_>) {
    let batch: Vec<_> =
        (rate.runs..runs).map(|number| Continuation { at_ns, number, kept: kept.to_vec() }).collect();
    for has_failed in perform(&batch).into_iter().flatten() {
        rate.runs += 1;
        rate.failed += u64::from(has_failed);
    }
}

/// Compares continuations that keep the faults `with`, which include `fault`, and those that keep the faults `without`.
fn examine(fault: &mut Suspect, with: &[u64], without: &[u64], perform: Perform<'_>) {
    let at_ns = fault.from_ns.saturating_sub(RESOLUTION_NS);
    extend(&mut fault.without, 2, (at_ns, without), perform);
    // A failure that does come back, but seldom, gets more runs.
    for runs in [SEEDS, 3 * SEEDS] {
        if fault.is_needed().is_some() || (fault.with.runs > 0 && fault.with.failed == 0) {
            return;
        }
        extend(&mut fault.without, runs, (at_ns, without), perform);
        if fault.without.failed == 0 {
            extend(&mut fault.with, runs, (at_ns, with), perform);
        }
    }
}

/// Adds the rates at the times that a bisection of `0..=end_ns` visits, in search of the time from which `is_past` holds. Two continuations
/// that agree decide a time at first. The two times that enclose the step get more, and if that changes a decision, the bisection goes on
/// from there.
fn bisect(
    rates: &mut BTreeMap<u64, Rate>,
    end_ns: u64,
    is_past: impl Fn(Rate) -> bool,
    perform: Perform<'_>,
) {
    let measure = |rates: &mut BTreeMap<u64, Rate>, at_ns: u64, runs: u64| {
        let mut rate = rates.get(&at_ns).copied().unwrap_or_default();
        let before = rate.runs;
        extend(&mut rate, runs, (at_ns, &[]), perform);
        if (rate.failed, rate.runs) == (1, 2) {
            extend(&mut rate, 4, (at_ns, &[]), perform);
        }
        rates.extend((rate.runs > 0).then_some((at_ns, rate)));
        rate.runs > before
    };
    loop {
        let before_ns = rates.iter().rev().find(|(_, rate)| !is_past(**rate)).map(|(at_ns, _)| *at_ns);
        let after_ns = rates.keys().copied().find(|at_ns| Some(*at_ns) > before_ns);
        // The failing run itself says that it is certain at the end, and a run without faults usually passes.
        let (from_ns, to_ns) = (before_ns.unwrap_or(0), after_ns.unwrap_or(end_ns));
        let has_measured = if to_ns - from_ns > RESOLUTION_NS && (before_ns.is_some() || rates.len() < 2) {
            measure(rates, from_ns.midpoint(to_ns), 2)
        } else {
            measure(rates, from_ns, SEEDS) || measure(rates, to_ns, SEEDS)
        };
        if !has_measured {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use labrys_seed::Seed;

    use super::*;

    const SECOND_NS: u64 = 1_000 * MILLISECOND_NS;

    /// Investigates a run of 30 s with a fault at each of the seconds 1, 2 and 3. Returns the cause and the number of continuations.
    fn investigated(budget: u64, fails: impl Fn(&Continuation) -> bool) -> (Cause, u64) {
        let fault = |id| Suspect { from_ns: id * SECOND_NS, ..Suspect::default() };
        let mut cause =
            Cause { shown_ns: 30 * SECOND_NS, faults: [1, 2, 3].map(fault).into(), ..Cause::default() };
        let runs = Cell::new(0);
        let perform = |it: &Continuation| (runs.replace(runs.get() + 1) < budget).then(|| fails(it));
        investigate(&mut cause, &[1, 2, 3], &|batch| batch.iter().map(perform).collect());
        (cause, runs.get())
    }

    fn needed(cause: &Cause) -> Vec<Option<bool>> {
        cause.faults.iter().map(Suspect::is_needed).collect()
    }

    #[test]
    fn the_moment_is_enclosed_wherever_it_is() {
        for moment_ns in (0..300).map(|tenth| tenth * SECOND_NS / 10 + 1).chain([30 * SECOND_NS]) {
            let (cause, runs) = investigated(u64::MAX, |it| {
                if it.kept.is_empty() { it.at_ns >= moment_ns } else { it.kept.contains(&2) }
            });
            let [(from_ns, before), (to_ns, after)] = cause.moment().expect("a step");
            assert!(
                (from_ns + 1..=to_ns).contains(&moment_ns) && to_ns - from_ns <= RESOLUTION_NS,
                "{cause:?}"
            );
            assert_eq!([before.failed, before.runs, after.failed, after.runs], [0, SEEDS, SEEDS, SEEDS]);
            assert_eq!(needed(&cause), [Some(false), Some(true), Some(false)]);
            assert!(runs <= 56, "{runs}");
        }
    }

    #[test]
    fn chance_failures_before_the_moment_seldom_mislead() {
        let is_found = |trial: &u64| {
            let is_chance = |it: &Continuation| {
                Seed(*trial).fork_index(it.at_ns).fork_index(it.number).0.is_multiple_of(5)
            };
            let (cause, _) = investigated(u64::MAX, |it| it.at_ns >= 17 * SECOND_NS || is_chance(it));
            cause
                .moment()
                .is_some_and(|[(from_ns, _), (to_ns, _)]| (from_ns..=to_ns).contains(&(17 * SECOND_NS)))
        };
        let found = (0..200).filter(is_found).count();
        assert!(found >= 180, "{found}");
    }

    #[test]
    fn of_two_faults_that_each_suffice_the_first_is_needed() {
        let (cause, _) = investigated(u64::MAX, |it| {
            it.at_ns > 2 * SECOND_NS || it.kept.contains(&2) || it.kept.contains(&3)
        });
        assert_eq!(needed(&cause), [Some(false), Some(true), Some(false)]);
    }

    #[test]
    fn a_rate_that_stays_at_a_half_is_no_moment() {
        let is_found = |trial: &u64| {
            let is_heads = |it: &Continuation| {
                Seed(*trial).fork_index(it.at_ns).fork_index(it.number).0.is_multiple_of(2)
            };
            let (cause, _) = investigated(u64::MAX, |it| {
                it.at_ns >= 17 * SECOND_NS || (it.at_ns >= SECOND_NS && is_heads(it))
            });
            // Both steps of the curve are right answers.
            let encloses = |[(from_ns, _), (to_ns, _)]: [(u64, Rate); 2]| {
                [SECOND_NS, 17 * SECOND_NS].iter().any(|step_ns| (from_ns..=to_ns).contains(step_ns))
            };
            cause.moment().is_some_and(encloses)
        };
        let found = (0..200).filter(is_found).count();
        assert!(found >= 170, "{found}");
    }

    #[test]
    fn a_failure_that_hangs_on_timing_shows_no_fault_to_be_needed() {
        let (cause, _) = investigated(u64::MAX, |it| it.at_ns > 4 * SECOND_NS);
        assert!(cause.moment().is_some());
        assert_eq!(needed(&cause), [None; 3]);
    }

    #[test]
    fn a_failure_that_seldom_comes_back_gets_more_runs() {
        let (cause, _) = investigated(u64::MAX, |it| it.kept.len() == 3 && it.number % 4 == 0);
        assert_eq!((cause.faults[0].with, cause.faults[0].without.runs), (Rate { failed: 5, runs: 18 }, 18));
        assert_eq!(needed(&cause), [Some(true); 3]);
    }

    #[test]
    fn a_failure_without_faults_has_no_moment() {
        let (cause, runs) = investigated(u64::MAX, |_| true);
        assert_eq!((cause.moment(), needed(&cause)), (None, vec![Some(false); 3]));
        assert!(cause.text().contains("It needs no fault") && runs < 30, "{runs}: {}", cause.text());
    }

    #[test]
    fn a_spent_budget_claims_nothing() {
        let (cause, _) = investigated(0, |_| true);
        assert_eq!((cause.moment(), needed(&cause)), (None, vec![None; 3]));
    }
}
