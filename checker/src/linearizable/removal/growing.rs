//! Removal rules for registers with appends.
//!
//! Pure observations can be dropped alone. A change x (a write, compare-and-set or append) is
//! dropped together with every operation that can follow it *with no write in between* and may have
//! observed it. An operation may have observed x if it is a failed comparison, or if the value that
//! it observed starts with what x wrote or contains what x appended. Later appends may stay.
//!
//! A write is between x and an operation o if it was invoked after x completed, and completed
//! before o was invoked. A compare-and-set counts as a write, because the value that it stores does
//! not depend on the previous state.
//!
//! **Soundness.** Drop a set U that is closed under these bonds from a linearization. Let o be a
//! remaining observation, w the last write before it in the original (or the initial value), and A
//! the appends in between. If w and A remain, o finds the same value. If one of them, x, is in U,
//! then no write is between x and o, and o's value starts with w's and contains each append of A;
//! so o is in U, a contradiction. Writes are always legal. Appends are always legal if all values
//! of the history are of one [`Kind`]; if they are not, only pure calls are removable.
//!
//! To keep counterexamples readable, a change is also bonded to every observation whose value it
//! may have contributed to, even if a write lies between them. Otherwise a stale read would look
//! like a read of an unwritten value. Extra bonds never affect soundness.

use labrys_history::Value;

use super::{Observers, Removal, Writes, observed, written};
use crate::linearizable::polynomial::Kind;
use crate::types::class::ClassCall;
use crate::types::interval::Interval;

/// Work limit in steps: an amount per operation, plus a constant. See [`cost`].
const STEPS: (usize, usize) = (512, 1 << 16);

/// Returns `None` if the rules do not apply or give too many bonds.
pub(super) fn of_growing_register<C>(
    intervals: &[Interval<C>],
    initial: &Value,
    roles: &[ClassCall<'_>],
    limit: usize,
) -> Option<Removal> {
    Kind::of(initial, roles.iter().copied())?;
    let writes = Writes::of(intervals, roles);
    let mut observers = Observers::default();
    for (position, role) in (0..).zip(roles) {
        match role {
            ClassCall::Read(_) | ClassCall::CompareAndSet { .. } | ClassCall::CompareUnequal(_) => {
                observers.add(position, &intervals[position as usize]);
            }
            ClassCall::Write(_) | ClassCall::Append(_) => {}
            _ => return None,
        }
    }
    observers.sort();
    let mut bonds = Vec::new();
    let mut steps_left = STEPS.0 * roles.len() + STEPS.1;
    for (position, role) in (0..).zip(roles) {
        if written(role).is_none() && !super::is_append(role) {
            continue;
        }
        let interval = &intervals[position as usize];
        let overwritten_at = writes.overwritten_at(interval);
        for observer in observers.between(interval.invoked_at, u64::MAX) {
            let observation = &roles[observer as usize];
            steps_left = steps_left.checked_sub(cost(observation))?;
            let is_in_time = intervals[observer as usize].invoked_at <= overwritten_at;
            let is_bound = match observation {
                ClassCall::CompareUnequal(_) => is_in_time,
                _ => may_show(observation, role),
            };
            if observer != position && is_bound {
                bonds.push((position, observer));
            }
        }
        if bonds.len() > limit {
            return None;
        }
    }
    Some(Removal { removable: vec![true; roles.len()], bonds })
}

/// Returns the cost, in steps, of searching the value that `observation` saw for one change.
fn cost(observation: &ClassCall<'_>) -> usize {
    match observed(observation) {
        Some(Value::String(text)) => 1 + text.len() / 128,
        Some(Value::Vector(elements) | Value::List(elements)) => 1 + elements.len() / 8,
        _ => 1,
    }
}

/// Returns whether `change` may have contributed to the value that `observation` saw.
fn may_show(observation: &ClassCall<'_>, change: &ClassCall<'_>) -> bool {
    let Some(observed) = observed(observation) else { return true };
    match (observed, change) {
        (Value::String(observed), ClassCall::Append(Value::String(text))) => {
            observed.contains(&**text)
        }
        (Value::Vector(observed) | Value::List(observed), ClassCall::Append(element)) => {
            observed.contains(element)
        }
        (_, ClassCall::Append(_)) => false,
        (observed, change) => match (observed, written(change)) {
            (Value::String(observed), Some(Value::String(text))) => observed.starts_with(&**text),
            (
                Value::Vector(observed) | Value::List(observed),
                Some(Value::Vector(first) | Value::List(first)),
            ) => observed.starts_with(first),
            (observed, Some(first)) => first.is_nil() || observed == first,
            (_, None) => true,
        },
    }
}
