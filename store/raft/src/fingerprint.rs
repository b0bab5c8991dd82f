//! State hashing for model checkers and simulators.
//!
//! Two nodes with equal configurations and fingerprints produce equal effects for equal inputs, up
//! to the offset between their clocks. Times are hashed relative to the node's clock, and ages are
//! capped where they stop affecting behaviour. Tokens, rounds and batch numbers are included,
//! because in-flight messages and the driver refer to them.
//!
//! Every struct is destructured exhaustively, so that the compiler reports a forgotten field.
//!
//! Complexity: O(entries + members + pending requests).

use std::hash::{Hash, Hasher};

use crate::defects::Defect;
use crate::node::{Node, RoleState};

/// Converts absolute times to relative ones for hashing.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    now_ms: u64,
    /// Ages are capped at this value.
    horizon_ms: u64,
}

impl Clock {
    /// Returns the time since `then_ms`, capped at the horizon.
    pub(crate) fn age_of(self, then_ms: u64) -> u64 {
        self.now_ms.saturating_sub(then_ms).min(self.horizon_ms)
    }

    /// Returns the time until `then_ms`, or 0 if it has passed.
    pub(crate) fn time_until(self, then_ms: u64) -> u64 {
        then_ms.saturating_sub(self.now_ms)
    }
}

impl Node {
    /// Hashes all state that determines this node's future behaviour, except its [`crate::Config`].
    /// Call it between steps.
    pub fn fingerprint(&self, hasher: &mut impl Hasher) {
        let Node {
            config,
            configurations,
            now_ms,
            hard_state,
            role_state,
            leader,
            leader_contact_ms,
            election_deadline_ms,
            jitter_ppm,
            log,
            durability,
            acceptance,
            snapshot,
            incoming,
            snapshots_needed_from,
            commit,
            delivered,
            applied,
            pending,
            reads,
            follower_reads,
            transfer,
            failed_campaigns,
            was_removed,
            effects,
            announced,
            announced_membership,
            halted,
        } = self;
        assert!(effects.is_empty(), "effects must be drained at the end of each step");
        // The node never distinguishes ages beyond one election timeout, except with this defect,
        // whose lease lasts four timeouts.
        let timeouts = if config.defects.has(Defect::LeaseReadClockSkew) { 4 } else { 1 };
        let clock = Clock {
            now_ms: *now_ms,
            horizon_ms: config.election_timeout_ms.saturating_mul(timeouts),
        };
        configurations.fingerprint(hasher);
        (announced, *announced_membership == configurations.version(), halted).hash(hasher);
        (hard_state, leader, leader_contact_ms.map(|contact_ms| clock.age_of(contact_ms)))
            .hash(hasher);
        (clock.time_until(*election_deadline_ms), jitter_ppm, failed_campaigns, was_removed)
            .hash(hasher);
        log.fingerprint(hasher);
        (durability, acceptance).hash(hasher);
        (snapshot, incoming, snapshots_needed_from).hash(hasher);
        (commit, delivered, applied, pending, reads).hash(hasher);
        follower_reads.fingerprint(clock, hasher);
        transfer.is_some().hash(hasher);
        let timeout_ms = self.transfer_grace_ms();
        transfer.iter().for_each(|transfer| transfer.fingerprint(clock, timeout_ms, hasher));
        role_state.fingerprint(clock, hasher);
    }
}

impl RoleState {
    fn fingerprint(&self, clock: Clock, hasher: &mut impl Hasher) {
        std::mem::discriminant(self).hash(hasher);
        match self {
            RoleState::Follower => {}
            RoleState::PreCandidate { granted_by } | RoleState::Candidate { granted_by } => {
                granted_by.hash(hasher);
            }
            RoleState::Leader(leadership) => leadership.fingerprint(clock, hasher),
        }
    }
}
