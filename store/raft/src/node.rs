//! Node state and entry points.
//!
//! A step handles one input, or several with [`Node::step_all`], and then acts once on the new
//! state: it sends appends, issues one disk batch, delivers committed entries and releases reads.
//! Sending before the batch is issued is safe, because `durability` withholds every message that
//! depends on the batch.

use std::collections::VecDeque;
use std::mem;

use crate::configurations::Configurations;
use crate::defects::Defect;
use crate::durability::Durability;
use crate::error::{StartError, check_applied, check_config, check_recovered};
use crate::follower::Acceptance;
use crate::follower_read::FollowerReads;
use crate::install::Incoming;
use crate::log::Log;
use crate::membership::Membership;
use crate::quorum::Quorum;
use crate::read_index::ReadQueue;
use crate::replication::Leadership;
use crate::transfer::Transfer;
use crate::types::{
    Config, Effect, Entry, HardState, Input, LogIndex, NodeId, Payload, Recovered, RefusalReason,
    Role, Snapshot, Status, Term, Token,
};

/// Indexes at or above this limit are rejected as malformed. No cluster reaches them, and the
/// margin prevents overflow.
pub(crate) const INDEX_LIMIT: LogIndex = LogIndex(1 << 62);

/// The Raft state machine of one server. See the crate documentation.
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) config: Config,
    pub(crate) configurations: Configurations,
    pub(crate) now_ms: u64,
    pub(crate) hard_state: HardState,
    pub(crate) role_state: RoleState,
    pub(crate) leader: Option<NodeId>,
    pub(crate) leader_contact_ms: Option<u64>,
    pub(crate) election_deadline_ms: u64,
    /// The election jitter; see `Node::draw_jitter`.
    pub(crate) jitter_ppm: u32,
    pub(crate) log: Log,
    pub(crate) durability: Durability,
    pub(crate) acceptance: Acceptance,
    pub(crate) snapshot: Option<Snapshot>,
    /// The snapshot that is being received.
    pub(crate) incoming: Option<Incoming>,
    /// The driver has been told that it may drop snapshots below this index.
    pub(crate) snapshots_needed_from: LogIndex,
    pub(crate) commit: LogIndex,
    pub(crate) delivered: LogIndex,
    pub(crate) applied: LogIndex,
    pub(crate) pending: VecDeque<PendingProposal>,
    pub(crate) reads: ReadQueue,
    pub(crate) follower_reads: FollowerReads,
    pub(crate) transfer: Option<Transfer>,
    /// Consecutive campaigns without finding a leader.
    pub(crate) failed_campaigns: u32,
    /// Set by a `Removed` message and cleared by contact with a leader. Suppresses campaigning.
    pub(crate) was_removed: bool,
    pub(crate) effects: Vec<Effect>,
    pub(crate) announced: (Term, Role, Option<NodeId>),
    pub(crate) announced_membership: u64,
    pub(crate) halted: bool,
}

/// The role, with its role-specific state.
#[derive(Clone, Debug)]
pub(crate) enum RoleState {
    Follower,
    PreCandidate { granted_by: Vec<NodeId> },
    Candidate { granted_by: Vec<NodeId> },
    Leader(Leadership),
}

/// A local proposal whose entry has not been delivered to the state machine.
#[derive(Clone, Debug, Hash)]
pub(crate) struct PendingProposal {
    pub(crate) index: LogIndex,
    pub(crate) term: Term,
    pub(crate) token: Token,
}

/// An invariant was violated with no defect enabled, so the node has stopped.
#[derive(Debug)]
pub(crate) struct Halted;

impl Node {
    /// Creates a node from its recovered state. `now_ms` is the driver's current time.
    pub fn new(config: Config, recovered: Recovered, now_ms: u64) -> Result<Node, StartError> {
        check_config(&config)?;
        check_recovered(&recovered)?;
        let Recovered { mut hard_state, snapshot, entries, applied } = recovered;
        let log = Log::recovered(snapshot.as_ref(), entries);
        check_applied(applied, snapshot.as_ref(), log.last_index())?;
        let (base, first) = match &snapshot {
            Some(snapshot) => (snapshot.index(), snapshot.point.membership.clone()),
            None => (LogIndex(0), config.initial.clone()),
        };
        let configurations = Configurations::recovered(base, first, log.after(base));
        let term_was_lost = log.last_term() > hard_state.term;
        if config.defects.has(Defect::VoteNotPersisted) {
            hard_state = HardState::default();
        } else if term_was_lost {
            // A torn batch persisted entries but not their term. No message was sent in that term,
            // so no vote was cast.
            hard_state = HardState { term: log.last_term(), voted_for: None };
        }
        let mut node = Node {
            announced_membership: configurations.version(),
            configurations,
            now_ms,
            hard_state,
            role_state: RoleState::Follower,
            leader: None,
            leader_contact_ms: None,
            election_deadline_ms: now_ms,
            jitter_ppm: 0,
            durability: Durability::recovered(log.last_index()),
            log,
            acceptance: Acceptance::default(),
            snapshots_needed_from: snapshot.as_ref().map_or(LogIndex(0), Snapshot::index),
            snapshot,
            incoming: None,
            commit: applied,
            delivered: applied,
            applied,
            pending: VecDeque::new(),
            reads: ReadQueue::default(),
            follower_reads: FollowerReads::default(),
            transfer: None,
            failed_campaigns: 0,
            was_removed: false,
            effects: Vec::new(),
            announced: (hard_state.term, Role::Follower, None),
            halted: false,
            config,
        };
        node.update_membership();
        if node.has_leases() && node.hard_state.term > Term(0) {
            // It may have granted a lease just before it crashed.
            node.leader_contact_ms = Some(now_ms);
        }
        node.draw_jitter();
        node.reset_election_deadline();
        if term_was_lost {
            node.hard_state_changed();
        }
        Ok(node)
    }

    /// Handles one input and appends the resulting effects to `effects`. See the crate
    /// documentation for the complexity.
    ///
    /// After an [`Effect::InvariantBroken`] with no defect enabled, the node refuses all requests
    /// and ignores other inputs.
    pub fn step(&mut self, input: Input, effects: &mut Vec<Effect>) {
        self.step_all([input], effects);
    }

    /// Handles several inputs as one step. The guarantees are those of [`Node::step`], but the disk
    /// writes form one batch and messages are coalesced.
    pub fn step_all(&mut self, inputs: impl IntoIterator<Item = Input>, effects: &mut Vec<Effect>) {
        mem::swap(&mut self.effects, effects);
        let mut inputs = inputs.into_iter();
        if !self.halted {
            let handled = inputs.by_ref().try_for_each(|input| self.handle(input));
            match handled {
                Ok(()) => self.finish_step(),
                Err(Halted) => self.halted = true,
            }
        }
        inputs.for_each(|input| self.refuse_when_halted(input));
        mem::swap(&mut self.effects, effects);
    }

    /// Returns a summary of the node's state.
    pub fn status(&self) -> Status {
        Status {
            id: self.config.id,
            role: self.role(),
            term: self.hard_state.term,
            leader: self.leader,
            first_index: self.log.base_index().next(),
            last_index: self.log.last_index(),
            commit: self.commit,
            applied: self.applied,
            snapshot: self.snapshot_index(),
        }
    }

    /// Returns the term at `index`, or `None` if that is beyond the log or before its compacted
    /// base.
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.log.term_at(index)
    }

    /// Returns the in-memory entry at `index`, which need not be durable or committed. For tools
    /// and tests.
    pub fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.log.get(index)
    }

    /// Returns the in-memory hard state. For tools and tests.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Returns whether this node considers itself the leader.
    pub fn is_leader(&self) -> bool {
        matches!(self.role_state, RoleState::Leader(_))
    }

    fn role(&self) -> Role {
        match self.role_state {
            RoleState::Follower => Role::Follower,
            RoleState::PreCandidate { .. } => Role::PreCandidate,
            RoleState::Candidate { .. } => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    fn handle(&mut self, input: Input) -> Result<(), Halted> {
        match input {
            Input::Tick { now_ms } => self.on_tick(now_ms),
            Input::Receive(message) => return self.on_message(message),
            Input::Propose { token, command } => self.on_propose(token, Payload::Command(command)),
            Input::ChangeMembership { token, change } => self.on_change(token, &change),
            Input::Read { token, mode } => self.on_read(token, mode),
            Input::TransferLeadership { token, target } => self.on_transfer(token, target),
            Input::Persisted { sequence } => return self.on_persisted(sequence),
            Input::Applied { index } => return self.on_applied(index),
            Input::SnapshotStored { snapshot } => return self.on_snapshot_stored(snapshot),
            Input::SnapshotDamaged { index } => self.on_snapshot_damaged(index),
            Input::SnapshotChunkRead { to, index, offset, data } => {
                self.on_snapshot_chunk_read(to, index, offset, data);
            }
            Input::SnapshotChunkWritten { index, end } => {
                self.on_snapshot_chunk_written(index, end)
            }
        }
        Ok(())
    }

    fn finish_step(&mut self) {
        self.continue_change();
        self.continue_transfer();
        self.announce();
        self.replicate();
        self.request_read_index();
        self.issue_batch();
        self.apply_committed();
        self.answer_reads();
        self.answer_follower_reads();
        self.compact();
    }

    fn announce(&mut self) {
        let term = self.hard_state.term;
        let role = self.role();
        let leader = self.leader;
        if self.announced != (term, role, leader) {
            self.announced = (term, role, leader);
            self.effects.push(Effect::RoleChanged { term, role, leader });
        }
        if self.announced_membership != self.configurations.version() {
            self.announced_membership = self.configurations.version();
            let index = self.configurations.current_index();
            let membership = Box::new(self.membership().clone());
            self.effects.push(Effect::MembershipChanged { index, membership });
        }
    }

    /// Reports a violated invariant and halts. With a defect enabled, continues as if the assertion
    /// did not exist.
    pub(crate) fn invariant_violated(&mut self, what: String) -> Result<(), Halted> {
        self.effects.push(Effect::InvariantBroken { what });
        if self.config.defects.is_empty() { Err(Halted) } else { Ok(()) }
    }

    pub(crate) fn refuse(&mut self, token: Token, reason: RefusalReason) {
        self.effects.push(Effect::Refused { token, reason });
    }

    fn refuse_when_halted(&mut self, input: Input) {
        if let Input::Propose { token, .. }
        | Input::ChangeMembership { token, .. }
        | Input::TransferLeadership { token, .. }
        | Input::Read { token, .. } = input
        {
            self.refuse(token, RefusalReason::NotLeader { leader: None });
        }
    }

    /// Returns the active configuration: the newest in the log, committed or not.
    pub fn membership(&self) -> &Membership {
        self.configurations.current()
    }

    /// Returns the log index of the active configuration. If that configuration came from a
    /// snapshot, returns the snapshot's index; for the initial configuration, returns 0.
    pub fn membership_index(&self) -> LogIndex {
        self.configurations.current_index()
    }

    /// Returns the configuration active at `index`, which must be at least the applied index.
    pub fn membership_at(&self, index: LogIndex) -> &Membership {
        self.configurations.at(index)
    }

    pub(crate) fn quorum(&self) -> Quorum<'_> {
        let half_is_enough = self.config.defects.has(Defect::QuorumOffByOne);
        Quorum { membership: self.membership(), half_is_enough }
    }

    pub(crate) fn other_voters(&self) -> Vec<NodeId> {
        let mut voters = self.membership().members();
        voters.retain(|id| *id != self.config.id && self.membership().is_voter(*id));
        voters
    }
}
