//! Compares the checker with a brute-force test of serializability on small histories.

use std::collections::BTreeMap;

use labrys_checker::initial::Initial;
use labrys_checker::transactions::{AnomaliesFirst, DataModel};
use labrys_checker::verdict::Validity;
use labrys_checker::{CheckConfig, Isolation};
use labrys_history::{Completion, EventKind, History, Operation, Value};
use labrys_seed::{Rng, Seed};
use rand::RngExt as _;

use super::store::{self, Size, Store};
use super::{check_operations, level, mini};
use crate::support::histories;

/// Returns whether some serial order of the committed and some indeterminate transactions explains
/// all reads, respecting real time if `in_real_time`.
fn is_serializable(history: &History, data: DataModel, in_real_time: bool) -> bool {
    let operations = history.operations();
    let left: Vec<&Operation<'_>> = operations
        .iter()
        .filter(|operation| !matches!(operation.completion(), Completion::Fail { .. }))
        .collect();
    extends(&BTreeMap::new(), &left, data, in_real_time)
}

/// Returns whether the transactions in `left` can follow `state` in some order.
fn extends(
    state: &BTreeMap<Value, Vec<Value>>,
    left: &[&Operation<'_>],
    data: DataModel,
    in_real_time: bool,
) -> bool {
    let is_committed =
        |operation: &Operation<'_>| matches!(operation.completion(), Completion::Ok { .. });
    if !left.iter().any(|operation| is_committed(operation)) {
        return true;
    }
    (0..left.len()).any(|next| {
        let precedes = |other: &Operation<'_>| {
            is_committed(other)
                && other.completed_at().is_some_and(|at| at < left[next].invoked_at())
        };
        if in_real_time && left.iter().any(|other| precedes(other)) {
            return false;
        }
        let mut rest = left.to_vec();
        rest.remove(next);
        execute(state, left[next], data)
            .is_some_and(|state| extends(&state, &rest, data, in_real_time))
    })
}

/// Returns the state after a transaction, if its reads match.
fn execute(
    state: &BTreeMap<Value, Vec<Value>>,
    operation: &Operation<'_>,
    data: DataModel,
) -> Option<BTreeMap<Value, Vec<Value>>> {
    let mut state = state.clone();
    let (steps, is_committed) = match operation.completion() {
        Completion::Ok { value, .. } => (value, true),
        _ => (operation.value(), false),
    };
    for step in steps.as_sequence()? {
        let [f, key, value] = step.as_sequence()? else { return None };
        let held = state.entry(key.clone()).or_default();
        if f.as_text() != Some("r") {
            held.push(value.clone());
            continue;
        }
        let seen = match data {
            DataModel::ListAppend => Value::vector(held.clone()),
            DataModel::RwRegister => held.last().cloned().unwrap_or_default(),
        };
        if is_committed && seen != *value {
            return None;
        }
    }
    Some(state)
}

/// Swaps two values of a key in all reads. One transaction may have written both.
fn exchange_two_values(history: History, rng: &mut Rng) -> History {
    let operations = history.operations();
    let steps =
        operations.iter().flat_map(|operation| operation.value().as_sequence().unwrap_or_default());
    let writes: Vec<&[Value]> =
        steps.filter_map(Value::as_sequence).filter(|step| !is_read(step)).collect();
    let of_one_key = writes.windows(2).filter(|pair| pair[0][1] == pair[1][1]);
    let pairs: Vec<[Value; 2]> =
        of_one_key.map(|pair| [pair[0][2].clone(), pair[1][2].clone()]).collect();
    if pairs.is_empty() {
        return history;
    }
    let [one, other] = &pairs[rng.random_range(0..pairs.len())];
    let exchanged = |value: &Value| {
        if value == one {
            other.clone()
        } else if value == other {
            one.clone()
        } else {
            value.clone()
        }
    };
    let with_other_value = |step: &Value| match step.as_sequence() {
        Some(parts @ [f, key, seen]) if is_read(parts) => {
            let list =
                seen.as_sequence().map(|list| list.iter().map(exchanged).collect::<Vec<Value>>());
            Value::vector([
                f.clone(),
                key.clone(),
                list.map_or_else(|| exchanged(seen), Value::vector),
            ])
        }
        _ => step.clone(),
    };
    let mut events = history.events().to_vec();
    for event in events.iter_mut().filter(|event| event.kind == EventKind::Ok) {
        let steps = event.value.as_sequence().unwrap_or_default().iter().map(with_other_value);
        event.value = Value::vector(steps.collect::<Vec<Value>>());
    }
    History::new(events).expect("a valid history")
}

fn is_read(step: &[Value]) -> bool {
    step[0].as_text() == Some("r")
}

/// Returns a small history from a store with a random isolation level, sometimes with two values
/// swapped.
fn small(data: DataModel, rng: &mut Rng) -> History {
    let stores =
        [Store::Serializable, Store::Snapshot, Store::ReadCommitted, Store::ReadUncommitted];
    let size = Size {
        transactions: rng.random_range(2..7),
        clients: rng.random_range(2..5),
        keys: rng.random_range(1..3),
        steps: rng.random_range(2..4),
        unknown_per_mille: [0, 200][rng.random_range(0..2)],
    };
    let history = store::run(stores[rng.random_range(0..stores.len())], data, size, rng);
    if rng.random_bool(0.1) { exchange_two_values(history, rng) } else { history }
}

#[test]
fn transactions_are_serializable_if_and_only_if_some_order_explains_them() {
    for data in DataModel::ALL {
        let mut counts = [0_u64; 2];
        for number in 0..histories(10_000) {
            let history = small(data, &mut Seed(0x5e1).fork_index(number).rng());
            for (required, in_real_time) in [("serializable", false), ("strict-serializable", true)]
            {
                let isolation = Isolation { level: level(required), ..Isolation::of(data) };
                let verdict = check_operations(&history, isolation);
                let expected = is_serializable(&history, data, in_real_time);
                // A history without dependencies is unknown.
                let found = verdict.validity != Validity::Invalid;
                let events = history.events();
                assert_eq!(
                    found, expected,
                    "{data:?} {number}, {required}: {verdict:#?} {events:#?}"
                );
                counts[usize::from(expected)] += 1;
            }
        }
        assert!(
            counts.iter().all(|count| *count * 20 > counts[0] + counts[1]),
            "{data:?}: {counts:?}"
        );
    }
}

#[test]
fn the_linearizability_search_decides_when_anomalies_do_not() {
    for number in 0..histories(5_000) {
        let history = small(DataModel::RwRegister, &mut Seed(0x5e2).fork_index(number).rng());
        let initial = Initial::Value(Value::Nil);
        let mut config = CheckConfig::linearizable("multi-register", initial.clone()).unwrap();
        let search = config.checkers.remove(0);
        let verdict = config.with(AnomaliesFirst::new(initial, search)).check(&history).unwrap();
        let expected = is_serializable(&history, DataModel::RwRegister, true);
        assert_eq!(verdict.validity == Validity::Valid, expected, "history {number}: {verdict:#?}");
    }
}

#[test]
fn the_initial_values_of_several_keys_are_inferred_from_transactions() {
    let validity = |text: &str| {
        let config =
            CheckConfig::linearizable("multi-register", Initial::Unknown).expect("a model");
        config.check(&mini::history(DataModel::RwRegister, text)).expect("a verdict").validity
    };
    assert_eq!(validity("rx7 ry8; wx1 wy2; rx1 ry2"), Validity::Valid);
    assert_eq!(validity("rx7 ry8; wx1 wy2; rx7 ry2"), Validity::Invalid);
    assert_eq!(validity("wx7 fail; rx7 ry8"), Validity::Valid);
    assert_eq!(validity("rx7 ry8; wx1 fail; rx1 ry8"), Validity::Invalid);
}
