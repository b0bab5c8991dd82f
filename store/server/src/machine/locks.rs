//! Locks. Each is held by a lease, so that it is released when its holder dies, and each acquisition has a fencing
//! token.
//!
//! A lock alone does not give mutual exclusion: a paused holder may not know that its lease has expired. The fencing token solves this.
//! The holder writes in a transaction with the condition [`super::Condition::LockHeld`], and an external system must refuse any token lower
//! than the highest that it has seen.
//!
//! There is no wait queue. A client retries a busy lock, or watches a key that the holder deletes.

use bytes::Bytes;
use imbl::OrdMap;

use super::{LeaseId, LockHolder, LockToken};

/// The locks that are held.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Locks {
    held: OrdMap<Bytes, LockHolder>,
    last_token: LockToken,
}

impl Locks {
    pub(super) fn len(&self) -> usize {
        self.held.len()
    }

    pub(super) fn holder(&self, name: &[u8]) -> Option<LockHolder> {
        self.held.get(name).copied()
    }

    /// Acquires a lock for `lease`. The error is the current holder.
    pub(super) fn acquire(&mut self, name: &Bytes, lease: LeaseId) -> Result<LockToken, LockHolder> {
        match self.holder(name) {
            Some(holder) if holder.lease == lease => Ok(holder.token),
            Some(holder) => Err(holder),
            None => {
                self.last_token = self.last_token.next();
                self.restore(name.clone(), LockHolder { lease, token: self.last_token });
                Ok(self.last_token)
            }
        }
    }

    /// Releases a lock if it is held under `token`, and returns the former holder.
    pub(super) fn release(&mut self, name: &[u8], token: LockToken) -> Option<LockHolder> {
        let holder = self.holder(name).filter(|holder| holder.token == token)?;
        self.free(name);
        Some(holder)
    }

    /// Returns the last issued token.
    pub(super) fn last(&self) -> LockToken {
        self.last_token
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Bytes, &LockHolder)> {
        self.held.iter()
    }

    /// Inserts a lock, which must be free.
    pub(super) fn restore(&mut self, name: Bytes, holder: LockHolder) {
        self.held.insert(name, holder);
    }

    pub(super) fn restore_last(&mut self, last: LockToken) {
        self.last_token = last;
    }

    /// Releases a lock regardless of its holder.
    pub(super) fn free(&mut self, name: &[u8]) {
        self.held.remove(name);
    }
}
