//! Finds the configurations that survive until just before the failing completion.
//!
//! A configuration is a model state, together with the pending operations that were linearized to
//! reach it. Whichever algorithm gave the verdict, a breadth-first search finds the configurations,
//! and each is then replayed through the model. Searching the whole prefix could cost more than a
//! polynomial verdict did. So the search uses a narrow beam, and starts from a point in the *known
//! order*, the linearization that was found for the operations before the impasse. That point is
//! 100 completions before the impasse or, if that is too expensive, 20 or 4. Shorter histories are
//! searched from the start, which finds all configurations unless the beam was too narrow.

use std::cmp::Reverse;

use labrys_search::budget::{Account, Exhausted, Pace};
use labrys_search::just_in_time::JustInTime;
use labrys_search::problem::Problem;
use labrys_search::{Found, Rival as _, Taken};

use super::erased::{Call, State};
use super::explain::{Ending, Explainer};
use crate::types::interval::{Completed, Interval};
use crate::types::model::Model;
use crate::types::verdict::{Configuration, Surviving};

/// Maximum number of configurations in the evidence.
pub const CONFIGURATIONS_LIMIT: usize = 8;
const CANDIDATES_LIMIT: usize = 20;
const CRASHED_LIMIT: usize = 100;
/// Window sizes in completions. They are tried in order, until the search of a window finishes
/// within [`STEPS`] steps.
const WINDOWS: [usize; 3] = [100, 20, 4];
const STEPS: u64 = 5_000;
/// Maximum number of crashed operations in a window. Each step tries them all. The latest are kept.
const WINDOW_CRASHED: usize = 32;
/// Initial beam width.
const WIDTH: usize = 16;

/// A point in the known order from which to search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cut {
    /// Number of operations of the known order before the cut.
    pub at: usize,
    /// The first completion after the cut; `None` if the cut is at the start of the history.
    from: Option<Completed>,
}

/// Returns the cuts for all window sizes. O(n).
pub(crate) fn cuts<C>(intervals: &[Interval<C>], ending: &Ending, order: &[u32]) -> Vec<Cut> {
    let within = intervals.iter().filter(|interval| ending.completes_within(interval));
    let mut behind: Vec<Completed> = within.filter_map(|interval| interval.completed).collect();
    let mut cuts = Vec::new();
    for window in WINDOWS {
        let Some(first) = behind.len().checked_sub(window) else {
            if cuts.is_empty() {
                cuts.push(Cut { at: 0, from: None });
            }
            continue;
        };
        let (_, &mut from, _) = behind.select_nth_unstable(first);
        let last = order.iter().rposition(|&position| {
            intervals[position as usize].completed.is_some_and(|end| end < from)
        });
        cuts.push(Cut { at: last.map_or(0, |last| last + 1), from: Some(from) });
    }
    cuts
}

/// Returns the surviving configurations. The first is `own`, which is the configuration that
/// `order` leads to.
pub(crate) fn surviving(
    explainer: &Explainer<'_>,
    order: &[u32],
    own: Configuration,
    cuts: Vec<(Cut, State)>,
) -> Result<Surviving, String> {
    for (cut, state) in cuts {
        let window = Window::of(explainer, &order[..cut.at], cut, state);
        if let Some(found) = window.search(explainer).map_err(|why| why.to_string())? {
            return Ok(select(own, found));
        }
    }
    Err(format!("the search for other configurations stopped after {STEPS} steps"))
}

/// Results, and whether they are exhaustive.
type Known<T> = (Vec<T>, bool);

fn select(own: Configuration, (mut configurations, is_all): Known<Configuration>) -> Surviving {
    configurations.retain(|other| *other != own);
    configurations.sort_unstable_by_key(|of| {
        (Reverse(of.linearized.len()), of.state.clone(), of.linearized.clone(), of.crashed.clone())
    });
    configurations.dedup();
    configurations.insert(0, own);
    let omitted = configurations.len().saturating_sub(CONFIGURATIONS_LIMIT) as u64;
    configurations.truncate(CONFIGURATIONS_LIMIT);
    Surviving { configurations, omitted, is_all }
}

/// Describes the configuration reached by the operations in `placed`.
pub(crate) fn configuration<'i>(
    explainer: &Explainer<'_>,
    state: &State,
    placed: impl Iterator<Item = &'i Interval<Call>>,
    pending: &[&Interval<Call>],
    pace: &mut Pace<'_>,
) -> Result<Configuration, Exhausted> {
    let mut linearized = Vec::new();
    let mut crashed = Vec::new();
    for interval in placed {
        match interval.completed {
            None => crashed.push(interval.operation),
            Some(_) if !explainer.ending.completes_within(interval) => {
                linearized.push(interval.operation)
            }
            Some(_) => {}
        }
    }
    linearized.sort_unstable();
    crashed.sort_unstable();
    let omitted_crashed = crashed.len().saturating_sub(CRASHED_LIMIT);
    crashed.drain(..omitted_crashed);
    Ok(Configuration {
        state: explainer.model.describe_state(state),
        linearized,
        crashed,
        omitted_crashed: omitted_crashed as u64,
        candidates: explainer.candidates(state, pending, CANDIDATES_LIMIT, pace)?,
    })
}

/// The end of a prefix, to be searched from a single configuration.
struct Window<'i> {
    state: State,
    /// Whether it begins at the start of the history, and has all crashed operations.
    is_whole: bool,
    /// Operations before the cut that crashed or are still in flight at the end of the prefix.
    carried: Vec<&'i Interval<Call>>,
    /// The operations that the known order has not placed before the cut, and those that it has
    /// placed but that complete after the cut.
    intervals: Vec<Interval<Call>>,
    /// Positions in `intervals` of the operations that are already placed, ascending.
    done: Vec<u32>,
}

impl<'i> Window<'i> {
    fn of(explainer: &Explainer<'i>, before: &[u32], cut: Cut, state: State) -> Self {
        let Explainer { model, intervals: whole, ending, .. } = *explainer;
        let mut is_placed = vec![false; whole.len()];
        before.iter().for_each(|&position| is_placed[position as usize] = true);
        let completes_here = |interval: &Interval<Call>| {
            interval.completed.is_some_and(|end| cut.from.is_none_or(|from| end >= from))
        };
        // A crashed operation that changes nothing constrains nothing.
        let matters = |interval: &Interval<Call>| {
            interval.completed.is_some() || !model.is_pure(&interval.call)
        };
        let is_open = |interval: &Interval<Call>, is_placed: bool| {
            !is_placed && ending.has(interval) && matters(interval)
        };
        let crashed = whole.iter().zip(&is_placed).filter(|&(interval, &is_placed)| {
            interval.completed.is_none() && is_open(interval, is_placed)
        });
        let mut to_skip = crashed.count().saturating_sub(WINDOW_CRASHED);
        let is_whole = cut.from.is_none() && to_skip == 0;
        let mut intervals = Vec::new();
        let mut done = Vec::new();
        for (interval, is_placed) in whole.iter().zip(is_placed) {
            if is_placed && completes_here(interval) {
                done.push(intervals.len() as u32);
                intervals.push(interval.clone());
            } else if is_open(interval, is_placed) {
                if interval.completed.is_none() && to_skip > 0 {
                    to_skip -= 1;
                } else {
                    intervals.push(interval.clone());
                }
            }
        }
        let before = before.iter().map(|&position| &whole[position as usize]);
        let carried = before.filter(|interval| !ending.completes_within(interval)).collect();
        Window { state, is_whole, carried, intervals, done }
    }

    /// Returns the surviving configurations, or `None` if that takes too many steps.
    fn search(&self, explainer: &Explainer<'_>) -> Result<Option<Known<Configuration>>, Exhausted> {
        let problem = Problem::new(&explainer.model, &self.intervals, explainer.meter)?;
        let orders = match problem.slots {
            0..=64 => self.orders::<1>(explainer, &problem)?,
            65..=512 => self.orders::<8>(explainer, &problem)?,
            _ => None,
        };
        let Some((orders, is_all)) = orders else { return Ok(None) };
        let mut pace = Pace::new(explainer.meter);
        let mut configurations = Vec::with_capacity(orders.len());
        for order in orders {
            configurations.extend(self.configuration(&problem, &order, explainer, &mut pace)?);
        }
        Ok(Some((configurations, is_all && self.is_whole)))
    }

    /// Returns an order for each surviving configuration, or `None` if that takes too many steps.
    fn orders<const W: usize>(
        &self,
        explainer: &Explainer<'_>,
        problem: &Problem,
    ) -> Result<Option<Known<Vec<Taken>>>, Exhausted> {
        let Explainer { model, ending, meter, .. } = *explainer;
        let is_blocked =
            |&position: &u32| self.intervals[position as usize].operation == ending.operation;
        let blocked = problem
            .positions
            .iter()
            .position(is_blocked)
            .expect("the window contains the blocked operation");
        let goal = problem.entries[blocked].level;
        let counted = vec![true; problem.groups.len()];
        let start = Some(self.state.clone());
        let mut search = JustInTime::<W>::new(&model, problem, &counted, start, Some(goal), meter);
        search.resume(WIDTH, |position| self.done.binary_search(&position).is_ok());
        match search.run(STEPS, &mut Account::open(meter))? {
            Some(Found::Nothing { level, .. }) if level == goal => {
                Ok(Some((search.orders(meter)?, search.is_complete())))
            }
            Some(Found::GivenUp(exhausted)) => Err(exhausted),
            Some(Found::Nothing { .. } | Found::Linearization(_)) | None => Ok(None),
        }
    }

    /// Replays an order of the window and describes the result. Returns `None` if the order is
    /// illegal, which can happen only if the search has a bug.
    fn configuration(
        &self,
        problem: &Problem,
        order: &[Taken],
        explainer: &Explainer<'_>,
        pace: &mut Pace<'_>,
    ) -> Result<Option<Configuration>, Exhausted> {
        let placed = problem.order(order);
        let mut state = self.state.clone();
        for &position in &placed {
            let Some(next) = explainer.model.step(&state, &self.intervals[position as usize].call)
            else {
                return Ok(None);
            };
            pace.step()?;
            state = next;
        }
        let done = placed.iter().chain(&self.done).copied();
        let pending = explainer.ending.pending(explainer.model, &self.intervals, done);
        let pending: Vec<_> =
            pending.iter().map(|&position| &self.intervals[position as usize]).collect();
        let placed = placed.iter().map(|&position| &self.intervals[position as usize]);
        let placed = self.carried.iter().copied().chain(placed);
        configuration(explainer, &state, placed, &pending, pace).map(Some)
    }
}
