//! Which packets belong to a link.
//!
//! In a network namespace of its own, a node has one address, and every packet is the system's. A
//! [`SharedNetwork`] has other programs, several addresses, and containers behind NAT. There, the
//! system's packets are those from or to one of its ports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use labrys_faults::types::Link;
use labrys_host::{CLIENTS, SharedNetwork};
use labrys_sort::InsertAll as _;

use super::firewall::{End, MAX_PORTS, Ports, Protocol, Rule};
use super::injector::{Node, StepError};
use super::state::RunState;
use crate::tap::Packets;

/// A rule for the packets of a link.
pub(super) struct LinkRule {
    pub link: Link,
    pub rule: Rule,
    /// Whether it matches only the system's packets, so that its counter can prove an effect.
    pub is_own: bool,
}

pub(super) fn shared_network<'r>(run: &'r RunState, node: &str) -> Option<&'r SharedNetwork> {
    run.daemons.get(node)?.network.as_deref()
}

/// Returns the host that has the rules of a link: the receiver, unless that is the controller of
/// remote machines, which stays untouched.
pub(super) fn filtering_host<'l>(run: &RunState, link: &'l Link) -> &'l str {
    if link.to == CLIENTS && shared_network(run, &link.from).is_some() {
        &link.from
    } else {
        &link.to
    }
}

/// Returns the addresses that only this node has. Each machine may have a container at 172.17.0.2.
pub(super) fn addresses_of(run: &RunState, node: &str) -> BTreeSet<IpAddr> {
    let mut addresses =
        shared_network(run, node).map(|network| network.addresses.clone()).unwrap_or_default();
    for other in run
        .hosts
        .keys()
        .filter(|other| *other != node)
        .filter_map(|other| shared_network(run, other))
    {
        addresses.retain(|address| {
            !other.addresses.contains(address) && !other.clients.contains(address)
        });
    }
    if !is_container(run, node) {
        addresses.extend(run.hosts.get(node).map(|host| host.address()));
    }
    addresses
}

/// Returns whether a node's address in the inventory may be that of its host, or out of date.
fn is_container(run: &RunState, node: &str) -> bool {
    shared_network(run, node).is_some_and(|network| network.is_container)
}

/// Returns the rules with which `node` acts on the system's packets of `link`. `actions` returns
/// rules without ports and sources, for the address of the other end.
pub(super) fn own(
    node: &Node<'_>,
    link: &Link,
    actions: impl Fn(IpAddr) -> Vec<Rule>,
) -> Result<Vec<LinkRule>, StepError> {
    let mut rules = Vec::new();
    match shared_network(node.run, node.name) {
        None => {
            let source = node.run.host(&link.from)?.address();
            // The clients' host has other addresses, which must stay reachable.
            let destination = (link.to == CLIENTS).then(|| node.host.address());
            rules.extend(actions(source).into_iter().map(|rule| Rule {
                source: Some(source),
                destination,
                ..rule
            }));
        }
        Some(network) if link.from == CLIENTS || link.to == CLIENTS => {
            for (client, own) in client_ends(network, node.host.address()) {
                let (source, destination, end) = if link.from == CLIENTS {
                    (Some(client), own, End::Destination)
                } else {
                    (own, Some(client), End::Source)
                };
                for rule in actions(client) {
                    rules.extend(at_ports(node.run, &Rule { source, destination, ..rule }, end));
                }
            }
        }
        Some(_) => {
            for source in addresses_of(node.run, &link.from) {
                for rule in actions(source) {
                    let rule = Rule { source: Some(source), ..rule };
                    rules.extend(at_ports(node.run, &rule, End::Destination));
                    rules.extend(at_ports(node.run, &rule, End::Source));
                }
            }
        }
    }
    Ok(rules.into_iter().map(|rule| LinkRule { link: link.clone(), rule, is_own: true }).collect())
}

/// Returns each address of the clients, with that of the node where it matters: a tunnel may end on
/// the node's machine, whose `address` alone would match packets to its peers too.
fn client_ends(network: &SharedNetwork, address: IpAddr) -> BTreeSet<(IpAddr, Option<IpAddr>)> {
    let mut ends: BTreeSet<_> = network.clients.iter().map(|client| (*client, None)).insert_all();
    if !network.is_container && ends.remove(&(address, None)) {
        let own = network
            .addresses
            .iter()
            .chain([&address])
            .filter(|own| own.is_ipv4() == address.is_ipv4());
        ends.extend(own.map(|own| (address, Some(*own))));
    }
    ends
}

/// Like [`own`], for the remaining packets from the sender's address in the inventory. The system
/// may have ports that are not known.
pub(super) fn others(
    node: &Node<'_>,
    link: &Link,
    actions: impl Fn(IpAddr) -> Vec<Rule>,
) -> Result<Vec<LinkRule>, StepError> {
    let Some(network) = shared_network(node.run, node.name) else { return Ok(Vec::new()) };
    if link.from == CLIENTS || link.to == CLIENTS {
        return Ok(Vec::new());
    }
    let mut sources = if is_container(node.run, &link.from) {
        addresses_of(node.run, &link.from)
    } else {
        [node.run.host(&link.from)?.address()].into()
    };
    // If the sender is the jump host too, our own ssh is among its packets.
    sources.retain(|source| !network.clients.contains(source));
    let rules = sources.into_iter().flat_map(|source| {
        actions(source).into_iter().map(move |rule| Rule { source: Some(source), ..rule })
    });
    Ok(rules.map(|rule| LinkRule { link: link.clone(), rule, is_own: false }).collect())
}

/// Returns the system's packets that arrive over `link`, whose receiver has `network`.
pub(super) fn incoming(run: &RunState, network: &SharedNetwork, link: &Link) -> Vec<Packets> {
    let is_from_clients = link.from == CLIENTS;
    let sources =
        if is_from_clients { network.clients.clone() } else { addresses_of(run, &link.from) };
    let mut packets = Vec::new();
    for source in sources {
        for (protocol, number) in
            [(Protocol::Tcp, socket2::Protocol::TCP), (Protocol::Udp, socket2::Protocol::UDP)]
        {
            let destination_ports = ports(run, protocol);
            let source_ports =
                if is_from_clients { BTreeSet::new() } else { destination_ports.clone() };
            packets.push(Packets { source, protocol: number, source_ports, destination_ports });
        }
    }
    packets
}

/// Returns the ports of all nodes. Any node may come to open the port that only the leader has.
fn ports(run: &RunState, protocol: Protocol) -> BTreeSet<u16> {
    let networks = run.hosts.keys().filter_map(|node| shared_network(run, node));
    let ports = networks.flat_map(|network| match protocol {
        Protocol::Tcp => &network.tcp_ports,
        Protocol::Udp => &network.udp_ports,
    });
    ports.copied().insert_all()
}

/// Limits a rule to the system's ports.
fn at_ports(run: &RunState, rule: &Rule, end: End) -> Vec<Rule> {
    let mut rules = Vec::new();
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        if rule.protocol().is_some_and(|only| only != protocol) {
            continue;
        }
        for numbers in ports(run, protocol).into_iter().collect::<Vec<_>>().chunks(MAX_PORTS) {
            rules.push(Rule {
                ports: Some(Ports { protocol, end, numbers: numbers.to_vec() }),
                ..rule.clone()
            });
        }
    }
    rules
}
