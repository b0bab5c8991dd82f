//! Writes a history as a `[]porcupine.Operation`.
//!
//! Porcupine has no failed or indeterminate operations, so the output's `kind` marks them for the user's model. An `info` operation
//! returns a nanosecond after the end of the history. Indices, extra fields and the time at which a client gave up are in `Metadata`,
//! which Porcupine ignores. Events of the nemesis and the observer are lost.

use std::io::{self, Write};

use rustc_hash::FxHashMap;
use serde::Serialize;

use crate::write::{CHUNK_BYTES, WriteError};
use crate::{Event, EventKind, Format, History, OrderBy, Process, Text, Value};

/// The maximum of Go's `int64`.
const GO_MAX: u64 = i64::MAX as u64;

/// Writes the operations of `history` in invocation order, one per line. Returns the number of omitted events, which
/// belong to no operation.
pub(crate) fn write(out: &mut dyn Write, history: &History) -> Result<u64, WriteError> {
    let events = history.events();
    let output_times = output_times(history);
    let end_ns = output_times.last().map_or(0, |last| last.saturating_add(1)).min(GO_MAX);
    let mut written_events = 0;
    let mut buffer = b"[".to_vec();
    let mut separator = "\n";
    for (client, invoked, completed) in operations(events) {
        check_fits_int64(client, output_times[completed.unwrap_or(invoked)], events[invoked].index)?;
        let end = |position: usize| (&events[position], output_times[position]);
        let is_recorded = history.order_by() == OrderBy::Record;
        let operation = Operation::of(client, end(invoked), completed.map(end), end_ns, is_recorded);
        written_events += 1 + u64::from(completed.is_some());
        buffer.extend_from_slice(separator.as_bytes());
        serde_json::to_writer(&mut buffer, &operation).map_err(io::Error::from)?;
        separator = ",\n";
        if buffer.len() >= CHUNK_BYTES {
            out.write_all(&buffer)?;
            buffer.clear();
        }
    }
    buffer.extend_from_slice(b"\n]\n");
    out.write_all(&buffer)?;
    out.flush()?;
    Ok(events.len() as u64 - written_events)
}

/// Fails for numbers that Go cannot read.
fn check_fits_int64(client: u64, time_ns: u64, index: u64) -> Result<(), WriteError> {
    for (what, number) in [("process", client), ("time", time_ns)] {
        if number > GO_MAX {
            let message =
                format!("event {index}: the {what} {number} exceeds 2^63 - 1, the maximum of Go's int64");
            return Err(WriteError::Unrepresentable { format: Format::Porcupine, message });
        }
    }
    Ok(())
}

/// Returns the timestamp to write for each event. Porcupine orders by time alone, so if an invocation has the same time as a completion
/// before it, the invocation is moved one nanosecond later to preserve their order.
fn output_times(history: &History) -> Vec<u64> {
    let events = history.events();
    if history.order_by() == OrderBy::Time {
        return events.iter().map(|event| event.time_ns).collect();
    }
    let (mut latest, mut has_completion) = (0, false);
    let output_time = |event: &Event| {
        let is_invocation = event.kind == EventKind::Invoke;
        if event.time_ns > latest {
            (latest, has_completion) = (event.time_ns, false);
        } else if is_invocation && has_completion {
            (latest, has_completion) = (latest.saturating_add(1), false);
        }
        has_completion |= !is_invocation;
        latest
    };
    events.iter().map(output_time).collect()
}

/// Returns each operation's client and the positions of its events, in invocation order. Named clients get fresh
/// numbers.
fn operations(events: &[Event]) -> Vec<(u64, usize, Option<usize>)> {
    let mut operations = Vec::with_capacity(events.len() / 2);
    let mut open: FxHashMap<&Process, usize> = FxHashMap::default();
    let mut numbers: FxHashMap<&Process, u64> = FxHashMap::default();
    let mut next = events
        .iter()
        .filter_map(|event| event.process.number())
        .max()
        .map_or(0, |most| most.saturating_add(1));
    for (position, event) in events.iter().enumerate().filter(|(_, event)| event.process.is_client()) {
        if event.kind == EventKind::Invoke {
            let client = event.process.number().unwrap_or_else(|| {
                *numbers.entry(&event.process).or_insert_with(|| {
                    next = next.saturating_add(1);
                    next - 1
                })
            });
            open.insert(&event.process, operations.len());
            operations.push((client, position, None));
        } else if let Some(operation) = open.remove(&event.process) {
            operations[operation].2 = Some(position);
        }
    }
    operations
}

/// The JSON form of `porcupine.Operation`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Operation<'a> {
    client_id: u64,
    input: Input<'a>,
    call: u64,
    output: Output<'a>,
    #[serde(rename = "Return")]
    return_ns: u64,
    metadata: Metadata<'a>,
}

#[derive(Serialize)]
struct Input<'a> {
    f: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a Value>,
    value: &'a Value,
}

#[derive(Serialize)]
struct Output<'a> {
    kind: EventKind,
    value: &'a Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a Value>,
}

#[derive(Serialize)]
struct Metadata<'a> {
    labrys: LabrysMetadata<'a>,
}

/// Metadata that Porcupine has no fields for, so that the history round-trips.
#[derive(Serialize)]
struct LabrysMetadata<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
    /// Null if the operation never completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    completed_index: Option<Option<u64>>,
    /// The name of a named client.
    #[serde(skip_serializing_if = "Option::is_none")]
    process: Option<&'a Text>,
    /// The invocation's time, if it differs from `Call`.
    #[serde(skip_serializing_if = "Option::is_none")]
    time_ns: Option<u64>,
    /// The invocation's error, which is unusual but possible.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    extra: Option<&'a [(Text, Value)]>,
    /// The completion's time, if it differs from `Return`, e.g. when a client gave up.
    #[serde(skip_serializing_if = "Option::is_none")]
    completed_time_ns: Option<u64>,
    /// The completion's key, if it differs from the invocation's: `[key]`, or `[]` if the completion has no key.
    #[serde(skip_serializing_if = "Option::is_none")]
    completed_key: Option<&'a [Value]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    completed_extra: Option<&'a [(Text, Value)]>,
}

impl<'a> Operation<'a> {
    /// Builds an operation from its events and their output timestamps. `end_ns` is after the last event. If
    /// `is_recorded`, the history is ordered by its list of events and not by time, so the indexes are kept to restore that order.
    fn of(
        client_id: u64,
        (invocation, called_ns): (&'a Event, u64),
        completion: Option<(&'a Event, u64)>,
        end_ns: u64,
        is_recorded: bool,
    ) -> Operation<'a> {
        let completed = completion.map(|(event, _)| event);
        let known = completion.filter(|(event, _)| event.kind != EventKind::Info);
        let is_other_time = |(event, returned_ns): &(&Event, u64)| {
            event.kind == EventKind::Info || event.time_ns != *returned_ns
        };
        let labrys = LabrysMetadata {
            index: is_recorded.then_some(invocation.index),
            completed_index: (is_recorded || completed.is_none())
                .then_some(completed.map(|event| event.index)),
            process: match &invocation.process {
                Process::Named(name) => Some(name),
                Process::Client(_) => None,
            },
            time_ns: Some(invocation.time_ns).filter(|time_ns| *time_ns != called_ns),
            error: invocation.error(),
            extra: Some(invocation.extra()).filter(|extra| !extra.is_empty()),
            completed_time_ns: completion.filter(is_other_time).map(|(event, _)| event.time_ns),
            completed_key: completed
                .filter(|event| event.key != invocation.key)
                .map(|event| event.key.as_slice()),
            completed_extra: completed.map(Event::extra).filter(|extra| !extra.is_empty()),
        };
        Operation {
            client_id,
            input: Input { f: &invocation.f, key: invocation.key.as_ref(), value: &invocation.value },
            call: called_ns,
            output: Output {
                kind: completed.map_or(EventKind::Info, |event| event.kind),
                value: completed.map_or(&Value::Nil, |event| &event.value),
                error: completed.and_then(Event::error),
            },
            return_ns: known.map_or(end_ns, |(_, returned_ns)| returned_ns),
            metadata: Metadata { labrys },
        }
    }
}
