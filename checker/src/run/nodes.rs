//! What a history records about the nodes of a run: when their processes ran, and who led.

use std::collections::BTreeMap;

use labrys_history::History;

use crate::types::observer::{Observation, groups, observations};

/// The time from the end of a node's process to the start of its next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Downtime {
    /// The node.
    pub node: String,
    /// When the process ended.
    pub from_ns: u64,
    /// When the next one started, if one did.
    pub until_ns: Option<u64>,
    /// Whether nothing excuses the exit.
    pub is_crash: bool,
}

/// A node that has been seen to become the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// When that was recorded.
    pub time_ns: u64,
    /// The node.
    pub node: String,
    /// Its term, if the system has terms.
    pub term: Option<u64>,
}

/// Returns when the harness began to stop the nodes, or `u64::MAX` if the history does not say.
#[must_use]
pub fn teardown_ns(history: &History) -> u64 {
    let mut seen = observations(history);
    seen.find(|(_, seen)| *seen == Observation::TearingDown).map_or(u64::MAX, |(it, _)| it.time_ns)
}

/// Returns the downtimes in the order of their events. An exit that the teardown has asked for is
/// none. Returns `None` if the history records no start of a process, like that of another tool.
#[must_use]
pub fn downtimes(history: &History) -> Option<Vec<Downtime>> {
    let teardown_ns = teardown_ns(history);
    // The wall-clock time at which the history's clock shows 0.
    let mut origin_ns = None;
    let mut has_starts = false;
    let mut found: Vec<Downtime> = Vec::new();
    for (event, seen) in observations(history) {
        let time_ns = |unix_ms: Option<u64>| {
            let Some((origin_ns, unix_ms)) = origin_ns.zip(unix_ms) else { return event.time_ns };
            let time_ns: i128 = i128::from(unix_ms) * 1_000_000 - origin_ns;
            time_ns.clamp(0, event.time_ns.into()) as u64
        };
        if let Observation::RunStarted { unix_us, .. } = seen {
            origin_ns = Some(i128::from(unix_us) * 1_000 - i128::from(event.time_ns));
        } else if let Observation::Started { node, unix_ms } = seen {
            has_starts = true;
            if let Some(down) = found.iter_mut().rfind(|down| down.node == node) {
                down.until_ns.get_or_insert(time_ns(unix_ms).max(down.from_ns));
            }
        } else if let Observation::Exit { node, expected, unix_ms, .. } = seen {
            let from_ns = time_ns(unix_ms);
            // The wall clock is recorded in whole milliseconds.
            if !expected || from_ns.saturating_add(1_000_000) < teardown_ns {
                found.push(Downtime { node, from_ns, until_ns: None, is_crash: !expected });
            }
        }
    }
    has_starts.then_some(found)
}

/// Returns the leaders in the order of their events, without those that the teardown has caused.
#[must_use]
pub fn leaders(history: &History) -> Vec<Leader> {
    let groups = groups(history);
    let mut is_over = false;
    let mut newest_terms = BTreeMap::new();
    let mut found = Vec::new();
    for (event, seen) in observations(history) {
        let time_ns = event.time_ns;
        is_over |= seen == Observation::TearingDown;
        if let Observation::Leader { node, term } = seen {
            let newest = newest_terms.entry(groups.get(&node)).or_insert(term);
            // The logs are read after the teardown, and show the terms that polling has missed.
            if !is_over || term <= *newest {
                *newest = term.max(*newest);
                found.push(Leader { time_ns, node, term: Some(term) });
            }
        } else if let (Observation::Primary { node }, false) = (seen, is_over) {
            found.push(Leader { time_ns, node, term: None });
        }
    }
    found
}
