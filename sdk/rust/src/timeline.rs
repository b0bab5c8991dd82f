//! Draws a history as an HTML page. Needs the feature `timeline`.
//!
//! The page shows the evidence of `labrys-checker`, so this module translates a user's model and
//! operations for it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use labrys_checker::linearizable::check_with;
use labrys_checker::verdict::Verdict;
use labrys_checker::{Context, Meaning, ModelError};
use labrys_history::{Event, EventKind, History, OrderBy, Process, Text, Value};
use labrys_reports::{Inputs, RunDescription, report};

use crate::{Checker, Hints, Influence, Model, Operation, partition};

/// Like [`Checker::write_timeline`], without hints or limits.
///
/// # Errors
/// Fails if a file cannot be written, or the history is empty or malformed.
pub fn write_timeline<M: Model>(
    directory: impl AsRef<Path>,
    model: &M,
    history: &[Operation<M::Op>],
) -> std::io::Result<PathBuf> {
    Checker::new(model).write_timeline(directory, history)
}

impl<M: Model> Checker<'_, M> {
    /// Checks `history`, writes an interactive timeline of it and its verdict into `directory`, and
    /// returns the path of the HTML page.
    ///
    /// # Errors
    /// Fails if a file cannot be written, or the history is empty or malformed.
    pub fn write_timeline(
        &self,
        directory: impl AsRef<Path>,
        history: &[Operation<M::Op>],
    ) -> std::io::Result<PathBuf> {
        partition::split(self.model, history).map_err(std::io::Error::other)?;
        let recorded = Recorded::of(self.model, history);
        let adapter = Adapter {
            model: self.model,
            hints: self.hints,
            history,
            positions: &recorded.positions,
        };
        let checked = self.within_budget(|budget| {
            check_with(
                &adapter,
                &recorded.history.operations(),
                &Context { budget, ..Context::default() },
                // Only the user knows how to take the result out of an operation.
                &|_, _, _| None,
            )
        });
        let verdict = Verdict::of(vec![checked.map_err(std::io::Error::other)?]);
        let run = RunDescription { name: "history".to_owned(), ..RunDescription::default() };
        let inputs = Inputs { history: &recorded.history, verdict: &verdict, run: &run };
        report::write(directory.as_ref(), &inputs).map_err(std::io::Error::other)
    }
}

/// A user's operations as events.
struct Recorded {
    history: History,
    /// For each event, the position of its operation in the user's slice.
    positions: Vec<usize>,
}

impl Recorded {
    fn of<M: Model>(model: &M, operations: &[Operation<M::Op>]) -> Recorded {
        let keys: Vec<Option<Value>> = operations
            .iter()
            .map(|operation| model.partition(&operation.op).map(Value::from))
            .collect();
        let mut by_start: Vec<usize> = (0..operations.len()).collect();
        by_start.sort_by_key(|&at| (operations[at].start, operations[at].end.unwrap_or(u64::MAX)));
        let mut events: Vec<(usize, Event)> = Vec::with_capacity(2 * operations.len());
        let mut processes = Processes::of(operations);
        for position in by_start {
            let operation = &operations[position];
            let process = processes.assign(operation);
            let f = Text::from(model.describe_op(&operation.op));
            let completion = operation.end.map(|end| (EventKind::Ok, end));
            for (kind, time) in
                std::iter::once((EventKind::Invoke, operation.start)).chain(completion)
            {
                let mut event =
                    Event::new(0, time, Process::Client(process), kind, f.clone(), Value::Nil);
                event.key.clone_from(&keys[position]);
                events.push((position, event));
            }
        }
        // Stable, so that a process's events with equal times stay in order.
        events.sort_by_key(|(_, event)| event.time_ns);
        (0..).zip(&mut events).for_each(|(index, (_, event))| event.index = index);
        let (positions, events) = events.into_iter().unzip();
        Recorded { history: History::from_validated(events).ordered_by(OrderBy::Time), positions }
    }
}

/// Maps clients to processes. A process can have only one open operation, so a client that starts
/// an operation while its previous one is still open continues as a new process.
struct Processes {
    /// By client: its current process, and the end of that process's last operation.
    current: BTreeMap<u64, (u64, Option<u64>)>,
    last_used: u64,
}

impl Processes {
    fn of<Op>(operations: &[Operation<Op>]) -> Processes {
        let last_used = operations.iter().map(|operation| operation.client).max().unwrap_or(0);
        Processes { current: BTreeMap::new(), last_used }
    }

    fn assign<Op>(&mut self, operation: &Operation<Op>) -> u64 {
        let process = match self.current.get(&operation.client) {
            None => operation.client,
            Some(&(process, Some(end))) if end <= operation.start => process,
            Some(_) => loop {
                self.last_used = self.last_used.wrapping_add(1);
                if !self.current.contains_key(&self.last_used) {
                    break self.last_used;
                }
            },
        };
        self.current.insert(operation.client, (process, operation.end));
        process
    }
}

struct Adapter<'a, M: Model> {
    model: &'a M,
    hints: Option<&'a dyn Hints<State = M::State, Op = M::Op>>,
    history: &'a [Operation<M::Op>],
    /// See [`Recorded::positions`].
    positions: &'a [usize],
}

impl<'a, M: Model> labrys_checker::Model for Adapter<'a, M> {
    type State = M::State;
    type Call = &'a M::Op;

    fn name(&self) -> &str {
        std::any::type_name::<M>()
    }

    fn init(&self) -> M::State {
        self.model.init()
    }

    fn meaning(
        &self,
        recorded: &labrys_history::Operation,
    ) -> Result<Meaning<Self::Call>, ModelError> {
        let Operation { op, end, .. } =
            &self.history[self.positions[recorded.invoke_index() as usize]];
        Ok(if end.is_some() { Meaning::Completed(op) } else { Meaning::Crashed(op) })
    }

    fn step(&self, state: &M::State, op: &Self::Call) -> Option<M::State> {
        self.model.step(state, op)
    }

    fn refusal(&self, state: &M::State, _: &Self::Call) -> String {
        format!("impossible with {}", self.model.describe_state(state))
    }

    fn is_pure(&self, op: &Self::Call) -> bool {
        self.hints.is_some_and(|hints| hints.is_read_only(op))
    }

    fn is_unreachable(&self, state: &M::State, op: &Self::Call) -> bool {
        self.hints.is_some_and(|hints| hints.is_unreachable(state, op))
    }

    fn influence(&self, crashed: &Self::Call, later: &Self::Call) -> Option<Influence> {
        self.hints?.influence(crashed, later)
    }

    fn is_finite(&self) -> bool {
        self.hints.is_some_and(|hints| hints.is_finite())
    }

    fn heap_bytes(&self, state: &M::State) -> usize {
        self.hints.map_or(0, |hints| hints.heap_bytes(state))
    }

    fn describe_call(&self, op: &Self::Call) -> String {
        self.model.describe_op(op)
    }

    fn describe_state(&self, state: &M::State) -> String {
        self.model.describe_state(state)
    }
}
