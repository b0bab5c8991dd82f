//! Leases: a time to live in log time, with attached keys and locks.
//!
//! Log time advances only with commands in the log, so a lease expires at the same entry on all replicas. Log time never
//! runs faster than real time (`server/log_clock.rs`), so a client may rely on a granted or renewed lease for its time to
//! live, counted on its own clock from when it *sent* the request.

use imbl::{OrdMap, OrdSet};

use bytes::Bytes;

use super::LeaseId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) ttl_ms: u64,
    pub(crate) expires_ms: u64,
    pub(crate) keys: OrdSet<Bytes>,
    pub(super) locks: OrdSet<Bytes>,
}

/// All leases. Operations are O(log leases).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Leases {
    by_id: OrdMap<LeaseId, Lease>,
    by_expiry: OrdSet<(u64, LeaseId)>,
    /// The id of the last granted lease.
    pub(super) last: LeaseId,
}

impl Leases {
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn get(&self, lease: LeaseId) -> Option<&Lease> {
        self.by_id.get(&lease)
    }

    pub(super) fn get_mut(&mut self, lease: LeaseId) -> Option<&mut Lease> {
        self.by_id.get_mut(&lease)
    }

    pub(super) fn grant(&mut self, ttl_ms: u64, now_ms: u64) -> LeaseId {
        self.last = self.last.next();
        // A client may have chosen it.
        while self.by_id.contains_key(&self.last) {
            self.last = self.last.next();
        }
        self.restore(self.last, ttl_ms, now_ms.saturating_add(ttl_ms));
        self.last
    }

    /// Inserts a lease without keys or locks.
    pub(super) fn restore(&mut self, id: LeaseId, ttl_ms: u64, expires_ms: u64) {
        self.by_id.insert(id, Lease { ttl_ms, expires_ms, keys: OrdSet::new(), locks: OrdSet::new() });
        self.by_expiry.insert((expires_ms, id));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&LeaseId, &Lease)> {
        self.by_id.iter()
    }

    /// Restarts a lease's time to live. Returns the time to live in milliseconds, or `None` for an unknown lease.
    pub(super) fn renew(&mut self, id: LeaseId, now_ms: u64) -> Option<u64> {
        let lease = self.by_id.get_mut(&id)?;
        self.by_expiry.remove(&(lease.expires_ms, id));
        lease.expires_ms = now_ms.saturating_add(lease.ttl_ms);
        self.by_expiry.insert((lease.expires_ms, id));
        Some(lease.ttl_ms)
    }

    pub(super) fn remove(&mut self, id: LeaseId) -> Option<Lease> {
        let lease = self.by_id.remove(&id)?;
        self.by_expiry.remove(&(lease.expires_ms, id));
        Some(lease)
    }

    /// Returns the earliest expiry time and its lease.
    pub(super) fn first_to_expire(&self) -> Option<(u64, LeaseId)> {
        self.by_expiry.get_min().copied()
    }

    /// Returns the lease that expires first, if it has expired by `now_ms`.
    pub(super) fn expired(&self, now_ms: u64) -> Option<LeaseId> {
        self.first_to_expire().filter(|(expires_ms, _)| *expires_ms <= now_ms).map(|(_, id)| id)
    }

    /// Moves `key` from one lease to another.
    pub(super) fn reattach(&mut self, key: &Bytes, from: Option<LeaseId>, to: Option<LeaseId>) {
        if from == to {
            return;
        }
        if let Some(lease) = from.and_then(|id| self.by_id.get_mut(&id)) {
            lease.keys.remove(key);
        }
        if let Some(lease) = to.and_then(|id| self.by_id.get_mut(&id)) {
            lease.keys.insert(key.clone());
        }
    }
}
