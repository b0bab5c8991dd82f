//! Checks the invariants of a history event by event, for the readers and the recorder.
//!
//! O(1) time per event, and memory proportional to the pending operations.

use std::collections::hash_map::Entry;

use rustc_hash::FxHashMap;
use thiserror::Error;

use crate::{Event, EventKind, Process, Text};

/// An event that violates an invariant.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Problem {
    /// A completion without a pending invocation.
    #[error(
        "process {process} completes `{f}` with `{kind}`, but has no open operation; expected its \
         `invoke` before"
    )]
    UnmatchedCompletion {
        /// The process.
        process: Process,
        /// The function of the completion.
        f: Text,
        /// `ok`, `fail` or `info`.
        kind: EventKind,
    },
    /// A completion whose function differs from that of the pending invocation.
    #[error(
        "process {process} completes `{f}`, but its open operation is the `{open_f}` of event \
         {open_index}; expected a completion of that"
    )]
    WrongCompletion {
        /// The process.
        process: Process,
        /// The function of the completion.
        f: Text,
        /// The function of the pending operation.
        open_f: Text,
        /// The index of its invocation.
        open_index: u64,
    },
    /// An invocation by a process that already has a pending operation.
    #[error(
        "process {process} invokes `{f}` while its `{open_f}` of event {open_index} is still \
         open; expected the completion of that first"
    )]
    TwoOpenOperations {
        /// The process.
        process: Process,
        /// The function of the second operation.
        f: Text,
        /// The function of the pending operation.
        open_f: Text,
        /// The index of its invocation.
        open_index: u64,
    },
    /// A timestamp that is earlier than the previous one.
    #[error(
        "time goes backwards, from {previous_ns} ns to {time_ns} ns; expected events in order of \
         time"
    )]
    TimeBackwards {
        /// The time of the event.
        time_ns: u64,
        /// The time of the event before it.
        previous_ns: u64,
    },
    /// An index that is not greater than the previous one.
    #[error(
        "index {index} follows index {previous}; expected every event to have a greater index \
         than the one before"
    )]
    IndexRepeated {
        /// The index of the event.
        index: u64,
        /// The index of the event before it.
        previous: u64,
    },
}

/// The state for validating the next event.
#[derive(Debug, Default)]
pub(crate) struct Validator {
    last: Option<(u64, u64)>,
    /// The function and the invocation index of each process's pending operation.
    open: FxHashMap<Process, (Text, u64)>,
}

impl Validator {
    /// Validates `event`. On an error, the state is unchanged.
    pub(crate) fn accept(&mut self, event: &Event) -> Result<(), Problem> {
        if let Some((index, time_ns)) = self.last {
            if event.index <= index {
                return Err(Problem::IndexRepeated { index: event.index, previous: index });
            }
            if event.time_ns < time_ns {
                return Err(Problem::TimeBackwards {
                    time_ns: event.time_ns,
                    previous_ns: time_ns,
                });
            }
        }
        if event.process.is_client() {
            self.accept_operation(event)?;
        }
        self.last = Some((event.index, event.time_ns));
        Ok(())
    }

    fn accept_operation(&mut self, event: &Event) -> Result<(), Problem> {
        let process = event.process.clone();
        let f = event.f.clone();
        let is_invocation = event.kind == EventKind::Invoke;
        match self.open.entry(process.clone()) {
            Entry::Vacant(slot) if is_invocation => {
                slot.insert((f, event.index));
                Ok(())
            }
            Entry::Vacant(_) => Err(Problem::UnmatchedCompletion { process, f, kind: event.kind }),
            Entry::Occupied(open) if !is_invocation && open.get().0 == f => {
                open.remove();
                Ok(())
            }
            Entry::Occupied(open) => {
                let (open_f, open_index) = open.get().clone();
                Err(if is_invocation {
                    Problem::TwoOpenOperations { process, f, open_f, open_index }
                } else {
                    Problem::WrongCompletion { process, f, open_f, open_index }
                })
            }
        }
    }
}
