//! [`Event`]: one line of a history.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::names::Names;
use crate::{Text, Value};

/// Placeholder for an index or a time that a file does not give.
pub(crate) const MISSING: u64 = u64::MAX;

/// Returns `value` as a `u64`, or `None` unless it is a non-negative integer that fits in 64 bits.
pub(crate) fn unsigned(value: &Value) -> Option<u64> {
    match value {
        Value::BigInt(digits) => digits.parse().ok(),
        _ => u64::try_from(value.as_int()?).ok(),
    }
}

/// Returns the process with this number or name.
pub(crate) fn process(value: &Value, names: &Names) -> Option<Process> {
    match value.as_text() {
        Some(name) => Some(Process::called(name, names)),
        None => unsigned(value).map(Process::Client),
    }
}

/// The process of an event. It is a client unless it is named [`Process::NEMESIS`] or
/// [`Process::OBSERVER`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub enum Process {
    /// A numbered client, as in Jepsen and Labrys.
    Client(u64),
    /// The nemesis, the observer, or a named client in another program's history.
    Named(Text),
}

impl Process {
    /// The process that applies and undoes faults.
    pub const NEMESIS: &'static str = "nemesis";
    /// The process that records the harness's observations of the nodes: leaders, terms, digests
    /// and exits.
    pub const OBSERVER: &'static str = "observer";

    /// The nemesis.
    #[must_use]
    pub fn nemesis() -> Process {
        Process::Named(Self::NEMESIS.into())
    }

    /// The observer.
    #[must_use]
    pub fn observer() -> Process {
        Process::Named(Self::OBSERVER.into())
    }

    /// Parses a process name. A name that is a decimal number denotes the client with that number,
    /// so `0` and `"0"` are the same client.
    pub(crate) fn called(name: &str, names: &Names) -> Process {
        let is_canonical = name == "0" || !name.starts_with(['0', '+']);
        match name.parse() {
            Ok(number) if is_canonical => Process::Client(number),
            _ => Process::Named(names.intern(name)),
        }
    }

    /// Returns whether this is a client of the system.
    #[must_use]
    #[inline]
    pub fn is_client(&self) -> bool {
        match self {
            Process::Client(_) => true,
            Process::Named(name) => !matches!(&**name, Self::NEMESIS | Self::OBSERVER),
        }
    }

    /// Returns the number of a numbered client.
    #[must_use]
    #[inline]
    pub fn number(&self) -> Option<u64> {
        if let Process::Client(number) = self { Some(*number) } else { None }
    }
}

impl fmt::Display for Process {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Process::Client(number) => write!(formatter, "{number}"),
            Process::Named(name) => formatter.write_str(name),
        }
    }
}

/// The type of an event: an invocation, or the outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    /// The operation begins. It cannot have reached the system earlier.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation definitely did not take effect, and never will.
    Fail,
    /// The outcome is unknown: the operation may take effect at any time after its invocation, or
    /// never. All events of the nemesis and the observer have this kind.
    Info,
}

impl EventKind {
    /// Returns the name in history files: `invoke`, `ok`, `fail` or `info`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            EventKind::Invoke => "invoke",
            EventKind::Ok => "ok",
            EventKind::Fail => "fail",
            EventKind::Info => "info",
        }
    }

    /// Parses the name of a kind.
    #[must_use]
    pub fn named(name: &str) -> Option<EventKind> {
        let kinds = [EventKind::Invoke, EventKind::Ok, EventKind::Fail, EventKind::Info];
        kinds.into_iter().find(|kind| kind.name() == name)
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// One event by itself. A history holds its events in [`Events`](crate::Events), and lends them as
/// [`EventRef`]s.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The position in the history. The recorder counts from 0 without gaps.
    pub index: u64,
    /// Nanoseconds since the start of the run, by a monotonic clock.
    pub time_ns: u64,
    /// The process that the event belongs to.
    pub process: Process,
    /// Invocation or completion.
    pub kind: EventKind,
    /// The function: `read`, `write`, `cas`, …
    pub f: Text,
    /// The independent key, if the workload has keys: as in `jepsen.independent`, each key is a
    /// separate object.
    pub key: Option<Value>,
    /// The argument of an invocation, or the result of a completion. For a `cas` it is
    /// `[expected new]`; a read is invoked with nil.
    pub value: Value,
    /// The error and the extra fields.
    pub details: Details,
}

impl Event {
    /// Creates an event without a key, an error or extra fields.
    pub fn new(
        index: u64,
        time_ns: u64,
        process: Process,
        kind: EventKind,
        f: impl Into<Text>,
        value: Value,
    ) -> Event {
        Event {
            index,
            time_ns,
            process,
            kind,
            f: f.into(),
            key: None,
            value,
            details: Details::default(),
        }
    }

    /// Returns the error of a `fail` or an `info`.
    #[must_use]
    #[inline]
    pub fn error(&self) -> Option<&Value> {
        self.details.error()
    }

    /// Returns the event's non-standard fields, as name-value pairs.
    #[must_use]
    #[inline]
    pub fn extra(&self) -> &[(Text, Value)] {
        self.details.extra()
    }

    /// Returns the extra field `name`.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Value> {
        self.details.field(name)
    }

    /// Removes the extra field `name`, and returns it.
    #[inline]
    pub(crate) fn take_field(&mut self, name: &str) -> Option<Value> {
        let value = self.field(name)?.clone();
        let rest = self.extra().iter().filter(|(other, _)| other != name).cloned().collect();
        self.details = Details::new(self.error().cloned(), rest);
        Some(value)
    }

    pub(crate) fn add_extra(&mut self, name: &str, value: Value) {
        let extra = self.extra().iter().cloned().chain([(name.into(), value)]).collect();
        self.details = Details::new(self.error().cloned(), extra);
    }

    /// Sets the error.
    #[must_use]
    pub fn with_error(mut self, error: Option<Value>) -> Event {
        self.details = Details::new(error, self.extra().to_vec());
        self
    }
}

/// An [`Event`] that is borrowed, usually from a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "documented at `Event`")]
pub struct EventRef<'e> {
    pub index: u64,
    pub time_ns: u64,
    pub process: &'e Process,
    pub kind: EventKind,
    pub f: &'e Text,
    pub key: Option<&'e Value>,
    pub value: &'e Value,
    pub details: &'e Details,
}

impl<'e> From<&'e Event> for EventRef<'e> {
    #[inline]
    fn from(event: &'e Event) -> EventRef<'e> {
        let Event { index, time_ns, ref process, kind, ref f, ref key, ref value, ref details } =
            *event;
        EventRef { index, time_ns, process, kind, f, key: key.as_ref(), value, details }
    }
}

impl<'e> EventRef<'e> {
    /// Returns a copy of the event. O(1), because values are shared.
    #[must_use]
    pub fn to_event(self) -> Event {
        Event {
            index: self.index,
            time_ns: self.time_ns,
            process: self.process.clone(),
            kind: self.kind,
            f: self.f.clone(),
            key: self.key.cloned(),
            value: self.value.clone(),
            details: self.details.clone(),
        }
    }

    /// Returns the error of a `fail` or an `info`.
    #[must_use]
    #[inline]
    pub fn error(self) -> Option<&'e Value> {
        self.details.error()
    }

    /// Returns the event's non-standard fields, as name-value pairs.
    #[must_use]
    #[inline]
    pub fn extra(self) -> &'e [(Text, Value)] {
        self.details.extra()
    }

    /// Returns the extra field `name`.
    #[must_use]
    #[inline]
    pub fn field(self, name: &str) -> Option<&'e Value> {
        self.details.field(name)
    }

    /// Returns whether a client begins an operation with this event.
    #[inline]
    pub(crate) fn is_invocation(self) -> bool {
        self.kind == EventKind::Invoke && self.process.is_client()
    }

    /// Returns whether this event shows that the history comes from a Labrys run. Such events are
    /// the observer's `run-started`, `part-began`, `run-ended`, and `leader`, with which a
    /// simulated run begins.
    #[must_use]
    pub fn marks_run(self) -> bool {
        let is_observer = matches!(self.process, Process::Named(name) if name == Process::OBSERVER);
        is_observer
            && self.kind == EventKind::Info
            && matches!(self.f.as_str(), "run-started" | "part-began" | "leader" | "run-ended")
    }
}

/// The error and the extra fields of an event. This type is the size of a pointer, and allocates
/// nothing if the event has neither.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details(Option<Arc<DetailsInner>>);

#[derive(Debug, PartialEq, Eq)]
struct DetailsInner {
    error: Option<Value>,
    extra: Vec<(Text, Value)>,
}

impl Details {
    /// No error, and no extra fields.
    pub(crate) const NONE: Details = Details(None);

    /// Creates the details from an error and named extra fields.
    #[must_use]
    #[inline]
    pub fn new(error: Option<Value>, extra: Vec<(Text, Value)>) -> Details {
        let is_empty = error.is_none() && extra.is_empty();
        Details((!is_empty).then(|| Arc::new(DetailsInner { error, extra })))
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    #[inline]
    pub(crate) fn error(&self) -> Option<&Value> {
        self.0.as_ref()?.error.as_ref()
    }

    #[inline]
    pub(crate) fn extra(&self) -> &[(Text, Value)] {
        self.0.as_ref().map_or(&[], |details| &details.extra)
    }

    #[inline]
    pub(crate) fn field(&self, name: &str) -> Option<&Value> {
        self.extra().iter().find(|(field, _)| &**field == name).map(|(_, value)| value)
    }
}

/// An event without its index and time, which the recorder assigns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    /// The process that the event belongs to.
    pub process: Process,
    /// Invocation or completion.
    pub kind: EventKind,
    /// The function.
    pub f: Text,
    /// The independent key, if the workload has keys.
    pub key: Option<Value>,
    /// Argument or result.
    pub value: Value,
    /// The error of a `fail` or an `info`.
    pub error: Option<Value>,
    /// The node that the operation was sent to. Stored as the extra field `node`.
    pub node: Option<Text>,
    /// Extra fields, as name-value pairs.
    pub fields: Vec<(Text, Value)>,
}

impl Draft {
    /// Creates a draft without a key or an error.
    pub fn new(process: Process, kind: EventKind, f: impl Into<Text>, value: Value) -> Draft {
        Draft {
            process,
            kind,
            f: f.into(),
            key: None,
            value,
            error: None,
            node: None,
            fields: Vec::new(),
        }
    }

    /// Creates a completion with the process, function and key of `invocation`.
    #[must_use]
    pub fn completion(invocation: &Event, kind: EventKind, value: Value) -> Draft {
        let mut draft = Draft::new(invocation.process.clone(), kind, invocation.f.clone(), value);
        draft.key = invocation.key.clone();
        draft
    }

    /// Sets the independent key.
    #[must_use]
    pub fn with_key(mut self, key: Option<Value>) -> Draft {
        self.key = key;
        self
    }

    /// Sets the error.
    #[must_use]
    pub fn with_error(mut self, error: Option<Value>) -> Draft {
        self.error = error;
        self
    }

    /// Sets the node that the operation was sent to.
    #[must_use]
    pub fn with_node(mut self, node: Option<Text>) -> Draft {
        self.node = node;
        self
    }

    /// Converts the draft to an event with this index and time.
    #[must_use]
    pub fn at(self, index: u64, time_ns: u64) -> Event {
        let Draft { process, kind, f, key, value, error, node, mut fields } = self;
        let node = if fields.iter().all(|(name, _)| name != "node") { node } else { None };
        fields.extend(node.map(|node| (arcstr::literal!("node"), Value::String(node))));
        Event { index, time_ns, process, kind, f, key, value, details: Details::new(error, fields) }
    }
}
