//! The multi-version key space, in persistent (structurally shared) maps. Cloning is O(1), so a snapshot does not block writes
//! (`docs/decisions/006-persistent-maps.md`).
//!
//! There are three maps: the current records; past versions, by key and revision; and the keys changed by each
//! revision. A read of the latest revision needs only the first. A past version is valid until the key's next version.
//!
//! # Compaction
//!
//! [`Keys::compact`] only advances the compaction mark, below which reads are refused. [`Keys::sweep`] then frees
//! unreadable data incrementally, so that a large compaction does not stall writes. It sweeps the revisions below the
//! mark in order. For each key that a revision changed, it drops the version that the revision replaced, and the tombstone if the
//! revision deleted the key. A version is thus dropped if and only if it was replaced or deleted below the mark, and all revisions
//! from the mark on stay complete.
//!
//! # Size bound
//!
//! [`Keys::bound_history`] advances the mark until the history fits a byte limit. The size is a function of the maps
//! alone, so it is equal on all replicas, including those restored from a snapshot.
//!
//! Complexity: O(log n) per get, change and range item, with n keys and versions.

use std::collections::BTreeMap;

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{LeaseId, RangeQuery, RangeResult, Record, Revision, RevisionProblem};

/// Maximum items in a range result.
const MAX_RANGE_ITEMS: usize = 10_000;

/// Estimated map overhead per key.
const KEY_OVERHEAD_BYTES: u64 = 64;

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
    /// The record before, unless there was none or its revision is compacted. Only etcd's API sends it.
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

/// The revision counters. Part of the snapshot format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Summary {
    revision: Revision,
    compacted: Revision,
    swept: Revision,
}

impl Default for Summary {
    fn default() -> Summary {
        Summary { revision: Revision(1), compacted: Revision(0), swept: Revision(1) }
    }
}

/// The key space, with all retained versions of each key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Keys {
    current: OrdMap<Bytes, Arc<Record>>,
    past: OrdMap<(Bytes, Revision), Option<Arc<Record>>>,
    changes: OrdMap<Revision, Arc<[Bytes]>>,
    at: Summary,
    /// Estimated size of `past` and `changes`.
    history_bytes: u64,
}

/// Estimates the size of a past version.
fn past_item_bytes(key: &Bytes, record: Option<&Arc<Record>>) -> u64 {
    key.len() as u64 + record.map_or(0, |record| record.size_bytes() as u64) + KEY_OVERHEAD_BYTES
}

/// Estimates the size of a revision's key list, excluding the keys' bytes.
fn changed_bytes(keys: &[Bytes]) -> u64 {
    (keys.len() as u64 + 1) * KEY_OVERHEAD_BYTES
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
        self.current.len()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Arc<Record>> {
        self.current.get(key)
    }

    /// Resolves `requested` to a readable revision; `None` means the latest.
    pub(super) fn readable(&self, requested: Option<Revision>) -> Result<Revision, RevisionProblem> {
        match requested {
            None => Ok(self.at.revision),
            Some(revision) if revision > self.at.revision => {
                Err(RevisionProblem::Future { current: self.at.revision })
            }
            Some(revision) if revision < self.at.compacted => {
                Err(RevisionProblem::Compacted { first: self.at.compacted })
            }
            Some(revision) => Ok(revision),
        }
    }

    /// Returns the record of `key` at a readable revision.
    pub(super) fn get_at(&self, key: &Bytes, revision: Revision) -> Option<&Arc<Record>> {
        match self.current.get(key) {
            Some(record) if record.modified <= revision => Some(record),
            _ => self.last_past(key, revision).and_then(|(_, record)| record.as_ref()),
        }
    }

    /// Returns the newest past version or tombstone of `key` up to `revision`.
    fn last_past(&self, key: &Bytes, revision: Revision) -> Option<(Revision, &Option<Arc<Record>>)> {
        let ((found, at), record) = self.past.get_prev(&(key.clone(), revision))?;
        (found == key).then_some((*at, record))
    }

    /// Returns the revision that last set or deleted `key`; 0 if there is none or its tombstone was swept.
    pub(super) fn last_change(&self, key: &Bytes) -> Revision {
        match self.current.get(key) {
            Some(record) => record.modified,
            None => self.last_past(key, Revision(u64::MAX)).map_or(Revision(0), |(at, _)| at),
        }
    }

    /// Reads a range at a readable revision, limited by [`MAX_RANGE_ITEMS`] and `max_bytes`. The first item may exceed
    /// `max_bytes`.
    pub(super) fn range(&self, query: &RangeQuery, revision: Revision, max_bytes: usize) -> RangeResult {
        let mut collected = RangeCollector::new(query, max_bytes);
        if revision == self.at.revision {
            for (key, record) in self.current_range(query) {
                if !collected.add(key, record) {
                    break;
                }
            }
            return collected.result;
        }
        let mut next = self.next_key(&query.start);
        while let Some(key) = next.filter(|key| query.contains(key)) {
            if let Some(record) = self.get_at(&key, revision)
                && !collected.add(&key, record)
            {
                break;
            }
            // The bytewise successor of `key`.
            next = self.next_key(&Bytes::from([&key[..], &[0]].concat()));
        }
        collected.result
    }

    /// Iterates in order over a range at the latest revision.
    pub(super) fn current_range(&self, query: &RangeQuery) -> impl Iterator<Item = (&Bytes, &Arc<Record>)> {
        let bounds = (!query.is_empty()).then(|| query.bounds());
        bounds.into_iter().flat_map(|bounds| self.current.range::<_, Bytes>(bounds))
    }

    /// Returns the first key at or after `from` that has a current or past version.
    fn next_key(&self, from: &Bytes) -> Option<Bytes> {
        let current = self.current.get_next(from).map(|(key, _)| key);
        let past = self.past.get_next(&(from.clone(), Revision(0))).map(|((key, _), _)| key);
        current.into_iter().chain(past).min().cloned()
    }

    #[cfg(test)]
    pub(super) fn history_bytes(&self) -> u64 {
        self.history_bytes
    }

    /// Applies `writes` as the next revision, at log time `now_ms`. Deleting a missing key is not a change, and without
    /// changes there is no new revision.
    pub(super) fn commit(&mut self, writes: Writes, now_ms: u64) {
        let next = self.at.revision.next();
        let mut changed = Vec::with_capacity(writes.len());
        for (key, value) in writes {
            let previous = self.current.get(&key).cloned();
            match value {
                Some(value) => {
                    let record = next_record(previous.as_deref(), value, next, now_ms);
                    self.restore_current(key.clone(), Arc::new(record));
                }
                None if previous.is_none() => continue,
                None => {
                    self.current.remove(&key);
                    self.restore_past(key.clone(), next, None);
                }
            }
            if let Some(previous) = previous {
                self.restore_past(key.clone(), previous.modified, Some(previous));
            }
            changed.push(key);
        }
        if !changed.is_empty() {
            self.at.revision = next;
            self.restore_changed(next, changed.into());
        }
    }

    /// Returns the changes that `revision` made to `keys`. Every key in `keys` must be one that `revision` changed.
    pub(super) fn changes_of<'a>(
        &self,
        revision: Revision,
        keys: impl IntoIterator<Item = &'a Bytes>,
    ) -> RevisionChanges {
        let changes = keys.into_iter().map(|key| self.change(key, revision)).collect();
        RevisionChanges { revision, changes }
    }

    /// Iterates over the changed keys of the revisions starting at `from`.
    pub(super) fn changed_from(
        &self,
        from: Revision,
    ) -> impl DoubleEndedIterator<Item = (Revision, &Arc<[Bytes]>)> {
        self.changes.range(from..).map(|(revision, keys)| (*revision, keys))
    }

    fn change(&self, key: &Bytes, revision: Revision) -> Change {
        let record = match self.current.get(key) {
            Some(record) if record.modified == revision => Some(Arc::clone(record)),
            _ => self.past.get(&(key.clone(), revision)).cloned().flatten(),
        };
        Change { key: key.clone(), record, previous: None }
    }

    /// Advances the compaction mark to `revision`, which must not be in the future. Never moves it back.
    pub(super) fn compact(&mut self, revision: Revision) {
        self.at.compacted = self.at.compacted.max(revision);
    }

    /// Frees compacted data, one whole revision at a time, until at least `budget` changes are swept or none is left.
    pub(super) fn sweep(&mut self, budget: usize) {
        let mut done = 0;
        while done < budget && self.at.swept.next() < self.at.compacted {
            done += self.sweep_revision();
        }
    }

    /// Sweeps the next revision and returns its number of changes.
    fn sweep_revision(&mut self) -> usize {
        self.at.swept = self.at.swept.next();
        let Some(keys) = self.changes.remove(&self.at.swept) else { return 0 };
        self.history_bytes -= changed_bytes(&keys);
        for key in keys.iter() {
            if let Some((at, _)) = self.last_past(key, Revision(self.at.swept.0 - 1)) {
                self.drop_past(&(key.clone(), at));
            }
            let own = (key.clone(), self.at.swept);
            if self.past.get(&own).is_some_and(Option::is_none) {
                self.drop_past(&own);
            }
        }
        keys.len()
    }

    fn drop_past(&mut self, version: &(Bytes, Revision)) {
        if let Some(record) = self.past.remove(version) {
            self.history_bytes -= past_item_bytes(&version.0, record.as_ref());
        }
    }

    /// Compacts and sweeps the oldest revisions until the history has at most `max_bytes`, or only one revision. Sweeping a revision frees at least
    /// [`KEY_OVERHEAD_BYTES`], so the work is proportional to the data added since the last call.
    pub(super) fn bound_history(&mut self, max_bytes: u64) {
        while self.history_bytes > max_bytes && self.at.swept.next() < self.at.revision {
            self.sweep_revision();
            self.compact(self.at.swept.next());
        }
    }

    pub(super) fn summary(&self) -> Summary {
        self.at
    }

    pub(super) fn iter_current(&self) -> impl Iterator<Item = (&Bytes, &Arc<Record>)> {
        self.current.iter()
    }

    pub(super) fn iter_past(&self) -> impl Iterator<Item = (&(Bytes, Revision), &Option<Arc<Record>>)> {
        self.past.iter()
    }

    pub(super) fn restore_summary(&mut self, summary: Summary) {
        self.at = summary;
    }

    pub(super) fn restore_current(&mut self, key: Bytes, record: Arc<Record>) {
        self.current.insert(key, record);
    }

    /// Inserts a past version or tombstone, which must be new.
    pub(super) fn restore_past(&mut self, key: Bytes, revision: Revision, record: Option<Arc<Record>>) {
        self.history_bytes += past_item_bytes(&key, record.as_ref());
        self.past.insert((key, revision), record);
    }

    /// Inserts the key list of a revision, which must be new.
    pub(super) fn restore_changed(&mut self, revision: Revision, keys: Arc<[Bytes]>) {
        self.history_bytes += changed_bytes(&keys);
        self.changes.insert(revision, keys);
    }

    /// Returns the number of retained past versions and tombstones.
    #[cfg(test)]
    pub(super) fn past_len(&self) -> usize {
        self.past.len()
    }
}

/// Returns the record that results from writing `value` over `previous`.
pub(super) fn next_record(
    previous: Option<&Record>,
    value: NewValue,
    revision: Revision,
    now_ms: u64,
) -> Record {
    Record {
        value: value.value,
        created: previous.map_or(revision, |previous| previous.created),
        modified: revision,
        version: previous.map_or(1, |previous| previous.version + 1),
        lease: value.lease,
        modified_ms: now_ms,
    }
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
    pub(super) fn add(&mut self, key: &Bytes, record: &Arc<Record>) -> bool {
        let bytes = key.len() + record.size_bytes();
        let fits = bytes <= self.remaining_bytes || self.result.items.is_empty();
        if self.result.items.len() >= self.max_items || !fits {
            self.result.more = true;
            return false;
        }
        self.remaining_bytes = self.remaining_bytes.saturating_sub(bytes);
        self.result.items.push((key.clone(), Arc::clone(record)));
        true
    }
}
