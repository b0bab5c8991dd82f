//! A rolling digest. The digest at an index is the 64-bit XXH3 hash of the previous digest, the
//! entry, its outcome and its changes.

use std::collections::VecDeque;

use labrys_raft::{Entry, LogIndex, Payload};
use serde::Serialize;
use xxhash_rust::xxh3::Xxh3;

use super::state::State;
use super::{Outcome, Revision};

/// The latest digests.
#[derive(Clone, Debug)]
pub(super) struct Digests {
    first: LogIndex,
    kept: VecDeque<u64>,
    limit: usize,
}

impl Digests {
    /// Starts at index `applied` with `digest`. Keeps the latest `limit` digests, and at least one.
    pub(super) fn new(applied: LogIndex, digest: u64, limit: usize) -> Digests {
        Digests { first: applied, kept: VecDeque::from([digest]), limit: limit.max(1) }
    }

    /// Adds the next entry, which led from revision `before` to `state`. O(size of the entry and
    /// its changes).
    pub(super) fn add(
        &mut self,
        entry: &Entry,
        outcome: Option<&Outcome>,
        state: &State,
        before: Revision,
    ) {
        let mut hasher = Xxh3::new();
        hasher.update(&self.last().to_le_bytes());
        hasher.update(&entry.index.0.to_le_bytes());
        hasher.update(&entry.term.0.to_le_bytes());
        match &entry.payload {
            Payload::Noop => {}
            Payload::Command(command) => {
                hasher.update(&(command.len() as u64).to_le_bytes());
                hasher.update(command);
            }
            Payload::Membership(membership) => {
                let text = membership.to_string();
                hasher.update(&(text.len() as u64).to_le_bytes());
                hasher.update(text.as_bytes());
            }
        }
        add_encoded(&mut hasher, &outcome);
        for (revision, keys) in state.keys.changed_from(before.next()) {
            hasher.update(&revision.0.to_le_bytes());
            for change in state.keys.changes_of(revision, keys.iter()).changes {
                add_encoded(&mut hasher, &(change.key, change.record));
            }
        }
        let counts = [state.sessions.len(), state.leases.len(), state.leases.attached_bytes];
        add_encoded(&mut hasher, &(state.time_ms, state.keys.compacted(), counts));
        if self.kept.len() == self.limit {
            self.kept.pop_front();
            self.first = self.first.next();
        }
        self.kept.push_back(hasher.digest());
    }

    pub(super) fn last(&self) -> u64 {
        self.kept.back().copied().unwrap_or_default()
    }

    /// Returns the digest at `index`, if it is retained.
    pub(super) fn at(&self, index: LogIndex) -> Option<u64> {
        let offset = usize::try_from(index.0.checked_sub(self.first.0)?).ok()?;
        self.kept.get(offset).copied()
    }
}

/// Hashes the encoding of `value`. Encoding cannot fail here, and if it did, it would fail on all
/// nodes alike.
fn add_encoded(hasher: &mut Xxh3, value: &impl Serialize) {
    if let Ok(bytes) = postcard::to_stdvec(value) {
        hasher.update(&(bytes.len() as u64).to_le_bytes());
        hasher.update(&bytes);
    }
}
