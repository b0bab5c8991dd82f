//! Determines which operations can be dropped from a history without creating a violation.
//!
//! An arbitrary non-linearizable subset proves nothing about the whole history: drop a write, and
//! the reads of its value become violations. So minimization (`minimal.rs`) drops only sets of
//! operations with this property: *if the history is linearizable, it is still linearizable without
//! them.* By contraposition, a violation in the rest is a violation of the whole.

mod growing;
mod locks;
mod sets;

use rustc_hash::FxHashMap;

use labrys_history::Value;

use crate::types::class::{Class, ClassCall};
use crate::types::interval::Interval;
use crate::types::model::Model;

/// The operations that can be dropped from a history, and their dependencies, by position.
///
/// A *bond* (a, b) says that dropping a requires dropping b. Guarantee: let U be a set of removable
/// operations that contains b whenever it contains a, for every bond (a, b). If the history is
/// linearizable, it is still linearizable without U.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Removal {
    /// Whether each operation can be dropped at all.
    pub removable: Vec<bool>,
    /// Pairs (a, b): dropping a requires dropping b.
    pub bonds: Vec<(u32, u32)>,
}

/// Maximum average number of bonds per operation. Rules that need more are not used; the fallback
/// is that only pure calls are removable or, for a set, that all operations on a value are dropped
/// together.
const BONDS_PER_OPERATION: usize = 64;
/// Maximum total number of bonds, to bound memory.
const BONDS_LIMIT: usize = 1 << 21;

impl Removal {
    /// Derives the rules from the model's class and the roles of the calls.
    ///
    /// If the class and the roles give no rules, exactly the pure calls are removable, each by
    /// itself. That is sound for every model: dropping a pure call from a linearization leaves
    /// every other call in the same state.
    pub fn of<M: Model>(model: &M, intervals: &[Interval<M::Call>]) -> Removal {
        let roles: Option<Vec<ClassCall<'_>>> =
            intervals.iter().map(|interval| model.role(&interval.call)).collect();
        let known =
            model.class().zip(roles).and_then(|(class, roles)| of_class(&class, intervals, &roles));
        known.unwrap_or_else(|| {
            let removable =
                intervals.iter().map(|interval| model.is_pure(&interval.call)).collect();
            Removal { removable, bonds: Vec::new() }
        })
    }
}

/// Returns `None` if the class has no rules, or they give too many bonds.
fn of_class<C>(
    class: &Class,
    intervals: &[Interval<C>],
    roles: &[ClassCall<'_>],
) -> Option<Removal> {
    let limit = limit(intervals.len());
    match class {
        Class::Register { initial } if roles.iter().any(is_append) => {
            growing::of_growing_register(intervals, initial, roles, limit)
        }
        Class::Register { .. } => of_register(intervals, roles, limit),
        Class::Set => sets::of_set(intervals, roles, limit).or_else(|| of_container(roles)),
        Class::Queue | Class::Stack | Class::Bag | Class::PriorityQueue => of_container(roles),
        Class::Lock { is_held } => locks::of_lock(intervals, roles, *is_held, limit),
        Class::Counter | Class::Log => None,
    }
}

fn limit(operations: usize) -> usize {
    (BONDS_PER_OPERATION * operations.max(64)).min(BONDS_LIMIT)
}

/// Rules for queues, stacks, bags and priority queues, and for sets with too many bonds for
/// [`sets`].
///
/// All operations on a value v are dropped together: its insertions, removals and membership tests,
/// and the whole-set reads that contain it. Every state of a linearization then loses its copies of
/// v and nothing else. An element other than v that was first, last or least still is, an empty
/// container stays empty, and observations of other values are unaffected. `Empty`, `Contains` and
/// `Members` are pure, and can be dropped alone. A crashed removal with an unknown result must
/// stay; if it took v, it now does not take effect.
fn of_container(roles: &[ClassCall<'_>]) -> Option<Removal> {
    // The first and last change of each value. The changes of a value are bonded in a cycle, so
    // that dropping one drops them all.
    let mut rings: FxHashMap<&Value, (u32, u32)> = FxHashMap::default();
    let mut bonds = Vec::new();
    for (position, role) in (0..).zip(roles) {
        if let ClassCall::Insert(value) | ClassCall::Remove(value) = *role {
            let (_, last) = rings.entry(value).or_insert((position, position));
            if *last != position {
                bonds.push((*last, position));
                *last = position;
            }
        }
    }
    for (position, role) in (0..).zip(roles) {
        let mut with = |value: &Value| {
            if let Some(&(first, _)) = rings.get(value) {
                bonds.push((first, position));
            }
        };
        match *role {
            ClassCall::Insert(value) | ClassCall::Remove(value) => {
                if let Some(&(first, last)) = rings.get(value)
                    && position == last
                    && first != last
                {
                    bonds.push((last, first));
                }
            }
            ClassCall::Contains(value, _) => with(value),
            ClassCall::Members(values) => values.iter().for_each(with),
            ClassCall::Empty | ClassCall::RemoveAny => {}
            _ => return None,
        }
    }
    let removable = roles.iter().map(|role| *role != ClassCall::RemoveAny).collect();
    Some(Removal { removable, bonds })
}

/// Rules for registers, whose values need not be unique.
///
/// Reads, failed comparisons and compare-and-sets of a value to itself can be dropped alone. An
/// operation w that writes v is dropped together with every operation that can *directly follow*
/// it, with no write in between, and that observes v or is a failed comparison. An operation can
/// directly follow w unless it completed before w was invoked, or a completed write lies entirely
/// between the two.
///
/// To keep counterexamples readable, an observation of v is also bonded to its likely source, so
/// that the source stays as long as the observation does. The likely source is the last write of v
/// that was invoked before the observation completed, and did not crash if there is such a write.
/// Otherwise a stale read would look like a read of an unwritten value.
///
/// **Soundness.** Drop a set U that is closed under these bonds from a linearization. Let o be a
/// remaining operation, and w the last write before it in the original. If w remains, o finds the
/// same value, because the value written does not depend on the previous state. If there is no w, o
/// still finds the initial value. If w is in U, then o would be in U too if it observed the
/// register, because it directly follows w. So o is a plain write, which is always legal.
fn of_register<C>(
    intervals: &[Interval<C>],
    roles: &[ClassCall<'_>],
    limit: usize,
) -> Option<Removal> {
    let writes = Writes::of(intervals, roles);
    let mut observers: FxHashMap<&Value, Observers> = FxHashMap::default();
    let mut unequal = Observers::default();
    for (position, role) in (0..).zip(roles) {
        let interval = &intervals[position as usize];
        match *role {
            ClassCall::Read(value) | ClassCall::CompareAndSet { expected: value, .. } => {
                observers.entry(value).or_default().add(position, interval);
            }
            ClassCall::CompareUnequal(_) => unequal.add(position, interval),
            ClassCall::Write(_) => {}
            _ => return None,
        }
    }
    #[expect(clippy::iter_over_hash_type, reason = "each list is sorted independently")]
    for of_value in observers.values_mut() {
        of_value.sort();
    }
    unequal.sort();
    let mut bonds = Vec::new();
    for (position, role) in (0..).zip(roles) {
        let Some(value) = written(role) else { continue };
        let interval = &intervals[position as usize];
        let until = writes.overwritten_at(interval);
        let of_value = observers.get(value).into_iter().chain([&unequal]);
        for observer in of_value.flat_map(|observers| observers.between(interval.invoked_at, until))
        {
            if observer != position {
                bonds.push((position, observer));
            }
        }
        if bonds.len() > limit {
            return None;
        }
    }
    bonds.extend(sources(intervals, roles));
    Some(Removal { removable: vec![true; roles.len()], bonds })
}

/// Returns the bonds from each observation's likely source to the observation.
fn sources<C>(intervals: &[Interval<C>], roles: &[ClassCall<'_>]) -> Vec<(u32, u32)> {
    // By value, and by whether they completed.
    let mut writes: FxHashMap<(&Value, bool), Vec<(u64, u32)>> = FxHashMap::default();
    for (position, role) in (0..).zip(roles) {
        if let Some(value) = written(role) {
            let interval = &intervals[position as usize];
            writes
                .entry((value, interval.completed.is_some()))
                .or_default()
                .push((interval.invoked_at, position));
        }
    }
    #[expect(clippy::iter_over_hash_type, reason = "each list is sorted independently")]
    for of_value in writes.values_mut() {
        of_value.sort_unstable();
    }
    let source = |(position, role): (u32, &ClassCall<'_>)| {
        let value = observed(role)?;
        let completed = intervals[position as usize].completed_at().unwrap_or(u64::MAX);
        let last = |is_completed: bool| {
            let of_value = writes.get(&(value, is_completed))?;
            of_value[..of_value.partition_point(|&(invoked_at, _)| invoked_at <= completed)].last()
        };
        let &(_, writer) = last(true).or_else(|| last(false))?;
        (writer != position).then_some((writer, position))
    };
    (0..).zip(roles).filter_map(source).collect()
}

fn is_append(role: &ClassCall<'_>) -> bool {
    matches!(role, ClassCall::Append(_))
}

/// Returns the value that a call found in the register, if any.
fn observed<'c>(role: &ClassCall<'c>) -> Option<&'c Value> {
    match *role {
        ClassCall::Read(value) | ClassCall::CompareAndSet { expected: value, .. } => Some(value),
        _ => None,
    }
}

/// Returns the value that a call writes, if any.
fn written<'c>(role: &ClassCall<'c>) -> Option<&'c Value> {
    match *role {
        ClassCall::Write(value) => Some(value),
        ClassCall::CompareAndSet { expected, new } if expected != new => Some(new),
        _ => None,
    }
}

/// The completed writes.
struct Writes {
    /// One entry for each write, sorted by invocation: its invocation time, and the earliest
    /// completion among it and all later entries.
    completed_from: Vec<(u64, u64)>,
}

impl Writes {
    fn of<C>(intervals: &[Interval<C>], roles: &[ClassCall<'_>]) -> Writes {
        let writes = intervals.iter().zip(roles).filter(|(_, role)| written(role).is_some());
        Writes::from_intervals(writes.map(|(interval, _)| interval))
    }

    fn from_intervals<'i, C: 'i>(writes: impl Iterator<Item = &'i Interval<C>>) -> Writes {
        let ends =
            writes.filter_map(|interval| Some((interval.invoked_at, interval.completed?.at)));
        let mut completed_from: Vec<(u64, u64)> = ends.collect();
        completed_from.sort_unstable();
        let mut earliest = u64::MAX;
        for (_, completed) in completed_from.iter_mut().rev() {
            earliest = earliest.min(*completed);
            *completed = earliest;
        }
        Writes { completed_from }
    }

    /// Returns the time by which `interval` is certainly overwritten: a write lies entirely between
    /// `interval` and any operation invoked after that time.
    fn overwritten_at<C>(&self, interval: &Interval<C>) -> u64 {
        let Some(completed) = interval.completed else { return u64::MAX };
        let later = self.completed_from.partition_point(|&(invoked, _)| invoked <= completed.at);
        self.completed_from.get(later).map_or(u64::MAX, |&(_, earliest)| earliest)
    }
}

/// An interval index of observing operations.
#[derive(Default)]
struct Observers {
    /// (invocation, completion, position) of the completed ones, sorted.
    completed: Vec<(u64, u64, u32)>,
    /// Prefix maxima of their completions.
    completed_by: Vec<u64>,
    /// (invocation, position) of the incomplete ones, sorted.
    open: Vec<(u64, u32)>,
}

impl Observers {
    fn of<C>(intervals: &[Interval<C>], positions: impl Iterator<Item = u32>) -> Observers {
        let mut observers = Observers::default();
        positions.for_each(|position| observers.add(position, &intervals[position as usize]));
        observers.sort();
        observers
    }

    fn add<C>(&mut self, position: u32, interval: &Interval<C>) {
        match interval.completed {
            Some(completed) => self.completed.push((interval.invoked_at, completed.at, position)),
            None => self.open.push((interval.invoked_at, position)),
        }
    }

    fn sort(&mut self) {
        self.open.sort_unstable();
        self.completed.sort_unstable();
        let mut latest = 0;
        self.completed_by = self
            .completed
            .iter()
            .map(|&(_, completed, _)| {
                latest = latest.max(completed);
                latest
            })
            .collect();
    }

    /// Returns the observers that overlap `[from, until]`.
    fn between(&self, from: u64, until: u64) -> impl Iterator<Item = u32> {
        let first = self.completed_by.partition_point(|&latest| latest < from);
        let completed = self.completed[first..]
            .iter()
            .take_while(move |&&(invoked, ..)| invoked <= until)
            .filter(move |&&(_, completed, _)| completed >= from)
            .map(|&(_, _, position)| position);
        let open = self.open.iter().take_while(move |&&(invoked, _)| invoked <= until);
        completed.chain(open.map(|&(_, position)| position))
    }
}
