//! The extra fields of events in EDN and in Labrys's own format.
//!
//! A field such as `result` means the same as in a JSON record. The remaining fields need an option, except for Jepsen's own metadata.

use super::field::Role;
use super::{Binding, Content, Interpreter, Note, Others};
use crate::answers::{is_answer, is_read_by_a_model};
use crate::diagnostic::visible;
use crate::functions::only_returns;
use crate::order::ORIGINAL_TIME;
use crate::proposal::{Need, Proposal};
use crate::results::Places;
use crate::times::Time;
use crate::{Details, Event, EventKind, ReadOptions, Text, Value};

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

/// Returns whether a field is metadata in Jepsen's formats. What a client adds to an unsuccessful completion describes the error.
pub(super) fn is_metadata(name: &str, kind: Option<EventKind>) -> bool {
    JEPSEN.contains(&name) || matches!(kind, Some(EventKind::Fail | EventKind::Info))
}

/// Returns whether `value` would be an observation if it were the error of a failed `f`. Where the error is missing, that is no metadata.
pub(super) fn may_be_the_error(f: &str, value: &Value) -> bool {
    is_answer(EventKind::Fail, Some(value)) || value.as_text().is_some_and(|text| is_read_by_a_model(f, text))
}

/// What the events of a file have in common.
#[derive(Clone, Copy)]
pub(crate) struct Extras {
    pub(crate) others: Others,
    /// Whether the events have different processes. If not, an extra field such as `client` gives the process.
    pub(crate) has_processes: bool,
}

impl Interpreter {
    /// Returns which halves of the argument of a `cas` are among the extra fields of `event`.
    pub(crate) fn places_in_extras(&mut self, event: &Event, options: &ReadOptions) -> Places {
        let mut places = Places::default();
        for (name, value) in event.extra() {
            let role = self.role(name, options);
            places.expected |= matches!(role, Some(Role::Expected | Role::From));
            places.new |= &*event.f == "cas" && matches!(role, Some(Role::New | Role::To)) && !value.is_nil();
        }
        places
    }

    /// Applies the extra fields of `event` that have a meaning. Returns the notes about them.
    ///
    /// # Errors
    /// Returns what was expected, if the fields contradict each other.
    pub(crate) fn apply_extras(
        &mut self,
        event: &mut Event,
        file: Extras,
        options: &ReadOptions,
    ) -> Result<Vec<Note>, String> {
        let (mut meaningful, mut rest) = (Vec::new(), Vec::new());
        for field in event.extra() {
            let is_meaningful = self.is_meaningful(field, event, file, options)?;
            if is_meaningful { &mut meaningful } else { &mut rest }.push(field);
        }
        if meaningful.is_empty() {
            return Ok(std::mem::take(&mut self.notes));
        }
        let process = event.process.number().and_then(|number| i64::try_from(number).ok());
        let own = [
            ("type", Some(event.kind.to_string().into())),
            ("f", (!event.f.is_empty()).then(|| Value::String(event.f.clone()))),
            (
                "process",
                file.has_processes
                    .then(|| process.map_or_else(|| event.process.to_string().into(), Value::Int)),
            ),
            ("key", event.key.clone()),
            ("value", Some(event.value.clone())),
            ("error", if event.kind == EventKind::Ok { None } else { event.error().cloned() }),
        ];
        let own = own.into_iter().filter_map(|(name, value)| Some((Text::from(name), value?)));
        let interpreted =
            self.interpret_as(own.chain(meaningful.into_iter().cloned()).collect(), file.others, options)?;
        if let Some(Content::Event(mut record)) = interpreted.content {
            record.extra.extend(rest.into_iter().cloned());
            event.details = Details::new(record.error.or_else(|| event.error().cloned()), record.extra);
            (event.key, event.value) = (record.key, record.value);
            event.kind = record.kind.unwrap_or(event.kind);
            event.index = record.index.unwrap_or(event.index);
            if let Some(Time::Whole(time)) = record.time {
                event.time_ns = time;
            }
            if let Some(process) = record.process {
                event.process = process;
            }
            if event.f.is_empty() {
                event.f = record.f.unwrap_or_default();
            }
        }
        Ok(interpreted.notes)
    }

    fn is_meaningful(
        &mut self,
        (name, value): &(Text, Value),
        event: &Event,
        file: Extras,
        options: &ReadOptions,
    ) -> Result<bool, String> {
        let is_metadata = file.others == Others::Metadata && is_metadata(name, Some(event.kind));
        let role = match self.binding(name, options) {
            _ if value.is_nil() || KNOWN.contains(&&**name) => return Ok(false),
            Binding::Standard(field) => field.role,
            Binding::Nested => return Ok(true),
            Binding::Ignored => return Ok(false),
            Binding::Kept => return Ok(options.fields.contains_key(&**name)),
            Binding::Unknown => {
                let lacks_error = event.kind == EventKind::Fail && event.error().is_none();
                return Ok(!is_metadata || lacks_error && may_be_the_error(&event.f, value));
            }
        };
        let has_no_result =
            matches!(event.value.as_sequence(), Some([_, Value::Nil])) || event.value.is_nil();
        if role == Role::Result && only_returns(&event.f) && !has_no_result && event.value != *value {
            return Err(format!(
                "expected one result, found {} in `value` and {} in `{name}`",
                visible(&event.value),
                visible(value)
            ));
        }
        let is_meaningful = match role {
            Role::Start | Role::End | Role::Duration => false,
            _ if options.fields.contains_key(&**name) => true,
            Role::Process => !file.has_processes,
            Role::F => event.f.is_empty(),
            Role::Type | Role::Index | Role::Time | Role::Node => false,
            Role::Key
            | Role::Value
            | Role::Result
            | Role::Expected
            | Role::New
            | Role::From
            | Role::To
            | Role::Amount => true,
            Role::Status | Role::Error | Role::Ok | Role::Found | Role::Unknown => true,
        };
        if !is_meaningful
            && role != Role::Node
            && !is_metadata
            && !options.keep_fields
            && !options.accepts(name)
        {
            self.need(Need::new(
                format!("the field `{}` means nothing in this format", visible(name)),
                [Proposal::Ignore(name.to_string())],
            ));
        }
        Ok(is_meaningful)
    }
}
