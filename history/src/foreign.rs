//! Events as other programs write them, with fields that may be missing.

use crate::event::MISSING;
use crate::normalize::split_key;
use crate::times::Time;
use crate::{Details, Event, EventKind, Process, Text, Value};

/// An event as another program's file has it.
#[derive(Debug, Default)]
pub(crate) struct ForeignEvent {
    pub(crate) index: Option<u64>,
    pub(crate) time: Option<Time>,
    pub(crate) process: Option<Process>,
    pub(crate) kind: Option<EventKind>,
    pub(crate) f: Option<Text>,
    pub(crate) key: Option<Value>,
    pub(crate) value: Value,
    pub(crate) error: Option<Value>,
    pub(crate) extra: Vec<(Text, Value)>,
    /// The file says that `value` is `[key value]`.
    pub(crate) independent: bool,
    /// `value` may be deeper by one than a value may be, so that a tuple of the deepest key and value can be read.
    pub(crate) may_be_too_deep: bool,
}

impl ForeignEvent {
    /// The event as ours. What the file does not say of index and time is [`MISSING`]; a missing process is the client 0. A fraction has
    /// no nanoseconds before the unit of the file is known.
    ///
    /// # Errors
    /// What was expected, if the file does not say what kind of event this is.
    pub(crate) fn event(self) -> Result<Event, String> {
        let kind = self.kind.ok_or("expected a field :type, one of :invoke, :ok, :fail and :info")?;
        let mut event = Event {
            index: self.index.unwrap_or(MISSING),
            time_ns: match self.time {
                Some(Time::Whole(number)) => number,
                _ => MISSING,
            },
            process: self.process.unwrap_or(Process::Client(0)),
            kind,
            f: self.f.unwrap_or_default(),
            key: self.key,
            value: self.value,
            details: Details::new(self.error, self.extra),
        };
        if self.independent && event.key.is_none() {
            split_key(&mut event)?;
        }
        Ok(event)
    }
}
