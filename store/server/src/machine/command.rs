//! The commands in the log. Their postcard encoding is part of the on-disk format.
//!
//! Size limits are enforced on arrival (`api::limits`), not here: a node must apply whatever the
//! leader has logged.

use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::limits::bounded_list;
use crate::database::{encode, number_key};
use crate::percolator::shard;

labrys_raft::number! {
    /// A version of the key space. As in etcd, revision 1 has no keys, and each command that
    /// changes keys creates the next revision.
    Revision
}
labrys_raft::number! {
    /// The id of a lease. Unless the client chooses one, the state machine numbers leases from 1.
    LeaseId
}
labrys_raft::number! {
    /// A fencing token. It increases with every acquisition of any lock.
    LockToken
}

/// A client session's id: 128 random bits chosen by the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionId(pub u128);

number_key!(u64: Revision, LeaseId);
number_key!(u128: SessionId);

/// The session and sequence number of a write, used for deduplication. See [`super::sessions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WriteId {
    /// The session.
    pub session: SessionId,
    /// Numbers the session's operations from 1. A retry reuses its number.
    pub sequence: u64,
    /// Whether an earlier reply has proved that the cluster knows the session.
    pub established: bool,
}

impl WriteId {
    /// For a write that is never retried after an unknown outcome. The store remembers nothing
    /// about it.
    pub const NONE: WriteId = WriteId { session: SessionId(0), sequence: 0, established: false };
}

/// A timestamped command, as stored in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamped {
    /// The proposing leader's time. *Log time*, by which leases and sessions expire, is the largest
    /// timestamp so far, so it is monotonic whatever the leaders' clocks do.
    pub time_ms: u64,
    /// The command.
    pub body: Body,
}

/// The two kinds of commands.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// A client's command.
    Client(Command),
    /// Advances log time, so that leases expire without client writes. `revoked` lists leases to
    /// revoke unconditionally; it is empty unless a defect is enabled.
    Tick { revoked: Vec<LeaseId> },
}

/// A client's command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// Its session and sequence number.
    pub write_id: WriteId,
    /// The operation to execute.
    pub operation: Operation,
}

/// A write operation.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// A single step.
    Step(Step),
    /// Several steps, executed atomically.
    Transaction(Transaction),
    /// The commit of an interactive transaction.
    Commit(Commit),
    /// Discards the history before `revision`.
    Compact { revision: Revision },
    /// Grants a lease that expires after `ttl_ms` of log time unless it is renewed.
    GrantLease { ttl_ms: u64 },
    /// Restarts a lease's time to live.
    RenewLease { lease: LeaseId },
    /// Revokes a lease, which deletes its keys and releases its locks.
    RevokeLease { lease: LeaseId },
    /// Acquires a lock if it is free. If `lease` already holds it, returns the same token again.
    AcquireLock { name: Bytes, lease: LeaseId },
    /// Releases a lock if it is still held under `token`.
    ReleaseLock { name: Bytes, token: LockToken },
    /// A step of a transaction across shards. It has its own key space, which no other operation
    /// sees.
    Shard(shard::Command),
    /// Like `GrantLease`, with an id that the client has chosen.
    GrantLeaseAs { lease: LeaseId, ttl_ms: u64 },
}

/// One read or write of keys.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Reads a key.
    Get { key: Bytes },
    /// Reads a range of keys in order.
    Range(RangeQuery),
    /// Sets a key and attaches it to `lease`. `None` detaches it from any lease.
    Put { key: Bytes, value: Bytes, lease: Option<LeaseId> },
    /// Removes a key.
    Delete { key: Bytes },
    /// Appends to a value, treating a missing key as empty. The key keeps its lease.
    Append { key: Bytes, suffix: Bytes },
    /// Adds to a decimal ASCII number, treating a missing key as 0. The key keeps its lease.
    Increment { key: Bytes, by: i64 },
    /// Like `Range`, but fails if the result would be cut short.
    WholeRange(RangeQuery),
    /// Removes all keys of a range, whatever its limit.
    DeleteRange(RangeQuery),
}

/// A range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RangeQuery {
    /// Inclusive start.
    pub start: Bytes,
    /// Exclusive end; `None` for no end.
    pub end: Option<Bytes>,
    /// Maximum items to return. With 0, only the state machine's own limit applies.
    pub limit: u32,
}

impl RangeQuery {
    /// Returns whether the range cannot contain any key.
    pub fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end <= self.start)
    }

    /// Returns the bounds for a map. Those of an empty range are equal, since a map would panic if
    /// they were reversed.
    pub(super) fn bounds(&self) -> (Bound<&Bytes>, Bound<&Bytes>) {
        (
            Bound::Included(&self.start),
            self.end.as_ref().map_or(Bound::Unbounded, |end| Bound::Excluded(end.max(&self.start))),
        )
    }

    /// Returns whether `key` is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start <= key && self.end.as_ref().is_none_or(|end| key < end)
    }
}

/// An atomic if-then-else. If any step fails, the transaction changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The conditions, all of which must hold.
    #[serde(deserialize_with = "bounded_list")]
    pub conditions: Vec<Condition>,
    /// The steps to run if they hold. Each step sees the earlier ones.
    #[serde(deserialize_with = "bounded_list")]
    pub then: Vec<Step>,
    /// The steps to run otherwise.
    #[serde(deserialize_with = "bounded_list")]
    pub otherwise: Vec<Step>,
}

/// A condition of a transaction.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// Compares an attribute of a key with an operand. A missing key has version and revisions 0,
    /// and a comparison of its value is false, as in etcd.
    Key { key: Bytes, relation: Relation, operand: Operand },
    /// The lock is still held under `token`. With this condition, a former holder's writes are not
    /// executed.
    LockHeld { name: Bytes, token: LockToken },
}

/// The attribute of a key to compare, and the value to compare it with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operand {
    /// The value, compared bytewise.
    Value(Bytes),
    /// The number of revisions that have written the key, starting with 1 at its creation.
    Version(u64),
    /// The revision that created the key.
    Created(Revision),
    /// The revision that last modified the key.
    Modified(Revision),
    /// The id of the key's lease, or 0. It has a sign, as in etcd.
    Lease(i64),
}

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    /// `==`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `>`
    Greater,
}

/// The commit of an interactive transaction; see [`super::transaction`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// The revision that the transaction read.
    pub snapshot: Revision,
    /// Determines which conflicts abort the transaction.
    pub isolation: Isolation,
    /// The read set.
    #[serde(deserialize_with = "bounded_list")]
    pub reads: Vec<ReadItem>,
    /// The writes; `None` deletes the key. The last write to a key wins.
    #[serde(deserialize_with = "bounded_list")]
    pub writes: Vec<(Bytes, Option<Bytes>)>,
}

/// The isolation level of an interactive transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Isolation {
    /// Aborts if a key in the write set has changed since the snapshot.
    Snapshot,
    /// Also aborts if anything in the read set has changed.
    Serializable,
}

/// An item of a read set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadItem {
    /// A key, present or absent.
    Key(Bytes),
    /// A whole range, including absent keys. Its limit is ignored.
    Range(RangeQuery),
}

impl Stamped {
    /// Encodes the command for the log.
    pub fn encode(&self) -> Bytes {
        encode(self).into()
    }
}

impl Step {
    fn may_add_data(&self) -> bool {
        match self {
            Step::Put { .. } | Step::Append { .. } | Step::Increment { .. } => true,
            Step::Get { .. }
            | Step::Range(_)
            | Step::WholeRange(_)
            | Step::Delete { .. }
            | Step::DeleteRange(_) => false,
        }
    }
}

impl Operation {
    /// Returns whether it takes room in a shard even if it only deletes. A full store allows that,
    /// up to twice its limit.
    pub(crate) fn may_add_records(&self) -> bool {
        matches!(
            self,
            Operation::Shard(shard::Command::Prewrite { .. } | shard::Command::Rollback { .. })
        )
    }

    /// Returns whether a full store must refuse it. Leases and sessions have limits of their own.
    pub(crate) fn may_add_data(&self) -> bool {
        match self {
            Operation::Step(step) => step.may_add_data(),
            Operation::Transaction(it) => {
                it.then.iter().chain(&it.otherwise).any(Step::may_add_data)
            }
            Operation::Commit(commit) => commit.writes.iter().any(|(_, value)| value.is_some()),
            Operation::Shard(shard::Command::Prewrite { writes, .. }) => {
                writes.iter().any(|(_, value)| value.is_some())
            }
            Operation::AcquireLock { .. } => true,
            Operation::Shard(_)
            | Operation::Compact { .. }
            | Operation::GrantLease { .. }
            | Operation::GrantLeaseAs { .. }
            | Operation::RenewLease { .. }
            | Operation::RevokeLease { .. }
            | Operation::ReleaseLock { .. } => false,
        }
    }

    /// Sets a key.
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Operation {
        Operation::Step(Step::Put { key: key.into(), value: value.into(), lease: None })
    }

    /// Sets a key if it has the expected value, where `None` means absent. It is the transaction
    /// that a client of etcd would send.
    pub fn compare_and_set(
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        value: impl Into<Bytes>,
    ) -> Operation {
        let key = key.into();
        let operand = expected.map_or(Operand::Version(0), Operand::Value);
        Operation::Transaction(Transaction {
            conditions: vec![Condition::Key {
                key: key.clone(),
                relation: Relation::Equal,
                operand,
            }],
            then: vec![Step::Put { key, value: value.into(), lease: None }],
            otherwise: Vec::new(),
        })
    }
}
