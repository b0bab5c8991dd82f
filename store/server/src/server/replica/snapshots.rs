//! The replica's part in snapshots. They are written in the background, and a received one arrives
//! here as a state machine.

use std::sync::Arc;

use bytes::Bytes;
use labrys_raft::{Entry, Input, LogIndex, NodeId, Snapshot, SnapshotPoint, Token};

use super::{ApplyJob, Replica, ReplicaOutput};
use crate::database::Checkpoint;
use crate::machine::{Machine, MachineSnapshot};

/// The thresholds for taking a snapshot. Reaching either one triggers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotPolicy {
    /// Entries applied since the last snapshot.
    pub entries: u64,
    /// The size of their commands, or of their changes in memory.
    pub bytes: u64,
}

impl Default for SnapshotPolicy {
    fn default() -> Self {
        SnapshotPolicy { entries: 1_000_000, bytes: 16 * 1024 * 1024 }
    }
}

/// A job for the snapshot thread.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug)]
pub enum SnapshotJob {
    /// Durably write the state at `point`, then report [`SnapshotEvent::Taken`].
    Take { point: SnapshotPoint, state: MachineSnapshot },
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
    Taken(Arc<Checkpoint>),
    /// A received snapshot is durable, and decoded into this state machine.
    Received(Snapshot, Box<Machine>),
    /// A result that is passed on to the Raft core.
    Other(Input),
}

/// The replica's snapshot state.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    /// The size of the newest snapshot.
    last_bytes: u64,
    /// Received snapshots that the core has not installed yet. There can be several, because the
    /// snapshots of two successive leaders can arrive in one batch.
    received: Vec<(Snapshot, Box<Machine>)>,
    /// Defect: a snapshot installed before its data arrived. `delayed` holds the entries to apply
    /// after it.
    awaited: Option<Snapshot>,
    delayed: Vec<(Entry, Option<Token>)>,
}

impl Snapshots {
    pub(super) fn new(last: Option<&Snapshot>) -> Snapshots {
        Snapshots { last_bytes: last.map_or(0, |last| last.length_bytes), ..Snapshots::default() }
    }

    /// The log has overtaken these, so they will never be installed.
    pub(super) fn drop_received_up_to(&mut self, applied: LogIndex) {
        self.received.retain(|(received, _)| received.index() > applied);
    }

    /// Returns the entries to apply now: all of them, or none if a defect delays them.
    pub(super) fn unless_delayed(
        &mut self,
        mut entries: Vec<(Entry, Option<Token>)>,
    ) -> Vec<(Entry, Option<Token>)> {
        if self.awaited.is_some() {
            self.delayed.append(&mut entries);
        }
        entries
    }
}

impl Replica {
    pub(super) fn on_snapshot_event(
        &mut self,
        event: SnapshotEvent,
        outputs: &mut Vec<ReplicaOutput>,
    ) {
        let input = match event {
            SnapshotEvent::Taken(checkpoint) => {
                let snapshot = checkpoint.snapshot.clone();
                self.snapshots.last_bytes = snapshot.length_bytes;
                outputs.push(ReplicaOutput::Apply(ApplyJob::Saved(Some(checkpoint))));
                Input::SnapshotStored { snapshot }
            }
            SnapshotEvent::Received(snapshot, machine) => {
                self.snapshots.received.push((snapshot.clone(), machine));
                if let Some(awaited) =
                    self.snapshots.awaited.take_if(|awaited| *awaited == snapshot)
                {
                    self.restore(&awaited, outputs);
                }
                Input::SnapshotStored { snapshot }
            }
            SnapshotEvent::Other(input) => input,
        };
        self.inputs.push(input);
    }

    /// Replaces the state machine with that of a received snapshot.
    pub(super) fn restore(&mut self, snapshot: &Snapshot, outputs: &mut Vec<ReplicaOutput>) {
        let Some(position) =
            self.snapshots.received.iter().position(|(received, _)| received == snapshot)
        else {
            // Reached only with a defect: the core installed the snapshot before its data arrived.
            self.snapshots.awaited = Some(snapshot.clone());
            return;
        };
        let (_, machine) = self.snapshots.received.swap_remove(position);
        outputs.push(ReplicaOutput::Apply(ApplyJob::Restore(machine)));
        self.snapshots.last_bytes = snapshot.length_bytes;
        let index = snapshot.index();
        outputs
            .push(ReplicaOutput::SnapshotInstalled { index, length_bytes: snapshot.length_bytes });
        let delayed = std::mem::take(&mut self.snapshots.delayed);
        if !delayed.is_empty() {
            self.apply(delayed, outputs);
        }
    }

    /// Returns the size of the newest snapshot.
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshots.last_bytes
    }
}
