//! Clock faults for the reference store, which reads clock commands from a file
//! (`labrys-store --clock-file`).
//!
//! `store/server/src/server/clock/injected.rs` defines the protocol. The file holds one command,
//! with a serial number, a rate and the jumps to make. It is replaced atomically. The node responds
//! in `FILE.reading` with the machine's time, and with the time of its lease clock before and after
//! the command.
//!
//! Verification uses those readings, not the command file. A jump must have exactly the requested
//! size, and the drift over at least [`MEASUREMENT_NS`] must match the rate to a microsecond. Both
//! checks are arithmetic on the responses and do not depend on timing.

use std::collections::BTreeMap;
use std::path::Path;

use labrys_host::ProcessState;
use serde::{Deserialize, Serialize};

use super::control::{DaemonClock, Measurement};
use super::rate::NORMAL_PERMILLE;
use crate::files::{read_json, with_suffix};
use crate::inject::injector::{Node, StepError, StepResult};

/// Minimum time over which a rate is measured. The smallest drift, 1 %, amounts to 100 µs over that
/// time.
const MEASUREMENT_NS: u64 = 10_000_000;

/// Tolerance: the node rounds down to nanoseconds twice.
const PRECISION_NS: i128 = 1_000;

/// The content of the clock file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ClockCommand {
    serial: u64,
    rate_permille: u64,
    jumps_ms: BTreeMap<u64, u64>,
}

/// The node's response.
#[derive(Clone, Copy, Deserialize)]
struct Reading {
    serial: u64,
    machine_ns: u64,
    before_ns: u64,
    after_ns: u64,
    #[serde(default)]
    is_first: bool,
}

impl Reading {
    /// Returns the offset of a clock value from the machine's time in this reading.
    fn offset_ns(&self, clock_ns: u64) -> i64 {
        i64::try_from(i128::from(clock_ns) - i128::from(self.machine_ns)).unwrap_or(i64::MAX)
    }
}

pub(super) struct Clock<'a> {
    pub node: &'a Node<'a>,
    pub file: &'a Path,
}

impl DaemonClock for Clock<'_> {
    fn is_read(&self) -> Result<bool, StepError> {
        // No check is needed here: the node's responses show whether it reads the file.
        Ok(true)
    }

    fn set(&self, rate_permille: u64, jump_ms: Option<i64>) -> StepResult {
        let mut jumps_ms = self.command()?.jumps_ms;
        jumps_ms.remove(&self.node.fault_id());
        if let Some(ms) = jump_ms {
            let ms =
                u64::try_from(ms).map_err(|_| "its clock is monotonic, and cannot be set back")?;
            jumps_ms.insert(self.node.fault_id(), ms);
        }
        self.send(rate_permille, jumps_ms)
    }

    fn check(&self, rate_permille: u64) -> StepResult {
        let command = self.command()?;
        if command.rate_permille != rate_permille
            || command.jumps_ms.contains_key(&self.node.fault_id())
        {
            return Err("the clock file still has this fault's command".into());
        }
        Ok(())
    }

    fn jumped(&self, by_ms: i64) -> Result<Option<Measurement>, StepError> {
        // A starting process ignores the jumps in its first command: it assumes that they were
        // meant for an earlier process.
        let Some(reading) = self.answer()?.filter(|reading| !reading.is_first) else {
            return Ok(None);
        };
        let jumped_ns = reading.after_ns.saturating_sub(reading.before_ns);
        if jumped_ns != by_ms.unsigned_abs().saturating_mul(1_000_000) {
            return Err(format!("its clock jumped by {jumped_ns} ns instead of {by_ms} ms").into());
        }
        let from_ns = reading.offset_ns(reading.before_ns);
        let to_ns = reading.offset_ns(reading.after_ns);
        Ok(Some(Measurement { from_ns, to_ns, within_ns: 0 }))
    }

    fn watch(&self, rate_permille: u64) -> Result<Option<Measurement>, StepError> {
        let Some(mut first) = self.answer()? else { return Ok(None) };
        let watched = self.node.run.timeouts.wait_for(|| {
            let command = self.command()?;
            self.send(command.rate_permille, command.jumps_ms)?;
            let Some(later) = self.answer()? else { return Ok(Some(None)) };
            if later.machine_ns < first.machine_ns {
                // The daemon has restarted, which resets its time base.
                first = later;
            }
            let is_enough = later.machine_ns - first.machine_ns >= MEASUREMENT_NS;
            Ok::<_, StepError>(is_enough.then_some(Some(later)))
        })?;
        let Some(later) = watched.ok_or("timed out measuring the clock's rate")? else {
            return Ok(None);
        };
        let within_ns = later.machine_ns - first.machine_ns;
        let gained_ns = i128::from(later.before_ns) - i128::from(first.after_ns);
        let error_ns = gained_ns - i128::from(within_ns) * i128::from(rate_permille) / 1000;
        if error_ns.abs() > PRECISION_NS {
            let detail = format!(
                "its clock gained {gained_ns} ns in {within_ns} ns, which is not {rate_permille} \
                 thousandths of that"
            );
            return Err(detail.into());
        }
        let from_ns = first.offset_ns(first.after_ns);
        let to_ns = later.offset_ns(later.after_ns);
        Ok(Some(Measurement { from_ns, to_ns, within_ns }))
    }
}

impl Clock<'_> {
    /// Reads the current command. A missing or malformed file means an unmodified clock.
    fn command(&self) -> Result<ClockCommand, StepError> {
        let none =
            ClockCommand { serial: 0, rate_permille: NORMAL_PERMILLE, jumps_ms: BTreeMap::new() };
        Ok(read_json(self.node.host, self.file)?.unwrap_or(none))
    }

    /// Writes a new command with the next serial number.
    fn send(&self, rate_permille: u64, jumps_ms: BTreeMap<u64, u64>) -> StepResult {
        let command = ClockCommand { serial: self.command()?.serial + 1, rate_permille, jumps_ms };
        Ok(self.node.host.write_file(self.file, &serde_json::to_vec(&command)?)?)
    }

    /// Waits for the response to the current command; `None` if the daemon is not running.
    fn answer(&self) -> Result<Option<Reading>, StepError> {
        let serial = self.command()?.serial;
        let file = with_suffix(self.file, ".reading");
        // `Some(None)`: the daemon is not running.
        let waited = self.node.run.timeouts.wait_for(|| {
            let reading: Option<Reading> = read_json(self.node.host, &file)?;
            if let Some(reading) = reading.filter(|reading| reading.serial == serial) {
                return Ok(Some(Some(reading)));
            }
            let runs = matches!(self.node.live_daemon()?, Some((_, ProcessState::Running)));
            Ok::<_, StepError>((!runs).then_some(None))
        })?;
        let waited_ms = self.node.run.timeouts.settle_ms;
        Ok(waited
            .ok_or_else(|| format!("the daemon did not report its clock within {waited_ms} ms"))?)
    }
}
