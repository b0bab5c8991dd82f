//! Partitions, as planned shapes and as the links that they cut.

use labrys_host::CLIENTS;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::target::Target;

/// The topology of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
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
    /// Fewer than a third of the nodes, but at least one, are disconnected. A Byzantine
    /// fault-tolerant system tolerates this.
    MinorityThird,
    /// The largest minority that includes the leader is disconnected. With fewer than five nodes,
    /// that is the leader alone.
    LeaderMinority,
    /// The target nodes are disconnected from the others, but not from each other.
    Apart(Target),
    /// The target nodes can send to the others but receive nothing from them.
    Inbound(Target),
    /// The target nodes can receive from the others but not send to them.
    Outbound(Target),
    /// The target nodes receive no data, but bare TCP acknowledgements pass. They can thus keep
    /// sending. With [`PartitionShape::Inbound`], in contrast, a node soon cannot send either, for
    /// lack of acknowledgements.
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

/// A directed link between two nodes, or between a node and [`CLIENTS`].
#[derive(
    Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(deny_unknown_fields)]
pub struct Link {
    /// Sender.
    pub from: String,
    /// Receiver, on whose side the packets are dropped.
    pub to: String,
}

/// A partition whose links have not been chosen yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlannedCut {
    /// The topology.
    pub shape: PartitionShape,
    /// What the history calls it, e.g. `n1 | n2 n3`. By default, that follows from the shape.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

/// A resolved partition: the links that drop packets.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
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
            PartitionShape::Halves
            | PartitionShape::Bridge
            | PartitionShape::MajoritiesRing
            | PartitionShape::OneWay
            | PartitionShape::MinorityThird
            | PartitionShape::LeaderMinority
            | PartitionShape::DataLinks(_)
            | PartitionShape::Links(_) => None,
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
            PartitionShape::Links(links) | PartitionShape::DataLinks(links) => {
                links.iter().any(|link| link.from == CLIENTS || link.to == CLIENTS)
            }
            PartitionShape::Halves
            | PartitionShape::One
            | PartitionShape::MajorityMinority
            | PartitionShape::Leader
            | PartitionShape::Bridge
            | PartitionShape::MajoritiesRing
            | PartitionShape::OneWay
            | PartitionShape::MinorityThird
            | PartitionShape::LeaderMinority
            | PartitionShape::Apart(_)
            | PartitionShape::Inbound(_)
            | PartitionShape::Outbound(_)
            | PartitionShape::InboundData(_) => false,
        }
    }

    pub(super) fn out_of_range(&self) -> Option<String> {
        let to_itself = self.links()?.iter().find(|link| link.from == link.to)?;
        Some(format!("links: {} is not cut off from itself", to_itself.from))
    }
}
