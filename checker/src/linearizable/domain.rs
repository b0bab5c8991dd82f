//! Analyses that exploit a small state space.
//!
//! If a partition's calls reach only a few states, [`Domain`] computes the whole transition table. Properties of that
//! table hold for every search, without any declaration by the model:
//!
//! - [`blind_writes`] finds the calls that are legal in every state and always lead to the same state, like a write to a
//!   register. A register may have too many values for a table, so its blind writes are recognized by their role instead
//!   ([`crate::class`]).
//! - [`furthest_level`] bounds the reachable level without a search. For sets, counters and containers it also works if the state
//!   space is large.

use labrys_history::Value;
use rustc_hash::FxHashMap;

use super::compiled::{CallId, Calls};
use super::erased::{Erased, State};
use super::problem::Problem;
use crate::budget::{Exhausted, Meter, Pace};
use crate::class::{Class, Role};
use crate::model::Model;

const STATES_LIMIT: usize = 128;
/// Maximum total size of the states, which bounds the cost of the model's steps.
const BYTES_LIMIT: usize = 1 << 18;
const STEPS_LIMIT: usize = 1 << 16;
/// Marks an illegal call in the table.
const REFUSED: u8 = u8::MAX;
/// Maximum number of set elements that are analyzed individually.
const MEMBERS_LIMIT: usize = 256;

/// A set of states.
type States = u128;

/// A complete transition table. State 0 is the initial state.
pub(crate) struct Domain {
    states: usize,
    /// The successor state: `next[call][state]`.
    next: Vec<Vec<u8>>,
}

impl Domain {
    /// Explores all states reachable from `starts`. Returns `None` if there are too many.
    pub fn of(model: Erased<'_>, calls: &Calls, starts: &[State]) -> Option<Domain> {
        if starts.len() > STATES_LIMIT {
            return None;
        }
        let mut states = starts.to_vec();
        let mut numbers: FxHashMap<State, u8> = states.iter().cloned().zip(0..).collect();
        let mut next: Vec<Vec<u8>> = vec![Vec::new(); calls.calls.len()];
        let mut bytes: usize = states.iter().map(|state| model.heap_bytes(state)).sum();
        let mut done = 0;
        while done < states.len() {
            if (done + 1) * calls.calls.len() > STEPS_LIMIT {
                return None;
            }
            for (call, next) in calls.calls.iter().zip(&mut next) {
                let Some(state) = model.step(&states[done], call) else {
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

fn bits(mut states: States) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let state = states.trailing_zeros() as usize;
        let is_left = states != 0;
        states &= states.wrapping_sub(1);
        is_left.then_some(state)
    })
}

/// Returns for each call whether it is a blind write. `domain` is the table for these calls, if there is one.
pub(crate) fn blind_writes(model: Erased<'_>, calls: &Calls, domain: Option<&Domain>) -> Vec<bool> {
    if matches!(model.class(), Some(Class::Register { .. })) {
        return calls.calls.iter().map(|call| matches!(model.role(call), Some(Role::Write(_)))).collect();
    }
    let Some(domain) = domain else { return vec![false; calls.calls.len()] };
    domain.next.iter().map(|next| next[0] != REFUSED && next.iter().all(|&to| to == next[0])).collect()
}

/// Returns a level that no order gets past, or `None` if none is found. It uses a *relaxation*: a cheap analysis that allows more
/// orders than the history does. The analysis depends on the model:
///
/// - Small state space: [`furthest_level_in`].
/// - Set: the same analysis for each element separately. A linearization restricted to one element is a linearization of that
///   element, so each bound holds for the whole set.
/// - Counter: [`furthest_total`].
/// - Queue, stack, bag or priority queue: [`furthest_removal`].
pub(crate) fn furthest_level(
    model: Erased<'_>,
    problem: &Problem,
    meter: &Meter<'_>,
) -> Result<Option<u32>, Exhausted> {
    if let Some(domain) = Domain::of(model, &problem.calls, &[model.init()]) {
        return furthest_level_in(&domain, problem, meter);
    }
    let roles: Option<Vec<Role<'_>>> = problem.calls.calls.iter().map(|call| model.role(call)).collect();
    match (model.class(), roles) {
        (Some(Class::Set), Some(roles)) => {
            let mut furthest = None;
            for member in members(&roles) {
                let level = furthest_level_in(&Domain::of_member(member, &roles), problem, meter)?;
                furthest = level.into_iter().chain(furthest).min();
            }
            Ok(furthest)
        }
        (Some(Class::Counter), Some(roles)) => Ok(furthest_total(&roles, problem)),
        (Some(Class::Queue | Class::Stack | Class::Bag | Class::PriorityQueue), Some(roles)) => {
            Ok(furthest_removal(&roles, problem))
        }
        _ => Ok(None),
    }
}

/// Returns up to [`MEMBERS_LIMIT`] of the elements that calls mention.
fn members<'c>(roles: &[Role<'c>]) -> Vec<&'c Value> {
    let mut members: Vec<&Value> = Vec::new();
    for role in roles {
        match *role {
            Role::Insert(value) | Role::Remove(value) | Role::Contains(value, _) => members.push(value),
            Role::Members(values) => members.extend(values),
            _ => {}
        }
    }
    members.sort_unstable();
    members.dedup();
    members.truncate(MEMBERS_LIMIT);
    members
}

impl Domain {
    /// Returns the table for one element of an initially empty set: state 0 is absent, state 1 present.
    fn of_member(member: &Value, roles: &[Role<'_>]) -> Domain {
        let observation = |is_present| if is_present { vec![REFUSED, 1] } else { vec![0, REFUSED] };
        let next = roles.iter().map(|role| match *role {
            Role::Insert(value) if value == member => vec![1, 1],
            Role::Remove(value) if value == member => vec![0, 0],
            Role::Contains(value, is_present) if value == member => observation(is_present),
            Role::Members(values) => observation(values.binary_search(member).is_ok()),
            _ => vec![0, 1],
        });
        Domain { states: 2, next: next.collect() }
    }
}

/// Returns the first level at which a counter read is out of bounds. The lower bound is the sum of the increments that completed before
/// the read was invoked, minus the sum of the decrements that were invoked before the read completed; the upper bound is symmetric.
/// O(n).
fn furthest_total(roles: &[Role<'_>], problem: &Problem) -> Option<u32> {
    let amount = |call: CallId| match roles[call as usize] {
        Role::Add(amount) | Role::AddAndTotal(amount, _) => i128::from(amount),
        _ => 0,
    };
    let call = |entry: u32| problem.entries[entry as usize].call;
    let levels = problem.completes.len();
    // For each level, the sums of increments and of decrements: those completed before it, and those invoked by then.
    let mut certainly = vec![(0, 0); levels + 1];
    let mut possibly = vec![(0, 0); levels + 1];
    let accumulate = |(more, less): &mut (i128, i128), amount: i128| {
        *more += amount.max(0);
        *less += amount.min(0);
    };
    for group in &problem.groups {
        for &arrival in &group.arrivals {
            accumulate(&mut possibly[arrival as usize], amount(group.call));
        }
    }
    let mut arrived_at = vec![0; problem.entries.len()];
    for level in 0..levels {
        if level > 0 {
            let (more, less) = possibly[level - 1];
            accumulate(&mut possibly[level], more);
            accumulate(&mut possibly[level], less);
        }
        for entry in problem.arrivals[level]..problem.arrivals[level + 1] {
            arrived_at[entry as usize] = level;
            accumulate(&mut possibly[level], amount(call(entry)));
        }
        certainly[level + 1] = certainly[level];
        accumulate(&mut certainly[level + 1], amount(call(problem.completes[level])));
    }
    let is_impossible = |&level: &usize| {
        let entry = problem.completes[level];
        let (total, own) = match roles[call(entry) as usize] {
            Role::Total(total) => (i128::from(total), 0),
            Role::AddAndTotal(own, total) => (i128::from(total), i128::from(own)),
            _ => return false,
        };
        let before = certainly[arrived_at[entry as usize]];
        let least = before.0 + possibly[level].1 + own.max(0);
        let most = possibly[level].0 + before.1 + own.min(0);
        total < least || total > most
    };
    (0..levels).find(is_impossible).map(|level| level as u32)
}

/// Returns the first level at which a value has been removed from a container more often than its insertion was
/// invoked. O(n).
fn furthest_removal(roles: &[Role<'_>], problem: &Problem) -> Option<u32> {
    let mut crashed: Vec<(u32, CallId)> = problem
        .groups
        .iter()
        .flat_map(|group| group.arrivals.iter().map(|&arrival| (arrival, group.call)))
        .collect();
    crashed.sort_unstable();
    let mut crashed = crashed.into_iter().peekable();
    let mut left: FxHashMap<&Value, i64> = FxHashMap::default();
    for (level, &completing) in (0_u32..).zip(&problem.completes) {
        let arriving = problem.arrivals[level as usize]..problem.arrivals[level as usize + 1];
        let arriving = arriving.map(|entry| problem.entries[entry as usize].call);
        let crashed =
            std::iter::from_fn(|| crashed.next_if(|&(arrival, _)| arrival <= level).map(|(_, call)| call));
        for call in arriving.chain(crashed) {
            if let Role::Insert(value) = roles[call as usize] {
                *left.entry(value).or_default() += 1;
            }
        }
        if let Role::Remove(value) = roles[problem.entries[completing as usize].call as usize] {
            let left = left.entry(value).or_default();
            *left -= 1;
            if *left < 0 {
                return Some(level);
            }
        }
    }
    None
}

/// Returns a level that no order gets past, even if every operation in flight may take effect any number of times.
/// Returns `None` if this relaxation reaches the end.
///
/// It tracks the set S of possible states and, for each operation p in flight, the set T(p) of states that are possible
/// if p is linearized. At each level, all sets are closed under the operations in flight and the crashed ones, and T(p)
/// gains the image of S under p. When o completes, S becomes T(o), and each T(p) is intersected with T(o).
///
/// Invariant: every configuration at that level has its state in S, and in T(p) for each p that it has linearized. A
/// step of p leads from S into T(p), other steps do not leave a closed set, and o is linearized when it completes. So
/// if T(o) is empty, nothing gets past the completion of o. O(operations × concurrency × states).
fn furthest_level_in(
    domain: &Domain,
    problem: &Problem,
    meter: &Meter<'_>,
) -> Result<Option<u32>, Exhausted> {
    let mut pace = Pace::new(meter);
    let mut possible: States = 1;
    // Each entry p in flight, with T(p).
    let mut in_flight: Vec<(u32, States)> = Vec::new();
    for (level, &completing) in problem.completes.iter().enumerate() {
        pace.work((in_flight.len() + 1) * domain.states)?;
        in_flight.extend((problem.arrivals[level]..problem.arrivals[level + 1]).map(|entry| (entry, 0)));
        let invoked_groups = problem.groups.iter().take_while(|group| group.arrivals[0] as usize <= level);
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
            return Ok(Some(level as u32));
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
    let (mut all, mut new) = (states, states);
    while new != 0 {
        let next = bits(new).fold(0, |next, state| next | steps[state]);
        new = next & !all;
        all |= next;
    }
    all
}
