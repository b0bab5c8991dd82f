//! Expands Jepsen's `drain`, which empties a queue and returns all its values, into dequeues.
//!
//! Each drained value becomes a `dequeue` on a process of its own. These dequeues all begin and end
//! with the drain, so the order within a drain is not checked. One more `dequeue` is added that
//! finds the queue empty, unless some drain in the history has crashed, that is, has an unknown
//! outcome. A failed drain is dropped. A crashed drain becomes one crashed dequeue for each value
//! that it may have taken.

use rustc_hash::FxHashMap;

use crate::diagnostic::Diagnostic;
use crate::order::{ORIGINAL_TIME, RawEvents};
use crate::{Details, Event, EventKind, EventRef, Events, Process, Value};

const DRAIN: &str = "drain";

/// Replaces each drain in `raw` with dequeues. The events must already be in real-time order.
/// Returns whether there were any drains.
pub(crate) fn expand_drains(raw: &mut RawEvents) -> Result<bool, Diagnostic> {
    if !raw.events.iter().any(is_drain) {
        return Ok(false);
    }
    let is_malformed = |event: EventRef<'_>| {
        is_drain(event) && event.kind == EventKind::Ok && drained(event.value).is_none()
    };
    if let Some(position) = raw.events.iter().position(is_malformed) {
        return Err(raw.error_at(position, "expected the drained values as the result of `drain`"));
    }
    let mut drains = Drains::of(&raw.events);
    let RawEvents { mut events, origins } = std::mem::take(raw);
    for (position, origin) in origins.into_iter().enumerate() {
        match drains.parts.remove(&position) {
            Some(parts) => parts.into_iter().for_each(|part| raw.push(part, origin)),
            None => raw.push(events.take(position), origin),
        }
    }
    raw.events.renumber();
    Ok(true)
}

fn is_drain(event: EventRef<'_>) -> bool {
    event.f == DRAIN && event.process.is_client()
}

/// Returns the values in the result of a drain, if it is a collection.
fn drained(result: &Value) -> Option<&[Value]> {
    match result {
        Value::Nil => Some(&[]),
        Value::Set(values) => Some(values),
        _ => result.as_sequence(),
    }
}

/// The expansion of all drains.
#[derive(Default)]
struct Drains {
    /// The dequeue events that replace each event of a drain, by the position of that event.
    parts: FxHashMap<usize, Vec<Event>>,
    next_process: u64,
}

impl Drains {
    fn of(events: &Events) -> Drains {
        let greatest = events.iter().filter_map(|event| event.process.number()).max();
        let mut drains = Drains {
            next_process: greatest.map_or(0, |most| most.saturating_add(1)),
            ..Drains::default()
        };
        // Values that were enqueued and never seen again are all attributed to the first crashed
        // drain. Its dequeues may take effect at any later time, so they can stand in for those of
        // later crashed drains.
        let mut missing_values = count_missing_values(events);
        let all = drains_in(events);
        let has_crashed = |(_, completed): &(usize, Option<usize>)| {
            completed.is_none_or(|completed| events.at(completed).kind == EventKind::Info)
        };
        // If there are several keys, or the queue has initial values, a crashed drain may have
        // taken more than `missing_values`. A dequeue that finds the queue empty could then be a
        // false violation, so none is added if any drain has crashed.
        let empty: &[Value] = if all.iter().any(has_crashed) { &[] } else { &[Value::Nil] };
        for (invoked, completed) in all {
            let taken = match completed.map(|completed| events.at(completed)) {
                Some(EventRef { kind: EventKind::Ok, value, .. }) => {
                    drained(value).map(|values| [values, empty].concat()).unwrap_or_default()
                }
                Some(EventRef { kind: EventKind::Fail, .. }) => Vec::new(),
                _ => vec![Value::Nil; std::mem::take(&mut missing_values)],
            };
            drains.replace(events, invoked, completed, taken);
        }
        drains
    }

    /// Replaces one drain with a dequeue of each value.
    fn replace(
        &mut self,
        events: &Events,
        invoked: usize,
        completed: Option<usize>,
        taken: Vec<Value>,
    ) {
        // The dequeues have none of the drain's fields, but its place in the order of the times.
        let original_time = events.at(invoked).field(ORIGINAL_TIME);
        let kept = original_time.map(|time| (ORIGINAL_TIME.into(), time.clone()));
        let details = Details::new(None, kept.into_iter().collect());
        let mut invocations = Vec::new();
        let mut completions = Vec::new();
        for (number, value) in taken.into_iter().enumerate() {
            let process = match number {
                0 => events.at(invoked).process.clone(),
                _ => Process::Client(self.next_process),
            };
            self.next_process = self.next_process.saturating_add(u64::from(number > 0));
            let part = |position: usize, value: Value| Event {
                process: process.clone(),
                f: "dequeue".into(),
                value,
                ..events.at(position).to_event()
            };
            invocations.push(Event { details: details.clone(), ..part(invoked, Value::Nil) });
            completions.extend(completed.map(|completed| part(completed, value)));
        }
        self.parts.insert(invoked, invocations);
        if let Some(completed) = completed {
            self.parts.insert(completed, completions);
        }
    }
}

/// Returns the positions of the invocation and the completion of each drain.
fn drains_in(events: &Events) -> Vec<(usize, Option<usize>)> {
    let mut operations: Vec<(usize, Option<usize>)> = Vec::new();
    let mut open: FxHashMap<&Process, usize> = FxHashMap::default();
    for (position, event) in events.iter().enumerate().filter(|(_, event)| is_drain(*event)) {
        if event.kind == EventKind::Invoke {
            open.insert(event.process, operations.len());
            operations.push((position, None));
        } else if let Some(operation) = open.remove(event.process) {
            operations[operation].1 = Some(position);
        }
    }
    operations
}

/// Counts the values that were enqueued and never seen again.
fn count_missing_values(events: &Events) -> usize {
    let mut left = 0_usize;
    for event in events.iter().filter(|event| event.process.is_client()) {
        match (event.f.as_str(), event.kind) {
            ("enqueue", EventKind::Invoke) => left += 1,
            ("enqueue", EventKind::Fail) => left = left.saturating_sub(1),
            _ => {}
        }
    }
    let taken = |event: EventRef<'_>| match event.f.as_str() {
        "dequeue" => usize::from(!event.value.is_nil()),
        DRAIN => drained(event.value).unwrap_or_default().len(),
        _ => 0,
    };
    left.saturating_sub(events.iter().filter(|event| event.kind == EventKind::Ok).map(taken).sum())
}
