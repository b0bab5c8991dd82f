//! The log writer thread. It takes all queued batches, makes them durable with one `fdatasync`
//! (group commit), and reports to the node loop that they are durable.
//!
//! On a slower disk, more batches queue up during each sync, so the groups are larger. The node
//! loop never waits for this thread's I/O: it reads the sequence number of the last durable batch
//! from an atomic.
//!
//! The queue needs no limit of its own, because the Raft core bounds it (`max_pending` on a leader,
//! `max_inflight_batches` on a follower).

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Instant;

use labrys_raft::{LogIndex, PersistBatch, Sequence};
use tokio::sync::oneshot;

use super::histogram::Histogram;
use crate::disk::StorageError;
use crate::lock;
use crate::wal::Wal;

/// Pending work.
#[derive(Default)]
struct Queue {
    batches: Vec<PersistBatch>,
    /// The log up to this index may be deleted.
    compact_up_to: LogIndex,
    /// Callers waiting for [`DiskQueue::shrink`].
    shrinking: Vec<oneshot::Sender<()>>,
    stop: bool,
}

/// The state shared by the node loop and the disk thread.
#[derive(Default)]
pub struct DiskQueue {
    queue: Mutex<Queue>,
    filled: Condvar,
    persisted: AtomicU64,
    log_bytes: AtomicU64,
    /// The time to write and sync each group.
    pub syncs: Histogram,
}

impl DiskQueue {
    /// Changes the queue, and wakes the thread.
    fn change(&self, change: impl FnOnce(&mut Queue)) {
        change(&mut lock(&self.queue));
        self.filled.notify_one();
    }

    pub fn push(&self, batch: PersistBatch) {
        self.change(|queue| queue.batches.push(batch));
    }

    /// Allows the log up to and including `up_to` to be deleted in the background.
    pub fn compact(&self, up_to: LogIndex) {
        self.change(|queue| queue.compact_up_to = queue.compact_up_to.max(up_to));
    }

    /// Starts a new segment and deletes all compacted ones. The receiver fires when that is done.
    pub fn shrink(&self) -> oneshot::Receiver<()> {
        let (done, receiver) = oneshot::channel();
        self.change(|queue| queue.shrinking.push(done));
        receiver
    }

    /// Returns the total size of the log segments.
    pub fn log_bytes(&self) -> u64 {
        self.log_bytes.load(Ordering::Relaxed)
    }

    /// Stops the thread after it has written the queued batches.
    pub fn stop(&self) {
        self.change(|queue| queue.stop = true);
    }

    /// Stops the thread and discards the queued batches, as a crash would.
    pub fn abandon(&self) {
        self.change(|queue| {
            queue.batches.clear();
            queue.stop = true;
        });
    }

    /// Returns the sequence number of the last durable batch.
    pub fn persisted(&self) -> Sequence {
        Sequence(self.persisted.load(Ordering::Acquire))
    }

    /// Waits for work, or returns `None` when the queue is drained and stopped. Does not wait if
    /// `more` is true, which means that compacted segments remain to be deleted.
    fn take(&self, compacted: LogIndex, more: bool) -> Option<Queue> {
        let mut queue = lock(&self.queue);
        while !more
            && queue.batches.is_empty()
            && queue.shrinking.is_empty()
            && queue.compact_up_to <= compacted
        {
            if queue.stop {
                return None;
            }
            queue = self.filled.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
        let left =
            Queue { compact_up_to: queue.compact_up_to, stop: queue.stop, ..Queue::default() };
        Some(std::mem::replace(&mut *queue, left))
    }
}

/// Runs the thread, calling `wake` after each group commit. Returns on the first error, which
/// leaves the disk's state unknown.
pub fn run(mut wal: Wal, queue: &DiskQueue, wake: impl Fn()) -> Result<(), StorageError> {
    let note_size = |wal: &Wal| queue.log_bytes.store(wal.bytes(), Ordering::Relaxed);
    note_size(&wal);
    let mut compacted = LogIndex(0);
    let mut more = false;
    while let Some(Queue { batches, compact_up_to, shrinking, .. }) = queue.take(compacted, more) {
        if let Some(last) = batches.last() {
            let began = Instant::now();
            wal.write(&batches)?;
            queue.syncs.record(began.elapsed());
            queue.persisted.store(last.sequence.0, Ordering::Release);
            wake();
        }
        // Delete one segment at a time, so that a queued group waits for at most one large
        // deletion.
        more = wal.compact_one(compact_up_to)?;
        compacted = compact_up_to;
        if !shrinking.is_empty() {
            wal.rotate()?;
            wal.compact(compact_up_to)?;
        }
        note_size(&wal);
        // A caller may have stopped waiting.
        for waiting in shrinking {
            let _ = waiting.send(());
        }
    }
    Ok(())
}
