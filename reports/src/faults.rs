//! The faults and the observations of a history, as a report shows them.

use std::collections::BTreeMap;

pub(crate) use labrys_checker::nodes::Leader;
use labrys_checker::observer::{self, Observation};
pub(crate) use labrys_history::faults::{Family, RecordedFault as Fault};
use labrys_history::{EventRef, History};

use crate::describe::{clean, display_name};

/// Formats whether a fault took effect: `yes`, `no` or `unknown`.
pub(crate) fn effect(fault: &Fault) -> &'static str {
    match fault.took_effect {
        Some(true) => "yes",
        Some(false) => "no",
        None => "unknown",
    }
}

/// Describes a fault for a list: in full if that is short, and else by its name.
pub(crate) fn brief(fault: &Fault) -> String {
    const LIMIT: usize = 80;
    if fault.what.chars().count() <= LIMIT { clean(&fault.what) } else { display_name(&fault.name) }
}

/// Returns whether a fault cuts the power of its nodes as it begins.
pub(crate) fn cuts_power(fault: &Fault) -> bool {
    matches!(fault.family, Family::PowerCut | Family::Reboot)
}

/// Returns the faults that overlap an interval, except those known to have done nothing.
pub(crate) fn during(faults: &[Fault], from_ns: u64, to_ns: u64) -> Vec<&Fault> {
    let overlaps = |fault: &Fault| fault.began_ns <= to_ns && fault.end_ns(u64::MAX) >= from_ns;
    let may_have_acted = |fault: &Fault| fault.took_effect != Some(false) || fault.has_restarted;
    faults.iter().filter(|fault| overlaps(fault) && may_have_acted(fault)).collect()
}

/// Counts the recorded effects of `faults`: `2 took effect, 1 had no effect`. Returns `None` if
/// none is recorded, as in an imported history.
pub(crate) fn effects(faults: &[Fault]) -> Option<String> {
    let count = |effect| faults.iter().filter(|fault| fault.took_effect == Some(effect)).count();
    match (count(true), count(false)) {
        (0, 0) => None,
        (took_effect, 0) => Some(format!("{took_effect} took effect")),
        (took_effect, missed) => Some(format!("{took_effect} took effect, {missed} had no effect")),
    }
}

/// Returns the faults in the order in which they began, with the nodes' names as they are shown.
pub(crate) fn faults(history: &History) -> Vec<Fault> {
    let mut faults = labrys_history::faults::faults(history);
    let names: BTreeMap<u64, String> =
        faults.iter().filter_map(|fault| Some((fault.id?, fault.name.clone()))).collect();
    for (number, fault) in (1..).zip(&mut faults) {
        fault.id.get_or_insert(number);
        // The effect of some faults is measured only as they are undone.
        if fault.undone_ns.is_none() && fault.took_effect == Some(false) {
            fault.took_effect = None;
            fault.evidence.clear();
        }
        if let Some(name) = fault.within.and_then(|id| names.get(&id)) {
            fault.what += &format!(" (part of {name})");
        }
        fault.cut = fault.cut.iter().map(|(a, b)| (display_name(a), display_name(b))).collect();
    }
    faults
}

/// Each node's clock samples: (time in nanoseconds, offset from the host clock in microseconds).
pub(crate) type Clocks = BTreeMap<String, Vec<(u64, i64)>>;

/// Splits the observer's events into observed leaders, clock offsets and other observations, each
/// in time order.
pub(crate) fn observations(history: &History) -> (Vec<Leader>, Clocks, Vec<EventRef<'_>>) {
    let mut leaders = labrys_checker::nodes::leaders(history);
    leaders.iter_mut().for_each(|leader| leader.node = display_name(&leader.node));
    let mut clocks = Clocks::new();
    let mut others = Vec::new();
    for (event, seen) in observer::observations(history) {
        let time_ns = event.time_ns;
        if let Observation::Clock { node, offset_us } = seen {
            clocks.entry(node).or_default().push((time_ns, offset_us));
        } else if !matches!(
            seen,
            Observation::Leader { .. }
                | Observation::Primary { .. }
                | Observation::Role { .. }
                | Observation::Started { .. }
                | Observation::RunStarted { .. }
                | Observation::Planned(_)
                | Observation::Usage { .. }
                | Observation::KeysRetired
                | Observation::Step(_)
                | Observation::TestFailed { .. }
                | Observation::PartBegan { .. }
                | Observation::Assertion { .. }
        ) {
            // Other parts of the report show the exceptions.
            others.push(event);
        }
    }
    (leaders, clocks, others)
}
