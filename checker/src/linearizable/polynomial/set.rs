//! Sets. O(n log n), plus the total size of the whole-set reads.
//!
//! Two kinds of histories are decided. In the first, nothing is removed; values may be inserted
//! repeatedly and observed by [`ClassCall::Members`] or [`ClassCall::Contains`]. In the second,
//! there is no whole-set read ([`ClassCall::Members`]), and a value that is removed has exactly one
//! removal and at most one insertion. Incomplete operations are optional, and incomplete
//! observations are dropped.
//!
//! **Without removals**, an order is legal if and only if each observation of a value's presence
//! follows one of its insertions, and each observation of its absence precedes all of them. The
//! observed sets grow along such an order, so the distinct ones form a chain G₁ ⊂ G₂ ⊂ … . A value
//! *belongs* to the first set that contains it. A value that no set contains counts as later than
//! all sets. An order is then legal if and only if:
//!
//! 1. all readers of Gₖ follow some insertion of each value that belongs to Gₖ, and precede all
//!    insertions of later values;
//! 2. `Contains(v, false)` precedes all insertions of v, and `Contains(v, true)` follows one.
//!
//! A placement (see `ranks`) is built along the chain, giving each operation the least rank that
//! real time and these rules allow. First comes each `Contains(v, false)`, which waits for nothing.
//! The insertions of a value v that belongs to Gₖ wait for each `Contains(v, false)` and for the
//! readers of Gₖ₋₁. `Contains(v, true)` waits for the first insertion of v, and the readers of Gₖ
//! wait for the first insertions of all its values. The first insertion is the one invoked first,
//! since all insertions of v wait for the same operations. If it is incomplete, it takes effect if
//! and only if the value was observed. By induction, no legal order has any operation at a lower
//! rank. So if a rank exceeds its operation's span, there is no order; otherwise, sorting stably by
//! rank gives one. ∎
//!
//! **With a removal**, and no whole-set reads, each value is an independent history. Let its
//! insertion I happen at x and its removal R at y. There are three cases:
//!
//! - *I is incomplete and does not take effect.* There must be no `Contains(v, true)`.
//! - *R precedes I, or does not take effect.* Then x is at least the start of I, of each
//!   `Contains(v, false)`, and of R if R completed. The maximum of these is the best x.
//! - *I precedes R.* Then x ≤ X, the earliest end among I, R and each `Contains(v, true)`, and y ≥
//!   Y, the latest start among them. No `Contains(v, false)` may lie strictly between x and y, so
//!   the shortest interval is best: x = X and y = Y or, if Y < X, x = y = Y, which lies in all
//!   those spans.
//!
//! There is an order if and only if one of the three cases allows it. ∎

use rustc_hash::FxHashMap;

use labrys_history::Value;

use super::ranks::{Ranked, Span, sorted_by_rank};
use super::{Answer, ClassInterval, RankAlgorithm, Wanted};
use crate::types::class::ClassCall;

pub(super) struct Set {
    values: Vec<OnValue>,
    /// Each whole-set read with the distinct value IDs that it returned, smallest set first.
    readers: Vec<(u32, Vec<u32>)>,
}

/// Positions of the operations on one value.
#[derive(Default)]
struct OnValue {
    inserts: Vec<u32>,
    remove: Option<u32>,
    present: Vec<u32>,
    absent: Vec<u32>,
}

impl Set {
    /// Returns `None` if the history does not meet the preconditions.
    pub fn new<'c>(operations: &[ClassInterval<'c>]) -> Option<Set> {
        let mut set = Set { values: Vec::new(), readers: Vec::new() };
        let mut numbers: FxHashMap<&'c Value, u32> = FxHashMap::default();
        for (position, operation) in (0_u32..).zip(operations) {
            let mut number_of = |value: &'c Value| {
                let number = *numbers.entry(value).or_insert(set.values.len() as u32);
                if number as usize == set.values.len() {
                    set.values.push(OnValue::default());
                }
                number
            };
            let role = operation.call?;
            let (ClassCall::Insert(value)
            | ClassCall::Remove(value)
            | ClassCall::Contains(value, _)) = role
            else {
                let ClassCall::Members(members) = role else { return None };
                let mut seen: Vec<u32> = members.iter().map(number_of).collect();
                seen.sort_unstable();
                seen.dedup();
                set.readers.push((position, seen));
                continue;
            };
            let number = number_of(value);
            let of_value = &mut set.values[number as usize];
            match role {
                ClassCall::Insert(_) => of_value.inserts.push(position),
                ClassCall::Contains(_, true) => of_value.present.push(position),
                ClassCall::Contains(_, false) => of_value.absent.push(position),
                _ if of_value.remove.replace(position).is_some() => return None,
                _ => {}
            }
        }
        let seen = |reader: usize| set.readers[reader].1.len() as u32;
        let by_seen = sorted_by_rank(set.readers.len(), set.values.len() as u32, seen);
        let readers =
            by_seen.into_iter().map(|reader| std::mem::take(&mut set.readers[reader as usize]));
        set.readers = readers.collect();
        let is_decided = |value: &OnValue| {
            value.remove.is_none() || (value.inserts.len() <= 1 && set.readers.is_empty())
        };
        set.values.iter().all(is_decided).then_some(set)
    }

    /// Returns, for each value, the index of the first reader that saw it, or `readers.len()`.
    /// Returns `None` if the sets do not form a chain.
    fn first_seen(&self, readers: &[&(u32, Vec<u32>)]) -> Option<Vec<u32>> {
        let mut first = vec![readers.len() as u32; self.values.len()];
        let mut times = vec![0; self.values.len()];
        for (position, (_, seen)) in (0..).zip(readers) {
            for &value in seen {
                first[value as usize] = position.min(first[value as usize]);
                times[value as usize] += 1;
            }
        }
        // Every reader after the first must have seen it too.
        let is_chain =
            first.iter().zip(times).all(|(&first, times)| first + times == readers.len() as u32);
        is_chain.then_some(first)
    }

    fn order(&self, ranked: &Ranked) -> Option<Vec<u32>> {
        let completed = |reader: &&(u32, Vec<u32>)| ranked.completed(reader.0).is_some();
        let readers: Vec<&(u32, Vec<u32>)> = self.readers.iter().filter(completed).collect();
        let first_seen = self.first_seen(&readers)?;
        let by_reader =
            sorted_by_rank(self.values.len(), readers.len() as u32, |value| first_seen[value]);
        let mut schedule = Placement { ranked, steps: Vec::new() };
        let mut by_reader = by_reader.into_iter().peekable();
        // The greatest rank of a reader so far.
        let mut floor = 0;
        // The index of the first reader of `group`.
        let mut position = 0;
        // The sets form a chain, so those of equal size are equal.
        for group in readers.chunk_by(|(_, one), (_, other)| one.len() == other.len()) {
            let mut ready = floor;
            while let Some(value) =
                by_reader.next_if(|&value| first_seen[value as usize] <= position)
            {
                ready = ready.max(schedule.grow(&self.values[value as usize], floor, true)?);
            }
            for (reader, _) in group {
                floor = floor.max(schedule.place_completed(*reader, ready)?);
            }
            position += group.len() as u32;
        }
        for value in by_reader.map(|value| &self.values[value as usize]) {
            match value.remove.filter(|&remove| ranked.span(remove).is_some()) {
                None => schedule.grow(value, floor, false).map(|_| ())?,
                Some(remove) => schedule.place_removed(value, remove)?,
            }
        }
        Some(schedule.into_order())
    }
}

impl RankAlgorithm for Set {
    fn decide(&self, ranked: &Ranked, _: Wanted) -> Option<Answer> {
        Some(self.order(ranked).map_or(Answer::NonLinearizable(None), Answer::Linearizable))
    }
}

/// A placement under construction.
struct Placement<'r> {
    ranked: &'r Ranked,
    /// (rank, operation), in order of placement.
    steps: Vec<(u32, u32)>,
}

impl Placement<'_> {
    /// Places an operation at the first rank from `floor` on. Returns `None` if that is outside its
    /// span.
    fn place(&mut self, operation: u32, span: Span, floor: u32) -> Option<u32> {
        let rank = span.from.max(floor);
        self.steps.push((rank, operation));
        (rank <= span.by).then_some(rank)
    }

    /// Like `place`, but skips an incomplete operation.
    fn place_completed(&mut self, operation: u32, floor: u32) -> Option<u32> {
        match self.ranked.completed(operation) {
            Some(span) => self.place(operation, span, floor),
            None => Some(floor),
        }
    }

    /// Places the operations on a value that is never removed, with its insertions not before
    /// `floor`. Returns the rank of the first insertion.
    fn grow(&mut self, value: &OnValue, mut floor: u32, is_seen: bool) -> Option<u32> {
        for &observation in &value.absent {
            floor = floor.max(self.place_completed(observation, 0)?);
        }
        let is_seen =
            is_seen || value.present.iter().any(|&seen| self.ranked.completed(seen).is_some());
        let span_of = |&insert: &u32| Some((self.ranked.span(insert)?, insert));
        let happens = |&(span, _): &(Span, u32)| is_seen || span.by < self.ranked.end;
        let first = value
            .inserts
            .iter()
            .filter_map(span_of)
            .filter(happens)
            .min_by_key(|(span, _)| span.from);
        let Some((span, first)) = first else { return if is_seen { None } else { Some(floor) } };
        let inserted_at = self.place(first, span, floor)?;
        for &insert in value.inserts.iter().filter(|&&insert| insert != first) {
            self.place_completed(insert, floor)?;
        }
        for &observation in &value.present {
            self.place_completed(observation, inserted_at)?;
        }
        Some(inserted_at)
    }

    /// Places the operations on a value that has a removal, trying each of the three cases.
    fn place_removed(&mut self, value: &OnValue, remove: u32) -> Option<()> {
        let before = self.steps.len();
        let insert =
            value.inserts.first().and_then(|&insert| Some((insert, self.ranked.span(insert)?)));
        let cases = [Self::never_inserted, Self::removed_before, Self::removed_after];
        cases.iter().find_map(|case| {
            self.steps.truncate(before);
            case(self, value, insert, remove)
        })
    }

    fn never_inserted(
        &mut self,
        value: &OnValue,
        insert: Option<(u32, Span)>,
        remove: u32,
    ) -> Option<()> {
        let is_seen = value.present.iter().any(|&seen| self.ranked.completed(seen).is_some());
        if is_seen || insert.is_some_and(|(_, span)| span.by < self.ranked.end) {
            return None;
        }
        for &operation in value.absent.iter().chain([&remove]) {
            self.place_completed(operation, 0)?;
        }
        Some(())
    }

    fn removed_before(
        &mut self,
        value: &OnValue,
        insert: Option<(u32, Span)>,
        remove: u32,
    ) -> Option<()> {
        let (insert, span) = insert?;
        let mut floor = 0;
        for &operation in value.absent.iter().chain([&remove]) {
            floor = floor.max(self.place_completed(operation, 0)?);
        }
        let inserted_at = self.place(insert, span, floor)?;
        for &observation in &value.present {
            self.place_completed(observation, inserted_at)?;
        }
        Some(())
    }

    fn removed_after(
        &mut self,
        value: &OnValue,
        insert: Option<(u32, Span)>,
        remove: u32,
    ) -> Option<()> {
        let (insert, enters) = insert?;
        let leaves = self.ranked.span(remove)?;
        let present =
            || value.present.iter().filter_map(|&seen| Some((seen, self.ranked.completed(seen)?)));
        let seen_by = present().map(|(_, span)| span.by).min().unwrap_or(u32::MAX);
        let seen_from = present().map(|(_, span)| span.from).max().unwrap_or(0);
        let removed_at = leaves.from.max(enters.from).max(seen_from);
        let inserted_at = leaves.by.min(enters.by).min(seen_by).min(removed_at);
        if inserted_at < enters.from {
            return None;
        }
        let absent = |&seen: &u32| Some((seen, self.ranked.completed(seen)?));
        let (before, after): (Vec<_>, Vec<_>) =
            value.absent.iter().filter_map(absent).partition(|(_, span)| span.from <= inserted_at);
        let present: Vec<_> = present().collect();
        for (observation, span) in before {
            self.place(observation, span, 0)?;
        }
        self.place(insert, enters, inserted_at)?;
        for (observation, span) in present {
            self.place(observation, span, inserted_at)?;
        }
        self.place(remove, leaves, removed_at)?;
        for (observation, span) in after {
            self.place(observation, span, removed_at)?;
        }
        Some(())
    }

    fn into_order(self) -> Vec<u32> {
        let order = sorted_by_rank(self.steps.len(), self.ranked.end, |step| self.steps[step].0);
        order.into_iter().map(|step| self.steps[step as usize].1).collect()
    }
}
