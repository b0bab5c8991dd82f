//! Partitions: their topologies ([`cut`]), and the rules with which a receiver drops packets from a
//! sender's address ([`rules`]). [`super::links`] installs the rules.
//!
//! The clients are a host called [`CLIENTS`].
//!
//! An `inbound-data` partition drops only TCP segments that carry a payload, and always lets SYNs
//! through. The node can thus still connect, send data and get acknowledgements for it, but it
//! receives no data.

use std::collections::BTreeSet;
use std::net::IpAddr;

use labrys_faults::types::{Cut, Link, PartitionShape, Quantity, Target, largest_minority};
use labrys_host::CLIENTS;
use labrys_seed::Rng;
use labrys_sort::SharedSort as _;
use rand::Rng as _;

use super::firewall::{Payload, Rule};
use super::injector::{Node, StepError};
use super::traffic::{self, LinkRule};
use super::view::{Positions, View, names, shuffled, targets};

/// Chooses the links that a partition of this shape cuts. Pure; O(n²) for n nodes.
pub(super) fn cut(shape: &PartitionShape, view: &View, rng: &mut Rng) -> Cut {
    let payload_only =
        matches!(shape, PartitionShape::InboundData(_) | PartitionShape::DataLinks(_));
    if let PartitionShape::Links(links) | PartitionShape::DataLinks(links) = shape {
        let exists = |name: &String| view.nodes.contains(name) || name == CLIENTS;
        let known = |link: &&Link| exists(&link.from) && exists(&link.to);
        let links: Vec<Link> = links.iter().filter(known).cloned().collect();
        let words = links.iter().map(|link| format!("{} -x-> {}", link.from, link.to));
        let description = words.collect::<Vec<_>>().join(", ");
        return Cut { description, links, payload_only };
    }
    let sides = sides(shape, view, rng);
    Cut {
        description: sides.description(&view.nodes),
        links: sides.links(&view.nodes),
        payload_only,
    }
}

/// The topology of a resolved partition.
enum Sides {
    /// No link is cut.
    Nothing,
    /// Two disconnected sides.
    Two(Positions, Positions),
    /// Two disconnected sides, and a node that is connected to both.
    Bridge(Positions, usize, Positions),
    /// Nodes in ring order, and the distances at which they are connected.
    Ring(Vec<usize>, BTreeSet<usize>),
    /// Packets from the first side to the second are dropped.
    OneWay(Positions, Positions),
    /// Client requests to the nodes in `requests` are dropped, and so are replies from the nodes in
    /// `replies`.
    Clients { requests: Positions, replies: Positions },
}

impl Sides {
    fn links(&self, nodes: &[String]) -> Vec<Link> {
        let mut links = BTreeSet::new();
        let mut add = |from: usize, to: usize| {
            links.insert(Link { from: nodes[from].clone(), to: nodes[to].clone() });
        };
        match self {
            Sides::Nothing => {}
            Sides::Two(left, right) | Sides::Bridge(left, _, right) => {
                pairs(left, right, |one, other| {
                    add(one, other);
                    add(other, one);
                })
            }
            Sides::OneWay(left, right) => pairs(left, right, add),
            Sides::Clients { requests, replies } => {
                let name = |position: &usize| nodes[*position].clone();
                links.extend(
                    requests.iter().map(|to| Link { from: CLIENTS.to_owned(), to: name(to) }),
                );
                links.extend(
                    replies.iter().map(|from| Link { from: name(from), to: CLIENTS.to_owned() }),
                );
            }
            Sides::Ring(ring, distances) => {
                for (from, from_node) in ring.iter().enumerate() {
                    for (to, to_node) in ring.iter().enumerate() {
                        let distance = from.abs_diff(to).min(ring.len() - from.abs_diff(to));
                        if distance > 0 && !distances.contains(&distance) {
                            add(*from_node, *to_node);
                        }
                    }
                }
            }
        }
        links.into_iter().collect()
    }

    fn description(&self, nodes: &[String]) -> String {
        let side = |positions: &Positions| names(positions, nodes).join(" ");
        match self {
            Sides::Nothing => "nothing to cut".to_owned(),
            Sides::Two(left, right) => format!("{} | {}", side(left), side(right)),
            Sides::Bridge(left, bridge, right) => {
                format!("{} | {} bridged by {}", side(left), side(right), nodes[*bridge])
            }
            Sides::OneWay(left, right) => format!("{} -x-> {}", side(left), side(right)),
            Sides::Clients { requests, replies } => match (requests.is_empty(), replies.is_empty())
            {
                (true, true) => "nothing to cut".to_owned(),
                (false, true) => format!("{CLIENTS} -x-> {}", side(requests)),
                (true, false) => format!("{} -x-> {CLIENTS}", side(replies)),
                (false, false) => format!("{CLIENTS} | {}", side(requests)),
            },
            Sides::Ring(ring, distances) => {
                let order: Vec<&str> =
                    ring.iter().map(|position| nodes[*position].as_str()).collect();
                let reach: Vec<String> = distances.iter().map(ToString::to_string).collect();
                format!("ring {}, hearing at distance {}", order.join(" "), reach.join(" "))
            }
        }
    }
}

fn pairs(left: &Positions, right: &Positions, mut visit: impl FnMut(usize, usize)) {
    for one in left {
        for other in right {
            visit(*one, *other);
        }
    }
}

fn sides(shape: &PartitionShape, view: &View, rng: &mut Rng) -> Sides {
    let count = view.nodes.len();
    if let Some(cut) = clients_cut(shape, view, rng) {
        return cut;
    }
    if count < 2 {
        return Sides::Nothing;
    }
    let mut order = shuffled(count, rng);
    if let Some(group) = view.random_group(2, rng)
        && rng.random_bool(0.5)
    {
        order.retain(|position| group.contains(position));
    }
    let count = order.len();
    match shape {
        PartitionShape::Halves => split(&order, count / 2),
        PartitionShape::One => split(&order, 1),
        PartitionShape::MajorityMinority | PartitionShape::LeaderMinority => {
            if *shape == PartitionShape::LeaderMinority {
                let names = order.iter().map(|position| view.nodes[*position].clone()).collect();
                let of_group = Target::Of(Quantity::Leader, Box::new(Target::Named(names)));
                let leader = targets(
                    if count == view.nodes.len() { &Target::Leader } else { &of_group },
                    view,
                    rng,
                );
                order.shared_sort_by_key(|position| !leader.contains(position));
            }
            let largest = largest_minority(count);
            split(&order, rng.random_range(largest.min(2)..=largest))
        }
        PartitionShape::Leader => apart(&Target::Leader, view, rng),
        PartitionShape::Apart(target) => apart(target, view, rng),
        PartitionShape::Inbound(target) | PartitionShape::InboundData(target) => {
            one_way(apart(target, view, rng), true)
        }
        PartitionShape::Outbound(target) => one_way(apart(target, view, rng), false),
        PartitionShape::MinorityThird => split(&order, (count.div_ceil(3) - 1).max(1)),
        PartitionShape::Bridge | PartitionShape::MajoritiesRing if count == 2 => split(&order, 1),
        PartitionShape::Bridge => bridge(&order),
        PartitionShape::MajoritiesRing if count == 3 => bridge(&order),
        PartitionShape::MajoritiesRing => Sides::Ring(order, ring_distances(count)),
        PartitionShape::OneWay => one_way(split(&order, rng.random_range(1..count)), false),
        // Already handled: explicit links by the caller, and client links at the top of this
        // function.
        PartitionShape::Links(_)
        | PartitionShape::DataLinks(_)
        | PartitionShape::ClientRequests(_)
        | PartitionShape::ClientReplies(_)
        | PartitionShape::ClientLinks(_) => Sides::Nothing,
    }
}

fn clients_cut(shape: &PartitionShape, view: &View, rng: &mut Rng) -> Option<Sides> {
    let (requests, replies) = match shape {
        PartitionShape::ClientRequests(_) => (true, false),
        PartitionShape::ClientReplies(_) => (false, true),
        PartitionShape::ClientLinks(_) => (true, true),
        _ => return None,
    };
    let chosen_nodes = targets(shape.target()?, view, rng);
    let nodes_if = |is_cut: bool| if is_cut { chosen_nodes.clone() } else { Positions::new() };
    Some(Sides::Clients { requests: nodes_if(requests), replies: nodes_if(replies) })
}

/// Makes a two-sided cut one-way. Drops the packets to the first side if `first_receives_nothing`
/// is set, and otherwise the packets to the second side.
fn one_way(cut: Sides, first_receives_nothing: bool) -> Sides {
    match cut {
        Sides::Two(first, second) if first_receives_nothing => Sides::OneWay(second, first),
        Sides::Two(first, second) => Sides::OneWay(first, second),
        other => other,
    }
}

/// Separates the target from the other nodes.
fn apart(target: &Target, view: &View, rng: &mut Rng) -> Sides {
    let apart = targets(target, view, rng);
    let rest: Positions =
        (0..view.nodes.len()).filter(|position| !apart.contains(position)).collect();
    if apart.is_empty() || rest.is_empty() { Sides::Nothing } else { Sides::Two(apart, rest) }
}

/// Separates the first `at` nodes of `order` from the rest.
fn split(order: &[usize], at: usize) -> Sides {
    let (left, right) = order.split_at(at);
    Sides::Two(left.iter().copied().collect(), right.iter().copied().collect())
}

/// Builds a bridge topology with `order[0]` as the bridge.
fn bridge(order: &[usize]) -> Sides {
    let (left, right) = order[1..].split_at((order.len() - 1) / 2);
    Sides::Bridge(left.iter().copied().collect(), order[0], right.iter().copied().collect())
}

/// Returns the distances at which nodes on a ring of `count >= 4` are connected, so that each node
/// sees the smallest majority that symmetric links allow, and no two nodes see the same majority.
///
/// An odd number of neighbours cannot be split evenly between both directions. If `count` is even,
/// the remaining neighbour is the opposite node on the ring. If `count` is odd, each direction gets
/// one more neighbour.
fn ring_distances(count: usize) -> BTreeSet<usize> {
    let others = count / 2;
    let mut distances: BTreeSet<usize> = (1..=others / 2).collect();
    if others % 2 == 1 {
        distances.insert(if count.is_multiple_of(2) { count / 2 } else { others / 2 + 1 });
    }
    distances
}

/// Returns the rules that a node needs for its part of a cut.
pub(super) fn rules(node: &Node<'_>, cut: &Cut) -> Result<Vec<LinkRule>, StepError> {
    let actions = |address| dropped(address, cut.payload_only);
    let mut rules = Vec::new();
    for link in cut.links.iter().filter(|link| traffic::filtering_host(node.run, link) == node.name)
    {
        rules.extend(traffic::own(node, link, actions)?);
        rules.extend(traffic::others(node, link, actions)?);
    }
    Ok(rules)
}

/// Size of a bare acknowledgement: the IP header and a TCP header with timestamps.
const IPV4_HEADER_BYTES: u16 = 20 + 32;
const IPV6_HEADER_BYTES: u16 = 40 + 32;

/// The TCP packets that count as data. Each entry has [`Payload::spares_sack`], and the minimum and
/// maximum number of bytes after the headers.
///
/// After a loss, acknowledgements are selective (option 5; RFC 2018), which adds 4 bytes plus 8 for
/// each of one to three blocks. Such acknowledgements must pass: otherwise a sender that has lost
/// two packets never learns that the first one has arrived, and retransmits it forever. A selective
/// acknowledgement that also carries exactly 8 or 16 bytes of payload has the length of one with
/// more blocks, and slips through. Such a payload is smaller than any message between our nodes.
const PAYLOAD_RANGES: [(bool, u16, u16); 4] =
    [(true, 1, MAX_LENGTH), (false, 13, 19), (false, 21, 27), (false, 29, MAX_LENGTH)];
const MAX_LENGTH: u16 = u16::MAX;

/// Returns the rules of a cut for the IP version of `address`, yet without addresses.
pub(super) fn dropped(address: IpAddr, payload_only: bool) -> Vec<Rule> {
    if !payload_only {
        return vec![Rule::default()];
    }
    let header_bytes = if address.is_ipv4() { IPV4_HEADER_BYTES } else { IPV6_HEADER_BYTES };
    let rule = |(spares_sack, first, last): (bool, u16, u16)| {
        let length_bytes = header_bytes.saturating_add(first)..=header_bytes.saturating_add(last);
        Rule { payload: Some(Payload { length_bytes, spares_sack }), ..Rule::default() }
    };
    PAYLOAD_RANGES.map(rule).into()
}
