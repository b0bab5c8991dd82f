//! [`Link`]: the agent's latest connection. A dedicated thread writes queued messages, so a peer
//! that stops reading blocks neither the reader nor the heartbeat check.

use std::io::Write;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::gate::{Gate, Guard};
use super::protocol::{FromAgent, line};
use crate::process::lock;

/// A peer that accepts no data for this long is considered gone. It is below the default heartbeat
/// timeout.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Link {
    latest: Mutex<Latest>,
    changed: Condvar,
    /// Tracks responses that are being computed or are still queued.
    pub responses: Gate,
}

#[derive(Default)]
struct Latest {
    number: u64,
    line: Option<Line>,
}

struct Line {
    stream: UnixStream,
    queue: Sender<(String, Option<Guard>)>,
}

impl Link {
    /// Makes this connection the latest, closes the previous one, and sends `welcome` first.
    /// Returns `false` if a newer connection has already taken over.
    pub fn take_over(
        &self,
        number: u64,
        stream: &UnixStream,
        welcome: &FromAgent,
    ) -> std::io::Result<bool> {
        let (queue, message) = channel();
        // Cannot fail: the receiver is still in scope.
        let _ = queue.send((line(welcome)?, self.responses.enter()));
        let ours = stream.try_clone()?;
        let written = stream.try_clone()?;
        let mut latest = lock(&self.latest);
        if number <= latest.number {
            return Ok(false);
        }
        std::thread::Builder::new()
            .name(format!("answers-{number}"))
            .spawn(move || write_all(&message, &written))?;
        if let Some(old) = latest.line.replace(Line { stream: ours, queue }) {
            // It may be closed already.
            let _ = old.stream.shutdown(Shutdown::Both);
        }
        latest.number = number;
        drop(latest);
        self.changed.notify_all();
        Ok(true)
    }

    pub fn is_latest(&self, number: u64) -> bool {
        lock(&self.latest).number == number
    }

    /// Records that a connection was lost. Returns whether it was the latest.
    pub fn lost(&self, number: u64) -> bool {
        let mut latest = lock(&self.latest);
        let was_latest = latest.number == number;
        if was_latest {
            latest.line = None;
        }
        was_latest
    }

    /// Waits for a connection until `deadline`. Returns whether there is one.
    pub fn wait_for_connection(&self, deadline: Instant) -> bool {
        let within = deadline.saturating_duration_since(Instant::now());
        let waited = self
            .changed
            .wait_timeout_while(lock(&self.latest), within, |latest| latest.line.is_none());
        waited.unwrap_or_else(PoisonError::into_inner).0.line.is_some()
    }

    /// Queues a message for the latest connection. If that connection is lost, the message is
    /// dropped; the harness then resends its request and gets the response again.
    pub fn send(&self, what: &FromAgent) {
        let Ok(text) = line(what) else { return };
        if let Some(line) = &lock(&self.latest).line {
            // Sending fails if the writer thread has exited after a failed write. The message is
            // then dropped.
            let _ = line.queue.send((text, self.responses.enter()));
        }
    }
}

/// Writes queued messages until the queue closes. Closes the connection if a write fails, because
/// that write may have left a partial line.
fn write_all(message: &Receiver<(String, Option<Guard>)>, mut stream: &UnixStream) {
    for (text, _guard) in message {
        if stream.write_all(text.as_bytes()).is_err() {
            let _ = stream.shutdown(Shutdown::Both);
            return;
        }
    }
}
