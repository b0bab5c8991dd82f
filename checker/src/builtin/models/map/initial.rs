//! Infers the initial state of a map.

use std::collections::BTreeMap;

use labrys_history::{MicroOp, Operation, Value};
use rustc_hash::FxHashMap;

use super::{Map, MapCall, MapStep, meaning};
use crate::builtin::inference::{self, Belief};
use crate::builtin::models::register_call::RegisterCall;
use crate::builtin::models::register_initial::{self, TimedCall};
use crate::linearizable::Linearizable;
use crate::support::persistent::{Chain, Entries};
use crate::types::initial::Candidates;
use crate::types::model::{Meaning, Model};

fn prepared(operations: &[Operation<'_>]) -> Map {
    let map = Map::new(&Value::Nil);
    map.prepared(operations).unwrap_or(map)
}

fn has_transactions(operations: &[Operation<'_>]) -> bool {
    operations.iter().any(|operation| operation.f() == "txn")
}

/// Returns the candidates of a partition. Without transactions, it is a single register.
pub(super) fn candidates(operations: &[Operation<'_>]) -> Candidates {
    if has_transactions(operations) {
        return Candidates::guesses([first_reads(operations)]);
    }
    let accesses =
        TimedCall::all(&prepared(operations), operations, |mut steps| Some(steps.pop()?.action));
    let mut candidates = register_initial::candidates(&accesses);
    let key = operations.iter().flat_map(meaning::keys).next().cloned().unwrap_or_default();
    for value in &mut candidates.values {
        // By itself, a map would give the values of several keys.
        if matches!(value, Value::Map(_)) {
            *value = Value::map([(key.clone(), value.clone())]);
        }
    }
    candidates
}

pub(super) fn is_plausible(operations: &[Operation<'_>], value: &Value) -> bool {
    match value {
        _ if has_transactions(operations) => true,
        Value::Map(entries) => {
            entries.iter().all(|(_, value)| register_initial::is_plausible(operations, value))
        }
        _ => register_initial::is_plausible(operations, value),
    }
}

/// Returns the map of the values that were read before any operation, even a failed one, began to
/// write them, and before their keys were overwritten. Keys with appends are left out. Nil if there
/// are no such values.
fn first_reads(operations: &[Operation<'_>]) -> Value {
    let map = prepared(operations);
    let mut first_tried: FxHashMap<(Value, Value), u64> = FxHashMap::default();
    let mut overwritten_at: FxHashMap<Value, u64> = FxHashMap::default();
    let mut reads = Vec::new();
    for operation in operations {
        let began = operation.invoked_at();
        let ended = operation.completed_at().unwrap_or(u64::MAX);
        if operation.has_failed() {
            for step in MicroOp::all_in(operation.value()).filter(|step| step.f == "w") {
                first_tried.entry((step.key.clone(), step.value.clone())).or_insert(began);
            }
        }
        let Some((is_completed, steps)) = map.meaning(operation).ok().and_then(Meaning::call)
        else {
            continue;
        };
        for MapStep { key, action } in steps {
            let completed_at = if is_completed { ended } else { u64::MAX };
            let access = TimedCall { invoked_at: began, completed_at, call: action };
            if is_completed && let Some(value) = access.observed() {
                reads.push((began, ended, key.clone(), value.clone()));
            }
            if let Some(value) = access.written() {
                first_tried.entry((key.clone(), value.clone())).or_insert(began);
                let at = overwritten_at.entry(key).or_insert(completed_at);
                *at = completed_at.min(*at);
            } else if matches!(access.call, RegisterCall::Append(_)) {
                overwritten_at.insert(key, 0);
            }
        }
    }
    let mut initial = BTreeMap::new();
    for (began, ended, key, value) in reads {
        let is_early = overwritten_at.get(&key).is_none_or(|at| began < *at);
        if is_early
            && first_tried.get(&(key.clone(), value.clone())).is_none_or(|tried| ended < *tried)
        {
            initial.entry(key).or_insert(value);
        }
    }
    initial.retain(|_, value| !value.is_nil());
    if initial.is_empty() { Value::Nil } else { Value::Map(initial.into_iter().collect()) }
}

pub(super) fn open(operations: &[Operation<'_>]) -> Linearizable {
    inference::open(prepared(operations), Entries::new(), learn)
}

/// What is known about one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Cell {
    Known(Value),
    /// The key held an unknown value, and has since seen these appends and failed comparisons.
    Unknown(Chain<RegisterCall>),
}

impl Cell {
    fn after(&self, call: &RegisterCall) -> Option<Cell> {
        match (self, call) {
            (Cell::Known(current), _) => call.after(current).map(Cell::Known),
            (Cell::Unknown(_), RegisterCall::Write(value)) => Some(Cell::Known(value.clone())),
            (Cell::Unknown(calls), RegisterCall::Append(_) | RegisterCall::CasUnequal(_)) => {
                Some(Cell::Unknown(calls.with(call.clone())))
            }
            (
                Cell::Unknown(calls),
                RegisterCall::Read(seen) | RegisterCall::Cas { expected: seen, .. },
            ) => {
                let origin = calls.backwards().try_fold(seen.clone(), before)?;
                let replay = |origin| {
                    calls.forwards().into_iter().try_fold(origin, |value, call| call.after(&value))
                };
                // An append makes the same of nil as of an empty string or vector.
                [origin, Value::Nil]
                    .into_iter()
                    .find_map(|origin| call.after(&replay(origin)?))
                    .map(Cell::Known)
            }
        }
    }
}

/// Returns the value that `call` turns into `value`, if `call` can do that.
fn before(value: Value, call: &RegisterCall) -> Option<Value> {
    let RegisterCall::Append(appended) = call else { return Some(value) };
    match value.as_sequence() {
        Some(elements) => Some(Value::vector(elements.split_last()?.1.to_vec())),
        None => Some(value.as_text()?.strip_suffix(appended.as_text()?)?.into()),
    }
}

type Cells = Entries<Value, Cell>;

fn learn(cells: &Cells, call: &MapCall) -> Vec<Belief<Entries<Value, Value>, Cells>> {
    let after = call.iter().try_fold(cells.clone(), |cells, MapStep { key, action }| {
        let cell = cells.get(key).unwrap_or(&Cell::Unknown(Chain::new())).after(action)?;
        Some(cells.with(key.clone(), cell))
    });
    after.map(Belief::Partial).into_iter().collect()
}
