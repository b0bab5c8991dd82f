//! The sending side of the node loop's queue.

use std::sync::mpsc::{Sender, SyncSender, TrySendError};
use std::time::{Duration, Instant};

use labrys_raft::{LogIndex, Message, Token};
use tokio::sync::{oneshot, watch};

use super::NodeLoop;
use super::apply_thread::ApplyInput;
use crate::api::LeaderChange;
use crate::client::AttemptError;
use crate::client::logic::Reply;
use crate::disk::StorageError;
use crate::server::replica::{
    Applier, ApplyJob, ClientRequest, Progress, ReplicaOutput, SnapshotEvent,
};
use crate::server::reply_memory::{ReplyMemory, Reservation};
use crate::server::watches::Sleepers;

/// Retry interval of [`NodeHandle::inspect`] while the queue is full.
const FULL_QUEUE_RETRY_INTERVAL: Duration = Duration::from_millis(10);

pub(super) type ReplySender = oneshot::Sender<(Reply, Option<Reservation>)>;

pub(super) enum LoopInput {
    Client {
        request: ClientRequest,
        deadline: Instant,
        client: ReplySender,
    },
    Peer(Vec<Message>),
    Snapshot(SnapshotEvent),
    Applied {
        progress: Vec<Progress>,
        replies: Vec<ReplicaOutput>,
        reservations: Vec<(Token, Reservation)>,
    },
    /// Runs a closure on the node loop, between two steps.
    Inspect(Box<dyn FnOnce(&mut NodeLoop) + Send>),
    Wake,
    Stop,
}

/// A cloneable handle to the node loop.
#[derive(Clone)]
pub struct NodeHandle {
    pub(super) queue: SyncSender<LoopInput>,
    pub(super) applier: Sender<ApplyInput>,
    pub sleepers: Sleepers,
    pub reply_memory: ReplyMemory,
    pub(super) applied: watch::Receiver<LogIndex>,
    pub(super) leadership: watch::Receiver<LeaderChange>,
    pub(super) snapshot_index: watch::Receiver<LogIndex>,
}

impl NodeHandle {
    /// Submits a request and waits for its reply. A request that is still queued at `deadline` is
    /// not proposed.
    ///
    /// A caller that keeps the reply across an `await` must reserve [`ReplyMemory`] for it.
    pub async fn request(&self, request: ClientRequest, deadline: Instant) -> Reply {
        let (client, reply) = oneshot::channel();
        let (error, detail) =
            match self.queue.try_send(LoopInput::Client { request, deadline, client }) {
                Ok(()) => match reply.await {
                    Ok((reply, _reservation)) => return reply,
                    Err(_) => (
                        AttemptError::ShutDownWhileWaiting,
                        "the node shut down while the request waited",
                    ),
                },
                Err(TrySendError::Full(_)) => {
                    (AttemptError::Overloaded, "the node's queue is full")
                }
                Err(TrySendError::Disconnected(_)) => {
                    (AttemptError::ShuttingDown, "the node is shutting down")
                }
            };
        Reply::failed(error, detail)
    }

    /// Queues a peer's messages, or drops them if the queue is full. Returns false if the node is
    /// shutting down.
    #[must_use]
    pub fn deliver(&self, messages: Vec<Message>) -> bool {
        !matches!(
            self.queue.try_send(LoopInput::Peer(messages)),
            Err(TrySendError::Disconnected(_))
        )
    }

    /// Returns the term and its leader.
    pub fn leadership(&self) -> LeaderChange {
        *self.leadership.borrow()
    }

    pub fn has_applied(&self, index: LogIndex) -> bool {
        *self.applied.borrow() >= index
    }

    /// Waits until the node has applied `index`, or has stopped.
    pub async fn await_applied(&self, index: LogIndex) {
        let _ = self.applied.clone().wait_for(|applied| *applied >= index).await;
    }

    /// Waits until the node has known no leader for this long, or has stopped.
    pub async fn leaderless_for(&self, time: Duration) {
        let mut leadership = self.leadership.clone();
        while leadership.wait_for(|state| state.leader.is_none()).await.is_ok() {
            if !matches!(
                tokio::time::timeout(time, leadership.wait_for(|state| state.leader.is_some()))
                    .await,
                Ok(Ok(_))
            ) {
                return;
            }
        }
    }

    /// Waits until the loop has exited.
    pub async fn stopped(&self) {
        let _ = self.leadership.clone().wait_for(|_| false).await;
    }

    /// Waits for a durable snapshot of everything applied so far, and returns its index. Returns
    /// `None` if the node is shutting down.
    pub async fn take_snapshot(&self) -> Option<LogIndex> {
        let wanted = *self.applied.borrow();
        self.applier.send(ApplyInput::Jobs(vec![ApplyJob::SaveThrough(wanted)])).ok()?;
        let mut durable = self.snapshot_index.clone();
        durable.wait_for(|index| *index >= wanted).await.ok().map(|index| *index)
    }

    /// Runs `inspect` on the node loop and returns its result, or `None` if the node is shutting
    /// down.
    pub(in crate::server) async fn inspect<T: Send + 'static>(
        &self,
        inspect: impl FnOnce(&mut NodeLoop) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        let mut input = LoopInput::Inspect(Box::new(move |node| drop(sender.send(inspect(node)))));
        loop {
            match self.queue.try_send(input) {
                Ok(()) => return receiver.await.ok(),
                Err(TrySendError::Full(returned)) => input = returned,
                Err(TrySendError::Disconnected(_)) => return None,
            }
            tokio::time::sleep(FULL_QUEUE_RETRY_INTERVAL).await;
        }
    }

    /// Like [`NodeHandle::inspect`], for the state machine.
    pub(in crate::server) async fn inspect_state<T: Send + 'static>(
        &self,
        inspect: impl FnOnce(&Applier) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        let unless_cancelled = move |applier: &Applier| {
            if !sender.is_closed() {
                drop(sender.send(inspect(applier)));
            }
        };
        self.applier.send(ApplyInput::Inspect(Box::new(unless_cancelled))).ok()?;
        receiver.await.ok()
    }

    /// Makes the node exit, because its state cannot be read.
    pub(in crate::server) fn fail(&self, failure: StorageError) {
        let _ = self.applier.send(ApplyInput::Failed(failure));
    }

    /// Reports the result of a snapshot job. Blocks while the queue is full.
    pub(in crate::server) fn snapshot_event(&self, event: SnapshotEvent) {
        let _ = self.queue.send(LoopInput::Snapshot(event));
    }

    /// Wakes the loop to check for durable batches. If the queue is full, the loop is awake anyway.
    pub(in crate::server) fn wake(&self) {
        let _ = self.queue.try_send(LoopInput::Wake);
    }

    /// Stops the loop after the inputs already queued.
    pub(in crate::server) fn stop(&self) {
        let _ = self.queue.send(LoopInput::Stop);
    }
}
