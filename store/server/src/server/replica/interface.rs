//! Inputs and outputs of a replica.

use labrys_raft::{
    Change, LogIndex, Membership, Message, NodeId, PersistBatch, ReadMode, Role, Sequence, Term,
    Token,
};
use serde::{Deserialize, Serialize};

use super::{ApplyJob, Progress, SnapshotEvent, SnapshotJob};
use crate::client::logic::Reply;
use crate::machine::{Command, Query};

/// An input to [`super::Replica::handle`].
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug)]
pub enum ReplicaInput {
    /// The current reading of the monotonic clock. Must come first in every batch.
    Tick { now_ms: u64 },
    /// A message from a peer.
    Receive(Message),
    /// A client request. `token` must be unique over the replica's lifetime. The request gets
    /// exactly one reply, unless the replica is dropped first.
    Request { token: Token, request: ClientRequest },
    /// Everything up to and including this batch is durable.
    Persisted { sequence: Sequence },
    /// The result of a snapshot job.
    Snapshot(SnapshotEvent),
    /// The result of an applier's job.
    Applied(Progress),
}

/// A request from a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientRequest {
    /// A read in the given mode.
    Read(Query, ReadMode),
    /// A write.
    Write(Command),
    /// A membership change.
    Change(Change),
    /// A leadership transfer to the given node or, if none is given, to the most up-to-date voter.
    Transfer(Option<NodeId>),
}

/// An action that the replica's driver must perform.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug)]
pub enum ReplicaOutput {
    /// Make the batch durable, then report [`ReplicaInput::Persisted`].
    Persist(PersistBatch),
    /// The log up to and including `up_to` may be dropped.
    CompactLog { up_to: LogIndex },
    /// Run the job in the background, in order with other jobs, then report
    /// [`ReplicaInput::Snapshot`].
    Snapshot(SnapshotJob),
    /// Pass the job to [`super::Applier::handle`], in order with other such jobs.
    Apply(ApplyJob),
    /// A received snapshot has replaced the state. For logging.
    SnapshotInstalled { index: LogIndex, length_bytes: u64 },
    /// Send the message.
    Send(Message),
    /// Reply to the client; the driver fills in the leader's address. If a defect is enabled, a
    /// second reply for the same token may follow, which the driver should ignore.
    Answer { token: Token, reply: Reply },
    /// Reply to a lease read. First read the clock of [`ReplicaInput::Tick`] again, and send the
    /// reply only if the time is still before `valid_until_ms`. Otherwise the leader's lease has
    /// expired and the result may be stale.
    AnswerUnderLease { token: Token, reply: Reply, valid_until_ms: u64 },
    /// A new configuration is active, possibly with new addresses.
    MembershipChanged { membership: Box<Membership> },
    /// The role, term or leader changed.
    RoleChanged { term: Term, role: Role, leader: Option<NodeId> },
    /// A Raft invariant was violated. Exit, unless a defect is enabled.
    InvariantBroken { what: String },
    /// Tell the operator; see [`labrys_raft::Effect::RemovedFromCluster`].
    RemovedFromCluster,
    /// Tell the operator; see [`labrys_raft::Effect::FollowerLostLog`].
    FollowerLostLog { follower: NodeId, acknowledged: LogIndex },
}
