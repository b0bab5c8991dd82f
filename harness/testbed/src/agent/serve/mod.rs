//! [`serve`]: the agent's main loop.
//!
//! One thread accepts connections and checks the heartbeat timeout. Each connection has a reader
//! and a writer thread, and each request has its own thread, so neither a slow request nor a
//! stalled peer delays heartbeats. Only the latest connection gets responses.
//!
//! Shutdown admits no new work: it closes the [`Gate`] through which all host operations that
//! change the machine pass, waits for those in flight, and removes the nemesis engine from the
//! session, so that no request can apply a fault. Cleanup therefore sees everything that was
//! started.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use labrys_faults::types::{Failure, Family, FaultReport, Outcome, Request};
use labrys_host::{Host, ProcessIdentity};
use labrys_nemesis::{Engine, Journal, Programs, SharedEngine, Timeouts};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::dedup::{DedupTable, RequestStatus};
use super::examine::{Greeter, MIN_FREE_MIB, examine, reach};
use super::external::Watch;
use super::gate::Gate;
use super::link::{Link, WRITE_TIMEOUT};
use super::machine::{hosts, json, local_host, on_machine};
use super::protocol::{
    ActivityReader, AgentSetup, CleanupReport, FromAgent, HostFailure, HostWork, MAX_LINE_BYTES,
    PreflightWork, Response, ToAgent, Work, line, read_line,
};
use super::{EXIT_REASON, HEARTBEAT_TIMEOUT_MS, IDENTITY, JOURNAL, boot, cleanup};
use crate::process::{self, lock};
use crate::{LocalHost, sockets};

/// How often the heartbeat timeout is checked. It only needs to be small compared with that
/// timeout.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time allowed for a new connection's first message.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time allowed for flushing the last responses at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Time allowed for in-flight actions at shutdown. Most commands are killed after ten seconds.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(12);

/// Time allowed for a request to notice that its command was killed.
const DRAIN_AFTER_KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs an agent until it is asked to exit or the heartbeat times out. Always cleans up before it
/// returns, even if the socket fails.
pub fn serve(listener: &UnixListener, programs: Programs) -> Result<()> {
    let agent = Arc::new(Agent::new(programs));
    let accepted = agent.accept_loop(listener);
    agent.end("its socket failed", false);
    agent.link.responses.wait_until_empty(FLUSH_TIMEOUT);
    accepted
}

/// Grace period after a reboot, because a machine that is still starting its services can stall
/// connections. Its node is down, so waiting does no harm.
const BOOT_TIME: Duration = Duration::from_secs(60);

/// State that exists after the handshake.
struct Session {
    setup: AgentSetup,
    host: LocalHost,
    /// Taken when shutdown begins.
    engine: SharedEngine,
    /// Faults that a killed predecessor left behind, and that this agent undid.
    undone: Vec<FaultReport>,
    boot: String,
    /// The heartbeat timeout is suspended until this time.
    busy_until: Instant,
    greeters: Mutex<Vec<Greeter>>,
    watch: Mutex<Option<Watch>>,
}

impl Session {
    fn preflight(&self, work: PreflightWork) -> Response {
        let host = &self.host;
        Response::Host(Ok(match work {
            PreflightWork::Examine(needs) => json(examine(host, &self.setup, &needs)),
            PreflightWork::Greet { ports } => {
                let mut greeters = lock(&self.greeters);
                greeters.clear();
                for port in ports {
                    match Greeter::start((host.address(), port).into(), self.setup.greeting()) {
                        Ok(greeter) => greeters.push(greeter),
                        Err(error) => {
                            return refusal(&format!("(listen on port {port})"), error);
                        }
                    }
                }
                json(())
            }
            PreflightWork::Reach { address, greeting } => json(reach(address, &greeting)),
            PreflightWork::Network { port } => json(sockets::network_of(host, port)),
            PreflightWork::IsBypassed { port } => {
                json(sockets::bypasses(&host.outside(), port, &host.daemon_processes()))
            }
        }))
    }

    fn reboot(&self, boot: &str) -> Response {
        if self.boot == boot
            && let Err(error) = boot::reboot(&self.setup.directory)
        {
            return refusal("(reboot)", error);
        }
        Response::Host(Ok(json(())))
    }
}

enum Lifecycle {
    /// Waiting for the first handshake.
    Uninitialized,
    Running(Arc<Session>),
    Ended,
}

struct Agent {
    incarnation: ProcessIdentity,
    programs: Programs,
    lifecycle: Mutex<Lifecycle>,
    link: Link,
    received: Mutex<Instant>,
    dedup: Mutex<DedupTable>,
    gate: Gate,
    end: Mutex<Option<CleanupReport>>,
}

impl Agent {
    fn new(programs: Programs) -> Agent {
        Agent {
            incarnation: ProcessIdentity::of_this_process(),
            programs,
            lifecycle: Mutex::new(Lifecycle::Uninitialized),
            link: Link::default(),
            received: Mutex::new(Instant::now()),
            dedup: Mutex::default(),
            gate: Gate::default(),
            end: Mutex::default(),
        }
    }

    fn accept_loop(self: &Arc<Self>, listener: &UnixListener) -> Result<()> {
        let check_every = Timespec::try_from(POLL_INTERVAL)?;
        for number in 1.. {
            loop {
                if lock(&self.end).is_some() {
                    return Ok(());
                }
                if self.heartbeat_deadline() < Instant::now() {
                    let seconds = self.heartbeat_timeout().as_secs_f64();
                    self.end(&format!("it had received nothing for {seconds:.1} s"), false);
                    return Ok(());
                }
                if self.is_disk_full() {
                    let reason = format!("its disk had less than {MIN_FREE_MIB} MiB free");
                    self.link.send(&FromAgent::Refused { reason: reason.clone() });
                    self.end(&reason, false);
                    return Ok(());
                }
                // Retry on EINTR.
                if poll(&mut [PollFd::new(listener, PollFlags::IN)], Some(&check_every))
                    .unwrap_or(0)
                    > 0
                {
                    break;
                }
            }
            let (stream, _) = listener.accept().context("listening")?;
            let agent = Arc::clone(self);
            let reader = move || agent.handle_connection(number, &stream);
            std::thread::Builder::new().name(format!("connection-{number}")).spawn(reader)?;
        }
        Ok(())
    }

    /// Returns the session, between the first handshake and the shutdown.
    fn running(&self) -> Option<Arc<Session>> {
        match &*lock(&self.lifecycle) {
            Lifecycle::Running(session) => Some(Arc::clone(session)),
            Lifecycle::Uninitialized | Lifecycle::Ended => None,
        }
    }

    fn is_disk_full(&self) -> bool {
        let Some(session) = self.running() else { return false };
        process::free_mib(&session.setup.directory).is_ok_and(|free_mib| free_mib < MIN_FREE_MIB)
    }

    fn heartbeat_timeout(&self) -> Duration {
        Duration::from_millis(
            self.running().map_or(HEARTBEAT_TIMEOUT_MS, |session| session.setup.silence_ms),
        )
    }

    fn heartbeat_deadline(&self) -> Instant {
        // The order matters. `heartbeat_timeout()` blocks while a session is being created, so read
        // the time of the last activity afterwards, to include any activity during that wait.
        let heartbeat_timeout = self.heartbeat_timeout();
        let deadline = *lock(&self.received) + heartbeat_timeout;
        self.running().map_or(deadline, |session| deadline.max(session.busy_until))
    }

    fn record_activity(&self) {
        *lock(&self.received) = Instant::now();
    }

    fn handle_connection(self: &Arc<Self>, number: u64, stream: &UnixStream) {
        let _ = stream.set_write_timeout(Some(WRITE_TIMEOUT));
        let _ = stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT));
        let on_activity = || {
            if self.link.is_latest(number) {
                self.record_activity();
            }
        };
        let mut reader = BufReader::new(ActivityReader { reader: stream, on_activity });
        match next(&mut reader) {
            Some(ToAgent::Hello(setup)) if self.welcome(number, stream, &setup) => {}
            Some(ToAgent::Heal { force }) => return self.handle_exit_request(stream, force),
            _ => return,
        }
        // From here on, heartbeats detect a dead peer.
        let _ = stream.set_read_timeout(None);
        while let Some(message) = next(&mut reader) {
            if !self.link.is_latest(number) {
                // The harness resends unanswered requests on the latest connection.
                return;
            }
            match message {
                ToAgent::Heartbeat { received } => {
                    lock(&self.dedup).forget(received);
                    self.link.send(&FromAgent::Heartbeat);
                }
                ToAgent::Request { id, work } => self.take(id, work),
                ToAgent::Hello(_) | ToAgent::Heal { .. } => break,
            }
        }
        if self.link.lost(number) {
            tracing::info!(number, "connection lost");
        }
    }

    /// Handles a handshake. Returns whether this connection became the active one.
    fn welcome(&self, number: u64, stream: &UnixStream, setup: &AgentSetup) -> bool {
        let session = match self.session(setup.clone()) {
            Ok(session) => session,
            Err(reason) => {
                let _ = write_message(stream, &FromAgent::Refused { reason });
                if matches!(*lock(&self.lifecycle), Lifecycle::Uninitialized) {
                    // The first handshake failed, so this agent will never serve a run.
                    self.end("it rejected the first handshake", false);
                }
                return false;
            }
        };
        let welcome = FromAgent::Welcome {
            incarnation: self.incarnation,
            boot: session.boot.clone(),
            undone: session.undone.clone(),
        };
        match self.link.take_over(number, stream, &welcome) {
            Ok(true) => {
                tracing::info!(number, "connection accepted");
                self.record_activity();
                true
            }
            Ok(false) => false,
            Err(error) => {
                tracing::warn!(number, %error, "cannot accept the connection");
                false
            }
        }
    }

    /// Handles an exit request from `labrys heal`. Unless `force` is set, refuses while the harness
    /// is connected. If the harness has just disconnected, waits until the heartbeat timeout
    /// expires, and refuses if the harness reconnects by then.
    fn handle_exit_request(&self, stream: &UnixStream, force: bool) {
        let _guard = self.link.responses.enter();
        let harness_may_reconnect = !force && self.running().is_some();
        let reply =
            if harness_may_reconnect && self.link.wait_for_connection(self.heartbeat_deadline()) {
                FromAgent::Refused { reason: "its run has not ended".to_owned() }
            } else {
                FromAgent::Healed(self.end("it was asked to exit", false))
            };
        let _ = write_message(stream, &reply);
    }

    /// Returns the session, creating it at the first handshake. Later handshakes must match the
    /// first.
    fn session(&self, setup: AgentSetup) -> Result<Arc<Session>, String> {
        let mut lifecycle = lock(&self.lifecycle);
        match &*lifecycle {
            Lifecycle::Running(known) if known.setup == setup => return Ok(Arc::clone(known)),
            Lifecycle::Running(known) => {
                let AgentSetup { node, run_tag, .. } = &known.setup;
                return Err(format!("it is the agent of {node} in run {run_tag}"));
            }
            Lifecycle::Ended => {
                return Err("it has undone all faults, stopped the node and is exiting".to_owned());
            }
            Lifecycle::Uninitialized => {}
        }
        if let Ok(why) = std::fs::read_to_string(setup.directory.join(EXIT_REASON)) {
            return Err(format!(
                "it has already undone all faults and stopped the node, because {why}"
            ));
        }
        let created = Arc::new(self.create_session(setup).map_err(|error| format!("{error:#}"))?);
        *lifecycle = Lifecycle::Running(Arc::clone(&created));
        // Setup may have taken long, during which no heartbeats were read.
        self.record_activity();
        Ok(created)
    }

    fn create_session(&self, setup: AgentSetup) -> Result<Session> {
        let version = env!("CARGO_PKG_VERSION");
        ensure!(
            setup.version == version,
            "`release` in hosts.toml has version {version}. Use {}",
            setup.version
        );
        let host = local_host(&setup)?;
        let in_directory = || setup.directory.display().to_string();
        let has_restarted = boot::forget_earlier(&setup.directory).with_context(in_directory)?;
        boot::record(&setup.directory, has_restarted).with_context(in_directory)?;
        let testbed = serde_json::to_value(&setup).unwrap_or_default();
        let journal = Journal::open(&setup.directory.join(JOURNAL), &setup.run_tag, &testbed)?;
        let identity = serde_json::to_vec(&self.incarnation).unwrap_or_default();
        let path = setup.directory.join(IDENTITY);
        process::write_atomically(&path, &identity).with_context(|| path.display().to_string())?;
        let mut programs = self.programs.clone();
        if setup.real_clock {
            programs.clock.push(setup.directory.to_string_lossy().into_owned())
        } else {
            programs.clock.clear()
        }
        let mut engine =
            Engine::new(setup.run_tag.clone(), hosts(&setup, &host), Timeouts::default(), journal)
                .with_programs(programs)
                .acting_only_on(setup.node.clone());
        if !host.has_external_process()
            && let Some(orphan) = host.daemon()?
            && !host.is_gone(orphan)?
        {
            host.adopt(orphan);
        }
        // After an unrequested reboot the run is over, and the node's disk may be gone.
        let is_unplanned =
            has_restarted && engine.active().all(|fault| fault.resolved.family() != Family::Reboot);
        if is_unplanned && !host.has_external_process() {
            engine.shut_down_nodes();
        }
        Ok(Session {
            undone: engine.undo_inherited(),
            boot: boot::current()?,
            busy_until: Instant::now()
                + if has_restarted && !is_unplanned { BOOT_TIME } else { Duration::ZERO },
            greeters: Mutex::default(),
            watch: Mutex::new(host.has_external_process().then(|| Watch::start(host.clone()))),
            engine: SharedEngine::new(engine),
            setup,
            host,
        })
    }

    /// Starts a new request on its own thread. For a duplicate, resends the cached response if
    /// there is one.
    fn take(self: &Arc<Self>, id: u64, work: Work) {
        let taken = lock(&self.dedup).take(id);
        match taken {
            RequestStatus::New => {
                let agent = Arc::clone(self);
                let worker = move || {
                    let _guard = agent.link.responses.enter();
                    let answer = agent.execute(work);
                    lock(&agent.dedup).answered(id, answer.clone());
                    agent.respond(id, answer);
                };
                if let Err(error) =
                    std::thread::Builder::new().name(format!("request-{id}")).spawn(worker)
                {
                    lock(&self.dedup).abandon(id);
                    self.respond(id, refusal("(a thread)", error));
                }
            }
            RequestStatus::InProgress => {}
            RequestStatus::Answered(answer) => self.respond(id, *answer),
            RequestStatus::Forgotten => {
                let why = format!("request {id} was already executed");
                self.respond(id, refusal("(a request)", why));
            }
        }
    }

    fn respond(&self, id: u64, answer: Response) {
        let mut response = FromAgent::Response { id, answer };
        // The harness would give up the machine for good.
        if line(&response).is_ok_and(|line| line.len() as u64 > MAX_LINE_BYTES) {
            let why = format!("its output is above the limit of {} MiB", MAX_LINE_BYTES >> 20);
            response = FromAgent::Response { id, answer: refusal("(a request)", why) };
        }
        self.link.send(&response);
    }

    fn execute(&self, work: Work) -> Response {
        // Requests are read only after a handshake, so without a session the agent has ended.
        let session = self.running();
        let done = catch_unwind(AssertUnwindSafe(|| match (work, session) {
            (Work::ShutDown { remove }, _) => {
                Response::CleanedUp(self.end("the run was over", remove))
            }
            (_, None) => refusal("(anything)", SHUTTING_DOWN),
            (Work::Nemesis(request), Some(session)) => Response::Nemesis(faults(&session, request)),
            (Work::Host(work), Some(session)) => self.on_machine(&session, work),
            (Work::Preflight(work), Some(session)) => session.preflight(work),
            (Work::Reboot { boot }, Some(session)) => session.reboot(&boot),
        }));
        done.unwrap_or_else(|_| refusal("(a request)", "the agent panicked; see its log"))
    }

    fn on_machine(&self, session: &Session, work: HostWork) -> Response {
        // Read-only operations bypass the gate: shutdown neither waits for them nor rejects them.
        let guard = work.is_mutating().then(|| self.gate.enter());
        if matches!(guard, Some(None)) {
            return refusal("(a request)", SHUTTING_DOWN);
        }
        Response::Host(on_machine(&session.host, work).map_err(HostFailure::from))
    }

    /// Shuts down and cleans up the machine. Later calls return the first call's report.
    fn end(&self, why: &str, remove: bool) -> CleanupReport {
        let mut end = lock(&self.end);
        if let Some(report) = &*end {
            return report.clone();
        }
        tracing::info!(why, "shutting down");
        let lifecycle = std::mem::replace(&mut *lock(&self.lifecycle), Lifecycle::Ended);
        let report = match lifecycle {
            Lifecycle::Running(session) => self.clean_up(&session, why, remove),
            Lifecycle::Uninitialized | Lifecycle::Ended => CleanupReport::default(),
        };
        tracing::info!(?report, "shut down");
        *end = Some(report.clone());
        report
    }

    fn clean_up(&self, session: &Session, why: &str, remove: bool) -> CleanupReport {
        // This file keeps a later agent from starting here. If it cannot be written, as on a full
        // disk, a later agent does start, but finds no outstanding faults and no daemon.
        let _ = std::fs::write(session.setup.directory.join(EXIT_REASON), why);
        let unfinished = self.gate.close(DRAIN_TIMEOUT);
        lock(&session.greeters).clear();
        if let Some(watch) = lock(&session.watch).take() {
            watch.end();
        }
        let engine = session.engine.take();
        // Dropping the engine unlocks its journal for `heal`.
        let mut report = engine.map_or_else(CleanupReport::default, |mut engine| {
            cleanup::clear(&mut engine, &session.host, &session.setup.run_tag)
        });
        // Cleanup has killed any long-running command, so its request should finish now.
        let unfinished = if unfinished > 0 { self.gate.close(DRAIN_AFTER_KILL_TIMEOUT) } else { 0 };
        if unfinished > 0 {
            report.left.push(format!("{unfinished} requests that did not finish"));
        }
        if remove && report.left.is_empty() {
            report.left.extend(cleanup::remove_directory(&session.setup.directory).err());
        }
        report
    }
}

const SHUTTING_DOWN: &str =
    "the agent has stopped the node and undone all faults, and accepts no more requests";

/// Reads the next message. Returns `None` at end of input or on a malformed line.
fn next(reader: &mut impl BufRead) -> Option<ToAgent> {
    let text = read_line(reader, MAX_LINE_BYTES)
        .inspect_err(|error| tracing::warn!(%error, "cannot read a message"));
    serde_json::from_slice(text.ok()??.as_bytes())
        .inspect_err(|error| tracing::warn!(%error, "malformed message"))
        .ok()
}

fn write_message(mut stream: &UnixStream, what: &FromAgent) -> std::io::Result<()> {
    stream.write_all(line(what)?.as_bytes())
}

fn refusal(command: &str, detail: impl ToString) -> Response {
    Response::Host(Err(HostFailure::Command {
        exit_code: None,
        command: command.to_owned(),
        detail: detail.to_string(),
    }))
}

fn faults(session: &Session, request: Request) -> Outcome {
    let outcome =
        session.engine.answer(request).unwrap_or_else(|| Err(Failure::new(SHUTTING_DOWN)));
    outcome.inspect_err(|failure| tracing::warn!(%failure, "a request failed"))
}

#[cfg(test)]
mod tests;
