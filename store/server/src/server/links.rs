//! Outbound links to peers: one task, bounded queue and gRPC stream per peer.
//!
//! Raft tolerates loss, so messages are dropped when the queue is full, and on reconnection. A link
//! must recover quickly after a partition heals, but TCP's retransmissions back off to many
//! seconds. HTTP/2 pings therefore detect a dead connection within about a second, and reconnection
//! is tried several times a second with a short timeout.

use std::error::Error;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use labrys_raft::{Message, MessageBody, NodeId};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};
use tracing::{debug, warn};

use super::cluster_id::ClusterId;
use crate::client::transport::{Connection, Remote, chain};
use crate::random;
use crate::security::{Token, hint};

/// Capacity of each peer's queue.
const QUEUE_MESSAGES: usize = 1024;
/// Maximum messages per batch.
const BATCH_MESSAGES: usize = 256;
/// Size limit of a batch with more than one message.
const BATCH_BYTES: usize = 1024 * 1024;
const PING_INTERVAL: Duration = Duration::from_millis(300);
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// Initial reconnection backoff. It doubles after each failure, up to `MAX_BACKOFF`. Jitter
/// shortens it by up to half, so that the nodes do not all dial a returning peer at once.
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_millis(400);
/// HTTP/2 window size, enough for several batches.
const WINDOW_BYTES: u32 = 8 * 1024 * 1024;

/// The sending end of a link to a peer.
#[derive(Clone, Debug)]
pub struct Link {
    queue: mpsc::Sender<Message>,
}

impl Link {
    /// Queues a message, or drops it if the queue is full.
    pub fn send(&self, message: Message) {
        if let Err(mpsc::error::TrySendError::Full(message)) = self.queue.try_send(message) {
            debug!(to = message.to.0, "the queue to a peer is full; a message is dropped");
        }
    }
}

/// The header that carries the id of a stream's sender.
const NODE_HEADER: &str = "labrys-node";
/// The header that carries the sender's address.
const ADDRESS_HEADER: &str = "labrys-address";
const MAX_ADDRESS_BYTES: usize = 256;

/// The identity that a node presents to its peers.
#[derive(Clone)]
pub struct Introduction {
    pub node: NodeId,
    pub address: String,
    pub peer_token: Token,
    pub cluster: Arc<ClusterId>,
}

/// Parses the sender's id and address from a stream's headers.
pub fn introduction(metadata: &MetadataMap) -> Option<(NodeId, String)> {
    let text = |name| metadata.get(name)?.to_str().ok();
    let node = text(NODE_HEADER)?.parse().ok().map(NodeId)?;
    let address = text(ADDRESS_HEADER)?;
    (node.0 != 0 && address.len() <= MAX_ADDRESS_BYTES).then(|| (node, address.to_owned()))
}

/// Starts the task for one peer on the current runtime. It ends when the link is dropped.
pub(crate) fn start(peer: NodeId, remote: Remote, own: Introduction) -> Link {
    let (queue, waiting) = mpsc::channel(QUEUE_MESSAGES);
    let remote = remote.map(|endpoint| {
        endpoint
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
    });
    tokio::spawn(run(peer, remote, own, waiting));
    Link { queue }
}

async fn run(
    peer: NodeId,
    remote: Remote,
    own: Introduction,
    mut waiting: mpsc::Receiver<Message>,
) {
    let mut reported = None;
    let mut backoff = MIN_BACKOFF;
    loop {
        let refused = match remote.connect().await {
            Ok(connection) => {
                // Queued messages are stale; the core resends anything that still matters.
                while waiting.try_recv().is_ok() {}
                debug!(peer = peer.0, "connected to a peer");
                let ControlFlow::Continue(status) = forward(connection, &own, &mut waiting).await
                else {
                    return;
                };
                debug!(peer = peer.0, "lost the connection to a peer");
                let refused = status.and_then(|status| auth_failure(&status));
                // Keep backing off from a peer that accepts connections but rejects the
                // credentials.
                if refused.is_none() {
                    backoff = MIN_BACKOFF;
                }
                refused
            }
            Err(error) => auth_failure(&error),
        };
        if refused.is_some() && refused != reported {
            let event = "peer_refused";
            warn!(event, peer = peer.0, error = refused, "authentication with a peer failed");
            reported = refused;
        }
        if waiting.is_closed() {
            return;
        }
        tokio::time::sleep(with_jitter(backoff, random())).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

/// Returns a random duration between half of `backoff` and all of it.
fn with_jitter(backoff: Duration, random: u64) -> Duration {
    let parts = (random % 1024) as u32;
    backoff / 2 + backoff / 2 * parts / 1023
}

/// Returns the error's text if it means that this node or the peer rejected the other's
/// credentials.
fn auth_failure(error: &(dyn Error + 'static)) -> Option<String> {
    let code = error.downcast_ref::<Status>().map(Status::code);
    let is_refusal = code == Some(Code::Unauthenticated);
    let text = chain(error);
    (is_refusal || hint(&text).is_some()).then_some(text)
}

/// Forwards messages. Returns `Continue` when the connection ends, with the error if there was one,
/// and `Break` when the link is dropped.
async fn forward(
    mut connection: Connection,
    own: &Introduction,
    waiting: &mut mpsc::Receiver<Message>,
) -> ControlFlow<(), Option<Status>> {
    let (batches, stream) = mpsc::channel(4);
    let mut request = tonic::Request::new(ReceiverStream::new(stream));
    for (name, value) in
        [(NODE_HEADER, own.node.to_string()), (ADDRESS_HEADER, own.address.clone())]
    {
        if let Ok(value) = value.parse() {
            request.metadata_mut().insert(name, value);
        }
    }
    own.cluster.insert_into(request.metadata_mut());
    own.peer_token.insert_into(request.metadata_mut());
    let call = connection.deliver(request);
    tokio::pin!(call);
    let mut messages = Vec::new();
    loop {
        tokio::select! {
            result = &mut call => return ControlFlow::Continue(result.err()),
            count = waiting.recv_many(&mut messages, BATCH_MESSAGES) => {
                if count == 0 {
                    return ControlFlow::Break(());
                }
            }
        }
        for batch in batches_of(&mut messages) {
            tokio::select! {
                result = &mut call => return ControlFlow::Continue(result.err()),
                sent = batches.send(batch) => {
                    if sent.is_err() {
                        return ControlFlow::Continue(call.await.err());
                    }
                }
            }
        }
    }
}

fn size_bytes(message: &Message) -> usize {
    match &message.body {
        MessageBody::Append { entries, .. } => {
            entries.iter().map(|entry| 32 + entry.payload.size_bytes()).sum()
        }
        MessageBody::InstallSnapshot { data, .. } => 256 + data.len(),
        _ => 32,
    }
}

/// Drains `messages`, in order, into batches of bounded size.
fn batches_of(messages: &mut Vec<Message>) -> Vec<Vec<Message>> {
    let mut batches = vec![Vec::new()];
    let mut last_bytes = 0;
    for message in messages.drain(..) {
        let bytes = size_bytes(&message);
        if last_bytes > 0 && last_bytes + bytes > BATCH_BYTES {
            batches.push(Vec::new());
            last_bytes = 0;
        }
        last_bytes += bytes;
        batches.last_mut().expect("`batches` starts with one batch").push(message);
    }
    batches
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use labrys_raft::{Entry, LogIndex, Payload, Term};

    use super::*;

    fn append(index: u64, size_bytes: usize) -> Message {
        let payload = Payload::Command(Bytes::from(vec![1; size_bytes]));
        let body = MessageBody::Append {
            prev_index: LogIndex(index - 1),
            prev_term: Term(1),
            entries: vec![Entry { term: Term(1), index: LogIndex(index), payload }],
            commit: LogIndex(0),
            round: 3,
        };
        Message { from: NodeId(1), to: NodeId(2), term: Term(1), body }
    }

    #[test]
    fn jitter_shortens_the_backoff_by_at_most_half() {
        let shortest = with_jitter(MAX_BACKOFF, 0);
        assert_eq!((shortest, with_jitter(MAX_BACKOFF, 1023)), (MAX_BACKOFF / 2, MAX_BACKOFF));
        assert!(
            (0..5000)
                .all(|random| (shortest..=MAX_BACKOFF).contains(&with_jitter(MAX_BACKOFF, random)))
        );
    }

    #[test]
    fn batches_are_bounded_and_lose_nothing() {
        let messages: Vec<Message> = (1..=10).map(|index| append(index, 300_000)).collect();
        let batches = batches_of(&mut messages.clone());
        assert!(batches.len() >= 3 && batches.iter().all(|batch| batch.len() <= 3));
        assert_eq!(batches.concat(), messages);
    }
}
