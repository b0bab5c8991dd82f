//! Finds the few values of a container that prove a violation. O(n log n).
//!
//! See `containers` for the terms. Dropping all operations on a value from a legal order leaves a
//! legal order, so values that have no order among themselves have none in the whole history.
//!
//! A crashed removal may have taken any value that no completed removal returned. Here every such
//! value may leave as soon as the first crashed removal is invoked. That only adds orders, so a
//! conflict that remains holds whatever the crashed removals did. A violation that shows only in
//! their number has no witness.

use super::containers::{Container, Element};
use super::ranks::Span;
use super::{queue, stack};
use crate::linearizable::impasse::{Claim, Witness};

/// Returns a witness against `container`. `of_type` finds the conflicts that are particular to its
/// type.
pub(super) fn witness(
    mut container: Container,
    of_type: fn(&Container) -> Option<Witness>,
) -> Option<Witness> {
    if let Some(&(first_crash, _)) = container.crashed_removals.first() {
        for Element { enters, leaves, .. } in &mut container.elements {
            if leaves.by == container.end {
                leaves.from = leaves.from.min(first_crash.max(enters.from));
            }
        }
    }
    of_type(&container).or_else(|| of_empty(&container))
}

/// Finds an `Empty` that lies in cores throughout.
fn of_empty(container: &Container) -> Option<Witness> {
    let mut gaps = container.gaps(|_| true);
    let impossible = container.empties.iter().filter(|empty| gaps.first_in(empty.span).is_none());
    let empty = impossible.min_by_key(|empty| empty.span.by)?;
    Some(passed(empty.operation, None, &cover(container.elements.iter(), empty.span)?))
}

/// Finds a value that left before one that had entered earlier.
pub(super) fn of_queue(container: &Container) -> Option<Witness> {
    let elements = container.elements.iter().zip(queue::deadlines(container)?);
    let late = elements.filter(|(element, deadline)| *deadline < element.leaves.from);
    let (late, deadline) = late.min_by_key(|(element, deadline)| (*deadline, element.leaves.by))?;
    let early = container.elements.iter().find(|element| element.leaves.by == deadline)?;
    Some(passed(early.remove?, Some(early.insert), &[late]))
}

/// Finds values whose cores cover a part, and none of which can lie at its bottom.
pub(super) fn of_stack(container: &Container) -> Option<Witness> {
    let (inside, elements) = stack::part_without_bottom(container)?;
    let chain = cover(elements.iter().copied(), inside)?;
    let is_buried = |below: &Element, above: &Element| {
        below.enters.precedes(above.enters)
            && above.enters.precedes(below.leaves)
            && below.leaves.precedes(above.leaves)
    };
    for below in &chain {
        if let Some(above) = elements.iter().find(|above| is_buried(below, above)) {
            return Some(passed(below.remove?, Some(below.insert), &[above]));
        }
    }
    Some(Witness { positions: operations(&chain).collect(), claim: None })
}

/// Finds a removal during which some smaller value was present throughout.
pub(super) fn of_priority_queue(container: &Container) -> Option<Witness> {
    let mut gaps = container.gaps(|_| false);
    for (number, element) in container.elements.iter().enumerate() {
        if gaps.first_in(element.leaves).is_none() {
            let smaller = cover(container.elements[..number].iter(), element.leaves)?;
            return Some(passed(element.remove?, Some(element.insert), &smaller));
        }
        if let Some(core) = element.core() {
            gaps.cover(core);
        }
    }
    None
}

/// Returns the fewest `elements` whose cores contain every rank of `span`, if there are any.
fn cover<'e>(elements: impl Iterator<Item = &'e Element>, span: Span) -> Option<Vec<&'e Element>> {
    let mut elements: Vec<&Element> =
        elements.filter(|element| element.leaves.from > span.from).collect();
    elements.sort_by_key(|element| element.enters.by);
    let mut rest = &elements[..];
    let mut chosen = Vec::new();
    let mut uncovered = span.from;
    while uncovered <= span.by {
        let (entered, later) =
            rest.split_at(rest.partition_point(|element| element.enters.by < uncovered));
        let last = *entered.iter().max_by_key(|element| element.leaves.from)?;
        if last.leaves.from <= uncovered {
            return None;
        }
        chosen.push(last);
        uncovered = last.leaves.from;
        rest = later;
    }
    Some(chosen)
}

/// Returns the witness that `removal`, whose value `insert` inserted, passed over `present`.
fn passed(removal: u32, insert: Option<u32>, present: &[&Element]) -> Witness {
    let inserts = present.iter().map(|element| element.insert).collect();
    Witness {
        positions: operations(present).chain(insert).chain([removal]).collect(),
        claim: Some(Claim::Passed { removal, inserts }),
    }
}

fn operations(elements: &[&Element]) -> impl Iterator<Item = u32> {
    elements.iter().flat_map(|element| [Some(element.insert), element.remove]).flatten()
}
