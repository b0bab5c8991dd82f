//! The network of a machine that the system under test shares with other programs.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The program that changes a machine's packet filter.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Firewall {
    /// `iptables` and `ip6tables`, with either back end.
    #[default]
    Iptables,
    /// `nft`.
    Nft,
}

/// What tells a node's packets from others on its machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct SharedNetwork {
    /// Whether the filter is in the node's own network namespace, which then has all `addresses`.
    #[serde(default)]
    pub is_container: bool,
    /// How to filter them.
    pub firewall: Firewall,
    /// The addresses of the machine, and of the node's container if it has one. Another machine may
    /// have some of them too.
    pub addresses: BTreeSet<IpAddr>,
    /// The addresses from which the clients may connect.
    pub clients: BTreeSet<IpAddr>,
    /// The TCP ports on which the node listens, and those under which NAT publishes them.
    pub tcp_ports: BTreeSet<u16>,
    /// The same for UDP.
    pub udp_ports: BTreeSet<u16>,
}
