//! Clock faults, through one of three mechanisms: the reference store's clock file ([`file`]), libfaketime ([`faketime`]), or the
//! machine's own clock ([`machine`]).
//!
//! When faults overlap on a node, the largest deviation from the normal rate wins, so the rate is a function of the set of active
//! faults. With the first two mechanisms, the clock never steps back: undoing a drift restores the rate but keeps the offset that has
//! built up, and undoing a jump only removes the record of that jump from the clock file.
//!
//! A dead or paused process reads no clock, so the fault has no effect on it yet. In that case only the clock file is verified; the
//! file takes effect when the process runs again.

mod faketime;
mod file;
mod machine;

use std::fmt;
use std::ops::RangeInclusive;

use labrys_seed::Rng;
use rand::Rng as _;
use serde::{Deserialize, Serialize};

use super::injector::{Injector, Node, StepError, StepResult};
use super::{Fault, Nodes, not_in};
use crate::evidence::Effect;
use crate::faketime::ClockMechanism;
use crate::kinds::{KindSpec, TargetChooser};
use crate::sequences::{partitioned_slow_clock, strobe};
use crate::target::Target;

pub use self::machine::why_unsupported_by_machine_clock;

/// A change to a node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClockChange {
    /// The clock runs faster by this percentage, or slower if it is negative.
    DriftPercent(i32),
    /// The clock jumps ahead once, as after a suspend.
    JumpMs(u64),
    /// The clock stops.
    Freeze,
}

/// The reference store supports at most 100 times the normal rate.
const DRIFT_PERCENT: RangeInclusive<i32> = -100..=9_900;
/// The longest jump: one leap year.
const MAX_JUMP_MS: u64 = 366 * 24 * HOUR_MS;
const HOUR_MS: u64 = 3_600_000;

impl ClockChange {
    pub(super) fn out_of_range(self) -> Option<String> {
        match self {
            ClockChange::DriftPercent(0) => Some("drift-percent: 0 is not a drift".to_owned()),
            ClockChange::DriftPercent(percent) => not_in("drift-percent", percent, DRIFT_PERCENT),
            ClockChange::JumpMs(ms) => not_in("jump-ms", ms, 1..=MAX_JUMP_MS),
            ClockChange::Freeze => None,
        }
    }

    fn jump_ms(self) -> Option<u64> {
        match self {
            ClockChange::JumpMs(ms) => Some(ms),
            ClockChange::DriftPercent(_) | ClockChange::Freeze => None,
        }
    }

    /// Returns the deviation from the normal rate.
    fn deviation_permille(self) -> i64 {
        match self {
            // A clock cannot run backwards.
            ClockChange::DriftPercent(percent) => (i64::from(percent) * 10).max(-1000),
            ClockChange::Freeze => -1000,
            ClockChange::JumpMs(_) => 0,
        }
    }
}

impl fmt::Display for ClockChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClockChange::DriftPercent(percent) => write!(formatter, "{percent:+} %"),
            ClockChange::JumpMs(ms) => write!(formatter, "{ms} ms ahead"),
            ClockChange::Freeze => formatter.write_str("frozen"),
        }
    }
}

pub(super) const KINDS: &[KindSpec] = &[
    KindSpec::new("clock", "clock rates differ by less than 10 %", any_clock),
    KindSpec::new("clock-jump", "clocks jump ahead by up to 5 s, which breaks leases", |rng, chooser| {
        clock_jump(50..=5_000, rng, chooser)
    }),
    KindSpec::new(
        "clock-jump-hours",
        "clocks jump ahead by one to three hours, which breaks leases and ends sessions: even a correct store may fail",
        |rng, chooser| clock_jump(HOUR_MS..=3 * HOUR_MS, rng, chooser),
    )
    .with_stream("clock-leap"),
    KindSpec::new(
        "clock-skew",
        "the leader's clock runs at half its speed or less, which breaks leases",
        |rng, chooser| {
            let change = ClockChange::DriftPercent(-rng.random_range(50..=90));
            Some(Fault::Clock { target: chooser.or(Target::Leader), change })
        },
    ),
    KindSpec::sequence(
        "clock-strobe",
        "clocks alternate between very fast and very slow, which breaks leases",
        strobe,
    ),
    KindSpec::sequence(
        "clock-partitioned",
        "the leader is cut off while its clock has almost stopped, which breaks leases",
        partitioned_slow_clock,
    ),
];

/// Plans a small drift, which a correct store with leases must tolerate: any two clock rates differ by less than 10 %.
fn any_clock(rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let target = chooser.any(rng)?;
    let percent = rng.random_range(1..=4);
    let change = ClockChange::DriftPercent(if rng.random() { percent } else { -percent });
    Some(Fault::Clock { target, change })
}

fn clock_jump(by_ms: RangeInclusive<u64>, rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let target = chooser.any(rng)?;
    Some(Fault::Clock { target, change: ClockChange::JumpMs(rng.random_range(by_ms)) })
}

/// Controls and observes a daemon's clock.
trait DaemonClock {
    /// Returns whether a running process reads this clock. Fails if the daemon is alive but does not use this clock.
    fn is_read(&self) -> Result<bool, StepError>;
    /// Sets the rate, and adds or removes this fault's jump.
    fn set(&self, rate_permille: u64, jump_ms: Option<u64>) -> StepResult;
    /// Verifies that the clock is configured with this rate and without this fault's jump.
    fn check(&self, rate_permille: u64) -> StepResult;
    /// Verifies this fault's jump. Returns `None` if no process reads the clock.
    fn jumped(&self, by_ms: u64) -> Result<Option<Measurement>, StepError>;
    /// Measures and verifies the rate. Returns `None` if no process reads the clock, or if the machine is too busy to measure it.
    fn watch(&self, rate_permille: u64) -> Result<Option<Measurement>, StepError>;
}

/// A clock's offset at two moments, and the time between them.
struct Measurement {
    from_ns: i64,
    to_ns: i64,
    within_ns: u64,
}

const NORMAL_PERMILLE: u64 = 1000;

fn clock_of<'a>(node: &'a Node<'_>) -> Result<Box<dyn DaemonClock + 'a>, StepError> {
    match &node.daemon()?.clock {
        Some(ClockMechanism::File(file)) => Ok(Box::new(file::Clock { node, file })),
        Some(ClockMechanism::Libfaketime(libfaketime)) => Ok(Box::new(faketime::Clock { node, libfaketime })),
        None => Err("the daemon was not started with a controllable clock".into()),
    }
}

/// Selects the injector for a node's clock.
pub(super) fn injector_of(node: &Node<'_>) -> &'static dyn Injector {
    if node.engine.programs.clock.is_empty() { &Clock } else { &machine::MachineClock }
}

struct Clock;

impl Injector for Clock {
    fn check(&self, node: &Node<'_>) -> StepResult {
        clock_of(node).map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let (clock, change) = (clock_of(node)?, change(&node.fault.resolved));
        // Fail before changing a clock that the daemon would ignore.
        clock.is_read()?;
        clock.set(rate_permille(node, change), change.and_then(ClockChange::jump_ms))
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        let (clock, Some(change)) = (clock_of(node)?, change(&node.fault.resolved)) else {
            return Ok(());
        };
        let expected = rate_permille(node, Some(change));
        let watched = match change.jump_ms() {
            Some(by_ms) => clock.jumped(by_ms)?,
            None => clock.watch(expected)?,
        };
        let is_read = clock.is_read()?;
        let Some(Measurement { from_ns, to_ns, within_ns }) = watched.filter(|_| is_read) else {
            node.record(Effect::ClockUnread);
            return Ok(());
        };
        let own = NORMAL_PERMILLE.saturating_add_signed(change.deviation_permille());
        node.record(if change.jump_ms().is_none() && own != expected {
            // Another fault has a larger deviation, so this one has no effect.
            Effect::ClockStillWrong { offset_us: to_ns / 1_000 }
        } else {
            let from_us = from_ns / 1_000;
            // Round the difference, not each offset, so that a jump keeps its exact size.
            let to_us = from_us.saturating_add(to_ns.saturating_sub(from_ns) / 1_000);
            Effect::ClockWrong { from_us, to_us, within_us: within_ns / 1_000 }
        });
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        clock_of(node)?.set(rate_permille(node, None), None)
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        let (clock, expected) = (clock_of(node)?, rate_permille(node, None));
        clock.check(expected)?;
        if let Some(Measurement { to_ns, .. }) = clock.watch(expected)? {
            let offset_us = to_ns / 1_000;
            node.record(match expected {
                NORMAL_PERMILLE => Effect::ClockRight { offset_us },
                _ => Effect::ClockStillWrong { offset_us },
            });
        }
        Ok(())
    }
}

fn change(resolved: &Fault<Nodes>) -> Option<ClockChange> {
    match resolved {
        Fault::Clock { change, .. } => Some(*change),
        _ => None,
    }
}

fn others(node: &Node<'_>) -> impl Iterator<Item = ClockChange> {
    node.others().filter_map(|other| change(&other.resolved))
}

/// Returns the largest deviation from the normal rate. If two deviations are equally large, the one that slows the clock wins. That
/// choice is arbitrary; it only must not depend on the order of the faults.
fn max_deviation_permille(changes: impl Iterator<Item = ClockChange>) -> i64 {
    let deviations = changes.map(ClockChange::deviation_permille);
    deviations.max_by_key(|deviation| (deviation.abs(), -deviation)).unwrap_or(0)
}

/// Returns the rate that results from the node's other faults and `this`.
fn rate_permille(node: &Node<'_>, this: Option<ClockChange>) -> u64 {
    NORMAL_PERMILLE.saturating_add_signed(max_deviation_permille(others(node).chain(this)))
}
