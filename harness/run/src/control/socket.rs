//! [`ControlSocket`]: serves the calls of a test.

use std::io::{self, BufReader};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use labrys_host::DaemonSpec;
use labrys_testbed::process::lock;
use serde_json::{Value, json};
use tokio::net::UnixListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use super::protocol::{Call, CallError, Finish, PlacedCall, Reply};
use super::steps::Steps;
use super::{Control, Scope, Session, lines, parse};
use crate::faults::FaultDriver;
use crate::interpreter::EventSink;
use crate::under_test::wait_until_recovered;

/// Each run on this machine has a `/run` of its own. The run's directory would not do, because the
/// path of a socket has at most 107 bytes.
const PATH: &str = "/run/labrys-control";

/// The most connections that may be open. Each has a thread and a file, and Linux's default limit
/// of 1,024 files must leave some for the rest of the run.
const MAX_CONNECTIONS: usize = 800;

/// The time after its limit in which a test that hangs can print its stack. Rust may take seconds
/// to read the names of the functions.
const GRACE: Duration = Duration::from_secs(5);

/// A function that returns whether the history so far has a violation, or a fault of a test that
/// has tested nothing. It blocks.
pub(crate) type FindingCheck = Box<dyn Fn() -> Result<bool> + Send + Sync>;

/// A call that is about the test, and not about its cluster. See [`Call`].
#[allow(missing_docs, reason = "documented there")]
pub enum TestCall {
    BeginTest(String),
    EndTest,
    Finish(Finish),
    Note(String),
}

/// A call that waits for its reply.
pub struct Asked {
    /// The call.
    pub call: TestCall,
    /// Takes what the call returns.
    pub reply: oneshot::Sender<Result<Value, CallError>>,
}

/// A socket on which a test makes calls, until this is dropped. All connections share one scope, so
/// a library can open one for each call, and needs no lock.
pub struct ControlSocket {
    served: Arc<Served>,
    listener: JoinHandle<()>,
    /// The calls that the owner of the socket answers.
    pub test_calls: mpsc::UnboundedReceiver<Asked>,
}

struct Served {
    control: Arc<Control>,
    driver: FaultDriver,
    scope: Scope,
    steps: Steps,
    test_calls: mpsc::UnboundedSender<Asked>,
    has_finding: FindingCheck,
    /// How each node started before the first test.
    first_specs: Vec<DaemonSpec>,
    /// When the time limit has last begun.
    renewed: Mutex<Instant>,
    connections: AtomicUsize,
    has_been_called: AtomicBool,
    is_closed: AtomicBool,
}

impl ControlSocket {
    /// Must be called within the runtime.
    pub(crate) fn open(
        control: Arc<Control>,
        driver: FaultDriver,
        sink: Arc<dyn EventSink>,
        has_finding: FindingCheck,
    ) -> Result<ControlSocket> {
        let listener = UnixListener::bind(PATH).context(PATH)?;
        let (sender, test_calls) = mpsc::unbounded_channel();
        let served = Arc::new(Served {
            first_specs: specs(&control),
            control,
            driver,
            scope: Scope::default(),
            steps: Steps::new(sink),
            test_calls: sender,
            has_finding,
            renewed: Mutex::new(Instant::now()),
            connections: AtomicUsize::new(0),
            has_been_called: false.into(),
            is_closed: false.into(),
        });
        let listener = tokio::spawn(accept(listener, Arc::clone(&served)));
        Ok(ControlSocket { served, listener, test_calls })
    }

    /// Returns the path of the socket.
    pub fn path(&self) -> &'static Path {
        Path::new(PATH)
    }

    /// Returns whether the test has made any call.
    pub fn has_been_called(&self) -> bool {
        self.served.has_been_called.load(Ordering::Relaxed)
    }

    /// Returns a function that tells the time until the test's process is to be killed.
    pub fn time_left(&self) -> impl Fn() -> Duration + Send + use<> {
        let served = Arc::clone(&self.served);
        move || served.time_left(GRACE)
    }

    /// Lets the time limit begin anew.
    pub fn renew_time_limit(&self) {
        *lock(&self.served.renewed) = Instant::now();
    }

    /// Stops the time limit until it is renewed, for work that has deadlines of its own.
    pub fn suspend_time_limit(&self) {
        *lock(&self.served.renewed) = Instant::now() + Duration::from_hours(24);
    }

    /// Undoes the faults of a test, and waits for the cluster. Returns whether another test can use
    /// it: not after a finding, or if its nodes are no longer those of the description.
    pub async fn restore_cluster(&self) -> Result<bool> {
        let served = Arc::clone(&self.served);
        tokio::task::spawn_blocking(move || served.restore_cluster()).await?
    }

    /// Ends the run early, because the test has failed.
    pub fn stop_run(&self) {
        self.served.control.stop.request();
    }
}

impl Drop for ControlSocket {
    /// The faults that the test has left are healed with all others, and its excuses hold until the
    /// end, so that the recovery restarts the nodes that have used one.
    fn drop(&mut self) {
        self.served.is_closed.store(true, Ordering::Relaxed);
        self.served.steps.abandon();
        self.listener.abort();
    }
}

fn specs(control: &Control) -> Vec<DaemonSpec> {
    let nodes = 0..control.cluster.node_names().len();
    nodes.map(|node| control.cluster.daemon_spec(node)).collect()
}

async fn accept(listener: UnixListener, served: Arc<Served>) {
    while let Ok((stream, _)) = listener.accept().await {
        let Ok(stream) = stream.into_std() else { continue };
        if served.connections.load(Ordering::Relaxed) >= MAX_CONNECTIONS {
            let problem = format!("the limit is {MAX_CONNECTIONS} open connections. Close some");
            // An error means that the test has gone, which its exit shows.
            let _ = lines::write(&stream, &Reply::Error(CallError::refused(problem)));
            continue;
        }
        served.connections.fetch_add(1, Ordering::Relaxed);
        let served = Arc::clone(&served);
        // Not the runtime's pool, whose few threads the rest of the run needs.
        std::thread::spawn(move || {
            let _in_runtime = served.control.runtime.enter();
            let _ = served.converse(&stream);
            served.connections.fetch_sub(1, Ordering::Relaxed);
        });
    }
}

impl Served {
    fn session(&self) -> Session<'_> {
        Session { control: &self.control, driver: &self.driver, scope: &self.scope }
    }

    fn time_left(&self, grace: Duration) -> Duration {
        let limit = self.control.config.time_limit.saturating_add(grace);
        limit.saturating_sub(lock(&self.renewed).elapsed())
    }

    fn converse(&self, stream: &UnixStream) -> io::Result<()> {
        stream.set_nonblocking(false)?;
        let mut input = BufReader::new(stream);
        loop {
            let line = match lines::read(&mut input) {
                Ok(Some(line)) if !self.is_closed.load(Ordering::Relaxed) => line,
                Ok(_) => return Ok(()),
                Err(error) => {
                    return lines::write(stream, &Reply::Error(CallError::refused(error)));
                }
            };
            self.has_been_called.store(true, Ordering::Relaxed);
            lines::write(stream, &Reply::from(parse(line).and_then(|call| self.perform(call))))?;
        }
    }

    fn perform(&self, placed: PlacedCall) -> Result<Value, CallError> {
        match placed.call {
            Call::Hello { protocol } => {
                Ok(json!(self.session().greet(protocol, self.time_left(Duration::ZERO))?))
            }
            Call::Step { what, took_ms, error } => {
                self.steps.add(&what, placed.at, took_ms, error);
                Ok(Value::Null)
            }
            Call::BeginTest { name } => self.ask(TestCall::BeginTest(name)),
            Call::EndTest => self.ask(TestCall::EndTest),
            Call::Finish(finish) => self.ask(TestCall::Finish(finish)),
            Call::Note { text } => self.ask(TestCall::Note(text)),
            Call::Nodes
            | Call::Leaders
            | Call::Begin { .. }
            | Call::End { .. }
            | Call::Heal
            | Call::Start(_)
            | Call::Remove { .. }
            | Call::FormCluster
            | Call::MayExit { .. }
            | Call::Run { .. }
            | Call::Log { .. }
            | Call::Wait { .. } => self.steps.record(placed, |call| self.session().perform(call)),
        }
    }

    fn ask(&self, call: TestCall) -> Result<Value, CallError> {
        crate::idle::end();
        let (reply, replied) = oneshot::channel();
        // If nobody receives it, nobody replies.
        let _ = self.test_calls.send(Asked { call, reply });
        replied.blocking_recv().map_err(|_| CallError::refused("the run has ended"))?
    }

    fn restore_cluster(&self) -> Result<bool> {
        let Control { cluster, config, runtime, .. } = &*self.control;
        // The final phase of the run tries both again, and records what is wrong.
        let has_recovered = self.session().close().is_ok()
            && runtime.block_on(wait_until_recovered(cluster, config.recovery_timeout())).is_ok();
        let is_unchanged = specs(&self.control) == self.first_specs
            && !self.scope.has_upgraded.load(Ordering::Relaxed);
        Ok(has_recovered && is_unchanged && !(self.has_finding)()?)
    }
}
