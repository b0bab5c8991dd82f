//! The `set`, `counter` and `queue` workloads for systems that promise only eventual consistency or
//! at-least-once delivery.
//!
//! The operations are those of [`additions`](super::additions). The final phase has two parts:
//!
//! 1. Each key is read through every node until the result includes everything that was
//!    acknowledged or that another read has returned. For a queue, clients dequeue until it is
//!    drained. The whole pass is repeated as long as it reveals something new, for at most
//!    [`WorkloadOptions::recovery_ms`].
//! 2. Each key gets one more read, or one more dequeue, through every node. These operations have
//!    the field `final`, and the checkers require them to be up to date.
//!
//! Half of the queues get no dequeues before the final phase, so they hold elements during every
//! fault. This also makes losses easier to prove: every dequeue with an unknown outcome can explain
//! one missing element, and these queues have no such dequeues from the main phase.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use labrys_history::{Event, EventKind, Value};
use labrys_seed::Seed;

use super::additions::{self, COUNTER, DEQUEUE, QUEUE, SET};
use super::{Round, Update, Workload, WorkloadOptions};
use crate::Op;
use crate::generator::{
    BoxGenerator, GeneratorExt, Next, Thread, cycle, each_thread, from_iter, in_sequence, phases,
    with_retries,
};
use crate::shared::Shared;

/// The field that marks an operation in the second part of the final phase.
const FINAL: &str = "final";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn set(options: &WorkloadOptions) -> Workload {
    build(SET, additions::read_set(), additions::ADD, additions::on_set, options)
}

pub(crate) fn counter(options: &WorkloadOptions) -> Workload {
    build(COUNTER, additions::read_counter(), additions::INCREMENT, additions::on_counter, options)
}

pub(crate) fn queue(options: &WorkloadOptions) -> Workload {
    let operations = |key: &Value, seed, round| {
        if round == Round::Main && key.as_int().unwrap_or(0) % 2 == 0 {
            from_iter((1..).map(additions::enqueue)).boxed()
        } else {
            additions::mix(seed, (1, additions::dequeue()), additions::enqueue)
        }
    };
    build(QUEUE, additions::dequeue(), additions::ENQUEUE, operations, options)
}

fn build(
    name: &str,
    read: Op,
    update: Update,
    operations: fn(&Value, Seed, Round) -> BoxGenerator,
    options: &WorkloadOptions,
) -> Workload {
    let keys = Arc::default();
    let nodes = options.nodes.clamp(1, options.concurrency);
    let last = FinalPhase {
        read,
        keys: Arc::clone(&keys),
        nodes,
        groups: options.concurrency / nodes,
        recovery_ns: options.recovery_ms.saturating_mul(1_000_000),
        learned: Shared::default(),
    };
    let Workload { generator, prolonged, again, old_keys, final_generator } = options
        .workload(options.on_keys(name, &keys, operations), last.clone().generator())
        .updating_old_keys(options, update);
    let recorded = |generator: BoxGenerator| {
        let last = last.clone();
        generator.inspect(move |event| last.record(event)).boxed()
    };
    Workload {
        generator: recorded(generator),
        prolonged: recorded(prolonged),
        again: recorded(again),
        old_keys: recorded(old_keys),
        final_generator: recorded(final_generator),
    }
}

/// What the clients have learned about one key.
#[derive(Default)]
struct Known {
    /// Elements that were added to a set or read from it, or that were dequeued.
    seen: BTreeSet<Value>,
    /// Acknowledged elements of a queue that were not dequeued yet.
    queued: BTreeSet<Value>,
    unknown_dequeues: usize,
    increments: i64,
    highest_read: i64,
}

impl Known {
    fn record(&mut self, event: &Event) {
        match (event.kind, &*event.f, &event.value) {
            (EventKind::Info, DEQUEUE, _) => self.unknown_dequeues += 1,
            (EventKind::Invoke | EventKind::Fail | EventKind::Info, ..) | (_, _, Value::Nil) => {}
            (_, "increment", _) => self.increments += 1,
            (_, "read", Value::Int(total)) => self.highest_read = self.highest_read.max(*total),
            (_, "read", elements) => {
                self.seen.extend(elements.as_sequence().unwrap_or_default().iter().cloned())
            }
            (_, "enqueue", element) => {
                if !self.seen.contains(element) {
                    self.queued.insert(element.clone());
                }
            }
            (_, _, element) => {
                self.queued.remove(element);
                self.seen.insert(element.clone());
            }
        }
    }

    /// Returns a number that grows whenever something new is learned.
    fn progress(&self) -> i128 {
        self.seen.len() as i128 + i128::from(self.increments.max(self.highest_read))
    }

    /// Returns whether a successful read or dequeue shows that its node has caught up. The event
    /// must already have been recorded.
    fn is_caught_up(&self, event: &Event) -> bool {
        match (&*event.f, &event.value) {
            (DEQUEUE, element) => element.is_nil() && self.queued.len() <= self.unknown_dequeues,
            (_, Value::Int(total)) => *total >= self.increments.max(self.highest_read),
            (_, elements) => elements.as_sequence().unwrap_or_default().len() >= self.seen.len(),
        }
    }
}

#[derive(Default)]
struct Learned {
    by_key: BTreeMap<i64, Known>,
    /// When the final phase stops waiting for the system to converge. Set by its first operation.
    /// The wait restarts whenever an acknowledged element is dequeued for the first time, so that
    /// there is time to drain a long queue.
    deadline_ns: Option<u64>,
    is_overdue: bool,
}

#[derive(Clone)]
struct FinalPhase {
    read: Op,
    /// The number of keys that were used.
    keys: Arc<AtomicI64>,
    /// Thread `t` uses node `t % nodes`, so each group of `nodes` consecutive threads reaches them
    /// all.
    nodes: usize,
    groups: usize,
    recovery_ns: u64,
    learned: Shared<Learned>,
}

impl FinalPhase {
    fn record(&self, event: &Event) {
        let mut learned = self.learned.lock();
        let known = learned
            .by_key
            .entry(event.key.as_ref().and_then(Value::as_int).unwrap_or(0))
            .or_default();
        let queued = known.queued.len();
        known.record(event);
        if known.queued.len() < queued {
            learned.deadline_ns = None;
        }
    }

    fn generator(self) -> BoxGenerator {
        let this = self.clone();
        let mut last_progress = None;
        let rounds = cycle(move |_| {
            let (progress, is_overdue) = {
                let learned = this.learned.lock();
                (learned.by_key.values().map(Known::progress).sum::<i128>(), learned.is_overdue)
            };
            let is_settled = last_progress.replace(progress) == Some(progress);
            if is_settled || is_overdue {
                from_iter([]).boxed()
            } else {
                this.on_each_thread(FinalPhase::settle)
            }
        });
        phases(vec![rounds.boxed(), self.on_each_thread(FinalPhase::confirm)]).boxed()
    }

    /// Divides the keys among the groups, and runs `make` on every thread with the keys of its
    /// group.
    fn on_each_thread(&self, make: fn(FinalPhase, Vec<i64>) -> BoxGenerator) -> BoxGenerator {
        let this = self.clone();
        let of_thread = move |thread| {
            let group =
                if let Thread::Client(number) = thread { number / this.nodes } else { this.groups };
            let keys = (0..this.keys.load(Ordering::SeqCst))
                .filter(|key| *key as usize % this.groups == group);
            make(this.clone(), keys.collect())
        };
        each_thread(of_thread).boxed()
    }

    fn settle(self, mut keys: Vec<i64>) -> BoxGenerator {
        let next = move |now_ns: u64, previous: Option<&Event>| {
            let mut learned = self.learned.lock();
            learned.is_overdue |= now_ns
                >= *learned.deadline_ns.get_or_insert(now_ns.saturating_add(self.recovery_ns));
            if let Some((event, key)) = previous.zip(keys.last()) {
                let is_ok = event.kind == EventKind::Ok;
                if is_ok && learned.by_key.entry(*key).or_default().is_caught_up(event) {
                    keys.pop();
                } else if !(is_ok && *event.f == *DEQUEUE && !event.value.is_nil()) {
                    // Try the other keys meanwhile.
                    keys.rotate_right(1);
                    return Next::Wait(POLL_INTERVAL);
                }
            }
            match keys.last() {
                Some(&key) if !learned.is_overdue => {
                    Next::Run(self.read.clone().on_key(Value::Int(key)))
                }
                _ => Next::Done,
            }
        };
        in_sequence(next).boxed()
    }

    fn confirm(self, keys: Vec<i64>) -> BoxGenerator {
        let read = self.read.with_field(FINAL, Value::Bool(true));
        let reads = keys.into_iter().map(move |key| read.clone().on_key(Value::Int(key)));
        with_retries(reads).patience(Duration::from_nanos(self.recovery_ns)).boxed()
    }
}
