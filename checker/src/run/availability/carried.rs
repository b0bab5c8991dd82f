//! What the measurement of outages carries from one part of a long run to the next, so that an
//! outage across the border is measured whole.

use std::collections::BTreeSet;

use super::{Attempt, Outage, Service};
use crate::run::invariants::COUNTED_OUTAGE;
use crate::types::earlier::Earlier;

/// The most waiting writes that are carried, besides the first so many. Those in between change
/// neither the ends of an outage nor its proof.
const MAX_WAITING: usize = 10_000;

impl Service {
    /// Returns the outages that are over and can matter: the long ones, and the first and the
    /// longest under each combination of faults. The latency of any other write is an outage too.
    pub(crate) fn notable_outages(&self) -> Vec<Outage> {
        let mut chosen_ns = BTreeSet::new();
        for period in &self.health.periods {
            let during = self.outages_during(period.from_ns, period.until_ns);
            let longest = during.iter().max_by_key(|outage| outage.duration_ns());
            chosen_ns.extend(during.first().into_iter().chain(longest).map(|it| it.from_ns));
        }
        // The periods of earlier parts are no longer known.
        let carried_ns = self.attempts.iter().find(|it| it.is_served).map_or(0, |it| it.invoked_ns);
        let is_notable = |outage: &&Outage| {
            u128::from(outage.duration_ns()) >= COUNTED_OUTAGE.as_nanos()
                || chosen_ns.contains(&outage.from_ns)
                || outage.from_ns <= carried_ns
        };
        self.outages.iter().filter(|outage| outage.is_over).filter(is_notable).copied().collect()
    }

    /// Returns the write that was served last, and those that nothing has overtaken.
    pub(crate) fn last_attempts(&self) -> Vec<Attempt> {
        let served = self.attempts.iter().filter(|attempt| attempt.is_served);
        let last = served.max_by_key(|attempt| attempt.completed_ns);
        let first = self.attempts.iter().rposition(|it| it.is_served).map_or(0, |at| at + 1);
        let mut waiting = self.attempts[first..].to_vec();
        if waiting.len() > 2 * MAX_WAITING {
            waiting.drain(MAX_WAITING..waiting.len() - MAX_WAITING);
        }
        last.copied().into_iter().chain(waiting).collect()
    }
}

/// Returns the outages of earlier parts, followed by the new ones among `measured`.
pub(super) fn joined(earlier: Option<&Earlier>, mut measured: Vec<Outage>) -> Vec<Outage> {
    let Some(Earlier { outages, last_attempts, .. }) = earlier else { return measured };
    let served = last_attempts.first().filter(|attempt| attempt.is_served);
    measured.retain(|outage| served.is_none_or(|served| outage.to_ns > served.completed_ns));
    [&outages[..], &measured].concat()
}
