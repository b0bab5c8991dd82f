//! Checks the invariants of a history event by event, for the readers and the recorder.
//!
//! O(1) time per event.

use rustc_hash::FxHashMap;
use thiserror::Error;

use crate::{Event, EventKind, EventRef, Process, Text};

/// An event that violates an invariant.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Problem(String);

/// Checks that `event` can follow the one with the index and the time in `last`. `open` has the
/// index and the function of the invocation that its client has not completed yet.
#[inline(always)]
pub(crate) fn check(
    event: EventRef<'_>,
    last: Option<(u64, u64)>,
    open: Option<(u64, &Text)>,
) -> Result<(), Problem> {
    let EventRef { index, time_ns, process, kind, f, .. } = event;
    let message = match (last, open) {
        (Some((previous, _)), _) if index <= previous => format!(
            "index {index} follows index {previous}; expected every event to have a greater index \
             than the one before"
        ),
        (Some((_, previous_ns)), _) if time_ns < previous_ns => format!(
            "time goes backwards, from {previous_ns} ns to {time_ns} ns; expected events in order \
             of time"
        ),
        (_, None) if kind == EventKind::Invoke || !process.is_client() => return Ok(()),
        (_, None) => format!(
            "process {process} completes `{f}` with `{kind}`, but has no open operation; expected \
             its `invoke` before"
        ),
        (_, Some((open_index, open_f))) if kind == EventKind::Invoke => format!(
            "process {process} invokes `{f}` while its `{open_f}` of event {open_index} is still \
             open; expected the completion of that first"
        ),
        (_, Some((_, open_f))) if open_f == f => return Ok(()),
        (_, Some((open_index, open_f))) => format!(
            "process {process} completes `{f}`, but its open operation is the `{open_f}` of event \
             {open_index}; expected a completion of that"
        ),
    };
    Err(Problem(message))
}

/// Remembers what [`check`] needs, for events that are not kept.
#[derive(Debug, Default)]
pub(crate) struct Validator {
    last: Option<(u64, u64)>,
    open: FxHashMap<Process, (u64, Text)>,
}

impl Validator {
    /// Validates `event`. On an error, the state is unchanged.
    pub(crate) fn accept(&mut self, event: &Event) -> Result<(), Problem> {
        let open = self.open.get(&event.process).map(|(index, f)| (*index, f));
        check(event.into(), self.last, open)?;
        self.last = Some((event.index, event.time_ns));
        if event.kind == EventKind::Invoke && event.process.is_client() {
            self.open.insert(event.process.clone(), (event.index, event.f.clone()));
        } else {
            self.open.remove(&event.process);
        }
        Ok(())
    }
}
