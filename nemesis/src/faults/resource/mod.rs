//! Resource faults, with one module per resource.
//!
//! Like pauses, they apply to *processes*: a daemon that is restarted during the fault is not limited. On a dead daemon they have
//! no effect and are not an error. Overlapping faults of one resource share a limit, which is removed when the last of them ends.

mod cgroup;
mod cpu;
mod limit_log;
mod memory;
mod rlimit;

use std::fmt;
use std::mem::discriminant;
use std::ops::RangeInclusive;

use rand::Rng as _;
use serde::{Deserialize, Serialize};

use super::injector::{Injector, Node, StepError, StepResult};
use super::{Fault, Nodes, not_in};
use crate::evidence::{Effect, Limit};
use crate::host::{Host, HostError, ProcessIdentity};
use crate::kinds::KindSpec;
use crate::target::Target;

pub use cgroup::remove_control_groups;
pub(super) use cpu::{is_suspended, notify_cpu_limiters};
pub use limit_log::{MemoryLimitRecord, may_have_run_out_of_memory, memory_limits_file};

/// The resource that is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ResourceFault {
    /// File descriptors: processes cannot open files or accept connections.
    Descriptors,
    /// CPU time, in percent of one CPU.
    CpuPercent(u32),
    /// Memory: the daemon may allocate this many KiB beyond its current use.
    MemoryMarginKib(u64),
}

/// Valid CPU limits. A limit above one CPU would rarely be reached.
const SHARE_PERCENT: RangeInclusive<u32> = 1..=100;
/// Valid memory margins: from a few pages to 1 TiB.
const MARGIN_KIB: RangeInclusive<u64> = 64..=1 << 30;

impl ResourceFault {
    pub(super) fn out_of_range(self) -> Option<String> {
        match self {
            ResourceFault::Descriptors => None,
            ResourceFault::CpuPercent(percent) => not_in("cpu-percent", percent, SHARE_PERCENT),
            ResourceFault::MemoryMarginKib(kib) => not_in("memory-margin-kib", kib, MARGIN_KIB),
        }
    }

    pub(super) fn injector(self) -> &'static dyn Injector {
        match self {
            ResourceFault::Descriptors => &rlimit::Descriptors,
            ResourceFault::CpuPercent(_) => &cpu::Cpu,
            ResourceFault::MemoryMarginKib(_) => &memory::Memory,
        }
    }
}

impl fmt::Display for ResourceFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ResourceFault::Descriptors => formatter.write_str("no more descriptors"),
            ResourceFault::CpuPercent(percent) => write!(formatter, "{percent} % of a CPU"),
            ResourceFault::MemoryMarginKib(kib) => write!(formatter, "{kib} KiB more memory at most"),
        }
    }
}

pub(super) const KINDS: &[KindSpec] = &[
    KindSpec::new("resource", "processes have no file descriptors left (real nodes only)", |_, chooser| {
        resource(chooser.or_minority(), ResourceFault::Descriptors)
    }),
    KindSpec::new(
        "resource-descriptors",
        "processes cannot open files or accept connections (real nodes only)",
        |_, chooser| resource(chooser.or_minority(), ResourceFault::Descriptors),
    ),
    KindSpec::new(
        "resource-processor",
        "processes get 2 to 20 % of a CPU (real nodes only)",
        |rng, chooser| resource(chooser.any(rng)?, ResourceFault::CpuPercent(rng.random_range(2..=20))),
    ),
    KindSpec::new(
        "resource-memory",
        "processes of a minority may use 1 to 16 MiB more memory, and may be killed for it (real nodes only)",
        |rng, chooser| {
            resource(chooser.or_minority(), ResourceFault::MemoryMarginKib(rng.random_range(1_024..=16_384)))
        },
    ),
];

fn resource(target: Target, fault: ResourceFault) -> Option<Fault> {
    Some(Fault::Resource { target, fault })
}

fn fault_of(resolved: &Fault<Nodes>) -> Option<ResourceFault> {
    match resolved {
        Fault::Resource { fault, .. } => Some(*fault),
        _ => None,
    }
}

fn limit_in(effect: &Effect) -> Option<&Limit> {
    match effect {
        Effect::LimitPlanned(limit) => Some(limit),
        _ => None,
    }
}

/// Plans the limit of the node's daemon.
fn plan(node: &Node<'_>, new_plan: impl FnOnce(ProcessIdentity) -> Result<Limit, StepError>) -> StepResult {
    let Some((daemon, _)) = node.live_daemon()? else {
        node.record(Effect::NoProcess);
        return Ok(());
    };
    plan_for(node, daemon, new_plan)
}

/// Plans the limit of one process. If an overlapping fault already limits the same resource of this process, its plan is reused,
/// because only that plan records the original limit. Without such a fault, calls `new_plan`.
fn plan_for(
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
fn planned<'a>(node: &Node<'a>) -> Option<&'a Limit> {
    node.earlier().find_map(limit_in)
}

/// Returns the other faults that share this limit.
fn others_with<'n>(node: &'n Node<'_>, limit: &'n Limit) -> impl Iterator<Item = ResourceFault> {
    let is_same_limit = move |effect: &Effect| limit_in(effect) == Some(limit);
    let others = node.others().filter(move |other| other.report.evidence.on(node.name).any(is_same_limit));
    others.filter_map(|other| fault_of(&other.resolved))
}

fn cat(host: &dyn Host, path: &str) -> Result<String, HostError> {
    host.run("cat", &["--", path])
}
