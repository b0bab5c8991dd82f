//! The properties checked after every step of every node.
//!
//! - **Election safety** (paper, Figure 3, 5.2): at most one node per term has the leader role or
//!   sends appends.
//! - **Leader append-only** (Figure 3, 5.3): a leader writes no truncation.
//! - **Log matching** (Figure 3, 5.3): in all logs ever written, entries with the same index and
//!   term have the same payload and preceding term.
//! - **Leader completeness** (Figure 3, 5.4): a new leader has every entry committed in an earlier
//!   term.
//! - **State machine safety** (Figure 3, 5.4.3): all nodes commit the same entry at each index.
//! - **Applied once, in order** (Figure 2): the entries delivered are consecutive.
//! - **Commit never regresses** (Figure 2): the commit index never decreases until the node
//!   restarts.
//! - **Committed by a quorum** (4.1, 4.3 of the thesis): a committed entry is durable on a quorum
//!   of the configuration that committed it.
//! - **Durable before promised** (Figure 2, 5.2): votes, acknowledgements and terms sent are on the
//!   sender's disk.
//! - **Restarts from its disk** (thesis 5): the log and the snapshots fit together after any
//!   compaction.
//! - **Snapshots are kept** (this crate): no needed snapshot is dropped, and compaction never
//!   passes the snapshot.
//! - **Reads are current** (thesis 6.4): a read sees everything acknowledged or read before it
//!   began.
//! - **Tokens end once, definite means never** (this crate): each request completes once, and a
//!   definitely refused proposal is never committed.
//! - **Nothing acknowledged is lost**: after healing, every member's state machine has every
//!   acknowledged proposal.
//!
//! An unknown outcome, after a crash or a loss of leadership, is never treated as a definite
//! failure.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use labrys_raft::{
    Effect, Entry, LogIndex, Message, MessageBody, Node, NodeId, Payload, PersistBatch, ReadMode,
    Role, Status, Term, Token,
};

use crate::disk::Disk;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Property {
    ElectionSafety,
    LeaderAppendOnly,
    LogMatching,
    LeaderCompleteness,
    StateMachineSafety,
    AppliedOnceInOrder,
    CommitNeverRegresses,
    CommittedByQuorum,
    DurableBeforePromised,
    StartsFromItsDisk,
    SnapshotsAreKept,
    ReadsAreCurrent,
    TokensEndOnce,
    DefiniteMeansNever,
    NothingAcknowledgedIsLost,
    OwnAssertions,
    Liveness,
}

#[derive(Clone, Debug)]
pub struct Violation {
    pub property: Property,
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}: {}", self.property, self.detail)
    }
}

pub fn violated<T>(property: Property, detail: String) -> Result<T, Violation> {
    Err(Violation { property, detail })
}

/// A pending client operation.
#[derive(Clone, Debug)]
pub enum Open {
    Proposal,
    /// `must_see` is the lowest index that the read may observe.
    Read {
        mode: ReadMode,
        must_see: LogIndex,
    },
    /// A membership change.
    Change,
    /// A leadership transfer.
    Transfer,
}

/// The observations so far.
#[derive(Debug, Default)]
pub struct Oracle {
    /// Whether to check messages against the sender's disk. Some tests disable this, to show that
    /// the other properties catch the damage that follows when a node promises data that is not
    /// durable.
    pub checks_disk: bool,
    /// Whether the node's own assertions count as violations. False when a defect is enabled,
    /// because the node then keeps running after a failed assertion.
    pub trusts_assertions: bool,
    /// Whether any disk was wiped.
    pub has_lost_logs: bool,
    leaders: BTreeMap<Term, (NodeId, u64)>,
    by_position: BTreeMap<(LogIndex, Term), (Term, Payload)>,
    /// The committed log, with the term in which each entry was first seen committed.
    pub committed: Vec<(Entry, Term)>,
    open: BTreeMap<Token, Open>,
    /// The proposal that each command came from. Every command is proposed only once.
    proposals: BTreeMap<Bytes, Token>,
    definitely_refused: BTreeMap<Token, ()>,
    /// The proposals acknowledged to clients.
    pub acknowledged: BTreeMap<Token, LogIndex>,
    /// The highest index that any client has observed, by an acknowledgement or a read.
    seen: LogIndex,
    /// Event counts, so that a test can assert its coverage.
    pub counts: Counts,
}

/// Counts of events by name.
pub type Counts = BTreeMap<&'static str, usize>;

impl Oracle {
    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Records a proposal, whose command must be unique.
    pub fn proposed(&mut self, token: Token, command: Bytes) {
        self.open.insert(token, Open::Proposal);
        let earlier = self.proposals.insert(command, token);
        assert_eq!(earlier, None, "the test must not propose a command twice");
    }

    /// Records a read. Unless it is local, it must see everything that any client has observed.
    pub fn read_began(&mut self, token: Token, mode: ReadMode) {
        let must_see = if mode == ReadMode::Local { LogIndex(0) } else { self.seen };
        self.open.insert(token, Open::Read { mode, must_see });
    }

    /// Records that the driver discarded a read because its lease had expired.
    pub fn read_discarded(&mut self, token: Token) -> Result<(), Violation> {
        self.close_operation(token).map(drop)
    }

    /// Records a membership change or transfer.
    pub fn operation_began(&mut self, token: Token, operation: Open) {
        self.open.insert(token, operation);
    }

    /// Forgets the pending operations of a crashed node. Their outcomes are unknown.
    pub fn forget_operations(&mut self, tokens: impl IntoIterator<Item = Token>) {
        for token in tokens {
            self.open.remove(&token);
        }
    }

    /// Iterates over the pending operations.
    pub fn open_operations(&self) -> impl Iterator<Item = Token> + '_ {
        self.open.keys().copied()
    }

    /// Checks an outgoing message: only one leader per term may send appends, and any term, vote or
    /// acknowledgement in the message must be on the sender's disk.
    pub fn on_send(
        &mut self,
        message: &Message,
        incarnation: u64,
        disk: &Disk,
        node: &Node,
    ) -> Result<(), Violation> {
        if let MessageBody::Append { .. } = message.body {
            self.record_leader(message.term, message.from, incarnation)?;
        }
        if !self.checks_disk {
            return Ok(());
        }
        let Message { from, to, term, body } = message;
        let is_pre_vote =
            matches!(body, MessageBody::PreVote { .. } | MessageBody::PreVoteReply { .. });
        let durable = disk.hard_state;
        let fail = |what: String| violated(Property::DurableBeforePromised, what);
        if !is_pre_vote && durable.term < *term {
            return fail(format!(
                "node {from} sends in term {term} with term {} on disk",
                durable.term
            ));
        }
        let vote_is_for =
            |candidate: NodeId| durable.term > *term || durable.voted_for == Some(candidate);
        match body {
            MessageBody::VoteReply { granted: true } if !vote_is_for(*to) => {
                fail(format!("node {from} votes for {to} in term {term} with {durable:?} on disk"))
            }
            MessageBody::Vote { .. } if !vote_is_for(*from) => {
                fail(format!("node {from} campaigns in term {term} with {durable:?} on disk"))
            }
            MessageBody::AppendReply { outcome: Ok(matched), .. } => {
                // An index inside a snapshot is checked when the snapshot is restored.
                let Ok(on_disk) = disk.term_at(*matched) else { return Ok(()) };
                let in_memory = node.entry(*matched).map(|entry| entry.term);
                let is_base = *matched < node.status().first_index;
                if on_disk.is_none() || (!is_base && on_disk != in_memory) {
                    return fail(format!(
                        "node {from} acknowledges entry {matched}, which is not on its disk"
                    ));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Checks a batch that `node` issues. `previous` is its status before the step.
    pub fn on_write(
        &mut self,
        node: &Node,
        previous: &Status,
        batch: &PersistBatch,
    ) -> Result<(), Violation> {
        let status = node.status();
        if let Some(index) = batch.reset_after {
            self.on_reset(&status, index)?;
        }
        let still_leads = (previous.role, status.role) == (Role::Leader, Role::Leader)
            && previous.term == status.term;
        if still_leads && let Some(from) = batch.truncate_from {
            return violated(
                Property::LeaderAppendOnly,
                format!("leader {} drops its log from {from}", status.id),
            );
        }
        for entry in &batch.entries {
            let before = LogIndex(entry.index.0 - 1);
            if before < status.first_index {
                continue; // The preceding entry is in a snapshot, so its term cannot be looked up.
            }
            let term_before = node.entry(before).map_or(Term(0), |entry| entry.term);
            let content = (term_before, entry.payload.clone());
            let known = self
                .by_position
                .entry((entry.index, entry.term))
                .or_insert_with(|| content.clone());
            if *known != content {
                let what = format!(
                    "entry {}/{} has two contents: {known:?} and {content:?}",
                    entry.index, entry.term
                );
                return violated(Property::LogMatching, what);
            }
        }
        Ok(())
    }

    /// Checks a node after a step.
    pub fn after_step(
        &mut self,
        node: &Node,
        previous: &Status,
        incarnation: u64,
    ) -> Result<(), Violation> {
        let status = node.status();
        if status.commit < previous.commit {
            let what = format!(
                "node {} goes back from commit {} to {}",
                status.id, previous.commit, status.commit
            );
            return violated(Property::CommitNeverRegresses, what);
        }
        // Entries from a snapshot are checked when it is restored.
        for index in (previous.commit.0 + 1).max(status.first_index.0)..=status.commit.0 {
            self.on_commit(node, LogIndex(index))?;
        }
        if status.role == Role::Leader {
            self.record_leader(status.term, status.id, incarnation)?;
            if previous.role != Role::Leader || previous.term != status.term {
                self.new_leader_is_complete(node, status.term)?;
            }
        }
        Ok(())
    }

    fn record_leader(&mut self, term: Term, id: NodeId, incarnation: u64) -> Result<(), Violation> {
        let known = *self.leaders.entry(term).or_insert((id, incarnation));
        if known == (id, incarnation) {
            return Ok(());
        }
        let what = format!(
            "term {term} is led by node {} (incarnation {}) and by node {id} (incarnation \
             {incarnation})",
            known.0, known.1
        );
        violated(Property::ElectionSafety, what)
    }

    fn on_commit(&mut self, node: &Node, index: LogIndex) -> Result<(), Violation> {
        let id = node.status().id;
        let Some(entry) = node.entry(index) else {
            let what = format!("node {id} commits entry {index}, which it does not have");
            return violated(Property::StateMachineSafety, what);
        };
        match self.committed.get(index.0 as usize - 1) {
            None if self.committed.len() as u64 + 1 != index.0 => {
                let what = format!("node {id} commits entry {index} before an earlier entry");
                violated(Property::StateMachineSafety, what)?;
            }
            None => {
                if let Payload::Membership(membership) = &entry.payload
                    && membership.is_joint()
                {
                    self.count("joint configurations");
                }
                self.committed.push((entry.clone(), node.status().term));
            }
            Some((known, _)) if known == entry => {}
            Some((known, _)) => {
                let what =
                    format!("entry {index} is {known:?} for one node and {entry:?} for node {id}");
                return violated(Property::StateMachineSafety, what);
            }
        }
        match self.token_in(entry) {
            Some(token) if self.definitely_refused.contains_key(&token) => violated(
                Property::DefiniteMeansNever,
                format!("proposal {token} was refused and is committed"),
            ),
            _ => Ok(()),
        }
    }

    fn new_leader_is_complete(&self, node: &Node, term: Term) -> Result<(), Violation> {
        for (entry, in_term) in &self.committed {
            let is_compacted = entry.index < node.status().first_index;
            if *in_term < term && !is_compacted && node.entry(entry.index) != Some(entry) {
                let what = format!(
                    "node {} leads term {term} without entry {}/{}, committed in term {in_term}",
                    node.status().id,
                    entry.index,
                    entry.term
                );
                return violated(Property::LeaderCompleteness, what);
            }
        }
        Ok(())
    }

    /// Checks that a log reset is backed by a snapshot at `index`.
    fn on_reset(&mut self, status: &Status, index: LogIndex) -> Result<(), Violation> {
        if index > status.snapshot || index > status.commit {
            let what = format!(
                "node {} drops its log for snapshot {index}, which it does not have",
                status.id
            );
            return violated(Property::SnapshotsAreKept, what);
        }
        Ok(())
    }

    /// Checks that the entries in a restored snapshot are a prefix of the committed log.
    pub fn on_restore(&mut self, id: NodeId, machine: &[Entry]) -> Result<(), Violation> {
        let committed = self.committed.iter().map(|(entry, _)| entry);
        if machine.len() > self.committed.len() || !machine.iter().eq(committed.take(machine.len()))
        {
            let what = format!("node {id} restores a snapshot that contains uncommitted entries");
            return violated(Property::StateMachineSafety, what);
        }
        Ok(())
    }

    /// Checks that a compaction is backed by a snapshot.
    pub fn on_compaction(
        &mut self,
        id: NodeId,
        up_to: LogIndex,
        disk: &Disk,
    ) -> Result<(), Violation> {
        let contained = disk.snapshots.last().map_or(LogIndex(0), |(snapshot, _)| snapshot.index());
        if self.checks_disk && up_to > contained {
            let what =
                format!("node {id} compacts up to {up_to}, but its snapshot ends at {contained}");
            return violated(Property::SnapshotsAreKept, what);
        }
        Ok(())
    }

    /// Checks the entries delivered after index `delivered`.
    pub fn on_apply(
        &mut self,
        id: NodeId,
        delivered: LogIndex,
        entries: &[(Entry, Option<Token>)],
    ) -> Result<(), Violation> {
        for (offset, (entry, token)) in entries.iter().enumerate() {
            let expected = LogIndex(delivered.0 + 1 + offset as u64);
            if entry.index != expected {
                let what =
                    format!("node {id} delivers entry {} in place of {expected}", entry.index);
                return violated(Property::AppliedOnceInOrder, what);
            }
            let open = token.and_then(|token| self.open.get(&token));
            let fits = match (&entry.payload, *token) {
                (_, None) => true,
                (Payload::Membership(_), _) => matches!(open, Some(Open::Change)),
                (Payload::Noop, _) => matches!(open, Some(Open::Read { mode: ReadMode::Log, .. })),
                (_, token) => token == self.token_in(entry),
            };
            if !fits {
                let what = format!(
                    "node {id} ends proposal {token:?} with the entry of {:?}",
                    self.token_in(entry)
                );
                return violated(Property::TokensEndOnce, what);
            }
        }
        Ok(())
    }

    /// Records the reply to a client whose entry was applied.
    pub fn acknowledge(&mut self, token: Token, entry: &Entry) -> Result<(), Violation> {
        match self.close_operation(token)? {
            Open::Proposal => {
                self.acknowledged.insert(token, entry.index);
                self.count("proposals acknowledged");
            }
            Open::Read { must_see, .. } if entry.index < must_see => {
                let what = format!(
                    "read {token} through the log is at {}, but {must_see} was seen",
                    entry.index
                );
                return violated(Property::ReadsAreCurrent, what);
            }
            Open::Read { mode, .. } => self.count(mode.name()),
            Open::Change => self.count("changes of the membership"),
            Open::Transfer => {
                return violated(
                    Property::TokensEndOnce,
                    format!("transfer {token} ends as a proposal"),
                );
            }
        }
        self.seen = self.seen.max(entry.index);
        Ok(())
    }

    /// Checks a read served from a state machine at index `applied`.
    pub fn on_read_ready(
        &mut self,
        token: Token,
        index: LogIndex,
        applied: LogIndex,
        under_lease: bool,
    ) -> Result<(), Violation> {
        let Open::Read { mode, must_see } = self.close_operation(token)? else {
            return violated(Property::TokensEndOnce, format!("proposal {token} ends as a read"));
        };
        self.count(mode.name());
        if under_lease {
            self.count("reads under a lease");
        }
        if mode == ReadMode::Local {
            return Ok(());
        }
        if applied < must_see || applied < index {
            let what = format!(
                "read {token} sees {applied}; it waited for {index} and clients have seen \
                 {must_see}"
            );
            return violated(Property::ReadsAreCurrent, what);
        }
        self.seen = self.seen.max(applied);
        Ok(())
    }

    /// Checks the effects that have no method of their own, such as refusals and reports of a
    /// broken invariant.
    pub fn on_other(&mut self, id: NodeId, effect: &Effect) -> Result<(), Violation> {
        match effect {
            Effect::Refused { token, reason } => {
                let operation = self.close_operation(*token)?;
                if reason.is_definite() && matches!(operation, Open::Proposal) {
                    self.definitely_refused.insert(*token, ());
                }
                Ok(())
            }
            Effect::TransferDone { token, leader } => {
                if *leader != id {
                    self.count("transfers of leadership");
                }
                self.close_operation(*token).map(drop)
            }
            Effect::RemovedFromCluster => {
                let configuration =
                    self.committed.iter().rev().find_map(|(entry, _)| match &entry.payload {
                        Payload::Membership(membership) => Some(membership),
                        _ => None,
                    });
                if self.trusts_assertions
                    && configuration.is_none_or(|membership| membership.contains(id))
                {
                    let what = format!(
                        "node {id} is told that it was removed, but it is in {configuration:?}"
                    );
                    return violated(Property::OwnAssertions, what);
                }
                Ok(())
            }
            // Without a wiped disk, this report is a false positive.
            Effect::FollowerLostLog { follower, .. }
                if self.trusts_assertions && !self.has_lost_logs =>
            {
                violated(
                    Property::OwnAssertions,
                    format!("node {id} says that node {follower} has lost its log"),
                )
            }
            Effect::InvariantBroken { what } if self.trusts_assertions => {
                violated(Property::OwnAssertions, format!("node {id}: {what}"))
            }
            _ => Ok(()),
        }
    }

    fn close_operation(&mut self, token: Token) -> Result<Open, Violation> {
        match self.open.remove(&token) {
            Some(open) => Ok(open),
            None => violated(Property::TokensEndOnce, format!("{token} ends, but is not open")),
        }
    }

    /// Checks, after healing, that every member has all acknowledged proposals, and that all state
    /// machines agree.
    pub fn check_machines<'a>(
        &self,
        machines: impl Iterator<Item = (&'a [Entry], bool)>,
    ) -> Result<(), Violation> {
        for (machine, is_member) in machines {
            if is_member {
                for (token, index) in &self.acknowledged {
                    let found =
                        machine.get(index.0 as usize - 1).and_then(|entry| self.token_in(entry));
                    if found != Some(*token) {
                        let what = format!(
                            "proposal {token} was acknowledged at {index}, where {found:?} is now"
                        );
                        return violated(Property::NothingAcknowledgedIsLost, what);
                    }
                }
            }
            let differs =
                machine.iter().zip(&self.committed).find(|(applied, (known, _))| *applied != known);
            if let Some((applied, (known, _))) = differs {
                let what = format!("a state machine applied {applied:?} in place of {known:?}");
                return violated(Property::StateMachineSafety, what);
            }
        }
        Ok(())
    }

    /// Returns the proposal that produced `entry`.
    fn token_in(&self, entry: &Entry) -> Option<Token> {
        match &entry.payload {
            Payload::Command(command) => self.proposals.get(command).copied(),
            Payload::Noop | Payload::Membership(_) => None,
        }
    }
}
