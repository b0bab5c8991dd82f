//! The checker `counter-bounds`, which is Jepsen's `counter`: each read is at least the sum of the
//! additions that were acknowledged before it began, and at most the sum of those that had begun
//! when it ended.
//!
//! The operations are those of `eventual-counter`. Reads are not compared with each other, so one
//! may show an addition in progress that a later one lacks. Unlike Jepsen's checker, this one also
//! takes negative amounts. O(n log n).

use labrys_history::Operation;
use labrys_sort::SharedSort as _;

use super::eventual_counter::{
    Calls, EVENTUAL_COUNTER, Range, begun_before, initial_values, is_plausible, possible_totals,
};
use crate::builtin::declaration::{Declaration, Detection, Inference, Property};
use crate::builtin::models::Counter;
use crate::builtin::violations::Violations;
use crate::types::checker::CheckError;
use crate::types::initial::{Candidates, Initial};
use crate::types::model::Model;
use crate::types::verdict::Anomaly;

pub(crate) static COUNTER_BOUNDS: Declaration = Declaration {
    name: "counter-bounds",
    description: "add, read: each read is between the acknowledged and the attempted sum; \
        --initial NUMBER (default: 0)",
    inference: Inference::Candidates { candidates, is_plausible, open: None },
    detection: Detection::Never,
    property: Property::Workload { check, implied_by: None },
    not_checked: &["that concurrent additions appear in one order to all reads (--model counter)"],
    ..EVENTUAL_COUNTER
};

/// A successful read.
struct Read<'a, 'h> {
    operation: &'a Operation<'h>,
    total: i64,
    /// The totals that any of the updates begun until its end can produce.
    attempted: Range,
    /// Those that also include every update acknowledged before its start.
    allowed: Range,
}

fn reads<'a, 'h>(
    operations: &'a [Operation<'h>],
    initial: i128,
) -> Result<Vec<Read<'a, 'h>>, CheckError> {
    let Calls { updates, reads } = Calls::of(&COUNTER_BOUNDS, operations)?;
    let possible = possible_totals(initial, &updates);
    let mut acknowledged = updates.clone();
    acknowledged.retain(|(update, _)| update.is_ok());
    acknowledged.shared_sort_by_key(|(update, _)| update.completed_at());
    // The sums of the negative and of the positive amounts, for each prefix.
    let sums = possible_totals(0, &acknowledged);
    let bound = |(operation, total): (&'a Operation<'h>, i64)| {
        let attempted = possible[begun_before(operation, &updates)];
        let ended = acknowledged
            .partition_point(|(update, _)| update.completed_at() < Some(operation.invoked_at()));
        let Range(negative, positive) = sums[ended];
        let allowed = Range(attempted.0 + positive, attempted.1 + negative);
        Read { operation, total, attempted, allowed }
    };
    Ok(reads.into_iter().map(bound).collect())
}

fn check(
    operations: &[Operation<'_>],
    initial: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    let initial = Counter::with_initial(&initial.of(None))?.init();
    for Read { operation, total, attempted, allowed } in reads(operations, initial)? {
        violations.observe(1);
        if allowed.contains(total) {
            continue;
        }
        let anomaly =
            if attempted.contains(total) { Anomaly::StaleRead } else { Anomaly::UnwrittenValue };
        let message = format!("a read returned {total}, but the updates allow only {allowed}");
        violations.add(anomaly, &[operation], &message);
    }
    Ok(())
}

/// Returns the initial values that put every read within its bounds.
fn candidates(operations: &[Operation<'_>]) -> Candidates {
    let Ok(reads) = reads(operations, 0) else { return Candidates::all([]) };
    initial_values(reads.iter().map(|read| (read.total, read.allowed)))
}
