//! The `long-fork` checker. A transaction either writes one key or reads several, and each key is
//! written only once. All reads must agree on the order of the writes. A long fork is one read that
//! sees x but not y, and another that sees y but not x. Parallel snapshot isolation allows it;
//! snapshot isolation does not.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `txn [[:w k v]]` | any | sets `k` |
//! | `txn [[:r k nil] [:r l nil] …]` | `ok [[:r k v] [:r l nil] …]` | `k` was set and `l` was not |
//!
//! The function may also be `read` or `write`. Reads may cover different keys, so a fork can
//! involve more than two reads: for example, one sees x but not y, one y but not z, and one z but
//! not x. The `rw-register` model reports the same anomaly as `G-nonadjacent-item` if the history
//! contains the writes. O(n) on a valid history, where n counts the keys of all reads.

use labrys_history::{MicroOp, Operation, Value};
use rustc_hash::FxHashMap;

use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Property, Texts, Time,
};
use crate::builtin::transactions::shortest_cycles;
use crate::builtin::violations::Violations;
use crate::types::checker::CheckError;
use crate::types::initial::Initial;
use crate::types::verdict::Anomaly;

pub(crate) static LONG_FORK: Declaration = Declaration {
    name: "long-fork",
    description: "transactions that write one key or read several: all see the writes in one order",
    functions: &[Function::call(&["txn", "read", "write"])],
    fields: &[],
    keys: Keys::InArguments,
    initial: InitialValue::None,
    inference: Inference::Refused,
    time: Time::Ignored,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::Never,
    property: Property::Workload { check, implied_by: None },
    not_checked: &[],
};

/// Returns the keys and results of a read-only transaction, or `None` for any other.
fn reads_of(transaction: &Value) -> Option<Vec<(&Value, &Value)>> {
    MicroOp::all_in(transaction)
        .map(|step| (step.f == "r").then_some((step.key, step.value)))
        .collect()
}

fn check(
    operations: &[Operation<'_>],
    _: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    let mut keys: Vec<&Value> = Vec::new();
    let mut numbers: FxHashMap<&Value, usize> = FxHashMap::default();
    let mut values: FxHashMap<&Value, &Value> = FxHashMap::default();
    // Edges from a write to a read that observes it, and from a read to a write that it misses. In
    // this graph, the nodes of the operations come first, followed by one node for the write of
    // each key.
    let mut observed = Vec::new();
    let mut missed = Vec::new();
    for (read, operation) in operations.iter().enumerate() {
        if LONG_FORK.function(operation.f()).is_none() {
            return Err(LONG_FORK.unknown_function(operation).into());
        }
        let Some(value) = operation.result() else { continue };
        if !value
            .as_sequence()
            .is_some_and(|steps| steps.iter().all(|step| MicroOp::parse(step).is_some()))
        {
            let expected = "micro-operations [[f key value] …]";
            return Err(LONG_FORK.wrong_result(operation, expected, value).into());
        }
        let Some(reads) = reads_of(value).filter(|reads| reads.len() > 1) else { continue };
        violations.observe(reads.iter().filter(|(_, value)| !value.is_nil()).count());
        for (key, value) in reads {
            let next = keys.len();
            let number = *numbers.entry(key).or_insert(next);
            if number == next {
                keys.push(key);
            }
            let write = operations.len() + number;
            if value.is_nil() {
                missed.push((read, write));
                continue;
            }
            if *values.entry(key).or_insert(value) != value {
                let expected = "values of keys that are written only once";
                return Err(LONG_FORK.wrong_result(operation, expected, value).into());
            }
            observed.push((write, read));
        }
    }
    for cycle in shortest_cycles(operations.len() + keys.len(), &observed, &missed) {
        report(&cycle, operations, &keys, violations);
    }
    Ok(())
}

/// Reports a cycle of alternating reads and writes.
fn report(
    cycle: &[usize],
    operations: &[Operation<'_>],
    keys: &[&Value],
    violations: &mut Violations,
) {
    let key = |position: usize| keys[cycle[position % cycle.len()] - operations.len()];
    let mut involved = Vec::new();
    let mut seen = Vec::new();
    for (position, number) in cycle.iter().enumerate() {
        let Some(operation) = operations.get(*number) else { continue };
        let before = key(position + cycle.len() - 1);
        let after = key(position + 1);
        involved.push(operation);
        seen.push(format!("the write to key {before} but not the write to key {after}"));
    }
    violations.add(
        Anomaly::LongFork,
        &involved,
        &format!("one read saw {}", seen.join("; another saw ")),
    );
}
