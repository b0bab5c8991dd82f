//! The replicated state machine: multi-version keys, transactions, leases, locks, client sessions
//! and a rolling digest. `store/server/README.md` describes its guarantees.
//!
//! [`Machine::apply`] depends only on the state and the entry: no clock, randomness, node id or
//! hash order. Nodes that have applied the same entries therefore have the same state.
//! [`Machine::digest`] verifies this: it covers every entry, outcome and change up to an index, so
//! once two nodes diverge, all their later digests differ.
//!
//! - [`command`], [`outcome`]: log commands and their results
//! - `state`: command execution; `keys`, `leases`, `locks` and [`sessions`] are the parts of the
//!   state
//! - [`transaction`]: transactions and conflict detection
//! - [`query`]: reads and change feeds
//! - [`snapshot`]: taking and opening checkpoints
//!
//! The state is in the tables of the [`database`](crate::database), which also says what happens if
//! a read fails.
//!
//! Complexity: O(log n) per changed key, with n keys, versions and sessions.

pub mod command;
mod digest;
mod keys;
mod leases;
mod locks;
pub mod outcome;
pub mod query;
pub mod sessions;
pub mod snapshot;
mod state;
pub mod transaction;

use bytes::Bytes;
use labrys_raft::{Defects, Entry, LogIndex, Payload};

pub use command::{
    Body, Command, Commit, Condition, Isolation, LeaseId, LockToken, Operand, Operation,
    RangeQuery, ReadItem, Relation, Revision, SessionId, Stamped, Step, Transaction, WriteId,
};
pub(crate) use digest::with_digest;
pub use keys::{Change, RevisionChanges};
pub(crate) use outcome::RECORD_BYTES;
pub use outcome::{
    Done, LockHolder, Outcome, RangeResult, Record, RevisionProblem, StepProblem, StepResult,
    Written,
};
pub use query::{ChangeBatch, Found, Query, Reading};
pub use sessions::SessionLimits;
pub use snapshot::MachineSnapshot;
pub use state::LocalContext;

use crate::api::limits::MAX_TRANSACTION_BYTES;
use crate::database::encode;
use digest::Digests;
use state::{LocalConfig, State};

/// The limits of a state machine. They affect outcomes, so they must be equal on all nodes.
#[derive(Clone, Copy, Debug)]
pub struct MachineOptions {
    /// Limits on client sessions.
    pub sessions: SessionLimits,
    /// Number of recent digests to retain. Not part of the replicated state.
    pub kept_digests: usize,
    /// Number of revisions to retain; older ones are compacted automatically.
    pub retained_revisions: u64,
    /// Old revisions are also compacted when the history exceeds this size.
    pub max_history_bytes: u64,
    /// Maximum bytes that a transaction writes, and that a transaction or range reads.
    pub max_transaction_bytes: usize,
    /// Maximum size of all large replies that sessions keep for retries.
    pub max_reply_bytes: usize,
    /// Maximum changes that one command compares with its ranges.
    pub max_scanned_changes: usize,
    /// Maximum live leases.
    pub max_leases: usize,
    /// A lease takes no more keys or locks once their names have this size, counting 64 bytes more
    /// for each.
    pub max_lease_bytes: usize,
    /// Maximum size of the values that a transaction compares or increments.
    pub max_examined_bytes: usize,
}

impl Default for MachineOptions {
    fn default() -> Self {
        MachineOptions {
            sessions: SessionLimits { count: 262_144, ttl_ms: 3_600_000, first_write_ms: 600_000 },
            kept_digests: 16_384,
            retained_revisions: 100_000,
            max_history_bytes: 256 * 1024 * 1024,
            max_transaction_bytes: MAX_TRANSACTION_BYTES,
            max_reply_bytes: 32 * 1024 * 1024,
            max_scanned_changes: 100_000,
            max_leases: 65_536,
            max_lease_bytes: 8 * 1024 * 1024,
            max_examined_bytes: 64 * 1024 * 1024,
        }
    }
}

/// The state machine.
#[derive(Clone, Debug)]
pub struct Machine {
    state: State,
    config: LocalConfig,
    digests: Digests,
}

impl Machine {
    /// Creates an empty state machine.
    pub fn new(options: MachineOptions, defects: Defects) -> Machine {
        Machine {
            state: State::default(),
            config: LocalConfig { options, defects, context: LocalContext::default() },
            digests: Digests::new(LogIndex(0), 0, options.kept_digests),
        }
    }

    /// Sets the replica-local context. The machine reads it only when a defect is enabled.
    pub fn set_local_context(&mut self, context: LocalContext) {
        self.config.context = context;
    }

    /// Applies the next entry. Returns `None` if it contains no client command.
    ///
    /// # Panics
    ///
    /// Panics if `entry` is not the next one. Continuing would hide a divergence between replicas.
    pub fn apply(&mut self, entry: &Entry) -> Option<Outcome> {
        assert_eq!(
            entry.index,
            self.state.applied.next(),
            "entries are applied in order, each once"
        );
        self.state.applied = entry.index;
        let revision = self.state.keys.revision();
        let (outcome, carried) = match &entry.payload {
            Payload::Noop | Payload::Membership(_) => (None, None),
            Payload::Command(bytes) => match postcard::take_from_bytes(bytes) {
                Ok((command, rest)) => {
                    (self.state.apply(command, entry.index, &self.config), digest::carried(rest))
                }
                Err(_) => (Some(Outcome::Malformed), None),
            },
        };
        let digest = carried
            .unwrap_or_else(|| self.digests.next(entry, &encode(&outcome), &self.state, revision));
        self.digests.push(digest);
        outcome
    }

    /// Returns the digest that the machine would have if `entry`, with this encoded `outcome`, had
    /// led here from `before`.
    pub(crate) fn digest_since(&self, before: &Machine, entry: &Entry, outcome: &[u8]) -> u64 {
        before.digests.next(entry, outcome, &self.state, before.revision())
    }

    /// Returns a machine that keeps only its last digest, and so is cloned in O(1).
    pub(crate) fn with_one_digest(self) -> Machine {
        Machine { digests: Digests::new(self.state.applied, self.digests.last(), 1), ..self }
    }

    /// Returns whether all `conditions` hold in the latest state.
    pub fn holds(&self, conditions: &[Condition]) -> bool {
        self.state.holds(conditions, &self.config)
    }

    /// Returns the latest value of `key`.
    #[cfg(test)]
    pub fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.state.keys.get(&Bytes::copy_from_slice(key)).map(|record| record.value.clone())
    }

    /// Returns the latest revision.
    pub fn revision(&self) -> Revision {
        self.state.keys.revision()
    }

    /// Returns the log time: the largest timestamp applied.
    pub fn time_ms(&self) -> u64 {
        self.state.time_ms
    }

    /// Returns the earliest lease expiry in log time, and its lease.
    pub fn next_expiry(&self) -> Option<(u64, LeaseId)> {
        self.state.leases.first_to_expire()
    }

    pub(crate) fn lease(&self, id: LeaseId) -> Option<leases::Lease> {
        self.state.leases.get(id)
    }

    pub(crate) fn lease_ids(&self) -> Vec<LeaseId> {
        self.state.leases.ids()
    }

    pub(crate) fn keys_of(&self, lease: LeaseId) -> Vec<Bytes> {
        self.state.leases.names(leases::Attached::Key, lease)
    }

    /// Estimates the size of the keys, values and locks, without their history.
    pub fn data_bytes(&self) -> u64 {
        self.state.keys.current_bytes()
            + self.state.leases.attached_bytes as u64
            + self.state.shard.marks.data_bytes
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> LogIndex {
        self.state.applied
    }

    /// Returns the digest up to and including `index`, or `None` if that is not applied yet or no
    /// longer retained.
    pub fn digest(&self, index: LogIndex) -> Option<u64> {
        self.digests.at(index)
    }

    /// Returns the number of existing keys.
    pub fn key_count(&self) -> usize {
        self.state.keys.len()
    }
}

#[cfg(test)]
pub(crate) mod tests;
