//! Computes the next step towards the desired membership. Pure and stateless.
//!
//! The step depends only on the cluster's reported state, so a change with an unknown outcome (a
//! timeout, a dead nemesis) is resolved by the next poll. While a change is joint or uncommitted,
//! the next step is to wait.
//!
//! A removed node rejoins as a new member, with a never-used id and an empty disk
//! (`store/DESIGN.md`): its process is restarted under that id, added as a learner, and then
//! promoted. Each process reports its own member id.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

/// The output of [`MembershipCommands::list`](crate::commands::MembershipCommands::list).
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Members {
    /// The member that reported this list.
    pub node: u64,
    /// The leader, as far as that member knows.
    pub leader: Option<u64>,
    pub members: Vec<Member>,
    /// Whether this is a joint configuration.
    pub joint: bool,
    /// Log index of the configuration.
    pub index: u64,
    pub committed: bool,
    /// Highest member id ever used.
    pub last_id: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Member {
    pub id: u64,
    pub address: String,
    /// `voter`, `learner`, or a transitional state.
    pub role: String,
}

/// A node's standing in the cluster, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Standing {
    Out,
    Learner,
    Voter,
}

#[derive(Clone, Debug)]
pub(super) struct Node {
    /// Its address, as it appears in the member list.
    pub address: String,
    pub wanted: Standing,
    /// The member id that its process reports, if it responds.
    pub identity: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MembershipStep {
    Settled,
    Wait(String),
    /// Restart the node with an empty disk as this member.
    Start {
        node: String,
        id: u64,
    },
    /// Add the node as a learner.
    Add {
        node: String,
        id: u64,
    },
    /// Promote, demote or remove members.
    Change(Change),
}

impl MembershipStep {
    /// Turns `Settled` into `Wait` if a member on the trusted list `believed` reports a newer list.
    /// In that case `believed` may come from a deposed leader, and the newer change may still
    /// commit. The lists of non-members are ignored, because no leader will ever correct them.
    pub fn unless_newer(self, believed: &Members, lists: &[Members]) -> MembershipStep {
        let is_of_member =
            |list: &&Members| believed.members.iter().any(|member| member.id == list.node);
        // A snapshot can give an unchanged list a higher index.
        let is_newer =
            |list: &&Members| list.index > believed.index && list.members != believed.members;
        match lists.iter().filter(is_of_member).find(is_newer) {
            Some(newer) if self == MembershipStep::Settled => MembershipStep::in_progress(newer),
            _ => self,
        }
    }

    fn in_progress(members: &Members) -> MembershipStep {
        MembershipStep::Wait(format!("a change at index {} is in progress", members.index))
    }

    /// Describes what remains to be done.
    pub fn missing(&self) -> String {
        match self {
            MembershipStep::Settled => String::new(),
            MembershipStep::Wait(what) => what.clone(),
            MembershipStep::Start { node, id } => format!("{node} has not started as member {id}"),
            MembershipStep::Add { node, id } => format!("{node} has not been added as member {id}"),
            MembershipStep::Change(Change { promote, remove, demote }) => {
                let changes = [(promote, "promoted"), (remove, "removed"), (demote, "demoted")];
                let missing = changes.into_iter().flat_map(|(ids, change)| {
                    ids.iter().map(move |id| format!("member {id} has not been {change}"))
                });
                missing.collect::<Vec<_>>().join(", ")
            }
        }
    }
}

/// The ids of the members to promote, remove and demote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Change {
    pub promote: Vec<u64>,
    pub remove: Vec<u64>,
    pub demote: Vec<u64>,
}

impl Members {
    pub fn member_at(&self, address: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.address == address)
    }

    pub fn role_at(&self, address: &str) -> Standing {
        match self.member_at(address).map(|member| member.role.as_str()) {
            None => Standing::Out,
            Some("voter") => Standing::Voter,
            Some(_) => Standing::Learner,
        }
    }
}

/// Returns the next step. Removals come first, because adding a member needs a working quorum.
pub(super) fn next(members: &Members, nodes: &BTreeMap<String, Node>) -> MembershipStep {
    if members.joint || !members.committed {
        return MembershipStep::in_progress(members);
    }
    let mut change = Change::default();
    let mut newcomers = Vec::new();
    for (name, node) in nodes {
        let current_role = members.role_at(&node.address);
        match (members.member_at(&node.address), node.wanted) {
            (None, Standing::Out) => {}
            (None, _) => newcomers.push((name, node)),
            (Some(member), Standing::Out) => change.remove.push(member.id),
            (Some(member), Standing::Learner) if current_role == Standing::Voter => {
                change.demote.push(member.id)
            }
            (Some(member), Standing::Voter) if current_role == Standing::Learner => {
                match node.identity {
                    Some(id) if id == member.id => change.promote.push(member.id),
                    Some(_) => return MembershipStep::Start { node: name.clone(), id: member.id },
                    None => {
                        return MembershipStep::Wait(format!(
                            "{name} does not identify as member {}",
                            member.id
                        ));
                    }
                }
            }
            (Some(_), _) => {}
        }
    }
    if change != Change::default() {
        return MembershipStep::Change(change);
    }
    let Some((name, node)) = newcomers.first() else { return MembershipStep::Settled };
    let node_name = (*name).clone();
    let fresh = members.last_id + 1;
    match node.identity {
        Some(id) if id == fresh => MembershipStep::Add { node: node_name, id: fresh },
        _ => MembershipStep::Start { node: node_name, id: fresh },
    }
}

/// Returns the first of `leaders` that is not in `leading`, the set of nodes that have claimed
/// leadership continuously since the first poll. A node that stepped down and was re-elected counts
/// as a new leader.
pub(super) fn new_among(leading: &mut BTreeSet<String>, leaders: Vec<String>) -> Option<String> {
    leading.retain(|leader| leaders.contains(leader));
    leaders.into_iter().find(|leader| !leading.contains(leader))
}

#[cfg(test)]
mod tests {
    use labrys_seed::Seed;
    use proptest::prelude::*;

    use super::*;

    /// A model cluster. The property test drops steps at random.
    struct Cluster {
        members: Members,
        nodes: BTreeMap<String, Node>,
    }

    fn address(number: u64) -> String {
        format!("10.0.0.{number}:7000")
    }

    fn cluster(count: u64) -> Cluster {
        let member = |id| Member { id, address: address(id), role: "voter".to_owned() };
        let members = Members {
            node: 1,
            leader: Some(1),
            members: (1..=count).map(member).collect(),
            joint: false,
            index: 1,
            committed: true,
            last_id: count,
        };
        let node = |id| {
            (
                format!("n{id}"),
                Node { address: address(id), wanted: Standing::Voter, identity: Some(id) },
            )
        };
        Cluster { members, nodes: (1..=count).map(node).collect() }
    }

    impl Cluster {
        fn want(&mut self, node: &str, wanted: Standing) {
            self.nodes.get_mut(node).unwrap().wanted = wanted;
        }

        fn role_of(&self, node: &str) -> Standing {
            self.members.role_at(&self.nodes[node].address)
        }

        fn apply(&mut self, step: &MembershipStep) {
            match step {
                MembershipStep::Settled | MembershipStep::Wait(_) => {}
                MembershipStep::Start { node, id } => {
                    self.nodes.get_mut(node).unwrap().identity = Some(*id)
                }
                MembershipStep::Add { node, id } => {
                    assert!(*id > self.members.last_id, "an id is used again");
                    let address = self.nodes[node].address.clone();
                    self.members.members.push(Member {
                        id: *id,
                        address,
                        role: "learner".to_owned(),
                    });
                    self.members.last_id = *id;
                }
                MembershipStep::Change(change) => {
                    self.members.members.retain(|member| !change.remove.contains(&member.id));
                    for member in &mut self.members.members {
                        if change.promote.contains(&member.id) {
                            let identities = self.nodes.values().map(|node| node.identity);
                            assert!(
                                identities.into_iter().any(|id| id == Some(member.id)),
                                "promoted a member without a process"
                            );
                            member.role = "voter".to_owned();
                        }
                        if change.demote.contains(&member.id) {
                            member.role = "learner".to_owned();
                        }
                    }
                }
            }
        }
    }

    #[test]
    fn a_deposed_leader_settles_nothing_while_the_others_remove_a_member() {
        let mut old = cluster(3);
        let mut new =
            Members { node: 2, leader: None, index: 9, committed: false, ..old.members.clone() };
        new.members.pop();
        let step = |old: &Cluster, other: &Members| {
            next(&old.members, &old.nodes)
                .unless_newer(&old.members, &[old.members.clone(), other.clone()])
        };
        assert_eq!(step(&old, &new), MembershipStep::in_progress(&new));
        assert_eq!(step(&old, &Members { index: 1, ..new.clone() }), MembershipStep::Settled);
        assert_eq!(
            step(&old, &Members { node: 4, ..new.clone() }),
            MembershipStep::Settled,
            "not a member"
        );
        assert_eq!(
            step(&old, &Members { index: 9, ..old.members.clone() }),
            MembershipStep::Settled,
            "a snapshot"
        );
        // Changes are still requested: a correct cluster rejects unsafe ones.
        old.want("n2", Standing::Out);
        assert!(matches!(step(&old, &new), MembershipStep::Change(_)));
    }

    #[test]
    fn a_removed_node_rejoins_with_a_new_id_and_an_empty_disk() {
        let mut cluster = cluster(3);
        cluster.want("n2", Standing::Out);
        let remove = Change { remove: vec![2], ..Change::default() };
        assert_eq!(next(&cluster.members, &cluster.nodes), MembershipStep::Change(remove.clone()));
        cluster.apply(&MembershipStep::Change(remove));
        assert_eq!(next(&cluster.members, &cluster.nodes), MembershipStep::Settled);
        cluster.want("n2", Standing::Voter);
        let steps = [
            MembershipStep::Start { node: "n2".to_owned(), id: 4 },
            MembershipStep::Add { node: "n2".to_owned(), id: 4 },
            MembershipStep::Change(Change { promote: vec![4], ..Change::default() }),
            MembershipStep::Settled,
        ];
        for step in steps {
            assert_eq!(next(&cluster.members, &cluster.nodes), step);
            cluster.apply(&step);
        }
    }

    #[test]
    fn the_next_step_waits_for_pending_changes_and_unresponsive_members() {
        let mut cluster = cluster(3);
        cluster.want("n2", Standing::Learner);
        for (joint, committed) in [(true, true), (false, false)] {
            let members = Members { joint, committed, ..cluster.members.clone() };
            assert!(matches!(next(&members, &cluster.nodes), MembershipStep::Wait(_)));
        }
        let demote = MembershipStep::Change(Change { demote: vec![2], ..Change::default() });
        assert_eq!(next(&cluster.members, &cluster.nodes), demote);
        cluster.apply(&demote);
        cluster.want("n2", Standing::Voter);
        cluster.nodes.get_mut("n2").unwrap().identity = None;
        assert!(matches!(next(&cluster.members, &cluster.nodes), MembershipStep::Wait(_)));
    }

    #[test]
    fn a_leader_is_new_only_if_it_did_not_lead_before() {
        let named = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        let mut leading: BTreeSet<String> = named(&["n1", "n3"]).into_iter().collect();
        assert_eq!(new_among(&mut leading, named(&["n1", "n3"])), None);
        assert_eq!(new_among(&mut leading, named(&["n1"])), None);
        assert_eq!(new_among(&mut leading.clone(), named(&["n2", "n1"])), Some("n2".to_owned()));
        assert_eq!(new_among(&mut leading, named(&["n1", "n3"])), Some("n3".to_owned()));
    }

    proptest! {
        #[test]
        fn every_membership_is_reached_although_half_of_the_outcomes_are_unknown(
            seed in any::<u64>(), goals in prop::collection::vec((1..=5_u64, 0..3_u8), 1..8)
        ) {
            let mut rng = Seed(seed).rng();
            let mut cluster = cluster(5);
            for (number, role_index) in goals {
                let standings = [Standing::Out, Standing::Learner, Standing::Voter];
                let wanted = standings[usize::from(role_index)];
                cluster.want(&format!("n{number}"), wanted);
                // Sometimes the goal changes before it is reached.
                for _ in 0..rng.random_range(0..60) {
                    let step = next(&cluster.members, &cluster.nodes);
                    if rng.random() {
                        cluster.apply(&step);
                    }
                }
            }
            let mut steps = 0;
            loop {
                let step = next(&cluster.members, &cluster.nodes);
                if step == MembershipStep::Settled {
                    break;
                }
                cluster.apply(&step);
                steps += 1;
                prop_assert!(steps < 50, "{step:?}");
            }
            for (name, node) in &cluster.nodes {
                prop_assert_eq!(cluster.role_of(name), node.wanted, "{}", name);
            }
        }
    }
}
