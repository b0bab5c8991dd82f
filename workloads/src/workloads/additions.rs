//! The workloads `set`, `counter`, `queue` and `ids`: keys to which clients add. What is lost or added twice from a set or a counter shows in every
//! later read, at the latest in the one with which the run ends. What is still in a queue at the end is not checked.
//!
//! Groups of threads, each on a key of its own. A third of the operations reads a set or a counter; two thirds take an element out of a queue.
//! Identifiers are different: all clients get them from a few generators, which stay the same in the whole run, so that they go through all faults.
//!
//! Functions and values in the history:
//!
//! | f | invoked with | `ok` with |
//! | --- | --- | --- |
//! | `add` (set) | the element; none comes twice | the same |
//! | `increment` (counter) | 1 | the same |
//! | `read` | what the key holds if it does not exist: `[]` or 0 | what the key holds: all elements, or the number |
//! | `enqueue` (queue) | the element; none comes twice | the same |
//! | `dequeue` | nil | the oldest element, which is taken out; nil if there is none |
//! | `generate` (ids) | nil | an identifier that the key has not given before |
//!
//! The models have the names of the workloads; that of `ids` is `unique-ids`.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use labrys_history::Value;
use labrys_seed::Seed;
use rand::Rng as _;

use super::{Workload, WorkloadOptions, at_the_end};
use crate::Op;
use crate::generator::{GeneratorExt, from_fn, from_iter, mix_weighted, repeat};

pub(crate) const SET: &str = "set";
pub(crate) const COUNTER: &str = "counter";
pub(crate) const QUEUE: &str = "queue";
pub(crate) const IDS: &str = "ids";
/// The function that takes the oldest element out of a queue.
pub const DEQUEUE: &str = "dequeue";

/// An addition; reads are those of the register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Addition {
    /// This shall be one more element of what the key holds.
    Element(Value),
    /// The number that the key holds shall be greater by this.
    Number(i64),
    /// The client shall get an identifier that the key has not given before.
    Identifier,
}

impl Addition {
    /// What `op` asks for; `None` if it is no addition.
    pub fn parse(op: &Op) -> Option<Addition> {
        match &*op.f {
            "add" | "enqueue" => Some(Addition::Element(op.value.clone())),
            "increment" => op.value.as_int().map(Addition::Number),
            "generate" => Some(Addition::Identifier),
            _ => None,
        }
    }
}

pub(crate) fn set(options: &WorkloadOptions) -> Workload {
    let read = Op::new("read", Value::vector(Vec::<Value>::new()));
    build(SET, (1, read), |number| Op::new("add", Value::Int(number)), options)
}

pub(crate) fn counter(options: &WorkloadOptions) -> Workload {
    // Always the same number: which of several different ones make up a total is hard to say.
    build(COUNTER, (1, Op::new("read", Value::Int(0))), |_| Op::new("increment", Value::Int(1)), options)
}

pub(crate) fn queue(options: &WorkloadOptions) -> Workload {
    let take = Op::new(DEQUEUE, Value::Nil);
    build(QUEUE, (2, take), |number| Op::new("enqueue", Value::Int(number)), options)
}

pub(crate) fn ids(options: &WorkloadOptions) -> Workload {
    let generate = || Op::new("generate", Value::Nil);
    let count = i64::try_from(options.key_count).unwrap_or(i64::MAX);
    let generator =
        from_fn(options.seed.fork(IDS), move |rng| generate().on_key(Value::Int(rng.random_range(0..count))));
    let used = Arc::new(AtomicI64::new(count));
    let last = at_the_end(used, move |_| generate());
    Workload { generator: options.paced(generator), final_generator: Some(last) }
}

/// A workload in which `share` of three operations are `read`. `addition` makes the n-th addition to a key.
fn build(
    name: &str,
    (share, read): (u32, Op),
    addition: fn(i64) -> Op,
    options: &WorkloadOptions,
) -> Workload {
    let last = read.clone();
    let operations = move |_: &Value, seed: Seed| {
        let additions = from_iter((1..).map(addition)).boxed();
        mix_weighted(seed, vec![(share, repeat(read.clone()).boxed()), (3 - share, additions)]).boxed()
    };
    options.key_by_key(name, operations, move |_| last.clone())
}
