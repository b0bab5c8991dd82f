//! [`Retired`]: tells which operations must be checked together with an earlier part.
//!
//! A part ends with a read of each of its keys, after all other operations have ended. A later read
//! with the same result is legal if that one was, in any model: it can follow it at once. Any other
//! result is a *suspect*. It may be a write that has timed out and taken effect since, so the
//! ordinary checkers decide, on that part and its suspects. An ID is a suspect if an earlier part
//! has had it.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use labrys_checker::coverage::keys_of;
use labrys_checker::observer::{Observation, observations};
use labrys_history::{Event, History, Operation, is_answer};
use rustc_hash::FxHashSet;

/// What is remembered of the finished parts.
#[derive(Default)]
pub(super) struct Retired {
    /// The number of each part, by its first key; `None` if events on those keys are missing.
    parts: BTreeMap<i64, Option<u32>>,
    /// For each key, a hash of the result of its last read, unless it has had a suspect since.
    results: BTreeMap<i64, u64>,
    /// Runs of consecutive IDs: by a hash of the key and the first ID, the last ID and the part.
    ids: BTreeMap<(u64, u64), (u64, u32)>,
    /// Whether the results of the operations are IDs, and the keys are never retired.
    has_ids: bool,
}

/// The events of a part, by what they are checked with.
#[derive(Default)]
pub(super) struct Sorted {
    /// All but the reads of retired keys.
    pub own: Vec<Event>,
    /// The suspects, by the part that they must be checked with.
    pub suspects: BTreeMap<u32, Vec<Event>>,
    /// The keys of the suspects.
    changed: BTreeSet<i64>,
    /// The index and the key of each read of a retired key that got an answer.
    pub late_reads: Vec<(u64, i64)>,
}

/// Returns the number of a part, and its first key.
pub(super) fn start_of(part: &History) -> (u32, i64) {
    match part.events().first().and_then(|event| Observation::of(event).ok()) {
        Some(Observation::PartBegan { part, first_key }) => (part, first_key),
        _ => (1, 0),
    }
}

/// Returns the events of an operation.
pub(super) fn events_of(part: &History, operation: &Operation<'_>) -> impl Iterator<Item = Event> {
    let indices = [Some(operation.invoke_index()), operation.completion().index()];
    indices.into_iter().flatten().filter_map(|index| Some(part.event(index)?.to_event()))
}

impl Retired {
    pub fn new(has_ids: bool) -> Retired {
        Retired { has_ids, ..Retired::default() }
    }

    pub fn sort(&self, part: &History) -> Sorted {
        let (_, first_key) = start_of(part);
        let mut sorted = Sorted::default();
        let mut late = FxHashSet::default();
        for operation in part.each_operation() {
            let earlier = if self.has_ids {
                self.part_with_id(&operation)
            } else if let Some(key) = key_of(&operation).filter(|key| *key < first_key) {
                late.insert(operation.invoke_index());
                late.extend(operation.completion().index());
                self.part_to_compare_with(&operation, key, &mut sorted)
            } else {
                None
            };
            if let Some(number) = earlier {
                sorted.suspects.entry(number).or_default().extend(events_of(part, &operation));
            }
        }
        sorted.own.reserve_exact(part.events().len() - late.len());
        let own = part.events().iter().filter(|event| !late.contains(&event.index));
        sorted.own.extend(own.map(|event| event.to_event()));
        sorted
    }

    fn part_to_compare_with(
        &self,
        read: &Operation<'_>,
        key: i64,
        sorted: &mut Sorted,
    ) -> Option<u32> {
        let result = result_of(read)?;
        sorted.late_reads.push((read.invoke_index(), key));
        if self.results.get(&key) == Some(&result) && !sorted.changed.contains(&key) {
            return None;
        }
        sorted.changed.insert(key);
        self.parts.range(..=key).next_back().and_then(|(_, number)| *number)
    }

    fn part_with_id(&self, operation: &Operation<'_>) -> Option<u32> {
        let (key, id) = id_of(operation)?;
        let (_, (last, number)) = self.ids.range((key, 0)..=(key, id)).next_back()?;
        (id <= *last).then_some(*number)
    }

    /// Remembers a finished part, which was [sorted](Retired::sort) like this.
    pub fn add(&mut self, part: &History, sorted: &Sorted) {
        let (number, first_key) = start_of(part);
        if self.has_ids {
            return self.add_ids(part, number);
        }
        for key in &sorted.changed {
            self.results.remove(key);
        }
        // The parts after the final reads have no keys of their own.
        self.parts.entry(first_key).or_insert(Some(number));
        let mut seen = observations(part);
        let Some((retired, _)) = seen.find(|(_, seen)| *seen == Observation::KeysRetired) else {
            return;
        };
        let reads = part.each_operation().filter(|it| it.invoke_index() > retired.index);
        self.results.extend(reads.filter_map(|read| key_of(&read).zip(result_of(&read))));
    }

    /// Notes that events are missing after the last part. They may have written its keys, or the
    /// next ones, so nothing that a read of those returns is a violation.
    pub fn forget_last_part(&mut self) {
        self.parts.last_entry().into_iter().for_each(|mut last| *last.get_mut() = None);
    }

    fn add_ids(&mut self, part: &History, number: u32) {
        let is_new = |operation: &Operation<'_>| self.part_with_id(operation).is_none();
        let mut ids: Vec<_> =
            part.each_operation().filter(is_new).filter_map(|it| id_of(&it)).collect();
        ids.sort_unstable();
        for run in ids.chunk_by(|(a, earlier), (b, later)| a == b && later - earlier <= 1) {
            self.ids.insert(run[0], (run[run.len() - 1].1, number));
        }
    }
}

fn key_of(operation: &Operation<'_>) -> Option<i64> {
    keys_of(operation).next()?.as_int()
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Returns a hash of all that a read has returned, if it got an answer.
fn result_of(read: &Operation<'_>) -> Option<u64> {
    let fields = read.result_fields().iter().filter(|(name, _)| name != "node");
    let result = || (read.result(), read.error(), fields.collect::<Vec<_>>());
    is_answer(read.outcome(), read.error()).then(|| hash(result()))
}

/// Returns a hash of the key, and the ID as a number. Equal IDs have equal numbers.
fn id_of(operation: &Operation<'_>) -> Option<(u64, u64)> {
    let id = operation.result()?;
    Some((hash(operation.key()), id.as_int().map_or_else(|| hash(id), i64::cast_unsigned)))
}
