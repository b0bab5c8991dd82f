//! Which functions succeeded, where and when; and whether the final reads reached every key.

use std::collections::{BTreeMap, BTreeSet};

use labrys_history::{MicroOp, Operation, Value, is_lost_result, shows_final_state};
use labrys_sort::InsertAll as _;
use rustc_hash::FxHashMap;

use super::run::{Run, attempts, count, is_answered, keys_of, kind_of, node_of};
use crate::types::account::{FunctionCoverage, Gap};
use crate::types::observer::Observation;

/// A function is common if at least one in this many operations during the faults has it. The final
/// phase is then sure to try it, unless the workload has ended.
const COMMON_ONE_IN: u64 = 20;

/// Number of failures on a node from which they are not taken for chance.
const FAILURES_ON_A_NODE: u64 = 20;

/// Maximum number of keys that a gap names.
const NAMED_KEYS: usize = 5;

pub(super) const MIXED_TRANSACTIONS: &str = "txn that reads and writes";

pub(super) fn tallies(run: &Run<'_>) -> BTreeMap<String, FunctionCoverage> {
    let (first_ns, last_ns) = run.fault_span_ns().unwrap_or((u64::MAX, u64::MAX));
    let mut functions: BTreeMap<&str, FunctionCoverage> = BTreeMap::new();
    let (main, last) = run.phases();
    for operation in main {
        let FunctionCoverage { before, during, after } =
            functions.entry(kind_of(operation)).or_default();
        match operation.invoke_time_ns() {
            time_ns if time_ns < first_ns => count(before, operation),
            time_ns if time_ns < last_ns => count(during, operation),
            _ => count(after, operation),
        }
    }
    for operation in last {
        count(&mut functions.entry(kind_of(operation)).or_default().after, operation);
    }
    functions.into_iter().map(|(name, function)| (name.to_owned(), function)).insert_all()
}

pub(super) fn gaps(run: &Run<'_>, functions: &BTreeMap<String, FunctionCoverage>) -> Vec<Gap> {
    let mut gaps = Vec::new();
    if run.operations.is_empty() && !run.planned.client_nodes.is_empty() {
        gaps.push(Gap::NoOperations);
    }
    let lost = attempts(
        run.operations.iter().filter(|operation| operation.error().is_some_and(is_lost_result)),
    );
    if lost.count > 0 {
        gaps.push(Gap::LostResults { attempts: lost });
    }
    let during_faults = functions.values().map(|function| function.during.attempts).sum();
    gaps.extend(
        functions
            .iter()
            .filter_map(|(name, function)| function_gap(run, name, function, during_faults)),
    );
    gaps.extend(mixed_transactions(run));
    gaps.extend(if run.recovery.is_some() { final_reads(run) } else { Some(Gap::NoFinalPhase) });
    gaps.extend(failing_nodes(run, functions));
    gaps.extend(idle_nodes(run));
    gaps
}

/// Returns what is missing to show that a function works. `during_faults` counts the operations of
/// all functions during the faults.
fn function_gap(
    run: &Run<'_>,
    name: &str,
    coverage: &FunctionCoverage,
    during_faults: u64,
) -> Option<Gap> {
    let FunctionCoverage { before, during, after } = coverage;
    let function = name.to_owned();
    let is_this = |operation: &&Operation<'_>| kind_of(operation) == name;
    if before.succeeded + during.succeeded + after.succeeded == 0 {
        return Some(Gap::NeverSucceeded {
            function,
            attempts: attempts(run.operations.iter().filter(is_this)),
        });
    }
    // Without a recovery there is no final phase, which is a gap of its own.
    run.recovery?;
    let last: Vec<&Operation<'_>> = run.phases().1.iter().filter(is_this).collect();
    if last.is_empty() {
        // A function that only sets the workload up occurs before the faults, and need not work
        // again.
        let is_common = during.attempts.saturating_mul(COMMON_ONE_IN) >= during_faults;
        return (during.attempts > 0 && after.succeeded == 0)
            .then_some(Gap::NotTriedAgain { function, is_common });
    }
    // A built-in workload moves to fresh keys, so its conditions can be met. A program may have
    // used up what it could change.
    let works =
        last.iter().any(|operation| operation.is_ok() || (run.is_custom && is_answered(operation)));
    (!works).then(|| Gap::StoppedWorking { function, attempts: attempts(last) })
}

/// Most anomalies of isolation need transactions that both read and write.
fn mixed_transactions(run: &Run<'_>) -> Option<Gap> {
    let is_mixed = |operation: &&Operation<'_>| {
        let steps = || MicroOp::all_in(operation.value());
        steps().any(|step| step.f == "r") && steps().any(|step| step.f != "r")
    };
    let mixed: Vec<&Operation<'_>> = run.operations.iter().filter(is_mixed).collect();
    (mixed.len() as u64 >= FAILURES_ON_A_NODE && !mixed.iter().any(|operation| operation.is_ok()))
        .then(|| Gap::NeverSucceeded {
            function: MIXED_TRANSACTIONS.to_owned(),
            attempts: attempts(mixed),
        })
}

/// Only a final read can reveal the loss of an acknowledged write that no later operation observed.
pub(super) fn final_reads(run: &Run<'_>) -> Option<Gap> {
    let Some(index) = run.final_reads else { return Some(Gap::NoFinalPhase) };
    let (earlier, reads) = run.split_at(index);
    if run.is_custom {
        let abandoned = run.observations.iter().find_map(|seen| {
            let Observation::FinalPhaseAbandoned(reason) = seen else { return None };
            Some(Gap::FinalPhaseAbandoned { reason: reason.clone() })
        });
        return abandoned.or(reads.is_empty().then_some(Gap::NoFinalReads));
    }
    let has_read = |operation: &&Operation<'_>| {
        shows_final_state(operation.completion().kind(), operation.error())
    };
    let used: BTreeSet<&Value> = earlier.iter().flat_map(keys_of).collect();
    let read: BTreeSet<&Value> = reads.iter().filter(has_read).flat_map(keys_of).collect();
    let unread: Vec<&&Value> = used.difference(&read).collect();
    (!unread.is_empty()).then(|| Gap::KeysNotRead {
        unread: unread.len() as u64,
        keys: used.len() as u64,
        examples: unread.iter().take(NAMED_KEYS).map(|key| key.to_string()).collect(),
        attempts: attempts(
            reads.iter().filter(|operation| keys_of(operation).any(|key| !read.contains(key))),
        ),
    })
}

/// Finds the nodes on which a function had worked before the end of the faults, and then only
/// failed, while it worked on others.
fn failing_nodes(run: &Run<'_>, functions: &BTreeMap<String, FunctionCoverage>) -> Vec<Gap> {
    let Some((_, last_ns)) = run.fault_span_ns() else { return Vec::new() };
    // The number of failures by function and node, or `None` once there is an answer.
    let mut failures: FxHashMap<(&str, &str), Option<u64>> = FxHashMap::default();
    for operation in run.operations.iter().filter(|operation| operation.invoke_time_ns() >= last_ns)
    {
        let Some(node) = node_of(operation) else { continue };
        let failed = failures.entry((kind_of(operation), node)).or_insert(Some(0));
        *failed = if is_answered(operation) { None } else { failed.map(|failed| failed + 1) };
    }
    let gap = |(name, function): (&String, &FunctionCoverage)| {
        let has_failed = |node: &&String| {
            failures
                .get(&(name.as_str(), node.as_str()))
                .is_some_and(|failed| *failed >= Some(FAILURES_ON_A_NODE))
        };
        let nodes: Vec<String> = function
            .before
            .nodes
            .union(&function.during.nodes)
            .filter(has_failed)
            .cloned()
            .collect();
        (!nodes.is_empty() && function.after.succeeded > 0)
            .then(|| Gap::FailsOnNodes { function: name.clone(), nodes })
    };
    functions.iter().filter_map(gap).collect()
}

fn idle_nodes(run: &Run<'_>) -> Option<Gap> {
    let mut nodes = run.planned.client_nodes.clone();
    for node in run.operations.iter().filter_map(node_of) {
        nodes.retain(|idle| idle != node);
    }
    // If all seem idle, the clients do not say which nodes they use.
    (!nodes.is_empty() && nodes.len() < run.planned.client_nodes.len())
        .then_some(Gap::IdleNodes { nodes })
}
