//! [`Retries`]: repeats a failed undo until the run ends, with exponential backoff.

use std::collections::BTreeMap;

use super::timeline::Timeline;
use super::{Action, NANOSECONDS_PER_MILLISECOND, operation};

/// The delay before the first retry of a failed undo. A shorter one ends the fault sooner, but
/// keeps the nemesis busy while the cause persists.
const RETRY_AFTER_NS: u64 = 500 * NANOSECONDS_PER_MILLISECOND;

#[derive(Default)]
pub(super) struct Retries {
    /// The faults whose undo has failed since the last call of [`Retries::plan`].
    pub failed: Vec<u64>,
    /// The number of retries so far, by fault.
    counts: BTreeMap<u64, u32>,
}

impl Retries {
    pub fn plan(&mut self, now_ns: u64, timeline: &mut Timeline) {
        for id in self.failed.drain(..) {
            let Some(fault) = timeline.faults.get(&id) else { continue };
            let tried = self.counts.entry(id).or_default();
            let again_ns = now_ns.saturating_add(RETRY_AFTER_NS << (*tried).min(8));
            *tried += 1;
            // After the end of the run, `heal` undoes whatever is left.
            if again_ns < timeline.ends_ns {
                timeline.plan(again_ns, operation(Action::Undo, fault));
            }
        }
    }
}
