//! [`Source`]: the facts about a history's file that affect its verdict.

use crate::{Event, EventRef, Events, Format, History, Notation, OpenCell, OrderBy, Text, Value};

/// What a reader learned about a history besides its events. The default describes a history that
/// was recorded in this process.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// The format of the file.
    pub format: Option<Format>,
    /// Whether Jepsen's conventions hold, as they do in its formats and in what was converted from
    /// them. For example, values of different types are then different.
    pub is_jepsen: bool,
    /// The initial value, if the file states it.
    pub initial: Option<Value>,
    /// Number of events without a time. Their position is used instead.
    pub untimed: u64,
    /// Whether the file gives each event an index.
    pub is_indexed: bool,
    /// Whether the file has times without a unit, so that durations are a guess.
    pub lacks_time_unit: bool,
    /// Whether the file gives only the order within each process. All processes are then
    /// concurrent.
    pub lacks_real_time: bool,
    /// Whether the file leaves open which operations are those of one client. The processes then
    /// only pair invocations with completions.
    pub lacks_clients: bool,
    /// Whether the file has a `drain`, with which a test of a queue ends.
    pub has_drain: bool,
    /// Whether the order of the lines contradicts the times, and nothing says which is right.
    pub is_order_ambiguous: bool,
    /// Parts of the input that could not be represented, one sentence each. If there are any, the
    /// verdict cannot be `valid`.
    pub omissions: Vec<String>,
    /// The cells at the ends of its files that may be cut off.
    pub open_cells: Vec<OpenCell>,
    /// What the reader assumed, one sentence each.
    pub assumptions: Vec<String>,
    /// The parts that operations lack, for the checker to refuse if the model needs them: the
    /// offset of the first such record in the text, its function, and the part. Its event has nil
    /// or the argument in that place.
    pub missing: Vec<(usize, Text, Part)>,
    /// The offset and the function of the first record of each function whose `result` is the
    /// number in its argument. Its event looks like one that returned nothing.
    pub repeated_numbers: Vec<(usize, Text)>,
}

/// A part of an operation that a record may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The argument of an operation that may have taken effect.
    Argument,
    /// The result of one that has succeeded.
    Result,
}

/// Name of the extra field that holds a [`Source`] in a file. When a history is converted to
/// another format, this field is added to its first client event. Other programs ignore the field.
const FIELD: &str = "labrys-source";

impl History {
    /// Returns the notation of the history's file, in which messages should show its values. A run
    /// has that of its `history.jsonl`, even before the file is written.
    #[must_use]
    pub fn notation(&self) -> Notation {
        match self.source().format {
            Some(Format::JsonLines | Format::Json | Format::Csv | Format::Porcupine) => {
                Notation::Json
            }
            None if self
                .events()
                .first()
                .into_iter()
                .chain(self.events().last())
                .any(EventRef::marks_run) =>
            {
                Notation::Json
            }
            Some(Format::Edn | Format::JepsenLog | Format::Awdit | Format::Plume) | None => {
                Notation::Edn
            }
        }
    }

    /// Stores the history's `Source` as an extra field of its first operation, so that a file
    /// in the format `target` gets the same verdict.
    #[must_use]
    pub fn with_embedded_source(self, target: Format) -> History {
        let source = self.source();
        let clients = || self.events().iter().filter(|event| event.process.is_client());
        let flag = |is_set: bool| is_set.then_some(Value::Bool(true));
        let omissions = Value::Vector(source.omissions.iter().map(Value::string).collect());
        let changes_conventions = source.is_jepsen != target.is_jepsen();
        let fields = [
            ("jepsen", changes_conventions.then_some(Value::Bool(source.is_jepsen))),
            ("initial", source.initial.clone()),
            ("ordered-by-time", flag(self.order_by() == OrderBy::Time)),
            ("lacks-real-time", flag(source.lacks_real_time)),
            ("lacks-time-unit", flag(source.lacks_time_unit)),
            ("lacks-clients", flag(source.lacks_clients)),
            ("has-drain", flag(source.has_drain)),
            ("omissions", (!source.omissions.is_empty()).then_some(omissions)),
            ("has-metadata", flag(clients().any(|event| !event.extra().is_empty()))),
        ];
        let fields: Vec<(&str, Value)> =
            fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        if fields.is_empty() {
            return self;
        }
        let mut events = self.events().clone();
        if let Some(first) = self.events().iter().position(|event| event.process.is_client()) {
            events.change(first, |event| event.add_extra(FIELD, Value::fields(fields)));
        }
        self.with_columns(events)
    }
}

/// Flags that are stored in the `labrys-source` field but are not part of `Source`. They tell the
/// reader how to read the converted file.
#[derive(Default)]
pub(crate) struct Embedded {
    /// Whether the original history was ordered by its timestamps rather than by its lines.
    pub(crate) is_ordered_by_time: bool,
    /// Whether the original file had non-standard fields. These fields were accepted before the
    /// conversion, so the reader accepts them again, as metadata.
    pub(crate) has_metadata: bool,
}

impl Source {
    /// Moves what [`History::with_embedded_source`] stored in `events` into this source.
    pub(crate) fn extract(&mut self, events: &mut Events) -> Embedded {
        let mut embedded = Embedded::default();
        let extract = |event: &mut Event| {
            let Some(stored) = event.take_field(FIELD) else { return };
            self.initial = self.initial.take().or_else(|| stored.get("initial").cloned());
            if let Some(&Value::Bool(is_jepsen)) = stored.get("jepsen") {
                self.is_jepsen = is_jepsen;
            }
            self.lacks_real_time |= stored.get("lacks-real-time").is_some();
            self.lacks_time_unit |= stored.get("lacks-time-unit").is_some();
            self.lacks_clients |= stored.get("lacks-clients").is_some();
            self.has_drain |= stored.get("has-drain").is_some();
            let omissions =
                stored.get("omissions").and_then(Value::as_sequence).unwrap_or_default();
            self.omissions.extend(omissions.iter().filter_map(Value::as_text).map(str::to_owned));
            embedded.is_ordered_by_time |= stored.get("ordered-by-time").is_some();
            embedded.has_metadata |= stored.get("has-metadata").is_some();
        };
        if events.may_have_details() {
            events.change_each(|event| event.field(FIELD).is_some(), extract);
        }
        embedded
    }
}
