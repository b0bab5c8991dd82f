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
        let completed =
            if event.process.is_client() { self.accept_operation(event)? } else { None };
        self.last = Some((event.index, event.time_ns));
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
            Entry::Vacant(slot) => Err(Problem::UnmatchedCompletion {
                process: slot.into_key(),
                f: f.clone(),
                kind: *kind,
            }),
            Entry::Occupied(open) if !is_invocation && open.get().f == *f => {
                Ok(Some(open.remove().number))
            }
            Entry::Occupied(open) => {
                let process = process.clone();
                let f = f.clone();
                let open_f = open.get().f.clone();
                let open_index = open.get().index;
                Err(if is_invocation {
                    Problem::TwoOpenOperations { process, f, open_f, open_index }
                } else {
                    Problem::WrongCompletion { process, f, open_f, open_index }
                })
            }
        }
    }
}
