//! [`Headway`]: whether a search is getting through a history, or is stuck in it.
//!
//! The total work cannot tell: a search that needs a hundred steps for each operation has done more
//! halfway through a long history than one that is stuck at its start. Help is wasted on the first.

use crate::machine::Machine;
use crate::problem::Problem;

/// An easy history below this length takes a fraction of a second either way, and early help often
/// decides a hard one.
const MIN_OPERATIONS: usize = 1 << 15;

/// The most work for each level that counts as getting through. Ten clients of a set with whole
/// reads need about a quarter of it, and a wrong early choice costs thousands.
const WORK_PER_LEVEL: u64 = 128;

/// The recent progress of a search.
pub(crate) struct Headway {
    /// The work that later levels have not paid for.
    lag: u64,
    max_lag: u64,
}

impl Headway {
    /// Returns `None` unless the history is long, its data type well known, and no crashed
    /// operation matters. The steps of other models may be too slow to spend so many on each level.
    /// With crashed operations, the search that advances steadily is often not the one to refute.
    /// A state that only grows is the exception: the depth-first search is best at either verdict.
    pub fn if_telling(model: &dyn Machine, problem: &Problem) -> Option<Headway> {
        let operations = problem.entries.len();
        let is_long = operations >= MIN_OPERATIONS && problem.groups.is_empty();
        if !model.is_well_known() || !(is_long || problem.only_grows) {
            return None;
        }
        // Help costs at least a step for each operation, so it cannot pay for a shorter stop.
        Some(Headway { lag: 0, max_lag: operations as u64 })
    }

    /// Notes that the search has gained `levels` with some more `work`.
    pub fn add(&mut self, work: u64, levels: u32) {
        let paid = WORK_PER_LEVEL * u64::from(levels);
        self.lag = self.lag.saturating_add(work).saturating_sub(paid);
    }

    pub fn is_stuck(&self) -> bool {
        self.lag > self.max_lag
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_is_stuck_only_while_its_work_reaches_no_new_levels() {
        let mut headway = Headway { lag: 0, max_lag: 5_000 };
        (0..1_000).for_each(|_| headway.add(WORK_PER_LEVEL, 1));
        assert!(!headway.is_stuck(), "steady work does not add up");
        headway.add(0, 1_000_000);
        headway.add(5_001, 0);
        assert!(headway.is_stuck(), "earlier speed is no credit");
        headway.add(WORK_PER_LEVEL, 2);
        assert!(!headway.is_stuck());
    }
}
