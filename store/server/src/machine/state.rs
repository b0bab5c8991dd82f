//! The replicated state and command execution. Execution depends only on the state and the log; it
//! reads [`LocalContext`] only when a defect is enabled.

use labrys_raft::{Defect, Defects, LogIndex};

use super::keys::{Keys, Writes};
use super::leases::{Attached, Leases};
use super::locks::Locks;
use super::outcome::{Done, RevisionProblem, StepProblem, StepResult, Written};
use super::sessions::Sessions;
use super::transaction::{self, Overlay};
use super::{
    Body, Command, Commit, Condition, LeaseId, LockToken, MachineOptions, Operation, Outcome,
    Revision, Stamped, Step, Transaction, WriteId,
};
use crate::percolator::shard::Shard;

/// Number of changes swept per applied entry; see [`Keys::sweep`]. Only a transaction or the end of
/// a lease can add more changes than this in one entry, so sweeping normally keeps up with writes.
const SWEEP_PER_ENTRY: usize = 64;

/// Replica-local context. A correct machine never uses it, because replicas would diverge.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalContext {
    /// The replica's own clock.
    pub clock_ms: u64,
    /// Whether this replica proposed the entry since it last started.
    pub proposed_here: bool,
}

/// The non-replicated settings of a machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalConfig {
    pub(super) options: MachineOptions,
    pub(super) defects: Defects,
    pub(super) context: LocalContext,
}

/// The replicated state. Cloning is O(1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) applied: LogIndex,
    /// Log time: the largest timestamp so far.
    pub(super) time_ms: u64,
    pub(super) keys: Keys,
    pub(super) leases: Leases,
    pub(super) locks: Locks,
    /// The last fencing token issued.
    pub(super) last_token: LockToken,
    pub(super) sessions: Sessions,
    pub(super) shard: Shard,
    /// Writes that the defect `txn-not-atomic` has deferred.
    pub(super) deferred: Writes,
}

impl State {
    /// Returns the log time, or the replica's own clock if the defect passed as `own_clock` is
    /// enabled.
    fn clock_ms(&self, config: &LocalConfig, own_clock: Defect) -> u64 {
        if config.defects.has(own_clock) { config.context.clock_ms } else { self.time_ms }
    }

    /// Applies the command at `index`. Returns `None` for a tick.
    pub(super) fn apply(
        &mut self,
        Stamped { time_ms, body }: Stamped,
        index: LogIndex,
        config: &LocalConfig,
    ) -> Option<Outcome> {
        self.time_ms = self.time_ms.max(time_ms);
        let deferred = std::mem::take(&mut self.deferred);
        self.expire_leases(config);
        self.sessions
            .expire(&config.options.sessions, self.clock_ms(config, Defect::DedupExpiryClock));
        let outcome = match body {
            Body::Client(Command { write_id: WriteId::NONE, operation }) => {
                Some(self.outcome_of(operation, index, config))
            }
            Body::Client(command) => Some(self.execute_once(command, index, config)),
            Body::Tick { revoked } => {
                for lease in revoked {
                    self.end_lease(lease, config);
                }
                None
            }
        };
        self.commit(deferred, config);
        self.compact_old(config);
        outcome
    }

    /// Executes a command unless it is a duplicate.
    fn execute_once(&mut self, command: Command, index: LogIndex, config: &LocalConfig) -> Outcome {
        let now_ms = self.clock_ms(config, Defect::DedupExpiryClock);
        let records_session =
            config.context.proposed_here || !config.defects.has(Defect::DedupNotReplicated);
        match self.sessions.deduplicate(&command.write_id, &config.options.sessions, now_ms) {
            None => {}
            Some(Outcome::Done(_)) if config.defects.has(Defect::NoRequestDeduplication) => {}
            Some(Outcome::SessionExpired) if config.defects.has(Defect::DedupNotReplicated) => {}
            // A retry gets the original outcome and changes nothing (thesis 6.3).
            Some(outcome @ (Outcome::Done(_) | Outcome::Forgotten)) => {
                self.sessions.touch(command.write_id.session, index, now_ms);
                return outcome;
            }
            Some(refused) => return refused,
        }
        let outcome = self.outcome_of(command.operation, index, config);
        if records_session {
            self.sessions.record(&command.write_id, outcome.clone(), index, now_ms);
            self.sessions.bound_replies(config.options.max_reply_bytes);
            self.sessions.expire(&config.options.sessions, now_ms);
        }
        outcome
    }

    fn outcome_of(
        &mut self,
        operation: Operation,
        index: LogIndex,
        config: &LocalConfig,
    ) -> Outcome {
        let done = self.execute(operation, config);
        Outcome::Done(Written { index, revision: self.keys.revision(), done })
    }

    fn execute(&mut self, operation: Operation, config: &LocalConfig) -> Done {
        let now_ms = self.clock_ms(config, Defect::TtlWallClock);
        match operation {
            Operation::Step(step) => match self.execute_steps(vec![step], config) {
                Ok(mut results) => Done::Step(results.remove(0)),
                Err((_, problem)) => Done::Step(StepResult::Problem(problem)),
            },
            Operation::Transaction(transaction) => self.transact(transaction, config),
            Operation::Commit(commit) => self.commit_interactive(commit, config),
            Operation::Compact { revision } => match self.keys.readable(Some(revision)) {
                Err(problem) => Done::Revision(problem),
                Ok(first) if first == self.keys.compacted() => {
                    Done::Revision(RevisionProblem::Compacted { first })
                }
                Ok(first) => {
                    self.keys.compact(first);
                    Done::Compacted { first }
                }
            },
            Operation::GrantLeaseAs { lease, .. } if self.leases.get(lease).is_some() => {
                Done::LeaseExists
            }
            Operation::GrantLease { .. } | Operation::GrantLeaseAs { .. }
                if self.leases.len() >= config.options.max_leases =>
            {
                Done::TooManyLeases
            }
            Operation::GrantLease { ttl_ms } => {
                Done::LeaseGranted { lease: self.leases.grant(ttl_ms, now_ms) }
            }
            Operation::GrantLeaseAs { lease, ttl_ms } => {
                self.leases.grant_as(lease, ttl_ms, now_ms);
                Done::LeaseGranted { lease }
            }
            Operation::RenewLease { lease } => match self.leases.renew(lease, now_ms) {
                Some(ttl_ms) => Done::LeaseRenewed { ttl_ms },
                None => Done::LeaseUnknown,
            },
            Operation::RevokeLease { lease } => {
                if self.end_lease(lease, config) {
                    Done::LeaseRevoked
                } else {
                    Done::LeaseUnknown
                }
            }
            Operation::Shard(command) => Done::Shard(self.shard.apply(command, config.defects)),
            Operation::AcquireLock { name, lease } => {
                self.acquire(&name, lease, config.options.max_lease_bytes)
            }
            Operation::ReleaseLock { name, token } => self.release(&name, token),
        }
    }

    /// Executes the steps atomically as one revision. The error names the first step that failed.
    fn execute_steps(
        &mut self,
        steps: Vec<Step>,
        config: &LocalConfig,
    ) -> Result<Vec<StepResult>, (u32, StepProblem)> {
        let (results, writes) =
            Overlay::new(&self.keys, &self.leases, &config.options, self.time_ms).all(steps)?;
        self.commit(writes, config);
        Ok(results)
    }

    fn transact(&mut self, transaction: Transaction, config: &LocalConfig) -> Done {
        if transaction::examined_bytes(&transaction, &self.keys) > config.options.max_examined_bytes
        {
            return Done::Aborted { held: false, step: 0, problem: StepProblem::TooMuchWork };
        }
        let Transaction { conditions, then, otherwise } = transaction;
        let held = self.holds(&conditions, config);
        match self.execute_steps(if held { then } else { otherwise }, config) {
            Ok(results) => Done::Transaction { held, results },
            Err((step, problem)) => Done::Aborted { held, step, problem },
        }
    }

    pub(super) fn holds(&self, conditions: &[Condition], config: &LocalConfig) -> bool {
        let holds = |one| transaction::holds(one, &self.keys, &self.locks, config.defects);
        conditions.iter().all(holds)
    }

    fn commit_interactive(&mut self, commit: Commit, config: &LocalConfig) -> Done {
        if let Some(conflict) =
            transaction::conflict(&commit, &self.keys, &config.options, config.defects)
        {
            return conflict;
        }
        let mut writes = Writes::new();
        for (key, value) in commit.writes {
            // The key keeps its lease, as it does after an append or an increment.
            let lease = self.keys.version(&key).and_then(|version| version.record.lease);
            writes.insert(key, value.map(|value| super::keys::NewValue { value, lease }));
        }
        self.commit(writes, config);
        Done::Committed
    }

    /// Applies `writes` atomically as one revision.
    fn commit(&mut self, mut writes: Writes, config: &LocalConfig) {
        if config.defects.has(Defect::TxnNotAtomic)
            && let Some(second) = writes.keys().nth(1).cloned()
        {
            self.deferred.append(&mut writes.split_off(&second));
        }
        // Replicas would diverge if a local clock entered the state, so a correct store uses log
        // time here.
        let now_ms = self.clock_ms(config, Defect::NondeterministicApply);
        self.keys.commit(writes, now_ms, |key, from, to| {
            self.leases.reattach(Attached::Key, key, from, to)
        });
    }

    /// If the expired leases have very many keys, some are left to the next entries. A lease may
    /// always last longer.
    fn expire_leases(&mut self, config: &LocalConfig) {
        let now_ms = self.clock_ms(config, Defect::TtlWallClock);
        let before = self.leases.attached_bytes;
        while before - self.leases.attached_bytes < config.options.max_lease_bytes
            && let Some(lease) = self.leases.expired(now_ms)
        {
            self.end_lease(lease, config);
        }
    }

    /// Deletes a lease's keys, in as few revisions as the size limit allows, and releases its
    /// locks. Returns false for an unknown lease.
    fn end_lease(&mut self, id: LeaseId, config: &LocalConfig) -> bool {
        if self.leases.remove(id).is_none() {
            return false;
        }
        for name in self.leases.names(Attached::Lock, id) {
            self.leases.reattach(Attached::Lock, &name, Some(id), None);
            self.locks.remove(&name);
        }
        let mut writes = Writes::new();
        let mut bytes = 0;
        for key in self.leases.names(Attached::Key, id) {
            let key_bytes = transaction::write_bytes(key.len(), 0);
            if bytes + key_bytes > config.options.max_transaction_bytes {
                self.commit(std::mem::take(&mut writes), config);
                bytes = 0;
            }
            bytes += key_bytes;
            writes.insert(key, None);
        }
        self.commit(writes, config);
        true
    }

    /// Bounds the history and sweeps some compacted data.
    fn compact_old(&mut self, config: &LocalConfig) {
        let oldest = self.keys.revision().0.saturating_sub(config.options.retained_revisions);
        self.keys.compact(Revision(oldest));
        self.keys.sweep(SWEEP_PER_ENTRY);
        self.keys.bound_history(config.options.max_history_bytes);
    }
}
