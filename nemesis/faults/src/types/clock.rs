//! Faults of clocks.

use std::fmt;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::range::not_in;

/// A change to a node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ClockChange {
    /// The clock runs faster by this percentage, or slower if it is negative.
    DriftPercent(i32),
    /// The clock jumps ahead once, as after a suspend.
    JumpMs(u64),
    /// The wall clock is set back once, as by a time service. On real nodes, only libfaketime can
    /// do that.
    JumpBackMs(u64),
    /// The wall clock is set back, and ahead again when the fault ends.
    BehindMs(u64),
    /// The clock stops.
    Freeze,
}

/// The reference store supports at most 100 times the normal rate.
const DRIFT_PERCENT: RangeInclusive<i32> = -100..=9_900;

/// The longest jump: one leap year.
const MAX_JUMP_MS: u64 = 366 * 24 * HOUR_MS;

/// One hour, in milliseconds.
pub const HOUR_MS: u64 = 3_600_000;

impl ClockChange {
    pub(super) fn out_of_range(self) -> Option<String> {
        match self {
            ClockChange::DriftPercent(0) => Some("drift-percent: 0 is not a drift".to_owned()),
            ClockChange::DriftPercent(percent) => not_in("drift-percent", percent, DRIFT_PERCENT),
            ClockChange::JumpMs(ms) => not_in("jump-ms", ms, 1..=MAX_JUMP_MS),
            ClockChange::JumpBackMs(ms) => not_in("jump-back-ms", ms, 1..=MAX_JUMP_MS),
            ClockChange::BehindMs(ms) => not_in("behind-ms", ms, 1..=MAX_JUMP_MS),
            ClockChange::Freeze => None,
        }
    }

    /// Returns by how much the clock jumps ahead when the fault ends.
    pub fn correction_ms(self) -> i64 {
        if let ClockChange::BehindMs(ms) = self { ms.cast_signed() } else { 0 }
    }

    /// Returns by how much the clock jumps; negative if it is set back.
    pub fn jump_ms(self) -> Option<i64> {
        match self {
            ClockChange::JumpMs(ms) => Some(0_i64.saturating_add_unsigned(ms)),
            ClockChange::JumpBackMs(ms) | ClockChange::BehindMs(ms) => {
                Some(0_i64.saturating_sub_unsigned(ms))
            }
            ClockChange::DriftPercent(_) | ClockChange::Freeze => None,
        }
    }

    /// Returns the deviation from the normal rate.
    pub fn deviation_permille(self) -> i64 {
        match self {
            // A clock cannot run backwards.
            ClockChange::DriftPercent(percent) => (i64::from(percent) * 10).max(-1000),
            ClockChange::Freeze => -1000,
            ClockChange::JumpMs(_) | ClockChange::JumpBackMs(_) | ClockChange::BehindMs(_) => 0,
        }
    }
}

/// Formats a duration in the largest unit that divides it.
fn in_units(ms: u64) -> String {
    match (ms % HOUR_MS, ms % 60_000) {
        (0, _) => format!("{} h", ms / HOUR_MS),
        (_, 0) => format!("{} min", ms / 60_000),
        _ => format!("{ms} ms"),
    }
}

impl fmt::Display for ClockChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClockChange::DriftPercent(percent) => write!(formatter, "{percent:+} %"),
            ClockChange::JumpMs(ms) => write!(formatter, "{ms} ms ahead"),
            ClockChange::JumpBackMs(ms) => write!(formatter, "{} back", in_units(*ms)),
            ClockChange::BehindMs(ms) => write!(formatter, "{} behind", in_units(*ms)),
            ClockChange::Freeze => formatter.write_str("frozen"),
        }
    }
}

/// The largest deviation of the tick that the kernel accepts.
pub const MAX_DRIFT_PERCENT: i32 = 10;

/// Returns why `change` cannot be applied to a machine's own clock, or `None` if it can.
pub fn why_unsupported_by_machine_clock(change: ClockChange) -> Option<String> {
    match change {
        ClockChange::JumpMs(_) => None,
        ClockChange::DriftPercent(percent) if percent.abs() <= MAX_DRIFT_PERCENT => None,
        ClockChange::DriftPercent(_) => Some(format!(
            "a machine's own clock can run {MAX_DRIFT_PERCENT} percent fast or slow at most"
        )),
        ClockChange::JumpBackMs(_) | ClockChange::BehindMs(_) => {
            Some("a machine's own clock cannot be set back".to_owned())
        }
        ClockChange::Freeze => Some("a machine's own clock cannot be frozen".to_owned()),
    }
}
