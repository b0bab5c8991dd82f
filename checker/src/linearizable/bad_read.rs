//! Finds a key whose observed value real time alone rules out.
//!
//! Let w be a write of the key that completed before an observation began. From w's linearization
//! point on, the key holds only values of w, of writes that did not complete before w began, and of
//! crashed writes. A crashed write with a condition counts only if the value that it expects is
//! among these. If the observed value is not, then w and the observation contradict each other,
//! whatever the other operations did. The same holds for the initial value if there is no such w.

use std::cell::Cell;
use std::collections::BTreeMap;

use labrys_history::Value;
use rustc_hash::FxHashSet;

use super::erased::{Call, Erased};
use crate::types::access::{Effect, Keys};
use crate::types::interval::Interval;
use crate::types::model::Model;

/// The cost of looking at a key, in units of looking at a write.
const LOOKUP_WORK: usize = 32;

/// An observation that cannot be right. Operations are identified by position.
pub(super) struct BadRead<'c> {
    /// The key; nil if the model has a single value.
    pub key: &'c Value,
    /// What the operation found there.
    pub seen: Effect<'c>,
    /// Where that came from.
    pub origin: Origin,
    /// The writes that completed before the operation began and rule out what it found, the latest
    /// first.
    pub overwriters: Vec<u32>,
    /// The values that real time allows. Empty if some are not known.
    pub possible: Vec<&'c Value>,
}

/// The origin of an observed value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The key held it initially.
    Initial,
    /// This operation wrote it.
    Write(u32),
    /// Only operations that began after the observation wrote it. This is the first.
    Future(u32),
    /// Nothing that can have taken effect wrote it.
    Nowhere,
}

/// A change of one key.
#[derive(Clone, Copy)]
struct Write<'c> {
    position: u32,
    invoked_at: u64,
    /// `None` if it crashed.
    completed_at: Option<u64>,
    /// `None` for some value other than nil.
    value: Option<&'c Value>,
    expected: Option<&'c Value>,
}

/// The changes of a partition, by key.
pub(super) struct Writes<'c> {
    pub model: &'c Erased<'c>,
    intervals: &'c [Interval<Call>],
    work: Cell<usize>,
    by_key: BTreeMap<&'c Value, Vec<Write<'c>>>,
    of_ranges: Vec<(Keys<'c>, Write<'c>)>,
}

impl BadRead<'_> {
    /// Returns whether the observation is wrong whatever the key held initially. The argument above
    /// uses the initial value only if no write completed before the observation began.
    pub fn holds_from_any_start(&self) -> bool {
        !self.overwriters.is_empty()
    }

    /// Returns whether the operation found the key absent.
    pub fn is_absence(&self) -> bool {
        is_explained_by(self.seen, Some(&Value::Nil))
    }
}

/// Returns whether a key that holds `value` may look like `seen`. `None` stands for any value other
/// than nil.
pub(super) fn is_explained_by(seen: Effect<'_>, value: Option<&Value>) -> bool {
    match seen {
        Effect::Found(found) | Effect::Expected(found) => {
            value.map_or(!found.is_nil(), |value| value == found)
        }
        Effect::FoundAny => value.is_none_or(|value| !value.is_nil()),
        Effect::Wrote(_) | Effect::Changed => false,
    }
}

impl<'c> Writes<'c> {
    /// Indexes the changes. O(n log n).
    pub fn of(model: &'c Erased<'c>, intervals: &'c [Interval<Call>]) -> Writes<'c> {
        let mut writes = Writes {
            model,
            intervals,
            work: Cell::new(0),
            by_key: BTreeMap::new(),
            of_ranges: Vec::new(),
        };
        for (position, interval) in (0..).zip(intervals) {
            if model.is_pure(&interval.call) {
                continue;
            }
            let (changes, observations): (Vec<_>, Vec<_>) = model
                .accesses(&interval.call)
                .into_iter()
                .partition(|access| access.effect.is_change());
            for change in changes {
                let value =
                    if let Effect::Wrote(value) = change.effect { Some(value) } else { None };
                let write = Write {
                    position,
                    invoked_at: interval.invoked_at,
                    completed_at: interval.completed_at(),
                    value,
                    expected: None,
                };
                let Keys::One(key) = change.keys else {
                    writes.of_ranges.push((change.keys, write));
                    continue;
                };
                let mut of_key = observations.iter().filter(|access| access.keys.contains(key));
                let expected = of_key.find_map(|access| {
                    if let Effect::Expected(value) = access.effect { Some(value) } else { None }
                });
                writes.by_key.entry(key).or_default().push(Write { expected, ..write });
            }
        }
        writes
    }

    /// Returns the bad reads about the operation at `observer`. Each key that it observed costs
    /// time linear in the changes of that key.
    pub fn bad_reads(&self, observer: u32) -> impl Iterator<Item = BadRead<'c>> {
        let interval = &self.intervals[observer as usize];
        let observations = self
            .model
            .accesses(&interval.call)
            .into_iter()
            .filter(|access| !access.effect.is_change());
        let by_key = observations.flat_map(|access| {
            let keys = match &access.keys {
                Keys::One(key) => vec![*key],
                Keys::Matching(matches) => {
                    self.by_key.keys().copied().filter(|key| matches(key)).collect()
                }
            };
            keys.into_iter().map(move |key| (key, access.effect))
        });
        by_key.filter_map(move |(key, seen)| {
            examine(key, seen, &self.of_key(key, observer), self.model.initial_value(key), interval)
        })
    }

    /// Returns whether an operation that completed after `observer` found some value in `key`.
    pub fn is_found_later(&self, observer: u32, key: &Value) -> bool {
        let ended_at = self.intervals[observer as usize].completed_at();
        let later = self.intervals.iter().filter(|other| other.completed_at() > ended_at);
        later.flat_map(|other| self.model.accesses(&other.call)).any(|access| {
            self.work.set(self.work.get() + 1);
            access.effect == Effect::FoundAny && access.keys.contains(key)
        })
    }

    /// Returns roughly how many writes were looked at so far.
    pub fn work(&self) -> usize {
        self.work.get()
    }

    /// Returns the changes of `key` by other operations than `observer`, in order of invocation.
    fn of_key(&self, key: &Value, observer: u32) -> Vec<Write<'c>> {
        let of_ranges =
            self.of_ranges.iter().filter(|(keys, _)| keys.contains(key)).map(|(_, write)| write);
        let mut writes: Vec<Write<'c>> =
            self.by_key.get(key).into_iter().flatten().chain(of_ranges).copied().collect();
        self.work.set(self.work.get() + self.of_ranges.len() + writes.len() + LOOKUP_WORK);
        writes.retain(|write| write.position != observer);
        writes.sort_by_key(|write| (write.invoked_at, write.position));
        writes
    }
}

/// Returns a bad read if `writes`, the changes of `key`, rule out that `observer` has `seen` what
/// it says.
fn examine<'c>(
    key: &'c Value,
    seen: Effect<'c>,
    writes: &[Write<'c>],
    initial: &'c Value,
    observer: &Interval<Call>,
) -> Option<BadRead<'c>> {
    let ended_at = observer.completed?.at;
    let (writes, future) =
        writes.split_at(writes.partition_point(|write| write.invoked_at <= ended_at));
    let explains = |write: &&Write<'_>| is_explained_by(seen, write.value);
    let precedes =
        |write: &&Write<'_>| write.completed_at.is_some_and(|at| at < observer.invoked_at);
    let latest = writes.iter().rfind(precedes);
    let possible = possible(writes, latest, initial);
    if possible.iter().any(|value| is_explained_by(seen, *value)) {
        return None;
    }
    // What an append led to is not known, so it cannot be named as the source of a particular
    // value.
    let is_known = |write: &Write<'_>| write.value.is_some() || seen == Effect::FoundAny;
    if !writes.iter().filter(explains).all(is_known) {
        return None;
    }
    let completed = writes.iter().filter(explains).filter(|write| write.completed_at.is_some());
    let source = completed.max_by_key(|write| write.completed_at);
    let origin = match (source, future.iter().filter(explains).find(|write| is_known(write))) {
        (Some(source), _) => Origin::Write(source.position),
        (None, _) if is_explained_by(seen, Some(initial)) => Origin::Initial,
        // Whether a crashed write ever took effect depends on the other operations.
        (None, _) if writes.iter().any(|write| explains(&write)) => return None,
        (None, Some(later)) => Origin::Future(later.position),
        (None, None) => Origin::Nowhere,
    };
    // An earlier write may have been followed by a crashed one whose condition held only then.
    let is_exact = !writes.iter().filter(explains).any(|write| write.completed_at.is_none());
    let since = source.and_then(|source| source.completed_at);
    let overwriters =
        writes.iter().rev().filter(precedes).take_while(|write| Some(write.invoked_at) > since);
    let overwriters = overwriters
        .take(if is_exact { usize::MAX } else { 1 })
        .map(|write| write.position)
        .collect();
    let possible = possible.into_iter().collect::<Option<_>>().unwrap_or_default();
    Some(BadRead { key, seen, origin, overwriters, possible })
}

/// Returns the values that the key may hold after `latest`, or after the start if there is no such
/// write. That value comes first.
fn possible<'c>(
    writes: &[Write<'c>],
    latest: Option<&Write<'c>>,
    initial: &'c Value,
) -> Vec<Option<&'c Value>> {
    let since = latest.map_or(0, |latest| latest.invoked_at);
    let mut waiting: Vec<&Write<'c>> =
        writes.iter().filter(|write| write.completed_at.is_none_or(|at| at >= since)).collect();
    let mut possible = vec![latest.map_or(Some(initial), |latest| latest.value)];
    let mut known: FxHashSet<Option<&Value>> = possible.iter().copied().collect();
    loop {
        let before = waiting.len();
        waiting.retain(|write| {
            let may_hold = |expected| known.contains(&Some(expected)) || known.contains(&None);
            let is_enabled = write.completed_at.is_some() || write.expected.is_none_or(may_hold);
            if is_enabled && known.insert(write.value) {
                possible.push(write.value);
            }
            !is_enabled
        });
        if waiting.len() == before {
            return possible;
        }
    }
}
