//! Node configuration.

use super::numbers::NodeId;
use crate::defects::Defects;
use crate::membership::Membership;

/// Configuration of a node. Times are in milliseconds on the driver's clock.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's id.
    pub id: NodeId,
    /// The cluster configuration before the first log entry. It must be identical on all founding
    /// nodes and across restarts, so the driver persists it at the first start. Empty for a node
    /// that joins later and learns its cluster from the log. Any configuration in the log or a
    /// snapshot overrides it.
    pub initial: Membership,
    /// A follower starts an election when it has not heard from a leader for a random 1 to 1.25
    /// times this timeout. After failed campaigns, it waits up to twice this timeout.
    pub election_timeout_ms: u64,
    /// Maximum interval between messages from the leader to each follower.
    pub heartbeat_interval_ms: u64,
    /// Maximum entries per append message.
    pub max_batch_entries: usize,
    /// Maximum payload bytes per append message. A single larger entry is still sent.
    pub max_batch_bytes: usize,
    /// Maximum unacknowledged append messages per follower.
    pub max_inflight_batches: usize,
    /// Number of entries to retain in the log after a snapshot covers them, for slightly lagging
    /// followers. Fewer are retained if their payloads exceed 16 MiB.
    pub kept_entries: u64,
    /// Maximum snapshot bytes per message.
    pub snapshot_chunk_bytes: u64,
    /// Maximum pending proposals and reads. Further ones are refused with
    /// [`crate::RefusalReason::Overloaded`].
    pub max_pending: usize,
    /// Enables pre-vote: a node increments its term only after a majority has said that it would
    /// vote for it (thesis 9.6).
    pub pre_vote: bool,
    /// Enables check-quorum: a leader that has not heard from a majority for an election timeout
    /// steps down (thesis 6.2).
    pub check_quorum: bool,
    /// Extra election timeouts to wait before campaigning, so that other nodes are preferred as
    /// leader. 0 is the highest priority. Affects only timing, never safety.
    pub election_handicap: u64,
    /// Enables lease reads; otherwise they fall back to ReadIndex. Requires `check_quorum`, and
    /// must be the same on all nodes: only with this option does a restarted node refrain from
    /// voting for one election timeout, to honour a lease that it may have granted.
    pub lease_reads: bool,
    /// Bound on how much faster one node's clock may run than another's.
    pub max_clock_drift_percent: u64,
    /// A number that differs after each restart, so that replies to requests from before the
    /// restart are recognized as stale.
    pub incarnation: u64,
    /// Seed for the election jitter.
    pub seed: u64,
    /// Enabled defects, for testing consistency testers.
    pub defects: Defects,
}

impl Config {
    /// Returns a configuration for tests and benchmarks, with timeouts suited to an in-process
    /// cluster.
    pub fn new(id: NodeId, initial: Membership) -> Config {
        Config {
            id,
            initial,
            election_timeout_ms: 100,
            heartbeat_interval_ms: 20,
            max_batch_entries: 64,
            max_batch_bytes: 1 << 20,
            max_inflight_batches: 8,
            kept_entries: 0,
            snapshot_chunk_bytes: 1024,
            max_pending: 64,
            pre_vote: true,
            check_quorum: true,
            election_handicap: 0,
            lease_reads: false,
            max_clock_drift_percent: 10,
            incarnation: 0,
            seed: 1,
            defects: Defects::NONE,
        }
    }
}
