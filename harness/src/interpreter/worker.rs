//! [`Worker`]: the task of one client thread.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Result, anyhow};
use labrys_history::{Event, EventKind, Text, Value};
use labrys_workloads::generator::{Invocation, Thread};
use labrys_workloads::{Client, Op, Outcome};
use tokio::sync::mpsc;

use super::catch::{catch, drop_quietly};
use super::{Components, InterpreterConfig};

/// Extra time for a client to return after the operation timeout. The worker then abandons the client.
const GRACE_PERIOD: Duration = Duration::from_millis(250);
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The initial backoff after a client could not be opened. It doubles with each consecutive failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

pub(super) struct WorkerContext {
    pub config: InterpreterConfig,
    pub components: Components,
    /// See [`super::Interpreter::raise_operation_timeout`].
    pub raised_timeout: Arc<OnceLock<Duration>>,
}

/// A thread's recorded completion, or a fatal error.
pub(super) type Report = Result<(Thread, Event)>;

/// Reports a worker's panic, so that the scheduler does not wait forever.
pub(super) struct PanicGuard {
    pub thread: Thread,
    pub report: mpsc::UnboundedSender<Report>,
}

impl PanicGuard {
    pub fn report(&self, completed: Result<Event>) {
        // This fails only if the scheduler is gone.
        let _ = self.report.send(completed.map(|event| (self.thread, event)));
    }
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.report(Err(anyhow!("the worker for {:?} panicked; this is a bug", self.thread)));
        }
    }
}

struct OpenClient {
    process: u64,
    client: Box<dyn Client>,
}

pub(super) struct Worker {
    number: usize,
    context: Arc<WorkerContext>,
    opened: Option<OpenClient>,
    /// The number of consecutive failures to open a client.
    failures: u32,
}

impl Worker {
    pub fn new(number: usize, context: Arc<WorkerContext>) -> Worker {
        Worker { number, context, opened: None, failures: 0 }
    }

    /// Runs until the scheduler is dropped, then closes the client.
    pub async fn work(
        mut self,
        mut jobs: mpsc::UnboundedReceiver<Invocation>,
        report: mpsc::UnboundedSender<Report>,
    ) {
        let guard = PanicGuard { thread: Thread::Client(self.number), report };
        while let Some(job) = jobs.recv().await {
            guard.report(self.perform(job).await);
        }
        if let Some(OpenClient { client, .. }) = self.opened.take() {
            // If closing fails or times out, the client is simply dropped.
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, catch(client.close())).await;
        }
    }

    async fn perform(&mut self, job: Invocation) -> Result<Event> {
        let Invocation { process, op, .. } = job;
        let process_number = process.number().unwrap_or(u64::MAX);
        let refused = self.open(process_number).await.err();

        let invocation = self.context.components.sink.record(op.invocation(process))?;
        let outcome = match &refused {
            Some(error) => Outcome::Fail { error: error.clone() },
            None => self.invoke(&op).await,
        };
        let completion = outcome.completion(&invocation).with_node(self.last_node());
        let completion = self.context.components.sink.record(completion)?;
        if completion.kind == EventKind::Info {
            self.abandon();
        }
        if refused.is_some() {
            self.back_off().await;
        }
        Ok(completion)
    }

    fn bound_node(&self) -> usize {
        self.number % self.context.config.nodes.len().max(1)
    }

    /// Returns the name of the node that the last operation was sent to, or `None` if the client reports a node that is not in the
    /// cluster.
    fn last_node(&self) -> Option<Text> {
        let nodes = &self.context.config.nodes;
        let node = match self.opened.as_ref().and_then(|opened| opened.client.last_node()) {
            None => nodes.get(self.bound_node()),
            Some(named) => find_node(nodes, named),
        };
        node.map(|(name, _)| name.clone())
    }

    /// Opens a client for `process` unless one is open. The error is the value for the history.
    async fn open(&mut self, process: u64) -> Result<(), Value> {
        if self.opened.as_ref().is_some_and(|opened| opened.process == process) {
            return Ok(());
        }
        self.abandon();
        let node = self.bound_node();
        let opening = catch(self.context.components.clients.open(process, node));
        let why = match tokio::time::timeout(OPEN_TIMEOUT, opening).await {
            Ok(Ok(Ok(client))) => {
                self.opened = Some(OpenClient { process, client });
                self.failures = 0;
                return Ok(());
            }
            Ok(Ok(Err(error))) => error.to_string(),
            Ok(Err(message)) => format!("panicked: {message}"),
            Err(_) => format!("not within {OPEN_TIMEOUT:?}"),
        };
        tracing::debug!(target: "labrys::interpreter", process, node, "cannot open a client: {why}");
        Err(Value::vector(vec![Value::keyword("cannot-open"), Value::from(why)]))
    }

    /// Calls the client. A timeout or panic becomes `info`.
    async fn invoke(&mut self, op: &Op) -> Outcome {
        let Some(OpenClient { client, .. }) = &mut self.opened else {
            return Outcome::Fail { error: Value::keyword("cannot-open") };
        };
        let timeout = self
            .context
            .config
            .operation_timeout
            .max(self.context.raised_timeout.get().copied().unwrap_or_default());
        let invoked = catch(client.invoke(op, timeout));
        match tokio::time::timeout(timeout + GRACE_PERIOD, invoked).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(message)) => {
                let error = vec![Value::keyword("client-panicked"), Value::from(message)];
                Outcome::Info { error: Value::vector(error) }
            }
            Err(_) => Outcome::Info { error: Value::keyword("timeout") },
        }
    }

    fn abandon(&mut self) {
        drop_quietly(self.opened.take());
    }

    /// Backs off, so that an unreachable system does not cause a busy loop.
    async fn back_off(&mut self) {
        let doubled = INITIAL_BACKOFF.saturating_mul(1 << self.failures.min(20));
        self.failures = self.failures.saturating_add(1);
        tokio::time::sleep(doubled.min(MAX_BACKOFF)).await;
    }
}

/// Looks up a node by its name, its address, or a host that no other node shares.
pub(super) fn find_node<'a>(nodes: &'a [(Text, String)], named: &str) -> Option<&'a (Text, String)> {
    fn host(address: &str) -> &str {
        address.rsplit_once(':').map_or(address, |(host, _)| host)
    }
    nodes.iter().find(|(name, address)| **name == *named || address == named).or_else(|| {
        let mut on_host = nodes.iter().filter(|(_, address)| host(address) == host(named));
        on_host.next().filter(|_| on_host.next().is_none())
    })
}
