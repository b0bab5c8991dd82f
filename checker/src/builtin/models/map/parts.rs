//! Partitions a map into the groups of keys that transactions connect.

use std::sync::Arc;

use labrys_history::{Operation, Value};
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
    registers: Option<Value>,
    has_append: bool,
}

impl Parts {
    pub(super) fn of<'m>(
        operations: &[Operation],
        initial_of: impl Fn(&Value) -> &'m Value,
    ) -> Parts {
        let mut connected = UnionFind::default();
        for operation in operations {
            connected.connect(&meaning::keys(operation));
        }
        let names = connected.names();
        let all_keys_independent = names.iter().all(|(key, name)| key == name);
        let mut initial = names.keys().map(&initial_of);
        let first = initial.next();
        let is_uniform = first.is_some_and(|first| initial.all(|other| other == first));
        Parts {
            registers: if all_keys_independent && is_uniform { first.cloned() } else { None },
            names: Some(Arc::new(names)),
            has_append: operations.iter().any(appends),
        }
    }

    pub(super) fn part_of(&self, operation: &Operation) -> Option<Value> {
        let Some(names) = &self.names else { return operation.key().cloned() };
        let first = meaning::keys(operation).into_iter().next();
        let part = first.and_then(|key| names.get(&key).cloned());
        let outer = if operation.f() == "txn" { operation.key() } else { None };
        shape::part_within(outer, part)
    }

    /// Returns the common initial value, if every partition is a register.
    pub(super) fn initial_of_registers(&self) -> Option<&Value> {
        self.registers.as_ref()
    }

    pub(super) fn are_finite(&self) -> bool {
        self.names.is_some() && !self.has_append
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

/// Union-find over keys.
#[derive(Default)]
struct UnionFind {
    positions: FxHashMap<Value, usize>,
    parents: Vec<usize>,
}

impl UnionFind {
    fn connect(&mut self, keys: &[Value]) {
        let mut first = None;
        for key in keys {
            let next = self.parents.len();
            let position = *self.positions.entry(key.clone()).or_insert(next);
            if position == next {
                self.parents.push(next);
            }
            let root = self.root(position);
            let first = *first.get_or_insert(root);
            self.parents[root] = self.root(first);
        }
    }

    fn root(&mut self, mut position: usize) -> usize {
        while self.parents[position] != position {
            self.parents[position] = self.parents[self.parents[position]];
            position = self.parents[position];
        }
        position
    }

    /// Returns the name of each key's partition: the key itself if it is alone, or else a vector of
    /// the keys.
    fn names(mut self) -> FxHashMap<Value, Value> {
        let positions = std::mem::take(&mut self.positions);
        let mut by_part: Vec<(usize, Value)> =
            positions.into_iter().map(|(key, position)| (self.root(position), key)).collect();
        by_part.sort_unstable();
        let mut names = FxHashMap::default();
        for part in by_part.chunk_by(|a, b| a.0 == b.0) {
            let keys = || part.iter().map(|(_, key)| key.clone());
            let name = match part {
                [(_, alone)] => alone.clone(),
                [(_, least), ..] if part.len() > KEYS_IN_NAME => {
                    Value::vector(vec![least.clone(), Value::Symbol("…".into())])
                }
                _ => Value::vector(keys().collect::<Vec<_>>()),
            };
            names.extend(keys().map(|key| (key, name.clone())));
        }
        names
    }
}
