//! Names the anomaly of a non-linearizable partition.
//!
//! The name follows from the role of the operation that cannot be linearized and, for some roles,
//! from one pass over the operations before it. The name describes the symptom and never affects a
//! verdict. The module `reason` names the anomalies of registers, maps and sets, and of models
//! without roles.

use labrys_history::Value;
use rustc_hash::{FxHashMap, FxHashSet};

use super::erased::{Call, Erased};
use crate::types::class::{Class, ClassCall};
use crate::types::interval::Interval;
use crate::types::model::Model;
use crate::types::verdict::Anomaly;

/// An operation that was invoked before the offending one completed.
struct Earlier<'c> {
    role: ClassCall<'c>,
    /// Whether it completed before the offending one was invoked.
    precedes: bool,
    invoked_at: u64,
    completed_at: Option<u64>,
}

/// Returns the anomaly, or `None` if the model gives the operation at `blocked` no role. O(n).
pub(super) fn name(
    model: &Erased<'_>,
    intervals: &[Interval<Call>],
    blocked: u32,
) -> Option<Anomaly> {
    let offending = &intervals[blocked as usize];
    let ended_at = offending.completed?.at;
    let earlier =
        intervals.iter().filter(|other| other.invoked_at <= ended_at).filter_map(|other| {
            Some(Earlier {
                role: model.role(&other.call)?,
                precedes: other.precedes(offending),
                invoked_at: other.invoked_at,
                completed_at: other.completed_at(),
            })
        });
    Some(match model.role(&offending.call)? {
        ClassCall::Read(value) => {
            let Class::Register { initial } = model.class()? else { return None };
            of_list(value, &initial, earlier)?
        }
        ClassCall::CompareAndSet { .. } => Anomaly::ImpossibleCas,
        ClassCall::CompareUnequal(_) => Anomaly::SpuriousCasFailure,
        ClassCall::Remove(value) if model.class()? != Class::Set => of_removal(value, earlier)?,
        ClassCall::Empty | ClassCall::Contains(_, false) => Anomaly::MissingElement,
        ClassCall::Contains(_, true) => Anomaly::UnexpectedElement,
        ClassCall::Total(total) | ClassCall::AddAndTotal(_, total) => of_total(total, earlier)?,
        ClassCall::Send(..) => Anomaly::InconsistentOffset,
        ClassCall::Poll(from, records, _) => of_poll(from, records, earlier),
        ClassCall::Acquire(..) => Anomaly::MutualExclusion,
        ClassCall::Release(..) | ClassCall::Unheld => Anomaly::LostLock,
        ClassCall::Denied => Anomaly::SpuriousLockDenial,
        _ => return None,
    })
}

/// Names a read of a list or text by what it lacks, repeats, invents or reorders. Applies only if
/// the register is never overwritten.
fn of_list<'c>(
    list: &Value,
    initial: &Value,
    earlier: impl Iterator<Item = Earlier<'c>>,
) -> Option<Anomaly> {
    let elements = list.as_sequence().unwrap_or_default();
    let read: FxHashSet<&Value> = elements.iter().collect();
    let has = |part: &Value| match (list.as_text(), part.as_text()) {
        (Some(text), Some(part)) => text.contains(part),
        _ => read.contains(part),
    };
    let mut added: Vec<&Value> = initial.as_sequence().unwrap_or_default().iter().collect();
    let mut times = FxHashMap::default();
    let mut is_missing = false;
    for other in earlier {
        match other.role {
            ClassCall::Append(part) => {
                is_missing = is_missing || other.precedes && !has(part);
                added.push(part);
                times.insert(part, (other.invoked_at, other.completed_at));
            }
            role if !role.is_pure() => return None,
            _ => {}
        }
    }
    if is_missing {
        return Some(Anomaly::MissingAppend);
    }
    if added.is_empty() {
        return None;
    }
    let mut latest_start = 0;
    let is_reordered = times.len() == added.len()
        && elements.iter().filter_map(|element| times.get(element)).any(|&(start, end)| {
            latest_start = start.max(latest_start);
            end.is_some_and(|end| end < latest_start)
        });
    surplus(elements.iter(), added, Anomaly::DuplicateElement, Anomaly::UnexpectedElement)
        .or(is_reordered.then_some(Anomaly::ReorderedElements))
}

/// Names a poll by the records that it repeats, invents or lacks.
fn of_poll<'c>(
    from: u64,
    records: &[(u64, Value)],
    earlier: impl Iterator<Item = Earlier<'c>>,
) -> Anomaly {
    let polled: FxHashSet<&Value> = records.iter().map(|(_, value)| value).collect();
    let last = records.last().map_or(u64::MAX, |(offset, _)| *offset);
    let mut sent = Vec::new();
    let mut is_skipped = false;
    for other in earlier {
        let ClassCall::Send(value, offset) = other.role else { continue };
        sent.push(value);
        let is_due = other.precedes && offset.is_some_and(|at| (from..=last).contains(&at));
        is_skipped |= is_due && !polled.contains(value);
    }
    let values = records.iter().map(|(_, value)| value);
    let other = if is_skipped { Anomaly::SkippedRecord } else { Anomaly::InconsistentPoll };
    surplus(values, sent, Anomaly::DuplicateRecord, Anomaly::UnexpectedRecord).unwrap_or(other)
}

/// Returns `invented` if a `read` value was never `added`, and `repeated` if it was less often.
fn surplus<'v>(
    mut read: impl Iterator<Item = &'v Value>,
    added: Vec<&'v Value>,
    repeated: Anomaly,
    invented: Anomaly,
) -> Option<Anomaly> {
    let mut left: FxHashMap<&Value, usize> = FxHashMap::default();
    for value in added {
        *left.entry(value).or_default() += 1;
    }
    read.find_map(|value| match left.get_mut(value) {
        None => Some(invented),
        Some(0) => Some(repeated),
        Some(times) => {
            *times -= 1;
            None
        }
    })
}

/// Names a `removal` that passed over the values of `inserts`. One of them is lost if no operation
/// can have got it, although a later removal found the container empty or, in a queue, returned a
/// newer value.
pub(super) fn of_passed(
    model: &Erased<'_>,
    intervals: &[Interval<Call>],
    removal: u32,
    inserts: &[u32],
) -> Anomaly {
    let role = |position: u32| model.role(&intervals[position as usize].call);
    let roles = || intervals.iter().filter_map(|other| Some((other, model.role(&other.call)?)));
    let ended_at = intervals[removal as usize].completed_at();
    let is_lost = |&insert: &u32| {
        let Some(ClassCall::Insert(value)) = role(insert) else { return false };
        let inserted_at = intervals[insert as usize].completed_at();
        let older: FxHashSet<&Value> = roles()
            .filter(|(other, _)| Some(other.invoked_at) <= inserted_at)
            .filter_map(
                |(_, role)| if let ClassCall::Insert(value) = role { Some(value) } else { None },
            )
            .collect();
        let passes = |role: &ClassCall<'_>| match role {
            ClassCall::Remove(got) => model.class() == Some(Class::Queue) && !older.contains(got),
            role => *role == ClassCall::Empty,
        };
        let later =
            roles().filter(|(other, role)| Some(other.invoked_at) > ended_at && passes(role));
        let Some(passed_at) = later.filter_map(|(other, _)| other.completed_at()).min() else {
            return false;
        };
        // A removal that timed out may have taken it.
        !roles().any(|(other, role)| {
            role == ClassCall::Remove(value)
                || (role == ClassCall::RemoveAny && other.invoked_at <= passed_at)
        })
    };
    if inserts.first().is_some_and(is_lost) {
        Anomaly::LostMessage
    } else if role(removal) == Some(ClassCall::Empty) {
        Anomaly::MissingElement
    } else {
        Anomaly::OutOfOrderDelivery
    }
}

/// Names a removal by how often its value was inserted and removed. If those counts fit, they do
/// not tell a reordering from a loss.
fn of_removal<'c>(value: &Value, earlier: impl Iterator<Item = Earlier<'c>>) -> Option<Anomaly> {
    let mut insertions = 0;
    let mut removals = 0;
    for other in earlier {
        insertions += usize::from(other.role == ClassCall::Insert(value));
        removals +=
            usize::from(other.role == ClassCall::Remove(value) && other.completed_at.is_some());
    }
    match insertions {
        0 => Some(Anomaly::UnexpectedElement),
        _ => (removals > insertions).then_some(Anomaly::DuplicateDelivery),
    }
}

/// Compares a read of a grow-only counter with the lower and upper bounds that real-time order
/// implies.
fn of_total<'c>(total: i64, earlier: impl Iterator<Item = Earlier<'c>>) -> Option<Anomaly> {
    let mut certain = 0;
    let mut possible = 0;
    for other in earlier {
        let (ClassCall::Add(amount) | ClassCall::AddAndTotal(amount, _)) = other.role else {
            continue;
        };
        let amount = i128::from(u64::try_from(amount).ok()?);
        possible += amount;
        certain += if other.precedes { amount } else { 0 };
    }
    match i128::from(total) {
        total if total < certain => Some(Anomaly::MissingIncrement),
        total if total > possible => Some(Anomaly::ExtraIncrement),
        _ => None,
    }
}
