//! Gets an exact answer from searches that count only the crashed operations that matter.
//!
//! Tracking which of c crashed operations were used can multiply the configurations by 2^c, and it
//! rarely matters. An invalid history usually stays invalid even if crashed operations may take
//! effect any number of times, and a linearization of a valid history rarely uses one more often
//! than it was invoked. So the first search does not count uses of crashed operations, or only
//! their total if it might not end otherwise. If its result uses a group of crashed operations too
//! often, that group is counted from then on and the search restarts. This is
//! counterexample-guided abstraction refinement (Clarke, Grumberg, Jha, Lu and Veith, CAV 2000).
//!
//! **Why the answer is exact.** A search that counts fewer groups admits every sequence of steps
//! that the history admits. If it finds a linearization that overuses nothing, that is a
//! linearization of the history. If it finds none, the history has none, and no legal order gets
//! past the furthest level that the search reached. Whether a legal order reaches that level is
//! decided in the same way, by searches that stop there. These are usually fast, because finding an
//! order that reaches a level is as easy as linearizing a valid history. If the level is
//! unreachable after all, the process is repeated for a lower level. Each round that does not lower
//! the level counts at least one more group.

use super::problem::Problem;
use super::race;
use crate::algorithm::{Algorithm, Search};
use crate::budget::{Account, Meter};
use crate::depth_first::{CONFIGURATIONS_FOR_LONGER, DepthFirst};
use crate::found::{Found, Taken};
use crate::lane::Task;
use crate::machine::Machine;
use crate::solved::Solved;
use crate::turn::Turn;

/// Maximum number of searches for a longer order, which only improves the evidence.
const ROUNDS_FOR_LONGER: usize = 6;

/// Decides `problem` within the budget and the turn.
pub(crate) fn refine(
    model: &dyn Machine,
    problem: &Problem,
    algorithm: Algorithm,
    meter: &Meter<'_>,
    turn: Turn<'_>,
) -> Solved {
    let mut counted = vec![false; problem.groups.len()];
    let mut configurations = 0;
    let mut rounds = 0;
    let mut peak_bytes = 0;
    // Upper bound on the reachable level.
    let mut bound = None;
    loop {
        let task = Task { model, problem, meter, counted: &counted, bound };
        let mut solved = race::run(task, algorithm, turn.after(configurations));
        configurations += solved.configurations;
        peak_bytes = peak_bytes.max(solved.peak_bytes);
        rounds += 1;
        let overused = match &solved.found {
            Found::Linearization(path) | Found::Nothing { longest: path, .. } => {
                overused_groups(problem, path)
            }
            Found::GivenUp(_) => Vec::new(),
        };
        if overused.is_empty() {
            let bound = solved.bound.into_iter().chain(bound).min();
            if let Found::Nothing { level, longest } = &mut solved.found
                && solved.search == Search::JustInTime
                && let Some(longer) = longer(model, problem, &counted, *level, turn.account(meter))
            {
                *longest = longer;
            }
            return Solved { configurations, bound, rounds, peak_bytes, ..solved };
        }
        match solved.found {
            // With a new or lower bound, retry with the same groups: another order may reach the
            // level without overusing any.
            Found::Nothing { level, .. } if bound.is_none_or(|bound| level < bound) => {
                bound = Some(level)
            }
            // The ceilings leave few ways to use them, and each round goes through the history.
            _ if problem.only_grows && counted.contains(&false) => counted.fill(true),
            _ => count(&mut counted, &overused),
        }
    }
}

/// Returns a longest order that reaches `level`, the furthest one, if the depth-first search finds
/// it quickly. This makes the evidence for a small history independent of which search won.
fn longer(
    model: &dyn Machine,
    problem: &Problem,
    counted: &[bool],
    level: u32,
    mut account: Account<'_>,
) -> Option<Vec<Taken>> {
    let mut counted = counted.to_vec();
    let configurations = CONFIGURATIONS_FOR_LONGER + 4 * u64::from(level);
    // A longer order may overuse crashed operations that the order found so far does not, so this
    // search is refined too.
    for _ in 0..ROUNDS_FOR_LONGER {
        let mut search = DepthFirst::new(model, problem, &counted, level);
        let longest = match search.run(configurations, &mut account) {
            Ok(Some(Found::Nothing { level: reached, longest })) if reached == level => longest,
            _ => return None,
        };
        drop(search);
        match overused_groups(problem, &longest).as_slice() {
            [] => return Some(longest),
            overused => count(&mut counted, overused),
        }
    }
    None
}

fn count(counted: &mut [bool], groups: &[usize]) {
    for &group in groups {
        assert!(!counted[group], "a group that is counted is never used too often");
        counted[group] = true;
    }
}

/// Returns the groups that `path` uses more often than they had been invoked at that point.
fn overused_groups(problem: &Problem, path: &[Taken]) -> Vec<usize> {
    let mut used = vec![0_usize; problem.groups.len()];
    let mut is_overused = vec![false; problem.groups.len()];
    let mut is_linearized = vec![false; problem.entries.len()];
    let mut level = 0_usize;
    for &taken in path {
        match taken {
            Taken::Entry(entry) => {
                is_linearized[entry as usize] = true;
                while let Some(&next) = problem.completes.get(level)
                    && is_linearized[next as usize]
                {
                    level += 1;
                }
            }
            Taken::Crashed(group) => {
                let group = group as usize;
                let arrival = problem.groups[group].arrivals.get(used[group]);
                is_overused[group] |= arrival.is_none_or(|&arrival| arrival as usize > level);
                used[group] += 1;
            }
        }
    }
    (0..is_overused.len()).filter(|&group| is_overused[group]).collect()
}
