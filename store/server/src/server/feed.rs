//! [`Feed`]: the changes for the [watches](super::watches) of one stream.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::connections::Usage;
use super::node_loop::NodeHandle;
use super::reply_memory::{ITEM_BYTES, Reservation};
use super::watches::{Sleeper, WatchId};
use crate::machine::{Change, ChangeBatch, RangeQuery, Revision};

/// How often an idle watch is told the revision from which it could resume.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum bytes of keys and values in a batch. A single larger revision is still sent.
const BATCH_BYTES: usize = 256 * 1024;
/// Maximum revisions scanned per batch.
const BATCH_REVISIONS: usize = 1024;
/// How often a stream looks whether there is memory for its batch. Thousands may wait at once.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(100);

struct Watched {
    range: RangeQuery,
    next: Revision,
    wants_previous: bool,
    _room: OwnedSemaphorePermit,
}

/// Each watch is either asleep in the index, or has an alarm in the channel, or is lagging.
pub struct Feed {
    node: NodeHandle,
    connection: Arc<Usage>,
    /// That of the batch that was returned last.
    reservation: Option<Reservation>,
    stream: u64,
    watches: BTreeMap<WatchId, Watched>,
    /// They take turns.
    lagging: VecDeque<WatchId>,
    alarm: mpsc::UnboundedSender<(WatchId, Revision)>,
    alarms: mpsc::UnboundedReceiver<(WatchId, Revision)>,
}

impl Feed {
    pub fn new(node: NodeHandle, connection: Arc<Usage>) -> Feed {
        let (alarm, alarms) = mpsc::unbounded_channel();
        let stream = node.sleepers.lock().new_stream();
        Feed {
            node,
            connection,
            reservation: None,
            stream,
            watches: BTreeMap::new(),
            lagging: VecDeque::new(),
            alarm,
            alarms,
        }
    }

    /// Adds a watch whose id is not in use. Returns the node's revision, or `None` if it is
    /// shutting down.
    pub async fn add(
        &mut self,
        id: WatchId,
        range: RangeQuery,
        from: Option<Revision>,
        wants_previous: bool,
        room: OwnedSemaphorePermit,
    ) -> Option<Revision> {
        let begin = self
            .node
            .inspect_state(move |state| (state.watch_from(from), state.machine().revision()));
        let (next, revision) = begin.await?;
        self.watches.insert(id, Watched { range, next, wants_previous, _room: room });
        self.lagging.push_back(id);
        Some(revision)
    }

    pub fn remove(&mut self, id: WatchId) {
        let Some(watched) = self.watches.get(&id) else { return };
        self.node.sleepers.lock().remove((self.stream, id), &watched.range);
        // Its alarm must not reach a later watch with the same id.
        self.take_alarms();
        self.lagging.retain(|other| *other != id);
        self.watches.remove(&id);
    }

    /// Returns the node's revision, if all changes up to that have been returned.
    pub fn through(&self) -> Option<Revision> {
        let index = self.node.sleepers.lock();
        (self.lagging.is_empty() && self.alarms.is_empty()).then_some(index.through)
    }

    /// Waits for the next batch of any watch, which may be empty. An error is that of
    /// [`Machine::changes`](crate::machine::Machine::changes), and ends its watch. Returns `None`
    /// if the node is shutting down. Cancel-safe.
    ///
    /// The batch counts as an unsent reply until the next call, so the caller must first wait until
    /// it has been encoded.
    pub async fn next(&mut self) -> Option<(WatchId, Result<ChangeBatch, Revision>)> {
        self.reservation = None;
        self.take_alarms();
        if self.lagging.is_empty() {
            tokio::select! {
                alarm = self.alarms.recv() => self.note_alarm(alarm?),
                () = self.node.stopped() => return None,
            }
        }
        let id = self.lagging[0];
        let changes = self.read_batch(id).await?;
        self.lagging.pop_front();
        match &changes {
            Ok(batch) => self.go_on_from(id, batch.through.next()),
            Err(_) => self.remove(id),
        }
        Some((id, changes))
    }

    /// Reads the next batch of a watch, as soon as there is memory for it.
    async fn read_batch(&mut self, id: WatchId) -> Option<Result<ChangeBatch, Revision>> {
        let Watched { next, wants_previous, .. } = self.watches[&id];
        loop {
            let range = self.watches[&id].range.clone();
            let memory = self.node.reply_memory.clone();
            let read = self.node.inspect_state(move |state| {
                let mut changes =
                    state.machine().changes(next, &range, BATCH_REVISIONS, BATCH_BYTES);
                if wants_previous && let Ok(batch) = &mut changes {
                    state.machine().add_previous(batch, BATCH_BYTES);
                }
                let bytes = changes.as_ref().map_or(0, size_bytes);
                (bytes, memory.reserve(bytes).map(|reservation| (changes, reservation)))
            });
            let (bytes, admitted) = read.await?;
            if let Some((changes, reservation)) = admitted {
                self.reservation = Some(reservation.for_connection(&self.connection));
                return Some(changes);
            }
            while !self.node.reply_memory.has_room_for(bytes) {
                tokio::time::sleep(MEMORY_POLL_INTERVAL).await;
            }
        }
    }

    fn go_on_from(&mut self, id: WatchId, next: Revision) {
        let watched = self.watches.get_mut(&id).expect("it was lagging");
        watched.next = next;
        let mut index = self.node.sleepers.lock();
        if next > index.through {
            index.insert(
                (self.stream, id),
                Sleeper { range: watched.range.clone(), alarm: self.alarm.clone() },
            );
        } else {
            self.lagging.push_back(id);
        }
    }

    fn take_alarms(&mut self) {
        while let Ok(alarm) = self.alarms.try_recv() {
            self.note_alarm(alarm);
        }
    }

    /// The watch skips the revisions that it has slept through, which may be compacted by now.
    fn note_alarm(&mut self, (id, revision): (WatchId, Revision)) {
        let watched = self.watches.get_mut(&id).expect("`remove` takes the alarms first");
        watched.next = watched.next.max(revision);
        self.lagging.push_back(id);
    }
}

/// Estimates the memory that a batch takes.
fn size_bytes(batch: &ChangeBatch) -> usize {
    let of_change = |Change { key, record, previous }: &Change| {
        ITEM_BYTES
            + key.len()
            + record.iter().chain(previous).map(|record| record.value.len()).sum::<usize>()
    };
    batch.revisions.iter().flat_map(|changed| &changed.changes).map(of_change).sum()
}

impl Drop for Feed {
    fn drop(&mut self) {
        for (id, watched) in &self.watches {
            self.node.sleepers.lock().remove((self.stream, *id), &watched.range);
        }
    }
}
