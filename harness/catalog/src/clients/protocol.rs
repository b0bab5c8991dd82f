//! [`Protocol`]: how clients and the harness talk to a system.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use labrys_checker::observer::Observation;
use labrys_config::{ConfigError, TestConfig};
use labrys_seed::Seed;
use labrys_workloads::ClientFactory;

use super::ClusterSettings;
use crate::description::{Exits, Variables};

/// The parameters for creating clients.
#[derive(Clone, Debug)]
pub struct Endpoints {
    /// `address:port` of the nodes, in order.
    pub addresses: Vec<String>,
    /// The options of the system.
    pub options: BTreeMap<String, String>,
    /// The isolation level that transactions must satisfy.
    pub consistency: String,
    /// Each node's variables, for expanding the protocol's settings.
    pub variables: Vec<Variables>,
    /// The seed of the clients' own random choices.
    pub seed: Seed,
}

/// A built-in client protocol.
pub trait Protocol: Send + Sync {
    /// Validates what the description cannot, such as option values and defect names.
    fn check(&self, _config: &TestConfig) -> Result<(), ConfigError> {
        Ok(())
    }

    /// Returns whether this is the reference store's own API, which can meet all its defects.
    fn is_api_of_store(&self) -> bool {
        false
    }

    /// Returns the system options that the clients read although no setting names them.
    fn client_options(&self) -> &'static [&'static str] {
        &[]
    }

    /// Returns additional arguments for the start command, such as those that enable failpoints.
    fn node_arguments(&self, _settings: &ClusterSettings) -> Vec<String> {
        Vec::new()
    }

    /// Restricts the codes with which a node may exit after a disk error or SIGTERM.
    fn restrict_exits(&self, _exits: &mut Exits) {}

    /// Returns the client factory.
    fn clients(&self, endpoints: &Endpoints) -> Result<Arc<dyn ClientFactory>, ConfigError>;

    /// Returns whether [`Protocol::status`] works on the nodes of `role`, which is empty in a
    /// system without roles. Terms, member IDs and digests are compared only within a group.
    fn has_status(&self, role: &str) -> bool {
        role.is_empty()
    }

    /// Returns a status source for the node at `address`, bound to the source address `from` if
    /// given. Returns `None` if the protocol has no status request.
    fn status(&self, _address: &str, _from: Option<IpAddr>) -> Option<Box<dyn StatusSource>> {
        None
    }

    /// Extracts from a node's log the terms in which it was the leader, and the invariant
    /// violations that it reports.
    fn scan_log(&self, _node: &str, _log: &[u8]) -> Vec<Observation> {
        Vec::new()
    }

    /// Returns regular expressions for the lines in which `scan_log` finds violations.
    fn log_patterns(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Polls one node for its status.
#[async_trait]
pub trait StatusSource: Send {
    /// Returns the status, including the state digest at index `digest_at` if the node has one. If
    /// there is no response within `timeout`, the error names the node and the reason.
    async fn status(
        &mut self,
        digest_at: Option<u64>,
        timeout: Duration,
    ) -> Result<NodeStatus, String>;
}

/// A node's self-reported state. Numbers that the system does not have are 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its member ID.
    pub member: u64,
    /// Its term, epoch, or view.
    pub term: u64,
    /// The member ID of this term's leader, if known.
    pub leader: Option<u64>,
    /// The terms in which it remembers being the leader.
    pub led_terms: Vec<u64>,
    /// The highest term for which it knows a leader.
    pub newest_term_led: u64,
    /// The first and the last index of its log.
    pub log: (u64, u64),
    /// Its commit index.
    pub committed: u64,
    /// Its applied index.
    pub applied: u64,
    /// The digest of its state at the requested index.
    pub digest: Option<String>,
    /// Its uptime by its own clock, in milliseconds.
    pub uptime_ms: Option<u64>,
}

impl NodeStatus {
    /// Returns whether it considers itself the leader.
    pub fn leads(&self) -> bool {
        self.leader == Some(self.member)
    }
}
