//! Looks for other anomalies in a partition that is not linearizable, so that its first violation
//! does not hide the next.
//!
//! A search ends at the first operation that has no place. But a
//! [`BadRead`](super::bad_read::BadRead) holds whatever happened before, and dropping pure calls
//! never creates a violation. So every operation is examined for bad reads, and the search is
//! repeated without the pure calls that are known to be wrong. After a wrong call that changes the
//! state, only bad reads are reported.

use std::collections::BTreeSet;

use labrys_history::Value;
use labrys_search::budget::Meter;

use super::bad_read::Writes;
use super::erased::{Call, Erased, Operations};
use super::explain::explain_bad_read;
use super::minimal::Prefix;
use super::{Algorithm, Outcome, Turn, anomaly, answer, explained, reason};
use crate::types::class::ClassCall;
use crate::types::interval::Interval;
use crate::types::model::Model;
use crate::types::verdict::{Anomaly, NonLinearizable};

/// Maximum number of writes that are looked at, summed over all observations.
const WORK_LIMIT: usize = 50_000_000;
/// Maximum number of repeated searches, and of steps in each.
const SEARCHES: usize = 4;
const STEPS: u64 = 1 << 17;

/// Returns the evidence for one instance of each anomaly of `operations` that is found besides that
/// of `first`.
pub(super) fn further(
    operations: &Operations<'_>,
    key: Option<&Value>,
    first: &NonLinearizable,
    meter: &Meter<'_>,
) -> Vec<NonLinearizable> {
    let (model, intervals) = operations.erased();
    let mut found = Vec::new();
    let mut seen = BTreeSet::from([first.anomaly]);
    let mut wrong = BTreeSet::from([first.operation]);
    let writes = Writes::of(&model, &intervals);
    for (position, interval) in
        (0..).zip(&intervals).filter(|(_, interval)| interval.completed.is_some())
    {
        if meter.check_time().is_err() {
            return found;
        }
        let prefix = Prefix::of(model, &intervals, position, meter);
        for bad_read in writes.bad_reads(position).take_while(|_| writes.work() < WORK_LIMIT) {
            wrong.insert(interval.operation);
            if seen.insert(reason::anomaly_of(&writes, position, &bad_read)) {
                found.push(explain_bad_read(&prefix, key, &writes, &bad_read));
            }
        }
        if writes.work() >= WORK_LIMIT {
            break;
        }
    }
    let mut blocked = first.operation;
    for _ in 0..SEARCHES {
        if !intervals
            .iter()
            .any(|interval| interval.operation == blocked && model.is_pure(&interval.call))
        {
            break;
        }
        let rest = intervals.iter().filter(|interval| {
            !(wrong.contains(&interval.operation) && model.is_pure(&interval.call))
        });
        let rest = Operations::of(&model, rest.cloned());
        let Outcome::NonLinearizable(impasse) =
            answer(&rest, Algorithm::Auto, meter, Turn::of(STEPS)).outcome
        else {
            break;
        };
        blocked = rest.intervals[impasse.blocked as usize].operation;
        if wrong.insert(blocked) {
            let evidence = explained(&rest, key, impasse, meter);
            if seen.insert(evidence.anomaly) {
                found.push(evidence);
            }
        }
    }
    found.extend(totals_out_of_bounds(model, &intervals, key, &mut seen, meter));
    found
}

/// After one lost increment, every read of a counter is wrong, so dropping a few does not reach the
/// next anomaly. This tries the reads that are out of bounds in a new way, each alone with the
/// updates.
fn totals_out_of_bounds(
    model: Erased<'_>,
    intervals: &[Interval<Call>],
    key: Option<&Value>,
    seen: &mut BTreeSet<Anomaly>,
    meter: &Meter<'_>,
) -> Vec<NonLinearizable> {
    let mut found = Vec::new();
    let mut searches = 0;
    let totals = (0..)
        .zip(intervals)
        .filter(|(_, interval)| matches!(model.role(&interval.call), Some(ClassCall::Total(_))));
    for (position, read) in totals.take(WORK_LIMIT / intervals.len().max(1)) {
        if searches == SEARCHES || meter.check_time().is_err() {
            break;
        }
        if anomaly::name(&model, intervals, position).is_none_or(|anomaly| seen.contains(&anomaly))
        {
            continue;
        }
        searches += 1;
        let rest = intervals.iter().filter(|interval| {
            interval.operation == read.operation || !model.is_pure(&interval.call)
        });
        let rest = Operations::of(&model, rest.cloned());
        if let Outcome::NonLinearizable(impasse) =
            answer(&rest, Algorithm::Auto, meter, Turn::of(STEPS)).outcome
        {
            let evidence = explained(&rest, key, impasse, meter);
            if seen.insert(evidence.anomaly) {
                found.push(evidence);
            }
        }
    }
    found
}
