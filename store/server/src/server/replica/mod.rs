//! The Raft core joined with the state machine. Requests, messages and durability reports go in;
//! disk batches, messages and replies come out. It uses no clock, disk, socket or thread, so the
//! server and the simulator run the same code.
//!
//! [`Replica`] has the core, and hands committed entries and reads to the [`Applier`], which has
//! the state machine. The caller must perform the outputs in order, and report
//! [`ReplicaInput::Persisted`] only after a batch is durable.

mod applier;
mod backlog;
mod defects;
mod interface;
mod snapshots;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use labrys_raft::{
    ChangeRefusal, Config, Defect, Defects, Effect, Entry, Input, LogIndex, Node, Recovered,
    RefusalReason, Sequence, StartError, Token,
};

use super::log_clock::LogClock;
use crate::client::logic::Reply;
use crate::client::{AttemptError, Success};
use crate::machine::{Body, Command, LeaseId, Machine, Operation, Query, Stamped, Step};

use applier::reply_of;
pub use applier::{Applier, ApplyJob, Committed, Progress};
use backlog::Backlog;
use defects::early_reply;
pub use interface::{ClientRequest, ReplicaInput, ReplicaOutput};
use snapshots::Snapshots;
pub use snapshots::{SnapshotEvent, SnapshotJob, SnapshotPolicy};

/// One replica of the store, without I/O.
#[derive(Debug)]
pub struct Replica {
    node: Node,
    progress: Progress,
    backlog: Backlog,
    /// A durable batch that the core has not been told of.
    persisted: Option<Sequence>,
    max_data_bytes: u64,
    defects: Defects,
    /// The queries of the pending reads.
    reads: BTreeMap<Token, Query>,
    now_ms: u64,
    clock: LogClock,
    /// The token of the tick command (see `propose_tick`) that has been proposed but not yet
    /// committed, if any.
    tick: Option<Token>,
    /// The index of the last one that was committed.
    tick_index: LogIndex,
    ticks: u64,
    effects: Vec<Effect>,
    inputs: Vec<Input>,
    /// Defect: the puts proposed in this step, which are acknowledged before they commit.
    early: Vec<Token>,
    /// Defect: the state with all proposals applied.
    optimistic: Option<Machine>,
    /// Defect: leases that this node saw expire, but whose revocation is not applied yet.
    overdue: Vec<LeaseId>,
    snapshots: Snapshots,
}

impl Replica {
    /// Creates a replica at time `now_ms`. `applier` must have the state of the snapshot in
    /// `recovered`, if there is one.
    pub fn new(
        config: Config,
        recovered: Recovered,
        applier: &Applier,
        max_data_bytes: u64,
        now_ms: u64,
    ) -> Result<Replica, StartError> {
        let defects = config.defects;
        let snapshots = Snapshots::new(recovered.snapshot.as_ref());
        let progress = applier.progress();
        let mut clock = LogClock::default();
        clock.applied(now_ms, progress.time_ms, false);
        Ok(Replica {
            node: Node::new(config, recovered, now_ms)?,
            progress,
            backlog: Backlog::default(),
            persisted: None,
            max_data_bytes,
            defects,
            reads: BTreeMap::new(),
            now_ms,
            clock,
            tick: None,
            tick_index: LogIndex(0),
            ticks: 0,
            effects: Vec::new(),
            inputs: Vec::new(),
            early: Vec::new(),
            optimistic: None,
            overdue: Vec::new(),
            snapshots,
        })
    }

    /// Handles a batch of inputs in order, as one step, and appends the results to `outputs`.
    pub fn handle(
        &mut self,
        inputs: impl IntoIterator<Item = ReplicaInput>,
        outputs: &mut Vec<ReplicaOutput>,
    ) {
        for input in inputs {
            match input {
                ReplicaInput::Tick { now_ms } => {
                    self.now_ms = now_ms;
                    self.inputs.push(Input::Tick { now_ms });
                }
                ReplicaInput::Receive(message) => self.inputs.push(Input::Receive(message)),
                ReplicaInput::Persisted { sequence } => {
                    self.persisted = Some(sequence);
                    self.report_persisted();
                }
                ReplicaInput::Applied(progress) => self.on_applied(progress, outputs),
                ReplicaInput::Snapshot(event) => self.on_snapshot_event(event, outputs),
                ReplicaInput::Request { token, request } => {
                    self.on_request(token, request, outputs)
                }
            }
        }
        self.propose_tick();
        self.step_core(outputs);
        for token in self.early.drain(..) {
            outputs.push(early_reply(token));
        }
    }

    /// Like [`Replica::handle`], but runs the applier's jobs at once, on this thread.
    pub fn handle_with(
        &mut self,
        applier: &mut Applier,
        mut inputs: Vec<ReplicaInput>,
        outputs: &mut Vec<ReplicaOutput>,
    ) {
        while !inputs.is_empty() {
            let start = outputs.len();
            self.handle(inputs.drain(..), outputs);
            for output in outputs.split_off(start) {
                if let ReplicaOutput::Apply(job) = output {
                    inputs.extend(
                        applier
                            .handle(job, self.now_ms, &mut |reply| outputs.push(reply))
                            .map(ReplicaInput::Applied),
                    );
                } else {
                    outputs.push(output);
                }
            }
        }
    }

    fn step_core(&mut self, outputs: &mut Vec<ReplicaOutput>) {
        let mut effects = std::mem::take(&mut self.effects);
        self.node.step_all(self.inputs.drain(..), &mut effects);
        for effect in effects.drain(..) {
            self.perform(effect, outputs);
        }
        self.effects = effects;
    }

    fn on_request(
        &mut self,
        token: Token,
        request: ClientRequest,
        outputs: &mut Vec<ReplicaOutput>,
    ) {
        let input = match request {
            ClientRequest::Write(command) => return self.propose(token, command, outputs),
            ClientRequest::Change(change) => Input::ChangeMembership { token, change },
            ClientRequest::Transfer(target) => Input::TransferLeadership { token, target },
            ClientRequest::Read(query, mode) => {
                if let Some(machine) = &self.optimistic
                    && self.node.is_leader()
                {
                    let reply = Reply::Ok(Success::Read(machine.read(&query)));
                    return outputs.push(ReplicaOutput::Answer { token, reply });
                }
                self.reads.insert(token, query);
                Input::Read { token, mode }
            }
        };
        self.inputs.push(input);
    }

    fn report_persisted(&mut self) {
        if !self.backlog.is_full()
            && let Some(sequence) = self.persisted.take()
        {
            self.inputs.push(Input::Persisted { sequence });
        }
    }

    fn apply(&mut self, entries: Vec<(Entry, Option<Token>)>, outputs: &mut Vec<ReplicaOutput>) {
        let mut committed = Vec::with_capacity(entries.len());
        for (entry, token) in self.snapshots.unless_delayed(entries) {
            if token.is_some() && token == self.tick {
                (self.tick, self.tick_index) = (None, entry.index);
                self.overdue.clear();
            }
            self.backlog.add(entry.index, entry.payload.command_bytes());
            committed.push(Committed {
                entry,
                token,
                query: token.and_then(|token| self.reads.remove(&token)),
            });
        }
        outputs.push(ReplicaOutput::Apply(ApplyJob::Entries(committed)));
    }

    fn on_applied(&mut self, progress: Progress, outputs: &mut Vec<ReplicaOutput>) {
        if progress.applied > self.progress.applied {
            self.optimistic = None;
            self.clock.applied(self.now_ms, progress.time_ms, self.node.is_leader());
            self.inputs.push(Input::Applied { index: progress.applied });
            self.snapshots.drop_received_up_to(progress.applied);
            self.backlog.applied(progress.applied);
            self.report_persisted();
        }
        self.progress = progress;
        if let Some(state) = self.progress.to_save.take() {
            // The core must be at exactly this index, and a later input may advance it.
            self.step_core(outputs);
            outputs.push(match self.node.snapshot_point() {
                Some(point) => ReplicaOutput::Snapshot(SnapshotJob::Take { point, state }),
                None => ReplicaOutput::Apply(ApplyJob::Saved(None)),
            });
        }
    }

    /// Returns the leader's refusal of a write for which it has no room.
    fn refuse_if_full(&self, operation: &Operation) -> Option<Reply> {
        let size = self.progress.data_bytes;
        let limit = self.max_data_bytes;
        let exceeds_limit = size >= limit && operation.may_add_data();
        let exceeds_twice_the_limit = size / 2 >= limit && operation.may_add_records();
        let reply = if self.backlog.is_full() {
            Reply::failed(AttemptError::Overloaded, "too many entries are waiting to be applied")
        } else if exceeds_limit || exceeds_twice_the_limit {
            Reply::failed(
                AttemptError::NoSpace,
                format!(
                    "the store has {size} bytes of data. Delete keys, or raise --max-data-bytes \
                     from {limit}"
                ),
            )
        } else {
            return None;
        };
        self.node.is_leader().then_some(reply)
    }

    fn propose(&mut self, token: Token, mut command: Command, outputs: &mut Vec<ReplicaOutput>) {
        if let Some(reply) = self.refuse_if_full(&command.operation) {
            return outputs.push(ReplicaOutput::Answer { token, reply });
        }
        if self.defects.has(Defect::CasEvaluatedAtPropose)
            && let Operation::Transaction(transaction) = &mut command.operation
            && self.node.is_leader()
        {
            self.evaluate_now(transaction);
        }
        let is_put = matches!(command.operation, Operation::Step(Step::Put { .. }));
        let command = self.stamped(Body::Client(command)).encode();
        if self.defects.has(Defect::AsyncReplicationAck) && is_put {
            self.early.push(token);
        }
        if self.defects.has(Defect::TxnReadUncommitted) && self.node.is_leader() {
            self.apply_optimistically(command.clone());
        }
        self.inputs.push(Input::Propose { token, command });
    }

    fn stamped(&self, body: Body) -> Stamped {
        Stamped { time_ms: self.log_time_ms(), body }
    }

    /// Proposes a tick command if a client's lease is due to expire. This log entry advances the
    /// state machine's time, so that leases end even without client writes. At most one tick
    /// command is pending at a time.
    fn propose_tick(&mut self) {
        let stamp_ms = self.log_time_ms();
        let due = self.progress.next_expiry.filter(|(expires_ms, _)| *expires_ms <= stamp_ms);
        let is_due = due.is_some() || !self.overdue.is_empty();
        if !is_due
            || self.tick.is_some()
            || self.tick_index > self.progress.applied
            || !self.node.is_leader()
        {
            return;
        }
        if self.defects.has(Defect::LeaseRevokedByOldLeader) {
            self.overdue.extend(due.map(|(_, lease)| lease));
        }
        let command = self.stamped(Body::Tick { revoked: self.overdue.clone() }).encode();
        // These tokens count down from the maximum, so that they do not collide with the tokens
        // of client requests.
        let token = Token(u64::MAX - self.ticks);
        self.ticks += 1;
        self.tick = Some(token);
        self.inputs.push(Input::Propose { token, command });
    }

    fn perform(&mut self, effect: Effect, outputs: &mut Vec<ReplicaOutput>) {
        let output = match effect {
            Effect::Persist(batch) => ReplicaOutput::Persist(batch),
            Effect::Send(message) => ReplicaOutput::Send(message),
            Effect::Apply { entries } => return self.apply(entries, outputs),
            Effect::RestoreSnapshot { snapshot } => return self.restore(&snapshot, outputs),
            Effect::CompactLog { up_to } => ReplicaOutput::CompactLog { up_to },
            Effect::DropSnapshots { below } => {
                ReplicaOutput::Snapshot(SnapshotJob::DropBelow { index: below })
            }
            Effect::WriteSnapshotChunk { snapshot, offset, data } => {
                ReplicaOutput::Snapshot(SnapshotJob::Receive { snapshot, offset, data })
            }
            Effect::ReadSnapshotChunk { to, index, offset, length } => {
                ReplicaOutput::Snapshot(SnapshotJob::Read { to, index, offset, length })
            }
            Effect::ReadReady { token, valid_until_ms, .. } => {
                let Some(query) = self.reads.remove(&token) else { return };
                ReplicaOutput::Apply(ApplyJob::Read { token, query, valid_until_ms })
            }
            Effect::TransferDone { token, leader } => {
                ReplicaOutput::Answer { token, reply: Reply::Ok(Success::Transferred { leader }) }
            }
            Effect::MembershipChanged { membership, .. } => {
                ReplicaOutput::MembershipChanged { membership }
            }
            Effect::Refused { token, .. } if self.tick == Some(token) => {
                self.tick = None;
                return;
            }
            Effect::Refused { token, reason } => {
                self.reads.remove(&token);
                self.early.retain(|early| *early != token);
                ReplicaOutput::Answer { token, reply: self.refusal(reason) }
            }
            Effect::RoleChanged { term, role, leader } => {
                ReplicaOutput::RoleChanged { term, role, leader }
            }
            Effect::InvariantBroken { what } => ReplicaOutput::InvariantBroken { what },
            Effect::RemovedFromCluster => ReplicaOutput::RemovedFromCluster,
            Effect::FollowerLostLog { follower, acknowledged } => {
                ReplicaOutput::FollowerLostLog { follower, acknowledged }
            }
        };
        outputs.push(output);
    }

    /// Returns this node's estimate of the log time.
    pub fn log_time_ms(&self) -> u64 {
        self.clock.stamp_ms(self.now_ms)
    }

    /// Returns what the [`Applier`] has last reported.
    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    pub(super) fn refusal(&self, reason: RefusalReason) -> Reply {
        let (error, detail) = match reason {
            RefusalReason::NotLeader { leader } => {
                return Reply::NotLeader { leader, address: None };
            }
            RefusalReason::ChangeRefused(refusal) => {
                let is_transient = matches!(
                    refusal,
                    ChangeRefusal::Lags { .. }
                        | ChangeRefusal::TermNotEstablished
                        | ChangeRefusal::NoLiveMajority
                );
                let error =
                    if is_transient { AttemptError::NotYet } else { AttemptError::Malformed };
                return Reply::failed(error, refusal.to_string());
            }
            RefusalReason::Transferring { .. } => {
                (AttemptError::Transferring, "leadership is being handed over")
            }
            RefusalReason::TransferTimedOut => {
                (AttemptError::UnknownRefusal, "leadership was not taken over in time")
            }
            RefusalReason::Overloaded => {
                (AttemptError::Overloaded, "too many requests are waiting")
            }
            RefusalReason::Superseded => {
                (AttemptError::Superseded, "another entry was committed in its place")
            }
            RefusalReason::LeadershipLost if self.defects.has(Defect::StepdownKeepsPending) => (
                AttemptError::LeadershipLost,
                "leadership was lost while it waited; it never takes effect",
            ),
            RefusalReason::LeadershipLost => {
                (AttemptError::LeadershipLost, "leadership was lost while it waited")
            }
        };
        Reply::failed(error, detail)
    }

    /// Returns the Raft core.
    pub fn raft(&self) -> &Node {
        &self.node
    }
}
