//! Locates the violation that a polynomial algorithm found.
//!
//! **The shortest prefix.** A prefix ends with a completion. Operations completed by then are
//! required; those in flight are optional, and have the results that they returned later. If a
//! prefix is not linearizable, then neither is any longer prefix. Proof: cut an order of the longer
//! prefix after the last required operation of the shorter one. The result is legal, and every
//! operation in it was invoked within the shorter prefix, because one invoked later follows all
//! required ones. Bisection therefore finds the shortest non-linearizable prefix with O(log n) runs
//! of the algorithm.
//!
//! **The order before the violation** is the algorithm's linearization of the longest linearizable
//! prefix. It contains all completed operations of that prefix, but not necessarily as many
//! operations in flight as possible.

use labrys_search::budget::Meter;

use super::{Answer, Partition, Wanted};
use crate::linearizable::impasse::{Impasse, Order, guarded};
use crate::types::interval::Interval;
use crate::types::verdict::{CutShort, ExplanationPart};

/// Finds the shortest non-linearizable prefix or, if the budget runs out, the shortest prefix known
/// by then to be non-linearizable. Returns `None` if the algorithm cannot decide some prefix.
pub(crate) fn impasse<C>(
    intervals: &[Interval<C>],
    partition: &Partition<'_>,
    meter: &Meter<'_>,
) -> Option<Impasse> {
    let mut cut_short = Vec::new();
    let prefixes = Prefixes::of(intervals, partition);
    let mut bounds = Bounds { possible: 0, impossible: prefixes.by_completion.len() };
    let found = guarded(ExplanationPart::ShortestPrefix, &mut cut_short, || {
        prefixes.narrow(&mut bounds, meter)
    });
    let order = match found {
        Some(order) => Some(order?),
        None => None,
    };
    let order = order.map(|mut positions: Vec<u32>| {
        while positions
            .last()
            .is_some_and(|&position| intervals[position as usize].completed.is_none())
        {
            positions.pop();
        }
        Order { positions, is_longest: false }
    });
    if order.is_none() {
        let reason = cut_short.first().map(|why: &CutShort| why.reason.clone()).unwrap_or_default();
        cut_short.push(CutShort { part: ExplanationPart::LongestLinearization, reason });
    }
    let blocked = *prefixes.by_completion.get(bounds.impossible.checked_sub(1)?)?;
    Some(Impasse { blocked, order, cut_short })
}

/// Prefix lengths, in completions, that are known to be linearizable and non-linearizable.
struct Bounds {
    possible: usize,
    impossible: usize,
}

/// The prefixes of a partition, identified by their number of completions.
struct Prefixes<'p, 'c> {
    partition: &'p Partition<'c>,
    /// Positions of the completed operations, in order of completion.
    by_completion: Vec<u32>,
    /// Each operation's index in `by_completion`, or `u32::MAX`.
    rank: Vec<u32>,
}

impl<'p, 'c> Prefixes<'p, 'c> {
    fn of<C>(intervals: &[Interval<C>], partition: &'p Partition<'c>) -> Prefixes<'p, 'c> {
        let mut completions: Vec<(u64, u64, u32)> = (0..)
            .zip(intervals)
            .filter_map(|(position, interval)| {
                interval.completed.map(|completed| (completed.at, completed.index, position))
            })
            .collect();
        completions.sort_unstable();
        let mut rank = vec![u32::MAX; intervals.len()];
        for (number, &(_, _, position)) in (0..).zip(&completions) {
            rank[position as usize] = number;
        }
        let by_completion = completions.into_iter().map(|(_, _, position)| position).collect();
        Prefixes { partition, by_completion, rank }
    }

    /// Bisects until the bounds are adjacent, and returns an order of the longest linearizable
    /// prefix. Returns `None` if the algorithm cannot decide some prefix.
    fn narrow(&self, bounds: &mut Bounds, meter: &Meter<'_>) -> Result<Option<Vec<u32>>, String> {
        while bounds.impossible - bounds.possible > 1 {
            meter.check_time().map_err(|why| why.to_string())?;
            let middle = bounds.possible + (bounds.impossible - bounds.possible) / 2;
            match self.decide(middle, Wanted::Existence) {
                None => return Ok(None),
                Some(Some(_)) => bounds.possible = middle,
                Some(None) => bounds.impossible = middle,
            }
        }
        if bounds.possible == 0 {
            return Ok(Some(Vec::new()));
        }
        meter.check_time().map_err(|why| why.to_string())?;
        Ok(self.decide(bounds.possible, Wanted::Order).flatten())
    }

    /// Returns `None` if the algorithm cannot decide this prefix, and otherwise its linearization,
    /// if any.
    fn decide(&self, completions: usize, order: Wanted) -> Option<Option<Vec<u32>>> {
        let is_required = |position: u32| (self.rank[position as usize] as usize) < completions;
        match self.partition.decide_prefix(
            self.by_completion[completions - 1],
            is_required,
            order,
        )? {
            Answer::Linearizable(order) => Some(Some(order)),
            Answer::NonLinearizable => Some(None),
        }
    }
}
