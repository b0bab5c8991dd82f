//! [`Worker`]: the task of one client thread.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, anyhow};
use labrys_history::{Event, EventKind, Process, Text, Value};
use labrys_testbed::process::lock;
use labrys_workloads::generator::{Invocation, Thread};
use labrys_workloads::{Client, Op, Outcome};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::backoff::{Answers, Attempt, Backoff};
use super::catch::{catch, drop_quietly};
use super::{Components, InterpreterConfig};

/// Extra time for a client to return after the operation timeout. The worker then abandons the
/// client. It lets a client report its own timeout first, but delays the replacement of one that
/// hangs.
const GRACE_PERIOD: Duration = Duration::from_millis(250);
/// Time to open a client. It is short, because the thread is blocked meanwhile, and its next
/// operation tries again.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// Keeps a generator that retries a skipped operation from spinning.
const SKIP_DELAY: Duration = Duration::from_millis(1);

pub(super) struct WorkerContext {
    pub config: InterpreterConfig,
    pub components: Components,
    /// See [`super::Interpreter::least_operation_timeout`].
    pub raised_timeout: Arc<Mutex<Duration>>,
    /// One for each node.
    pub answers: Vec<Answers>,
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
    /// The index of the node for which clients are opened.
    node: usize,
    context: Arc<WorkerContext>,
    opened: Option<OpenClient>,
    backoff: Backoff,
}

impl Worker {
    pub fn new(number: usize, context: Arc<WorkerContext>) -> Worker {
        let node = number % context.answers.len();
        let backoff = Backoff::new(context.answers[node].clone());
        Worker { number, node, context, opened: None, backoff }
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
        drop_quietly(self.opened.take());
    }

    async fn perform(&mut self, job: Invocation) -> Result<Event> {
        let Invocation { process, op, .. } = job;
        if !self.context.components.clients.offers(&op.f) {
            return Ok(self.skip(&op, process).await);
        }
        let process_number = process.number().unwrap_or(u64::MAX);
        let refused = self.open(process_number).await.err();

        let invocation = self.context.components.sink.record(op.invocation(process))?;
        let began = Instant::now();
        let outcome = match refused {
            Some(error) => Outcome::Fail { error },
            None => self.invoke(&op).await,
        };
        let attempt = Attempt {
            is_answer: outcome.is_answer(),
            took: began.elapsed(),
            timeout: self.timeout(),
        };
        let completion = outcome.completion(&invocation).with_node(self.last_node());
        let completion = self.context.components.sink.record(completion)?;
        if completion.kind == EventKind::Info {
            self.abandon();
        }
        self.backoff.after(attempt).await;
        Ok(completion)
    }

    /// Returns a `fail` for an operation that the clients lack. Only the generator sees it; the
    /// history has no trace of the operation.
    async fn skip(&mut self, op: &Op, process: Process) -> Event {
        tokio::time::sleep(SKIP_DELAY).await;
        let now_ns = self.context.components.clock.now_ns();
        let outcome =
            Outcome::Fail { error: Value::keyword(labrys_workloads::UNSUPPORTED_OPERATION) };
        outcome.completion(&op.invocation(process).at(0, now_ns)).at(0, now_ns)
    }

    fn timeout(&self) -> Duration {
        self.context.config.operation_timeout.max(*lock(&self.context.raised_timeout))
    }

    /// Returns the name of the node that the last operation was sent to, or `None` if the client
    /// reports a node that is not in the cluster.
    fn last_node(&self) -> Option<Text> {
        let nodes = &self.context.config.nodes;
        let node = match self.opened.as_ref().and_then(|opened| opened.client.last_node()) {
            None => nodes.get(self.node),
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
        if self.context.config.takes_turns() {
            self.node = (process % self.context.config.nodes.len() as u64) as usize;
        }
        let node = self.node;
        let opening = catch(self.context.components.clients.open(process, node));
        let why = match tokio::time::timeout(OPEN_TIMEOUT, opening).await {
            Ok(Ok(Ok(client))) => {
                self.opened = Some(OpenClient { process, client });
                return Ok(());
            }
            Ok(Ok(Err(error))) => error.to_string(),
            Ok(Err(message)) => format!("panicked: {message}"),
            Err(_) => format!("not within {OPEN_TIMEOUT:?}"),
        };
        tracing::debug!(
            target: "labrys::interpreter",
            process,
            node,
            "cannot open a client: {why}"
        );
        Err(Value::vector(vec![Value::keyword("cannot-open"), Value::from(why)]))
    }

    /// Calls the client. A timeout or panic becomes `info`.
    async fn invoke(&mut self, op: &Op) -> Outcome {
        let timeout = self.timeout();
        let Some(OpenClient { client, .. }) = &mut self.opened else {
            return Outcome::Fail { error: Value::keyword("cannot-open") };
        };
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
}

/// Looks up a node by its name, its address, or a host that no other node shares.
pub(super) fn find_node<'a>(
    nodes: &'a [(Text, String)],
    named: &str,
) -> Option<&'a (Text, String)> {
    fn host(address: &str) -> &str {
        address.rsplit_once(':').map_or(address, |(host, _)| host)
    }
    nodes.iter().find(|(name, address)| **name == *named || address == named).or_else(|| {
        let mut on_host = nodes.iter().filter(|(_, address)| host(address) == host(named));
        let first = on_host.next();
        if on_host.next().is_none() { first } else { None }
    })
}
