//! The real-time order of a file's events.
//!
//! - The recorded order is that of the indices if every event has one, and otherwise that of the
//!   lines.
//! - The recorded order decides, provided that the times agree with it. If they do not, the file
//!   may be several logs concatenated, or its clock may have jumped. Both orders are then kept
//!   ([`History::ordered_by_time`]), and a verdict must hold in both.
//! - If each record is a whole operation with a start and an end, the order of the lines means
//!   nothing, so the times decide.
//!
//! # Ties
//!
//! Where times decide, intervals are closed: if one operation ends at the instant when another
//! starts, they are concurrent, unless they belong to the same client. Usually this is expressed by
//! putting the invocations at an instant before the completions at that instant. But if two clients
//! each end one operation and begin the next at the same instant, no order of events can express
//! their concurrency, and the history is marked [`OrderBy::Time`].
//!
//! O(n log n) if events have to be sorted, otherwise O(n).

use std::ops::Range;

use rustc_hash::{FxHashMap, FxHashSet};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::diagnostic::Diagnostic;
use crate::event::{MISSING, unsigned};
use crate::events::{Head, select};
use crate::foreign::Recorded;
use crate::times::{Time, guess_unit_ns};
use crate::{Event, EventKind, EventRef, Events, History, Process, Refusal, Remedy, Source, Value};

/// The source of the order between operations of different clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OrderBy {
    /// An operation precedes another if its completion comes before the other's invocation in the
    /// list of events.
    #[default]
    Record,
    /// An operation precedes another if it completed at an earlier time than the other was invoked.
    Time,
}

impl OrderBy {
    /// Both orders.
    pub const ALL: [OrderBy; 2] = [OrderBy::Record, OrderBy::Time];

    /// Returns the name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            OrderBy::Record => "record",
            OrderBy::Time => "time",
        }
    }
}

/// Events in file order, before validation, with the origin of each.
#[derive(Debug, Default)]
pub(crate) struct RawEvents {
    pub(crate) events: Events,
    pub(crate) origins: Vec<Origin>,
}

/// The record of an event.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Origin {
    /// In bytes from the start of the text.
    pub offset: usize,
    pub recorded: Recorded,
}

/// Extra field with the recorded time of an event whose time was changed for display.
pub(crate) const ORIGINAL_TIME: &str = "original-time";

impl History {
    /// Returns the history sorted by its recorded times, if those contradict the order of its lines
    /// and either order may be right. Otherwise returns `None`.
    #[must_use]
    pub fn ordered_by_time(&self) -> Option<History> {
        if !self.source().is_order_ambiguous {
            return None;
        }
        let mut raw = RawEvents {
            events: self.events().clone(),
            origins: vec![Origin::default(); self.events().len()],
        };
        for (event, time_ns) in self.events().iter().zip(raw.events.times_ns_mut()) {
            *time_ns = event.field(ORIGINAL_TIME).and_then(unsigned).unwrap_or(*time_ns);
        }
        let order_by = raw.sort_by_time().ok()?;
        Some(self.with_columns(raw.events).ordered_by(order_by))
    }
}

impl RawEvents {
    pub(crate) fn with_capacity(count: usize) -> RawEvents {
        RawEvents { events: Events::with_capacity(count), origins: Vec::with_capacity(count) }
    }

    #[inline]
    pub(crate) fn push(&mut self, event: Event, origin: Origin) {
        self.events.push(event);
        self.origins.push(origin);
    }

    pub(crate) fn retain(&mut self, is_kept: impl Fn(EventRef<'_>) -> bool) {
        if self.events.iter().all(&is_kept) {
            return;
        }
        let kept = (0..).zip(&self.events).filter(|(_, event)| is_kept(*event));
        self.select(&kept.map(|(position, _)| position).collect::<Vec<u32>>());
    }

    /// Keeps only the events at `positions`, which must be distinct, in that order. O(n).
    pub(crate) fn select(&mut self, positions: &[u32]) {
        self.events.select(positions);
        select(&mut self.origins, positions);
    }

    pub(crate) fn error_at(&self, position: usize, refusal: impl Into<Refusal>) -> Diagnostic {
        Diagnostic::new(self.origins.get(position).map_or(0, |origin| origin.offset), refusal)
    }

    /// Returns the times in the file's unit. `fractions` are those that are not integers, by
    /// position.
    pub(crate) fn times(&self, fractions: &[(usize, Time)]) -> impl Iterator<Item = Time> + Clone {
        let whole = self.events.times_ns().iter().copied().filter(|time| *time != MISSING);
        whole.map(Time::Whole).chain(fractions.iter().map(|(_, time)| *time))
    }

    /// Converts the [times](RawEvents::times) to nanoseconds.
    pub(crate) fn scale_times(&mut self, fractions: &[(usize, Time)]) {
        let unit_ns = guess_unit_ns(self.times(fractions));
        if fractions.is_empty() && unit_ns == 1 {
            return;
        }
        let times_ns = self.events.times_ns_mut();
        for time_ns in times_ns.iter_mut().filter(|time| **time != MISSING) {
            *time_ns = Time::Whole(*time_ns).in_ns(unit_ns);
        }
        for (position, time) in fractions {
            times_ns[*position] = time.in_ns(unit_ns);
        }
    }

    /// Puts the events into real-time order, and fills in missing indices and times.
    pub(crate) fn arrange(
        &mut self,
        wanted: Option<OrderBy>,
        source: &mut Source,
    ) -> Result<OrderBy, Diagnostic> {
        let is_indexed = self.sort_by_index();
        source.is_indexed = is_indexed;
        if wanted == Some(OrderBy::Time) {
            return self.sort_by_time();
        }
        if source.untimed == 0 && self.events.times_ns().is_sorted() {
            return Ok(OrderBy::Record);
        }
        let by_record =
            |message: String| Refusal { message, remedy: Some(Remedy::OrderBy(OrderBy::Record)) };
        if wanted.is_none() && !is_indexed && source.untimed > 0 && self.is_one_log_per_client() {
            let message = "the events of each client form one block, and times are missing, so \
                the order between clients is unknown. Record times, or add --order-by record if \
                the clients really ran one after the other";
            return Err(self.error_at(0, by_record(message.to_owned())));
        }
        let is_contradicted = self.times_contradict_lines();
        if is_contradicted && wanted.is_some() {
            let assumption =
                "the recorded order of the events is right, although their times step back";
            source.assumptions.push(assumption.to_owned());
        } else if is_contradicted {
            source.is_order_ambiguous = true;
            self.check_times().map_err(|Diagnostic { offset, message, .. }| {
                let message = format!(
                    "the times contradict the order of the lines, and cannot replace it: \
                     {message}. If the file consists of several logs, check those with --files \
                     joined. If the lines are in real-time order, add --order-by record"
                );
                Diagnostic::new(offset, by_record(message))
            })?;
        }
        self.make_times_monotonic();
        Ok(OrderBy::Record)
    }

    /// Returns whether the times put an invocation and a completion in another order than the lines
    /// do. Only such pairs say which operation precedes which, and an `info` precedes nothing.
    fn times_contradict_lines(&self) -> bool {
        let mut invoked_ns = 0;
        let mut completed_ns = 0;
        for event in &self.events {
            if !event.process.is_client() || event.time_ns == MISSING {
                continue;
            }
            let (latest_ns, opposite_ns) = match event.kind {
                EventKind::Invoke => (&mut invoked_ns, completed_ns),
                EventKind::Ok | EventKind::Fail => (&mut completed_ns, invoked_ns),
                EventKind::Info => continue,
            };
            if event.time_ns < opposite_ns {
                return true;
            }
            *latest_ns = event.time_ns.max(*latest_ns);
        }
        false
    }

    /// Applies [`RawEvents::separate_clients`] to all events, unless their indices show that they
    /// are one recording.
    pub(crate) fn separate_all_clients(&mut self, files: &[usize], source: &mut Source) {
        let mut indices = FxHashSet::default();
        if files.len() < 2
            || self.events.iter().all(|event| event.index != MISSING && indices.insert(event.index))
        {
            return;
        }
        let instants_ns = self.events.times_ns().iter().map(|&time_ns| time_ns..time_ns);
        self.separate_clients(instants_ns.enumerate().collect(), files, source);
    }

    /// Gives each file clients of its own, if a client does not continue where its namesake in an
    /// earlier file stopped, as it does in rotated logs. They may still be one client with several
    /// logs, so the clients then count as unknown.
    ///
    /// `records` has the position of the first event and the times of each record, in file order.
    /// `files` has the offset of each file.
    pub(crate) fn separate_clients(
        &mut self,
        mut records: Vec<(usize, Range<u64>)>,
        files: &[usize],
        source: &mut Source,
    ) {
        let RawEvents { events, origins } = self;
        let file_of =
            |position: usize| files.partition_point(|start| *start <= origins[position].offset);
        records.retain(|(position, _)| events.process(*position).is_client());
        let mut stopped_ns: FxHashMap<&Process, u64> = FxHashMap::default();
        let mut is_shared = false;
        let mut continues = true;
        for file in records.chunk_by(|a, b| file_of(a.0) == file_of(b.0)) {
            for (position, times_ns) in file {
                if let Some(stopped_ns) = stopped_ns.get(events.process(*position)) {
                    is_shared = true;
                    continues &= *stopped_ns <= times_ns.start || *stopped_ns == MISSING;
                }
            }
            for (position, times_ns) in file {
                let stopped_ns = stopped_ns.entry(events.process(*position)).or_default();
                *stopped_ns = times_ns.end.max(*stopped_ns);
            }
        }
        if !continues {
            source.lacks_clients = true;
            for (position, _) in records {
                let name = format!("{} of file {}", events.process(position), file_of(position));
                events.set_process(position, Process::Named(name.into()));
            }
        } else if is_shared {
            source
                .assumptions
                .push("clients with the same name in several files are one client".to_owned());
        }
    }

    /// Fills in missing indices, and sorts the events by index if all had distinct ones. Returns
    /// whether the indices decide the order. If each client counts its own events, they do not, and
    /// the events are renumbered in file order.
    fn sort_by_index(&mut self) -> bool {
        let mut next = 0;
        let mut is_complete = true;
        let mut is_ascending = true;
        for position in 0..self.events.len() {
            if self.events.index(position) == MISSING {
                is_complete = false;
                self.events.set_index(position, next);
            }
            let index = self.events.index(position);
            is_ascending &= index >= next;
            next = index.saturating_add(1);
        }
        if is_ascending {
            return is_complete;
        }
        let mut order: Vec<(u64, u32)> =
            self.events.iter().map(|event| event.index).zip(0..).collect();
        order.sort_unstable();
        if is_complete && order.is_sorted_by(|a, b| a.0 < b.0) {
            self.select(&order.into_iter().map(|(_, position)| position).collect::<Vec<u32>>());
            return true;
        }
        // Each client may count its own events. Any other repeated index is left for the validator
        // to refuse.
        let mut last: FxHashMap<&Process, u64> = FxHashMap::default();
        let is_per_client = self
            .events
            .iter()
            .all(|event| last.insert(event.process, event.index) < Some(event.index));
        if is_per_client {
            self.events.renumber();
        }
        !is_per_client
    }

    /// Returns whether the file looks like the concatenated logs of its clients: no client resumes
    /// after another has begun, and at least two blocks are too long for that to be chance.
    fn is_one_log_per_client(&self) -> bool {
        const LONG_BLOCK: usize = 16;
        let clients: Vec<&Process> = self
            .events
            .iter()
            .map(|event| event.process)
            .filter(|process| process.is_client())
            .collect();
        let mut seen = FxHashSet::default();
        let blocks = || clients.chunk_by(|a, b| a == b);
        blocks().all(|block| seen.insert(block[0]))
            && blocks().filter(|block| block.len() >= LONG_BLOCK).count() > 1
    }

    /// Fills in missing times, and makes the times non-decreasing by either raising or lowering
    /// them, whichever changes fewer events. A changed event keeps its recorded time in the extra
    /// field `original-time`.
    fn make_times_monotonic(&mut self) {
        let mut previous = 0;
        let mut is_sorted = true;
        for (position, time_ns) in (0..).zip(self.events.times_ns_mut()) {
            if *time_ns == MISSING {
                *time_ns = previous.max(position);
            }
            is_sorted &= previous <= *time_ns;
            previous = *time_ns;
        }
        let times = || self.events.times_ns().iter().copied();
        if is_sorted {
            return;
        }
        let mut raised: Vec<u64> = times().collect();
        let mut lowered = raised.clone();
        for at in 1..raised.len() {
            raised[at] = raised[at].max(raised[at - 1]);
        }
        for at in (1..lowered.len()).rev() {
            lowered[at - 1] = lowered[at - 1].min(lowered[at]);
        }
        let changes = |new: &[u64]| times().zip(new).filter(|(old, new)| old != *new).count();
        let new = if changes(&raised) <= changes(&lowered) { raised } else { lowered };
        for (position, time_ns) in new.into_iter().enumerate() {
            let recorded_ns = self.events.times_ns()[position];
            if recorded_ns != time_ns {
                let recorded = Value::integer(&recorded_ns.to_string());
                self.events.change(position, |event| {
                    event.add_extra(ORIGINAL_TIME, recorded.expect("a u64 prints as an integer"));
                    event.time_ns = time_ns;
                });
            }
        }
    }

    /// Fails if an event has no time, or a client's own times step back.
    fn check_times(&self) -> Result<(), Diagnostic> {
        let mut latest = vec![0; self.events.processes().len()];
        let events = self.events.heads().iter().zip(self.events.times_ns());
        for (position, (head, &time_ns)) in events.enumerate() {
            if time_ns == MISSING {
                return Err(self.error_at(position, "expected a time to order this event by"));
            }
            let previous = std::mem::replace(&mut latest[head.process as usize], time_ns);
            if time_ns < previous && head.is_client {
                let process = self.events.process(position);
                let message = format!(
                    "the times of process {process} step back here, from {previous} to {time_ns} ns"
                );
                return Err(self.error_at(position, message));
            }
        }
        Ok(())
    }

    /// Sorts the events by time. Returns [`OrderBy::Record`] if their new order captures the
    /// real-time order exactly.
    pub(crate) fn sort_by_time(&mut self) -> Result<OrderBy, Diagnostic> {
        self.check_times()?;
        let times_ns = self.events.times_ns();
        let time_ns = |position: &u32| times_ns[*position as usize];
        let mut order: Vec<u32> = (0..times_ns.len() as u32).collect();
        order.sort_by_key(time_ns);
        let mut order_by = OrderBy::Record;
        for instant in order.chunk_by_mut(|a, b| time_ns(a) == time_ns(b)) {
            if instant.len() > 1 && self.break_ties(instant) == OrderBy::Time {
                order_by = OrderBy::Time;
            }
        }
        self.events.select_and_renumber(&order);
        select(&mut self.origins, &order);
        Ok(order_by)
    }

    /// Returns whether at least a quarter of the events are tied: they occur at an instant at which
    /// there are both invocations and completions, of more than one client. The events must be
    /// sorted by time.
    pub(crate) fn has_coarse_clock(&self) -> bool {
        /// In a shorter history, that many ties can occur by chance.
        const MIN_EVENTS: usize = 40;
        let mut rest = self.events.heads();
        let mut tied = 0;
        for times_ns in self.events.times_ns().chunk_by(|a, b| a == b) {
            let instant = rest.split_off(..times_ns.len()).expect("each event has a time");
            let invocations = instant.iter().filter(|head| head.kind == EventKind::Invoke).count();
            if instant.iter().any(|head| head.process != instant[0].process)
                && (1..instant.len()).contains(&invocations)
            {
                tied += instant.len();
            }
        }
        self.events.len() >= MIN_EVENTS && 4 * tied >= self.events.len()
    }

    /// Orders the events of one instant so that invocations precede the completions of other
    /// clients.
    fn break_ties(&self, instant: &mut [u32]) -> OrderBy {
        // For each process: whether it completed an operation in this instant, and whether it then
        // invoked another.
        let mut progress: FxHashMap<u32, (bool, bool)> = FxHashMap::default();
        let heads = self.events.heads();
        for position in &*instant {
            let head = heads[*position as usize];
            let (has_completed, continues) = progress.entry(head.process).or_default();
            match head.kind {
                EventKind::Invoke => *continues |= *has_completed,
                EventKind::Ok | EventKind::Fail | EventKind::Info => *has_completed = true,
            }
        }
        let rank = |head: Head| match (progress[&head.process].1, head.kind) {
            (true, _) => 1,
            (false, EventKind::Invoke) => 0,
            (false, _) => 2,
        };
        instant.sort_by_key(|position| rank(heads[*position as usize]));
        let continuing = progress.values().filter(|(_, continues)| *continues).count();
        if continuing > 1 { OrderBy::Time } else { OrderBy::Record }
    }
}
