//! Resolution: a fault with symbolic targets and a view of the cluster in, the nodes and directed links that it hits out.
//!
//! Pure; all randomness comes from the stream handed in. O(n²) for n nodes, which is the size of the answer.
//!
//! What cannot be had in a small cluster is replaced by what comes nearest, so that a resolved fault does something
//! wherever it can: see [`resolve`].

use std::collections::{BTreeMap, BTreeSet};

use labrys_seed::{Rng, Seed};
use rand::Rng as _;
use rand::seq::{IndexedRandom, SliceRandom};

use crate::commands::{Failpoint, NodeCommandName};
use crate::faults::{CLIENTS, Cut, Fault, Link, Nodes, PartitionShape, PlannedCut};
use crate::planner::Scheduled;
use crate::target::{Operator, Quantity, Target};

/// What is known of the cluster at the moment of a fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The nodes, in the order in which people list them.
    pub nodes: Vec<String>,
    /// Those that believe to lead, the newest term first; none or several while the cluster is in disorder. Names that are not nodes are ignored.
    pub leaders: Vec<String>,
    /// For a step of a sequence: the position of the node that led when the sequence began.
    pub leader_of_sequence: Option<usize>,
    /// The names of the user's own commands.
    pub commands: Vec<String>,
    /// What can be had to happen at named places in the nodes' processes.
    pub failpoints: Vec<Failpoint>,
    /// Those whose disks have rotted in this run, or who have begun on other data, by faults before this one.
    pub corrupted: Vec<String>,
}

/// Resolves the faults of a run, in the order in which they begin, and remembers what later ones depend on.
#[derive(Debug)]
pub struct Resolver {
    rng: Rng,
    /// The nodes whose disks were corrupted, also if that was undone.
    corrupted: BTreeSet<String>,
    /// By the times at which sequences begin: the positions of their leaders.
    leaders: BTreeMap<u64, usize>,
}

impl Resolver {
    /// For the run with this seed.
    pub fn new(seed: Seed) -> Resolver {
        let rng = seed.fork("fault-targets").rng();
        Resolver { rng, corrupted: BTreeSet::new(), leaders: BTreeMap::new() }
    }

    /// As [`resolve`]. Of `view`, what the earlier faults decide is ignored.
    pub fn resolve(&mut self, planned: &Scheduled, view: View) -> Fault<Nodes> {
        let Scheduled { fault, sequence_at_ms, .. } = planned;
        let newest = view.leaders.iter().find_map(|name| view.nodes.iter().position(|node| node == name));
        let leader = || newest.unwrap_or_else(|| self.rng.random_range(0..view.nodes.len().max(1)));
        let leader_of_sequence =
            sequence_at_ms.map(|at_ms| *self.leaders.entry(at_ms).or_insert_with(leader));
        let view = View { leader_of_sequence, corrupted: self.corrupted.iter().cloned().collect(), ..view };
        let resolved = resolve(fault, &view, &mut self.rng);
        self.corrupted.extend(resolved.corrupted_nodes().into_iter().map(str::to_owned));
        resolved
    }
}

/// Decides whom a fault hits.
///
/// - No majority short of everybody exists below three nodes: [`Target::Majority`] is then everybody. The smallest
///   "minority" is one node, also where that is half of the cluster or all of it.
/// - [`Target::Leader`] is one of the known leaders, by chance if several believe to lead; if none does, any node.
/// - [`Target::Followers`] is everybody but the known leaders; if there are none, everybody but one random node.
///   [`Target::NotLeader`] is everybody but the one that [`Target::Leader`] is. The two differ where several believe to lead: an
///   old leader that has not heard of the new one is not a follower, but may be not *the* leader. [`Target::Primaries`] are all
///   known leaders; if there are none, any node.
/// - Where `leader` and `not-leader` stand in one target, the leader is the same in both. What else is random (`one`, a
///   minority) is drawn for each part of a target by itself: `leader + one` may be the leader alone, `leader + one of followers`
///   is two nodes. A combination may be nobody: `leader & followers`.
/// - [`Target::Named`] keeps the names that are nodes, [`Target::Numbers`] the numbers that nodes have.
/// - In a sequence, [`Target::Leader`] is [the same for all steps](View::leader_of_sequence), and numbers count from it: it is `#1`.
/// - Nobody apart from everybody, or everybody from nobody, cuts nothing.
/// - A bridge and a ring of majorities cut nothing below three nodes: halves take their place.
/// - A ring of three nodes is a bridge: each node sees a majority and no two the same one. From four nodes on each node
///   talks, in both directions, to as few of its neighbours on a random ring as make a majority; where parity forbids
///   exactly a majority on both sides (7, 11, 15 … nodes), to one more.
/// - [`NodeCommandName::AnyCommand`] is one of the user's commands, and stays itself, which nobody understands, where there is
///   none.
/// - [`NodeCommandName::AnyFailpoint`] is one of those that the system has, in the same way.
/// - A single node has no links: nothing is cut.
/// - Corruption, and restarts on other data, keep a quorum of good copies: over the whole run they affect a minority at most (one
///   node, where there is none), unless nodes are named or a majority or all are asked for. Whoever would be one too many is
///   spared, and those that were hit already are hit again instead.
pub fn resolve(fault: &Fault, view: &View, rng: &mut Rng) -> Fault<Nodes> {
    let mut resolved = match fault.clone().aimed(|target| chosen_nodes(&target, view, rng)) {
        Ok(resolved) => resolved,
        Err(PlannedCut { shape }) => return Fault::Partition(links(&shape, view, rng)),
    };
    let loses_data = !resolved.corrupted_nodes().is_empty();
    match &mut resolved {
        Fault::Disk { target, .. } | Fault::Restart { target, .. } if loses_data => {
            let chosen_nodes = std::mem::take(target);
            *target =
                spare_a_quorum(fault.target().expect("all but partitions are aimed"), chosen_nodes, view);
        }
        Fault::Application { command, .. } => {
            let chosen = match command {
                NodeCommandName::AnyCommand => {
                    view.commands.choose(rng).cloned().map(NodeCommandName::Command)
                }
                NodeCommandName::AnyFailpoint => {
                    view.failpoints.choose(rng).cloned().map(NodeCommandName::Failpoint)
                }
                _ => None,
            };
            *command = chosen.unwrap_or_else(|| command.clone());
        }
        _ => {}
    }
    resolved
}

fn links(shape: &PartitionShape, view: &View, rng: &mut Rng) -> Cut {
    let content_only = matches!(shape, PartitionShape::InboundData(_) | PartitionShape::DataLinks(_));
    if let PartitionShape::Links(links) | PartitionShape::DataLinks(links) = shape {
        let is_there = |name: &String| view.nodes.contains(name) || name == CLIENTS;
        let known = |link: &&Link| is_there(&link.from) && is_there(&link.to);
        let links: Vec<Link> = links.iter().filter(known).cloned().collect();
        let words = links.iter().map(|link| format!("{} -x-> {}", link.from, link.to));
        let description = words.collect::<Vec<_>>().join(", ");
        return Cut { description, links, content_only };
    }
    let sides = sides(shape, view, rng);
    Cut { description: sides.description(&view.nodes), links: sides.links(&view.nodes), content_only }
}

fn chosen_nodes(target: &Target, view: &View, rng: &mut Rng) -> Vec<String> {
    names(&targets(target, view, rng), &view.nodes)
}

/// Of the nodes whose disks are to be corrupted, those that may be: see [`resolve`]. After TigerBeetle's fault atlas, which keeps
/// for each block a replica that has it intact; here the block is the whole disk.
fn spare_a_quorum(target: &Target, chosen_nodes: Vec<String>, view: &View) -> Vec<String> {
    if matches!(target, Target::Named(_) | Target::Majority | Target::All) {
        return chosen_nodes;
    }
    let mut corrupted: BTreeSet<&String> =
        view.corrupted.iter().filter(|node| view.nodes.contains(node)).collect();
    let most = largest_minority(view.nodes.len());
    let mut nodes = Vec::new();
    for node in &chosen_nodes {
        if corrupted.contains(node) || corrupted.len() < most {
            corrupted.insert(node);
            nodes.push(node.clone());
        }
    }
    if nodes.is_empty() && matches!(target, Target::One | Target::Minority) {
        nodes.extend(corrupted.into_iter().take(chosen_nodes.len()).cloned());
    }
    nodes
}

/// Positions of nodes in the view, in its order.
type Positions = BTreeSet<usize>;

/// Who is cut off from whom.
enum Sides {
    /// Nobody from anybody.
    Nothing,
    /// Two sides that do not receive from each other.
    Two(Positions, Positions),
    /// Two sides, and a node that is connected with both.
    Bridge(Positions, usize, Positions),
    /// Nodes in the order of a ring, each hearing only those at these distances on it, and itself.
    Ring(Vec<usize>, BTreeSet<usize>),
    /// What the first side sends to the second one is lost.
    OneWay(Positions, Positions),
    /// What clients send to these, and what these send to clients, is lost.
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
            Sides::Two(left, right) | Sides::Bridge(left, _, right) => pairs(left, right, |one, other| {
                add(one, other);
                add(other, one);
            }),
            Sides::OneWay(left, right) => pairs(left, right, add),
            Sides::Clients { requests, replies } => {
                let name = |position: &usize| nodes[*position].clone();
                links.extend(requests.iter().map(|to| Link { from: CLIENTS.to_owned(), to: name(to) }));
                links.extend(replies.iter().map(|from| Link { from: name(from), to: CLIENTS.to_owned() }));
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
            Sides::Clients { requests, replies } => match (requests.is_empty(), replies.is_empty()) {
                (true, true) => "nothing to cut".to_owned(),
                (false, true) => format!("{CLIENTS} -x-> {}", side(requests)),
                (true, false) => format!("{} -x-> {CLIENTS}", side(replies)),
                (false, false) => format!("{CLIENTS} | {}", side(requests)),
            },
            Sides::Ring(ring, distances) => {
                let order: Vec<&str> = ring.iter().map(|position| nodes[*position].as_str()).collect();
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
    match shape {
        PartitionShape::Halves => split(&order, count / 2),
        PartitionShape::One => split(&order, 1),
        PartitionShape::MajorityMinority | PartitionShape::LeaderMinority => {
            if *shape == PartitionShape::LeaderMinority {
                let leader = targets(&Target::Leader, view, rng);
                order.sort_by_key(|position| !leader.contains(position));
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
        // Need no view, or are none between nodes.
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
    let if_so = |is_cut: bool| if is_cut { chosen_nodes.clone() } else { Positions::new() };
    Some(Sides::Clients { requests: if_so(requests), replies: if_so(replies) })
}

/// Of two sides only one does not receive from the other: the first one if `first_receives_nothing`, else the second.
fn one_way(cut: Sides, first_receives_nothing: bool) -> Sides {
    match cut {
        Sides::Two(first, second) if first_receives_nothing => Sides::OneWay(second, first),
        Sides::Two(first, second) => Sides::OneWay(first, second),
        other => other,
    }
}

/// Those that are aimed at on one side, the others on the other.
fn apart(target: &Target, view: &View, rng: &mut Rng) -> Sides {
    let apart = targets(target, view, rng);
    let rest: Positions = (0..view.nodes.len()).filter(|position| !apart.contains(position)).collect();
    if apart.is_empty() || rest.is_empty() { Sides::Nothing } else { Sides::Two(apart, rest) }
}

/// The first `at` of the order on one side, the others on the other.
fn split(order: &[usize], at: usize) -> Sides {
    let (left, right) = order.split_at(at);
    Sides::Two(left.iter().copied().collect(), right.iter().copied().collect())
}

/// The first node of the order is the bridge.
fn bridge(order: &[usize]) -> Sides {
    let (left, right) = order[1..].split_at((order.len() - 1) / 2);
    Sides::Bridge(left.iter().copied().collect(), order[0], right.iter().copied().collect())
}

/// At which distances on a ring of `count >= 4` nodes a node receives from others, so that with itself they are a majority, as
/// small a one as links that work in both directions allow, and never the same one as another node.
///
/// An odd number of others cannot be spread evenly to both sides: with an even `count` the node opposite makes up for it,
/// with an odd one the next node on both sides does.
fn ring_distances(count: usize) -> BTreeSet<usize> {
    let others = count / 2;
    let mut distances: BTreeSet<usize> = (1..=others / 2).collect();
    if others % 2 == 1 {
        distances.insert(if count.is_multiple_of(2) { count / 2 } else { others / 2 + 1 });
    }
    distances
}

/// At least one.
pub(crate) fn largest_minority(count: usize) -> usize {
    (count.saturating_sub(1) / 2).max(1)
}

fn targets(target: &Target, view: &View, rng: &mut Rng) -> Positions {
    let count = view.nodes.len();
    if count == 0 {
        return Positions::new();
    }
    let leaders = (0..count).filter(|position| view.leaders.contains(&view.nodes[*position])).collect();
    let leader = view.leader_of_sequence;
    Choice { nodes: &view.nodes, leaders, leader, first: leader.unwrap_or(0), rng }.of(target)
}

/// The choice of the nodes of one target.
struct Choice<'a> {
    nodes: &'a [String],
    /// Those that are known.
    leaders: Vec<usize>,
    /// The one that was chosen, for the whole target.
    leader: Option<usize>,
    /// The one that has the number 1.
    first: usize,
    rng: &'a mut Rng,
}

impl Choice<'_> {
    fn of(&mut self, target: &Target) -> Positions {
        let count = self.nodes.len();
        let all = || -> Positions { (0..count).collect() };
        match target {
            Target::One => self.some_of(Quantity::One, all()),
            Target::Minority => self.some_of(Quantity::Minority, all()),
            Target::Majority if count >= 3 => self.some_of(Quantity::Majority, all()),
            Target::Majority | Target::All => all(),
            Target::Leader => Positions::from([self.leader()]),
            Target::NotLeader => {
                let leader = self.leader();
                (0..count).filter(|position| *position != leader).collect()
            }
            Target::Primaries if self.leaders.is_empty() => some(1, count, self.rng),
            Target::Primaries => self.leaders.iter().copied().collect(),
            Target::Followers if self.leaders.is_empty() => some(count - 1, count, self.rng),
            Target::Followers => (0..count).filter(|position| !self.leaders.contains(position)).collect(),
            Target::Named(named) => {
                (0..count).filter(|position| named.contains(&self.nodes[*position])).collect()
            }
            Target::Numbers(numbers) => {
                let known = numbers.iter().filter(|number| (1..=count).contains(number));
                known.map(|number| (self.first + number - 1) % count).collect()
            }
            Target::Of(quantity, of) => {
                let of = self.of(of);
                self.some_of(*quantity, of)
            }
            Target::Combined(first, operator, second) => {
                let (first, second) = (self.of(first), self.of(second));
                match operator {
                    Operator::Union => &first | &second,
                    Operator::Intersection => &first & &second,
                    Operator::Without => &first - &second,
                }
            }
        }
    }

    /// Always the same one.
    fn leader(&mut self) -> usize {
        if let Some(leader) = self.leader {
            return leader;
        }
        let leader = match self.leaders.choose(self.rng) {
            Some(leader) => *leader,
            None => some(1, self.nodes.len(), self.rng).first().copied().unwrap_or(0),
        };
        self.leader = Some(leader);
        leader
    }

    fn some_of(&mut self, quantity: Quantity, of: Positions) -> Positions {
        let count = self.nodes.len();
        let how_many = match quantity {
            _ if of.is_empty() => return of,
            Quantity::One => 1,
            Quantity::Minority => self.rng.random_range(1..=largest_minority(count).min(of.len())),
            Quantity::Majority => {
                let smallest = (count / 2 + 1).min(of.len());
                // Not all of the cluster, unless it has no smaller majority.
                self.rng.random_range(smallest..=of.len().min(count - 1).max(smallest))
            }
            Quantity::All => of.len(),
        };
        let mut order: Vec<usize> = of.into_iter().collect();
        order.shuffle(self.rng);
        order.into_iter().take(how_many).collect()
    }
}

fn some(how_many: usize, count: usize, rng: &mut Rng) -> Positions {
    shuffled(count, rng).into_iter().take(how_many).collect()
}

fn shuffled(count: usize, rng: &mut Rng) -> Vec<usize> {
    let mut order: Vec<usize> = (0..count).collect();
    order.shuffle(rng);
    order
}

fn names(positions: &Positions, nodes: &[String]) -> Vec<String> {
    positions.iter().map(|position| nodes[*position].clone()).collect()
}

#[cfg(test)]
mod tests;
