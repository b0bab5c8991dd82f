//! The bounds that real time sets on the totals of a counter.
//!
//! Take an *anchor*: the initial value, or a total that was returned before an operation began.
//! The operation's total is at least the anchor's, plus the increments that lie wholly between the
//! two, plus all decrements that may lie between them. The upper bound is symmetric.

use labrys_search::compiled::CallId;
use labrys_search::problem::Problem;

use super::minimal::Prefix;
use crate::types::class::{Class, ClassCall};
use crate::types::model::Model;

/// How far a total is beyond its bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Error {
    /// Negative if it is too low.
    pub by: i128,
    /// The position of the operation that is the anchor, if there is one to name.
    pub anchor: Option<u32>,
}

impl Error {
    /// Forgets an anchor that is not among `positions`, which are all that a reader will see.
    pub fn anchored_in(self, positions: &[u32]) -> Error {
        Error { anchor: self.anchor.filter(|anchor| positions.contains(anchor)), ..self }
    }
}

/// Returns the first level at which a total is out of bounds. O(n).
pub(super) fn first_out_of_bounds(
    roles: &[ClassCall<'_>],
    problem: &Problem,
) -> Option<(u32, Error)> {
    let errors = [1, -1].into_iter().filter_map(|sign| first_too_low(roles, problem, sign));
    errors.min_by_key(|(level, _)| *level)
}

/// Returns the error of the blocked operation, if it returned a total that is out of bounds.
pub(super) fn error_of_blocked(prefix: &Prefix<'_>) -> Option<Error> {
    let Prefix { model, intervals, ending, meter, .. } = *prefix;
    model.class().filter(|class| *class == Class::Counter)?;
    let problem = Problem::new(&model, intervals, meter).ok()?;
    let roles = problem.calls.calls.iter().map(|call| model.role(call));
    let (level, error) = first_out_of_bounds(&roles.collect::<Option<Vec<_>>>()?, &problem)?;
    (problem.completes_at(level) == ending.blocked).then_some(error)
}

/// What an anchor adds to the bound.
#[derive(Clone, Copy, Default)]
struct Anchor {
    value: i128,
    position: Option<u32>,
}

impl Anchor {
    fn plus(self, more: i128) -> Anchor {
        Anchor { value: self.value + more, ..self }
    }

    /// Prefers `self` at a tie.
    fn or_higher(self, other: Anchor) -> Anchor {
        if other.value > self.value { other } else { self }
    }
}

/// What is known when an operation is invoked.
#[derive(Clone, Copy, Default)]
struct Known {
    /// The sums of the increments, and of the decrements, that have completed.
    increments: i128,
    decrements: i128,
    /// The highest anchor, without the increments after it.
    anchor: Anchor,
    /// The same, if the increments that were invoked before it are taken out of `increments`.
    anchor_beside_increments: Anchor,
}

/// Returns the first level whose total is below its bound, if all numbers are multiplied by `sign`.
fn first_too_low(roles: &[ClassCall<'_>], problem: &Problem, sign: i128) -> Option<(u32, Error)> {
    let parts = |call: CallId| {
        let (amount, total) = match roles[call as usize] {
            ClassCall::Add(amount) => (amount, None),
            ClassCall::AddAndTotal(amount, total) => (amount, Some(total)),
            ClassCall::Total(total) => (0, Some(total)),
            _ => (0, None),
        };
        (sign * i128::from(amount), total.map(|total| sign * i128::from(total)))
    };
    let mut crashed_decrements = vec![0; problem.completes.len() + 1];
    for group in &problem.groups {
        for &arrival in &group.arrivals {
            crashed_decrements[arrival as usize] += parts(group.call).0.min(0);
        }
    }
    let mut known = Known::default();
    // For the operation in each slot.
    let mut at_invocation = vec![known; problem.slots];
    // An increment that has crashed never raises the bound.
    let (mut invoked_increments, mut invoked_decrements) = (0, 0);
    for (level, &completing) in (0..).zip(&problem.completes) {
        invoked_decrements += crashed_decrements[level as usize];
        for entry in problem.arriving(level).map(|entry| problem.entries[entry as usize]) {
            let (amount, _) = parts(entry.call);
            invoked_increments += amount.max(0);
            invoked_decrements += amount.min(0);
            at_invocation[entry.slot as usize] = known;
        }
        let entry = problem.entries[completing as usize];
        let (amount, total) = parts(entry.call);
        if let Some(total) = total {
            let before = at_invocation[entry.slot as usize];
            let reached =
                before.anchor_beside_increments.plus(before.increments).or_higher(before.anchor);
            let least = reached.value + invoked_decrements + amount.max(0);
            if total < least {
                return Some((
                    level,
                    Error { by: sign * (total - least), anchor: reached.position },
                ));
            }
            let position = Some(problem.completes_at(level));
            let anchor = Anchor { value: total - before.decrements, position };
            known.anchor = known.anchor.or_higher(anchor);
            known.anchor_beside_increments =
                known.anchor_beside_increments.or_higher(anchor.plus(-invoked_increments));
        }
        known.increments += amount.max(0);
        known.decrements += amount.min(0);
    }
    None
}
