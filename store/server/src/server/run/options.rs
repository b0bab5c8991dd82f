//! Server configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;

use labrys_raft::{Config, Membership, NodeId};

use crate::machine::MachineOptions;
use crate::random;
use crate::security::Security;
use crate::server::replica::SnapshotPolicy;

/// The configuration of a server.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// The Raft configuration. Its `defects` apply to the whole server.
    pub raft: Config,
    /// The addresses of all nodes, including this one. Used for peer links and client redirection.
    pub peers: BTreeMap<u64, String>,
    /// The address to listen on.
    pub listen: String,
    /// Whether to wait to be added to a cluster instead of founding one. `peers` then needs only
    /// this node.
    pub join: bool,
    /// The cluster's id for a new data directory, if it is not to follow from `peers` or from the
    /// first leader that calls.
    pub cluster_id: Option<u64>,
    /// The directory for the log and snapshots.
    pub data_dir: PathBuf,
    /// The file from which the node reads commands for [`injected`](crate::server::clock::injected)
    /// clock faults.
    pub clock_file: Option<PathBuf>,
    /// Whether to use the wall clock: see
    /// [`Clock::start_wall`](crate::server::clock::Clock::start_wall).
    pub wall_clock: bool,
    /// Whether to enable [`failpoints`](crate::server::failpoints).
    pub failpoints: bool,
    /// Credentials for clients and peers.
    pub security: Security,
    /// The address of the metrics endpoint, if any.
    pub metrics_listen: Option<String>,
    /// The limits of the state machine.
    pub machine: MachineOptions,
    /// As leader, refuse to add data once there is this much.
    pub max_data_bytes: u64,
    /// Size at which a new log segment is started.
    pub segment_bytes: u64,
    /// The snapshot thresholds.
    pub snapshots: SnapshotPolicy,
}

impl ServerOptions {
    /// Returns the default options for node `id` of a cluster founded by `peers`.
    pub fn new(id: u64, peers: BTreeMap<u64, String>, data_dir: PathBuf) -> ServerOptions {
        let raft = Config {
            election_timeout_ms: 300,
            heartbeat_interval_ms: 50,
            max_batch_entries: 1024,
            max_inflight_batches: 16,
            kept_entries: 5000,
            snapshot_chunk_bytes: 1024 * 1024,
            max_pending: 8192,
            lease_reads: true,
            incarnation: random(),
            seed: 0,
            ..Config::new(NodeId(id), Membership::default())
        };
        let options = ServerOptions {
            raft,
            peers: BTreeMap::new(),
            listen: String::new(),
            join: false,
            cluster_id: None,
            data_dir,
            clock_file: None,
            wall_clock: false,
            failpoints: false,
            security: Security::default(),
            metrics_listen: None,
            machine: MachineOptions::default(),
            max_data_bytes: 8 << 30,
            segment_bytes: 16 * 1024 * 1024,
            snapshots: SnapshotPolicy::default(),
        };
        options.with_initial_members(peers)
    }

    /// Uses `peers` both as the nodes' addresses and as the cluster's initial members.
    #[must_use]
    pub fn with_initial_members(mut self, peers: BTreeMap<u64, String>) -> ServerOptions {
        self.peers = peers;
        self.set_initial_members(&self.peers.clone());
        self
    }

    /// Makes `members`, a map from node ID to address, the initial voters. An address in
    /// `self.peers` overrides the address in `members`.
    pub(super) fn set_initial_members(&mut self, members: &BTreeMap<u64, String>) {
        let address = |(id, recorded): (&u64, &String)| {
            (NodeId(*id), self.peers.get(id).unwrap_or(recorded).clone())
        };
        self.raft.initial = Membership {
            addresses: members.iter().map(address).collect(),
            ..Membership::of_voters(members.keys().copied().map(NodeId))
        };
    }
}
