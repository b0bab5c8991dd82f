//! Brings the events of any format into the form that the models expect. Refuses a history with results that the models would silently
//! ignore.
//!
//! | in the file | becomes |
//! | --- | --- |
//! | lists of micro-operations, under any function | transactions, if the history has nothing else |
//! | completions without any invocations | operations that are ordered only within each process |
//! | `info` events without a value, of a non-standard function that has no other events | nothing |
//! | a read that failed with `not-found` | a read of nil |
//! | `false` from `cas`, `acquire`, `release` or `delete` | a failure |
//! | `true` or `"ok"` from an update | an acknowledgement |
//! | another result of an update, which the user maps with `--outcome` | that outcome |
//!
//! O(n).

use std::collections::BTreeSet;

use rustc_hash::{FxHashMap, FxHashSet};

use crate::diagnostic::{Diagnostic, visible};
use crate::drain::operations;
use crate::event::MISSING;
use crate::functions::{argument_of, can_be_transaction, is_update, only_returns, standard};
use crate::history::is_invocation;
use crate::order::RawEvents;
use crate::proposal::Need;
use crate::record::meanings;
use crate::results::{remove_fields, says_ok, settle_codes, settle_unacknowledged};
use crate::{Details, Event, EventKind, Outcome, Process, ReadOptions, Step, Text, Value, is_read};

/// Extra field that is set to false on a read of nil if the response explicitly said that the key is absent.
pub const FOUND: &str = "found";

/// Extra field with the node that served an operation.
pub(crate) const NODE: &str = "node";

fn clients(events: &mut [Event]) -> impl Iterator<Item = &mut Event> {
    events.iter_mut().filter(|event| event.process.is_client())
}

/// Renames clients that happen to be called `observer` or `nemesis`. They are recognized by their operations on data, which the real
/// observer and nemesis never perform.
pub(crate) fn rename_reserved_clients(events: &mut [Event], options: &ReadOptions) {
    if events.iter().all(|event| event.process.is_client() || event.kind == EventKind::Info) {
        return;
    }
    let client_events = events.iter().filter(|event| event.process.is_client());
    let functions: FxHashSet<Text> = client_events.map(|event| event.f.clone()).collect();
    let is_on_data = |event: &Event| {
        functions.contains(&event.f)
            || standard(&event.f).is_some()
            || options.functions.contains_key(&*event.f)
            || event.process == Process::observer()
    };
    let acting = events
        .iter()
        .filter(|event| !event.process.is_client() && event.kind != EventKind::Info && is_on_data(event));
    let acting: FxHashSet<(Process, Text)> =
        acting.map(|event| (event.process.clone(), event.f.clone())).collect();
    for event in events.iter_mut().filter(|event| !event.process.is_client()) {
        if acting.contains(&(event.process.clone(), event.f.clone())) {
            event.process = Process::Named(format!("client {}", event.process).into());
        }
    }
}

/// Gives each completion an invocation, if the file has no invocations at all, as in Elle's examples. Returns whether any were added.
/// If the file `lacks_clients`, nothing orders its operations, so each gets a process of its own.
pub(crate) fn add_invocations(raw: &mut RawEvents, lacks_clients: bool) -> bool {
    let is_result = |event: &Event| event.process.is_client() && event.kind == EventKind::Ok;
    if raw.events.iter().any(is_invocation) || !raw.events.iter().any(is_result) {
        return false;
    }
    let RawEvents { events, offsets } = std::mem::take(raw);
    for (completion, offset) in events.into_iter().zip(offsets) {
        let mut completion = Event { index: MISSING, time_ns: 0, ..completion };
        if completion.process.is_client() {
            if lacks_clients {
                completion.process = Process::Client(raw.events.len() as u64 / 2);
            }
            let value = argument_of(&completion.f, &completion.value);
            raw.push(
                Event { kind: EventKind::Invoke, value, details: Details::default(), ..completion.clone() },
                offset,
            );
        }
        raw.push(completion, offset);
    }
    true
}

/// Removes the events of each non-standard function that clients never invoke, but only mention in `info` events without a value. Old
/// versions of Jepsen record a test's own steps, such as collecting logs, in this way. Returns the assumption, if there were any.
pub(crate) fn remove_remarks(raw: &mut RawEvents) -> Option<String> {
    let clients = || raw.events.iter().filter(|event| event.process.is_client());
    let may_be_remark = |event: &Event| event.kind == EventKind::Info && event.value.is_nil();
    let mut remarks: BTreeSet<Text> =
        clients().filter(|event| may_be_remark(event)).map(|event| event.f.clone()).collect();
    remarks.retain(|f| !f.is_empty() && standard(f).is_none());
    for event in clients().filter(|event| !may_be_remark(event)) {
        remarks.remove(&event.f);
    }
    if remarks.is_empty() {
        return None;
    }
    let RawEvents { events, offsets } = std::mem::take(raw);
    for (event, offset) in events.into_iter().zip(offsets) {
        if !(event.process.is_client() && remarks.contains(&event.f)) {
            raw.push(event, offset);
        }
    }
    let names: Vec<String> = remarks.iter().map(visible).collect();
    Some(format!("functions that were never invoked had no effect: {}", names.join(", ")))
}

/// Returns whether this is a log of Porcupine's key-value example, in which every key initially holds the empty string.
pub(crate) fn is_porcupine_kv_log(events: &[Event]) -> bool {
    let fits = |event: &Event| {
        let has_value = event.kind == EventKind::Ok || &*event.f != "get";
        event.key.is_some()
            && matches!(&*event.f, "get" | "put" | "append")
            && (!has_value || matches!(event.value, Value::String(_)))
    };
    events.iter().all(fits)
        && events.iter().any(|event| &*event.f == "get" && event.value.as_text() == Some(""))
}

/// Renames `get` and `put` to `read` and `write` if the history cannot be that of a key-value map, because it has no keys or because it has
/// operations on a counter.
pub(crate) fn rename_accessors(events: &mut [Event]) {
    let invocations = || events.iter().filter(|event| is_invocation(event));
    let names_key = |event: &Event| event.key.is_some() || is_read(&event.f) && !event.value.is_nil();
    let has_keys = invocations().any(|event| {
        names_key(event) || matches!(&*event.f, "delete" | "txn" | "grant" | "keep-alive" | "revoke")
    });
    let is_counter = invocations()
        .any(|event| ["add", "increment", "decrement"].contains(&event.f.trim_end_matches("-and-get")));
    if has_keys && !is_counter || !invocations().any(|event| is_read(&event.f)) {
        return;
    }
    let (read, write) = (Text::from("read"), Text::from("write"));
    for event in clients(events) {
        match &*event.f {
            "get" => event.f = read.clone(),
            "put" => event.f = write.clone(),
            _ => {}
        }
    }
}

/// Renames transactions to `txn`. If some `read`, `write` or `append` has another value, then a list that looks like micro-operations is
/// only a value too. A completion without a function inherits its invocation's.
pub(crate) fn complete_functions(raw: &mut RawEvents, options: &ReadOptions) -> Result<(), Diagnostic> {
    let txn = Text::from("txn");
    let is_empty = |event: &Event| event.value.as_sequence().is_some_and(<[Value]>::is_empty);
    let is_plain = |event: &Event| {
        matches!(&*event.f, "read" | "write" | "append")
            && !is_empty(event)
            && !can_be_transaction(&event.f, &event.value)
    };
    let keeps_names =
        options.literal || raw.events.iter().any(|event| is_invocation(event) && is_plain(event));
    let mut open: FxHashMap<Process, (Text, Text)> = FxHashMap::default();
    for (event, offset) in
        raw.events.iter_mut().zip(&raw.offsets).filter(|(event, _)| event.process.is_client())
    {
        if event.kind != EventKind::Invoke {
            if let Some((_, renamed)) =
                open.remove(&event.process).filter(|(f, _)| event.f.is_empty() || event.f == *f)
            {
                event.f = renamed;
            }
            continue;
        }
        let f = event.f.clone();
        let may_rename = &*f != "txn" && (f.is_empty() || !keeps_names);
        if may_rename && can_be_transaction(&f, &event.value) || f.is_empty() && is_empty(event) {
            event.f = txn.clone();
        } else if f.is_empty() {
            let message = "expected the function of the operation, such as `read` or `write`, in `f`. Map another name with --field NAME=f";
            return Err(Diagnostic::new(*offset, message));
        }
        open.insert(event.process.clone(), (f, event.f.clone()));
    }
    Ok(())
}

/// Applies the user's `--outcome` mappings to the errors of unsuccessful operations, and recognizes the errors that reveal something
/// about the state, such as `not-found`.
pub(crate) fn apply_outcomes(events: &mut [Event], options: &ReadOptions) {
    for event in clients(events).filter(|event| matches!(event.kind, EventKind::Fail | EventKind::Info)) {
        let Some(error) = event.error() else { continue };
        let mapped = (!options.outcomes.is_empty())
            .then(|| options.outcomes.get(&crate::code(error)).copied())
            .flatten();
        // A standard error code such as `not-found` can make a `fail`, or the `info` of a read, more specific. It does not overrule the
        // `info` of an update, which may have taken effect.
        let refined = || {
            options.outcome(error).filter(|outcome| {
                outcome.is_observation()
                    && !options.literal
                    && (event.kind == EventKind::Fail || is_read(&event.f))
            })
        };
        let Some(outcome) = mapped.or_else(refined).filter(|outcome| *outcome != Outcome::Invoke) else {
            continue;
        };
        if outcome == Outcome::NotFound && is_read(&event.f)
            || outcome.is_observation() && error.as_text() != Some(outcome.name())
        {
            set_outcome(event, outcome);
        } else if !outcome.is_observation() && error.as_text().and_then(Outcome::named).is_some() {
            // The user says that this error reveals nothing about the state.
            event.kind = outcome.kind();
            event.details = Details::new(None, event.extra().to_vec());
        } else {
            event.kind = outcome.kind();
        }
    }
}

pub(crate) fn set_outcome(completion: &mut Event, outcome: Outcome) {
    if outcome == Outcome::NotFound && is_read(&completion.f) {
        (completion.kind, completion.value) = (EventKind::Ok, Value::Nil);
        completion.details = Details::new(None, completion.extra().to_vec());
        completion.add_extra(FOUND, Value::Bool(false));
    } else if outcome.is_observation() {
        fail(completion, outcome);
    } else {
        completion.kind = outcome.kind();
    }
}

fn fail(completion: &mut Event, outcome: Outcome) {
    completion.kind = EventKind::Fail;
    completion.details = Details::new(Some(outcome.name().into()), completion.extra().to_vec());
}

/// Checks that each completion matches its invocation. The events must be in order. Stops at the first result that would be ignored, and
/// returns its need and the position of its event.
pub(crate) fn match_completions(
    raw: &mut RawEvents,
    options: &ReadOptions,
) -> Result<Option<(Need, usize)>, Diagnostic> {
    for (f, field) in options.ignore_fields.iter().filter_map(|ignored| ignored.split_once(':')) {
        for event in clients(&mut raw.events).filter(|event| &*event.f == f) {
            remove_fields(event, |name| name == field);
        }
    }
    if !options.keep_fields
        && let Some(need) =
            settle_codes(&mut raw.events, options).or_else(|| settle_unacknowledged(&mut raw.events, options))
    {
        return Ok(Some(need));
    }
    for (invoked, completed) in operations(&raw.events, |event| event.process.is_client()) {
        let Some(completed) = completed else { continue };
        let (before, after) = raw.events.split_at_mut(completed);
        let matched = match_completion(&mut before[invoked], &mut after[0], options);
        if let Some(need) = matched.map_err(|message| raw.error_at(completed, message))? {
            return Ok(Some((need, completed)));
        }
    }
    Ok(None)
}

fn match_completion(
    invocation: &mut Event,
    completion: &mut Event,
    options: &ReadOptions,
) -> Result<Option<Need>, String> {
    let f = invocation.f.clone();
    if let Some(key) = completion.key.as_ref().filter(|key| Some(*key) != invocation.key.as_ref()) {
        let invoked = invocation.key.as_ref().map_or_else(|| "none".to_owned(), visible);
        return Err(format!("expected the key of the invocation ({invoked}), found {}", visible(key)));
    }
    let is_ignored = |part: &str| {
        !options.ignore_fields.is_empty() && options.ignore_fields.contains(&format!("{f}:{part}"))
    };
    if is_ignored("value") {
        invocation.value = Value::Nil;
    }
    if completion.kind != EventKind::Ok || completion.f != f {
        return Ok(None);
    }
    if is_ignored("result") {
        completion.value = invocation.value.clone();
        // Otherwise a read would seem to have returned nil.
        if only_returns(&f) && !options.literal {
            completion.kind = EventKind::Info;
        }
    }
    if &*f == "txn" && !options.literal {
        return match_steps(invocation, completion).map(|()| None);
    }
    if completion.value.is_nil() || completion.value == invocation.value || options.keep_fields {
        return Ok(None);
    }
    match (&*f, &completion.value) {
        ("add" | "remove", Value::Bool(_)) => {}
        ("put" | "write", Value::Bool(false) | Value::Int(0 | 1))
        | ("delete", Value::Bool(_) | Value::Int(_))
            if !options.model_fields.is_empty() => {}
        ("cas", Value::Bool(false)) => fail(completion, Outcome::PreconditionFailed),
        ("delete", Value::Bool(false)) => fail(completion, Outcome::NotFound),
        ("acquire" | "release", Value::Bool(false)) => {
            (completion.kind, completion.value) = (EventKind::Fail, Value::Nil)
        }
        ("acquire" | "release", Value::Bool(true)) => completion.value = Value::Nil,
        (f, Value::Bool(true)) if is_update(f) && f != "delete" => {
            completion.value = invocation.value.clone()
        }
        (f, result) if is_update(f) && (says_ok(result) || result.as_text() == Some("")) => {
            completion.value = invocation.value.clone();
        }
        // `[key nil]` may be the removal of any value from a bag. A model that would ignore the result refuses it.
        ("remove", _) if matches!(invocation.value.as_sequence(), Some([_, Value::Nil])) => {}
        (f, result) if is_update(f) || f == "remove" && !invocation.value.is_nil() => {
            match options.outcomes.get(&crate::code(result)).copied() {
                None | Some(Outcome::Invoke) => return Ok(Some(meanings::result(f, result, options))),
                Some(outcome) => set_outcome(completion, outcome),
            }
            completion.value = invocation.value.clone();
        }
        _ => {}
    }
    Ok(None)
}

/// Checks that a committed transaction has all the micro-operations that it was invoked with, in order. The completion may have additional
/// ones.
fn match_steps(invocation: &mut Event, completion: &Event) -> Result<(), String> {
    if invocation.value.is_nil() {
        invocation.value = argument_of("txn", &completion.value);
    }
    let mut completed = Step::all_in(&completion.value);
    let is_same = |a: Step<'_>, b: Step<'_>| {
        a.f == b.f && a.key == b.key && (a.f == "r" || a.value == b.value || a.value.is_nil())
    };
    match Step::all_in(&invocation.value).find(|invoked| !completed.any(|step| is_same(*invoked, step))) {
        Some(missing) => Err(format!(
            "expected the completion to have the micro-operation {} of its invocation",
            visible(missing.to_value())
        )),
        None => Ok(()),
    }
}
