//! [`Testbed`]: the machines of a run, of any kind.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use labrys_config::inventory::{Inventory, Machine};
use labrys_host::Host;

use crate::disks::DATA_DIRECTORIES;
use crate::ssh::all;
use crate::{LocalHost, NetnsTestbedConfig, SshTestbed};

/// The machines of a run.
pub struct Testbed {
    /// The host of each node and the node's directory on it, in node order.
    pub hosts: Vec<(Arc<dyn Host>, PathBuf)>,
    /// The network namespaces, if the nodes run on this machine.
    pub netns: Option<NetnsTestbedConfig>,
    /// Remote machines with agents. In an attached cluster, the agents only inject faults.
    pub machines: Option<SshTestbed>,
}

impl Testbed {
    /// Puts a node on each of these machines.
    pub fn ssh(machines: SshTestbed) -> Testbed {
        let directories = machines.config.nodes.iter().map(|node| node.directory.clone());
        let hosts = machines.hosts().into_iter().zip(directories).collect();
        Testbed { hosts, netns: None, machines: Some(machines) }
    }

    /// Attaches to a running cluster, whose nodes Labrys neither starts nor stops.
    ///
    /// Commands that inspect the nodes run on this machine, under `directory`. `machines` are for
    /// faults.
    pub fn attached(
        inventory: &Inventory,
        directory: &Path,
        machines: Option<SshTestbed>,
    ) -> Result<Testbed> {
        let host = |machine: &Machine| {
            let directory = directory.join(&machine.name);
            let host = LocalHost::of_this_machine(&machine.name, machine.ip_address()?, &directory);
            Ok((Arc::new(host.map_err(|error| error.to_string())?) as Arc<dyn Host>, directory))
        };
        let hosts = all(inventory.machines.iter().map(host))?;
        Ok(Testbed { hosts, machines, netns: None })
    }

    /// Collects the nodes' files and cleans up the machines. Call it after the nodes have stopped.
    /// The nodes' data directories are kept only if `was_valid` is false, that is, if the run did
    /// not pass.
    ///
    /// Returns warnings, which do not affect the verdict.
    pub fn tear_down(&self, was_valid: bool) -> Vec<String> {
        // Local data is already in place, and is only useful for debugging a run that is not valid.
        if self.netns.is_some() && was_valid {
            for (_, node) in &self.hosts {
                remove_data(node);
            }
        }
        self.machines.iter().flat_map(|machines| machines.finish(!was_valid)).collect()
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
