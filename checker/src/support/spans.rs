//! Intervals of history time, in nanoseconds.

use labrys_history::Operation;

/// Merges intervals into sorted, disjoint ones.
pub(crate) fn merged(mut intervals: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    intervals.sort_unstable();
    let mut merged: Vec<(u64, u64)> = Vec::new();
    for (from_ns, to_ns) in intervals {
        match merged.last_mut() {
            Some(last) if from_ns <= last.1 => last.1 = last.1.max(to_ns),
            _ => merged.push((from_ns, to_ns.max(from_ns))),
        }
    }
    merged
}

/// Returns the interval of an operation. Without a completion, it is unbounded.
pub(crate) fn span(operation: &Operation<'_>) -> (u64, u64) {
    (operation.invoke_time_ns(), operation.completion().time_ns().unwrap_or(u64::MAX))
}

/// Returns whether a closed interval overlaps one of [`merged`] intervals.
pub(crate) fn overlaps((begins_ns, ends_ns): (u64, u64), merged: &[(u64, u64)]) -> bool {
    let begun = merged.partition_point(|(from_ns, _)| *from_ns <= ends_ns);
    begun > 0 && merged[begun - 1].1 >= begins_ns
}
