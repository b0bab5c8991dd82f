//! [`Event`]: one line of a history.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::names::Names;
use crate::{Text, Value};

/// Placeholder for an index or a time that a file does not give.
pub(crate) const MISSING: u64 = u64::MAX;

/// Returns a non-negative integer that fits in 64 bits.
pub(crate) fn unsigned(value: &Value) -> Option<u64> {
    match value {
        Value::BigInt(digits) => digits.parse().ok(),
        _ => u64::try_from(value.as_int()?).ok(),
    }
}

/// Returns the process with this number or name.
pub(crate) fn process(value: &Value, names: &Names) -> Option<Process> {
    match value.as_text() {
        Some(name) => Some(Process::called(name, |name| names.intern(name))),
        None => unsigned(value).map(Process::Client),
    }
}

/// The process that an event belongs to: a client of the system, unless its name is [`Process::NEMESIS`] or [`Process::OBSERVER`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Process {
    /// A client process with a number, as Jepsen and Labrys name them.
    Client(u64),
    /// A process with a name: the nemesis, the observer, or a client of another program's history.
    Named(Text),
}

impl Process {
    /// The name of the process whose events are faults applied and undone.
    pub const NEMESIS: &'static str = "nemesis";
    /// The name of the process whose events are what the harness saw of the nodes: leaders, terms, digests, exits.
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

    /// The process that a file calls `name`. A number in quotation marks is a number: files that mix `0` and `"0"` mean one client.
    pub(crate) fn called(name: &str, intern: impl FnOnce(&str) -> Text) -> Process {
        let is_plain = name == "0" || !name.starts_with(['0', '+']);
        match name.parse() {
            Ok(number) if is_plain => Process::Client(number),
            _ => Process::Named(intern(name)),
        }
    }

    /// Whether its events are operations on the system.
    #[must_use]
    pub fn is_client(&self) -> bool {
        match self {
            Process::Client(_) => true,
            Process::Named(name) => !matches!(&**name, Self::NEMESIS | Self::OBSERVER),
        }
    }

    /// The number of a client process that has one.
    #[must_use]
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

/// What an event says of its operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    /// The operation begins: nothing of it can have reached the system before.
    Invoke,
    /// It happened.
    Ok,
    /// It definitely did not happen, and never will.
    Fail,
    /// Nobody knows: it may have happened, may happen at any later time, or never. Events of named processes, which are
    /// no operations on the system, are all `info`.
    Info,
}

impl EventKind {
    /// The word in a history file: `invoke`, `ok`, `fail`, `info`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            EventKind::Invoke => "invoke",
            EventKind::Ok => "ok",
            EventKind::Fail => "fail",
            EventKind::Info => "info",
        }
    }

    /// The kind with that word in a history file.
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

/// One event of a history. Histories have millions of them: what few of them have is in [`Details`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Position in the history, from 0, without gaps in what the recorder writes.
    pub index: u64,
    /// Nanoseconds since the start of the run, by a monotonic clock.
    pub time_ns: u64,
    /// Who.
    pub process: Process,
    /// Invocation or completion.
    pub kind: EventKind,
    /// The function: `read`, `write`, `cas`, …
    pub f: Text,
    /// The independent key that the operation is on, where the workload has such keys.
    pub key: Option<Value>,
    /// Argument in an invocation, result in a completion. A `cas` has `[expected new]`; a read is invoked with nil.
    pub value: Value,
    /// Its error and further fields, if it has any.
    pub details: Details,
}

impl Event {
    /// An event without key, error or further fields.
    pub fn new(
        index: u64,
        time_ns: u64,
        process: Process,
        kind: EventKind,
        f: impl Into<Text>,
        value: Value,
    ) -> Event {
        Event { index, time_ns, process, kind, f: f.into(), key: None, value, details: Details::default() }
    }

    /// Why it failed, or why nobody knows.
    #[must_use]
    pub fn error(&self) -> Option<&Value> {
        self.details.error()
    }

    /// Whatever else the file said about the event, kept for writing it again; by name.
    #[must_use]
    pub fn extra(&self) -> &[(Text, Value)] {
        self.details.extra()
    }

    /// Returns whether this is one of the events with which Labrys begins or ends the history of a run.
    #[must_use]
    pub fn marks_run(&self) -> bool {
        let is_observer = matches!(&self.process, Process::Named(name) if &**name == Process::OBSERVER);
        is_observer
            && self.kind == EventKind::Info
            && matches!(&*self.f, "run-started" | "leader" | "run-ended")
    }

    /// Returns the extra field `name`.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Value> {
        self.extra().iter().find(|(field, _)| &**field == name).map(|(_, value)| value)
    }

    pub(crate) fn add_extra(&mut self, name: &str, value: Value) {
        let extra = self.extra().iter().cloned().chain([(name.into(), value)]).collect();
        self.details = Details::new(self.error().cloned(), extra);
    }

    /// The same with this error.
    #[must_use]
    pub fn with_error(mut self, error: Option<Value>) -> Event {
        self.details = Details::new(error, self.extra().to_vec());
        self
    }
}

/// What few events have. One word; nothing else if there is nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details(Option<Arc<Filled>>);

#[derive(Debug, PartialEq, Eq)]
struct Filled {
    error: Option<Value>,
    extra: Vec<(Text, Value)>,
}

impl Details {
    /// Why an event failed, or why nobody knows; and whatever else a file says about it, by name.
    #[must_use]
    pub fn new(error: Option<Value>, extra: Vec<(Text, Value)>) -> Details {
        let is_empty = error.is_none() && extra.is_empty();
        Details((!is_empty).then(|| Arc::new(Filled { error, extra })))
    }

    /// Why it failed, or why nobody knows.
    #[must_use]
    pub fn error(&self) -> Option<&Value> {
        self.0.as_ref()?.error.as_ref()
    }

    /// Whatever else the file said, by name.
    #[must_use]
    pub fn extra(&self) -> &[(Text, Value)] {
        self.0.as_ref().map_or(&[], |details| &details.extra)
    }
}

/// An event to be recorded: everything but index and time, which are the recorder's to give.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    /// Who.
    pub process: Process,
    /// Invocation or completion.
    pub kind: EventKind,
    /// The function.
    pub f: Text,
    /// The independent key, where the workload has such keys.
    pub key: Option<Value>,
    /// Argument or result.
    pub value: Value,
    /// Why it failed, or why nobody knows.
    pub error: Option<Value>,
    /// The node that the operation was sent to. Stored as the extra field `node`.
    pub node: Option<Text>,
}

impl Draft {
    /// A draft without key or error.
    pub fn new(process: Process, kind: EventKind, f: impl Into<Text>, value: Value) -> Draft {
        Draft { process, kind, f: f.into(), key: None, value, error: None, node: None }
    }

    /// The invocation of `f` by the client process number `process`.
    pub fn invoke(process: u64, f: impl Into<Text>, value: Value) -> Draft {
        Draft::new(Process::Client(process), EventKind::Invoke, f, value)
    }

    /// A completion of what `invocation` began: same process, function and key.
    #[must_use]
    pub fn completion(invocation: &Event, kind: EventKind, value: Value) -> Draft {
        let mut draft = Draft::new(invocation.process.clone(), kind, invocation.f.clone(), value);
        draft.key = invocation.key.clone();
        draft
    }

    /// The same with an independent key.
    #[must_use]
    pub fn with_key(mut self, key: Option<Value>) -> Draft {
        self.key = key;
        self
    }

    /// The same with an error.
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

    /// The event that this is at that position and time.
    #[must_use]
    pub fn at(self, index: u64, time_ns: u64) -> Event {
        let Draft { process, kind, f, key, value, error, node } = self;
        let extra = Vec::from_iter(node.map(|node| (arcstr::literal!("node"), Value::String(node))));
        Event { index, time_ns, process, kind, f, key, value, details: Details::new(error, extra) }
    }
}
