//! [`Testbed`]: the machines of a run, of any kind.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use labrys_host::Host;
use labrys_nemesis::RunTag;

use crate::disks::DATA_DIRECTORIES;
use crate::namespaces::TestNamespaces;
use crate::netns::NOT_INSIDE;
use crate::ssh::all;
use crate::{Inventory, LocalHost, Machine, NetnsTestbed, NetnsTestbedConfig, SshTestbed, Upload};

/// The machines of a run.
#[derive(Default)]
pub struct Testbed {
    /// The host of each node and the node's directory on it, in node order.
    pub hosts: Vec<(Arc<dyn Host>, PathBuf)>,
    /// The network namespaces, if the nodes run on this machine.
    pub netns: Option<NetnsTestbedConfig>,
    /// Remote machines with agents. In an attached cluster, the agents only inject faults.
    pub machines: Option<SshTestbed>,
}

impl Testbed {
    /// Creates a network namespace for each name, with the nodes' directories under `directory`. Fails outside the run's namespaces.
    pub fn netns(namespaces: Option<&TestNamespaces>, names: &[String], directory: &Path) -> Result<Testbed> {
        Ok(Testbed::local(&NetnsTestbed::build(namespaces.context(NOT_INSIDE)?, names, directory)?))
    }

    /// Creates a machine of the deterministic supervisor for each name, with the nodes' directories under `directory`. Fails outside it.
    pub fn supervised(names: &[String], directory: &Path) -> Result<Testbed> {
        Ok(Testbed::local(&NetnsTestbed::supervised(names, directory)?))
    }

    fn local(testbed: &NetnsTestbed) -> Testbed {
        let directories = testbed.config().nodes.iter().map(|node| node.directory.clone());
        let hosts = testbed.hosts().into_iter().zip(directories).collect();
        Testbed { hosts, netns: Some(testbed.config().clone()), ..Testbed::default() }
    }

    /// Copies `upload` to the first `count` machines and starts agents on them. `run` names the run's directory there.
    pub fn ssh(
        inventory: &Inventory,
        count: usize,
        run: &str,
        run_tag: &RunTag,
        upload: Upload<'_>,
    ) -> Result<Testbed> {
        let machines = SshTestbed::build(inventory, count, run, run_tag, upload, None)?;
        let directories = machines.config.nodes.iter().map(|node| node.directory.clone());
        let hosts = machines.hosts().into_iter().zip(directories).collect();
        Ok(Testbed { hosts, machines: Some(machines), ..Testbed::default() })
    }

    /// Attaches to a running cluster, whose nodes Labrys neither starts nor stops.
    ///
    /// Commands that inspect the nodes run on this machine, under `directory`. Agents are started on the nodes' machines only if
    /// `with_faults` is set.
    pub fn attached(
        inventory: &Inventory,
        directory: &Path,
        run: &str,
        run_tag: &RunTag,
        with_faults: bool,
    ) -> Result<Testbed> {
        let host = |machine: &Machine| {
            let directory = directory.join(&machine.name);
            let host = LocalHost::of_this_machine(&machine.name, machine.ip_address()?, &directory);
            Ok((Arc::new(host.map_err(|error| error.to_string())?) as Arc<dyn Host>, directory))
        };
        let hosts = all(inventory.machines.iter().map(host))?;
        let machines = with_faults.then(|| start_agents(inventory, run, run_tag)).transpose()?;
        Ok(Testbed { hosts, machines, netns: None })
    }

    /// Collects the nodes' files into `directory` and cleans up the machines. Call it after the nodes have stopped. The nodes' data
    /// directories are kept only if `was_valid` is false, that is, if the run did not pass.
    ///
    /// Returns warnings, which do not affect the verdict.
    pub fn tear_down(&self, directory: &Path, was_valid: bool) -> Vec<String> {
        // Local data is already in place, and is only useful for debugging a failure.
        if self.netns.is_some() && was_valid {
            for (_, node) in &self.hosts {
                remove_data(node);
            }
        }
        let Some(machines) = &self.machines else { return Vec::new() };
        let mut problems = machines.collect(directory, !was_valid);
        // Keep the remote files if the download failed.
        let remove = problems.is_empty();
        problems.extend(machines.finish(remove));
        problems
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

/// Starts an agent on each machine for fault injection, and checks that it can find the node's process.
fn start_agents(inventory: &Inventory, run: &str, run_tag: &RunTag) -> Result<SshTestbed> {
    let (count, process) = (inventory.machines.len(), inventory.process.as_ref());
    let agents = SshTestbed::build(inventory, count, run, run_tag, Upload::default(), process)?;
    let found = agents.find_processes();
    if found.is_err() {
        agents.finish(true).iter().for_each(|problem| tracing::warn!("{problem}"));
    }
    found.map(|()| agents)
}
