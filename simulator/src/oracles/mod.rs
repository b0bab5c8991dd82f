//! Oracles: properties that hold at every moment of every run, looked at after each step of each node.
//!
//! | property | file | what breaks it, for instance |
//! | --- | --- | --- |
//! | election safety | `elections` | `unclean-election` |
//! | a lease excludes later leaders | `elections` | `leadership-transfer-keeps-serving` |
//! | log matching | `logs` | `unclean-election` |
//! | leader completeness | `leaders` | `election-no-log-check` |
//! | state-machine safety | `states` | `nondeterministic-apply` |
//! | the commit index never falls | `commits` | none of the store's: shown by hand |
//! | a leader counts for entries of its own term only | `commits` | `commit-prior-term-by-count` |
//! | nobody promises what is not durable | `durability` | `follower-acks-before-fsync` |
//! | what is durable is there after a restart | `durability` | `hard-state-and-entries-not-atomic` |
//! | nothing acknowledged is lost | `acknowledgements` | `async-replication-ack` |
//! | members change by the rules | `members` | `membership-two-at-once` |
//!
//! They see the inside of the nodes, which a harness on real machines does not; so a run is invalid as soon as one of them is
//! violated, also if no client has noticed anything yet. With `--checks black-box` they are off. Each is O(1) per entry, message or step.

mod acknowledgements;
mod commits;
mod durability;
mod elections;
mod leaders;
mod logs;
mod members;
mod states;

use std::fmt;

use labrys_store::raft::{LogIndex, Message, PersistBatch, Role, Status};
use labrys_store::server::Replica;

/// A property that an oracle looks after.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Property {
    /// At most one leader per term (Raft paper, section 5.2).
    ElectionSafety,
    /// No other node leads a later term while a leader answers under its lease (thesis, section 6.4.1).
    ExclusiveLease,
    /// Entries of the same index and term are the same, and so are those before them (5.3).
    LogMatching,
    /// A leader has every entry that was committed before (5.4).
    LeaderCompleteness,
    /// No two nodes apply different things at the same index, or come to different states by it (5.4.3).
    StateMachineSafety,
    /// What is committed stays so.
    CommitNeverFalls,
    /// What a leader commits because a majority has it ends with an entry of its own term (5.4.2).
    CommitOfOwnTerm,
    /// Votes, acknowledgements and terms are durable before anybody hears of them, and entries on a majority before they are
    /// committed (5.1, 5.2, 5.3).
    DurableBeforePromised,
    /// What was durable is there when a process starts again.
    DurableIsKept,
    /// A write is committed when its client hears that it is done, and stays so.
    NothingAcknowledgedIsLost,
    /// Members change one at a time, or by way of a joint configuration, and only by an established leader (thesis, chapter 4).
    SafeMemberChanges,
}

impl Property {
    /// Their names, in the order of the table.
    pub const NAMES: [&'static str; 11] = [
        "election-safety",
        "exclusive-lease",
        "log-matching",
        "leader-completeness",
        "state-machine-safety",
        "commit-never-falls",
        "commit-of-own-term",
        "durable-before-promised",
        "durable-is-kept",
        "nothing-acknowledged-is-lost",
        "safe-member-changes",
    ];

    #[allow(missing_docs, reason = "the name says it")]
    pub fn name(self) -> &'static str {
        Property::NAMES[self as usize]
    }
}

impl fmt::Display for Property {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// A property is violated.
#[allow(missing_docs, reason = "the names say it")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub property: Property,
    /// When, in the world's nanoseconds.
    pub at_ns: u64,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} at {:.3} s: {}", self.property, self.at_ns as f64 / 1e9, self.what)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Oracles {
    /// Nothing is looked at: the nodes are black boxes.
    is_off: bool,
    elections: elections::Elections,
    logs: logs::Logs,
    leaders: leaders::Leaders,
    states: states::States,
    commits: commits::Commits,
    /// What becomes of the disks is told to it alone.
    pub durability: durability::Durability,
    acknowledgements: acknowledgements::Acknowledgements,
    members: members::Members,
    pub violations: Vec<Violation>,
}

impl Oracles {
    /// Those of a run whose nodes are black boxes: they see nothing.
    pub fn off() -> Oracles {
        Oracles { is_off: true, ..Oracles::default() }
    }

    fn note(&mut self, at_ns: u64, property: Property, what: Option<String>) {
        if let Some(what) = what.filter(|_| !self.is_off) {
            self.violations.push(Violation { property, at_ns, what });
        }
    }

    /// A node has taken a step, or begun.
    pub fn stepped(&mut self, at_ns: u64, node: usize, replica: &Replica) {
        let status = replica.raft().status();
        let what = self.elections.stepped(node, &status);
        self.note(at_ns, Property::ElectionSafety, what);
        // Before the commits of this step: a new leader must have what was committed before it.
        let what = self.leaders.stepped(node, replica, &status, self.commits.last());
        self.note(at_ns, Property::LeaderCompleteness, what);
        let committed_before = self.commits.count();
        let (falls, differs) =
            self.commits.stepped(node, status.commit, |index| replica.raft().term_at(index));
        self.note(at_ns, Property::CommitNeverFalls, falls);
        self.note(at_ns, Property::StateMachineSafety, differs);
        // Further than any other before: it was this leader who counted.
        if status.role == Role::Leader && status.commit.0 > committed_before {
            let what = commits::of_another_term(node, replica, &status);
            self.note(at_ns, Property::CommitOfOwnTerm, what);
            let before = self.members.newest(node);
            let what = self.durability.committing(node, replica, status.commit, before);
            self.note(at_ns, Property::DurableBeforePromised, what);
        }
        let what = self.states.stepped(node, replica, &status);
        self.note(at_ns, Property::StateMachineSafety, what);
    }

    /// A node's process has begun; what it has is durable.
    pub fn started(&mut self, at_ns: u64, node: usize, replica: &Replica) {
        self.leaders.restarted(node);
        self.commits.restarted(node);
        self.states.restarted(node, replica);
        self.members.started(node, replica);
        let what = self.durability.started(node, replica);
        self.note(at_ns, Property::DurableIsKept, what);
    }

    /// A batch is on its way to a node's disk.
    pub fn persisting(&mut self, at_ns: u64, node: usize, replica: &Replica, batch: &PersistBatch) {
        let what = self.logs.persisting(node, replica, batch);
        self.note(at_ns, Property::LogMatching, what);
        let what = self.members.persisting(node, replica, batch);
        self.note(at_ns, Property::SafeMemberChanges, what);
        self.durability.persisting(node, batch);
    }

    pub fn sending(&mut self, at_ns: u64, node: usize, message: &Message) {
        let what = self.durability.sending(node, message);
        self.note(at_ns, Property::DurableBeforePromised, what);
    }

    /// A node answers a read under its lease, which is valid by its clock.
    pub fn answered_under_lease(&mut self, at_ns: u64, node: usize, status: &Status) {
        let what = self.elections.answered_under_lease(node, status);
        self.note(at_ns, Property::ExclusiveLease, what);
    }

    /// A client is told that its write stands at this place in the log.
    pub fn acknowledged(&mut self, at_ns: u64, node: usize, index: LogIndex) {
        let what = self.acknowledgements.acknowledged(node, index, &self.commits);
        self.note(at_ns, Property::NothingAcknowledgedIsLost, what);
    }

    /// The run is over and all nodes are whole: this is one of them.
    pub fn ended(&mut self, at_ns: u64, node: usize, replica: &Replica) {
        let what = self.acknowledgements.ended(node, replica, &self.commits);
        self.note(at_ns, Property::NothingAcknowledgedIsLost, what);
    }
}
