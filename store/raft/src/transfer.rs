//! Leadership transfer (thesis 3.10).
//!
//! The leader stops appending, waits until the target has the whole log, and tells it to campaign
//! immediately. Voters accept the target's request despite their live leader. The transfer succeeds
//! if the target wins, and fails if leadership is lost otherwise. If nothing happens within an
//! election timeout, the leader resumes serving.
//!
//! A transfer affects only availability, with one exception: the leader's lease relies on voters
//! ignoring vote requests, but they do not ignore the target's. So starting a transfer ends the
//! lease (see `lease`).
//!
//! Complexity: O(members) to choose a target, O(1) per step otherwise.

use std::hash::{Hash, Hasher};

use crate::defects::Defect;
use crate::fingerprint::Clock;
use crate::membership::ChangeRefusal;
use crate::node::{Node, RoleState};
use crate::types::{Effect, MessageBody, NodeId, RefusalReason, Term, Token};

#[derive(Clone, Debug)]
pub(crate) struct Transfer {
    token: Token,
    target: NodeId,
    /// The term in which the transfer started.
    term: Term,
    deadline_ms: u64,
    /// Whether `TimeoutNow` has been sent.
    notified: bool,
}

impl Transfer {
    pub(crate) fn fingerprint(&self, clock: Clock, timeout_ms: u64, hasher: &mut impl Hasher) {
        let Transfer { token, target, term, deadline_ms, notified } = self;
        let given_up_ms = deadline_ms.saturating_add(timeout_ms);
        (token, target, term, clock.time_until(given_up_ms), notified).hash(hasher);
    }
}

impl Node {
    pub(crate) fn on_transfer(&mut self, token: Token, target: Option<NodeId>) {
        match self.choose_transfer_target(target) {
            Err(reason) => self.refuse(token, reason),
            Ok(leader) if leader == self.config.id => {
                self.effects.push(Effect::TransferDone { token, leader });
            }
            Ok(target) => {
                let deadline_ms = self.now_ms.saturating_add(self.config.election_timeout_ms);
                let term = self.hard_state.term;
                self.transfer =
                    Some(Transfer { token, target, term, deadline_ms, notified: false });
                if let RoleState::Leader(leadership) = &mut self.role_state
                    && !self.config.defects.has(Defect::LeadershipTransferKeepsServing)
                {
                    leadership.lease.end();
                }
            }
        }
    }

    fn choose_transfer_target(&self, target: Option<NodeId>) -> Result<NodeId, RefusalReason> {
        if !self.is_leader() {
            return Err(RefusalReason::NotLeader { leader: self.leader });
        }
        if let Some(transfer) = &self.transfer {
            return Err(RefusalReason::Transferring { to: transfer.target });
        }
        let target = target.or_else(|| self.best_successor()).ok_or(ChangeRefusal::NoVoterLeft)?;
        if self.membership().voters.binary_search(&target).is_err() {
            return Err(ChangeRefusal::NotAVoter(target).into());
        }
        Ok(target)
    }

    /// Returns the responsive voter with the highest match index, other than this node.
    fn best_successor(&self) -> Option<NodeId> {
        let RoleState::Leader(leadership) = &self.role_state else { return None };
        let others = self.membership().voters.iter().filter(|id| **id != self.config.id);
        let responsive = others.filter_map(|id| {
            let progress = leadership.progress_of(*id)?;
            let silent_ms = self.now_ms - progress.contact_ms;
            (silent_ms < self.config.election_timeout_ms).then_some((progress.matched, *id))
        });
        responsive.max_by_key(|(matched, id)| (*matched, std::cmp::Reverse(*id))).map(|(_, id)| id)
    }

    /// Returns the target of the transfer in progress, during which nothing is appended.
    pub(crate) fn transfer_target(&self) -> Option<NodeId> {
        if self.config.defects.has(Defect::LeadershipTransferKeepsServing) {
            return None;
        }
        let transfer =
            self.transfer.as_ref().filter(|transfer| transfer.term == self.hard_state.term);
        transfer.map(|transfer| transfer.target)
    }

    /// Sends `TimeoutNow` once the target has caught up, and completes the transfer when its
    /// outcome is known.
    pub(crate) fn continue_transfer(&mut self) {
        let Some(transfer) = &self.transfer else { return };
        let is_later = self.hard_state.term > transfer.term;
        let timeout_ms = self.transfer_grace_ms();
        match (&self.role_state, self.leader) {
            (_, Some(leader)) if is_later && leader == transfer.target => {
                self.end_transfer(Ok(leader))
            }
            (_, Some(_)) if is_later => self.end_transfer(Err(RefusalReason::LeadershipLost)),
            (RoleState::Leader(leadership), _) if self.now_ms < transfer.deadline_ms => {
                let target = transfer.target;
                let is_caught_up = leadership
                    .progress_of(target)
                    .is_some_and(|progress| progress.matched == self.log.last_index());
                if is_caught_up && !transfer.notified {
                    self.transfer.iter_mut().for_each(|transfer| transfer.notified = true);
                    self.send(target, MessageBody::TimeoutNow);
                }
            }
            (RoleState::Leader(_), _) => self.end_transfer(Err(RefusalReason::TransferTimedOut)),
            // An election is in progress; wait for its winner.
            _ if self.now_ms < transfer.deadline_ms.saturating_add(timeout_ms) => {}
            _ => self.end_transfer(Err(RefusalReason::LeadershipLost)),
        }
    }

    /// Returns how long past its deadline a transfer may still succeed after this node has stepped
    /// down.
    pub(crate) fn transfer_grace_ms(&self) -> u64 {
        2 * self.config.election_timeout_ms
    }

    fn end_transfer(&mut self, outcome: Result<NodeId, RefusalReason>) {
        let Some(Transfer { token, .. }) = self.transfer.take() else { return };
        match outcome {
            Ok(leader) => self.effects.push(Effect::TransferDone { token, leader }),
            Err(reason) => self.refuse(token, reason),
        }
    }

    pub(crate) fn on_timeout_now(&mut self, from: NodeId) {
        let may_campaign =
            self.membership().is_voter(self.config.id) && self.durability.hard_state_is_durable();
        if self.leader == Some(from) && may_campaign {
            self.become_candidate(true);
        }
    }

    /// Steps down after being removed or demoted, and asks a successor to campaign so that the
    /// cluster need not wait for a timeout.
    pub(crate) fn step_down_to_successor(&mut self) {
        if let Some(successor) = self.best_successor() {
            self.send(successor, MessageBody::TimeoutNow);
        }
        self.step_down();
    }
}
