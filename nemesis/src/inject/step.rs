//! Runs one step of a fault on its nodes, with the injector of its family.

use std::collections::BTreeSet;

use labrys_faults::types::{
    ActiveFault, Fault, InjectionPhase, NodeFailure, Nodes, ResourceFault, RestartData,
};

use super::injector::{Injector, Node, StepError, StepReport};
use super::state::{NO_SUCH_NODE, RunState};
use super::{
    application, clock, disk, failpoint, io_point, kill, links, membership, message, network,
    pause, power_cut, reboot, resource, restart, supervised, traffic,
};

fn injector_of(node: &Node<'_>) -> &'static dyn Injector {
    match &node.fault.resolved {
        Fault::Partition(_) | Fault::Network { .. } if node.host.is_supervised() => {
            &supervised::Links
        }
        Fault::Partition(_) | Fault::Network { .. } => &links::Links,
        Fault::Pause { .. } => &pause::Pause,
        Fault::Kill { .. } => &kill::Kill,
        Fault::PowerCut { .. } => &power_cut::PowerCut,
        Fault::Reboot { .. } => &reboot::Reboot,
        Fault::Clock { .. }
            if node.host.is_supervised()
                && node.daemon().is_ok_and(|daemon| daemon.clock.is_none()) =>
        {
            &supervised::Clock
        }
        Fault::Clock { .. } if node.run.programs.clock.is_empty() => &clock::Clock,
        Fault::Clock { .. } => &clock::MachineClock,
        Fault::Disk { .. } => &disk::Disk,
        Fault::IoPoint { .. } => &io_point::IoPoint,
        Fault::Message { .. } => &message::Message,
        fault if fault.is_failpoint() => &failpoint::Failpoints,
        Fault::Application { .. } => &application::Application,
        Fault::Membership { .. } => &membership::Membership,
        Fault::Resource { fault: ResourceFault::Descriptors, .. } => &resource::Descriptors,
        Fault::Resource { fault: ResourceFault::CpuPercent(_), .. } => &resource::Cpu,
        Fault::Resource { fault: ResourceFault::MemoryMarginKib(_), .. } => &resource::Memory,
        Fault::Restart { data: RestartData::Intact | RestartData::OtherVersion, .. } => {
            &restart::GracefulRestart
        }
        Fault::Restart { data: RestartData::Empty | RestartData::Stale, .. } => &restart::Restart,
        Fault::Own { .. } => unreachable!("the harness performs the faults of the user"),
    }
}

/// Returns the nodes on which a fault's steps run.
pub(super) fn nodes_of<'a>(run: &'a RunState, fault: &'a Fault<Nodes>) -> Vec<&'a str> {
    match fault {
        Fault::Partition(cut) => {
            let hosts = cut.links.iter().map(|link| traffic::filtering_host(run, link));
            hosts.collect::<BTreeSet<_>>().into_iter().collect()
        }
        Fault::Network { .. } => network::receivers(run, fault),
        // One node coordinates the change for the whole cluster.
        Fault::Membership { .. } => fault.nodes().into_iter().take(1).collect(),
        _ => fault.nodes(),
    }
}

pub(super) fn check_preconditions(run: &RunState, fault: &ActiveFault) -> Vec<NodeFailure> {
    let mut named = fault.resolved.nodes();
    if let Fault::Partition(cut) = &fault.resolved {
        named.extend(cut.links.iter().map(|link| link.from.as_str()));
    }
    named.retain(|name| !run.hosts.contains_key(*name));
    if !named.is_empty() {
        return named
            .into_iter()
            .map(|name| failure(name, InjectionPhase::Apply, &NO_SUCH_NODE.into()))
            .collect();
    }
    let check = |name: &str| {
        let node = Node::new(run, fault, name)?;
        injector_of(&node).check(&node)
    };
    let failure_on = |name: &str| Some(failure(name, InjectionPhase::Apply, &check(name).err()?));
    nodes_of(run, &fault.resolved).into_iter().filter_map(failure_on).collect()
}

/// Runs a step on the affected nodes, one thread each.
pub(super) fn take(run: &RunState, fault: &ActiveFault, step: InjectionPhase) -> StepReport {
    let only = run.only.as_deref();
    let nodes = nodes_of(run, &fault.resolved)
        .into_iter()
        .filter(|node| only.is_none_or(|only| only == *node));
    let mut report = StepReport::default();
    std::thread::scope(|threads| {
        let workers: Vec<_> = nodes
            .map(|name| (name, threads.spawn(move || run_on_node(run, fault, name, step))))
            .collect();
        for (name, worker) in workers {
            match worker.join().unwrap_or_else(|_| Err("the injector panicked".into())) {
                Ok(node_report) => {
                    report.observations.extend(node_report.observations);
                    report.failures.extend(node_report.failures);
                    report.daemons.extend(node_report.daemons);
                }
                Err(error) => report.failures.push(failure(name, step, &error)),
            }
        }
    });
    report
}

fn run_on_node(
    run: &RunState,
    fault: &ActiveFault,
    name: &str,
    step: InjectionPhase,
) -> Result<StepReport, StepError> {
    let node = Node::new(run, fault, name)?;
    let injector = injector_of(&node);
    let result = match step {
        InjectionPhase::Prepare => injector.prepare(&node),
        InjectionPhase::Apply => injector.apply(&node),
        InjectionPhase::Verify => injector.verify(&node),
        InjectionPhase::Undo => injector.undo(&node),
        InjectionPhase::VerifyUndone => injector.verify_undone(&node),
    };
    let mut report = node.into_report();
    report.failures.extend(result.err().map(|error| failure(name, step, &error)));
    Ok(report)
}

fn failure(node: &str, step: InjectionPhase, error: &StepError) -> NodeFailure {
    NodeFailure { node: node.to_owned(), step, detail: error.to_string() }
}
