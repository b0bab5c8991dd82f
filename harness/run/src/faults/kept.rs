//! Replays with fewer faults. A simulated run can branch from its recorded execution and keep only
//! some faults from then on. The others end at once, or are skipped if they have not begun.
//!
//! The simulator passes the list to the run at the branch. Passing it as an option would change the
//! execution from the start.

use labrys_seed::Seed;
use labrys_simulator::control::{self, Request};

/// Encodes the IDs of the kept faults for the simulator: the count, followed by the IDs.
pub fn note_of_kept(ids: &[u64]) -> Vec<i64> {
    [ids.len() as u64].iter().chain(ids).map(|number| number.cast_signed()).collect()
}

/// Asks the simulator for the IDs of the kept faults. Returns `None` if the run has not branched.
pub(crate) fn kept_faults() -> Option<Vec<u64>> {
    let number = |position| control::request(&Request::Note(position)).ok().map(i64::cast_unsigned);
    (1..=usize::try_from(number(0)?).ok()?).map(number).collect()
}

/// Returns a hash that pins the fault `id` to `point` when it is added to the IDs of the kept
/// faults. Without it, the fault would move to the I/O point of one that was left out.
pub fn pin(id: u64, point: &str) -> u64 {
    Seed(id).fork(point).0
}
