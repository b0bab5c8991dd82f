//! [`Targeted`]: finds the furthest reachable level, although the search prunes for one target.

use super::DepthFirst;
use crate::budget::{Account, Exhausted};
use crate::found::{Found, Taken};
use crate::machine::Machine;
use crate::problem::Problem;
use crate::rival::Rival;

/// A depth-first search that restarts with lower targets until it knows the furthest reachable
/// level.
pub(crate) struct Targeted<'r> {
    model: &'r dyn Machine,
    problem: &'r Problem,
    counted: &'r [bool],
    search: DepthFirst<'r>,
    /// Configurations entered by earlier restarts.
    spent: u64,
    /// The furthest level reached so far, with its order.
    reached: Option<(u32, Vec<Taken>)>,
    /// Distance from `reached` to the next target.
    stride: u32,
    /// A level known to be unreachable.
    beyond: u32,
}

impl<'r> Targeted<'r> {
    /// Creates a search that counts the uses of the `counted` groups. No order gets past `bound`.
    pub fn new(
        model: &'r dyn Machine,
        problem: &'r Problem,
        counted: &'r [bool],
        bound: Option<u32>,
    ) -> Self {
        let last = problem.completes.len() as u32;
        Targeted {
            model,
            problem,
            counted,
            search: DepthFirst::new(model, problem, counted, bound.unwrap_or(last)),
            spent: 0,
            reached: None,
            stride: 1,
            beyond: bound.map_or(last, |level| level + 1),
        }
    }
}

impl Rival for Targeted<'_> {
    fn run(&mut self, until: u64, account: &mut Account<'_>) -> Result<Option<Found>, Exhausted> {
        loop {
            let found = self.search.run(until.saturating_sub(self.spent), account)?;
            let Some(Found::Nothing { level, longest }) = found else { return Ok(found) };
            let target = self.search.target;
            let is_at_target = level >= target;
            if !is_at_target && !self.search.has_pruned {
                return Ok(Some(Found::Nothing { level, longest }));
            }
            if self.reached.as_ref().is_none_or(|&(reached, _)| reached < level) {
                self.reached = Some((level, longest));
            }
            let reached = self.reached.as_ref().map_or(0, |&(reached, _)| reached);
            (self.stride, self.beyond) = if is_at_target {
                (2 * self.stride, self.beyond)
            } else {
                (1, self.beyond.min(target))
            };
            if reached + 1 >= self.beyond {
                let reached = self.reached.take();
                return Ok(reached.map(|(level, longest)| Found::Nothing { level, longest }));
            }
            let target = reached + self.stride.min((self.beyond - reached) / 2).max(1);
            debug_assert!(reached < target && target < self.beyond, "a restart narrows the range");
            self.spent += self.search.configurations;
            self.search = DepthFirst::new(self.model, self.problem, self.counted, target);
        }
    }

    fn work(&self) -> u64 {
        self.spent + self.search.configurations
    }

    fn furthest(&self) -> u32 {
        self.search.furthest.max(self.reached.as_ref().map_or(0, |&(level, _)| level))
    }
}
