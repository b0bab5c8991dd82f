//! When the nodes have led, as far as the samples of their roles prove it.

use std::collections::BTreeMap;

use labrys_checker::observer::{Observation, observations};
use labrys_history::History;

use crate::excerpt::Interval;
use crate::faults::Leader;

/// How long before its event a role may have changed, if the event does not say: the observer's
/// interval between polls, the timeout of a poll, and its interval between writes.
const UNTIMED_LAG_MS: u64 = 600;

/// A node has a role only between two samples that agree.
#[derive(Debug, Default)]
pub(crate) struct Roles {
    /// Each leadership, and the last time at which it was seen.
    pub leaderships: Vec<(Leader, u64)>,
    /// The nodes and periods between two samples that differ.
    pub doubts: Vec<(String, Interval)>,
}

impl Roles {
    /// Reads the `role` events of a history that ends at `end_ns`.
    pub fn of(history: &History, end_ns: u64) -> Roles {
        let mut roles = Roles::default();
        let mut current: BTreeMap<String, Leader> = BTreeMap::new();
        for (event, seen) in observations(history) {
            let Observation::Role { node, leads, term, ages_ms } = seen else { continue };
            let (before_ms, after_ms) = ages_ms.unwrap_or((UNTIMED_LAG_MS, 0));
            let ago_ns = |ms: u64| event.time_ns.saturating_sub(ms.saturating_mul(1_000_000));
            let mut before_ns = ago_ns(before_ms);
            let time_ns = ago_ns(after_ms);
            if let Some(leader) = current.remove(&node) {
                before_ns = before_ns.max(leader.time_ns);
                roles.leaderships.push((leader, before_ns));
            }
            roles.doubts.push((node.clone(), (before_ns, time_ns)));
            if leads {
                let term = (term > 0).then_some(term);
                current.insert(node.clone(), Leader { time_ns, node, term });
            }
        }
        roles.leaderships.extend(current.into_values().map(|leader| (leader, end_ns)));
        roles
    }
}
