//! The rules for an order of operations that do not depend on the model: real time, and the program
//! order of each client.
//!
//! The searches treat two operations as concurrent if they *touch*: one is invoked at the time at
//! which the other completes. That is right for different clients but not within one client, and
//! intervals cannot express both. If the first order found violates program order, which is rare,
//! the caller searches again with a model that refuses a call until its predecessor has taken
//! effect ([`Link`]).

use rustc_hash::FxHashMap;

use crate::interval::Interval;
use crate::machine::Call;

/// Checks that `order`, a list of positions, contains every completed operation once and every
/// other one at most once, and that it respects real time. O(n).
///
/// # Errors
/// Describes the first rule that is broken.
pub fn verify<C>(intervals: &[Interval<C>], order: &[u32]) -> Result<(), String> {
    let mut is_placed = vec![false; intervals.len()];
    let mut latest_invocation = 0;
    for &position in order {
        let interval = &intervals[position as usize];
        let name = interval.operation;
        if std::mem::replace(&mut is_placed[position as usize], true) {
            return Err(format!("operation {name} appears twice in the linearization"));
        }
        if interval.completed.is_some_and(|completed| completed.at < latest_invocation) {
            return Err(format!("operation {name} violates real-time order in the linearization"));
        }
        latest_invocation = latest_invocation.max(interval.invoked_at);
    }
    let mut all = intervals.iter().zip(is_placed);
    if let Some((missing, _)) =
        all.find(|(interval, is_placed)| interval.completed.is_some() && !is_placed)
    {
        return Err(format!("operation {} is missing from the linearization", missing.operation));
    }
    Ok(())
}

/// Positions of two consecutive operations of one client that touch, the earlier first.
pub type Touching = (u32, u32);

/// Returns whether `order` keeps every touching pair in program order.
pub fn is_kept(touching: &[Touching], order: &[u32]) -> bool {
    if touching.is_empty() {
        return true;
    }
    let positions: FxHashMap<u32, u32> = order.iter().copied().zip(0..).collect();
    let is_kept = |(earlier, later): &Touching| {
        positions.get(later).is_none_or(|later| positions.get(earlier) < Some(later))
    };
    touching.iter().all(is_kept)
}

/// A call with its program-order constraints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Link {
    pub call: Call,
    /// Position of the call that must take effect first.
    after: Option<u32>,
    /// This call's own position, if another call waits for it.
    awaited: Option<u32>,
}

impl Link {
    /// `done` lists the calls that have taken effect while their successors have not. Returns that
    /// list after this call, or `None` if its predecessor is missing.
    pub fn step(&self, done: &[u32]) -> Option<Vec<u32>> {
        debug_assert!(done.is_sorted(), "equal sets must be equal lists");
        let mut done = done.to_vec();
        if let Some(after) = self.after {
            done.remove(done.iter().position(|&other| other == after)?);
        }
        if let Some(awaited) = self.awaited {
            done.insert(done.partition_point(|&other| other < awaited), awaited);
        }
        Some(done)
    }
}

/// Returns the intervals with their program-order constraints.
pub fn linked(intervals: &[Interval<Call>], touching: &[Touching]) -> Vec<Interval<Link>> {
    let link = |interval: &Interval<Call>| {
        interval.with(Link { call: interval.call, after: None, awaited: None })
    };
    let mut linked: Vec<Interval<Link>> = intervals.iter().map(link).collect();
    for &(earlier, later) in touching {
        linked[later as usize].call.after = Some(earlier);
        linked[earlier as usize].call.awaited = Some(earlier);
    }
    linked
}
