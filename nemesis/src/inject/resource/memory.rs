//! Memory faults: the daemon may allocate only a small margin beyond its current use. Its existing
//! child processes are not limited.
//!
//! A cgroup is used if one can be created ([`super::cgroup`]). Only new allocations are charged to
//! it; at the limit the kernel reclaims page cache and then kills the process. If no cgroup can be
//! created, RLIMIT_DATA is lowered with `prlimit` instead. Allocations then fail, which makes most
//! programs abort. The evidence records which mechanism was used.
//!
//! A daemon that dies under the limit is restarted when the fault ends. To distinguish such an exit
//! from a crash or an external kill, the injector writes a log entry that names the process before
//! it sets the limit, and another when it lifts the limit ([`super::limit_log`]). If the cgroup
//! counts OOM kills, an exit is attributed to the fault only if there has been one.
//!
//! When faults overlap, the lowest limit applies until the last of them ends.

use labrys_faults::types::{Effect, Limit, LimitMechanism, ResourceFault};
use labrys_host::{Host, ProcessIdentity};
use procfs_core::FromRead as _;
use procfs_core::process::Status;

use super::limit::{cat, fault_of, others_with, plan, planned};
use super::rlimit::Resource;
use super::{cgroup, limit_log};
use crate::files::exists;
use crate::inject::injector::{Injector, Node, StepError, StepResult};

pub(in crate::inject) struct Memory;

const DATA: Resource = Resource { option: "data", of: |limits| limits.max_data_size };

impl Injector for Memory {
    /// The daemon may die, so it must be restartable.
    fn check(&self, node: &Node<'_>) -> StepResult {
        node.daemon().map(drop)
    }

    fn prepare(&self, node: &Node<'_>) -> StepResult {
        plan(node, |process| match cgroup::find(node, process)? {
            Some(limit) => Ok(limit),
            None => DATA.plan(node.host, process),
        })
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let Some(limit) = planned(node) else { return Ok(()) };
        limit_log::log(node, limit, None)?;
        node.unless_gone(limit.process, lower(node, limit)).map(drop)
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        let Some(limit) = planned(node) else { return Ok(()) };
        let read = limit_kib(node.host, limit)
            .and_then(|kib| Ok((kib, cgroup::refusals(node.host, limit)?)));
        match node.unless_gone(limit.process, read)? {
            Some((Some(limit_kib), times)) => {
                node.record(Effect::MemoryLimited {
                    process: limit.process,
                    by: limit.by,
                    limit_kib,
                    times,
                });
            }
            Some((None, _)) => return Err("its memory has no limit".into()),
            // The process has already exited; undo reports the cause.
            None => {}
        }
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        let Some(limit) = planned(node) else { return Ok(()) };
        let process = limit.process;
        record_refusals(node, limit);
        if node.has_exited(process)? && limit_log::was_killed(node.host, limit) {
            node.record_once(Effect::ExitedUnderMemoryLimit { process });
        }
        if is_held_by_another(node, limit) {
            node.record(Effect::StillHeld);
        } else {
            let was_limit_hit = limit_log::was_limit_hit(node.host, limit);
            let released = match limit.by {
                LimitMechanism::Rlimit => DATA.restore(node, limit),
                LimitMechanism::CgroupV1 | LimitMechanism::CgroupV2 | LimitMechanism::Signals => {
                    cgroup::remove(node, limit)
                }
            };
            node.unless_gone(process, released)?;
            limit_log::log_end(node, limit, !node.host.is_gone(process)?, was_limit_hit);
        }
        if node.live_daemon()?.is_none() { node.restart() } else { Ok(()) }
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        let Some(limit) = planned(node) else { return Ok(()) };
        let is_released = match limit.by {
            _ if is_held_by_another(node, limit) => true,
            LimitMechanism::Rlimit => {
                node.unless_gone(limit.process, DATA.is_restored(node, limit))?.unwrap_or(true)
            }
            LimitMechanism::CgroupV1 | LimitMechanism::CgroupV2 | LimitMechanism::Signals => {
                !exists(node.host, limit.place.as_ref())
            }
        };
        if !is_released {
            return Err("its memory is still limited".into());
        }
        node.verify_running()
    }
}

fn is_held_by_another(node: &Node<'_>, limit: &Limit) -> bool {
    others_with(node, limit).next().is_some()
}

/// Returns the names of a cgroup's limit file and usage file.
fn files(by: LimitMechanism) -> (&'static str, &'static str) {
    match by {
        LimitMechanism::CgroupV2 => ("memory.max", "memory.current"),
        LimitMechanism::CgroupV1 | LimitMechanism::Signals | LimitMechanism::Rlimit => {
            ("memory.limit_in_bytes", "memory.usage_in_bytes")
        }
    }
}

/// Sets the limit to the current use plus the margin, unless another fault has set a lower one.
fn lower(node: &Node<'_>, limit: &Limit) -> StepResult {
    let Some(ResourceFault::MemoryMarginKib(margin_kib)) = fault_of(&node.fault.resolved) else {
        return Err("not a memory fault".into());
    };
    let host = node.host;
    let place = &limit.place;
    let (limit_file, usage_file) = files(limit.by);
    let used_kib = if limit.by == LimitMechanism::Rlimit {
        data_kib(host, limit.process)?
    } else {
        host.run("mkdir", &["-p", "--", place])?;
        cgroup::get(host, place, usage_file)?.parse::<u64>()? / 1024
    };
    let before_kib = if is_held_by_another(node, limit) { limit_kib(host, limit)? } else { None };
    let limit_kib = used_kib.saturating_add(margin_kib).min(before_kib.unwrap_or(u64::MAX));
    let limit_bytes = limit_kib.saturating_mul(1024).to_string();
    if limit.by == LimitMechanism::Rlimit {
        return DATA.set(host, limit.process, &limit_bytes);
    }
    cgroup::set(host, place, limit_file, &limit_bytes)?;
    cgroup::set(host, place, "cgroup.procs", &limit.process.pid.to_string())
}

/// Reads the limit back; `None` if there is none.
fn limit_kib(host: &dyn Host, limit: &Limit) -> Result<Option<u64>, StepError> {
    let text = match limit.by {
        LimitMechanism::Rlimit => DATA.limit(host, limit.process)?,
        by => cgroup::get(host, &limit.place, files(by).0)?,
    };
    // Without a limit, cgroup v1 reports a huge number, whereas cgroup v2 reports `max` and an
    // rlimit `unlimited`.
    Ok(text.parse::<u64>().ok().filter(|bytes| *bytes < 1 << 60).map(|bytes| bytes / 1024))
}

/// Records how often the limit was hit during the fault, if a cgroup counts that and still exists.
fn record_refusals(node: &Node<'_>, limit: &Limit) {
    if limit.by == LimitMechanism::Rlimit {
        return;
    }
    let before = node.earlier().find_map(|effect| match effect {
        Effect::MemoryLimited { times, .. } => Some(*times),
        _ => None,
    });
    if let Ok(now) = cgroup::refusals(node.host, limit) {
        let times = now.saturating_sub(before.unwrap_or(0));
        node.record_once(Effect::MemoryRefused { process: limit.process, times });
    }
}

/// Returns the memory that counts against RLIMIT_DATA.
fn data_kib(host: &dyn Host, process: ProcessIdentity) -> Result<u64, StepError> {
    let status = cat(host, &format!("/proc/{}/status", process.pid))?;
    let kib = Status::from_read(status.as_bytes()).ok().and_then(|status| status.vmdata);
    Ok(kib.ok_or("its memory use is unknown")?)
}
