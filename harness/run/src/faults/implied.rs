//! Finds the faults that must have tested something, although the plan does not require them. The
//! checker decides whether they have.

use std::collections::BTreeMap;

use anyhow::Result;
use labrys_checker::observer::{ImpliedFaults, Observation, Reach, RequestedFaults};
use labrys_config::{NO_WORKLOAD, TestConfig, name_of};
use labrys_faults::types::{DiskFault, Effect, Evidence, Family, Fault, Nodes, RestartData};
use labrys_history::Recorder;

use crate::under_test::Cluster;

/// A fault that has ended.
#[derive(Clone)]
pub(crate) struct Ended {
    pub fault: Fault<Nodes>,
    /// The id of the user's fault of which it is a part.
    pub within: Option<u64>,
    /// Whether a test or one of the user's faults has asked for it.
    pub is_named: bool,
    pub reach: Option<Reach>,
    pub took_effect: bool,
}

/// Returns what a fault has held, given all of its `evidence`. One that waits for an event, or
/// gives an order, holds nothing: it has tested something only if that has happened.
pub(super) fn reach(fault: &Fault<Nodes>, evidence: &Evidence) -> Option<Reach> {
    let has_leaked = evidence.has(|effect| {
        matches!(effect, Effect::RulesDisturbed | Effect::CutCrossed { .. } | Effect::ClockBypassed)
    });
    match fault {
        _ if has_leaked => None,
        Fault::Partition(cut) if cut.links.is_empty() => None,
        Fault::Partition(_)
        | Fault::Network { .. }
        | Fault::Pause { .. }
        | Fault::Kill { .. }
        | Fault::Clock { .. }
        | Fault::Resource { .. }
        | Fault::Restart { data: RestartData::Intact | RestartData::OtherVersion, .. } => {
            Some(Reach::Node)
        }
        Fault::PowerCut { .. }
        | Fault::Disk {
            fault:
                DiskFault::SlowSyncMs(_)
                | DiskFault::SyncsHang
                | DiskFault::NextSyncFails
                | DiskFault::SyncsFail,
            ..
        } => Some(Reach::Disk),
        Fault::Disk { .. }
        | Fault::Restart { data: RestartData::Empty | RestartData::Stale, .. } => Some(Reach::Data),
        Fault::IoPoint { .. }
        | Fault::Message { .. }
        | Fault::Application { .. }
        | Fault::Membership { .. }
        | Fault::Reboot { .. }
        | Fault::Own { .. } => None,
    }
}

/// Sorts the `ended` faults of a run into the kinds that it implies. `promised` are the families
/// that the description lists.
pub(crate) fn implied_faults(
    config: &TestConfig,
    promised: &[Family],
    requested: &[RequestedFaults],
    ended: &BTreeMap<u64, Ended>,
) -> Vec<ImpliedFaults> {
    if config.require_effect.iter().any(|name| name == "none") {
        return Vec::new();
    }
    let is_default_run = config.has_default_faults();
    // `all` also has the families of which the system promises nothing.
    let has_all = config.nemesis.iter().any(|entry| name_of(entry) == "all");
    let is_required = |id| requested.iter().any(|it| it.is_required && it.ids.contains(&id));
    let kind_of = |Ended { fault, within, is_named, reach, .. }: &Ended| {
        let is_on_disk = matches!(reach, Some(Reach::Disk | Reach::Data));
        if !is_named {
            let family = fault.family();
            let place = match fault {
                // A default run need not reach the point, but the disk must be in use.
                Fault::IoPoint { .. } => Reach::Disk,
                _ if is_on_disk => (*reach)?,
                _ => return None,
            };
            let is_promised = promised.contains(&family) || !has_all;
            return (is_default_run && within.is_none() && is_promised)
                .then(|| (format!("the fault `{family}`"), Some(place), false));
        }
        if within.is_none() && !config.has_own_test() {
            return Some((format!("the lasting fault `{}`", fault.name()), *reach, false));
        }
        let Some(owner) = within else {
            return Some((format!("the test's `{}`", fault.name()), *reach, true));
        };
        let name = format!("`{}` in your fault `{}`", fault.name(), ended.get(owner)?.fault.name());
        if is_required(*owner) || ended[owner].is_named {
            return Some((name, *reach, true));
        }
        (is_default_run && is_on_disk).then_some((name, *reach, false))
    };
    let mut kinds: Vec<ImpliedFaults> = Vec::new();
    for (id, fault) in ended {
        let Some((name, reach, are_aimed)) = kind_of(fault) else { continue };
        match kinds.iter_mut().find(|kind| kind.name == name && kind.reach == reach) {
            Some(kind) => kind.ids.push(*id),
            None => kinds.push(ImpliedFaults { name, ids: vec![*id], reach, are_aimed }),
        }
    }
    kinds
}

/// Records the `implied` faults, and where the nodes have written if that matters to them. Blocks.
pub(crate) fn record_implied(
    implied: Vec<ImpliedFaults>,
    config: &TestConfig,
    cluster: &Cluster,
    recorder: &Recorder,
) -> Result<()> {
    let mut observations = Vec::new();
    if implied.iter().any(|kind| matches!(kind.reach, Some(Reach::Disk | Reach::Data))) {
        // A test or a driver may store a single value, but a workload stores many.
        let is_busy = config.workload != NO_WORKLOAD && !config.has_own_test();
        observations = cluster.written_places(is_busy)?;
    }
    observations.extend(implied.into_iter().map(Observation::ImpliedFaults));
    for observation in observations {
        recorder.record(observation.draft())?;
    }
    Ok(())
}
