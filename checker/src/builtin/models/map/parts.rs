//! Partitions a map into the groups of keys that transactions connect.

use std::sync::Arc;

use labrys_history::{Operation, Value};
use petgraph::unionfind::UnionFind;
use rustc_hash::FxHashMap;

use super::meaning;
use crate::builtin::models::shape;

/// A partition with more keys than this is named after its least key only.
const KEYS_IN_NAME: usize = 8;

/// The partitions of a map.
///
/// Operations on different partitions commute, and each result depends only on its own partition.
/// So the map is the product of its partitions, and by locality each can be checked separately.
#[derive(Clone, Debug, Default)]
pub(super) struct Parts {
    /// The name of each key's partition; `None` until the model is prepared.
    names: Option<Arc<FxHashMap<Value, Value>>>,
    /// The common initial value, if every partition is a single key and all start with the same
    /// value.
    pub registers: Option<Value>,
    /// Whether the history is known to have no appends.
    pub are_finite: bool,
}

impl Parts {
    pub(super) fn of<'m>(
        operations: &[Operation],
        initial_of: impl Fn(&Value) -> &'m Value,
    ) -> Parts {
        let names = names(operations);
        let all_keys_independent = names.iter().all(|(key, name)| key == name);
        let mut initial = names.keys().map(&initial_of);
        let first = initial.next();
        let is_uniform = first.is_some_and(|first| initial.all(|other| other == first));
        Parts {
            registers: if all_keys_independent && is_uniform { first.cloned() } else { None },
            names: Some(Arc::new(names)),
            are_finite: !operations.iter().any(appends),
        }
    }

    pub(super) fn part_of(&self, operation: &Operation) -> Option<Value> {
        let Some(names) = &self.names else { return operation.key().cloned() };
        let first = meaning::keys(operation).next();
        let part = first.and_then(|key| names.get(key).cloned());
        let outer = if operation.f() == "txn" { operation.key() } else { None };
        shape::part_within(outer, part)
    }
}

fn appends(operation: &Operation) -> bool {
    let is_append =
        |step: &Value| matches!(step.as_sequence(), Some([f, ..]) if f.as_name() == Some("append"));
    match operation.f() {
        "append" => true,
        "txn" => meaning::steps(operation).iter().any(is_append),
        _ => false,
    }
}

/// Returns the name of each key's partition: the key itself if it is alone, or else a vector of the
/// keys.
fn names(operations: &[Operation]) -> FxHashMap<Value, Value> {
    let mut connected = UnionFind::<usize>::new_empty();
    let mut positions = FxHashMap::default();
    for operation in operations {
        let mut first = None;
        for key in meaning::keys(operation) {
            let position = *positions.entry(key).or_insert_with(|| connected.new_set());
            connected.union(*first.get_or_insert(position), position);
        }
    }
    let mut by_part: Vec<(usize, Value)> = positions
        .into_iter()
        .map(|(key, position)| (connected.find(position), key.clone()))
        .collect();
    by_part.sort_unstable();
    let mut names = FxHashMap::default();
    for part in by_part.chunk_by(|a, b| a.0 == b.0) {
        let keys = || part.iter().map(|(_, key)| key.clone());
        let name = match part {
            [(_, alone)] => alone.clone(),
            [(_, least), ..] if part.len() > KEYS_IN_NAME => {
                Value::vector([least.clone(), Value::Symbol("…".into())])
            }
            _ => Value::Vector(keys().collect()),
        };
        names.extend(keys().map(|key| (key, name.clone())));
    }
    names
}
