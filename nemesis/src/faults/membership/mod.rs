//! Changes of the cluster's members, and of its leader, by command lines that are run on its nodes.
//!
//! A fault says what its nodes are to be while it lasts: no members, or members without a vote. All others are to be members with a
//! vote, and so are these when it ends. What is done for that follows from what the cluster says of itself, again and again, until it is so: see
//! [`steps`]. So a change whose outcome nobody told is neither repeated blindly nor forgotten.
//!
//! - *remove*: the node is not a member any more. Its process runs on, as a machine would that nobody has switched off yet.
//! - *demote*: the node is a member without a vote, by way of a joint configuration.
//! - *replace*: the node is removed and comes back at once, as another member on an empty disk, by way of joint configurations.
//! - *transfer*: the node leads, or somebody else if it does already. There is nothing to undo.
//!
//! A change that the cluster does not carry out in time (it has no leader, it is cut off) is not an error of ours: it had no
//! effect, or not yet. That the members cannot be brought back is an error, tried again later and when the run ends. A fault that
//! would leave fewer voters than a majority of all nodes, together with those that are under way, is not applied at all.
//!
//! Every node is asked about itself, on its own machine, which no partition of the nodes prevents. What is believed: the newest
//! committed list of a node that leads. A change is over only when none of its members has a newer list.

mod cluster;
mod steps;

use std::collections::BTreeMap;
use std::fmt;

use labrys_seed::Rng;
use rand::seq::IndexedRandom;
use serde::{Deserialize, Serialize};

use self::cluster::{Cluster, Manner};
use self::steps::Standing;
use super::injector::{Done, Injector, Node};
use super::{CLIENTS, Fault};
use crate::engine::Engine;
use crate::evidence::Effect;
use crate::kinds::{Aim, Row};
use crate::protocol::ActiveFault;
use crate::sequences;
use crate::target::Target;

/// What becomes of a node that is a member of the cluster with a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MembershipChange {
    /// It is not a member any more, until the fault ends; then it comes back as another one.
    Remove,
    /// It has no vote, until the fault ends.
    Demote,
    /// It is removed and comes back as another member at once.
    Replace,
    /// It leads; if it does already, another one leads.
    Transfer,
}

impl fmt::Display for MembershipChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            MembershipChange::Remove => "removed",
            MembershipChange::Demote => "without a vote",
            MembershipChange::Replace => "replaced",
            MembershipChange::Transfer => "to lead",
        })
    }
}

pub(super) const KINDS: &[Row] = &[
    Row::new(
        "membership",
        "members are removed, demoted, replaced and brought back, leadership is transferred (not with --testbed ssh)",
        |rng, aim| {
            use MembershipChange::{Demote, Remove, Replace, Transfer};
            membership(*[Remove, Demote, Replace, Transfer].choose(rng)?, rng, aim)
        },
    ),
    Row::new(
        "membership-remove",
        "members are removed, and come back as new ones (not with --testbed ssh)",
        |rng, aim| membership(MembershipChange::Remove, rng, aim),
    ),
    Row::new("membership-demote", "members lose their votes (not with --testbed ssh)", |rng, aim| {
        membership(MembershipChange::Demote, rng, aim)
    }),
    Row::new("membership-replace", "members are replaced at once (not with --testbed ssh)", |rng, aim| {
        membership(MembershipChange::Replace, rng, aim)
    }),
    Row::new(
        "membership-transfer",
        "another node becomes the leader (not with --testbed ssh)",
        |rng, aim| membership(MembershipChange::Transfer, rng, aim),
    ),
    Row::sequence(
        "membership-partitioned",
        "members are removed, or leadership is transferred, during a partition (not with --testbed ssh)",
        sequences::partitioned_change,
    ),
];

/// Never more than a minority unless the user says so: the others have to go on.
fn membership(change: MembershipChange, rng: &mut Rng, aim: &Aim<'_>) -> Option<Fault> {
    let usual: &[Target] = match change {
        _ if aim.nodes < 3 => return None,
        MembershipChange::Transfer => &[Target::One],
        _ => &[Target::One, Target::Minority, Target::Leader],
    };
    let target = match aim.target {
        Some(target) => target.clone(),
        None => usual.choose(rng)?.clone(),
    };
    Some(Fault::Membership { target, change })
}

pub(super) struct Membership;

impl Injector for Membership {
    fn check(&self, node: &Node<'_>) -> Done {
        if node.engine.only.is_some() {
            return Err("members are changed from one place that reaches all nodes, not by agents".into());
        }
        let cluster = Cluster::new(node);
        cluster_nodes(node.engine).try_for_each(|name| cluster.commands(name).map(drop))
    }

    fn apply(&self, node: &Node<'_>) -> Done {
        let Fault::Membership { target, change } = &node.fault.resolved else { return Ok(()) };
        let cluster = Cluster::new(node);
        if *change == MembershipChange::Transfer {
            node.saw(cluster.transfer()?);
            return Ok(());
        }
        let mut back = wanted(node);
        let mut wanted = back.clone();
        hold_back(
            &mut wanted,
            target,
            if *change == MembershipChange::Demote { Standing::Learner } else { Standing::Out },
        );
        let is_replaced = |name: &String| {
            let mut others = node.engine.active_besides(node.fault_id());
            others.any(|other| is_replacing(other) && other.resolved.nodes().contains(&name.as_str()))
        };
        let has_vote =
            |(name, standing): &(&String, &Standing)| **standing == Standing::Voter && !is_replaced(name);
        let voters = wanted.iter().filter(has_vote).count();
        if voters <= wanted.len() / 2 {
            let detail = format!("only {voters} of {} nodes would have a vote", wanted.len());
            node.saw(Effect::MembershipRefused { detail });
            return Ok(());
        }
        // What the other faults hold back is their affair: they have asked for it, and it may be under way.
        wanted.retain(|name, _| target.contains(name));
        back.retain(|name, _| target.contains(name));
        let changed = match change {
            MembershipChange::Replace => {
                cluster.settle(&wanted, Manner::Joint).and_then(|()| cluster.settle(&back, Manner::Joint))
            }
            MembershipChange::Remove => cluster.settle(&wanted, Manner::AtOnce),
            _ => cluster.settle(&wanted, Manner::Plain),
        };
        cluster.tell_changes();
        if let Err(missing) = changed {
            node.saw(Effect::MembershipPending { detail: missing.to_string() });
        }
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> Done {
        if !is_to_undo(node.fault) {
            return Ok(());
        }
        let cluster = Cluster::new(node);
        let changed = cluster.settle(&wanted(node), Manner::Plain);
        cluster.tell_changes();
        changed
    }

    fn verify_undone(&self, node: &Node<'_>) -> Done {
        match is_to_undo(node.fault) {
            true => Cluster::new(node).settle(&wanted(node), Manner::Look),
            false => Ok(()),
        }
    }
}

/// The hosts on which nodes run.
fn cluster_nodes(engine: &Engine) -> impl Iterator<Item = &String> {
    engine.hosts.keys().filter(|name| *name != CLIENTS)
}

fn is_to_undo(fault: &ActiveFault) -> bool {
    !matches!(fault.resolved, Fault::Membership { change: MembershipChange::Transfer, .. })
        && !was_refused(fault)
}

fn was_refused(fault: &ActiveFault) -> bool {
    has(fault, |effect| matches!(effect, Effect::MembershipRefused { .. }))
}

/// Whether its nodes are being replaced, as far as is known: they may have no vote now, though they are to have one.
fn is_replacing(fault: &ActiveFault) -> bool {
    matches!(fault.resolved, Fault::Membership { change: MembershipChange::Replace, .. })
        && has(fault, |effect| matches!(effect, Effect::MembershipPending { .. }))
}

fn has(fault: &ActiveFault, is_it: fn(&Effect) -> bool) -> bool {
    fault.report.evidence.details.iter().any(|seen| is_it(&seen.effect))
}

/// What every node is to be as far as the other faults are concerned: a function of their set, so that the order in which they end does
/// not matter.
fn wanted(node: &Node<'_>) -> BTreeMap<String, Standing> {
    let mut wanted = cluster_nodes(node.engine).map(|node| (node.clone(), Standing::Voter)).collect();
    for other in node.engine.active_besides(node.fault_id()).filter(|other| !was_refused(other)) {
        match &other.resolved {
            Fault::Membership { target, change: MembershipChange::Remove } => {
                hold_back(&mut wanted, target, Standing::Out);
            }
            Fault::Membership { target, change: MembershipChange::Demote } => {
                hold_back(&mut wanted, target, Standing::Learner);
            }
            _ => {}
        }
    }
    wanted
}

/// These nodes are to be no more than this.
fn hold_back(wanted: &mut BTreeMap<String, Standing>, nodes: &[String], most: Standing) {
    for (_, standing) in wanted.iter_mut().filter(|(name, _)| nodes.contains(name)) {
        *standing = most.min(*standing);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::seen_fault;

    #[test]
    fn a_replacement_is_pending_until_it_is_verified() {
        let fault =
            |change, effect| seen_fault(Fault::Membership { target: vec!["n1".to_owned()], change }, effect);
        let pending = || Effect::MembershipPending { detail: "no node leads".to_owned() };
        let done = Effect::MemberChanged { before: "voter 2".to_owned(), after: "voter 6".to_owned() };
        assert!(is_replacing(&fault(MembershipChange::Replace, pending())));
        assert!(!is_replacing(&fault(MembershipChange::Replace, done)));
        // Whoever is removed is to be no member, and is counted as that.
        assert!(!is_replacing(&fault(MembershipChange::Remove, pending())));
    }
}
