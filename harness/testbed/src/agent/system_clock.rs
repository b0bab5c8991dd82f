//! [`ThisMachine`]: the real system clock, and the services that synchronize it.

use std::io;
use std::process::{Command, Stdio};

use labrys_nemesis::machine_clock::{Machine, Reading};
use nix::libc;
use nix::time::{ClockId, clock_gettime};

/// systemd units that synchronize the clock, under their Debian names and those of other
/// distributions.
const TIME_SERVICES: &[&str] =
    &["chronyd", "chrony", "ntpd", "ntp", "ntpsec", "openntpd", "systemd-timesyncd"];

/// Number of samples per reading. Each sample reads the real-time clock between two reads of the
/// raw monotonic clock. The sample whose two raw reads are closest together is used.
const READINGS: usize = 10;

/// The clock of this machine. Changing it requires `CAP_SYS_TIME`.
pub struct ThisMachine;

impl Machine for ThisMachine {
    fn boot_id(&self) -> io::Result<String> {
        crate::identity::boot_id()
    }

    fn read(&self) -> io::Result<Reading> {
        let mut best: Option<(i64, Reading)> = None;
        for _ in 0..READINGS {
            let before_ns = now_ns(ClockId::CLOCK_MONOTONIC_RAW)?;
            let real_ns = now_ns(ClockId::CLOCK_REALTIME)?;
            let after_ns = now_ns(ClockId::CLOCK_MONOTONIC_RAW)?;
            let apart_ns = after_ns - before_ns;
            if best.is_none_or(|(least, _)| apart_ns < least) {
                best = Some((apart_ns, Reading { real_ns, raw_ns: before_ns + apart_ns / 2 }));
            }
        }
        best.map(|(_, reading)| reading).ok_or_else(|| io::Error::other("the clock was not read"))
    }

    fn shift(&mut self, by_ns: i64) -> io::Result<()> {
        let mut change = adjustment();
        change.modes = libc::ADJ_SETOFFSET | libc::ADJ_NANO;
        // With ADJ_NANO the fraction is in nanoseconds, and never negative.
        change.time.tv_sec = by_ns.div_euclid(1_000_000_000);
        change.time.tv_usec = by_ns.rem_euclid(1_000_000_000);
        adjust(change).map(drop)
    }

    fn tick_us(&self) -> io::Result<i64> {
        adjust(adjustment()).map(|now| now.tick)
    }

    fn set_tick_us(&mut self, tick_us: i64) -> io::Result<()> {
        let mut change = adjustment();
        change.modes = libc::ADJ_TICK;
        change.tick = tick_us;
        adjust(change).map(drop)
    }

    fn time_services(&self) -> io::Result<Vec<String>> {
        // One call, because each takes seconds on a slow machine. It lists a service under its own
        // name only, not under its aliases.
        let mut command = Command::new("systemctl");
        command
            .args(["list-units", "--state=active", "--plain", "--no-legend"])
            .stdin(Stdio::null());
        match command.args(TIME_SERVICES.iter().map(|name| format!("{name}.service"))).output() {
            Ok(output) => {
                let listed = String::from_utf8_lossy(&output.stdout);
                let names = listed
                    .lines()
                    .filter_map(|line| line.split_whitespace().next()?.strip_suffix(".service"));
                Ok(names.map(str::to_owned).collect())
            }
            // Without systemd, no service can be found. If a time service is running anyway, it
            // will correct the clock, and the later check that the fault took effect will fail.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn keep(&mut self, service: &str, runs: bool) -> io::Result<()> {
        let action = if runs { "start" } else { "stop" };
        let mut command = Command::new("systemctl");
        command
            .args([action, service])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        if command.status()?.success() {
            Ok(())
        } else {
            Err(io::Error::other(format!("`systemctl {action} {service}` failed")))
        }
    }
}

fn now_ns(clock: ClockId) -> io::Result<i64> {
    let now = clock_gettime(clock)?;
    Ok(now.tv_sec().saturating_mul(1_000_000_000).saturating_add(now.tv_nsec()))
}

/// Returns a `timex` that changes nothing.
#[allow(unsafe_code, reason = "libc has no other way to make one")]
fn adjustment() -> libc::timex {
    // SAFETY: `timex` consists of integers, so all zeroes is a valid value.
    unsafe { std::mem::zeroed() }
}

/// Calls `adjtimex`, and returns the resulting state.
#[allow(unsafe_code, reason = "neither nix nor rustix has adjtimex")]
fn adjust(mut change: libc::timex) -> io::Result<libc::timex> {
    // SAFETY: the pointer refers to a live local, which the kernel accesses only during the call.
    match unsafe { libc::adjtimex(&raw mut change) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(change),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_raw_clock_advances_and_the_tick_is_in_range() {
        let first = ThisMachine.read().expect("the call succeeds");
        let second = ThisMachine.read().expect("the call succeeds");
        assert!(second.raw_ns > first.raw_ns);
        // This only reads the tick: `modes` is 0.
        assert!((9_000..=11_000).contains(&ThisMachine.tick_us().expect("the call succeeds")));
        assert_eq!(
            ThisMachine.boot_id().expect("the call succeeds"),
            ThisMachine.boot_id().expect("the call succeeds")
        );
    }
}
