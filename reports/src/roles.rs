//! When the nodes have led, as far as the samples of their roles prove it.

use std::collections::BTreeMap;

use labrys_checker::observer::{Observation, observations};
use labrys_history::History;

use crate::excerpt::Interval;
use crate::faults::Leader;

/// How long before its event a role may have changed, if the event does not say: the observer's
/// interval between polls, the timeout of a poll, and its interval between writes.
const UNTIMED_LAG_MS: u64 = 600;

/// A period in which a node has said that it leads, whenever it was asked.
#[derive(Debug)]
pub(crate) struct Leadership {
    pub leader: Leader,
    /// The last time at which it was seen.
    pub to_ns: u64,
    /// Whether the samples are so far apart that another node may have led in between.
    pub has_gaps: bool,
}

impl Leadership {
    pub fn unbroken(leader: Leader, to_ns: u64) -> Leadership {
        Leadership { leader, to_ns, has_gaps: false }
    }

    /// Returns whether it has gaps, or is only a single sample.
    fn is_sparse(&self) -> bool {
        self.leader.term.is_none() && (self.has_gaps || self.to_ns == self.leader.time_ns)
    }
}

/// A node has a role only between two samples that agree, and that are close or have a term.
#[derive(Debug, Default)]
pub(crate) struct Leaderships {
    pub leaderships: Vec<Leadership>,
    /// The nodes and periods between two other samples.
    pub doubts: Vec<(String, Interval)>,
}

impl Leaderships {
    /// Reads the `role` events of a history that ends at `end_ns`.
    pub fn of(history: &History, end_ns: u64) -> Leaderships {
        let mut roles = Leaderships::default();
        let mut current: BTreeMap<String, Leader> = BTreeMap::new();
        for (event, seen) in observations(history) {
            let Observation::Role { node, leads, term, ages_ms } = seen else { continue };
            let (before_ms, after_ms) = ages_ms.unwrap_or((UNTIMED_LAG_MS, 0));
            let ago_ns = |ms: u64| event.time_ns.saturating_sub(ms.saturating_mul(1_000_000));
            let mut before_ns = ago_ns(before_ms);
            let time_ns = ago_ns(after_ms);
            let term = (term > 0).then_some(term);
            if let Some(leader) = current.remove(&node) {
                before_ns = before_ns.max(leader.time_ns);
                roles.add(Leadership::unbroken(leader.clone(), before_ns));
                if leads && term.is_none() && leader.term.is_none() {
                    let leader = Leader { time_ns: before_ns, ..leader };
                    roles.add(Leadership { leader, to_ns: time_ns, has_gaps: true });
                }
            }
            roles.doubts.push((node.clone(), (before_ns, time_ns)));
            if leads {
                current.insert(node.clone(), Leader { time_ns, node, term });
            }
        }
        current.into_values().for_each(|leader| roles.add(Leadership::unbroken(leader, end_ns)));
        roles
    }

    /// Adds a leadership. Single samples and the gaps between them become one.
    fn add(&mut self, next: Leadership) {
        let last = self.leaderships.iter_mut().rfind(|last| last.leader.node == next.leader.node);
        match last {
            Some(last)
                if last.to_ns == next.leader.time_ns && last.is_sparse() && next.is_sparse() =>
            {
                last.to_ns = next.to_ns;
                last.has_gaps |= next.has_gaps;
            }
            Some(_) | None => self.leaderships.push(next),
        }
    }
}
