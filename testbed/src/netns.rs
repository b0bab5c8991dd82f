//! [`NetnsTestbed`]: nodes `n1` … `nN`, each a network namespace, joined by a bridge in the harness's own.
//!
//! ```text
//!   harness 10.0.0.254 (clients) and 10.0.0.253 (observer) on the bridge `labrys` (the switch's namespace)
//!      ├── to-n1 ═══ eth0 10.0.0.1 (namespace n1)
//!      ├── to-n2 ═══ eth0 10.0.0.2 (namespace n2)
//!      …
//! ```
//!
//! Built only inside the isolation: [`NetnsTestbed::build`] asks for an [`TestNamespaces`] and compares the network namespace
//! with the host's once more. There is no tearing down: the kernel does that when the isolation ends.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use labrys_nemesis::{CLIENTS, Host, HostError};
use serde::{Deserialize, Serialize};

use super::{LocalHost, TestbedIdentity, ip};
use crate::process::eventually;
use crate::supervisor::{TestNamespaces, namespace_inode};

/// How many nodes fit: their numbers are the last byte of their addresses, and .253 and .254 are the harness's.
pub const MAXIMUM_NODES: usize = 250;

/// Where the harness is, and with it the clients: what it sends comes from there, unless it says otherwise.
const HARNESS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 254);

/// From where the harness observes the nodes, whatever becomes of clients' links.
pub const OBSERVER_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 253);

/// Nobody listens there: an answer of "refused" proves that packets go both ways.
const DISCARD_PORT: u16 = 9;

/// How long a new network may take until all nodes receive from each other. It takes milliseconds.
const REACHABLE_WITHIN: Duration = Duration::from_secs(10);

pub(crate) const NOT_INSIDE: &str = "refusing to configure a network outside the isolation";

/// A node of a testbed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestbedNode {
    /// Its name, `n1`; in this testbed also that of its network namespace.
    pub name: String,
    /// Where the other nodes and the clients reach it.
    pub address: IpAddr,
    /// Where its host keeps its notes, and by convention its data and logs: on its machine.
    pub directory: PathBuf,
}

impl TestbedNode {
    fn namespace(&self) -> PathBuf {
        Path::new("/run/netns").join(&self.name)
    }
}

/// A built testbed as data, from which another process inside makes the same hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetnsTestbedConfig {
    /// Which testbed it is.
    pub identity: TestbedIdentity,
    /// The nodes, `n1` first.
    pub nodes: Vec<TestbedNode>,
}

/// A built testbed.
#[derive(Clone, Debug)]
pub struct NetnsTestbed {
    config: NetnsTestbedConfig,
    hosts: Vec<LocalHost>,
}

impl NetnsTestbed {
    /// Builds a testbed of `count` nodes, whose directories are `nodes_directory/n1` and so on, and waits until each of them
    /// and the harness reach each node. What a failure leaves behind ends with the isolation.
    pub fn build(namespaces: &TestNamespaces, count: usize, nodes_directory: &Path) -> Result<NetnsTestbed> {
        let here = inode(Path::new("/proc/self/ns/net"))?;
        ensure!(here != namespaces.outside().network && here == namespaces.inside().network, NOT_INSIDE);
        let is_possible = (1..=MAXIMUM_NODES).contains(&count);
        ensure!(is_possible, "a testbed has 1 to {MAXIMUM_NODES} nodes, not {count}");
        // Daemons are started in directories of their own.
        let nodes_directory = std::path::absolute(nodes_directory).context("the directory of the nodes")?;
        let nodes = nodes_of(count, &nodes_directory);
        keep_ipv6_quiet();
        ip::build_switch(&[HARNESS_ADDRESS, OBSERVER_ADDRESS], &nodes)?;

        let identity = identity_of(&nodes)?;
        let config = NetnsTestbedConfig { identity, nodes };
        let hosts = local_hosts(&config)?;
        hosts.iter().try_for_each(|host| host.in_network(keep_ipv6_quiet))?;
        ip::set_nodes_up(&config.nodes)?;
        let testbed = NetnsTestbed { config, hosts };
        testbed.wait_until_reachable()?;
        Ok(testbed)
    }

    /// The testbed as data.
    pub fn config(&self) -> &NetnsTestbedConfig {
        &self.config
    }

    /// Its hosts, `n1` first.
    pub fn hosts(&self) -> Vec<Arc<dyn Host>> {
        self.hosts.iter().map(|host| Arc::new(host.clone()) as Arc<dyn Host>).collect()
    }

    /// All nodes must receive from each other before the first fault, or that fault would be credited with too much.
    fn wait_until_reachable(&self) -> Result<()> {
        let reach_all = |from: &str| -> Result<()> {
            self.config.nodes.iter().filter(|node| node.name != from).try_for_each(|node| reach(from, node))
        };
        reach_all("the harness")?;
        self.hosts.iter().try_for_each(|host| host.in_network(|| reach_all(host.name()))?)
    }
}

/// The hosts of a testbed, for another process inside it such as the nemesis: those of the nodes, and one called [`CLIENTS`], which
/// is the harness's own network, for faults of clients' links. Their commands are urgent.
pub fn hosts_from(config: &NetnsTestbedConfig) -> Result<Vec<Arc<dyn Host>>> {
    let another = "this configuration is of another testbed than the one around this process";
    let is_ours = identity_of(&config.nodes).context(another)? == config.identity;
    ensure!(is_ours, "{another}: its boot, PID namespace or network namespaces are others");
    let mut hosts = local_hosts(config)?;
    hosts.push(clients_host(config)?);
    Ok(hosts.into_iter().map(|host| Arc::new(host.with_urgent_commands()) as Arc<dyn Host>).collect())
}

/// That of the testbed around this process, which has these nodes.
fn identity_of(nodes: &[TestbedNode]) -> Result<TestbedIdentity> {
    let inodes = nodes.iter().map(|node| inode(&node.namespace())).collect::<Result<Vec<u64>, _>>()?;
    TestbedIdentity::of_this_testbed(&inodes).context("/proc")
}

/// Beside the nodes' directories it has one of its own, which stays empty: no daemon of the testbed runs there.
fn clients_host(config: &NetnsTestbedConfig) -> Result<LocalHost> {
    let nodes = config.nodes.first().and_then(|node| node.directory.parent()).unwrap_or(Path::new("."));
    let directory = nodes.with_file_name(CLIENTS);
    Ok(LocalHost::new(CLIENTS, HARNESS_ADDRESS.into(), Path::new("/proc/self/ns/net"), &directory)?)
}

fn local_hosts(config: &NetnsTestbedConfig) -> Result<Vec<LocalHost>> {
    let host =
        |node: &TestbedNode| LocalHost::new(&node.name, node.address, &node.namespace(), &node.directory);
    Ok(config.nodes.iter().map(host).collect::<Result<_, HostError>>()?)
}

pub(crate) fn nodes_of(count: usize, nodes_directory: &Path) -> Vec<TestbedNode> {
    let numbers = (1..=u8::MAX).take(count.min(MAXIMUM_NODES));
    let node = |number: u8| {
        let name = format!("n{number}");
        let directory = nodes_directory.join(&name);
        TestbedNode { name, address: IpAddr::from([10, 0, 0, number]), directory }
    };
    numbers.map(node).collect()
}

/// One try after another until `node` answers: what is new takes a moment.
fn reach(from: &str, node: &TestbedNode) -> Result<()> {
    const TRY_FOR: Duration = Duration::from_millis(500);
    let target = SocketAddr::from((node.address, DISCARD_PORT));
    let mut detail = String::new();
    let reached = eventually(REACHABLE_WITHIN, || match TcpStream::connect_timeout(&target, TRY_FOR) {
        Err(error) if error.kind() != ErrorKind::ConnectionRefused => {
            detail = error.to_string();
            false
        }
        _ => true,
    });
    ensure!(reached, "{from} does not reach {} after {REACHABLE_WITHIN:?}: {detail}", node.name);
    Ok(())
}

/// Devices set up here from now on give themselves no IPv6 address, whose neighbour discovery would be noise among the packets
/// that faults are counted by. A kernel without IPv6 has no such file, and no need of it.
fn keep_ipv6_quiet() {
    let _ = std::fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1");
    let _ = std::fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "1");
}

fn inode(path: &Path) -> Result<u64> {
    namespace_inode(path).with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_numbered_from_one_and_their_numbers_are_in_their_addresses() {
        let nodes = nodes_of(3, Path::new("/tmp/run/nodes"));
        let (name, directory) = ("n3".to_owned(), "/tmp/run/nodes/n3".into());
        assert_eq!(nodes.len(), 3);
        assert_eq!(nodes[2], TestbedNode { name, address: [10, 0, 0, 3].into(), directory });
    }
}
