//! The operations of a [`Problem`] as one list, with levels in place of times.

use crate::compiled::CallId;
use crate::found::Taken;
use crate::problem::{NONE, Problem};

/// An index into [`Timeline::ops`].
pub(crate) type OpId = usize;

/// An operation. It can come before another one if its `start` is at most the other's `end`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Op {
    pub call: CallId,
    /// The first level at which it can take effect.
    pub start: u32,
    /// The level of its completion, or `NONE` if it need not take effect.
    pub end: u32,
    pub taken: Taken,
    /// The position of its interval.
    pub position: u32,
}

impl Op {
    pub fn is_optional(&self) -> bool {
        self.end == NONE
    }
}

pub(crate) struct Timeline {
    /// Sorted by start.
    pub ops: Vec<Op>,
    /// The operation that completes at each level.
    pub completes: Vec<OpId>,
}

impl Timeline {
    /// Returns what matters for reaching the level `goal`. Operations that complete later are
    /// optional.
    pub fn new(problem: &Problem, goal: u32) -> Timeline {
        let mut ops = Vec::new();
        for start in 0..goal {
            ops.extend(problem.arriving(start).map(|number| {
                let entry = problem.entries[number as usize];
                let end = if entry.level < goal { entry.level } else { NONE };
                let position = problem.positions[number as usize];
                Op { call: entry.call, start, end, taken: Taken::Entry(number), position }
            }));
        }
        for (number, group) in (0..).zip(&problem.groups) {
            let members = group.arrivals.iter().zip(&group.positions);
            ops.extend(members.filter(|&(&start, _)| start < goal).map(|(&start, &position)| Op {
                call: group.call,
                start,
                end: NONE,
                taken: Taken::Crashed(number),
                position,
            }));
        }
        ops.sort_by_key(|op| op.start);
        let mut completes = vec![0; goal as usize];
        for (id, op) in ops.iter().enumerate().filter(|(_, op)| !op.is_optional()) {
            completes[op.end as usize] = id;
        }
        Timeline { ops, completes }
    }

    /// Returns the whole of `problem`.
    pub fn whole(problem: &Problem) -> Timeline {
        Timeline::new(problem, problem.completes.len() as u32)
    }

    /// Returns the number of operations that start at `level` or before.
    pub fn started_by(&self, level: u32) -> usize {
        self.ops.partition_point(|op| op.start <= level)
    }

    pub fn bytes(&self) -> usize {
        size_of_val(&*self.ops) + size_of_val(&*self.completes)
    }
}
