//! The paths of the just-in-time search, and their reconstruction as orders.
//!
//! Only non-pure steps are stored, each with its level, in a tree that all configurations share.
//! Unreferenced steps are garbage-collected periodically, so the tree holds only the prefix that
//! the surviving configurations share, which is linear in the history, and the steps in which their
//! paths differ.

use super::Facts;
use crate::bits::append;
use crate::budget::{Exhausted, Pace};
use crate::compiled::{Compiled, REFUSED, StateId};
use crate::found::Taken;
use crate::problem::{NONE, Problem};

/// Index of a step, or [`Paths::ROOT`] for the empty path.
pub type PathId = u32;

#[derive(Clone, Copy, Debug)]
struct PathNode {
    before: PathId,
    taken: Taken,
    /// The level at which it was taken.
    level: u32,
    /// An operation that may be hidden directly before this blind write, or [`NONE`].
    hidden: u32,
}

#[derive(Debug, Default)]
pub struct Paths {
    steps: Vec<PathNode>,
    /// The size that triggers the next collection.
    collect_at: usize,
}

impl Paths {
    pub const ROOT: PathId = u32::MAX;
    const COLLECT_FROM: usize = 1 << 16;

    pub fn push(&mut self, before: PathId, taken: Taken, level: u32, hidden: u32) -> PathId {
        append(&mut self.steps, PathNode { before, taken, level, hidden });
        u32::try_from(self.steps.len() - 1).expect("fewer than 2^32 steps fit in memory")
    }

    /// Returns whether [`Paths::collect`] is due.
    pub fn is_full(&self) -> bool {
        self.steps.len() >= self.collect_at.max(Self::COLLECT_FROM)
    }

    /// Drops the steps that lead to none of `ends`, and updates `ends`.
    pub fn collect(&mut self, ends: Vec<&mut PathId>) {
        let mut number = vec![NONE; self.steps.len()];
        for end in &ends {
            let mut at = **end;
            while at != Self::ROOT && number[at as usize] == NONE {
                number[at as usize] = 0;
                at = self.steps[at as usize].before;
            }
        }
        let mut kept = 0;
        for position in 0..self.steps.len() {
            if number[position] != NONE {
                let mut step = self.steps[position];
                if step.before != Self::ROOT {
                    step.before = number[step.before as usize];
                }
                self.steps[kept] = step;
                number[position] = kept as u32;
                kept += 1;
            }
        }
        self.steps.truncate(kept);
        self.collect_at = 2 * kept;
        for end in ends {
            if *end != Self::ROOT {
                *end = number[*end as usize];
            }
        }
    }

    pub fn bytes(&self) -> usize {
        self.steps.capacity() * size_of::<PathNode>()
    }

    fn to(&self, end: PathId) -> Vec<PathNode> {
        let mut steps = Vec::new();
        let mut at = end;
        while at != Self::ROOT {
            steps.push(self.steps[at as usize]);
            at = self.steps[at as usize].before;
        }
        steps.reverse();
        steps
    }

    /// Reconstructs an order from `start` to `level`: the steps up to `end`, with pure operations
    /// inserted where they are legal and hidden ones directly before a blind write.
    pub(crate) fn order(
        &self,
        start: &Start,
        (end, level): (PathId, u32),
        problem: &Problem,
        facts: &Facts,
        compiled: &mut Compiled<'_>,
        pace: &mut Pace<'_>,
    ) -> Result<Vec<Taken>, Exhausted> {
        let steps = self.to(end);
        let mut placed = vec![false; problem.entries.len()];
        start.done.iter().for_each(|&entry| placed[entry as usize] = true);
        for step in &steps {
            if let Taken::Entry(entry) = step.taken {
                placed[entry as usize] = true;
            }
        }
        let mut before: Vec<Before> = vec![Before::default(); steps.len() + 1];
        for (at, step) in steps.iter().enumerate().rev() {
            if step.hidden != NONE && !std::mem::replace(&mut placed[step.hidden as usize], true) {
                before[at].hidden.push(step.hidden);
            }
        }
        let arrived = problem
            .arrivals
            .get(level as usize + 1)
            .map_or(problem.entries.len(), |&end| end as usize);
        let states = states(start.state, &steps, problem, compiled, pace)?;
        let mut from = 0;
        for (number, entry) in problem.entries.iter().enumerate().take(arrived) {
            while from < steps.len() && steps[from].level < facts.arrival[number] {
                from += 1;
            }
            pace.work(1)?;
            if placed[number] {
                continue;
            }
            // The positions at which real time allows this operation: those after its invocation,
            // as long as every step before the position was taken before the operation completed.
            let mut visited = 0;
            let mut positions = (from..=steps.len())
                .take_while(|&at| at == from || steps[at - 1].level <= entry.level)
                .inspect(|_| visited += 1);
            if compiled.is_pure(entry.call) {
                let position =
                    positions.find(|&at| compiled.step(states[at], entry.call) != REFUSED);
                if let Some(position) = position {
                    before[position].pure.push(number as u32);
                }
            } else if facts.blind_writes[entry.call as usize] {
                let position = positions.find(|&at| {
                    let step = steps.get(at).filter(|step| step.level <= entry.level);
                    step.is_some_and(|step| {
                        facts.blind_writes[problem.call_of(step.taken) as usize]
                    })
                });
                if let Some(position) = position {
                    before[position].hidden.push(number as u32);
                }
            }
            pace.work(visited)?;
        }
        let mut order = Vec::new();
        for (at, Before { pure, hidden }) in before.into_iter().enumerate() {
            order.extend(pure.into_iter().chain(hidden).map(Taken::Entry));
            order.extend(steps.get(at).map(|step| step.taken));
        }
        while matches!(order.last(), Some(Taken::Crashed(_))) {
            order.pop();
        }
        Ok(order)
    }
}

/// The start of all paths: a state, and the operations already done.
pub(crate) struct Start {
    pub state: StateId,
    pub done: Vec<u32>,
}

/// The operations inserted directly before a step.
#[derive(Clone, Debug, Default)]
struct Before {
    /// Pure operations, which are placed first.
    pure: Vec<u32>,
    /// Hidden operations, which are placed next and overwritten by the step. At most one is not a
    /// blind write, and it comes first.
    hidden: Vec<u32>,
}

/// Returns the state before the first step and after each step.
fn states(
    start: StateId,
    steps: &[PathNode],
    problem: &Problem,
    compiled: &mut Compiled<'_>,
    pace: &mut Pace<'_>,
) -> Result<Vec<StateId>, Exhausted> {
    let mut states = vec![start];
    for step in steps {
        pace.step()?;
        let next = compiled
            .step(*states.last().expect("`states` starts non-empty"), problem.call_of(step.taken));
        assert_ne!(next, REFUSED, "a path of the search is legal");
        states.push(next);
    }
    Ok(states)
}
