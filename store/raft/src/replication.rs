//! Log replication on the leader: proposals, appends, replies and commitment.
//!
//! Sources: paper, Figure 2 ("Rules for servers, leaders"), 5.3 and 5.4.2; thesis 10.2 for
//! pipelining and for writing to the leader's disk in parallel with replication.
//!
//! Complexity: with n members, O(n) per proposal and O(n log n) per reply; O(1) amortised per entry
//! and follower.

use std::hash::{Hash, Hasher};

use crate::defects::Defect;
use crate::fingerprint::Clock;
use crate::lease::Lease;
use crate::node::{Halted, Node, PendingProposal, RoleState};
use crate::progress::{Progress, Rounds};
use crate::types::{
    AppendRejection, Effect, LogIndex, MessageBody, NodeId, Payload, RefusalReason, Token,
};

/// A removed node that has yet to learn of its removal.
#[derive(Clone, Debug)]
struct Leaving {
    id: NodeId,
    /// Index of the entry that removes it.
    index: LogIndex,
    /// The leader stops notifying it at this time.
    until_ms: u64,
    /// A reply to this round proves that the node knows of its removal.
    notified_in_round: Option<u64>,
}

/// How long a leader tries to notify a removed node, in election timeouts. After that, the node is
/// told when it requests votes.
const REMOVAL_NOTICE_ELECTION_TIMEOUTS: u64 = 10;

/// Leader-only state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leadership {
    /// Index of the term's no-op entry.
    pub(crate) first_index: LogIndex,
    /// The newest heartbeat round (see `read_index`).
    pub(crate) round: u64,
    heartbeat_due_ms: u64,
    /// All other members and the `leaving` nodes, sorted by id.
    pub(crate) followers: Vec<(NodeId, Progress)>,
    /// Removed nodes to notify, so that they stop campaigning.
    leaving: Vec<Leaving>,
    /// The membership change request that completes when this leader leaves the joint
    /// configuration.
    pub(crate) joint_token: Option<Token>,
    pub(crate) lease: Lease,
}

impl Leadership {
    /// Returns the state of a new leader: all followers are probed, and a heartbeat is due.
    pub(crate) fn new(
        followers: impl Iterator<Item = NodeId>,
        first_index: LogIndex,
        now_ms: u64,
    ) -> Leadership {
        let followers = followers.map(|id| (id, Progress::probing(first_index, now_ms))).collect();
        Leadership { first_index, heartbeat_due_ms: now_ms, followers, ..Leadership::default() }
    }

    /// Updates the followers to the sorted `members` of the configuration at `index`. Removed nodes
    /// stay for a limited time, to be notified. O(members).
    pub(crate) fn set_members(
        &mut self,
        members: &[NodeId],
        index: LogIndex,
        next: LogIndex,
        (now_ms, election_timeout_ms): (u64, u64),
    ) {
        let timeout_ms = election_timeout_ms.saturating_mul(REMOVAL_NOTICE_ELECTION_TIMEOUTS);
        let until_ms = now_ms.saturating_add(timeout_ms);
        for id in members {
            if let Err(position) = self.position_of(*id) {
                self.followers.insert(position, (*id, Progress::probing(next, now_ms)));
            }
        }
        self.leaving.retain(|leaving| members.binary_search(&leaving.id).is_err());
        for (id, _) in &self.followers {
            let stays = members.binary_search(id).is_ok();
            if !stays && !self.leaving.iter().any(|leaving| leaving.id == *id) {
                self.leaving.push(Leaving { id: *id, index, until_ms, notified_in_round: None });
            }
        }
    }

    /// Drops the removed nodes that have been notified or have timed out. Called before a round
    /// begins.
    ///
    /// A node is notified once it knows that its removal is committed: it has replied to a round
    /// that began after the removal entry was both acknowledged by the node and committed.
    fn drop_notified(&mut self, now_ms: u64, commit: LogIndex) {
        let next_round = self.round + 1;
        for mut leaving in std::mem::take(&mut self.leaving) {
            let Some(progress) = self.progress_of(leaving.id) else { continue };
            if leaving.notified_in_round.is_none() && leaving.index <= progress.matched.min(commit)
            {
                leaving.notified_in_round = Some(next_round);
            }
            let knows =
                leaving.notified_in_round.is_some_and(|round| progress.answered_round >= round);
            if knows || now_ms >= leaving.until_ms {
                self.followers.retain(|(follower, _)| *follower != leaving.id);
            } else {
                self.leaving.push(leaving);
            }
        }
    }

    fn position_of(&self, id: NodeId) -> Result<usize, usize> {
        self.followers.binary_search_by_key(&id, |(follower, _)| *follower)
    }

    pub(crate) fn progress_of(&self, id: NodeId) -> Option<&Progress> {
        let position = self.position_of(id).ok()?;
        Some(&self.followers[position].1)
    }

    /// Returns the lowest index after which the log must be retained for followers that catch up
    /// from a snapshot.
    pub(crate) fn held_from(&self) -> Option<LogIndex> {
        self.followers.iter().filter_map(|(_, progress)| progress.held_from()).min()
    }

    /// Returns the lowest index of a snapshot that is being sent.
    pub(crate) fn lowest_transfer(&self) -> Option<LogIndex> {
        self.followers.iter().filter_map(|(_, progress)| progress.transfer_index()).min()
    }

    pub(crate) fn fingerprint(&self, clock: Clock, hasher: &mut impl Hasher) {
        let Leadership {
            first_index,
            round,
            heartbeat_due_ms,
            followers,
            leaving,
            joint_token,
            lease,
        } = self;
        (first_index, round, clock.time_until(*heartbeat_due_ms), joint_token).hash(hasher);
        leaving.len().hash(hasher);
        for Leaving { id, index, until_ms, notified_in_round } in leaving {
            (id, index, clock.time_until(*until_ms), notified_in_round).hash(hasher);
        }
        followers.len().hash(hasher);
        for (id, progress) in followers {
            id.hash(hasher);
            progress.fingerprint(clock, hasher);
        }
        lease.fingerprint(clock, hasher);
    }

    pub(crate) fn progress_of_mut(&mut self, id: NodeId) -> Option<&mut Progress> {
        let position = self.position_of(id).ok()?;
        Some(&mut self.followers[position].1)
    }
}

impl Node {
    /// Appends `payload`, or refuses the proposal.
    pub(crate) fn on_propose(&mut self, token: Token, payload: Payload) {
        if !self.is_leader() {
            return self.refuse(token, RefusalReason::NotLeader { leader: self.leader });
        }
        if let Some(to) = self.transfer_target() {
            return self.refuse(token, RefusalReason::Transferring { to });
        }
        if self.is_overloaded() {
            return self.refuse(token, RefusalReason::Overloaded);
        }
        let index = self.log.append(self.hard_state.term, payload);
        self.await_commit(index, token);
    }

    /// Notes that the request `token` ends with the entry just appended at `index`.
    pub(crate) fn await_commit(&mut self, index: LogIndex, token: Token) {
        self.pending.push_back(PendingProposal { index, term: self.hard_state.term, token });
    }

    /// Returns whether too many requests wait for a quorum or for the local disk.
    pub(crate) fn is_overloaded(&self) -> bool {
        let unwritten = self.log.last_index().0 - self.durable_end().0;
        let waiting = (self.pending.len() + self.reads.len()) as u64;
        waiting.max(unwritten) >= self.config.max_pending as u64
    }

    /// Sends each follower the entries that its window allows, or a heartbeat if one is due.
    pub(crate) fn replicate(&mut self) {
        let RoleState::Leader(leadership) = &mut self.role_state else { return };
        let heartbeat_is_due = self.now_ms >= leadership.heartbeat_due_ms;
        let begins_round = heartbeat_is_due || self.reads.wants_round_after(leadership.round);
        if heartbeat_is_due {
            leadership.heartbeat_due_ms =
                self.now_ms.saturating_add(self.config.heartbeat_interval_ms);
            leadership.drop_notified(self.now_ms, self.commit);
            for (_, progress) in &mut leadership.followers {
                if self.now_ms - progress.contact_ms >= self.config.election_timeout_ms {
                    progress.became_unreachable();
                }
            }
        }
        if begins_round {
            leadership.round += 1;
            self.reads.began(leadership.round);
            if self.config.lease_reads && self.config.check_quorum {
                leadership.lease.began(leadership.round, self.now_ms);
            }
        }
        for position in 0..leadership.followers.len() {
            self.send_appends(position, begins_round);
        }
        if begins_round {
            self.confirm_reads(); // A single voter is its own quorum.
        }
    }

    /// Sends the follower at `position` as many entries as its window allows, an empty append if a
    /// heartbeat or probe is due, or a snapshot if its next entry is compacted.
    fn send_appends(&mut self, position: usize, mut is_due: bool) {
        loop {
            let RoleState::Leader(leadership) = &mut self.role_state else { return };
            let (to, progress) = &mut leadership.followers[position];
            if let Some(snapshot) = &self.snapshot {
                progress.install_if_needed(snapshot, &self.log);
            }
            if progress.transfer_index().is_some() {
                return self.send_snapshot(position, is_due);
            }
            let has_more = progress.next <= self.log.last_index();
            let with_entries =
                has_more && progress.may_send_entries(self.config.max_inflight_batches);
            is_due |= progress.take_probe();
            if !with_entries && !is_due {
                return;
            }
            let prev_index = LogIndex(progress.next.0 - 1);
            let Some(prev_term) = self.log.term_at(prev_index) else { return };
            let mut entries = Vec::new();
            if with_entries {
                entries = self.log.slice(
                    progress.next,
                    self.config.max_batch_entries,
                    self.config.max_batch_bytes,
                );
                progress.sent_up_to(LogIndex(prev_index.0 + entries.len() as u64));
            }
            if self.config.defects.has(Defect::PartialPartitionStuckLeader) {
                progress.contact_ms = self.now_ms; // Defect: sending counts as contact.
            }
            let to = *to;
            let round = leadership.round;
            self.send(
                to,
                MessageBody::Append { prev_index, prev_term, entries, commit: self.commit, round },
            );
            is_due = false;
        }
    }

    pub(crate) fn on_append_reply(
        &mut self,
        from: NodeId,
        round: u64,
        outcome: Result<LogIndex, AppendRejection>,
    ) -> Result<(), Halted> {
        let last_index = self.log.last_index();
        let RoleState::Leader(leadership) = &mut self.role_state else { return Ok(()) };
        // A malformed reply must not confirm a future round.
        let round = round.min(leadership.round);
        let rounds = Rounds { answered: round, current: leadership.round };
        let Some(progress) = leadership.progress_of_mut(from) else { return Ok(()) };
        progress.note_contact(self.now_ms, round);
        match outcome {
            Ok(matched) => {
                let ignores_reply_index = self.config.defects.has(Defect::StaleAppendReplyCounted);
                let matched =
                    if ignores_reply_index { LogIndex(progress.next.0 - 1) } else { matched };
                let is_new = progress.accepted(matched.min(last_index), rounds, &self.log);
                if matched > last_index {
                    self.invariant_violated(format!(
                        "node {from} acknowledges entry {matched} in a term whose leader has only \
                         {last_index}"
                    ))?;
                }
                if is_new {
                    self.advance_commit();
                }
            }
            Err(rejection) => {
                if let Some(acknowledged) = progress.rejected(rejection, rounds, &self.log) {
                    self.effects.push(Effect::FollowerLostLog { follower: from, acknowledged });
                }
            }
        }
        self.confirm_reads();
        Ok(())
    }

    /// Commits up to the highest index that a quorum has made durable, if that entry is from the
    /// current term (paper 5.4.2).
    pub(crate) fn advance_commit(&mut self) {
        let RoleState::Leader(leadership) = &self.role_state else { return };
        let own = if self.config.defects.has(Defect::LeaderAcksBeforeFsync) {
            self.log.last_index()
        } else {
            self.durable_end()
        };
        let matched =
            |id| leadership.progress_of(id).map_or(LogIndex(0), |progress| progress.matched);
        let reached =
            self.quorum().reached(|id| if id == self.config.id { own } else { matched(id) });
        let is_of_this_term = self.log.term_at(reached) == Some(self.hard_state.term)
            || self.config.defects.has(Defect::CommitPriorTermByCount);
        if reached > self.commit && is_of_this_term {
            self.commit = reached;
            self.update_membership();
        }
    }

    /// Returns the latest time such that a quorum has replied at or after it. The leader itself
    /// counts as having replied just now.
    pub(crate) fn majority_contact_ms(&self) -> u64 {
        let RoleState::Leader(leadership) = &self.role_state else { return self.now_ms };
        let contact_ms = |id| leadership.progress_of(id).map_or(0, |progress| progress.contact_ms);
        self.quorum().reached(|id| if id == self.config.id { self.now_ms } else { contact_ms(id) })
    }

    /// Ends the uncommitted proposals with an unknown outcome after a loss of leadership. Committed
    /// proposals are still applied.
    pub(crate) fn refuse_uncommitted_proposals(&mut self) {
        let committed = self.pending.partition_point(|proposal| proposal.index <= self.commit);
        for PendingProposal { token, .. } in self.pending.drain(committed..) {
            self.effects.push(Effect::Refused { token, reason: RefusalReason::LeadershipLost });
        }
    }
}
