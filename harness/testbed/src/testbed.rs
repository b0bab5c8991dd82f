//! [`Testbed`]: the machines of a run, of any kind.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use labrys_config::inventory::{Inventory, Machine};
use labrys_host::Host;

use crate::disks::DATA_DIRECTORIES;
use crate::ssh::all;
use crate::{LocalHost, Machines, NetnsTestbedConfig, RemotePrograms};

/// The machines of a run. [`labrys_config::Capabilities`] says what a testbed can do before it is
/// built.
pub trait Testbed: Send + Sync {
    /// Returns the host of each node and the node's directory on it, in node order.
    fn nodes(&self) -> Vec<(Arc<dyn Host>, PathBuf)>;

    /// Returns what applies the faults.
    fn injectors(&self) -> Injectors<'_>;

    /// Collects the nodes' files and cleans up the machines. Call it after the nodes have stopped.
    /// The nodes' data directories are kept only if the run was not valid.
    ///
    /// Returns warnings, which do not affect the verdict.
    fn tear_down(&self, was_valid: bool) -> Vec<String>;

    /// Returns the hosts that have the nodes' log files; none if they are out of reach.
    fn log_hosts(&self) -> Vec<Arc<dyn Host>> {
        self.nodes().into_iter().map(|(host, _)| host).collect()
    }

    /// Returns where each node has its programs, if they were uploaded.
    fn uploaded_programs(&self) -> Vec<RemotePrograms> {
        Vec::new()
    }

    /// Returns a source address that faults on client links do not affect, if there is one.
    fn observer_address(&self) -> Option<IpAddr> {
        None
    }

    /// Returns the remote machines, which a run may lose.
    fn machines(&self) -> Option<&dyn Machines> {
        match self.injectors() {
            Injectors::Agents(machines) => Some(machines),
            Injectors::Local(_) | Injectors::None => None,
        }
    }
}

/// What applies the faults of a testbed.
pub enum Injectors<'a> {
    /// A nemesis process on this machine, which recreates the hosts from this description.
    Local(&'a NetnsTestbedConfig),
    /// An agent on each machine.
    Agents(&'a dyn Machines),
    /// Nothing, because only clients can reach the cluster.
    None,
}

/// A running cluster, whose nodes Labrys neither starts nor stops.
pub struct AttachedTestbed {
    nodes: Vec<(Arc<dyn Host>, PathBuf)>,
    /// The same nodes as their machines see them. It only injects faults and reads logs.
    machines: Option<Box<dyn Testbed>>,
}

impl AttachedTestbed {
    /// Attaches to a cluster. Commands that inspect its nodes run on this machine, under
    /// `directory`.
    pub fn new(
        inventory: &Inventory,
        directory: &Path,
        machines: Option<Box<dyn Testbed>>,
    ) -> Result<AttachedTestbed> {
        let host = |machine: &Machine| {
            let directory = directory.join(&machine.name);
            let host = LocalHost::of_this_machine(&machine.name, machine.ip_address()?, &directory);
            Ok((Arc::new(host.map_err(|error| error.to_string())?) as Arc<dyn Host>, directory))
        };
        Ok(AttachedTestbed { nodes: all(inventory.machines.iter().map(host))?, machines })
    }
}

impl Testbed for AttachedTestbed {
    fn nodes(&self) -> Vec<(Arc<dyn Host>, PathBuf)> {
        self.nodes.clone()
    }

    fn injectors(&self) -> Injectors<'_> {
        self.machines.as_ref().map_or(Injectors::None, |machines| machines.injectors())
    }

    fn tear_down(&self, was_valid: bool) -> Vec<String> {
        self.machines.iter().flat_map(|machines| machines.tear_down(was_valid)).collect()
    }

    fn log_hosts(&self) -> Vec<Arc<dyn Host>> {
        self.machines.iter().flat_map(|machines| machines.log_hosts()).collect()
    }
}

/// Removes the data directories in a local node's directory. An error is only logged.
pub fn remove_data(node: &Path) {
    for data in DATA_DIRECTORIES.map(|directory| node.join(directory)) {
        match std::fs::remove_dir_all(&data) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!("{}: {error}", data.display())
            }
            Ok(()) | Err(_) => {}
        }
    }
}
