//! The one measurement of outages. The summary, the table of outages, the limits such as
//! `--max-outage` and a system's promise to stay available all use it.
//!
//! An *outage* is a period in which clients of the healthy nodes try to write, and none is served.
//! That is what a user would feel:
//!
//! - Only [writes](is_write) count, because a cache can answer a read. If the second half of a
//!   history has none, all operations count: a user's workload may have other names for them.
//! - While a minority is broken (`health`), an operation does not count if its client belongs to a
//!   broken node and was last sent to one.
//! - An outage begins with an attempt, and an attempt that a later one has overtaken is only stuck
//!   (`outages`).
//!
//! The measurement ends where the last wait for recovery begins. O(n log n) for n operations.

mod carried;
mod health;
mod outages;
mod promise;
mod table;
#[cfg(test)]
mod tests;

use labrys_history::{Completion, History, Operation, is_answer, is_write};

use self::health::Health;
pub(crate) use self::promise::Judgement;
use crate::support::spans::span;
use crate::types::earlier::Earlier;
use crate::types::lasting::Promise;
use crate::types::observer::{self, Observation, Planned, observations};
use crate::types::outage::Attempt;
pub(crate) use crate::types::outage::Outage;

/// A shorter outage is not told from the latency of a write.
pub const SHORTEST_OUTAGE_MS: u64 = 100;

const MILLISECOND_NS: u64 = 1_000_000;

/// How a system has served its clients.
pub(crate) struct Service {
    health: Health,
    /// The writes of the healthy nodes' clients, in order of invocation.
    attempts: Vec<Attempt>,
    /// When the last write was served, even if that was in the final phase.
    last_served_ns: Option<u64>,
    /// Of any length, and in order.
    pub outages: Vec<Outage>,
    /// When the first write of the run was tried.
    pub first_attempt_ns: Option<u64>,
    /// The time from the first attempt to the end of the measurement.
    pub measured_ns: u64,
}

impl Service {
    /// Measures a history with these `operations`, and what came `earlier`.
    pub fn of(
        history: &History,
        operations: &[Operation<'_>],
        earlier: Option<&Earlier>,
    ) -> Service {
        let planned = plan_of(history).unwrap_or_default();
        let stops_ns = recovery_wait_start_ns(history);
        let last_ns = history.events().last().map_or(0, |event| event.time_ns);
        let health = Health::of(history, &planned.client_nodes, last_ns);
        let is_write = |operation: &&Operation<'_>| is_write(operation.f(), operation.value());
        // A set-up may be long, but precedes the faults.
        let first_ns = operations.first().map_or(0, |operation| span(operation).0);
        let began_ns = health.faults.first().map_or(first_ns, |fault| fault.began_ns);
        let until_ns = stops_ns.unwrap_or(last_ns);
        // Only built-in workloads run in parts, and a part may end with many reads.
        let has_writes = earlier.is_some() && operations.iter().any(|it| is_write(&it))
            || operations.iter().filter(is_write).map(span).any(|(from_ns, to_ns)| {
                from_ns <= until_ns && to_ns >= began_ns.midpoint(until_ns)
            });
        let counted = operations.iter().filter(|operation| !has_writes || is_write(operation));
        let counted = counted.filter(|operation| !is_on_broken_nodes(operation, &planned, &health));
        let carried = earlier.iter().flat_map(|earlier| &earlier.last_attempts);
        let mut attempts: Vec<Attempt> = carried.copied().chain(counted.map(attempt)).collect();
        attempts.sort_by_key(|attempt| attempt.invoked_ns);
        let served = attempts.iter().filter(|attempt| attempt.is_served);
        let last_served_ns = served.map(|attempt| attempt.completed_ns).max();
        attempts.retain(|attempt| stops_ns.is_none_or(|stops_ns| attempt.invoked_ns < stops_ns));

        let latest_ns = attempts.iter().map(|attempt| attempt.completed_ns).max().unwrap_or(0);
        let last_invoked_ns = attempts.last().map_or(0, |attempt| attempt.invoked_ns);
        let end_ns = latest_ns.min(stops_ns.unwrap_or(last_ns)).max(last_invoked_ns);
        // No client runs while the harness waits for the recovery before the lasting faults.
        let resumed_ns = health.ready_ns.first().copied().unwrap_or(u64::MAX);
        let (before, after) =
            attempts.split_at(attempts.partition_point(|attempt| attempt.invoked_ns < resumed_ns));
        let outages = [outages::among(before, end_ns), outages::among(after, end_ns)].concat();
        let first_attempt_ns = earlier.and_then(|earlier| earlier.first_attempt_ns);
        let first_attempt_ns = first_attempt_ns.or(attempts.first().map(|it| it.invoked_ns));
        Service {
            outages: carried::joined(earlier, outages),
            first_attempt_ns,
            measured_ns: end_ns.saturating_sub(first_attempt_ns.unwrap_or(0)),
            health,
            attempts,
            last_served_ns,
        }
    }

    /// Returns the outages that overlap an interval.
    fn outages_during(&self, from_ns: u64, until_ns: u64) -> &[Outage] {
        let first = self.outages.partition_point(|outage| outage.to_ns <= from_ns);
        let later = &self.outages[first..];
        &later[..later.partition_point(|outage| outage.from_ns < until_ns)]
    }

    /// Returns the attempts that were invoked in an interval.
    fn attempts_during(&self, from_ns: u64, until_ns: u64) -> &[Attempt] {
        let first = self.attempts.partition_point(|attempt| attempt.invoked_ns < from_ns);
        let later = &self.attempts[first..];
        &later[..later.partition_point(|attempt| attempt.invoked_ns < until_ns)]
    }
}

fn plan_of(history: &History) -> Option<Planned> {
    observations(history).find_map(|(_, seen)| {
        let Observation::Planned(planned) = seen else { return None };
        Some(planned)
    })
}

/// Returns the promise that the system of a run has made, if any.
pub(crate) fn promise_of(history: &History) -> Option<Promise> {
    plan_of(history)?.promise
}

fn is_served(operation: &Operation<'_>) -> bool {
    let completion = operation.completion();
    completion.time_ns().is_some() && is_answer(completion.kind(), operation.error())
}

fn attempt(operation: &Operation<'_>) -> Attempt {
    let (invoked_ns, completed_ns) = span(operation);
    let completion = operation.completion();
    Attempt {
        index: operation.invoke_index(),
        invoked_ns,
        completed_ns: completed_ns.max(invoked_ns),
        is_served: is_served(operation),
        is_refused: matches!(completion, Completion::Fail { .. }),
    }
}

/// Returns whether an operation says nothing about the healthy nodes. A client of a healthy node
/// counts even if that sends it on to a broken leader.
fn is_on_broken_nodes(operation: &Operation<'_>, planned: &Planned, health: &Health) -> bool {
    let (invoked_ns, completed_ns) = span(operation);
    let is_broken = |node: &str| {
        let times_ns = [invoked_ns, completed_ns];
        times_ns.into_iter().any(|time_ns| health.is_broken(node, time_ns, is_served(operation)))
    };
    let home = operation.process().number().and_then(|process| planned.node_of(process));
    if home.is_some_and(|node| !is_broken(node)) {
        return false;
    }
    let last = operation.completion_field("node").and_then(|node| node.as_text());
    last.or(home).is_some_and(is_broken)
}

/// Returns the time at which the harness started its last wait for recovery.
pub(crate) fn recovery_wait_start_ns(history: &History) -> Option<u64> {
    let (recovery, waited_ms) = observer::recovery(history)?;
    let waited_ns = waited_ms.unwrap_or(0).saturating_mul(MILLISECOND_NS);
    Some(recovery.time_ns.saturating_sub(waited_ns))
}
