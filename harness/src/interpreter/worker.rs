//! [`Worker`]: the task of one client thread.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Result, anyhow};
use labrys_history::{Draft, Event, EventKind, Value};
use labrys_workloads::generator::{Invocation, Thread};
use labrys_workloads::{Client, Op, Outcome};
use tokio::sync::mpsc;

use super::catch::{catch, drop_quietly};
use super::{Equipment, InterpreterConfig};

/// After the time for an operation, a client that has not ended by itself is abandoned after so much more.
const GRACE: Duration = Duration::from_millis(250);
const OPENS_WITHIN: Duration = Duration::from_secs(1);
const CLOSES_WITHIN: Duration = Duration::from_secs(1);
/// The pause of a thread after its client could not be opened; doubled each further time in a row.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Means {
    pub config: InterpreterConfig,
    pub equipment: Equipment,
    /// See [`super::Interpreter::raise_operation_timeout`].
    pub raised_timeout: Arc<OnceLock<Duration>>,
}

/// The completion of a thread's operation as recorded, or why the run cannot go on.
pub(super) type Report = Result<(Thread, Event)>;

/// Reports the death of a worker that panics: otherwise the scheduler would wait for ever.
pub(super) struct Alarm {
    pub thread: Thread,
    pub report: mpsc::UnboundedSender<Report>,
}

impl Alarm {
    pub fn report(&self, completed: Result<Event>) {
        // Fails only when the scheduler is gone, which does not want to know any more.
        let _ = self.report.send(completed.map(|event| (self.thread, event)));
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.report(Err(anyhow!("the worker of {:?} died; this is a bug", self.thread)));
        }
    }
}

struct Opened {
    process: u64,
    client: Box<dyn Client>,
}

pub(super) struct Worker {
    number: usize,
    means: Arc<Means>,
    opened: Option<Opened>,
    /// How often in a row a client could not be opened.
    failures: u32,
}

impl Worker {
    pub fn new(number: usize, means: Arc<Means>) -> Worker {
        Worker { number, means, opened: None, failures: 0 }
    }

    /// Works until the scheduler is gone, and then closes the client.
    pub async fn work(
        mut self,
        mut jobs: mpsc::UnboundedReceiver<Invocation>,
        report: mpsc::UnboundedSender<Report>,
    ) {
        let alarm = Alarm { thread: Thread::Client(self.number), report };
        while let Some(job) = jobs.recv().await {
            alarm.report(self.perform(job).await);
        }
        if let Some(Opened { client, .. }) = self.opened.take() {
            // A client that cannot be closed in an orderly way has been dropped.
            let _ = tokio::time::timeout(CLOSES_WITHIN, catch(client.close())).await;
        }
    }

    async fn perform(&mut self, job: Invocation) -> Result<Event> {
        let Invocation { process, op, .. } = job;
        let process_number = process.number().unwrap_or(u64::MAX);
        let refused = self.open(process_number).await.err();

        let invocation = Draft::new(process, EventKind::Invoke, op.f.clone(), op.value.clone());
        let invocation = self.means.equipment.sink.record(invocation.with_key(op.key.clone()))?;
        let outcome = match &refused {
            Some(error) => Outcome::Fail { error: error.clone() },
            None => self.invoke(&op).await,
        };
        let completion = self.means.equipment.sink.record(completion(&invocation, outcome))?;
        if completion.kind == EventKind::Info {
            self.abandon();
        }
        if refused.is_some() {
            self.pause().await;
        }
        Ok(completion)
    }

    /// Sees to it that there is a client of `process`; or says why there is none.
    async fn open(&mut self, process: u64) -> Result<(), Value> {
        if self.opened.as_ref().is_some_and(|opened| opened.process == process) {
            return Ok(());
        }
        self.abandon();
        let node = self.number % self.means.config.nodes.max(1);
        let opening = catch(self.means.equipment.clients.open(process, node));
        let why = match tokio::time::timeout(OPENS_WITHIN, opening).await {
            Ok(Ok(Ok(client))) => {
                self.opened = Some(Opened { process, client });
                self.failures = 0;
                return Ok(());
            }
            Ok(Ok(Err(error))) => error.to_string(),
            Ok(Err(message)) => format!("panicked: {message}"),
            Err(_) => format!("not within {OPENS_WITHIN:?}"),
        };
        tracing::debug!(target: "labrys::interpreter", process, node, "cannot open a client: {why}");
        Err(Value::vector(vec![Value::keyword("cannot-open"), Value::from(why)]))
    }

    /// The client's answer, or what stands for it.
    async fn invoke(&mut self, op: &Op) -> Outcome {
        let Some(Opened { client, .. }) = &mut self.opened else {
            return Outcome::Fail { error: Value::keyword("cannot-open") };
        };
        let timeout = self
            .means
            .config
            .operation_timeout
            .max(self.means.raised_timeout.get().copied().unwrap_or_default());
        let invoked = catch(client.invoke(op, timeout));
        match tokio::time::timeout(timeout + GRACE, invoked).await {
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

    /// Lets some time pass, so that a system that cannot be reached is not asked as fast as the generator can.
    async fn pause(&mut self) {
        let doubled = FIRST_PAUSE.saturating_mul(1 << self.failures.min(20));
        self.failures = self.failures.saturating_add(1);
        tokio::time::sleep(doubled.min(LONGEST_PAUSE)).await;
    }
}

/// The completing event: with the result if there is one, and with the argument otherwise.
pub fn completion(invocation: &Event, outcome: Outcome) -> Draft {
    let argument = || invocation.value.clone();
    let (kind, value, error) = match outcome {
        Outcome::Ok(value) => (EventKind::Ok, value, None),
        Outcome::Fail { error } => (EventKind::Fail, argument(), Some(error)),
        Outcome::Info { error } => (EventKind::Info, argument(), Some(error)),
    };
    Draft::completion(invocation, kind, value).with_error(error)
}
