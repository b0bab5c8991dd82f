//! The common core of `counter` and `log`: additions, and readers that observe how many have
//! happened.
//!
//! Additions differ only in their timing, except that some have a known *number*, which says that
//! the addition was the first, the second, and so on. Each reader has bounds v and w: it saw at
//! least v and at most w additions.
//!
//! **Ranks of the additions.** Let V be the greatest number of additions that some completed
//! operation proves to have happened. The j-th addition happens at rank cⱼ, with c₁ ≤ c₂ ≤ … . A
//! reader can be placed if and only if its span meets [c_v, c_{w+1}]. So an order exists if and
//! only if the additions can be given ranks in their spans such that:
//!
//! - for j ≤ V, the j-th is in the window [lⱼ, hⱼ], where lⱼ is the latest start among the readers
//!   with w < j, and hⱼ is the earliest end among the readers with v ≥ j;
//! - all other additions are at l_{V+1} or later;
//! - for each reader with w ≥ V, at most w additions come before its start.
//!
//! Moreover, an addition with the known number k must be the k-th. Its span narrows the windows: lⱼ
//! is at least its start for j ≥ k, and hⱼ is at most its end for j ≤ k. Both bounds are monotonic
//! in j.
//!
//! **Matching.** It suffices to match each j ≤ V with a distinct addition whose span meets its
//! window (numbered additions with their own numbers), such that every other completed addition
//! ends at l_{V+1} or later. Put each matched addition at the *last* rank common to its span and
//! window, put the others at their ends, and sort. Since the bounds are monotonic, the j-th rank is
//! again in the j-th window. Numbered additions are placed last, each as late as its window and its
//! successor allow; that is no earlier than its predecessor, because h is monotonic.
//!
//! **Greedy choice.** For j = 1, …, V without a numbered addition, take the unused addition that
//! ends first among those that meet the window. If some solution agrees with the choices before j,
//! one agrees with this choice too. Suppose that the solution matches j with the addition y, while
//! the greedy choice is x, which ends no later than y. If x is matched with a later number j′, swap
//! them: x meets window j by construction, and y meets window j′ because it starts by hⱼ ≤ h_{j′}
//! and ends no earlier than x. If x is unmatched and completed, y can take its place after the
//! first V additions, since y ends no earlier. If x is unmatched and incomplete, so is y, which can
//! be dropped. ∎
//!
//! **Readers with w ≥ V.** Let f be the start of such a reader. In every order, the additions
//! before f include those matched with windows that end before f, and all other additions that end
//! before f. By the exchange argument, for each j the greedy choice puts at least as many additions
//! that end before f into the first j windows as any other matching does, so it leaves the fewest
//! of them unmatched. Each addition is placed as late as possible, so no more precede f than
//! necessary. ∎
//!
//! **Incomplete additions.** Their spans never end, so they are chosen last, and unmatched ones are
//! dropped. An incomplete addition with a known number takes effect if that number is at most V and
//! belongs to no other addition; if several have the same number, the earliest is used. The caller
//! must ensure that this rule is exact for its history.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::ranks::{Ranked, Span};

/// An observation of the number of additions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader {
    pub position: u32,
    pub at_least: u32,
    /// `u32::MAX` if there is no upper bound.
    pub at_most: u32,
}

/// Additions and readers, by position.
#[derive(Clone, Debug, Default)]
pub(super) struct Counting {
    /// Additions with unknown numbers.
    pub adds: Vec<u32>,
    /// Additions with their numbers, counted from 1.
    pub numbered: Vec<(u32, u32)>,
    pub readers: Vec<Reader>,
}

/// The constraints on the j-th addition.
#[derive(Clone, Copy)]
struct Window {
    /// [lⱼ, hⱼ].
    span: Span,
    /// The addition known to be the j-th.
    numbered: Option<u32>,
}

impl Counting {
    /// Returns a linearization, if there is one.
    pub fn order(&self, ranked: &Ranked) -> Option<Vec<u32>> {
        let windows = self.windows(ranked)?;
        let placed = self.place(ranked, &windows)?;
        self.to_order(ranked, &windows, placed)
    }

    /// Returns the windows for 1…V + 1, or `None` if two completed additions have the same number.
    fn windows(&self, ranked: &Ranked) -> Option<Vec<Window>> {
        let readers = || {
            self.readers
                .iter()
                .filter_map(|reader| Some((reader, ranked.completed(reader.position)?)))
        };
        let completed = |&&(add, _): &&(u32, u32)| ranked.completed(add).is_some();
        let numbers = self.numbered.iter().filter(completed).map(|&(_, number)| number);
        let greatest =
            readers().map(|(reader, _)| reader.at_least).chain(numbers).max().unwrap_or(0) as usize;
        let open = Window { span: Span { from: 0, by: ranked.end }, numbered: None };
        // Indexed from 0 to V + 1.
        let mut windows = vec![open; greatest + 2];
        for (reader, span) in readers() {
            let at = &mut windows[reader.at_least as usize].span;
            at.by = at.by.min(span.by);
            if let Some(excluded) = windows.get_mut(reader.at_most as usize + 1) {
                excluded.span.from = excluded.span.from.max(span.from);
            }
        }
        for &(add, number) in &self.numbered {
            let Some(span) = ranked.span(add) else { continue };
            let Some(window) = windows[..=greatest].get_mut(number as usize) else { continue };
            if let Some(other) = window.numbered.and_then(|other| ranked.span(other)) {
                if span.by.max(other.by) < ranked.end {
                    return None;
                }
                if (other.by, other.from) < (span.by, span.from) {
                    continue;
                }
            }
            window.numbered = Some(add);
        }
        for window in &mut windows {
            if let Some(span) = window.numbered.and_then(|add| ranked.span(add)) {
                window.span.from = window.span.from.max(span.from);
                window.span.by = window.span.by.min(span.by);
            }
        }
        for number in 1..windows.len() {
            windows[number].span.from =
                windows[number].span.from.max(windows[number - 1].span.from);
        }
        for number in (1..windows.len()).rev() {
            windows[number - 1].span.by = windows[number - 1].span.by.min(windows[number].span.by);
        }
        windows.remove(0);
        Some(windows)
    }

    /// Returns the rank and position of each unnumbered addition that takes effect, sorted.
    fn place(&self, ranked: &Ranked, windows: &[Window]) -> Option<Vec<(u32, u32)>> {
        let with_span = |&add: &u32| ranked.span(add).map(|Span { from, by }| (from, by, add));
        let mut adds: Vec<(u32, u32, u32)> = self.adds.iter().filter_map(with_span).collect();
        adds.sort_unstable();
        let mut adds = adds.into_iter().peekable();
        let mut begun = BinaryHeap::new();
        let mut placed = Vec::new();
        let (last_window, windows) = windows.split_last()?;
        for window in windows {
            if window.span.by < window.span.from {
                return None;
            }
            while let Some((_, by, add)) = adds.next_if(|&(from, ..)| from <= window.span.by) {
                begun.push(Reverse((by, add)));
            }
            if window.numbered.is_none() {
                // If the earliest-ending addition misses this window, it misses all later ones.
                let Reverse((by, add)) = begun.pop()?;
                placed.push((by.min(window.span.by), add));
                if by < window.span.from {
                    return None;
                }
            }
        }
        let begun = begun.into_iter().map(|Reverse((by, add))| (by, add));
        let others = begun.chain(adds.map(|(_, by, add)| (by, add)));
        for (by, add) in others.filter(|&(by, _)| by < ranked.end) {
            if by < last_window.span.from {
                return None;
            }
            placed.push((by, add));
        }
        placed.sort_unstable();
        Some(placed)
    }

    /// Merges additions and readers into one order. Returns `None` if too many additions precede a
    /// reader.
    fn to_order(
        &self,
        ranked: &Ranked,
        windows: &[Window],
        placed: Vec<(u32, u32)>,
    ) -> Option<Vec<u32>> {
        let mut placed = placed.into_iter();
        let (_, windows) = windows.split_last()?;
        let mut additions: Vec<(u32, u32)> = Vec::new();
        for window in windows {
            additions.push(match window.numbered {
                Some(add) => (window.span.by, add),
                None => placed.next()?,
            });
        }
        additions.extend(placed);
        for later in (1..additions.len()).rev() {
            additions[later - 1].0 = additions[later - 1].0.min(additions[later].0);
        }
        // (number of preceding additions, start, position)
        let mut readers: Vec<(u32, u32, u32)> = Vec::new();
        for reader in &self.readers {
            let Some(span) = ranked.completed(reader.position) else { continue };
            let before = additions.partition_point(|&(rank, _)| rank < span.from) as u32;
            if before > reader.at_most {
                return None;
            }
            readers.push((before.max(reader.at_least), span.from, reader.position));
        }
        readers.sort_unstable();
        let mut readers = readers.into_iter().peekable();
        let mut order = Vec::with_capacity(additions.len() + readers.len());
        for number in 0..=additions.len() {
            while let Some((.., reader)) =
                readers.next_if(|&(before, ..)| before as usize == number)
            {
                order.push(reader);
            }
            order.extend(additions.get(number).map(|&(_, add)| add));
        }
        Some(order)
    }
}
