//! A heuristic for queues and bags with repeated values: guess which insertion each removal
//! matches.
//!
//! The container algorithms need distinct values, so each guessed pair is renamed to a fresh value.
//! A linearization of the renamed history is a linearization of the original. *If the renamed
//! history has no linearization, that proves nothing*, because another guess may work. If no guess
//! works, the general search decides.
//!
//! The first guesses pair the insertions and removals of each value in order of invocation or
//! completion. As long as there is no linearization, the heuristic swaps the fresh values (*names*)
//! of two operations that overlap and make the same call, near the end of the shortest failing
//! prefix. It keeps the swap if that prefix becomes linearizable.

use labrys_history::Value;
use labrys_search::budget::{Exhausted, Meter};
use rustc_hash::FxHashMap;

use super::explain::{Goal, impasse};
use super::{Answer, ClassInterval, Partition, Wanted};
use crate::linearizable::impasse::Impasse;
use crate::support::sort::sort_by_numbers;
use crate::types::class::{Class, ClassCall};

/// Total work limit, in operations passed to the container algorithm.
const STEPS: usize = 10_000_000;

/// Returns a linearization if some guess has one.
pub(super) fn linearization(
    class: &Class,
    intervals: &[ClassInterval<'_>],
    meter: &Meter<'_>,
) -> Result<Option<Vec<u32>>, Exhausted> {
    if !matches!(class, Class::Queue | Class::Bag) {
        return Ok(None);
    }
    let names: Vec<Value> = (0..intervals.len() as i64).map(Value::Int).collect();
    let mut guesses = Guesses { class, intervals, names: &names, meter, steps_left: STEPS };
    let mut best: Option<(Vec<u32>, u32)> = None;
    for by_completion in [(true, true), (false, true), (true, false), (false, false)] {
        let Some(guess) = guesses.first(by_completion) else { return Ok(None) };
        let blocked = match guesses.check_operations(&guess)? {
            Some(Err(impasse)) => impasse.blocked,
            decided => return Ok(decided.and_then(Result::ok)),
        };
        if best.as_ref().is_none_or(|&(_, other)| guesses.end(other) < guesses.end(blocked)) {
            best = Some((guess, blocked));
        }
    }
    let Some((mut guess, mut blocked)) = best else { return Ok(None) };
    while let Some(better) = guesses.better(&guess, blocked)? {
        guess = better;
        match guesses.check_operations(&guess)? {
            Some(Err(impasse)) => blocked = impasse.blocked,
            decided => return Ok(decided.and_then(Result::ok)),
        }
    }
    Ok(None)
}

struct Guesses<'g, 'c> {
    class: &'g Class,
    intervals: &'g [ClassInterval<'c>],
    names: &'g [Value],
    meter: &'g Meter<'g>,
    steps_left: usize,
}

impl<'g> Guesses<'g, '_> {
    /// Returns a name for each operation, pairing the i-th removal of a value with its i-th
    /// insertion. Returns `None` if an operation has no role.
    fn first(
        &self,
        (inserts_by_completion, removes_by_completion): (bool, bool),
    ) -> Option<Vec<u32>> {
        let mut on_values: FxHashMap<&Value, [Vec<u32>; 2]> = FxHashMap::default();
        for (position, interval) in (0..).zip(self.intervals) {
            match interval.call? {
                ClassCall::Insert(value) => on_values.entry(value).or_default()[0].push(position),
                ClassCall::Remove(value) => on_values.entry(value).or_default()[1].push(position),
                _ => {}
            }
        }
        let mut guess: Vec<u32> = (0..self.intervals.len() as u32).collect();
        #[expect(clippy::iter_over_hash_type, reason = "values are paired independently")]
        for [inserts, removes] in on_values.values_mut() {
            sort_by_numbers(inserts, |&position| self.key(position, inserts_by_completion));
            sort_by_numbers(removes, |&position| self.key(position, removes_by_completion));
            for (&insert, &remove) in inserts.iter().zip(&*removes) {
                guess[remove as usize] = insert;
            }
        }
        Some(guess)
    }

    fn key(&self, position: u32, by_completion: bool) -> (u64, u64) {
        let interval = &self.intervals[position as usize];
        let completed = interval.completed_at().unwrap_or(u64::MAX);
        (
            interval.completed.is_none().into(),
            if by_completion { completed } else { interval.invoked_at },
        )
    }

    /// Returns the sort key of an operation's completion.
    fn end(&self, position: u32) -> (u64, u64) {
        self.intervals[position as usize]
            .completed
            .map_or((u64::MAX, 0), |completed| (completed.at, completed.index))
    }

    fn renamed(&self, guess: &[u32]) -> Vec<ClassInterval<'g>> {
        let renamed = |(interval, &name): (&ClassInterval<'_>, &u32)| {
            let name = &self.names[name as usize];
            let call = interval.call.and_then(|role| match role {
                ClassCall::Insert(_) => Some(ClassCall::Insert(name)),
                ClassCall::Remove(_) => Some(ClassCall::Remove(name)),
                ClassCall::RemoveAny => Some(ClassCall::RemoveAny),
                ClassCall::Empty => Some(ClassCall::Empty),
                _ => None,
            });
            interval.with(call)
        };
        self.intervals.iter().zip(guess).map(renamed).collect()
    }

    /// Returns a linearization or the impasse under this guess, or `None` if it cannot be decided.
    fn check_operations(
        &mut self,
        guess: &[u32],
    ) -> Result<Option<Result<Vec<u32>, Impasse>>, Exhausted> {
        self.meter.check_time()?;
        let renamed = self.renamed(guess);
        let Some(partition) = Partition::of(self.class, &renamed) else { return Ok(None) };
        let witness = match partition.decide() {
            Some(Answer::NonLinearizable(witness)) => witness,
            Some(Answer::Linearizable(order)) => return Ok(Some(Ok(order))),
            None => return Ok(None),
        };
        self.steps_left =
            self.steps_left.saturating_sub(guess.len() * guess.len().ilog2() as usize);
        let impasse = impasse(&renamed, &partition, witness, Goal::ShortestPrefix, self.meter);
        Ok(impasse.order.is_some().then_some(Err(impasse)))
    }

    /// Returns the guess with two names swapped so that the prefix ending at `blocked` is
    /// linearizable, if such a swap exists.
    fn better(&mut self, guess: &[u32], blocked: u32) -> Result<Option<Vec<u32>>, Exhausted> {
        let end = self.end(blocked);
        let ends: Vec<(u64, u64)> =
            (0..guess.len() as u32).map(|position| self.end(position)).collect();
        let is_required = |position: u32| ends[position as usize] <= end;
        // Candidates: the operations concurrent with `blocked`, their partners, and the operations
        // that overlap those.
        let concurrent: Vec<u32> =
            (0..guess.len() as u32).filter(|&position| self.overlap(position, blocked)).collect();
        let names: Vec<u32> = concurrent.iter().map(|&position| guess[position as usize]).collect();
        let near: Vec<u32> = (0..guess.len() as u32)
            .filter(|&position| {
                let is_partner = names.contains(&guess[position as usize]);
                is_partner || names.iter().any(|&insert| self.overlap(position, insert))
            })
            .collect();
        for &first in &near {
            for second in 0..guess.len() as u32 {
                let is_same =
                    self.intervals[first as usize].call == self.intervals[second as usize].call;
                let is_exchange =
                    first != second && is_same && guess[first as usize] != guess[second as usize];
                if !is_exchange || !self.overlap(first, second) {
                    continue;
                }
                let Some(left) = self.steps_left.checked_sub(guess.len()) else { return Ok(None) };
                self.steps_left = left;
                self.meter.check_time()?;
                let mut other = guess.to_vec();
                other.swap(first as usize, second as usize);
                let renamed = self.renamed(&other);
                let Some(partition) = Partition::of(self.class, &renamed) else { continue };
                if let Some(Answer::Linearizable(_)) =
                    partition.decide_prefix(blocked, is_required, Wanted::Existence)
                {
                    return Ok(Some(other));
                }
            }
        }
        Ok(None)
    }

    fn overlap(&self, one: u32, other: u32) -> bool {
        let [one, other] = [one, other].map(|position| &self.intervals[position as usize]);
        !one.precedes(other) && !other.precedes(one)
    }
}
