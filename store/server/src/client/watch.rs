//! Watches that resume across connection losses and nodes.
//!
//! A watch tracks the last revision that it has fully seen, and resumes after it. It passes on
//! everything that a node sends without filtering, so that a checker can see if a node repeats or
//! skips a change.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use thiserror::Error;
use tonic::Streaming;

use super::transport::{AddressError, Remote, chain};
use crate::api::{WatchReply, WatchRequest};
use crate::machine::{RangeQuery, Revision, RevisionChanges};
use crate::security::Security;

/// Minimum and maximum reconnection backoff.
const BACKOFF: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(100)];

/// An event of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEvent {
    /// The changes of one revision.
    Changes(RevisionChanges),
    /// All changes in the range up to and including this revision have been returned.
    Through(Revision),
}

/// The reason why [`Watch::next`] returned no event.
#[allow(missing_docs, reason = "the error messages document the variants")]
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum WatchEnd {
    #[error("the revisions up to {} are compacted", first.0.saturating_sub(1))]
    Compacted { first: Revision },
    /// No event arrived in time. The watch stays usable, and the next call continues it.
    #[error("no event before the timeout (last error: {detail})")]
    Timeout { detail: String },
}

/// A watch on a key range.
pub struct Watch {
    remotes: Vec<Remote>,
    node: usize,
    range: RangeQuery,
    /// The next revision to receive. `None` until the first event if no start was given; the node
    /// then starts at the next revision that it applies.
    next: Option<Revision>,
    stream: Option<Streaming<WatchReply>>,
    waiting: VecDeque<RevisionChanges>,
    through: Option<Revision>,
    backoff: Duration,
}

impl Watch {
    /// Creates a watch on `range` that starts at revision `from` or, with `None`, at the next
    /// revision that the node applies. It tries `nodes[preferred]` first.
    pub fn new(
        nodes: &[String],
        preferred: usize,
        range: RangeQuery,
        from: Option<Revision>,
    ) -> Result<Watch, AddressError> {
        let remotes = Remote::all(nodes, &Security::default())?;
        Ok(Watch {
            node: preferred % remotes.len(),
            remotes,
            range,
            next: from,
            stream: None,
            waiting: VecDeque::new(),
            through: None,
            backoff: BACKOFF[0],
        })
    }

    /// Drops the connection. The next call resumes on the next node.
    pub fn disconnect(&mut self) {
        self.stream = None;
        self.waiting.clear();
        self.through = None;
        self.node = (self.node + 1) % self.remotes.len();
    }

    /// Returns the next event, waiting up to `timeout`. Cancel-safe.
    pub async fn next(&mut self, timeout: Duration) -> Result<WatchEvent, WatchEnd> {
        let deadline = Instant::now() + timeout;
        let mut detail = "none".to_owned();
        loop {
            if let Some(changes) = self.waiting.pop_front() {
                self.next = Some(changes.revision.next());
                return Ok(WatchEvent::Changes(changes));
            }
            if let Some(through) = self.through.take() {
                self.next = Some(through.next());
                return Ok(WatchEvent::Through(through));
            }
            let left = deadline.saturating_duration_since(Instant::now());
            match tokio::time::timeout(left, self.receive()).await {
                Err(_) => return Err(WatchEnd::Timeout { detail }),
                Ok(Ok(WatchReply::Changes(changes))) => {
                    self.waiting.extend(changes.revisions);
                    self.through = Some(changes.through);
                    self.backoff = BACKOFF[0];
                }
                Ok(Ok(WatchReply::Compacted { first })) => {
                    self.disconnect();
                    return Err(WatchEnd::Compacted { first });
                }
                Ok(Err(lost)) => {
                    self.disconnect();
                    detail = lost;
                    let left = deadline.saturating_duration_since(Instant::now());
                    tokio::time::sleep(self.backoff.min(left)).await;
                    self.backoff = (self.backoff * 2).min(BACKOFF[1]);
                }
            }
        }
    }

    /// Receives one message, connecting first if necessary. The error says how the connection was
    /// lost.
    async fn receive(&mut self) -> Result<WatchReply, String> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            empty => {
                let mut connection =
                    self.remotes[self.node].connect().await.map_err(|error| chain(&error))?;
                let request = WatchRequest { from: self.next, range: self.range.clone() };
                let reply = connection.watch(request).await.map_err(|status| chain(&status))?;
                empty.insert(reply.into_inner())
            }
        };
        let message = stream.message().await.map_err(|status| chain(&status))?;
        message.ok_or_else(|| "the node ended the watch".to_owned())
    }
}
