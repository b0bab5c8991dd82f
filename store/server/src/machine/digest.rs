//! A rolling digest. The digest at an index is the 64-bit XXH3 hash of the previous digest, the
//! entry, its outcome and its changes.

use std::collections::VecDeque;

use bytes::Bytes;
use labrys_raft::{Entry, LogIndex, Payload};
use xxhash_rust::xxh3::Xxh3;

use super::Revision;
use super::state::State;
use crate::database::encode;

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

    /// Returns the digest of the next entry, which led from revision `before` to `state`, with this
    /// encoded `outcome`. O(size of the entry and its changes).
    pub(super) fn next(
        &self,
        entry: &Entry,
        outcome: &[u8],
        state: &State,
        before: Revision,
    ) -> u64 {
        let mut hasher = Xxh3::new();
        hasher.update(&self.last().to_le_bytes());
        hasher.update(&entry.index.0.to_le_bytes());
        hasher.update(&entry.term.0.to_le_bytes());
        match &entry.payload {
            Payload::Noop => {}
            Payload::Command(command) => add_bytes(&mut hasher, command),
            Payload::Membership(membership) => {
                add_bytes(&mut hasher, membership.to_string().as_bytes())
            }
        }
        add_bytes(&mut hasher, outcome);
        for (revision, keys) in state.keys.changed_from(before.next()) {
            hasher.update(&revision.0.to_le_bytes());
            for change in state.keys.changes_of(revision, keys.iter()).changes {
                add_bytes(&mut hasher, &encode(&(change.key, change.record)));
            }
        }
        let counts = [state.sessions.len(), state.leases.len(), state.leases.attached_bytes];
        add_bytes(&mut hasher, &encode(&(state.time_ms, state.keys.compacted(), counts)));
        hasher.digest()
    }

    /// Adds the digest of the next entry.
    pub(super) fn push(&mut self, digest: u64) {
        if self.kept.len() == self.limit {
            self.kept.pop_front();
            self.first = self.first.next();
        }
        self.kept.push_back(digest);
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

/// Returns an encoded command that carries the digest at its entry, which is then not computed. So
/// a migration can change the command's encoding, but not the digests of the log.
pub(crate) fn with_digest(command: &[u8], digest: u64) -> Bytes {
    [command, &digest.to_le_bytes()].concat().into()
}

/// Returns the digest that [`with_digest`] has put into the bytes after a command, if any.
pub(super) fn carried(rest: &[u8]) -> Option<u64> {
    rest.try_into().ok().map(u64::from_le_bytes)
}

fn add_bytes(hasher: &mut Xxh3, bytes: &[u8]) {
    hasher.update(&(bytes.len() as u64).to_le_bytes());
    hasher.update(bytes);
}
