//! The configurations in the log. The active one is the newest, committed or not (thesis 4.1).
//!
//! Complexity: O(log configurations) per lookup, O(entries) per append.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

use crate::membership::Membership;
use crate::types::{Entry, LogIndex, NodeId, Payload};

#[derive(Clone, Debug)]
pub(crate) struct Configurations {
    /// Sorted by log index. Never empty: the first one is committed, so it is never rolled back.
    known: Vec<(LogIndex, Membership)>,
    active: usize,
    /// Incremented whenever the active configuration changes.
    version: u64,
}

impl Configurations {
    /// Builds the history from `first`, which is active at `base`, and the `entries` after it.
    pub(crate) fn recovered<'a>(
        base: LogIndex,
        first: Membership,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Configurations {
        let mut configurations =
            Configurations { known: vec![(base, first)], active: 0, version: 0 };
        configurations.appended(entries);
        configurations.activate_up_to(LogIndex(u64::MAX));
        configurations
    }

    pub(crate) fn current(&self) -> &Membership {
        &self.known[self.active].1
    }

    /// Returns the sorted members of the active configuration and of all retained earlier ones.
    pub(crate) fn current_and_former_members(&self) -> Vec<NodeId> {
        let known = self.known[..=self.active].iter();
        let members: BTreeSet<NodeId> =
            known.flat_map(|(_, membership)| membership.members()).collect();
        members.into_iter().collect()
    }

    pub(crate) fn current_index(&self) -> LogIndex {
        self.known[self.active].0
    }

    /// Returns the log index of the newest configuration, active or not.
    pub(crate) fn newest_index(&self) -> LogIndex {
        self.known.last().map_or(LogIndex(0), |(index, _)| *index)
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Returns the configuration active at `index`, which must be at least the index last passed to
    /// `drop_before`.
    pub(crate) fn at(&self, index: LogIndex) -> &Membership {
        &self.known[self.position_at(index)].1
    }

    fn position_at(&self, index: LogIndex) -> usize {
        self.known.partition_point(|(known, _)| *known <= index).saturating_sub(1)
    }

    pub(crate) fn appended<'a>(&mut self, entries: impl IntoIterator<Item = &'a Entry>) {
        for entry in entries {
            if let Payload::Membership(membership) = &entry.payload {
                self.known.push((entry.index, Membership::clone(membership)));
            }
        }
    }

    /// Rolls back the configurations at or after `from`.
    pub(crate) fn truncated_from(&mut self, from: LogIndex) {
        let kept = self.known.partition_point(|(index, _)| *index < from).max(1);
        self.known.truncate(kept);
        self.activate(self.active.min(kept - 1));
    }

    /// Replaces the history with the configuration of a snapshot at `index`.
    pub(crate) fn reset(&mut self, index: LogIndex, membership: Membership) {
        self.version += u64::from(*self.current() != membership);
        (self.known, self.active) = (vec![(index, membership)], 0);
    }

    /// Activates the newest configuration at or before `limit`.
    pub(crate) fn activate_up_to(&mut self, limit: LogIndex) {
        self.activate(self.position_at(limit));
    }

    fn activate(&mut self, position: usize) {
        if self.active != position {
            self.active = position;
            self.version += 1;
        }
    }

    /// See [`crate::fingerprint`]. The version does not affect behaviour.
    pub(crate) fn fingerprint(&self, hasher: &mut impl Hasher) {
        let Configurations { known, active, version: _ } = self;
        (known, active).hash(hasher);
    }

    /// Discards the configurations that are older than the one active at `index`, which is the
    /// applied index.
    pub(crate) fn drop_before(&mut self, index: LogIndex) {
        let dropped = self.position_at(index).min(self.active);
        self.known.drain(..dropped);
        self.active -= dropped;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Term;

    fn of(voters: &[u64]) -> Membership {
        Membership::of_voters(voters.iter().copied().map(NodeId))
    }

    #[test]
    fn active_configuration_follows_appends_and_truncations() {
        let entry = |index, membership: Membership| Entry {
            term: Term(1),
            index: LogIndex(index),
            payload: Payload::Membership(Box::new(membership)),
        };
        let second = entry(2, of(&[1, 2, 3]));
        let fourth = entry(4, of(&[2, 3]));
        let mut configurations =
            Configurations::recovered(LogIndex(0), of(&[1, 2]), [&second, &fourth]);
        assert_eq!(configurations.current(), &of(&[2, 3]));
        assert_eq!(configurations.at(LogIndex(3)), &of(&[1, 2, 3]));
        assert_eq!(configurations.at(LogIndex(1)), &of(&[1, 2]));
        configurations.truncated_from(LogIndex(4));
        assert_eq!(
            (configurations.current(), configurations.current_index()),
            (&of(&[1, 2, 3]), LogIndex(2))
        );
        configurations.appended([&fourth]);
        configurations.activate_up_to(LogIndex(3));
        assert_eq!(configurations.current(), &of(&[1, 2, 3]));
        configurations.activate_up_to(LogIndex(4));
        configurations.drop_before(LogIndex(3));
        assert_eq!((configurations.current(), configurations.known.len()), (&of(&[2, 3]), 2));
        configurations.truncated_from(LogIndex(4));
        assert_eq!(configurations.current(), &of(&[1, 2, 3]));
    }
}
