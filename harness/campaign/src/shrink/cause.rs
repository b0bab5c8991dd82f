//! Finds the [`Cause`] of a violation in the simulator, using *continuations*: runs that replay the
//! invalid one up to some time, and continue with another seed.
//!
//! - The **moment** is found by bisection. It is the earliest time at which stopping all faults no
//!   longer reliably prevents the violation. If fewer than half of the continuations from there
//!   show it, the moment is instead the time from which all do. Both searches rely on what a single
//!   run can prove: that the violation is possible, or that it is avoidable. Searching for a
//!   majority would end at an arbitrary time if the rate stayed at, say, 70 %.
//! - A fault is **needed** if continuations from just before it show the violation with it, and
//!   never without it. Later faults that make no difference are removed on both sides, because one
//!   of them could cause the same violation instead. A single continuation with the original seed
//!   rules out most faults, so that is tried first.
//!
//! A continuation shares the whole past of the invalid run, so this works even for a violation that
//! no other seed shows.

use std::collections::BTreeMap;

use labrys_reports::cause::{Cause, Rate, Suspect};
use labrys_run::runner::Continuation;
use labrys_sort::InsertAll as _;

const MILLISECOND_NS: u64 = 1_000_000;
/// The bisection stops at this width, because a run takes this long to notice that its faults must
/// end.
const RESOLUTION_NS: u64 = 10 * MILLISECOND_NS;
/// Up to this many faults are removed one at a time. With more, most are likely to be irrelevant,
/// so removing half at once saves runs.
const FEW_FAULTS: usize = 8;
/// Number of continuations per estimate. A fault counts as needed after five invalid ones (see
/// `Suspect::is_needed`), so this leaves one to spare.
const SEEDS: u64 = 6;

/// Performs continuations. Returns whether each fails in the same way, or `None` if it could not be
/// performed, e.g. for lack of time.
pub(super) type Perform<'a> = &'a dyn Fn(&[Continuation]) -> Vec<Option<bool>>;

/// Tests whether the violation survives the removal of each fault, using the original seed. `ids`
/// are the IDs of `faults`. If there are many, tries removing half at once. Calls `tell` with each
/// result.
pub(super) fn screen(
    faults: &mut [Suspect],
    ids: &[u64],
    perform: Perform<'_>,
    tell: &dyn Fn(&Suspect),
) {
    let first_count =
        |untested: usize| if ids.len() > FEW_FAULTS { untested.div_ceil(2) } else { 1 };
    // The latest first: if time runs out, the untested ones are the least suspect.
    let mut end = faults.len();
    let mut count = first_count(faults.len());
    while end > 0 {
        let start = end - count;
        let mut kept = others(faults, ids, end - 1);
        kept.drain(start..end - 1);
        let fails =
            perform(&[Continuation { at_ns: just_before(&faults[start]), number: None, kept }])[0];
        if fails == Some(false) && count > 1 {
            count /= 2;
            continue;
        }
        faults[start..end].iter_mut().for_each(|fault| fault.fails_without = fails);
        let what = if count > 1 {
            format!("a series of {count} faults")
        } else {
            faults[start].what.clone()
        };
        tell(&Suspect { what, ..faults[start].clone() });
        (end, count) = (
            start,
            if fails == Some(true) { count.min(first_count(start)) } else { first_count(start) },
        );
    }
}

/// Tries other seeds for the faults that [`screen`] has not ruled out. Calls `tell` with each new
/// result.
pub(super) fn confirm(
    faults: &mut [Suspect],
    ids: &[u64],
    perform: Perform<'_>,
    tell: &dyn Fn(&Suspect),
) {
    for position in (0..faults.len()).rev() {
        let without = others(faults, ids, position);
        let fault = &mut faults[position];
        if fault.fails_without == Some(false) {
            examine(fault, &[&without[..], &[ids[position]]].concat(), &without, perform);
            if fault.with.runs > 0 || fault.without.failed > 0 {
                tell(fault);
            }
        }
    }
}

/// Returns the IDs of the faults before `position`, and of those after it that the run cannot do
/// without.
fn others(faults: &[Suspect], ids: &[u64], position: usize) -> Vec<u64> {
    let later =
        (position + 1..faults.len()).filter(|later| faults[*later].fails_without != Some(true));
    (0..position).chain(later).map(|other| ids[other]).collect()
}

fn just_before(fault: &Suspect) -> u64 {
    fault.from_ns.saturating_sub(RESOLUTION_NS)
}

/// Fills in the curve of `cause`. O(log(duration)) continuations.
pub(super) fn find_moment(cause: &mut Cause, perform: Perform<'_>) {
    bisect(cause, perform);
    cause.is_gradual = match cause.moment() {
        Some([_, (_, after)]) => !after.is_likely(),
        None => cause.curve.first().is_some_and(|(_, rate)| rate.failed > 0 && !rate.is_likely()),
    };
    if cause.is_gradual {
        bisect(cause, perform);
    }
}

/// Performs further continuations, until `rate` has as many as `runs`.
fn extend(rate: &mut Rate, runs: u64, (at_ns, kept): (u64, &[u64]), perform: Perform<'_>) {
    let batch: Vec<_> = (rate.runs..runs)
        .map(|number| Continuation { at_ns, number: Some(number), kept: kept.to_vec() })
        .collect();
    for has_failed in perform(&batch).into_iter().flatten() {
        rate.runs += 1;
        rate.failed += u64::from(has_failed);
    }
}

/// Compares continuations that keep the faults `with`, which include `fault`, and those that keep
/// the faults `without`.
fn examine(fault: &mut Suspect, with: &[u64], without: &[u64], perform: Perform<'_>) {
    let at_ns = just_before(fault);
    extend(&mut fault.without, 2, (at_ns, without), perform);
    // A violation that does come back, but seldom, gets more runs.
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

/// Adds points to the curve of `cause` until two close ones enclose its moment, or time runs out.
///
/// One run can prove that a time lies on one side of the moment, but the other side can only be
/// *presumed*. Two runs suffice for that as long as no point has had mixed outcomes. The two
/// enclosing points get more runs, and if either changes sides, the bisection continues from there.
fn bisect(cause: &mut Cause, perform: Perform<'_>) {
    loop {
        // The ends need no measurement: the original run shows the violation, and a run without
        // faults is usually valid.
        let (before, after) = cause.curve.split_at(cause.points_before_the_moment());
        let from_ns = before.last().map_or(0, |point| point.0);
        let to_ns = after.first().map_or(cause.shown_ns, |point| point.0);
        let presumed = if cause.is_gradual { after.first() } else { before.last() };
        let has_chance = cause.curve.iter().any(|(_, rate)| (1..rate.runs).contains(&rate.failed));
        let next = match presumed {
            Some((at_ns, rate)) if has_chance && rate.runs < SEEDS => vec![(*at_ns, rate.runs + 2)],
            _ if to_ns - from_ns > RESOLUTION_NS && (!before.is_empty() || after.len() < 2) => {
                vec![(from_ns.midpoint(to_ns), 2)]
            }
            _ => {
                let runs = if has_chance { 2 * SEEDS } else { SEEDS };
                vec![(from_ns, SEEDS), (to_ns, SEEDS), (from_ns, runs), (to_ns, runs)]
            }
        };
        if !next.into_iter().any(|(at_ns, runs)| measure(&mut cause.curve, at_ns, runs, perform)) {
            return;
        }
    }
}

/// Runs continuations from `at_ns` until that point of `curve` has `runs` of them. Returns whether
/// any was added.
fn measure(curve: &mut Vec<(u64, Rate)>, at_ns: u64, runs: u64, perform: Perform<'_>) -> bool {
    let mut rates: BTreeMap<u64, Rate> = curve.iter().copied().insert_all();
    let rate = rates.entry(at_ns).or_default();
    let before = rate.runs;
    extend(rate, runs, (at_ns, &[]), perform);
    let has_more = rate.runs > before;
    *curve = rates.into_iter().filter(|(_, rate)| rate.runs > 0).collect();
    has_more
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use labrys_seed::Seed;

    use super::*;

    const SECOND_NS: u64 = 1_000 * MILLISECOND_NS;

    /// Investigates a run of 30 s with a fault at each of the seconds 1, 2 and 3. Returns the cause
    /// and the number of continuations.
    fn investigated(budget: u64, fails: impl Fn(&Continuation) -> bool) -> (Cause, u64) {
        let fault = |id| Suspect { from_ns: id * SECOND_NS, ..Suspect::default() };
        let mut cause = Cause {
            shown_ns: 30 * SECOND_NS,
            faults: [1, 2, 3].map(fault).into(),
            ..Cause::default()
        };
        let runs = Cell::new(0);
        let perform =
            |run: &Continuation| (runs.replace(runs.get() + 1) < budget).then(|| fails(run));
        let perform: Perform<'_> = &|batch| batch.iter().map(perform).collect();
        screen(&mut cause.faults, &[1, 2, 3], perform, &|_| ());
        confirm(&mut cause.faults, &[1, 2, 3], perform, &|_| ());
        find_moment(&mut cause, perform);
        (cause, runs.get())
    }

    fn needed(cause: &Cause) -> Vec<Option<bool>> {
        cause.faults.iter().map(Suspect::is_needed).collect()
    }

    #[test]
    fn the_moment_is_enclosed_wherever_it_is() {
        for moment_ns in (0..300).map(|tenth| tenth * SECOND_NS / 10 + 1).chain([30 * SECOND_NS]) {
            let (cause, runs) = investigated(u64::MAX, |run| {
                if run.kept.is_empty() { run.at_ns >= moment_ns } else { run.kept.contains(&2) }
            });
            let [(from_ns, before), (to_ns, after)] = cause.moment().expect("a step");
            assert!(
                (from_ns + 1..=to_ns).contains(&moment_ns) && to_ns - from_ns <= RESOLUTION_NS,
                "{cause:?}"
            );
            assert_eq!(
                [before.failed, before.runs, after.failed, after.runs],
                [0, SEEDS, SEEDS, SEEDS]
            );
            assert_eq!(needed(&cause), [Some(false), Some(true), Some(false)]);
            assert!(runs <= 56, "{runs}");
        }
    }

    #[test]
    fn chance_violations_before_the_moment_seldom_mislead() {
        let is_found = |trial: &u64| {
            let is_chance = |run: &Continuation| {
                Seed(*trial)
                    .fork_index(run.at_ns)
                    .fork_index(run.number.unwrap_or(u64::MAX))
                    .0
                    .is_multiple_of(5)
            };
            let (cause, _) =
                investigated(u64::MAX, |run| run.at_ns >= 17 * SECOND_NS || is_chance(run));
            cause.moment().is_some_and(|[(from_ns, _), (to_ns, _)]| {
                (from_ns..=to_ns).contains(&(17 * SECOND_NS))
            })
        };
        let found = (0..200).filter(is_found).count();
        assert!(found >= 180, "{found}");
    }

    #[test]
    fn of_two_faults_that_each_suffice_the_first_is_needed() {
        let (cause, _) = investigated(u64::MAX, |run| {
            run.at_ns > 2 * SECOND_NS || run.kept.contains(&2) || run.kept.contains(&3)
        });
        assert_eq!(needed(&cause), [Some(false), Some(true), Some(false)]);
    }

    #[test]
    fn the_moment_is_a_step_of_the_curve_and_never_noise_on_a_level_rate() {
        for percent in [30, 50, 70, 90] {
            let is_found = |trial: &u64| {
                let roll = |run: &Continuation| {
                    Seed(*trial).fork_index(run.at_ns).fork_index(run.number.unwrap_or(u64::MAX)).0
                        % 100
                };
                let (cause, _) = investigated(u64::MAX, |run| {
                    run.at_ns >= 17 * SECOND_NS
                        || (run.at_ns >= 5 * SECOND_NS && roll(run) < percent)
                });
                let encloses = |[(from_ns, _), (to_ns, _)]: [(u64, Rate); 2]| {
                    [5, 17].iter().any(|step_s| (from_ns..=to_ns).contains(&(step_s * SECOND_NS)))
                };
                cause.moment().is_some_and(encloses)
            };
            let found = (0..200).filter(is_found).count();
            assert!(found >= 180, "{percent} %: {found}");
        }
    }

    #[test]
    fn a_violation_that_hangs_on_timing_shows_no_fault_to_be_needed() {
        let (cause, _) = investigated(u64::MAX, |run| run.at_ns > 4 * SECOND_NS);
        assert!(cause.moment().is_some());
        assert_eq!(needed(&cause), [None; 3]);
    }

    #[test]
    fn a_violation_that_seldom_comes_back_gets_more_runs() {
        let (cause, _) = investigated(u64::MAX, |run| {
            run.kept.len() == 3 && run.number.unwrap_or(u64::MAX) % 4 == 0
        });
        assert_eq!(
            (cause.faults[0].with, cause.faults[0].without.runs),
            (Rate { failed: 5, runs: 18 }, 18)
        );
        assert_eq!(needed(&cause), [Some(true); 3]);
    }

    #[test]
    fn a_fault_that_makes_no_difference_is_seldom_called_needed() {
        let is_blamed = |trial: &u64| {
            let roll = |run: &Continuation| {
                Seed(*trial)
                    .fork_index(run.kept.len() as u64)
                    .fork_index(run.number.unwrap_or(u64::MAX))
                    .0
            };
            let (cause, _) =
                investigated(u64::MAX, |run| !run.kept.is_empty() && roll(run).is_multiple_of(4));
            needed(&cause)[2] == Some(true)
        };
        let blamed = (0..1_000).filter(is_blamed).count();
        assert!(blamed <= 10, "{blamed}");
    }

    #[test]
    fn a_violation_without_faults_has_no_moment() {
        let (cause, runs) = investigated(u64::MAX, |_| true);
        assert_eq!((cause.moment(), needed(&cause)), (None, vec![Some(false); 3]));
        assert!(
            cause.describe_moment().contains("It needs no fault") && runs < 30,
            "{runs}: {cause:?}"
        );
    }

    #[test]
    fn one_run_for_each_fault_finds_the_suspect() {
        let (cause, _) = investigated(3, |run| run.kept.contains(&2));
        let results: Vec<_> = cause.faults.iter().map(|fault| fault.fails_without).collect();
        assert_eq!(results, [Some(true), Some(false), Some(true)]);
    }

    #[test]
    fn one_culprit_among_many_faults_takes_few_runs() {
        let ids: Vec<_> = (1..=60).collect();
        for culprit in &ids {
            let mut faults = vec![Suspect::default(); ids.len()];
            let runs = Cell::new(0);
            let perform: Perform<'_> = &|batch| {
                runs.set(runs.get() + 1);
                vec![Some(batch[0].kept.contains(culprit))]
            };
            screen(&mut faults, &ids, perform, &|_| ());
            assert!(
                ids.iter()
                    .zip(&faults)
                    .all(|(id, fault)| fault.fails_without == Some(id != culprit))
            );
            assert!(runs.get() <= 20, "{culprit}: {runs:?}");
        }
    }

    #[test]
    fn a_spent_budget_claims_nothing() {
        let (cause, _) = investigated(0, |_| true);
        assert_eq!((cause.moment(), needed(&cause)), (None, vec![None; 3]));
    }
}
