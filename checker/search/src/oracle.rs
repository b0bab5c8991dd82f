//! The steps of a model for searches that also call it in states which no real order reaches.
//!
//! Questions are collected and asked together, because a model may be in another process.

use rustc_hash::FxHashMap;

use crate::budget::{Exhausted, Meter, Pace};
use crate::compiled::{CallId, Compiled, REFUSED, StateId};
use crate::machine::Machine;
use crate::mention::Mention;
use crate::problem::Problem;

/// The initial state.
pub(crate) const INITIAL: StateId = 0;
/// In place of the answer to a question that has been collected.
const ASKED: StateId = REFUSED - 1;
/// This many small units of work, such as looking up an answer, count as one step of the model.
const CHORES_PER_STEP: u64 = 16;

/// What a search returns if it gives up for good, and leaves the work to the others.
pub(crate) const RETIRED: Exhausted = Exhausted::Steps;

pub(crate) struct Oracle<'p> {
    model: &'p dyn Machine,
    problem: &'p Problem,
    meter: &'p Meter<'p>,
    pace: Pace<'p>,
    compiled: Compiled<'p>,
    answers: FxHashMap<(StateId, CallId), StateId>,
    questions: Vec<(StateId, CallId)>,
    /// For each call, whether it was seen to change some state.
    changes: Vec<bool>,
    chores: u64,
}

impl<'p> Oracle<'p> {
    pub fn new(model: &'p dyn Machine, problem: &'p Problem, meter: &'p Meter<'p>) -> Self {
        Oracle {
            model,
            problem,
            meter,
            pace: Pace::new(meter),
            compiled: Compiled::with_table_limit(model, &problem.calls, 0),
            answers: FxHashMap::default(),
            questions: Vec::new(),
            changes: vec![false; problem.calls.calls.len()],
            chores: 0,
        }
    }

    /// Returns the state after `call`, or [`REFUSED`]. If that is not known yet, returns `None`,
    /// and the next [`Oracle::flush`] finds it out.
    pub fn ask(&mut self, state: StateId, call: CallId) -> Option<StateId> {
        self.chores += 1;
        let answer = *self.answers.entry((state, call)).or_insert_with(|| {
            self.questions.push((state, call));
            ASKED
        });
        (answer != ASKED).then_some(answer)
    }

    /// Answers all questions.
    ///
    /// # Errors
    /// Fails if the budget runs out, or with [`RETIRED`] if the model raises an error. That is
    /// never taken for a refusal.
    pub fn flush(&mut self) -> Result<(), Exhausted> {
        let questions = std::mem::take(&mut self.questions);
        let mut rest = &questions[..];
        while !rest.is_empty() {
            self.pace.step()?;
            let (states, calls) = (&self.compiled.states, &self.problem.calls.calls);
            let mut steps =
                rest.iter().map(|&(state, call)| (&states[state as usize], calls[call as usize]));
            let Some(answers) = self.model.speculate(&mut steps) else {
                self.answers.retain(|_, answer| *answer != ASKED);
                self.meter.check_time()?;
                return Err(RETIRED);
            };
            let answered;
            (answered, rest) = rest.split_at(answers.len());
            for (&(state, call), next) in answered.iter().zip(answers) {
                let next = next.map_or(REFUSED, |next| self.compiled.intern(next));
                self.changes[call as usize] |= next != REFUSED && next != state;
                self.answers.insert((state, call), next);
            }
        }
        Ok(())
    }

    /// Returns the state after each of `steps`, or [`REFUSED`].
    pub fn all(&mut self, steps: &[(StateId, CallId)]) -> Result<Vec<StateId>, Exhausted> {
        self.resolve(steps, |oracle, &(state, call)| oracle.ask(state, call))
    }

    pub fn step(&mut self, state: StateId, call: CallId) -> Result<StateId, Exhausted> {
        loop {
            match self.ask(state, call) {
                Some(next) => return Ok(next),
                None => self.flush()?,
            }
        }
    }

    /// Runs `task` for all `items` side by side. A task returns `None` if it lacks an answer, and
    /// is then run again, so the number of round trips is that of the longest task.
    pub fn resolve<I, T>(
        &mut self,
        items: &[I],
        mut task: impl FnMut(&mut Self, &I) -> Option<T>,
    ) -> Result<Vec<T>, Exhausted> {
        let mut results: Vec<Option<T>> = items.iter().map(|_| None).collect();
        let mut open: Vec<usize> = (0..items.len()).collect();
        while !open.is_empty() {
            let mut waiting = Vec::new();
            for number in open {
                let before = self.chores;
                results[number] = task(self, &items[number]);
                self.pace.work(1 + (self.chores - before) as usize)?;
                if results[number].is_none() {
                    waiting.push(number);
                }
            }
            self.flush()?;
            open = waiting;
        }
        Ok(results.into_iter().flatten().collect())
    }

    /// Returns the state after `calls` from the initial one, or [`REFUSED`]; see [`Oracle::ask`].
    pub fn replay(&mut self, mut calls: impl Iterator<Item = CallId>) -> Option<StateId> {
        calls.try_fold(INITIAL, |state, call| match state {
            REFUSED => Some(REFUSED),
            _ => self.ask(state, call),
        })
    }

    pub fn was_seen_to_change(&self, call: CallId) -> bool {
        self.changes[call as usize]
    }

    /// Books work that is no step of the model.
    pub fn spend(&mut self, chores: usize) -> Result<(), Exhausted> {
        self.chores += chores as u64;
        self.pace.work(chores)
    }

    /// Fails if the answers and `more_bytes` do not fit into memory. For work that is not paused.
    pub fn check_memory(&self, more_bytes: usize) -> Result<(), Exhausted> {
        self.meter.check_memory(self.bytes() + more_bytes)
    }

    /// Returns all that `call` mentions.
    pub fn mentions(&self, call: CallId) -> Vec<Mention> {
        self.model.mentions(&self.problem.calls.calls[call as usize])
    }

    /// Returns the work so far, which is at least the number of the model's steps.
    pub fn work(&self) -> u64 {
        self.answers.len() as u64 + self.chores / CHORES_PER_STEP
    }

    pub fn bytes(&self) -> usize {
        self.compiled.bytes() + 2 * self.answers.capacity() * size_of::<[u32; 3]>()
    }
}
