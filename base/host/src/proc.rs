//! Reads the files of this machine's `/proc` (proc(5)). Each function returns `None` if the process
//! does not exist.

use procfs_core::FromRead;
use procfs_core::process::{MountInfo, MountInfos, Stat, Status};

/// The name of a thread is cut after 15 bytes, even within a character, and a path need not be
/// UTF-8 either. The parsers would reject the whole file.
fn read<T: FromRead>(path: &str) -> Option<T> {
    let bytes = std::fs::read(path).ok()?;
    T::from_read(String::from_utf8_lossy(&bytes).as_bytes()).ok()
}

/// Reads `/proc/PID/stat`.
pub fn stat(pid: i32) -> Option<Stat> {
    read(&format!("/proc/{pid}/stat"))
}

/// Reads `/proc/PID/status`, of a process or a thread.
pub fn status(pid: i32) -> Option<Status> {
    read(&format!("/proc/{pid}/status"))
}

/// Returns the number of threads that run or wait for a CPU, and the number of CPUs, of the whole
/// machine.
pub fn runnable_and_cpus() -> Option<(usize, usize)> {
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    let runnable = stat.lines().find_map(|line| line.strip_prefix("procs_running "))?;
    // The first such line is the sum.
    let cpus = stat.lines().filter(|line| line.starts_with("cpu")).count().checked_sub(1)?;
    Some((runnable.parse().ok()?, cpus))
}

/// Returns the mounts that this process sees, oldest first; none if `/proc` is not mounted.
pub fn mounts() -> Vec<MountInfo> {
    read::<MountInfos>("/proc/self/mountinfo").map(|mounts| mounts.0).unwrap_or_default()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_process_may_have_any_name() {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join(OsStr::from_bytes(b"a) (b: \xff"));
        std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
        let mut child = Command::new(program).stdin(Stdio::piped()).spawn().unwrap();
        let pid = child.id().cast_signed();
        let parents = [stat(pid).map(|stat| stat.ppid), status(pid).map(|status| status.ppid)];
        child.wait().unwrap();
        assert_eq!(parents, [Some(std::process::id().cast_signed()); 2]);
        assert!(stat(0).is_none() && !mounts().is_empty());
    }
}
