//! [`Cluster`]: the nodes of one system on the testbed.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use labrys_catalog::clients::{ClusterSettings, NodeStatus};
use labrys_catalog::system::{System as Described, find_program};
use labrys_host::Host;
use labrys_run::under_test::Cluster as Nodes;
use labrys_testbed::LocalTestbed;
use labrys_testbed::namespaces::TestNamespaces;

use super::{ELECTION_TIMEOUT_MS, SEED};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum System {
    LabrysStore,
    Etcd,
}

impl System {
    pub fn name(self) -> &'static str {
        match self {
            System::LabrysStore => "labrys-store",
            System::Etcd => "etcd",
        }
    }

    /// Returns options that give both systems the same election timeout.
    fn options(self) -> Vec<String> {
        match self {
            System::LabrysStore => vec![format!("election-timeout-ms={ELECTION_TIMEOUT_MS}")],
            System::Etcd => vec![
                format!("election-timeout={ELECTION_TIMEOUT_MS}"),
                format!("heartbeat-interval={}", ELECTION_TIMEOUT_MS / 10),
                // Keeps etcd from hitting its quota during the measurement.
                format!("quota-backend-bytes={}", 8_u64 << 30),
            ],
        }
    }
}

/// The testbed on which the clusters run, one after the other.
pub(super) struct Machines {
    testbed: LocalTestbed,
    /// Holds the nodes' data. It is a new subdirectory, because the user's directory may hold other
    /// files.
    pub directory: PathBuf,
}

impl Machines {
    pub fn build(
        namespaces: &TestNamespaces,
        count: usize,
        parent: &Path,
    ) -> anyhow::Result<Machines> {
        let parent = std::path::absolute(parent)?;
        std::fs::create_dir_all(&parent).with_context(|| parent.display().to_string())?;
        let directory = tempfile::Builder::new().prefix("bench-").tempdir_in(&parent)?.keep();
        let names = labrys_config::inventory::numbered_names(count);
        Ok(Machines {
            testbed: LocalTestbed::netns(Some(namespaces), &names, &directory.join("hosts"))?,
            directory,
        })
    }

    /// Places `count` nodes on the first machines, with empty directories. Does not start them.
    pub fn place(
        &self,
        system: &Described,
        count: usize,
        settings: &ClusterSettings,
    ) -> anyhow::Result<Nodes> {
        let data = self.directory.join("nodes");
        if data.exists() {
            std::fs::remove_dir_all(&data).with_context(|| data.display().to_string())?;
        }
        let mut places = Vec::new();
        for (host, _) in self.testbed.hosts.iter().take(count) {
            let directory = data.join(host.name());
            std::fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
            places.push((Arc::clone(host), directory));
        }
        Nodes::new(system, places, settings).context("placing the nodes")
    }

    /// Removes the data, which can take gigabytes, and the user's directory if it holds nothing
    /// else.
    pub fn remove_data(&self) {
        if let Err(error) = std::fs::remove_dir_all(&self.directory) {
            eprintln!("labrys: warning: {}: {error}", self.directory.display());
        }
        let _ = std::fs::remove_dir(self.directory.with_file_name(""));
    }
}

pub(super) async fn kill_all(nodes: &Nodes) -> anyhow::Result<()> {
    for node in 0..nodes.node_names().len() {
        nodes.kill(node).await?;
    }
    Ok(())
}

/// Time limit for the first election.
const READY_WITHIN: Duration = Duration::from_secs(60);
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) fn has_etcd() -> bool {
    labrys_catalog::load::find(System::Etcd.name()).is_ok_and(|etcd| find_program(&etcd).is_ok())
}

/// A running cluster; killed when dropped.
pub(super) struct Cluster {
    described: Described,
    pub nodes: Nodes,
    hosts: Vec<Arc<dyn Host>>,
    /// The client address of each node.
    pub addresses: Vec<String>,
}

impl Cluster {
    /// Starts the nodes on the first machines of the testbed, with empty directories, and waits for
    /// a leader.
    pub async fn start(
        system: System,
        machines: &Machines,
        count: usize,
    ) -> anyhow::Result<Cluster> {
        let hosts =
            machines.testbed.hosts.iter().take(count).map(|(host, _)| Arc::clone(host)).collect();
        let described = labrys_catalog::load::find(system.name())?;
        let settings = ClusterSettings {
            options: system.options(),
            ..ClusterSettings::new(find_program(&described)?, SEED)
        };
        let nodes = machines.place(&described, count, &settings)?;
        let addresses = (0..count).map(|node| nodes.client_address(node)).collect();
        let cluster = Cluster { described, nodes, hosts, addresses };
        for node in 0..count {
            cluster.nodes.start(node).await?;
        }
        cluster.leader().await?;
        Ok(cluster)
    }

    /// Waits for a leader and returns it.
    ///
    /// # Errors
    /// If there is none for a minute.
    pub async fn leader(&self) -> anyhow::Result<usize> {
        let began = Instant::now();
        while began.elapsed() < READY_WITHIN {
            for node in 0..self.addresses.len() {
                if self.status(node).await.is_some_and(|status| status.leads()) {
                    return Ok(node);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // If a node has crashed, return that as the error, because it explains the missing leader.
        let _ = self.nodes.readiness(Duration::from_secs(2)).await?;
        bail!("{} has no leader after {} s", self.described.name, READY_WITHIN.as_secs())
    }

    /// Returns whether `node` has applied everything that `leader` has.
    pub async fn has_caught_up(&self, node: usize, leader: usize) -> bool {
        match (self.status(leader).await, self.status(node).await) {
            (Some(goal), Some(own)) => own.applied >= goal.applied,
            _ => false,
        }
    }

    async fn status(&self, node: usize) -> Option<NodeStatus> {
        let mut source = self.described.protocol.as_ref()?.status(&self.addresses[node], None)?;
        source.status(None, STATUS_TIMEOUT).await.ok()
    }

    /// Returns the CPU time of all nodes since they started.
    pub fn cpu_seconds(&self) -> anyhow::Result<f64> {
        const TICKS_PER_SECOND: f64 = 100.0;
        let mut ticks = 0.0;
        for host in &self.hosts {
            let Some(daemon) = host.daemon()? else { continue };
            let stat = labrys_host::proc::stat(daemon.pid).context("a node has exited")?;
            ticks += (stat.utime + stat.stime) as f64;
        }
        Ok(ticks / TICKS_PER_SECOND)
    }

    /// Returns the bytes that all nodes have written to disk since they started.
    pub fn written_bytes(&self) -> anyhow::Result<u64> {
        let mut sum = 0;
        for host in &self.hosts {
            let Some(daemon) = host.daemon()? else { continue };
            let io: procfs_core::process::Io =
                procfs_core::FromRead::from_file(format!("/proc/{}/io", daemon.pid))?;
            sum += io.write_bytes;
        }
        Ok(sum)
    }
}
