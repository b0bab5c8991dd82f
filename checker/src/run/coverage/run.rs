//! [`Run`]: a history, divided into the phases of the run that recorded it.

use labrys_history::faults::RecordedFault;
use labrys_history::{History, Operation, Value, operation_kind};

use crate::support::spans::merged;
use crate::types::account::{Attempts, Tally};
use crate::types::observer::{Observation, Planned, applied_faults, observations};

/// The end of a successful wait for recovery, with which the final phase begins.
#[derive(Clone, Copy)]
pub(super) struct Recovery {
    pub index: u64,
    pub time_ns: u64,
    pub waited_ms: u64,
}

pub(super) struct Run<'h> {
    pub planned: Planned,
    pub observations: Vec<Observation>,
    /// In order of invocation.
    pub operations: Vec<Operation<'h>>,
    /// When the commands of the workload ran, if it consists of commands.
    pub commands_ns: Vec<(u64, u64)>,
    pub faults: Vec<RecordedFault>,
    pub recovery: Option<Recovery>,
    /// Index of the event that precedes the final reads.
    pub final_reads: Option<u64>,
    /// Whether the workload is a program of the user's.
    pub is_custom: bool,
}

impl<'h> Run<'h> {
    pub fn of(history: &'h History) -> Option<Run<'h>> {
        let mut planned = None;
        let mut recovery = None;
        let mut final_reads = None;
        let mut is_custom = false;
        let mut all = Vec::new();
        let mut commands_ns = Vec::new();
        for (event, seen) in observations(history) {
            if let Observation::Planned(plan) = seen {
                planned = Some(plan);
                continue;
            }
            if let Observation::Recovery { recovered: true, after_ms, .. } = seen {
                recovery = Some(Recovery {
                    index: event.index,
                    time_ns: event.time_ns,
                    waited_ms: after_ms.unwrap_or(0),
                });
            } else if let Observation::FinalReads { is_custom: of_program } = seen {
                (final_reads, is_custom) = (Some(event.index), of_program);
            } else if let Observation::Command { took_ms, .. } = seen {
                commands_ns.push((
                    event.time_ns.saturating_sub(took_ms.saturating_mul(1_000_000)),
                    event.time_ns,
                ));
            }
            all.push(seen);
        }
        Some(Run {
            planned: planned?,
            observations: all,
            commands_ns,
            operations: history.operations(),
            faults: applied_faults(history),
            recovery,
            final_reads,
            is_custom,
        })
    }

    /// Returns the time at which a fault was gone.
    pub fn end_ns(&self, fault: &RecordedFault) -> u64 {
        fault.undone_ns.or(self.recovery.map(|recovery| recovery.time_ns)).unwrap_or(u64::MAX)
    }

    /// Returns the periods in which any fault was active, in order.
    pub fn active_ns(&self) -> Vec<(u64, u64)> {
        merged(self.faults.iter().flat_map(|fault| fault.active_ns(self.end_ns(fault))).collect())
    }

    /// Returns the start of the first fault and the end of the last.
    pub fn fault_span_ns(&self) -> Option<(u64, u64)> {
        let first_ns = self.faults.iter().map(|fault| fault.began_ns).min();
        first_ns.zip(self.faults.iter().map(|fault| self.end_ns(fault)).max())
    }

    /// Splits the operations into those up to the event `index` and those after it.
    pub fn split_at(&self, index: u64) -> (&[Operation<'h>], &[Operation<'h>]) {
        self.operations.split_at(
            self.operations.partition_point(|operation| operation.invoke_index() <= index),
        )
    }

    /// Returns the operations of the main phase and those of the final phase.
    pub fn phases(&self) -> (&[Operation<'h>], &[Operation<'h>]) {
        self.split_at(self.recovery.map_or(u64::MAX, |recovery| recovery.index))
    }
}

pub(super) fn kind_of<'h>(operation: &Operation<'h>) -> &'h str {
    operation_kind(operation.f(), operation.value())
}

/// Returns the key of an operation, or the keys of a transaction's steps.
pub fn keys_of<'h>(operation: &Operation<'h>) -> impl Iterator<Item = &'h Value> + use<'h> {
    let steps = if operation.key().is_none() {
        operation.value().as_sequence().unwrap_or_default()
    } else {
        &[]
    };
    operation.key().into_iter().chain(steps.iter().filter_map(|step| step.as_sequence()?.get(1)))
}

pub(super) fn node_of<'h>(operation: &Operation<'h>) -> Option<&'h str> {
    operation.completion_field("node")?.as_text()
}

pub(super) fn is_answered(operation: &Operation<'_>) -> bool {
    labrys_history::is_answer(operation.completion().kind(), operation.error())
}

pub(super) fn count(tally: &mut Tally, operation: &Operation<'_>) {
    tally.attempts += 1;
    if operation.is_ok() {
        tally.succeeded += 1;
        if let Some(node) = node_of(operation).filter(|node| !tally.nodes.contains(*node)) {
            tally.nodes.insert(node.to_owned());
        }
    }
}

/// Counts failed operations, and finds their most frequent error.
pub(super) fn attempts<'a, 'h: 'a>(
    operations: impl IntoIterator<Item = &'a Operation<'h>>,
) -> Attempts {
    let mut errors: Vec<Option<&Value>> = operations.into_iter().map(Operation::error).collect();
    let count = errors.len() as u64;
    errors.retain(|error| error.is_some_and(|error| !error.is_nil()));
    errors.sort_unstable();
    let most = errors.chunk_by(|a, b| a == b).max_by_key(|equal| equal.len());
    Attempts { count, error: most.and_then(|most| most[0]).map(Value::to_string) }
}
