//! [`Batch`]: what a format has parsed, before any rule that needs the whole file.
//!
//! Each record goes straight into the compact [`Events`](crate::Events). The threads that parse a
//! long file fill a batch each, and those are appended in order.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;

use crate::diagnostic::Diagnostic;
use crate::foreign::{ForeignEvent, Recorded};
use crate::json::too_deep;
use crate::order::{Origin, RawEvents};
use crate::record::{Content, intervals};
use crate::times::Time;
use crate::{Details, Event, EventKind, EventRef, MAX_DEPTH, Process, Refusal, Text, Value};

/// The events of consecutive records, in the order of the text.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) raw: RawEvents,
    /// The position of the file among those of the history. It is the client of an event that names
    /// none.
    pub(crate) file: usize,
    /// The number of records that were whole operations. Each is two events in `raw`.
    pub(crate) operations: usize,
    /// Times that are not integers, by position in `raw`.
    pub(crate) fractions: Vec<(usize, Time)>,
    /// The fields that need an option, in the order in which they were found, each with the offset
    /// of its first record.
    unknown: Vec<(Text, usize)>,
    /// The names in `unknown`.
    unknown_names: BTreeSet<Text>,
    pub(crate) seen: Seen,
    /// The details that only name a node, as those of nearly all events of a run do. Events share
    /// them.
    nodes: FxHashMap<Text, Details>,
}

/// What some record of a batch has, so that most rules need not look at its events.
#[derive(Clone, Copy, Default)]
pub(crate) struct Seen {
    pub time_of_day: bool,
    pub time_without_unit: bool,
    /// An operation that names no client.
    pub no_client: bool,
    /// An operation of a process that is called like the nemesis or the observer.
    pub reserved_client: bool,
    /// An event that only Labrys writes. No function or result needs an interpretation then.
    pub mark_of_run: bool,
    /// A record that could be parsed, but not understood.
    pub refusal: bool,
}

impl Batch {
    /// Returns an empty batch for a part of the file at this position, with room for `events`.
    pub(crate) fn of_file(file: usize, events: usize) -> Batch {
        Batch { raw: RawEvents::with_capacity(events), file, ..Batch::default() }
    }

    #[inline]
    pub(crate) fn push(&mut self, mut event: Event, offset: usize, recorded: Recorded) {
        self.seen.time_of_day |= recorded.time_of_day;
        self.seen.time_without_unit |= recorded.time_without_unit;
        if !event.process.is_client() {
            self.seen.reserved_client |= event.kind != EventKind::Info;
            self.seen.mark_of_run |= EventRef::from(&event).marks_run();
        }
        if let (None, [(name, Value::String(node))]) = (event.error(), event.extra())
            && name == "node"
        {
            event.details = self.nodes.entry(node.clone()).or_insert(event.details).clone();
        }
        self.raw.push(event, Origin { offset, recorded });
    }

    #[inline]
    pub(crate) fn push_event(
        &mut self,
        mut foreign: ForeignEvent,
        offset: usize,
    ) -> Result<(), Diagnostic> {
        if let Some(time @ Time::Fraction(..)) = foreign.time {
            self.fractions.push((self.raw.events.len(), time));
        }
        self.seen.no_client |= foreign.process.is_none() && foreign.kind != Some(EventKind::Info);
        foreign.process.get_or_insert(Process::Client(self.file as u64));
        let may_be_too_deep = foreign.may_be_too_deep;
        let recorded = foreign.recorded;
        let event = foreign.event().map_err(|message| Diagnostic::new(offset, message))?;
        if may_be_too_deep && event.value.depth() > MAX_DEPTH {
            return Err(Diagnostic::new(offset, too_deep()));
        }
        self.push(event, offset, recorded);
        Ok(())
    }

    pub(crate) fn push_record(
        &mut self,
        record: Result<Content, Refusal>,
        offset: usize,
    ) -> Result<(), Diagnostic> {
        match record.map_err(|message| self.refuse(offset, message))? {
            Content::Event(event) => self.push_event(event, offset)?,
            Content::Operation { mut completion, start, argument, given } => {
                completion.process.get_or_insert(intervals::ANONYMOUS);
                let ForeignEvent { process, f, key, recorded, .. } = &completion;
                let invocation = ForeignEvent {
                    time: Some(start),
                    process: process.clone(),
                    kind: Some(EventKind::Invoke),
                    f: f.clone(),
                    key: key.clone(),
                    value: argument,
                    extra: given,
                    recorded: *recorded,
                    ..ForeignEvent::default()
                };
                self.push_event(invocation, offset)?;
                self.push_event(completion, offset)?;
                self.operations += 1;
            }
            Content::Unknown(fields) => self.add_unknown(fields, offset),
            Content::Skipped => {}
        }
        if self.operations > 0 && self.raw.events.len() != 2 * self.operations {
            return Err(self.refuse_other_form(offset));
        }
        Ok(())
    }

    /// Appends a batch whose offsets count from `base`. Up to the first error, the result is that
    /// of pushing its records.
    pub(crate) fn append(&mut self, next: Batch, base: usize) -> Result<(), Diagnostic> {
        let Batch { raw, operations, fractions, unknown, seen, .. } = next;
        // Only the two events of a whole operation come from one record.
        let begins_with_operation = matches!(raw.origins[..], [a, b, ..] if a.offset == b.offset);
        let has_other_form =
            !self.raw.events.is_empty() && (self.operations > 0) != begins_with_operation;
        let other_form = match raw.origins.first() {
            Some(first) if has_other_form => Some(first.offset),
            Some(_) | None => None,
        };
        for (field, offset) in unknown {
            if other_form.is_none_or(|refused| offset < refused) {
                self.add_unknown([field], base + offset);
            }
        }
        if let Some(offset) = other_form {
            return Err(self.refuse_other_form(base + offset));
        }
        let before = self.raw.events.len();
        self.fractions.extend(fractions.into_iter().map(|(at, time)| (before + at, time)));
        self.raw.events.append(raw.events);
        let moved = |origin: Origin| Origin { offset: base + origin.offset, ..origin };
        self.raw.origins.extend(raw.origins.into_iter().map(moved));
        self.operations += operations;
        self.seen.add(seen);
        Ok(())
    }

    fn refuse_other_form(&mut self, offset: usize) -> Diagnostic {
        self.refuse(
            offset,
            "expected all records to be events, or all to be operations with a start and an end",
        )
    }

    pub(crate) fn refuse(&mut self, offset: usize, refusal: impl Into<Refusal>) -> Diagnostic {
        self.seen.refusal = true;
        Diagnostic::new(offset, refusal)
    }

    pub(crate) fn add_unknown(&mut self, fields: impl IntoIterator<Item = Text>, offset: usize) {
        for field in fields {
            if self.unknown_names.insert(field.clone()) {
                self.unknown.push((field, offset));
            }
        }
    }

    /// Returns the offset of the first record with a field that needs an option, and all such
    /// fields.
    pub(crate) fn unknown(&self) -> Option<(usize, BTreeSet<Text>)> {
        Some((self.unknown.first()?.1, self.unknown_names.clone()))
    }
}

impl Seen {
    fn add(&mut self, other: Seen) {
        let Seen {
            time_of_day,
            time_without_unit,
            no_client,
            reserved_client,
            mark_of_run,
            refusal,
        } = other;
        self.time_of_day |= time_of_day;
        self.time_without_unit |= time_without_unit;
        self.no_client |= no_client;
        self.reserved_client |= reserved_client;
        self.mark_of_run |= mark_of_run;
        self.refusal |= refusal;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one of five kinds of records.
    fn record(kind: usize) -> Result<Content, Refusal> {
        let time = Time::Fraction(1, 0.5);
        let event =
            ForeignEvent { kind: Some(EventKind::Ok), time: Some(time), ..ForeignEvent::default() };
        match kind {
            0 => Ok(Content::Event(event)),
            1 => Ok(Content::Operation {
                completion: event,
                start: Time::Whole(1),
                argument: Value::Nil,
                given: Vec::new(),
            }),
            2 => Ok(Content::Unknown(vec!["a".into()])),
            3 => Ok(Content::Unknown(vec!["b".into()])),
            _ => Err("refused".into()),
        }
    }

    fn push_all(batch: &mut Batch, kinds: &[usize]) -> Result<(), Diagnostic> {
        let mut records = kinds.iter().enumerate();
        records.try_for_each(|(offset, kind)| batch.push_record(record(*kind), offset))
    }

    #[test]
    fn appending_a_batch_is_like_pushing_its_records() {
        for number in 0..5_usize.pow(5) {
            let kinds = [0, 1, 2, 3, 4].map(|place| number / 5_usize.pow(place) % 5);
            let mut whole = Batch::default();
            let expected = push_all(&mut whole, &kinds);
            for cut in 0..kinds.len() {
                let mut joined = Batch::default();
                let result = push_all(&mut joined, &kinds[..cut]).and_then(|()| {
                    let mut next = Batch::default();
                    let end = push_all(&mut next, &kinds[cut..]);
                    joined.append(next, cut)?;
                    end.map_err(|error| Diagnostic { offset: cut + error.offset, ..error })
                });
                assert_eq!(result, expected, "{kinds:?} at {cut}");
                assert_eq!(joined.unknown(), whole.unknown(), "{kinds:?} at {cut}");
                assert_eq!(joined.seen.refusal, whole.seen.refusal, "{kinds:?} at {cut}");
                if result.is_ok() {
                    let content = |batch: &Batch| {
                        format!("{:?}", (&batch.raw, &batch.fractions, batch.operations))
                    };
                    assert_eq!(content(&joined), content(&whole), "{kinds:?} at {cut}");
                }
            }
        }
    }
}
