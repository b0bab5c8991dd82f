//! Leases: a time to live in log time, with attached keys and locks.
//!
//! Log time advances only with commands in the log, so a lease expires at the same entry on all
//! replicas. Log time never runs faster than real time (`server/log_clock.rs`), so a client may
//! rely on a granted or renewed lease for its time to live, counted on its own clock from when it
//! *sent* the request.

use bytes::Bytes;
use rpds::RedBlackTreeSetSync;
use serde::{Deserialize, Serialize};

use super::{LeaseId, RECORD_BYTES};
use crate::database::{Rows, Table, id};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) ttl_ms: u64,
    pub(crate) expires_ms: u64,
    /// Estimated size of the names of its keys and locks, which is the work of ending it.
    pub(super) attached_bytes: usize,
}

/// What a lease can hold.
#[derive(Clone, Copy)]
pub(super) enum Attached {
    Key,
    Lock,
}

impl Attached {
    /// Returns the key of its row.
    fn row(self, lease: LeaseId, name: &[u8]) -> (LeaseId, Bytes) {
        (lease, [&[self as u8], name].concat().into())
    }
}

/// All leases. Operations are O(log n).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Leases {
    by_id: Table<{ id::LEASES }, LeaseId, Lease>,
    attached: Table<{ id::ATTACHED }, (LeaseId, Bytes), ()>,
    by_expiry: RedBlackTreeSetSync<(u64, LeaseId)>,
    /// The sum over all leases.
    pub(super) attached_bytes: usize,
    /// The id of the last granted lease.
    pub(super) last: LeaseId,
}

impl Leases {
    pub(super) fn len(&self) -> usize {
        self.by_expiry.size()
    }

    pub(super) fn get(&self, lease: LeaseId) -> Option<Lease> {
        self.by_id.get(&lease)
    }

    pub(super) fn ids(&self) -> Vec<LeaseId> {
        self.by_id.iter().map(|(id, _)| id).collect()
    }

    pub(super) fn grant(&mut self, ttl_ms: u64, now_ms: u64) -> LeaseId {
        self.last = self.last.next();
        // A client may have chosen it.
        while self.get(self.last).is_some() {
            self.last = self.last.next();
        }
        self.grant_as(self.last, ttl_ms, now_ms);
        self.last
    }

    pub(super) fn grant_as(&mut self, id: LeaseId, ttl_ms: u64, now_ms: u64) {
        self.insert(
            id,
            Lease { ttl_ms, expires_ms: now_ms.saturating_add(ttl_ms), attached_bytes: 0 },
        );
    }

    /// Restarts a lease's time to live. Returns the time to live in milliseconds, or `None` for an
    /// unknown lease.
    pub(super) fn renew(&mut self, id: LeaseId, now_ms: u64) -> Option<u64> {
        let lease = self.remove(id)?;
        self.insert(id, Lease { expires_ms: now_ms.saturating_add(lease.ttl_ms), ..lease });
        Some(lease.ttl_ms)
    }

    fn insert(&mut self, id: LeaseId, lease: Lease) {
        self.by_id.insert(&id, &lease);
        self.by_expiry.insert_mut((lease.expires_ms, id));
        self.attached_bytes += lease.attached_bytes;
    }

    /// Leaves the lease's keys and locks to the caller.
    pub(super) fn remove(&mut self, id: LeaseId) -> Option<Lease> {
        let lease = self.get(id)?;
        self.by_id.remove(&id);
        self.by_expiry.remove_mut(&(lease.expires_ms, id));
        self.attached_bytes -= lease.attached_bytes;
        Some(lease)
    }

    /// Returns the earliest expiry time and its lease.
    pub(super) fn first_to_expire(&self) -> Option<(u64, LeaseId)> {
        self.by_expiry.first().copied()
    }

    /// Returns the lease that expires first, if it has expired by `now_ms`.
    pub(super) fn expired(&self, now_ms: u64) -> Option<LeaseId> {
        self.first_to_expire().filter(|(expires_ms, _)| *expires_ms <= now_ms).map(|(_, id)| id)
    }

    /// Returns the names of a lease's keys or locks, in order.
    pub(super) fn names(&self, kind: Attached, id: LeaseId) -> Vec<Bytes> {
        let end = (id, vec![kind as u8 + 1].into());
        self.attached
            .range(&kind.row(id, &[]), Some(&end))
            .map(|((_, name), ())| name.slice(1..))
            .collect()
    }

    /// Moves a key or a lock from one lease to another.
    pub(super) fn reattach(
        &mut self,
        kind: Attached,
        name: &Bytes,
        from: Option<LeaseId>,
        to: Option<LeaseId>,
    ) {
        if from == to {
            return;
        }
        let bytes = name.len() + RECORD_BYTES;
        if let Some(id) = from {
            self.attached.remove(&kind.row(id, name));
            if let Some(lease) = self.remove(id) {
                self.insert(
                    id,
                    Lease { attached_bytes: lease.attached_bytes.saturating_sub(bytes), ..lease },
                );
            }
        }
        if let Some(id) = to
            && let Some(lease) = self.remove(id)
        {
            self.attached.insert(&kind.row(id, name), &());
            self.insert(id, Lease { attached_bytes: lease.attached_bytes + bytes, ..lease });
        }
    }

    pub(super) fn tables(&mut self) -> [(u8, &mut Rows); 2] {
        [self.by_id.untyped(), self.attached.untyped()]
    }

    /// Builds what is only in memory.
    pub(super) fn build_indexes(&mut self) {
        for (id, lease) in self.by_id.iter() {
            self.by_expiry.insert_mut((lease.expires_ms, id));
            self.attached_bytes += lease.attached_bytes;
        }
    }
}
