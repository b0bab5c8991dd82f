//! The model `ordered-kv`: a key-value store with sorted keys, range and prefix operations, and
//! atomic batches.
//!
//! The operations and their results:
//!
//! - `get` (or `read`) of a key: its value, or nil; or `fail` with the error `not-found`.
//! - `get` of a range: `[[key value] …]` in order of key, or a map.
//! - `list` of a range: the keys, in order.
//! - `put` (or `write`): no result.
//! - `delete` of a key or range: optionally, the number of keys deleted, or whether there were any.
//! - `batch [[f key value] …]`, where `f` is `put`, `delete` or `get`: the same steps, with the
//!   values that were read.
//!
//! The extra field `prefix: true` makes the key a prefix; `list` treats its key as a prefix even
//! without that field. With `range_end`, the key is the start of a range and `range_end` is its
//! exclusive end. `limit` keeps only the first keys of a read; 0 means no limit. The initial value
//! is a map, or nil.

mod initial;

use std::collections::BTreeSet;

use labrys_history::{Operation, Value};

use super::ModelChoiceError;
use super::map::KV;
use super::register::{CAS_REGISTER, REGISTER};
use super::shape::{self, field};
use crate::builtin::declaration::{
    self, Clients, Declaration, Detection, Function, Inference, InitialValue, Levels, Mode,
    Property, Texts, Time,
};
use crate::linearizable::Linearizable;
use crate::support::persistent::Entries;
use crate::types::access::{self, Access, Effect};
use crate::types::model::{Influence, Meaning, Model, ModelError};

pub(crate) static ORDERED_KV: Declaration = Declaration {
    name: "ordered-kv",
    description: "sorted keys: get, list and delete with `prefix` or `range_end`, put, batch; \
        --initial MAP (default: {})",
    functions: &[
        Function::query(&["get", "read"]).with_fields(FIELDS, &[]),
        Function::query(&["list"]).with_fields(FIELDS, &[]),
        Function::update(&["put", "write"]),
        Function::query(&["delete"])
            .requiring(&[])
            .with_mode(Mode::Write)
            .with_fields(&["prefix", "range_end"], &[]),
        Function::call(&["batch"]),
    ],
    fields: FIELDS,
    keys: declaration::Keys::InField,
    initial: InitialValue::Map,
    inference: Inference::Candidates {
        candidates: initial::candidates,
        is_plausible: |_, _| true,
        open: Some(initial::open),
    },
    time: Time::Order,
    texts: Texts::Interpreted,
    clients: Clients::Ignored,
    detection: Detection::IfItFits {
        only_if: |_| true,
        yields_to: &[&KV, &CAS_REGISTER, &REGISTER],
    },
    property: Property::Linearizable {
        start: |initial| OrderedMap::with_initial(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    not_checked: &[],
};

const FIELDS: &[&str] = &["limit", "prefix", "range_end"];

type Store = Entries<Value, Value>;

/// The model `ordered-kv`.
#[derive(Clone, Debug)]
pub struct OrderedMap {
    initial: Store,
    /// Whether every operation of the history is known to access a single key.
    is_partitioned: bool,
}

/// The keys that a step accesses.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Keys {
    /// This key.
    One(Value),
    /// All strings with this prefix.
    Prefix(String),
    /// From the first key up to, but excluding, the second.
    Range(Value, Value),
}

/// A step of a call, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum OrderedStep {
    /// A read: the keys requested, the limit on their number, and the entries found. A `list`
    /// returns no values.
    Read(Keys, usize, Vec<(Value, Option<Value>)>),
    /// A write of a key and a value.
    Put(Value, Value),
    /// A delete: the keys requested, and the minimum and maximum number of keys that it may have
    /// deleted.
    Delete(Keys, usize, usize),
}

impl Keys {
    /// Returns the entries of `store` with these keys, in order. O(size of the store), except for a
    /// single key.
    fn entries<'s>(
        &'s self,
        store: &'s Store,
    ) -> Box<dyn Iterator<Item = (&'s Value, &'s Value)> + 's> {
        match self {
            Keys::One(key) => Box::new(store.get(key).map(|value| (key, value)).into_iter()),
            Keys::Prefix(_) | Keys::Range(..) => {
                Box::new(store.iter().filter(|(key, _)| self.includes(key)))
            }
        }
    }

    fn includes(&self, key: &Value) -> bool {
        match self {
            Keys::One(one) => one == key,
            Keys::Prefix(prefix) => {
                prefix.is_empty() || key.as_text().is_some_and(|key| key.starts_with(prefix))
            }
            Keys::Range(start, end) => (start..end).contains(&key),
        }
    }

    fn access<'c>(&'c self, effect: Effect<'c>) -> Access<'c> {
        match self {
            Keys::One(key) => Access::of(key, effect),
            Keys::Prefix(_) | Keys::Range(..) => Access::of_all(|key| self.includes(key), effect),
        }
    }

    fn of(operation: &Operation) -> Result<Keys, ModelError> {
        let is_list = operation.f() == "list";
        let key = operation.key().cloned();
        let wrong = |expected| {
            ORDERED_KV.wrong_field(operation, expected, key.as_ref().unwrap_or(&Value::Nil))
        };
        let is_prefix = shape::flag(&ORDERED_KV, operation, "prefix")?;
        if let Some(end) = field(operation, "range_end") {
            if is_prefix {
                return Err(ORDERED_KV.wrong_field(
                    operation,
                    "no `range_end` beside `prefix`",
                    end,
                ));
            }
            return Ok(Keys::Range(key.clone().unwrap_or_default(), end.clone()));
        }
        if is_list || is_prefix {
            let prefix = key.as_ref().map_or(is_list.then_some(""), Value::as_text);
            return Ok(Keys::Prefix(
                prefix.ok_or_else(|| wrong("a string as its key"))?.to_owned(),
            ));
        }
        key.clone().map(Keys::One).ok_or_else(|| wrong("a key"))
    }
}

impl std::fmt::Display for Keys {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Keys::One(key) => write!(formatter, "{key}"),
            Keys::Prefix(prefix) => write!(formatter, "prefix {prefix:?}"),
            Keys::Range(start, end) => write!(formatter, "{start}..{end}"),
        }
    }
}

impl OrderedStep {
    fn get(key: &Value, value: &Value) -> OrderedStep {
        let found = (!value.is_nil()).then(|| (key.clone(), Some(value.clone())));
        OrderedStep::Read(Keys::One(key.clone()), usize::MAX, found.into_iter().collect())
    }

    /// Returns whether this step might be legal only because of an earlier `change`.
    fn may_observe(&self, change: &OrderedStep) -> bool {
        match (self, change) {
            (OrderedStep::Put(..) | OrderedStep::Delete(_, 0, usize::MAX), _)
            | (_, OrderedStep::Read(..)) => false,
            (
                OrderedStep::Read(keys, ..),
                OrderedStep::Put(key, Value::Nil) | OrderedStep::Delete(Keys::One(key), ..),
            )
            | (
                OrderedStep::Delete(keys, ..),
                OrderedStep::Put(key, _) | OrderedStep::Delete(Keys::One(key), ..),
            ) => keys.includes(key),
            (OrderedStep::Read(_, _, found), OrderedStep::Put(key, value)) => {
                found.iter().any(|(other, seen)| {
                    other == key && seen.as_ref().is_none_or(|seen| seen == value)
                })
            }
            (OrderedStep::Read(..) | OrderedStep::Delete(..), OrderedStep::Delete(..)) => true,
        }
    }

    /// Says where the result of this step first differs from `store`.
    fn refusal(&self, store: &Store) -> String {
        let (keys, limit, found) = match self {
            OrderedStep::Read(keys, limit, found) => (keys, *limit, found),
            OrderedStep::Delete(keys, ..) => {
                let count = keys.entries(store).count();
                return format!("{}, but the number of such keys is {count}", self.describe());
            }
            OrderedStep::Put(..) => return String::new(),
        };
        let mut actual = keys.entries(store).take(limit);
        for (key, read) in found {
            match (actual.next(), read) {
                (Some((next, _)), _) if next < key => return format!("did not find {next}"),
                (Some((next, value)), Some(read)) if next == key && value != read => {
                    return format!("read {read} under {key}, but the map has {value} there");
                }
                (Some((next, _)), _) if next == key => {}
                _ => return format!("found {key}, but the map has no such key there"),
            }
        }
        actual.next().map(|(next, _)| format!("did not find {next}")).unwrap_or_default()
    }

    fn apply(&self, store: Store) -> Option<Store> {
        match self {
            OrderedStep::Read(keys, limit, found) => {
                let mut actual = keys.entries(&store).take(*limit);
                let mut is_next = |(key, value): &(Value, Option<Value>)| {
                    actual.next().is_some_and(|next| {
                        next.0 == key && value.as_ref().is_none_or(|value| next.1 == value)
                    })
                };
                let fits = found.iter().all(&mut is_next) && actual.next().is_none();
                drop(actual);
                fits.then_some(store)
            }
            OrderedStep::Put(key, Value::Nil) => Some(store.without(key)),
            OrderedStep::Put(key, value) => Some(store.with(key.clone(), value.clone())),
            OrderedStep::Delete(keys, least, most) => {
                let rest =
                    keys.entries(&store).fold(store.clone(), |rest, (key, _)| rest.without(key));
                (*least..=*most).contains(&(store.len() - rest.len())).then_some(rest)
            }
        }
    }

    fn accesses(&self) -> Vec<Access<'_>> {
        let absent = Effect::Found(&Value::Nil);
        match self {
            OrderedStep::Read(keys, _, found) if found.is_empty() => vec![keys.access(absent)],
            OrderedStep::Read(keys, limit, found) => {
                let present: BTreeSet<&Value> = found.iter().map(|(key, _)| key).collect();
                // A read that reached its limit says nothing about the keys after its last one.
                let last = if found.len() < *limit { None } else { present.last().copied() };
                let is_missing = move |key: &Value| {
                    keys.includes(key)
                        && !present.contains(key)
                        && last.is_none_or(|last| key < last)
                };
                let missing =
                    (!matches!(keys, Keys::One(_))).then(|| Access::of_all(is_missing, absent));
                let entries = found.iter().map(|(key, value)| {
                    Access::of(key, value.as_ref().map_or(Effect::FoundAny, Effect::Found))
                });
                missing.into_iter().chain(entries).collect()
            }
            OrderedStep::Put(key, value) => vec![Access::of(key, Effect::Wrote(value))],
            OrderedStep::Delete(keys, _, 0) => vec![keys.access(absent)],
            OrderedStep::Delete(keys, ..) => vec![keys.access(Effect::Wrote(&Value::Nil))],
        }
    }

    fn describe(&self) -> String {
        match self {
            OrderedStep::Read(Keys::One(key), _, found) => {
                format!(
                    "get {key} → {}",
                    found.first().and_then(|(_, value)| value.as_ref()).unwrap_or(&Value::Nil)
                )
            }
            OrderedStep::Read(keys, _, found) => {
                let entry = |(key, value): &(Value, Option<Value>)| match value {
                    Some(value) => format!("{key} = {value}"),
                    None => key.to_string(),
                };
                format!("read {keys} → {}", shape::format_list(found.iter().map(entry)))
            }
            OrderedStep::Put(key, value) => format!("put {key} {value}"),
            OrderedStep::Delete(keys, 0, usize::MAX) => format!("delete {keys}"),
            OrderedStep::Delete(keys, _, usize::MAX) => format!("delete {keys} → true"),
            OrderedStep::Delete(keys, count, _) => format!("delete {keys} → {count}"),
        }
    }
}

impl OrderedMap {
    /// Creates a store with the entries of `initial`.
    ///
    /// # Errors
    /// Fails unless `initial` is a map or nil.
    pub fn with_initial(initial: &Value) -> Result<OrderedMap, ModelChoiceError> {
        let initial = match initial {
            Value::Nil => Entries::new(),
            Value::Map(entries) => entries.iter().cloned().collect(),
            other => return Err(ORDERED_KV.wrong_initial("a map", other)),
        };
        Ok(OrderedMap { initial, is_partitioned: false })
    }
}

fn read(operation: &Operation, result: &Value) -> Result<OrderedStep, ModelError> {
    let keys = Keys::of(operation)?;
    if let Keys::One(key) = &keys {
        return Ok(OrderedStep::get(key, result));
    }
    let limit = match field(operation, "limit") {
        None | Some(Value::Int(0)) => usize::MAX,
        Some(limit) => count(limit)
            .ok_or_else(|| ORDERED_KV.wrong_field(operation, "a count as its limit", limit))?,
    };
    let entry = |item: &Value| match (operation.f(), item.as_sequence()) {
        ("list", _) => Some((item.clone(), None)),
        (_, Some([key, value])) => Some((key.clone(), Some(value.clone()))),
        _ => None,
    };
    let mut found: Option<Vec<_>> = match result {
        Value::Map(entries) => {
            Some(entries.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect())
        }
        other => shape::elements(other).and_then(|items| items.iter().map(entry).collect()),
    };
    if let (Value::Map(_) | Value::Set(_), Some(unordered)) = (result, &mut found) {
        unordered.sort_unstable();
    }
    let wrong =
        || ORDERED_KV.wrong_result(operation, "[[key value] …], or for `list` the keys", result);
    Ok(OrderedStep::Read(keys, limit, found.ok_or_else(wrong)?))
}

fn count(value: &Value) -> Option<usize> {
    usize::try_from(value.as_int()?).ok()
}

fn delete(operation: &Operation) -> Result<OrderedStep, ModelError> {
    let (least, most) = match operation.result() {
        None => (0, usize::MAX),
        Some(Value::Bool(true)) => (1, usize::MAX),
        Some(Value::Bool(false)) => (0, 0),
        Some(value) => match count(value) {
            Some(count) => (count, count),
            None if value.is_nil() || value == operation.value() => (0, usize::MAX),
            None => {
                return Err(ORDERED_KV.wrong_result(operation, "a count, true or false", value));
            }
        },
    };
    Ok(OrderedStep::Delete(Keys::of(operation)?, least, most))
}

fn batch(operation: &Operation) -> Result<Vec<OrderedStep>, ModelError> {
    const EXPECTED: &str = "steps [[f key value] …] with f put, delete or get";
    let wrong = || ORDERED_KV.wrong_argument(operation, EXPECTED);
    if let Some(key) = operation.key().filter(|key| key.as_text() != Some("")) {
        return Err(ORDERED_KV.wrong_field(operation, "keys only in its steps", key));
    }
    let mut steps = Vec::new();
    for (position, step) in operation.value().as_sequence().ok_or_else(wrong)?.iter().enumerate() {
        let Some([f, key, rest @ ..]) = step.as_sequence() else { return Err(wrong()) };
        match (f.as_name(), rest, operation.result()) {
            (Some("put"), [value], _) => steps.push(OrderedStep::Put(key.clone(), value.clone())),
            (Some("delete"), [] | [Value::Nil], _) => {
                steps.push(OrderedStep::Put(key.clone(), Value::Nil))
            }
            (Some("get"), _, Some(result)) => {
                match result.as_sequence().and_then(|steps| steps.get(position)?.as_sequence()) {
                    Some([_, same, value]) if same == key => {
                        steps.push(OrderedStep::get(key, value))
                    }
                    _ => {
                        return Err(ORDERED_KV.wrong_result(operation, "the same steps", result));
                    }
                }
            }
            (Some("get"), ..) => {}
            _ => return Err(wrong()),
        }
    }
    Ok(steps)
}

impl Model for OrderedMap {
    type State = Store;
    type Call = Vec<OrderedStep>;

    fn name(&self) -> &str {
        ORDERED_KV.name
    }

    fn init(&self) -> Store {
        self.initial.clone()
    }

    fn prepared(&self, operations: &[Operation]) -> Option<OrderedMap> {
        let is_on_one_key = |operation: &Operation| {
            operation.f() != "batch" && matches!(Keys::of(operation), Ok(Keys::One(_)))
        };
        Some(OrderedMap { is_partitioned: operations.iter().all(is_on_one_key), ..self.clone() })
    }

    fn partition(&self, operation: &Operation) -> Option<Value> {
        if self.is_partitioned { operation.key().cloned() } else { None }
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<Self::Call>, ModelError> {
        let steps = match (operation.f(), operation.result()) {
            ("get" | "read" | "list" | "delete", _)
                if shape::failed_with(operation, shape::NOT_FOUND) =>
            {
                let nothing = OrderedStep::Read(Keys::of(operation)?, usize::MAX, Vec::new());
                return Ok(Meaning::Completed(vec![nothing]));
            }
            ("get" | "read" | "list", Some(result)) => vec![read(operation, result)?],
            ("get" | "read" | "list", _) => return Ok(Meaning::Nothing),
            ("put" | "write", _) => match Keys::of(operation)? {
                Keys::One(key) => vec![OrderedStep::Put(key, operation.value().clone())],
                _ => return Err(ORDERED_KV.wrong_argument(operation, "a single key")),
            },
            ("delete", _) => vec![delete(operation)?],
            ("batch", _) => batch(operation)?,
            _ => return Err(ORDERED_KV.unknown_function(operation)),
        };
        Ok(shape::of_update(operation, steps))
    }

    fn step(&self, store: &Store, call: &Self::Call) -> Option<Store> {
        call.iter().try_fold(store.clone(), |store, step| step.apply(store))
    }

    fn refusal(&self, store: &Store, call: &Self::Call) -> String {
        let mut store = store.clone();
        for step in call {
            match step.apply(store.clone()) {
                Some(next) => store = next,
                None => return step.refusal(&store),
            }
        }
        String::new()
    }

    fn is_pure(&self, call: &Self::Call) -> bool {
        call.iter().all(|step| matches!(step, OrderedStep::Read(..) | OrderedStep::Delete(_, _, 0)))
    }

    fn influence(&self, crashed: &Self::Call, later: &Self::Call) -> Option<Influence> {
        let is_observed = |change: &OrderedStep| later.iter().any(|step| step.may_observe(change));
        Some(match crashed.as_slice() {
            changes if changes.iter().any(is_observed) => Influence::Observed,
            [OrderedStep::Put(..)] => Influence::Nothing,
            _ => Influence::Order,
        })
    }

    fn is_finite(&self) -> bool {
        true
    }

    fn heap_bytes(&self, store: &Store) -> usize {
        store.own_bytes()
    }

    fn accesses<'c>(&'c self, call: &'c Self::Call) -> Vec<Access<'c>> {
        access::in_sequence(call.iter().flat_map(OrderedStep::accesses))
    }

    fn initial_value(&self, key: &Value) -> &Value {
        self.initial.get(key).unwrap_or(&Value::Nil)
    }

    fn describe_call(&self, call: &Self::Call) -> String {
        call.iter().map(OrderedStep::describe).collect::<Vec<_>>().join(", ")
    }

    fn describe_state(&self, store: &Store) -> String {
        format!(
            "map = {}",
            shape::format_list(store.iter().map(|(key, value)| format!("{key} = {value}")))
        )
    }
}
