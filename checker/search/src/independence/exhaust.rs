//! Tries all orders of a few operations.

use rustc_hash::FxHashSet;

use crate::budget::Exhausted;
use crate::compiled::{CallId, REFUSED, StateId};
use crate::oracle::{INITIAL, Oracle};
use crate::problem::NONE;
use crate::timeline::Op;

/// The greatest number of operations, one for each bit of a [`Configuration`].
pub(super) const OPERATIONS_LIMIT: usize = u128::BITS as usize;

/// A call that may take effect any number of times from some level on.
#[derive(Clone, Copy)]
pub(super) struct Free {
    pub call: CallId,
    pub start: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Legal,
    /// No order gets past the completion at this level.
    Stuck(u32),
    Undecided,
}

/// An operation that leaves the state as it is counts as `done` at once. It is not `spent`, so it
/// can still be applied elsewhere instead. That admits every real order.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Configuration {
    state: StateId,
    /// The level of the next completion, or `NONE` after the last.
    level: u32,
    done: u128,
    spent: u128,
}

/// Searches breadth first until it has tried about `limit` steps.
pub(super) fn exhaust(
    ops: &[Op],
    free: &[Free],
    limit: usize,
    oracle: &mut Oracle<'_>,
) -> Result<Outcome, Exhausted> {
    if ops.len() > OPERATIONS_LIMIT {
        return Ok(Outcome::Undecided);
    }
    let level_from = |level: u32| ops.iter().map(|op| op.end).filter(|&end| end >= level).min();
    let Some(level) = level_from(0).filter(|&level| level != NONE) else {
        return Ok(Outcome::Legal);
    };
    let mut layer = vec![Configuration { state: INITIAL, level, done: 0, spent: 0 }];
    let mut seen = FxHashSet::default();
    let mut furthest = level;
    let mut tried = 0;
    while !layer.is_empty() {
        if tried + layer.len() * free.len() > limit {
            return Ok(Outcome::Undecided);
        }
        // For each configuration, its moves: the bit of the operation if it has one, and the state.
        let all_moves = oracle.resolve(&layer, |oracle, from| {
            let level = from.level;
            let open = ops.iter().enumerate().filter(|&(number, op)| {
                from.spent >> number & 1 == 0 && (op.start..=op.end).contains(&level)
            });
            let open = open.map(|(number, op)| (1_u128 << number, op.call));
            let free = free.iter().filter(|free| free.start <= level).map(|free| (0, free.call));
            let asked =
                open.chain(free).map(|(bit, call)| Some((bit, oracle.ask(from.state, call)?)));
            asked.collect::<Vec<_>>().into_iter().collect::<Option<Vec<_>>>()
        })?;
        let mut next_layer = Vec::new();
        for (from, moves) in layer.into_iter().zip(all_moves) {
            tried += 1 + moves.len();
            let reads = moves.iter().filter(|&&(_, next)| next == from.state);
            let done = reads.fold(from.done, |done, &(bit, _)| done | bit);
            let changes = moves.iter().filter(|&&(_, next)| next != REFUSED && next != from.state);
            let changed = changes.map(|&(bit, state)| Configuration {
                state,
                done: done | bit,
                spent: from.spent | bit,
                ..from
            });
            next_layer.extend(changed.filter(|&next| seen.insert(next)));
            let due = ops.iter().position(|op| op.end == from.level).map_or(0, |due| 1 << due);
            if done & due != 0 {
                let level = level_from(from.level + 1).unwrap_or(NONE);
                let passed = Configuration { level, done, spent: from.spent | due, ..from };
                furthest = furthest.max(level);
                next_layer.extend(seen.insert(passed).then_some(passed));
            }
        }
        if furthest == NONE {
            return Ok(Outcome::Legal);
        }
        layer = next_layer;
    }
    Ok(Outcome::Stuck(furthest))
}
