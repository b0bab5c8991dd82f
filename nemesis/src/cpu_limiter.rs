//! Limits CPU time with signals, like `cpulimit`. It needs no privilege beyond signalling the
//! processes.
//!
//! Each process has a token bucket of CPU time, summed over its threads and refilled every
//! [`PERIOD`]. The process gets SIGSTOP when the bucket is empty and SIGCONT when the balance is
//! positive again. A process can overdraw its bucket between two samples; the excess is deducted
//! from later periods. Unused time does not accumulate. A process that stays below its share is
//! never stopped.
//!
//! The limiter runs until its command file is removed or it receives a termination signal. On exit
//! it resumes the processes, unless another fault keeps them stopped. It reports the last accepted
//! command and the number of stops in a response file.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use labrys_faults::lines::FileError;
use labrys_host::ProcessIdentity;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::time::{ClockId, clock_getcpuclockid};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::files::{answer, read_command};
use crate::poll::machine_us;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CpuLimitCommand {
    /// Sequence number.
    pub serial: u64,
    /// The processes of the node.
    pub processes: Vec<ProcessIdentity>,
    /// The CPU limit of each process, in percent of one CPU.
    pub percent: u32,
    /// Whether another fault has stopped the processes. While this is set, the limiter neither
    /// stops nor resumes them.
    pub is_held: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct CpuLimitAnswer {
    /// Sequence number of the last accepted command.
    pub serial: u64,
    pub percent: u32,
    /// The number of periods in which a process was stopped, or stayed so, summed over the
    /// processes.
    pub stops: u64,
    /// Total CPU time of the processes at the last sample.
    pub used_ms: u64,
    /// Time of that sample, on CLOCK_MONOTONIC.
    pub at_ms: u64,
    pub cpu_limiter: ProcessIdentity,
}

impl CpuLimitAnswer {
    fn measure(&mut self, limited: &[LimitedProcess]) {
        if !limited.is_empty() {
            let used_ns: i128 = limited.iter().map(|limited| limited.used_ns).sum();
            self.used_ms = u64::try_from(used_ns / 1_000_000).unwrap_or(0);
            self.at_ms = machine_us() / 1_000;
        }
    }
}

/// Refill period of the allowance.
const PERIOD: Duration = Duration::from_millis(100);

/// Interval between samples of CPU time.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The command file is read once per this many samples.
const POLLS_PER_READ: u64 = 5;

/// CPU time that a process may still use in this period. Negative after overuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Allowance {
    left_ns: i128,
}

impl Allowance {
    fn share_ns(percent: u32) -> i128 {
        (PERIOD.as_nanos() * u128::from(percent) / 100).cast_signed()
    }

    fn spend(&mut self, used_ns: i128) {
        self.left_ns -= used_ns;
    }

    fn renew(&mut self, percent: u32) {
        let share_ns = Allowance::share_ns(percent);
        self.left_ns = (self.left_ns + share_ns).min(share_ns);
    }

    fn is_spent(self) -> bool {
        self.left_ns <= 0
    }
}

struct LimitedProcess {
    process: ProcessIdentity,
    clock: ClockId,
    used_ns: i128,
    allowance: Allowance,
    /// Whether the limiter, rather than another fault, has stopped it.
    is_stopped: bool,
}

/// Runs the CPU limiter until `command_file` is removed.
///
/// # Errors
/// The command file is malformed, or a process cannot be signalled. The processes are resumed in
/// this case too.
pub fn limit_cpu(command_file: &Path) -> Result<(), FileError> {
    let terminate = catch_termination().map_err(|error| FileError::new(command_file, error))?;
    let mut limited = Vec::new();
    let done = throttle(command_file, &mut limited, &terminate);
    let released = limited.iter_mut().map(LimitedProcess::resume).fold(Ok(()), Result::and);
    done.and(released.map_err(|errno| FileError::new(command_file, errno)))
}

/// Keeps SIGINT, SIGTERM and SIGHUP from ending this process. Returns a flag that they set.
pub(crate) fn catch_termination() -> std::io::Result<Arc<AtomicBool>> {
    let terminate = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&terminate))?;
    }
    Ok(terminate)
}

#[allow(clippy::disallowed_methods, reason = "throttling needs real time")]
fn throttle(
    command_file: &Path,
    limited: &mut Vec<LimitedProcess>,
    terminate: &AtomicBool,
) -> Result<(), FileError> {
    let cpu_limiter = ProcessIdentity::of_this_process();
    let mut status =
        CpuLimitAnswer { serial: 0, percent: 0, stops: 0, used_ms: 0, at_ms: 0, cpu_limiter };
    let mut last: Option<CpuLimitCommand> = None;
    let mut period_ends = Instant::now() + PERIOD;
    for polls in 0_u64.. {
        if terminate.load(Ordering::Relaxed) {
            break;
        }
        if polls.is_multiple_of(POLLS_PER_READ) {
            let Some(command) = read_command::<CpuLimitCommand>(command_file)? else {
                return Ok(());
            };
            if last.as_ref().is_none_or(|last| last.serial != command.serial) {
                // If another fault has stopped the processes, that fault resumes them. A new
                // command resets all allowances.
                let is_stopped = |process| {
                    !command.is_held
                        && limited.iter().any(|old| old.process == process && old.is_stopped)
                };
                let limit =
                    |&process| LimitedProcess::new(process, command.percent, is_stopped(process));
                *limited = command.processes.iter().filter_map(limit).collect();
                status =
                    CpuLimitAnswer { serial: command.serial, percent: command.percent, ..status };
                status.measure(limited);
                last = Some(command);
                answer(command_file, &status)?;
            }
        }
        let Some(command) = &last else { continue };
        let mut stops = 0;
        if Instant::now() >= period_ends {
            period_ends += PERIOD;
            for limited in limited.iter_mut() {
                limited.allowance.renew(command.percent);
                // On a slow machine, one overdraft can keep a process stopped for a whole fault.
                stops += u64::from(limited.is_stopped && limited.allowance.is_spent());
            }
        }
        if !command.is_held {
            stops += update_all(limited).map_err(|errno| FileError::new(command_file, errno))?;
            if stops > 0 {
                status.stops += stops;
                status.measure(limited);
                answer(command_file, &status)?;
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Stops or continues each process as its allowance requires, and returns how many were stopped.
/// Skips processes that have exited.
fn update_all(limited: &mut [LimitedProcess]) -> nix::Result<u64> {
    let mut stops = 0;
    for process in limited {
        match process.update() {
            Ok(was_stopped) => stops += u64::from(was_stopped),
            Err(Errno::ESRCH | Errno::EINVAL) => {}
            Err(errno) => return Err(errno),
        }
    }
    Ok(stops)
}

impl LimitedProcess {
    /// Returns `None` if the process has exited.
    fn new(process: ProcessIdentity, percent: u32, is_stopped: bool) -> Option<LimitedProcess> {
        if !process.exists() {
            return None;
        }
        let clock = clock_getcpuclockid(Pid::from_raw(process.pid)).ok()?;
        let allowance = Allowance { left_ns: Allowance::share_ns(percent) };
        let mut limited = LimitedProcess { process, clock, used_ns: 0, allowance, is_stopped };
        limited.used_ns = limited.now_used_ns().ok()?;
        Some(limited)
    }

    fn now_used_ns(&self) -> nix::Result<i128> {
        let used = self.clock.now()?;
        Ok(i128::from(used.tv_sec()) * 1_000_000_000 + i128::from(used.tv_nsec()))
    }

    /// Stops or resumes the process according to its allowance. Returns whether this call stopped
    /// it.
    fn update(&mut self) -> nix::Result<bool> {
        let now_used_ns = self.now_used_ns()?;
        self.allowance.spend(now_used_ns - self.used_ns);
        self.used_ns = now_used_ns;
        if self.is_stopped == self.allowance.is_spent() {
            return Ok(false);
        }
        if self.is_stopped {
            self.resume()?;
            return Ok(false);
        }
        send(self.process, Signal::SIGSTOP)?;
        self.is_stopped = true;
        Ok(true)
    }

    fn resume(&mut self) -> nix::Result<()> {
        if !std::mem::take(&mut self.is_stopped) {
            return Ok(());
        }
        match send(self.process, Signal::SIGCONT) {
            Err(Errno::ESRCH) => Ok(()),
            done => done,
        }
    }
}

/// Signals a local process. Returns `ESRCH` if it has exited, even if its pid has been reused.
pub(crate) fn send(process: ProcessIdentity, signal: Signal) -> nix::Result<()> {
    if !process.exists() {
        return Err(Errno::ESRCH);
    }
    kill(Pid::from_raw(process.pid), signal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_process_gets_exactly_its_share_in_the_long_run() {
        const POLL_NS: i128 = POLL_INTERVAL.as_nanos().cast_signed();
        let mut allowance = Allowance { left_ns: Allowance::share_ns(5) };
        let mut used_ns = 0;
        let periods = 1_000;
        for _ in 0..periods {
            for _ in 0..PERIOD.as_nanos() / POLL_INTERVAL.as_nanos() {
                if !allowance.is_spent() {
                    used_ns += POLL_NS;
                    allowance.spend(POLL_NS);
                }
            }
            allowance.renew(5);
        }
        let share_ns = periods * Allowance::share_ns(5);
        assert!((share_ns..=share_ns + 2 * POLL_NS).contains(&used_ns), "{used_ns} of {share_ns}");
    }

    #[test]
    fn unused_cpu_time_is_not_kept_and_excess_is_deducted_later() {
        let mut allowance = Allowance { left_ns: Allowance::share_ns(10) };
        allowance.renew(10);
        assert_eq!(allowance.left_ns, 10_000_000);
        allowance.spend(25_000_000);
        allowance.renew(10);
        assert!(allowance.is_spent());
        allowance.renew(10);
        assert_eq!(allowance.left_ns, 5_000_000);
    }
}
