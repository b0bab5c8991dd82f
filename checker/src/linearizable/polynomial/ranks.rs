//! Replaces times by ranks: every event of a partition gets a distinct small integer.
//!
//! An operation's *span* runs from the rank of its invocation to that of its completion. At equal
//! times, invocations come before completions, so closed intervals that touch still overlap. An
//! operation precedes another if and only if its span ends before the other's begins. The container
//! algorithms rely on no completion having the rank of an invocation.
//!
//! A *placement* gives each operation a rank in its span, and orders operations of equal rank.
//! Sorting by it respects real time: if a precedes b, every rank in a's span is below every rank in
//! b's. Conversely, every order that respects real time comes from a placement: put each operation
//! at the latest invocation among it and its predecessors.

use super::RoleInterval;

/// A closed interval of ranks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub from: u32,
    pub by: u32,
}

impl Span {
    /// The span of an operation that is not in the prefix.
    pub const ABSENT: Span = Span { from: u32::MAX, by: u32::MAX };

    pub fn precedes(self, other: Span) -> bool {
        self.by < other.from
    }
}

#[derive(Debug)]
pub(super) struct Ranked {
    /// Indexed by position. The span of an incomplete operation ends at [`Ranked::end`].
    spans: Vec<Span>,
    /// The end of time: a rank after every event.
    pub end: u32,
    /// Whether the operations are sorted by invocation.
    pub is_sorted: bool,
}

impl Ranked {
    /// Ranks the invocations and completions of `operations`. O(n log n).
    pub fn new(operations: &[RoleInterval<'_>]) -> Ranked {
        let length = operations.len();
        let mut events: Vec<(u64, bool, u32)> = Vec::with_capacity(2 * length);
        for (position, operation) in (0..).zip(operations) {
            events.push((operation.invoked_at, false, position));
        }
        let is_sorted = events.is_sorted();
        for (position, operation) in (0..).zip(operations) {
            if let Some(at) = operation.completed_at() {
                events.push((at, true, position));
            }
        }
        // The stable sort benefits from the invocations usually being sorted already.
        events.sort();
        let end = u32::try_from(events.len()).expect("fewer than 2^32 events");
        let mut spans = vec![Span { from: 0, by: end }; length];
        for (rank, (_, is_completion, position)) in (0..).zip(events) {
            let span = &mut spans[position as usize];
            *(if is_completion { &mut span.by } else { &mut span.from }) = rank;
        }
        Ranked { spans, end, is_sorted }
    }

    /// Returns the ranks of a prefix of the history. Operations for which `is_present` is false are
    /// left out, and those for which `is_required` is false become incomplete.
    pub fn prefix(
        &self,
        is_present: impl Fn(u32) -> bool,
        is_required: impl Fn(u32) -> bool,
    ) -> Ranked {
        let in_prefix = (0..).zip(&self.spans).map(|(position, &span)| match span {
            _ if !is_present(position) => Span::ABSENT,
            span if !is_required(position) => Span { by: self.end, ..span },
            span => span,
        });
        Ranked { spans: in_prefix.collect(), ..*self }
    }

    pub fn length(&self) -> usize {
        self.spans.len()
    }

    /// Returns an operation's span, if it is present.
    pub fn span(&self, position: u32) -> Option<Span> {
        Some(self.spans[position as usize]).filter(|&span| span != Span::ABSENT)
    }

    /// Returns an operation's span, if it is present and completed.
    pub fn completed(&self, position: u32) -> Option<Span> {
        self.span(position).filter(|span| span.by < self.end)
    }
}

/// Counting sort: returns `0..length` sorted by `rank`, which must not exceed `end`. O(length +
/// end).
pub(super) fn sorted_by_rank(length: usize, end: u32, rank: impl Fn(usize) -> u32) -> Vec<u32> {
    let mut next = vec![0_u32; end as usize + 2];
    for number in 0..length {
        next[rank(number) as usize + 1] += 1;
    }
    for position in 1..next.len() {
        next[position] += next[position - 1];
    }
    let mut sorted = vec![0; length];
    for number in 0..length {
        let cursor = &mut next[rank(number) as usize];
        sorted[*cursor as usize] = number as u32;
        *cursor += 1;
    }
    sorted
}
