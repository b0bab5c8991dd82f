//! Removal rules for locks and semaphores: an acquisition is dropped with its release.
//!
//! # Soundness
//!
//! Assign to every release a distinct acquisition of the same number of permits (by the same
//! client, if the lock tracks its holder) that completed *before the release was invoked*. Any such
//! assignment will do, and one exists if clients release what they acquired. In a linearization,
//! each release then follows its own acquisition. So the permits held at any point are those of the
//! *outstanding* acquisitions, whose releases have not occurred yet.
//!
//! **A pair can be dropped.** Remove an acquisition a and its release r from a linearization.
//! Nothing changes before a or after r. In between, all outstanding acquisitions other than a are
//! still held.
//!
//! - Another release finds its own acquisition outstanding, so it can return those permits. If the
//!   lock tracks its holder, that is the same client.
//! - Another acquisition finds at least as many permits free. If the lock tracks its holder, only
//!   a's client could acquire there, and it still can.
//! - A *denial*, which is an `acquire` that failed because too few permits were free, may have been
//!   caused by a alone, so every denial that overlaps the span from a's invocation to r's
//!   completion is dropped too.
//! - An observation that the lock was free, or not held by the caller, stays true when fewer
//!   permits are held.
//!
//! If r is incomplete, it may be missing from the linearization; then a is outstanding until the
//! end, and the same argument holds from a on. Dropping a never raises the fencing token that later
//! ones are compared with.
//!
//! **An acquisition without a release** is outstanding until the end. It is dropped with every
//! denial that does not complete before its invocation.
//!
//! **Several pairs** can be dropped in turn, because the remaining releases keep the acquisitions
//! assigned to them.
//!
//! If some release cannot be assigned an acquisition, these rules do not apply: it might return the
//! permits of an acquisition that is assigned to another release.

use labrys_history::Value;
use rustc_hash::FxHashMap;

use super::{Observers, Removal};
use crate::types::class::ClassCall;
use crate::types::interval::Interval;

/// Stands for the acquisition of a permit that is held initially.
const INITIALLY_HELD: u32 = u32::MAX;

/// Returns `None` if a release has no acquisition of its own, or there are more than `limit` bonds.
/// `is_held` says whether a permit is held initially. O(n log n + bonds).
pub(super) fn of_lock<C>(
    intervals: &[Interval<C>],
    roles: &[ClassCall<'_>],
    is_held: bool,
    limit: usize,
) -> Option<Removal> {
    let mut release_of: Vec<Option<u32>> = vec![None; intervals.len()];
    let mut removable = vec![true; intervals.len()];
    let mut bonds = Vec::new();
    for (release, acquisition) in acquisitions(intervals, roles, is_held)? {
        if acquisition == INITIALLY_HELD {
            removable[release as usize] = false;
        } else {
            release_of[acquisition as usize] = Some(release);
            bonds.extend([(acquisition, release), (release, acquisition)]);
        }
    }
    let denials = (0..).zip(roles).filter(|(_, role)| **role == ClassCall::Denied);
    let denied = Observers::of(intervals, denials.map(|(position, _)| position));
    for (position, role) in (0..).zip(roles) {
        if matches!(role, ClassCall::Acquire(..)) {
            let released = release_of[position as usize]
                .and_then(|release| intervals[release as usize].completed_at());
            let until = released.unwrap_or(u64::MAX);
            let between = denied.between(intervals[position as usize].invoked_at, until);
            bonds.extend(between.map(|observer| (position, observer)));
            if bonds.len() > limit {
                return None;
            }
        }
    }
    Some(Removal { removable, bonds })
}

/// Pairs each release with the latest unassigned acquisition that completed before its invocation.
/// Releases are processed by invocation, so every later release has all the choices of an earlier
/// one, and this greedy assignment succeeds if any does.
fn acquisitions<C>(
    intervals: &[Interval<C>],
    roles: &[ClassCall<'_>],
    is_held: bool,
) -> Option<Vec<(u32, u32)>> {
    // (time, is an acquisition, position). At equal times a release sorts before an acquisition,
    // because it may only be paired with one that completed strictly earlier.
    let mut ends: Vec<(u64, bool, u32)> = Vec::new();
    for (position, role) in (0..).zip(roles) {
        let interval = &intervals[position as usize];
        match (role, interval.completed) {
            (ClassCall::Release(..), _) => ends.push((interval.invoked_at, false, position)),
            (ClassCall::Acquire(..), Some(completed)) => ends.push((completed.at, true, position)),
            (ClassCall::Acquire(..) | ClassCall::Denied | ClassCall::Unheld, _) => {}
            _ => return None,
        }
    }
    ends.sort();
    // Unassigned acquisitions, by permits and client.
    let mut free: FxHashMap<(u64, Option<&Value>), Vec<u32>> = FxHashMap::default();
    if is_held {
        free.insert((1, None), vec![INITIALLY_HELD]);
    }
    let mut found = Vec::new();
    for (_, _, position) in ends {
        match roles[position as usize] {
            ClassCall::Acquire(permits, client) => {
                free.entry((permits, client)).or_default().push(position)
            }
            ClassCall::Release(permits, client) => {
                found.push((position, free.get_mut(&(permits, client))?.pop()?));
            }
            _ => {}
        }
    }
    Some(found)
}
