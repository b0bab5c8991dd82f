//! [`Operation`]: an invocation with its completion.

use std::fmt;

use crate::index::Pair;
use crate::{Details, EventKind, EventRef, Events, History, OrderBy, Process, Text, Value};

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion<'h> {
    /// The operation took effect, with this result.
    Ok {
        /// The time of the completion, in nanoseconds since the start.
        time_ns: u64,
        /// The index of the completing event.
        index: u64,
        /// The result.
        value: &'h Value,
    },
    /// The operation did not take effect.
    Fail {
        /// The time of the completion, in nanoseconds since the start.
        time_ns: u64,
        /// The index of the completing event.
        index: u64,
        /// The completion's value.
        value: &'h Value,
        /// The error, if one was recorded.
        error: Option<&'h Value>,
    },
    /// The operation may take effect at any time after its invocation, or never. There is no index
    /// or time if it never completed.
    Info {
        /// The time when the client gave up, in nanoseconds since the start.
        time_ns: Option<u64>,
        /// The index of the completing event.
        index: Option<u64>,
        /// The completion's value.
        value: &'h Value,
        /// The error, if one was recorded.
        error: Option<&'h Value>,
    },
}

impl Completion<'_> {
    /// Returns the index of the completing event, if there is one.
    #[must_use]
    #[inline]
    pub fn index(&self) -> Option<u64> {
        match *self {
            Completion::Ok { index, .. } | Completion::Fail { index, .. } => Some(index),
            Completion::Info { index, .. } => index,
        }
    }

    /// Returns the time of the completing event, if there is one.
    #[must_use]
    #[inline]
    pub fn time_ns(&self) -> Option<u64> {
        match *self {
            Completion::Ok { time_ns, .. } | Completion::Fail { time_ns, .. } => Some(time_ns),
            Completion::Info { time_ns, .. } => time_ns,
        }
    }

    /// Returns the kind of the completing event, or `Info` if there is none.
    #[must_use]
    #[inline]
    pub fn kind(&self) -> EventKind {
        match self {
            Completion::Ok { .. } => EventKind::Ok,
            Completion::Fail { .. } => EventKind::Fail,
            Completion::Info { .. } => EventKind::Info,
        }
    }
}

/// An invocation with its completion. It borrows their history, and takes two words.
#[derive(Clone, Copy)]
pub struct Operation<'h> {
    history: &'h History,
    pair: Pair,
}

impl<'h> Operation<'h> {
    #[inline]
    pub(crate) fn new(history: &'h History, pair: Pair) -> Operation<'h> {
        Operation { history, pair }
    }

    /// Returns this operation as if it had never completed.
    #[must_use]
    pub fn without_completion(self) -> Operation<'h> {
        Operation { pair: Pair { completed: Pair::OPEN, ..self.pair }, ..self }
    }

    /// Returns the client process.
    #[must_use]
    #[inline]
    pub fn process(&self) -> &'h Process {
        self.events().process(self.invoked())
    }

    /// The function.
    #[must_use]
    #[inline]
    pub fn f(&self) -> &'h str {
        self.events().f(self.invoked())
    }

    /// Returns the independent key, if the workload has keys.
    #[must_use]
    #[inline]
    pub fn key(&self) -> Option<&'h Value> {
        self.events().key(self.invoked())
    }

    /// The argument.
    #[must_use]
    #[inline]
    pub fn value(&self) -> &'h Value {
        self.events().value(self.invoked())
    }

    /// Returns the completion's extra field `name`.
    #[must_use]
    pub fn completion_field(&self, name: &str) -> Option<&'h Value> {
        self.result_details().field(name)
    }

    /// Returns the extra fields of the invocation, e.g. the condition of a write.
    #[must_use]
    #[inline]
    pub fn fields(&self) -> &'h [(Text, Value)] {
        self.events().details(self.invoked()).extra()
    }

    /// Returns the extra fields of the completion, e.g. the version that a write created.
    #[must_use]
    #[inline]
    pub fn result_fields(&self) -> &'h [(Text, Value)] {
        self.result_details().extra()
    }

    /// Returns the time of the invocation, in nanoseconds since the start.
    #[must_use]
    #[inline]
    pub fn invoke_time_ns(&self) -> u64 {
        self.events().times_ns()[self.invoked()]
    }

    /// Returns the index of the invocation, which identifies the operation in verdicts and reports.
    #[must_use]
    #[inline]
    pub fn invoke_index(&self) -> u64 {
        self.events().index(self.invoked())
    }

    /// Returns the source of the operation's real-time order: event indexes or timestamps.
    #[must_use]
    #[inline]
    pub fn order_by(&self) -> OrderBy {
        self.history.order_by()
    }

    /// Returns the position of the invocation in the real-time order: an index or a timestamp.
    /// Operation `a` precedes `b` if `a.completed_at() < b.invoked_at()`.
    #[must_use]
    #[inline]
    pub fn invoked_at(&self) -> u64 {
        self.order_position(self.invoked())
    }

    /// Returns the position of the completion in the real-time order, or `None` if it never
    /// completed.
    #[must_use]
    #[inline]
    pub fn completed_at(&self) -> Option<u64> {
        Some(self.order_position(self.completed()?))
    }

    /// Returns the kind of the completion, or `Info` if there is none.
    #[must_use]
    #[inline]
    pub fn outcome(&self) -> EventKind {
        let head = self.events().heads().get(self.pair.completed as usize);
        head.map_or(EventKind::Info, |head| head.kind)
    }

    /// Returns whether the operation took effect.
    #[must_use]
    #[inline]
    pub fn is_ok(&self) -> bool {
        self.outcome() == EventKind::Ok
    }

    /// Returns whether the operation certainly did not take effect.
    #[must_use]
    #[inline]
    pub fn has_failed(&self) -> bool {
        self.outcome() == EventKind::Fail
    }

    /// Returns whether the outcome is unknown.
    #[must_use]
    #[inline]
    pub fn is_unknown(&self) -> bool {
        self.outcome() == EventKind::Info
    }

    /// Returns the result, if the operation took effect.
    #[must_use]
    #[inline]
    pub fn result(&self) -> Option<&'h Value> {
        if self.is_ok() { Some(self.events().value(self.completed()?)) } else { None }
    }

    /// Returns the error, if the operation has one and did not succeed.
    #[must_use]
    #[inline]
    pub fn error(&self) -> Option<&'h Value> {
        if self.is_ok() { None } else { self.result_details().error() }
    }

    /// Returns the outcome.
    #[must_use]
    #[inline]
    pub fn completion(&self) -> Completion<'h> {
        let Some(position) = self.completed() else {
            return Completion::Info {
                time_ns: None,
                index: None,
                value: &Value::Nil,
                error: None,
            };
        };
        let time_ns = self.events().times_ns()[position];
        let index = self.events().index(position);
        let value = self.events().value(position);
        match self.outcome() {
            EventKind::Ok => Completion::Ok { time_ns, index, value },
            EventKind::Fail => Completion::Fail { time_ns, index, value, error: self.error() },
            EventKind::Invoke | EventKind::Info => Completion::Info {
                time_ns: Some(time_ns),
                index: Some(index),
                value,
                error: self.error(),
            },
        }
    }

    #[inline]
    fn events(&self) -> &'h Events {
        self.history.events()
    }

    #[inline]
    fn invoked(&self) -> usize {
        self.pair.invoked as usize
    }

    #[inline]
    fn completed(&self) -> Option<usize> {
        (self.pair.completed != Pair::OPEN).then_some(self.pair.completed as usize)
    }

    /// An operation that never completed has none.
    #[inline]
    fn result_details(&self) -> &'h Details {
        self.events().details(self.pair.completed as usize)
    }

    #[inline]
    fn order_position(&self, position: usize) -> u64 {
        match self.order_by() {
            OrderBy::Record => self.events().index(position),
            OrderBy::Time => self.events().times_ns()[position],
        }
    }

    /// Returns all that the operation consists of.
    fn content(&self) -> (EventRef<'h>, Option<EventRef<'h>>, OrderBy) {
        let completion = self.completed().map(|position| self.events().at(position));
        (self.events().at(self.invoked()), completion, self.order_by())
    }
}

impl PartialEq for Operation<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.content() == other.content()
    }
}

impl Eq for Operation<'_> {}

impl fmt::Debug for Operation<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (invocation, completion, order_by) = self.content();
        (formatter.debug_struct("Operation"))
            .field("invocation", &invocation)
            .field("completion", &completion)
            .field("order_by", &order_by)
            .finish()
    }
}
