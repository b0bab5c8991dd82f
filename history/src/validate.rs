//! Checks the invariants of a history event by event, for the readers and the recorder.
//!
//! O(1) time per event, and memory proportional to the pending operations.

use std::collections::hash_map::Entry;

use rustc_hash::FxHashMap;
use thiserror::Error;

use crate::{Event, EventKind, Process, Text};

/// An event that violates an invariant.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Problem(String);

/// The state for validating the next event.
#[derive(Debug, Default)]
pub(crate) struct Validator {
    last: Option<(u64, u64)>,
    invocations: usize,
    open: FxHashMap<Process, Pending>,
}

/// An operation that has not completed yet.
#[derive(Debug)]
struct Pending {
    f: Text,
    /// The index of its invocation.
    index: u64,
    /// The number of invocations before it.
    number: usize,
}

impl Validator {
    /// Validates `event`. If it completes an operation, returns the number of invocations before
    /// that one. On an error, the state is unchanged.
    pub(crate) fn accept(&mut self, event: &Event) -> Result<Option<usize>, Problem> {
        let Event { index, time_ns, .. } = *event;
        if let Some((previous, previous_ns)) = self.last {
            if index <= previous {
                return Err(Problem(format!(
                    "index {index} follows index {previous}; expected every event to have a \
                     greater index than the one before"
                )));
            }
            if time_ns < previous_ns {
                return Err(Problem(format!(
                    "time goes backwards, from {previous_ns} ns to {time_ns} ns; expected events \
                     in order of time"
                )));
            }
        }
        let completed =
            if event.process.is_client() { self.accept_operation(event)? } else { None };
        self.last = Some((index, time_ns));
        Ok(completed)
    }

    fn accept_operation(&mut self, event: &Event) -> Result<Option<usize>, Problem> {
        let Event { process, f, kind, index, .. } = event;
        let is_invocation = *kind == EventKind::Invoke;
        match self.open.entry(process.clone()) {
            Entry::Vacant(slot) if is_invocation => {
                slot.insert(Pending { f: f.clone(), index: *index, number: self.invocations });
                self.invocations += 1;
                Ok(None)
            }
            Entry::Vacant(_) => Err(Problem(format!(
                "process {process} completes `{f}` with `{kind}`, but has no open operation; \
                 expected its `invoke` before"
            ))),
            Entry::Occupied(open) if !is_invocation && open.get().f == *f => {
                Ok(Some(open.remove().number))
            }
            Entry::Occupied(open) => {
                let Pending { f: open_f, index: open_index, .. } = open.get();
                Err(Problem(if is_invocation {
                    format!(
                        "process {process} invokes `{f}` while its `{open_f}` of event \
                         {open_index} is still open; expected the completion of that first"
                    )
                } else {
                    format!(
                        "process {process} completes `{f}`, but its open operation is the \
                         `{open_f}` of event {open_index}; expected a completion of that"
                    )
                }))
            }
        }
    }
}
