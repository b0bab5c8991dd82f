//! Reads of the applied state, and the change feed for watches.

use std::sync::Arc;

use bytes::Bytes;
use labrys_raft::{Defect, LogIndex};
use serde::{Deserialize, Serialize};

use super::keys::{RevisionChanges, Version};
use super::outcome::{RECORD_BYTES, RangeResult, Record, RevisionProblem};
use super::{Machine, RangeQuery, Revision};
use crate::percolator::shard;

/// See [`Machine::add_previous`].
pub const MAX_PREVIOUS_BYTES: usize = 64 * 1024 * 1024;

/// A read, at a given revision or the latest one.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// Reads the number of the current revision, and no keys. An interactive transaction begins
    /// with this.
    Revision,
    /// Reads a key.
    Get { key: Bytes, revision: Option<Revision> },
    /// Reads a range of keys in order.
    Range { range: RangeQuery, revision: Option<Revision> },
    /// A read of a transaction across shards.
    Shard(shard::Query),
    /// Like `Range`, but leaves the values empty.
    Keys { range: RangeQuery, revision: Option<Revision> },
}

/// The result of a query, with the state machine's position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    /// Index of the last entry applied.
    pub applied: LogIndex,
    /// The latest revision, even if an older one was read.
    pub revision: Revision,
    /// The oldest readable revision.
    pub compacted: Revision,
    /// The data read.
    pub found: Found,
}

/// The data returned by a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    /// The result of [`Query::Revision`], which has no data.
    Revision,
    /// The record of a key, if it exists.
    Value(Option<Arc<Record>>),
    /// The keys of a range.
    Range(RangeResult),
    /// The requested revision cannot be read.
    Problem(RevisionProblem),
    /// The result of [`Query::Shard`].
    Shard(shard::Reply),
}

/// A batch of the change feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeBatch {
    /// The revisions that changed the range, in order.
    pub revisions: Vec<RevisionChanges>,
    /// The batch is complete up to and including this revision.
    pub through: Revision,
}

impl Machine {
    /// Runs a query in O(log n), plus O(items) for a range. A range at an old revision costs O(k),
    /// where k counts every key in the range that has a current or a retained past version.
    pub fn read(&self, query: &Query) -> Reading {
        let keys = &self.state.keys;
        let readable = |requested: &Option<Revision>| {
            keys.readable(if self.config.defects.has(Defect::TxnReadsLatest) {
                None
            } else {
                *requested
            })
        };
        let scan = |range, revision, select: fn(Version) -> Version| match readable(revision) {
            Ok(revision) => Found::Range(keys.range(
                range,
                revision,
                self.config.options.max_transaction_bytes,
                select,
            )),
            Err(problem) => Found::Problem(problem),
        };
        let found = match query {
            Query::Revision => Found::Revision,
            Query::Shard(query) => Found::Shard(self.state.shard.read(query, self.config.defects)),
            Query::Get { key, revision } => match readable(revision) {
                Ok(revision) => Found::Value(keys.get_at(key, revision)),
                Err(problem) => Found::Problem(problem),
            },
            Query::Range { range, revision } => scan(range, revision, |whole| whole),
            Query::Keys { range, revision } => scan(range, revision, Version::without_value),
        };
        let revision = keys.revision();
        let compacted = keys.compacted();
        Reading { applied: self.state.applied, revision, compacted, found }
    }

    /// Iterates over the keys that have changed from revision `from` on, unless that is compacted.
    pub fn changed_keys(&self, from: Revision) -> Option<impl Iterator<Item = Bytes>> {
        let keys = &self.state.keys;
        let changed = keys.changed_from(from).flat_map(|(_, all)| all);
        (from >= keys.compacted()).then_some(changed)
    }

    /// Returns the changes in `range` from revision `from` on, in order and in whole revisions.
    ///
    /// Scans at most `max_revisions`, and returns at most `max_bytes` of keys and values unless the
    /// first revision alone is larger. If the changes of `from` are compacted, the error is the
    /// oldest revision whose changes are available.
    pub fn changes(
        &self,
        from: Revision,
        range: &RangeQuery,
        max_revisions: usize,
        max_bytes: usize,
    ) -> Result<ChangeBatch, Revision> {
        let keys = &self.state.keys;
        if from < keys.compacted() {
            return Err(keys.compacted());
        }
        let mut batch = ChangeBatch {
            revisions: Vec::new(),
            through: Revision(from.0.saturating_sub(1).max(1)),
        };
        let mut bytes = 0;
        let mut scanned_bytes = 0;
        for (revision, all) in keys.changed_from(from).take(max_revisions) {
            let changed = keys.changes_of(revision, all.iter().filter(|key| range.contains(key)));
            for change in &changed.changes {
                bytes += change.key.len()
                    + change.record.as_deref().map_or(RECORD_BYTES, Record::size_bytes);
            }
            if bytes > max_bytes && !batch.revisions.is_empty() {
                break;
            }
            batch.through = changed.revision;
            if !changed.changes.is_empty() {
                batch.revisions.push(changed);
            }
            scanned_bytes += all.iter().map(|key| key.len() + RECORD_BYTES).sum::<usize>();
            if scanned_bytes > max_bytes {
                break;
            }
        }
        Ok(batch)
    }

    /// Adds the previous records to a batch, and ends it after the revision at which they exceed
    /// `max_bytes`. Those of one revision may be as large as the store, so no more are added once
    /// their values exceed [`MAX_PREVIOUS_BYTES`].
    pub fn add_previous(&self, batch: &mut ChangeBatch, max_bytes: usize) {
        let keys = &self.state.keys;
        let mut bytes = 0;
        for RevisionChanges { revision, changes } in &mut batch.revisions {
            for change in changes {
                if *revision > keys.compacted() && bytes <= MAX_PREVIOUS_BYTES {
                    change.previous = keys.get_at(&change.key, Revision(revision.0 - 1));
                    bytes += change.previous.as_ref().map_or(0, |record| record.value.len());
                }
            }
            if bytes > max_bytes {
                batch.through = *revision;
                break;
            }
        }
        batch.revisions.retain(|changed| changed.revision <= batch.through);
    }
}
