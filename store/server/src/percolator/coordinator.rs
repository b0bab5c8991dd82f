//! The transaction protocol, as a gateway runs it. A coordinator keeps no state between requests,
//! and may stop at any `await`.
//!
//! A transaction reads at a snapshot timestamp and buffers its writes. Its commit has two phases:
//!
//! 1. **Prewrite** locks all written keys. One of these keys is chosen as the *primary*, and every
//!    lock names it.
//! 2. **Commit** takes a commit timestamp and replaces the primary's lock with a version. This is
//!    the commit point. The other keys, the *secondaries*, are committed in the background.
//!
//! A transaction that encounters another transaction's lock looks up the primary that the lock
//! names. If the primary is committed, it commits the locked key too ("rolls it forward"); if the
//! primary is rolled back, it rolls back the locked key. If the lock has expired, it first tries to
//! roll back the primary. This rollback may race with the lock owner's commit, but both act on the
//! same key, so the one that comes first in the shard's log wins. Expiry therefore affects only
//! which transaction aborts, never safety.
//!
//! **A read sees every commit below its snapshot.** A transaction with a lower commit timestamp got
//! that timestamp before the snapshot was issued, and had finished its prewrites even earlier. So
//! on each key that the transaction wrote, the read finds either its lock or its committed version.
//!
//! There are two differences from the paper. First, prewrites go to all shards in parallel, as in
//! TiKV. The primary can then be rolled back before its prewrite arrives, so a rollback leaves a
//! *rollback record*, which makes the shard refuse the late prewrite. Second, a transaction is
//! identified by a timestamp taken when its commit begins, not by its snapshot. As a result, the
//! time to live of its locks counts from the start of the commit, and several transactions may
//! share a snapshot.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;
use labrys_raft::{Defect, Defects};
use tracing::info;

use super::shard::{Command, Lock, Query, Reply, Status};
use super::{Error, KeyRange, Page, Timestamp, Write};

/// Access to the oracle and the shards. Shards are numbered from 0 in key order. Calls fail once
/// the request's deadline has passed.
pub trait Cluster {
    /// Returns a timestamp that is higher than every timestamp returned to any caller before this
    /// call began.
    fn timestamp(&self) -> impl Future<Output = Result<Timestamp, Error>>;

    /// Runs a linearizable read.
    fn read(&self, shard: usize, query: Query) -> impl Future<Output = Result<Reply, Error>>;

    /// Runs a command. Even if this returns an error, the shard may still execute the command at
    /// any later time.
    fn write(&self, shard: usize, command: Command) -> impl Future<Output = Result<Reply, Error>>;

    /// Sends a command in the background. It may be lost.
    fn write_later(&self, shard: usize, command: Command);

    /// Waits before a retry; `attempt` counts from 0.
    fn back_off(&self, attempt: u32) -> impl Future<Output = ()>;
}

/// The configuration of a coordinator.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The boundaries between shards, in ascending order: `splits[i]` is the first key of shard
    /// `i + 1`. All coordinators must use the same boundaries.
    pub splits: Vec<Bytes>,
    /// Age at which a lock expires. Other transactions may then roll back the transaction that
    /// holds it.
    pub lock_ttl_ms: u64,
    /// Age up to which a snapshot stays readable.
    pub retention_ms: u64,
    /// Enabled defects.
    pub defects: Defects,
}

impl Settings {
    fn shard_of(&self, key: &Bytes) -> usize {
        self.splits.partition_point(|split| split <= key)
    }
}

/// Runs requests on a cluster.
pub struct Coordinator<'a, C> {
    /// The cluster.
    pub cluster: C,
    /// The configuration.
    pub settings: &'a Settings,
}

impl<C: Cluster> Coordinator<'_, C> {
    /// Reads a page of `range` at `snapshot`, shard by shard.
    pub async fn read(&self, range: KeyRange, snapshot: Timestamp) -> Result<Page, Error> {
        let mut rows = Vec::new();
        let mut next = Some(range.start.clone());
        while let Some(start) =
            next.take_if(|_| rows.iter().map(Page::row_bytes).sum::<usize>() < Page::FULL_BYTES)
        {
            let shard = self.settings.shard_of(&start);
            let split =
                self.settings.splits.get(shard).filter(|split| range.contains(split)).cloned();
            let part = KeyRange { start, end: split.clone().or(range.end.clone()) };
            let page = self.scan(shard, part, snapshot).await?;
            rows.extend(page.rows);
            next = page.next.or(split);
        }
        Ok(Page { rows, next })
    }

    /// Reads a page from one shard. First resolves, or waits for, every lock whose transaction
    /// might commit below the snapshot.
    async fn scan(
        &self,
        shard: usize,
        range: KeyRange,
        snapshot: Timestamp,
    ) -> Result<Page, Error> {
        let mut now = snapshot;
        let mut waits = 0;
        loop {
            let lock = match self
                .cluster
                .read(shard, Query::Scan { range: range.clone(), snapshot })
                .await?
            {
                Reply::Page(page) => return Ok(page),
                Reply::Locked(lock) => lock,
                refusal => return Err(error_of(refusal)),
            };
            if !self.resolve(lock, now).await? {
                self.cluster.back_off(waits).await;
                (now, waits) = (self.cluster.timestamp().await?, waits + 1);
            }
        }
    }

    /// Commits the writes of a transaction that read at `snapshot`, and returns its commit
    /// timestamp. If `writes` has a key more than once, the last value wins.
    pub async fn commit(
        &self,
        snapshot: Timestamp,
        writes: Vec<Write>,
    ) -> Result<Timestamp, Error> {
        let writes: BTreeMap<Bytes, Option<Bytes>> = writes.into_iter().collect();
        let Some(primary) = writes.keys().next().cloned() else { return Ok(snapshot) };
        let txn = self.cluster.timestamp().await?;
        if snapshot > txn {
            return Err(Error::Invalid(format!("the snapshot {snapshot} is in the future")));
        }
        let mut by_shard: BTreeMap<usize, Vec<Write>> = BTreeMap::new();
        for write in writes {
            by_shard.entry(self.settings.shard_of(&write.0)).or_default().push(write);
        }
        let keys = |shard: usize| by_shard[&shard].iter().map(|(key, _)| key.clone()).collect();
        let primary_shard = self.settings.shard_of(&primary);

        let decide = async {
            let prewrite = |(shard, writes): (&usize, &Vec<Write>)| {
                let primary = primary.clone();
                let writes = writes.clone();
                self.prewrite(*shard, Command::Prewrite { txn, snapshot, primary, writes }, txn)
            };
            let prewrites: Vec<_> = by_shard.iter().map(prewrite).collect();
            join_all(prewrites).await.into_iter().collect::<Result<(), Error>>()?;
            let at = self.cluster.timestamp().await?;
            self.commit_primary(
                primary_shard,
                Command::Commit { txn, at, keys: keys(primary_shard) },
            )
            .await
        };
        let outcome = decide.await;

        // Release the remaining locks in the background. This is only an optimization: if a lock is
        // left behind, the next transaction that encounters it resolves it.
        for &shard in by_shard.keys() {
            match &outcome {
                Ok(_) if shard == primary_shard => {}
                Ok(at) => self
                    .cluster
                    .write_later(shard, Command::Commit { txn, at: *at, keys: keys(shard) }),
                Err(Error::Unknown(_)) => {}
                Err(_) => {
                    self.cluster.write_later(shard, Command::Rollback { txn, keys: keys(shard) })
                }
            }
        }
        outcome
    }

    /// Locks the keys of one shard. Fails with a conflict if a key is locked by a transaction that
    /// may still commit. Writers never wait for a lock, so they cannot deadlock.
    async fn prewrite(&self, shard: usize, prewrite: Command, now: Timestamp) -> Result<(), Error> {
        loop {
            match self.cluster.write(shard, prewrite.clone()).await? {
                Reply::Done => return Ok(()),
                Reply::Locked(lock) => {
                    if !self.resolve(lock.clone(), now).await? {
                        return Err(Error::Conflict(lock.key));
                    }
                }
                refusal => return Err(error_of(refusal)),
            }
        }
    }

    /// Commits the primary, which is the commit point. Only a transaction's own coordinator commits
    /// its primary, so a failure in any earlier step is a definite abort. This is the only step
    /// whose failure leaves the outcome unknown.
    async fn commit_primary(&self, shard: usize, commit: Command) -> Result<Timestamp, Error> {
        match self.cluster.write(shard, commit).await {
            Ok(Reply::Status(Status::Committed(at))) => Ok(at),
            Ok(Reply::Status(Status::RolledBack)) => {
                info!(
                    event = "commit_refused",
                    "a transaction was rolled back before its commit point"
                );
                Err(Error::RolledBack)
            }
            Ok(other) => Err(Error::Unknown(format!("the primary's shard answered {other:?}"))),
            Err(error) => Err(Error::Unknown(error.to_string())),
        }
    }

    /// Rolls another transaction's lock forward or back, according to the state of that
    /// transaction's primary. Returns false, and leaves the lock in place, if that transaction may
    /// still commit.
    async fn resolve(
        &self,
        Lock { key, txn, primary }: Lock,
        now: Timestamp,
    ) -> Result<bool, Error> {
        let is_expired = now > txn.plus_ms(self.settings.lock_ttl_ms);
        let primary_shard = self.settings.shard_of(&primary);
        let reply = if is_expired {
            self.cluster
                .write(primary_shard, Command::Rollback { txn, keys: vec![primary.clone()] })
                .await?
        } else {
            self.cluster.read(primary_shard, Query::Status { txn, key: primary.clone() }).await?
        };
        let Reply::Status(status) = reply else { return Err(error_of(reply)) };
        if is_expired {
            info!(
                event = "lock_expired",
                txn = txn.0,
                primary = ?status,
                "resolving an expired lock"
            );
        }
        let shard = self.settings.shard_of(&key);
        let is_primary = key == primary;
        let keys = vec![key];
        let command = match status {
            Status::Pending => return Ok(false),
            Status::Forgotten => return Ok(true),
            _ if is_primary => return Ok(true),
            _ if is_expired && self.settings.defects.has(Defect::ShardedSecondaryRolledBack) => {
                Command::Rollback { txn, keys }
            }
            Status::Committed(at) => Command::Commit { txn, at, keys },
            Status::RolledBack => Command::Rollback { txn, keys },
        };
        self.cluster.write(shard, command).await.map(|_| true)
    }

    /// Drops the versions that no snapshot within the retention time needs. Returns the *safe
    /// point*: the oldest snapshot that can still be read.
    ///
    /// A primary's committed version is the only proof that its secondaries must be rolled forward,
    /// so it must not be dropped while any of them is still locked. Collection therefore has three
    /// steps, and each finishes on all shards before the next begins: refuse new locks below the
    /// safe point, resolve the existing locks below it, and only then drop versions.
    pub async fn collect_garbage(&self) -> Result<Timestamp, Error> {
        let now = self.cluster.timestamp().await?;
        let safe_point = now.minus_ms(self.settings.retention_ms);
        let shards = 0..=self.settings.splits.len();
        for shard in shards.clone() {
            self.cluster.write(shard, Command::RaiseSafePoint(safe_point)).await?;
        }
        for shard in shards.clone() {
            while let Reply::Locked(lock) =
                self.cluster.read(shard, Query::LockBelow(safe_point)).await?
            {
                if !self.resolve(lock.clone(), now).await? {
                    return Err(Error::Conflict(lock.key));
                }
            }
        }
        for shard in shards {
            self.cluster.write(shard, Command::Collect(safe_point)).await?;
        }
        Ok(safe_point)
    }
}

/// Returns the error for a shard's refusal.
fn error_of(refusal: Reply) -> Error {
    match refusal {
        Reply::Conflict(key) => Error::Conflict(key),
        Reply::TooOld => Error::TooOld,
        Reply::Status(Status::RolledBack) => {
            info!(event = "prewrite_refused", "a prewrite arrived after its rollback");
            Error::RolledBack
        }
        other => Error::Unavailable(format!("unexpected reply from a shard: {other:?}")),
    }
}
