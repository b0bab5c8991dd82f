//! Messages between nodes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::numbers::{LogIndex, NodeId, Term};
use super::storage::{Entry, Snapshot};

/// A message between two nodes.
#[allow(missing_docs, reason = "the other fields are self-explanatory")]
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Message {
    pub from: NodeId,
    pub to: NodeId,
    /// The sender's term. In a pre-vote request and its grant, the term that the candidate would
    /// campaign in.
    pub term: Term,
    pub body: MessageBody,
}

/// The content of a [`Message`].
///
/// `last_index` and `last_term` describe a candidate's last entry. `round` numbers the leader's
/// heartbeat rounds, which confirm its leadership for ReadIndex and check-quorum; a reply echoes
/// the round of its request.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MessageBody {
    /// Asks whether the receiver would grant its vote (thesis 9.6).
    PreVote { last_index: LogIndex, last_term: Term },
    /// Reply to `PreVote`.
    PreVoteReply { granted: bool },
    /// RequestVote (paper, Figure 2). `is_transfer` marks an election that the leader requested,
    /// which voters accept even though they have a live leader.
    Vote { last_index: LogIndex, last_term: Term, is_transfer: bool },
    /// Reply to `PreVote` or `Vote`: a committed configuration has removed the candidate. Valid in
    /// any term.
    Removed,
    /// Reply to `Vote`.
    VoteReply { granted: bool },
    /// AppendEntries (paper, Figure 2). Without entries it is a heartbeat or probe, which still
    /// undergoes the log consistency check.
    Append {
        prev_index: LogIndex,
        prev_term: Term,
        entries: Vec<Entry>,
        commit: LogIndex,
        round: u64,
    },
    /// Reply to `Append`. `Ok(index)`: the logs match up to `index`, which is durable on the
    /// follower. `Err`: they differ at `prev_index`. If the append had a stale term, `round` is 0,
    /// so that the reply confirms no round.
    AppendReply { round: u64, outcome: Result<LogIndex, AppendRejection> },
    /// InstallSnapshot (paper, Figure 13): the chunk at `offset`. An empty chunk requests the
    /// follower's progress and serves as its heartbeat. Once the whole snapshot is durable, the
    /// follower sends an `AppendReply`.
    InstallSnapshot { snapshot: Snapshot, offset: u64, data: Bytes, round: u64 },
    /// Reply to `InstallSnapshot` while snapshot `index` is incomplete.
    SnapshotReply { round: u64, index: LogIndex, wanted: Wanted },
    /// Tells the target of a leadership transfer to campaign immediately (thesis 3.10).
    TimeoutNow,
    /// A follower's request for a read index (thesis 6.4, last paragraph). It covers all reads that
    /// arrived before it was sent. Requests are numbered from 1 in each
    /// [`crate::Config::incarnation`].
    ReadIndex { incarnation: u64, request: u64 },
    /// Reply to `ReadIndex`, sent after a majority has confirmed a round that began after the
    /// request arrived. The follower must apply `index` before it serves the reads.
    ReadIndexReply { incarnation: u64, request: u64, index: LogIndex },
}

/// The part of a snapshot that a follower needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Wanted {
    /// The bytes starting at this offset.
    From(u64),
    /// Nothing yet: the previous chunk is still being written.
    Nothing,
}

/// A backtracking hint after a log mismatch (thesis 3.5, in etcd's form).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AppendRejection {
    /// The rejected `prev_index`. Lets the leader detect stale rejections.
    pub rejected: LogIndex,
    /// The last index at which the logs may match.
    pub hint_index: LogIndex,
    /// The follower's term at `hint_index`.
    pub hint_term: Term,
}
