//! [`LocalTestbed`]: nodes `n1` … `nN`, each a network namespace, joined by a bridge in the
//! harness's network namespace.
//!
//! ```text
//!   harness 10.0.0.254 (clients) and 10.0.0.253 (observer)
//!   on the bridge `labrys` (the switch's namespace)
//!      ├── to-n1 ═══ eth0 10.0.0.1 (namespace n1)
//!      ├── to-n2 ═══ eth0 10.0.0.2 (namespace n2)
//!      …
//! ```
//!
//! The testbed can only be built inside the run's namespaces: [`LocalTestbed::netns`] requires
//! [`TestNamespaces`], and also checks that the network namespace is not the host's. There is no
//! teardown: the kernel removes everything with the namespaces.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use labrys_host::{CLIENTS, Host};
use labrys_simulator::control::{Request, request};
use serde::{Deserialize, Serialize};

use super::{Injectors, LocalHost, Testbed, TestbedIdentity, TestbedNode, ip, remove_data};
use crate::namespaces::{TestNamespaces, namespace_inode};
use crate::process::eventually;

/// A node's number is the last byte of its address, and the harness uses .253 and .254.
pub const MAX_NODES: usize = 250;

/// The source address of clients. The harness's other connections also use it by default.
pub const HARNESS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 254);

/// The source address for observing nodes. Faults on client links do not affect it.
pub const OBSERVER_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 253);

/// Nothing listens on this port, so "connection refused" proves that packets flow both ways.
const DISCARD_PORT: u16 = 9;

/// Time for a new network to become fully connected. It normally takes milliseconds.
const REACHABILITY_TIMEOUT: Duration = Duration::from_secs(10);

const NOT_INSIDE: &str = "refusing to configure a network outside the test's namespaces";

impl TestbedNode {
    fn namespace(&self) -> PathBuf {
        Path::new("/run/netns").join(&self.name)
    }
}

/// The serializable description of a testbed, from which another process in the same namespaces can
/// recreate its hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetnsTestbedConfig {
    /// The testbed's identity.
    pub identity: TestbedIdentity,
    /// The nodes, `n1` first.
    pub nodes: Vec<TestbedNode>,
    /// Whether the nodes are machines of the simulator. They then have the same addresses, but no
    /// namespaces.
    #[serde(default)]
    pub is_supervised: bool,
}

/// Nodes on this machine, in namespaces or in the simulator.
pub struct LocalTestbed {
    /// The host of each node and the node's directory, in node order.
    pub hosts: Vec<(Arc<dyn Host>, PathBuf)>,
    /// The serializable description.
    pub config: NetnsTestbedConfig,
}

impl Testbed for LocalTestbed {
    fn nodes(&self) -> Vec<(Arc<dyn Host>, PathBuf)> {
        self.hosts.clone()
    }

    fn injectors(&self) -> Injectors<'_> {
        Injectors::Local(&self.config)
    }

    fn tear_down(&self, was_valid: bool) -> Vec<String> {
        // The data is already in place, and is only useful for debugging a run that is not valid.
        if was_valid {
            self.hosts.iter().for_each(|(_, node)| remove_data(node));
        }
        Vec::new()
    }

    fn observer_address(&self) -> Option<IpAddr> {
        Some(OBSERVER_ADDRESS.into())
    }
}

impl LocalTestbed {
    /// Builds nodes with these names, each with a directory in `nodes_directory`, and waits until
    /// the network is fully connected. After an error, the kernel removes partial state along with
    /// the namespaces. Fails outside the run's namespaces.
    pub fn netns(
        namespaces: Option<&TestNamespaces>,
        names: &[String],
        nodes_directory: &Path,
    ) -> Result<LocalTestbed> {
        let namespaces = namespaces.context(NOT_INSIDE)?;
        let here = inode(Path::new("/proc/self/ns/net"))?;
        ensure!(
            here != namespaces.outside().network && here == namespaces.inside().network,
            NOT_INSIDE
        );
        // The path must be absolute, because daemons have their own working directories.
        let nodes_directory =
            std::path::absolute(nodes_directory).context("the directory of the nodes")?;
        let nodes = nodes_of(names, &nodes_directory)?;
        disable_ipv6();
        ip::build_switch(&nodes)?;

        let identity = identity_of(&nodes)?;
        let config = NetnsTestbedConfig { identity, nodes, is_supervised: false };
        let hosts = local_hosts(&config)?;
        hosts.iter().try_for_each(|host| host.in_network(disable_ipv6))?;
        ip::set_nodes_up(&config.nodes)?;
        wait_until_reachable(&config.nodes, &hosts)?;
        LocalTestbed::new(hosts, config)
    }

    /// Like [`LocalTestbed::netns`], with the simulator's machines in place of namespaces. Fails
    /// outside the simulator.
    pub fn supervised(names: &[String], nodes_directory: &Path) -> Result<LocalTestbed> {
        request(&Request::Join(HARNESS_ADDRESS))
            .context("this process does not run under the supervisor")?;
        let nodes = nodes_of(names, nodes_directory)?;
        let config = NetnsTestbedConfig { identity: identity_of(&[])?, nodes, is_supervised: true };
        LocalTestbed::new(local_hosts(&config)?, config)
    }

    fn new(hosts: Vec<LocalHost>, config: NetnsTestbedConfig) -> Result<LocalTestbed> {
        // Both kinds have a `/run` of their own, and a nemesis in another process.
        labrys_sanitize::secrets::share_late().context("sharing the secrets of the run")?;
        let directories = config.nodes.iter().map(|node| node.directory.clone());
        let hosts = hosts.into_iter().map(|host| Arc::new(host) as Arc<dyn Host>);
        Ok(LocalTestbed { hosts: hosts.zip(directories).collect(), config })
    }
}

/// Waits until the harness and every node can reach every other node. Otherwise packets lost during
/// startup would count as an effect of the first fault.
fn wait_until_reachable(nodes: &[TestbedNode], hosts: &[LocalHost]) -> Result<()> {
    let reach_all = |from: &str| {
        nodes.iter().filter(|node| node.name != from).try_for_each(|node| reach(from, node))
    };
    reach_all("the harness")?;
    hosts.iter().try_for_each(|host| host.in_network(|| reach_all(host.name()))?)
}

/// Recreates the hosts of a testbed in another process inside it, such as the nemesis.
///
/// Returns the nodes' hosts, and a host named [`CLIENTS`] for faults on client links. All of them
/// run commands at high priority.
pub fn hosts_from(config: &NetnsTestbedConfig) -> Result<Vec<Arc<dyn Host>>> {
    let mismatch = "this configuration belongs to a different testbed";
    let is_ours = identity_of(if config.is_supervised { &[] } else { &config.nodes })
        .context(mismatch)?
        == config.identity;
    ensure!(is_ours, "{mismatch}: the boot ID, PID namespace or network namespaces do not match");
    let mut hosts = local_hosts(config)?;
    // The clients run in the harness's own network.
    let nodes =
        config.nodes.first().and_then(|node| node.directory.parent()).unwrap_or(Path::new("."));
    let directory = nodes.with_file_name(CLIENTS);
    let clients =
        TestbedNode { name: CLIENTS.to_owned(), address: HARNESS_ADDRESS.into(), directory };
    hosts.push(local_host(config, &clients, Path::new("/proc/self/ns/net"))?);
    Ok(hosts
        .into_iter()
        .map(|host| Arc::new(host.with_urgent_commands()) as Arc<dyn Host>)
        .collect())
}

/// Returns the identity of the current testbed.
fn identity_of(nodes: &[TestbedNode]) -> Result<TestbedIdentity> {
    let inodes =
        nodes.iter().map(|node| inode(&node.namespace())).collect::<Result<Vec<u64>, _>>()?;
    TestbedIdentity::of_this_testbed(&inodes).context("/proc")
}

fn local_hosts(config: &NetnsTestbedConfig) -> Result<Vec<LocalHost>> {
    config.nodes.iter().map(|node| local_host(config, node, &node.namespace())).collect()
}

fn local_host(
    config: &NetnsTestbedConfig,
    node: &TestbedNode,
    namespace: &Path,
) -> Result<LocalHost> {
    if config.is_supervised {
        return Ok(LocalHost::supervised(&node.name, node.address, &node.directory)?);
    }
    Ok(LocalHost::new(&node.name, node.address, namespace, &node.directory)?)
}

pub(crate) fn nodes_of(names: &[String], nodes_directory: &Path) -> Result<Vec<TestbedNode>> {
    let count = names.len();
    ensure!((1..=MAX_NODES).contains(&count), "a testbed has 1 to {MAX_NODES} nodes, not {count}");
    let node = |(name, number): (&String, u8)| TestbedNode {
        name: name.clone(),
        address: IpAddr::from([10, 0, 0, number]),
        directory: nodes_directory.join(name),
    };
    Ok(names.iter().zip(1..=u8::MAX).map(node).collect())
}

/// Retries until `node` responds: new links take a moment to come up.
fn reach(from: &str, node: &TestbedNode) -> Result<()> {
    /// Shorter than the second after which TCP would resend a lost SYN.
    const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
    let target = SocketAddr::from((node.address, DISCARD_PORT));
    let mut detail = String::new();
    let reached = eventually(REACHABILITY_TIMEOUT, || {
        match TcpStream::connect_timeout(&target, ATTEMPT_TIMEOUT) {
            Err(error) if error.kind() != ErrorKind::ConnectionRefused => {
                detail = error.to_string();
                false
            }
            _ => true,
        }
    });
    ensure!(reached, "{from} cannot reach {} after {REACHABILITY_TIMEOUT:?}: {detail}", node.name);
    Ok(())
}

/// Disables IPv6 apart from `::1` in the current namespace, because neighbour discovery would
/// distort the packet counts of faults. The files are absent on a kernel without IPv6.
fn disable_ipv6() {
    let _ = std::fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1");
    let _ = std::fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "1");
    let _ = std::fs::write("/proc/sys/net/ipv6/conf/lo/disable_ipv6", "0");
}

fn inode(path: &Path) -> Result<u64> {
    namespace_inode(path).with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_numbers_start_at_one_and_match_addresses() {
        let nodes =
            nodes_of(&labrys_config::inventory::numbered_names(3), Path::new("/tmp/run/nodes"))
                .unwrap();
        let name = "n3".to_owned();
        let directory = "/tmp/run/nodes/n3".into();
        assert_eq!(nodes.len(), 3);
        assert_eq!(nodes[2], TestbedNode { name, address: [10, 0, 0, 3].into(), directory });
    }
}
