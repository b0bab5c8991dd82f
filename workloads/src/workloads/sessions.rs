//! The `sessions` workload: reads and writes of a few keys that all clients use, for systems whose reads may be stale.
//!
//! Every process is a session. It accesses the keys in turn with the others, so it soon reads what it has written or has seen before, often right
//! after it. Half of the operations write. After a number of operations a new key replaces a key. At the end every key is read once more.
//!
//! The operations are `read` and `write` of the workload `register`. Each value is written once under its key, so a read names the write that it
//! shows.
//!
//! What is checked are the session guarantees (Terry et al., "Session guarantees for weakly consistent replicated data", PDIS 1994), or what else is
//! asked for.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use super::{Workload, WorkloadOptions, at_the_end};
use crate::Op;
use crate::generator::from_fn;
use crate::register::read;
use crate::transactions::{Action, SharedKeys, Step};

/// The workload's name.
pub const NAME: &str = "sessions";

pub(crate) fn build(options: &WorkloadOptions) -> Workload {
    let used = Arc::new(AtomicI64::new(0));
    let mut keys = SharedKeys::new(Action::Write, options, Arc::clone(&used));
    let generator = from_fn(options.seed.fork(NAME), move |rng| operation(keys.step(false, rng)));
    Workload { generator: options.paced(generator), final_generator: Some(at_the_end(used, |_| read())) }
}

/// The operation that does this.
fn operation(Step { action, key, value }: Step) -> Op {
    let op = if action == Action::Read { read() } else { Op::new("write", value) };
    op.on_key(key)
}
