//! The clock of the reference store, which takes commands from a file (`labrys-store --clock-file`).
//!
//! `store/server/src/server/clock/injected.rs` is where the protocol is told; in short: a *command*
//! in the file has a serial number, a rate and jumps; the node answers each in `FILE.reading` with what its clock, the very one
//! that its leases hang on, and the machine's read at that moment, before the command and after it. A command is replaced as a
//! whole, by a rename.
//!
//! What is verified is what the node's clock did, not what the file says: that a jump took it ahead by just so much at one
//! moment, and that between two moments at least [`WATCHED_NS`] apart it gained what its rate says, to a microsecond. Both are
//! arithmetic on the node's answers; nothing depends on when they were asked for.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{DaemonClock, RIGHT_PERMILLE, Watched};
use crate::faults::injector::{Done, Node, Problem};
use crate::files::{beside, read_json};
use crate::host::ProcessState;

/// Over so long, in the machine's time, is a rate watched: the slightest drift, of a percent, is a hundred microseconds then.
const WATCHED_NS: u64 = 10_000_000;

/// Rounding: the node counts in nanoseconds and rounds down twice.
const PRECISION_NS: i128 = 1_000;

/// What a file says: see the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ClockCommand {
    serial: u64,
    rate_permille: u64,
    jumps_ms: BTreeMap<u64, u64>,
}

/// What a node answers: see the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Reading {
    serial: u64,
    rate_permille: u64,
    machine_ns: u64,
    before_ns: u64,
    after_ns: u64,
    #[serde(default)]
    is_first: bool,
}

impl Reading {
    /// How far a reading of the clock at this moment is ahead of the machine's.
    fn offset_ns(&self, clock_ns: u64) -> i64 {
        i64::try_from(i128::from(clock_ns) - i128::from(self.machine_ns)).unwrap_or(i64::MAX)
    }
}

pub(super) struct Clock<'a> {
    pub node: &'a Node<'a>,
    pub file: &'a Path,
}

impl DaemonClock for Clock<'_> {
    fn is_read(&self) -> Result<bool, Problem> {
        // Its answers tell.
        Ok(true)
    }

    fn set(&self, rate_permille: u64, jump_ms: Option<u64>) -> Done {
        let mut jumps_ms = self.command()?.jumps_ms;
        jumps_ms.remove(&self.node.fault_id());
        jumps_ms.extend(jump_ms.map(|ms| (self.node.fault_id(), ms)));
        self.give(rate_permille, jumps_ms)
    }

    fn check(&self, rate_permille: u64) -> Done {
        let command = self.command()?;
        if command.rate_permille != rate_permille || command.jumps_ms.contains_key(&self.node.fault_id()) {
            return Err("the command that its clock has is still that of the fault".into());
        }
        Ok(())
    }

    fn jumped(&self, by_ms: u64) -> Result<Option<Watched>, Problem> {
        // One that was requested while the process began, which takes the jumps of its first command for its predecessors', is not made.
        let Some(taken) = self.answer()?.filter(|taken| !taken.is_first) else { return Ok(None) };
        let jumped_ns = taken.after_ns.saturating_sub(taken.before_ns);
        if jumped_ns != by_ms.saturating_mul(1_000_000) {
            return Err(format!("its clock jumped by {jumped_ns} ns instead of {by_ms} ms").into());
        }
        let (from_ns, to_ns) = (taken.offset_ns(taken.before_ns), taken.offset_ns(taken.after_ns));
        Ok(Some(Watched { from_ns, to_ns, within_ns: 0 }))
    }

    fn watch(&self, rate_permille: u64) -> Result<Option<Watched>, Problem> {
        let Some(mut first) = self.answer()? else { return Ok(None) };
        let watched = self.node.engine.patience.wait_for(|| {
            let command = self.command()?;
            self.give(command.rate_permille, command.jumps_ms)?;
            let Some(later) = self.answer()? else { return Ok(Some(None)) };
            if later.machine_ns < first.machine_ns {
                // Another process, which has just begun to count.
                first = later;
            }
            let is_enough = later.machine_ns - first.machine_ns >= WATCHED_NS;
            Ok::<_, Problem>(is_enough.then_some(Some(later)))
        })?;
        let Some(later) = watched.ok_or("its clock could not be watched")? else { return Ok(None) };
        let within_ns = later.machine_ns - first.machine_ns;
        let gained_ns = i128::from(later.before_ns) - i128::from(first.after_ns);
        let error_ns = gained_ns - i128::from(within_ns) * i128::from(rate_permille) / 1000;
        if error_ns.abs() > PRECISION_NS {
            let detail = format!(
                "its clock gained {gained_ns} ns in {within_ns} ns, which is not {rate_permille} thousandths of that"
            );
            return Err(detail.into());
        }
        let (from_ns, to_ns) = (first.offset_ns(first.after_ns), later.offset_ns(later.after_ns));
        Ok(Some(Watched { from_ns, to_ns, within_ns }))
    }
}

impl Clock<'_> {
    /// The command that it has; the one for a clock that is right if it has none, or one that makes no sense.
    fn command(&self) -> Result<ClockCommand, Problem> {
        let none = ClockCommand { serial: 0, rate_permille: RIGHT_PERMILLE, jumps_ms: BTreeMap::new() };
        Ok(read_json(self.node.host, self.file)?.unwrap_or(none))
    }

    /// Gives another one, under a new number.
    fn give(&self, rate_permille: u64, jumps_ms: BTreeMap<u64, u64>) -> Done {
        let command = ClockCommand { serial: self.command()?.serial + 1, rate_permille, jumps_ms };
        Ok(self.node.host.write_file(self.file, &serde_json::to_vec(&command)?)?)
    }

    /// The answer to the command that it has; `None` if there is nobody who could give one.
    fn answer(&self) -> Result<Option<Reading>, Problem> {
        let (serial, file) = (self.command()?.serial, beside(self.file, ".reading"));
        // `Some(None)`: nobody will answer.
        let waited = self.node.engine.patience.wait_for(|| {
            let reading: Option<Reading> = read_json(self.node.host, &file)?;
            if let Some(reading) = reading.filter(|reading| reading.serial == serial) {
                return Ok(Some(Some(reading)));
            }
            let runs = matches!(self.node.living()?, Some((_, ProcessState::Running)));
            Ok::<_, Problem>((!runs).then_some(None))
        })?;
        let waited_ms = self.node.engine.patience.settle_ms;
        Ok(waited.ok_or_else(|| format!("it has not reported its clock reading within {waited_ms} ms"))?)
    }
}
