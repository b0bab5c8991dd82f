//! Log replication on a follower: the consistency check, appending, and acknowledgements.
//!
//! Source: paper, Figure 2 (AppendEntries RPC, receiver implementation).
//!
//! Acknowledgements are never queued. Each is computed afresh from the match index and the durable
//! index whenever either advances. A slow disk therefore delays acknowledgements, but neither
//! delays heartbeat replies nor grows memory.
//!
//! Complexity: O(entries of the message) per append, O(log length) per rejection.

use crate::defects::Defect;
use crate::node::{Halted, Node, RoleState};
use crate::types::{AppendRejection, Entry, LogIndex, MessageBody, NodeId, Term};

/// A follower's replication state for the current leader.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Acceptance {
    /// The log matches the leader's up to this index.
    matched: LogIndex,
    acknowledged: LogIndex,
    pub(crate) round: u64,
}

/// The entry that precedes an append's entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Previous {
    pub(crate) index: LogIndex,
    pub(crate) term: Term,
}

impl Node {
    pub(crate) fn on_append(
        &mut self,
        from: NodeId,
        previous: Previous,
        entries: Vec<Entry>,
        leader_commit: LogIndex,
        round: u64,
    ) -> Result<(), Halted> {
        self.recognise_leader(from, round)?;
        let (previous, entries) = self.without_compacted(previous, entries);
        let skips_check =
            entries.is_empty() && self.config.defects.has(Defect::HeartbeatSkipsPrevCheck);
        if self.log.term_at(previous.index) != Some(previous.term) && !skips_check {
            self.reject_append(from, previous, round);
            return Ok(());
        }
        let last_new_index = LogIndex(previous.index.0 + entries.len() as u64);
        let is_heartbeat = entries.is_empty();
        if !self.append_entries(entries)? {
            return Ok(());
        }
        self.acceptance.matched = self.acceptance.matched.max(last_new_index);
        let limit = if self.config.defects.has(Defect::CommitIndexNotMin) {
            self.log.last_index()
        } else {
            last_new_index
        };
        self.commit = self.commit.max(leader_commit.min(limit));
        self.update_membership();
        if is_heartbeat || self.acknowledgeable_end() >= last_new_index {
            self.acknowledge(from);
        }
        Ok(())
    }

    pub(crate) fn recognise_leader(&mut self, from: NodeId, round: u64) -> Result<(), Halted> {
        if let Some(known) = self.leader
            && known != from
        {
            let term = self.hard_state.term;
            self.invariant_violated(format!(
                "term {term} has two leaders, node {known} and node {from}"
            ))?;
        }
        if self.leader != Some(from) || !matches!(self.role_state, RoleState::Follower) {
            self.become_follower(self.hard_state.term, Some(from));
        }
        self.leader_contact_ms = Some(self.now_ms);
        self.reset_election_backoff();
        self.was_removed = false; // A removed node will be told again when it campaigns.
        self.reset_election_deadline();
        self.acceptance.round = self.acceptance.round.max(round);
        Ok(())
    }

    /// Strips already compacted entries from an append. They are committed, so they are known to
    /// match the leader's.
    fn without_compacted(
        &self,
        previous: Previous,
        mut entries: Vec<Entry>,
    ) -> (Previous, Vec<Entry>) {
        let base = self.log.base_index();
        if previous.index >= base {
            return (previous, entries);
        }
        let covered = ((base.0 - previous.index.0) as usize).min(entries.len());
        let term = self.log.term_at(base).expect("the log keeps the term of its base");
        entries.drain(..covered);
        (Previous { index: base, term }, entries)
    }

    /// Truncates conflicting entries and appends the new ones (Figure 2, receiver steps 3 and 4).
    /// Returns false if the message was dropped because of the disk backlog.
    fn append_entries(&mut self, mut entries: Vec<Entry>) -> Result<bool, Halted> {
        let always_truncates = self.config.defects.has(Defect::TruncateCommitted);
        let is_new =
            |entry: &Entry| always_truncates || self.log.term_at(entry.index) != Some(entry.term);
        let Some(position) = entries.iter().position(is_new) else { return Ok(true) };
        if !self.may_append_more() {
            return Ok(false);
        }
        let first_new = entries[position].index;
        if first_new <= self.log.last_index() {
            self.truncate_from(first_new)?;
        }
        self.configurations.appended(&entries[position..]);
        self.log.extend(entries.drain(position..));
        self.update_membership();
        Ok(true)
    }

    fn truncate_from(&mut self, from: LogIndex) -> Result<(), Halted> {
        if from <= self.commit {
            self.invariant_violated(format!(
                "entry {from} conflicts with the leader's log but was committed ({})",
                self.commit
            ))?;
        }
        self.log.truncate_from(from);
        self.configurations.truncated_from(from);
        self.durability.truncated_from(from);
        self.acceptance.matched = self.acceptance.matched.min(LogIndex(from.0 - 1));
        Ok(())
    }

    /// Rejects an append, with a hint of the last index at which the logs may match.
    fn reject_append(&mut self, leader: NodeId, previous: Previous, round: u64) {
        let below = previous.index.min(self.log.last_index());
        let hint_index = self.log.last_at_or_below(below, previous.term);
        let hint_term = self.log.term_at(hint_index).expect("the hint is the base or an entry");
        let rejection = AppendRejection { rejected: previous.index, hint_index, hint_term };
        self.send(leader, MessageBody::AppendReply { round, outcome: Err(rejection) });
    }

    /// Returns the highest index that this node may acknowledge.
    fn acknowledgeable_end(&self) -> LogIndex {
        if self.config.defects.has(Defect::FollowerAcksBeforeFsync) {
            return self.log.last_index();
        }
        self.durable_end()
    }

    /// Acknowledges up to the commit index. By leader completeness, committed entries match every
    /// leader's log.
    pub(crate) fn acknowledge_committed(&mut self) {
        let Some(leader) = self.leader.filter(|leader| *leader != self.config.id) else { return };
        self.acceptance.matched = self.acceptance.matched.max(self.commit);
        self.acknowledge(leader);
    }

    /// Acknowledges the prefix that is both matching and durable.
    fn acknowledge(&mut self, leader: NodeId) {
        let matched = self.acceptance.matched.min(self.acknowledgeable_end());
        self.acceptance.acknowledged = matched;
        let round = self.acceptance.round;
        self.send(leader, MessageBody::AppendReply { round, outcome: Ok(matched) });
    }

    /// Acknowledges entries that have newly become durable.
    pub(crate) fn acknowledge_durable(&mut self) {
        let Some(leader) = self.leader else { return };
        if self.acceptance.matched.min(self.acknowledgeable_end()) > self.acceptance.acknowledged {
            self.acknowledge(leader);
        }
    }

    /// Forgets the replication state after a change of term or leader.
    pub(crate) fn clear_acceptance(&mut self) {
        self.acceptance = Acceptance::default();
    }
}
