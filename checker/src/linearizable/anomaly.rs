//! Names the anomaly of a non-linearizable partition.
//!
//! The name follows from the role of the operation that cannot be linearized and, for some roles, from one pass over the
//! operations before it. The name describes the symptom and never affects a verdict. The module `reason` chooses a more specific name
//! for reads of registers and sets.

use labrys_history::Value;

use super::erased::{Call, Erased};
use crate::class::{Class, Role};
use crate::interval::Interval;
use crate::model::Model;

/// An operation that was invoked before the offending one completed.
struct Earlier<'c> {
    role: Role<'c>,
    /// Whether it completed before the offending one was invoked.
    precedes: bool,
    is_completed: bool,
}

/// Returns the name of the anomaly, or `None` if the model gives the operation at `blocked` no role. O(n).
pub(super) fn name(model: &Erased<'_>, intervals: &[Interval<Call>], blocked: u32) -> Option<&'static str> {
    let offending = &intervals[blocked as usize];
    let ended_at = offending.completed?.at;
    let earlier = intervals.iter().filter(|other| other.invoked_at <= ended_at).filter_map(|other| {
        let precedes = other.completed.is_some_and(|completed| completed.at < offending.invoked_at);
        Some(Earlier { role: model.role(&other.call)?, precedes, is_completed: other.completed.is_some() })
    });
    Some(match model.role(&offending.call)? {
        Role::Read(value) => of_list(value, earlier)?,
        Role::CompareAndSet { .. } => "Impossible compare-and-set",
        Role::CompareUnequal(_) => "Spurious compare-and-set failure",
        Role::Remove(value) if model.class()? != Class::Set => of_removal(value, earlier),
        Role::Empty | Role::Contains(_, false) => "Missing element",
        Role::Contains(_, true) => "Unexpected element",
        Role::Total(total) | Role::AddAndTotal(_, total) => of_total(total, earlier)?,
        Role::Send(..) => "Inconsistent offset",
        Role::Poll(..) => "Inconsistent poll",
        Role::Acquire(..) => "Mutual exclusion violation",
        Role::Release(..) | Role::Unheld => "Lost lock",
        Role::Denied => "Spurious lock denial",
        _ => return None,
    })
}

/// Recognizes a read that lacks a completed append. Applies only if the register is never overwritten.
fn of_list<'c>(list: &Value, earlier: impl Iterator<Item = Earlier<'c>>) -> Option<&'static str> {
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
    is_missing.then_some("Missing append")
}

fn of_removal<'c>(value: &Value, earlier: impl Iterator<Item = Earlier<'c>>) -> &'static str {
    let (mut insertions, mut removals) = (0, 0);
    for other in earlier {
        insertions += usize::from(other.role == Role::Insert(value));
        removals += usize::from(other.role == Role::Remove(value) && other.is_completed);
    }
    match insertions {
        0 => "Unexpected element",
        _ if removals > insertions => "Duplicate delivery",
        _ => "Out-of-order delivery",
    }
}

/// Compares a read of a grow-only counter with the lower and upper bounds that real-time order implies.
fn of_total<'c>(total: i64, earlier: impl Iterator<Item = Earlier<'c>>) -> Option<&'static str> {
    let (mut certain, mut possible) = (0, 0);
    for other in earlier {
        let (Role::Add(amount) | Role::AddAndTotal(amount, _)) = other.role else { continue };
        let amount = i128::from(u64::try_from(amount).ok()?);
        possible += amount;
        certain += if other.precedes { amount } else { 0 };
    }
    match i128::from(total) {
        total if total < certain => Some("Missing increment"),
        total if total > possible => Some("Extra increment"),
        _ => None,
    }
}
