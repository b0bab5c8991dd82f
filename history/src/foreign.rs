//! Events from other programs, whose fields may be missing.

use crate::event::MISSING;
use crate::keys::split_key;
use crate::times::Time;
use crate::{Details, Event, EventKind, Process, Text, Value};

/// What a record has, even if it is null. Its [`Event`] no longer shows that.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Recorded {
    pub argument: bool,
    pub result: bool,
    /// Whether the result is in `result`, and not in `value`.
    pub result_field: bool,
    /// Whether a field says that the operation has succeeded, in a format in which none needs to.
    pub success: bool,
    pub expected: bool,
    pub time_without_unit: bool,
    /// Whether it starts at a time of day, such as `10:00:00.5`.
    pub time_of_day: bool,
}

impl Recorded {
    /// Describes one of Jepsen's events, whose `value` is both its argument and its result.
    pub(crate) fn value(has_value: bool) -> Recorded {
        Recorded { argument: has_value, result: has_value, ..Recorded::default() }
    }
}

/// An event as it appears in another program's file.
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
    /// Whether the file declares `value` to be `[key value]`.
    pub(crate) independent: bool,
    /// Whether `value` might be one level deeper than the depth limit. The reader must then check
    /// it, because only a `[key value]` pair is allowed that extra level.
    pub(crate) may_be_too_deep: bool,
    pub(crate) recorded: Recorded,
}

impl ForeignEvent {
    /// Converts to an [`Event`]. A missing index or time becomes [`MISSING`]. A fractional time
    /// also becomes `MISSING`; the reader fills it in once the file's unit is known. A missing
    /// process is client 0.
    ///
    /// # Errors
    /// Fails if the event has no type.
    pub(crate) fn event(self) -> Result<Event, String> {
        let kind =
            self.kind.ok_or("expected a field :type, one of :invoke, :ok, :fail and :info")?;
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
            split_key(&mut event, false)?;
        }
        Ok(event)
    }
}
