//! Creates, populates and removes the memory cgroups (cgroups(7)) of single processes.
//!
//! Each cgroup's name contains the run tag, the PID namespace and the process identity, so cgroups
//! that are not ours are never touched. With cgroup v1, the new cgroup is a child of the process's
//! current cgroup, whose limits still apply. With v2 the new cgroup is a sibling of the current
//! one, because a cgroup that contains processes cannot delegate controllers to children. The
//! sibling is created only if the parent already delegates the memory controller.
//!
//! Control files are written through a shell, because they must be written in place rather than
//! replaced.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use labrys_faults::types::{Limit, LimitMechanism};
use labrys_host::{Host, ProcessIdentity};
use procfs_core::process::MountInfos;
use procfs_core::{FromRead as _, ProcessCGroups};

use super::limit::{cat, limit_in};
use crate::inject::injector::{Node, StepError, StepResult};
use crate::inject::journal::JournalState;
use crate::poll::Timeouts;

/// Plans a new cgroup for a process; `None` if none can be created.
pub(super) fn find(node: &Node<'_>, process: ProcessIdentity) -> Result<Option<Limit>, StepError> {
    let groups = cat(node.host, &format!("/proc/{}/cgroup", process.pid))?;
    let mounts = cat(node.host, "/proc/self/mountinfo")?;
    let Some((by, directory)) = current(&mounts, &groups) else { return Ok(None) };
    let parent_cgroup = match by {
        LimitMechanism::CgroupV2 => parent(&directory),
        LimitMechanism::CgroupV1 | LimitMechanism::Signals | LimitMechanism::Rlimit => &directory,
    };
    if node.host.run("sh", &["-c", CAN_CREATE, "sh", parent_cgroup]).is_err() {
        return Ok(None);
    }
    let ProcessIdentity { pid, start_ticks } = process;
    let run_tag = &node.run.run_tag;
    let namespace = pid_namespace(node.host)?;
    let place =
        format!("{parent_cgroup}/labrys-{run_tag}-{}-{namespace}-{pid}-{start_ticks}", node.name);
    Ok(Some(Limit { process, by, place, back_to: Some(directory) }))
}

/// Returns the inode of the host's PID namespace. PID namespaces share the cgroups, and concurrent
/// runs of one seed have the same tag and the same PIDs. If their nodes also start in the same
/// clock tick, only the namespace tells them apart.
fn pid_namespace(host: &dyn Host) -> Result<u64, StepError> {
    Ok(host.run("stat", &["-L", "-c", "%i", "/proc/self/ns/pid"])?.trim().parse()?)
}

/// Tests whether a cgroup is writable and, with v2, delegates the memory controller.
const CAN_CREATE: &str = "[ -w \"$1\" ] && [ -w \"$1/cgroup.procs\" ] && \
    { [ ! -e \"$1/cgroup.subtree_control\" ] || grep -qw memory \"$1/cgroup.subtree_control\"; }";

fn parent(directory: &str) -> &str {
    directory.rsplit_once('/').map_or("", |(parent_cgroup, _)| parent_cgroup)
}

/// Finds a process's memory cgroup from `/proc/self/mountinfo` (proc(5)) and `/proc/PID/cgroup`
/// (cgroups(7)).
fn current(mounts: &str, groups: &str) -> Option<(LimitMechanism, String)> {
    let mounts = MountInfos::from_read(mounts.as_bytes()).ok()?.0;
    let groups = ProcessCGroups::from_read(groups.as_bytes()).ok()?.0;
    // The options of a v1 hierarchy list its controllers.
    let v1 = mounts
        .iter()
        .find(|mount| mount.fs_type == "cgroup" && mount.super_options.contains_key("memory"))
        .zip(groups.iter().find(|group| group.controllers.iter().any(|name| name == "memory")));
    let v2 = mounts
        .iter()
        .find(|mount| mount.fs_type == "cgroup2")
        .zip(groups.iter().find(|group| group.hierarchy == 0));
    let (by, (mount, group)) = match v1 {
        Some(found) => (LimitMechanism::CgroupV1, found),
        None => (LimitMechanism::CgroupV2, v2?),
    };
    // A container may mount only a subtree; cgroups outside it are unreachable.
    let path = group.pathname.strip_prefix(mount.root.trim_end_matches('/'))?;
    let directory = format!("{}{}", mount.mount_point.display(), path.trim_end_matches('/'));
    (!path.starts_with("/..")).then_some((by, directory))
}

pub(super) fn set(host: &dyn Host, cgroup: &str, file: &str, text: &str) -> StepResult {
    host.run(
        "sh",
        &["-c", "printf '%s\\n' \"$2\" > \"$1\"", "sh", &format!("{cgroup}/{file}"), text],
    )?;
    Ok(())
}

pub(super) fn get(host: &dyn Host, cgroup: &str, file: &str) -> Result<String, StepError> {
    Ok(cat(host, &format!("{cgroup}/{file}"))?.trim().to_owned())
}

/// Returns how often the cgroup has hit its limit.
pub(super) fn refusals(host: &dyn Host, limit: &Limit) -> Result<u64, StepError> {
    match limit.by {
        LimitMechanism::CgroupV1 => Ok(get(host, &limit.place, "memory.failcnt")?.parse()?),
        LimitMechanism::CgroupV2 => {
            let times = number_after(&get(host, &limit.place, "memory.events")?, "max");
            Ok(times.ok_or_else(|| format!("{}/memory.events has no `max`", limit.place))?)
        }
        LimitMechanism::Signals | LimitMechanism::Rlimit => Ok(0),
    }
}

/// Finds a value in `name value` lines.
pub(super) fn number_after(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.find(|(key, _)| *key == name).and_then(|(_, number)| number.trim().parse().ok())
}

/// Moves all processes, including new children, back to the original cgroup, and removes this one
/// if it exists.
pub(super) fn remove(node: &Node<'_>, limit: &Limit) -> StepResult {
    let back_to = limit.back_to.as_deref().unwrap_or_else(|| parent(&limit.place));
    // An exiting process stays in its cgroup for a moment.
    let removed = node
        .run
        .timeouts
        .retry(|| node.host.run("sh", &["-c", REMOVE, "sh", &limit.place, back_to]).map(drop));
    Ok(removed.map_err(|error| format!("its control group cannot be removed: {error}"))?)
}

const REMOVE: &str = "[ -d \"$1\" ] || exit 0; while read -r process; do echo \"$process\" > \
    \"$2/cgroup.procs\" || :; done < \"$1/cgroup.procs\"; rmdir -- \"$1\"";

/// Removes the cgroups of the faults that the journal lists as outstanding, and returns those that
/// existed. Call it after the run's processes have died. Idempotent. Ignores paths whose name lacks
/// the run tag.
///
/// # Errors
/// A cgroup could not be removed within `within`: it still has processes, or permission is denied.
pub fn remove_control_groups(
    state: &JournalState,
    within: Duration,
) -> std::io::Result<Vec<PathBuf>> {
    let Some(run) = &state.run else { return Ok(Vec::new()) };
    let ours = format!("labrys-{}-", run.run_tag);
    let effects = state.outstanding.values().flat_map(|fault| &fault.report.evidence.details);
    let limits = effects.filter_map(|seen| limit_in(&seen.effect));
    let is_group =
        |limit: &&Limit| matches!(limit.by, LimitMechanism::CgroupV1 | LimitMechanism::CgroupV2);
    let groups = limits.filter(is_group).map(|limit| PathBuf::from(&limit.place));
    let is_ours = |group: &PathBuf| {
        let name = group.file_name().map(|name| name.to_string_lossy());
        group.is_absolute() && name.is_some_and(|name| name.starts_with(&ours))
    };
    let settle_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
    let timeouts = Timeouts { settle_ms, ..Timeouts::default() };
    let mut removed = Vec::new();
    for group in groups.filter(is_ours) {
        // Killed processes stay in the cgroup for a moment.
        let gone = timeouts.retry(|| match std::fs::remove_dir(&group) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.map(|()| removed.push(group.clone())),
        });
        gone.map_err(|error| std::io::Error::other(format!("{}: {error}", group.display())))?;
    }
    Ok(removed)
}

#[cfg(test)]
mod tests {
    use labrys_faults::types::{Effect, Fault, ResourceFault};

    use super::*;
    use crate::fake::observed_fault;
    use crate::inject::journal::RunIdentity;

    #[test]
    fn groups_of_the_run_are_removed_once_and_no_other_directory_is_touched() {
        let directory = tempfile::tempdir().unwrap();
        let group = |name: &str| directory.path().join(name);
        let ours = group("labrys-t-n1-7-9");
        let theirs = group("labrys-u-n1-7-9");
        let fault = |group: &PathBuf| {
            std::fs::create_dir(group).unwrap();
            let process = ProcessIdentity { pid: 7, start_ticks: 9 };
            let place = group.to_string_lossy().into_owned();
            let limit = Limit {
                process,
                by: LimitMechanism::CgroupV1,
                place,
                back_to: Some("/".to_owned()),
            };
            let fault = ResourceFault::MemoryMarginKib(64);
            let fault = Fault::Resource { target: vec!["n1".to_owned()], fault };
            observed_fault(fault, Effect::LimitPlanned(limit))
        };
        let run = RunIdentity {
            schema: 2,
            run_tag: "t".parse().unwrap(),
            testbed: serde_json::Value::Null,
        };
        let outstanding = [(3, fault(&ours)), (4, fault(&theirs))].into();
        let state = JournalState { run: Some(run), outstanding, ..JournalState::default() };
        assert_eq!(
            remove_control_groups(&state, Duration::ZERO).unwrap(),
            std::slice::from_ref(&ours)
        );
        assert_eq!(remove_control_groups(&state, Duration::ZERO).unwrap(), Vec::<PathBuf>::new());
        assert!(theirs.exists());
        std::fs::create_dir(&ours).unwrap();
        std::fs::write(ours.join("somebody"), "").unwrap();
        let error = remove_control_groups(&state, Duration::ZERO).unwrap_err();
        assert!(error.to_string().contains("labrys-t-n1-7-9"), "{error}");
    }

    const MOUNTS: &str = "24 23 0:21 / /sys rw - sysfs sysfs rw\n\
        33 32 0:30 / /sys/fs/cgroup/cpu rw,relatime - cgroup cgroup rw,cpu,cpuacct\n\
        34 32 0:31 /docker/7f /sys/fs/cgroup/memory ro,relatime master:9 - cgroup cgroup \
        rw,memory\n\
        35 32 0:32 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw,nsdelegate\n";

    fn cgroup_of(groups: &str) -> Option<(LimitMechanism, String)> {
        current(MOUNTS, groups)
    }

    #[test]
    fn the_cgroup_of_a_process_is_found_from_the_mounts_and_its_line_in_proc() {
        let groups = "9:memory:/docker/7f/a b/c:d\n3:cpu,cpuacct:/e\n1:cpuset:/x\n0::/user.slice\n";
        assert_eq!(
            cgroup_of(groups),
            Some((LimitMechanism::CgroupV1, "/sys/fs/cgroup/memory/a b/c:d".to_owned()))
        );
        let second =
            Some((LimitMechanism::CgroupV2, "/sys/fs/cgroup/unified/user.slice".to_owned()));
        assert_eq!(cgroup_of("3:cpu,cpuacct:/e\n0::/user.slice\n"), second);
    }

    #[test]
    fn a_cgroup_outside_of_the_mounted_part_is_not_found() {
        for groups in ["9:memory:/docker/8a\n", "0::/../other\n", "3:cpu:/\n", ""] {
            assert_eq!(cgroup_of(groups), None, "{groups}");
        }
        assert_eq!(current("", "0::/\n"), None);
    }
}
