//! Processes that run short of what the machine gives them: a file for each thing.
//!
//! All of them are about *processes*, as pauses are: a daemon that is started while such a fault lasts has what others have. A daemon that
//! is dead is short of nothing: no effect, and no error. Faults of one thing that overlap on a process share their limit, which the last of
//! them takes away.

mod cgroup;
mod cpu;
mod memory;
mod pressed;
mod rlimit;

use std::fmt;
use std::mem::discriminant;
use std::ops::RangeInclusive;

use rand::Rng as _;
use serde::{Deserialize, Serialize};

use super::injector::{Done, Injector, Node, Problem};
use super::{Fault, Nodes, not_in};
use crate::evidence::{Effect, Limit};
use crate::host::{Host, HostError, ProcessIdentity};
use crate::kinds::Row;
use crate::target::Target;

pub use cgroup::remove_control_groups;
pub(super) use cpu::{is_suspended, tell_cpu_limiters};
pub use pressed::{PressedProcess, may_end_of_memory, pressed_file};

/// What a process runs short of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ResourceFault {
    /// File descriptors: it can open no file and accept no connection any more.
    Descriptors,
    /// Time of a processor: it has so many hundredths of one.
    CpuPercent(u32),
    /// Memory: it may have so many KiB more than it has.
    MemoryMarginKib(u64),
}

/// A whole processor is no want for most.
const SHARE_PERCENT: RangeInclusive<u32> = 1..=100;
/// From a few pages on, below which a control group cannot even hold what moves into it; up to a tebibyte, which nothing here has.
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

pub(super) const KINDS: &[Row] = &[
    Row::new("resource", "processes have no file descriptors left (real nodes only)", |_, aim| {
        resource(aim.few(), ResourceFault::Descriptors)
    }),
    Row::new(
        "resource-descriptors",
        "processes can open no file and accept no connection any more (real nodes only)",
        |_, aim| resource(aim.few(), ResourceFault::Descriptors),
    ),
    Row::new("resource-processor", "processes get 2 to 20 % of a CPU (real nodes only)", |rng, aim| {
        resource(aim.any(rng)?, ResourceFault::CpuPercent(rng.random_range(2..=20)))
    }),
    Row::new(
        "resource-memory",
        "processes of a minority may use 1 to 16 MiB more memory, and may be killed for it (real nodes only)",
        |rng, aim| resource(aim.few(), ResourceFault::MemoryMarginKib(rng.random_range(1_024..=16_384))),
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
fn plan(node: &Node<'_>, first: impl FnOnce(ProcessIdentity) -> Result<Limit, Problem>) -> Done {
    let Some((daemon, _)) = node.living()? else {
        node.saw(Effect::NoProcess);
        return Ok(());
    };
    plan_for(node, daemon, first)
}

/// Plans the limit of one process. Reuses the plan of an overlapping fault of the same kind, which has the original value; otherwise calls `first`.
fn plan_for(
    node: &Node<'_>,
    process: ProcessIdentity,
    first: impl FnOnce(ProcessIdentity) -> Result<Limit, Problem>,
) -> Done {
    let kind = |fault: &Fault<Nodes>| fault_of(fault).map(|fault| discriminant(&fault));
    let this = kind(&node.fault.resolved);
    let same = node.others().filter(|other| kind(&other.resolved) == this);
    let mut known = same.flat_map(|other| other.report.evidence.on(node.name)).filter_map(limit_in);
    let limit = match known.find(|limit| limit.process == process) {
        Some(limit) => Some(limit.clone()),
        None => node.unless_gone(process, first(process))?,
    };
    node.saw(limit.map_or(Effect::NoProcess, Effect::LimitPlanned));
    Ok(())
}

/// What [`plan`] has found out about a node: `None` if nobody lives there.
fn planned<'a>(node: &Node<'a>) -> Option<&'a Limit> {
    node.earlier().find_map(limit_in)
}

/// The other faults that have this limit.
fn others_with<'n>(node: &'n Node<'_>, limit: &'n Limit) -> impl Iterator<Item = ResourceFault> {
    let has_it = move |effect: &Effect| limit_in(effect) == Some(limit);
    let others = node.others().filter(move |other| other.report.evidence.on(node.name).any(has_it));
    others.filter_map(|other| fault_of(&other.resolved))
}

fn cat(host: &dyn Host, path: &str) -> Result<String, HostError> {
    host.run("cat", &["--", path])
}
