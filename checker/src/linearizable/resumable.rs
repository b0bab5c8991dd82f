//! A breadth-first search that can be resumed when more operations are appended to its partition.
//!
//! The checked prefix is discarded. Only the frontier, the operations in flight and the crashed operations are carried
//! over to the next search. The uses of all crashed operations are counted, so the answer is exact without the module `refine`.

use labrys_history::Operation;
use labrys_search::budget::{Account, Meter};

use super::breadth::Breadth;
use super::compiled::Compiled;
use super::crashed::CrashSets;
use super::erased::{AnyModel, Call, Erased, Operations, State};
use super::frontier::{Bits, Configuration, has};
use super::path::Paths;
use super::problem::{Group, Problem};
use crate::types::interval::{Completed, Interval};
use crate::types::model::ModelError;

/// A configuration carried between two searches. Its lists of operation IDs are sorted.
struct Carried {
    state: State,
    done: Vec<u64>,
    available: Vec<u64>,
    /// Uses of each group of crashed operations, identified by one member's ID.
    used: Vec<(u64, u32)>,
}

pub(crate) struct Resumable<'m> {
    operations: Operations<'m>,
    /// IDs of the operations that the frontier already accounts for.
    known: Vec<u64>,
    frontier: Vec<Carried>,
}

impl<'m> Resumable<'m> {
    pub fn new(model: &'m dyn AnyModel) -> Self {
        let start =
            Carried { state: model.init(), done: Vec::new(), available: Vec::new(), used: Vec::new() };
        Resumable { operations: Operations::on(model), known: Vec::new(), frontier: vec![start] }
    }

    /// Adds an operation, which must not have been invoked before the `horizon` of the last check. Returns whether it has a completion
    /// to check.
    pub fn push(&mut self, operation: &Operation) -> Result<bool, ModelError> {
        Ok(self.operations.push(operation)?.is_some_and(|interval| interval.completed.is_some()))
    }

    pub fn operations(&self) -> usize {
        self.operations.intervals.len()
    }

    /// Returns whether all completions have been checked.
    pub fn is_checked(&self) -> bool {
        self.operations.intervals.iter().all(|interval| interval.completed.is_none())
    }

    /// Checks the completions before `horizon`. Returns the operation ID and event index of the first one that cannot
    /// be linearized.
    pub fn check_operations(
        &mut self,
        horizon: u64,
        meter: &Meter<'_>,
    ) -> Result<Option<(u64, u64)>, String> {
        let ends = self.operations.intervals.iter().filter_map(|interval| interval.completed);
        let goal = ends.filter(|completed| completed.at < horizon).count() as u32;
        if goal == 0 {
            return Ok(None);
        }
        let (model, intervals) = self.operations.erased();
        let problem = &Problem::new(&model, &intervals, meter).map_err(|why| why.to_string())?;
        let search = PartialCheck { model, intervals: &intervals, problem, goal, meter };
        let checked = match problem.slots {
            0..=64 => search.run::<1>(&self.known, &self.frontier)?,
            65..=512 => search.run::<8>(&self.known, &self.frontier)?,
            slots => return Err(format!("{slots} operations are concurrent, but the limit is 512")),
        };
        let left = match checked {
            Checked::Violation(operation, event) => return Ok(Some((operation, event))),
            Checked::Remaining(left) => left,
        };
        self.operations.retain(|interval| left.passed.binary_search(&interval.operation).is_err());
        (self.known, self.frontier) = (left.known, left.frontier);
        Ok(None)
    }
}

enum Checked {
    /// The operation ID and event index of the first completion that cannot be linearized.
    Violation(u64, u64),
    Remaining(Remaining),
}

/// The starting point of the next search.
struct Remaining {
    frontier: Vec<Carried>,
    /// IDs of the operations that the frontier already accounts for.
    known: Vec<u64>,
    passed: Vec<u64>,
}

struct PartialCheck<'j> {
    model: Erased<'j>,
    intervals: &'j [Interval<Call>],
    problem: &'j Problem,
    goal: u32,
    meter: &'j Meter<'j>,
}

impl PartialCheck<'_> {
    fn run<const W: usize>(&self, known: &[u64], frontier: &[Carried]) -> Result<Checked, String> {
        let PartialCheck { model, intervals, problem, goal, meter } = *self;
        let mut compiled = Compiled::new(&model, &problem.calls);
        let counted = vec![true; problem.groups.len()];
        let known = self.slots(known);
        let mut sets = CrashSets::new();
        let configuration = |one| self.configuration::<W>(one, &mut compiled, &mut sets);
        let frontier = frontier.iter().map(configuration).collect();
        let mut search = Breadth::<W>::resumed(&model, problem, &counted, goal, compiled, meter);
        search.begin(frontier, known, sets);
        let is_alive = search.advance_to_goal(&mut Account::open(meter)).map_err(|why| why.to_string())?;
        if !is_alive {
            let blocked = problem.completes_at(search.level);
            let Completed { index, .. } =
                intervals[blocked as usize].completed.expect("the blocked operation has a completion");
            return Ok(Checked::Violation(self.name(blocked), index));
        }
        let frontier = search.frontier.iter().map(|one| self.carried(one, &search)).collect();
        let mut passed: Vec<u64> = (0..goal).map(|level| self.name(problem.completes_at(level))).collect();
        passed.sort_unstable();
        let arrived = problem.arrivals[goal as usize] as usize;
        let arrived = problem.positions[..arrived].iter().map(|&position| self.name(position));
        let mut known: Vec<u64> =
            arrived.filter(|operation| passed.binary_search(operation).is_err()).collect();
        known.sort_unstable();
        Ok(Checked::Remaining(Remaining { frontier, known, passed }))
    }

    fn name(&self, position: u32) -> u64 {
        self.intervals[position as usize].operation
    }

    /// Returns the slots of the operations in `names`, which must be sorted.
    fn slots<const W: usize>(&self, names: &[u64]) -> Bits<W> {
        self.problem.slots_of(|position| names.binary_search(&self.name(position)).is_ok())
    }

    fn configuration<const W: usize>(
        &self,
        one: &Carried,
        compiled: &mut Compiled<'_>,
        sets: &mut CrashSets,
    ) -> Configuration<W> {
        let mut used = CrashSets::EMPTY;
        for (operation, count) in &one.used {
            let is_of =
                |group: &Group| group.positions.iter().any(|&position| self.name(position) == *operation);
            let group =
                self.problem.groups.iter().position(is_of).expect("crashed operations are never discarded");
            for _ in 0..*count {
                used = sets.with_one_more(used, group as u32);
            }
        }
        let (done, available) = (self.slots(&one.done), self.slots(&one.available));
        let state = compiled.intern(one.state.clone());
        Configuration { done, available, state, used, path: Paths::ROOT }
    }

    /// Converts a configuration at the goal level.
    fn carried<const W: usize>(&self, one: &Configuration<W>, search: &Breadth<'_, W>) -> Carried {
        let problem = self.problem;
        let arrived = problem.arrivals[self.goal as usize] as usize;
        let named = |bits: &Bits<W>| {
            let entries = problem.entries[..arrived].iter().zip(&problem.positions);
            let entries = entries.filter(|(entry, _)| entry.level >= self.goal && has(bits, entry.slot));
            let mut names: Vec<u64> = entries.map(|(_, &position)| self.name(position)).collect();
            names.sort_unstable();
            names
        };
        let used = problem.groups.iter().enumerate().filter_map(|(group, of)| {
            let count = search.crash_sets.used(one.used, group as u32);
            (count > 0).then(|| (self.name(of.positions[0]), count))
        });
        Carried {
            state: search.compiled.states[one.state as usize].clone(),
            done: named(&one.done),
            available: named(&one.available),
            used: used.collect(),
        }
    }
}
