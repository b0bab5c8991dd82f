//! Init: PID 1 of the test's namespaces. Sets them up, starts the harness, reaps orphans, forwards
//! signals, and exits with the harness.
//!
//! It is a fork of the parent without an exec, so it uses no threads and no async runtime.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, anyhow};
use labrys_host::ProcessIdentity;
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigHandler, SigSet, Signal, kill, signal};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid, waitpid};
use nix::unistd::{Pid, close, setpgid};

use super::MARKER_VARIABLE;
use super::outside::InitReport;
use crate::lifecycle::{LifecycleEvent, ORPHANS_FILE, unix_ms};
use crate::process;

/// Init's parameters, inherited through the fork.
pub(super) struct InitConfig {
    /// The content of [`MARKER_VARIABLE`].
    pub marker: String,
    /// The outside UID and GID, if a user namespace is used.
    pub user: Option<(u32, u32)>,
    /// The parent's original signal mask, which the harness inherits.
    pub signal_mask: SigSet,
}

const STARTING: &str = "starting the harness";

/// The signals that the parent and init wait for: termination requests and SIGCHLD.
pub(super) fn handled_signals() -> SigSet {
    [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGCHLD]
        .into_iter()
        .collect()
}

/// Runs init. The parent ignores the exit status and reads the report instead.
pub(super) fn main(config: &InitConfig, parents_end: &UnixStream, report_to: &UnixStream) -> isize {
    // Close our copy of the parent's end, or we would never see end of file when it dies.
    let _ = close(parents_end.as_raw_fd());
    if !die_with_parent(report_to) {
        return 1;
    }
    let report = if let Err(error) = take_over_namespaces(config) {
        InitReport::Powerless(format!("{error:#}"))
    } else {
        match set_up_namespaces().and_then(|()| start_harness(config)) {
            Ok(harness) => reap_until_exit(harness),
            Err(error) => InitReport::SetUpFailed(format!("{error:#}")),
        }
    };
    let line = serde_json::to_vec(&report).unwrap_or_default();
    let mut report_to = report_to;
    // This fails only if the parent is gone.
    let _ = report_to.write_all(&line);
    0
}

/// Requests SIGKILL when the parent dies. Returns `false` if it has already died, in which case no
/// signal would come.
fn die_with_parent(report_to: &UnixStream) -> bool {
    if set_pdeathsig(Signal::SIGKILL).is_err() || report_to.set_nonblocking(true).is_err() {
        return false;
    }
    // `getppid` returns 0 for a parent outside the PID namespace, so probe the socket instead.
    let mut stream = report_to;
    let is_parent_alive =
        matches!(stream.read(&mut [0]), Err(error) if error.kind() == ErrorKind::WouldBlock);
    is_parent_alive && report_to.set_nonblocking(false).is_ok()
}

/// Takes the first steps that need capabilities in the new namespaces.
fn take_over_namespaces(config: &InitConfig) -> Result<()> {
    if let Some((user, group)) = config.user {
        map_user(user, group).context("mapping the user")?;
    }
    let none: Option<&str> = None;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)
        .context("making the mounts private")
}

fn set_up_namespaces() -> Result<()> {
    detach_from_terminal();
    let none: Option<&str> = None;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some("proc"), "/proc", Some("proc"), flags | MsFlags::MS_NOEXEC, none).map_err(
        |errno| {
            let hint = "; in a container, parts of /proc must not be masked (docker: \
                        --security-opt systempaths=unconfined)";
            anyhow!("mounting /proc: {errno}{}", if errno == Errno::EPERM { hint } else { "" })
        },
    )?;
    // The sandbox has a `/run` of its own, with the files of the run.
    if !labrys_simulator::places::is_in_sandbox() {
        mount_run(flags).context("mounting /run")?;
    }
    mount_shared_memory(flags).context("mounting /dev/shm")?;
    crate::ip::set_loopback_up().context("bringing up the loopback device")
}

/// Maps root inside to the user outside. A process may map its own IDs without `newuidmap` once it
/// denies `setgroups`.
fn map_user(user: u32, group: u32) -> std::io::Result<()> {
    std::fs::write("/proc/self/setgroups", "deny")?;
    std::fs::write("/proc/self/uid_map", format!("0 {user} 1"))?;
    std::fs::write("/proc/self/gid_map", format!("0 {group} 1"))
}

/// Mounts an empty `/run` for `ip netns` and the iptables lock, preserving `/run/user`.
fn mount_run(flags: MsFlags) -> std::io::Result<()> {
    const USERS: &str = "/run/user";
    const O_PATH: i32 = nix::fcntl::OFlag::O_PATH.bits();
    let none: Option<&str> = None;
    let users = OpenOptions::new().read(true).custom_flags(O_PATH).open(USERS);
    mount(Some("tmpfs"), "/run", Some("tmpfs"), flags, Some("mode=0755"))?;
    if let Ok(users) = users {
        std::fs::create_dir(USERS)?;
        let source = format!("/proc/self/fd/{}", users.as_raw_fd());
        mount(Some(source.as_str()), USERS, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)?;
    }
    Ok(())
}

/// Mounts an empty `/dev/shm`, so that segments left by killed processes neither outlive the run
/// nor collide with another run that has the same PIDs.
fn mount_shared_memory(flags: MsFlags) -> nix::Result<()> {
    match mount(Some("tmpfs"), "/dev/shm", Some("tmpfs"), flags, Some("mode=1777")) {
        // This machine has no `/dev/shm`.
        Err(Errno::ENOENT) => Ok(()),
        mounted => mounted,
    }
}

/// Moves to a new process group, so that Ctrl-C reaches only the parent, and allows terminal output
/// from the background.
#[allow(unsafe_code, reason = "signal(2) has no safe wrapper")]
fn detach_from_terminal() {
    // Neither call can fail in a new process. At worst, Ctrl-C would be delivered twice.
    let _ = setpgid(Pid::from_raw(0), Pid::from_raw(0));
    for background in [Signal::SIGTTOU, Signal::SIGTTIN] {
        // SAFETY: SIG_IGN installs no handler.
        let _ = unsafe { signal(background, SigHandler::SigIgn) };
    }
}

#[allow(unsafe_code, reason = "pre_exec has no safe form")]
fn start_harness(config: &InitConfig) -> Result<Pid> {
    let mut command = Command::new("/proc/self/exe");
    command
        .args(std::env::args_os().skip(1))
        .envs(labrys_sanitize::secrets::environment())
        .env(MARKER_VARIABLE, &config.marker)
        .env("PATH", process::path_with_system_directories());
    if let Some(name) = std::env::args_os().next() {
        command.arg0(name);
    }
    let mask = config.signal_mask;
    // SAFETY: the closure makes one async-signal-safe system call and does not allocate.
    unsafe { command.pre_exec(move || mask.thread_set_mask().map_err(std::io::Error::from)) };
    let child = command.spawn().context(STARTING)?;
    // `reap_all` reaps it, so the handle is dropped.
    Ok(Pid::from_raw(child.id().cast_signed()))
}

/// Forwards signals and reaps children until the harness exits.
fn reap_until_exit(harness: Pid) -> InitReport {
    let signals = handled_signals();
    loop {
        match signals.wait() {
            Ok(Signal::SIGCHLD) => {
                if let Some(report) = reap_all(harness) {
                    return report;
                }
            }
            Ok(signal) => {
                // The harness has not been reaped, so its PID cannot have been reused.
                let _ = kill(harness, signal);
            }
            Err(errno) => return InitReport::SetUpFailed(format!("{STARTING}: sigwait: {errno}")),
        }
    }
}

/// Reaps all exited children, because one SIGCHLD may stand for several exits. Returns a report if
/// the harness is among them.
fn reap_all(harness: Pid) -> Option<InitReport> {
    loop {
        // Peek before reaping, while an orphan's start time can still be read.
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        let pid = waitid(Id::All, flags).ok()?.pid()?;
        let process = ProcessIdentity::of(pid.as_raw());
        let status = waitpid(pid, Some(WaitPidFlag::WNOHANG)).ok()?;
        if pid == harness {
            return Some(match status {
                // An exit status has eight bits.
                WaitStatus::Exited(_, code) => {
                    InitReport::Exited(u8::try_from(code).unwrap_or(u8::MAX))
                }
                WaitStatus::Signaled(_, signal, _) => InitReport::Signalled(signal as i32),
                _ => continue,
            });
        }
        if let Some(process) = process {
            log_orphan_exit(process, status);
        }
    }
}

/// Appends the exit of an orphan to `ORPHANS_FILE`. Ignores write errors: a full `/run` must not
/// abort the test.
fn log_orphan_exit(process: ProcessIdentity, status: WaitStatus) {
    let (exit_code, killed_by) = match status {
        WaitStatus::Exited(_, code) => (Some(code), None),
        WaitStatus::Signaled(_, signal, _) => (None, Some(signal as i32)),
        _ => return,
    };
    let exit = LifecycleEvent::Exit { process, exit_code, killed_by, unix_ms: unix_ms() };
    let _ = process::append_json_line(Path::new(ORPHANS_FILE), &exit);
}
