//! Observes network traffic: which nodes are connected, which messages they send, and whether they
//! reply to clients.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use anyhow::Result;
use labrys_faults::types::Link;
use labrys_host::{CLIENTS, Host, NETWORK_FILES};
use labrys_nemesis::Tap;
use labrys_simulator::control::{self, Request, request};
use labrys_testbed::HARNESS_ADDRESS;

use super::Cluster;

/// The file in a node's directory that lists the kinds of messages that it has sent.
const MESSAGES: &str = "messages.txt";

/// Detects data that the nodes send to the clients' machine. Health checks do not count, because
/// they come from another address.
pub enum Replies {
    /// The simulator counts the bytes.
    Simulated {
        /// The count when the watch began.
        bytes_before: i64,
    },
    /// A packet socket sees them.
    Real(Tap),
}

impl Replies {
    /// Begins to watch.
    pub fn watch() -> Result<Replies> {
        Ok(if control::is_inside() {
            Replies::Simulated { bytes_before: request(&Request::BytesTo(HARNESS_ADDRESS))? }
        } else {
            Replies::Real(Tap::for_data_to(HARNESS_ADDRESS)?)
        })
    }

    /// Returns whether a node has sent data since the watch began.
    pub fn have_come(&self) -> Result<bool> {
        Ok(match self {
            Replies::Simulated { bytes_before } => {
                request(&Request::BytesTo(HARNESS_ADDRESS))? > *bytes_before
            }
            Replies::Real(tap) => tap.has_received(),
        })
    }
}

impl Cluster {
    /// Returns the links between nodes that have a connection. Empty in a system without roles,
    /// whose nodes all talk to each other. Blocks.
    pub(crate) fn used_links(&self) -> BTreeSet<Link> {
        let mut links = BTreeSet::new();
        if self.system.description.roles.is_empty() {
            return links;
        }
        let hosts = || self.processes.nodes.iter().map(|node| node.host.as_ref());
        for from in hosts() {
            let peers = peers_of(from);
            let is_peer = |to: &&dyn Host| {
                to.name() != from.name() && peers.iter().any(|peer| *peer == to.address())
            };
            links.extend(
                hosts()
                    .filter(is_peer)
                    .map(|to| Link { from: from.name().to_owned(), to: to.name().to_owned() }),
            );
        }
        links
    }

    /// Makes the simulator list the kinds of messages that each node sends to other roles.
    pub(crate) fn log_messages(&self) -> Result<()> {
        request(&Request::Role { address: HARNESS_ADDRESS, role: CLIENTS.to_owned(), log: None })?;
        for (node, member) in self.processes.nodes.iter().zip(&self.members) {
            let IpAddr::V4(address) = node.host.address() else { continue };
            let role = if member.role.is_empty() { "node" } else { &member.role };
            let log = node.directory.join(MESSAGES);
            std::fs::write(&log, "")?;
            request(&Request::Role { address, role: role.to_owned(), log: Some(log) })?;
        }
        Ok(())
    }

    /// Returns the kinds of messages that the named node has sent, oldest first. A kind that is
    /// still in use appears repeatedly.
    pub(crate) fn messages(&self, name: &str) -> Vec<String> {
        let node = self.processes.nodes.iter().find(|node| node.host.name() == name);
        let list =
            node.and_then(|node| std::fs::read_to_string(node.directory.join(MESSAGES)).ok());
        list.iter().flat_map(|list| list.lines()).map(str::to_owned).collect()
    }
}

/// Returns the addresses with which a node has a connection, or has had one recently. Empty if that
/// cannot be found out.
fn peers_of(host: &dyn Host) -> Vec<Ipv4Addr> {
    if let IpAddr::V4(address) = host.address()
        && host.is_supervised()
    {
        return control::peers(address).unwrap_or_default();
    }
    // An IPv6 socket has the IPv4 address in its last word (proc_net(5)).
    let remote = |line: &str| {
        let (address, _port) = line.split_whitespace().nth(2)?.split_once(':')?;
        let word = u32::from_str_radix(address.get(address.len().checked_sub(8)?..)?, 16).ok()?;
        Some(Ipv4Addr::from(word.to_ne_bytes()))
    };
    let tables = ["tcp", "tcp6"]
        .map(|name| host.read_file(&Path::new(NETWORK_FILES).join(name)).unwrap_or_default());
    String::from_utf8_lossy(&tables.concat()).lines().filter_map(remote).collect()
}
