//! Finds histories whose operations are hardly ordered. O(n).

use labrys_checker::verdict::{UnknownKind, Verdict};
use labrys_checker::{COMPLETE_INPUT, Question};
use labrys_history::{EventKind, History};
use rustc_hash::FxHashSet;

/// Makes a verdict that has passed unknown, if its operations are hardly ordered.
pub(super) fn doubt(verdict: &mut Verdict, history: &History, question: &Question) {
    if !super::passes(verdict) || verdict.spec.allow_vacuous || question.is_run {
        return;
    }
    if !question.needs_real_time() {
        return;
    }
    let sign = if last_for_years(history) {
        "most operations last more than a year"
    } else if may_mix_clocks(history) {
        "operations last hundreds of times as long as the time between their starts"
    } else {
        return;
    };
    let reason = format!(
        "{sign}, so they are hardly ordered. Check that starts and ends have the same unit and \
         clock. If they do, add --allow-vacuous"
    );
    // That explains why nothing was tested.
    verdict.checks.retain(|check| check.checker != COMPLETE_INPUT);
    verdict.doubt(COMPLETE_INPUT, UnknownKind::NothingTested, reason);
}

/// Returns whether most successes took as long as from the start of one clock to the time of
/// another.
fn last_for_years(history: &History) -> bool {
    const YEAR_NS: u64 = 365 * 86_400 * 1_000_000_000;
    let successes = history.each_operation().filter(|operation| operation.is_ok());
    let long = successes.clone().filter(|operation| {
        let end_ns = operation.completion().time_ns().unwrap_or(0);
        end_ns.saturating_sub(operation.invoke_time_ns()) > YEAR_NS
    });
    let long = long.count();
    long > 0 && 2 * long > successes.count()
}

/// Returns whether the ends of operations seem to have a finer unit or another clock than their
/// starts. They would then overlap, and a stale read would pass. A unit that the file names is
/// believed.
fn may_mix_clocks(history: &History) -> bool {
    /// Units differ by a factor of 1,000. This leaves room for pauses between operations.
    const MIN_FACTOR: u64 = 200;
    if !history.source().lacks_time_unit {
        return false;
    }
    // A client that ends one operation before it starts the next shows that the times fit together.
    let mut clients = FxHashSet::default();
    let mut successes = history.events().iter().filter(|event| event.kind == EventKind::Ok);
    if !history.source().lacks_clients && successes.any(|event| !clients.insert(event.process)) {
        return false;
    }
    let mut starts_ns = Vec::new();
    let mut durations_ns = Vec::new();
    for operation in history.each_operation().filter(|operation| !operation.is_unknown()) {
        let start_ns = operation.invoke_time_ns();
        starts_ns.push(start_ns);
        if let Some(end_ns) = operation.completion().time_ns() {
            durations_ns.push(end_ns.saturating_sub(start_ns));
        }
    }
    let gap_ns = |times_ns: &[u64]| {
        median_above_zero(times_ns.windows(2).map(|pair| pair[0].abs_diff(pair[1])).collect())
    };
    // If all starts are equal, they may never have been set.
    let gap_ns = gap_ns(&starts_ns).or_else(|| gap_ns(&durations_ns));
    median_above_zero(durations_ns)
        .zip(gap_ns)
        .is_some_and(|(duration_ns, gap_ns)| duration_ns / MIN_FACTOR >= gap_ns)
}

fn median_above_zero(mut numbers: Vec<u64>) -> Option<u64> {
    numbers.retain(|number| *number > 0);
    let middle = numbers.len().checked_sub(1)? / 2;
    Some(*numbers.select_nth_unstable(middle).1)
}
