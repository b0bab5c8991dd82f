//! The properties of figure 3 of the Raft paper, except Leader Append-Only, which the core checks
//! itself.

use super::cluster::{Cluster, View};
use super::state::State;
use crate::oracles::{Property, lacks_committed};

/// Checks the properties that a step of `node` can violate, and records new leaders and commits in
/// `state`.
pub(super) fn check(
    cluster: &Cluster,
    state: &mut State,
    node: usize,
    nodes: usize,
) -> Result<(), (String, String)> {
    let view = cluster.view(state.nodes[node]);
    let violated = |property: Property, what: String| Err((property.name().to_owned(), what));
    if let Some(what) = elections(state, node, view) {
        return violated(Property::ElectionSafety, what);
    }
    if let Some(what) = leaders(state, node, view) {
        return violated(Property::LeaderCompleteness, what);
    }
    if let Some(what) = commits(state, node, view) {
        return violated(Property::StateMachineSafety, what);
    }
    for other in (0..nodes).filter(|other| *other != node) {
        if let Some(index) = mismatch(view, cluster.view(state.nodes[other])) {
            let one = node + 1;
            let other = other + 1;
            let what =
                format!("n{one} and n{other} differ at index {index}, but share a later entry");
            return violated(Property::LogMatching, what);
        }
    }
    Ok(())
}

/// At most one leader per term (5.2).
fn elections(state: &mut State, node: usize, view: &View) -> Option<String> {
    if !view.is_leader {
        return None;
    }
    let leader = &mut state.leaders[usize::from(view.term) - 1];
    let before = std::mem::replace(leader, node as u8 + 1);
    (before != 0 && before != *leader)
        .then(|| format!("n{before} and n{leader} both lead term {}", view.term))
}

/// A leader has every entry that was committed in an earlier term (5.4).
fn leaders(state: &State, node: usize, view: &View) -> Option<String> {
    if !view.is_leader {
        return None;
    }
    for (position, &(term, in_term)) in state.committed.iter().enumerate() {
        let found = view.log.get(position).copied();
        if term != 0 && in_term < view.term && found != Some(term) {
            return Some(lacks_committed(node, view.term, position as u64 + 1, term, found));
        }
    }
    None
}

/// No two nodes commit different entries at an index (5.4.3).
fn commits(state: &mut State, node: usize, view: &View) -> Option<String> {
    let entries = view.log.iter().take(view.commit).zip(&mut state.committed);
    for (position, (term, committed)) in entries.enumerate() {
        if committed.0 == 0 {
            *committed = (*term, view.term);
        }
        if committed.0 != *term {
            let node = node + 1;
            let index = position + 1;
            let before = committed.0;
            return Some(format!(
                "n{node} commits an entry of term {term} at {index}, where one of term {before} \
                 is committed"
            ));
        }
    }
    None
}

/// Checks log matching (5.3). Returns the last index at which two logs differ although they share a
/// later entry, or `None` if they match.
fn mismatch(one: &View, other: &View) -> Option<usize> {
    let is_same = |index: &usize| one.log[*index] == other.log[*index];
    let both = 0..one.log.len().min(other.log.len());
    let last_same = both.rev().find(is_same)?;
    (0..last_same).rev().find(|index| !is_same(index)).map(|position| position + 1)
}
