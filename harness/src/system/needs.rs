//! [`Needs`]: what a run needs of the system under test.

use std::net::IpAddr;
use std::path::PathBuf;

use labrys_checker::transactions::consistency::Level;
use labrys_seed::Seed;

use super::Description;

/// What changes the clocks of the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeClock {
    /// A file that the nodes read ([`Condition::ClockFile`](super::description::Condition::ClockFile)).
    File,
    /// The library at this path.
    Libfaketime(PathBuf),
}

/// What is different where the nodes were not started for the test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningCluster {
    /// Where clients reach each node; `None`: at the port of the description.
    pub ports: Vec<Option<u16>>,
    /// Another one in each run, because what earlier runs have written is still there.
    pub seed: Seed,
}

/// What a run needs of the system.
#[derive(Clone, Debug)]
pub struct Needs {
    /// The program of the nodes, where it is on them.
    pub program: PathBuf,
    /// Options, `NAME=VALUE`.
    pub options: Vec<String>,
    /// The isolation level that transactions must satisfy.
    pub consistency: String,
    /// Known bugs to enable.
    pub defects: Vec<String>,
    /// The seed of the nodes' random choices.
    pub seed: Seed,
    /// What changes the nodes' clocks, for clock faults.
    pub clock: Option<NodeClock>,
    /// Whether the nodes must have failpoints.
    pub failpoints: bool,
    /// Whether the nodes' data is on disks that can fail ([`labrys_testbed::disks`]).
    pub disk_faults: bool,
    /// From where the nodes are observed. The clients' links may be cut.
    pub observer_address: Option<IpAddr>,
    /// Where programs that are clients write their errors.
    pub clients_log: PathBuf,
    /// Whether the nodes have the files of the description in a directory of their own, because they are on other machines.
    pub has_sent_files: bool,
    /// The cluster, if it was running before.
    pub running: Option<RunningCluster>,
}

impl Needs {
    /// Nothing but this program.
    pub fn only(program: PathBuf, seed: Seed) -> Needs {
        Needs {
            program,
            options: Vec::new(),
            consistency: Level::default().to_string(),
            defects: Vec::new(),
            seed,
            clock: None,
            failpoints: false,
            disk_faults: false,
            observer_address: None,
            clients_log: PathBuf::from("/dev/null"),
            has_sent_files: false,
            running: None,
        }
    }

    /// Where clients reach a node.
    pub(super) fn port(&self, node: usize, description: &Description) -> u16 {
        let own = self.running.as_ref().and_then(|running| running.ports.get(node).copied().flatten());
        own.unwrap_or(description.port)
    }
}
