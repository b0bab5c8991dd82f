//! Operations that some programs write in a form of their own, in the form that the models know.
//!
//! **Without a function**: a list of micro-operations is a `txn`; a completion has the function of its invocation.
//!
//! **Independent keys** may stand in the value, `[key value]`, as Jepsen's `independent` workloads write them.
//!
//! **`drain`** empties a queue, and returns all that it dequeued. Each value becomes a `dequeue` of a process of its own, which begins
//! and ends with the drain: each took effect somewhere in that time. One more `dequeue` found the queue empty, unless some drain has an unknown
//! outcome. This can hide that the values of one drain came out in the wrong order. A drain that failed becomes nothing. One with an unknown outcome becomes crashed
//! dequeues, as many as there are values that it can have taken.

use rustc_hash::FxHashMap;

use crate::names::asks_for_a_value;
use crate::order::Gathered;
use crate::remark::Remark;
use crate::{Details, Event, EventKind, Process, Text, Value};

const DRAIN: &str = "drain";

/// Names the operations for which the file says no function, where their values tell what they are.
pub(crate) fn name_functions(events: &mut [Event]) {
    let transaction: Text = "txn".into();
    let mut open: FxHashMap<Process, Text> = FxHashMap::default();
    for event in events.iter_mut().filter(|event| event.process.is_client()) {
        if event.kind != EventKind::Invoke {
            let f = open.remove(&event.process);
            event.f = f.filter(|_| event.f.is_empty()).unwrap_or_else(|| event.f.clone());
            continue;
        }
        if event.f.is_empty() && is_transaction(&event.value) {
            event.f = transaction.clone();
        }
        open.insert(event.process.clone(), event.f.clone());
    }
}

/// Whether this is a list of micro-operations: `[[:r :x nil] [:append :y 1]]`.
fn is_transaction(value: &Value) -> bool {
    let is_micro_operation = |element: &Value| match element.as_sequence() {
        Some([f, _, ..]) => f.as_text().is_some(),
        _ => false,
    };
    value.as_sequence().is_some_and(|elements| elements.iter().all(is_micro_operation))
}

/// Reads drains as dequeues (see the module's documentation). The events must be in order; what was done is the result.
pub(crate) fn expand_drains(gathered: &mut Gathered) -> Option<Remark> {
    let first = gathered.events.iter().position(is_drain)?;
    let offset = gathered.offsets[first];
    let mut drains = Drains::of(&gathered.events);
    let Gathered { events, offsets } = std::mem::take(gathered);
    for (position, (event, offset)) in events.into_iter().zip(offsets).enumerate() {
        match drains.parts.remove(&position) {
            Some(parts) => parts.into_iter().for_each(|part| gathered.push(part, offset)),
            None => gathered.push(event, offset),
        }
    }
    gathered.renumber();
    let message = format!(
        "drains, read as dequeues of processes of their own that each took effect in that time: {}",
        drains.count
    );
    Some(Remark { offset, message })
}

fn is_drain(event: &Event) -> bool {
    &*event.f == DRAIN && event.process.is_client()
}

/// The values that a drain returned, if its result lists them.
fn drained(result: &Value) -> Option<&[Value]> {
    if let Value::Set(values) = result { Some(values) } else { result.as_sequence() }
}

/// The events that take the place of others.
#[derive(Default)]
struct Drains {
    /// By position.
    parts: FxHashMap<usize, Vec<Event>>,
    count: u64,
    next_process: u64,
}

impl Drains {
    fn of(events: &[Event]) -> Drains {
        let greatest = events.iter().filter_map(|event| event.process.number()).max();
        let mut drains =
            Drains { next_process: greatest.map_or(0, |most| most.saturating_add(1)), ..Drains::default() };
        // What crashed drains took, the first of them can have taken: its dequeues may take effect at any later time.
        let mut crashed_take = values_left(events);
        let all = operations(events, is_drain);
        let has_crashed = |(_, completed): &(usize, Option<usize>)| {
            completed.is_none_or(|completed| events[completed].kind == EventKind::Info)
        };
        // The number above is too small with several keys or initial values, and an empty queue would then be a violation.
        let empty: &[Value] = if all.iter().any(has_crashed) { &[] } else { &[Value::Nil] };
        for (invoked, completed) in all {
            let taken = match completed.map(|completed| &events[completed]) {
                Some(Event { kind: EventKind::Ok, value, .. }) => {
                    drained(value).map(|values| [values, empty].concat()).unwrap_or_default()
                }
                Some(Event { kind: EventKind::Fail, .. }) => Vec::new(),
                _ => vec![Value::Nil; std::mem::take(&mut crashed_take)],
            };
            drains.replace(events, invoked, completed, taken);
        }
        drains
    }

    /// Puts a dequeue of each value in the place of one drain.
    fn replace(&mut self, events: &[Event], invoked: usize, completed: Option<usize>, taken: Vec<Value>) {
        let (mut invocations, mut completions) = (Vec::new(), Vec::new());
        for (number, value) in taken.into_iter().enumerate() {
            let process = match number {
                0 => events[invoked].process.clone(),
                _ => Process::Client(self.next_process),
            };
            self.next_process = self.next_process.saturating_add(u64::from(number > 0));
            let part = |position: usize, value: Value| Event {
                process: process.clone(),
                f: "dequeue".into(),
                value,
                ..events[position].clone()
            };
            invocations.push(Event { details: Details::default(), ..part(invoked, Value::Nil) });
            completions.extend(completed.map(|completed| part(completed, value)));
        }
        self.parts.insert(invoked, invocations);
        if let Some(completed) = completed {
            self.parts.insert(completed, completions);
        }
        self.count += 1;
    }
}

/// The positions of the invocation of each operation of some kind, in order, and of its completion.
pub(crate) fn operations(events: &[Event], is_it: fn(&Event) -> bool) -> Vec<(usize, Option<usize>)> {
    let mut operations: Vec<(usize, Option<usize>)> = Vec::new();
    let mut open: FxHashMap<&Process, usize> = FxHashMap::default();
    for (position, event) in events.iter().enumerate().filter(|(_, event)| is_it(event)) {
        if event.kind == EventKind::Invoke {
            open.insert(&event.process, operations.len());
            operations.push((position, None));
        } else if let Some(operation) = open.remove(&event.process) {
            operations[operation].1 = Some(position);
        }
    }
    operations
}

/// How many values were put into the queue and never seen again.
fn values_left(events: &[Event]) -> usize {
    let mut left = 0_usize;
    for event in events.iter().filter(|event| event.process.is_client()) {
        match (&*event.f, event.kind) {
            ("enqueue", EventKind::Invoke) => left += 1,
            ("enqueue", EventKind::Fail) => left = left.saturating_sub(1),
            _ => {}
        }
    }
    let taken = events.iter().filter(|event| event.kind == EventKind::Ok).map(|event| match &*event.f {
        "dequeue" => usize::from(!event.value.is_nil()),
        DRAIN => drained(&event.value).unwrap_or_default().len(),
        _ => 0,
    });
    left.saturating_sub(taken.sum())
}

/// Whether the values of all clients are `[key value]`, with something that only such a file has: a read of nobody knows what,
/// `[key nil]`. Transactions are lists of operations, and no such pairs.
pub(crate) fn have_keys_in_values(events: &[Event]) -> bool {
    let mut is_pair_without_value = false;
    let mut invocations =
        events.iter().filter(|event| event.kind == EventKind::Invoke && event.process.is_client());
    let all_are_keyed = invocations.all(|event| {
        let is_single_function = event.key.is_none() && !matches!(&*event.f, "" | "txn");
        match event.value.as_sequence() {
            Some([key, value]) if is_single_function && key.as_sequence().is_none() => {
                is_pair_without_value |= value.is_nil() && !key.is_nil() && asks_for_a_value(&event.f);
                true
            }
            Some([_, _, _]) => is_single_function && &*event.f == "cas",
            _ => false,
        }
    });
    all_are_keyed && is_pair_without_value
}

/// Takes the key out of the value `[key value]`, or of the `[key expected new]` of a `cas`. A completion may be without (a crashed one often
/// is).
///
/// # Errors
/// What was expected, if an invocation has no such value.
pub(crate) fn split_key(event: &mut Event) -> Result<(), String> {
    let (key, value) = match event.value.as_sequence() {
        Some([key, value]) => (key.clone(), value.clone()),
        Some([key, expected, new]) if &*event.f == "cas" => {
            (key.clone(), Value::vector([expected.clone(), new.clone()]))
        }
        _ if event.kind == EventKind::Invoke => {
            return Err(format!("expected a value [key value], found {}", event.value));
        }
        _ => return Ok(()),
    };
    (event.key, event.value) = (Some(key), value);
    Ok(())
}
