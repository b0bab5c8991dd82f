//! Limits the CPU time of a process by signals, as the program `cpulimit` does: it takes no
//! privilege but that of signalling it.
//!
//! In every [`PERIOD`] the process is given its share, as time on a processor, all its threads together. It is stopped (SIGSTOP) when it
//! has used that up, and continued (SIGCONT) when it is given more than it owes: what it used beyond its share, because nobody looks
//! without a pause, it has less of in the next periods. What it does not use is not kept for later. One that uses less than its share is never
//! stopped.
//!
//! It lives as long as the file with its commands, or until it is asked to end by a signal, and leaves the process running when
//! it ends, unless another fault holds it. It tells what it does in another file: which command it has taken, and how often it
//! has stopped the process.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::time::{ClockId, clock_getcpuclockid};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::files::{answer, take_command};
use crate::host::ProcessIdentity;
use crate::lines::FileError;
use crate::poll::machine_us;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CpuLimitCommand {
    /// Higher than that of the command before.
    pub serial: u64,
    /// The processes of the node.
    pub processes: Vec<ProcessIdentity>,
    /// The share of a CPU for each of them, in percent.
    pub percent: u32,
    /// Another fault has stopped it: the limiter must not continue it.
    pub is_held: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct CpuLimitAnswer {
    /// The command that it has taken.
    pub serial: u64,
    pub percent: u32,
    pub stops: u64,
    /// What the process has had of a processor since it was started, when it was looked at last.
    pub used_ms: u64,
    /// When that was, by CLOCK_MONOTONIC.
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

/// In each such time the process has its share.
const PERIOD: Duration = Duration::from_millis(100);

/// How often it is looked at.
const NAP: Duration = Duration::from_millis(2);

/// The commands are looked at so often, in naps.
const NAPS_BETWEEN_READS: u64 = 5;

/// The share of a process: what it may still use, in nanoseconds; below 0 it owes.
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
    /// By this process; `false` if somebody else holds it.
    is_stopped: bool,
}

/// Keeps a process from running for more than its share until the file with its commands is gone.
///
/// # Errors
/// The commands make no sense, or the process cannot be signalled. It is left running then as well.
pub fn limit_cpu(command_file: &Path) -> Result<(), FileError> {
    let is_asked_to_end = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM, signal_hook::consts::SIGHUP] {
        let registered = signal_hook::flag::register(signal, Arc::clone(&is_asked_to_end));
        registered.map_err(|error| FileError::new(command_file, error))?;
    }
    let mut limited = Vec::new();
    let done = limit_until_the_end(command_file, &mut limited, &is_asked_to_end);
    let released = limited.iter_mut().map(LimitedProcess::go_on).fold(Ok(()), Result::and);
    done.and(released.map_err(|errno| FileError::new(command_file, errno)))
}

fn limit_until_the_end(
    command_file: &Path,
    limited: &mut Vec<LimitedProcess>,
    is_asked_to_end: &AtomicBool,
) -> Result<(), FileError> {
    let cpu_limiter = this_process();
    let mut taken = CpuLimitAnswer { serial: 0, percent: 0, stops: 0, used_ms: 0, at_ms: 0, cpu_limiter };
    let mut last: Option<CpuLimitCommand> = None;
    let mut period_ends = now() + PERIOD;
    for naps in 0_u64.. {
        if is_asked_to_end.load(Ordering::Relaxed) {
            break;
        }
        if naps.is_multiple_of(NAPS_BETWEEN_READS) {
            let Some(command) = take_command::<CpuLimitCommand>(command_file)? else { return Ok(()) };
            if last.as_ref().is_none_or(|last| last.serial != command.serial) {
                // Whoever holds it has stopped it, and continues it. What it used meanwhile was nobody's business.
                let is_stopped = |process| {
                    !command.is_held && limited.iter().any(|old| old.process == process && old.is_stopped)
                };
                let limit = |&process| LimitedProcess::new(process, command.percent, is_stopped(process));
                *limited = command.processes.iter().filter_map(limit).collect();
                taken = CpuLimitAnswer { serial: command.serial, percent: command.percent, ..taken };
                taken.measure(limited);
                last = Some(command);
                answer(command_file, &taken)?;
            }
        }
        let Some(command) = &last else { continue };
        if now() >= period_ends {
            period_ends += PERIOD;
            for limited in limited.iter_mut() {
                limited.allowance.renew(command.percent);
            }
        }
        if !command.is_held {
            let stops = update_all(limited).map_err(|errno| FileError::new(command_file, errno))?;
            if stops > 0 {
                taken.stops += stops;
                taken.measure(limited);
                answer(command_file, &taken)?;
            }
        }
        nap();
    }
    Ok(())
}

/// Stops or continues each process as its allowance requires, and returns how many were stopped. Skips processes that have exited.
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
    /// `None` if it is gone.
    fn new(process: ProcessIdentity, percent: u32, is_stopped: bool) -> Option<LimitedProcess> {
        if start_ticks(process.pid)? != process.start_ticks {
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

    /// Stops it if it has used up its share, and continues it if it has one again; whether it was stopped.
    fn update(&mut self) -> nix::Result<bool> {
        let now_used_ns = self.now_used_ns()?;
        self.allowance.spend(now_used_ns - self.used_ns);
        self.used_ns = now_used_ns;
        if self.is_stopped == self.allowance.is_spent() {
            return Ok(false);
        }
        if self.is_stopped {
            self.go_on()?;
            return Ok(false);
        }
        send(self.process, Signal::SIGSTOP)?;
        self.is_stopped = true;
        Ok(true)
    }

    fn go_on(&mut self) -> nix::Result<()> {
        if !std::mem::take(&mut self.is_stopped) {
            return Ok(());
        }
        match send(self.process, Signal::SIGCONT) {
            Err(Errno::ESRCH) => Ok(()),
            done => done,
        }
    }
}

/// Sends a signal to a process of this machine; `ESRCH` if it is gone, though another one may have its number by now.
pub(crate) fn send(process: ProcessIdentity, signal: Signal) -> nix::Result<()> {
    if start_ticks(process.pid) != Some(process.start_ticks) {
        return Err(Errno::ESRCH);
    }
    kill(Pid::from_raw(process.pid), signal)
}

pub(crate) fn this_process() -> ProcessIdentity {
    let pid = std::process::id().cast_signed();
    ProcessIdentity { pid, start_ticks: start_ticks(pid).unwrap_or(0) }
}

/// Field 22 of `/proc/PID/stat`.
fn start_ticks(pid: i32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(19)?.parse().ok()
}

#[allow(clippy::disallowed_methods, reason = "keeping others from running is a matter of real time")]
fn now() -> Instant {
    Instant::now()
}

#[allow(clippy::disallowed_methods, reason = "keeping others from running is a matter of real time")]
fn nap() {
    std::thread::sleep(NAP);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_process_gets_exactly_its_share_in_the_long_run() {
        const NAP_NS: i128 = NAP.as_nanos().cast_signed();
        let mut allowance = Allowance { left_ns: Allowance::share_ns(5) };
        let (mut used_ns, periods) = (0, 1_000);
        for _ in 0..periods {
            for _ in 0..PERIOD.as_nanos() / NAP.as_nanos() {
                if !allowance.is_spent() {
                    used_ns += NAP_NS;
                    allowance.spend(NAP_NS);
                }
            }
            allowance.renew(5);
        }
        let share_ns = periods * Allowance::share_ns(5);
        assert!((share_ns..=share_ns + 2 * NAP_NS).contains(&used_ns), "{used_ns} of {share_ns}");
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
