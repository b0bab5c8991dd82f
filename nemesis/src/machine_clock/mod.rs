//! Shifts, drifts and restores a machine's real clock.
//!
//! This is for systems without a controllable clock of their own, and only on dedicated machines
//! (`real-clock = true` in `hosts.toml`). Changes are made by a command that runs on the machine
//! ([`execute`]), so that `labrys heal` can run the same command.
//!
//! Before any change, a state file is written to the node's directory. It records the clock's
//! offset from `CLOCK_MONOTONIC_RAW`, the tick length, and the time services (such as chrony) that
//! are running. Those services are then stopped. The raw clock is the reference because, unlike
//! `CLOCK_MONOTONIC`, neither we nor NTP adjust it. Restoring needs only that file and is
//! idempotent. The raw clock itself drifts by milliseconds per minute, which the time services
//! correct afterwards.
//!
//! A drift changes the tick length of `adjtimex(2)`, which is nominally 10 000 µs, by 100 µs per
//! percent of drift, up to 10 %. A jump uses `ADJ_SETOFFSET`.
//!
//! Only the test on virtual machines changes a real clock; the others use a fake [`Machine`].

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use labrys_faults::types::MAX_DRIFT_PERCENT;
use serde::{Deserialize, Serialize};

/// Tolerance of a restored clock.
const RESTORE_TOLERANCE_NS: i64 = 10_000_000;

/// Simultaneous readings of two clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    /// `CLOCK_REALTIME`, in nanoseconds.
    pub real_ns: i64,
    /// `CLOCK_MONOTONIC_RAW`, in nanoseconds.
    pub raw_ns: i64,
}

impl Reading {
    fn offset_ns(self) -> i64 {
        self.real_ns.saturating_sub(self.raw_ns)
    }
}

/// A machine's clock and time services.
pub trait Machine {
    /// Returns an identifier of the current boot.
    fn boot_id(&self) -> io::Result<String>;
    /// Reads both clocks.
    fn read(&self) -> io::Result<Reading>;
    /// Adds an offset to the real-time clock.
    fn shift(&mut self, by_ns: i64) -> io::Result<()>;
    /// Returns the tick length; nominally 10 000 µs.
    fn tick_us(&self) -> io::Result<i64>;
    /// Sets the tick length.
    fn set_tick_us(&mut self, tick_us: i64) -> io::Result<()>;
    /// Returns the names of the time services that are running.
    fn time_services(&self) -> io::Result<Vec<String>>;
    /// Starts or stops a time service.
    fn keep(&mut self, service: &str, runs: bool) -> io::Result<()>;
}

/// The desired state of a clock: the combination of a node's active faults.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockCommand {
    /// The sum of the jumps.
    pub ahead_ms: u64,
    /// The drift; positive is faster.
    pub drift_percent: i32,
}

/// A reading of the clock, with its injected offset.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ClockStatus {
    #[serde(flatten)]
    pub reading: Reading,
    /// The injected offset; `None` if no fault is active.
    pub off_ns: Option<i64>,
}

/// The state needed to restore the clock.
#[derive(Serialize, Deserialize)]
struct SavedState {
    boot_id: String,
    offset_ns: i64,
    tick_us: i64,
    stopped: Vec<String>,
    /// The sum of the jumps so far.
    ahead_ms: u64,
}

fn state_file(directory: &Path) -> PathBuf {
    directory.join("machine-clock.json")
}

/// Reads the state file; `None` if no fault is active.
fn read_state(directory: &Path) -> io::Result<Option<SavedState>> {
    match std::fs::read(state_file(directory)) {
        Ok(text) => Ok(Some(serde_json::from_slice(&text)?)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Writes the state file atomically and durably.
fn write_state(directory: &Path, state: &SavedState) -> io::Result<()> {
    let temporary = directory.join("machine-clock.json.draft");
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(state)?)?;
    file.sync_all()?;
    std::fs::rename(&temporary, state_file(directory))?;
    File::open(directory)?.sync_all()
}

/// Applies a command, and returns readings from just before and after. If any step fails, the clock
/// can still be restored.
fn hold(
    directory: &Path,
    machine: &mut dyn Machine,
    command: ClockCommand,
) -> io::Result<(ClockStatus, ClockStatus)> {
    if command.drift_percent.abs() > MAX_DRIFT_PERCENT {
        let detail =
            format!("a machine's clock can run {MAX_DRIFT_PERCENT} percent fast or slow at most");
        return Err(io::Error::new(ErrorKind::InvalidInput, detail));
    }
    let mut state = match read_state(directory)? {
        Some(state) => state,
        None => {
            let state = SavedState {
                boot_id: machine.boot_id()?,
                offset_ns: machine.read()?.offset_ns(),
                tick_us: machine.tick_us()?,
                stopped: machine.time_services()?,
                ahead_ms: 0,
            };
            write_state(directory, &state)?;
            state
        }
    };
    if state.boot_id != machine.boot_id()? {
        return Err(io::Error::other(
            "the machine was restarted since its clock was moved: heal it first",
        ));
    }
    // Stop the time services on every call, because something may have restarted one.
    for service in &state.stopped {
        machine.keep(service, false)?;
    }
    let before = read_status(machine, Some(&state))?;
    if command.ahead_ms != state.ahead_ms {
        let by_ms = i128::from(command.ahead_ms) - i128::from(state.ahead_ms);
        machine.shift(i64::try_from(by_ms * 1_000_000).map_err(io::Error::other)?)?;
        state.ahead_ms = command.ahead_ms;
        write_state(directory, &state)?;
    }
    let original_tick_us = state.tick_us;
    machine.set_tick_us(
        original_tick_us + original_tick_us * i64::from(command.drift_percent) / 100,
    )?;
    Ok((before, read_status(machine, Some(&state))?))
}

fn read_status(machine: &dyn Machine, state: Option<&SavedState>) -> io::Result<ClockStatus> {
    let reading = machine.read()?;
    Ok(ClockStatus {
        reading,
        off_ns: state.map(|state| reading.offset_ns().saturating_sub(state.offset_ns)),
    })
}

/// Restores the clock from the directory's state file, removes the file, and returns the offset
/// that was corrected, in nanoseconds. Without a state file, does nothing and returns `None`.
/// Idempotent.
///
/// # Errors
/// A system call failed, or the clock is still off. The state file is kept.
pub fn restore(directory: &Path, machine: &mut dyn Machine) -> io::Result<Option<i64>> {
    let Some(state) = read_state(directory)? else { return Ok(None) };
    let mut was_off_ns = 0;
    // A reboot has already reset the clock and its tick.
    if machine.boot_id()? == state.boot_id {
        machine.set_tick_us(state.tick_us)?;
        was_off_ns = machine.read()?.offset_ns().saturating_sub(state.offset_ns);
        machine.shift(was_off_ns.saturating_neg())?;
        let still_off_ns = machine.read()?.offset_ns().saturating_sub(state.offset_ns);
        if still_off_ns.abs() > RESTORE_TOLERANCE_NS || machine.tick_us()? != state.tick_us {
            return Err(io::Error::other(format!(
                "after restoring it, the machine's clock is still off by {still_off_ns} ns, with \
                 a tick of {} us",
                machine.tick_us()?
            )));
        }
    }
    for service in &state.stopped {
        machine.keep(service, true)?;
    }
    std::fs::remove_file(state_file(directory))?;
    Ok(Some(was_off_ns))
}

/// Executes `hold AHEAD_MS DRIFT_PERCENT`, `read` or `restore`, and returns the result as JSON.
pub fn execute(
    directory: &Path,
    machine: &mut dyn Machine,
    arguments: &[String],
) -> io::Result<String> {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let unknown =
        || io::Error::new(ErrorKind::InvalidInput, format!("unknown command {arguments:?}"));
    let answer = match arguments[..] {
        ["hold", ahead_ms, drift_percent] => {
            let ahead_ms = ahead_ms.parse().map_err(|_| unknown())?;
            let drift_percent = drift_percent.parse().map_err(|_| unknown())?;
            serde_json::to_string(&hold(
                directory,
                machine,
                ClockCommand { ahead_ms, drift_percent },
            )?)
        }
        ["read"] => serde_json::to_string(&read_status(machine, read_state(directory)?.as_ref())?),
        ["restore"] => serde_json::to_string(&restore(directory, machine)?),
        _ => return Err(unknown()),
    };
    Ok(answer?)
}

#[cfg(test)]
pub(crate) mod fake;
#[cfg(test)]
mod tests;
