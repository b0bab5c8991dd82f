//! Gives whole operations their processes.

use rustc_hash::FxHashMap;

use crate::diagnostic::Diagnostic;
use crate::event::MISSING;
use crate::order::{RawEvents, separate_clients};
use crate::{EventKind, Format, Process, Source};

/// The process of an operation whose record names none.
pub(crate) const ANONYMOUS: Process = Process::Client(u64::MAX);

/// Sorts pairs of an invocation and a completion by their starts, gives them processes that have one operation in flight, and removes the
/// completions without a time. `files` has the offset of each file. O(n log n).
pub(crate) fn arrange(raw: &mut RawEvents, files: &[usize], source: &mut Source) -> Result<(), Diagnostic> {
    let pairs = raw.events.as_chunks_mut::<2>().0;
    if pairs.iter().all(|[_, completion]| completion.time_ns == MISSING) {
        return Err(raw.error_at(0, "expected the time at which the operation ended, in `end` or `duration`"));
    }
    if files.len() > 1 {
        let named = pairs
            .iter_mut()
            .zip(raw.origins.iter().step_by(2))
            .filter(|([it, _], _)| it.process != ANONYMOUS);
        let records = named.map(|([invocation, end], origin)| {
            let end_ns = if end.kind == EventKind::Info || end.time_ns == MISSING {
                invocation.time_ns
            } else {
                end.time_ns
            };
            (origin.offset, &mut invocation.process, invocation.time_ns..end_ns)
        });
        separate_clients(records.collect(), files, source);
    }
    let mut order = Vec::from_iter(0..pairs.len());
    order.sort_by_key(|&position| pairs[position].each_ref().map(|event| event.time_ns));
    raw.permute(order.into_iter().flat_map(|position| [2 * position, 2 * position + 1]).collect());
    assign_processes(raw, source)?;
    raw.retain(|event| event.time_ns != MISSING);
    Ok(())
}

fn assign_processes(raw: &mut RawEvents, source: &mut Source) -> Result<(), Diagnostic> {
    let numbers = raw.events.iter().filter(|it| it.process != ANONYMOUS).filter_map(|it| it.process.number());
    let mut clients = Clients { next: numbers.max().map_or(0, |max| max + 1), current: FxHashMap::default() };
    clients.current.insert(ANONYMOUS, (ANONYMOUS, None, false));
    for ([invocation, completion], origin) in
        raw.events.as_chunks_mut().0.iter_mut().zip(raw.origins.iter().step_by(2))
    {
        if completion.time_ns < invocation.time_ns {
            return Err(Diagnostic::new(
                origin.offset,
                "expected an operation that ends at or after its start",
            ));
        }
        // A definite failure has ended, even if the file does not say when.
        if completion.time_ns == MISSING && completion.kind == EventKind::Fail {
            completion.time_ns = invocation.time_ns;
        }
        let is_anonymous = invocation.process == ANONYMOUS;
        // Operations that touch in time are ordered only if they are known to be those of one client.
        let free_ns = (completion.time_ns != MISSING).then(|| completion.time_ns + u64::from(is_anonymous));
        // After an unknown outcome, the recorded end is often artificial: the end of the test.
        let own = clients.assign(
            &invocation.process,
            invocation.time_ns,
            free_ns,
            completion.kind != EventKind::Info,
        );
        source.lacks_clients |= is_anonymous || own.is_none();
        // Porcupine uses `ClientId` only for display, and many programs leave it 0.
        if own.is_none() && !is_anonymous && source.format != Some(Format::Porcupine) {
            let message = "this operation starts before the previous one of its client has ended. Check the units of the times. If clients \
                           do have several operations in flight, leave out or ignore the client's field";
            return Err(Diagnostic::new(origin.offset, message));
        }
        invocation.process = own.unwrap_or_else(|| new_process(&mut clients.next));
        completion.process = invocation.process.clone();
    }
    Ok(())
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
