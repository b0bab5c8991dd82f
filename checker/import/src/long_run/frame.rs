//! The events of the nemesis and the observer that outlive their part.

use std::collections::BTreeSet;

use labrys_checker::observer::Observation;
use labrys_history::faults::{faults, step_of};
use labrys_history::{Event, History, Process};

/// How long an event can bear on later ones, as a fault excuses an exit. That lasts for the time to
/// start and five failover times, and the slowest systems need a tenth of this for each.
const RECENT_NS: u64 = 300_000_000_000;

/// Returns the *frame* of the part after `part`: the events of the nemesis and the observer that
/// its check needs. Those are the recent ones, and the last of each sort. `part` has its own frame.
pub(super) fn frame_after(part: &History) -> Vec<Event> {
    let end_ns = part.events().last().map_or(0, |event| event.time_ns);
    let is_recent = |time_ns: u64| time_ns.saturating_add(RECENT_NS) >= end_ns;
    let mut sorts = BTreeSet::new();
    let mut kept_faults = BTreeSet::new();
    for fault in faults(part).into_iter().rev() {
        // Peers may back off for as long as the fault has lasted.
        let ended_ns = fault.undone_ns.unwrap_or(end_ns);
        let felt_ns = ended_ns.saturating_add(ended_ns.saturating_sub(fault.began_ns));
        if sorts.insert((fault.name, fault.nodes)) || is_recent(felt_ns) {
            kept_faults.extend(fault.id);
        }
    }
    let steps = part.named(Process::NEMESIS);
    let steps =
        steps.filter(|it| step_of(it.value).is_some_and(|(id, _)| kept_faults.contains(&id)));
    let mut frame: Vec<Event> = steps.map(|event| event.to_event()).collect();
    let mut sorts = BTreeSet::new();
    for event in part.named(Process::OBSERVER).collect::<Vec<_>>().into_iter().rev() {
        let subject = ["node", "name"].map(|field| event.value.get(field));
        if sorts.insert((event.f, subject)) || is_recent(event.time_ns) {
            frame.push(event.to_event());
        }
    }
    frame.sort_by_key(|event| event.index);
    frame
}

/// Returns whether the last check and the report get this event of an earlier part. Digests and
/// clocks are sampled several times a second, and only those of the same time are compared.
pub(super) fn is_in_outline(event: &Event) -> bool {
    let is_sample = || {
        matches!(
            Observation::of(event.into()),
            Ok(Observation::Digest { .. } | Observation::Clock { .. })
        )
    };
    !event.process.is_client() && !is_sample()
}
