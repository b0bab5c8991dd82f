//! Keys on which a function no longer works, although it does on others.

use std::collections::{BTreeMap, BTreeSet};

use labrys_history::{EventKind, Operation, Value};

use super::run::{Run, attempts, is_answered, keys_of, kind_of, node_of};
use crate::support::spans::{overlaps, span};
use crate::types::account::Gap;

/// Number of failures in a row from which they are not taken for chance.
const FAILURES_ON_A_KEY: usize = 10;

/// Maximum number of series of failures that are compared with the other operations. Each takes a
/// pass over the history.
const EXAMINED: usize = 100;

/// Returns the gap of one such key, if there is any.
pub(super) fn gap(run: &Run<'_>) -> Option<Gap> {
    in_final_phase(run).or_else(|| without_a_fault(run))
}

/// Before its final reads, a built-in workload retries an update of each old key until the system
/// answers. Finds one that got no answer.
fn in_final_phase(run: &Run<'_>) -> Option<Gap> {
    let (main, last) = run.phases();
    let final_reads = if run.is_custom { return None } else { run.final_reads? };
    let old: BTreeSet<&Value> = main.iter().flat_map(keys_of).collect();
    let mut tried: BTreeMap<(&Value, &str), Vec<&Operation<'_>>> = BTreeMap::new();
    for operation in last {
        for key in keys_of(operation).filter(|key| old.contains(key)) {
            tried.entry((key, kind_of(operation))).or_default().push(operation);
        }
    }
    // A function that works on no key is another gap.
    let working: BTreeSet<&str> =
        last.iter().filter(|operation| is_answered(operation)).map(kind_of).collect();
    let ((key, function), failed) = tried.into_iter().find(|((_, function), tried)| {
        working.contains(function)
            && tried[0].invoke_index() < final_reads
            && !tried.iter().any(|operation| is_answered(operation))
    })?;
    let function = function.to_owned();
    let key = key.to_string();
    Some(Gap::FailsOnKey { function, key, is_certain: true, attempts: attempts(failed) })
}

/// Finds a series of failures on one key while no fault was active.
fn without_a_fault(run: &Run<'_>) -> Option<Gap> {
    let faults = run.active_ns();
    // By key and function: the operations since the last answer and the last fault.
    let mut failing: BTreeMap<(&Value, &str), Vec<&Operation<'_>>> = BTreeMap::new();
    for operation in &run.operations {
        let Some(key) = operation.key() else { continue };
        let failed = failing.entry((key, kind_of(operation))).or_default();
        if is_answered(operation) || overlaps(span(operation), &faults) {
            failed.clear();
        } else {
            failed.push(operation);
        }
    }
    failing.retain(|_, failed| failed.len() >= FAILURES_ON_A_KEY);
    let last_fault_ns = faults.last().map_or(0, |(_, end_ns)| *end_ns);
    let gap = |((key, function), failed): (&(&Value, &str), &Vec<&Operation<'_>>)| {
        let is_certain = is_due_to_the_key(run, failed) || is_always_rejected(run, failed);
        let function = (*function).to_owned();
        let key = key.to_string();
        (is_certain || failed[0].invoke_time_ns() >= last_fault_ns).then(|| Gap::FailsOnKey {
            function,
            key,
            is_certain,
            attempts: attempts(failed.iter().copied()),
        })
    };
    let gaps: Vec<Gap> = failing.iter().take(EXAMINED).filter_map(gap).collect();
    gaps.iter().find(|gap| gap.is_decisive()).or(gaps.first()).cloned()
}

/// Returns whether a node, between its failures, answered both the same function on another key and
/// another function on the same key. It was then neither down, nor a mere replica, nor cut off from
/// the key's shard.
fn is_due_to_the_key(run: &Run<'_>, failed: &[&Operation<'_>]) -> bool {
    let mut by_node: BTreeMap<Option<&str>, Vec<u64>> = BTreeMap::new();
    for operation in failed {
        by_node.entry(node_of(operation)).or_default().push(operation.invoke_time_ns());
    }
    let key = failed[0].key();
    let function = kind_of(failed[0]);
    by_node.into_iter().filter(|(_, times)| times.len() >= FAILURES_ON_A_KEY).any(
        |(node, times)| {
            // The first half, because a system that recovers during the last failures answers
            // others meanwhile.
            let between = times[0]..times[times.len() / 2];
            let answered = || {
                let meanwhile =
                    run.operations.iter().filter(|other| between.contains(&span(other).1));
                meanwhile.filter(|other| node_of(other) == node && is_answered(other))
            };
            answered().any(|other| {
                kind_of(other) == function && other.key() != key && between.contains(&span(other).0)
            }) && answered().any(|other| other.key() == key && between.contains(&span(other).0))
        },
    )
}

/// Returns whether a node rejected every attempt on the key before any fault, although it served
/// the key meanwhile and the function both before and afterwards. This needs no second key at the
/// same time. Timeouts do not count, because a slow machine causes them too.
fn is_always_rejected(run: &Run<'_>, failed: &[&Operation<'_>]) -> bool {
    let first = failed[0];
    let last = failed[failed.len() - 1];
    let from_ns = first.invoke_time_ns();
    let to_ns = last.invoke_time_ns();
    let answered = || run.operations.iter().filter(|other| is_answered(other));
    let on_node = || answered().filter(|other| node_of(other) == node_of(first));
    let served_ns = || {
        on_node()
            .filter(|other| kind_of(other) == kind_of(first))
            .map(|other| other.invoke_time_ns())
    };
    run.faults.iter().all(|fault| fault.began_ns > to_ns)
        && failed.iter().all(|attempt| attempt.completion().kind() == EventKind::Fail)
        && !answered().any(|other| other.key() == first.key() && kind_of(other) == kind_of(first))
        && on_node().any(|other| {
            other.key() == first.key() && (from_ns..to_ns).contains(&other.invoke_time_ns())
        })
        && served_ns().any(|at_ns| at_ns < from_ns)
        && served_ns().any(|at_ns| at_ns > to_ns)
}
