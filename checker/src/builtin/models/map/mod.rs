//! A key-value map with transactions. The models `kv` and `multi-register` differ only in name.
//!
//! The meaning of each operation and its completion:
//!
//! - `get k` → `ok v`: `k` held `v`; nil if it was absent.
//! - `put k v` → `ok`: writes `v`; nil deletes `k`.
//! - `append k v` → `ok`: appends to a string or a vector; an absent key becomes the string `v` or
//!   the vector `[v]`.
//! - `cas k [a b]` → `ok`: replaces `a` with `b`.
//! - `cas k [a b]` → `fail` with the error `precondition-failed`: `k` did not hold `a`.
//! - `delete k` → `ok`: deletes `k`.
//! - `get`, `cas`, `delete` → `fail` with the error `not-found`: `k` was absent.
//! - `txn [[f k v] …]` → `ok [[f k v] …]`: atomically executes the steps; `f` is `read` (`r`),
//!   `write` (`w`) or `append`.
//! - Any operation → any other `fail`: no effect.
//! - Any operation → `info`: its writes may take effect at any later time; its reads are ignored.
//!
//! `read`, `write` and `remove` are aliases of `get`, `put` and `delete`. If the initial value is a
//! map, it gives the value of each key. Any other initial value is the value of every key. It
//! defaults to nil.
//!
//! # Keys
//!
//! If an operation has a key field, its argument is just `v` or `[a b]`. Otherwise the argument
//! includes the key: `[k v]` or `[k [a b]]`, and `[k nil]` or `k` for `get` and `delete`. A `get`
//! may return `v` or `[k v]`; but if the history stores vectors, the result of `get k` is always
//! `v`. Transactions carry their keys in their steps.
//!
//! # Partitions
//!
//! Keys that no transaction connects are checked separately. If all operations touch one key each,
//! every partition is a register with appends.

mod influence;
mod initial;
mod meaning;
mod parts;

use labrys_history::{Operation, Value};
use smallvec::SmallVec;

use super::register::{CAS_REGISTER, REGISTER};
use super::{RegisterCall, shape};
use crate::builtin::declaration::{
    Argument, Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Levels,
    Mode, Property, Returns, Texts, Time,
};
use crate::linearizable::Linearizable;
use crate::support::persistent::Entries;
use crate::types::access::{self, Access};
use crate::types::class::{Class, ClassCall};
use crate::types::model::{Influence, Meaning, Model, ModelError};
use parts::Parts;

pub(crate) static KV: Declaration = Declaration {
    name: "kv",
    description: "keys with values: get, put, append, cas, delete, txn; --initial MAP, or the \
        VALUE of every key (default: nil)",
    functions: &[
        Function::new(&["get", "read"], Argument::Key, Returns::Value).with_mode(Mode::Read),
        Function::update(&["put", "write"]),
        Function::update(&["append"]),
        Function::update(&["cas"]).with_mode(Mode::Conditional),
        Function::new(&["delete", "remove"], Argument::Key, Returns::Nothing),
        Function::call(&["txn"]),
    ],
    fields: &[],
    keys: Keys::InArguments,
    initial: InitialValue::Plain,
    inference: Inference::Candidates {
        candidates: initial::candidates,
        is_plausible: initial::is_plausible,
        open: Some(initial::open),
    },
    time: Time::Order,
    texts: Texts::JoinedBy("append"),
    clients: Clients::Ignored,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[&CAS_REGISTER, &REGISTER] },
    property: Property::Linearizable {
        start: |initial| Ok(Linearizable::new(Map::new(initial))),
        levels: Levels::OfRegisters,
    },
    not_checked: &[],
};

pub(crate) static MULTI_REGISTER: Declaration = Declaration {
    name: "multi-register",
    description: "the same as kv, for transactions: txn [[f key value] …]; --initial MAP, or the \
        VALUE of every key (default: nil)",
    detection: Detection::Never,
    property: Property::Linearizable {
        start: |initial| {
            Ok(Linearizable::new(Map { declaration: &MULTI_REGISTER, ..Map::new(initial) }))
        },
        levels: Levels::OfRegisters,
    },
    ..KV
};

/// One step of a call.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MapStep {
    /// The key.
    pub key: Value,
    /// The call on the key's register.
    pub action: RegisterCall,
}

/// A call: steps that take effect atomically. Most calls have one.
pub type MapCall = SmallVec<MapStep, 1>;

/// The models `kv` and `multi-register`.
#[derive(Clone, Debug)]
pub struct Map {
    declaration: &'static Declaration,
    /// The initial values of individual keys.
    initial: Entries<Value, Value>,
    /// The initial value of all other keys.
    default_value: Value,
    /// Whether some operation stores a vector. If so, a result `[k v]` may be a stored vector
    /// rather than a key and its value.
    has_vectors: bool,
    parts: Parts,
}

impl Map {
    /// Returns a map with the value of `--initial`: a map, or the value of every key.
    #[must_use]
    pub fn new(initial: &Value) -> Map {
        let (initial, default_value) = match initial {
            Value::Map(entries) => (entries.iter().cloned().collect(), Value::Nil),
            default_value => (Entries::new(), default_value.clone()),
        };
        Map {
            declaration: &KV,
            initial,
            default_value,
            has_vectors: false,
            parts: Parts::default(),
        }
    }

    fn value_of<'s>(&'s self, state: &'s Entries<Value, Value>, key: &Value) -> &'s Value {
        state.get(key).unwrap_or_else(|| self.initial_value(key))
    }

    fn with_value(
        &self,
        state: &Entries<Value, Value>,
        key: &Value,
        value: Value,
    ) -> Entries<Value, Value> {
        // A state stores only differences from the initial values, so that equal maps are equal
        // states.
        if value == *self.initial_value(key) {
            state.without(key)
        } else {
            state.with(key.clone(), value)
        }
    }

    /// Returns the state after `steps`, or the first illegal step and the value of its key.
    fn after<'c>(
        &self,
        state: &Entries<Value, Value>,
        steps: &'c [MapStep],
    ) -> Result<Entries<Value, Value>, (&'c MapStep, Value)> {
        let mut after = state.clone();
        for step in steps {
            let current = self.value_of(&after, &step.key);
            match step.action.after(current) {
                Some(_) if step.action.role().is_pure() => {}
                Some(value) => after = self.with_value(&after, &step.key, value),
                None => return Err((step, current.clone())),
            }
        }
        Ok(after)
    }
}

impl Model for Map {
    type State = Entries<Value, Value>;
    type Call = MapCall;

    fn name(&self) -> &str {
        self.declaration.name
    }

    fn init(&self) -> Self::State {
        Entries::new()
    }

    fn prepared(&self, operations: &[Operation]) -> Option<Map> {
        let parts = Parts::of(operations, |key| self.initial_value(key));
        Some(Map {
            parts,
            has_vectors: operations.iter().any(meaning::stores_vector),
            ..self.clone()
        })
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<MapCall>, ModelError> {
        meaning::of(self.declaration, operation, self.has_vectors)
    }

    fn step(&self, state: &Self::State, call: &MapCall) -> Option<Self::State> {
        self.after(state, call).ok()
    }

    fn refusal(&self, state: &Self::State, call: &MapCall) -> String {
        let Err((MapStep { key, action }, current)) = self.after(state, call) else {
            return String::new();
        };
        format!("{} under {key}, but the map has {current} there", action.past_tense())
    }

    fn is_pure(&self, call: &MapCall) -> bool {
        call.iter().all(|step| step.action.role().is_pure())
    }

    fn influence(&self, crashed: &MapCall, later: &MapCall) -> Option<Influence> {
        Some(influence::influence(crashed, later))
    }

    /// Without appends, there are finitely many states: a key holds either its initial value or a
    /// value that was written.
    fn is_finite(&self) -> bool {
        self.parts.are_finite
    }

    fn class(&self) -> Option<Class> {
        self.parts.registers.clone().map(|initial| Class::Register { initial })
    }

    fn role<'c>(&self, call: &'c MapCall) -> Option<ClassCall<'c>> {
        let [step] = call.as_slice() else { return None };
        Some(step.action.role())
    }

    fn heap_bytes(&self, state: &Self::State) -> usize {
        // Only the value that changed last is not shared with other states. The state does not
        // record which value that is, so it is counted only if the state has a single entry.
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

    fn accesses<'c>(&'c self, call: &'c MapCall) -> Vec<Access<'c>> {
        let of_step = |step: &'c MapStep| {
            step.action.effects().into_iter().flatten().map(|effect| Access::of(&step.key, effect))
        };
        access::in_sequence(call.iter().flat_map(of_step))
    }

    fn initial_value(&self, key: &Value) -> &Value {
        self.initial.get(key).unwrap_or(&self.default_value)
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
        match (shape::format_list(entries), &self.default_value) {
            (entries, Value::Nil) => format!("map = {entries}"),
            (entries, default_value) => format!("map = {entries}, other keys = {default_value}"),
        }
    }
}

fn describe_step(step: &MapStep) -> String {
    let key = &step.key;
    match &step.action {
        RegisterCall::Read(value) => format!("get {key} → {value}"),
        RegisterCall::Write(Value::Nil) => format!("delete {key}"),
        RegisterCall::Write(value) => format!("put {key} {value}"),
        RegisterCall::Append(value) => format!("append {key} {value}"),
        RegisterCall::Cas { expected, new } => format!("cas {key} {expected} → {new}"),
        RegisterCall::CasUnequal(expected) => format!("cas {key} from {expected} failed"),
    }
}

#[cfg(test)]
mod tests;
