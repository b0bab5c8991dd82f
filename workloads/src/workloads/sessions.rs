//! The `sessions` workload: reads and writes of a few shared keys, for systems whose reads may be
//! stale.
//!
//! Every process is a session. With few keys, a session soon reads a key that it has written or
//! read before. Half of the operations are writes. A key is replaced with a new one after
//! `ops_per_key` operations. Every key is read once more at the end.
//!
//! The operations are the `read` and `write` of the `register` workload. Values are unique per key,
//! so a read identifies the write that it saw.
//!
//! Checked against the guarantee given by `--consistency`; see Terry et al., "Session guarantees
//! for weakly consistent replicated data", PDIS 1994.

use std::collections::BTreeSet;
use std::sync::Arc;

use labrys_history::Value;

use super::{Workload, WorkloadOptions};
use crate::Op;
use crate::generator::{GeneratorExt, from_fn};
use crate::register::{OVERWRITE, read};
use crate::transactions::{Action, SharedKeys, TransactionStep};

/// The workload's name.
pub const NAME: &str = "sessions";

fn read_instead(op: Op, seen: &BTreeSet<Value>) -> Op {
    match &op.key {
        Some(key) if !seen.contains(key) => read().on_key(key.clone()),
        _ => op,
    }
}

pub(crate) fn build(options: &WorkloadOptions) -> Workload {
    let used = options.key_counter();
    let generator = |_| {
        let mut keys = SharedKeys::new(Action::Write, options, Arc::clone(&used));
        let operations =
            from_fn(options.seed.fork(NAME), move |rng| operation(keys.step(false, rng)));
        options.mind_outages(operations.boxed(), read_instead)
    };
    options
        .workload(generator, options.final_reads(&used, |_| read()))
        .updating_old_keys(options, OVERWRITE)
}

/// Converts a transaction step into a register operation.
fn operation(TransactionStep { action, key, value }: TransactionStep) -> Op {
    let op = if action == Action::Read { read() } else { Op::new("write", value) };
    op.on_key(key)
}
