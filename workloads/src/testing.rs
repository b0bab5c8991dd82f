//! A simulated interpreter for generators: no threads, no clients, no real time.
//!
//! For testing generators and workloads: specify each operation's latency and outcome, and get the
//! resulting history. No system is simulated here; `labrys-store-simulator` simulates networks,
//! disks and faults.
//!
//! ```
//! use labrys_history::Value;
//! use labrys_workloads::generator::{repeat, GeneratorExt};
//! use labrys_workloads::testing::Simulation;
//! use labrys_workloads::Op;
//!
//! let reads = repeat(Op::new("read", Value::Nil)).limit(3);
//! let simulated = Simulation::new(2).run(reads);
//! assert_eq!(simulated.invocations().count(), 3);
//! ```

use std::collections::BTreeMap;

use labrys_history::{Event, EventKind, Process, Value};
use labrys_seed::Seed;

use crate::generator::{Generator, Invocation, Peek, Thread, Threads};
use crate::{Op, Outcome};

/// The latency and outcome of a simulated operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// Time from invocation to completion.
    pub latency_ns: u64,
    /// The outcome. Ignored for nemesis operations, which are always `info`.
    pub outcome: Outcome,
}

impl Reply {
    /// Returns an `ok` reply that echoes the operation's value.
    pub fn ok(op: &Op, latency_ns: u64) -> Reply {
        Reply { latency_ns, outcome: Outcome::Ok(op.value.clone()) }
    }

    /// Returns an `info` reply with the error `timeout`.
    pub fn info(latency_ns: u64) -> Reply {
        Reply { latency_ns, outcome: Outcome::Info { error: Value::keyword("timeout") } }
    }

    /// Returns a `fail` reply with the error `refused`.
    pub fn fail(latency_ns: u64) -> Reply {
        Reply { latency_ns, outcome: Outcome::Fail { error: Value::keyword("refused") } }
    }
}

/// Why a simulation stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The generator was exhausted and all operations had completed.
    Exhausted,
    /// Deadlock: the generator was pending with nothing in flight.
    Stuck,
    /// The operation limit was reached.
    OperationLimit,
}

/// The result of a simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Simulated {
    /// The history.
    pub events: Vec<Event>,
    /// Why the simulation stopped.
    pub end: End,
}

impl Simulated {
    /// Returns the invocations in order. For the nemesis, these are the first of each pair of
    /// `info` events.
    pub fn invocations(&self) -> impl Iterator<Item = &Event> {
        let mut nemesis_open = false;
        self.events.iter().filter(move |event| match &event.process {
            Process::Client(_) => event.kind == EventKind::Invoke,
            Process::Named(_) => {
                nemesis_open = !nemesis_open;
                nemesis_open
            }
        })
    }
}

/// A simulated interpreter. By default every operation takes 1 ms and completes as `ok`.
pub struct Simulation {
    client_count: usize,
    seed: Seed,
    operation_limit: u64,
    reply: Box<dyn FnMut(u64, &Invocation) -> Reply>,
}

impl Simulation {
    /// Creates a simulation with `client_count` client threads and a nemesis.
    pub fn new(client_count: usize) -> Simulation {
        Simulation {
            client_count,
            seed: Seed(0),
            operation_limit: 1_000_000,
            reply: Box::new(|_, invocation| Reply::ok(&invocation.op, 1_000_000)),
        }
    }

    /// Sets the seed that picks threads.
    pub fn seed(self, seed: Seed) -> Simulation {
        Simulation { seed, ..self }
    }

    /// Sets the maximum number of operations. Defaults to one million.
    pub fn operation_limit(self, operation_limit: u64) -> Simulation {
        Simulation { operation_limit, ..self }
    }

    /// Sets the function that determines each operation's latency and outcome.
    pub fn reply(self, mut reply: impl FnMut(&Invocation) -> Reply + 'static) -> Simulation {
        self.reply_at(move |_, invocation| reply(invocation))
    }

    /// Like [`reply`](Simulation::reply), but the function also gets the time in nanoseconds.
    pub fn reply_at(self, reply: impl FnMut(u64, &Invocation) -> Reply + 'static) -> Simulation {
        Simulation { reply: Box::new(reply), ..self }
    }

    /// Makes every operation complete as `ok` after `latency_ns`.
    pub fn latency_ns(self, latency_ns: u64) -> Simulation {
        self.reply(move |invocation| Reply::ok(&invocation.op, latency_ns))
    }

    /// Runs `generator` until it is exhausted. At equal times, completions come before invocations.
    pub fn run(self, mut generator: impl Generator) -> Simulated {
        let mut run = Run::new(self);
        let end = loop {
            run.complete_due(&mut generator);
            if run.taken >= run.simulation.operation_limit {
                break End::OperationLimit;
            }
            let context = run.threads.context(run.time_ns);
            let wake_ns = match generator.peek(&context) {
                Peek::At(at_ns) if at_ns <= run.time_ns => {
                    let invocation = generator.take(&context);
                    run.begin(invocation);
                    continue;
                }
                Peek::At(at_ns) => Some(at_ns),
                Peek::Pending if run.in_flight.is_empty() => break End::Stuck,
                Peek::Exhausted if run.in_flight.is_empty() => break End::Exhausted,
                Peek::Pending | Peek::Exhausted => None,
            };
            run.sleep_until(wake_ns);
        };
        Simulated { events: run.events, end }
    }
}

struct Run {
    simulation: Simulation,
    time_ns: u64,
    threads: Threads,
    taken: u64,
    /// Pending completions, ordered by due time and then by invocation.
    in_flight: BTreeMap<(u64, u64), (Thread, Event)>,
    events: Vec<Event>,
}

impl Run {
    fn new(simulation: Simulation) -> Run {
        Run {
            time_ns: 0,
            threads: Threads::new(simulation.client_count, simulation.seed),
            taken: 0,
            in_flight: BTreeMap::new(),
            events: Vec::new(),
            simulation,
        }
    }

    fn begin(&mut self, invocation: Invocation) {
        let reply = (self.simulation.reply)(self.time_ns, &invocation);
        let mut begin = invocation.op.invocation(invocation.process.clone()).at(0, 0);
        let mut completion = reply.outcome.completion(&begin).at(0, 0);
        if matches!(invocation.thread, Thread::Nemesis(_)) {
            (begin.kind, completion.kind) = (EventKind::Info, EventKind::Info);
        }
        self.record(begin);
        self.threads.occupy(invocation.thread);
        self.taken += 1;
        let due_ns = self.time_ns.saturating_add(reply.latency_ns);
        self.in_flight.insert((due_ns, self.taken), (invocation.thread, completion));
    }

    fn record(&mut self, event: Event) -> Event {
        let event = Event { index: self.events.len() as u64, time_ns: self.time_ns, ..event };
        self.events.push(event.clone());
        event
    }

    fn complete_due(&mut self, generator: &mut impl Generator) {
        while let Some(next) = self.in_flight.first_entry() {
            if next.key().0 > self.time_ns {
                return;
            }
            let (thread, completion) = next.remove();
            let event = self.record(completion);
            self.threads.release(thread, event.kind == EventKind::Info);
            generator.update(&self.threads.context(self.time_ns), &event);
        }
    }

    /// Advances the clock to the next completion or to `wake_ns`, whichever is earlier.
    fn sleep_until(&mut self, wake_ns: Option<u64>) {
        let due_ns = self.in_flight.keys().next().map(|(due_ns, _)| *due_ns);
        self.time_ns = due_ns.into_iter().chain(wake_ns).min().unwrap_or(self.time_ns);
    }
}
