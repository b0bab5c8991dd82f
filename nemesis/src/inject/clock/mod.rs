//! Clock faults, through one of three mechanisms: the reference store's clock file ([`file`]),
//! libfaketime ([`faketime`]), or the machine's own clock ([`machine`]).
//!
//! When faults overlap on a node, the largest deviation from the normal rate wins, so the rate is a
//! function of the set of active faults. With the first two mechanisms, an undo never steps the
//! clock: undoing a drift restores the rate but keeps the offset that has built up, and undoing a
//! jump only removes the record of that jump from the clock file.
//!
//! A dead or paused process reads no clock, so the fault has no effect on it yet. In that case only
//! the clock file is verified; the file takes effect when the process runs again.

mod control;
mod daemon;
mod faketime;
mod file;
mod machine;
mod rate;

pub(super) use daemon::Clock;
pub(super) use machine::MachineClock;
pub(super) use rate::rate_permille;
