//! A search that can be paused, with its share of the work.

use crate::best_first::BestFirst;
use crate::budget::{Account, Exhausted, Meter};
use crate::guided;
use crate::machine::Machine;
use crate::merged::MergedSearch;
use crate::plain::Plain;
use crate::problem::Problem;
use crate::search::{Found, Taken};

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

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    BestFirst,
    Guided,
    Merged,
}

impl Kind {
    /// Returns the algorithm's name in verdicts.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Plain => "plain",
            Kind::BestFirst => "best-first",
            Kind::Guided => "guided",
            Kind::Merged => "merged",
        }
    }

    pub fn build<'p>(
        self,
        model: &'p dyn Machine,
        problem: &'p Problem,
        meter: &'p Meter<'p>,
    ) -> Result<Box<dyn Rival + 'p>, Exhausted> {
        let goal = problem.completes.len() as u32;
        Ok(match self {
            Kind::Plain => Box::new(Plain::new(model, problem, meter)),
            Kind::BestFirst => Box::new(BestFirst::new(model, problem, meter)),
            Kind::Guided => Box::new(guided::Search::new(model, problem, meter, goal)?),
            Kind::Merged => Box::new(MergedSearch::new(model, problem, meter)),
        })
    }
}

pub(crate) struct Lane<'p> {
    pub kind: Kind,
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
    pub fn new(kind: Kind, share: u64, meter: &'p Meter<'p>) -> Self {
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
