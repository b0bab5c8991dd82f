//! Builds the searches, and gives each its share of the work.

use crate::algorithm::Search;
use crate::best_first::BestFirst;
use crate::budget::{Account, Exhausted, Meter};
use crate::depth_first::Targeted;
use crate::guided::Guided;
use crate::just_in_time::JustInTime;
use crate::machine::Machine;
use crate::merged::MergedSearch;
use crate::oracle::RETIRED;
use crate::problem::Problem;
use crate::rival::Rival;
use crate::wgl::Wgl;

/// What a search works on.
#[derive(Clone, Copy)]
pub(crate) struct Task<'p> {
    pub model: &'p dyn Machine,
    pub problem: &'p Problem,
    pub meter: &'p Meter<'p>,
    /// For each group of crashed operations, whether the searches of the main lane count its uses.
    /// The others always do.
    pub counted: &'p [bool],
    /// A level that no order gets past, at which the searches of the main lane stop.
    pub bound: Option<u32>,
}

impl<'p> Task<'p> {
    /// Returns the task of a search outside the main lane.
    pub fn whole(model: &'p dyn Machine, problem: &'p Problem, meter: &'p Meter<'p>) -> Self {
        Task { model, problem, meter, counted: &[], bound: None }
    }
}

/// Returns a search that has taken no step. Fails with [`RETIRED`] if it cannot take the task.
pub(crate) fn build<'p>(search: Search, task: Task<'p>) -> Result<Box<dyn Rival + 'p>, Exhausted> {
    let Task { model, problem, meter, counted, bound } = task;
    let last = problem.completes.len() as u32;
    Ok(match search {
        Search::Wgl => Box::new(Wgl::new(model, problem, meter)),
        Search::DepthFirst => Box::new(Targeted::new(model, problem, counted, bound)),
        // There are only two sizes, because each is compiled separately, and more than 64
        // concurrent operations on one key are rare.
        Search::JustInTime => match problem.slots {
            0..=64 => Box::new(JustInTime::<1>::new(model, problem, counted, None, bound, meter)),
            65..=512 => Box::new(JustInTime::<8>::new(model, problem, counted, None, bound, meter)),
            _ => return Err(RETIRED),
        },
        Search::BestFirst => Box::new(BestFirst::new(model, problem, meter)),
        Search::Guided => Box::new(Guided::new(model, problem, meter, last)?),
        Search::Merged => Box::new(MergedSearch::new(model, problem, meter)),
    })
}

/// A search of the portfolio, with its share of the work.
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
