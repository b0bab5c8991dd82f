//! Effects: the output of a step.

use bytes::Bytes;

use super::message::Message;
use super::numbers::{LogIndex, NodeId, Term, Token};
use super::status::Role;
use super::storage::{Entry, PersistBatch, Snapshot};
use crate::membership::{ChangeRefusal, Membership};

/// An action that the driver must perform. Effects are performed in order.
///
/// # Driver contract
///
/// - **The node orders messages after the writes that they depend on.** It withholds votes and
///   acknowledgements until [`crate::Input::Persisted`] reports their batch. The driver may
///   therefore perform `Send` immediately, in parallel with any `Persist` (a leader replicates
///   while its own disk is still writing, thesis 10.2.1).
/// - `Persist` batches become durable in order. Report `Persisted` only after `fdatasync` has
///   succeeded. If it fails, exit: the kernel may have dropped the dirty pages, so a successful
///   retry proves nothing.
/// - Perform `Apply` and `RestoreSnapshot` in order. Reply to a client only when an effect says so.
/// - The driver may crash between any two effects. It restarts from [`crate::Recovered`] alone.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Make the batch durable, then report [`crate::Input::Persisted`].
    Persist(PersistBatch),
    /// Send the message. It may be lost.
    Send(Message),
    /// Apply these consecutive committed entries in order, and reply to the client of each entry
    /// that has a token, which means that this node proposed it since its last start. Then report
    /// [`crate::Input::Applied`].
    Apply { entries: Vec<(Entry, Option<Token>)> },
    /// Restore the state machine from the durable `snapshot`, then report [`crate::Input::Applied`]
    /// with its index.
    RestoreSnapshot { snapshot: Snapshot },
    /// Read `length` bytes at `offset` of the durable snapshot `index` for follower `to`, then
    /// report [`crate::Input::SnapshotChunkRead`]. The range is always in bounds. Skip the read if
    /// the snapshot has since been dropped ([`crate::Effect::DropSnapshots`]).
    ReadSnapshotChunk { to: NodeId, index: LogIndex, offset: u64, length: u64 },
    /// Write a non-empty chunk of an incoming snapshot, then report
    /// [`crate::Input::SnapshotChunkWritten`]. The chunk follows the previous one, or restarts the
    /// snapshot if `offset` is 0. After the last chunk, verify length and checksum, sync, and
    /// report [`crate::Input::SnapshotStored`] or [`crate::Input::SnapshotDamaged`].
    ///
    /// At most one chunk per snapshot is outstanding, and only the most recently started snapshot
    /// must be kept. A partial snapshot can be discarded after a crash.
    WriteSnapshotChunk { snapshot: Snapshot, offset: u64, data: Bytes },
    /// The log up to and including `up_to` is no longer needed. The driver may retain any suffix of
    /// that range.
    CompactLog { up_to: LogIndex },
    /// Snapshots with an index below `below` are no longer needed.
    DropSnapshots { below: LogIndex },
    /// Serve the read from the state machine now, before the next input. In every mode except
    /// [`crate::ReadMode::Local`], the state machine has applied `index`, which covers everything
    /// committed when the read arrived.
    ///
    /// `valid_until_ms` is set for a lease read. Read the state machine first and the clock
    /// *afterwards*, and discard the result unless the clock is still before this time. The
    /// opposite order is unsafe: the process may be paused between the two.
    ReadReady { token: Token, index: LogIndex, valid_until_ms: Option<u64> },
    /// The leadership transfer succeeded.
    TransferDone { token: Token, leader: NodeId },
    /// The proposal, read, membership change or transfer failed or has an unknown outcome; `reason`
    /// says which.
    Refused { token: Token, reason: RefusalReason },
    /// The role, term or known leader changed. For logs, metrics and redirection.
    RoleChanged { term: Term, role: Role, leader: Option<NodeId> },
    /// A new configuration is active, though not necessarily committed. `index` is its log index,
    /// or 0 for the initial one.
    MembershipChanged { index: LogIndex, membership: Box<Membership> },
    /// Another node reported that this node was removed from the cluster. This node stops
    /// campaigning until it hears from a leader again. The driver should notify the operator.
    RemovedFromCluster,
    /// A Raft invariant was violated. Without defects the driver must exit. With a defect enabled,
    /// the node continues as if the assertion did not exist, and the driver only logs it.
    InvariantBroken { what: String },
    /// A follower lost entries that it had acknowledged, up to `acknowledged`: its disk was wiped
    /// or replaced, or reported a sync that did not happen. The leader resends them, but committed
    /// entries may now be under-replicated, and the follower may vote for a candidate that lacks
    /// them. The driver should notify the operator.
    FollowerLostLog { follower: NodeId, acknowledged: LogIndex },
}

/// The reason for an [`Effect::Refused`]. *Definite* means that the request will never take effect;
/// *indefinite* means that it still may.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// *Definite.* This node is not the leader. `leader` is a redirection hint.
    NotLeader { leader: Option<NodeId> },
    /// *Definite.* The membership change is invalid, or not possible yet.
    ChangeRefused(ChangeRefusal),
    /// *Definite.* A leadership transfer is in progress.
    Transferring { to: NodeId },
    /// *Indefinite.* The transfer's target did not take over within an election timeout, and this
    /// node has resumed serving. The target may still take over.
    TransferTimedOut,
    /// *Definite.* Too many requests are pending.
    Overloaded,
    /// *Definite.* Another entry was committed at the proposal's index.
    Superseded,
    /// Leadership was lost while the request was pending. *Indefinite* for a proposal, which the
    /// next leader may still commit; definite for a read.
    LeadershipLost,
}

impl From<ChangeRefusal> for RefusalReason {
    fn from(refusal: ChangeRefusal) -> Self {
        RefusalReason::ChangeRefused(refusal)
    }
}

impl RefusalReason {
    /// Returns whether a *proposal* refused for this reason is guaranteed never to take effect.
    pub fn is_definite(self) -> bool {
        !matches!(self, RefusalReason::LeadershipLost | RefusalReason::TransferTimedOut)
    }
}
