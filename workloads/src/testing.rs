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
    pub fn run(mut self, mut generator: impl Generator) -> Simulated {
        let mut threads = Threads::new(self.client_count, self.seed);
        // Pending completions, ordered by due time and then by invocation.
        let mut in_flight: BTreeMap<(u64, u64), (Thread, Event)> = BTreeMap::new();
        let mut events: Vec<Event> = Vec::new();
        let mut time_ns: u64 = 0;
        let mut taken: u64 = 0;
        let end = loop {
            while let Some(next) = in_flight.first_entry().filter(|next| next.key().0 <= time_ns) {
                let (thread, completion) = next.remove();
                let event = Event { index: events.len() as u64, time_ns, ..completion };
                threads.release(thread, event.kind == EventKind::Info);
                generator.update(&threads.context(time_ns), &event);
                events.push(event);
            }
            if taken >= self.operation_limit {
                break End::OperationLimit;
            }
            let context = threads.context(time_ns);
            let due_ns = in_flight.keys().next().map(|(due_ns, _)| *due_ns);
            match (generator.peek(&context), due_ns) {
                (Peek::At(at_ns), _) if at_ns <= time_ns => {
                    let invocation = generator.take(&context);
                    let reply = (self.reply)(time_ns, &invocation);
                    let (begin, completion) = events_of(&invocation, reply.outcome);
                    events.push(Event { index: events.len() as u64, time_ns, ..begin });
                    threads.occupy(invocation.thread);
                    taken += 1;
                    let due_ns = time_ns.saturating_add(reply.latency_ns);
                    in_flight.insert((due_ns, taken), (invocation.thread, completion));
                }
                (Peek::At(at_ns), _) => time_ns = at_ns.min(due_ns.unwrap_or(at_ns)),
                (Peek::Pending | Peek::Exhausted, Some(due_ns)) => time_ns = due_ns,
                (Peek::Pending, None) => break End::Stuck,
                (Peek::Exhausted, None) => break End::Exhausted,
            }
        };
        Simulated { events, end }
    }
}

/// Returns the invocation and the completion of an operation, without their indices and times.
fn events_of(invocation: &Invocation, outcome: Outcome) -> (Event, Event) {
    let mut begin = invocation.op.invocation(invocation.process.clone()).at(0, 0);
    let mut completion = outcome.completion(&begin).at(0, 0);
    if matches!(invocation.thread, Thread::Nemesis(_)) {
        (begin.kind, completion.kind) = (EventKind::Info, EventKind::Info);
    }
    (begin, completion)
}
