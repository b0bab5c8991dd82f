//! Key-value stores.

use std::collections::{BTreeMap, BTreeSet};

use super::registers::{access, cas};
use super::{product, register_values};
use crate::data::{Data, Shape};
use crate::history::{Call, Draw, Operation, Outcome};
use crate::linearizable::Object;

/// The operations that a store offers.
#[derive(Clone, Copy)]
pub enum Interface {
    /// `get`, `put`, `cas`, `append` and `delete` of one key.
    SingleKeys,
    /// `txn`.
    Transactions,
    /// `get`, `list` and `delete` of ranges; `put` and `batch`.
    Ranges,
}

#[derive(Clone)]
pub struct Store {
    interface: Interface,
    keys: Vec<Data>,
    entries: BTreeMap<Data, Data>,
}

impl Store {
    pub fn new(interface: Interface, draw: &Draw) -> Store {
        Store { interface, keys: draw.named_keys(3), entries: BTreeMap::new() }
    }

    fn get(&self, key: &Data) -> Data {
        self.entries.get(key).cloned().unwrap_or_default()
    }

    fn put(&mut self, key: &Data, value: Data) {
        if value.is_nil() {
            self.entries.remove(key);
        } else {
            self.entries.insert(key.clone(), value);
        }
    }

    fn holding(&self, values: Vec<Data>) -> Store {
        let mut store = self.clone();
        self.keys.iter().zip(values).for_each(|(key, value)| store.put(key, value));
        store
    }

    /// Returns one to three steps `[f key value]`.
    fn steps(&self, [read, write]: [&'static str; 2], draw: &mut Draw) -> Data {
        Data::list((0..=draw.below(3)).map(|_| {
            let (f, value) =
                if draw.chance(0.5) { (read, Data::Nil) } else { (write, draw.value()) };
            Data::list([Data::Name(f), draw.pick(&self.keys), value])
        }))
    }

    fn execute_steps(&mut self, steps: &Data) -> Outcome {
        Outcome::of(Data::list(steps.items().iter().map(|step| {
            let [f, key, value] = step.items() else { panic!("{step:?} is not a step") };
            if !value.is_nil() {
                self.put(key, value.clone());
            }
            Data::list([f.clone(), key.clone(), self.get(key)])
        })))
    }

    fn range_call(&self, draw: &mut Draw) -> Call {
        let call = Call::new(draw.pick(&["get", "get", "get", "list", "delete"]), Data::Nil);
        let call = if draw.key_shape == Shape::Text && draw.chance(0.6) {
            call.on(Some(Data::text("a/"))).with("prefix", Data::Bool(true))
        } else {
            let end = 2 + draw.below(2);
            call.on(Some(draw.pick(&self.keys))).with("range_end", draw.key_shape.key(end))
        };
        if call.f != "delete" && draw.chance(0.2) { call.with("limit", Data::Int(1)) } else { call }
    }

    fn execute_range(&mut self, start: &Data, call: &Call) -> Outcome {
        let is_in_range = |key: &Data| match call.field("range_end") {
            Some(end) => start <= key && key < end,
            None => key.plain().starts_with(&start.plain()),
        };
        let found = self.entries.clone().into_iter().filter(|(key, _)| is_in_range(key));
        let found = found.take(if call.field("limit").is_some() { 1 } else { usize::MAX });
        Outcome::of(match call.f {
            "get" => Data::list(found.map(|(key, value)| Data::list([key, value]))),
            "list" => Data::list(found.map(|(key, _)| key)),
            _ => Data::count(found.filter_map(|(key, _)| self.entries.remove(&key)).count()),
        })
    }

    /// Returns the values that `key` may have held before `operations`.
    fn values_of(key: &Data, operations: &[&Operation]) -> BTreeSet<Data> {
        let is_on_key = |operation: &&Operation| {
            operation.call.key.as_ref() == Some(key) && operation.call.fields.is_empty()
        };
        let mut values =
            register_values(&operations.iter().copied().filter(is_on_key).collect::<Vec<_>>());
        for item in operations
            .iter()
            .filter_map(|operation| operation.outcome.result())
            .flat_map(Data::items)
        {
            if let [.., of, value] = item.items()
                && of == key
            {
                values.insert(value.clone());
            }
        }
        // The rest of a string may have been appended.
        for value in values.clone() {
            if let Data::Text(text) = value {
                let lengths = (Shape::TEXT_LENGTH..text.len()).step_by(Shape::TEXT_LENGTH);
                values.extend(lengths.map(|length| Data::text(&text[..length])));
            }
        }
        values
    }
}

impl Object for Store {
    const HOLDS_KEYS: bool = true;

    fn call(&self, _: usize, draw: &mut Draw) -> Call {
        let key = draw.pick(&self.keys);
        let call = match (self.interface, draw.below(8)) {
            (Interface::Transactions, _) => return Call::new("txn", self.steps(["r", "w"], draw)),
            (Interface::Ranges, 0) => return Call::new("batch", self.steps(["get", "put"], draw)),
            (Interface::Ranges, 1..4) => return self.range_call(draw),
            (Interface::SingleKeys, 0) => Call::new("delete", Data::Nil),
            (Interface::SingleKeys, 1) => cas(&self.get(&key), draw),
            (Interface::SingleKeys, 2) if draw.value_shape == Shape::Text => {
                Call::new("append", draw.value())
            }
            (Interface::Ranges, 4) | (Interface::SingleKeys, 2..6) => Call::new("get", Data::Nil),
            (Interface::Ranges | Interface::SingleKeys, _) => Call::new("put", draw.value()),
        };
        call.on(Some(key))
    }

    fn answers(&self, _: usize, call: &Call) -> Vec<(Outcome, Store)> {
        let mut next = self.clone();
        let outcome = match &call.key {
            None => next.execute_steps(&call.argument),
            Some(start) if !call.fields.is_empty() => next.execute_range(start, call),
            Some(key) if call.f == "append" => {
                next.put(key, Data::Text(self.get(key).plain() + &call.argument.plain()));
                Outcome::DONE
            }
            Some(key) => {
                let (outcome, value) = access(&self.get(key), call);
                next.put(key, value);
                outcome
            }
        };
        vec![(outcome, next)]
    }

    fn preloaded(&self, draw: &mut Draw) -> (Store, Data) {
        let store = self.holding(draw.old_values(self.keys.len()));
        (store.clone(), Data::Map(store.entries.into_iter().collect()))
    }

    fn initial_states(&self, operations: &[&Operation]) -> Vec<Store> {
        let values = product(self.keys.iter().map(|key| Store::values_of(key, operations)));
        values.into_iter().map(|values| self.holding(values)).collect()
    }
}
