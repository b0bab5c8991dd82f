//! The interpreter: takes operations from a generator, executes them with clients, and records the
//! results.
//!
//! The *scheduler* task ([`Interpreter::run`]) owns the generator and tracks which logical threads
//! are free. Each logical thread is a *worker* task that owns the client of its current process. A
//! worker records the invocation, calls the client, records the completion, and reports to the
//! scheduler. Therefore:
//!
//! - An invocation is timestamped under the sink's lock immediately before the client is called, so
//!   the request cannot have reached the system earlier.
//! - A completion is timestamped by the same task immediately after the client returns, so a slow
//!   client or scheduler cannot delay it.
//! - The time spent opening a client lies outside the operation's interval.
//!
//! The interpreter handles these cases itself:
//!
//! | what happened | completion | error |
//! | --- | --- | --- |
//! | no client could be opened (or not in time) | `fail` | `[:cannot-open "why"]` |
//! | the operation timed out | `info` | `:timeout` |
//! | the client panicked | `info` | `[:client-panicked "message"]` |
//! | the client returned `info` | `info` | the client's |
//!
//! In the first case the process is kept. In the others, the client is dropped and the process is
//! retired.
//!
//! A worker backs off while its node is dead or overloaded; see `backoff`.
//!
//! The nemesis is also a worker, with a [`NemesisDriver`] instead of a client. The driver
//! records its operations itself. If it panics or hangs, the run fails, because the active
//! faults are no longer known.

mod backoff;
mod catch;
mod nemesis;
mod sink;
mod stop;
mod worker;

#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, bail};
use labrys_history::{Clock, EventKind, Text, is_answer};
use labrys_seed::Seed;
use labrys_workloads::ClientFactory;
use labrys_workloads::generator::{Generator, Invocation, Peek, Thread, Threads};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

pub use nemesis::{NemesisDriver, NoNemesis};
pub use sink::{EventSink, MemorySink};
pub use stop::Stop;

use worker::{Report, Worker, WorkerContext};

/// The interpreter's settings.
#[allow(missing_docs, reason = "self-explanatory")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterpreterConfig {
    pub client_threads: usize,
    /// Name and address (`host:port`) of each node. Thread t is bound to node t modulo their
    /// number.
    pub nodes: Vec<(Text, String)>,
    /// Whether threads take turns on the nodes if there are too few for all. Process p is then
    /// bound to node p modulo their number, and is soon retired.
    pub may_take_turns: bool,
    /// The timeout passed to clients.
    pub operation_timeout: Duration,
    /// Seeds the choice among free threads.
    pub seed: Seed,
}

impl InterpreterConfig {
    fn takes_turns(&self) -> bool {
        self.may_take_turns && self.client_threads < self.nodes.len()
    }

    /// Returns the number whose multiples can be added to a process without changing its node.
    pub fn client_period(&self) -> usize {
        if self.takes_turns() { self.nodes.len() } else { self.client_threads }
    }
}

/// A turn on a node ends after this many operations, or at one without an answer. Longer turns open
/// fewer clients, but reach the last node later.
const OPERATIONS_PER_TURN: u32 = 20;

/// The components that the interpreter drives.
#[allow(missing_docs, reason = "self-explanatory")]
#[derive(Clone)]
pub struct Components {
    pub clients: Arc<dyn ClientFactory>,
    pub nemesis: Arc<dyn NemesisDriver>,
    pub sink: Arc<dyn EventSink>,
    /// The sink's clock, which generators see too.
    pub clock: Arc<dyn Clock>,
}

/// Live counts of completed client operations.
#[derive(Debug, Default)]
pub struct Counters([AtomicU64; 3]);

impl Counters {
    fn count(&self, kind: EventKind) {
        let [ok, fail, info] = &self.0;
        let counter = match kind {
            EventKind::Ok => ok,
            EventKind::Fail => fail,
            EventKind::Info | EventKind::Invoke => info,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the numbers of `ok`, `fail` and `info` completions.
    pub fn now(&self) -> [u64; 3] {
        self.0.each_ref().map(|counter| counter.load(Ordering::Relaxed))
    }
}

/// The scheduler and its workers. It can run several generators in sequence, keeping process
/// numbers and clients between them.
pub struct Interpreter {
    clock: Arc<dyn Clock>,
    threads: Threads,
    /// The number of operations in the present turn of each client thread, if they take turns.
    turns: Option<Vec<u32>>,
    counters: Arc<Counters>,
    raised_timeout: Arc<Mutex<Duration>>,
    clients: Vec<WorkerHandle>,
    nemesis: Vec<WorkerHandle>,
    reports: mpsc::UnboundedReceiver<Report>,
    /// Reports that were received but not yet processed, in reverse order.
    batch: Vec<Report>,
}

struct WorkerHandle {
    jobs: mpsc::UnboundedSender<Invocation>,
    task: JoinHandle<()>,
}

/// Maximum number of reports received at once, to spread the cost of a wake-up. Its effect was not
/// measured separately.
const BATCH: usize = 64;

impl Interpreter {
    /// Spawns the workers on the current tokio runtime. Clients are opened lazily.
    pub fn new(config: &InterpreterConfig, components: Components) -> Interpreter {
        let (report, reports) = mpsc::unbounded_channel();
        let clock = Arc::clone(&components.clock);
        let raised_timeout = Arc::default();
        let context = Arc::new(WorkerContext {
            config: config.clone(),
            components,
            raised_timeout: Arc::clone(&raised_timeout),
            answers: (0..config.nodes.len().max(1)).map(|_| backoff::Answers::default()).collect(),
        });
        let clients = (0..config.client_threads).map(|number| {
            let (jobs, inbox) = mpsc::unbounded_channel();
            let worker = Worker::new(number, Arc::clone(&context));
            let task = tokio::spawn(worker.work(inbox, report.clone()));
            WorkerHandle { jobs, task }
        });
        let clients = clients.collect();
        let nemesis = (0..context.components.nemesis.threads()).map(|number| {
            let (jobs, inbox) = mpsc::unbounded_channel();
            let task =
                tokio::spawn(nemesis::work(number, Arc::clone(&context), inbox, report.clone()));
            WorkerHandle { jobs, task }
        });
        let nemesis: Vec<WorkerHandle> = nemesis.collect();
        Interpreter {
            clock,
            threads: Threads::new(config.client_threads, config.seed.fork("threads"))
                .with_nemeses(nemesis.len()),
            turns: config.takes_turns().then(|| vec![0; config.client_threads]),
            counters: Arc::default(),
            raised_timeout,
            clients,
            nemesis,
            reports,
            batch: Vec::with_capacity(BATCH),
        }
    }

    /// Returns the live completion counters.
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }

    /// Returns the lower limit of the operation timeout. It can be changed during a `run`.
    pub fn least_operation_timeout(&self) -> Arc<Mutex<Duration>> {
        Arc::clone(&self.raised_timeout)
    }

    /// Executes operations until `generator` is exhausted or `stop` is requested, then waits until
    /// the operations in flight complete or time out. If this returns an error, operations may
    /// still be in flight.
    ///
    /// This is faster in a spawned task than in `block_on`, where every completion has to wake the
    /// calling thread.
    pub async fn run(&mut self, generator: &mut dyn Generator, stop: &Stop) -> Result<()> {
        self.schedule(generator, stop).await?;
        while !self.threads.is_idle() {
            self.receive().await;
            self.process_reports(generator)?;
        }
        Ok(())
    }

    /// Gives up the client operations in flight, whose outcomes stay unknown, and waits for the
    /// steps of the nemesis. The interpreter cannot run again.
    pub async fn abandon(&mut self) {
        self.clients.iter().for_each(|client| client.task.abort());
        self.close().await;
    }

    /// Stops the workers and closes their clients.
    pub async fn close(&mut self) {
        let workers = self.clients.drain(..).chain(self.nemesis.drain(..));
        let tasks: Vec<JoinHandle<()>> = workers.map(|worker| worker.task).collect();
        for task in tasks {
            // A worker that panicked has already reported it.
            let _ = task.await;
        }
    }

    async fn schedule(&mut self, generator: &mut dyn Generator, stop: &Stop) -> Result<()> {
        loop {
            self.process_reports(generator)?;
            if stop.is_requested() {
                return Ok(());
            }
            let context = self.threads.context(self.clock.now_ns());
            match generator.peek(&context) {
                Peek::At(at_ns) if at_ns <= context.time_ns => {
                    let invocation = generator.take(&context);
                    self.begin(invocation);
                }
                Peek::At(at_ns) => self.wait_until(at_ns, stop).await,
                Peek::Pending if self.threads.is_idle() => {
                    bail!(
                        "the generator is stuck: it waits for a completion, but no operation is \
                         in flight"
                    )
                }
                Peek::Pending => self.wait_for_completion(stop).await,
                Peek::Exhausted => return Ok(()),
            }
        }
    }

    fn begin(&mut self, invocation: Invocation) {
        self.threads.occupy(invocation.thread);
        let worker = match invocation.thread {
            Thread::Client(number) => &self.clients[number],
            Thread::Nemesis(number) => &self.nemesis[number],
        };
        // This fails only if the worker panicked, which it has reported.
        let _ = worker.jobs.send(invocation);
    }

    /// Processes all reports that have already arrived.
    fn process_reports(&mut self, generator: &mut dyn Generator) -> Result<()> {
        loop {
            while let Some(report) = self.batch.pop() {
                self.completed(generator, report)?;
            }
            match self.reports.try_recv() {
                Ok(report) => self.batch.push(report),
                Err(_) => return Ok(()),
            }
        }
    }

    fn completed(&mut self, generator: &mut dyn Generator, report: Report) -> Result<()> {
        let (thread, event) = report?;
        let mut retires = event.kind == EventKind::Info;
        if let Thread::Client(number) = thread {
            self.counters.count(event.kind);
            if let Some(turns) = &mut self.turns {
                turns[number] += 1;
                if turns[number] == OPERATIONS_PER_TURN || !is_answer(event.kind, event.error()) {
                    turns[number] = 0;
                    retires = true;
                }
            }
        }
        self.threads.release(thread, retires);
        generator.update(&self.threads.context(event.time_ns), &event);
        Ok(())
    }

    /// Waits for at least one report.
    async fn receive(&mut self) {
        if self.batch.is_empty() {
            self.reports.recv_many(&mut self.batch, BATCH).await;
            self.batch.reverse();
        }
    }

    async fn wait_for_completion(&mut self, stop: &Stop) {
        tokio::select! {
            biased;
            () = self.receive() => {}
            () = stop.requested() => {}
        }
    }

    async fn wait_until(&mut self, at_ns: u64, stop: &Stop) {
        let wait = Duration::from_nanos(at_ns.saturating_sub(self.clock.now_ns()));
        // Cancellation is safe: received reports stay in `batch`.
        let _ = tokio::time::timeout(wait, self.wait_for_completion(stop)).await;
    }
}
