//! The rate that results from a node's clock faults.

use labrys_faults::types::{ClockChange, Fault, Nodes};

use crate::inject::injector::Node;

pub(super) const NORMAL_PERMILLE: u64 = 1000;

pub(super) fn change(resolved: &Fault<Nodes>) -> Option<ClockChange> {
    match resolved {
        Fault::Clock { change, .. } => Some(*change),
        _ => None,
    }
}

pub(super) fn others(node: &Node<'_>) -> impl Iterator<Item = ClockChange> {
    node.others().filter_map(|other| change(&other.resolved))
}

/// Returns the largest deviation from the normal rate. If two deviations are equally large, the one
/// that slows the clock wins. That choice is arbitrary; it only must not depend on the order of the
/// faults.
pub(super) fn max_deviation_permille(changes: impl Iterator<Item = ClockChange>) -> i64 {
    let deviations = changes.map(ClockChange::deviation_permille);
    deviations.max_by_key(|deviation| (deviation.abs(), -deviation)).unwrap_or(0)
}

/// Returns the rate that results from the node's other faults and `this`.
pub(in crate::inject) fn rate_permille(node: &Node<'_>, this: Option<ClockChange>) -> u64 {
    NORMAL_PERMILLE.saturating_add_signed(max_deviation_permille(others(node).chain(this)))
}
