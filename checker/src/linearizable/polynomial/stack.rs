//! Stacks of distinct values. O(n log n).
//!
//! See `containers` for the precondition and the terms. The algorithm repeatedly takes a value that
//! can lie at the bottom, as in Lee and Mathur (OOPSLA 2025) and Abdulla, Grahn, Jonsson, Krishna
//! and Mishra, "Efficient linearizability monitoring" (PLDI 2025).
//!
//! **Stays.** A value's *stay* lasts from its insertion to its removal. An order is legal for a
//! stack if and only if any two stays are disjoint or nested, and no `Empty` is inside a stay.
//!
//! **Values without a core** can be added to any legal order, as an insertion directly followed by
//! its removal. So they do not affect whether an order exists.
//!
//! **Lemma 1.** If there is an order, there is one in which the stack is empty at every rank t
//! outside all cores. The stays that strictly contain t are nested. Since t is not in their cores,
//! each of their values can be removed at t or inserted at t. At t, remove the values that can be
//! removed there, innermost first, and then insert the others, outermost first. Any other stay does
//! not strictly contain t, so it lies within the piece that was cut off one of these stays, within
//! the piece that remains, or outside both. Stays only shrink, so the stack remains empty wherever
//! it was.
//!
//! Hence an `Empty` can be placed if and only if its span has a rank outside all cores, and the
//! gaps between cores split the history into independent parts. A part is a maximal open interval
//! (A, B) covered by cores, with the values whose cores lie in it. Their stays can be assumed to
//! lie within [A, B].
//!
//! **Lemma 2.** In a part, a single value lies at the bottom of the stack from A to B: between two
//! successive bottom values there would be a rank outside all cores. That value's spans must allow
//! it to enter by A, the first end of an `enters` in the part, and to leave no earlier than B, the
//! last start of a `leaves`. *Any* value r whose spans allow this will do: take r out of an order,
//! and let it enter first at A and leave last at B. So a part has an order if and only if it has
//! such a value r, and its other values have an order. Without r, those values split into parts
//! again. ∎
//!
//! Crashed removals without a result are left out: a legal order without them is a linearization.
//! If no order exists without them, and `conflicts` finds no witness, the general search decides.
//! The method of `unknown` does not carry over: in a stack, when a value must leave depends on when
//! the values below it do.
//!
//! **Implementation.** The leftmost part is always processed next, so A never decreases, and a
//! value whose `enters` has started by A stays eligible. A segment tree over the values, sorted by
//! the start of their cores, holds the end of `leaves` for each eligible one. A part is a range of
//! this tree, and its maximum identifies the bottom value if there is one. A second tree counts the
//! cores that cover each rank, to find where a part ends.

use super::containers::{Container, Element, Placement, to_order};
use super::ranks::{Span, sorted_by_rank};
use super::trees::{Cover, Maxima};

/// Finds a legal order for the values that have cores. Returns their insertions and removals with
/// their ranks, or `None` if there is no such order.
fn stays(container: &Container) -> Option<Vec<(u32, Placement<'_>)>> {
    let mut parts = Parts::of(container);
    let mut steps = Vec::with_capacity(2 * container.elements.len());
    // The open stays with their ends, outermost first.
    let mut begun: Vec<(u32, &Element)> = Vec::new();
    while let Some(part) = parts.next() {
        while let Some((end, element)) = begun.pop_if(|&mut (end, _)| end <= part.begins) {
            steps.push((end, Placement::Removal(element)));
        }
        let bottom = parts.take_bottom(&part)?;
        steps.push((part.begins, Placement::Insertion(bottom)));
        begun.push((part.ends, bottom));
    }
    steps.extend(begun.into_iter().rev().map(|(end, element)| (end, Placement::Removal(element))));
    Some(steps)
}

/// Returns a linearization, if there is one, placed as in the lemmas.
pub(super) fn order(container: &Container) -> Option<Vec<u32>> {
    let mut steps = stays(container)?;
    let visits = container.elements.iter().filter(|element| element.core().is_none());
    steps.extend(visits.map(|element| (element.leaves.from, Placement::Visit(element))));
    // Stays that begin or end at the same rank keep their order.
    to_order(container, steps)
}

/// Returns the ranks inside the first part in which no value can lie at the bottom, and its values.
pub(super) fn part_without_bottom(container: &Container) -> Option<(Span, Vec<&Element>)> {
    let mut parts = Parts::of(container);
    let mut part = parts.next()?;
    while parts.take_bottom(&part).is_some() {
        part = parts.next()?;
    }
    let left = parts.by_core.iter().zip(&parts.is_taken).filter(|(_, is_taken)| !**is_taken);
    let inside = left.map(|(element, _)| *element).filter(|element| element.enters.by < part.ends);
    Some((Span { from: part.begins + 1, by: part.ends - 1 }, inside.collect()))
}

/// A maximal open interval covered by cores.
#[derive(Clone, Copy, Debug)]
struct Part {
    begins: u32,
    ends: u32,
}

/// The values that remain to be ordered.
struct Parts<'a> {
    /// Values with cores, sorted by the start of the core.
    by_core: Vec<&'a Element>,
    /// Indices into `by_core`, sorted by the start of `enters`. The first `entering` have been
    /// added to `bottoms`.
    by_entering: Vec<u32>,
    entering: usize,
    is_taken: Vec<bool>,
    /// All values before this index are taken.
    first: usize,
    bottoms: Maxima,
    cover: Cover,
}

impl<'a> Parts<'a> {
    fn of(container: &'a Container) -> Parts<'a> {
        let elements = &container.elements;
        let by_core =
            sorted_by_rank(elements.len(), container.end, |number| elements[number].enters.by);
        let by_core = by_core.into_iter().map(|number| &elements[number as usize]);
        let by_core: Vec<&Element> = by_core.filter(|element| element.core().is_some()).collect();
        let by_entering =
            sorted_by_rank(by_core.len(), container.end, |number| by_core[number].enters.from);
        let mut change = vec![0; container.end as usize + 1];
        for core in by_core.iter().filter_map(|element| element.core()) {
            change[core.from as usize] += 1;
            change[core.by as usize] -= 1;
        }
        Parts {
            is_taken: vec![false; by_core.len()],
            bottoms: Maxima::new(by_core.len()),
            cover: Cover::new(&change),
            by_core,
            by_entering,
            entering: 0,
            first: 0,
        }
    }

    /// Returns the leftmost part.
    fn next(&mut self) -> Option<Part> {
        while *self.is_taken.get(self.first)? {
            self.first += 1;
        }
        let begins = self.by_core[self.first].enters.by;
        Some(Part { begins, ends: self.cover.first_gap(begins) })
    }

    /// Takes a value that can lie at the bottom of `part`, which must be the leftmost part.
    fn take_bottom(&mut self, part: &Part) -> Option<&'a Element> {
        while let Some(&number) = self.by_entering.get(self.entering) {
            let element = self.by_core[number as usize];
            if element.enters.from > part.begins {
                break;
            }
            self.bottoms.set(number as usize, element.leaves.by + 1);
            self.entering += 1;
        }
        let part_end = self.by_core.partition_point(|element| element.enters.by < part.ends);
        let number = self.bottoms.greatest(self.first, part_end)?;
        let element = self.by_core[number];
        if element.leaves.by < part.ends {
            return None;
        }
        self.bottoms.set(number, 0);
        self.is_taken[number] = true;
        self.cover.uncover(element.enters.by as usize, element.leaves.from as usize);
        Some(element)
    }
}
