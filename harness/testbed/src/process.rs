//! Helpers for processes, files and polling.

use std::fmt::Display;
use std::fs::{File, Metadata, OpenOptions};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use labrys_faults::lines;
use labrys_host::{ProcessIdentity, Signal, proc};
use procfs_core::process::FDTarget;
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, pidfd_open, pidfd_send_signal};
use serde::Serialize;

/// Locks a mutex, ignoring poisoning.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `work` on each item in its own thread. Returns the results in order.
pub(crate) fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    std::thread::scope(|threads| {
        let working: Vec<_> = items.into_iter().map(|item| threads.spawn(|| work(item))).collect();
        working
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

/// Polls `poll` every 2 ms until it returns a value. Returns `None` after `within`.
pub fn wait_for<T, E>(
    within: Duration,
    mut poll: impl FnMut() -> Result<Option<T>, E>,
) -> Result<Option<T>, E> {
    let deadline = Instant::now() + within;
    loop {
        let found = poll()?;
        if found.is_some() || Instant::now() >= deadline {
            return Ok(found);
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Returns whether the condition becomes true `within` the timeout.
pub(crate) fn eventually(within: Duration, mut condition: impl FnMut() -> bool) -> bool {
    matches!(wait_for(within, || Ok::<_, ()>(condition().then_some(()))), Ok(Some(())))
}

/// Returns the identity of the process `pid`, unless it has exited.
pub(crate) fn identify_live(pid: i32) -> Option<ProcessIdentity> {
    let (state, start_ticks) = state_and_start(pid)?;
    (!matches!(state, 'Z' | 'X')).then_some(ProcessIdentity { pid, start_ticks })
}

/// Returns a process's state letter (`R`, `S`, `T`, `Z`, …) and start time from a single read, or
/// `None` if there is no such process.
pub(crate) fn state_and_start(pid: i32) -> Option<(char, u64)> {
    proc::stat(pid).map(|stat| (stat.state, stat.starttime))
}

/// Returns whether a process has threads besides its main one. The main thread of a dying process
/// can already be a zombie while its other threads are still releasing its memory. Its files and
/// ports are released only after that, which takes most of a second for a gigabyte of memory.
pub(crate) fn has_other_threads(pid: i32) -> bool {
    // Use the count rather than `/proc/PID/task`, whose listing can end early if a thread exits.
    proc::stat(pid).is_some_and(|stat| stat.num_threads > 1)
}

/// Returns all PIDs in ascending order.
pub(crate) fn all() -> std::io::Result<Vec<i32>> {
    let mut pids = Vec::new();
    for entry in std::fs::read_dir("/proc")? {
        pids.extend(entry?.file_name().to_str().and_then(|name| name.parse::<i32>().ok()));
    }
    pids.sort_unstable();
    Ok(pids)
}

/// Returns each live process with the pid of its parent. O(processes of the machine).
fn live_processes() -> Vec<(i32, ProcessIdentity)> {
    let stats = all().unwrap_or_default().into_iter().filter_map(proc::stat);
    let live = stats.filter(|stat| !matches!(stat.state, 'Z' | 'X' | 'x'));
    live.map(|stat| (stat.ppid, ProcessIdentity { pid: stat.pid, start_ticks: stat.starttime }))
        .collect()
}

/// Returns the live descendants of a process.
pub(crate) fn descendants(pid: i32) -> Vec<ProcessIdentity> {
    let all = live_processes();
    let mut found: Vec<ProcessIdentity> = Vec::new();
    let mut parents = vec![pid];
    while let Some(parent) = parents.pop() {
        let children =
            all.iter().filter(|(parent_pid, _)| *parent_pid == parent).map(|(_, child)| *child);
        for child in children {
            found.push(child);
            parents.push(child.pid);
        }
    }
    found
}

/// Returns the live processes in a network namespace, except Labrys's own: the processes that run
/// this executable, and their descendants. Init (PID 1) runs this executable too, but descending
/// from init does not exclude a process, because init adopts all orphans.
///
/// The result is empty for the namespace of this process, because unrelated processes may share
/// that namespace.
pub(crate) fn detached_in_network(namespace: &File) -> Vec<ProcessIdentity> {
    let identify = |metadata: Metadata| (metadata.dev(), metadata.ino());
    let inode = |pid: &dyn Display, link: &str| {
        std::fs::metadata(format!("/proc/{pid}/{link}")).ok().map(identify)
    };
    let network = namespace.metadata().ok().map(identify);
    let (Some(own_network), Some(program)) = (inode(&"self", "ns/net"), inode(&"self", "exe"))
    else {
        return Vec::new();
    };
    if network.is_none_or(|network| network == own_network) {
        return Vec::new();
    }
    let all = live_processes();
    let parent_of =
        |pid: &i32| all.iter().find(|(_, process)| process.pid == *pid).map(|(parent, _)| *parent);
    let is_ours = |pid: i32| {
        // Bounded, because /proc is not read atomically and pids can be reused.
        let ancestors = std::iter::successors(Some(pid), parent_of).take(all.len());
        ancestors.take_while(|pid| *pid > 1).any(|pid| inode(&pid, "exe") == Some(program))
    };
    let members = all.iter().map(|(_, process)| *process);
    members
        .filter(|process| inode(&process.pid, "ns/net") == network && !is_ours(process.pid))
        .collect()
}

/// Returns the program that a process runs.
pub(crate) fn executable(pid: i32) -> std::io::Result<std::path::PathBuf> {
    std::fs::read_link(format!("/proc/{pid}/exe"))
}

/// Returns the inodes of the sockets that a process has open.
pub(crate) fn socket_inodes(pid: i32) -> std::io::Result<Vec<u64>> {
    let mut inodes = Vec::new();
    for descriptor in std::fs::read_dir(format!("/proc/{pid}/fd"))? {
        match std::fs::read_link(descriptor?.path()) {
            Ok(target) => {
                if let Ok(FDTarget::Socket(inode)) = target.to_string_lossy().parse() {
                    inodes.push(inode);
                }
            }
            // Closed in the meantime.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(inodes)
}

/// Sends a signal without the risk of PID reuse. Fails with [`Errno::SRCH`] if the process is gone.
pub(crate) fn send(process: ProcessIdentity, signal: Signal) -> Result<(), Errno> {
    let handle = pidfd_open(Pid::from_raw(process.pid).ok_or(Errno::SRCH)?, PidfdFlags::empty())?;
    // Check the start time after opening the pidfd, which stays bound to that process.
    if process.exists() {
        pidfd_send_signal(&handle, system_signal(signal))
    } else {
        Err(Errno::SRCH)
    }
}

pub(crate) fn system_signal(signal: Signal) -> rustix::process::Signal {
    match signal {
        Signal::Stop => rustix::process::Signal::STOP,
        Signal::Continue => rustix::process::Signal::CONT,
        Signal::Kill => rustix::process::Signal::KILL,
        Signal::Terminate => rustix::process::Signal::TERM,
    }
}

/// Returns `PATH` plus the `sbin` directories, which hold `ip` and `iptables` but may be missing
/// for an ordinary user.
pub fn path_with_system_directories() -> std::ffi::OsString {
    let mut path =
        std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into());
    path.push(":/usr/local/sbin:/usr/sbin:/sbin");
    path
}

/// Appends a JSON line in a single write, so that concurrent writers do not interleave.
pub(crate) fn append_json_line(path: &Path, value: &impl Serialize) -> std::io::Result<()> {
    let line = lines::render(value)?;
    OpenOptions::new().append(true).create(true).open(path)?.write_all(line.as_bytes())
}

/// Returns the free space of the file system that has `path`.
pub fn free_mib(path: &Path) -> std::io::Result<u64> {
    let status = rustix::fs::statvfs(path)?;
    Ok(status.f_bavail.saturating_mul(status.f_frsize) >> 20)
}

/// Makes the kernel kill the command's process when the thread that spawns it exits.
#[allow(unsafe_code, reason = "pre_exec has no safe form")]
pub fn end_with_this_thread(command: &mut Command) -> &mut Command {
    let parent = rustix::process::getpid();
    // SAFETY: the closure makes two async-signal-safe system calls and does not allocate.
    unsafe {
        command.pre_exec(move || {
            rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
            if rustix::process::getppid() == Some(parent) {
                Ok(())
            } else {
                Err(Errno::INTR.into())
            }
        })
    }
}

/// Makes this process get SIGTERM when the thread that has started it ends.
pub fn terminate_with_parent() -> std::io::Result<()> {
    let parent = rustix::process::getppid();
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))?;
    if rustix::process::getppid() == parent { Ok(()) } else { Err(Errno::INTR.into()) }
}

/// Replaces a file atomically: readers see either the old contents or the new.
pub fn write_atomically(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(format!(".{}.tmp", std::process::id()));
    let temporary = path.with_file_name(name);
    let written =
        std::fs::write(&temporary, content).and_then(|()| std::fs::rename(&temporary, path));
    if written.is_err() {
        // Remove the partial file, which would waste space on a disk that may be full.
        let _ = std::fs::remove_file(&temporary);
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_a_start_time_and_process_zero_has_none() {
        let pid = std::process::id().cast_signed();
        assert!(ProcessIdentity::of(pid).is_some());
        assert_eq!(ProcessIdentity::of(0), None);
    }

    #[test]
    fn children_of_children_are_descendants_until_they_are_gone() {
        let mut shell = std::process::Command::new("sh")
            .args(["-c", "sh -c 'sleep 60; :' & wait"])
            .spawn()
            .expect("sh");
        let pid = shell.id().cast_signed();
        assert!(
            eventually(Duration::from_secs(20), || descendants(pid).len() == 2),
            "{:?}",
            descendants(pid)
        );
        for process in descendants(pid) {
            assert_eq!(send(process, Signal::Kill), Ok(()));
        }
        shell.wait().expect("the shell exits after its children");
        assert_eq!(descendants(pid), []);
    }

    #[test]
    fn other_threads_of_a_process_are_found() {
        // The test runs on its own thread, besides the main one.
        assert!(has_other_threads(std::process::id().cast_signed()));
        let mut child = std::process::Command::new("sleep").arg("60").spawn().expect("sleep");
        let pid = child.id().cast_signed();
        assert!(!has_other_threads(pid));
        child.kill().expect("kill");
        child.wait().expect("wait");
        assert!(!has_other_threads(pid), "a process that has exited has no threads");
    }

    #[test]
    fn a_replaced_file_leaves_no_temporary_one() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = directory.path().join("verdict.json");
        write_atomically(&path, b"one").expect("first");
        write_atomically(&path, b"two").expect("second");
        assert_eq!(std::fs::read(&path).expect("read"), b"two");
        assert_eq!(std::fs::read_dir(directory.path()).expect("list").count(), 1);
    }
}
