//! Runs all searches side by side, so that the first to finish decides.
//!
//! Five lanes share the work: WGL ([`crate::wgl`]), the best-first search ([`crate::best_first`]),
//! the guided search ([`crate::guided`]), the merged search ([`crate::merged`]), and a *main* lane
//! with the depth-first and just-in-time searches under [`crate::refine`]. Work is counted in
//! steps, not in time, so the same lane wins on every machine, unless it is so slow that the main
//! lane reports its work more often.
//!
//! The first two begin alone, because most partitions are easy. Once they fall behind, the next two
//! join. From then on the *favourite* gets a bonus: the lane with the least work for each level,
//! among those that are not stuck.
//!
//! # The guarantee
//!
//! For each step of WGL, the other lanes together get seven. So if WGL decides a partition in p
//! steps of the model, **[`solve`] takes at most 8p**, plus terms that grow only polynomially: the
//! bonus, which is bounded for each level that a lane reaches; the preparation of the guided
//! search; and what a lane overshoots its last share by. This needs no declaration by the model,
//! and holds on every history as long as WGL stays within the memory limit.
//!
//! For a well-known data type ([`Machine::is_well_known`]) the main lane nearly always wins. So it
//! begins with only WGL beside it, and the others get no steps while it has `Headway`.

use std::cell::RefCell;

use crate::algorithm::{Algorithm, Search};
use crate::budget::{Account, Exhausted, Meter, Pace};
use crate::found::{Found, Taken};
use crate::guided::Guided;
use crate::headway::Headway;
use crate::independence::{Finding, Independence, find_breach};
use crate::lane::{self, Lane, Task};
use crate::machine::Machine;
use crate::oracle::RETIRED;
use crate::problem::Problem;
use crate::refine::refine;
use crate::rival::{Refutation, Rival};
use crate::solved::Solved;
use crate::turn::Turn;

/// The main lane's share of the work. The shares of the others are relative to it.
const UNIT: u64 = 64;
/// The pair (a, b) delays the main lane by a × the number of completed operations + b steps. Most
/// partitions are decided by then.
const HEAD_START: (u64, u64) = (16, 1 << 14);
/// The pair (a, b): the first lanes have fallen behind after a × their furthest level + b steps.
const EASY_PACE: (u64, u64) = (2, 1 << 8);
/// Work of a lane between two checks of the budget.
const WORK_PER_CHECK: u64 = 64;
/// The pair (a, b) limits the search for an order that reaches a proven bound to a × that level + b
/// steps.
const LOCATING: (u64, u64) = (48, 1 << 14);

/// Who gets how much work.
#[derive(Clone, Copy)]
struct Shares {
    first: &'static [(Search, u64)],
    joining: &'static [(Search, u64)],
    bonus: u64,
}

const BLACK_BOX: Shares = Shares {
    first: &[(Search::BestFirst, 3 * UNIT), (Search::Wgl, UNIT)],
    joining: &[(Search::Guided, 2 * UNIT), (Search::Merged, UNIT)],
    bonus: 64 * UNIT,
};
/// The best-first search needs a large share for sets with many clients: see `bench cliffs`.
const WELL_KNOWN: Shares = Shares {
    first: &[(Search::Wgl, 1)],
    joining: &[(Search::BestFirst, 32), (Search::Guided, 16), (Search::Merged, 2)],
    bonus: UNIT,
};
const ALONE: Shares = Shares {
    first: &[
        (Search::BestFirst, UNIT),
        (Search::Wgl, UNIT),
        (Search::Guided, UNIT),
        (Search::Merged, UNIT),
    ],
    joining: &[],
    bonus: 0,
};

/// How many passes over an order are spent on a declaration that no verdict needs.
const BREACH_PASSES: u64 = 32;

/// Decides `problem` within the budget and the turn.
pub fn solve(
    model: &dyn Machine,
    problem: &Problem,
    algorithm: Algorithm,
    meter: &Meter<'_>,
    turn: Turn<'_>,
) -> Solved {
    let rivals = |shares| Rivals::new(model, problem, algorithm, meter, turn, shares);
    let solved = match algorithm {
        Algorithm::Only(Search::DepthFirst | Search::JustInTime) => {
            refine(model, problem, algorithm, meter, turn)
        }
        Algorithm::Only(_) => {
            let mut rivals = rivals(ALONE);
            rivals.run_alone(u64::MAX);
            rivals.solved()
        }
        Algorithm::Auto | Algorithm::General | Algorithm::Without(_) if model.is_well_known() => {
            // The main lane counts the turn itself, in configurations.
            Rivals { limit: u64::MAX, ..rivals(WELL_KNOWN) }.beside_main(turn.steps)
        }
        Algorithm::Auto | Algorithm::General | Algorithm::Without(_) => {
            let mut rivals = rivals(BLACK_BOX);
            rivals.run_alone(head_start(problem));
            if rivals.end.is_some() { rivals.solved() } else { rivals.beside_main(u64::MAX) }
        }
    };
    match (&solved.found, model.independence(), &solved.finding) {
        // A false declaration is refused on easy histories too, where it is easier to understand.
        (
            Found::Linearization(path) | Found::Nothing { longest: path, .. },
            Independence::Declared,
            None,
        ) if !model.is_fragile() => {
            // The verdict does not rest on the declaration, so its test must not take long.
            let effort = BREACH_PASSES * path.len() as u64 + HEAD_START.1;
            let breach = find_breach(model, problem, path, &[], meter, effort).ok().flatten();
            Solved { finding: breach.map(Finding::Breach), ..solved }
        }
        _ => solved,
    }
}

fn head_start(problem: &Problem) -> u64 {
    HEAD_START.0 * problem.entries.len() as u64 + HEAD_START.1
}

/// The lanes that can be paused. The main one cannot, so it runs them whenever it reports its work.
struct Rivals<'p> {
    model: &'p dyn Machine,
    problem: &'p Problem,
    algorithm: Algorithm,
    meter: &'p Meter<'p>,
    pace: Pace<'p>,
    turn: Turn<'p>,
    /// A lane that runs out of memory or retires is removed, which frees its memory for the others.
    lanes: Vec<Lane<'p>>,
    /// The lanes in `shares.joining` have not joined yet.
    shares: Shares,
    /// How the main lane is doing, if its headway tells whether it needs help.
    main: Option<Headway>,
    out_of_memory: Option<Exhausted>,
    /// The work that the main lane has done, or could have done.
    clock: u64,
    /// The value of `clock` at which the turn is over.
    limit: u64,
    furthest: u32,
    peak_bytes: usize,
    /// The lane that ran last.
    last: Search,
    /// A level that no order gets past, and the lane that proved it.
    bound: Option<(u32, Search)>,
    /// The level at which a lane has found some operations illegal by themselves.
    suspected: Option<u32>,
    finding: Option<Finding>,
    /// The answer, or the reason why all lanes must stop.
    end: Option<Found>,
}

impl<'p> Rivals<'p> {
    fn new(
        model: &'p dyn Machine,
        problem: &'p Problem,
        algorithm: Algorithm,
        meter: &'p Meter<'p>,
        turn: Turn<'p>,
        shares: Shares,
    ) -> Self {
        Rivals {
            model,
            problem,
            algorithm,
            meter,
            pace: Pace::new(meter),
            turn,
            lanes: shares
                .first
                .iter()
                .filter(|(kind, _)| algorithm.has(*kind))
                .map(|&(kind, share)| Lane::new(kind, share, meter))
                .collect(),
            shares,
            main: None,
            out_of_memory: None,
            clock: 0,
            limit: turn.steps,
            furthest: 0,
            peak_bytes: 0,
            last: shares.first[0].0,
            bound: None,
            suspected: None,
            finding: None,
            end: None,
        }
    }

    /// Runs without the main lane until the clock shows `until`, or the lanes end.
    fn run_alone(&mut self, until: u64) {
        // Short rounds at first, so that the guarantee holds for easy partitions too.
        while self.clock < until
            && !self.lanes.is_empty()
            && self.advance((self.clock / 16).clamp(1, 1 << 12))
        {}
    }

    /// Runs the main lane for at most `steps` configurations, and the others beside it.
    fn beside_main(self, steps: u64) -> Solved {
        let Rivals { model, problem, algorithm, meter, .. } = self;
        let rivals = RefCell::new(Rivals { main: Headway::if_telling(model, problem), ..self });
        let is_wanted = |work, levels| {
            let mut rivals = rivals.borrow_mut();
            if let Some(main) = &mut rivals.main {
                main.add(work, levels);
            }
            rivals.advance(work)
        };
        let turn = Turn { steps, is_wanted: &is_wanted };
        let main = refine(model, problem, algorithm, meter, turn);
        let mut rivals = rivals.into_inner();
        rivals.main = None;
        rivals.furthest = rivals.furthest.max(main.furthest);
        rivals.peak_bytes = rivals.peak_bytes.max(main.peak_bytes);
        // A bound proves a violation without showing where it begins. If only the turn is over, the
        // next one may show that, so the bound is then withheld.
        match main.found {
            Found::GivenUp(Exhausted::Decided) => {}
            Found::GivenUp(exhausted) if rivals.bound.is_some() => {
                rivals.end = Some(Found::GivenUp(exhausted))
            }
            Found::GivenUp(memory @ Exhausted::Memory(_)) if main.bound.is_none() => {
                rivals.out_of_memory = Some(memory);
                rivals.limit = rivals.limit.min(rivals.clock.saturating_add(steps));
                rivals.run_alone(u64::MAX);
            }
            Found::GivenUp(Exhausted::Steps) if main.configurations >= steps => {
                return Solved { bound: None, ..main };
            }
            Found::GivenUp(_) | Found::Linearization(_) | Found::Nothing { .. } => {
                let configurations =
                    if model.is_well_known() { main.configurations } else { rivals.clock };
                let is_undecided = matches!(main.found, Found::GivenUp(_)) && main.bound.is_none();
                return Solved {
                    finding: rivals.finding.filter(|_| is_undecided),
                    configurations,
                    furthest: rivals.furthest,
                    peak_bytes: rivals.peak_bytes,
                    ..main
                };
            }
        }
        let solved = rivals.solved();
        let is_postponed = solved.found == Found::GivenUp(Exhausted::Steps);
        Solved { bound: solved.bound.or(main.bound.filter(|_| !is_postponed)), ..solved }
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
        if !(self.turn.is_wanted)(work, 0) {
            return Err(Exhausted::Decided);
        }
        if self.clock >= self.limit {
            return Err(Exhausted::Steps);
        }
        let work = work.min(self.limit - self.clock);
        self.clock += work;
        self.allot(work);
        let mut number = 0;
        while number < self.lanes.len() {
            let found = self.run_lane(number);
            let refutation = self.lanes[number].search.as_mut().and_then(|lane| lane.refutation());
            let is_over = refutation.as_ref().is_some_and(|claim| {
                claim.operations.is_none() || self.model.independence() == Independence::Declared
            });
            if let Some(found) = refutation.and_then(|claim| self.weigh(claim, number)) {
                return Ok(Some(found));
            }
            match found {
                Ok(None) if !is_over => number += 1,
                Ok(None) | Err(RETIRED) => drop(self.lanes.remove(number)),
                Err(memory @ Exhausted::Memory(_)) => {
                    self.lanes.remove(number);
                    self.out_of_memory = Some(memory);
                }
                end => return end,
            }
        }
        Ok(None)
    }

    /// Raises the allowances of the lanes by their shares of `work`.
    fn allot(&mut self, work: u64) {
        if self.main.as_ref().is_some_and(|main| !main.is_stuck()) {
            return;
        }
        let Rivals { model, problem, meter, .. } = *self;
        let joins_at = if model.is_well_known() {
            head_start(problem)
        } else {
            EASY_PACE.0 * u64::from(self.furthest) + EASY_PACE.1
        };
        if self.clock > joins_at && !model.is_fragile() {
            let joining = std::mem::take(&mut self.shares.joining).iter();
            let joining = joining.filter(|(kind, _)| self.algorithm.has(*kind));
            self.lanes.extend(joining.map(|&(kind, share)| Lane::new(kind, share, meter)));
        }
        for lane in &mut self.lanes {
            lane.allowance = lane.allowance.saturating_add(work.saturating_mul(lane.share));
        }
        let advancing = self.lanes.iter_mut().filter(|lane| lane.work() < lane.stuck_at(problem));
        if let Some(favourite) = advancing.min_by_key(|lane| lane.price())
            && self.shares.joining.is_empty()
        {
            let with_bonus =
                favourite.allowance.saturating_add(work.saturating_mul(self.shares.bonus));
            let most = favourite.stuck_at(problem) * UNIT;
            favourite.allowance = favourite.allowance.max(with_bonus.min(most));
        }
    }

    fn run_lane(&mut self, number: usize) -> Result<Option<Found>, Exhausted> {
        let Rivals { model, problem, meter, .. } = *self;
        let Lane { kind, share, allowance, search, account, record } = &mut self.lanes[number];
        let due = *allowance / UNIT;
        // Building a search takes time in proportion to the history. A lane with a small share
        // waits until that is negligible.
        if *share < UNIT && self.clock < 4 * problem.entries.len() as u64 {
            return Ok(None);
        }
        let search = match search {
            Some(search) => search,
            None => search.insert(lane::build(*kind, Task::whole(model, problem, meter))?),
        };
        while search.work() < due {
            self.last = *kind;
            let before = search.work();
            let found = search.run(due.min(before + WORK_PER_CHECK), account);
            self.peak_bytes = self.peak_bytes.max(meter.held_bytes());
            if search.furthest() > record.0 {
                *record = (search.furthest(), search.work());
            }
            // The merged search gets past levels that no order does.
            if *kind != Search::Merged {
                self.furthest = self.furthest.max(search.furthest());
            }
            if let Some(found) = found? {
                return Ok(Some(found));
            }
            if search.work() == before {
                break;
            }
            self.pace.work((search.work() - before) as usize)?;
        }
        Ok(None)
    }

    /// Takes up the claim of a lane. Returns the answer, if that settles it.
    fn weigh(&mut self, claim: Refutation, lane: usize) -> Option<Found> {
        let Rivals { model, problem, meter, .. } = *self;
        let Refutation { bound, operations } = claim;
        if operations.is_some() && self.suspected.replace(bound).is_some() {
            return None;
        }
        let up_to_bound = self.order_up_to(bound);
        if let Some(operations) = operations {
            let path =
                up_to_bound.clone().or_else(|| self.lanes[lane].search.as_ref()?.longest())?;
            let is_declared = model.independence() == Independence::Declared;
            if self.furthest > bound {
                // A legal order gets past the place where these operations are stuck.
                self.finding = is_declared.then_some(Finding::Breach(operations));
                return is_declared.then_some(Found::GivenUp(Exhausted::Decided));
            }
            let breach = find_breach(model, problem, &path, &operations, meter, u64::MAX).ok()?;
            // Operations prove nothing, and are not even suspects, unless the model passes the
            // test.
            self.finding = match (breach, is_declared) {
                (Some(breach), true) => Some(Finding::Breach(breach)),
                (Some(_), false) => None,
                (None, true) => Some(Finding::Proof(operations)),
                (None, false) => Some(Finding::Suspects(operations)),
            };
            match self.finding {
                Some(Finding::Proof(_)) => {}
                Some(Finding::Breach(_)) => return Some(Found::GivenUp(Exhausted::Decided)),
                Some(Finding::Suspects(_) | Finding::Illustration(_)) | None => return None,
            }
        }
        self.bound = Some((bound, self.lanes[lane].kind));
        // The violation is proven now, and the suspects show it.
        if let (Some(Finding::Suspects(operations)), true) =
            (&self.finding, self.suspected == Some(bound))
        {
            self.finding = Some(Finding::Illustration(operations.clone()));
        }
        if let Some(longest) = up_to_bound {
            return Some(Found::Nothing { level: bound, longest });
        }
        if let Some(Finding::Proof(_) | Finding::Illustration(_)) = self.finding {
            return Some(Found::GivenUp(Exhausted::Steps));
        }
        // The first violation may be earlier, and another lane may yet locate it.
        self.limit = self.limit.min(2 * self.clock + head_start(problem));
        None
    }

    /// Returns an order that reaches the level `bound`, if the guided search finds one soon.
    fn order_up_to(&self, bound: u32) -> Option<Vec<Taken>> {
        let searches = self.lanes.iter().filter_map(|lane| lane.search.as_ref());
        let mut there = searches.filter(|search| search.furthest() == bound);
        there.find_map(|search| search.longest()).or_else(|| {
            if self.algorithm == Algorithm::Without(Search::Guided) {
                return None;
            }
            // Without the wrong result, which may have misled it.
            let mut search = Guided::new(self.model, self.problem, self.meter, bound).ok()?;
            let until = LOCATING.0 * u64::from(bound) + LOCATING.1;
            match search.run(until, &mut Account::open(self.meter)).ok()?? {
                Found::Linearization(path) => Some(path),
                Found::Nothing { .. } | Found::GivenUp(_) => None,
            }
        })
    }

    fn solved(self) -> Solved {
        let found = self.end.or(self.out_of_memory.map(Found::GivenUp));
        let found = found.unwrap_or(Found::GivenUp(RETIRED));
        let is_by_bound = |&(bound, _): &(u32, Search)| match found {
            Found::Nothing { level, .. } => level == bound,
            Found::Linearization(_) => false,
            Found::GivenUp(_) => true,
        };
        let bound = self.bound.filter(is_by_bound);
        let is_decided = bound.is_some() || !matches!(found, Found::GivenUp(_));
        Solved {
            found,
            search: bound.map_or(self.last, |(_, kind)| kind),
            configurations: self.clock,
            furthest: self.furthest,
            bound: bound.map(|(level, _)| level),
            rounds: 1,
            peak_bytes: self.peak_bytes,
            is_longest: bound.is_none(),
            finding: self
                .finding
                .filter(|found| !(is_decided && matches!(found, Finding::Suspects(_)))),
        }
    }
}
