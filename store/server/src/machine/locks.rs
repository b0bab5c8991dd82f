//! Locks. Each is held by a lease, so that it is released when its holder dies, and each
//! acquisition has a fencing token.
//!
//! A lock alone does not give mutual exclusion: a paused holder may not know that its lease has
//! expired. The fencing token solves this. The holder writes in a transaction with the condition
//! [`super::Condition::LockHeld`], and an external system must refuse any token lower than the
//! highest that it has seen.
//!
//! There is no wait queue. A client retries a busy lock, or watches a key that the holder deletes.

use bytes::Bytes;

use super::leases::Attached;
use super::state::State;
use super::{Done, LeaseId, LockHolder, LockToken, StepProblem, StepResult};
use crate::database::{Table, id};

/// The locks that are held, by name.
pub(super) type Locks = Table<{ id::LOCKS }, Bytes, LockHolder>;

impl State {
    /// Acquires a lock for `lease`. A lease that already holds the lock keeps its token.
    pub(super) fn acquire(&mut self, name: &Bytes, lease: LeaseId, max_lease_bytes: usize) -> Done {
        let Some(holding) = self.leases.get(lease) else { return Done::LeaseUnknown };
        let token = match self.locks.get(name) {
            Some(holder) if holder.lease == lease => holder.token,
            Some(holder) => return Done::LockBusy { holder },
            None if holding.attached_bytes >= max_lease_bytes => {
                return Done::Step(StepResult::Problem(StepProblem::LeaseFull));
            }
            None => {
                self.leases.reattach(Attached::Lock, name, None, Some(lease));
                self.last_token = self.last_token.next();
                self.locks.insert(name, &LockHolder { lease, token: self.last_token });
                self.last_token
            }
        };
        Done::LockAcquired { token }
    }

    /// Releases a lock if it is held under `token`.
    pub(super) fn release(&mut self, name: &Bytes, token: LockToken) -> Done {
        let Some(holder) = self.locks.get(name).filter(|holder| holder.token == token) else {
            return Done::LockNotHeld;
        };
        self.leases.reattach(Attached::Lock, name, Some(holder.lease), None);
        self.locks.remove(name);
        Done::LockReleased
    }
}
