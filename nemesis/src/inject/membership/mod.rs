//! Membership changes and leadership transfers, through commands that run on the nodes.
//!
//! A fault specifies the roles of its nodes while it is active: non-member or learner. All other
//! nodes should be voters, and the fault's nodes should be voters again when it ends. A
//! reconciliation loop ([`steps`]) reads the cluster's state and takes one step after another until
//! every node has its role, so a change with an unknown outcome is neither repeated blindly nor
//! forgotten.
//!
//! - *remove*: the node is removed. Its process keeps running, like a machine that has not been
//!   switched off yet.
//! - *demote*: the node becomes a learner, through a joint configuration.
//! - *replace*: the node is removed and rejoins at once as a new member with an empty disk, through
//!   joint configurations.
//! - *transfer*: the node becomes leader; if it is the leader already, another node takes over.
//!   There is nothing to undo.
//!
//! If the cluster does not complete a change in time, e.g. without a leader, that is not an error:
//! the fault has no effect yet. Failing to restore the members is an error, and is retried later
//! and at the end of the run. A fault is skipped if, together with the other active membership
//! faults, it would leave fewer voters than a majority of all nodes.
//!
//! Each node is queried on its own machine, so partitions do not interfere. Of the member lists
//! that leaders report, the newest committed one is trusted. A change counts as complete only if
//! none of the members on the trusted list reports a newer list.

mod cluster;
mod steps;

use std::collections::BTreeMap;

use labrys_faults::types::{ActiveFault, Effect, Fault, MembershipChange};
use labrys_host::CLIENTS;
use labrys_sort::InsertAll as _;

use self::cluster::{ChangeMode, Cluster};
use self::steps::Standing;
use super::injector::{Injector, Node, StepResult};
use super::state::RunState;

pub(super) struct Membership;

impl Injector for Membership {
    fn check(&self, node: &Node<'_>) -> StepResult {
        if node.run.only.is_some() {
            return Err(
                "membership faults need access to all nodes, which an agent does not have".into()
            );
        }
        let cluster = Cluster::new(node);
        cluster_nodes(node.run).try_for_each(|name| cluster.commands(name).map(drop))
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let Fault::Membership { target, change } = &node.fault.resolved else { return Ok(()) };
        let cluster = Cluster::new(node);
        if *change == MembershipChange::Transfer {
            node.record(cluster.transfer()?);
            return Ok(());
        }
        let mut restored = wanted(node);
        let mut wanted = restored.clone();
        cap_roles(
            &mut wanted,
            target,
            if *change == MembershipChange::Demote { Standing::Learner } else { Standing::Out },
        );
        let is_replaced = |name: &String| {
            let mut others = node.run.active_except(node.fault_id());
            others
                .any(|other| is_replacing(other) && other.resolved.nodes().contains(&name.as_str()))
        };
        let has_vote =
            |(name, role): &(&String, &Standing)| **role == Standing::Voter && !is_replaced(name);
        let voters = wanted.iter().filter(has_vote).count();
        if voters <= wanted.len() / 2 {
            let detail = format!("only {voters} of {} nodes would have a vote", wanted.len());
            node.record(Effect::MembershipRefused { detail });
            return Ok(());
        }
        // Leave the nodes of other faults to those faults; their changes may be in progress.
        wanted.retain(|name, _| target.contains(name));
        restored.retain(|name, _| target.contains(name));
        let changed = match change {
            MembershipChange::Replace => cluster
                .settle(&wanted, ChangeMode::Joint)
                .and_then(|()| cluster.settle(&restored, ChangeMode::Joint)),
            MembershipChange::Remove => cluster.settle(&wanted, ChangeMode::Concurrent),
            MembershipChange::Demote | MembershipChange::Transfer => {
                cluster.settle(&wanted, ChangeMode::SingleStep)
            }
        };
        cluster.record_changes();
        if let Err(missing) = changed {
            node.record(Effect::MembershipPending { detail: missing.to_string() });
        }
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        if !needs_undo(node.fault) {
            return Ok(());
        }
        let cluster = Cluster::new(node);
        let changed = cluster.settle(&wanted(node), ChangeMode::SingleStep);
        cluster.record_changes();
        changed
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        if needs_undo(node.fault) {
            Cluster::new(node).settle(&wanted(node), ChangeMode::Observe)
        } else {
            Ok(())
        }
    }
}

/// Returns the names of the hosts that run nodes.
fn cluster_nodes(run: &RunState) -> impl Iterator<Item = &String> {
    run.hosts.keys().filter(|name| *name != CLIENTS)
}

fn needs_undo(fault: &ActiveFault) -> bool {
    !matches!(fault.resolved, Fault::Membership { change: MembershipChange::Transfer, .. })
        && !was_refused(fault)
}

fn was_refused(fault: &ActiveFault) -> bool {
    fault.report.evidence.has(|effect| matches!(effect, Effect::MembershipRefused { .. }))
}

/// Returns whether a replacement may still be in progress, so that its nodes may not be voters.
fn is_replacing(fault: &ActiveFault) -> bool {
    matches!(fault.resolved, Fault::Membership { change: MembershipChange::Replace, .. })
        && fault.report.evidence.has(|effect| matches!(effect, Effect::MembershipPending { .. }))
}

/// Returns the role of each node under the other active faults. The result does not depend on the
/// order of those faults.
fn wanted(node: &Node<'_>) -> BTreeMap<String, Standing> {
    let mut wanted =
        cluster_nodes(node.run).map(|node| (node.clone(), Standing::Voter)).insert_all();
    for other in node.run.active_except(node.fault_id()).filter(|other| !was_refused(other)) {
        match &other.resolved {
            Fault::Membership { target, change: MembershipChange::Remove } => {
                cap_roles(&mut wanted, target, Standing::Out);
            }
            Fault::Membership { target, change: MembershipChange::Demote } => {
                cap_roles(&mut wanted, target, Standing::Learner);
            }
            _ => {}
        }
    }
    wanted
}

/// Lowers the roles of `nodes` to at most `max_role`.
fn cap_roles(wanted: &mut BTreeMap<String, Standing>, nodes: &[String], max_role: Standing) {
    for (_, role) in wanted.iter_mut().filter(|(name, _)| nodes.contains(name)) {
        *role = max_role.min(*role);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::observed_fault;

    #[test]
    fn a_replacement_is_pending_until_it_is_verified() {
        let fault = |change, effect| {
            observed_fault(Fault::Membership { target: vec!["n1".to_owned()], change }, effect)
        };
        let pending = || Effect::MembershipPending { detail: "no node leads".to_owned() };
        let done =
            Effect::MemberChanged { before: "voter 2".to_owned(), after: "voter 6".to_owned() };
        assert!(is_replacing(&fault(MembershipChange::Replace, pending())));
        assert!(!is_replacing(&fault(MembershipChange::Replace, done)));
        // A pending removal already counts as a non-member.
        assert!(!is_replacing(&fault(MembershipChange::Remove, pending())));
    }
}
