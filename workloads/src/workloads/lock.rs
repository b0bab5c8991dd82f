//! The `lock` workload: keys that only the holder of a lock may write, and clients that go on writing when they have lost it.
//!
//! Groups of threads, each on a key of its own. The lock of a key is acquired for half a second to two seconds. It is seldom released, so mostly it
//! ends by itself. Three in four writes are made with the newest token, the others with one of the two before it: as by a holder that was
//! paused, and does not know that it has lost the lock.
//!
//! Functions and values in the history:
//!
//! | f | invoked with | `ok` with |
//! | --- | --- | --- |
//! | `acquire` | how long the lock lasts at most, in milliseconds | the acquisition's token |
//! | `write-if-held` | `[token value]` | the same |
//! | `release` | the token | the same |
//! | `read` | nil | what the key holds; nil if it does not exist |
//!
//! The model is `fenced-register`: each acquisition has a greater token than all before, and no write succeeds with a token that is not the
//! greatest.

use labrys_history::{Event, EventKind, Value};
use labrys_seed::{Rng, Seed};
use rand::Rng as _;

use super::{Workload, WorkloadOptions};
use crate::Op;
use crate::generator::{Context, Generator, GeneratorExt, Invocation, Peek, assign, when_free};
use crate::register::read;

/// The name of the workload.
pub const NAME: &str = "lock";
/// The error of an `acquire` while another client holds the lock.
pub const HELD: &str = "held";
/// The error of an operation with a token that does not hold the lock (any more).
pub const NOT_HOLDER: &str = "not-holder";

/// How long an acquisition lasts, in milliseconds.
const TTL_MS: (i64, i64) = (500, 2_000);
/// So many of the latest tokens are used.
const TOKENS: usize = 3;

/// An operation on a lock and the key behind it; reads are those of the register.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the table above has them")]
pub enum LockOp {
    /// The lock shall be the client's.
    Acquire { ttl_ms: u64 },
    /// The key shall hold this, if the lock is held with this token.
    Write { token: u64, value: Value },
    /// The lock shall be free.
    Release { token: u64 },
}

impl LockOp {
    /// What `op` asks for; `None` if it is not an operation on a lock.
    pub fn parse(op: &Op) -> Option<LockOp> {
        let number = |value: &Value| u64::try_from(value.as_int()?).ok();
        match &*op.f {
            "acquire" => Some(LockOp::Acquire { ttl_ms: number(&op.value)? }),
            "write-if-held" => match op.value.as_sequence()? {
                [token, value] => Some(LockOp::Write { token: number(token)?, value: value.clone() }),
                _ => None,
            },
            "release" => Some(LockOp::Release { token: number(&op.value)? }),
            _ => None,
        }
    }
}

pub(crate) fn build(options: &WorkloadOptions) -> Workload {
    options.key_by_key(NAME, |_, seed| Holders::new(seed).boxed(), |_| read())
}

/// Those who hold the lock of a key, or held it.
struct Holders {
    rng: Rng,
    /// The latest tokens, the newest one last.
    tokens: Vec<Value>,
    /// What was written last: no value twice.
    written: i64,
}

impl Holders {
    fn new(seed: Seed) -> Holders {
        Holders { rng: seed.rng(), tokens: Vec::new(), written: 0 }
    }

    fn next_op(&mut self) -> Op {
        let lot = self.rng.random_range(0..50);
        match self.tokens.last() {
            _ if lot < 12 => read(),
            Some(newest) if lot == 12 => Op::new("release", newest.clone()),
            Some(newest) if lot < 40 => {
                let is_late = self.rng.random_range(0..4) == 0;
                let position = self.rng.random_range(0..self.tokens.len());
                let token = if is_late { self.tokens[position].clone() } else { newest.clone() };
                self.written += 1;
                Op::new("write-if-held", Value::vector(vec![token, Value::Int(self.written)]))
            }
            _ => Op::new("acquire", Value::Int(self.rng.random_range(TTL_MS.0..=TTL_MS.1))),
        }
    }
}

impl Generator for Holders {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        when_free(context)
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        assign(context, self.next_op())
    }

    fn update(&mut self, _: &Context<'_>, event: &Event) {
        if &*event.f == "acquire" && event.kind == EventKind::Ok {
            self.tokens.push(event.value.clone());
            if self.tokens.len() > TOKENS {
                self.tokens.remove(0);
            }
        }
    }
}
