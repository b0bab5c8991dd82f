//! The checker `eventual-counter`, for a counter that is only eventually consistent, such as a G-Counter or a PN-Counter.
//!
//! The operations are `add`, `increment`, `decrement` and `read`, as in the model `counter`. Reads with the field `final` are
//! made after the replicas had time to converge, usually one for each replica.
//!
//! | anomaly | description |
//! | --- | --- |
//! | `unexpected` | a read is above the greatest, or below the least, total that the updates invoked by then can produce |
//! | `lost` | a final read differs from the sum of the acknowledged updates by more than the indeterminate ones explain |
//! | `diverged` | the counter only grows, and a final read is below an earlier read that is not final |
//!
//! O(n log n).

use labrys_history::{Completion, Operation, Value};

use super::findings::Findings;
use super::is_marked_final;
use crate::checker::CheckError;
use crate::initial::Initial;
use crate::model::Model;
use crate::models::{Counter, CounterCall, unknown_function};

const NAME: &str = "eventual-counter";

/// An inclusive range of totals.
#[derive(Clone, Copy)]
struct Range(i128, i128);

impl Range {
    /// Returns the range after an addition that may or may not be visible.
    fn widened(self, amount: i64) -> Range {
        Range(self.0 + i128::from(amount.min(0)), self.1 + i128::from(amount.max(0)))
    }

    fn contains(self, total: i64) -> bool {
        (self.0..=self.1).contains(&total.into())
    }
}

impl std::fmt::Display for Range {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0 == self.1 {
            write!(formatter, "{}", self.0)
        } else {
            write!(formatter, "{} to {}", self.0, self.1)
        }
    }
}

pub(super) fn check(
    operations: &[Operation<'_>],
    initial: &Initial,
    findings: &mut Findings,
) -> Result<(), CheckError> {
    let counter = Counter::with_initial(&initial.of(None))?;
    let (mut updates, mut reads) = (Vec::new(), Vec::new());
    for operation in operations {
        match counter.meaning(operation)?.call() {
            Some((_, CounterCall::Add(amount))) => updates.push((operation, amount)),
            Some((_, CounterCall::Total(total))) => reads.push((operation, total)),
            Some(_) => {
                return Err(unknown_function(NAME, operation, "add, increment, decrement, read").into());
            }
            None => {}
        }
    }
    // The range of possible totals after each prefix of the updates.
    let mut possible = vec![Range(counter.init(), counter.init())];
    for (position, (_, amount)) in updates.iter().enumerate() {
        possible.push(possible[position].widened(*amount));
    }
    for &(read, total) in &reads {
        findings.observe(1);
        let range =
            possible[updates.partition_point(|(update, _)| Some(update.invoked_at()) <= read.completed_at())];
        if !range.contains(total) {
            findings.add(
                "unexpected",
                &[read],
                &format!("a read returned {total}, but the updates until then allow only {range}"),
            );
        } else if is_marked_final(read) {
            check_final_read(read, total, counter.init(), (&updates, &reads), findings);
        }
    }
    let has_result =
        |read: &Operation<'_>| matches!(read.completion(), Completion::Ok { value: Value::Int(_), .. });
    let mut last = operations.iter().filter(|operation| is_marked_final(operation)).peekable();
    if last.peek().is_none() || !last.all(has_result) {
        findings.mark_unknown("convergence was not observed: it needs reads with the field `final`, and all of them must succeed".to_owned());
    }
    Ok(())
}

/// Operations with their amounts or totals.
type Numbers<'a, 'h> = &'a [(&'a Operation<'h>, i64)];

fn check_final_read(
    read: &Operation<'_>,
    total: i64,
    initial: i128,
    (updates, reads): (Numbers<'_, '_>, Numbers<'_, '_>),
    findings: &mut Findings,
) {
    let is_before = |operation: &Operation<'_>| {
        matches!(operation.completion(), Completion::Ok { .. })
            && operation.completed_at() < Some(read.invoked_at())
    };
    let expected =
        updates.iter().fold(Range(initial, initial), |range, &(update, amount)| match is_before(update) {
            true => Range(range.0 + i128::from(amount), range.1 + i128::from(amount)),
            false => range.widened(amount),
        });
    let earlier = reads
        .iter()
        .filter(|(other, _)| !is_marked_final(other) && is_before(other))
        .max_by_key(|(_, total)| *total);
    if !expected.contains(total) {
        findings.add(
            "lost",
            &[read],
            &format!("a final read returned {total}, but the updates add up to {expected}"),
        );
    } else if let Some((other, higher)) =
        earlier.filter(|(_, higher)| *higher > total && updates.iter().all(|(_, amount)| *amount >= 0))
    {
        findings.add(
            "diverged",
            &[other, read],
            &format!("a final read returned {total}, but an earlier read returned {higher}"),
        );
    }
}
