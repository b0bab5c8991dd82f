//! [`LeaderSamples`]: what the samples of the nodes prove about when their roles have changed.

use std::collections::BTreeMap;
use std::time::Instant;

use labrys_checker::observer::Observation;

use super::watcher::MAX_STATUS_AGE;

/// A node's response to a poll. It was true at some moment between `asked` and `answered`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub asked: Instant,
    pub answered: Instant,
    pub leads: bool,
    pub term: u64,
}

impl Sample {
    /// Returns whether the node has kept its role from this sample until a `later` one. Without
    /// terms, it may have changed and changed back while nobody asked.
    fn lasts_until(&self, later: &Sample) -> bool {
        let is_soon = later.asked.saturating_duration_since(self.answered) <= MAX_STATUS_AGE;
        (self.leads, self.term) == (later.leads, later.term) && (self.term > 0 || is_soon)
    }
}

/// The samples of all nodes.
#[derive(Debug, Default)]
pub(super) struct LeaderSamples {
    last: BTreeMap<String, Sample>,
    /// Each sample that does not continue the one before, and when that one was asked for.
    changes: Vec<(String, Instant, Sample)>,
    has_seen_leader: bool,
}

impl LeaderSamples {
    /// Adds a sample, and returns the one before.
    pub(super) fn add(&mut self, node: &str, sample: Sample) -> Option<Sample> {
        self.has_seen_leader |= sample.leads;
        let last = self.last.insert(node.to_owned(), sample);
        match last {
            Some(last) if last.lasts_until(&sample) => {}
            Some(last) => self.changes.push((node.to_owned(), last.asked, sample)),
            None if sample.leads => self.changes.push((node.to_owned(), sample.asked, sample)),
            None => {}
        }
        last
    }

    pub(super) fn last(&self, node: &str) -> Option<Sample> {
        self.last.get(node).copied()
    }

    /// Notes that the nodes are gone. Nothing is known of one since its last sample.
    pub(super) fn end(&mut self, now: Instant) {
        if self.has_seen_leader {
            for (node, last) in std::mem::take(&mut self.last) {
                self.changes.push((
                    node,
                    last.asked,
                    Sample { answered: now, leads: false, ..last },
                ));
            }
        }
    }

    /// Takes the changes since the last call, which must be recorded at once.
    pub(super) fn take(&mut self, now: impl Fn() -> Instant) -> Vec<Observation> {
        let observation = |(node, before, sample): (String, Instant, Sample)| {
            let now = now();
            let age_ms = |at| now.duration_since(at).as_millis() as u64;
            // Rounding widens the period in which the role is not known.
            let ages_ms = Some((age_ms(before) + 1, age_ms(sample.answered)));
            Observation::Role { node, leads: sample.leads, term: sample.term, ages_ms }
        };
        self.changes.drain(..).map(observation).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_change_lies_between_the_two_samples_that_differ() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut roles = LeaderSamples::default();
        for (ms, leads, term) in [(0, false, 1), (100, false, 1), (600, false, 2), (700, true, 3)] {
            roles.add("n1", Sample { asked: at(ms), answered: at(ms + 10), leads, term });
        }
        roles.end(at(1_000));
        let role = |leads, term, ages_ms| Observation::Role {
            node: "n1".to_owned(),
            leads,
            term,
            ages_ms: Some(ages_ms),
        };
        assert_eq!(
            roles.take(|| at(1_000)),
            [role(false, 2, (901, 390)), role(true, 3, (401, 290)), role(false, 3, (301, 0))]
        );
    }

    #[test]
    fn only_a_term_proves_a_role_between_two_distant_samples() {
        let start = Instant::now();
        for (term, gaps) in [(0, 1), (3, 0)] {
            let mut roles = LeaderSamples::default();
            for ms in [0, 500, 9_000] {
                let at = start + Duration::from_millis(ms);
                roles.add("n1", Sample { asked: at, answered: at, leads: false, term });
            }
            assert_eq!(roles.take(|| start + Duration::from_secs(9)).len(), gaps);
        }
    }
}
