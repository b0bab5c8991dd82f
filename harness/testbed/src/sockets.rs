//! Uses `/proc` to find the processes that serve a port, even in containers behind NAT, and their
//! other listening ports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;

use labrys_host::{Host, SharedNetwork};
use procfs_core::net::TcpNetEntries;
use procfs_core::{ExplicitSystemInfo, FromReadSI as _};

use crate::LocalHost;
use crate::namespaces::namespace_inode;
use crate::process;

/// A line of `/proc/net/tcp` or `udp` (proc(5)).
pub(crate) struct Socket {
    pub port: u16,
    /// 0 if it listens.
    pub remote_port: u16,
    /// 0 once it is closed.
    pub inode: u64,
}

impl Socket {
    /// Parses a table. One of UDP has the same columns, and some of the same states.
    pub fn all_in(table: &[u8]) -> Vec<Socket> {
        // Only the byte order is used.
        let system = ExplicitSystemInfo {
            boot_time_secs: 0,
            ticks_per_second: 0,
            page_size: 0,
            is_little_endian: cfg!(target_endian = "little"),
        };
        let entries = TcpNetEntries::from_read(table, &system).into_iter().flat_map(|it| it.0);
        entries
            .map(|entry| Socket {
                port: entry.local_address.port(),
                remote_port: entry.remote_address.port(),
                inode: entry.inode,
            })
            .collect()
    }

    pub fn listens_on(&self, port: u16) -> bool {
        self.port == port && self.remote_port == 0
    }
}

/// Reads a file about the network of a process. It is missing if the process has exited, or the
/// kernel has no IPv6.
fn read(pid: i32, name: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default()
}

/// Returns all sockets of `protocol` in the network of a process.
fn table(pid: i32, protocol: &str) -> Vec<Socket> {
    let tables = [read(pid, protocol), read(pid, &format!("{protocol}6"))];
    tables.iter().flat_map(|table| Socket::all_in(table.as_bytes())).collect()
}

/// Returns the inodes of the sockets of those processes that still exist and may be inspected.
fn inodes(pids: &[i32]) -> BTreeSet<u64> {
    pids.iter().flat_map(|pid| process::socket_inodes(*pid)).flatten().collect()
}

fn this_process() -> i32 {
    std::process::id().cast_signed()
}

/// Groups processes by their network namespace.
fn by_network(pids: &[i32]) -> Vec<Vec<i32>> {
    let mut networks: BTreeMap<u64, Vec<i32>> = BTreeMap::new();
    for pid in pids {
        if let Ok(inode) = namespace_inode(Path::new(&format!("/proc/{pid}/ns/net"))) {
            networks.entry(inode).or_default().push(*pid);
        }
    }
    networks.into_values().collect()
}

fn listening_ports(pids: &[i32], protocol: &str) -> BTreeSet<u16> {
    let own = inodes(pids);
    let sockets = by_network(pids).into_iter().flat_map(|network| table(network[0], protocol));
    sockets
        .filter(|socket| socket.remote_port == 0 && own.contains(&socket.inode))
        .map(|socket| socket.port)
        .collect()
}

/// Returns the addresses in the network of a process that another machine could see.
fn addresses(pid: i32) -> BTreeSet<IpAddr> {
    let routes = read(pid, "fib_trie");
    let mut addresses = BTreeSet::new();
    let mut leaf = None;
    for line in routes.lines().map(str::trim) {
        if let Some(address) = line.strip_prefix("|-- ") {
            leaf = address.parse::<IpAddr>().ok();
        } else if line == "/32 host LOCAL" {
            addresses.extend(leaf);
        }
    }
    for line in read(pid, "if_inet6").lines() {
        let address = line
            .get(..32)
            .and_then(|digits| u128::from_str_radix(digits, 16).ok())
            .map(Ipv6Addr::from_bits);
        addresses
            .extend(address.filter(|address| !address.is_unicast_link_local()).map(IpAddr::from));
    }
    addresses.retain(|address| !address.is_loopback());
    addresses
}

/// A NAT rule that publishes a container's port.
#[derive(Debug, PartialEq, Eq)]
struct Publication {
    /// `None` for several ports.
    outer_port: Option<u16>,
    container: IpAddr,
    /// `None` if it equals the outer port.
    inner_port: Option<u16>,
}

impl Publication {
    /// Lists the host's rules. A firewall tool that is not installed is assumed to have none.
    fn all(host: &dyn Host) -> Vec<Publication> {
        let listed = host.run(
            "sh",
            &["-c", "iptables-save -t nat; ip6tables-save -t nat; nft list ruleset; true"],
        );
        listed.iter().flat_map(|text| text.lines()).filter_map(Publication::parse).collect()
    }

    fn parse(rule: &str) -> Option<Publication> {
        let from = |keys: [&'static str; 2]| {
            rule.split_ascii_whitespace().skip_while(move |word| !keys.contains(word))
        };
        let (container, inner_port) =
            from(["DNAT", "dnat"]).find_map(|word| match word.parse::<SocketAddr>() {
                Ok(target) => Some((target.ip(), Some(target.port()))),
                Err(_) => Some((word.trim_matches(['[', ']']).parse().ok()?, None)),
            })?;
        let outer_port = from(["--dport", "dport"]).nth(1).and_then(|port| port.parse().ok());
        Some(Publication { outer_port, container, inner_port })
    }
}

pub(crate) fn is_listened_on(port: u16) -> bool {
    table(this_process(), "tcp").iter().any(|socket| socket.listens_on(port))
}

/// Returns the processes that listen on `port` in one network. Init does not count: systemd holds
/// the sockets of many services.
fn listeners(network: &[i32], port: u16) -> Vec<i32> {
    let mut sockets = table(network[0], "tcp");
    sockets.retain(|socket| socket.listens_on(port));
    if sockets.is_empty() {
        return Vec::new();
    }
    let wanted: BTreeSet<_> = sockets.iter().map(|socket| socket.inode).collect();
    network
        .iter()
        .copied()
        .filter(|pid| *pid != 1 && !inodes(&[*pid]).is_disjoint(&wanted))
        .collect()
}

/// Returns the processes that may accept a connection to `port` of `host`, which is this machine.
pub(crate) fn servers(host: &dyn Host, port: u16) -> Vec<i32> {
    let mut publications = None;
    let mut servers = Vec::new();
    for network in by_network(&process::all().unwrap_or_default()) {
        let addresses = addresses(network[0]);
        if network.contains(&this_process()) || addresses.contains(&host.address()) {
            servers.extend(listeners(&network, port));
        } else if !addresses.is_empty() {
            for publication in publications.get_or_insert_with(|| Publication::all(host)) {
                if addresses.contains(&publication.container)
                    && publication.outer_port.is_none_or(|outer| outer == port)
                {
                    servers.extend(listeners(&network, publication.inner_port.unwrap_or(port)));
                }
            }
        }
    }
    servers
}

/// Returns whether clients of `port` evidently reach none of `pids`: other processes serve it, and
/// have not connected to these as a proxy would have.
pub(crate) fn bypasses(host: &dyn Host, port: u16, pids: &[i32]) -> bool {
    let servers = servers(host, port);
    let ports = listening_ports(pids, "tcp");
    if servers.is_empty() {
        return ports.is_empty();
    }
    let of_servers = inodes(&servers);
    let mut connections =
        by_network(&servers).into_iter().flat_map(|network| table(network[0], "tcp"));
    // A closed connection has no owner, and may be anybody's health check of a second instance.
    let is_second_instance =
        servers.iter().flat_map(|pid| process::executable(*pid)).any(|server| {
            pids.iter().flat_map(|pid| process::executable(*pid)).any(|program| program == server)
        });
    let is_proxied = connections.any(|socket| match socket.inode {
        0 => {
            !is_second_instance
                && (ports.contains(&socket.remote_port) || ports.contains(&socket.port))
        }
        inode => ports.contains(&socket.remote_port) && of_servers.contains(&inode),
    });
    !is_proxied && !servers.iter().any(|server| pids.contains(server))
}

/// Returns the address from which this machine would send to `target`. Sends nothing.
pub(crate) fn source_for(target: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect((target, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Returns the network that a container's processes see. It has no addresses while they are gone.
fn network_of_container(pids: &[i32]) -> SharedNetwork {
    let addresses = pids.last().map(|daemon| addresses(*daemon)).unwrap_or_default();
    SharedNetwork {
        is_container: true,
        clients: addresses.iter().copied().filter_map(source_for).collect(),
        tcp_ports: listening_ports(pids, "tcp"),
        udp_ports: listening_ports(pids, "udp"),
        addresses,
        ..SharedNetwork::default()
    }
}

/// Returns the addresses and the ports of the node that serves `port`, which is 0 if it has no
/// clients.
pub(crate) fn network_of(host: &LocalHost, port: u16) -> SharedNetwork {
    let pids = host.serving_processes(port);
    if host.is_in_container() {
        return network_of_container(&pids);
    }
    let networks = by_network(&[&pids[..], &[this_process()]].concat());
    let addresses: BTreeSet<_> =
        networks.iter().flat_map(|network| addresses(network[0])).collect();
    let publications = if networks.len() > 1 { Publication::all(host) } else { Vec::new() };
    let ports = |protocol| {
        let inner = listening_ports(&pids, protocol);
        let own = publications.iter().filter(|publication| {
            addresses.contains(&publication.container)
                && publication.inner_port.is_some_and(|port| inner.contains(&port))
        });
        own.filter_map(|publication| publication.outer_port)
            .chain(inner.iter().copied())
            .collect::<BTreeSet<_>>()
    };
    let mut tcp_ports = ports("tcp");
    if port != 0 {
        tcp_ports.insert(port);
    }
    SharedNetwork { tcp_ports, udp_ports: ports("udp"), addresses, ..SharedNetwork::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_of_both_firewalls_name_their_container() {
        for (rule, outer_port, container, inner_port) in [
            (
                "-A DOCKER -d 10.0.0.1/32 -p tcp -m tcp --dport 80 -j DNAT --to-destination \
                 172.17.0.2:8080",
                Some(80),
                "172.17.0.2",
                Some(8080),
            ),
            (
                "-A PREROUTING -p tcp -m multiport --dports 1,2 -j DNAT --to-destination fd::2",
                None,
                "fd::2",
                None,
            ),
            (
                "ip6 daddr fd::1 tcp dport 80 counter dnat ip6 to [fd::2]:81",
                Some(80),
                "fd::2",
                Some(81),
            ),
        ] {
            let container = container.parse().unwrap();
            assert_eq!(
                Publication::parse(rule),
                Some(Publication { outer_port, container, inner_port })
            );
        }
        assert_eq!(Publication::parse("-A POSTROUTING -j SNAT --to-source 10.0.0.1"), None);
    }
}
