//! The parent process: starts init in new namespaces, forwards signals, and relays the harness's
//! exit status.
//!
//! It uses `clone(2)` rather than `unshare(2)`, so that the parent stays outside and init is PID 1
//! from the start.

use std::io::Read;
use std::os::unix::net::UnixStream;

use anyhow::{Context, Result, bail, ensure};
use nix::errno::Errno;
use nix::sched::CloneFlags;
use nix::sys::signal::{SigmaskHow, Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getegid, geteuid};
use serde::{Deserialize, Serialize};

use super::error::NoNamespaces;
use super::init::{self, InitConfig};
use super::{Entered, Marker, Namespaces, inodes};

/// The exit code for a failure of the parent or init. Such a failure is a problem of the
/// environment, never a violation.
const ENVIRONMENT_FAILED: u8 = 255;

/// Init's stack size. A small stack suffices, because init only mounts, spawns and waits.
const INIT_STACK_BYTES: usize = 1 << 20;

/// Init's final message to the parent, as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum InitReport {
    /// The kernel refused the first steps that need the capabilities of the new user namespace.
    Powerless(String),
    /// Another step of setting up the namespaces failed.
    SetUpFailed(String),
    /// The harness exited with this code.
    Exited(u8),
    /// The harness was killed by this signal.
    Signalled(i32),
}

pub(super) fn run() -> Result<Entered> {
    let privileged = super::is_privileged()?;
    let marker = Marker {
        user_namespace: !privileged || labrys_simulator::places::is_in_sandbox(),
        outside: Namespaces::of_this_process()?,
    };
    let ignored = inodes::status_mask("SigIgn")?;
    reset_sigchld();
    // Block the signals before init exists. Init inherits the mask, so a signal that arrives early
    // stays pending instead of being lost.
    let signal_mask =
        init::handled_signals().thread_swap_mask(SigmaskHow::SIG_BLOCK).context("sigprocmask")?;
    let config = InitConfig {
        marker: serde_json::to_string(&marker).unwrap_or_default(),
        user: (!privileged).then(|| (geteuid().as_raw(), getegid().as_raw())),
        signal_mask,
    };
    let result = start_init(&config).and_then(|(init, reports)| await_init(init, reports, ignored));
    // Restore the caller's mask.
    let _ = signal_mask.thread_set_mask();
    result
}

/// Resets SIGCHLD. If our parent ignored it, children would be reaped automatically and their
/// status lost.
#[allow(unsafe_code, reason = "signal(2) has no safe wrapper")]
fn reset_sigchld() {
    // SAFETY: SIG_DFL installs no handler.
    let _ =
        unsafe { nix::sys::signal::signal(Signal::SIGCHLD, nix::sys::signal::SigHandler::SigDfl) };
}

#[allow(
    unsafe_code,
    reason = "clone(2) has no safe wrapper: the child runs in a copy of this process's memory"
)]
fn start_init(config: &InitConfig) -> Result<(Pid, UnixStream)> {
    let mut flags = CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWNET
        | CloneFlags::CLONE_NEWPID
        | CloneFlags::CLONE_NEWUTS
        | CloneFlags::CLONE_NEWIPC;
    if config.user.is_some() {
        flags |= CloneFlags::CLONE_NEWUSER;
    }
    let (ours, theirs) = UnixStream::pair().context("socketpair")?;
    let count = std::fs::read_dir("/proc/self/task").context("/proc/self/task")?.count();
    ensure!(
        count == 1,
        "the namespaces must be entered before any thread is started; there are {count}"
    );
    let mut stack = vec![0_u8; INIT_STACK_BYTES];
    let body = Box::new(|| init::main(config, &ours, &theirs));
    // SAFETY: without CLONE_VM the child runs on a copy of our memory, including `stack`, so its
    // writes are invisible here. We have exactly one thread, so the child cannot inherit a lock
    // (such as the allocator's) held by a thread that does not exist there. The result of
    // `init::main` becomes the child's exit status: it never returns into our frames or drops our
    // values.
    let cloned =
        unsafe { nix::sched::clone(body, &mut stack, flags, Some(Signal::SIGCHLD as i32)) };
    let init = cloned.map_err(|errno| NoNamespaces::of_clone(errno, config.user.is_none()))?;
    Ok((init, ours))
}

/// Waits for init to exit, and forwards termination signals to it, except those in `ignored`, the
/// mask of the signals that this process already ignored at startup.
///
/// When this returns, no process of the test is left: the kernel empties the PID namespace before
/// `waitpid` reports init's exit.
fn await_init(init: Pid, mut reports: UnixStream, ignored: u64) -> Result<Entered> {
    let signals = init::handled_signals();
    let mut was_asked_to_end = false;
    let status = loop {
        let signal = signals.wait().context("sigwait")?;
        if signal != Signal::SIGCHLD {
            let is_ignored = ignored & (1 << (signal as u32 - 1)) != 0;
            if !is_ignored {
                was_asked_to_end = true;
                // Init has not been reaped, so its PID cannot have been reused. It may just have
                // exited.
                let _ = kill(init, signal);
            }
            continue;
        }
        match waitpid(init, Some(WaitPidFlag::WNOHANG)) {
            Ok(status @ (WaitStatus::Exited(..) | WaitStatus::Signaled(..))) => break status,
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno).context("waitpid"),
        }
    };
    // Init's end of the socket closed when it exited, so this cannot block.
    let mut report = Vec::new();
    reports.read_to_end(&mut report).context("reading init's report")?;
    finish(status, serde_json::from_slice(&report).ok(), was_asked_to_end)
}

fn finish(
    status: WaitStatus,
    report: Option<InitReport>,
    was_asked_to_end: bool,
) -> Result<Entered> {
    let failed = |message: String| {
        let message = Some(message);
        Ok(Entered::Finished { exit_code: ENVIRONMENT_FAILED, message, was_asked_to_end })
    };
    match (report, status) {
        (Some(InitReport::Powerless(problem)), _)
            if let Some(explained) = NoNamespaces::of_setting(&problem) =>
        {
            Err(explained.into())
        }
        (Some(InitReport::Powerless(problem) | InitReport::SetUpFailed(problem)), _) => {
            bail!("cannot set up the namespaces that the test runs in: {problem}")
        }
        (Some(InitReport::Exited(exit_code)), _) => {
            Ok(Entered::Finished { exit_code, message: None, was_asked_to_end })
        }
        (Some(InitReport::Signalled(signal)), _) => {
            failed(format!("the harness was killed by {}; {ALL_GONE}", signal_name(signal)))
        }
        (None, WaitStatus::Signaled(_, signal, _)) => {
            failed(format!("the test's init process was killed by {signal}; {ALL_GONE}"))
        }
        (None, _) => failed(format!("the test's init process exited without a report; {ALL_GONE}")),
    }
}

const ALL_GONE: &str = "the kernel has killed every process of the test";

fn signal_name(number: i32) -> String {
    Signal::try_from(number)
        .map_or_else(|_| format!("signal {number}"), |signal| signal.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finished(status: WaitStatus, report: Option<InitReport>) -> (u8, Option<String>) {
        match finish(status, report, false) {
            Ok(Entered::Finished { exit_code, message, was_asked_to_end: false }) => {
                (exit_code, message)
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_exit_code_is_relayed() {
        let pid = Pid::from_raw(7);
        assert_eq!(finished(WaitStatus::Exited(pid, 0), Some(InitReport::Exited(1))), (1, None));
    }

    #[test]
    fn death_by_signal_is_an_environment_failure() {
        let pid = Pid::from_raw(7);
        let (code, message) = finished(WaitStatus::Exited(pid, 0), Some(InitReport::Signalled(9)));
        assert_eq!(code, 255);
        assert!(message.is_some_and(|message| message.contains("SIGKILL")));
        let (code, message) = finished(WaitStatus::Signaled(pid, Signal::SIGKILL, false), None);
        assert_eq!(code, 255);
        assert!(
            message.is_some_and(|message| message.contains("init process was killed by SIGKILL"))
        );
    }

    #[test]
    fn a_multithreaded_process_is_rejected() {
        // libtest runs this on a separate thread.
        let error = run().expect_err("two threads").to_string();
        assert!(error.contains("before any thread is started"), "{error}");
    }
}
