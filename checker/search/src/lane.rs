//! A search that can be paused, with its share of the work.

use crate::algorithm::Search;
use crate::best_first::BestFirst;
use crate::budget::{Account, Exhausted, Meter};
use crate::guided::Guided;
use crate::machine::Machine;
use crate::merged::MergedSearch;
use crate::problem::Problem;
use crate::rival::Rival;
use crate::wgl::Wgl;

/// Returns a search that has taken no step.
pub(crate) fn build<'p>(
    search: Search,
    model: &'p dyn Machine,
    problem: &'p Problem,
    meter: &'p Meter<'p>,
) -> Result<Box<dyn Rival + 'p>, Exhausted> {
    let goal = problem.completes.len() as u32;
    Ok(match search {
        Search::Wgl => Box::new(Wgl::new(model, problem, meter)),
        Search::BestFirst => Box::new(BestFirst::new(model, problem, meter)),
        Search::Guided => Box::new(Guided::new(model, problem, meter, goal)?),
        Search::Merged => Box::new(MergedSearch::new(model, problem, meter)),
        Search::DepthFirst | Search::JustInTime => unreachable!("they are in the main lane"),
    })
}

pub(crate) struct Lane<'p> {
    pub kind: Search,
    pub share: u64,
    /// The work that it may have done by now, in the unit of `share`.
    pub allowance: u64,
    /// Built when it first gets work.
    pub search: Option<Box<dyn Rival + 'p>>,
    pub account: Account<'p>,
    /// The furthest level of the search, and its work when it got there.
    pub record: (u32, u64),
}

impl<'p> Lane<'p> {
    pub fn new(kind: Search, share: u64, meter: &'p Meter<'p>) -> Self {
        let account = Account::open(meter);
        Lane { kind, share, allowance: 0, search: None, account, record: (0, 0) }
    }

    pub fn work(&self) -> u64 {
        self.search.as_ref().map_or(0, |search| search.work())
    }

    /// Returns the work at which the search counts as stuck, unless it reaches another level.
    pub fn stuck_at(&self, problem: &Problem) -> u64 {
        let (level, work) = self.record;
        work + (1 << 11) + 2 * (problem.slots as u64).pow(2) + 16 * u64::from(level)
    }

    /// Returns the work that each level has taken.
    pub fn price(&self) -> u64 {
        (self.work() << 8) / (1 + u64::from(self.record.0))
    }
}
