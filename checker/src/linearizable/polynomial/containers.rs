//! Shared preprocessing for queues, stacks, bags and priority queues.
//!
//! **Precondition.** Every value is inserted at most once. Such histories are called differentiated
//! or unambiguous (Bouajjani, Emmi, Enea and Hamza, "On reducing linearizability to state
//! reachability", ICALP 2015; Lee and Mathur, "Efficient decrease-and-conquer linearizability
//! monitoring", OOPSLA 2025).
//!
//! **Incomplete operations.** The three rules below turn the history into one in which every
//! operation takes effect and every inserted value is removed. They rely on three properties that
//! all four containers have: (1) dropping all operations on one value from a legal order leaves a
//! legal order; (2) from every state, all values can be removed in some order; (3) prefixes of
//! legal orders are legal.
//!
//! - *An incomplete insertion whose value no completed operation removed is dropped*, along with
//!   any incomplete removal of it. By (1), this preserves every legal order.
//! - *An incomplete insertion whose value a completed operation removed took effect* before that
//!   removal.
//! - *A value that no completed operation removed is removed by the end of time*: by its incomplete
//!   removal if it has one, at any time after the invocation, and otherwise by an added operation
//!   at the end of time. This rule preserves the verdict. Given an order of the new history, cut it
//!   at the first operation placed at the end of time: all completed operations come before the
//!   cut, so the result is an order of the old history. Given an order of the old history, append
//!   removals of the remaining values, which is possible by (2): the result is an order of the new
//!   history.
//!
//! An `Empty` is a removal that found the container empty; an incomplete one has no effect. Crashed
//! removals without a result are handled in `unknown`.
//!
//! **Tightening.** An operation's *span* is its interval in ranks (see `ranks`). A value is
//! inserted before it is removed. If its insertion has the span [e, e'] and its removal [d, d'],
//! the insertion happens by min(e', d') and the removal not before max(d, e). If d' < e, there is
//! no order. From here on, all spans are *tight*, that is, narrowed in this way.
//!
//! **Core.** If the insertion's span ends before the removal's begins, the value is certainly in
//! the container in between. This open interval of ranks is its *core*. No `Empty` can be placed
//! inside a core. A value without a core can be inserted and removed at a single rank, anywhere
//! from the start of the removal to the end of the insertion. No core ends where another begins,
//! because cores end at invocations (or the end of time) and begin at completions.

use labrys_history::Value;

use super::ranks::{Ranked, Span, sorted_by_rank};
use super::{Answer, ClassInterval, RankAlgorithm, Wanted, conflicts, unknown};
use crate::linearizable::impasse::{Claim, Witness};
use crate::support::numbering::Numbering;
use crate::types::class::ClassCall;

/// The insertion and removal of one value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Element {
    /// Position of the insertion.
    pub insert: u32,
    /// Position of the removal; `None` for an added removal at the end of time.
    pub remove: Option<u32>,
    /// Tightened span of the insertion.
    pub enters: Span,
    /// Tightened span of the removal.
    pub leaves: Span,
}

impl Element {
    /// Returns the open interval in which the value is certainly present.
    pub fn core(&self) -> Option<Span> {
        let core = Span { from: self.enters.by, by: self.leaves.from };
        (core.from < core.by).then_some(core)
    }
}

/// An operation that found the container empty.
#[derive(Clone, Copy, Debug)]
pub(super) struct Emptiness {
    pub operation: u32,
    pub span: Span,
}

/// A history in which every operation takes effect and every value is removed.
#[derive(Debug)]
pub(super) struct Container {
    /// In the order of [`Values`].
    pub elements: Vec<Element>,
    /// Sorted by position.
    pub empties: Vec<Emptiness>,
    /// Invocation rank and position of each crashed removal without a result, sorted.
    pub crashed_removals: Vec<(u32, u32)>,
    /// A rank after all events.
    pub end: u32,
}

/// The algorithm for one type of container.
pub(super) struct Containers<'c> {
    pub values: Values<'c>,
    /// Finds a linearization that ignores the crashed removals without a result, if there is one.
    pub order: fn(&Container) -> Option<Vec<u32>>,
    /// Computes the deadlines for [`unknown::decide`], if the type supports crashed removals.
    pub deadlines: fn(&Container) -> Option<Vec<u32>>,
    /// Finds values that left in an order that the type forbids.
    pub conflict: fn(&Container) -> Option<Witness>,
}

impl RankAlgorithm for Containers<'_> {
    fn decide(&self, ranked: &Ranked, _: Wanted) -> Option<Answer> {
        let answer = match self.values.gather(ranked) {
            Ok(container) => unknown::decide(container, self.deadlines, self.order),
            Err(witness) => return Some(Answer::NonLinearizable(Some(witness))),
        };
        if let Some(Answer::Linearizable(_)) = answer {
            return answer;
        }
        match conflicts::witness(self.values.gather(ranked).ok()?, self.conflict) {
            Some(witness) => Some(Answer::NonLinearizable(Some(witness))),
            None => answer,
        }
    }
}

/// The operations of a history, grouped by value.
#[derive(Debug)]
pub(super) struct Values<'c> {
    /// In order of first occurrence.
    mentions: Vec<Mentions<'c>>,
    empties: Vec<u32>,
    crashed_removals: Vec<u32>,
}

/// Positions of the operations on one value.
#[derive(Debug)]
struct Mentions<'c> {
    value: &'c Value,
    insert: Option<u32>,
    remove: Option<u32>,
    remove_again: Vec<u32>,
}

impl<'c> Values<'c> {
    /// Groups `operations` by value. Returns `None` if the precondition fails. O(n).
    pub fn new(operations: impl ExactSizeIterator<Item = ClassInterval<'c>>) -> Option<Values<'c>> {
        let mut mentions: Vec<Mentions<'c>> = Vec::new();
        let mut numbering = Numbering::for_operations(operations.len());
        let mut empties = Vec::new();
        let mut crashed_removals = Vec::new();
        for (position, operation) in (0_u32..).zip(operations) {
            let role = operation.call?;
            let (ClassCall::Insert(value) | ClassCall::Remove(value)) = role else {
                match role {
                    ClassCall::Empty => empties.push(position),
                    ClassCall::RemoveAny if operation.completed.is_none() => {
                        crashed_removals.push(position)
                    }
                    _ => return None,
                }
                continue;
            };
            let number = numbering.number(value) as usize;
            if number == mentions.len() {
                mentions.push(Mentions {
                    value,
                    insert: None,
                    remove: None,
                    remove_again: Vec::new(),
                });
            }
            let of_value = &mut mentions[number];
            let is_insert = matches!(role, ClassCall::Insert(_));
            match if is_insert { &mut of_value.insert } else { &mut of_value.remove } {
                first @ None => *first = Some(position),
                Some(_) if is_insert => return None,
                Some(_) => of_value.remove_again.push(position),
            }
        }
        Some(Values { mentions, empties, crashed_removals })
    }

    /// Sorts the values, and hence the elements of each [`Container`], in ascending order.
    pub fn ascending(mut self) -> Values<'c> {
        self.mentions.sort_unstable_by_key(|mentions| mentions.value);
        self
    }

    /// Builds the container for the operations present in `ranked`. Fails if a value was removed
    /// twice, or before or without its insertion. O(n).
    fn gather(&self, ranked: &Ranked) -> Result<Container, Witness> {
        let mut elements = Vec::with_capacity(self.mentions.len());
        for mentions in &self.mentions {
            elements.extend(mentions.element(ranked)?);
        }
        let empty =
            |&operation: &u32| Some(Emptiness { operation, span: ranked.completed(operation)? });
        let empties = self.empties.iter().filter_map(empty).collect();
        let crashed = |&operation: &u32| Some((ranked.span(operation)?.from, operation));
        let mut crashed_removals: Vec<(u32, u32)> =
            self.crashed_removals.iter().filter_map(crashed).collect();
        crashed_removals.sort_unstable();
        Ok(Container { elements, empties, crashed_removals, end: ranked.end })
    }
}

impl<'c> Mentions<'c> {
    /// Returns the value's element, or `None` if the value is dropped because no completed
    /// operation inserted or removed it.
    fn element(&self, ranked: &Ranked) -> Result<Option<Element>, Witness> {
        let enters = self.insert.and_then(|insert| ranked.span(insert));
        let removal = self.removal(ranked)?;
        let was_removed = removal.is_some_and(|(_, leaves)| leaves.by < ranked.end);
        if let Some((removal, leaves)) = removal
            && was_removed
            && enters.is_none_or(|enters| leaves.precedes(enters))
        {
            let claim = Some(Claim::Uninserted { removal });
            return Err(Witness { positions: vec![removal], claim });
        }
        let (Some(enters), Some(insert)) = (enters, self.insert) else { return Ok(None) };
        if !was_removed && enters.by == ranked.end {
            return Ok(None);
        }
        let leaves =
            removal.map_or(Span { from: ranked.end, by: ranked.end }, |(_, leaves)| leaves);
        Ok(Some(Element {
            insert,
            remove: removal.map(|(remove, _)| remove),
            enters: Span { by: enters.by.min(leaves.by), ..enters },
            leaves: Span { from: leaves.from.max(enters.from), ..leaves },
        }))
    }

    /// Returns the value's completed removal or, if there is none, the incomplete one that was
    /// invoked first. That one can take effect wherever another incomplete removal of the value
    /// could.
    fn removal(&self, ranked: &Ranked) -> Result<Option<(u32, Span)>, Witness> {
        let removals = || {
            let all = self.remove.iter().chain(&self.remove_again);
            all.filter_map(|&remove| Some((remove, ranked.span(remove)?)))
        };
        let Some(best) = removals().min_by_key(|(_, span)| (span.by, span.from)) else {
            return Ok(None);
        };
        let (first, _) = best;
        let again = removals().filter(|&(other, span)| other != first && span.by < ranked.end);
        let Some((removal, _)) = again.min_by_key(|(_, span)| span.by) else {
            return Ok(Some(best));
        };
        let insert = self.insert.filter(|&insert| ranked.span(insert).is_some());
        Err(Witness {
            positions: insert.into_iter().chain([first, removal]).collect(),
            claim: Some(Claim::Repeated { removal, first }),
        })
    }
}

impl Container {
    /// Returns the ranks that lie outside the cores of all elements for which `counts` is true. O(n
    /// α(n)).
    pub fn gaps(&self, counts: impl Fn(usize) -> bool) -> Gaps {
        let mut gaps = Gaps::new(self.end);
        for (number, element) in self.elements.iter().enumerate() {
            if let (true, Some(core)) = (counts(number), element.core()) {
                gaps.cover(core);
            }
        }
        gaps
    }
}

/// An operation to place at a rank. At equal ranks, removals come first and insertions last.
#[derive(Clone, Copy, Debug)]
pub(super) enum Placement<'a> {
    Removal(&'a Element),
    /// An insertion directly followed by its removal.
    Visit(&'a Element),
    Empty(u32),
    Insertion(&'a Element),
}

impl Placement<'_> {
    fn turn(self) -> u32 {
        match self {
            Placement::Removal(_) => 0,
            Placement::Visit(_) | Placement::Empty(_) => 1,
            Placement::Insertion(_) => 2,
        }
    }
}

/// Places each `Empty` at the first rank of its span outside all cores, sorts the steps stably by
/// rank and kind, and returns their operations up to the end of time. Returns `None` if an `Empty`
/// cannot be placed. O(n α(n)).
pub(super) fn to_order(
    container: &Container,
    mut steps: Vec<(u32, Placement<'_>)>,
) -> Option<Vec<u32>> {
    let mut gaps = container.gaps(|_| true);
    for empty in &container.empties {
        steps.push((gaps.first_in(empty.span)?, Placement::Empty(empty.operation)));
    }
    let order = sorted_by_rank(steps.len(), 3 * container.end + 2, |number| {
        let (rank, step) = steps[number];
        3 * rank + step.turn()
    });
    let mut operations = Vec::with_capacity(2 * container.elements.len() + container.empties.len());
    for (rank, step) in order.into_iter().map(|number| steps[number as usize]) {
        if rank == container.end {
            break;
        }
        match step {
            Placement::Removal(element) => operations.extend(element.remove),
            Placement::Visit(element) => {
                operations.push(element.insert);
                operations.extend(element.remove);
            }
            Placement::Empty(operation) => operations.push(operation),
            Placement::Insertion(element) => operations.push(element.insert),
        }
    }
    Some(operations)
}

/// The ranks outside a set of open intervals, none of which begins where another ends. All calls on
/// one `Gaps` together take O(n α(n)).
#[derive(Debug)]
pub(super) struct Gaps {
    /// A union-find forest. The root of a rank is the first rank r at or after it such that (r,
    /// r + 1) is uncovered.
    towards: Vec<u32>,
}

impl Gaps {
    pub fn new(end: u32) -> Gaps {
        Gaps { towards: (0..=end).collect() }
    }

    pub fn cover(&mut self, interval: Span) {
        let mut rank = self.first_free(interval.from);
        while rank < interval.by {
            self.towards[rank as usize] = rank + 1;
            rank = self.first_free(rank);
        }
    }

    /// Returns the first rank in `span` that lies in no interval.
    ///
    /// A rank r lies in an interval if and only if both (r - 1, r) and (r, r + 1) are covered,
    /// because no interval begins where another ends.
    pub fn first_in(&mut self, span: Span) -> Option<u32> {
        let follows_gap = span.from > 0 && self.first_free(span.from - 1) < span.from;
        let first = if follows_gap { span.from } else { self.first_free(span.from) };
        (first <= span.by).then_some(first)
    }

    fn first_free(&mut self, mut rank: u32) -> u32 {
        while self.towards[rank as usize] != rank {
            let next = self.towards[rank as usize];
            self.towards[rank as usize] = self.towards[next as usize];
            rank = next;
        }
        rank
    }
}
