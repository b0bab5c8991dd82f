//! Plans a limit, and finds the faults that share it.

use std::mem::discriminant;

use labrys_faults::types::{Effect, Fault, Limit, Nodes, ResourceFault};
use labrys_host::{Host, HostError, ProcessIdentity};

use crate::inject::injector::{Node, StepError, StepResult};

pub(super) fn fault_of(resolved: &Fault<Nodes>) -> Option<ResourceFault> {
    match resolved {
        Fault::Resource { fault, .. } => Some(*fault),
        _ => None,
    }
}

pub(super) fn limit_in(effect: &Effect) -> Option<&Limit> {
    match effect {
        Effect::LimitPlanned(limit) => Some(limit),
        _ => None,
    }
}

/// Plans the limit of the node's daemon.
pub(super) fn plan(
    node: &Node<'_>,
    new_plan: impl FnOnce(ProcessIdentity) -> Result<Limit, StepError>,
) -> StepResult {
    let Some((daemon, _)) = node.live_daemon()? else {
        node.record(Effect::NoProcess);
        return Ok(());
    };
    plan_for(node, daemon, new_plan)
}

/// Plans the limit of one process. If an overlapping fault already limits the same resource of this
/// process, its plan is reused, because only that plan records the original limit. Without such a
/// fault, calls `new_plan`.
pub(super) fn plan_for(
    node: &Node<'_>,
    process: ProcessIdentity,
    new_plan: impl FnOnce(ProcessIdentity) -> Result<Limit, StepError>,
) -> StepResult {
    let kind = |fault: &Fault<Nodes>| fault_of(fault).map(|fault| discriminant(&fault));
    let this = kind(&node.fault.resolved);
    let same = node.others().filter(|other| kind(&other.resolved) == this);
    let mut known = same.flat_map(|other| other.report.evidence.on(node.name)).filter_map(limit_in);
    let limit = match known.find(|limit| limit.process == process) {
        Some(limit) => Some(limit.clone()),
        None => node.unless_gone(process, new_plan(process))?,
    };
    node.record(limit.map_or(Effect::NoProcess, Effect::LimitPlanned));
    Ok(())
}

/// Returns the daemon's planned limit; `None` if the node had no live daemon.
pub(super) fn planned<'a>(node: &Node<'a>) -> Option<&'a Limit> {
    node.earlier().find_map(limit_in)
}

/// Returns the other faults that share this limit.
pub(super) fn others_with<'n>(
    node: &'n Node<'_>,
    limit: &'n Limit,
) -> impl Iterator<Item = ResourceFault> {
    let is_same_limit = move |effect: &Effect| limit_in(effect) == Some(limit);
    let others =
        node.others().filter(move |other| other.report.evidence.on(node.name).any(is_same_limit));
    others.filter_map(|other| fault_of(&other.resolved))
}

pub(super) fn cat(host: &dyn Host, path: &str) -> Result<String, HostError> {
    host.run("cat", &["--", path])
}
