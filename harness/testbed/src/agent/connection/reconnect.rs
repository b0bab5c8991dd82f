//! Connection maintenance: handshake, reading, reconnecting and heartbeats.

use std::io::{BufReader, Read, Write};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use super::super::protocol::{ActivityReader, FromAgent, Response, ToAgent, line, read_line};
use super::super::watchdog::Watchdog;
use super::{CallError, Channel, ConnectError, MachineOutage, Shared};
use crate::process::lock;

/// Minimum pause between attempts to reconnect. Many fit into the agent's heartbeat timeout.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Time for a machine to come back from a reboot. Requests wait a minute longer.
const REBOOT_TIMEOUT: Duration = Duration::from_secs(240);

/// An outage that an agent reports is backdated by this much, because the node may have been
/// affected before the agent noticed.
const NOTICE_TIME: Duration = Duration::from_secs(2);

pub(super) type Reader = BufReader<Box<dyn Read + Send>>;

impl Shared {
    /// Opens a channel, performs the handshake, and resends all unanswered requests. Fails if the
    /// channel is idle for `within`.
    pub(super) fn connect(&self, within: Duration) -> Result<Reader, ConnectError> {
        let watchdog = Watchdog::start(within).map_err(|error| self.temporary_error(error))?;
        let mut state = lock(&self.state);
        if let Some(closed) = &state.closed {
            return Err(ConnectError { reason: closed.clone(), is_final: true });
        }
        // From here on, `close` aborts this attempt at any stage.
        state.watchdog = Some(Arc::clone(&watchdog));
        drop(state);
        self.handshake(&watchdog).map_err(|connect_error| {
            watchdog.cut();
            let Some(silent) = watchdog.timed_out_after() else { return connect_error };
            // The timeout is the real cause of the transport's error.
            let seconds = silent.as_secs_f64();
            self.temporary_error(format!(
                "nothing was received for {seconds:.1} s while connecting"
            ))
        })
    }

    /// Returns an error after which another attempt to connect may succeed.
    pub(super) fn temporary_error(&self, problem: impl std::fmt::Display) -> ConnectError {
        ConnectError { reason: format!("{}: {problem}", self.setup.node), is_final: false }
    }

    fn handshake(&self, watchdog: &Arc<Watchdog>) -> Result<Reader, ConnectError> {
        let Channel { mut writer, reader, close_reason } = self.transport.open(watchdog)?;
        let activity = Arc::clone(watchdog);
        let reader = ActivityReader { reader, on_activity: move || activity.record_activity() };
        let mut reader: Reader = BufReader::new(Box::new(reader));
        let node = &self.setup.node;
        let hello = line(&ToAgent::Hello(self.setup.clone()))
            .map_err(|error| self.temporary_error(error))?;
        let message = writer.write_all(hello.as_bytes()).and_then(|()| writer.flush());
        let reply = message.and_then(|()| read_line(&mut reader, self.timing.max_line_bytes));
        let read = reply
            .as_ref()
            .ok()
            .cloned()
            .flatten()
            .and_then(|text| serde_json::from_slice(text.as_bytes()).ok());
        let (incarnation, undone) = match read {
            Some(FromAgent::Welcome { incarnation, boot, undone }) => {
                self.check_boot(boot)?;
                (incarnation, undone)
            }
            Some(FromAgent::Refused { reason }) => {
                let reason = format!("{node}: the agent rejected the connection: {reason}");
                return Err(ConnectError { reason, is_final: true });
            }
            _ => {
                watchdog.cut();
                let detail = reply.err().map(|error| format!(" ({error})")).unwrap_or_default();
                let reason = close_reason();
                return Err(
                    self.temporary_error(format!("the agent did not start{detail}: {reason}"))
                );
            }
        };
        watchdog.set_timeout(self.timing.idle_timeout);
        // Hold the writer until the resend is done, so that a concurrent request is either resent
        // here or written to the new writer. Otherwise the request could be lost, and its caller
        // would wait until the response timeout.
        let mut writer_guard = lock(&self.writer);
        let mut state = lock(&self.state);
        state.incarnation = Some(incarnation);
        let now = Instant::now();
        for report in undone {
            tracing::warn!(node, fault = report.fault_id, "a restarted agent undid a fault early");
            state.ended_early.entry(report.fault_id).or_insert((report, now));
        }
        let mut resend = String::new();
        for pending in state.pending.values_mut().filter(|pending| pending.response.is_none()) {
            let has_agent_restarted = pending.sent_to.is_some_and(|sent_to| sent_to != incarnation);
            if has_agent_restarted && !pending.is_idempotent {
                let reason =
                    format!("{node}: the agent exited, and its successor undid its faults");
                pending.response = Some(Err(CallError(reason)));
            } else {
                pending.sent_to = Some(incarnation);
                resend.push_str(&pending.line);
            }
        }
        drop(state);
        self.changed.notify_all();
        // If the write fails, the reader notices and reconnects.
        let is_written = writer.write_all(resend.as_bytes()).and_then(|()| writer.flush()).is_ok();
        *writer_guard = is_written.then_some(writer);
        Ok(reader)
    }

    /// Fails if the machine has restarted by itself.
    fn check_boot(&self, boot: String) -> Result<(), ConnectError> {
        let mut state = lock(&self.state);
        if state.boot.as_ref().is_some_and(|known| *known != boot) && !state.is_rebooting() {
            return Err(ConnectError {
                reason: format!("{}: the machine has restarted", self.setup.node),
                is_final: true,
            });
        }
        state.boot = Some(boot);
        Ok(())
    }

    pub(super) fn maintain(&self, mut reader: Reader) {
        loop {
            self.read_all(&mut reader);
            let since = self.drop_connection();
            if !lock(&self.state).is_rebooting() {
                self.record_outage(
                    since,
                    format!("{}: the connection to the agent was lost", self.setup.node),
                    false,
                );
            }
            match self.reconnect() {
                Ok(next) => reader = next,
                Err(error) => return self.record_outage(since, error.reason, true),
            }
            tracing::info!(node = self.setup.node, "reconnected to the agent");
        }
    }

    fn reconnect(&self) -> Result<Reader, ConnectError> {
        let heartbeat_timeout = Duration::from_millis(self.setup.silence_ms);
        let lost_at = Instant::now();
        loop {
            let is_rebooting = lock(&self.state).is_rebooting();
            let within = if is_rebooting { self.timing.connect_timeout } else { heartbeat_timeout };
            let error = match self.connect(within) {
                Ok(reader) => return Ok(reader),
                Err(error) => error,
            };
            let gives_up = if is_rebooting {
                // A machine refuses logins in many ways while it boots.
                lost_at.elapsed() > REBOOT_TIMEOUT
            } else {
                // After twice the heartbeat timeout, the agent has certainly shut down.
                error.is_final || lost_at.elapsed() > 2 * heartbeat_timeout
            };
            if gives_up {
                return Err(error);
            }
            tracing::warn!(node = self.setup.node, "{error}");
            std::thread::sleep((lost_at.elapsed() / 20).clamp(RETRY_DELAY, 10 * RETRY_DELAY));
        }
    }

    /// Records an outage, unless the connection was closed on purpose. If `is_final`, closes the
    /// connection.
    fn record_outage(&self, since: Instant, reason: String, is_final: bool) {
        let mut state = lock(&self.state);
        if state.closed.is_some() {
            return;
        }
        tracing::warn!("{reason}");
        state.outages.push(MachineOutage {
            node: self.setup.node.clone(),
            since,
            reason: reason.clone(),
            is_final,
        });
        drop(state);
        if is_final {
            self.close(&reason);
        }
    }

    /// Returns when the agent was last heard from.
    fn drop_connection(&self) -> Instant {
        // Close first, to unblock a thread that holds the writer.
        self.cut();
        *lock(&self.writer) = None;
        let mut state = lock(&self.state);
        state.lost += 1;
        state.watchdog.take().map_or_else(Instant::now, |watchdog| watchdog.last_activity())
    }

    fn read_all(&self, reader: &mut Reader) {
        let malformed = |error: String| {
            // Close permanently, because reconnecting would only produce the same malformed
            // message.
            self.close(&format!("{}: malformed message from the agent: {error}", self.setup.node));
        };
        loop {
            let since = Instant::now();
            let text = match read_line(reader, self.timing.max_line_bytes) {
                Ok(Some(text)) => text,
                Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                    return malformed(error.to_string());
                }
                Ok(None) | Err(_) => return,
            };
            // Late heartbeats count as an outage: it can fail operations without breaking the
            // connection.
            if since.elapsed() > self.timing.heartbeat_interval * 3 / 2 {
                self.record_outage(
                    since,
                    format!(
                        "{}: the machine did not answer for {} s",
                        self.setup.node,
                        since.elapsed().as_secs()
                    ),
                    false,
                );
            }
            match serde_json::from_slice(text.as_bytes()) {
                Ok(FromAgent::Response { id, answer }) => self.record_response(id, answer),
                Ok(FromAgent::Refused { reason }) => {
                    return self.record_outage(
                        Instant::now() - NOTICE_TIME,
                        format!("{}: {reason}", self.setup.node),
                        true,
                    );
                }
                // Any other message, such as a heartbeat, needs no handling: receiving it has
                // already reset the watchdog.
                Ok(_) => {}
                Err(error) => return malformed(error.to_string()),
            }
        }
    }

    fn record_response(&self, id: u64, answer: Response) {
        let mut state = lock(&self.state);
        if matches!(answer, Response::CleanedUp(_)) {
            // The agent is exiting. Reconnecting would start a new one.
            state.closed.get_or_insert_with(|| "the agent has exited as requested".to_owned());
        }
        if let Some(pending) = state.pending.get_mut(&id) {
            pending.response = Some(Ok(answer));
        }
        drop(state);
        self.changed.notify_all();
    }

    /// Sends heartbeats until the connection is closed permanently. If the agent stops reading, a
    /// write blocks until the watchdog closes the connection.
    pub(super) fn send_heartbeats(&self) {
        loop {
            let state = lock(&self.state);
            if state.closed.is_some() {
                return;
            }
            let received = state.pending.keys().next().map_or(state.last_id, |first| first - 1);
            drop(state);
            if let Ok(heartbeat) = line(&ToAgent::Heartbeat { received }) {
                self.write(&heartbeat);
            }
            let is_open = |state: &mut super::State| state.closed.is_none();
            let waited = self.changed.wait_timeout_while(
                lock(&self.state),
                self.timing.heartbeat_interval,
                is_open,
            );
            drop(waited.unwrap_or_else(PoisonError::into_inner));
        }
    }
}
