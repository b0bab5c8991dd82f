//! [`Ceilings`]: how much crashed operations may have added to a quantity that only grows.
//!
//! An operation finds the sum of what was added before it. That includes all operations that
//! completed before it was invoked, and all crashed ones that the search has used by then. So each
//! later result limits the crashed operations, long before the search gets to it. Nor can they
//! add more than all that have been invoked.

use crate::found::Taken;
use crate::machine::{Growth, Machine};
use crate::problem::Problem;

/// The greatest ratio of two amounts that count as similar. Enough for increments from 1 to 10.
const MAX_SPREAD: i128 = 10;

pub(super) struct Ceilings {
    /// What a member of each group adds.
    amounts: Vec<i128>,
    /// For each level, the most that crashed operations may have added there.
    by_level: Vec<i128>,
    /// What they have added in the current configuration.
    added: i128,
}

impl Ceilings {
    /// Returns the limits that the operations before the `target` level set, or `None` unless the
    /// model declares [`Growth`] and some operations have crashed.
    pub fn of(model: &dyn Machine, problem: &Problem, target: u32) -> Option<Ceilings> {
        if problem.groups.is_empty() || !problem.only_grows {
            return None;
        }
        let growths = problem.calls.calls.iter().map(|call| model.growth(call));
        let growths: Vec<Growth> = growths.collect::<Option<_>>()?;
        let growth_of = |entry: u32| growths[problem.entries[entry as usize].call as usize];
        let mut by_level = vec![i128::MAX; problem.completes.len()];
        let mut completed = 0;
        for level in 1..by_level.len() {
            completed += growth_of(problem.completes[level - 1]).adds;
            let arriving = problem.arriving(level as u32);
            let due = arriving.filter(|&entry| problem.entries[entry as usize].level < target);
            let least = due.filter_map(|entry| growth_of(entry).finds).min();
            by_level[level - 1] = least.map_or(i128::MAX, |found| found - completed);
        }
        for level in (1..by_level.len()).rev() {
            by_level[level - 1] = by_level[level - 1].min(by_level[level]);
        }
        let amounts: Vec<i128> =
            problem.groups.iter().map(|group| growths[group.call as usize].adds).collect();
        let mut crashed = problem.crashed_in_order().into_iter().peekable();
        let mut invoked = 0;
        for (level, ceiling) in (0..).zip(&mut by_level) {
            while let Some(one) = crashed.next_if(|one| one.arrival <= level) {
                invoked += amounts[one.group as usize];
            }
            *ceiling = invoked.min(*ceiling);
        }
        Some(Ceilings { amounts, by_level, added: 0 })
    }

    /// Returns whether they admit not many more uses of crashed operations than there are. That
    /// needs amounts of similar size.
    pub fn limit_uses(&self) -> bool {
        let (least, most) = (self.amounts.iter().min(), self.amounts.iter().max());
        least.zip(most).is_some_and(|(&least, &most)| 0 < least && most <= MAX_SPREAD * least)
    }

    /// Returns whether a further member of `group` stays within the limit at `level`.
    pub fn admits(&self, group: u32, level: u32) -> bool {
        self.added + self.amounts[group as usize] <= self.by_level[level as usize]
    }

    pub fn take(&mut self, taken: Taken) {
        self.added += self.amount_of(taken);
    }

    pub fn undo(&mut self, taken: Taken) {
        self.added -= self.amount_of(taken);
    }

    fn amount_of(&self, taken: Taken) -> i128 {
        match taken {
            Taken::Crashed(group) => self.amounts[group as usize],
            Taken::Entry(_) => 0,
        }
    }

    pub fn bytes(&self) -> usize {
        size_of_val(&*self.by_level)
    }
}
