//! A simulated machine with a disk and a clock, and the store process on it. The process runs the
//! server's own code, with an inbox instead of its channel and scheduled events instead of its
//! threads.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

use labrys_faults::types::DiskFault;
use labrys_raft::{LogIndex, Membership, NodeId, PersistBatch, Sequence, Token};
use labrys_store::client::logic::RequestId;
use labrys_store::database::catch_failure;
use labrys_store::disk::{FailureKind, SimulatedDisk, StorageError};
use labrys_store::server::snapshot_thread::work;
use labrys_store::server::{
    Applier, ApplyJob, ClientRequest, Replica, ReplicaInput, ReplicaOutput, Restored,
    ServerOptions, SnapshotEvent, SnapshotJob, restore,
};
use labrys_store::snapshots::SnapshotStore;
use labrys_store::wal::Wal;

use crate::clock::NodeClock;
use crate::world::address_of;

/// An applier that lags also stalls now and then, for longer than the default election timeout.
const APPLIER_STALL_MS: u64 = 400;
const APPLIER_PERIOD_MS: u64 = 5_000;

pub struct SimulatedNode {
    pub name: String,
    /// The disk, which outlives processes.
    pub disk: SimulatedDisk,
    /// The clock, which keeps running between processes.
    pub clock: NodeClock,
    options: ServerOptions,
    /// Number of processes started on this node so far.
    pub incarnation: u64,
    pub process: Option<Process>,
    /// IDs of the faults that keep the node paused.
    pub paused_by: BTreeSet<u64>,
    /// IDs of the faults that keep the node down.
    pub down_by: BTreeSet<u64>,
    pub slow_sync_ns: u64,
    /// Whether the jobs of the applier wait for the next step.
    applier_lags: bool,
    pub failing: BTreeMap<u64, DiskFault>,
}

/// The client that waits for a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requester {
    pub client: usize,
    /// The client thread's generation when it sent the request.
    pub generation: u64,
    pub request: RequestId,
}

/// The state of the server's threads.
pub struct Process {
    pub replica: Replica,
    pub applier: Applier,
    /// Jobs for an applier that lags.
    pub unapplied: Vec<ApplyJob>,
    wal: Wal,
    snapshots: SnapshotStore,
    pub inbox: Vec<ReplicaInput>,
    /// Whether a step is already scheduled.
    pub is_step_scheduled: bool,
    /// Whether the replica was the leader at its last reported role change.
    pub is_leader: bool,
    /// Batches waiting to be written.
    queue: Vec<PersistBatch>,
    pub writing: Option<Vec<PersistBatch>>,
    pub compact_up_to: LogIndex,
    /// Snapshot jobs. The front one is in progress.
    pub jobs: VecDeque<SnapshotJob>,
    /// Requests that have been accepted and still await a reply.
    pub waiting: BTreeMap<Token, Requester>,
    next_token: u64,
    /// If the process was paused in the middle of a step, the outputs of that step that it has yet
    /// to execute.
    pub remaining_outputs: Vec<ReplicaOutput>,
    /// The clock's reading when the process started.
    started_ns: u64,
}

#[derive(Debug)]
pub struct ExitCause {
    /// Short description of the exit.
    pub status: &'static str,
    /// Whether a disk fault could have caused it.
    pub may_be_disk: bool,
    pub detail: String,
}

impl From<StorageError> for ExitCause {
    fn from(error: StorageError) -> ExitCause {
        ExitCause { status: "disk failure", may_be_disk: true, detail: error.to_string() }
    }
}

impl SimulatedNode {
    pub fn new(options: ServerOptions, clock: NodeClock, applier_lags: bool) -> SimulatedNode {
        SimulatedNode {
            name: format!("n{}", options.raft.id),
            disk: SimulatedDisk::new(),
            clock,
            options,
            incarnation: 0,
            process: None,
            paused_by: BTreeSet::new(),
            down_by: BTreeSet::new(),
            slow_sync_ns: 0,
            applier_lags,
            failing: BTreeMap::new(),
        }
    }

    pub fn id(&self) -> NodeId {
        self.options.raft.id
    }

    /// Wipes the disk, so that the next process starts as the new member `id` and waits to be
    /// added.
    pub fn join_as(&mut self, id: NodeId) {
        (self.options.raft.id, self.options.raft.initial) = (id, Membership::default());
        self.options.peers = BTreeMap::from([(id.0, address_of(id))]);
        self.disk = SimulatedDisk::new();
    }

    /// Sets the disk's persistent failures to match the active faults. A fault that fails only the
    /// next sync is not reapplied.
    pub fn apply_disk_faults(&self) {
        self.disk.clear_failures();
        for fault in self.failing.values() {
            match fault {
                DiskFault::Full => self.disk.fail_appends(FailureKind::NoSpace),
                DiskFault::WritesFail => self.disk.fail_appends(FailureKind::InputOutput),
                DiskFault::SyncsFail => self.disk.fail_syncs(FailureKind::InputOutput),
                DiskFault::SlowSyncMs(_)
                | DiskFault::SyncsHang
                | DiskFault::NextSyncFails
                | DiskFault::NextReadFails
                | DiskFault::NextWriteFails
                | DiskFault::ReadsFail
                | DiskFault::FlipBit
                | DiskFault::Truncate
                | DiskFault::StaleChunk
                | DiskFault::SwapChunks => {}
            }
        }
    }

    pub fn start(&mut self, world_ns: u64) -> Result<(), ExitCause> {
        self.incarnation += 1;
        self.disk.start_process();
        self.apply_disk_faults();
        self.options.raft.incarnation = self.incarnation;
        let log = Box::new(self.disk.clone());
        let snapshots = Box::new(self.disk.clone());
        let restored = catch_panic(|| restore(log, snapshots, &self.options, false))?;
        let Restored { wal, replica, applier, store, .. } = restored.map_err(|error| {
            ExitCause { status: "does not start", may_be_disk: true, detail: error.to_string() }
        })?;
        self.process = Some(Process {
            replica,
            applier,
            unapplied: Vec::new(),
            wal,
            snapshots: store,
            inbox: Vec::new(),
            is_step_scheduled: false,
            is_leader: false,
            queue: Vec::new(),
            writing: None,
            compact_up_to: LogIndex(0),
            jobs: VecDeque::new(),
            waiting: BTreeMap::new(),
            next_token: 1,
            remaining_outputs: Vec::new(),
            started_ns: self.clock.now_ns(world_ns),
        });
        Ok(())
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some() && self.paused_by.is_empty()
    }

    /// Returns the time since the process started, by its own clock.
    pub fn process_ms(&self, world_ns: u64) -> u64 {
        let started_ns = self.process.as_ref().map_or(0, |process| process.started_ns);
        (self.clock.now_ns(world_ns) - started_ns) / 1_000_000
    }

    pub fn step(&mut self, world_ns: u64) -> Result<Vec<ReplicaOutput>, ExitCause> {
        let now_ms = self.process_ms(world_ns);
        let Some(process) = &mut self.process else { return Ok(Vec::new()) };
        process.is_step_scheduled = false;
        let mut outputs = Vec::new();
        let Process { replica, applier, unapplied, inbox, .. } = process;
        let mut inputs = vec![ReplicaInput::Tick { now_ms }];
        inputs.append(inbox);
        catch_panic(|| {
            if !self.applier_lags {
                return replica.handle_with(applier, inputs, &mut outputs);
            }
            let is_stalled = now_ms % APPLIER_PERIOD_MS >= APPLIER_PERIOD_MS - APPLIER_STALL_MS;
            for job in if is_stalled { Vec::new() } else { std::mem::take(unapplied) } {
                inputs.extend(
                    applier
                        .handle(job, now_ms, &mut |reply| outputs.push(reply))
                        .map(ReplicaInput::Applied),
                );
            }
            replica.handle(inputs, &mut outputs);
        })?;
        Ok(outputs)
    }

    /// Kills the process partway through its pending disk operations; `choose` picks how many
    /// complete. Returns the clients that were still waiting for a reply.
    pub fn kill(&mut self, choose: &mut dyn FnMut(u64) -> u64) -> Vec<Requester> {
        let Some(mut process) = self.process.take() else { return Vec::new() };
        if let Some(group) = process.writing.take() {
            self.disk.kill_process_after(choose(3));
            let _ = process.wal.write(&group);
        }
        if let Some(job) = process.jobs.pop_front() {
            self.disk.kill_process_after(choose(8));
            let _ = catch_panic(|| work(&mut process.snapshots, self.options.raft.id, job));
        }
        self.disk.start_process();
        process.waiting.into_values().collect()
    }
}

impl Process {
    pub fn accept_request(&mut self, requester: Requester, request: ClientRequest) {
        let token = Token(self.next_token);
        self.next_token += 1;
        self.waiting.insert(token, requester);
        self.inbox.push(ReplicaInput::Request { token, request });
    }

    /// Queues a batch. Returns `true` if the disk was idle and a write has started.
    pub fn persist(&mut self, batch: PersistBatch) -> bool {
        self.queue.push(batch);
        self.begin_write()
    }

    /// Starts writing the queued batches. Returns `false` if the disk is busy or the queue is
    /// empty.
    pub fn begin_write(&mut self) -> bool {
        if self.writing.is_some() || self.queue.is_empty() {
            return false;
        }
        self.writing = Some(std::mem::take(&mut self.queue));
        true
    }

    /// Completes the write in progress, and returns the last sequence number that is now durable.
    pub fn end_write(&mut self) -> Result<Option<Sequence>, ExitCause> {
        let Some(group) = self.writing.take() else { return Ok(None) };
        self.wal.write(&group)?;
        self.wal.compact(self.compact_up_to)?;
        let sequence = group.last().map(|batch| batch.sequence);
        if let Some(sequence) = sequence {
            self.inbox.push(ReplicaInput::Persisted { sequence });
        }
        Ok(sequence)
    }

    /// Completes the snapshot job in progress.
    pub fn end_job(&mut self, id: NodeId) -> Result<Option<SnapshotEvent>, ExitCause> {
        let Some(job) = self.jobs.pop_front() else { return Ok(None) };
        Ok(catch_panic(|| work(&mut self.snapshots, id, job))??)
    }
}

thread_local! {
    static IN_STORE: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether this thread is running the simulated store's code. A panic in that code is a
/// test result and is reported in the verdict. It is not a bug in Labrys, so the panic hook does
/// not print it.
pub fn is_in_store() -> bool {
    IN_STORE.get()
}

/// Turns a panic or a failed read in the store into an exit of its simulated process.
pub(crate) fn catch_panic<T>(body: impl FnOnce() -> T) -> Result<T, ExitCause> {
    IN_STORE.set(true);
    let result = catch_unwind(AssertUnwindSafe(|| catch_failure(body)));
    IN_STORE.set(false);
    let read = result.map_err(|panic| {
        let message = panic.downcast_ref::<String>().cloned();
        let message =
            message.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        let detail = message.unwrap_or_else(|| "without a message".to_owned());
        ExitCause { status: "panic", may_be_disk: false, detail }
    })?;
    Ok(read?)
}
