//! Shared test helpers.

use std::collections::BTreeMap;

use labrys_history::{Event, Process, Text, Value};
use labrys_seed::Seed;
use labrys_workloads::WorkloadOptions;
use labrys_workloads::clients::in_memory::{Breakage, InMemory};
use labrys_workloads::generator::{BoxGenerator, GeneratorExt, Invocation, from_iter, repeat};
use labrys_workloads::testing::{Reply, Simulated, Simulation};
use labrys_workloads::{Op, Workload};

pub const MILLISECOND_NS: u64 = 1_000_000;

/// Repeats the operation `f` forever.
pub fn forever(f: &str) -> BoxGenerator {
    repeat(Op::new(f, Value::Nil)).boxed()
}

/// Operations `f 0`, `f 1`, … `f count-1`.
pub fn numbered(f: &str, count: i64) -> BoxGenerator {
    let f: Text = f.into();
    from_iter((0..count).map(move |number| Op::new(f.clone(), Value::Int(number)))).boxed()
}

/// Functions of the invocations, in order.
pub fn functions(simulated: &Simulated) -> Vec<String> {
    simulated.invocations().map(|event| event.f.to_string()).collect()
}

/// Times of the invocations in milliseconds.
pub fn times_ms(simulated: &Simulated) -> Vec<u64> {
    simulated.invocations().map(|event| event.time_ns / MILLISECOND_NS).collect()
}

/// Number of invocations of `f`.
pub fn count(simulated: &Simulated, f: &str) -> usize {
    simulated.invocations().filter(|event| *event.f == *f).count()
}

/// Returns the integer key of `event`.
pub fn key_of(event: &Event) -> i64 {
    event.key.as_ref().and_then(Value::as_int).expect("every operation has a key")
}

/// Events by key, in order.
pub fn by_key<'e>(events: impl IntoIterator<Item = &'e Event>) -> BTreeMap<i64, Vec<&'e Event>> {
    let mut keys: BTreeMap<i64, Vec<&Event>> = BTreeMap::new();
    for event in events {
        keys.entry(key_of(event)).or_default().push(event);
    }
    keys
}

/// Returns the client thread that produced `event` in a simulation with `client_count` threads, or
/// `None` for the nemesis.
pub fn thread(event: &Event, client_count: u64) -> Option<u64> {
    match event.process {
        Process::Client(number) => Some(number % client_count),
        Process::Named(_) => None,
    }
}

/// Builds a workload, panicking on invalid options.
pub fn build(workload: &str, options: &WorkloadOptions) -> Workload {
    labrys_workloads::build(workload, options).expect("valid options")
}

/// Runs a workload in which every operation succeeds.
pub fn run(workload: &str, options: &WorkloadOptions) -> Simulated {
    Simulation::new(options.concurrency).seed(options.seed).run(build(workload, options).generator)
}

/// Replies `fail`, then `info`, then `ok` to repeats of the same operation.
pub fn ok_at_the_third_attempt() -> impl FnMut(&Invocation) -> Reply {
    let mut attempts: BTreeMap<String, u64> = BTreeMap::new();
    move |invocation| {
        let attempt = attempts.entry(format!("{:?}", invocation.op)).or_default();
        *attempt += 1;
        match *attempt {
            1 => Reply::fail(1),
            2 => Reply::info(1),
            _ => Reply::ok(&invocation.op, 1),
        }
    }
}

/// Executes `op` on `map` with a latency of 1 ms.
pub fn reply(map: &InMemory, op: &Op) -> Reply {
    Reply { latency_ns: MILLISECOND_NS, outcome: map.perform(op) }
}

/// Runs a workload against a correct map for one second. Returns the results of the main phase and
/// of the final phase.
pub fn run_on_map(workload: &str) -> (Simulated, Simulated) {
    let options =
        WorkloadOptions { time_limit_ms: 1_000, seed: Seed(1), ..WorkloadOptions::default() };
    let Workload { generator, final_generator, .. } = build(workload, &options);
    let map = InMemory::new(Breakage::None);
    let run = |generator: BoxGenerator| {
        let map = map.clone();
        Simulation::new(options.concurrency)
            .reply(move |invocation| reply(&map, &invocation.op))
            .run(generator)
    };
    (run(generator), run(final_generator))
}
