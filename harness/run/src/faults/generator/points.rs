//! [`ArmedPoints`]: lets a fault at an I/O point stay armed beyond its duration, until it fires.

use std::collections::BTreeMap;

use labrys_faults::types::{Fault, PointAction, Scheduled, Trigger};
use labrys_sort::InsertAll as _;

use super::timeline::Timeline;
use super::{Action, NANOSECONDS_PER_MILLISECOND, duration_ns, operation_with};

/// Returns whether a fault has fired at its I/O point on any node.
pub(crate) type HasFired = Box<dyn Fn(&Scheduled) -> bool + Send>;

/// How often to check whether an overdue fault has fired. Each check may read a file on every node.
const ARMED_POLL_INTERVAL_NS: u64 = 100 * NANOSECONDS_PER_MILLISECOND;

pub(super) struct ArmedPoints {
    has_fired: HasFired,
    /// The faults that may stay armed. For each one that is overdue, when it should have ended and
    /// when it was last seen not to have fired.
    pub armed: BTreeMap<u64, Option<(u64, u64)>>,
}

impl ArmedPoints {
    /// The steps of a sequence and the faults that follow a condition keep their ends.
    pub fn new(timeline: &Timeline, has_fired: HasFired) -> ArmedPoints {
        let waits = |fault: &&Scheduled| {
            let has_fixed_end =
                fault.sequence_at_ms.is_some() || matches!(fault.trigger, Some(Trigger::While(_)));
            let Fault::IoPoint { action, .. } = fault.fault else {
                return !has_fixed_end && matches!(fault.fault, Fault::Message { .. });
            };
            // A corruption does not wait for its point, and a delay hits no process.
            !has_fixed_end && (action.kills() || action == PointAction::Error)
        };
        let waiting = timeline.faults.values().filter(waits);
        ArmedPoints { has_fired, armed: waiting.map(|fault| (fault.id, None)).insert_all() }
    }

    /// Postpones the undo that is due, if its fault is still armed. Once an overdue fault has fired
    /// on one node, the others get a third of its duration to reach the point too. Returns whether
    /// something was postponed.
    pub fn keep_armed(&mut self, now_ns: u64, timeline: &mut Timeline) -> bool {
        let last_ns = timeline.latest_ns();
        let Some(fault) = timeline.due(now_ns, Action::Undo) else { return false };
        let Some(mut idle_ns) = self.armed.remove(&fault.id) else { return false };
        let is_idle = !(self.has_fired)(fault);
        if is_idle {
            idle_ns = Some((idle_ns.map_or(now_ns, |(from_ns, _)| from_ns), now_ns));
        }
        // It has fired in time.
        let Some((from_ns, until_ns)) = idle_ns else { return false };
        let idle_ms =
            (from_ns / NANOSECONDS_PER_MILLISECOND, until_ns / NANOSECONDS_PER_MILLISECOND);
        let undo = operation_with(Action::Undo, fault, Some(idle_ms));
        let rest_ns = if is_idle { ARMED_POLL_INTERVAL_NS } else { duration_ns(fault) / 3 };
        if is_idle && now_ns < last_ns {
            self.armed.insert(fault.id, idle_ns);
        }
        timeline.steps.pop_front();
        timeline.plan(now_ns.saturating_add(rest_ns).min(last_ns).max(now_ns), undo);
        true
    }
}
