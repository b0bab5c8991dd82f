//! Reads back what [`super::write`] wrote. `Metadata.labrys` restores the original events exactly.

use super::Operation;
use crate::event::{MISSING, unsigned};
use crate::read::Reader;
use crate::{Details, Event, EventKind, MAX_DEPTH, Process, Value};

/// Adds the invocation and, if there is one, the completion.
pub(super) fn push(reader: &mut Reader<'_>, operation: &Operation, offset: usize) -> Result<(), String> {
    let Operation { input, output, .. } = operation;
    let ours = operation.metadata.get("labrys").unwrap_or(&Value::Nil);
    let number = |name: &str| ours.get(name).and_then(unsigned);
    let malformed = || "expected an operation as `labrys convert` writes it".to_owned();
    let process = match ours.get("process") {
        Some(Value::String(name)) => Process::called(name, |_| name.clone()),
        _ => Process::Client(unsigned(&operation.client).ok_or_else(malformed)?),
    };
    let invocation = Event {
        index: number("index").unwrap_or(MISSING),
        time_ns: number("time_ns").or(unsigned(&operation.call)).ok_or_else(malformed)?,
        process,
        kind: EventKind::Invoke,
        f: input.get("f").and_then(Value::as_text).ok_or_else(malformed)?.into(),
        key: input.get("key").cloned(),
        value: input.get("value").cloned().unwrap_or_default(),
        details: details(ours.get("error"), ours.get("extra")),
    };
    let completion = Event {
        index: number("completed_index").unwrap_or(MISSING),
        time_ns: number("completed_time_ns").or(unsigned(&operation.returned)).ok_or_else(malformed)?,
        kind: output.get("kind").and_then(Value::as_text).and_then(EventKind::named).ok_or_else(malformed)?,
        key: match ours.get("completed_key") {
            Some(key) => key.as_sequence().and_then(<[Value]>::first).cloned(),
            None => invocation.key.clone(),
        },
        value: output.get("value").cloned().unwrap_or_default(),
        details: details(output.get("error"), ours.get("completed_extra")),
        ..invocation.clone()
    };
    let is_open = ours.get("completed_index").is_some_and(Value::is_nil);
    for event in std::iter::once(invocation).chain((!is_open).then_some(completion)) {
        let values = [&event.value]
            .into_iter()
            .chain(&event.key)
            .chain(event.error())
            .chain(event.extra().iter().map(|(_, value)| value));
        if values.into_iter().any(|value| value.depth() > MAX_DEPTH) {
            return Err(crate::json::too_deep());
        }
        reader.raw.push(event, offset);
    }
    reader.is_verbatim = true;
    Ok(())
}

/// Builds details from an error and `[[name, value], …]`.
fn details(error: Option<&Value>, extra: Option<&Value>) -> Details {
    let field = |field: &Value| match field.as_sequence() {
        Some([Value::String(name), value]) => Some((name.clone(), value.clone())),
        _ => None,
    };
    Details::new(
        error.cloned(),
        extra.and_then(Value::as_sequence).unwrap_or_default().iter().filter_map(field).collect(),
    )
}
