//! The interpreter: asks a generator for operations, carries them out with clients, and records what happened.
//!
//! One task, the *scheduler* ([`Interpreter::run`]), owns the generator and the book-keeping of threads. Every thread of work is
//! a task of its own, a *worker*, which owns the client of its current process. The scheduler gives a free worker an operation;
//! the worker records the invocation, calls the client, records the completion, and tells the scheduler. So
//!
//! - an invocation is stamped, under the lock of the sink, immediately before the client is called: nothing of it can have
//!   reached the system before;
//! - a completion is stamped immediately after the client has answered, by the same task, whatever other clients and the
//!   scheduler are doing: a slow one cannot delay another's timestamps;
//! - what a thread waits for (opening a client) lies outside of the operation's interval.
//!
//! How operations end, besides what a client says:
//!
//! | what happened | completion | error | afterwards |
//! | --- | --- | --- | --- |
//! | no client could be opened (or not in time) | `fail` | `[:cannot-open "why"]` | a pause, longer each time |
//! | no answer in time | `info` | `:timeout` | the client is dropped, the process retired |
//! | the client panicked | `info` | `[:client-panicked "message"]` | the client is dropped, the process retired |
//! | the client said `info` | `info` | the client's | the client is dropped, the process retired |
//!
//! The nemesis is a worker, too, with a [`NemesisDriver`] instead of a client; its operations are recorded as pairs of
//! `info` events. A nemesis that panics, or hangs, ends the run with an error: which faults are applied is not known any more.
//!
//! What it costs is in `OPTIMIZATIONS.md` beside this file.

mod catch;
mod nemesis;
mod sink;
mod stop;
mod worker;

#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Result, bail};
use labrys_history::{Clock, EventKind};
use labrys_seed::Seed;
use labrys_workloads::ClientFactory;
use labrys_workloads::generator::{Generator, Invocation, Peek, Thread, Threads};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

pub use nemesis::{NemesisDriver, NoNemesis};
pub use sink::{EventSink, MemorySink};
pub use stop::Stop;
pub use worker::completion;

use worker::{Means, Report, Worker};

/// How operations are carried out.
#[allow(missing_docs, reason = "the names say it")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterpreterConfig {
    pub client_threads: usize,
    /// Number of nodes. Thread t is bound to node t modulo this.
    pub nodes: usize,
    /// What a client is given for an operation.
    pub operation_timeout: Duration,
    /// Decides which of several free threads gets an operation.
    pub seed: Seed,
}

impl Default for InterpreterConfig {
    fn default() -> InterpreterConfig {
        InterpreterConfig {
            client_threads: 10,
            nodes: 5,
            operation_timeout: Duration::from_secs(1),
            seed: Seed(0),
        }
    }
}

/// What the interpreter works with.
#[allow(missing_docs, reason = "the names say it")]
#[derive(Clone)]
pub struct Equipment {
    pub clients: Arc<dyn ClientFactory>,
    pub nemesis: Arc<dyn NemesisDriver>,
    pub sink: Arc<dyn EventSink>,
    /// The clock of the sink: generators are told its time.
    pub clock: Arc<dyn Clock>,
}

/// How many operations of clients have completed, live.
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

    /// Those that ended `ok`, `fail` and `info`.
    pub fn now(&self) -> [u64; 3] {
        self.0.each_ref().map(|counter| counter.load(Ordering::Relaxed))
    }
}

/// How a run ended.
#[allow(missing_docs, reason = "the names say it")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunEnd {
    Exhausted,
    Stopped,
}

/// Workers with their clients, and the scheduler's book-keeping. Several generators can be run one after the other; process
/// numbers and clients go on.
pub struct Interpreter {
    clock: Arc<dyn Clock>,
    threads: Threads,
    counters: Arc<Counters>,
    raised_timeout: Arc<OnceLock<Duration>>,
    clients: Vec<Hand>,
    nemesis: Hand,
    reports: mpsc::UnboundedReceiver<Report>,
    /// Reports that were received together and not looked at yet, the next one last.
    batch: Vec<Report>,
}

/// The scheduler's end of a worker.
struct Hand {
    jobs: mpsc::UnboundedSender<Invocation>,
    task: JoinHandle<()>,
}

const BATCH: usize = 64;

impl Interpreter {
    /// Starts the workers, on the current tokio runtime. No client is opened yet.
    pub fn new(config: &InterpreterConfig, equipment: Equipment) -> Interpreter {
        let (report, reports) = mpsc::unbounded_channel();
        let clock = Arc::clone(&equipment.clock);
        let raised_timeout = Arc::default();
        let means = Arc::new(Means {
            config: config.clone(),
            equipment,
            raised_timeout: Arc::clone(&raised_timeout),
        });
        let clients = (0..config.client_threads).map(|number| {
            let (jobs, inbox) = mpsc::unbounded_channel();
            let worker = Worker::new(number, Arc::clone(&means));
            let task = tokio::spawn(worker.work(inbox, report.clone()));
            Hand { jobs, task }
        });
        let clients = clients.collect();
        let (jobs, inbox) = mpsc::unbounded_channel();
        let task = tokio::spawn(nemesis::work(means, inbox, report));
        Interpreter {
            clock,
            threads: Threads::new(config.client_threads, config.seed.fork("threads")),
            counters: Arc::default(),
            raised_timeout,
            clients,
            nemesis: Hand { jobs, task },
            reports,
            batch: Vec::with_capacity(BATCH),
        }
    }

    /// What has happened so far, live.
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }

    /// From now on, a client is given at least so long for an operation. Only the first call counts.
    pub fn raise_operation_timeout(&self, timeout: Duration) {
        self.raised_timeout.get_or_init(|| timeout);
    }

    /// Carries out what `generator` proposes until it is exhausted or `stop` is given, and then waits for the operations in
    /// flight, which their time-outs bound. Faster in a spawned task than inside `block_on`, which is a thread more. After an error, operations may be in
    /// flight.
    pub async fn run(&mut self, generator: &mut dyn Generator, stop: &Stop) -> Result<RunEnd> {
        let end = self.schedule(generator, stop).await?;
        while !self.threads.is_idle() {
            self.receive().await;
            self.settle(generator)?;
        }
        Ok(end)
    }

    /// Closes the clients, in an orderly way where they are well.
    pub async fn close(self) {
        let Interpreter { clients, nemesis, .. } = self;
        let hands = clients.into_iter().chain([nemesis]);
        let tasks: Vec<JoinHandle<()>> = hands.map(|hand| hand.task).collect();
        for task in tasks {
            // A worker that died has said so in its last report.
            let _ = task.await;
        }
    }

    async fn schedule(&mut self, generator: &mut dyn Generator, stop: &Stop) -> Result<RunEnd> {
        loop {
            self.settle(generator)?;
            if stop.is_given() {
                return Ok(RunEnd::Stopped);
            }
            let context = self.threads.context(self.clock.now_ns());
            match generator.peek(&context) {
                Peek::At(at_ns) if at_ns <= context.time_ns => {
                    let invocation = generator.take(&context);
                    self.begin(invocation);
                }
                Peek::At(at_ns) => self.wait_until(at_ns, stop).await,
                Peek::Pending if self.threads.is_idle() => {
                    bail!("the generator is stuck: it waits for a completion, but no operation is in flight")
                }
                Peek::Pending => self.wait_for_completion(stop).await,
                Peek::Exhausted => return Ok(RunEnd::Exhausted),
            }
        }
    }

    fn begin(&mut self, invocation: Invocation) {
        self.threads.occupy(invocation.thread);
        let hand = match invocation.thread {
            Thread::Client(number) => &self.clients[number],
            Thread::Nemesis => &self.nemesis,
        };
        // Fails if the worker has died, whose last report tells so.
        let _ = hand.jobs.send(invocation);
    }

    /// Takes the reports that are there already into account.
    fn settle(&mut self, generator: &mut dyn Generator) -> Result<()> {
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
        self.threads.release(thread, event.kind == EventKind::Info);
        if thread != Thread::Nemesis {
            self.counters.count(event.kind);
        }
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
            () = stop.given() => {}
        }
    }

    async fn wait_until(&mut self, at_ns: u64, stop: &Stop) {
        let wait = Duration::from_nanos(at_ns.saturating_sub(self.clock.now_ns()));
        // What is received in time is kept, whatever else comes.
        let _ = tokio::time::timeout(wait, self.wait_for_completion(stop)).await;
    }
}
