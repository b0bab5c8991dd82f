//! The extra fields and the errors of events in Jepsen's formats and in Labrys's own.
//!
//! A field such as `result` means the same as in a JSON record. The remaining fields need an
//! option, except for Jepsen's own metadata.

use super::{Binding, Content, FieldKind, Interpreter, Record};
use crate::answers::{is_answer, is_read_by_a_model};
use crate::foreign::Recorded;
use crate::order::ORIGINAL_TIME;
use crate::times::Time;
use crate::{Details, Event, EventKind, Outcome, Refusal, Text, Value, code};

/// Extra fields that Labrys itself defines, in any format.
pub(super) const KNOWN: [&str; 2] = [ORIGINAL_TIME, crate::TRANSACTION_ORDER];

/// Extra fields that Jepsen and Maelstrom themselves add to operations.
const JEPSEN: [&str; 9] = [
    "debug",
    "end-process?",
    "exception",
    "final?",
    "latency",
    "op-index",
    "poll-ms",
    "rebalance-log",
    "seek-to-beginning?",
];

/// Returns whether a field is metadata in Jepsen's formats. What a client adds to an unsuccessful
/// completion describes the error.
pub(super) fn is_metadata(name: &str, kind: Option<EventKind>) -> bool {
    JEPSEN.contains(&name) || matches!(kind, Some(EventKind::Fail | EventKind::Info))
}

/// Returns whether `value` would say more about a failed `f` if it were its error. Where the
/// error is missing, that is no metadata.
pub(super) fn may_be_the_error(f: &str, name: &str, value: &Value) -> bool {
    let is_code = Outcome::of_code(&code(value))
        .is_some_and(|outcome| outcome.is_observation() || outcome == Outcome::Info);
    is_code && !JEPSEN.contains(&name)
        || is_answer(EventKind::Fail, Some(value))
        || value.as_text().is_some_and(|text| is_read_by_a_model(f, text))
}

impl Interpreter<'_> {
    /// Applies the extra fields of `event` that have a meaning, and returns the names of those that
    /// need an option. Unless the file `has_processes`, a field such as `client` gives the process.
    /// If it `keeps_extras`, only the error is applied.
    ///
    /// # Errors
    /// Returns what was expected, if the fields contradict each other.
    pub(crate) fn apply_extras(
        &mut self,
        event: &mut Event,
        recorded: &mut Recorded,
        has_processes: bool,
        keeps_extras: bool,
    ) -> Result<Vec<Text>, Refusal> {
        let mut record = Record { is_jepsen: true, ..Record::default() };
        let mut rest = Vec::new();
        for (name, value) in event.extra() {
            match self.binding_of_extra(name, value, event, has_processes) {
                _ if keeps_extras => rest.push((name.clone(), value.clone())),
                Binding::Ignored => rest.push((name.clone(), value.clone())),
                Binding::Unknown => record.unknown.push((name.clone(), value.clone())),
                Binding::Standard(_) | Binding::Nested | Binding::Kept => {
                    self.add(&mut record, name, value.clone())?
                }
            }
        }
        let ignores_error = self.options.ignore_fields.contains("error");
        let reads_error = event.error().is_some() && (event.kind == EventKind::Ok || ignores_error);
        if rest.len() == event.extra().len() && !reads_error {
            return Ok(Vec::new());
        }
        let own = [
            ("type", Some(event.kind.name().into())),
            ("f", (!event.f.is_empty()).then(|| Value::String(event.f.clone()))),
            ("process", has_processes.then(|| event.process.to_string().into())),
            ("key", event.key.clone()),
            ("value", recorded.argument.then(|| event.value.clone())),
            ("error", event.error().cloned()),
        ];
        for (name, value) in own.into_iter().filter_map(|(name, value)| Some((name, value?))) {
            self.add(&mut record, name, value)?;
        }
        let mut read = match self.interpret(&mut record)? {
            Content::Event(read) => read,
            Content::Unknown(names) => return Ok(names),
            Content::Operation { .. } | Content::Skipped => return Ok(Vec::new()),
        };
        read.extra.extend(rest);
        if read.error.is_none() && !ignores_error {
            read.error = event.error().cloned();
        }
        *recorded = Recorded { success: recorded.success, ..read.recorded };
        *event = Event {
            index: read.index.unwrap_or(event.index),
            time_ns: if let Some(Time::Whole(time)) = read.time { time } else { event.time_ns },
            process: read.process.unwrap_or(event.process.clone()),
            kind: read.kind.unwrap_or(event.kind),
            f: if event.f.is_empty() { read.f.unwrap_or_default() } else { event.f.clone() },
            key: read.key,
            value: read.value,
            details: Details::new(read.error, read.extra),
        };
        Ok(Vec::new())
    }

    fn binding_of_extra(
        &mut self,
        name: &str,
        value: &Value,
        event: &Event,
        has_processes: bool,
    ) -> Binding {
        let binding = self.binding(name);
        let is_mapped = self.options.fields.contains_key(name);
        let is_meaningful = match binding {
            Binding::Standard(field) => match field.role {
                FieldKind::Start | FieldKind::End | FieldKind::Duration => false,
                role if value.is_nil() => role.is_data(),
                _ if is_mapped => true,
                FieldKind::Process => !has_processes,
                FieldKind::F => event.f.is_empty(),
                FieldKind::Node => return Binding::Ignored,
                role => !matches!(role, FieldKind::Type | FieldKind::Index | FieldKind::Time),
            },
            Binding::Nested | Binding::Kept => true,
            Binding::Ignored => return binding,
            Binding::Unknown => {
                event.kind == EventKind::Fail
                    && event.error().is_none()
                    && may_be_the_error(&event.f, name, value)
            }
        };
        if is_meaningful {
            binding
        } else if value.is_nil()
            || is_metadata(name, Some(event.kind))
            || self.options.accepts(name)
        {
            Binding::Ignored
        } else {
            Binding::Unknown
        }
    }
}
