//! Names the anomaly of a non-linearizable partition.
//!
//! The name follows from the role of the operation that cannot be linearized and, for some roles,
//! from one pass over the operations before it. The name describes the symptom and never affects a
//! verdict. The module `reason` names the anomalies of registers, maps and sets, and of models
//! without roles.

use labrys_history::Value;

use super::erased::{Call, Erased};
use crate::types::class::{Class, Role};
use crate::types::interval::Interval;
use crate::types::model::Model;
use crate::types::verdict::Anomaly;

/// An operation that was invoked before the offending one completed.
struct Earlier<'c> {
    role: Role<'c>,
    /// Whether it completed before the offending one was invoked.
    precedes: bool,
    is_completed: bool,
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
            let precedes =
                other.completed.is_some_and(|completed| completed.at < offending.invoked_at);
            Some(Earlier {
                role: model.role(&other.call)?,
                precedes,
                is_completed: other.completed.is_some(),
            })
        });
    Some(match model.role(&offending.call)? {
        Role::Read(value) => of_list(value, earlier)?,
        Role::CompareAndSet { .. } => Anomaly::ImpossibleCas,
        Role::CompareUnequal(_) => Anomaly::SpuriousCasFailure,
        Role::Remove(value) if model.class()? != Class::Set => of_removal(value, earlier),
        Role::Empty | Role::Contains(_, false) => Anomaly::MissingElement,
        Role::Contains(_, true) => Anomaly::UnexpectedElement,
        Role::Total(total) | Role::AddAndTotal(_, total) => of_total(total, earlier)?,
        Role::Send(..) => Anomaly::InconsistentOffset,
        Role::Poll(..) => Anomaly::InconsistentPoll,
        Role::Acquire(..) => Anomaly::MutualExclusion,
        Role::Release(..) | Role::Unheld => Anomaly::LostLock,
        Role::Denied => Anomaly::SpuriousLockDenial,
        _ => return None,
    })
}

/// Recognizes a read that lacks a completed append. Applies only if the register is never
/// overwritten.
fn of_list<'c>(list: &Value, earlier: impl Iterator<Item = Earlier<'c>>) -> Option<Anomaly> {
    let has = |part: &Value| match (list.as_text(), part.as_text()) {
        (Some(text), Some(part)) => text.contains(part),
        _ => list.as_sequence().is_some_and(|elements| elements.contains(part)),
    };
    let mut is_missing = false;
    for other in earlier {
        match other.role {
            Role::Append(part) => is_missing = is_missing || other.precedes && !has(part),
            role if !role.is_pure() => return None,
            _ => {}
        }
    }
    is_missing.then_some(Anomaly::MissingAppend)
}

fn of_removal<'c>(value: &Value, earlier: impl Iterator<Item = Earlier<'c>>) -> Anomaly {
    let mut insertions = 0;
    let mut removals = 0;
    for other in earlier {
        insertions += usize::from(other.role == Role::Insert(value));
        removals += usize::from(other.role == Role::Remove(value) && other.is_completed);
    }
    match insertions {
        0 => Anomaly::UnexpectedElement,
        _ if removals > insertions => Anomaly::DuplicateDelivery,
        _ => Anomaly::OutOfOrderDelivery,
    }
}

/// Compares a read of a grow-only counter with the lower and upper bounds that real-time order
/// implies.
fn of_total<'c>(total: i64, earlier: impl Iterator<Item = Earlier<'c>>) -> Option<Anomaly> {
    let mut certain = 0;
    let mut possible = 0;
    for other in earlier {
        let (Role::Add(amount) | Role::AddAndTotal(amount, _)) = other.role else { continue };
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
