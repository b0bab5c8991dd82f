//! Process-wide handling of SIGINT, SIGTERM and SIGHUP.
//!
//! After [`install`], a signal only sets a flag. Runs poll the flag, stop early and record the interruption in their history, so that their
//! verdict cannot be valid. No thread is started, because the process must be single-threaded when it creates its namespaces.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{ChildStdout, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use rustix::process::{self, Pid, WaitId, WaitIdOptions};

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
    install_handlers(true)
}

/// Like [`install`], for a child of [`run_child`]. It may get any signal twice: from the sender and from its parent.
pub fn install_in_child() -> io::Result<()> {
    install_handlers(false)
}

fn install_handlers(can_be_forced: bool) -> io::Result<()> {
    let ignored = ignored_signals()?;
    if ignored & (1 << (Signal::SIGCHLD as i32 - 1)) != 0 {
        // While this one is ignored, the kernel discards the exit status of each child.
        signal_hook::flag::register(Signal::SIGCHLD as i32, Arc::default())?;
    }
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
        let number = signal as i32;
        if ignored & (1 << (number - 1)) != 0 {
            continue;
        }
        if signal == Signal::SIGINT && can_be_forced {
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

/// Fails if this process has received a signal.
pub fn check() -> Result<(), Interrupted> {
    received().map_or(Ok(()), Err)
}

/// Runs `command` in a process group of its own, and passes its standard output to `read`.
///
/// The child gets the first signal that interrupts this process, or else SIGTERM at `deadline`. It gets SIGKILL when this process dies,
/// and so does the rest of its group when it has ended. Ctrl-Z does not reach it, because a suspended run would see false timeouts.
pub fn run_child<T>(
    command: &mut Command,
    deadline: Option<Instant>,
    read: impl FnOnce(ChildStdout) -> T,
) -> io::Result<(T, ExitStatus)> {
    let mut child = labrys_testbed::process::end_with_this_thread(command)
        .stdout(Stdio::piped())
        .process_group(0)
        .spawn()?;
    // The ID is not reused before the child is reaped, at the end of this function.
    let pid = Pid::from_child(&child);
    let stdout = child.stdout.take().expect("it is piped");
    let (running, exited) = channel::<()>();
    let output = std::thread::scope(|scope| {
        scope.spawn(move || {
            while exited.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let is_late = deadline.is_some_and(|deadline| Instant::now() >= deadline);
                if let Some(Interrupted(signal)) =
                    received().or(is_late.then_some(Interrupted(Signal::SIGTERM)))
                {
                    // Signals to our own child fail only if it has exited.
                    let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid.as_raw_pid()), signal);
                    return;
                }
            }
        });
        scope.spawn(move || {
            let _running = running;
            let wait = || process::waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT);
            if rustix::io::retry_on_intr(wait).is_ok() {
                let _ = process::kill_process_group(pid, process::Signal::KILL);
            }
        });
        read(stdout)
    });
    Ok((output, child.wait()?))
}
