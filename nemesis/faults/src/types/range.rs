//! The ranges of faults' parameters.

use std::fmt;
use std::ops::RangeInclusive;

/// The longest delay: ten minutes, which is effectively infinite for a network or a disk.
pub(super) const MAX_DELAY_MS: u64 = 600_000;

/// Returns a message about `field` if `number` is outside `range`.
pub(super) fn not_in<N: PartialOrd + fmt::Display>(
    field: &str,
    number: N,
    range: RangeInclusive<N>,
) -> Option<String> {
    let problem =
        || format!("{field}: {number} is not between {} and {}", range.start(), range.end());
    (!range.contains(&number)).then(problem)
}
