//! The memory available to this process: the machine's, or less under a cgroup limit (a container,
//! a CI job, a systemd unit) or a `ulimit`. If the budget ignored these, the kernel could end the
//! process before it had used up its budget.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use procfs_core::process::MountInfos;
use procfs_core::{FromRead as _, ProcessCGroups};
use rustix::process::{Resource, getrlimit};

/// The memory of the machine or its cgroups. Each check asks several times, and finding it out
/// takes as long as checking a few hundred operations.
static AVAILABLE_BYTES: LazyLock<Option<u64>> = LazyLock::new(|| {
    if !cfg!(target_os = "macos") {
        return available_bytes(&|path| std::fs::read_to_string(path).ok());
    }
    // A Mac has neither `/proc` nor cgroups.
    let output = Command::new("/usr/sbin/sysctl").args(["-n", "hw.memsize"]).output().ok()?;
    String::from_utf8_lossy(&output.stdout).trim().parse().ok()
});

/// By default, a check may take the available memory divided by this. The rest is for what it does
/// not count, and for other programs.
pub const BUDGET_DIVISOR: usize = 2;

/// Returns half of the available memory, which is the minimum of `MemTotal`, all cgroup limits and
/// `ulimit -d` and `-v`. macOS has `hw.memsize` instead. Returns 1 GiB if none of these is known.
pub fn memory_budget_bytes() -> usize {
    let limits = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
    let available = limits.into_iter().flatten().chain(*AVAILABLE_BYTES).min();
    let bytes = available.map_or(2 << 30, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    bytes / BUDGET_DIVISOR
}

/// Returns the smallest known limit, reading kernel files through `read`.
fn available_bytes(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let limits = limit_files(read).into_iter().filter_map(|file| read(&file)?.trim().parse().ok());
    limits.chain(total_bytes(read)).min()
}

/// `procfs_core::Meminfo` rejects a file that lacks any of a dozen other fields, as in a sandbox.
fn total_bytes(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let text = read(Path::new("/proc/meminfo"))?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(total.trim().trim_end_matches("kB").trim().parse::<u64>().ok()? << 10)
}

/// Returns the memory limit files of this process's cgroups and all their ancestors, for both
/// cgroup versions. If there is no limit, the file contains `max` in v2 and a huge number in v1.
///
/// In a container, the cgroup path may be the host's while only the container's subtree is mounted.
/// The directories on that path then do not exist, and the root of the mount holds the container's
/// limit.
fn limit_files(read: &dyn Fn(&Path) -> Option<String>) -> Vec<PathBuf> {
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let mounts = read(Path::new("/proc/self/mountinfo")).unwrap_or_default();
    let (Ok(groups), Ok(mounts)) =
        (ProcessCGroups::from_read(groups.as_bytes()), MountInfos::from_read(mounts.as_bytes()))
    else {
        return Vec::new();
    };
    let mut files = Vec::new();
    for group in groups.0 {
        let has_memory = group.controllers.iter().any(|name| name == "memory");
        for mount in &mounts.0 {
            let file = match mount.fs_type.as_str() {
                "cgroup2" if group.hierarchy == 0 => "memory.max",
                "cgroup" if has_memory && mount.super_options.contains_key("memory") => {
                    "memory.limit_in_bytes"
                }
                _ => continue,
            };
            let group = Path::new(group.pathname.trim_start_matches('/'));
            files.extend(group.ancestors().map(|above| mount.mount_point.join(above).join(file)));
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const VERSION_2: &str =
        "30 24 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
    const VERSION_1: &str = "33 29 0:30 / /sys/fs/cgroup/cpu rw shared:11 - cgroup cgroup rw,cpu\n\
        34 29 0:31 / /sys/fs/cgroup/memory rw shared:12 - cgroup cgroup rw,memory\n";

    fn available<const N: usize>(files: [(&str, &str); N]) -> Option<u64> {
        let files =
            BTreeMap::from(files.map(|(path, text)| (PathBuf::from(path), text.to_owned())));
        available_bytes(&|path| files.get(path).cloned())
    }

    const MEMINFO: (&str, &str) = ("/proc/meminfo", "MemTotal:        4096 kB\nMemFree: 1 kB\n");
    const TOTAL: u64 = 4096 << 10;

    #[test]
    fn without_control_groups_the_machines_memory_counts() {
        assert_eq!(available([MEMINFO]), Some(TOTAL));
        assert_eq!(available([("/proc/meminfo", "nonsense")]), None);
    }

    #[test]
    fn the_smallest_v2_limit_on_the_path_applies() {
        let groups = ("/proc/self/cgroup", "0::/user.slice/job\n");
        let mounts = ("/proc/self/mountinfo", VERSION_2);
        let own = ("/sys/fs/cgroup/user.slice/job/memory.max", "max\n");
        let above = ("/sys/fs/cgroup/user.slice/memory.max", "1048576\n");
        assert_eq!(available([MEMINFO, groups, mounts, own]), Some(TOTAL));
        assert_eq!(available([MEMINFO, groups, mounts, own, above]), Some(1 << 20));
    }

    #[test]
    fn a_v1_limit_applies_unless_it_exceeds_the_machine() {
        let groups = ("/proc/self/cgroup", "4:cpu:/a\n7:hugetlb,memory:/docker/abc\n0::/\n");
        let mounts = ("/proc/self/mountinfo", VERSION_1);
        let file = "/sys/fs/cgroup/memory/docker/abc/memory.limit_in_bytes";
        assert_eq!(available([MEMINFO, groups, mounts, (file, "2097152\n")]), Some(2 << 20));
        assert_eq!(
            available([MEMINFO, groups, mounts, (file, "9223372036854771712\n")]),
            Some(TOTAL)
        );
        let of_another_controller = "/sys/fs/cgroup/cpu/a/memory.limit_in_bytes";
        assert_eq!(
            available([MEMINFO, groups, mounts, (of_another_controller, "1\n")]),
            Some(TOTAL)
        );
    }

    #[test]
    fn a_limit_at_the_root_of_the_mount_applies() {
        let groups = ("/proc/self/cgroup", "0::/kubepods/pod1/c1\n");
        let mounts = ("/proc/self/mountinfo", VERSION_2);
        let root = ("/sys/fs/cgroup/memory.max", "524288\n");
        assert_eq!(available([MEMINFO, groups, mounts, root]), Some(512 << 10));
    }

    #[test]
    fn this_machine_has_memory() {
        assert!(memory_budget_bytes() > 1 << 20);
    }
}
