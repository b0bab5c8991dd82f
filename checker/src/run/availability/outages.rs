//! Finds the outages among attempts to write.

use crate::types::outage::{Attempt, Outage};

/// If nobody has tried for longer than this before the write that ends an outage, the system may
/// have been back long before. The outage then ends with its last failure. A client that fails
/// tries again within half of this time.
const MAX_IDLE_NS: u64 = 1_000_000_000;

/// Returns the outages up to `end_ns`, in order. `attempts` are in order of invocation.
pub(super) fn among(attempts: &[Attempt], end_ns: u64) -> Vec<Outage> {
    let is_served = |at: &usize| attempts[*at].is_served && attempts[*at].completed_ns <= end_ns;
    let mut served: Vec<usize> = (0..attempts.len()).filter(is_served).collect();
    served.sort_by_key(|position| attempts[*position].completed_ns);
    let mut found = Vec::new();
    let mut add = |from_ns, to_ns, is_over| {
        if from_ns < to_ns {
            found.push(Outage { from_ns, to_ns, is_over });
        }
    };
    let latest_ns = |waiting: &[Attempt]| waiting.iter().map(|it| it.completed_ns).max();
    // The attempts before this one have ended, or a later one has overtaken them.
    let mut first = 0;
    let mut last_served_ns = 0;
    for position in served {
        let Attempt { invoked_ns, completed_ns, .. } = attempts[position];
        if let Some(oldest) = attempts.get(first) {
            let from_ns = oldest.invoked_ns.max(last_served_ns);
            match latest_ns(&attempts[first..position.max(first)]) {
                Some(failed_ns) if invoked_ns > failed_ns.saturating_add(MAX_IDLE_NS) => {
                    add(from_ns, failed_ns, true);
                    add(invoked_ns.max(last_served_ns), completed_ns, true);
                }
                Some(_) | None => add(from_ns, completed_ns, true),
            }
        }
        last_served_ns = completed_ns;
        first = first.max(position + 1);
        while attempts.get(first).is_some_and(|attempt| attempt.completed_ns <= completed_ns) {
            first += 1;
        }
    }
    if let Some(failed_ns) = latest_ns(&attempts[first..]) {
        add(attempts[first].invoked_ns.max(last_served_ns), failed_ns.min(end_ns), false);
    }
    found
}
