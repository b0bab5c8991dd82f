//! Clocks: the reference store's own, which runs as wrong as a file on its host says, if it was started so ([`file`]); those of programs that
//! were started under libfaketime ([`faketime`]); or those of the machines, where these may be moved ([`machine`]).
//!
//! Where faults overlap on a node, the rate is that which is furthest from right among the rates that they ask for; so what a clock is told is a
//! function of the set of the faults of its node, and undoing one leaves what the others ask for. A jump is over when it is made; undoing it takes it
//! off the list. A daemon's clock never runs back: what it gained or lost stays, and undoing restores its rate alone.
//!
//! A process that is dead, or stopped by another fault, reads no clock: its file says how that is to run when it lives again, and is what is
//! looked at instead. Of these there is no effect.

mod faketime;
mod file;
mod machine;

use std::fmt;
use std::ops::RangeInclusive;

use labrys_seed::Rng;
use rand::Rng as _;
use serde::{Deserialize, Serialize};

use super::injector::{Done, Injector, Node, Problem};
use super::{Fault, Nodes, not_in};
use crate::evidence::Effect;
use crate::faketime::ClockMeans;
use crate::kinds::{Aim, Row};
use crate::sequences::{partitioned_slow_clock, strobe};
use crate::target::Target;

pub use self::machine::machine_clock_objection;

/// What happens to a node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClockChange {
    /// It runs faster by so many percent, or slower.
    DriftPercent(i32),
    /// It jumps ahead by so much, once, as after a suspension.
    JumpMs(u64),
    /// It stands still.
    Freeze,
}

/// The reference store's clock runs a hundred times as fast at most.
const DRIFT_PERCENT: RangeInclusive<i32> = -100..=9_900;
/// A leap year.
const LONGEST_JUMP_MS: u64 = 366 * 24 * HOUR_MS;
const HOUR_MS: u64 = 3_600_000;

impl ClockChange {
    pub(super) fn out_of_range(self) -> Option<String> {
        match self {
            ClockChange::DriftPercent(0) => Some("drift-percent: 0 is not a drift".to_owned()),
            ClockChange::DriftPercent(percent) => not_in("drift-percent", percent, DRIFT_PERCENT),
            ClockChange::JumpMs(ms) => not_in("jump-ms", ms, 1..=LONGEST_JUMP_MS),
            ClockChange::Freeze => None,
        }
    }

    fn jump_ms(self) -> Option<u64> {
        match self {
            ClockChange::JumpMs(ms) => Some(ms),
            ClockChange::DriftPercent(_) | ClockChange::Freeze => None,
        }
    }

    /// How far from right it makes the rate, in thousandths.
    fn deviation_permille(self) -> i64 {
        match self {
            // Slower than standing still is standing still.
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

pub(super) const KINDS: &[Row] = &[
    Row::new("clock", "clocks run at rates that differ by less than a tenth", any_clock),
    Row::new("clock-jump", "clocks jump ahead by up to 5 s, which breaks leases", |rng, aim| {
        clock_jump(50..=5_000, rng, aim)
    }),
    Row::new(
        "clock-jump-hours",
        "clocks jump ahead by one to three hours, which breaks leases and ends sessions: a correct store may fail under this",
        |rng, aim| clock_jump(HOUR_MS..=3 * HOUR_MS, rng, aim),
    )
    .streaming("clock-leap"),
    Row::new(
        "clock-skew",
        "the leader's clock runs at half its speed or less, which breaks leases",
        |rng, aim| {
            let change = ClockChange::DriftPercent(-rng.random_range(50..=90));
            Some(Fault::Clock { target: aim.or(Target::Leader), change })
        },
    ),
    Row::sequence(
        "clock-strobe",
        "clocks run far too fast and far too slow by turns, which breaks leases",
        strobe,
    ),
    Row::sequence(
        "clock-partitioned",
        "the leader is cut off while its clock has almost stopped, which breaks leases",
        partitioned_slow_clock,
    ),
];

/// A correct store tolerates this with leases on: no two rates differ by a tenth.
fn any_clock(rng: &mut Rng, aim: &Aim<'_>) -> Option<Fault> {
    let target = aim.any(rng)?;
    let percent = rng.random_range(1..=4);
    let change = ClockChange::DriftPercent(if rng.random() { percent } else { -percent });
    Some(Fault::Clock { target, change })
}

fn clock_jump(by_ms: RangeInclusive<u64>, rng: &mut Rng, aim: &Aim<'_>) -> Option<Fault> {
    let target = aim.any(rng)?;
    Some(Fault::Clock { target, change: ClockChange::JumpMs(rng.random_range(by_ms)) })
}

/// The clock of a daemon, at arm's length.
trait DaemonClock {
    /// Whether somebody lives and runs who reads it. An error if who lives never will.
    fn is_read(&self) -> Result<bool, Problem>;
    /// Has it run at a rate, in thousandths of the right one, and make the jump of the fault, if one is given.
    fn set(&self, rate_permille: u64, jump_ms: Option<u64>) -> Done;
    /// Sees that it has been told of this rate, and not of a jump of the fault.
    fn check(&self, rate_permille: u64) -> Done;
    /// Sees that it has made the jump of the fault. `None`: nobody reads it.
    fn jumped(&self, by_ms: u64) -> Result<Option<Watched>, Problem>;
    /// Sees that it runs at a rate. `None`: nobody reads it, or the machine is too busy to tell.
    fn watch(&self, rate_permille: u64) -> Result<Option<Watched>, Problem>;
}

/// How far a clock was ahead of the machine's, then a little later, and the time between, in nanoseconds.
struct Watched {
    from_ns: i64,
    to_ns: i64,
    within_ns: u64,
}

const RIGHT_PERMILLE: u64 = 1000;

fn clock_of<'a>(node: &'a Node<'_>) -> Result<Box<dyn DaemonClock + 'a>, Problem> {
    match &node.daemon()?.clock {
        Some(ClockMeans::File(file)) => Ok(Box::new(file::Clock { node, file })),
        Some(ClockMeans::Libfaketime(means)) => Ok(Box::new(faketime::Clock { node, means })),
        None => Err("its daemon was not started with a clock that can be made to run wrong".into()),
    }
}

/// By which the clock of a node is made to run wrong.
pub(super) fn injector_of(node: &Node<'_>) -> &'static dyn Injector {
    if node.engine.programs.clock.is_empty() { &Clock } else { &machine::MachineClock }
}

struct Clock;

impl Injector for Clock {
    fn check(&self, node: &Node<'_>) -> Done {
        clock_of(node).map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> Done {
        let (clock, change) = (clock_of(node)?, change(&node.fault.resolved));
        // Nothing is done to one that would not notice.
        clock.is_read()?;
        clock.set(rate_permille(node, change), change.and_then(ClockChange::jump_ms))
    }

    fn verify(&self, node: &Node<'_>) -> Done {
        let (clock, Some(change)) = (clock_of(node)?, change(&node.fault.resolved)) else {
            return Ok(());
        };
        let expected = rate_permille(node, Some(change));
        let watched = match change.jump_ms() {
            Some(by_ms) => clock.jumped(by_ms)?,
            None => clock.watch(expected)?,
        };
        let is_read = clock.is_read()?;
        let Some(Watched { from_ns, to_ns, within_ns }) = watched.filter(|_| is_read) else {
            node.saw(Effect::ClockUnread);
            return Ok(());
        };
        let own = RIGHT_PERMILLE.saturating_add_signed(change.deviation_permille());
        node.saw(if change.jump_ms().is_none() && own != expected {
            // Another fault takes the clock further from right: this one has no effect.
            Effect::ClockStillWrong { offset_us: to_ns / 1_000 }
        } else {
            let from_us = from_ns / 1_000;
            // So that a jump of milliseconds is one of as many thousand microseconds.
            let to_us = from_us.saturating_add(to_ns.saturating_sub(from_ns) / 1_000);
            Effect::ClockWrong { from_us, to_us, within_us: within_ns / 1_000 }
        });
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> Done {
        clock_of(node)?.set(rate_permille(node, None), None)
    }

    fn verify_undone(&self, node: &Node<'_>) -> Done {
        let (clock, expected) = (clock_of(node)?, rate_permille(node, None));
        clock.check(expected)?;
        if let Some(Watched { to_ns, .. }) = clock.watch(expected)? {
            let offset_us = to_ns / 1_000;
            node.saw(match expected {
                RIGHT_PERMILLE => Effect::ClockRight { offset_us },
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

/// Of several changes the one that is furthest from right, in thousandths of the right rate. Of two that are as far from it in either direction
/// that is the slower one: any rule will do that does not ask who came first.
fn furthest_permille(changes: impl Iterator<Item = ClockChange>) -> i64 {
    let deviations = changes.map(ClockChange::deviation_permille);
    deviations.max_by_key(|deviation| (deviation.abs(), -deviation)).unwrap_or(0)
}

/// The rate that the faults on a node ask for: the others, and this one if it is given.
fn rate_permille(node: &Node<'_>, this: Option<ClockChange>) -> u64 {
    RIGHT_PERMILLE.saturating_add_signed(furthest_permille(others(node).chain(this)))
}
