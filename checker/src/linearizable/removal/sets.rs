//! Removal rules for sets. They allow a single addition or removal to be dropped, while other
//! changes of the same value stay.
//!
//! An observation can be dropped alone. A change is dropped together with its dependents:
//!
//! - an addition, with every observation that found the value and can follow it with no other
//!   change of that value in between;
//! - a removal, with every addition of the value that can precede it with no other removal in
//!   between.
//!
//! In both rules, an operation b can follow an operation a unless b completed before a was invoked,
//! or a change that the rule excludes lies entirely between them in real time.
//!
//! **Soundness.** Drop a set U that is closed under these bonds from a linearization. Let o be a
//! remaining observation, and consider the last change of its value before it.
//!
//! - *o found the value.* That change is an addition, and it remains, because otherwise o would be
//!   in U. So o still finds the value.
//! - *o did not find it.* Suppose that it now does. Then some addition a remains, and all changes
//!   between a and o are in U. The last of them is a removal. The first removal among them follows
//!   a with no other removal in between, so a is in U: a contradiction.
//!
//! To keep counterexamples readable, an observation that found or tested a value is also bonded to
//! the last addition of that value invoked before the observation completed. That addition then
//! stays as long as the observation does. Extra bonds never affect soundness.

use labrys_history::Value;
use rustc_hash::FxHashMap;

use super::{Observers, Removal, Writes};
use crate::types::class::ClassCall;
use crate::types::interval::Interval;

/// Positions of the operations on one value.
#[derive(Default)]
struct OnValue {
    adds: Vec<u32>,
    removes: Vec<u32>,
    /// The operations that found or tested it, and whether they found it.
    observers: Vec<(u32, bool)>,
}

/// The values in order of first occurrence.
#[derive(Default)]
struct Values<'c> {
    numbers: FxHashMap<&'c Value, usize>,
    operations: Vec<OnValue>,
}

impl<'c> Values<'c> {
    fn on(&mut self, value: &'c Value) -> &mut OnValue {
        let next = self.operations.len();
        let number = *self.numbers.entry(value).or_insert(next);
        if number == next {
            self.operations.push(OnValue::default());
        }
        &mut self.operations[number]
    }
}

/// Returns `None` if there are more than `limit` bonds. O(n log n + bonds), where a whole-set read
/// counts once for each element.
pub(super) fn of_set<C>(
    intervals: &[Interval<C>],
    roles: &[ClassCall<'_>],
    limit: usize,
) -> Option<Removal> {
    let mut values = Values::default();
    for (position, role) in (0..).zip(roles) {
        match *role {
            ClassCall::Insert(value) => values.on(value).adds.push(position),
            ClassCall::Remove(value) => values.on(value).removes.push(position),
            ClassCall::Contains(value, answer) => {
                values.on(value).observers.push((position, answer))
            }
            ClassCall::Members(members) => {
                members.iter().for_each(|value| values.on(value).observers.push((position, true)));
            }
            _ => return None,
        }
    }
    let mut bonds = Vec::new();
    for value in &values.operations {
        value.add_bonds(intervals, &mut bonds, limit)?;
    }
    Some(Removal { removable: vec![true; roles.len()], bonds })
}

impl OnValue {
    /// Returns `None` if the total exceeds `limit`.
    fn add_bonds<C>(
        &self,
        intervals: &[Interval<C>],
        bonds: &mut Vec<(u32, u32)>,
        limit: usize,
    ) -> Option<()> {
        let interval = |position: &u32| &intervals[*position as usize];
        let found = self.observers.iter().filter(|(_, is_found)| *is_found);
        let found = Observers::of(intervals, found.map(|&(position, _)| position));
        let removes = Observers::of(intervals, self.removes.iter().copied());
        let changes = Writes::from_intervals(self.adds.iter().chain(&self.removes).map(interval));
        let removals = Writes::from_intervals(self.removes.iter().map(interval));
        for &add in &self.adds {
            let added = interval(&add);
            let dependents = found.between(added.invoked_at, changes.overwritten_at(added));
            bonds.extend(dependents.map(|observer| (add, observer)));
            let undoing = removes.between(added.invoked_at, removals.overwritten_at(added));
            bonds.extend(undoing.map(|remove| (remove, add)));
            if bonds.len() > limit {
                return None;
            }
        }
        let mut adds: Vec<(u64, u32)> =
            self.adds.iter().map(|add| (interval(add).invoked_at, *add)).collect();
        adds.sort_unstable();
        for (observer, _) in &self.observers {
            let completed = interval(observer).completed_at().unwrap_or(u64::MAX);
            let before = adds.partition_point(|&(invoked_at, _)| invoked_at <= completed);
            let source = adds.get(before.saturating_sub(1));
            bonds.extend(source.map(|&(_, add)| (add, *observer)));
        }
        Some(())
    }
}
