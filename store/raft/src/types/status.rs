//! Node status.

use serde::{Deserialize, Serialize};

use super::numbers::{LogIndex, NodeId, Term};

/// The role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Follows a leader or waits for one.
    Follower,
    /// Runs a pre-vote, without incrementing its term.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Leads its term.
    Leader,
}

/// A summary of a node's state.
#[allow(missing_docs, reason = "the other fields are self-explanatory")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub id: NodeId,
    pub role: Role,
    pub term: Term,
    /// The leader of `term`, if known.
    pub leader: Option<NodeId>,
    /// First index in the log: everything before it is in a snapshot.
    pub first_index: LogIndex,
    pub last_index: LogIndex,
    /// Last index known to be committed.
    pub commit: LogIndex,
    pub applied: LogIndex,
    /// Index of the newest durable snapshot; 0 if there is none.
    pub snapshot: LogIndex,
}
