//! The rows of one shard: locks, committed versions and rollback records.
//!
//! Each [`Command`] is one entry of the shard's Raft log, so it is atomic. A transaction is
//! identified by a timestamp, `txn`, which lies between its snapshot and its commit timestamp. On
//! each key that it writes, its state can only follow these arrows:
//!
//! ```text
//! nothing ──prewrite──► lock ──commit──► version
//!    └─────rollback───────┴──rollback──► rollback record
//! ```
//!
//! The shard does not know which key is a transaction's primary. That is a convention of the
//! [`super::coordinator`].
//!
//! Complexity: O(log n) per key. Cloning a shard is O(1).

use bytes::Bytes;
use labrys_raft::{Defect, Defects};
use serde::{Deserialize, Serialize};

use super::{KeyRange, Page, Timestamp, Write};
use crate::api::limits::bounded_list;
use crate::database::{Rows, Table, id, successor};

/// A change of a shard.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ShardCommand")]
pub enum Command {
    /// Locks all keys of `writes` and stages their values, or does nothing if any of them has
    /// changed since `snapshot`.
    Prewrite {
        txn: Timestamp,
        snapshot: Timestamp,
        primary: Bytes,
        #[serde(deserialize_with = "bounded_list")]
        writes: Vec<Write>,
    },
    /// Turns the transaction's locks on `keys` into versions at the timestamp `at`. Does nothing if
    /// any of those locks was rolled back.
    Commit {
        txn: Timestamp,
        at: Timestamp,
        #[serde(deserialize_with = "bounded_list")]
        keys: Vec<Bytes>,
    },
    /// Replaces the transaction's locks on `keys` with rollback records. Does nothing if it has
    /// committed any of those keys.
    Rollback {
        txn: Timestamp,
        #[serde(deserialize_with = "bounded_list")]
        keys: Vec<Bytes>,
    },
    /// Raises the *safe point* to this timestamp. The shard refuses reads and prewrites whose
    /// snapshot is below the safe point.
    RaiseSafePoint(Timestamp),
    /// Drops the versions and rollback records that only snapshots below this timestamp need. The
    /// caller must first ensure that no shard has, or will accept, a lock of a transaction below
    /// this timestamp.
    Collect(Timestamp),
}

/// A read of a shard.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// Reads a page of `range` at `snapshot`.
    Scan { range: KeyRange, snapshot: Timestamp },
    /// Reads the state of a transaction on one key.
    Status { txn: Timestamp, key: Bytes },
    /// Finds one lock whose `txn` is below this timestamp, if there is any.
    LockBelow(Timestamp),
}

/// The result of a command or a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The command was executed, or a `LockBelow` query found no lock.
    Done,
    /// The result of a scan.
    Page(Page),
    /// The transaction's state, in reply to a commit, a rollback or a `Status` query. A prewrite
    /// also gets this reply if it is refused because the transaction was already rolled back.
    Status(Status),
    /// This lock must be resolved first.
    Locked(Lock),
    /// This key has a version above the snapshot.
    Conflict(Bytes),
    /// The snapshot is below the safe point.
    TooOld,
}

/// The state of a transaction on one key. On its primary key, this is the state of the whole
/// transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// The key is locked, or its prewrite has not arrived.
    Pending,
    /// Committed at this timestamp.
    Committed(Timestamp),
    /// Rolled back.
    RolledBack,
    /// Committed or rolled back so long ago that garbage collection may have dropped the evidence.
    /// No lock of the transaction is left.
    Forgotten,
}

/// A lock on a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The locked key.
    pub key: Bytes,
    /// The transaction that holds the lock.
    pub txn: Timestamp,
    /// The transaction's primary key, whose state determines whether the transaction has committed.
    pub primary: Bytes,
}

/// What a shard has besides its tables. Part of the format on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    safe_point: Timestamp,
    /// The highest timestamp of a [`Command::Collect`].
    collected: Timestamp,
    /// Estimated size of the locks, versions and rollback records.
    pub(crate) data_bytes: u64,
}

/// A collection frees at most so many versions, and as many rollback records. The next one goes on.
const MAX_COLLECTED: usize = 100_000;

fn data_bytes(key: &Bytes, value: Option<&Bytes>) -> u64 {
    (key.len() + value.map_or(0, Bytes::len) + 64) as u64
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Version {
    txn: Timestamp,
    value: Option<Bytes>,
}

/// The state of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shard {
    /// Locks with their staged values, by key.
    locks: Table<{ id::SHARD_LOCKS }, Bytes, (Lock, Option<Bytes>)>,
    /// Committed values and tombstones, by key and commit timestamp.
    versions: Table<{ id::SHARD_VERSIONS }, (Bytes, Timestamp), Version>,
    /// The commit timestamps of those versions, by transaction and key.
    commits: Table<{ id::SHARD_COMMITS }, (Timestamp, Bytes), Timestamp>,
    /// Rollback records, as transaction and key.
    rollbacks: Table<{ id::SHARD_ROLLBACKS }, (Timestamp, Bytes), ()>,
    /// The versions that garbage collection has yet to visit, oldest first.
    uncollected: Table<{ id::SHARD_UNCOLLECTED }, (Timestamp, Bytes), ()>,
    pub(crate) marks: Marks,
}

impl Shard {
    /// Executes a command.
    pub fn apply(&mut self, command: Command, defects: Defects) -> Reply {
        match command {
            Command::Prewrite { txn, snapshot, primary, writes } => {
                let refusal = |(key, _): &Write| self.refuse_prewrite(key, txn, snapshot, defects);
                if let Some(refusal) = writes.iter().find_map(refusal) {
                    return refusal;
                }
                for (key, value) in writes {
                    self.unlock(&key, txn);
                    self.marks.data_bytes +=
                        data_bytes(&key, value.as_ref()) + primary.len() as u64;
                    self.locks.insert(
                        &key,
                        &(Lock { key: key.clone(), txn, primary: primary.clone() }, value),
                    );
                }
            }
            Command::Commit { txn, at, keys } => {
                return Reply::Status(self.commit(txn, at, keys, defects));
            }
            Command::Rollback { txn, keys } => return Reply::Status(self.roll_back(txn, keys)),
            Command::RaiseSafePoint(safe_point) => {
                self.marks.safe_point = self.marks.safe_point.max(safe_point)
            }
            Command::Collect(below) => self.collect(below.min(self.marks.safe_point)),
        }
        Reply::Done
    }

    /// Answers a query.
    pub fn read(&self, query: &Query, defects: Defects) -> Reply {
        match query {
            Query::Scan { range, snapshot } => self.scan(range, *snapshot, defects),
            Query::Status { txn, key } => Reply::Status(self.status(key, *txn)),
            Query::LockBelow(limit) => {
                let found =
                    self.locks.iter().map(|(_, (lock, _))| lock).find(|lock| lock.txn < *limit);
                found.map_or(Reply::Done, Reply::Locked)
            }
        }
    }

    /// Returns the reason why `txn` must not lock `key`, if there is one.
    fn refuse_prewrite(
        &self,
        key: &Bytes,
        txn: Timestamp,
        snapshot: Timestamp,
        defects: Defects,
    ) -> Option<Reply> {
        if snapshot < self.marks.safe_point {
            return Some(Reply::TooOld);
        }
        // A delayed prewrite must not revive a transaction whose other keys are already rolled
        // back.
        if self.rollbacks.get(&(txn, key.clone())).is_some()
            && !defects.has(Defect::ShardedLatePrewrite)
        {
            return Some(Reply::Status(Status::RolledBack));
        }
        // The first committer wins.
        if self.version_at(key, Timestamp(u64::MAX)).is_some_and(|(at, _)| at > snapshot) {
            return Some(Reply::Conflict(key.clone()));
        }
        let (lock, _) = self.locks.get(key)?;
        (lock.txn != txn).then_some(Reply::Locked(lock))
    }

    fn commit(
        &mut self,
        txn: Timestamp,
        at: Timestamp,
        keys: Vec<Bytes>,
        defects: Defects,
    ) -> Status {
        // The locks may have expired since the prewrite, and another transaction may have rolled
        // them back.
        let unlocked = keys.iter().filter(|key| !self.is_locked_by(key, txn));
        let lost = unlocked
            .map(|key| self.status(key, txn))
            .find(|status| *status != Status::Committed(at));
        if let Some(status) = lost
            && !defects.has(Defect::ShardedCommitSkipsLockCheck)
        {
            return status;
        }
        for key in keys {
            if let Some(value) = self.unlock(&key, txn) {
                self.marks.data_bytes += data_bytes(&key, value.as_ref());
                self.commits.insert(&(txn, key.clone()), &at);
                self.uncollected.insert(&(at, key.clone()), &());
                self.versions.insert(&(key, at), &Version { txn, value });
            }
        }
        Status::Committed(at)
    }

    fn roll_back(&mut self, txn: Timestamp, keys: Vec<Bytes>) -> Status {
        let is_too_late =
            |status: &Status| matches!(status, Status::Committed(_) | Status::Forgotten);
        if let Some(status) = keys.iter().map(|key| self.status(key, txn)).find(is_too_late) {
            return status;
        }
        for key in keys {
            self.unlock(&key, txn);
            // Written even if there was no lock: the prewrite may still be in flight.
            if self.rollbacks.get(&(txn, key.clone())).is_none() {
                self.marks.data_bytes += data_bytes(&key, None);
            }
            self.rollbacks.insert(&(txn, key), &());
        }
        Status::RolledBack
    }

    fn status(&self, key: &Bytes, txn: Timestamp) -> Status {
        if let Some(at) = self.commits.get(&(txn, key.clone())) {
            Status::Committed(at)
        } else if self.rollbacks.get(&(txn, key.clone())).is_some() {
            Status::RolledBack
        } else if txn < self.marks.collected && !self.is_locked_by(key, txn) {
            Status::Forgotten
        } else {
            Status::Pending
        }
    }

    fn scan(&self, range: &KeyRange, snapshot: Timestamp, defects: Defects) -> Reply {
        if snapshot < self.marks.safe_point {
            return Reply::TooOld;
        }
        let page = self.page(range, snapshot);
        let covered =
            KeyRange { start: range.start.clone(), end: page.next.clone().or(range.end.clone()) };
        let locks = self.locks.range(&range.start, None).map(|(_, (lock, _))| lock);
        // Only locks with `txn` below the snapshot block the read, because their transactions may
        // have a commit timestamp below the snapshot. Any other transaction will commit above the
        // snapshot, since a commit timestamp is always above `txn`.
        match locks.take_while(|lock| covered.contains(&lock.key)).find(|lock| lock.txn < snapshot)
        {
            Some(lock) if !defects.has(Defect::ShardedReadIgnoresLock) => Reply::Locked(lock),
            _ => Reply::Page(page),
        }
    }

    /// Returns the committed rows at `snapshot`, regardless of locks.
    fn page(&self, range: &KeyRange, snapshot: Timestamp) -> Page {
        let key_from = |from: Bytes| {
            self.versions.range(&(from, Timestamp(0)), None).next().map(|((key, _), _)| key)
        };
        let keys = std::iter::successors(key_from(range.start.clone()), |key: &Bytes| {
            key_from(successor(key))
        });
        let mut rows = Vec::new();
        let mut bytes = 0;
        for key in keys.take_while(|key| range.contains(key)) {
            if bytes >= Page::FULL_BYTES {
                return Page { rows, next: Some(key) };
            }
            if let Some((_, Version { value: Some(value), .. })) = self.version_at(&key, snapshot) {
                let row = (key, value);
                bytes += Page::row_bytes(&row);
                rows.push(row);
            }
        }
        Page { rows, next: None }
    }

    /// Drops each key's versions below `below`, except for the newest of them. If that version is a
    /// tombstone, it is dropped too. Complexity: O(commits and rollbacks since the last
    /// collection).
    fn collect(&mut self, below: Timestamp) {
        self.marks.collected = self.marks.collected.max(below);
        for (at, key) in remove_below(&mut self.uncollected, below) {
            let replaced = self.version_at(&key, Timestamp(at.0.saturating_sub(1)));
            let tombstone =
                self.versions.get(&(key.clone(), at)).filter(|version| version.value.is_none());
            for (at, version) in replaced.into_iter().chain(tombstone.map(|version| (at, version)))
            {
                self.commits.remove(&(version.txn, key.clone()));
                self.versions.remove(&(key.clone(), at));
                self.marks.data_bytes =
                    self.marks.data_bytes.saturating_sub(data_bytes(&key, version.value.as_ref()));
            }
        }
        // These rollback records are no longer needed: a late prewrite of their transactions is now
        // refused as below the safe point.
        for (_, key) in remove_below(&mut self.rollbacks, below) {
            self.marks.data_bytes -= data_bytes(&key, None);
        }
    }

    /// Returns the newest version of `key` up to `snapshot`, with its commit timestamp.
    fn version_at(&self, key: &Bytes, snapshot: Timestamp) -> Option<(Timestamp, Version)> {
        self.versions.last_up_to(&(key.clone(), snapshot))
    }

    fn is_locked_by(&self, key: &Bytes, txn: Timestamp) -> bool {
        self.locks.get(key).is_some_and(|(lock, _)| lock.txn == txn)
    }

    /// Removes the lock on `key` if `txn` holds it, and returns its staged value.
    fn unlock(&mut self, key: &Bytes, txn: Timestamp) -> Option<Option<Bytes>> {
        let (lock, value) = self.locks.get(key).filter(|(lock, _)| lock.txn == txn)?;
        self.locks.remove(key);
        self.marks.data_bytes = self
            .marks
            .data_bytes
            .saturating_sub(data_bytes(key, value.as_ref()) + lock.primary.len() as u64);
        Some(value)
    }

    pub(crate) fn tables(&mut self) -> [(u8, &mut Rows); 5] {
        [
            self.commits.untyped(),
            self.locks.untyped(),
            self.versions.untyped(),
            self.rollbacks.untyped(),
            self.uncollected.untyped(),
        ]
    }
}

fn remove_below<const ID: u8>(
    set: &mut Table<ID, (Timestamp, Bytes), ()>,
    limit: Timestamp,
) -> Vec<(Timestamp, Bytes)> {
    let oldest = set.iter().map(|(item, ())| item).take_while(|(at, _)| *at < limit);
    let removed: Vec<_> = oldest.take(MAX_COLLECTED).collect();
    removed.iter().for_each(|item| set.remove(item));
    removed
}
