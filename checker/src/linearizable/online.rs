//! Checks linearizability incrementally, event by event, until the first violation.
//!
//! This runs the breadth-first search of [`crate::linearizable`] on the events as they arrive. It finds the same first non-linearizable
//! completion as the offline check, but gives no evidence. To get evidence, run the offline check on the history so far.
//!
//! **Latency.** An operation's result is unknown until it completes, so a completion is checked once all operations
//! invoked before it, on any key, have ended. A violation is therefore reported late by at most the duration of the
//! slowest operation in flight, normally a client's timeout. An operation that never ends, not even with `info`, blocks
//! everything after it.
//!
//! **Memory.** The checker holds the events since the oldest open operation, each key's configurations, and all crashed
//! operations, which may take effect at any later time. It does not hold the history.

use labrys_history::{Event, EventKind, Operation, OrderBy, Value};
use labrys_search::budget::{Budget, Meter};
use rustc_hash::FxHashMap;

use super::erased::AnyModel;
use super::resumable::Resumable;
use crate::types::model::ModelError;

/// The first completion that cannot be linearized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The key of its partition.
    pub key: Option<Value>,
    /// The index of the completion, as in [`crate::verdict::NonLinearizable::prefix_end`].
    pub prefix_end: u64,
    /// The index of the operation's invocation.
    pub operation: u64,
}

/// The verdict so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// Everything checked so far is linearizable.
    Fine,
    /// A violation was found. Further events are ignored.
    Violated(Violation),
    /// The budget ran out, or too many operations are concurrent. Further events are ignored.
    Unknown(String),
}

/// An incremental check, started by [`crate::Linearizable::online`].
pub struct Online<'b> {
    model: &'b dyn AnyModel,
    budget: Budget<'b>,
    /// Invocations of the open operations, oldest first.
    open: Vec<Event>,
    parts: Vec<Part<'b>>,
    position_of: FxHashMap<Option<Value>, usize>,
    /// Indices of the partitions with unchecked completions. A long run has hundreds of thousands of keys, so only
    /// these are visited.
    waiting: Vec<usize>,
    status: Status,
}

/// The operations on a key.
struct Part<'b> {
    key: Option<Value>,
    search: Resumable<'b>,
    is_waiting: bool,
}

impl<'b> Online<'b> {
    /// The memory limit of `budget` applies to each incremental search separately.
    pub(crate) fn new(model: &'b dyn AnyModel, budget: Budget<'b>) -> Self {
        Online {
            model,
            budget,
            open: Vec::new(),
            parts: Vec::new(),
            position_of: FxHashMap::default(),
            waiting: Vec::new(),
            status: Status::Fine,
        }
    }

    /// Processes the next event. Events of processes other than clients are ignored.
    ///
    /// # Errors
    /// Fails if the model cannot interpret an operation.
    pub fn event(&mut self, event: &Event) -> Result<&Status, ModelError> {
        if event.process.is_client() && self.status == Status::Fine {
            let open = self.open.iter().position(|invocation| invocation.process == event.process);
            let invocation = open.map(|position| self.open.remove(position));
            if event.kind == EventKind::Invoke {
                self.open.push(event.clone());
            } else if let Some(invocation) = invocation {
                self.close(&invocation, Some(event))?;
                self.check_operations(self.open.first().map_or(event.index + 1, |oldest| oldest.index));
            }
        }
        Ok(&self.status)
    }

    /// Ends the history: treats open operations as crashed and checks all remaining completions.
    ///
    /// # Errors
    /// See [`Online::event`].
    pub fn finish(&mut self) -> Result<&Status, ModelError> {
        for invocation in std::mem::take(&mut self.open) {
            self.close(&invocation, None)?;
        }
        if self.status == Status::Fine {
            self.check_operations(u64::MAX);
        }
        Ok(&self.status)
    }

    fn close(&mut self, invocation: &Event, completion: Option<&Event>) -> Result<(), ModelError> {
        let Some(operation) = Operation::new(invocation, completion, OrderBy::Record) else { return Ok(()) };
        let key = self.model.partition(&operation);
        let position = *self.position_of.entry(key).or_insert_with_key(|key| {
            let search = Resumable::new(self.model);
            self.parts.push(Part { key: key.clone(), search, is_waiting: false });
            self.parts.len() - 1
        });
        let part = &mut self.parts[position];
        if part.search.push(&operation)? && !std::mem::replace(&mut part.is_waiting, true) {
            self.waiting.push(position);
        }
        Ok(())
    }

    /// Checks all completions before `horizon`. The caller must ensure that all operations invoked before `horizon` have ended.
    fn check_operations(&mut self, horizon: u64) {
        let mut first: Option<Violation> = None;
        for position in std::mem::take(&mut self.waiting) {
            let Part { key, search, is_waiting } = &mut self.parts[position];
            match search.check_operations(horizon, &Meter::new(self.budget)) {
                Ok(None) => *is_waiting = !search.is_checked(),
                Ok(Some((operation, prefix_end))) => {
                    if first.as_ref().is_none_or(|first| prefix_end < first.prefix_end) {
                        first = Some(Violation { key: key.clone(), prefix_end, operation });
                    }
                }
                Err(reason) if first.is_none() => self.status = Status::Unknown(reason),
                Err(_) => {}
            }
            if *is_waiting {
                self.waiting.push(position);
            }
        }
        if let Some(violation) = first {
            self.status = Status::Violated(violation);
        }
    }

    /// Returns the number of operations retained. Crashed operations are never released.
    pub fn held_operations(&self) -> usize {
        self.open.len() + self.parts.iter().map(|part| part.search.operations()).sum::<usize>()
    }
}
