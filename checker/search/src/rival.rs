//! [`Rival`]: the interface of all searches.

use crate::budget::{Account, Exhausted};
use crate::found::{Found, Taken};

/// A search that can be paused.
pub trait Rival {
    /// Runs until it has an answer or a refutation, or else until its work is at least `until`.
    /// It books its memory in `account`.
    ///
    /// # Errors
    /// Fails if the budget runs out, or if the search gives up for good.
    fn run(&mut self, until: u64, account: &mut Account<'_>) -> Result<Option<Found>, Exhausted>;
    /// Returns the work so far. The searches of the main lane count configurations, and the others
    /// at least the model's steps.
    fn work(&self) -> u64;
    /// Returns the furthest level that it has reached.
    fn furthest(&self) -> u32;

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
pub struct Refutation {
    pub bound: u32,
    /// The positions of operations that are illegal by themselves, if the claim rests on that. It
    /// then holds only if values are independent.
    pub operations: Option<Vec<u32>>,
}
