//! The `watch` workload: clients that learn from watches what others write, and resume them again and again.
//!
//! Groups of threads, each on a key of its own. Half of the operations write a new value. The others begin a watch after a change that an earlier
//! one has delivered, mostly the latest, and return what has changed since. So each watch resumes another one, often at another node. At the end,
//! each key is watched once more.
//!
//! Functions and values in the history, which are those of a log:
//!
//! | f | invoked with | `ok` with |
//! | --- | --- | --- |
//! | `send` | the new value of the key, a text | the same |
//! | `poll` | nil: from the first change on; or `[n position]`: from the `n`-th change on, counted from 0 | `[[n value position] …]`: all changes from there on, in order; `[]`: there are no others |
//!
//! A position is whatever the system needs to resume a watch behind that change. The checker does not use it.
//!
//! The model is `log`: all changes come once and in order, no change is missing, and none was never made.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use labrys_history::{Event, EventKind, Value};
use labrys_seed::{Rng, Seed};
use rand::Rng as _;

use super::{Workload, WorkloadOptions};
use crate::Op;
use crate::generator::{Context, Generator, GeneratorExt, Invocation, Peek, assign, when_free};

/// The workload's name.
pub const NAME: &str = "watch";

/// Watches resume behind one of so many changes: those that watches delivered last.
const PLACES: usize = 3;

/// An operation on a key that is watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchOp {
    /// The key shall hold this.
    Send(Value),
    /// What has changed?
    Poll {
        /// How many changes are known.
        known: u64,
        /// The position of the last of them; nil if none is known.
        position: Value,
    },
}

impl WatchOp {
    /// What `op` asks for; `None` if it is not an operation on a key that is watched.
    pub fn parse(op: &Op) -> Option<WatchOp> {
        match (&*op.f, op.value.as_sequence()) {
            ("send", _) => Some(WatchOp::Send(op.value.clone())),
            ("poll", Some([known, position])) => Some(WatchOp::Poll {
                known: u64::try_from(known.as_int()?).ok()?,
                position: position.clone(),
            }),
            ("poll", None) if op.value.is_nil() => Some(WatchOp::Poll { known: 0, position: Value::Nil }),
            _ => None,
        }
    }
}

/// What a poll is `ok` with: changes, each with its position, behind `known` others.
pub fn delivered(known: u64, changes: impl IntoIterator<Item = (Value, Value)>) -> Value {
    let numbered = (known.cast_signed()..).zip(changes);
    let records = numbered.map(|(n, (value, position))| Value::vector(vec![Value::Int(n), value, position]));
    Value::vector(records.collect::<Vec<Value>>())
}

pub(crate) fn build(options: &WorkloadOptions) -> Workload {
    let latest = Latest::default();
    let of_watchers = latest.clone();
    let watchers = move |key: &Value, seed| Watchers::new(key.clone(), seed, of_watchers.clone()).boxed();
    options.key_by_key(NAME, watchers, move |key| Op::new("poll", latest.of(key)))
}

/// By key, where a watch resumes that knows everything that any watch has delivered.
#[derive(Clone, Default)]
struct Latest(Arc<Mutex<BTreeMap<Value, Value>>>);

impl Latest {
    fn of(&self, key: &Value) -> Value {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(key).cloned().unwrap_or_default()
    }

    fn set(&self, key: &Value, place: Value) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(key.clone(), place);
    }
}

/// Those who write a key and watch it.
struct Watchers {
    key: Value,
    rng: Rng,
    sent: u64,
    /// How many changes are known.
    known: i64,
    /// Where watches resume, the latest place last; nil is the beginning.
    places: Vec<Value>,
    latest: Latest,
}

impl Watchers {
    fn new(key: Value, seed: Seed, latest: Latest) -> Watchers {
        Watchers { key, rng: seed.rng(), sent: 0, known: 0, places: vec![Value::Nil], latest }
    }

    fn next_op(&mut self) -> Op {
        if self.rng.random() {
            self.sent += 1;
            // No number: an answer that repeats it could be taken for an offset.
            return Op::new("send", Value::from(format!("#{}", self.sent)));
        }
        let is_behind = self.rng.random_range(0..4) == 0;
        let newest = self.places.len() - 1;
        let position = if is_behind { self.rng.random_range(0..=newest) } else { newest };
        Op::new("poll", self.places[position].clone())
    }
}

impl Generator for Watchers {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        when_free(context)
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        assign(context, self.next_op())
    }

    fn update(&mut self, _: &Context<'_>, event: &Event) {
        let records =
            event.value.as_sequence().filter(|_| &*event.f == "poll" && event.kind == EventKind::Ok);
        let last = records.and_then(<[Value]>::last).and_then(Value::as_sequence);
        let Some([Value::Int(n), _, position]) = last else { return };
        if *n >= self.known {
            self.known = n.saturating_add(1);
            let place = Value::vector(vec![Value::Int(self.known), position.clone()]);
            self.latest.set(&self.key, place.clone());
            self.places.push(place);
            if self.places.len() > PLACES {
                self.places.remove(0);
            }
        }
    }
}
