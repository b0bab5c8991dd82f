//! Memory: the process may have a little more than it has, and no more.
//!
//! By a limit of a control group ([`super::cgroup`]), where one can be made: what the process asks for from then on counts there, what it
//! has stays counted where it was. Beyond the limit the kernel first takes back what it can (files that were read), and then kills the
//! process. Elsewhere by a limit on its data (`prlimit`, RLIMIT_DATA): then it is refused more, and most programs end of that themselves. The
//! record says which it was.
//!
//! A daemon that has ended of it is started again when the fault ends, as after a disk fault. So that this end is told from a
//! crash or from a kill by somebody else, which process is short of memory is written down before it is, and until when it was
//! ([`super::pressed`]). Where a control group counts whom the kernel has killed in it, only a process that ended after such a kill has ended of it.
//!
//! Where faults overlap on a process the lowest limit holds until the last of them ends.

use super::rlimit::Resource;
use super::{ResourceFault, cat, cgroup, fault_of, others_with, plan, planned, pressed};
use crate::evidence::{Effect, Limit, LimitMechanism};
use crate::faults::injector::{Done, Injector, Node, Problem};
use crate::files::exists;
use crate::host::{Host, ProcessIdentity};

pub(super) struct Memory;

const DATA: Resource = Resource { option: "data", line: "Max data size" };

impl Injector for Memory {
    /// It may end of it.
    fn check(&self, node: &Node<'_>) -> Done {
        node.daemon().map(drop)
    }

    fn prepare(&self, node: &Node<'_>) -> Done {
        plan(node, |process| match cgroup::find(node, process)? {
            Some(limit) => Ok(limit),
            None => DATA.plan(node.host, process),
        })
    }

    fn apply(&self, node: &Node<'_>) -> Done {
        let Some(limit) = planned(node) else { return Ok(()) };
        pressed::note(node, limit, None)?;
        node.unless_gone(limit.process, lower(node, limit)).map(drop)
    }

    fn verify(&self, node: &Node<'_>) -> Done {
        let Some(limit) = planned(node) else { return Ok(()) };
        let read = limit_kib(node.host, limit).and_then(|kib| Ok((kib, refusals(node.host, limit)?)));
        match node.unless_gone(limit.process, read)? {
            Some((Some(limit_kib), times)) => {
                node.saw(Effect::MemoryLimited { process: limit.process, by: limit.by, limit_kib, times });
            }
            Some((None, _)) => return Err("its memory has no limit".into()),
            // It has ended of it already, or of something else: that is told when the fault ends.
            None => {}
        }
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> Done {
        let Some(limit) = planned(node) else { return Ok(()) };
        let process = limit.process;
        tell_refusals(node, limit);
        if node.has_ended(process)? && pressed::was_killed(node.host, limit) {
            node.saw_once(Effect::MemoryEnded { process });
        }
        if is_held_by_another(node, limit) {
            node.saw(Effect::StillHeld);
        } else {
            let was_refused = pressed::was_refused(node.host, limit);
            let released = match limit.by {
                LimitMechanism::Rlimit => DATA.give_back(node, limit),
                _ => cgroup::remove(node, limit),
            };
            node.unless_gone(process, released)?;
            pressed::note_end(node, limit, !node.is_gone(process)?, was_refused);
        }
        if node.living()?.is_none() { node.start_again() } else { Ok(()) }
    }

    fn verify_undone(&self, node: &Node<'_>) -> Done {
        let Some(limit) = planned(node) else { return Ok(()) };
        let is_released = match limit.by {
            _ if is_held_by_another(node, limit) => true,
            LimitMechanism::Rlimit => {
                node.unless_gone(limit.process, DATA.is_given_back(node, limit))?.unwrap_or(true)
            }
            _ => !exists(node.host, limit.place.as_ref()),
        };
        if !is_released {
            return Err("its memory is still limited".into());
        }
        node.has_come_back()
    }
}

fn is_held_by_another(node: &Node<'_>, limit: &Limit) -> bool {
    others_with(node, limit).next().is_some()
}

/// The files of a control group in which its limit is, what it has, and what it was refused.
fn files(by: LimitMechanism) -> (&'static str, &'static str) {
    match by {
        LimitMechanism::CgroupV2 => ("memory.max", "memory.current"),
        _ => ("memory.limit_in_bytes", "memory.usage_in_bytes"),
    }
}

/// The process may have no more than its margin from now on, or than another fault says.
fn lower(node: &Node<'_>, limit: &Limit) -> Done {
    let Some(ResourceFault::MemoryMarginKib(margin_kib)) = fault_of(&node.fault.resolved) else {
        return Err("this is not a fault of memory".into());
    };
    let (host, place) = (node.host, &limit.place);
    let (limit_file, usage_file) = files(limit.by);
    let has_kib = if limit.by == LimitMechanism::Rlimit {
        data_kib(host, limit.process)?
    } else {
        host.run("mkdir", &["-p", "--", place])?;
        cgroup::get(host, place, usage_file)?.parse::<u64>()? / 1024
    };
    let before_kib = if is_held_by_another(node, limit) { limit_kib(host, limit)? } else { None };
    let limit_kib = has_kib.saturating_add(margin_kib).min(before_kib.unwrap_or(u64::MAX));
    let limit_bytes = limit_kib.saturating_mul(1024).to_string();
    if limit.by == LimitMechanism::Rlimit {
        return DATA.set(host, limit.process, &limit_bytes);
    }
    cgroup::set(host, place, limit_file, &limit_bytes)?;
    cgroup::set(host, place, "cgroup.procs", &limit.process.pid.to_string())
}

/// The limit as it can be read back; `None` if there is none.
fn limit_kib(host: &dyn Host, limit: &Limit) -> Result<Option<u64>, Problem> {
    let text = match limit.by {
        LimitMechanism::Rlimit => DATA.limit(host, limit.process)?,
        by => cgroup::get(host, &limit.place, files(by).0)?,
    };
    // Before a limit is set the first version has a number that no memory reaches, the others have a word.
    Ok(text.parse::<u64>().ok().filter(|bytes| *bytes < 1 << 60).map(|bytes| bytes / 1024))
}

/// How often its control group refused memory, or took some back to give it.
pub(super) fn refusals(host: &dyn Host, limit: &Limit) -> Result<u64, Problem> {
    match limit.by {
        LimitMechanism::CgroupV1 => Ok(cgroup::get(host, &limit.place, "memory.failcnt")?.parse()?),
        LimitMechanism::CgroupV2 => cgroup::count(host, &limit.place, "memory.events", "max"),
        LimitMechanism::Signals | LimitMechanism::Rlimit => Ok(0),
    }
}

/// Tells how often that was during the fault, unless nobody counts, or the control group has gone.
fn tell_refusals(node: &Node<'_>, limit: &Limit) {
    if limit.by == LimitMechanism::Rlimit {
        return;
    }
    let before = node.earlier().find_map(|effect| match effect {
        Effect::MemoryLimited { times, .. } => Some(*times),
        _ => None,
    });
    if let Ok(now) = refusals(node.host, limit) {
        let times = now.saturating_sub(before.unwrap_or(0));
        node.saw_once(Effect::MemoryRefused { process: limit.process, times });
    }
}

/// What the process has of what RLIMIT_DATA counts.
fn data_kib(host: &dyn Host, process: ProcessIdentity) -> Result<u64, Problem> {
    let status = cat(host, &format!("/proc/{}/status", process.pid))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmData:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    Ok(kib.ok_or("its memory use is unknown")?)
}
