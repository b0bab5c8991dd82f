//! Cluster configurations and membership changes (thesis, chapter 4). `configurations` tracks which
//! one is active.
//!
//! Each configuration entry contains the whole configuration, not a difference. It takes effect
//! when it is appended, committed or not, and is rolled back if the entry is truncated (thesis
//! 4.1). There are two kinds of change:
//!
//! - single-server: majorities of two configurations that differ in one voter always overlap
//!   (thesis 4.1);
//! - joint consensus, for any number of nodes: decisions need majorities of both the old and the
//!   new voters (thesis 4.3). The leader leaves the joint configuration as soon as it is committed.
//!
//! # Ids are never reused
//!
//! [`Membership::last_id`] only grows, and a new member needs a higher id. If a wiped node rejoined
//! under its old id, a delayed acknowledgement from before the wipe would count for entries that it
//! no longer has. Under a new id it starts as a learner, for which no earlier acknowledgement
//! exists.
//!
//! Complexity: O(members) per change, O(log members) per lookup.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::types::{LogIndex, NodeId};

/// This leaves room for 2³² further members.
const MAX_ID_STEP: u64 = 1 << 32;
const MAX_LEARNERS: usize = 64;

/// A cluster configuration. All lists are sorted and free of duplicates.
///
/// A joining node has an empty configuration: it neither votes nor campaigns, and waits for a
/// leader's appends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Membership {
    /// The voting members.
    pub voters: Vec<NodeId>,
    /// The old voters of a joint configuration, of whom a majority must also agree. Otherwise
    /// empty.
    pub outgoing: Vec<NodeId>,
    /// Non-voting members, which only receive the log.
    pub learners: Vec<NodeId>,
    /// The members of `outgoing` that become learners after the joint configuration.
    pub learners_next: Vec<NodeId>,
    /// The highest id ever used.
    pub last_id: NodeId,
    /// Known addresses of the members. Opaque to the core.
    pub addresses: BTreeMap<NodeId, String>,
}

/// A requested membership change.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Adds a learner. Its id must be above [`Membership::last_id`].
    AddLearner { id: NodeId, address: String },
    /// Promotes a learner to voter. Refused while the learner lags.
    Promote { id: NodeId },
    /// Removes a voter or learner.
    Remove { id: NodeId },
    /// Makes several changes through joint consensus; `demote` turns voters into learners.
    /// Completes when the joint configuration has been left.
    Joint { promote: Vec<NodeId>, remove: Vec<NodeId>, demote: Vec<NodeId> },
}

/// Why a change was refused; nothing was appended.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ChangeRefusal {
    /// Only one change may be in progress.
    #[error("another change of the membership is not finished")]
    InProgress,
    /// The leader has not committed an entry in its term yet. Without this rule, consecutive
    /// leaders could use configurations with disjoint majorities (Ongaro, raft-dev, 2015).
    #[error("the leader has not committed an entry of its term yet")]
    TermNotEstablished,
    /// Ids are never reused.
    #[error("id {id} is or may have been in use: a new member needs one above {last}")]
    IdUsed { id: NodeId, last: NodeId },
    /// Ids only grow, so a mistyped one could use them all up.
    #[error("the id is too far above the last one, which is {last}")]
    IdTooHigh { last: NodeId },
    /// Each configuration must fit into a message.
    #[error("a cluster may have at most {MAX_LEARNERS} learners")]
    TooManyLearners,
    /// The cluster could commit nothing afterwards, not even the reverse of the change.
    #[error("too few of the remaining voters answer. Remove those that are down first")]
    NoLiveMajority,
    /// There is no such member.
    #[error("node {0} is not a member")]
    NotAMember(NodeId),
    /// Only a learner can be promoted.
    #[error("node {0} is not a learner")]
    NotALearner(NodeId),
    /// Only a voter can be demoted or lead.
    #[error("node {0} is not a voter")]
    NotAVoter(NodeId),
    /// The learner lacks committed entries or does not reply. Promoting it could stall commits.
    #[error("node {id} lags: it has {matched} of {commit} committed entries, or does not answer")]
    Lags { id: NodeId, matched: LogIndex, commit: LogIndex },
    /// The change would remove the last voter.
    #[error("at least one voter must remain")]
    NoVoterLeft,
    /// The change is empty, or names a node twice.
    #[error("the change names no node, or one node twice")]
    Ambiguous,
}

impl Membership {
    /// Returns the configuration that has only these voters.
    pub fn of_voters(voters: impl IntoIterator<Item = NodeId>) -> Membership {
        let mut voters: Vec<NodeId> = voters.into_iter().collect();
        voters.sort_unstable();
        voters.dedup();
        let last_id = voters.last().copied().unwrap_or_default();
        Membership { voters, last_id, ..Membership::default() }
    }

    /// Returns whether there are no voters, as on a node that has not joined a cluster yet.
    pub fn is_empty(&self) -> bool {
        self.voters.is_empty()
    }

    /// Returns whether this is a joint configuration.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns whether `id` is a voter, in either half of a joint configuration.
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.voters.binary_search(&id).is_ok() || self.outgoing.binary_search(&id).is_ok()
    }

    /// Returns whether `id` is a learner.
    pub fn is_learner(&self, id: NodeId) -> bool {
        self.learners.binary_search(&id).is_ok()
    }

    /// Returns whether `id` is a voter or learner.
    pub fn contains(&self, id: NodeId) -> bool {
        self.is_voter(id) || self.is_learner(id)
    }

    /// Returns all members, sorted.
    pub fn members(&self) -> Vec<NodeId> {
        let mut members = [&self.voters[..], &self.outgoing, &self.learners].concat();
        members.sort_unstable();
        members.dedup();
        members
    }

    /// Validates a configuration from an untrusted source.
    pub fn check(&self) -> Result<(), &'static str> {
        let lists = [&self.voters, &self.outgoing, &self.learners, &self.learners_next];
        if lists.iter().any(|list| list.first() == Some(&NodeId(0))) {
            return Err("node id 0 is not allowed");
        }
        if !lists.iter().all(|list| list.is_sorted_by(|a, b| a < b)) {
            return Err("the members must be in ascending order without duplicates");
        }
        if self.voters.is_empty() && !self.members().is_empty() {
            return Err("a configuration with members needs voters");
        }
        if self.learners.iter().any(|id| self.is_voter(*id)) {
            return Err("a learner cannot also be a voter");
        }
        if !self
            .learners_next
            .iter()
            .all(|id| self.outgoing.contains(id) && !self.voters.contains(id))
        {
            return Err("only an outgoing voter can be about to become a learner");
        }
        if self.members().last().is_some_and(|id| *id > self.last_id) {
            return Err("a member's id exceeds the highest id ever used");
        }
        Ok(())
    }

    /// Returns the configuration after `change`. `reuses_ids` enables the defect that allows an id
    /// to be reused.
    pub(crate) fn changed(
        &self,
        change: &Change,
        reuses_ids: bool,
    ) -> Result<Membership, ChangeRefusal> {
        let mut next = self.clone();
        match change {
            Change::AddLearner { id, address } => {
                return self.with_learner(*id, address, reuses_ids);
            }
            Change::Promote { id } => next.promote(*id)?,
            Change::Remove { id } => next.remove(*id)?,
            Change::Joint { promote, remove, demote } => {
                next.enter_joint(promote, remove, demote)?
            }
        }
        if next.is_empty() {
            return Err(ChangeRefusal::NoVoterLeft);
        }
        Ok(next.without_stale_addresses())
    }

    fn with_learner(
        &self,
        id: NodeId,
        address: &str,
        reuses_ids: bool,
    ) -> Result<Membership, ChangeRefusal> {
        let is_used = id <= self.last_id && !reuses_ids;
        if id.0 == 0 || is_used || self.contains(id) {
            return Err(ChangeRefusal::IdUsed { id, last: self.last_id });
        }
        if id.0.saturating_sub(self.last_id.0) > MAX_ID_STEP {
            return Err(ChangeRefusal::IdTooHigh { last: self.last_id });
        }
        if self.learners.len() >= MAX_LEARNERS {
            return Err(ChangeRefusal::TooManyLearners);
        }
        let mut next = self.clone();
        insert(&mut next.learners, id);
        next.last_id = next.last_id.max(id);
        next.addresses.insert(id, address.to_owned());
        Ok(next)
    }

    fn enter_joint(
        &mut self,
        promote: &[NodeId],
        remove: &[NodeId],
        demote: &[NodeId],
    ) -> Result<(), ChangeRefusal> {
        let mut named = [promote, remove, demote].concat();
        let count = named.len();
        named.sort_unstable();
        named.dedup();
        if named.is_empty() || named.len() < count {
            return Err(ChangeRefusal::Ambiguous);
        }
        self.outgoing.clone_from(&self.voters);
        promote.iter().try_for_each(|id| self.promote(*id))?;
        remove.iter().try_for_each(|id| self.remove(*id))?;
        for id in demote {
            if !take(&mut self.voters, *id) {
                return Err(ChangeRefusal::NotAVoter(*id));
            }
            insert(&mut self.learners_next, *id);
        }
        Ok(())
    }

    /// Returns the configuration that follows this joint one.
    pub(crate) fn after_joint(&self) -> Membership {
        let mut next = self.clone();
        next.outgoing.clear();
        for id in std::mem::take(&mut next.learners_next) {
            insert(&mut next.learners, id);
        }
        next.without_stale_addresses()
    }

    fn promote(&mut self, id: NodeId) -> Result<(), ChangeRefusal> {
        if !take(&mut self.learners, id) {
            return Err(ChangeRefusal::NotALearner(id));
        }
        insert(&mut self.voters, id);
        Ok(())
    }

    fn remove(&mut self, id: NodeId) -> Result<(), ChangeRefusal> {
        let was_member = take(&mut self.learners, id) || take(&mut self.voters, id);
        if was_member { Ok(()) } else { Err(ChangeRefusal::NotAMember(id)) }
    }

    /// Drops the addresses of non-members.
    fn without_stale_addresses(mut self) -> Membership {
        let members = self.members();
        self.addresses.retain(|id, _| members.binary_search(id).is_ok());
        self
    }
}

impl fmt::Display for Membership {
    /// Formats as `voters 1 2 3`, followed by the `outgoing`, `learners` and `learners next` lists
    /// unless they are empty.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lists = [
            ("voters", &self.voters),
            (", outgoing", &self.outgoing),
            (", learners", &self.learners),
            (", learners next", &self.learners_next),
        ];
        if self.is_empty() {
            return formatter.write_str("nobody");
        }
        for (name, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
            formatter.write_str(name)?;
            list.iter().try_for_each(|id| write!(formatter, " {id}"))?;
        }
        Ok(())
    }
}

fn insert(list: &mut Vec<NodeId>, id: NodeId) {
    if let Err(position) = list.binary_search(&id) {
        list.insert(position, id);
    }
}

/// Removes `id` and returns whether it was present.
fn take(list: &mut Vec<NodeId>, id: NodeId) -> bool {
    list.binary_search(&id).map(|position| list.remove(position)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn of(voters: &[u64]) -> Membership {
        Membership::of_voters(ids(voters))
    }

    fn changed(membership: &Membership, change: Change) -> Result<String, ChangeRefusal> {
        let next = membership.changed(&change, false)?;
        assert_eq!(next.check(), Ok(()), "{next}");
        Ok(next.to_string())
    }

    #[test]
    fn a_learner_needs_an_id_that_was_never_used() {
        let membership = of(&[1, 2, 5]);
        let add = |id| Change::AddLearner { id: NodeId(id), address: "x:1".to_owned() };
        for id in [0, 2, 3, 5] {
            let refusal = ChangeRefusal::IdUsed { id: NodeId(id), last: NodeId(5) };
            assert_eq!(changed(&membership, add(id)), Err(refusal));
        }
        assert_eq!(changed(&membership, add(6)), Ok("voters 1 2 5, learners 6".to_owned()));
        let six = membership.changed(&add(6), false).unwrap();
        let without = six.changed(&Change::Remove { id: NodeId(6) }, false).unwrap();
        assert_eq!(
            (without.last_id, without.addresses.len()),
            (NodeId(6), 0),
            "a removed id stays used"
        );
    }

    #[test]
    fn single_server_changes_promote_or_remove_one_node() {
        let mut membership = of(&[1, 2]);
        insert(&mut membership.learners, NodeId(3));
        membership.last_id = NodeId(3);
        let promote = |id| Change::Promote { id: NodeId(id) };
        assert_eq!(changed(&membership, promote(3)), Ok("voters 1 2 3".to_owned()));
        assert_eq!(changed(&membership, promote(2)), Err(ChangeRefusal::NotALearner(NodeId(2))));
        let remove = |id| Change::Remove { id: NodeId(id) };
        assert_eq!(changed(&membership, remove(1)), Ok("voters 2, learners 3".to_owned()));
        assert_eq!(changed(&membership, remove(4)), Err(ChangeRefusal::NotAMember(NodeId(4))));
        assert_eq!(changed(&of(&[1]), remove(1)), Err(ChangeRefusal::NoVoterLeft));
    }

    #[test]
    fn joint_change_keeps_the_old_voters_until_it_is_left() {
        let mut membership = of(&[1, 2, 3]);
        membership.learners = ids(&[4, 5]);
        membership.last_id = NodeId(5);
        let joint = |promote: &[u64], remove: &[u64], demote: &[u64]| Change::Joint {
            promote: ids(promote),
            remove: ids(remove),
            demote: ids(demote),
        };
        let change = joint(&[4, 5], &[1], &[2]);
        let during = "voters 3 4 5, outgoing 1 2 3, learners next 2".to_owned();
        assert_eq!(changed(&membership, change.clone()), Ok(during));
        let after = membership.changed(&change, false).unwrap().after_joint();
        assert_eq!(
            (after.to_string(), after.check()),
            ("voters 3 4 5, learners 2".to_owned(), Ok(()))
        );
        for invalid in [joint(&[], &[], &[]), joint(&[4], &[4], &[]), joint(&[4, 4], &[], &[])] {
            assert_eq!(changed(&membership, invalid), Err(ChangeRefusal::Ambiguous));
        }
        let no_voter = joint(&[], &[1, 2], &[3]);
        assert_eq!(changed(&membership, no_voter), Err(ChangeRefusal::NoVoterLeft));
    }

    #[test]
    fn check_rejects_invalid_configurations() {
        let good = of(&[1, 2, 3]);
        let bad = [
            Membership { voters: ids(&[0, 1]), ..good.clone() },
            Membership { voters: ids(&[2, 1]), ..good.clone() },
            Membership { voters: Vec::new(), learners: ids(&[1]), ..good.clone() },
            Membership { learners: ids(&[2]), ..good.clone() },
            Membership { learners_next: ids(&[2]), ..good.clone() },
            Membership { last_id: NodeId(2), ..good.clone() },
        ];
        assert_eq!((good.check(), Membership::default().check()), (Ok(()), Ok(())));
        bad.iter().for_each(|membership| assert!(membership.check().is_err(), "{membership:?}"));
    }
}
