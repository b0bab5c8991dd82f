//! Interleaves the depth-first and the just-in-time search.
//!
//! The searches alternate in turns of growing length, so the total cost is little more than twice
//! that of the faster one. A search also keeps its turn while it has `Headway`. Turns are counted
//! in steps, not time, so the evidence does not depend on the speed of the machine. Two threads
//! would gain at most a factor of two and make the evidence nondeterministic.
//!
//! The depth-first search is fast when there are many linearizations. The just-in-time search does
//! not suffer from a bad early choice, and its memory depends on the concurrency rather than the
//! length of the history.

use super::domain::{self, furthest_level};
use super::problem::Problem;
use crate::algorithm::{Algorithm, Search};
use crate::budget::{Account, Exhausted, Meter};
use crate::depth_first::DepthFirst;
use crate::found::{Found, Taken};
use crate::headway::Headway;
use crate::just_in_time::JustInTime;
use crate::machine::Machine;
use crate::solved::Solved;
use crate::turn::Turn;

/// The pair (a, b) sets the length of the first turn: a × the number of completed operations + b
/// configurations.
const FIRST_TURN: (u64, u64) = (4, 10_000);
/// The steps between two looks at the headway of a search: an eighth of the shortest stop that
/// counts as being stuck.
const SLICE: u64 = 1 << 12;
/// Step limit for finding an order that reaches a level known to be an upper bound.
const STEPS_TO_KNOWN_LEVEL: u64 = 1 << 19;

trait Runner {
    /// Returns `None` if the search has not finished after `steps`.
    fn run(&mut self, steps: u64, account: &mut Account<'_>) -> Option<Found>;
    fn steps(&self) -> u64;
    fn furthest(&self) -> u32;
}

/// A depth-first search that restarts with lower targets until it knows the furthest reachable
/// level.
struct Targeted<'r> {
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

impl Runner for Targeted<'_> {
    fn run(&mut self, steps: u64, account: &mut Account<'_>) -> Option<Found> {
        let until = self.steps().saturating_add(steps);
        loop {
            let left = until.saturating_sub(self.steps());
            let found = self.search.run(left, account)?;
            let Found::Nothing { level, longest } = found else { return Some(found) };
            let target = self.search.target;
            let is_at_target = level >= target;
            if !is_at_target && !self.search.has_pruned {
                return Some(Found::Nothing { level, longest });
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
                return self
                    .reached
                    .take()
                    .map(|(level, longest)| Found::Nothing { level, longest });
            }
            let target = reached + self.stride.min((self.beyond - reached) / 2).max(1);
            debug_assert!(reached < target && target < self.beyond, "a restart narrows the range");
            self.spent += self.search.configurations;
            self.search = DepthFirst::new(self.model, self.problem, self.counted, target);
        }
    }

    fn steps(&self) -> u64 {
        self.spent + self.search.configurations
    }

    fn furthest(&self) -> u32 {
        self.search.furthest.max(self.reached.as_ref().map_or(0, |&(level, _)| level))
    }
}

impl<const W: usize> Runner for JustInTime<'_, W> {
    fn run(&mut self, steps: u64, account: &mut Account<'_>) -> Option<Found> {
        JustInTime::run(self, steps, account)
    }

    fn steps(&self) -> u64 {
        self.steps
    }

    fn furthest(&self) -> u32 {
        self.furthest
    }
}

/// A search with its memory account.
struct Lane<'r> {
    search: Search,
    runner: Box<dyn Runner + 'r>,
    account: Account<'r>,
}

impl Lane<'_> {
    /// Runs for `turn` steps, but no more than `left`. With a `headway`, goes on until it is stuck.
    /// Returns `None` if the search has not finished.
    fn take_turn(&mut self, turn: u64, left: u64, headway: Option<Headway>) -> Option<Found> {
        let Some(mut headway) = headway else {
            return self.runner.run(turn.min(left), &mut self.account);
        };
        let mut spent = 0;
        while spent < left && (spent < turn || !headway.is_stuck()) {
            let before = self.runner.steps();
            let furthest = self.runner.furthest();
            if let Some(found) = self.runner.run(SLICE.min(left - spent), &mut self.account) {
                return Some(found);
            }
            let steps = self.runner.steps() - before;
            headway.add(steps, self.runner.furthest().saturating_sub(furthest));
            spent += steps;
        }
        None
    }
}

/// The inputs of a race, which stay the same when it restarts with a bound.
#[derive(Clone, Copy)]
pub(crate) struct Race<'r> {
    pub model: &'r dyn Machine,
    pub problem: &'r Problem,
    /// For each group of crashed operations, whether its uses are counted.
    pub counted: &'r [bool],
    pub algorithm: Algorithm,
    pub meter: &'r Meter<'r>,
}

/// Runs the searches until one finishes. `bound` is a known upper bound on the reachable level.
pub(crate) fn run(race: Race<'_>, bound: Option<u32>, limit: Turn<'_>) -> Solved {
    let Race { model, problem, counted, algorithm, meter } = race;
    debug_assert_eq!(counted.len(), problem.groups.len());
    // Exploring the state space takes steps of the model too. If the search is no longer wanted,
    // its next poll finds that out.
    let announce_domain = || (limit.is_wanted)(domain::max_steps(&problem.calls), 0);
    let just_in_time = || {
        if announce_domain() {
            just_in_time(model, problem, counted, bound, limit.account(meter))
        } else {
            None
        }
    };
    let mut turn = FIRST_TURN.0 * problem.entries.len() as u64 + FIRST_TURN.1;
    let mut steps = 0;
    let mut furthest = 0;
    let mut peak_bytes = 0;
    // The last lane runs next. The just-in-time search is not built until the first turn is over.
    let mut lanes: Vec<Lane<'_>> = Vec::new();
    if !algorithm.has(Search::DepthFirst) {
        lanes.extend(just_in_time());
    }
    let mut is_just_in_time_deferred = lanes.is_empty() && algorithm.has(Search::JustInTime);
    if lanes.is_empty() {
        let last = problem.completes.len() as u32;
        let search = DepthFirst::new(model, problem, counted, bound.unwrap_or(last));
        let beyond = bound.map_or(last, |level| level + 1);
        let runner = Box::new(Targeted {
            model,
            problem,
            counted,
            search,
            spent: 0,
            reached: None,
            stride: 1,
            beyond,
        });
        lanes.push(Lane { search: Search::DepthFirst, runner, account: limit.account(meter) });
    }
    let mut is_bounded = bound.is_some();
    loop {
        let mut lane = lanes.pop().expect("a lane is left until there is an answer");
        let spent =
            steps + lane.runner.steps() + lanes.iter().map(|lane| lane.runner.steps()).sum::<u64>();
        let left = limit.after(spent).steps;
        let found = match left {
            0 => Some(Found::GivenUp(Exhausted::Steps)),
            _ => lane.take_turn(turn, left, Headway::for_long_history(model, problem)),
        };
        furthest = furthest.max(lane.runner.furthest());
        peak_bytes = peak_bytes.max(meter.held_bytes());
        let needs_bound = found.is_none() && !std::mem::replace(&mut is_bounded, true);
        let level = if needs_bound && announce_domain() {
            furthest_level(model, problem, meter)
        } else {
            Ok(None)
        };
        if let Ok(Some(level)) = level {
            let spent = lane.runner.steps();
            drop((lane, lanes));
            let rest = limit.after(spent);
            let limit = Turn { steps: rest.steps.min(STEPS_TO_KNOWN_LEVEL), ..rest };
            let mut solved = run(race, Some(level), limit);
            solved.configurations += spent;
            return solved;
        }
        match level.map_or_else(|exhausted| Some(Found::GivenUp(exhausted)), |_| found) {
            None => {
                lanes.insert(0, lane);
                if std::mem::take(&mut is_just_in_time_deferred) {
                    lanes.extend(just_in_time());
                }
                turn += turn / 2;
            }
            // Drop this lane, which frees its memory for the other one.
            Some(Found::GivenUp(Exhausted::Memory(_))) if !lanes.is_empty() => {
                steps += lane.runner.steps()
            }
            Some(found) => {
                steps +=
                    lane.runner.steps() + lanes.iter().map(|lane| lane.runner.steps()).sum::<u64>();
                return Solved {
                    found,
                    search: lane.search,
                    configurations: steps,
                    furthest,
                    bound,
                    rounds: 1,
                    peak_bytes,
                    is_longest: true,
                    finding: None,
                };
            }
        }
    }
}

/// Builds the just-in-time search for up to 64 or up to 512 slots; returns `None` if the problem
/// has more. There are only two sizes, because each is compiled separately and more than 64
/// concurrent operations on one key are rare.
fn just_in_time<'r>(
    model: &'r dyn Machine,
    problem: &'r Problem,
    counted: &'r [bool],
    goal: Option<u32>,
    account: Account<'r>,
) -> Option<Lane<'r>> {
    let runner: Box<dyn Runner + 'r> = match problem.slots {
        0..=64 => {
            Box::new(JustInTime::<1>::new(model, problem, counted, None, goal, account.meter()))
        }
        65..=512 => {
            Box::new(JustInTime::<8>::new(model, problem, counted, None, goal, account.meter()))
        }
        _ => return None,
    };
    Some(Lane { search: Search::JustInTime, runner, account })
}
