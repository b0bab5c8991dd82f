//! The workloads `list-append` and `rw-register`: transactions on a few keys that all clients share.
//!
//! A transaction has one to four steps; one in sixteen has up to sixteen. Each step accesses one of the keys in use, each with the same
//! probability: the fewer there are, the more transactions meet. One transaction in four only reads; in the others half of the steps do.
//! After a number of steps a new key replaces a key, so that lists stay short. At the end every key is read once more.
//!
//! The function in the history is `txn`. It is invoked with the steps, and `ok` with the same steps and what they have read:
//!
//! | step | what it does | workload |
//! | --- | --- | --- |
//! | `["r" key nil]` | reads the key; nil if it does not exist | both |
//! | `["append" key value]` | appends the value to the list under the key | `list-append` |
//! | `["w" key value]` | writes the value to the key | `rw-register` |
//!
//! Each value is written once under its key, so a read names the transactions whose effects it shows (Kingsbury and Alvaro, "Elle: inferring
//! isolation anomalies from experimental observations", VLDB 2020).

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use labrys_history::Value;
use labrys_seed::Rng;
use rand::Rng as _;

use super::{LAST_ATTEMPTS, Workload, WorkloadOptions};
use crate::Op;
use crate::generator::{
    BoxGenerator, GeneratorExt, clients as on_clients, cycle, each_thread, from_fn, from_iter, repeat,
};

pub(crate) const LIST_APPEND: &str = "list-append";
pub(crate) const RW_REGISTER: &str = "rw-register";

/// The function of a transaction.
const TXN: &str = "txn";
const USUAL_STEPS: usize = 4;
const LONG_STEPS: usize = 16;
/// One transaction in so many may be long.
const LONG_ONE_IN: u32 = 16;
/// One transaction in so many only reads.
const READ_ONLY_ONE_IN: u32 = 4;
/// Fewest keys in use. With one key, each transaction would be an operation on a single object.
const FEWEST_KEYS: usize = 2;
/// So many keys are read by one transaction at the end.
const KEYS_PER_FINAL_READ: i64 = 10;

/// What a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// What does the key hold?
    Read,
    /// The list under the key gets one more element.
    Append,
    /// The key shall hold this.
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
pub struct Step {
    /// What it does.
    pub action: Action,
    /// With which key.
    pub key: Value,
    /// What it writes, or has read.
    pub value: Value,
}

impl Step {
    /// A read of `key`.
    pub fn read(key: Value) -> Step {
        Step { action: Action::Read, key, value: Value::Nil }
    }

    fn parse(step: &Value) -> Option<Step> {
        let [f, key, value] = step.as_sequence()? else { return None };
        let f = f.as_text()?;
        let action = Action::ALL.into_iter().find(|action| action.name() == f)?;
        Some(Step { action, key: key.clone(), value: value.clone() })
    }

    fn to_value(&self) -> Value {
        Value::vector(vec![Value::from(self.action.name()), self.key.clone(), self.value.clone()])
    }
}

/// The steps of the transaction that `op` asks for; `None` if it is not a transaction.
pub fn steps_of(op: &Op) -> Option<Vec<Step>> {
    if &*op.f == TXN { steps_in(&op.value) } else { None }
}

/// The steps that the value of an event of a transaction has; `None` if it has something else.
pub fn steps_in(value: &Value) -> Option<Vec<Step>> {
    value.as_sequence()?.iter().map(Step::parse).collect()
}

/// The steps as the value of an event.
pub fn value_of(steps: &[Step]) -> Value {
    Value::vector(steps.iter().map(Step::to_value).collect::<Vec<Value>>())
}

/// The operation with these steps.
pub fn transaction(steps: &[Step]) -> Op {
    Op::new(TXN, value_of(steps))
}

/// What a transaction is `ok` with whose reads have returned `seen`, in their order.
pub fn completed(mut steps: Vec<Step>, seen: Vec<Value>) -> Value {
    let reads = steps.iter_mut().filter(|step| step.action == Action::Read);
    reads.zip(seen).for_each(|(step, value)| step.value = value);
    value_of(&steps)
}

pub(crate) fn list_append(options: &WorkloadOptions) -> Workload {
    build(LIST_APPEND, Action::Append, options)
}

pub(crate) fn rw_register(options: &WorkloadOptions) -> Workload {
    build(RW_REGISTER, Action::Write, options)
}

fn build(name: &str, write: Action, options: &WorkloadOptions) -> Workload {
    let used = Arc::new(AtomicI64::new(0));
    let mut keys = SharedKeys::new(write, options, Arc::clone(&used));
    let generator = from_fn(options.seed.fork(name), move |rng| keys.next_transaction(rng));
    Workload { generator: options.paced(generator), final_generator: Some(final_reads(used)) }
}

struct InUse {
    key: i64,
    steps: u64,
    written: i64,
}

/// The keys that all clients use, and what they do to them.
pub(crate) struct SharedKeys {
    /// How they change a key.
    write: Action,
    keys: Vec<InUse>,
    /// The number of keys that are or were in use.
    used: Arc<AtomicI64>,
    steps_per_key: u64,
}

impl SharedKeys {
    /// As many keys as the options say, but at least two. `used` becomes the number of keys that are or were in use.
    pub(crate) fn new(write: Action, options: &WorkloadOptions, used: Arc<AtomicI64>) -> SharedKeys {
        let keys = (0..options.key_count.max(FEWEST_KEYS)).map(|_| next_key(&used)).collect();
        SharedKeys { write, keys, used, steps_per_key: options.ops_per_key }
    }

    fn next_transaction(&mut self, rng: &mut Rng) -> Op {
        let most = if rng.random_range(0..LONG_ONE_IN) == 0 { LONG_STEPS } else { USUAL_STEPS };
        let only_reads = rng.random_range(0..READ_ONLY_ONE_IN) == 0;
        let count = rng.random_range(1..=most);
        let steps: Vec<Step> = (0..count).map(|_| self.step(only_reads, rng)).collect();
        transaction(&steps)
    }

    /// A read of one of the keys or, if it may be one, a write of a value that no other one writes there.
    pub(crate) fn step(&mut self, only_reads: bool, rng: &mut Rng) -> Step {
        let position = rng.random_range(0..self.keys.len());
        let in_use = &mut self.keys[position];
        if in_use.steps >= self.steps_per_key {
            *in_use = next_key(&self.used);
        }
        in_use.steps += 1;
        let key = Value::Int(in_use.key);
        if only_reads || rng.random() {
            return Step::read(key);
        }
        in_use.written += 1;
        Step { action: self.write, key, value: Value::Int(in_use.written) }
    }
}

fn next_key(used: &AtomicI64) -> InUse {
    InUse { key: used.fetch_add(1, Ordering::SeqCst), steps: 0, written: 0 }
}

/// Reads of all keys that were used, some by each transaction, which is tried a few times until it is `ok`.
fn final_reads(used: Arc<AtomicI64>) -> BoxGenerator {
    let read = Arc::new(AtomicI64::new(0));
    let on_thread = move |_| {
        let (used, read) = (Arc::clone(&used), Arc::clone(&read));
        let next = move |_| {
            let first = read.fetch_add(KEYS_PER_FINAL_READ, Ordering::SeqCst);
            let end = used.load(Ordering::SeqCst).min(first + KEYS_PER_FINAL_READ);
            let steps: Vec<Step> = (first..end).map(|key| Step::read(Value::Int(key))).collect();
            match steps.is_empty() {
                true => from_iter([]).boxed(),
                false => repeat(transaction(&steps)).until_ok().limit(LAST_ATTEMPTS).boxed(),
            }
        };
        cycle(next).boxed()
    };
    on_clients(each_thread(on_thread)).boxed()
}
