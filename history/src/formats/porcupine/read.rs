//! Reading Porcupine's operations: parsing them, and putting their calls and returns in order.

use super::etcd::Requests;
use super::named;
use super::parts::{OPERATION, Parts, PartsSeed};
use super::payload::nil_if_empty;
use crate::clients::Clients;
use crate::json::objects::{self, Objects};
use crate::names::Names;
use crate::order::{Gathered, NOT_SAID};
use crate::record::{unsigned, warnings_of_unused};
use crate::remark::Remark;
use crate::{Details, Event, EventKind, Process, Text, Value};

/// What was read.
pub(crate) struct Read {
    /// The events of one operation after the other, in order of their calls.
    pub(crate) operations: Gathered,
    /// Whether we have written the file, and all events have the index of the recorded order.
    pub(crate) is_recorded: bool,
    /// What was repaired or left out.
    pub(crate) remarks: Vec<Remark>,
}

/// A return that never came: how Go programs write it, there being no infinity.
pub(super) const NEVER: u64 = i64::MAX as u64;

/// Reads the operations of `text`, which begins at `offset`. O(n log n): they may stand in any order.
pub(crate) fn read<'a>(text: &'a str, offset: usize) -> Result<Read, Remark> {
    let parse = |objects: &mut Objects<'a>, names: &mut Names| objects.parse(PartsSeed(names));
    let mut requests = Requests::default();
    let mut operations: Vec<(usize, Parts)> = Vec::new();
    for operation in objects::read_all(text, offset, OPERATION, parse) {
        let (offset, mut parts) = operation?;
        let is_kept = requests.translate(&mut parts, offset);
        if is_kept.map_err(|message| Remark { offset, message })? {
            operations.push((offset, parts));
        }
    }
    requests.revoke_leases(&mut operations);
    let named = named::name(&mut operations, &Names::default())?;
    let order = |(offset, parts): &(usize, Parts)| {
        (parts.call_ns, end_ns(parts), number(&parts.ours, "index"), *offset)
    };
    if !operations.is_sorted_by_key(order) {
        operations.sort_by_cached_key(order);
    }
    let mut clients = Clients::new(operations.iter().map(|(_, parts)| parts.client).max());
    let mut gathered = Gathered::default();
    for (offset, parts) in operations {
        let process = process(&mut clients, &parts, offset);
        let (invocation, completion) = events_of(parts, process);
        for event in std::iter::once(invocation).chain(completion) {
            gathered.push(event, offset);
        }
    }
    let is_recorded = gathered.events.iter().all(|event| event.index != NOT_SAID);
    let unused = if is_recorded { Vec::new() } else { warnings_of_unused(&gathered, true)? };
    let remarks = requests.remarks().chain(unused).chain(named).chain(clients.remark()).collect();
    Ok(Read { operations: gathered, is_recorded, remarks })
}

/// A number of our metadata.
fn number(ours: &Value, name: &str) -> Option<u64> {
    ours.get(name).and_then(unsigned)
}

/// When the client of an operation was free again. If it gave up, the return that we write is the end of the history.
fn end_ns(parts: &Parts) -> u64 {
    number(&parts.ours, "completed_time_ns").unwrap_or(parts.return_ns)
}

/// The client of the operation if it is free, or a new one. Those that we have written have the right one.
fn process(clients: &mut Clients, parts: &Parts, offset: usize) -> Process {
    match parts.ours.get("process") {
        Some(Value::String(name)) => Process::called(name, |_| name.clone()),
        _ if number(&parts.ours, "index").is_some() => Process::Client(parts.client),
        _ => {
            let return_ns = Some(end_ns(parts)).filter(|end_ns| *end_ns != NEVER);
            clients.free(Process::Client(parts.client), parts.call_ns, return_ns, offset)
        }
    }
}

/// The invocation and, if there is one, the completion.
fn events_of(parts: Parts, process: Process) -> (Event, Option<Event>) {
    let Parts { input, call_ns, output, return_ns, ours, unused: [unused, unused_of_output], .. } = parts;
    let time_ns = number(&ours, "time_ns").unwrap_or(call_ns);
    let f = input.f.unwrap_or_default();
    let mut invocation = Event::new(NOT_SAID, time_ns, process, EventKind::Invoke, f, input.value);
    invocation.index = number(&ours, "index").unwrap_or(NOT_SAID);
    invocation.key = input.key;
    let is_open = match ours.get("completed_index") {
        Some(index) => index.is_nil(),
        None => return_ns == NEVER && output.kind != Some(EventKind::Fail),
    };
    let value = if input.has_empty_text_for_nil { nil_if_empty(output.value) } else { output.value };
    let completion = (!is_open).then(|| Event {
        index: number(&ours, "completed_index").unwrap_or(NOT_SAID),
        time_ns: number(&ours, "completed_time_ns").unwrap_or(return_ns),
        kind: output.kind.unwrap_or(EventKind::Ok),
        key: match ours.get("completed_key") {
            Some(key) => key.as_sequence().and_then(<[Value]>::first).cloned(),
            None => invocation.key.clone(),
        },
        value,
        details: details(output.error, unused_of_output, ours.get("completed_extra")),
        ..invocation.clone()
    });
    invocation.details = details(ours.get("error").cloned(), unused, ours.get("extra"));
    (invocation, completion)
}

/// An error and further fields: those that are not used, or those of our metadata, `[[name, value], …]`.
fn details(error: Option<Value>, unused: Details, extra: Option<&Value>) -> Details {
    let field = |field: &Value| match field.as_sequence() {
        Some([Value::String(name), value]) => Some((name.clone(), value.clone())),
        _ => None,
    };
    let extra = extra.and_then(Value::as_sequence).unwrap_or_default().iter().filter_map(field);
    let extra: Vec<(Text, Value)> = unused.extra().iter().cloned().chain(extra).collect();
    Details::new(error, extra)
}
