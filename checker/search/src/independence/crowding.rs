//! Tests the declaration that values are independent, on the operations of a proof.
//!
//! A proof says that the model refuses some operations when they are alone. If it accepts them in a
//! *crowd* of other values, the declaration is false, as when an enqueue fails because the queue is
//! full. The longest legal order need not show that, because it ends before the proof's last
//! operation. So this builds legal sequences, in which real time plays no part: a beginning, then
//! more and more operations with other values, and then those of the proof.

use rustc_hash::FxHashSet;

use super::{Projections, Relation};
use crate::budget::Exhausted;
use crate::compiled::{REFUSED, StateId};
use crate::oracle::{INITIAL, RETIRED};
use crate::timeline::Op;
use crate::values::ValueId;

/// The number of sequences of the proof's operations that are tried from one state. Three
/// operations, the size of most proofs, have that many.
const SEQUENCES: usize = 16;
/// The greatest size of a crowd. A larger capacity shows after the longest legal order, which has
/// nearly filled it.
const CROWD: usize = 256;

/// Why the test ends early.
enum Stop {
    /// The model refuses what remains of a legal sequence: the operations at these positions.
    Breach(Vec<u32>),
    Exhausted(Exhausted),
}

impl From<Exhausted> for Stop {
    fn from(exhausted: Exhausted) -> Stop {
        Stop::Exhausted(exhausted)
    }
}

/// A legal sequence.
#[derive(Clone)]
struct Sequence {
    ops: Vec<Op>,
    positions: FxHashSet<u32>,
    state: StateId,
    /// The state after what remains of it with only the proof's values, or [`REFUSED`].
    alone: StateId,
}

struct Test<'t, 'a, 'p> {
    projections: &'t mut Projections<'a, 'p>,
    proof: &'t [Op],
    /// The values of `proof`.
    kept: FxHashSet<ValueId>,
}

/// Returns the positions of what remains of a legal sequence with only the values of `proof`, if
/// the model refuses that. `order` is the longest legal order of the history.
pub(super) fn find_breach(
    projections: &mut Projections<'_, '_>,
    proof: &[Op],
    order: &[Op],
) -> Result<Option<Vec<u32>>, Exhausted> {
    if proof.is_empty() {
        return Ok(None);
    }
    let kept = proof.iter().flat_map(|op| projections.values_of(op.call)).collect();
    match (Test { projections, proof, kept }).run(order) {
        Ok(()) => Ok(None),
        Err(Stop::Breach(positions)) => Ok(Some(positions)),
        Err(Stop::Exhausted(exhausted)) => Err(exhausted),
    }
}

/// A model may raise an error in a state that no real order reaches. That ends only one attempt.
fn despite_errors<T: Default>(result: Result<T, Stop>) -> Result<T, Stop> {
    match result {
        Err(Stop::Exhausted(RETIRED)) => Ok(T::default()),
        result => result,
    }
}

impl Test<'_, '_, '_> {
    fn run(&mut self, order: &[Op]) -> Result<(), Stop> {
        let positions = FxHashSet::default();
        let empty = Sequence { ops: Vec::new(), positions, state: INITIAL, alone: INITIAL };
        let sources = self.other_sources();
        for beginning in self.continuations(empty.clone())? {
            despite_errors(self.crowd(beginning, &sources))?;
        }
        let mut longest = empty;
        for op in order {
            despite_errors(self.add(&mut longest, op))?;
        }
        let bound = self.proof.iter().filter(|op| !op.is_optional()).map(|op| op.end).max();
        let mut in_flight: Vec<Op> = self.projections.ops.to_vec();
        in_flight.retain(|op| Some(op.start) <= bound && !longest.positions.contains(&op.position));
        in_flight.sort_by_key(|op| op.end);
        in_flight.truncate(CROWD / 2);
        // An operation may become legal after a later one.
        despite_errors(self.crowd(longest.clone(), &in_flight.repeat(2)))?;
        despite_errors(self.crowd(longest, &sources))
    }

    /// Returns the sources without the proof's values. Those come first that another operation may
    /// take away again.
    fn other_sources(&self) -> Vec<Op> {
        let Projections { ops, values, .. } = *self.projections;
        let is_other = |op: &Op| {
            let relation = self.projections.relation(op, &self.kept);
            values.is_source(op.call) && matches!(relation, Relation::Outside | Relation::Blank)
        };
        let is_shared = |op: &Op| {
            self.projections.values_of(op.call).any(|value| values.all[value].operations > 1)
        };
        let (mut shared, single): (Vec<Op>, Vec<Op>) =
            ops.iter().copied().filter(is_other).partition(is_shared);
        shared.extend(single);
        shared
    }

    /// Appends `op` unless `sequence` has it or the model refuses it. Returns whether it did.
    fn add(&mut self, sequence: &mut Sequence, op: &Op) -> Result<bool, Stop> {
        if sequence.positions.contains(&op.position) {
            return Ok(false);
        }
        let state = self.projections.oracle.step(sequence.state, op.call)?;
        if state == REFUSED {
            return Ok(false);
        }
        if matches!(self.projections.relation(op, &self.kept), Relation::Inside | Relation::Blank) {
            sequence.alone = self.alone_after(sequence, op)?;
        }
        sequence.state = state;
        sequence.ops.push(*op);
        sequence.positions.insert(op.position);
        Ok(true)
    }

    /// Returns [`Sequence::alone`] after `op`, which must be legal after `sequence`. Stops if it is
    /// an operation of the proof, and is legal only there.
    fn alone_after(&mut self, sequence: &Sequence, op: &Op) -> Result<StateId, Stop> {
        let alone = match sequence.alone {
            REFUSED => REFUSED,
            alone => self.projections.oracle.step(alone, op.call)?,
        };
        if alone == REFUSED && self.proof.iter().any(|own| own.position == op.position) {
            // This allows for all that a user may mean by "mention", but replays the sequence.
            let whole = [&sequence.ops[..], &[*op]].concat();
            if let Some(positions) = self.projections.refused(&whole, &self.kept, true)? {
                return Err(Stop::Breach(positions));
            }
        }
        Ok(alone)
    }

    /// Returns `start`, and its shortest continuations by the proof's operations.
    fn continuations(&mut self, start: Sequence) -> Result<Vec<Sequence>, Stop> {
        let mut found = vec![start];
        let mut extended = 0;
        while extended < found.len().min(SEQUENCES) {
            for op in self.proof {
                let mut longer = found[extended].clone();
                if despite_errors(self.add(&mut longer, op))?
                    && longer.state != found[extended].state
                {
                    found.push(longer);
                }
            }
            extended += 1;
        }
        found.truncate(SEQUENCES);
        Ok(found)
    }

    /// Adds `others` to `sequence` one by one, and tries the proof's operations after each.
    fn crowd(&mut self, mut sequence: Sequence, others: &[Op]) -> Result<(), Stop> {
        let mut others = others.to_vec();
        others.retain(|op| !sequence.positions.contains(&op.position));
        let mut untried = self.proof.to_vec();
        for other in others.iter().take(CROWD) {
            if !self.add(&mut sequence, other)? {
                continue;
            }
            untried.retain(|op| !sequence.positions.contains(&op.position));
            let steps: Vec<_> = untried.iter().map(|op| (sequence.state, op.call)).collect();
            for (op, state) in untried.clone().iter().zip(self.projections.oracle.all(&steps)?) {
                if state == REFUSED {
                    continue;
                }
                let alone = self.alone_after(&sequence, op)?;
                // A long sequence is not replayed in vain after each step.
                if alone == REFUSED && sequence.ops.len() > 2 * CROWD {
                    untried.retain(|other| other.position != op.position);
                }
                // It has an effect only alone, as if a full queue dropped it. That can show only in
                // a later result, once the crowd has left.
                if state == sequence.state && alone != sequence.alone && alone != REFUSED {
                    untried.retain(|other| other.position != op.position);
                    let mut dropped = sequence.clone();
                    self.add(&mut dropped, op)?;
                    self.disperse(&mut dropped)?;
                    self.continuations(dropped)?;
                }
            }
        }
        Ok(())
    }

    /// Adds operations that mention the other values of `sequence`, while one changes the state.
    fn disperse(&mut self, sequence: &mut Sequence) -> Result<(), Stop> {
        let projections = &*self.projections;
        let last = sequence.ops.iter().rev().take(CROWD);
        let present: FxHashSet<ValueId> =
            last.flat_map(|op| projections.values_of(op.call)).collect();
        let mut takers = projections.ops.to_vec();
        takers.retain(|op| {
            !projections.values.is_source(op.call)
                && !sequence.positions.contains(&op.position)
                && projections.relation(op, &self.kept) == Relation::Outside
                && projections.values_of(op.call).any(|value| present.contains(&value))
        });
        takers.truncate(CROWD);
        loop {
            let steps: Vec<_> = takers.iter().map(|op| (sequence.state, op.call)).collect();
            let states = self.projections.oracle.all(&steps)?;
            let changes = |&state: &StateId| state != REFUSED && state != sequence.state;
            let Some(number) = states.iter().position(changes) else { return Ok(()) };
            self.add(sequence, &takers.swap_remove(number))?;
        }
    }
}
