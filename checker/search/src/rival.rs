//! [`Rival`]: what the scheduler knows of a search.

use crate::budget::Exhausted;
use crate::found::{Found, Taken};

/// A search that can be paused.
pub(crate) trait Rival {
    /// Runs until it has an answer or a refutation, or else until its work is at least `until`.
    /// Fails with [`crate::oracle::RETIRED`] if it gives up for good.
    fn run(&mut self, until: u64) -> Result<Option<Found>, Exhausted>;
    /// Returns the work so far, which is at least the number of the model's steps.
    fn work(&self) -> u64;
    /// Returns the furthest level that it has reached.
    fn furthest(&self) -> u32;
    /// Returns the approximate memory in use.
    fn bytes(&self) -> usize;

    fn refutation(&mut self) -> Option<Refutation> {
        None
    }

    /// Returns an order that reaches the furthest level, if it keeps one while it is paused.
    fn longest(&self) -> Option<Vec<Taken>> {
        None
    }
}

/// The claim that no order gets past the level `bound`.
#[derive(Clone)]
pub(crate) struct Refutation {
    pub bound: u32,
    /// The positions of operations that are illegal by themselves, if the claim rests on that. It
    /// then holds only if values are independent.
    pub operations: Option<Vec<u32>>,
}
