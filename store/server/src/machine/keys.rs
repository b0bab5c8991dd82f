//! The multi-version key space.
//!
//! There are three tables: the current records; past versions, by key and revision; and the keys
//! changed by each revision. A read of the latest revision needs only the first. A past version is
//! valid until the key's next version. Large values are in a fourth, so that deleting or comparing
//! a key does not read its value.
//!
//! # Compaction
//!
//! [`Keys::compact`] only advances the compaction mark, below which reads are refused.
//! [`Keys::sweep`] then frees unreadable data incrementally, so that a large compaction does not
//! stall writes. It sweeps the revisions below the mark in order. For each key that a revision
//! changed, it drops the version that the revision replaced, and the tombstone if the revision
//! deleted the key. A version is thus dropped if and only if it was replaced or deleted below the
//! mark, and all revisions from the mark on stay complete.
//!
//! # Size bound
//!
//! [`Keys::bound_history`] advances the mark until the history fits a byte limit. The size is a
//! function of the tables alone, so it is equal on all replicas, including those restored from a
//! snapshot.
//!
//! Complexity: O(log n) per get, change and range item, with n keys and versions.

use std::collections::BTreeMap;

use std::sync::Arc;

use bytes::Bytes;

use serde::{Deserialize, Serialize};

use super::{LeaseId, RECORD_BYTES, RangeQuery, RangeResult, Record, Revision, RevisionProblem};
use crate::database::{Rows, Table, id, inconsistent, successor};

/// Maximum items in a range result.
const MAX_RANGE_ITEMS: usize = 10_000;

/// Estimated map overhead per key.
const KEY_OVERHEAD_BYTES: u64 = 64;

/// A page has room for about ten versions with such a value.
const MAX_INLINE_BYTES: usize = 320;

/// A value to write, with its lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NewValue {
    pub(super) value: Bytes,
    pub(super) lease: Option<LeaseId>,
}

/// Changes to apply atomically; `None` deletes the key.
pub(super) type Writes = BTreeMap<Bytes, Option<NewValue>>;

/// The change of one key in a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// The new record, or `None` for a deletion.
    pub record: Option<Arc<Record>>,
    /// The record before, unless there was none or its revision is compacted. Only etcd's API sends
    /// it.
    #[serde(skip)]
    pub previous: Option<Arc<Record>>,
}

/// The changes of one revision, sorted by key, with one per key.
#[allow(missing_docs, reason = "the other fields are self-explanatory")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionChanges {
    pub revision: Revision,
    pub changes: Vec<Change>,
}

/// The counters. Part of the format on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Summary {
    revision: Revision,
    compacted: Revision,
    swept: Revision,
    /// The number and the estimated size of the current keys.
    count: usize,
    current_bytes: u64,
    /// Estimated size of the past versions and of the lists of changes.
    history_bytes: u64,
}

impl Default for Summary {
    fn default() -> Summary {
        Summary {
            revision: Revision(1),
            compacted: Revision(0),
            swept: Revision(1),
            count: 0,
            current_bytes: 0,
            history_bytes: 0,
        }
    }
}

/// A record as it is stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Version {
    /// A large value is left empty here: see [`Keys::load`].
    pub(super) record: Record,
    pub(super) value_bytes: usize,
}

impl Version {
    pub(super) fn without_value(self) -> Version {
        Version { record: Record { value: Bytes::new(), ..self.record }, value_bytes: 0 }
    }
}

/// The key space, with all retained versions of each key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Keys {
    current: Table<{ id::CURRENT }, Bytes, Version>,
    past: Table<{ id::PAST }, (Bytes, Revision), Option<Version>>,
    changes: Table<{ id::CHANGES }, Revision, Vec<Bytes>>,
    values: Table<{ id::VALUES }, (Revision, Bytes), Bytes>,
    pub(super) at: Summary,
}

/// Estimates the size of a version or a tombstone.
fn version_bytes(key: &Bytes, version: Option<&Version>) -> u64 {
    (key.len() + version.map_or(0, |version| version.value_bytes + RECORD_BYTES)) as u64
        + KEY_OVERHEAD_BYTES
}

/// Estimates the size of a revision's key list.
fn changed_bytes(keys: &[Bytes]) -> u64 {
    KEY_OVERHEAD_BYTES + keys.iter().map(|key| version_bytes(key, None)).sum::<u64>()
}

impl Keys {
    /// Returns the latest revision.
    pub(super) fn revision(&self) -> Revision {
        self.at.revision
    }

    /// Returns the oldest readable revision.
    pub(super) fn compacted(&self) -> Revision {
        self.at.compacted
    }

    pub(super) fn len(&self) -> usize {
        self.at.count
    }

    pub(super) fn current_bytes(&self) -> u64 {
        self.at.current_bytes
    }

    pub(super) fn version(&self, key: &Bytes) -> Option<Version> {
        self.current.get(key)
    }

    pub(super) fn get(&self, key: &Bytes) -> Option<Arc<Record>> {
        Some(self.load(key, self.version(key)?))
    }

    /// Returns the record of a version, with its value.
    pub(super) fn load(
        &self,
        key: &Bytes,
        Version { mut record, value_bytes }: Version,
    ) -> Arc<Record> {
        if record.value.len() < value_bytes {
            let value = self.values.get(&(record.modified, key.clone()));
            record.value = value.unwrap_or_else(|| inconsistent("its value is missing"));
        }
        Arc::new(record)
    }

    /// Resolves `requested` to a readable revision; `None` means the latest.
    pub(super) fn readable(
        &self,
        requested: Option<Revision>,
    ) -> Result<Revision, RevisionProblem> {
        let Summary { revision: current, compacted: first, .. } = self.at;
        match requested {
            None => Ok(current),
            Some(revision) if revision > current => Err(RevisionProblem::Future { current }),
            Some(revision) if revision < first => Err(RevisionProblem::Compacted { first }),
            Some(revision) => Ok(revision),
        }
    }

    /// Returns the record of `key` at a readable revision.
    pub(super) fn get_at(&self, key: &Bytes, revision: Revision) -> Option<Arc<Record>> {
        Some(self.load(key, self.version_at(key, self.version(key), revision)?))
    }

    fn version_at(
        &self,
        key: &Bytes,
        current: Option<Version>,
        revision: Revision,
    ) -> Option<Version> {
        match current {
            Some(version) if version.record.modified <= revision => Some(version),
            _ => self.last_past(key, revision)?.1,
        }
    }

    /// Returns the newest past version or tombstone of `key` up to `revision`.
    fn last_past(&self, key: &Bytes, revision: Revision) -> Option<(Revision, Option<Version>)> {
        self.past.last_up_to(&(key.clone(), revision))
    }

    /// Returns the revision that last set or deleted `key`; 0 if there is none or its tombstone was
    /// swept.
    pub(super) fn last_change(&self, key: &Bytes) -> Revision {
        match self.current.get(key) {
            Some(version) => version.record.modified,
            None => self.last_past(key, Revision(u64::MAX)).map_or(Revision(0), |(at, _)| at),
        }
    }

    /// Reads a range at a readable revision, limited by [`MAX_RANGE_ITEMS`] and `max_bytes`. The
    /// first item may exceed `max_bytes`. `select` says what is wanted of each version.
    pub(super) fn range(
        &self,
        query: &RangeQuery,
        revision: Revision,
        max_bytes: usize,
        select: fn(Version) -> Version,
    ) -> RangeResult {
        let mut collected = RangeCollector::new(query, max_bytes);
        let mut current = self.current_range(query).peekable();
        // A key that has been deleted since `revision` is only in the past.
        let past_from = |start: Bytes| {
            self.past
                .range(&(start, Revision(0)), None)
                .next()
                .map(|((key, _), _)| key)
                .filter(|key| query.contains(key))
        };
        let mut past =
            if revision == self.at.revision { None } else { past_from(query.start.clone()) };
        while let Some(key) =
            current.peek().map(|(key, _)| key).into_iter().chain(&past).min().cloned()
        {
            let latest = current.next_if(|(other, _)| *other == key).map(|(_, version)| version);
            let version = if past.as_ref() == Some(&key) {
                past = past_from(successor(&key));
                self.version_at(&key, latest, revision)
            } else {
                latest.filter(|version| version.record.modified <= revision)
            };
            if version.is_some_and(|version| !collected.add(self, &key, select(version))) {
                break;
            }
        }
        collected.result
    }

    /// Iterates in order over a range at the latest revision.
    pub(super) fn current_range(
        &self,
        query: &RangeQuery,
    ) -> impl Iterator<Item = (Bytes, Version)> {
        self.current.range(&query.start, query.end.as_ref())
    }

    /// Applies `writes` as the next revision, at log time `now_ms`. Deleting a missing key is not a
    /// change, and without changes there is no new revision. Calls `reattach` with each key, its
    /// old lease and its new one.
    pub(super) fn commit(
        &mut self,
        writes: Writes,
        now_ms: u64,
        mut reattach: impl FnMut(&Bytes, Option<LeaseId>, Option<LeaseId>),
    ) {
        let next = self.at.revision.next();
        let mut changed = Vec::with_capacity(writes.len());
        for (key, value) in writes {
            let previous = self.version(&key);
            reattach(
                &key,
                previous.as_ref().and_then(|version| version.record.lease),
                value.as_ref().and_then(|value| value.lease),
            );
            match value {
                Some(value) => {
                    self.add_current(&key, next_version(previous.as_ref(), value, next, now_ms))
                }
                None if previous.is_none() => continue,
                None => {
                    self.current.remove(&key);
                    self.add_past(&key, next, None);
                }
            }
            if let Some(previous) = previous {
                self.at.count -= 1;
                self.at.current_bytes -= version_bytes(&key, Some(&previous));
                self.add_past(&key, previous.record.modified, Some(previous));
            }
            changed.push(key);
        }
        if !changed.is_empty() {
            self.at.revision = next;
            self.at.history_bytes += changed_bytes(&changed);
            self.changes.insert(&next, &changed);
        }
    }

    fn add_current(&mut self, key: &Bytes, mut version: Version) {
        if version.value_bytes > MAX_INLINE_BYTES {
            self.values.insert(
                &(version.record.modified, key.clone()),
                &std::mem::take(&mut version.record.value),
            );
        }
        self.at.count += 1;
        self.at.current_bytes += version_bytes(key, Some(&version));
        self.current.insert(key, &version);
    }

    fn add_past(&mut self, key: &Bytes, revision: Revision, version: Option<Version>) {
        self.at.history_bytes += version_bytes(key, version.as_ref());
        self.past.insert(&(key.clone(), revision), &version);
    }

    /// Returns the changes that `revision` made to `keys`. Every key in `keys` must be one that
    /// `revision` changed.
    pub(super) fn changes_of<'a>(
        &self,
        revision: Revision,
        keys: impl IntoIterator<Item = &'a Bytes>,
    ) -> RevisionChanges {
        let change = |key: &Bytes| Change {
            key: key.clone(),
            record: self.get_at(key, revision),
            previous: None,
        };
        RevisionChanges { revision, changes: keys.into_iter().map(change).collect() }
    }

    /// Iterates over the changed keys of the revisions starting at `from`.
    pub(super) fn changed_from(
        &self,
        from: Revision,
    ) -> impl DoubleEndedIterator<Item = (Revision, Vec<Bytes>)> {
        let revisions = (from.max(self.at.swept.next()).0..=self.at.revision.0).map(Revision);
        revisions.map(|revision| (revision, self.changed_by(revision)))
    }

    fn changed_by(&self, revision: Revision) -> Vec<Bytes> {
        self.changes
            .get(&revision)
            .unwrap_or_else(|| inconsistent(format!("revision {revision} is missing")))
    }

    /// Advances the compaction mark to `revision`, which must not be in the future. Never moves it
    /// back.
    pub(super) fn compact(&mut self, revision: Revision) {
        self.at.compacted = self.at.compacted.max(revision);
    }

    /// Frees compacted data, one whole revision at a time, until at least `budget` changes are
    /// swept or none is left.
    pub(super) fn sweep(&mut self, budget: usize) {
        let mut done = 0;
        while done < budget && self.at.swept.next() < self.at.compacted {
            done += self.sweep_revision();
        }
    }

    /// Sweeps the next revision and returns its number of changes.
    fn sweep_revision(&mut self) -> usize {
        let before = self.at.swept;
        let revision = self.at.swept.next();
        let keys = self.changed_by(revision);
        self.changes.remove(&revision);
        self.at.swept = revision;
        self.at.history_bytes -= changed_bytes(&keys);
        for key in &keys {
            // Without an earlier version, this revision has created the key.
            let Some((at, replaced)) = self.last_past(key, before) else { continue };
            self.drop_past(key, at, replaced.as_ref());
            if let Some(None) = self.past.get(&(key.clone(), revision)) {
                self.drop_past(key, revision, None);
            }
        }
        keys.len()
    }

    fn drop_past(&mut self, key: &Bytes, revision: Revision, version: Option<&Version>) {
        self.past.remove(&(key.clone(), revision));
        self.at.history_bytes -= version_bytes(key, version);
        if version.is_some_and(|version| version.record.value.len() < version.value_bytes) {
            self.values.remove(&(revision, key.clone()));
        }
    }

    /// Compacts and sweeps the oldest revisions until the history has at most `max_bytes`, or only
    /// one revision. Sweeping a revision frees at least [`KEY_OVERHEAD_BYTES`], so the work is
    /// proportional to the data added since the last call.
    pub(super) fn bound_history(&mut self, max_bytes: u64) {
        while self.at.history_bytes > max_bytes && self.at.swept.next() < self.at.revision {
            self.sweep_revision();
            self.compact(self.at.swept.next());
        }
    }

    pub(super) fn tables(&mut self) -> [(u8, &mut Rows); 4] {
        [self.current.untyped(), self.past.untyped(), self.changes.untyped(), self.values.untyped()]
    }
}

#[cfg(test)]
impl Keys {
    /// Returns the number of retained past versions and tombstones.
    pub(super) fn past_len(&self) -> usize {
        self.past.iter().count()
    }

    pub(super) fn history_bytes(&self) -> u64 {
        self.at.history_bytes
    }

    /// Asserts that the counters match the tables, and that no value is left over.
    pub(super) fn recount(&self) {
        let current: u64 =
            self.current.iter().map(|(key, version)| version_bytes(&key, Some(&version))).sum();
        let past: u64 =
            self.past.iter().map(|((key, _), version)| version_bytes(&key, version.as_ref())).sum();
        let changes: u64 = self.changes.iter().map(|(_, keys)| changed_bytes(&keys)).sum();
        assert_eq!(
            (self.at.count, self.at.current_bytes, self.at.history_bytes),
            (self.current.iter().count(), current, past + changes)
        );
        let versions = self
            .current
            .iter()
            .map(|(_, version)| version)
            .chain(self.past.iter().filter_map(|(_, version)| version));
        assert_eq!(
            self.values.iter().count(),
            versions.filter(|version| version.value_bytes > MAX_INLINE_BYTES).count()
        );
    }
}

/// Returns the version that results from writing `value` over `previous`.
pub(super) fn next_version(
    previous: Option<&Version>,
    value: NewValue,
    revision: Revision,
    now_ms: u64,
) -> Version {
    let record = Record {
        value: value.value,
        created: previous.map_or(revision, |previous| previous.record.created),
        modified: revision,
        version: previous.map_or(1, |previous| previous.record.version + 1),
        lease: value.lease,
        modified_ms: now_ms,
    };
    Version { value_bytes: record.value.len(), record }
}

/// Collects the items of a range up to its limits.
pub(super) struct RangeCollector {
    pub(super) result: RangeResult,
    max_items: usize,
    remaining_bytes: usize,
}

impl RangeCollector {
    pub(super) fn new(query: &RangeQuery, max_bytes: usize) -> RangeCollector {
        let limit = if query.limit == 0 { usize::MAX } else { query.limit as usize };
        let max_items = limit.min(MAX_RANGE_ITEMS);
        RangeCollector { result: RangeResult::default(), max_items, remaining_bytes: max_bytes }
    }

    /// Adds an item and returns true, or sets `more` and returns false if the result is full.
    pub(super) fn add(&mut self, keys: &Keys, key: &Bytes, version: Version) -> bool {
        let bytes = key.len() + version.value_bytes + RECORD_BYTES;
        let fits = bytes <= self.remaining_bytes || self.result.items.is_empty();
        if self.result.items.len() >= self.max_items || !fits {
            self.result.more = true;
            return false;
        }
        self.remaining_bytes = self.remaining_bytes.saturating_sub(bytes);
        self.result.items.push((key.clone(), keys.load(key, version)));
        true
    }
}
