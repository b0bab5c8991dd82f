//! The `write-skew` checker (Jepsen's `adya`). Two transactions each insert a row if the other's
//! row is absent, so at most one may succeed. If both do, that is write skew on a predicate (G2).
//!
//! The meaning of each operation and its completion:
//!
//! - `insert [k [a b]]`, or `insert [a b]` with or without the key `k` → `ok`: `k` had no row, and
//!   one was inserted.
//! - `insert` → `fail`, `info`: ignored.

use labrys_history::{Operation, Value};
use rustc_hash::FxHashMap;

use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Mode, Property,
    Texts, Time,
};
use crate::builtin::violations::Violations;
use crate::types::checker::CheckError;
use crate::types::initial::Initial;
use crate::types::verdict::Anomaly;

pub(crate) static WRITE_SKEW: Declaration = Declaration {
    name: "write-skew",
    description: "insert if absent: at most one succeeds per key (Jepsen's adya)",
    functions: &[Function::update(&["insert"]).with_mode(Mode::Conditional)],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::None,
    inference: Inference::Refused,
    time: Time::Ignored,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::ByShape(is_shown_by),
    property: Property::Workload { check, implied_by: None },
    not_checked: &[],
};

/// Returns whether all operations are insertions, and one has the argument `[key [a b]]` or `[a b]`
/// with a nil half. A priority queue may have such elements too, but also has removals.
fn is_shown_by(operations: &[Operation<'_>]) -> bool {
    let inserts_row = |operation: &Operation<'_>| {
        let Some(argument @ [_, pair]) = operation.value().as_sequence() else { return false };
        matches!(pair.as_sequence().unwrap_or(argument), [Value::Nil, _] | [_, Value::Nil])
    };
    operations.iter().all(|operation| operation.f() == "insert")
        && operations.iter().any(inserts_row)
}

/// Reports keys with more than one successful insert.
fn check(
    operations: &[Operation<'_>],
    _: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    let mut inserted: FxHashMap<&Value, &Operation<'_>> = FxHashMap::default();
    for operation in operations {
        if operation.f() != "insert" {
            return Err(WRITE_SKEW.unknown_function(operation).into());
        }
        if !operation.is_ok() {
            continue;
        }
        violations.observe(1);
        let key = match (operation.key(), operation.value().as_sequence()) {
            (Some(key), _) => key,
            (None, Some([key, pair])) if pair.as_sequence().is_some() => key,
            (None, _) => &Value::Nil,
        };
        if let Some(first) = inserted.insert(key, operation) {
            let message = "two transactions each saw no row and inserted one";
            violations.add(Anomaly::WriteSkew, &[first, operation], message);
        }
    }
    Ok(())
}
