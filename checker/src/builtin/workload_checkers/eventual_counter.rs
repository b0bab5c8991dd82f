//! The checker `eventual-counter`, for a counter that is only eventually consistent, such as a
//! G-Counter or a PN-Counter.
//!
//! The operations are `add`, `increment`, `decrement` and `read`, as in the model `counter`. Reads
//! with the field `final` are made after the replicas had time to converge, usually one for each
//! replica.
//!
//! Anomalies:
//!
//! - `unexpected`: a read is above the greatest, or below the least, total that the updates invoked
//!   by then can produce.
//! - `lost`: a final read is not the sum of the acknowledged updates and any subset of the
//!   indeterminate ones.
//! - `diverged`: the counter only grows, and a final read is below an earlier read that is not
//!   final.
//!
//! The verdict is unknown if final reads disagree in some other way. An indeterminate update may
//! have taken effect between them, but the history does not show that the replicas converge.
//!
//! O(n log n), and O(n) more for each final read.

use labrys_history::{Operation, Value};

use super::{FINAL_FIELDS, is_marked_final};
use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Property, Texts, Time,
};
use crate::builtin::models::{Counter, CounterCall};
use crate::builtin::violations::Violations;
use crate::types::checker::CheckError;
use crate::types::initial::{Candidates, Initial};
use crate::types::model::Model;
use crate::types::verdict::{Anomaly, UnknownKind};

pub(crate) static EVENTUAL_COUNTER: Declaration = Declaration {
    name: "eventual-counter",
    description: "add, read: reads may be stale, but those with the field `final` show every \
        update; --initial NUMBER (default: 0)",
    functions: &[
        Function::update(&["add"]),
        Function::update(&["increment"]).requiring(&[]),
        Function::update(&["decrement"]).requiring(&[]),
        Function::query(&["read"]),
    ],
    fields: FINAL_FIELDS,
    keys: Keys::Independent,
    initial: InitialValue::Plain,
    inference: Inference::Candidates { candidates, is_plausible, open: None },
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::ByShape(is_shown_by),
    property: Property::Workload { check, implied_by: None },
    not_checked: &[],
};

/// An inclusive range of totals.
#[derive(Clone, Copy)]
pub(super) struct Range(pub i128, pub i128);

impl Range {
    /// Returns the range after an addition that may or may not be visible.
    fn widened(self, amount: i64) -> Range {
        Range(self.0 + i128::from(amount.min(0)), self.1 + i128::from(amount.max(0)))
    }

    pub(super) fn contains(self, total: i64) -> bool {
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

fn check(
    operations: &[Operation<'_>],
    initial: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    let counter = Counter::with_initial(&initial.of(None))?;
    let Calls { updates, reads } = Calls::of(&EVENTUAL_COUNTER, operations)?;
    let possible = possible_totals(counter.init(), &updates);
    for &(read, total) in &reads {
        violations.observe(1);
        let range = possible[begun_before(read, &updates)];
        if !range.contains(total) {
            violations.add(
                Anomaly::UnwrittenValue,
                &[read],
                &format!("a read returned {total}, but the updates until then allow only {range}"),
            );
        } else if is_marked_final(read) {
            check_final_read(read, total, counter.init(), (&updates, &reads), violations);
        }
    }
    let mut totals = reads.iter().filter(|(read, _)| is_marked_final(read)).map(|(_, total)| total);
    if let Some((first, other)) =
        totals.next().and_then(|first| Some((first, totals.find(|other| *other != first)?)))
    {
        violations.mark_unknown(
            UnknownKind::Incomplete,
            format!("convergence was not observed: final reads returned both {first} and {other}"),
        );
    }
    let mut last = operations.iter().filter(|operation| is_marked_final(operation)).peekable();
    if last.peek().is_none() || !last.all(has_total) {
        violations.mark_unknown(
            UnknownKind::Incomplete,
            "convergence was not observed: it needs reads with the field `final`, and all of them \
             must succeed"
                .to_owned(),
        );
    }
    Ok(())
}

/// The updates with their amounts, and the successful reads with their totals.
pub(super) struct Calls<'a, 'h> {
    pub updates: Vec<(&'a Operation<'h>, i64)>,
    pub reads: Vec<(&'a Operation<'h>, i64)>,
}

impl<'a, 'h> Calls<'a, 'h> {
    pub(super) fn of(
        model: &Declaration,
        operations: &'a [Operation<'h>],
    ) -> Result<Calls<'a, 'h>, CheckError> {
        let mut calls = Calls { updates: Vec::new(), reads: Vec::new() };
        for operation in operations {
            if model.function(operation.f()).is_none() {
                return Err(model.unknown_function(operation).into());
            }
            match Counter::default().meaning(operation)?.call() {
                Some((_, CounterCall::Add(amount) | CounterCall::AddAndTotal(amount, _))) => {
                    calls.updates.push((operation, amount))
                }
                Some((_, CounterCall::Total(total))) => calls.reads.push((operation, total)),
                None => {}
            }
        }
        Ok(calls)
    }
}

/// Returns the range of possible totals after each prefix of the updates.
pub(super) fn possible_totals(initial: i128, updates: Numbers<'_, '_>) -> Vec<Range> {
    let mut possible = vec![Range(initial, initial)];
    for (position, (_, amount)) in updates.iter().enumerate() {
        possible.push(possible[position].widened(*amount));
    }
    possible
}

/// Returns the number of updates that were invoked before `read` completed.
pub(super) fn begun_before(read: &Operation<'_>, updates: Numbers<'_, '_>) -> usize {
    updates.partition_point(|(update, _)| Some(update.invoked_at()) <= read.completed_at())
}

fn has_total(read: &Operation<'_>) -> bool {
    matches!(read.result(), Some(Value::Int(_)))
}

fn precedes(operation: &Operation<'_>, read: &Operation<'_>) -> bool {
    operation.is_ok() && operation.completed_at() < Some(read.invoked_at())
}

/// Returns the range of totals that a final read may return.
fn final_totals(initial: i128, read: &Operation<'_>, updates: Numbers<'_, '_>) -> Range {
    updates.iter().fold(Range(initial, initial), |range, &(update, amount)| {
        if precedes(update, read) {
            Range(range.0 + i128::from(amount), range.1 + i128::from(amount))
        } else {
            range.widened(amount)
        }
    })
}

/// Returns whether the operations are those of a counter, and some final read returned a number.
fn is_shown_by(operations: &[Operation<'_>]) -> bool {
    Calls::of(&EVENTUAL_COUNTER, operations).is_ok_and(|Calls { updates, reads }| {
        !updates.is_empty()
            && reads.iter().any(|(read, _)| is_marked_final(read) && has_total(read))
    })
}

/// Returns the initial values that put every read within its range.
fn candidates(operations: &[Operation<'_>]) -> Candidates {
    let Ok(Calls { updates, reads }) = Calls::of(&EVENTUAL_COUNTER, operations) else {
        return Candidates::all([]);
    };
    let possible = possible_totals(0, &updates);
    let of_reads =
        reads.iter().map(|&(read, total)| (total, possible[begun_before(read, &updates)]));
    let last = reads.iter().filter(|(read, _)| is_marked_final(read));
    let of_last = last.map(|&(read, total)| (total, final_totals(0, read, &updates)));
    initial_values(of_reads.chain(of_last))
}

/// Returns the initial values that explain some reads, each given as its total and the range that
/// the updates can have added by then.
pub(super) fn initial_values(reads: impl Iterator<Item = (i64, Range)>) -> Candidates {
    let initial =
        reads.map(|(total, added)| Range(i128::from(total) - added.1, i128::from(total) - added.0));
    let Some(Range(least, most)) = initial.reduce(|a, b| Range(a.0.max(b.0), a.1.min(b.1))) else {
        return Candidates::all([]);
    };
    // If no value suits all reads, the one that suits the most demanding read still gives better
    // evidence than 0.
    let [least, most] =
        [least, most.max(least)].map(|bound| bound.clamp(i64::MIN.into(), i64::MAX.into()) as i64);
    Candidates::all((least..=most).rev().map(Value::Int))
}

/// Returns whether `initial` is positive, and the first read exceeds what the updates until then
/// allow.
pub(super) fn is_plausible(operations: &[Operation<'_>], initial: &Value) -> bool {
    let Ok(Calls { updates, reads }) = Calls::of(&EVENTUAL_COUNTER, operations) else {
        return false;
    };
    let first = reads.iter().min_by_key(|(read, _)| read.completed_at());
    initial.as_int() > Some(0)
        && first.is_some_and(|&(read, total)| {
            i128::from(total) > possible_totals(0, &updates)[begun_before(read, &updates)].1
        })
}

/// Operations with their amounts or totals.
type Numbers<'a, 'h> = &'a [(&'a Operation<'h>, i64)];

fn check_final_read(
    read: &Operation<'_>,
    total: i64,
    initial: i128,
    (updates, reads): (Numbers<'_, '_>, Numbers<'_, '_>),
    violations: &mut Violations,
) {
    let is_before = |operation: &Operation<'_>| precedes(operation, read);
    let expected = final_totals(initial, read, updates);
    // The least total includes every negative update, so leaving one of those out adds its absolute
    // value.
    let optional = updates.iter().filter(|(update, _)| !is_before(update));
    let optional: Vec<i128> = optional.map(|(_, amount)| i128::from(*amount).abs()).collect();
    let earlier = reads
        .iter()
        .filter(|(other, _)| !is_marked_final(other) && is_before(other))
        .max_by_key(|(_, total)| *total);
    if !expected.contains(total) {
        violations.add(
            Anomaly::LostWrite,
            &[read],
            &format!("a final read returned {total}, but the updates add up to {expected}"),
        );
    } else if !is_subset_sum(i128::from(total) - expected.0, &optional, violations) {
        violations.add(
            Anomaly::LostWrite,
            &[read],
            &format!(
                "a final read returned {total}, but no choice of the indeterminate updates adds \
                 up to that"
            ),
        );
    } else if let Some((other, higher)) = earlier
        .filter(|(_, higher)| *higher > total && updates.iter().all(|(_, amount)| *amount >= 0))
    {
        violations.add(
            Anomaly::DivergingReads,
            &[other, read],
            &format!("a final read returned {total}, but an earlier read returned {higher}"),
        );
    }
}

/// Returns whether some of `amounts`, none of which is negative, add up to `target`. If there are
/// too many distinct sums to tell, marks the verdict as unknown and returns true.
fn is_subset_sum(target: i128, amounts: &[i128], violations: &mut Violations) -> bool {
    const MAX_RANGES: usize = 10_000;
    // With small amounts first, the sums usually merge into a few ranges.
    let mut amounts = amounts.to_vec();
    amounts.sort_unstable();
    let unit =
        amounts.iter().fold(0, |divisor, amount| greatest_common_divisor(divisor, *amount)).max(1);
    let mut sums = vec![Range(0, 0)];
    for amount in amounts.iter().map(|amount| amount / unit) {
        let mut all: Vec<Range> =
            sums.iter().flat_map(|sum| [*sum, Range(sum.0 + amount, sum.1 + amount)]).collect();
        all.sort_unstable_by_key(|range| range.0);
        all.dedup_by(|next, kept| {
            let is_adjacent = next.0 <= kept.1 + 1;
            if is_adjacent {
                kept.1 = kept.1.max(next.1);
            }
            is_adjacent
        });
        if all.len() > MAX_RANGES {
            violations.mark_unknown(
                UnknownKind::Limit,
                "the indeterminate updates allow too many distinct totals to check the final reads"
                    .to_owned(),
            );
            return true;
        }
        sums = all;
    }
    target % unit == 0 && sums.iter().any(|sum| (sum.0..=sum.1).contains(&(target / unit)))
}

fn greatest_common_divisor(a: i128, b: i128) -> i128 {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}
