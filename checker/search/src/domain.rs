//! Analyses that exploit a small state space.
//!
//! If a partition's calls reach only a few states, [`Domain`] computes the whole transition table.
//! Properties of that table hold for every search, without any declaration by the model:
//!
//! - `blind_writes` finds the calls that are legal in every state and always lead to the same
//!   state, like a write to a register. A register may have too many values for a table, so its
//!   model declares them instead ([`Machine::is_blind_write`]).
//! - `furthest_level` bounds the reachable level without a search.

use rustc_hash::FxHashMap;

use super::compiled::{CallId, Calls};
use super::problem::Problem;
use crate::budget::{Exhausted, Meter, Pace};
use crate::machine::{Machine, State};

const STATES_LIMIT: usize = 128;
/// Maximum total size of the states, which bounds the cost of the model's steps.
const BYTES_LIMIT: usize = 1 << 18;
const STEPS_LIMIT: usize = 1 << 16;
/// Marks an illegal call in the table.
pub const REFUSED: u8 = u8::MAX;

/// A set of states.
type States = u128;

/// A complete transition table. State 0 is the initial state.
pub struct Domain {
    /// The number of states, at most 128.
    pub states: usize,
    /// The successor state, or [`REFUSED`]: `next[call][state]`.
    pub next: Vec<Vec<u8>>,
}

impl Domain {
    /// Explores all states reachable from `starts`. Returns `None` if there are too many, the model
    /// fails, or the time is up.
    pub fn of(
        model: &dyn Machine,
        calls: &Calls,
        starts: &[State],
        meter: &Meter<'_>,
    ) -> Option<Domain> {
        if starts.len() > STATES_LIMIT || model.is_fragile() {
            return None;
        }
        let mut states = starts.to_vec();
        let mut numbers: FxHashMap<State, u8> = states.iter().cloned().zip(0..).collect();
        let mut next: Vec<Vec<u8>> = vec![Vec::new(); calls.calls.len()];
        let mut bytes: usize = states.iter().map(|state| model.heap_bytes(state)).sum();
        let mut pace = Pace::new(meter);
        let mut done = 0;
        while done < states.len() {
            if (done + 1) * calls.calls.len() > STEPS_LIMIT {
                return None;
            }
            for (call, next) in calls.calls.iter().zip(&mut next) {
                pace.step().ok()?;
                // No real order may lead there, so a user's model may fail.
                let answer = if model.is_well_known() {
                    model.step(&states[done], call)
                } else {
                    model.speculate(&mut std::iter::once((&states[done], *call)))?.pop()?
                };
                let Some(state) = answer else {
                    next.push(REFUSED);
                    continue;
                };
                let number = match numbers.get(&state) {
                    Some(&number) => number,
                    None if states.len() == STATES_LIMIT || bytes > BYTES_LIMIT => return None,
                    None => {
                        let number = states.len() as u8;
                        bytes += model.heap_bytes(&state);
                        numbers.insert(state.clone(), number);
                        states.push(state);
                        number
                    }
                };
                next.push(number);
            }
            done += 1;
        }
        Some(Domain { states: states.len(), next })
    }

    fn image(&self, states: States, call: CallId) -> States {
        let mut image = 0;
        for state in bits(states) {
            let next = self.next[call as usize][state];
            if next != REFUSED {
                image |= 1 << next;
            }
        }
        image
    }
}

/// Returns the most steps of the model that [`Domain::of`] takes.
pub(crate) fn max_steps(calls: &Calls) -> u64 {
    STEPS_LIMIT.min(STATES_LIMIT * calls.calls.len()) as u64
}

fn bits(mut states: States) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let state = states.trailing_zeros() as usize;
        let is_left = states != 0;
        states &= states.wrapping_sub(1);
        is_left.then_some(state)
    })
}

/// Returns for each call whether it is a blind write. `domain` is the table for these calls, if
/// there is one.
pub(crate) fn blind_writes(
    model: &dyn Machine,
    calls: &Calls,
    domain: Option<&Domain>,
) -> Vec<bool> {
    if let Some(declared) = calls.calls.iter().map(|call| model.is_blind_write(call)).collect() {
        return declared;
    }
    let Some(domain) = domain else { return vec![false; calls.calls.len()] };
    domain
        .next
        .iter()
        .map(|next| next[0] != REFUSED && next.iter().all(|&to| to == next[0]))
        .collect()
}

/// Returns a level that no order gets past, or `None` if none is found. It uses a *relaxation*: a
/// cheap analysis that allows more orders than the history does. That is [`furthest_level_in`] if
/// the state space is small, and otherwise the model's own.
pub(crate) fn furthest_level(
    model: &dyn Machine,
    problem: &Problem,
    meter: &Meter<'_>,
) -> Result<Option<u32>, Exhausted> {
    match Domain::of(model, &problem.calls, &[model.init()], meter) {
        Some(domain) => furthest_level_in(&domain, problem, meter),
        None => model.furthest_level(problem, meter),
    }
}

/// Returns a level that no order gets past, even if every operation in flight may take effect any
/// number of times. Returns `None` if this relaxation reaches the end.
///
/// It tracks the set S of possible states and, for each operation p in flight, the set T(p) of
/// states that are possible if p is linearized. At each level, all sets are closed under the
/// operations in flight and the crashed ones, and T(p) gains the image of S under p. When o
/// completes, S becomes T(o), and each T(p) is intersected with T(o).
///
/// Invariant: every configuration at that level has its state in S, and in T(p) for each p that it
/// has linearized. A step of p leads from S into T(p), other steps do not leave a closed set, and o
/// is linearized when it completes. So if T(o) is empty, nothing gets past the completion of o.
/// O(operations × concurrency × states).
pub fn furthest_level_in(
    domain: &Domain,
    problem: &Problem,
    meter: &Meter<'_>,
) -> Result<Option<u32>, Exhausted> {
    let mut pace = Pace::new(meter);
    let mut possible: States = 1;
    // Each entry p in flight, with T(p).
    let mut in_flight: Vec<(u32, States)> = Vec::new();
    for (level, &completing) in (0_u32..).zip(&problem.completes) {
        pace.work((in_flight.len() + 1) * domain.states)?;
        in_flight.extend(problem.arriving(level).map(|entry| (entry, 0)));
        let invoked_groups = problem.groups.iter().take_while(|group| group.arrivals[0] <= level);
        let calls = in_flight.iter().map(|&(entry, _)| problem.entries[entry as usize].call);
        let steps = domain.steps(calls.chain(invoked_groups.map(|group| group.call)));
        possible = closure(possible, &steps);
        for (entry, done) in &mut in_flight {
            *done |= domain.image(possible, problem.entries[*entry as usize].call);
            *done = closure(*done, &steps);
        }
        let at = in_flight
            .iter()
            .position(|&(entry, _)| entry == completing)
            .expect("an operation is in flight until it completes");
        possible = in_flight.swap_remove(at).1;
        if possible == 0 {
            return Ok(Some(level));
        }
        for (_, done) in &mut in_flight {
            *done &= possible;
        }
    }
    Ok(None)
}

impl Domain {
    /// Returns, for each state, its successors under any of `calls`.
    fn steps(&self, calls: impl Iterator<Item = CallId>) -> Vec<States> {
        let mut steps = vec![0; self.states];
        for call in calls {
            for (steps, &next) in steps.iter_mut().zip(&self.next[call as usize]) {
                if next != REFUSED {
                    *steps |= 1 << next;
                }
            }
        }
        steps
    }
}

fn closure(states: States, steps: &[States]) -> States {
    let mut all = states;
    let mut new = states;
    while new != 0 {
        let next = bits(new).fold(0, |next, state| next | steps[state]);
        new = next & !all;
        all |= next;
    }
    all
}
