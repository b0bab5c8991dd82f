//! Membership faults: an operator changes the members of the cluster until they are those that the active faults want.
//!
//! Every few milliseconds, each node that considers itself the leader is asked for every change that it lacks, whatever became of earlier requests.
//! So changes are lost, repeated and requested at the same time, also from leaders that were replaced, and a removed node is to come back under its
//! old id. A correct store refuses what it must.
//!
//! Such a node then comes back as a new member on an empty disk. Only this could do harm, so it rests on what is certain: the configuration of a
//! leader that a majority of its voters follow.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use labrys_nemesis::{Effect, Fault, MembershipChange, Nodes};
use labrys_seed::{Rng, Seed};
use labrys_store::client::Success;
use labrys_store::client::logic::Reply;
use labrys_store::raft::{Change, Membership, NodeId, Token};
use labrys_store::server::{ClientRequest, ReplicaInput};
use rand::Rng as _;

use crate::world::{Event, ID_STEP, World, address_of, position};

const LOOK_AFTER_NS: RangeInclusive<u64> = 1_000_000..=20_000_000;
/// Clients count their requests from 1, and the store counts its own from the other end.
const FIRST_TOKEN: u64 = 1 << 62;

/// What a node is to the cluster. In order: the more, the greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    Out,
    Learner,
    Voter,
}

#[derive(Debug)]
pub(crate) struct Operator {
    rng: Rng,
    /// Whether there was a membership fault: the operator looks at the cluster from then on.
    pub is_active: bool,
    /// The node that a liveness check removes.
    pub removed: Option<usize>,
    /// Members that a fault replaces by new ones.
    replaced: BTreeSet<NodeId>,
    /// What each node was to the cluster when that was last certain.
    standings: Vec<String>,
    requests: u64,
}

impl Operator {
    /// Of a cluster whose nodes have these ids, all with a vote.
    pub fn new(ids: impl Iterator<Item = NodeId>, seed: Seed) -> Operator {
        Operator {
            rng: seed.rng(),
            is_active: false,
            removed: None,
            replaced: BTreeSet::new(),
            standings: ids.map(|id| format!("voter {id}")).collect(),
            requests: 0,
        }
    }
}

impl World {
    pub(crate) fn change_members(&mut self, change: MembershipChange, targets: &[usize]) {
        match change {
            MembershipChange::Transfer => self.transfer_leadership(targets),
            MembershipChange::Replace => {
                let members: Vec<NodeId> = targets.iter().map(|node| self.nodes[*node].id()).collect();
                self.operator.replaced.extend(members);
            }
            MembershipChange::Remove | MembershipChange::Demote => {}
        }
        if !self.operator.is_active {
            self.operator.is_active = true;
            self.operate();
        }
    }

    /// The first of these nodes is to lead; if it does already, any other one.
    fn transfer_leadership(&mut self, targets: &[usize]) {
        let leader = self.leading().first().copied();
        let (Some((_, leader)), Some(target)) = (leader, targets.first().copied()) else { return };
        let to = (leader != target).then(|| self.nodes[target].id());
        self.request(leader, ClientRequest::Transfer(to));
    }

    pub(crate) fn request(&mut self, node: usize, request: ClientRequest) {
        self.operator.requests += 1;
        let token = Token(FIRST_TOKEN + self.operator.requests);
        self.put_in(node, ReplicaInput::Request { token, request });
    }

    pub(crate) fn answer_operator(&mut self, node: usize, reply: &Reply) {
        self.trace.answered(self.now_ns, node, reply);
        let Reply::Ok(Success::Transferred { leader }) = reply else { return };
        let (from, to) = (self.nodes[node].name.clone(), self.nodes[position(*leader)].name.clone());
        let is_transfer = |fault: &Fault<Nodes>| {
            matches!(fault, Fault::Membership { change: MembershipChange::Transfer, .. })
        };
        self.nemesis.note_all(&to, &Effect::LeadershipMoved { from, to: to.clone() }, is_transfer);
    }

    /// The operator looks at the cluster, and does what is missing.
    pub(crate) fn operate(&mut self) {
        for (_, leader) in self.leading() {
            self.request_changes(leader);
        }
        if let Some(membership) = self.certain_membership() {
            self.note_members(&membership);
            self.replace_former_members(&membership);
        }
        let after_ns = self.operator.rng.random_range(LOOK_AFTER_NS);
        self.plan_in(after_ns, Event::Operate);
    }

    /// Asks a leader for every change that turns its members into those that are wanted.
    pub(crate) fn request_changes(&mut self, leader: usize) {
        let machine = &self.nodes[leader];
        let Some(process) = machine.process.as_ref().filter(|_| machine.is_running()) else { return };
        let membership = process.replica.raft().membership().clone();
        if membership.is_joint() {
            return;
        }
        let (mut promote, mut remove, mut demote) = (Vec::new(), Vec::new(), Vec::new());
        // A majority of all nodes keeps its vote.
        let mut may_go = membership.voters.len().saturating_sub(self.nodes.len() / 2 + 1);
        for id in membership.members() {
            let (node, has_vote) = (position(id), membership.is_voter(id));
            let is_present = self.nodes[node].id() == id;
            let wanted = if is_present { self.wanted(node) } else { Standing::Out };
            let list = match wanted {
                Standing::Out => &mut remove,
                Standing::Learner if has_vote => &mut demote,
                Standing::Voter if !has_vote => &mut promote,
                Standing::Learner | Standing::Voter => continue,
            };
            if !has_vote {
                list.push(id);
            } else if may_go > 0 {
                may_go -= 1;
                list.push(id);
            }
        }
        let ids = self.nodes.iter().map(|node| node.id()).enumerate();
        let newcomers =
            ids.filter(|(node, id)| !membership.contains(*id) && self.wanted(*node) > Standing::Out);
        let mut changes: Vec<Change> =
            newcomers.map(|(_, id)| Change::AddLearner { id, address: address_of(id) }).collect();
        // Half of the time all at once, by way of a joint configuration. That is the only way to take a vote away.
        if self.operator.rng.random() {
            changes.extend(remove.drain(..).map(|id| Change::Remove { id }));
            changes.extend(promote.drain(..).map(|id| Change::Promote { id }));
        }
        if !(promote.is_empty() && remove.is_empty() && demote.is_empty()) {
            changes.push(Change::Joint { promote, remove, demote });
        }
        for change in changes {
            self.request(leader, ClientRequest::Change(change));
        }
    }

    fn wanted(&self, node: usize) -> Standing {
        let machine = &self.nodes[node];
        let is_replaced = self.operator.replaced.contains(&machine.id());
        let by_faults = self.nemesis.membership_changes(&machine.name).map(|change| match change {
            MembershipChange::Remove => Standing::Out,
            MembershipChange::Replace if is_replaced => Standing::Out,
            MembershipChange::Demote => Standing::Learner,
            MembershipChange::Replace | MembershipChange::Transfer => Standing::Voter,
        });
        let by_check = (self.operator.removed == Some(node)).then_some(Standing::Out);
        by_faults.chain(by_check).min().unwrap_or(Standing::Voter)
    }

    /// The members, if they are certain. A majority of the voters is in the term of the leader that has committed this configuration, so no
    /// leader of a later term can have changed it.
    pub(crate) fn certain_membership(&self) -> Option<Membership> {
        let (_, leader) = *self.leading().first()?;
        let replica = &self.nodes[leader].process.as_ref()?.replica;
        let (raft, membership) = (replica.raft().status(), replica.raft().membership());
        let follows = |voter: &&NodeId| {
            let expected = (**voter, raft.term, raft.leader);
            self.statuses().any(|(_, status)| (status.id, status.term, status.leader) == expected)
        };
        let is_certain = replica.raft().membership_index() <= raft.commit
            && !membership.is_joint()
            && membership.voters.iter().filter(follows).count() * 2 > membership.voters.len();
        is_certain.then(|| membership.clone())
    }

    /// Whether all nodes have a vote and follow one leader.
    pub(crate) fn has_all_members(&self) -> bool {
        let has_all = |membership: Membership| {
            let mut ids = self.nodes.iter().map(|node| node.id());
            membership.members().len() == self.nodes.len() && ids.all(|id| membership.is_voter(id))
        };
        self.is_whole() && self.certain_membership().is_some_and(has_all)
    }

    /// What became of the nodes is evidence for the faults that change it.
    fn note_members(&mut self, membership: &Membership) {
        for (node, before) in self.operator.standings.iter_mut().enumerate() {
            let (id, name) = (self.nodes[node].id(), &self.nodes[node].name);
            let after = if membership.is_voter(id) {
                format!("voter {id}")
            } else if membership.is_learner(id) {
                format!("learner {id}")
            } else {
                "no member".to_owned()
            };
            if *before == after {
                continue;
            }
            let before = std::mem::replace(before, after.clone());
            let changes_node = |fault: &Fault<Nodes>| match fault {
                Fault::Membership { target, change } => {
                    *change != MembershipChange::Transfer && target.contains(name)
                }
                _ => false,
            };
            self.nemesis.note_all(name, &Effect::MemberChanged { before, after }, changes_node);
        }
    }

    /// Nodes that were removed and are wanted again come back as new members on empty disks.
    fn replace_former_members(&mut self, membership: &Membership) {
        for node in 0..self.nodes.len() {
            let id = self.nodes[node].id();
            if id > membership.last_id || membership.contains(id) {
                continue;
            }
            self.operator.replaced.remove(&id);
            if self.nodes[node].is_running() && self.wanted(node) > Standing::Out {
                let next = (membership.last_id.0 / ID_STEP + 1) * ID_STEP + node as u64 + 1;
                self.kill(node, None);
                self.nodes[node].join_as(NodeId(next));
                self.oracles.durability.disk_emptied(node);
                self.nemesis.disk_emptied(node);
                self.start_if_down(node);
            }
        }
    }
}
