//! Turns whole operations into events.

use rustc_hash::FxHashMap;

use crate::diagnostic::Diagnostic;
use crate::event::MISSING;
use crate::foreign::ForeignEvent;
use crate::order::{RawEvents, separate_clients};
use crate::times::{Scale, Time, check_comparable};
use crate::{Details, Event, EventKind, Format, Process, Source, Text, Value};

/// An operation with its start and end.
pub(crate) struct Interval {
    pub(crate) argument: Value,
    /// The extra fields of the invocation.
    pub(crate) given: Vec<(Text, Value)>,
    /// The operation's other fields, as the event that completes it.
    pub(crate) completion: ForeignEvent,
    pub(crate) start: Time,
    /// `None` if the operation never ended.
    pub(crate) end: Option<Time>,
}

/// Returns the events of `operations`, sorted by the start of their operation. Each completion directly follows its invocation, so the
/// caller must still sort the events by time. `files` has the offset of each file. O(n log n).
pub(crate) fn to_events(
    operations: Vec<(usize, Interval)>,
    files: &[usize],
    source: &mut Source,
) -> Result<RawEvents, Diagnostic> {
    if let Some((offset, _)) = operations.first()
        && operations.iter().all(|(_, interval)| interval.end.is_none())
    {
        return Err(Diagnostic::new(
            *offset,
            "expected the time at which the operation ended, in `end` or `duration`",
        ));
    }
    let times = operations.iter().flat_map(|(_, interval)| [Some(interval.start), interval.end]).flatten();
    check_comparable(times.clone())
        .map_err(|message| Diagnostic::new(operations.first().map_or(0, |(offset, _)| *offset), message))?;
    let scale = Scale::of(times);
    let mut timed: Vec<_> = operations
        .into_iter()
        .map(|(offset, interval)| {
            (scale.ns(interval.start), interval.end.map(|end| scale.ns(end)), offset, interval)
        })
        .collect();
    if files.len() > 1 {
        let records =
            timed.iter_mut().filter_map(|(start_ns, end_ns, offset, Interval { completion, .. })| {
                let end_ns = if completion.kind == Some(EventKind::Info) { None } else { *end_ns };
                Some((*offset, completion.process.as_mut()?, *start_ns..end_ns.unwrap_or(*start_ns)))
            });
        separate_clients(records.collect(), files, source);
    }
    timed.sort_by_key(|(start_ns, end_ns, offset, _)| (*start_ns, end_ns.unwrap_or(u64::MAX), *offset));
    let numbers = timed.iter().filter_map(|(.., interval)| interval.completion.process.as_ref()?.number());
    let mut clients =
        Clients { next: numbers.max().map_or(1, |max| max.saturating_add(1)), current: FxHashMap::default() };
    let mut raw = RawEvents::default();
    for (start_ns, end_ns, offset, Interval { argument, given, completion, .. }) in timed {
        if end_ns.is_some_and(|end_ns| end_ns < start_ns) {
            return Err(Diagnostic::new(offset, "expected an operation that ends at or after its start"));
        }
        let is_anonymous = completion.process.is_none();
        // Porcupine uses `ClientId` only for display, and many programs leave it 0.
        let may_overlap = source.format == Some(Format::Porcupine) || is_anonymous;
        let mut completion = completion.event().map_err(|message| Diagnostic { offset, message })?;
        // A definite failure has ended, even if the file does not say when.
        let end_ns = end_ns.or((completion.kind == EventKind::Fail).then_some(start_ns));
        // After an unknown outcome, the recorded end is often artificial: the end of the test.
        let is_end_reliable = completion.kind != EventKind::Info;
        // Operations that touch in time are ordered only if they are known to be those of one client.
        let free_ns = end_ns.map(|end_ns| end_ns.saturating_add(is_anonymous.into()));
        let own = clients.assign(&completion.process, start_ns, free_ns, is_end_reliable);
        source.lacks_clients |= is_anonymous || own.is_none();
        let Some(process) = own.or_else(|| may_overlap.then(|| new_process(&mut clients.next))) else {
            let message = "this operation starts before the previous one of its client has ended. Check the units of the times. If clients \
                           do have several operations in flight, see the section Order of docs/formats.md";
            return Err(Diagnostic::new(offset, message));
        };
        (completion.process, completion.index) = (process, MISSING);
        let details = Details::new(None, given);
        raw.push(
            Event {
                time_ns: start_ns,
                kind: EventKind::Invoke,
                value: argument,
                details,
                ..completion.clone()
            },
            offset,
        );
        if let Some(time_ns) = end_ns {
            raw.push(Event { time_ns, ..completion }, offset);
        }
    }
    Ok(raw)
}

fn new_process(next: &mut u64) -> Process {
    Process::Client(std::mem::replace(next, next.saturating_add(1)))
}

/// Assigns processes to operations so that none has two in flight.
struct Clients {
    next: u64,
    /// For each client of the file: its current process, the end of its last operation, and whether that end is reliable.
    current: FxHashMap<Process, (Process, Option<u64>, bool)>,
}

impl Clients {
    /// Returns the process for the next operation of `client`; `None` if it overlaps the previous one.
    fn assign(
        &mut self,
        client: &Process,
        start_ns: u64,
        end_ns: Option<u64>,
        is_end_reliable: bool,
    ) -> Option<Process> {
        let (process, last_end_ns, was_end_reliable) =
            self.current.entry(client.clone()).or_insert_with(|| (client.clone(), Some(0), true));
        if last_end_ns.is_none_or(|last_end_ns| last_end_ns > start_ns) {
            if last_end_ns.is_some() && *was_end_reliable {
                return None;
            }
            *process = new_process(&mut self.next);
        }
        (*last_end_ns, *was_end_reliable) = (end_ns, is_end_reliable);
        Some(process.clone())
    }
}
