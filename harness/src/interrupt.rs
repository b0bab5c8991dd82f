//! Process-wide handling of SIGINT, SIGTERM and SIGHUP.
//!
//! After [`install`], a signal only sets a flag. Runs poll the flag, stop early and record the interruption in their history, so that their
//! verdict cannot be valid. No thread is started, because the process must be single-threaded when it creates its namespaces.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use rustix::process::{self, Pid, PidfdFlags};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Exit code after a second SIGINT: the verdict is unknown.
const FORCED_EXIT_CODE: i32 = 2;

/// Number of the last signal received, or 0.
static RECEIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// The signal that interrupted this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("interrupted by {0}")]
pub struct Interrupted(Signal);

/// Installs the handlers. Call it once. A signal that the process inherited as ignored (`nohup`) stays ignored.
///
/// A second SIGINT exits at once. A second SIGTERM or SIGHUP does not, because `timeout` and shells deliver those signals twice.
pub fn install() -> io::Result<()> {
    let ignored = ignored_signals()?;
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
        let number = signal as i32;
        if ignored & (1 << (number - 1)) != 0 {
            continue;
        }
        if signal == Signal::SIGINT {
            let seen = Arc::new(AtomicBool::new(false));
            signal_hook::flag::register_conditional_shutdown(number, FORCED_EXIT_CODE, Arc::clone(&seen))?;
            signal_hook::flag::register(number, seen)?;
        }
        signal_hook::flag::register_usize(number, Arc::clone(&RECEIVED), signal as usize)?;
    }
    Ok(())
}

/// Returns the mask `SigIgn` of proc(5); no signal counts as ignored where `/proc` is not mounted.
fn ignored_signals() -> io::Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.map_or(Ok(0), |mask| u64::from_str_radix(mask.trim(), 16).map_err(io::Error::other))
}

/// Returns the signal that this process has received, if any. Costs one atomic load.
pub fn received() -> Option<Interrupted> {
    let number = i32::try_from(RECEIVED.load(Ordering::Relaxed)).ok()?;
    Signal::try_from(number).ok().map(Interrupted)
}

/// Waits until this process has received a signal.
pub async fn wait() -> Interrupted {
    // Under the supervisor every poll costs real time, while waiting costs none.
    let interval = if labrys_simulator::control::is_inside() { 10 * POLL_INTERVAL } else { POLL_INTERVAL };
    loop {
        if let Some(interrupted) = received() {
            return interrupted;
        }
        tokio::time::sleep(interval).await;
    }
}

/// Like [`Command::output`], but the child gets SIGTERM when this process is interrupted, and SIGKILL when this process dies.
pub fn child_output(command: &mut Command) -> io::Result<Output> {
    child_output_until(command, None)
}

/// Like [`child_output`], but also sends SIGTERM to the child at `deadline`.
#[allow(unsafe_code, reason = "pre_exec has no safe form")]
pub fn child_output_until(command: &mut Command, deadline: Option<Instant>) -> io::Result<Output> {
    let parent = process::getpid();
    // SAFETY: the closure makes two async-signal-safe system calls and does not allocate.
    unsafe {
        command.pre_exec(move || {
            // The kernel sends this signal when the spawning thread exits. That thread waits for the child below.
            process::set_parent_process_death_signal(Some(process::Signal::KILL))?;
            if process::getppid() == Some(parent) { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
        });
    }
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let pidfd = process::pidfd_open(Pid::from_child(&child), PidfdFlags::empty())?;
    let (running, exited) = channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while exited.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if received().is_some() || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    // Fails only if the child has exited.
                    let _ = process::pidfd_send_signal(&pidfd, process::Signal::TERM);
                    return;
                }
            }
        });
        let output = child.wait_with_output();
        drop(running);
        output
    })
}
