//! Which faults took effect, and the one rule for those that must.
//!
//! A fault that the user has named must take effect: in `--nemesis`, in a schedule, in a test, or
//! as a step of a fault of their own. A program also chooses the moment, and may want a fault that
//! finds nothing to do, such as a partition of idle nodes. So for its faults it is enough to have
//! within their [`Reach`] something that the system uses at any time of the run. On a shared
//! cluster, the harness lists each test's faults apart, and ends the run if they have not.

use std::collections::BTreeMap;

use labrys_history::faults::RecordedFault;
use rustc_hash::FxHashMap;

use super::run::{Run, count};
use crate::support::spans::{merged, overlaps, span};
use crate::types::account::{FaultCoverage, Gap, Missed};
use crate::types::observer::{ImpliedFaults, Observation, Reach, RequestedFaults};

pub(super) fn tallies(run: &Run<'_>) -> BTreeMap<String, FaultCoverage> {
    let mut families: BTreeMap<String, FaultCoverage> = BTreeMap::new();
    for seen in &run.observations {
        if let Observation::FaultNotInjected { kind, .. } = seen {
            families.entry(kind.clone()).or_default().skipped += 1;
        }
    }
    let mut active: BTreeMap<&str, Vec<(u64, u64)>> = BTreeMap::new();
    // The parts of a user's fault count as that fault.
    for fault in run.faults.iter().filter(|fault| fault.within.is_none()) {
        let family = families.entry(fault.kind().to_owned()).or_default();
        family.applied += 1;
        if took_effect(fault) {
            family.took_effect += 1;
            family.nodes.extend(fault.nodes.iter().cloned());
        }
        active.entry(fault.kind()).or_default().push((fault.applied_ns, run.end_ns(fault)));
    }
    for (name, active) in active {
        let active = merged(active);
        let family = families.entry(name.to_owned()).or_default();
        for operation in
            run.operations.iter().filter(|operation| overlaps(span(operation), &active))
        {
            count(&mut family.operations, operation);
        }
    }
    families
}

pub(super) fn gaps(run: &Run<'_>) -> Vec<Gap> {
    let applied = by_id(run);
    let gap = |requested: &RequestedFaults| {
        let why = missed(run, requested, &applied)?;
        Some(Gap::Fault { name: requested.name.clone(), is_required: requested.is_required, why })
    };
    let of_requested = run.planned.faults.iter().filter_map(gap);
    let of_lasting = run.observations.iter().filter_map(|seen| {
        let Observation::LastingFaultMissed { fault, reason, is_required } = seen else {
            return None;
        };
        let why = Missed::NotPlanned { reason: reason.clone() };
        let name = format!("the lasting fault `{fault}`");
        Some(Gap::Fault { name, is_required: *is_required, why })
    });
    let of_run = none_during_operations(run).into_iter().chain(families_not_tried(run));
    of_requested.chain(gaps_of_implied(run)).chain(of_lasting).chain(of_run).collect()
}

fn by_id<'r>(run: &'r Run<'_>) -> FxHashMap<u64, &'r RecordedFault> {
    run.faults.iter().filter_map(|fault| Some((fault.id?, fault))).collect()
}

pub(super) fn gaps_of_implied(run: &Run<'_>) -> Vec<Gap> {
    let applied = by_id(run);
    let gap = |seen: &Observation| {
        let Observation::ImpliedFaults(implied) = seen else { return None };
        gap_of_implied(run, implied, &applied)
    };
    run.observations.iter().filter_map(gap).collect()
}

fn gap_of_implied(
    run: &Run<'_>,
    implied: &ImpliedFaults,
    applied: &FxHashMap<u64, &RecordedFault>,
) -> Option<Gap> {
    let ImpliedFaults { name, ids, reach, are_aimed } = implied;
    let faults: Vec<&RecordedFault> =
        ids.iter().filter_map(|id| applied.get(id).copied()).collect();
    // A fault that could not be applied was an error of the call that began it.
    let first = faults.first()?;
    if faults.iter().any(|fault| took_effect(fault)) {
        return None;
    }
    let why = Missed::NoEffect { applied: faults.len() as u64, evidence: first.evidence.clone() };
    let missed = Gap::Fault { name: name.clone(), is_required: true, why };
    let (writers, place) = match reach {
        None => return Some(missed),
        Some(Reach::Node) => return None,
        Some(Reach::Disk) => (writers(run, |disk, _| disk), "its disk"),
        Some(Reach::Data) => (writers(run, |_, data| data), "its data directory"),
    };
    if writers.is_empty() {
        let otherwise = if *are_aimed {
            "set `require-effect` to `none`"
        } else {
            "remove the fault from the description"
        };
        let reason = format!(
            "{name} touched none of the system's data: no node wrote to {place} during the whole \
             run, or only a few times, as for a PID file. If the nodes keep data, let them keep it \
             in {{data}}. If they keep none, {otherwise}"
        );
        return Some(Gap::NotTested { reason });
    }
    // A replica that has stored nothing yet is still a place where its group keeps data.
    let mut hit = faults.iter().flat_map(|fault| &fault.nodes);
    let has_hit_writer =
        hit.any(|node| writers.iter().any(|writer| group_of(run, writer) == group_of(run, node)));
    (*are_aimed && !has_hit_writer).then_some(missed)
}

/// Returns the nodes that have written to a place. `is_place` gets the fields of
/// [`Observation::Wrote`].
fn writers<'r>(run: &'r Run<'_>, is_place: fn(bool, bool) -> bool) -> Vec<&'r String> {
    let writer = |seen: &'r Observation| {
        let Observation::Wrote { node, disk, data } = seen else { return None };
        is_place(*disk, *data).then_some(node)
    };
    run.observations.iter().filter_map(writer).collect()
}

fn group_of<'r>(run: &'r Run<'_>, node: &String) -> Option<&'r String> {
    run.observations.iter().find_map(|seen| {
        let Observation::Group { name, nodes } = seen else { return None };
        nodes.contains(node).then_some(name)
    })
}

fn families_not_tried(run: &Run<'_>) -> Option<Gap> {
    let mut families = run.planned.default_families.clone();
    // A command of the user's belongs to the family `application`, but has a name of its own.
    families.retain(|name| run.faults.iter().all(|it| it.kind() != name && it.name != *name));
    (!families.is_empty()).then_some(Gap::FamiliesNotTried { families })
}

fn took_effect(fault: &RecordedFault) -> bool {
    fault.took_effect == Some(true)
}

/// Returns why none of the requested faults took effect, unless one did.
fn missed(
    run: &Run<'_>,
    requested: &RequestedFaults,
    applied: &FxHashMap<u64, &RecordedFault>,
) -> Option<Missed> {
    let applied: Vec<&RecordedFault> =
        requested.ids.iter().filter_map(|id| applied.get(id).copied()).collect();
    if applied.iter().any(|fault| took_effect(fault)) {
        return None;
    }
    if let Some(first) = applied.first() {
        return Some(Missed::NoEffect {
            applied: applied.len() as u64,
            evidence: first.evidence.clone(),
        });
    }
    if let Some(reason) = &requested.left_out {
        return Some(Missed::NotPlanned { reason: reason.clone() });
    }
    let waited_for = run.observations.iter().find_map(|seen| {
        let Observation::FaultNotInjected { fault, waited_for, .. } = seen else { return None };
        requested.ids.contains(fault).then(|| waited_for.clone())
    });
    Some(Missed::NotInjected {
        waited_for: waited_for
            .unwrap_or_else(|| "its start time, which the run did not reach".to_owned()),
    })
}

/// A fault is active from the start of its apply step, which on a slow machine may take all of the
/// fault's time, to the start of its undo step. In a run without clients, it is enough that a fault
/// took effect.
fn none_during_operations(run: &Run<'_>) -> Option<Gap> {
    let in_flight =
        merged(run.operations.iter().map(span).chain(run.commands_ns.iter().copied()).collect());
    let effective: Vec<&RecordedFault> =
        run.faults.iter().filter(|fault| took_effect(fault)).collect();
    let counts = |fault: &&RecordedFault| {
        in_flight.is_empty()
            || overlaps((fault.began_ns, fault.undo_ns.unwrap_or(u64::MAX)), &in_flight)
    };
    (!run.planned.faults.is_empty() && !effective.iter().any(counts)).then_some(
        Gap::NoFaultDuringOperations {
            applied: run.faults.len() as u64,
            took_effect: effective.len() as u64,
        },
    )
}
