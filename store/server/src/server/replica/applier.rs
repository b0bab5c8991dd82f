//! [`Applier`]: the half of a replica that owns the state machine. It has a thread of its own, so
//! that neither a large command nor a read from disk delays a heartbeat.

use std::collections::VecDeque;
use std::sync::Arc;

use labrys_raft::{Defect, Defects, Entry, LogIndex, Payload, Token};

use super::{ReplicaOutput, SnapshotPolicy};
use crate::client::logic::Reply;
use crate::client::{AttemptError, Success};
use crate::database::Checkpoint;
use crate::machine::{LeaseId, LocalContext, Machine, MachineSnapshot, Outcome, Query, Revision};

/// While a checkpoint is being written, entries wait once the changes in memory are so many times
/// [`SnapshotPolicy::bytes`].
const MAX_UNSAVED_CHECKPOINTS: u64 = 3;

/// A job for the [`Applier`].
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug)]
pub enum ApplyJob {
    /// Apply the next entries.
    Entries(Vec<Committed>),
    /// See [`labrys_raft::Effect::ReadReady`].
    Read { token: Token, query: Query, valid_until_ms: Option<u64> },
    /// Replace the state with that of a received snapshot.
    Restore(Box<Machine>),
    /// Make a checkpoint that covers this index, whatever the policy says.
    SaveThrough(LogIndex),
    /// The answer to [`Progress::to_save`]: its checkpoint, or `None` if Raft allows none at that
    /// index.
    Saved(Option<Arc<Checkpoint>>),
}

/// A committed entry.
#[derive(Clone, Debug)]
pub struct Committed {
    pub(super) entry: Entry,
    /// The request that waits for it on this node.
    pub(super) token: Option<Token>,
    /// Set if that request is a read through the log.
    pub(super) query: Option<Query>,
}

/// What the other half of the replica knows of the state machine.
#[derive(Clone, Debug)]
pub struct Progress {
    pub(crate) applied: LogIndex,
    pub(crate) digest: u64,
    pub(crate) revision: Revision,
    pub(crate) key_count: usize,
    pub(crate) data_bytes: u64,
    pub(super) time_ms: u64,
    pub(super) next_expiry: Option<(u64, LeaseId)>,
    /// The state at `applied`, if a checkpoint is due.
    pub to_save: Option<MachineSnapshot>,
    /// Defect: a copy of the machine, to look at when a command is proposed.
    pub(super) machine: Option<Box<Machine>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Saving {
    Nothing,
    ThisMachine,
    /// A received snapshot has replaced it since.
    FormerMachine,
}

/// Applies entries, serves reads, and decides when a checkpoint is due.
#[derive(Debug)]
pub struct Applier {
    machine: Machine,
    policy: SnapshotPolicy,
    defects: Defects,
    waiting: VecDeque<Committed>,
    saving: Saving,
    /// The indexes of the last checkpoint that was asked for, begun, and finished.
    requested: LogIndex,
    begun: LogIndex,
    saved: LogIndex,
    /// The size of the commands since `begun`.
    log_bytes: u64,
    /// Defect: the state before the latest batch of entries.
    earlier: Option<MachineSnapshot>,
}

impl Applier {
    /// `machine` must be new, or just opened from a checkpoint.
    pub fn new(machine: Machine, policy: SnapshotPolicy, defects: Defects) -> Applier {
        let saved = machine.applied();
        Applier {
            machine,
            policy,
            defects,
            waiting: VecDeque::new(),
            saving: Saving::Nothing,
            requested: saved,
            begun: saved,
            saved,
            log_bytes: 0,
            earlier: None,
        }
    }

    /// Runs a job at the local time `now_ms`, and passes each reply to `output` at once. The result
    /// is for [`ReplicaInput::Applied`](super::ReplicaInput::Applied).
    pub fn handle(
        &mut self,
        job: ApplyJob,
        now_ms: u64,
        output: &mut impl FnMut(ReplicaOutput),
    ) -> Option<Progress> {
        match job {
            // It may pass waiting entries: the core has waited for those that it needs.
            ApplyJob::Read { token, query, valid_until_ms } => {
                let reply = Reply::Ok(Success::Read(self.machine.read(&query)));
                output(match valid_until_ms {
                    None => ReplicaOutput::Answer { token, reply },
                    Some(valid_until_ms) => {
                        ReplicaOutput::AnswerUnderLease { token, reply, valid_until_ms }
                    }
                });
                return None;
            }
            ApplyJob::Entries(entries) => self.waiting.extend(entries),
            ApplyJob::Restore(machine) => self.restore(*machine, output),
            ApplyJob::SaveThrough(index) => self.requested = self.requested.max(index),
            ApplyJob::Saved(checkpoint) => {
                if let (Saving::ThisMachine, Some(checkpoint)) = (self.saving, checkpoint) {
                    self.machine.end_checkpoint(&checkpoint);
                    self.saved = checkpoint.snapshot.index();
                }
                self.saving = Saving::Nothing;
            }
        }
        self.apply_waiting(now_ms, output);
        Some(Progress { to_save: self.begin_checkpoint_if_due(), ..self.progress() })
    }

    fn restore(&mut self, machine: Machine, output: &mut impl FnMut(ReplicaOutput)) {
        for token in self.waiting.iter().filter_map(|committed| committed.token) {
            let reply =
                Reply::failed(AttemptError::LeadershipLost, "a snapshot has replaced its entry");
            output(ReplicaOutput::Answer { token, reply });
        }
        let saving =
            if self.saving == Saving::Nothing { Saving::Nothing } else { Saving::FormerMachine };
        *self = Applier { saving, ..Applier::new(machine, self.policy, self.defects) };
    }

    fn apply_waiting(&mut self, now_ms: u64, output: &mut impl FnMut(ReplicaOutput)) {
        if self.defects.has(Defect::AppliedIndexNonatomic) && self.saving == Saving::Nothing {
            self.earlier = Some(self.machine.begin_checkpoint());
        }
        let mut tokens = Vec::new();
        let mut outcomes = Vec::new();
        while !self.must_wait()
            && let Some(Committed { entry, token, query }) = self.waiting.pop_front()
        {
            self.log_bytes += entry.payload.command_bytes();
            self.machine.set_local_context(LocalContext {
                clock_ms: now_ms,
                proposed_here: token.is_some(),
            });
            let outcome = self.machine.apply(&entry);
            let Some(token) = token else { continue };
            let reply = match (outcome, query) {
                (Some(outcome), _) if self.defects.has(Defect::UnackedBatchReorder) => {
                    tokens.push(token);
                    outcomes.push(outcome);
                    continue;
                }
                (Some(outcome), _) => reply_of(outcome),
                (None, Some(query)) => Reply::Ok(Success::Read(self.machine.read(&query))),
                (None, None) if matches!(entry.payload, Payload::Membership(_)) => {
                    Reply::Ok(Success::MembershipChanged { index: entry.index })
                }
                (None, None) => continue,
            };
            output(ReplicaOutput::Answer { token, reply });
        }
        // Defect: the writes of a batch get each other's outcomes.
        for (token, outcome) in tokens.into_iter().zip(outcomes.into_iter().rev()) {
            output(ReplicaOutput::Answer { token, reply: reply_of(outcome) });
        }
    }

    /// Returns whether memory is full, and a checkpoint is being written or can begin.
    fn must_wait(&mut self) -> bool {
        let can_save = self.saving != Saving::Nothing || self.machine.applied() > self.begun;
        can_save
            && self.unsaved_bytes() >= self.policy.bytes.saturating_mul(MAX_UNSAVED_CHECKPOINTS)
    }

    fn unsaved_bytes(&mut self) -> u64 {
        self.machine.unsaved_bytes().max(self.log_bytes)
    }

    fn begin_checkpoint_if_due(&mut self) -> Option<MachineSnapshot> {
        let applied = self.machine.applied();
        let is_due = self.requested > self.saved
            || applied.0 - self.saved.0 >= self.policy.entries
            || self.unsaved_bytes() >= self.policy.bytes;
        if !is_due || self.saving != Saving::Nothing || applied == self.begun {
            return None;
        }
        (self.saving, self.begun, self.log_bytes) = (Saving::ThisMachine, applied, 0);
        Some(self.earlier.take().unwrap_or_else(|| self.machine.begin_checkpoint()))
    }

    pub(super) fn progress(&self) -> Progress {
        let Applier { machine, defects, .. } = self;
        let needs_copy =
            defects.has(Defect::CasEvaluatedAtPropose) || defects.has(Defect::TxnReadUncommitted);
        Progress {
            applied: machine.applied(),
            digest: machine.digest(machine.applied()).expect("the last digest is kept"),
            revision: machine.revision(),
            key_count: machine.key_count(),
            data_bytes: machine.data_bytes(),
            time_ms: machine.time_ms(),
            next_expiry: machine.next_expiry(),
            to_save: None,
            machine: needs_copy.then(|| Box::new(machine.clone())),
        }
    }

    /// Returns the first revision of a watch: `requested` if it is given, and otherwise the
    /// revision after the current one.
    pub fn watch_from(&self, requested: Option<Revision>) -> Revision {
        match requested {
            Some(revision) if !self.defects.has(Defect::WatchGapOnReconnect) => revision,
            _ => self.machine.revision().next(),
        }
    }

    /// Returns the state machine.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }
}

/// Translates the outcome of a write into the client's reply.
pub(super) fn reply_of(outcome: Outcome) -> Reply {
    let (error, detail) = match outcome {
        Outcome::Done(written) => return Reply::Ok(Success::Written(written)),
        Outcome::SessionExpired => {
            (AttemptError::SessionExpired, "the cluster does not know this session any more")
        }
        Outcome::SequencePassed => {
            (AttemptError::SequencePassed, "a later write of the session has been carried out")
        }
        Outcome::Forgotten => (
            AttemptError::ReplyForgotten,
            "the write was executed, but its large reply is no longer kept",
        ),
        Outcome::Malformed => {
            (AttemptError::Malformed, "the state machine cannot decode the command")
        }
        Outcome::TooManySessions => (
            AttemptError::Overloaded,
            "the cluster remembers as many new sessions as it may; use a session for more than \
             one write",
        ),
    };
    Reply::failed(error, detail)
}
