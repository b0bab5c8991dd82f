//! Partitions: the receiver drops packets from the sender's address ([`super::links`]).
//!
//! Where the testbed can cut client links, the clients are a host called [`CLIENTS`]. Their requests are dropped on the nodes, and the
//! replies are dropped on the clients' host. The rules for replies also match the destination address, because that host has other
//! addresses, which must stay reachable.
//!
//! An `inbound-data` partition drops only TCP segments that carry a payload, and always lets SYNs through. The node can thus still
//! connect, send data and get acknowledgements for it, but it receives no data.

use std::net::IpAddr;

use labrys_seed::Rng;
use rand::seq::IndexedRandom;
use serde::{Deserialize, Serialize};

use super::Fault;
use super::chain::RuleSpec;
use super::injector::{Node, StepError};
use crate::host::Host;
use crate::kinds::{KindSpec, TargetChooser};
use crate::sequences::{flapping, swizzle};
use crate::target::Target;

/// The topology of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PartitionShape {
    /// Two random halves (2 and 3 of 5 nodes) are disconnected.
    Halves,
    /// One random node is isolated.
    One,
    /// A random minority, of several nodes if possible, is disconnected from the rest.
    MajorityMinority,
    /// The leader is isolated, or a random node if no leader is known.
    Leader,
    /// Two halves, and one node that is connected to both.
    Bridge,
    /// Every node receives from a majority, and no two nodes receive from the same majority.
    MajoritiesRing,
    /// Packets from one random side to the other are dropped; the reverse direction works.
    OneWay,
    /// Fewer than a third of the nodes, but at least one, are disconnected. A Byzantine fault-tolerant system tolerates this.
    MinorityThird,
    /// The largest minority that includes the leader is disconnected. With fewer than five nodes, that is the leader alone.
    LeaderMinority,
    /// The target nodes are disconnected from the others, but not from each other.
    Apart(Target),
    /// The target nodes can send to the others but receive nothing from them.
    Inbound(Target),
    /// The target nodes can receive from the others but not send to them.
    Outbound(Target),
    /// The target nodes receive no data, but bare TCP acknowledgements pass. They can thus keep sending. With
    /// [`PartitionShape::Inbound`], in contrast, a node soon cannot send either, for lack of acknowledgements.
    InboundData(Target),
    /// Exactly these links drop data, as in [`PartitionShape::InboundData`].
    DataLinks(Vec<Link>),
    /// Client requests to the target nodes are dropped; replies to earlier requests arrive.
    ClientRequests(Target),
    /// Replies from the target nodes to clients are dropped; requests arrive and take effect.
    ClientReplies(Target),
    /// Clients and the target nodes are disconnected.
    ClientLinks(Target),
    /// Exactly these links drop all packets.
    Links(Vec<Link>),
}

/// The name that stands for all clients as the endpoint of a link. No node may use this name.
pub const CLIENTS: &str = "clients";

/// A directed link between two nodes, or between a node and [`CLIENTS`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Link {
    /// Sender.
    pub from: String,
    /// Receiver, on whose side the packets are dropped.
    pub to: String,
}

/// A partition whose links have not been chosen yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PlannedCut {
    /// The topology.
    pub shape: PartitionShape,
}

/// A resolved partition: the links that drop packets.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cut {
    /// A description, e.g. `n1 | n2 n3`.
    pub description: String,
    /// The links, sorted.
    pub links: Vec<Link>,
    /// Whether only packets with a payload are dropped; see [`PartitionShape::InboundData`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub payload_only: bool,
}

impl PartitionShape {
    /// Returns the target, if the shape has one.
    pub fn target(&self) -> Option<&Target> {
        match self {
            PartitionShape::One => Some(&Target::One),
            PartitionShape::MajorityMinority => Some(&Target::Minority),
            PartitionShape::Leader => Some(&Target::Leader),
            PartitionShape::Apart(target)
            | PartitionShape::Inbound(target)
            | PartitionShape::Outbound(target)
            | PartitionShape::InboundData(target)
            | PartitionShape::ClientRequests(target)
            | PartitionShape::ClientReplies(target)
            | PartitionShape::ClientLinks(target) => Some(target),
            _ => None,
        }
    }

    pub(super) fn with_target(self, target: Target) -> PartitionShape {
        match self {
            PartitionShape::Apart(_) => PartitionShape::Apart(target),
            PartitionShape::Inbound(_) => PartitionShape::Inbound(target),
            PartitionShape::Outbound(_) => PartitionShape::Outbound(target),
            PartitionShape::InboundData(_) => PartitionShape::InboundData(target),
            PartitionShape::ClientRequests(_) => PartitionShape::ClientRequests(target),
            PartitionShape::ClientReplies(_) => PartitionShape::ClientReplies(target),
            PartitionShape::ClientLinks(_) => PartitionShape::ClientLinks(target),
            shape => shape,
        }
    }

    /// Returns the links, if the shape lists them explicitly.
    pub fn links(&self) -> Option<&[Link]> {
        match self {
            PartitionShape::Links(links) | PartitionShape::DataLinks(links) => Some(links),
            _ => None,
        }
    }

    /// Returns whether it cuts links between clients and nodes.
    pub fn cuts_client_links(&self) -> bool {
        match self {
            PartitionShape::ClientRequests(_)
            | PartitionShape::ClientReplies(_)
            | PartitionShape::ClientLinks(_) => true,
            PartitionShape::Links(links) => {
                links.iter().any(|link| link.from == CLIENTS || link.to == CLIENTS)
            }
            _ => false,
        }
    }

    pub(super) fn out_of_range(&self) -> Option<String> {
        let to_itself = self.links().into_iter().flatten().find(|link| link.from == link.to);
        to_itself.map(|link| format!("links: {} is not cut off from itself", link.from))
    }
}

pub(super) const KINDS: &[KindSpec] = &[
    KindSpec::new("partition", "partitions of a random shape", any_partition),
    KindSpec::new("partition-halves", "two random halves", |_, chooser| cut(PartitionShape::Halves, chooser)),
    KindSpec::new("partition-bridge", "two halves that share one node", |_, chooser| {
        cut(PartitionShape::Bridge, chooser)
    }),
    KindSpec::new("partition-ring", "every node sees a different majority", |_, chooser| {
        cut(PartitionShape::MajoritiesRing, chooser)
    }),
    KindSpec::new("partition-one-way", "one random side receives nothing from the other", |_, chooser| {
        cut(PartitionShape::OneWay, chooser)
    }),
    KindSpec::new(
        "partition-minority-third",
        "less than a third of the nodes are isolated from the rest",
        |_, chooser| cut(PartitionShape::MinorityThird, chooser),
    ),
    KindSpec::new(
        "partition-leader-minority",
        "the leader and a minority are isolated from the majority",
        |_, chooser| cut(PartitionShape::LeaderMinority, chooser),
    ),
    KindSpec::new(
        "partition-inbound",
        "nodes receive nothing from the others, but can send to them",
        |rng, chooser| cut(PartitionShape::Inbound(chooser.any(rng)?), chooser),
    )
    .with_stream("partition-deaf"),
    KindSpec::new(
        "partition-inbound-data",
        "nodes receive no data, but TCP acknowledgements pass",
        |rng, chooser| cut(PartitionShape::InboundData(chooser.any(rng)?), chooser),
    )
    .with_stream("partition-muffled"),
    KindSpec::new(
        "partition-outbound",
        "nodes receive from the others, but cannot send to them",
        |rng, chooser| cut(PartitionShape::Outbound(chooser.any(rng)?), chooser),
    )
    .with_stream("partition-mute"),
    KindSpec::new(
        "partition-client-requests",
        "client requests to some nodes are lost (not over ssh)",
        |rng, chooser| Some(Fault::partition(PartitionShape::ClientRequests(chooser.any(rng)?))),
    ),
    KindSpec::new(
        "partition-client-replies",
        "replies to clients are lost; the requests take effect (not over ssh)",
        |rng, chooser| Some(Fault::partition(PartitionShape::ClientReplies(chooser.any(rng)?))),
    ),
    KindSpec::new(
        "partition-client-links",
        "clients and some nodes receive nothing from each other (not over ssh)",
        |rng, chooser| Some(Fault::partition(PartitionShape::ClientLinks(chooser.any(rng)?))),
    ),
    KindSpec::sequence(
        "partition-swizzle",
        "random nodes are isolated one by one, and reconnected in another order",
        swizzle,
    ),
    KindSpec::sequence(
        "partition-flapping",
        "some nodes are repeatedly isolated and reconnected, for 50 to 400 ms each",
        flapping,
    ),
];

/// Returns the shapes that are distinct and non-empty for a cluster of this size.
fn shapes(nodes: usize) -> &'static [PartitionShape] {
    use PartitionShape::{Bridge, Halves, Leader, MajoritiesRing, MajorityMinority, One, OneWay};
    match nodes {
        0 | 1 => &[],
        2 => &[Halves, OneWay],
        _ => &[Halves, One, MajorityMinority, Leader, Bridge, MajoritiesRing, OneWay],
    }
}

fn any_partition(rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let shape = match chooser.target {
        None => shapes(chooser.nodes).choose(rng)?.clone(),
        // `Apart` would give the same partitions for these three targets, but draws more random numbers. Using it here would change the
        // faults that existing seeds generate.
        Some(Target::One) => PartitionShape::One,
        Some(Target::Minority) => PartitionShape::MajorityMinority,
        Some(Target::Leader) => PartitionShape::Leader,
        Some(target) => PartitionShape::Apart(target.clone()),
    };
    cut(shape, chooser)
}

/// Returns `None` for a single node, which has no links.
fn cut(shape: PartitionShape, chooser: &TargetChooser<'_>) -> Option<Fault> {
    (chooser.nodes > 1).then_some(Fault::partition(shape))
}

pub(super) fn rules(node: &Node<'_>, cut: &Cut) -> Result<Vec<RuleSpec>, StepError> {
    let mut rules = Vec::new();
    for link in cut.links.iter().filter(|link| link.to == node.name) {
        let unknown = || format!("unknown sender {}", link.from);
        let sender = node.engine.hosts.get(&link.from).ok_or_else(unknown)?;
        rules.extend(dropped(node.host, sender.address(), cut.payload_only));
    }
    Ok(rules)
}

/// Size of a bare acknowledgement: the IP header and a TCP header with timestamps.
const IPV4_HEADER_BYTES: u16 = 20 + 32;
const IPV6_HEADER_BYTES: u16 = 40 + 32;

/// The TCP packets that count as data. Each entry has an additional iptables match, and the minimum and maximum number of bytes after
/// the headers.
///
/// After a loss, acknowledgements are selective (option 5; RFC 2018), which adds 4 bytes plus 8 for each of one to three blocks.
/// Such acknowledgements must pass: otherwise a sender that has lost two packets never learns that the first one has arrived, and
/// retransmits it forever. A selective acknowledgement that also carries exactly 8 or 16 bytes of payload has the length of one with
/// more blocks, and slips through. Such a payload is smaller than any message between our nodes.
const PAYLOAD_RANGES: [(&str, u16, u16); 4] =
    [(" ! --tcp-option 5", 1, MAX_LENGTH), ("", 13, 19), ("", 21, 27), ("", 29, MAX_LENGTH)];
const MAX_LENGTH: u16 = u16::MAX;

/// Returns the rules with which `receiver` drops packets from `sender`.
pub(super) fn dropped(receiver: &dyn Host, sender: IpAddr, payload_only: bool) -> Vec<RuleSpec> {
    let to = if receiver.name() == CLIENTS { format!(" -d {}", receiver.address()) } else { String::new() };
    if !payload_only {
        return vec![RuleSpec { matches: to, ..RuleSpec::drop(sender) }];
    }
    let header_bytes = if sender.is_ipv4() { IPV4_HEADER_BYTES } else { IPV6_HEADER_BYTES };
    let content = |(option, first, last): (&str, u16, u16)| {
        let (first, last) = (header_bytes.saturating_add(first), header_bytes.saturating_add(last));
        let matches =
            format!("{to} -p tcp -m tcp{option} ! --tcp-flags SYN SYN -m length --length {first}:{last}");
        RuleSpec { matches, ..RuleSpec::drop(sender) }
    };
    PAYLOAD_RANGES.into_iter().map(content).collect()
}
