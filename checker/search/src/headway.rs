//! [`Headway`]: whether a search is getting through a history, or is stuck in it.
//!
//! The total work cannot tell: a search that needs a hundred steps for each operation has done more
//! halfway through a long history than one that is stuck at its start. Help is wasted on the first.

use crate::machine::Machine;
use crate::problem::Problem;

/// A shorter history takes a fraction of a second either way. Early help then does more good, since
/// it often decides a hard one.
const MIN_OPERATIONS: usize = 1 << 15;

/// The most work for each level that counts as getting through. Ten clients of a set with whole
/// reads need about a quarter of it, and a wrong early choice costs thousands.
const WORK_PER_LEVEL: u64 = 128;

/// The recent progress of a search.
pub(crate) struct Headway {
    furthest: u32,
    /// The work that later levels have not paid for.
    lag: u64,
    max_lag: u64,
}

impl Headway {
    /// Returns `None` unless the history is long, and its data type well known. The steps of other
    /// models may be too slow to spend so many on each level.
    pub fn for_long_history(model: &dyn Machine, problem: &Problem) -> Option<Headway> {
        let operations = problem.entries.len();
        if !model.is_well_known() || operations < MIN_OPERATIONS {
            return None;
        }
        // Help costs at least a step for each operation, so it cannot pay for a shorter stop.
        Some(Headway { furthest: 0, lag: 0, max_lag: operations as u64 })
    }

    /// Notes that the search has reached the level `furthest` after some more `work`. A lower
    /// level than before means that it has begun again, and its way is measured from there.
    pub fn add(&mut self, work: u64, furthest: u32) {
        let levels = u64::from(furthest.saturating_sub(self.furthest));
        self.furthest = furthest;
        self.lag = self.lag.saturating_add(work).saturating_sub(WORK_PER_LEVEL * levels);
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
        let mut headway = Headway { furthest: 0, lag: 0, max_lag: 5_000 };
        for level in 1..=1_000 {
            headway.add(WORK_PER_LEVEL, level);
        }
        assert!(!headway.is_stuck(), "steady work does not add up");
        headway.add(0, 1_000_000);
        headway.add(5_001, 1_000_000);
        assert!(headway.is_stuck(), "earlier speed is no credit");
        headway.add(WORK_PER_LEVEL, 1_000_002);
        assert!(!headway.is_stuck());
        headway.add(0, 0);
        headway.add(WORK_PER_LEVEL * 1_000, 1_000);
        assert!(!headway.is_stuck(), "a search that has begun again gets through the same levels");
    }
}
