//! Oracles: safety invariants that are checked after every step of every node.
//!
//! Each property, with its file and an example of a defect that violates it:
//!
//! - Election safety (`elections`): `unclean-election`.
//! - A lease excludes later leaders (`elections`): `leadership-transfer-keeps-serving`.
//! - Log matching (`logs`): `unclean-election`.
//! - Leader completeness (`leaders`): `election-no-log-check`.
//! - State-machine safety (`states`): `nondeterministic-apply`.
//! - The commit index never falls (`commits`): none (unit test only).
//! - A leader commits only current-term entries by counting replicas (`commits`):
//!   `commit-prior-term-by-count`.
//! - State is durable before it is revealed (`durability`): `follower-acks-before-fsync`.
//! - Durable state survives a restart (`durability`): `hard-state-and-entries-not-atomic`.
//! - No acknowledged write is lost (`acknowledgements`): `async-replication-ack`.
//! - Membership changes are safe (`members`): `membership-two-at-once`.
//!
//! Oracles see the nodes' internal state, which a real run cannot. A violation makes the run
//! invalid immediately, even if no client has noticed. `checks = "black-box"` in a campaign turns
//! the oracles off. Each oracle costs O(1) map operations per entry, message or step.

mod acknowledgements;
mod commits;
mod durability;
mod elections;
mod leaders;
mod logs;
mod members;
mod states;

use std::fmt;

use labrys_config::Checks;
use labrys_raft::{LogIndex, Message, PersistBatch, Role, Status};
use labrys_store::server::Replica;

use crate::node::Process;
pub(crate) use leaders::lacks_committed;

/// A property that an oracle checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Property {
    /// At most one leader per term (Raft paper, section 5.2).
    ElectionSafety,
    /// No later term has a leader while a leader serves reads under its lease (thesis, section
    /// 6.4.1).
    ExclusiveLease,
    /// Entries with the same index and term are identical, and so are all entries before them
    /// (5.3).
    LogMatching,
    /// A leader has every previously committed entry (5.4).
    LeaderCompleteness,
    /// No two nodes apply different entries at the same index, or reach different states (5.4.3).
    StateMachineSafety,
    /// A process's commit index never decreases.
    CommitNeverFalls,
    /// A leader commits an entry by counting its replicas only if the entry is from the leader's
    /// own term (5.4.2).
    CommitOfOwnTerm,
    /// Terms, votes and acknowledged entries are durable before a message reveals them, and entries
    /// are durable on a majority before they are committed (5.1, 5.2, 5.3).
    DurableBeforePromised,
    /// Durable state survives a restart.
    DurableIsKept,
    /// An acknowledged write is committed and is never lost.
    NothingAcknowledgedIsLost,
    /// The membership changes by one node at a time or through a joint configuration, and only
    /// after the leader has committed an entry of its own term (thesis, chapter 4).
    SafeMemberChanges,
}

impl Property {
    /// The names of all properties, in declaration order.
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

    /// Returns the name used in verdicts.
    pub fn name(self) -> &'static str {
        Property::NAMES[self as usize]
    }
}

impl fmt::Display for Property {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// A violation of a property.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub property: Property,
    /// Simulated time of the violation.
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
    /// Whether violations are ignored, for black-box runs.
    is_off: bool,
    elections: elections::Elections,
    logs: logs::Logs,
    leaders: leaders::Leaders,
    states: states::States,
    commits: commits::Commits,
    /// Public so that the simulator can report disk events directly to this oracle, the only one
    /// that needs them.
    pub durability: durability::Durability,
    acknowledgements: acknowledgements::Acknowledgements,
    members: members::Members,
    pub violations: Vec<Violation>,
}

impl Oracles {
    pub fn new(checks: Checks) -> Oracles {
        Oracles { is_off: checks == Checks::BlackBox, ..Oracles::default() }
    }

    fn note(&mut self, at_ns: u64, property: Property, what: Option<String>) {
        if let Some(what) = what
            && !self.is_off
        {
            self.violations.push(Violation { property, at_ns, what });
        }
    }

    /// Checks a node after a step or a start.
    pub fn stepped(&mut self, at_ns: u64, node: usize, process: &Process) {
        let replica = &process.replica;
        let status = replica.raft().status();
        let what = self.elections.stepped(node, &status);
        self.note(at_ns, Property::ElectionSafety, what);
        // Check before recording this step's commits: a new leader must have the entries committed
        // before it.
        let what = self.leaders.stepped(node, replica, &status, self.commits.last());
        self.note(at_ns, Property::LeaderCompleteness, what);
        let committed_before = self.commits.count();
        let (decrease, conflict) =
            self.commits.stepped(node, status.commit, |index| replica.raft().term_at(index));
        self.note(at_ns, Property::CommitNeverFalls, decrease);
        self.note(at_ns, Property::StateMachineSafety, conflict);
        // This leader is the first node to commit this index, so it must have counted the replicas
        // itself.
        if status.role == Role::Leader && status.commit.0 > committed_before {
            let what = commits::check_commit_term(node, replica, &status);
            self.note(at_ns, Property::CommitOfOwnTerm, what);
            let before = self.members.newest(node);
            let what = self.durability.committing(node, replica, status.commit, before);
            self.note(at_ns, Property::DurableBeforePromised, what);
        }
        let what = self.states.stepped(node, process.applier.machine(), &status);
        self.note(at_ns, Property::StateMachineSafety, what);
    }

    /// Checks a process that has just started. All its state is durable.
    pub fn started(&mut self, at_ns: u64, node: usize, replica: &Replica) {
        self.leaders.restarted(node);
        self.commits.restarted(node);
        self.states.restarted(node, replica);
        self.members.started(node, replica);
        let what = self.durability.started(node, replica);
        self.note(at_ns, Property::DurableIsKept, what);
    }

    /// Checks a batch that is about to be written to a node's disk.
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

    /// Checks a read served under a lease that is valid by the node's own clock.
    pub fn served_lease_read(&mut self, at_ns: u64, node: usize, status: &Status) {
        let what = self.elections.served_lease_read(node, status);
        self.note(at_ns, Property::ExclusiveLease, what);
    }

    /// Checks a write that is acknowledged at log index `index`.
    pub fn acknowledged(&mut self, at_ns: u64, node: usize, index: LogIndex) {
        let what = self.acknowledgements.acknowledged(node, index, &self.commits);
        self.note(at_ns, Property::NothingAcknowledgedIsLost, what);
    }

    /// Checks a node at the end of a run, after the cluster has recovered.
    pub fn ended(&mut self, at_ns: u64, node: usize, replica: &Replica) {
        let what = self.acknowledgements.ended(node, replica, &self.commits);
        self.note(at_ns, Property::NothingAcknowledgedIsLost, what);
    }
}
