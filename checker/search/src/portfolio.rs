//! Runs all searches side by side, so that the first to finish decides.
//!
//! Three lanes share the work: the plain algorithm ([`crate::plain`]), the best-first search
//! ([`crate::best_first`]), and the depth-first and breadth-first searches under [`crate::refine`].
//! Work is counted in steps, not in time, so the same lane wins on every machine.
//!
//! # The guarantee
//!
//! For each step of the plain algorithm, the best-first search gets three and the third lane one.
//! So if the plain algorithm decides a partition in p steps of the model, **[`solve`] takes at most
//! 5p**, plus what a lane overshoots its last share by: a few steps for each pair of operations
//! that are in flight or crashed at one level, and a replay of the order found. This needs no
//! declaration by the model, and holds on every history as long as the plain algorithm stays within
//! the memory limit.
//!
//! For a well-known data type ([`Machine::is_well_known`]) the third lane nearly always wins, so
//! each of the others gets only one step for 64 of its own.

use std::cell::RefCell;

use crate::best_first::BestFirst;
use crate::budget::{Account, Exhausted, Meter, Pace};
use crate::machine::Machine;
use crate::plain::Plain;
use crate::problem::Problem;
use crate::race::{Algorithm, Solved, Turn};
use crate::refine::refine;
use crate::search::Found;

/// The third lane's share of the work. The shares of the others are relative to it.
const UNIT: u64 = 64;
/// The pair (a, b) delays the third lane by a × the number of completed operations + b steps. Most
/// partitions are decided by then.
const HEAD_START: (u64, u64) = (16, 1 << 14);
/// Work of a lane between two checks of the budget.
const WORK_PER_CHECK: u64 = 64;

/// Decides `problem` within the budget and the turn.
pub fn solve(
    model: &dyn Machine,
    problem: &Problem,
    algorithm: Algorithm,
    meter: &Meter<'_>,
    turn: Turn<'_>,
) -> Solved {
    let rivals = |shares: &[(Kind, u64)]| Rivals::new(model, problem, meter, turn, shares);
    let alone = |kind| {
        let mut rivals = rivals(&[(kind, UNIT)]);
        rivals.run_alone(u64::MAX);
        rivals.solved()
    };
    match algorithm {
        Algorithm::DepthFirst | Algorithm::BreadthFirst => {
            refine(model, problem, algorithm, meter, turn)
        }
        Algorithm::Plain => alone(Kind::Plain),
        Algorithm::BestFirst => alone(Kind::BestFirst),
        Algorithm::Auto | Algorithm::General if model.is_well_known() => {
            // The third lane counts the turn itself, in configurations.
            Rivals { limit: u64::MAX, ..rivals(&[(Kind::BestFirst, 1), (Kind::Plain, 1)]) }
                .beside_third(turn.steps)
        }
        Algorithm::Auto | Algorithm::General => {
            let mut rivals = rivals(&[(Kind::BestFirst, 3 * UNIT), (Kind::Plain, UNIT)]);
            rivals.run_alone(HEAD_START.0 * problem.entries.len() as u64 + HEAD_START.1);
            if rivals.end.is_some() { rivals.solved() } else { rivals.beside_third(u64::MAX) }
        }
    }
}

/// A search that can be paused.
pub(crate) trait Rival {
    /// Runs until it has an answer, or else until its work is at least `until`.
    fn run(&mut self, until: u64) -> Result<Option<Found>, Exhausted>;
    /// Returns the work so far, which is at least the number of the model's steps.
    fn work(&self) -> u64;
    /// Returns the furthest level that it has reached.
    fn furthest(&self) -> u32;
    /// Returns the approximate memory in use.
    fn bytes(&self) -> usize;
}

#[derive(Clone, Copy)]
enum Kind {
    Plain,
    BestFirst,
}

impl Kind {
    /// Returns the algorithm's name in verdicts.
    fn name(self) -> &'static str {
        match self {
            Kind::Plain => "plain",
            Kind::BestFirst => "best-first",
        }
    }
}

struct Lane<'p> {
    kind: Kind,
    share: u64,
    /// Built when it first gets work.
    search: Option<Box<dyn Rival + 'p>>,
    account: Account<'p>,
}

/// The first two lanes. The third cannot be paused, so it runs them whenever it reports its work.
struct Rivals<'p> {
    model: &'p dyn Machine,
    problem: &'p Problem,
    meter: &'p Meter<'p>,
    pace: Pace<'p>,
    turn: Turn<'p>,
    /// A lane that runs out of memory is removed, which frees its memory for the others.
    lanes: Vec<Lane<'p>>,
    out_of_memory: Option<Exhausted>,
    /// The work that the third lane has done, or could have done.
    clock: u64,
    /// The value of `clock` at which the turn is over.
    limit: u64,
    furthest: u32,
    peak_bytes: usize,
    /// The lane that ran last.
    last: Kind,
    /// The answer, or the reason why all lanes must stop.
    end: Option<Found>,
}

impl<'p> Rivals<'p> {
    fn new(
        model: &'p dyn Machine,
        problem: &'p Problem,
        meter: &'p Meter<'p>,
        turn: Turn<'p>,
        shares: &[(Kind, u64)],
    ) -> Self {
        let lane = |&(kind, share): &(Kind, u64)| Lane {
            kind,
            share,
            search: None,
            account: Account::open(meter),
        };
        Rivals {
            model,
            problem,
            meter,
            pace: Pace::new(meter),
            turn,
            lanes: shares.iter().map(lane).collect(),
            out_of_memory: None,
            clock: 0,
            limit: turn.steps,
            furthest: 0,
            peak_bytes: 0,
            last: shares[0].0,
            end: None,
        }
    }

    /// Runs without the third lane until the clock shows `until`, or the lanes end.
    fn run_alone(&mut self, until: u64) {
        // Short rounds at first, so that the guarantee holds for easy partitions too.
        while self.clock < until
            && !self.lanes.is_empty()
            && self.advance((self.clock / 16).clamp(1, 1 << 12))
        {}
    }

    /// Runs the third lane for at most `steps` configurations, and the others beside it.
    fn beside_third(self, steps: u64) -> Solved {
        let Rivals { model, problem, meter, .. } = self;
        let rivals = RefCell::new(self);
        let turn = Turn { steps, is_wanted: &|work| rivals.borrow_mut().advance(work) };
        let third = refine(model, problem, Algorithm::General, meter, turn);
        let mut rivals = rivals.into_inner();
        rivals.furthest = rivals.furthest.max(third.furthest);
        rivals.peak_bytes = rivals.peak_bytes.max(third.peak_bytes);
        // A bound proves a violation without showing where it begins. If only the turn is over, the
        // next one may show that, so the bound is then withheld.
        match third.found {
            Found::GivenUp(Exhausted::Decided) => {}
            Found::GivenUp(memory @ Exhausted::Memory(_)) if third.bound.is_none() => {
                rivals.out_of_memory = Some(memory);
                rivals.limit = rivals.limit.min(rivals.clock.saturating_add(steps));
                rivals.run_alone(u64::MAX);
            }
            Found::GivenUp(Exhausted::Steps) if third.configurations >= steps => {
                return Solved { bound: None, ..third };
            }
            Found::GivenUp(_) | Found::Linearization(_) | Found::Nothing { .. } => {
                let configurations =
                    if model.is_well_known() { third.configurations } else { rivals.clock };
                return Solved {
                    configurations,
                    furthest: rivals.furthest,
                    peak_bytes: rivals.peak_bytes,
                    ..third
                };
            }
        }
        let solved = rivals.solved();
        let is_postponed = solved.found == Found::GivenUp(Exhausted::Steps);
        Solved { bound: if is_postponed { None } else { third.bound }, ..solved }
    }

    /// Advances the clock by `work`, and gives each lane its share. Returns `false` if all lanes
    /// must stop.
    fn advance(&mut self, work: u64) -> bool {
        if self.end.is_none() {
            self.end =
                self.catch_up(work).unwrap_or_else(|exhausted| Some(Found::GivenUp(exhausted)));
        }
        self.end.is_none()
    }

    fn catch_up(&mut self, work: u64) -> Result<Option<Found>, Exhausted> {
        if !(self.turn.is_wanted)(work) {
            return Err(Exhausted::Decided);
        }
        if self.clock >= self.limit {
            return Err(Exhausted::Steps);
        }
        self.clock = self.limit.min(self.clock.saturating_add(work));
        let mut number = 0;
        while number < self.lanes.len() {
            match self.run_lane(number) {
                Ok(None) => number += 1,
                Err(memory @ Exhausted::Memory(_)) => {
                    self.lanes.remove(number);
                    self.out_of_memory = Some(memory);
                }
                end => return end,
            }
        }
        Ok(None)
    }

    fn run_lane(&mut self, number: usize) -> Result<Option<Found>, Exhausted> {
        let Rivals { model, problem, meter, .. } = *self;
        let Lane { kind, share, search, account } = &mut self.lanes[number];
        let due = self.clock.saturating_mul(*share) / UNIT;
        // Building a search takes time in proportion to the history. A lane with a small share
        // waits until that is negligible.
        if *share < UNIT && self.clock < 4 * problem.entries.len() as u64 {
            return Ok(None);
        }
        let search = search.get_or_insert_with(|| match kind {
            Kind::Plain => Box::new(Plain::new(model, problem, meter)),
            Kind::BestFirst => Box::new(BestFirst::new(model, problem, meter)),
        });
        while search.work() < due {
            self.last = *kind;
            let before = search.work();
            let booked = account.set(search.bytes());
            self.peak_bytes = self.peak_bytes.max(meter.held_bytes());
            booked?;
            let found = search.run(due.min(before + WORK_PER_CHECK));
            self.furthest = self.furthest.max(search.furthest());
            if let Some(found) = found? {
                return Ok(Some(found));
            }
            self.pace.work((search.work() - before) as usize)?;
        }
        Ok(None)
    }

    fn solved(self) -> Solved {
        let found = self.end.or(self.out_of_memory.map(Found::GivenUp));
        Solved {
            found: found.expect("the lanes run until they end or run out of memory"),
            algorithm: self.last.name(),
            configurations: self.clock,
            furthest: self.furthest,
            bound: None,
            rounds: 1,
            peak_bytes: self.peak_bytes,
        }
    }
}
