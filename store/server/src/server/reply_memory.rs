//! Bounds the memory of replies that have not been sent yet.
//!
//! A request of a few bytes can read megabytes, and its client may never take them. So whoever holds a large
//! reply also holds a [`Reservation`]: first the queues, then the handler, and at last the connection. While
//! the memory is full, new large replies are replaced with errors. Small ones always pass.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use tonic::body::Body;

use crate::client::logic::Reply;
use crate::client::{AttemptError, Success};

/// Twice the largest range that etcd's API returns.
const MAX_BYTES: usize = 128 * 1024 * 1024;
/// Up to this size, a reply is no larger than the buffer that tonic gives each call anyway.
const SMALL_BYTES: usize = 8 * 1024;

/// The bytes that one node has reserved.
#[derive(Clone, Default)]
pub struct ReplyMemory(Arc<AtomicUsize>);

/// Counts against the limit until it is dropped.
pub struct Reservation {
    memory: ReplyMemory,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.memory.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl ReplyMemory {
    /// Reserves memory for data that has been admitted before, so it cannot fail.
    pub fn hold(&self, bytes: usize) -> Reservation {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Reservation { memory: self.clone(), bytes }
    }

    /// Reserves memory for a new reply, unless it is large and does not fit.
    pub fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let fits = bytes <= SMALL_BYTES || self.0.load(Ordering::Relaxed) + bytes <= MAX_BYTES;
        fits.then(|| self.hold(bytes))
    }

    /// Reserves memory for `reply`, or replaces it with an error. That of a write is indefinite.
    pub fn admit(&self, reply: &mut Reply) -> Option<Reservation> {
        let error = match reply {
            Reply::Ok(Success::Read(_)) => AttemptError::Overloaded,
            Reply::Ok(_) => AttemptError::ReplyForgotten,
            Reply::NotLeader { .. } | Reply::Failed { .. } => return None,
        };
        let bytes = postcard::experimental::serialized_size(reply).expect("a reply can be encoded");
        let reservation = self.reserve(bytes);
        if reservation.is_none() {
            *reply = Reply::failed(error, "too many large replies are waiting for their clients");
        }
        reservation
    }

    /// Encodes the reply that a handler has just returned, and counts it until the connection has written it.
    pub fn hold_until_sent(&self, mut body: Body) -> Body {
        // A stream has nothing ready yet. It produces its messages only as fast as its client takes them.
        let Some(first) = body.frame().now_or_never() else { return body };
        let count = |data: Bytes| Bytes::from_owner(Counted { _reservation: self.hold(data.len()), data });
        let Some(first) = first else { return Body::empty() };
        let first = first.map(|frame| frame.map_data(count));
        Body::new(StreamBody::new(stream::iter([first]).chain(BodyStream::new(body))))
    }
}

struct Counted {
    data: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}
