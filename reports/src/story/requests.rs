//! Ranks the requests between the roles of a service, for the story of a command that has failed. A
//! command has no operations that would say when things went wrong, so the story begins at the
//! fault.

use std::collections::BTreeMap;

use labrys_checker::violation::slug;
use labrys_sort::SharedSort as _;

use super::pattern::Pattern;
use super::{Access, CLIENTS, StepKind, StoryStep};

/// Number of a node's requests that are shown before its fault. A few show what it was doing; more
/// would crowd out the fault's effects.
const REQUESTS_BEFORE_FAULT: usize = 3;

/// Returns the positions of the requests that explain most, the best first. O(steps × patterns),
/// apart from sorting.
pub(super) fn ranked(steps: &[StoryStep], patterns: &[Pattern]) -> Vec<usize> {
    let access = |at: usize| match steps[at].kind {
        StepKind::Message { access, .. }
            if steps[at].node != CLIENTS && !steps[at].is_unreadable() =>
        {
            access
        }
        _ => None,
    };
    let is_followed =
        |at: usize| patterns.iter().any(|pattern| pattern.find(&steps[at].data).is_some());
    let requests: Vec<_> = (0..steps.len()).filter(|at| access(*at).is_some()).collect();
    let followed: Vec<_> = requests.iter().copied().filter(|at| is_followed(*at)).collect();
    let faults: Vec<_> =
        (0..steps.len()).filter(|at| matches!(steps[*at].kind, StepKind::Fault(_))).collect();
    // The first fault since the data appeared, or else the last one.
    let fault = faults
        .iter()
        .find(|at| followed.first().is_some_and(|first| first < at))
        .or(faults.last())
        .copied();
    let anchor = fault.unwrap_or(steps.len());
    let is_faulty =
        |at: &usize| fault.is_some_and(|fault| *at < fault && steps[*at].node == steps[fault].node);
    let mut ranking: Vec<_> =
        requests.iter().copied().rev().filter(is_faulty).take(REQUESTS_BEFORE_FAULT).collect();

    let mut others = if followed.is_empty() { requests } else { followed };
    others.retain(|at| !ranking.contains(at));
    // What follows a fault is its effect, so it counts for more than what came before.
    others.shared_sort_by_key(|at| if *at > anchor { at - anchor } else { 3 * (anchor - at) });
    let mut counts = BTreeMap::new();
    let mut ranks = Vec::new();
    for at in others {
        let count = counts.entry((steps[at].who(), slug(&steps[at].data))).or_insert(0);
        *count += 1;
        // Show a write twice, because the duplicate may be the bug. More repetitions suggest a
        // loop.
        if *count <= if access(at) == Some(Access::Read) { 1 } else { 2 } {
            ranks.push((access(at), ranks.len(), at));
        }
    }
    ranks.shared_sort();
    ranking.extend(ranks.into_iter().map(|(.., at)| at));
    ranking
}
