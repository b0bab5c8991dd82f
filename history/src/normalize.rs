//! The conventions of known tools that concern a whole file. O(n) each.

use std::collections::BTreeSet;

use rustc_hash::FxHashSet;

use crate::diagnostic::visible;
use crate::event::MISSING;
use crate::functions::argument_of;
use crate::order::RawEvents;
use crate::{Details, Event, EventKind, EventRef, Events, Process, ReadOptions, Text, is_read};

/// Renames clients that happen to be called `observer` or `nemesis`. They are recognized by their
/// operations on data, which the real observer and nemesis never perform.
pub(crate) fn rename_reserved_clients(events: &mut Events, options: &ReadOptions) {
    if events.iter().all(|event| event.process.is_client() || event.kind == EventKind::Info) {
        return;
    }
    let client_events = events.iter().filter(|event| event.process.is_client());
    let functions: FxHashSet<Text> = client_events.map(|event| event.f.clone()).collect();
    let is_on_data = |event: EventRef<'_>| {
        functions.contains(event.f)
            || options.is_standard(event.f)
            || options.functions.contains_key(event.f.as_str())
            || *event.process == Process::observer()
    };
    let acting = events.iter().filter(|event| {
        !event.process.is_client() && event.kind != EventKind::Info && is_on_data(*event)
    });
    let acting: FxHashSet<(Process, Text)> =
        acting.map(|event| (event.process.clone(), event.f.clone())).collect();
    events.change_each(
        |event| {
            !event.process.is_client() && acting.contains(&(event.process.clone(), event.f.clone()))
        },
        |event| event.process = Process::Named(format!("client {}", event.process).into()),
    );
}

/// Gives each completion an invocation, if the file has no invocations at all, as in Elle's
/// examples. Returns whether any were added. If the file `lacks_clients`, nothing orders its
/// operations, so each gets a process of its own.
pub(crate) fn add_invocations(
    raw: &mut RawEvents,
    lacks_clients: bool,
    options: &ReadOptions,
) -> bool {
    let is_result = |event: EventRef<'_>| event.process.is_client() && event.kind == EventKind::Ok;
    if raw.events.iter().any(EventRef::is_invocation) || !raw.events.iter().any(is_result) {
        return false;
    }
    let RawEvents { mut events, origins } = std::mem::take(raw);
    for (position, origin) in origins.into_iter().enumerate() {
        let mut completion = Event { index: MISSING, time_ns: 0, ..events.take(position) };
        if completion.process.is_client() {
            if lacks_clients {
                completion.process = Process::Client(raw.events.len() as u64 / 2);
            }
            let value = if options.literal {
                completion.value.clone()
            } else {
                argument_of(&completion.f, &completion.value)
            };
            raw.push(
                Event {
                    kind: EventKind::Invoke,
                    value,
                    details: Details::default(),
                    ..completion.clone()
                },
                origin,
            );
        }
        raw.push(completion, origin);
    }
    true
}

/// Gives each successful operation its `value` as its result too, if no record of its function has
/// a `result`. This is for a user's model, which alone knows which of the two the value is.
pub(crate) fn values_as_results(raw: &mut RawEvents) {
    let with_results: FxHashSet<Text> = (raw.events.iter().zip(&raw.origins))
        .filter(|(_, origin)| origin.recorded.result_field)
        .map(|(event, _)| event.f.clone())
        .collect();
    // Each record is still two adjacent events.
    for invoked in (0..raw.events.len()).step_by(2) {
        let completion = raw.events.at(invoked + 1);
        if completion.kind == EventKind::Ok && !with_results.contains(completion.f) {
            let value = raw.events.value(invoked).clone();
            raw.events.change(invoked + 1, |completion| completion.value = value);
        }
    }
}

/// Removes the events of each non-standard function that clients never invoke, but only mention in
/// `info` events without a value. Old versions of Jepsen record a test's own steps, such as
/// collecting logs, in this way. Returns the assumption, if there were any.
pub(crate) fn remove_remarks(raw: &mut RawEvents, options: &ReadOptions) -> Option<String> {
    let clients = || raw.events.iter().filter(|event| event.process.is_client());
    let may_be_remark = |event: EventRef<'_>| event.kind == EventKind::Info && event.value.is_nil();
    let mut remarks: BTreeSet<Text> =
        clients().filter(|event| may_be_remark(*event)).map(|event| event.f.clone()).collect();
    remarks.retain(|f| !f.is_empty() && !options.is_standard(f));
    let mut others = clients().filter(|event| !may_be_remark(*event));
    while !remarks.is_empty()
        && let Some(event) = others.next()
    {
        remarks.remove(event.f);
    }
    if remarks.is_empty() {
        return None;
    }
    raw.retain(|event| !(event.process.is_client() && remarks.contains(event.f)));
    let names: Vec<String> = remarks.iter().map(visible).collect();
    Some(format!("functions that were never invoked had no effect: {}", names.join(", ")))
}

/// Renames `get` and `put` to `read` and `write` if the history cannot be that of a key-value map,
/// because it has no keys or because it has operations on a counter.
pub(crate) fn rename_accessors(events: &mut Events) {
    let invocations = || events.iter().filter(|event| event.is_invocation());
    let names_key =
        |event: EventRef<'_>| event.key.is_some() || is_read(event.f) && !event.value.is_nil();
    let has_keys = invocations().any(|event| {
        names_key(event)
            || matches!(event.f.as_str(), "delete" | "txn" | "grant" | "keep-alive" | "revoke")
    });
    let is_counter = invocations().any(|event| {
        ["add", "increment", "decrement"].contains(&event.f.trim_end_matches("-and-get"))
    });
    if has_keys && !is_counter || !invocations().any(|event| is_read(event.f)) {
        return;
    }
    events.rename_functions(|f| match f.as_str() {
        "get" => arcstr::literal!("read"),
        "put" => arcstr::literal!("write"),
        _ => f.clone(),
    });
}
