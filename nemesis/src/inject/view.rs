//! [`View`]: what is known about the cluster when a fault starts, and the nodes that a target
//! selects in it. Pure.

use std::collections::BTreeSet;

use labrys_faults::types::{
    Group, Link, Operator, Quantity, Target, largest_minority, sequence_groups,
};
use labrys_host::{Failpoint, NodeCommandName};
use labrys_seed::Rng;
use labrys_sort::SharedSort as _;
use rand::RngExt as _;
use rand::seq::{IndexedRandom, SliceRandom};

/// The known state of the cluster when a fault starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The node names, in display order.
    pub nodes: Vec<String>,
    /// The nodes that claim to be leader, newest term first. There may be none or several. Unknown
    /// names are ignored.
    pub leaders: Vec<String>,
    /// If the fault is a step of a sequence, the index in `nodes` of the node that was the leader
    /// when the sequence started.
    pub leader_of_sequence: Option<usize>,
    /// The names of the user-defined commands.
    pub commands: Vec<String>,
    /// The [standard commands](NodeCommandName::STANDARD) that the system supports.
    pub standard_commands: Vec<NodeCommandName>,
    /// Failpoints that the system supports.
    pub failpoints: Vec<Failpoint>,
    /// Nodes that other faults keep down.
    pub down: Vec<String>,
    /// Nodes whose data an earlier fault corrupted or replaced.
    pub corrupted: Vec<String>,
    /// The replication groups. Empty if the system declares none.
    pub groups: Vec<Group>,
    /// The links between nodes that are known to be in use. Empty if any may be.
    pub used_links: BTreeSet<Link>,
}

impl View {
    /// Returns the index of the leader for a new sequence.
    ///
    /// If `sequence_groups` returns any groups, one of them is chosen at random, and the result is
    /// the leader of that group. Otherwise the result is the leader of the cluster. If no leader is
    /// known, the result is a random node of that group or cluster.
    ///
    /// The leader of the `last` sequence counts only if no other node leads. It may not have
    /// noticed yet that it was replaced.
    pub(super) fn leader_for_sequence(&self, last: Option<&str>, rng: &mut Rng) -> usize {
        let group = sequence_groups(&self.groups)
            .choose(rng)
            .map(|group| self.positions(group).into_iter().collect::<Vec<_>>());
        let nodes = group.unwrap_or_else(|| (0..self.nodes.len().max(1)).collect());
        let position =
            |name| nodes.iter().copied().find(|position| self.nodes.get(*position) == Some(name));
        let (stale, others): (Vec<_>, Vec<_>) =
            self.leaders.iter().partition(|name| Some(name.as_str()) == last);
        others
            .into_iter()
            .chain(stale)
            .find_map(position)
            .unwrap_or_else(|| nodes[rng.random_range(0..nodes.len())])
    }

    /// Returns the indices of the nodes that the targets `#1`, `#2`, … refer to.
    ///
    /// `#1` is the sequence's leader or, outside a sequence, the first node. The other nodes follow
    /// in display order, wrapping around. If `#1` is in a group, the nodes of that group come
    /// before all other nodes.
    pub(super) fn numbered(&self) -> Vec<usize> {
        let count = self.nodes.len();
        let first = self.leader_of_sequence.unwrap_or(0);
        let mut order: Vec<usize> = (0..count).map(|offset| (first + offset) % count).collect();
        let mut groups = self.groups.iter().map(|group| self.positions(group));
        if let Some(group) = groups.find(|group| group.contains(&first)) {
            order.shared_sort_by_key(|position| !group.contains(position));
        }
        order
    }

    fn positions(&self, group: &Group) -> Positions {
        (0..self.nodes.len())
            .filter(|position| group.nodes.contains(&self.nodes[*position]))
            .collect()
    }

    /// Returns the nodes of a random group with at least `size` nodes. Draws no random number in a
    /// system without groups.
    pub(super) fn random_group(&self, size: usize, rng: &mut Rng) -> Option<Positions> {
        let groups: Vec<&Group> =
            self.groups.iter().filter(|group| group.nodes.len() >= size).collect();
        groups.choose(rng).map(|group| self.positions(group))
    }
}

/// Indices into [`View::nodes`].
pub(super) type Positions = BTreeSet<usize>;

pub(super) fn targets(target: &Target, view: &View, rng: &mut Rng) -> Positions {
    let count = view.nodes.len();
    if count == 0 {
        return Positions::new();
    }
    let leaders =
        (0..count).filter(|position| view.leaders.contains(&view.nodes[*position])).collect();
    let leader = view.leader_of_sequence;
    Choice { view, leaders, leader, rng }.of(target)
}

/// The state for resolving one target.
struct Choice<'a> {
    view: &'a View,
    /// The known leaders.
    leaders: Vec<usize>,
    /// The leader, once it has been chosen. All parts of the target use the same leader.
    leader: Option<usize>,
    rng: &'a mut Rng,
}

impl Choice<'_> {
    fn of(&mut self, target: &Target) -> Positions {
        let count = self.view.nodes.len();
        let all = || -> Positions { (0..count).collect() };
        if matches!(target, Target::Minority | Target::Majority)
            && let Some(group) = self.view.random_group(1, self.rng)
        {
            let quantity =
                if *target == Target::Minority { Quantity::Minority } else { Quantity::Majority };
            return self.some_of(quantity, group);
        }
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
            Target::Primaries if self.leaders.is_empty() => random_positions(1, count, self.rng),
            Target::Primaries => self.leaders.iter().copied().collect(),
            Target::Followers if self.leaders.is_empty() => {
                random_positions(count - 1, count, self.rng)
            }
            Target::Followers => {
                (0..count).filter(|position| !self.leaders.contains(position)).collect()
            }
            Target::Named(named) => {
                let groups = self
                    .view
                    .groups
                    .iter()
                    .filter(|group| named.contains(&group.name) || named.contains(&group.role));
                let nodes =
                    (0..count).filter(|position| named.contains(&self.view.nodes[*position]));
                nodes.chain(groups.flat_map(|group| self.view.positions(group))).collect()
            }
            Target::Numbers(numbers) => {
                let order = self.view.numbered();
                numbers
                    .iter()
                    .filter_map(|number| order.get(number.checked_sub(1)?).copied())
                    .collect()
            }
            Target::Of(quantity, of) => {
                let of = self.of(of);
                self.some_of(*quantity, of)
            }
            Target::Combined(first, operator, second) => {
                let first = self.of(first);
                let second = self.of(second);
                match operator {
                    Operator::Union => &first | &second,
                    Operator::Intersection => &first & &second,
                    Operator::Without => &first - &second,
                }
            }
        }
    }

    /// Returns the leader, choosing it on the first call.
    fn leader(&mut self) -> usize {
        *self.leader.get_or_insert_with(|| match self.leaders.choose(self.rng) {
            Some(leader) => *leader,
            None => shuffled(self.view.nodes.len(), self.rng)[0],
        })
    }

    fn some_of(&mut self, quantity: Quantity, of: Positions) -> Positions {
        let group = self.view.groups.iter().find(|group| of.is_subset(&self.view.positions(group)));
        let count = group.map_or(self.view.nodes.len(), |group| group.nodes.len());
        let how_many = match quantity {
            _ if of.is_empty() => return of,
            Quantity::Leader => {
                let leaders: Positions =
                    self.leaders.iter().copied().filter(|leader| of.contains(leader)).collect();
                return self.some_of(Quantity::One, if leaders.is_empty() { of } else { leaders });
            }
            Quantity::One => 1,
            Quantity::Minority => self.rng.random_range(1..=largest_minority(count).min(of.len())),
            Quantity::Majority => {
                let smallest = (count / 2 + 1).min(of.len());
                // Not the whole cluster, unless no smaller majority exists.
                self.rng.random_range(smallest..=of.len().min(count - 1).max(smallest))
            }
            Quantity::All => of.len(),
        };
        let mut order: Vec<usize> = of.into_iter().collect();
        order.shuffle(self.rng);
        order.into_iter().take(how_many).collect()
    }
}

fn random_positions(how_many: usize, count: usize, rng: &mut Rng) -> Positions {
    shuffled(count, rng).into_iter().take(how_many).collect()
}

pub(super) fn shuffled(count: usize, rng: &mut Rng) -> Vec<usize> {
    let mut order: Vec<usize> = (0..count).collect();
    order.shuffle(rng);
    order
}

pub(super) fn names(positions: &Positions, nodes: &[String]) -> Vec<String> {
    positions.iter().map(|position| nodes[*position].clone()).collect()
}
