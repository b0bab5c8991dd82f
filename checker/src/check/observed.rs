//! Finds histories whose operations are hardly ordered. O(n).

use labrys_history::{EventKind, History};
use rustc_hash::FxHashSet;

/// Returns whether the ends of operations seem to have a finer unit or another clock than their
/// starts. They would then overlap, and a stale read would pass. A unit that the file names is
/// believed.
pub(super) fn may_mix_clocks(history: &History) -> bool {
    /// Units differ by a factor of 1,000. This leaves room for pauses between operations.
    const MIN_FACTOR: u64 = 200;
    if !history.source().lacks_time_unit {
        return false;
    }
    // A client that ends one operation before it starts the next shows that the times fit together.
    let mut clients = FxHashSet::default();
    let mut successes = history.events().iter().filter(|event| event.kind == EventKind::Ok);
    if !history.source().lacks_clients && successes.any(|event| !clients.insert(&event.process)) {
        return false;
    }
    let mut starts_ns = Vec::new();
    let mut durations_ns = Vec::new();
    for operation in history
        .operations()
        .iter()
        .filter(|operation| operation.completion().kind() != EventKind::Info)
    {
        let start_ns = operation.invoke_time_ns();
        starts_ns.push(start_ns);
        if let Some(end_ns) = operation.completion().time_ns() {
            durations_ns.push(end_ns.saturating_sub(start_ns));
        }
    }
    let gaps_ns = starts_ns.windows(2).map(|pair| pair[0].abs_diff(pair[1])).collect();
    median_above_zero(durations_ns)
        .zip(median_above_zero(gaps_ns))
        .is_some_and(|(duration_ns, gap_ns)| duration_ns / MIN_FACTOR >= gap_ns)
}

fn median_above_zero(mut numbers: Vec<u64>) -> Option<u64> {
    numbers.retain(|number| *number > 0);
    let middle = numbers.len().checked_sub(1)? / 2;
    Some(*numbers.select_nth_unstable(middle).1)
}
