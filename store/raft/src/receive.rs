//! Incoming messages: validation, term handling and dispatch.
//!
//! Complexity: O(entries in the message), plus the cost of its handler.

use crate::defects::Defect;
use crate::follower::Previous;
use crate::install::Chunk;
use crate::membership::Membership;
use crate::node::{Halted, INDEX_LIMIT, Node};
use crate::types::{
    AppendRejection, Entry, LogIndex, Message, MessageBody, NodeId, Payload, Term, Wanted,
};

/// Terms at or above this limit are rejected as malformed. No cluster reaches them, and the margin
/// prevents overflow.
const TERM_LIMIT: Term = Term(1 << 62);
/// The most that one message can raise a node's term. Reaching `TERM_LIMIT` takes 2^38 messages.
const MAX_TERM_STEP: u64 = 1 << 24;

impl Node {
    /// Applies the term rules that all messages share (paper 5.1), then dispatches to the message's
    /// handler.
    pub(crate) fn on_message(&mut self, message: Message) -> Result<(), Halted> {
        if !self.is_well_formed(&message) {
            return Ok(());
        }
        let Message { from, term, body, .. } = message;
        match body {
            MessageBody::Removed => {
                self.on_removed();
                return Ok(());
            }
            MessageBody::PreVote { .. } | MessageBody::Vote { .. }
                if self.notify_if_removed(from) =>
            {
                return Ok(());
            }
            MessageBody::PreVote { last_index, last_term } => {
                self.on_pre_vote(from, term, last_index, last_term);
                return Ok(());
            }
            MessageBody::PreVoteReply { granted: true } => {
                self.on_pre_vote_granted(from, term);
                return Ok(());
            }
            MessageBody::Vote { is_transfer, .. } if self.ignores_vote(from, term, is_transfer) => {
                return Ok(());
            }
            _ => {}
        }
        let max_term = Term(self.hard_state.term.0.saturating_add(MAX_TERM_STEP));
        if term > max_term {
            self.on_distant_term(from, max_term);
            return Ok(());
        }
        if term > self.hard_state.term {
            self.adopt_term(term);
        }
        let counts_stale_vote = matches!(body, MessageBody::VoteReply { granted: true })
            && self.config.defects.has(Defect::StaleVoteCounted);
        if term < self.hard_state.term && !counts_stale_vote {
            self.reject_stale(from, &body);
            return Ok(());
        }
        match body {
            MessageBody::Vote { last_index, last_term, .. } => {
                self.on_vote(from, last_index, last_term)
            }
            MessageBody::TimeoutNow => self.on_timeout_now(from),
            MessageBody::ReadIndex { incarnation, request } => {
                self.on_read_index(from, incarnation, request)
            }
            MessageBody::ReadIndexReply { incarnation, request, index } => {
                self.on_read_index_reply(incarnation, request, index);
            }
            MessageBody::VoteReply { granted: true } => self.on_vote_granted(from),
            MessageBody::VoteReply { granted: false } => self.on_vote_rejected(),
            MessageBody::Append { prev_index, prev_term, entries, commit, round } => {
                let previous = Previous { index: prev_index, term: prev_term };
                return self.on_append(from, previous, entries, commit, round);
            }
            MessageBody::AppendReply { round, outcome } => {
                return self.on_append_reply(from, round, outcome);
            }
            MessageBody::InstallSnapshot { snapshot, offset, data, round } => {
                return self.on_install_snapshot(from, Chunk { snapshot, offset, data }, round);
            }
            MessageBody::SnapshotReply { round, index, wanted } => {
                self.on_snapshot_reply(from, round, index, wanted);
            }
            // These have been handled above. Only the term of a refused pre-vote matters.
            MessageBody::Removed
            | MessageBody::PreVote { .. }
            | MessageBody::PreVoteReply { .. } => {}
        }
        Ok(())
    }

    /// Handles a message whose term is beyond `max_term`. The message itself is dropped.
    ///
    /// Adopting its term would let one forged message exhaust the terms, after which no election is
    /// possible. Always ignoring it would strand a node that really is that far behind. So the node
    /// advances to `max_term`, which is always safe in Raft, and catches up over the sender's
    /// retries. A sender that is not a member is ignored while this node has a live leader. That
    /// loses nothing: a non-member can be the legitimate leader only if this node is joining or
    /// lagging, and in that case this node has no other live leader.
    fn on_distant_term(&mut self, from: NodeId, max_term: Term) {
        if self.membership().contains(from) || !self.has_live_leader() {
            self.adopt_term(max_term);
        }
    }

    /// Rejects a request with a stale term. The reply carries the current term, so it must not echo
    /// the request's heartbeat round. If the sender went on to win the current term, the reply
    /// would wrongly confirm the round with the same number in that term.
    fn reject_stale(&mut self, from: NodeId, body: &MessageBody) {
        match body {
            MessageBody::Vote { .. } => self.send(from, MessageBody::VoteReply { granted: false }),
            MessageBody::Append { prev_index, .. } => {
                let rejection = AppendRejection {
                    rejected: *prev_index,
                    hint_index: LogIndex(0),
                    hint_term: Term(0),
                };
                self.send(from, MessageBody::AppendReply { round: 0, outcome: Err(rejection) });
            }
            MessageBody::InstallSnapshot { snapshot, .. } => {
                let index = snapshot.index();
                let wanted = Wanted::Nothing;
                self.send(from, MessageBody::SnapshotReply { round: 0, index, wanted });
            }
            MessageBody::PreVote { .. }
            | MessageBody::PreVoteReply { .. }
            | MessageBody::VoteReply { .. }
            | MessageBody::Removed
            | MessageBody::AppendReply { .. }
            | MessageBody::SnapshotReply { .. }
            | MessageBody::TimeoutNow
            | MessageBody::ReadIndex { .. }
            | MessageBody::ReadIndexReply { .. } => {}
        }
    }

    /// Returns whether a correct node could have sent `message`. The sender need not be a known
    /// member: a configuration that has not arrived yet may include it (thesis 4.2.2). Only
    /// members' votes and acknowledgements count.
    fn is_well_formed(&self, message: &Message) -> bool {
        let has_valid_sender = message.from != self.config.id && message.from.0 != 0;
        if !has_valid_sender || message.to != self.config.id || message.term >= TERM_LIMIT {
            return false;
        }
        match &message.body {
            MessageBody::Append { prev_index, prev_term, entries, .. } => {
                let mut before = (*prev_index, *prev_term);
                let follows = |entry: &Entry| {
                    let fits = entry.index == before.0.next() && entry.term >= before.1;
                    before = (entry.index, entry.term);
                    fits
                };
                *prev_index < INDEX_LIMIT
                    && *prev_term <= message.term
                    && entries.iter().all(follows)
                    && entries.iter().all(has_valid_payload)
                    && entries.last().is_none_or(|entry| entry.term <= message.term)
            }
            MessageBody::AppendReply { outcome: Err(rejection), .. } => {
                rejection.rejected < INDEX_LIMIT && rejection.hint_index < INDEX_LIMIT
            }
            MessageBody::AppendReply { outcome: Ok(matched), .. } => *matched < INDEX_LIMIT,
            MessageBody::InstallSnapshot { snapshot, offset, data, .. } => {
                let end = offset.checked_add(data.len() as u64);
                (LogIndex(1)..INDEX_LIMIT).contains(&snapshot.index())
                    && snapshot.term() <= message.term
                    && snapshot.length_bytes > 0
                    && end.is_some_and(|end| end <= snapshot.length_bytes)
                    && is_valid_configuration(&snapshot.point.membership)
            }
            MessageBody::ReadIndexReply { index, .. } => *index < INDEX_LIMIT,
            MessageBody::PreVote { .. }
            | MessageBody::PreVoteReply { .. }
            | MessageBody::Vote { .. }
            | MessageBody::VoteReply { .. }
            | MessageBody::Removed
            | MessageBody::SnapshotReply { .. }
            | MessageBody::TimeoutNow
            | MessageBody::ReadIndex { .. } => true,
        }
    }
}

fn has_valid_payload(entry: &Entry) -> bool {
    match &entry.payload {
        Payload::Membership(membership) => is_valid_configuration(membership),
        Payload::Noop | Payload::Command(_) => true,
    }
}

fn is_valid_configuration(membership: &Membership) -> bool {
    !membership.is_empty() && membership.check().is_ok()
}
