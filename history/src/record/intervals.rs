//! Gives whole operations their processes.

use crate::diagnostic::Diagnostic;
use crate::event::MISSING;
use crate::order::RawEvents;
use crate::{EventKind, Events, Format, Process, Source};

/// The process of an operation whose record names none.
pub(crate) const ANONYMOUS: Process = Process::Client(u64::MAX);

/// Sorts pairs of an invocation and a completion by their starts, gives them processes that have
/// one operation in flight, and removes the completions without a time. `files` has the offset of
/// each file. O(n log n).
pub(crate) fn arrange(
    raw: &mut RawEvents,
    files: &[usize],
    source: &mut Source,
) -> Result<(), Diagnostic> {
    let times_ns = raw.events.times_ns().as_chunks::<2>().0;
    if times_ns.iter().all(|[_, end_ns]| *end_ns == MISSING) {
        return Err(raw.error_at(
            0,
            "expected the time at which the operation ended, in `end` or `duration`",
        ));
    }
    let invocations = (0..raw.events.len()).step_by(2);
    if files.len() > 1 {
        let events = &raw.events;
        let named = invocations.clone().filter(|invoked| *events.process(*invoked) != ANONYMOUS);
        let record =
            |invoked| (invoked, events.times_ns()[invoked]..busy_until_ns(events, invoked));
        raw.separate_clients(named.map(record).collect(), files, source);
    }
    let key = |&invoked: &usize| {
        let times_ns = raw.events.times_ns();
        (times_ns[invoked], busy_until_ns(&raw.events, invoked), times_ns[invoked + 1])
    };
    if !invocations.clone().is_sorted_by_key(|invoked| key(&invoked)) {
        let mut order: Vec<usize> = invocations.collect();
        order.sort_by_key(key);
        let pairs = order.into_iter().flat_map(|invoked| [invoked as u32, invoked as u32 + 1]);
        raw.select(&pairs.collect::<Vec<u32>>());
    }
    assign_processes(raw, source)?;
    raw.retain(|event| event.time_ns != MISSING);
    Ok(())
}

/// Returns the time before which the client of the invocation at `invoked` cannot have begun its
/// next operation.
fn busy_until_ns(events: &Events, invoked: usize) -> u64 {
    events.times_ns()[if has_given_up(events, invoked + 1) { invoked } else { invoked + 1 }]
}

fn has_given_up(events: &Events, completed: usize) -> bool {
    events.heads()[completed].kind == EventKind::Info || events.times_ns()[completed] == MISSING
}

fn assign_processes(raw: &mut RawEvents, source: &mut Source) -> Result<(), Diagnostic> {
    let processes = (0..raw.events.len()).map(|position| raw.events.process(position));
    let numbers = processes.filter(|process| **process != ANONYMOUS).filter_map(Process::number);
    let first_unused = numbers.max().map_or(0, |max| max + 1);
    let mut last_used = first_unused;
    // The position of the last completion of each client.
    let mut latest: Vec<Option<usize>> = vec![None; raw.events.processes().len()];
    for invoked in (0..raw.events.len()).step_by(2) {
        let events = &mut raw.events;
        let completed = invoked + 1;
        let start_ns = events.times_ns()[invoked];
        let end_ns = events.times_ns()[completed];
        if end_ns < start_ns {
            return Err(
                raw.error_at(invoked, "expected an operation that ends at or after its start")
            );
        }
        // A definite failure has ended, even if the file does not say when.
        if end_ns == MISSING && events.heads()[completed].kind == EventKind::Fail {
            events.times_ns_mut()[completed] = start_ns;
        }
        let is_anonymous = *events.process(invoked) == ANONYMOUS;
        let latest = &mut latest[events.heads()[invoked].process as usize];
        let is_free = latest.is_none_or(|last| {
            // Operations that touch in time are ordered only if they are known to be those of one
            // client.
            if is_anonymous {
                events.times_ns()[last] < start_ns
            } else {
                end_by(events, last, start_ns)
            }
        });
        source.lacks_clients |= is_anonymous || !is_free;
        if is_free {
            *latest = Some(completed);
            if is_anonymous {
                events.set_process(invoked, Process::Client(first_unused));
            }
        } else if is_anonymous || source.format == Some(Format::Porcupine) {
            // Porcupine uses `ClientId` only for display, and many programs leave it 0.
            last_used = last_used.saturating_add(1);
            events.set_process(invoked, Process::Client(last_used));
        } else {
            let message = "this operation starts before the previous one of its client has ended. \
                Check the units of the times. If clients do have several operations in flight, \
                leave out or ignore the client's field";
            return Err(raw.error_at(invoked, message));
        }
        if events.process(completed) != events.process(invoked) {
            events.set_process(completed, events.process(invoked).clone());
        }
    }
    Ok(())
}

/// Returns whether a client is done with the completion at `completed` when it begins its next
/// operation. It has then given up on one with an unknown outcome, whose recorded end is often that
/// of the test. Such an operation may still take effect later.
fn end_by(events: &mut Events, completed: usize, next_ns: u64) -> bool {
    if has_given_up(events, completed) {
        events.set_kind(completed, EventKind::Info);
        let end_ns = &mut events.times_ns_mut()[completed];
        *end_ns = next_ns.min(*end_ns);
    }
    events.times_ns()[completed] <= next_ns
}
