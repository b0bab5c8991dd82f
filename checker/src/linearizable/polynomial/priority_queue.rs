//! Bags and priority queues of distinct values. O(n log n).
//!
//! See `containers` for the precondition and the terms. A bag is a priority queue in which no value
//! is smaller than another. Lee and Mathur (OOPSLA 2025) repeatedly remove the greatest value;
//! processing values from the smallest is equivalent, and also constructs the order.
//!
//! **Theorem.** There is an order if and only if (a) for each value v some rank of `v.leaves` lies
//! outside the cores of all smaller values, and (b) for each `Empty` some rank of its span lies
//! outside all cores.
//!
//! *Necessary*, because a value is present throughout its core, and no smaller value is present
//! when v is removed.
//!
//! *Sufficient.* Let yᵥ be the *first* rank as in (a), and xᵥ the minimum of yᵥ and the end of
//! `v.enters`. Insert v at xᵥ and remove it at yᵥ. Then xᵥ is in its span, because yᵥ is at least
//! the start of `v.leaves`, which is tight. Place each `Empty` at a rank as in (b). At equal ranks,
//! use this order: removals of values inserted earlier, smallest first; values with xᵥ = yᵥ, each
//! inserted and removed at once; `Empty`s; the other insertions.
//!
//! *Lemma.* A rank t outside the cores of v and all smaller values is not strictly between xᵥ and
//! yᵥ. Suppose that it is. Then xᵥ < yᵥ, so xᵥ is the end of `v.enters`. Since t is later and not
//! in v's core, t is at least the start of `v.leaves`, which contradicts the minimality of yᵥ.
//!
//! So when a value u is removed, no smaller value v has xᵥ < yᵤ < yᵥ, and no value is inserted
//! strictly before and removed strictly after the rank of an `Empty`. It remains to consider equal
//! ranks. Suppose that v was inserted before yᵤ = yᵥ. If u was too, v is removed first because it
//! is smaller. Otherwise xᵤ = yᵤ, and the order at equal ranks puts v's removal before both
//! operations on u. If v is inserted at yᵤ, it is either removed at once or inserted after all
//! removals at that rank. The same holds for `Empty`s. ∎
//!
//! For a bag, (a) always holds, and yᵥ is the start of `v.leaves`.
//!
//! Crashed removals without a result are handled exactly for bags (`unknown`). For a priority
//! queue, a legal order that leaves them out is a linearization; if there is no such order, and
//! `conflicts` finds no witness, the general search decides.

use super::containers::{Container, Gaps, Placement, to_order};

/// Returns a linearization of a priority queue, if there is one. The elements must be sorted by
/// value.
pub(super) fn order(container: &Container) -> Option<Vec<u32>> {
    let mut gaps = Gaps::new(container.end);
    let removals = container.elements.iter().map(|element| {
        let removed_at = gaps.first_in(element.leaves)?;
        if let Some(core) = element.core() {
            gaps.cover(core);
        }
        Some(removed_at)
    });
    placed(container, &removals.collect::<Option<Vec<u32>>>()?)
}

/// Returns a linearization of a bag, if there is one.
pub(super) fn order_of_bag(container: &Container) -> Option<Vec<u32>> {
    let removals: Vec<u32> = container.elements.iter().map(|element| element.leaves.from).collect();
    Some(postponed(container, placed(container, &removals)?))
}

/// Moves each crashed removal without a result to just before the next `Empty`, or drops it if
/// there is none. In a bag, a late removal affects only `Empty`s. The moved removals take
/// everything that is left, so it does not matter which value each of them takes. The order is
/// therefore legal in the model `bag` too, where a crashed removal always takes the least value.
fn postponed(container: &Container, order: Vec<u32>) -> Vec<u32> {
    if container.crashed_removals.is_empty() {
        return order;
    }
    let length = order.iter().max().map_or(0, |&greatest| greatest as usize + 1);
    let mut is_removal = vec![false; length];
    let mut is_empty = vec![false; length];
    for &(_, removal) in &container.crashed_removals {
        if let Some(is_removal) = is_removal.get_mut(removal as usize) {
            *is_removal = true;
        }
    }
    for empty in &container.empties {
        is_empty[empty.operation as usize] = true;
    }
    let mut waiting = Vec::new();
    let mut postponed = Vec::with_capacity(order.len());
    for operation in order {
        if is_removal[operation as usize] {
            waiting.push(operation);
            continue;
        }
        if is_empty[operation as usize] {
            postponed.append(&mut waiting);
        }
        postponed.push(operation);
    }
    postponed
}

/// Places the operations as in the theorem, up to the end of time. Returns `None` if an `Empty`
/// cannot be placed.
fn placed(container: &Container, removals: &[u32]) -> Option<Vec<u32>> {
    let mut steps = Vec::with_capacity(2 * removals.len() + container.empties.len());
    for (element, &removed_at) in container.elements.iter().zip(removals) {
        let inserted_at = element.enters.by.min(removed_at);
        if inserted_at == removed_at {
            steps.push((removed_at, Placement::Visit(element)));
        } else {
            steps.push((inserted_at, Placement::Insertion(element)));
            steps.push((removed_at, Placement::Removal(element)));
        }
    }
    to_order(container, steps)
}
