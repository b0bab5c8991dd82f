//! Persistent state: entries, hard state and snapshots.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::numbers::{LogIndex, NodeId, Sequence, Term};
use crate::membership::Membership;

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Payload {
    /// The empty entry that a new leader appends, so that it can commit entries of earlier terms
    /// (thesis 3.6.2). A read through the log appends one too.
    Noop,
    /// An opaque state machine command.
    Command(Bytes),
    /// A new configuration (thesis 4.1).
    Membership(Box<Membership>),
}

impl Payload {
    /// Estimates the size of the content.
    pub fn size_bytes(&self) -> usize {
        match self {
            Payload::Noop => 0,
            Payload::Command(command) => command.len(),
            // An estimate for each member's id and address.
            Payload::Membership(membership) => 64 * membership.members().len(),
        }
    }

    /// Returns the size of a command, and 0 for any other content.
    pub fn command_bytes(&self) -> u64 {
        if let Payload::Command(command) = self { command.len() as u64 } else { 0 }
    }
}

/// An entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The term of the leader that created it.
    pub term: Term,
    /// The position in the log.
    pub index: LogIndex,
    /// The content.
    pub payload: Payload,
}

/// The state that must survive a crash, besides the log (paper, Figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HardState {
    /// The latest term seen.
    pub term: Term,
    /// The candidate that this node voted for in `term`.
    pub voted_for: Option<NodeId>,
}

/// The log position that a snapshot covers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotPoint {
    /// Index of the last included entry.
    pub index: LogIndex,
    /// Term of the last included entry.
    pub term: Term,
    /// The active configuration at `index`.
    pub membership: Membership,
}

/// Snapshot metadata. The driver owns the bytes, which must be identical on nodes in the same
/// state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Snapshot {
    /// The covered log position.
    pub point: SnapshotPoint,
    /// Size in bytes; at least 1.
    pub length_bytes: u64,
    /// The driver's checksum over all bytes.
    pub checksum: u32,
}

impl Snapshot {
    /// Returns the index of the last included entry.
    pub fn index(&self) -> LogIndex {
        self.point.index
    }

    /// Returns the term of the last included entry.
    pub fn term(&self) -> Term {
        self.point.term
    }
}

/// The state recovered from disk at startup. The node treats all of it as durable, so the driver
/// must sync it first: after a process crash, readable data may exist only in the page cache.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The last durable hard state.
    pub hard_state: HardState,
    /// The newest durable snapshot.
    pub snapshot: Option<Snapshot>,
    /// All durable entries, consecutive. They start at index 1, or at most one past the snapshot.
    pub entries: Vec<Entry>,
    /// The last index applied to the recovered state machine: 0 if it is empty, and at least the
    /// snapshot's index.
    ///
    /// It must not exceed the commit index or the durable log. A committed entry can be delivered
    /// before it is durable locally. If the state machine persisted it and the node crashed, the
    /// recovered log could have a different entry at that index, which would be taken as committed.
    /// A state machine that persists its state other than by snapshots must therefore wait until an
    /// entry is durable in the log before persisting its effect.
    pub applied: LogIndex,
}

/// One unit of writes, to be performed in sequence order: `reset_after` or `truncate_from`, then
/// `entries`, then `hard_state`.
///
/// After a crash, a batch is either complete or absent. The exception is a batch that was never
/// reported as `Persisted`: a prefix of its entries may survive with the old hard state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersistBatch {
    /// The number to report in [`crate::Input::Persisted`]; for a group commit, the last one
    /// suffices. It is not stored, because numbering starts over each time the node starts.
    #[serde(skip)]
    pub sequence: Sequence,
    /// Discard the whole log: a durable snapshot replaces it up to and including this index.
    pub reset_after: Option<LogIndex>,
    /// Discard this entry and all later ones.
    pub truncate_from: Option<LogIndex>,
    /// Entries to append. The first follows the remaining log or the snapshot.
    pub entries: Vec<Entry>,
    /// The new hard state, if it changed.
    pub hard_state: Option<HardState>,
}
