//! The replica's snapshot logic: when to take a snapshot, and how to install one that was received.
//!
//! Taking a snapshot costs the replica an O(1) clone of the state, which is then serialized and synced in the background. A received
//! snapshot arrives here already decoded into a state machine.

use bytes::Bytes;
use labrys_raft::{Defect, Entry, Input, LogIndex, NodeId, Payload, Snapshot, SnapshotPoint, Token};

use super::{Replica, ReplicaOutput};
use crate::machine::{Machine, MachineSnapshot};

/// The thresholds for taking a snapshot. Reaching either one triggers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotPolicy {
    /// Entries applied since the last snapshot.
    pub entries: u64,
    /// Payload bytes applied since the last snapshot. If the last snapshot is larger than this value, its size is used as the threshold
    /// instead. Snapshots that are triggered by bytes therefore never cost more I/O than the log does.
    pub bytes: u64,
}

impl Default for SnapshotPolicy {
    fn default() -> Self {
        SnapshotPolicy { entries: 1_000_000, bytes: 64 * 1024 * 1024 }
    }
}

/// A job for the snapshot thread.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug)]
pub enum SnapshotJob {
    /// Durably write the state at `point`, then report [`SnapshotEvent::Taken`].
    Take { point: SnapshotPoint, machine: Box<MachineSnapshot> },
    /// See [`labrys_raft::Effect::WriteSnapshotChunk`].
    Receive { snapshot: Snapshot, offset: u64, data: Bytes },
    /// See [`labrys_raft::Effect::ReadSnapshotChunk`].
    Read { to: NodeId, index: LogIndex, offset: u64, length: u64 },
    /// See [`labrys_raft::Effect::DropSnapshots`].
    DropBelow { index: LogIndex },
}

/// The result of a [`SnapshotJob`].
#[derive(Clone, Debug)]
pub enum SnapshotEvent {
    /// A local snapshot is durable.
    Taken(Snapshot),
    /// A received snapshot is durable, and decoded into this state machine.
    Received(Snapshot, Box<Machine>),
    /// A result that is passed on to the Raft core.
    Other(Input),
}

/// The replica's snapshot state.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    policy: SnapshotPolicy,
    /// Index of the newest snapshot.
    last: LogIndex,
    last_bytes: u64,
    /// Payload bytes applied since the newest snapshot.
    bytes_since: u64,
    /// Whether a snapshot is being written.
    is_taking: bool,
    /// Whether a snapshot was requested regardless of the policy.
    is_requested: bool,
    /// Received snapshots that the core has not installed yet. There can be several, because the snapshots of two successive leaders
    /// can arrive in one batch.
    received: Vec<(Snapshot, Box<Machine>)>,
    /// Defect: a snapshot installed before its data arrived. `delayed` holds the entries to apply after it.
    awaited: Option<Snapshot>,
    delayed: Vec<(Entry, Option<Token>)>,
    /// Defect: the state as it was before the latest batch of entries was applied.
    earlier: Option<MachineSnapshot>,
}

impl Snapshots {
    pub(super) fn new(policy: SnapshotPolicy, last: Option<&Snapshot>) -> Snapshots {
        let (index, bytes) = last.map_or((LogIndex(0), 0), |last| (last.index(), last.length_bytes));
        Snapshots { policy, last: index, last_bytes: bytes, ..Snapshots::default() }
    }
}

impl Replica {
    pub(super) fn on_snapshot_event(&mut self, event: SnapshotEvent, outputs: &mut Vec<ReplicaOutput>) {
        let input = match event {
            SnapshotEvent::Taken(snapshot) => {
                self.snapshots.is_taking = false;
                self.note_snapshot(&snapshot);
                Input::SnapshotStored { snapshot }
            }
            SnapshotEvent::Received(snapshot, machine) => {
                let applied = self.machine.applied();
                self.snapshots.received.retain(|(received, _)| received.index() > applied);
                self.snapshots.received.push((snapshot.clone(), machine));
                if let Some(awaited) = self.snapshots.awaited.take_if(|awaited| *awaited == snapshot) {
                    self.restore(&awaited, outputs);
                }
                Input::SnapshotStored { snapshot }
            }
            SnapshotEvent::Other(input) => {
                // Replace an unreadable snapshot with a new one.
                self.snapshots.is_requested |= matches!(input, Input::SnapshotUnreadable { .. });
                input
            }
        };
        self.inputs.push(input);
    }

    /// Replaces the state machine with that of a received snapshot.
    pub(super) fn restore(&mut self, snapshot: &Snapshot, outputs: &mut Vec<ReplicaOutput>) {
        let Some(position) = self.snapshots.received.iter().position(|(received, _)| received == snapshot)
        else {
            // Reached only with a defect: the core installed the snapshot before its data arrived.
            self.snapshots.awaited = Some(snapshot.clone());
            return;
        };
        let (_, machine) = self.snapshots.received.swap_remove(position);
        self.machine = *machine;
        self.optimistic = None;
        self.note_snapshot(snapshot);
        self.clock.applied(self.now_ms, self.machine.time_ms(), false);
        self.inputs.push(Input::Applied { index: snapshot.index() });
        let index = snapshot.index();
        outputs.push(ReplicaOutput::SnapshotInstalled { index, length_bytes: snapshot.length_bytes });
        let delayed = std::mem::take(&mut self.snapshots.delayed);
        if !delayed.is_empty() {
            self.apply(delayed, outputs);
        }
    }

    /// Returns the size of the newest snapshot.
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshots.last_bytes
    }

    fn note_snapshot(&mut self, snapshot: &Snapshot) {
        (self.snapshots.last, self.snapshots.last_bytes) = (snapshot.index(), snapshot.length_bytes);
    }

    /// Counts the payload of entries that are about to be applied towards the snapshot threshold. Returns the entries to apply now: all
    /// of them, or none if a defect delays them.
    pub(super) fn before_apply(
        &mut self,
        entries: Vec<(Entry, Option<Token>)>,
    ) -> Vec<(Entry, Option<Token>)> {
        if self.snapshots.awaited.is_some() {
            self.snapshots.delayed.extend(entries);
            return Vec::new();
        }
        if self.defects.has(Defect::AppliedIndexNonatomic) {
            self.snapshots.earlier = Some(self.machine.snapshot());
        }
        let bytes = |(entry, _): &(Entry, Option<Token>)| match &entry.payload {
            Payload::Command(command) => command.len() as u64,
            Payload::Noop | Payload::Membership(_) => 0,
        };
        self.snapshots.bytes_since += entries.iter().map(bytes).sum::<u64>();
        entries
    }

    /// Requests a snapshot regardless of the policy, and returns the index that it must cover. If the newest snapshot already covers
    /// that index, no new one is requested.
    pub fn request_snapshot(&mut self) -> LogIndex {
        self.snapshots.is_requested |= self.machine.applied() > self.node.status().snapshot;
        self.machine.applied()
    }

    pub(super) fn take_snapshot_if_due(&mut self, outputs: &mut Vec<ReplicaOutput>) {
        let Snapshots { policy, last, last_bytes, bytes_since, is_taking, is_requested, .. } =
            &self.snapshots;
        let entries_since = self.machine.applied().0.saturating_sub(last.0);
        let is_due =
            *is_requested || entries_since >= policy.entries || *bytes_since >= policy.bytes.max(*last_bytes);
        if *is_taking || !is_due {
            return;
        }
        let Some(point) = self.node.snapshot_point() else { return };
        self.snapshots.is_requested = false;
        // `earlier` is set only with `Defect::AppliedIndexNonatomic`.
        let machine = self.snapshots.earlier.clone().unwrap_or_else(|| self.machine.snapshot());
        self.snapshots.is_taking = true;
        self.snapshots.bytes_since = 0;
        let machine = Box::new(machine);
        outputs.push(ReplicaOutput::Snapshot(SnapshotJob::Take { point, machine }));
    }
}
