//! A map from keys to values, and its transactions: the models `kv` and `multi-register`, which differ in their names only.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `get k` | `ok v` | `k` had the value `v`; nil: none |
//! | `get k` | `fail` with the error `not-found` | `k` had no value |
//! | `put k v` | `ok` | `k` has the value `v` from then on; nil: none |
//! | `append k v` | `ok` | a text gets `v` at its end, a vector `v` as its last element; no value becomes the text `v`, or the vector `[v]` |
//! | `cas k [a b]` | `ok` | `k` had the value `a`, and has `b` from then on |
//! | `cas k [a b]` | `fail` with the error `precondition-failed` | `k` had another value than `a` |
//! | `delete k` | `ok` | `k` has no value from then on |
//! | `cas k [a b]`, `delete k` | `fail` with the error `not-found` | `k` had no value |
//! | `txn [[f k v] …]` | `ok [[f k v] …]` | all of these took effect at once, in this order; `f` is `read` (`r`), `write` (`w`) or `append` |
//! | what reads | `info`, `fail` otherwise | nothing: nobody saw an answer |
//! | what changes | `fail` otherwise | nothing: it did not happen |
//! | what changes | `info` | the same as `ok` from some later time on, but what was read, or nothing |
//!
//! `read` and `write` are `get` and `put`, `remove` is `delete`. **Where the key is**: in the operation's key, if it has one (a file with
//! `:key`, or independent keys); then the value is `v`, or `[a b]`. Otherwise in the value: `[k v]`, `[k [a b]]`, and of a `get` or `delete`
//! `[k nil]` or just `k`; a `get` may return `v` or `[k v]`, but a `get k` only `v` if somebody writes vectors. Transactions have their keys in the
//! value.
//!
//! The initial value is a map, or any other value, which every key then has: `""`, or nil unless given.
//!
//! # Parts
//!
//! Keys that no transaction of the history connects are independent, so a history in which every operation is on one key is split by
//! key. If it has no transactions of several steps, each part is then a register that can be appended to.

mod meaning;
mod parts;

use labrys_history::{Operation, Value};

use super::{RegisterCall, shape};
use crate::class::{Class, Role};
use crate::model::{Meaning, Model, ModelError};
use crate::persistent::Entries;
use parts::Parts;

/// A step of a call: a key, and what is done to it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MapStep {
    /// The key.
    pub key: Value,
    /// What is done to it.
    pub does: RegisterCall,
}

/// A call: steps that take effect at once.
pub type MapCall = Vec<MapStep>;

/// The models `kv` and `multi-register`.
#[derive(Clone, Debug)]
pub struct Map {
    name: &'static str,
    /// The initial values that are not the usual one.
    initial: Entries<Value, Value>,
    /// The initial value of all other keys.
    usual: Value,
    /// Whether some operation stores a vector, so that a result `[k v]` may be a value.
    has_vectors: bool,
    parts: Parts,
}

impl Map {
    /// A map with the initial values of the command line: a map, or the value of every key.
    #[must_use]
    pub fn new(initial: &Value) -> Map {
        let (initial, usual) = match initial {
            Value::Map(entries) => (entries.iter().cloned().collect(), Value::Nil),
            usual => (Entries::new(), usual.clone()),
        };
        Map { name: "kv", initial, usual, has_vectors: false, parts: Parts::default() }
    }

    /// The same under the name `multi-register`.
    #[must_use]
    pub fn multi_register(initial: &Value) -> Map {
        Map { name: "multi-register", ..Map::new(initial) }
    }

    fn initial_of(&self, key: &Value) -> &Value {
        self.initial.get(key).unwrap_or(&self.usual)
    }

    fn value_of<'s>(&'s self, state: &'s Entries<Value, Value>, key: &Value) -> &'s Value {
        state.get(key).unwrap_or_else(|| self.initial_of(key))
    }

    fn with_value(&self, state: &Entries<Value, Value>, key: &Value, value: Value) -> Entries<Value, Value> {
        // States have what differs from the initial values, so that equal maps are equal states.
        if value == *self.initial_of(key) { state.without(key) } else { state.with(key.clone(), value) }
    }

    /// The state after `steps`, or the first one that is not possible, with what its key holds.
    fn after<'c>(
        &self,
        state: &Entries<Value, Value>,
        steps: &'c [MapStep],
    ) -> Result<Entries<Value, Value>, (&'c MapStep, Value)> {
        let mut after = state.clone();
        for step in steps {
            let holds = self.value_of(&after, &step.key);
            match step.does.after(holds) {
                Some(_) if step.does.role().is_pure() => {}
                Some(value) => after = self.with_value(&after, &step.key, value),
                None => return Err((step, holds.clone())),
            }
        }
        Ok(after)
    }
}

impl Model for Map {
    type State = Entries<Value, Value>;
    type Call = MapCall;

    fn name(&self) -> &str {
        self.name
    }

    fn init(&self) -> Self::State {
        Entries::new()
    }

    fn prepared(&self, operations: &[Operation]) -> Option<Map> {
        let parts = Parts::of(operations, |key| self.initial_of(key));
        Some(Map { parts, has_vectors: operations.iter().any(meaning::stores_vector), ..self.clone() })
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<MapCall>, ModelError> {
        meaning::of(self.name, operation, self.has_vectors)
    }

    fn step(&self, state: &Self::State, call: &MapCall) -> Option<Self::State> {
        self.after(state, call).ok()
    }

    fn refusal(&self, state: &Self::State, call: &MapCall) -> String {
        let Err((MapStep { key, does }, holds)) = self.after(state, call) else { return String::new() };
        format!("{} under {key}, but the map has {holds} there", does.did())
    }

    fn is_pure(&self, call: &MapCall) -> bool {
        call.iter().all(|step| step.does.role().is_pure())
    }

    /// Without appending a key has its initial value or one that is written.
    fn is_finite(&self) -> bool {
        self.parts.are_finite()
    }

    fn class(&self) -> Option<Class> {
        self.parts.initial_of_registers().map(|initial| Class::Register { initial: initial.clone() })
    }

    fn role<'c>(&self, call: &'c MapCall) -> Option<Role<'c>> {
        let [step] = call.as_slice() else { return None };
        Some(step.does.role())
    }

    fn heap_bytes(&self, state: &Self::State) -> usize {
        // What changed last is not known; of a map with one entry it is that.
        let text = match state.first() {
            Some((_, Value::String(text))) if state.len() == 1 => text.len(),
            Some((_, Value::Vector(elements))) if state.len() == 1 => size_of_val(&**elements),
            _ => 0,
        };
        state.own_bytes() + text
    }

    fn partition(&self, operation: &Operation) -> Option<Value> {
        self.parts.part_of(operation)
    }

    fn describe_call(&self, call: &MapCall) -> String {
        let steps: Vec<String> = call.iter().map(describe_step).collect();
        steps.join(", ")
    }

    fn describe_state(&self, state: &Self::State) -> String {
        let mut entries = self.initial.clone();
        for (key, value) in state.iter() {
            entries = entries.with(key.clone(), value.clone());
        }
        let entries = entries.iter().map(|(key, value)| format!("{key} = {value}"));
        match (shape::list_in_words(entries), &self.usual) {
            (entries, Value::Nil) => format!("map = {entries}"),
            (entries, usual) => format!("map = {entries}, other keys = {usual}"),
        }
    }
}

fn describe_step(step: &MapStep) -> String {
    let key = &step.key;
    match &step.does {
        RegisterCall::Read(value) => format!("get {key} → {value}"),
        RegisterCall::Write(Value::Nil) => format!("delete {key}"),
        RegisterCall::Write(value) => format!("put {key} {value}"),
        RegisterCall::Append(value) => format!("append {key} {value}"),
        RegisterCall::Cas { expected, new } => format!("cas {key} {expected} → {new}"),
        RegisterCall::CasUnequal(expected) => format!("cas {key} {expected} → unequal"),
    }
}

#[cfg(test)]
mod tests;
