//! Presents a [`Model`] to the searches, with the facts that follow from its [`Class`].

use labrys_history::Value;
use labrys_search::budget::{Exhausted, Meter};
use labrys_search::compiled::CallId;
use labrys_search::domain::{Domain, REFUSED, furthest_level_in};
use labrys_search::problem::Problem;
use labrys_search::{Call, Growth, Independence, Influence, Mention, State};
use rustc_hash::FxHashMap;

use super::erased::Erased;
use super::totals;
use crate::types::class::{Class, ClassCall};
use crate::types::model::Model;

/// Maximum number of set elements that are analyzed individually.
const MEMBERS_LIMIT: usize = 256;

impl labrys_search::Machine for Erased<'_> {
    fn init(&self) -> State {
        Model::init(self)
    }

    fn step(&self, state: &State, call: &Call) -> Option<State> {
        Model::step(self, state, call)
    }

    fn speculate(
        &self,
        steps: &mut dyn Iterator<Item = (&State, Call)>,
    ) -> Option<Vec<Option<State>>> {
        self.calls.speculate(steps)
    }

    fn is_fragile(&self) -> bool {
        Model::is_fragile(self)
    }

    fn mentions(&self, call: &Call) -> Vec<Mention> {
        Model::mentions(self, call)
    }

    fn independence(&self) -> Independence {
        Model::independence(self)
    }

    fn heap_bytes(&self, state: &State) -> usize {
        Model::heap_bytes(self, state)
    }

    fn is_pure(&self, call: &Call) -> bool {
        Model::is_pure(self, call)
    }

    fn is_unreachable(&self, state: &State, call: &Call) -> bool {
        Model::is_unreachable(self, state, call)
    }

    fn is_finite(&self) -> bool {
        Model::is_finite(self)
    }

    fn is_well_known(&self) -> bool {
        self.class().is_some()
    }

    fn is_blind_write(&self, call: &Call) -> Option<bool> {
        matches!(self.class(), Some(Class::Register { .. }))
            .then(|| matches!(self.role(call), Some(ClassCall::Write(_))))
    }

    fn influence(&self, crashed: &Call, later: &Call) -> Option<Influence> {
        if self.class() == Some(Class::Set) {
            let is_observed = can_observe(self.role(later)?, self.role(crashed)?);
            return Some(if is_observed { Influence::Observed } else { Influence::Nothing });
        }
        if self.class() == Some(Class::Counter) {
            // At the end of a prefix, an addition in flight has its total, which fixes its place.
            let roles = (self.role(crashed)?, self.role(later)?);
            let commute = matches!(roles, (ClassCall::Add(_), ClassCall::Add(_)));
            return Some(if commute { Influence::Nothing } else { Influence::Observed });
        }
        Model::influence(self, crashed, later)
    }

    fn growth(&self, call: &Call) -> Option<Growth> {
        self.class().filter(|class| *class == Class::Counter)?;
        let (adds, total) = match self.role(call)? {
            ClassCall::Add(amount) => (amount, None),
            ClassCall::Total(total) => (0, Some(total)),
            ClassCall::AddAndTotal(amount, total) => (amount, Some(total)),
            _ => return None,
        };
        let adds = i128::from(adds);
        (adds >= 0).then(|| Growth { adds, finds: total.map(|total| i128::from(total) - adds) })
    }

    /// Uses a *relaxation*: a cheap analysis that allows more orders than the history does.
    ///
    /// - Set: [`furthest_level_in`] for each element separately. A linearization restricted to one
    ///   element is a linearization of that element, so each bound holds for the whole set.
    /// - Counter: [`totals`].
    /// - Queue, stack, bag or priority queue: [`furthest_removal`].
    fn furthest_level(
        &self,
        problem: &Problem,
        meter: &Meter<'_>,
    ) -> Result<Option<u32>, Exhausted> {
        let roles: Option<Vec<ClassCall<'_>>> =
            problem.calls.calls.iter().map(|call| self.role(call)).collect();
        let (Some(class), Some(roles)) = (self.class(), roles) else { return Ok(None) };
        match class {
            Class::Set => {
                let mut furthest = None;
                for member in members(&roles) {
                    let level =
                        furthest_level_in(&domain_of_member(member, &roles), problem, meter)?;
                    furthest = level.into_iter().chain(furthest).min();
                }
                Ok(furthest)
            }
            Class::Counter => {
                Ok(totals::first_out_of_bounds(&roles, problem).map(|(level, _)| level))
            }
            Class::Queue | Class::Stack | Class::Bag | Class::PriorityQueue => {
                Ok(furthest_removal(&roles, problem))
            }
            Class::Register { .. } | Class::Log | Class::Lock { .. } => Ok(None),
        }
    }
}

/// Returns whether `change` can make a call with `role` legal.
fn can_observe(role: ClassCall<'_>, change: ClassCall<'_>) -> bool {
    match (change, role) {
        (ClassCall::Insert(value), ClassCall::Contains(other, is_present)) => {
            is_present && value == other
        }
        (ClassCall::Remove(value), ClassCall::Contains(other, is_present)) => {
            !is_present && value == other
        }
        (ClassCall::Insert(value), ClassCall::Members(members)) => {
            members.binary_search(value).is_ok()
        }
        (ClassCall::Remove(value), ClassCall::Members(members)) => {
            members.binary_search(value).is_err()
        }
        _ => false,
    }
}

/// Returns up to [`MEMBERS_LIMIT`] of the elements that calls mention.
fn members<'c>(roles: &[ClassCall<'c>]) -> Vec<&'c Value> {
    let mut members: Vec<&Value> = Vec::new();
    for role in roles {
        match *role {
            ClassCall::Insert(value) | ClassCall::Remove(value) | ClassCall::Contains(value, _) => {
                members.push(value)
            }
            ClassCall::Members(values) => members.extend(values),
            _ => {}
        }
    }
    members.sort_unstable();
    members.dedup();
    members.truncate(MEMBERS_LIMIT);
    members
}

/// Returns the table for one element of an initially empty set: state 0 is absent, state 1 present.
fn domain_of_member(member: &Value, roles: &[ClassCall<'_>]) -> Domain {
    let observation = |is_present| if is_present { vec![REFUSED, 1] } else { vec![0, REFUSED] };
    let next = roles.iter().map(|role| match *role {
        ClassCall::Insert(value) if value == member => vec![1, 1],
        ClassCall::Remove(value) if value == member => vec![0, 0],
        ClassCall::Contains(value, is_present) if value == member => observation(is_present),
        ClassCall::Members(values) => observation(values.binary_search(member).is_ok()),
        _ => vec![0, 1],
    });
    Domain { states: 2, next: next.collect() }
}

/// Returns the first level at which a value has been removed from a container more often than its
/// insertion was invoked. O(n).
fn furthest_removal(roles: &[ClassCall<'_>], problem: &Problem) -> Option<u32> {
    let mut crashed: Vec<(u32, CallId)> = problem
        .groups
        .iter()
        .flat_map(|group| group.arrivals.iter().map(|&arrival| (arrival, group.call)))
        .collect();
    crashed.sort_unstable();
    let mut crashed = crashed.into_iter().peekable();
    let mut left: FxHashMap<&Value, i64> = FxHashMap::default();
    for (level, &completing) in (0_u32..).zip(&problem.completes) {
        let arriving = problem.arriving(level).map(|entry| problem.entries[entry as usize].call);
        let crashed = std::iter::from_fn(|| {
            crashed.next_if(|&(arrival, _)| arrival <= level).map(|(_, call)| call)
        });
        for call in arriving.chain(crashed) {
            if let ClassCall::Insert(value) = roles[call as usize] {
                *left.entry(value).or_default() += 1;
            }
        }
        if let ClassCall::Remove(value) = roles[problem.entries[completing as usize].call as usize]
        {
            let left = left.entry(value).or_default();
            *left -= 1;
            if *left < 0 {
                return Some(level);
            }
        }
    }
    None
}
