//! FIFO queues of distinct values. O(n log n).
//!
//! See `containers` for the precondition and the terms. If no dequeue found the queue empty, two
//! values suffice to show any violation (Gibbons, Bruno and Phillips, "Black-box correctness tests
//! for basic parallel data structures", SPAA 2002; Henzinger, Sezgin and Vafeiadis,
//! "Aspect-oriented linearizability proofs", CONCUR 2013). The order is built by repeatedly taking
//! a value that can come first, as in Lee and Mathur (OOPSLA 2025).
//!
//! **Items.** Each value is an item with the spans `enters` and `leaves`. Each `Empty` is an item
//! too: both its spans are [t, t], where t is the first rank of the operation's span that lies in
//! no core. If there is no such rank, there is no order (see `containers`).
//!
//! **Relation.** Let a ▷ b if a.enters precedes b.enters or a.leaves precedes b.leaves. A legal
//! order inserts and removes values in the same sequence, and that sequence extends ▷.
//!
//! **Lemma 1.** If ▷ has a cycle, it has a cycle of two values. The two *halves* of ▷ are the order
//! of the `enters` and the order of the `leaves`. Each is an interval order: it is transitive, and
//! a → b and c → d imply a → d or c → b. The steps of a shortest cycle alternate between the
//! halves. Write → for one half and ⇒ for the other. If the cycle had four or more items a → b ⇒ c
//! → d ⇒ …, then either a → d shortens it, or c → b forms a two-cycle with b ⇒ c. A two-cycle
//! contains no `Empty` at t: if v.enters precedes t and t precedes v.leaves, t is in v's core; in
//! the opposite case v leaves before it enters; and two `Empty`s have the same order in both
//! halves.
//!
//! So if ▷ has a cycle on the items, it has one on the values, and there is no order.
//!
//! **Lemma 2.** If ▷ is acyclic, there is an order. Number the items 1, 2, … in an order that
//! extends ▷. Place the insertion of i at pᵢ, the latest start of `enters` among 1…i, and its
//! removal at qᵢ, the latest start of `leaves` among them; for an `Empty`, both denote its one
//! operation. Then pᵢ is in its span: if the start of an earlier j came after the end of i, then i
//! ▷ j. The same holds for qᵢ. Also pᵢ ≤ qᵢ, because a tight removal starts no earlier than its
//! insertion. Sort by rank, with removals first at ties unless their own insertion is still to
//! come. Values are then inserted and removed in numbering order, which is legal for a queue. An
//! `Empty` i at t = qᵢ follows the removals of all earlier values, whose ranks are at most qᵢ, and
//! precedes the insertions of all later ones, whose ranks are at least pᵢ = t. So the queue is
//! empty there. ∎
//!
//! **Numbering.** An item can come next if no remaining item is ▷-before it: its `enters` starts no
//! later than the first end of a remaining `enters`, and likewise for `leaves`. Both bounds only
//! grow, so each of four sorted lists is traversed once. If items remain and none can come next, ▷
//! has a cycle.

use super::containers::Container;
use super::ranks::{Span, sorted_by_rank};

/// Returns a linearization, if there is one.
pub(super) fn order(container: &Container) -> Option<Vec<u32>> {
    let items = items(container)?;
    Some(to_order(&items, &enumeration(&items, container.end)?, container.end))
}

/// Returns, for each value, the earliest end of `leaves` among the values that certainly enter
/// after it.
pub(super) fn deadlines(container: &Container) -> Option<Vec<u32>> {
    let mut first_end = vec![container.end; container.end as usize + 2];
    for element in &container.elements {
        let earliest = &mut first_end[element.enters.from as usize];
        *earliest = element.leaves.by.min(*earliest);
    }
    for rank in (0..=container.end as usize).rev() {
        first_end[rank] = first_end[rank].min(first_end[rank + 1]);
    }
    Some(
        container
            .elements
            .iter()
            .map(|element| first_end[element.enters.by as usize + 1])
            .collect(),
    )
}

/// A value, or an `Empty`.
#[derive(Clone, Copy, Debug)]
struct Item {
    /// Position of the insertion; `None` for an `Empty`.
    insert: Option<u32>,
    /// Position of the removal, if any, or of the `Empty`.
    remove: Option<u32>,
    enters: Span,
    leaves: Span,
}

/// Returns the items, or `None` if an `Empty` cannot be placed.
fn items(container: &Container) -> Option<Vec<Item>> {
    let values = container.elements.iter().map(|element| Item {
        insert: Some(element.insert),
        remove: element.remove,
        enters: element.enters,
        leaves: element.leaves,
    });
    let mut items: Vec<Item> = values.collect();
    let mut gaps = container.gaps(|_| true);
    for empty in &container.empties {
        let rank = gaps.first_in(empty.span)?;
        let instant = Span { from: rank, by: rank };
        items.push(Item {
            insert: None,
            remove: Some(empty.operation),
            enters: instant,
            leaves: instant,
        });
    }
    Some(items)
}

/// One half of the relation, traversed in time order.
struct Half {
    /// Spans by item.
    spans: Vec<Span>,
    /// Items sorted by start; the first `open` of them have been returned by `next_open`.
    by_beginning: Vec<u32>,
    open: usize,
    /// Items sorted by end; the first `numbered` are already numbered.
    by_end: Vec<u32>,
    numbered: usize,
}

impl Half {
    fn new(spans: Vec<Span>, end: u32) -> Half {
        let by_beginning = sorted_by_rank(spans.len(), end, |item| spans[item].from);
        let by_end = sorted_by_rank(spans.len(), end, |item| spans[item].by);
        Half { spans, by_beginning, open: 0, by_end, numbered: 0 }
    }

    /// Returns the next item that no remaining item precedes. Each is returned once.
    fn next_open(&mut self, is_numbered: &[bool]) -> Option<u32> {
        while self.by_end.get(self.numbered).is_some_and(|&item| is_numbered[item as usize]) {
            self.numbered += 1;
        }
        let first_end = self.spans[*self.by_end.get(self.numbered)? as usize].by;
        let item = *self.by_beginning.get(self.open)?;
        (self.spans[item as usize].from <= first_end).then(|| {
            self.open += 1;
            item
        })
    }
}

/// Returns the items in an order that extends the relation, or `None` if it has a cycle.
fn enumeration(items: &[Item], end: u32) -> Option<Vec<u32>> {
    let mut halves = [
        Half::new(items.iter().map(|item| item.enters).collect(), end),
        Half::new(items.iter().map(|item| item.leaves).collect(), end),
    ];
    let mut is_numbered = vec![false; items.len()];
    let mut is_open_in_one = vec![false; items.len()];
    let mut ready = Vec::new();
    let mut order = Vec::with_capacity(items.len());
    while order.len() < items.len() {
        for half in &mut halves {
            while let Some(item) = half.next_open(&is_numbered) {
                if std::mem::replace(&mut is_open_in_one[item as usize], true) {
                    ready.push(item);
                }
            }
        }
        let next = ready.pop()?;
        is_numbered[next as usize] = true;
        order.push(next);
    }
    Some(order)
}

/// Places the operations as in lemma 2, up to the end of time.
fn to_order(items: &[Item], order: &[u32], end: u32) -> Vec<u32> {
    let mut operations = Vec::with_capacity(2 * order.len());
    let mut inserted = 0;
    let mut inserted_at = 0;
    let mut removed_at = 0;
    for (number, &item) in order.iter().enumerate() {
        let item = &items[item as usize];
        removed_at = removed_at.max(item.leaves.from);
        // Emit all insertions up to this item's own, and those with a lower rank than its removal.
        while let Some(&other) = order.get(inserted) {
            let other = &items[other as usize];
            inserted_at = inserted_at.max(other.enters.from);
            if inserted > number && inserted_at >= removed_at {
                break;
            }
            operations.extend(other.insert);
            inserted += 1;
        }
        if removed_at < end {
            operations.extend(item.remove);
        }
    }
    operations
}
