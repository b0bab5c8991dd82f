//! The `write-skew` workload: several clients insert a row under the same key, each only if there is none. One of them may succeed.
//!
//! Groups of threads, each on a key of its own. Under a key there are two to four insertions, one right after the other, and then the group goes on
//! to the next key. A client asks for *all* rows under the key, and not for those that it knows. So the system must notice a row that did not exist
//! when the client asked: a phantom. Transactions that read single keys, as those of `list-append` do, never need that.
//!
//! | f | invoked with | `ok` with |
//! | --- | --- | --- |
//! | `insert` | `[row nil]` or `[nil row]`, where `row` is a number from 1 to 4 that no other insertion under the key has | the same |
//!
//! An insertion that found a row is `fail` with the error `:not-empty`.
//!
//! The specification is `write-skew`: one insertion under each key is `ok`, at most. It is Jepsen's `adya`, after Adya's anomaly G2. Snapshot
//! isolation allows it.

use labrys_history::Value;
use labrys_seed::Seed;
use rand::Rng as _;

use super::{Workload, WorkloadOptions};
use crate::Op;
use crate::generator::{GeneratorExt, from_iter};

pub(crate) const NAME: &str = "write-skew";
/// The error of an insertion that found a row.
pub const NOT_EMPTY: &str = "not-empty";

const INSERT: &str = "insert";
/// Fewest and most insertions under a key.
const INSERTIONS: (i64, i64) = (2, 4);

/// The number of the row that `op` inserts if its key has none; `None` if it is no insertion.
pub fn row_of(op: &Op) -> Option<i64> {
    let rows = op.value.as_sequence().filter(|_| &*op.f == INSERT)?;
    rows.iter().find_map(Value::as_int)
}

pub(crate) fn build(options: &WorkloadOptions) -> Workload {
    let insertions = |_: &Value, seed: Seed| {
        let count = seed.rng().random_range(INSERTIONS.0..=INSERTIONS.1);
        from_iter((1..=count).map(insertion)).boxed()
    };
    let workload = options.key_by_key(NAME, insertions, |_| insertion(1));
    // At the end, all keys have rows: nothing would be `ok`.
    Workload { final_generator: None, ..workload }
}

fn insertion(row: i64) -> Op {
    let pair = if row % 2 == 1 { [Value::Int(row), Value::Nil] } else { [Value::Nil, Value::Int(row)] };
    Op::new(INSERT, Value::vector(pair.to_vec()))
}
