//! [`ClusterSettings`]: a run's settings for the system under test.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use labrys_checker::transactions::consistency::Level;
use labrys_history::Value;
use labrys_seed::Seed;
use labrys_testbed::RemotePrograms;
use labrys_workloads::Op;
use labrys_workloads::keys::KeyPlace;

use crate::description::Description;

/// The mechanism for clock faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeClock {
    /// A file that the nodes read ([`Description::clock_arguments`]).
    File,
    /// The libfaketime library at this path.
    Libfaketime(PathBuf),
}

/// Settings for an attached cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedCluster {
    /// The client port of each node. `None` means the description's port.
    pub ports: Vec<Option<u16>>,
    /// The seed of the offset or prefix that is added to every key. It differs in every run,
    /// because the data of earlier runs is still there.
    pub seed: Seed,
    /// Whether the cluster's data may be overwritten, so that keys stay as they are.
    pub is_disposable: bool,
}

/// A run's settings for the system under test.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// The path of the node program on the nodes' machines.
    pub program: PathBuf,
    /// The programs on each remote machine, by the directory of its node. They take precedence.
    pub remote_programs: BTreeMap<PathBuf, RemotePrograms>,
    /// The path of its other version, if the run has upgrades.
    pub other_version: Option<PathBuf>,
    /// System options, as `NAME=VALUE`.
    pub options: Vec<String>,
    /// The isolation level that transactions must satisfy.
    pub consistency: String,
    /// The defects of the reference store to enable.
    pub defects: Vec<String>,
    /// The seed of the nodes' random choices.
    pub seed: Seed,
    /// The mechanism for clock faults, if the run has any.
    pub clock: Option<NodeClock>,
    /// Roughly how long the system takes to elect a leader.
    pub failover_time: Duration,
    /// How many of the nodes, counted from the last, are spares.
    pub spare_nodes: usize,
    /// Whether the nodes must have failpoints.
    pub failpoints: bool,
    /// Whether the nodes' data is on fault-injecting disks ([`labrys_testbed::disks`]).
    pub disk_faults: bool,
    /// Whether the machines will be rebooted.
    pub reboots: bool,
    /// The source address for status requests. Faults on client links do not affect traffic from
    /// this address.
    pub observer_address: Option<IpAddr>,
    /// The file for the standard error of client programs.
    pub clients_log: PathBuf,
    /// The absolute path of a directory for the files that client programs need. Without it, they
    /// get neither our SDK nor assertions.
    pub scratch: Option<PathBuf>,
    /// Whether the description's files were uploaded to each node's directory.
    pub has_uploaded_files: bool,
    /// Set if Labrys attaches to a cluster that is already running.
    pub running: Option<AttachedCluster>,
    /// An operation that tests whether a node is ready. It is not recorded in the history. If this
    /// is `None`, a node is ready once it accepts connections.
    pub probe: Option<Op>,
    /// The name of the workload, if it is built in.
    pub workload: &'static str,
    /// Whether the workload is a file. If so, an `ok` reply without a value is recorded as nil.
    /// Otherwise it is recorded with the operation's argument.
    pub has_own_workload: bool,
    /// Where the operations of that file have further keys.
    pub other_keys: Vec<KeyPlace>,
}

impl ClusterSettings {
    /// Returns the default settings for `program`.
    pub fn new(program: PathBuf, seed: Seed) -> ClusterSettings {
        ClusterSettings {
            program,
            remote_programs: BTreeMap::new(),
            other_version: None,
            options: Vec::new(),
            consistency: Level::default().to_string(),
            defects: Vec::new(),
            seed,
            clock: None,
            failover_time: Duration::from_secs(1),
            spare_nodes: 0,
            failpoints: false,
            disk_faults: false,
            reboots: false,
            observer_address: None,
            clients_log: PathBuf::from("/dev/null"),
            scratch: None,
            has_uploaded_files: false,
            running: None,
            probe: Some(register_probe()),
            workload: "",
            has_own_workload: false,
            other_keys: Vec::new(),
        }
    }

    /// Joins `directories` in the format of `PATH`, without those that the nodes are known to lack.
    pub fn node_path(&self, directories: &[PathBuf]) -> String {
        let on_nodes = |directory: &PathBuf| match self.remote_programs.values().next() {
            Some(remote) => {
                let moved = remote.directories.iter().find_map(|it| it.moved(directory));
                Some(moved.unwrap_or_else(|| directory.clone()))
            }
            None => directory.is_dir().then(|| directory.clone()),
        };
        let possible = directories.iter().filter_map(on_nodes);
        possible.map(|directory| directory.display().to_string()).collect::<Vec<_>>().join(":")
    }

    /// Returns a node's client port.
    pub fn port(&self, node: usize, description: &Description) -> u16 {
        let own =
            self.running.as_ref().and_then(|running| running.ports.get(node).copied().flatten());
        own.unwrap_or(description.port)
    }
}

/// Returns the cheapest probe, for clients that support the workload `register`.
pub fn register_probe() -> Op {
    Op::new("read", Value::Nil).on_key(Value::Int(0))
}
