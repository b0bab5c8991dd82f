//! [`SimulatedNode`]: a machine with a disk and a clock, and the process that runs on it: the same code that the server runs, with
//! an inbox in the place of its queue, and a plan in the place of its threads.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

use labrys_nemesis::DiskFault;
use labrys_store::client::logic::RequestId;
use labrys_store::disk::{FailureKind, SimulatedDisk, StorageError};
use labrys_store::raft::{LogIndex, Membership, NodeId, PersistBatch, Sequence, Token};
use labrys_store::server::snapshot_thread::work;
use labrys_store::server::{
    ClientRequest, Replica, ReplicaInput, ReplicaOutput, Restored, ServerOptions, SnapshotEvent, SnapshotJob,
    restore,
};
use labrys_store::snapshots::SnapshotStore;
use labrys_store::wal::Wal;

use crate::clock::NodeClock;
use crate::world::address_of;

pub struct SimulatedNode {
    pub name: String,
    /// What it has on disk, whichever process runs.
    pub disk: SimulatedDisk,
    /// Its clock, which runs on without a process.
    pub clock: NodeClock,
    options: ServerOptions,
    /// How many processes have run on it.
    pub lives: u64,
    pub process: Option<Process>,
    /// The faults that hold it stopped.
    pub stopped_by: BTreeSet<u64>,
    /// The faults that keep it down.
    pub down_by: BTreeSet<u64>,
    pub slow_sync_ns: u64,
    pub failing: BTreeMap<u64, DiskFault>,
}

/// Who waits for an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asker {
    pub client: usize,
    /// Which of those with that number, one after the other.
    pub generation: u64,
    pub request: RequestId,
}

/// A process: what the node loop, the disk thread and the snapshot thread of the server are.
pub struct Process {
    pub replica: Replica,
    wal: Wal,
    snapshots: SnapshotStore,
    pub inbox: Vec<ReplicaInput>,
    /// A look at the inbox is planned.
    pub is_awake: bool,
    /// Batches that wait for the disk.
    queue: Vec<PersistBatch>,
    pub writing: Option<Vec<PersistBatch>>,
    pub compact_up_to: LogIndex,
    /// Work with snapshot files; the first is being done.
    pub jobs: VecDeque<SnapshotJob>,
    /// Requests that are taken and not answered.
    pub waiting: BTreeMap<Token, Asker>,
    next_token: u64,
    /// What is still to be carried out of a step in whose middle the process was stopped.
    pub rest: Vec<ReplicaOutput>,
    /// What its clock read when it began.
    started_ns: u64,
}

#[derive(Debug)]
pub struct ExitCause {
    /// How it ended, in a few words.
    pub status: &'static str,
    /// Whether a fault of the disk can be the reason.
    pub may_be_disk: bool,
    pub detail: String,
}

impl ExitCause {
    fn by_disk(status: &'static str, error: impl ToString) -> ExitCause {
        ExitCause { status, may_be_disk: true, detail: error.to_string() }
    }
}

impl SimulatedNode {
    pub fn new(options: ServerOptions, clock: NodeClock) -> SimulatedNode {
        SimulatedNode {
            name: format!("n{}", options.raft.id),
            disk: SimulatedDisk::new(),
            clock,
            options,
            lives: 0,
            process: None,
            stopped_by: BTreeSet::new(),
            down_by: BTreeSet::new(),
            slow_sync_ns: 0,
            failing: BTreeMap::new(),
        }
    }

    pub fn id(&self) -> NodeId {
        self.options.raft.id
    }

    /// The next process is a new member, which waits to be added to the cluster. Its disk is empty.
    pub fn join_as(&mut self, id: NodeId) {
        (self.options.raft.id, self.options.raft.initial) = (id, Membership::default());
        self.options.peers = BTreeMap::from([(id.0, address_of(id))]);
        self.disk = SimulatedDisk::new();
    }

    /// Makes the disk fail as the faults on it want, and no otherwise. One sync that is to fail is no lasting matter.
    pub fn apply_disk_faults(&self) {
        self.disk.clear_failures();
        for fault in self.failing.values() {
            match fault {
                DiskFault::Full => self.disk.fail_appends(FailureKind::NoSpace),
                DiskFault::WritesFail => self.disk.fail_appends(FailureKind::InputOutput),
                DiskFault::SyncsFail => self.disk.fail_syncs(FailureKind::InputOutput),
                _ => {}
            }
        }
    }

    pub fn start(&mut self, world_ns: u64) -> Result<(), ExitCause> {
        self.lives += 1;
        self.disk.start_process();
        self.apply_disk_faults();
        self.options.raft.incarnation = self.lives;
        let (log, snapshots) = (Box::new(self.disk.clone()), Box::new(self.disk.clone()));
        let restored = catch_panic(|| restore(log, snapshots, &self.options))?;
        let Restored { wal, replica, store, .. } =
            restored.map_err(|error| ExitCause::by_disk("does not start", error))?;
        self.process = Some(Process {
            replica,
            wal,
            snapshots: store,
            inbox: Vec::new(),
            is_awake: false,
            queue: Vec::new(),
            writing: None,
            compact_up_to: LogIndex(0),
            jobs: VecDeque::new(),
            waiting: BTreeMap::new(),
            next_token: 1,
            rest: Vec::new(),
            started_ns: self.clock.now_ns(world_ns),
        });
        Ok(())
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some() && self.stopped_by.is_empty()
    }

    /// What its process's clock reads, in milliseconds since that began.
    pub fn process_ms(&self, world_ns: u64) -> u64 {
        let started_ns = self.process.as_ref().map_or(0, |process| process.started_ns);
        (self.clock.now_ns(world_ns) - started_ns) / 1_000_000
    }

    pub fn step(&mut self, world_ns: u64) -> Result<Vec<ReplicaOutput>, ExitCause> {
        let now_ms = self.process_ms(world_ns);
        let Some(process) = &mut self.process else { return Ok(Vec::new()) };
        process.is_awake = false;
        let mut outputs = Vec::new();
        let inputs = std::iter::once(ReplicaInput::Tick { now_ms }).chain(std::mem::take(&mut process.inbox));
        let replica = &mut process.replica;
        catch_panic(|| replica.handle(inputs, &mut outputs))?;
        Ok(outputs)
    }

    /// The process ends in the middle of whatever its disk is doing; `choose` says how far that has come. Gives those who waited.
    pub fn kill(&mut self, choose: &mut dyn FnMut(u64) -> u64) -> Vec<Asker> {
        let Some(mut process) = self.process.take() else { return Vec::new() };
        if let Some(group) = process.writing.take() {
            self.disk.kill_process_after(choose(3));
            let _ = process.wal.write(&group);
        }
        if let Some(job) = process.jobs.pop_front() {
            self.disk.kill_process_after(choose(6));
            let _ = catch_panic(|| work(&mut process.snapshots, self.options.raft.id, job, &|| true));
        }
        self.disk.start_process();
        process.waiting.into_values().collect()
    }
}

impl Process {
    pub fn ask(&mut self, asker: Asker, request: ClientRequest) {
        let token = Token(self.next_token);
        self.next_token += 1;
        self.waiting.insert(token, asker);
        self.inbox.push(ReplicaInput::Request { token, request });
    }

    /// A batch is to be written. True: the disk has nothing else to do, and is to begin.
    pub fn persist(&mut self, batch: PersistBatch) -> bool {
        self.queue.push(batch);
        self.begin_write()
    }

    /// Hands what waits to the disk. False: that is busy, or nothing waits.
    pub fn begin_write(&mut self) -> bool {
        if self.writing.is_some() || self.queue.is_empty() {
            return false;
        }
        self.writing = Some(std::mem::take(&mut self.queue));
        true
    }

    /// The write comes to its end: what is durable now.
    pub fn end_write(&mut self) -> Result<Option<Sequence>, ExitCause> {
        let Some(group) = self.writing.take() else { return Ok(None) };
        let failed = |error: StorageError| ExitCause::by_disk("disk failure", error);
        self.wal.write(&group).map_err(failed)?;
        self.wal.compact(self.compact_up_to).map_err(failed)?;
        let sequence = group.last().map(|batch| batch.sequence);
        if let Some(sequence) = sequence {
            self.inbox.push(ReplicaInput::Persisted { sequence });
        }
        Ok(sequence)
    }

    /// The first job comes to its end.
    pub fn end_job(&mut self, id: NodeId) -> Result<Option<SnapshotEvent>, ExitCause> {
        let Some(job) = self.jobs.pop_front() else { return Ok(None) };
        let snapshots = &mut self.snapshots;
        let done = catch_panic(|| work(snapshots, id, job, &|| true))?;
        done.map_err(|error| ExitCause::by_disk("disk failure", error))
    }
}

thread_local! {
    static IN_STORE: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread is carrying out code of the simulated store, whose panics are findings and no bugs of ours: for a panic hook
/// that does not print them.
pub fn is_in_store() -> bool {
    IN_STORE.get()
}

/// A panic of the store is an end of its process, and not ours.
fn catch_panic<T>(body: impl FnOnce() -> T) -> Result<T, ExitCause> {
    IN_STORE.set(true);
    let ended = catch_unwind(AssertUnwindSafe(body));
    IN_STORE.set(false);
    ended.map_err(|panic| {
        let message = panic.downcast_ref::<String>().cloned();
        let message = message.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        let detail = message.unwrap_or_else(|| "without a message".to_owned());
        ExitCause { status: "panic", may_be_disk: false, detail }
    })
}
