//! Counters whose increments all have the same positive amount. O(n log n), using [`Counting`].
//!
//! With different amounts, even explaining one total is the subset-sum problem, so those histories
//! go to the general search. With a single amount d, the counter takes the values 0, d, 2d, …, and
//! increments differ only in their timing. A total that is negative or not a multiple of d is a
//! violation. A read that returned v × d saw exactly v increments.
//!
//! An increment that is in flight at the end of a prefix may have a known total. Suppose that all
//! increments return totals. Then the one in flight took effect if and only if a completed
//! operation shows that the counter reached its total, and no other increment has that total. If
//! several increments in flight have the same total, the one invoked first is used. If some
//! increments return no total, one of them could have produced that total instead, and the general
//! search decides.

use super::counting::{Counting, Reader};
use super::ranks::Ranked;
use super::{Answer, ClassInterval, RankAlgorithm, Wanted};
use crate::types::class::ClassCall;

pub(super) struct Counter {
    /// Totals are in units of the increment.
    counting: Counting,
    /// Operations with a total that the counter can never have.
    impossible: Vec<u32>,
}

impl Counter {
    /// Returns `None` if the history does not meet the preconditions.
    pub fn new(operations: &[ClassInterval<'_>]) -> Option<Counter> {
        let addend = operations.iter().find_map(|operation| match operation.call {
            Some(ClassCall::Add(addend) | ClassCall::AddAndTotal(addend, _)) => Some(addend),
            _ => None,
        });
        let addend = addend.unwrap_or(1);
        if addend <= 0 {
            return None;
        }
        let mut counter = Counter { counting: Counting::default(), impossible: Vec::new() };
        for (position, operation) in (0_u32..).zip(operations) {
            let (total, is_addition) = match operation.call? {
                ClassCall::Add(number) if number == addend => {
                    counter.counting.adds.push(position);
                    continue;
                }
                ClassCall::AddAndTotal(number, total) if number == addend => (total, true),
                ClassCall::Total(total) => (total, false),
                _ => return None,
            };
            let least = if is_addition { addend } else { 0 };
            // A total that needs more increments than there are operations is impossible too.
            match u32::try_from(total / addend) {
                Ok(times)
                    if total % addend == 0
                        && total >= least
                        && times as usize <= operations.len() =>
                {
                    if is_addition {
                        counter.counting.numbered.push((position, times));
                    } else {
                        counter.counting.readers.push(Reader {
                            position,
                            at_least: times,
                            at_most: times,
                        });
                    }
                }
                _ => counter.impossible.push(position),
            }
        }
        Some(counter)
    }
}

impl RankAlgorithm for Counter {
    fn decide(&self, ranked: &Ranked, _: Wanted) -> Option<Answer> {
        let is_in_flight =
            |&(add, _): &(u32, u32)| ranked.span(add).is_some() && ranked.completed(add).is_none();
        if !self.counting.adds.is_empty() && self.counting.numbered.iter().any(is_in_flight) {
            return None;
        }
        let is_impossible =
            self.impossible.iter().any(|&operation| ranked.completed(operation).is_some());
        let order = if is_impossible { None } else { self.counting.order(ranked) };
        Some(order.map_or(Answer::NonLinearizable(None), Answer::Linearizable))
    }
}
