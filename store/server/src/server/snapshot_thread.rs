//! The snapshot I/O thread. It is separate from the log writer, so that snapshots do not delay
//! writes.
//!
//! Its queue needs no limit: at any time, at most one snapshot is being taken, at most one is being
//! received, and at most one chunk is being read for each follower (see [`labrys_raft::Effect`]).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::time::Instant;

use labrys_raft::{Input, NodeId};
use tracing::{info, warn};

use super::node_loop::NodeHandle;
use super::replica::{SnapshotEvent, SnapshotJob};
use crate::disk::StorageError;
use crate::snapshots::{Received, SnapshotStore};

/// Runs jobs until the queue closes or one fails, and reports each result to `node`. Stops early
/// once `ending` is set.
pub(super) fn run(
    id: NodeId,
    mut store: SnapshotStore,
    jobs: &Receiver<SnapshotJob>,
    node: &NodeHandle,
    ending: &AtomicBool,
) -> Result<(), StorageError> {
    while let Ok(job) = jobs.recv()
        && !ending.load(Ordering::Relaxed)
    {
        if let Some(event) = work(&mut store, id, job)? {
            node.snapshot_event(event);
        }
    }
    Ok(())
}

/// Runs one job for node `id`.
pub fn work(
    store: &mut SnapshotStore,
    id: NodeId,
    job: SnapshotJob,
) -> Result<Option<SnapshotEvent>, StorageError> {
    match job {
        SnapshotJob::Take { point, state } => {
            let began = Instant::now();
            let checkpoint = store.take(point, &state)?;
            let snapshot = &checkpoint.snapshot;
            info!(
                event = "snapshot_taken",
                node = id.0,
                index = snapshot.index().0,
                bytes = snapshot.length_bytes,
                ms = began.elapsed().as_secs_f64() * 1000.0,
                "took a snapshot"
            );
            Ok(Some(SnapshotEvent::Taken(checkpoint)))
        }
        SnapshotJob::Receive { snapshot, offset, data } => {
            let index = snapshot.index();
            Ok(Some(match store.receive(&snapshot, offset, &data)? {
                Received::Part { end } => {
                    SnapshotEvent::Other(Input::SnapshotChunkWritten { index, end })
                }
                Received::Whole(machine) => SnapshotEvent::Received(snapshot, machine),
                Received::Damaged => {
                    warn!(
                        event = "snapshot_refused",
                        node = id.0,
                        index = index.0,
                        "the received snapshot failed verification; requesting it again"
                    );
                    SnapshotEvent::Other(Input::SnapshotDamaged { index })
                }
            }))
        }
        SnapshotJob::Read { to, index, offset, length } => {
            let read = store.read(to, index, offset, length)?;
            Ok(read.map(|data| {
                SnapshotEvent::Other(Input::SnapshotChunkRead { to, index, offset, data })
            }))
        }
        SnapshotJob::DropBelow { index } => {
            store.drop_below(index)?;
            Ok(None)
        }
    }
}
