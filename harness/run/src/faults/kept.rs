//! The faults that a continuation of a supervised run keeps. All others are ended at once, or skipped if they have not begun.
//!
//! The run learns of them from the supervisor, when its branch begins. An option would change the execution from the start.

use labrys_seed::Seed;
use labrys_simulator::control::{self, Request};

/// Encodes the IDs of the kept faults as the note of a branch: their number, and then each.
pub fn note_of_kept(ids: &[u64]) -> Vec<i64> {
    [ids.len() as u64].iter().chain(ids).map(|number| number.cast_signed()).collect()
}

/// Asks the supervisor for the IDs. Returns `None` before the branch, or without one.
pub(crate) fn kept_faults() -> Option<Vec<u64>> {
    let number = |position| control::request(&Request::Note(position)).ok().map(i64::cast_unsigned);
    (1..=usize::try_from(number(0)?).ok()?).map(number).collect()
}

/// Returns the number that, listed among the IDs of the kept faults, keeps the fault `id` at this I/O point. It would otherwise move to the
/// point of a fault that was left out.
pub fn pin(id: u64, point: &str) -> u64 {
    Seed(id).fork(point).0
}
