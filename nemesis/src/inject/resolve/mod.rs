//! Resolves a fault's symbolic targets to nodes and directed links, given a view of the cluster.
//!
//! Two terms recur:
//!
//! - A *group* is a set of nodes that replicate the same data, with their own leader and their own
//!   majority. Most systems are a single cluster and declare no groups. A sharded system declares
//!   *roles*, such as `shard`, and each role has one or more groups, such as `shard-1` and
//!   `shard-2`.
//! - A *sequence* is a series of coordinated faults, called its *steps*: for example, isolate the
//!   leader and then pause it. The steps must agree on the nodes, so the leader is chosen once, at
//!   the first step, and all steps number the nodes starting from that leader.
//!
//! Pure: all randomness comes from the caller's random number generator. O(n²) for n nodes, which
//! is the size of the result.
//!
//! In a small cluster, an impossible partition shape is replaced by the nearest possible shape; see
//! [`resolve`].

use std::collections::{BTreeMap, BTreeSet};

use labrys_faults::types::{Fault, Group, Nodes, PlannedCut, Scheduled, Target, largest_minority};
use labrys_host::NodeCommandName;
use labrys_seed::{Rng, Seed};
use rand::seq::IndexedRandom;

use super::partition;
use super::view::{View, names, targets};

/// How often a target is drawn in search of one that the fault can affect.
const MAX_DRAWS: usize = 30;

/// Resolves a run's faults in start order, and keeps the state that later faults depend on.
#[derive(Debug)]
pub struct Resolver {
    seed: Seed,
    rng: Rng,
    /// Nodes whose data was ever corrupted, even if the fault has been undone.
    corrupted: BTreeSet<String>,
    /// The leader's index for each sequence, by the sequence's start time.
    leaders: BTreeMap<u64, usize>,
    /// The name of the leader whose links a sequence has hit last.
    last_leader: Option<String>,
}

impl Resolver {
    /// Creates a resolver for the run with this seed.
    pub fn new(seed: Seed) -> Resolver {
        let seed = seed.fork("fault-targets");
        Resolver {
            seed,
            rng: seed.rng(),
            corrupted: BTreeSet::new(),
            leaders: BTreeMap::new(),
            last_leader: None,
        }
    }

    /// Returns the leader whose links a sequence has hit last.
    pub fn last_leader(&self) -> Option<&str> {
        self.last_leader.as_deref()
    }

    /// Like [`Resolver::resolve`], with random choices that depend only on the seed and the fault's
    /// ID. A run that leaves out other faults thus gives this one the same target.
    pub fn resolve_by_id(&mut self, planned: &Scheduled, view: View) -> Fault<Nodes> {
        self.rng = self.seed.fork_index(planned.id).rng();
        self.resolve(planned, view)
    }

    /// Like [`resolve`], but fills in `view.corrupted` and `view.leader_of_sequence` from earlier
    /// faults.
    pub fn resolve(&mut self, planned: &Scheduled, view: View) -> Fault<Nodes> {
        let Scheduled { fault, sequence_at_ms, .. } = planned;
        let leader = || view.leader_for_sequence(self.last_leader.as_deref(), &mut self.rng);
        let leader_of_sequence =
            sequence_at_ms.map(|at_ms| *self.leaders.entry(at_ms).or_insert_with(leader));
        // Only these keep their sequence in a list of the run's faults.
        if let Some(leader) = leader_of_sequence
            && planned.is_relative_to_leader()
            && matches!(fault, Fault::Partition(_) | Fault::Network { .. })
        {
            self.last_leader = view.nodes.get(leader).cloned();
        }
        let view = View {
            leader_of_sequence,
            corrupted: self.corrupted.iter().cloned().collect(),
            ..view
        };
        let resolved = resolve(fault, &view, &mut self.rng);
        self.corrupted.extend(resolved.corrupted_nodes().into_iter().map(str::to_owned));
        resolved
    }
}

/// Resolves a fault's target.
///
/// # Targets
///
/// - With fewer than three nodes, [`Target::Majority`] is all nodes. A minority has at least one
///   node, even if one node is half of the cluster or the whole cluster.
/// - [`Target::Leader`] is a random one of the known leaders, or a random node if no leader is
///   known.
/// - [`Target::Primaries`] is all known leaders, or a random node if no leader is known.
/// - [`Target::Followers`] is all nodes but the known leaders, or all but a random node if no
///   leader is known.
/// - [`Target::NotLeader`] is the complement of [`Target::Leader`]. It differs from `Followers` if
///   several nodes claim to be leader.
/// - Within one target, `leader` and `not-leader` refer to the same leader. Other random parts are
///   drawn independently: `leader + one` may be the leader alone, while `leader + one of followers`
///   is two nodes. A combination may be empty: `leader & followers`.
/// - A fault that [needs a process](Fault::needs_process) hits a node that is not
///   [down](View::down), if its target allows that.
/// - [`Target::Named`] and [`Target::Numbers`] ignore names and numbers that do not exist.
///
/// # Groups
///
/// - [`Target::Minority`] and [`Target::Majority`] are a minority and a majority of one random
///   group.
/// - A partition without a target splits either the whole cluster or one random group, with equal
///   probability. If it splits one group, the nodes outside that group stay connected to both
///   sides.
///
/// # Sequences
///
/// - [`Target::Leader`] is [the same node for all steps](View::leader_of_sequence). Node numbers
///   count from that node, which is `#1`.
/// - In a system with groups, the sequence picks one of the largest groups at random. That group's
///   leader is `#1`, and the group's other nodes get the next numbers.
///
/// # Partitions
///
/// - A partition cuts no link between nodes if its target is empty or the whole cluster, or if the
///   cluster has only one node.
/// - A random partition cuts one of the [links in use](View::used_links), if its shape allows that.
/// - With fewer than three nodes, a bridge or a ring becomes a partition into halves.
/// - A ring of three nodes is a bridge. From four nodes on, the nodes are placed on a ring in
///   random order, and each is connected to just enough neighbours to see a majority. With 7, 11,
///   15 … nodes, each needs one more neighbour to keep the links symmetric.
///
/// # Commands
///
/// [`NodeCommandName::AnyCommand`] and [`NodeCommandName::AnyFailpoint`] become a random command or
/// failpoint. If the system has none, they stay unresolved, and the injector refuses the fault.
///
/// # Data loss
///
/// Some faults corrupt a node's data, or restart the node on stale or empty data. These faults
/// preserve a quorum of intact replicas:
///
/// - Over the whole run, they hit at most a minority of the nodes, but may always hit one node.
/// - Once that limit is reached, further faults hit only nodes that were hit before.
/// - The limit does not apply if the target names nodes, or is `majority` or `all`.
/// - In a system with groups, the limit is a minority of each group. A group of one or two nodes
///   has no minority and is never hit, unless all groups are that small. In that case the limit is
///   one node in the whole system.
pub fn resolve(fault: &Fault, view: &View, rng: &mut Rng) -> Fault<Nodes> {
    let down = if fault.needs_process() { &view.down[..] } else { &[] };
    let draw = |target: Target| chosen_nodes(&target, down, view, rng);
    let mut resolved = match fault.clone().map_target(draw) {
        Ok(resolved) => resolved,
        Err(PlannedCut { shape, description }) => {
            let mut cut = partition::cut(&shape, view, rng);
            for _ in 1..MAX_DRAWS {
                if view.used_links.is_empty()
                    || cut.links.iter().any(|link| view.used_links.contains(link))
                {
                    break;
                }
                cut = partition::cut(&shape, view, rng);
            }
            cut.description = description.unwrap_or(cut.description);
            return Fault::Partition(cut);
        }
    };
    let loses_data = !resolved.corrupted_nodes().is_empty();
    match &mut resolved {
        Fault::Disk { target, .. } | Fault::Restart { target, .. } if loses_data => {
            let chosen_nodes = std::mem::take(target);
            *target = preserve_quorum(
                fault.target().expect("only partitions have no target"),
                chosen_nodes,
                view,
            );
        }
        Fault::Application { command, .. } => {
            let chosen = match command {
                NodeCommandName::AnyCommand => {
                    view.commands.choose(rng).cloned().map(NodeCommandName::Command)
                }
                NodeCommandName::AnyFailpoint => {
                    view.failpoints.choose(rng).cloned().map(NodeCommandName::Failpoint)
                }
                // The plan draws from all standard commands, because it does not know the system.
                _ if NodeCommandName::STANDARD.contains(command)
                    && !view.standard_commands.contains(command) =>
                {
                    view.standard_commands.choose(rng).cloned()
                }
                _ => None,
            };
            *command = chosen.unwrap_or_else(|| command.clone());
        }
        _ => {}
    }
    resolved
}

/// Draws the nodes of a target, and again while all of them are `down`.
fn chosen_nodes(target: &Target, down: &[String], view: &View, rng: &mut Rng) -> Vec<String> {
    let mut nodes = Vec::new();
    for _ in 0..MAX_DRAWS {
        nodes = names(&targets(target, view, rng), &view.nodes);
        if nodes.is_empty() || nodes.iter().any(|node| !down.contains(node)) {
            break;
        }
    }
    nodes
}

/// Restricts corruption to the nodes that [`resolve`] allows. Modelled on TigerBeetle's fault
/// atlas, which keeps an intact replica of each block; here the unit is the whole disk.
fn preserve_quorum(target: &Target, chosen_nodes: Vec<String>, view: &View) -> Vec<String> {
    if matches!(target, Target::Named(_) | Target::Majority | Target::All) {
        return chosen_nodes;
    }
    let mut corrupted: BTreeSet<&String> =
        view.corrupted.iter().filter(|node| view.nodes.contains(node)).collect();
    let has_majorities = view.groups.iter().any(|group| group.nodes.len() > 2);
    let mut nodes = Vec::new();
    for node in &chosen_nodes {
        let has_room = match view.groups.iter().find(|group| group.nodes.contains(node)) {
            Some(Group { nodes, .. }) if has_majorities => {
                nodes.iter().filter(|member| corrupted.contains(member)).count()
                    < (nodes.len() - 1) / 2
            }
            Some(_) => corrupted.is_empty(),
            None => corrupted.len() < largest_minority(view.nodes.len()),
        };
        if corrupted.contains(node) || has_room {
            corrupted.insert(node);
            nodes.push(node.clone());
        }
    }
    if nodes.is_empty() && matches!(target, Target::One | Target::Minority) {
        nodes.extend(corrupted.into_iter().take(chosen_nodes.len()).cloned());
    }
    nodes
}

#[cfg(test)]
mod tests;
