//! Assigns values to crashed removals from a queue or a bag, whose results are unknown.
//!
//! The rules of `containers` still apply. (If a crashed removal took the value of a crashed
//! insertion, drop both.) Under those rules, some values are removed only at the end of time; call
//! them *lost*. Assigning a crashed removal invoked at u to a lost value lets that value leave at
//! any rank from u on. Making u earlier, or assigning more removals, never rules out an order. If
//! there is an order without any assignment, none is needed.
//!
//! **Constraints on a lost value v.** In a queue, v must leave before each value b that certainly
//! entered after it. So it must leave by D(v), the earliest end of `b.leaves` among such b.
//! Conversely, u ≤ D(v) suffices, because the relation in `queue` then has no cycle of v and b. In
//! a bag, D(v) is the end of time. In addition, if an `Empty` is placed at a rank t after the end
//! of `v.enters`, then u ≤ t, so that v's core ends by t.
//!
//! Fix the ranks of all `Empty`s outside the cores of the values that are not lost. Each lost value
//! then has a deadline: the minimum of D(v) and the rank of the first `Empty` after the end of
//! `v.enters`. All deadlines can be met if and only if, for every rank T, the number of lost values
//! with a deadline by T is at most the number of removals invoked by T. The earliest removal goes
//! to the earliest deadline.
//!
//! **Placing the `Empty`s.** Let m(T) be the last rank of an `Empty` up to T. The lost values with
//! a deadline by T are those with D(v) ≤ T or with `v.enters` ending before m(T), since every value
//! that must leave before an earlier `Empty` is among these. So the condition for T depends only on
//! m(T), and implies the same condition for every earlier `Empty`. It therefore holds for all T if
//! and only if each `Empty`'s rank t is *possible* by itself: for every T ≥ t, the number of lost
//! values with D(v) ≤ T or with `v.enters` ending before t is at most the number of removals
//! invoked by T. (Without an `Empty` up to T, only D(v) ≤ T counts.) Each `Empty` goes to the first
//! possible rank of its span outside the cores of the values that are not lost. Only the ranks of
//! events need to be tried: for any instant t in the span, the last invocation up to t is also in
//! the span, and between the two no core ends, no removal is invoked and no value enters. ∎
//!
//! **Removals in flight** at the end of a prefix have known results, so the value that such a
//! removal returned may either leave through that removal or be lost. Without `Empty`s, the value
//! is lost only if that removal was invoked after D(v). With `Empty`s, the general search decides.

use super::Answer;
use super::containers::{Container, Element};
use super::ranks::{Span, sorted_by_rank};
use super::trees::Cover;

/// Decides a container that may have crashed removals. `order` finds an order that ignores them,
/// and `deadlines` computes D(v) for all elements. Returns `None` if the general search must
/// decide.
pub(super) fn decide(
    mut container: Container,
    deadlines: fn(&Container) -> Option<Vec<u32>>,
    order: fn(&Container) -> Option<Vec<u32>>,
) -> Option<Answer> {
    if let Some(order) = order(&container) {
        return Some(Answer::Linearizable(order));
    }
    if container.crashed_removals.is_empty() {
        return Some(Answer::NonLinearizable(None));
    }
    let deadlines = deadlines(&container)?;
    let is_in_flight =
        |element: &Element| element.leaves.by == container.end && element.remove.is_some();
    if !container.empties.is_empty() && container.elements.iter().any(is_in_flight) {
        return None;
    }
    let lost: Vec<Lost> = lost(&container, &deadlines);
    let order = assign(&mut container, lost).and_then(|()| order(&container));
    Some(order.map_or(Answer::NonLinearizable(None), Answer::Linearizable))
}

/// A value that a crashed removal may have taken.
#[derive(Clone, Copy)]
struct Lost {
    element: u32,
    /// The end of its `enters`.
    entered: u32,
    deadline: u32,
}

fn lost(container: &Container, deadlines: &[u32]) -> Vec<Lost> {
    let elements = (0..).zip(&container.elements).zip(deadlines);
    // A value whose own removal meets the deadline is not lost.
    let is_lost = |element: &Element, deadline: u32| {
        element.leaves.by == container.end
            && (element.remove.is_none() || element.leaves.from > deadline)
    };
    elements
        .filter(|&((_, element), &deadline)| is_lost(element, deadline))
        .map(|((number, element), &deadline)| Lost {
            element: number,
            entered: element.enters.by,
            deadline,
        })
        .collect()
}

/// Assigns removals to the lost values that need one. Returns `None` if a deadline cannot be met.
fn assign(container: &mut Container, mut lost: Vec<Lost>) -> Option<()> {
    let next_possible = next_possible(container, &lost);
    let mut is_empty_at = vec![false; container.end as usize + 1];
    for empty in &container.empties {
        let rank = next_possible[empty.span.from as usize];
        if rank > empty.span.by {
            return None;
        }
        is_empty_at[rank as usize] = true;
    }
    let next_empty = next_of(&is_empty_at);
    for value in &mut lost {
        value.deadline = value.deadline.min(next_empty[value.entered as usize + 1]);
    }
    lost.retain(|value| value.deadline < container.end);
    lost.sort_unstable_by_key(|value| value.deadline);
    if lost.len() > container.crashed_removals.len() {
        return None;
    }
    for (value, &(invoked, removal)) in lost.iter().zip(&container.crashed_removals) {
        if invoked > value.deadline {
            return None;
        }
        let element = &mut container.elements[value.element as usize];
        element.remove = Some(removal);
        element.leaves.from = invoked.max(element.enters.from);
    }
    Some(())
}

/// Returns, for each rank, the next rank at which an `Empty` is possible, or the end.
fn next_possible(container: &Container, lost: &[Lost]) -> Vec<u32> {
    let end = container.end as usize;
    let mut is_lost = vec![false; container.elements.len()];
    for value in lost {
        is_lost[value.element as usize] = true;
    }
    // The difference array of 1 + (removals invoked) - (values whose deadline has passed), by rank.
    // The total at the end is 0.
    let mut change = vec![0; end + 1];
    change[0] = 1;
    for &(invoked, _) in &container.crashed_removals {
        change[invoked as usize] += 1;
    }
    for value in lost.iter().filter(|value| value.deadline < container.end) {
        change[value.deadline as usize] -= 1;
    }
    change[end] -= change.iter().sum::<i32>();
    let mut excess = Cover::new(&change);
    let mut gaps = container.gaps(|number| !is_lost[number]);
    let by_entering = sorted_by_rank(lost.len(), container.end, |number| lost[number].entered);
    let mut entered = by_entering.into_iter().map(|number| &lost[number as usize]).peekable();
    let mut is_possible = vec![false; end + 1];
    for rank in 0..container.end {
        while let Some(value) = entered.next_if(|value| value.entered < rank) {
            excess.uncover(0, value.deadline as usize);
        }
        is_possible[rank as usize] = gaps.first_in(Span { from: rank, by: rank }).is_some()
            && excess.first_gap(rank) == container.end;
    }
    next_of(&is_possible)
}

/// Returns, for each position, the next one that is `true`, or else the last.
fn next_of(flags: &[bool]) -> Vec<u32> {
    let mut next = vec![flags.len() as u32 - 1; flags.len()];
    for position in (0..flags.len() - 1).rev() {
        next[position] = if flags[position] { position as u32 } else { next[position + 1] };
    }
    next
}
