//! Which processes were short of memory, and until when: written down in the directory of their node, so that whoever sees one
//! end knows whether it may have ended of that.
//!
//! A line is written before a process has less, and another one when it has as much as before: whoever lives then has borne it, and what
//! ends it afterwards is something else, but for what it was refused a moment ago ([`LINGERS_MS`]). Where a control group counts, what
//! was never refused anything, and has nobody killed in it, was not short of memory at all.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{cgroup, memory};
use crate::evidence::{Limit, LimitMechanism};
use crate::faults::injector::{Done, Node, Problem};
use crate::host::{Host, ProcessIdentity};

/// A line of [`pressed_file`]: a process that is short of memory, or was. Of a process's lines the last one holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PressedProcess {
    /// Which.
    #[serde(flatten)]
    pub process: ProcessIdentity,
    /// How its memory is limited, if that is by a control group, which counts what it was refused.
    pub counted_by: Option<Limit>,
    /// When it had as much as before again, in milliseconds since 1970 by its machine's clock; 0: it was never refused anything. `None`: not
    /// yet.
    pub until_unix_ms: Option<u64>,
}

/// What was refused memory may take so long to end of it.
const LINGERS_MS: u64 = 2_000;

/// In the directory of a node: which processes were short of memory, as JSON Lines of [`PressedProcess`].
pub fn pressed_file(directory: &Path) -> PathBuf {
    directory.join("pressed.jsonl")
}

/// Whether a process that ended at that time (in milliseconds since 1970, if it is known) may have ended for want of memory, by the lines
/// of its node's [`pressed_file`]. Looks at the counts of its control group, if it is there still.
pub fn may_end_of_memory(
    lines: &[PressedProcess],
    host: &dyn Host,
    process: ProcessIdentity,
    ended_unix_ms: Option<u64>,
) -> bool {
    let Some(last) = lines.iter().rfind(|line| line.process == process) else { return false };
    match (last.until_unix_ms, ended_unix_ms) {
        (Some(0), _) => false,
        (Some(until), Some(ended)) => ended <= until.saturating_add(LINGERS_MS),
        (Some(_), None) => true,
        (None, _) => last.counted_by.as_ref().is_none_or(|limit| was_refused(host, limit)),
    }
}

/// Whether it was refused memory, or somebody killed for want of it; also if nobody counts, or not any more.
pub(super) fn was_refused(host: &dyn Host, limit: &Limit) -> bool {
    limit.by == LimitMechanism::Rlimit
        || memory::refusals(host, limit).map_or(true, |times| times > 0)
        || was_killed(host, limit)
}

/// Whether the kernel has killed somebody in its control group for want of memory; also if nobody counts that. Not if the group has gone:
/// then it was told before.
pub(super) fn was_killed(host: &dyn Host, limit: &Limit) -> bool {
    let file = match limit.by {
        LimitMechanism::CgroupV1 => "memory.oom_control",
        LimitMechanism::CgroupV2 => "memory.events",
        LimitMechanism::Signals | LimitMechanism::Rlimit => return true,
    };
    let Ok(text) = cgroup::get(host, &limit.place, file) else { return false };
    // Linux before 4.13 does not count.
    cgroup::number_after(&text, "oom_kill").is_none_or(|times| times > 0)
}

/// It has as much as before, or has ended. What cannot be written down costs nothing but that an end of it is forgiven which comes later.
pub(super) fn note_end(node: &Node<'_>, limit: &Limit, is_alive: bool, was_refused: bool) {
    let noted = match (is_alive, was_refused) {
        (_, false) => note(node, limit, Some(0)),
        (true, true) => now_unix_ms(node.host).and_then(|now| note(node, limit, Some(now))),
        // It may have ended of it.
        (false, true) => Ok(()),
    };
    if let Err(error) = noted {
        tracing::warn!(node = node.name, %error, "that a process has its memory again could not be written down");
    }
}

pub(super) fn note(node: &Node<'_>, limit: &Limit, until_unix_ms: Option<u64>) -> Done {
    let counted_by = Some(limit.clone()).filter(|limit| limit.by != LimitMechanism::Rlimit);
    let line = serde_json::to_string(&PressedProcess { process: limit.process, counted_by, until_unix_ms })?;
    let file = pressed_file(&node.daemon()?.directory).to_string_lossy().into_owned();
    node.host.run("sh", &["-c", "printf '%s\\n' \"$2\" >> \"$1\"", "sh", &file, &line])?;
    Ok(())
}

/// By the clock of the machine, as the ends of daemons are noted.
fn now_unix_ms(host: &dyn Host) -> Result<u64, Problem> {
    let said = host.run("date", &["+%s%3N"])?;
    Ok(said.trim().parse().map_err(|_| format!("`date` says {said:?}, which is not a number"))?)
}
