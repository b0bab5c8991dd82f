//! [`Headway`]: whether a search is getting through a history, or is stuck in it.
//!
//! The total work cannot tell: a search that needs a hundred steps for each operation has done more
//! halfway through a long history than one that is stuck at its start. Help is wasted on the first.

use crate::problem::Problem;

/// The most work for each level that counts as getting through. Ten clients of a set with whole
/// reads need about 30, and a wrong early choice costs thousands.
const WORK_PER_LEVEL: u64 = 128;

/// How far a search may lag in a history of any length. It is less than the first turn of a race,
/// so that a search which is stuck gets help no later than that.
const LAG: u64 = 1 << 13;

/// The recent progress of a search.
pub(crate) struct Headway {
    furthest: u32,
    /// The work that later levels have not paid for.
    lag: u64,
    max_lag: u64,
}

impl Headway {
    pub fn on(problem: &Problem) -> Headway {
        // Help costs at least a step for each operation, so it cannot pay for a shorter stop.
        Headway { furthest: 0, lag: 0, max_lag: LAG + problem.entries.len() as u64 }
    }

    /// Notes that the search has reached the level `furthest` after some more `work`.
    pub fn add(&mut self, work: u64, furthest: u32) {
        let levels = u64::from(furthest.saturating_sub(self.furthest));
        self.furthest = self.furthest.max(furthest);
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
        let mut headway = Headway::on(&Problem::default());
        for level in 1..=1_000 {
            headway.add(WORK_PER_LEVEL, level);
        }
        assert!(!headway.is_stuck(), "steady work does not add up");
        headway.add(0, 1_000_000);
        headway.add(LAG + 1, 1_000_000);
        assert!(headway.is_stuck(), "earlier speed is no credit");
        headway.add(WORK_PER_LEVEL, 1_000_002);
        assert!(!headway.is_stuck());
    }
}
