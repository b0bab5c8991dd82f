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

use crate::algorithm::{Algorithm, Search};
use crate::budget::{Account, Exhausted};
use crate::domain::{self, furthest_level};
use crate::found::Found;
use crate::headway::Headway;
use crate::lane::{self, Task};
use crate::rival::Rival;
use crate::solved::Solved;
use crate::turn::Turn;

/// The pair (a, b) sets the length of the first turn: a × the number of completed operations + b
/// configurations.
const FIRST_TURN: (u64, u64) = (4, 10_000);
/// The steps between two looks at the headway of a search: an eighth of the shortest stop that
/// counts as being stuck in a long history.
const SLICE: u64 = 1 << 12;
/// Step limit for finding an order that reaches a level known to be an upper bound.
const STEPS_TO_KNOWN_LEVEL: u64 = 1 << 19;

/// A search with its memory account.
struct Runner<'r> {
    kind: Search,
    search: Box<dyn Rival + 'r>,
    account: Account<'r>,
}

impl Runner<'_> {
    /// Runs for `turn` steps, but no more than `left`. With a `headway`, goes on until it is stuck.
    /// Returns `None` if the search has not finished.
    fn take_turn(&mut self, turn: u64, left: u64, headway: Option<Headway>) -> Option<Found> {
        let Some(mut headway) = headway else { return self.run(turn.min(left)) };
        let mut spent = 0;
        while spent < left && (spent < turn || !headway.is_stuck()) {
            let before = self.search.work();
            let furthest = self.search.furthest();
            if let Some(found) = self.run(SLICE.min(left - spent)) {
                return Some(found);
            }
            let steps = self.search.work() - before;
            headway.add(steps, self.search.furthest().saturating_sub(furthest));
            spent += steps;
        }
        None
    }

    fn run(&mut self, steps: u64) -> Option<Found> {
        let found = self.search.run(self.search.work().saturating_add(steps), &mut self.account);
        found.unwrap_or_else(|exhausted| Some(Found::GivenUp(exhausted)))
    }
}

/// Runs the searches until one finishes.
pub(crate) fn run(task: Task<'_>, algorithm: Algorithm, limit: Turn<'_>) -> Solved {
    let Task { model, problem, meter, counted, bound } = task;
    debug_assert_eq!(counted.len(), problem.groups.len());
    // Exploring the state space takes steps of the model too. If the search is no longer wanted,
    // its next poll finds that out.
    let announce_domain = || (limit.is_wanted)(domain::max_steps(&problem.calls), 0);
    let start = |kind| {
        let search = lane::build(kind, task).ok()?;
        Some(Runner { kind, search, account: limit.account(meter) })
    };
    let just_in_time = || if announce_domain() { start(Search::JustInTime) } else { None };
    let mut turn = FIRST_TURN.0 * problem.entries.len() as u64 + FIRST_TURN.1;
    let mut steps = 0;
    let mut furthest = 0;
    let mut peak_bytes = 0;
    // The last one runs next. The just-in-time search is not built until the first turn is over.
    let mut runners: Vec<Runner<'_>> = Vec::new();
    if !algorithm.has(Search::DepthFirst) {
        runners.extend(just_in_time());
    }
    let mut is_just_in_time_deferred = runners.is_empty() && algorithm.has(Search::JustInTime);
    if runners.is_empty() {
        runners.extend(start(Search::DepthFirst));
    }
    let mut is_bounded = bound.is_some();
    loop {
        let mut runner = runners.pop().expect("a search is left until there is an answer");
        let of_others = steps + runners.iter().map(|other| other.search.work()).sum::<u64>();
        let found = match limit.after(of_others + runner.search.work()).steps {
            0 => Some(Found::GivenUp(Exhausted::Steps)),
            left => runner.take_turn(turn, left, Headway::if_telling(model, problem)),
        };
        furthest = furthest.max(runner.search.furthest());
        peak_bytes = peak_bytes.max(meter.held_bytes());
        let needs_bound = found.is_none() && !std::mem::replace(&mut is_bounded, true);
        let level = if needs_bound && announce_domain() {
            furthest_level(model, problem, meter)
        } else {
            Ok(None)
        };
        if let Ok(bound @ Some(_)) = level {
            let spent = runner.search.work();
            drop((runner, runners));
            let rest = limit.after(spent);
            let limit = Turn { steps: rest.steps.min(STEPS_TO_KNOWN_LEVEL), ..rest };
            let mut solved = run(Task { bound, ..task }, algorithm, limit);
            solved.configurations += spent;
            return solved;
        }
        match level.map_or_else(|exhausted| Some(Found::GivenUp(exhausted)), |_| found) {
            None => {
                runners.insert(0, runner);
                if std::mem::take(&mut is_just_in_time_deferred) {
                    runners.extend(just_in_time());
                }
                turn += turn / 2;
            }
            // Drop this search, which frees its memory for the other one.
            Some(Found::GivenUp(Exhausted::Memory(_))) if !runners.is_empty() => {
                steps += runner.search.work()
            }
            Some(found) => {
                return Solved {
                    found,
                    search: runner.kind,
                    configurations: of_others + runner.search.work(),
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
