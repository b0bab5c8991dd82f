//! Membership changes on the leader (thesis, chapter 4).
//!
//! - Only one change is in progress at a time.
//! - The leader must have committed an entry in its term. Otherwise consecutive leaders could use
//!   configurations with disjoint majorities (Ongaro, raft-dev, 2015).
//! - A learner is promoted only when it has all committed entries (thesis 4.2.1).
//! - A majority of the new voters must answer the leader, as in etcd.
//! - Once a joint configuration commits, the current leader appends the configuration that ends it,
//!   even if an earlier leader began the change (thesis 4.3).
//! - A leader that is removed or demoted keeps leading, without counting itself, until the change
//!   commits. Then it steps down (thesis 4.2.2).
//!
//! Complexity: O(members) per change, O(1) per step otherwise.

use crate::defects::Defect;
use crate::membership::{Change, ChangeRefusal, Membership};
use crate::node::{Node, RoleState};
use crate::replication::Leadership;
use crate::types::{LogIndex, NodeId, Payload, RefusalReason, Token};

impl Node {
    pub(crate) fn on_change(&mut self, token: Token, change: &Change) {
        let next = match self.next_membership(change) {
            Ok(next) => next,
            Err(reason) => return self.refuse(token, reason),
        };
        let is_joint = next.is_joint();
        let index = self.append_membership(next);
        match &mut self.role_state {
            RoleState::Leader(leadership) if is_joint => leadership.joint_token = Some(token),
            _ => self.await_commit(index, token),
        }
    }

    /// Returns the configuration after `change`, if the change is allowed now.
    fn next_membership(&self, change: &Change) -> Result<Membership, RefusalReason> {
        let RoleState::Leader(leadership) = &self.role_state else {
            return Err(RefusalReason::NotLeader { leader: self.leader });
        };
        if self.is_overloaded() {
            return Err(RefusalReason::Overloaded);
        }
        if let Some(to) = self.transfer_target() {
            return Err(RefusalReason::Transferring { to });
        }
        let defects = self.config.defects;
        let in_progress =
            self.membership().is_joint() || self.configurations.newest_index() > self.commit;
        if in_progress && !defects.has(Defect::MembershipTwoAtOnce) {
            return Err(ChangeRefusal::InProgress.into());
        }
        if self.commit < leadership.first_index && !defects.has(Defect::MembershipNoNoop) {
            return Err(ChangeRefusal::TermNotEstablished.into());
        }
        let next =
            self.membership().changed(change, defects.has(Defect::ReaddedNodeSameIdEmptyDisk))?;
        for id in &next.voters {
            if !self.membership().is_voter(*id) {
                self.has_caught_up(leadership, *id)?;
            }
        }
        if !self.has_majority(&next, |id| self.is_live(leadership, id, leadership.first_index)) {
            return Err(ChangeRefusal::NoLiveMajority.into());
        }
        Ok(next)
    }

    /// Returns whether this leader would accept `change` now, although no majority of its voters
    /// has answered since `since_ms`.
    ///
    /// # Errors
    /// Returns the reason if it would refuse the change.
    pub fn is_in_doubt(&self, change: &Change, since_ms: u64) -> Result<bool, RefusalReason> {
        let RoleState::Leader(leadership) = &self.role_state else {
            return Err(RefusalReason::NotLeader { leader: self.leader });
        };
        let next = self.next_membership(change)?;
        let has_answered =
            |id| leadership.progress_of(id).is_some_and(|progress| progress.contact_ms >= since_ms);
        Ok(next.voters != self.membership().voters && !self.has_majority(&next, has_answered))
    }

    fn has_majority(&self, next: &Membership, is_up: impl Fn(NodeId) -> bool) -> bool {
        let up = next.voters.iter().filter(|id| **id == self.config.id || is_up(**id));
        // The check would hide these defects, which need a leader that is cut off.
        let defects = self.config.defects;
        up.count() * 2 > next.voters.len()
            || defects.has(Defect::MembershipTwoAtOnce)
            || defects.has(Defect::MembershipNoNoop)
    }

    /// Returns whether follower `id` has entry `index`, and has answered lately.
    fn is_live(&self, leadership: &Leadership, id: NodeId, index: LogIndex) -> bool {
        leadership.progress_of(id).is_some_and(|progress| {
            progress.matched >= index
                && self.now_ms - progress.contact_ms < self.config.election_timeout_ms
        })
    }

    /// Checks that learner `id` is responsive and has all committed entries.
    fn has_caught_up(&self, leadership: &Leadership, id: NodeId) -> Result<(), ChangeRefusal> {
        if self.is_live(leadership, id, self.commit) {
            return Ok(());
        }
        let matched = leadership.progress_of(id).map_or(LogIndex(0), |progress| progress.matched);
        Err(ChangeRefusal::Lags { id, matched, commit: self.commit })
    }

    /// Appends a configuration, which takes effect immediately.
    pub(crate) fn append_membership(&mut self, membership: Membership) -> LogIndex {
        let index =
            self.log.append(self.hard_state.term, Payload::Membership(Box::new(membership)));
        self.configurations.appended(self.log.get(index));
        self.update_membership();
        index
    }

    /// Updates the active configuration after a change to the log or commit index. O(1) if it is
    /// unchanged.
    pub(crate) fn update_membership(&mut self) {
        let before = self.configurations.version();
        let at_commit = self.config.defects.has(Defect::MembershipAppliedAtCommit);
        self.configurations.activate_up_to(if at_commit {
            self.commit
        } else {
            LogIndex(u64::MAX)
        });
        if self.configurations.version() != before {
            self.update_followers();
        }
    }

    pub(crate) fn update_followers(&mut self) {
        let RoleState::Leader(leadership) = &mut self.role_state else { return };
        let mut members = self.configurations.current().members();
        members.retain(|id| *id != self.config.id);
        let next = self.log.last_index().next();
        let index = self.configurations.current_index();
        leadership.set_members(
            &members,
            index,
            next,
            (self.now_ms, self.config.election_timeout_ms),
        );
    }

    /// Leaves a committed joint configuration, or steps down if a committed configuration no longer
    /// has this leader as a voter.
    pub(crate) fn continue_change(&mut self) {
        let RoleState::Leader(leadership) = &self.role_state else { return };
        let is_committed = self.configurations.newest_index() <= self.commit;
        if !is_committed || self.commit < leadership.first_index {
            return;
        }
        if self.membership().is_joint() {
            self.leave_joint();
        } else if !self.membership().is_voter(self.config.id) {
            self.step_down_to_successor();
        }
    }

    /// Appends the configuration that completes a joint change.
    fn leave_joint(&mut self) {
        let entered_in = self.log.term_at(self.configurations.current_index());
        let entered_in_own_term = entered_in == Some(self.hard_state.term);
        if self.config.defects.has(Defect::JointExitLost) && !entered_in_own_term {
            return;
        }
        let index = self.append_membership(self.membership().after_joint());
        let RoleState::Leader(leadership) = &mut self.role_state else { return };
        if let Some(token) = leadership.joint_token.take() {
            self.await_commit(index, token);
        }
    }

    /// Ends a pending joint change with an unknown outcome after a loss of leadership. The next
    /// leader may complete or discard it.
    pub(crate) fn refuse_joint_change(&mut self, old: &Leadership) {
        if let Some(token) = old.joint_token {
            self.refuse(token, RefusalReason::LeadershipLost);
        }
    }
}
