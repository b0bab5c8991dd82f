//! The `list-append` and `rw-register` workloads: transactions on a few shared keys.
//!
//! A transaction has one to four steps; one transaction in sixteen has up to sixteen steps. Each
//! step picks an active key uniformly, so fewer keys mean more contention. One transaction in four
//! is read-only; in the others, half of the steps are reads. To keep lists short, a key is replaced
//! with a new one after `ops_per_key` steps. Every key is read once more at the end.
//!
//! The function is `txn`. It is invoked with the steps, and returns the same steps, with the result
//! of each read filled in:
//!
//! | step | what it does | workload |
//! | --- | --- | --- |
//! | `["r" key nil]` | reads the key; nil if it does not exist | both |
//! | `["append" key value]` | appends the value to the list under the key | `list-append` |
//! | `["w" key value]` | writes the value to the key | `rw-register` |
//!
//! Values are unique per key, so a read identifies the transactions that it observed (Kingsbury and
//! Alvaro, "Elle: inferring isolation anomalies from experimental observations", VLDB 2020).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use labrys_history::Value;
use labrys_seed::Rng;
use rand::RngExt as _;

use super::{Update, Workload, WorkloadOptions};
use crate::Op;
use crate::generator::{GeneratorExt, from_fn, with_retries};

pub(crate) const LIST_APPEND: &str = "list-append";
pub(crate) const RW_REGISTER: &str = "rw-register";

const TXN: &str = "txn";
const MAX_STEPS: usize = 4;
const MAX_LONG_STEPS: usize = 16;
/// One in this many transactions may be long.
const LONG_ONE_IN: u32 = 16;
/// One in this many transactions is read-only.
const READ_ONLY_ONE_IN: u32 = 4;
/// Minimum number of active keys. With one key, every transaction would be a single-object
/// operation.
const MIN_KEYS: usize = 2;
/// Number of keys that each final transaction reads.
const KEYS_PER_FINAL_READ: usize = 10;

/// The kind of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Reads the key.
    Read,
    /// Appends an element to the key's list.
    Append,
    /// Overwrites the key.
    Write,
}

impl Action {
    const ALL: [Action; 3] = [Action::Read, Action::Append, Action::Write];

    fn name(self) -> &'static str {
        match self {
            Action::Read => "r",
            Action::Append => "append",
            Action::Write => "w",
        }
    }
}

/// A step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionStep {
    /// The kind of step.
    pub action: Action,
    /// The key that it accesses.
    pub key: Value,
    /// The value written or read.
    pub value: Value,
}

impl TransactionStep {
    /// Returns a read of `key`.
    pub fn read(key: Value) -> TransactionStep {
        TransactionStep { action: Action::Read, key, value: Value::Nil }
    }

    fn parse(step: &Value) -> Option<TransactionStep> {
        let [f, key, value] = step.as_sequence()? else { return None };
        let f = f.as_text()?;
        let action = Action::ALL.into_iter().find(|action| action.name() == f)?;
        Some(TransactionStep { action, key: key.clone(), value: value.clone() })
    }

    fn to_value(&self) -> Value {
        Value::vector(vec![Value::from(self.action.name()), self.key.clone(), self.value.clone()])
    }
}

/// Returns the steps of `op`, or `None` if it is not a transaction.
pub fn steps_of(op: &Op) -> Option<Vec<TransactionStep>> {
    if &*op.f == TXN { steps_in(&op.value) } else { None }
}

/// Parses the value of a `txn` event, or returns `None` if it is malformed.
pub fn steps_in(value: &Value) -> Option<Vec<TransactionStep>> {
    value.as_sequence()?.iter().map(TransactionStep::parse).collect()
}

/// Encodes `steps` as the value of an event.
pub fn value_of(steps: &[TransactionStep]) -> Value {
    Value::vector(steps.iter().map(TransactionStep::to_value).collect::<Vec<Value>>())
}

/// Returns the `txn` operation with these steps.
pub fn transaction(steps: &[TransactionStep]) -> Op {
    Op::new(TXN, value_of(steps))
}

/// Returns a transaction that only reads `key`.
pub(crate) fn read(key: Value) -> Op {
    transaction(&[TransactionStep::read(key)])
}

/// Returns the result of a transaction whose reads returned `seen`, in order.
pub fn completed(mut steps: Vec<TransactionStep>, seen: Vec<Value>) -> Value {
    let reads = steps.iter_mut().filter(|step| step.action == Action::Read);
    reads.zip(seen).for_each(|(step, value)| step.value = value);
    value_of(&steps)
}

pub(crate) fn list_append(options: &WorkloadOptions) -> Workload {
    let append = Update::Add(|key, number| one_step(Action::Append, key, number));
    build(LIST_APPEND, Action::Append, options).updating_old_keys(options, append)
}

pub(crate) fn rw_register(options: &WorkloadOptions) -> Workload {
    let overwrite =
        Update::Overwrite { read, write: |key, number, _| one_step(Action::Write, key, number) };
    build(RW_REGISTER, Action::Write, options).updating_old_keys(options, overwrite)
}

fn one_step(action: Action, key: Value, number: i64) -> Op {
    transaction(&[TransactionStep { action, key, value: Value::Int(number) }])
}

/// An append hides nothing, because the next read shows the whole list.
fn read_instead(op: Op, seen: &BTreeSet<Value>) -> Op {
    let Some(mut steps) = steps_of(&op) else { return op };
    for step in &mut steps {
        if step.action == Action::Write && !seen.contains(&step.key) {
            *step = TransactionStep::read(step.key.clone());
        }
    }
    transaction(&steps)
}

fn build(name: &str, write: Action, options: &WorkloadOptions) -> Workload {
    let used = options.key_counter();
    let generator = |_| {
        let mut keys = SharedKeys::new(write, options, Arc::clone(&used));
        let transactions = from_fn(options.seed.fork(name), move |rng| keys.next_transaction(rng));
        options.mind_outages(transactions.boxed(), read_instead)
    };
    options.workload(
        generator,
        with_retries(final_reads(options.used_keys(&used))).patience(options.recovery()).boxed(),
    )
}

struct ActiveKey {
    key: i64,
    steps: u64,
    written: i64,
}

/// The active keys, shared by all clients.
pub(crate) struct SharedKeys {
    /// The action used for writes.
    write: Action,
    keys: Vec<ActiveKey>,
    key_count: usize,
    /// Number of keys allocated so far.
    used: Arc<AtomicI64>,
    steps_per_key: u64,
}

impl SharedKeys {
    /// Prepares for `options.key_count` keys, but at least two. They are allocated at the first
    /// step, and counted in `used`.
    pub(crate) fn new(
        write: Action,
        options: &WorkloadOptions,
        used: Arc<AtomicI64>,
    ) -> SharedKeys {
        let key_count = options.key_count.max(MIN_KEYS);
        SharedKeys { write, keys: Vec::new(), key_count, used, steps_per_key: options.ops_per_key }
    }

    fn next_transaction(&mut self, rng: &mut Rng) -> Op {
        let max_steps =
            if rng.random_range(0..LONG_ONE_IN) == 0 { MAX_LONG_STEPS } else { MAX_STEPS };
        let only_reads = rng.random_range(0..READ_ONLY_ONE_IN) == 0;
        let count = rng.random_range(1..=max_steps);
        let steps: Vec<TransactionStep> = (0..count).map(|_| self.step(only_reads, rng)).collect();
        transaction(&steps)
    }

    /// Returns a read of a random key or, unless `only_reads`, possibly a write of a unique value.
    pub(crate) fn step(&mut self, only_reads: bool, rng: &mut Rng) -> TransactionStep {
        self.keys.resize_with(self.key_count, || next_key(&self.used));
        let position = rng.random_range(0..self.keys.len());
        let active = &mut self.keys[position];
        if active.steps >= self.steps_per_key {
            *active = next_key(&self.used);
        }
        active.steps += 1;
        let key = Value::Int(active.key);
        if only_reads || rng.random() {
            return TransactionStep::read(key);
        }
        active.written += 1;
        TransactionStep { action: self.write, key, value: Value::Int(active.written) }
    }
}

fn next_key(used: &AtomicI64) -> ActiveKey {
    ActiveKey { key: used.fetch_add(1, Ordering::SeqCst), steps: 0, written: 0 }
}

/// Returns transactions that together read all `keys`.
fn final_reads(mut keys: impl Iterator<Item = Value> + Send) -> impl Iterator<Item = Op> + Send {
    std::iter::from_fn(move || {
        let steps: Vec<TransactionStep> =
            keys.by_ref().take(KEYS_PER_FINAL_READ).map(TransactionStep::read).collect();
        (!steps.is_empty()).then(|| transaction(&steps))
    })
}
