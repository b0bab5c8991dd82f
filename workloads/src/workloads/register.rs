//! The `register` workload: every key is a register that is read, written and compared-and-set.
//!
//! The generator is that of Jepsen's linearizable register: groups of threads, each on a key of its own for a bounded number
//! of operations and processes; in a group, half of the threads only read, so that reads go on while the others wait for
//! time-outs, and the others write (one in three) or compare-and-set (two in three).
//!
//! Functions and values in the history:
//!
//! | f | invoked with | `ok` with |
//! | --- | --- | --- |
//! | `read` | nil | what the key holds; nil if it does not exist |
//! | `write` | the value | the same |
//! | `cas` | `[expected new]` | the same |
//!
//! A `cas` that found another value than the expected one is `fail` with the error `:precondition-failed`; that is an
//! observation, and the checker uses it. Any other `fail` means only that nothing happened.
//!
//! Keys are 0, 1, 2, … in order of use, each from its own random stream, so that a key's operations depend on the completions
//! on that key only.

use std::collections::VecDeque;

use labrys_history::Value;
use labrys_seed::{Rng, Seed};
use rand::Rng as _;

use super::{Workload, WorkloadOptions, WrittenValues};
use crate::Op;
use crate::generator::{BoxGenerator, GeneratorExt, from_fn, mix_weighted, repeat, reserve};

/// The workload's name.
pub const NAME: &str = "register";
/// The error of a `cas` that found another value than the expected one.
pub const PRECONDITION_FAILED: &str = "precondition-failed";

/// An operation on a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegisterOp {
    /// What does the key hold?
    Read,
    /// The key shall hold this.
    Write(Value),
    /// If the key holds `expected`, it shall hold `new`.
    CompareAndSet {
        /// What it must hold; nil: it must not exist.
        expected: Value,
        /// What it shall hold then.
        new: Value,
    },
}

impl RegisterOp {
    /// What `op` asks for; `None` if it is not an operation on a register.
    pub fn parse(op: &Op) -> Option<RegisterOp> {
        match (&*op.f, &op.value) {
            ("read", _) => Some(RegisterOp::Read),
            ("write", value) => Some(RegisterOp::Write(value.clone())),
            ("cas", pair) => match pair.as_sequence()? {
                [expected, new] => {
                    Some(RegisterOp::CompareAndSet { expected: expected.clone(), new: new.clone() })
                }
                _ => None,
            },
            _ => None,
        }
    }
}

pub(crate) fn build(options: &WorkloadOptions) -> Workload {
    let readers = options.threads_per_key() / 2;
    let (values, compare_and_set) = (options.values, options.compare_and_set);
    let updates = move || Updates { values, compare_and_set, written: 0, recent: VecDeque::new() };
    options.key_by_key(NAME, move |_, seed| operations(readers, updates(), seed), |_| read())
}

/// What does the key hold?
pub(crate) fn read() -> Op {
    Op::new("read", Value::Nil)
}

/// Endless operations on one key.
fn operations(readers: usize, mut updates: Updates, seed: Seed) -> BoxGenerator {
    let updates = from_fn(seed.fork("updates"), move |rng| updates.next(rng)).boxed();
    if readers == 0 {
        // One thread must do both. As many reads as writes, and twice as many compare-and-sets.
        return mix_weighted(seed.fork("mix"), vec![(1, repeat(read()).boxed()), (3, updates)]).boxed();
    }
    reserve(vec![(readers, repeat(read()).boxed())], updates).boxed()
}

/// Makes writes and compare-and-sets.
struct Updates {
    values: WrittenValues,
    compare_and_set: bool,
    written: i64,
    /// The last few values that were asked to be written: what a compare-and-set may expect, if values are unique.
    recent: VecDeque<i64>,
}

impl Updates {
    const RECENT: usize = 4;

    fn next(&mut self, rng: &mut Rng) -> Op {
        let is_write = rng.random_range(0..3) == 0 || !self.compare_and_set;
        let expected = if is_write { None } else { self.expected(rng) };
        let new = Value::Int(self.fresh(rng));
        match expected {
            Some(expected) => Op::new("cas", Value::vector(vec![expected, new])),
            None => Op::new("write", new),
        }
    }

    fn fresh(&mut self, rng: &mut Rng) -> i64 {
        match self.values {
            WrittenValues::Below(bound) => i64::from(rng.random_range(0..bound.max(1))),
            WrittenValues::Unique => {
                let value = self.written;
                self.written += 1;
                self.recent.push_back(value);
                if self.recent.len() > Self::RECENT {
                    self.recent.pop_front();
                }
                value
            }
        }
    }

    /// `None`, if nothing was written yet. A missing key is not expected: that needs another command of most systems.
    fn expected(&mut self, rng: &mut Rng) -> Option<Value> {
        let expected = match self.values {
            WrittenValues::Below(bound) => i64::from(rng.random_range(0..bound.max(1))),
            WrittenValues::Unique if self.recent.is_empty() => return None,
            WrittenValues::Unique => self.recent[rng.random_range(0..self.recent.len())],
        };
        Some(Value::Int(expected))
    }
}
