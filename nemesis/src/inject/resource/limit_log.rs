//! A per-node log of memory limits, which lets the harness attribute a process's exit to a memory
//! fault.
//!
//! One line is written before a limit is applied, and another when it is lifted. An exit after the
//! limit was lifted is attributed to the limit only if it happens within [`GRACE_PERIOD_MS`]. If a
//! cgroup counted neither a limit hit nor an OOM kill, the limit explains no exit at all.

use std::path::{Path, PathBuf};

use labrys_faults::types::{Limit, LimitMechanism};
use labrys_host::{Host, ProcessIdentity};
use serde::{Deserialize, Serialize};

use super::cgroup;
use crate::inject::injector::{Node, StepError, StepResult};

/// A line of [`memory_limits_file`]. If a process has several lines, the last one applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryLimitRecord {
    /// The limited process.
    #[serde(flatten)]
    pub process: ProcessIdentity,
    /// The limit, if a cgroup enforces it. The cgroup's counters show whether it was hit. `None`
    /// for an rlimit, which has no counters.
    pub counted_by: Option<Limit>,
    /// Unix time on the node's machine at which the limit was lifted; 0 if it was never hit; `None`
    /// while it is active.
    pub until_unix_ms: Option<u64>,
}

/// Grace period for a process to exit after a failed allocation.
const GRACE_PERIOD_MS: u64 = 2_000;

/// Returns the path of a node's log of memory limits: JSON Lines of [`MemoryLimitRecord`].
pub fn memory_limits_file(directory: &Path) -> PathBuf {
    directory.join("memory-limits.jsonl")
}

/// Returns whether a memory fault may explain a process's exit, given the lines of its node's
/// [`memory_limits_file`]. Reads the cgroup's counters if the limit is still active.
pub fn may_have_run_out_of_memory(
    lines: &[MemoryLimitRecord],
    host: &dyn Host,
    process: ProcessIdentity,
    ended_unix_ms: Option<u64>,
) -> bool {
    let Some(last) = lines.iter().rfind(|line| line.process == process) else { return false };
    match (last.until_unix_ms, ended_unix_ms) {
        (Some(0), _) => false,
        (Some(until), Some(ended)) => ended <= until.saturating_add(GRACE_PERIOD_MS),
        (Some(_), None) => true,
        (None, _) => last.counted_by.as_ref().is_none_or(|limit| was_limit_hit(host, limit)),
    }
}

/// Returns whether the limit was hit or caused an OOM kill; `true` if that cannot be determined.
pub(super) fn was_limit_hit(host: &dyn Host, limit: &Limit) -> bool {
    limit.by == LimitMechanism::Rlimit
        || cgroup::refusals(host, limit).map_or(true, |times| times > 0)
        || was_killed(host, limit)
}

/// Returns whether the cgroup has had an OOM kill. Returns `true` if there is no counter that could
/// rule one out. Returns `false` if the cgroup is gone, because any kill was already reported
/// before the cgroup was removed.
pub(super) fn was_killed(host: &dyn Host, limit: &Limit) -> bool {
    let file = match limit.by {
        LimitMechanism::CgroupV1 => "memory.oom_control",
        LimitMechanism::CgroupV2 => "memory.events",
        LimitMechanism::Signals | LimitMechanism::Rlimit => return true,
    };
    let Ok(text) = cgroup::get(host, &limit.place, file) else { return false };
    // Linux before 4.13 has no counter.
    cgroup::number_after(&text, "oom_kill").is_none_or(|times| times > 0)
}

/// Appends the end of a limit to the node's log of memory limits. A failure only produces a
/// warning: at worst, a later exit is wrongly attributed to the limit.
pub(super) fn log_end(node: &Node<'_>, limit: &Limit, is_alive: bool, was_limit_hit: bool) {
    let logged = match (is_alive, was_limit_hit) {
        (_, false) => log(node, limit, Some(0)),
        (true, true) => now_unix_ms(node.host).and_then(|now| log(node, limit, Some(now))),
        // The limit may have killed the process, so the limit stays logged as active, and can
        // explain the exit.
        (false, true) => Ok(()),
    };
    if let Err(error) = logged {
        tracing::warn!(node = node.name, %error, "cannot log the end of a memory limit");
    }
}

pub(super) fn log(node: &Node<'_>, limit: &Limit, until_unix_ms: Option<u64>) -> StepResult {
    let counted_by = Some(limit.clone()).filter(|limit| limit.by != LimitMechanism::Rlimit);
    let line = serde_json::to_string(&MemoryLimitRecord {
        process: limit.process,
        counted_by,
        until_unix_ms,
    })?;
    let file = memory_limits_file(&node.daemon()?.directory).to_string_lossy().into_owned();
    node.host.run("sh", &["-c", "printf '%s\\n' \"$2\" >> \"$1\"", "sh", &file, &line])?;
    Ok(())
}

/// Reads the node's clock, which also timestamps daemon exits.
fn now_unix_ms(host: &dyn Host) -> Result<u64, StepError> {
    let output = host.run("date", &["+%s%3N"])?;
    Ok(output
        .trim()
        .parse()
        .map_err(|_| format!("`date` printed {output:?}, which is not a number"))?)
}
