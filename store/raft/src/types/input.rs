//! Inputs from the driver.

use bytes::Bytes;

use super::message::Message;
use super::numbers::{LogIndex, NodeId, Sequence, Token};
use super::read_mode::ReadMode;
use super::storage::Snapshot;
use crate::membership::Change;

/// An input to [`crate::Node::step`]. A token identifies a request in the effect that completes it.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug)]
pub enum Input {
    /// The current reading of the driver's monotonic clock, relative to any fixed origin.
    ///
    /// Tick at least four times per heartbeat interval, and before any other input after a pause,
    /// so that the node notices the pause before it replies. Read the clock *after* receiving the
    /// messages of the same step: a follower ignores vote requests for an election timeout from
    /// this reading, and the leader's lease relies on that (see `lease`).
    Tick { now_ms: u64 },
    /// An incoming message. It may be delayed, duplicated or reordered, but not corrupted.
    Receive(Message),
    /// Proposes `command` for the log.
    Propose { token: Token, command: Bytes },
    /// Proposes a membership change. It completes like a proposal; a joint change completes with
    /// the entry that leaves the joint configuration.
    ChangeMembership { token: Token, change: Change },
    /// Requests a read.
    Read { token: Token, mode: ReadMode },
    /// Transfers leadership to `target`, or to the most up-to-date responsive voter if `target` is
    /// `None` (thesis 3.10).
    TransferLeadership { token: Token, target: Option<NodeId> },
    /// Everything up to and including batch `sequence` is durable.
    Persisted { sequence: Sequence },
    /// The state machine has applied everything up to and including `index`.
    Applied { index: LogIndex },
    /// A snapshot is durable: either a local one (see [`crate::Node::snapshot_point`]), or a
    /// received one with the right length and checksum.
    SnapshotStored { snapshot: Snapshot },
    /// The received snapshot `index` failed verification, and the driver has discarded it.
    SnapshotDamaged { index: LogIndex },
    /// Completes [`crate::Effect::ReadSnapshotChunk`] with all requested bytes.
    SnapshotChunkRead { to: NodeId, index: LogIndex, offset: u64, data: Bytes },
    /// Completes [`crate::Effect::WriteSnapshotChunk`]: snapshot `index` is written up to byte
    /// `end`, though not necessarily synced.
    SnapshotChunkWritten { index: LogIndex, end: u64 },
}
