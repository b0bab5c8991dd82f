//! Partitions: the receiver drops what comes from the sender's address ([`super::links`]).
//!
//! Clients have an address of their own, and are a host called [`CLIENTS`] where the testbed can cut their links: what they send
//! is dropped on the nodes, what is sent to their address on that host, where others may have addresses, too.
//!
//! Of a node with the fault `inbound-data` only packets with content are dropped: TCP segments beyond the head with its usual
//! options, but for those that open a connection. What that node sends is still acknowledged, and so arrives; what is sent to it
//! does not.

use std::net::IpAddr;

use labrys_seed::Rng;
use rand::seq::IndexedRandom;
use serde::{Deserialize, Serialize};

use super::Fault;
use super::chain::Wanted;
use super::injector::{Node, Problem};
use crate::host::Host;
use crate::kinds::{Aim, Row};
use crate::sequences::{flapping, swizzle};
use crate::target::Target;

/// How the nodes are cut off from each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PartitionShape {
    /// Two random halves (of 5: 2 and 3) that do not receive from each other.
    Halves,
    /// One random node is alone.
    One,
    /// A random minority (of more than one node where the cluster allows it) is apart from the rest.
    MajorityMinority,
    /// The leader is alone; one random node if nobody is known to lead.
    Leader,
    /// Two halves, and one node that is connected with both.
    Bridge,
    /// Every node receives from a majority, no two nodes from the same one.
    MajoritiesRing,
    /// Packets from one random side to the other are lost, those in the other direction arrive.
    OneWay,
    /// A random third at most, as a byzantine fault-tolerant system tolerates it: less than a third, at least one node.
    MinorityThird,
    /// The leader with as many random others as still make a minority; of fewer than five nodes, the leader alone.
    LeaderMinority,
    /// The target nodes are cut off from the others, and connected with each other.
    Apart(Target),
    /// The target nodes receive nothing from the others, and can still send to them.
    Inbound(Target),
    /// The others receive nothing from the target nodes, and can still send to them.
    Outbound(Target),
    /// The target nodes receive no data from the others, but can send: packets with content are lost, the kernel's bare
    /// acknowledgements pass. Over TCP that is what [`PartitionShape::Inbound`] is not for long: without acknowledgements a node
    /// can soon send no more.
    InboundData(Target),
    /// Exactly these links, as of [`PartitionShape::InboundData`].
    DataLinks(Vec<Link>),
    /// Clients' requests to the target nodes are lost; replies to requests of before arrive.
    ClientRequests(Target),
    /// Replies of the target nodes to clients are lost; requests arrive, and take effect.
    ClientReplies(Target),
    /// Clients and the target nodes receive nothing from each other.
    ClientLinks(Target),
    /// Exactly these links.
    Links(Vec<Link>),
}

/// In links, whoever runs the clients, all together. No node is called so.
pub const CLIENTS: &str = "clients";

/// A directed link between two nodes, by name, or between a node and [`CLIENTS`]: what `from` sends to `to`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Link {
    /// Sender.
    pub from: String,
    /// Receiver, on whose side the packets are dropped.
    pub to: String,
}

/// A partition whose links are still to be chosen.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PlannedCut {
    /// Which links.
    pub shape: PartitionShape,
}

/// A partition: links that drop everything.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cut {
    /// For people: `n1 | n2 n3`.
    pub description: String,
    /// In order.
    pub links: Vec<Link>,
    /// Only packets with content are dropped: see [`PartitionShape::InboundData`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub content_only: bool,
}

impl PartitionShape {
    /// The target, if it has one.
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

    pub(super) fn aimed_at(self, target: Target) -> PartitionShape {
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

    /// The links, where exactly these are meant.
    pub fn links(&self) -> Option<&[Link]> {
        match self {
            PartitionShape::Links(links) | PartitionShape::DataLinks(links) => Some(links),
            _ => None,
        }
    }

    /// Whether it is about links between clients and nodes.
    pub fn is_of_clients(&self) -> bool {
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

pub(super) const KINDS: &[Row] = &[
    Row::new("partition", "links between nodes are cut, in every shape", any_partition),
    Row::new("partition-halves", "two random halves", |_, aim| cut(PartitionShape::Halves, aim)),
    Row::new("partition-bridge", "two halves that share one node", |_, aim| cut(PartitionShape::Bridge, aim)),
    Row::new("partition-ring", "every node sees a majority, no two the same one", |_, aim| {
        cut(PartitionShape::MajoritiesRing, aim)
    }),
    Row::new("partition-one-way", "one random side receives nothing from the other", |_, aim| {
        cut(PartitionShape::OneWay, aim)
    }),
    Row::new("partition-minority-third", "less than a third of the nodes apart from the others", |_, aim| {
        cut(PartitionShape::MinorityThird, aim)
    }),
    Row::new("partition-leader-minority", "the leader with a minority apart from the majority", |_, aim| {
        cut(PartitionShape::LeaderMinority, aim)
    }),
    Row::new(
        "partition-inbound",
        "nodes receive nothing from the others, but can send to them",
        |rng, aim| cut(PartitionShape::Inbound(aim.any(rng)?), aim),
    )
    .streaming("partition-deaf"),
    Row::new("partition-inbound-data", "the same, but bare acknowledgements of TCP pass", |rng, aim| {
        cut(PartitionShape::InboundData(aim.any(rng)?), aim)
    })
    .streaming("partition-muffled"),
    Row::new("partition-outbound", "nodes receive from the others, but cannot send to them", |rng, aim| {
        cut(PartitionShape::Outbound(aim.any(rng)?), aim)
    })
    .streaming("partition-mute"),
    Row::new(
        "partition-client-requests",
        "requests of clients to some nodes are lost (not with --testbed ssh)",
        |rng, aim| Some(Fault::partition(PartitionShape::ClientRequests(aim.any(rng)?))),
    ),
    Row::new(
        "partition-client-replies",
        "replies of nodes to clients are lost; the requests take effect (not with --testbed ssh)",
        |rng, aim| Some(Fault::partition(PartitionShape::ClientReplies(aim.any(rng)?))),
    ),
    Row::new(
        "partition-client-links",
        "clients and some nodes receive nothing from each other (not with --testbed ssh)",
        |rng, aim| Some(Fault::partition(PartitionShape::ClientLinks(aim.any(rng)?))),
    ),
    Row::sequence(
        "partition-swizzle",
        "a random set of nodes cut off one by one, and let back in another order",
        swizzle,
    ),
    Row::sequence(
        "partition-flapping",
        "some nodes cut off and let back again and again, for 50 to 400 ms each",
        flapping,
    ),
];

/// Every shape that cuts something in a cluster of this size without standing in for another one.
fn shapes(nodes: usize) -> &'static [PartitionShape] {
    use PartitionShape::{Bridge, Halves, Leader, MajoritiesRing, MajorityMinority, One, OneWay};
    match nodes {
        0 | 1 => &[],
        2 => &[Halves, OneWay],
        _ => &[Halves, One, MajorityMinority, Leader, Bridge, MajoritiesRing, OneWay],
    }
}

fn any_partition(rng: &mut Rng, aim: &Aim<'_>) -> Option<Fault> {
    let shape = match aim.target {
        None => shapes(aim.nodes).choose(rng)?.clone(),
        // These draw less than the general one: their seeds have always had these faults.
        Some(Target::One) => PartitionShape::One,
        Some(Target::Minority) => PartitionShape::MajorityMinority,
        Some(Target::Leader) => PartitionShape::Leader,
        Some(target) => PartitionShape::Apart(target.clone()),
    };
    cut(shape, aim)
}

/// A single node has no links to others.
fn cut(shape: PartitionShape, aim: &Aim<'_>) -> Option<Fault> {
    (aim.nodes > 1).then_some(Fault::partition(shape))
}

pub(super) fn rules(node: &Node<'_>, cut: &Cut) -> Result<Vec<Wanted>, Problem> {
    let mut rules = Vec::new();
    for link in cut.links.iter().filter(|link| link.to == node.name) {
        let unknown = || format!("unknown node {} to be cut off from", link.from);
        let sender = node.engine.hosts.get(&link.from).ok_or_else(unknown)?;
        rules.extend(dropped(node.host, sender.address(), cut.content_only));
    }
    Ok(rules)
}

/// The heads of IP and TCP with a time stamp, which is all that there is of a bare acknowledgement.
const IPV4_HEADS_BYTES: u16 = 20 + 32;
const IPV6_HEADS_BYTES: u16 = 40 + 32;

/// Packets of TCP that open no connection and have so many bytes beyond the heads (first to last): what is said, and not the acknowledgements of it.
///
/// While anything is missing, every acknowledgement is a selective one (option 5; RFC 2018), which is longer by 4 bytes and 8 more for each of
/// one to three blocks. These must pass, too: without them a sender that has lost two packets never hears that the first one has arrived at last,
/// and repeats it for ever. So may what says just 8 or 16 bytes at such a moment, which is less than any message between our nodes.
const CONTENT: [(&str, u16, u16); 4] =
    [(" ! --tcp-option 5", 1, LONGEST), ("", 13, 19), ("", 21, 27), ("", 29, LONGEST)];
const LONGEST: u16 = u16::MAX;

/// What `receiver` is to drop of a sender.
pub(super) fn dropped(receiver: &dyn Host, sender: IpAddr, content_only: bool) -> Vec<Wanted> {
    let to = if receiver.name() == CLIENTS { format!(" -d {}", receiver.address()) } else { String::new() };
    if !content_only {
        return vec![Wanted { matches: to, ..Wanted::drop(sender) }];
    }
    let heads_bytes = if sender.is_ipv4() { IPV4_HEADS_BYTES } else { IPV6_HEADS_BYTES };
    let content = |(option, first, last): (&str, u16, u16)| {
        let (first, last) = (heads_bytes.saturating_add(first), heads_bytes.saturating_add(last));
        let matches =
            format!("{to} -p tcp -m tcp{option} ! --tcp-flags SYN SYN -m length --length {first}:{last}");
        Wanted { matches, ..Wanted::drop(sender) }
    };
    CONTENT.into_iter().map(content).collect()
}
