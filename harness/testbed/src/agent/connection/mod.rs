//! [`AgentConnection`]: the harness's end of the connection to an agent, with automatic
//! reconnection.
//!
//! One thread reads responses and reconnects, resending unanswered requests. A second sends
//! heartbeats. A third, the [`Watchdog`], closes the connection when it is idle for too long.
//! Callers block until their response arrives.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use labrys_faults::types::{FaultReport, Request};
use labrys_host::ProcessIdentity;

use super::protocol::{AgentSetup, HostWork, MAX_LINE_BYTES, Response, ToAgent, Work, line};
use super::watchdog::Watchdog;
use crate::process::lock;

mod reconnect;

pub struct Channel {
    /// Receives whole lines, from one thread at a time.
    pub writer: Box<dyn Write + Send>,
    pub reader: Box<dyn Read + Send>,
    /// Returns a sentence that explains why the channel closed. Call it only after the channel has
    /// closed.
    pub close_reason: Box<dyn FnOnce() -> String + Send>,
}

/// A way to reach a machine, such as `ssh`.
pub trait Transport: Send + Sync {
    /// Opens a channel to the node's agent, starting the agent if necessary.
    ///
    /// Before anything that may block, an implementation registers a callback with `watchdog` that
    /// closes the channel in both directions. While `open` runs, the implementation reports
    /// activity to `watchdog`; afterwards, the caller does. The `reason` of an error is one
    /// sentence that says what failed, where, and how to fix it.
    fn open(&self, watchdog: &Watchdog) -> Result<Channel, ConnectError>;
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct ConnectError {
    pub reason: String,
    /// Whether retrying is pointless.
    pub is_final: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    heartbeat_interval: Duration,
    /// Idle time after which the connection is closed and reopened.
    idle_timeout: Duration,
    /// Idle time allowed during the first connection attempt.
    connect_timeout: Duration,
    max_line_bytes: u64,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            heartbeat_interval: Duration::from_secs(2),
            idle_timeout: Duration::from_secs(5),
            connect_timeout: CONNECT_TIMEOUT,
            max_line_bytes: MAX_LINE_BYTES,
        }
    }
}

/// Idle time allowed during the first connection attempt. Logins are slow on some machines.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for a response. On a slow machine a step can take most of a minute, after
/// waiting for several others. Heartbeats detect a dead agent much sooner.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CallError(pub String);

struct PendingRequest {
    line: String,
    /// The agent process (its *incarnation*) to which the request was last sent.
    sent_to: Option<ProcessIdentity>,
    is_idempotent: bool,
    is_reboot: bool,
    response: Option<Result<Response, CallError>>,
}

#[derive(Default)]
struct State {
    pending: BTreeMap<u64, PendingRequest>,
    last_id: u64,
    incarnation: Option<ProcessIdentity>,
    /// The watchdog of the current connection or connection attempt.
    watchdog: Option<Arc<Watchdog>>,
    /// Faults that a restarted agent undid early, with the time at which we learned of it.
    ended_early: BTreeMap<u64, (FaultReport, Instant)>,
    /// Why the connection was closed permanently.
    closed: Option<String>,
    lost: u64,
    /// The machine's boot ID, as its agent reported it.
    boot: Option<String>,
    outages: Vec<MachineOutage>,
    /// When reboots were requested.
    reboots: Vec<Instant>,
}

impl State {
    fn is_rebooting(&self) -> bool {
        self.pending.values().any(|pending| pending.is_reboot && pending.response.is_none())
    }
}

/// An outage of a machine that no fault caused.
#[derive(Clone, Debug)]
pub struct MachineOutage {
    /// The machine's node.
    pub node: String,
    /// When it was last known to work.
    pub since: Instant,
    /// A sentence that begins with the node's name.
    pub reason: String,
    /// Whether the run cannot go on.
    pub is_final: bool,
}

struct Shared {
    setup: AgentSetup,
    transport: Box<dyn Transport>,
    timing: Timing,
    state: Mutex<State>,
    changed: Condvar,
    /// Has its own lock because a write may block, and other threads must be able to get the
    /// watchdog from `state` in the meantime.
    writer: Mutex<Option<Box<dyn Write + Send>>>,
}

/// A connection to a node's agent. Reference-counted: it closes when the last clone is dropped.
#[derive(Clone)]
pub struct AgentConnection {
    shared: Arc<Shared>,
    _closing: Arc<CloseOnDrop>,
}

struct CloseOnDrop(Arc<Shared>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close("the connection was closed");
    }
}

impl AgentConnection {
    /// Connects and waits for the handshake. If this first attempt fails, it is not retried.
    pub fn open(
        setup: AgentSetup,
        transport: Box<dyn Transport>,
    ) -> Result<AgentConnection, ConnectError> {
        AgentConnection::open_with(Timing::default(), setup, transport)
    }

    fn open_with(
        timing: Timing,
        setup: AgentSetup,
        transport: Box<dyn Transport>,
    ) -> Result<AgentConnection, ConnectError> {
        let shared = Arc::new(Shared {
            setup,
            transport,
            timing,
            state: Mutex::default(),
            changed: Condvar::new(),
            writer: Mutex::default(),
        });
        let reader = shared.connect(timing.connect_timeout)?;
        let spawn = |name: &str, body: Box<dyn FnOnce() + Send>| {
            let name = format!("{name}-{}", shared.setup.node);
            std::thread::Builder::new()
                .name(name)
                .spawn(body)
                .map_err(|error| shared.temporary_error(error))
        };
        let reader_state = Arc::clone(&shared);
        let heartbeat_state = Arc::clone(&shared);
        spawn("agent", Box::new(move || reader_state.maintain(reader)))?;
        spawn("heartbeat", Box::new(move || heartbeat_state.send_heartbeats()))?;
        Ok(AgentConnection { _closing: Arc::new(CloseOnDrop(Arc::clone(&shared))), shared })
    }

    pub fn setup(&self) -> &AgentSetup {
        &self.shared.setup
    }

    /// Returns whether a broken tunnel is due to a reboot that was requested of this machine.
    pub(crate) fn was_rebooted_at(&self, outage: &MachineOutage) -> bool {
        /// ssh takes up to six seconds to notice a broken connection, so the time of the break is
        /// uncertain by that much.
        const TOLERANCE: Duration = Duration::from_secs(7);
        let is_near = |&at: &Instant| at.max(outage.since) - at.min(outage.since) < TOLERANCE;
        outage.node == self.shared.setup.node
            && lock(&self.shared.state).reboots.iter().any(is_near)
    }

    /// Returns the machine's unplanned outages so far, in order.
    pub fn outages(&self) -> Vec<MachineOutage> {
        lock(&self.shared.state).outages.clone()
    }

    /// Returns the request that restarts the machine, and is answered when it is back.
    pub fn reboot_request(&self) -> Work {
        Work::Reboot {
            boot: lock(&self.shared.state).boot.clone().expect("the handshake has set it"),
        }
    }

    /// If a restarted agent undid the fault early, returns the fault's report and how long ago we
    /// learned of the undo.
    pub fn ended_early(&self, fault_id: u64) -> Option<(FaultReport, Duration)> {
        let state = lock(&self.shared.state);
        state.ended_early.get(&fault_id).map(|(report, learnt)| (report.clone(), learnt.elapsed()))
    }

    /// Executes a request, reconnecting as needed. Fails if the agent stays unreachable, or if it
    /// restarted and the outcome of a non-idempotent request is unknown.
    pub fn call(&self, work: Work) -> Result<Response, CallError> {
        let takes_ms = match &work {
            Work::Host(HostWork::Run { within_ms, .. }) => within_ms.unwrap_or(0),
            _ => 0,
        };
        let response_timeout = RESPONSE_TIMEOUT.saturating_add(Duration::from_millis(takes_ms));
        let shared = &self.shared;
        let mut state = lock(&shared.state);
        if let Some(closed) = &state.closed {
            return Err(CallError(closed.clone()));
        }
        state.last_id += 1;
        let id = state.last_id;
        let is_idempotent = is_idempotent(&work);
        let is_reboot = matches!(work, Work::Reboot { .. });
        let line =
            line(&ToAgent::Request { id, work }).map_err(|error| CallError(error.to_string()))?;
        if is_reboot {
            state.reboots.push(Instant::now());
        }
        let sent_to = state.incarnation;
        state.pending.insert(
            id,
            PendingRequest {
                line: line.clone(),
                sent_to,
                is_idempotent,
                is_reboot,
                response: None,
            },
        );
        drop(state);
        shared.write(&line);
        let state = lock(&shared.state);
        let waits = |state: &mut State| {
            state.closed.is_none()
                && state.pending.get(&id).is_some_and(|pending| pending.response.is_none())
        };
        let waited = shared.changed.wait_timeout_while(state, response_timeout, waits);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let pending = state.pending.remove(&id);
        match pending.and_then(|pending| pending.response) {
            Some(response) => response,
            None => Err(CallError(state.closed.clone().unwrap_or_else(|| {
                let node = &shared.setup.node;
                format!("{node}: the agent has not responded for {} s", response_timeout.as_secs())
            }))),
        }
    }

    /// Closes the connection. The agent waits for a new one until its heartbeat times out.
    pub fn close(&self) {
        self.shared.close("the connection was closed");
    }
}

/// Returns whether a request with an unknown outcome may be resent to a restarted agent.
fn is_idempotent(work: &Work) -> bool {
    match work {
        Work::Nemesis(Request::Apply { .. }) => false,
        Work::Nemesis(_) | Work::Preflight(_) | Work::Reboot { .. } | Work::ShutDown { .. } => true,
        Work::Host(work) => {
            !work.is_mutating() || matches!(work, HostWork::WriteFile { append: false, .. })
        }
    }
}

impl Shared {
    /// Ignores write errors: unanswered requests are resent after reconnecting.
    fn write(&self, text: &str) {
        let mut writer = lock(&self.writer);
        if let Some(open) = &mut *writer
            && open.write_all(text.as_bytes()).and_then(|()| open.flush()).is_err()
        {
            *writer = None;
        }
    }

    fn cut(&self) {
        let watchdog = lock(&self.state).watchdog.clone();
        if let Some(watchdog) = watchdog {
            watchdog.cut();
        }
    }

    fn close(&self, why: &str) {
        lock(&self.state).closed.get_or_insert_with(|| why.to_owned());
        self.changed.notify_all();
        self.cut();
    }
}

#[cfg(test)]
mod tests;
