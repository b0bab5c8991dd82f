//! The real-time order of one partition, from which [`crate::transitions`] predicts the steps that
//! a search will ask for.
//!
//! Nothing here affects a verdict: a wrong prediction only costs time.

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

/// An operation that lasts for this many completions or more is a stray, so that a [`Place`] fits
/// in 128 bits.
const MAX_COMPLETIONS: u32 = 120;
/// The number of completions for which a state is expected to last.
pub(crate) const AHEAD: u32 = 2;

/// An operation: its call, and its positions in the real-time order.
#[derive(Clone, Copy)]
pub(crate) struct Span {
    pub call: u32,
    pub invoked_at: u64,
    /// `None` if the outcome is unknown.
    pub completed_at: Option<u64>,
}

/// A guess at the operations that a search has linearized. An operation's *rank* is its position in
/// the order of completions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Place {
    /// The lowest rank that is not linearized.
    level: u32,
    /// Bit i is set if the rank `level + i` is linearized.
    done: u128,
}

impl Place {
    pub fn has(self, rank: u32) -> bool {
        rank < self.level
            || self.done.checked_shr(rank - self.level).is_some_and(|bits| bits & 1 == 1)
    }

    fn advanced(self, ranks: u32) -> Place {
        Place { level: self.level + ranks, done: self.done.checked_shr(ranks).unwrap_or(0) }
    }
}

#[derive(Clone, Copy)]
struct Slot {
    call: u32,
    /// The number of operations that completed before this one was invoked.
    from: u32,
}

#[derive(Default)]
pub(crate) struct RealTimeOrder {
    /// By rank.
    slots: Vec<Slot>,
    /// For each level, one more than the highest rank that is invoked by then.
    reach: Vec<u32>,
    /// The ranks of each call, in ascending order.
    ranks: FxHashMap<u32, SmallVec<u32, 2>>,
    /// The *strays*: operations with an unknown outcome, and very long ones. They have no rank. In
    /// order of invocation.
    strays: Vec<Slot>,
}

impl RealTimeOrder {
    /// `spans` must be in order of invocation. O(n log n).
    pub fn new(spans: &[Span]) -> RealTimeOrder {
        let before = |ends: &[u64], at: u64| ends.partition_point(|&end| end < at) as u32;
        let ends_of = |spans: &[Span]| {
            let mut ends: Vec<u64> = spans.iter().filter_map(|span| span.completed_at).collect();
            ends.sort_unstable();
            ends
        };
        let ends = ends_of(spans);
        let is_short = |span: &&Span| {
            let length =
                |end: u64| before(&ends, end.saturating_add(1)) - before(&ends, span.invoked_at);
            span.completed_at.is_some_and(|end| length(end) < MAX_COMPLETIONS)
        };
        let (mut ranked, strays): (Vec<Span>, Vec<Span>) = spans.iter().partition(is_short);
        ranked.sort_by_key(|span| span.completed_at);
        let ends = ends_of(&ranked);
        let slot = |span: &Span| Slot { call: span.call, from: before(&ends, span.invoked_at) };
        let slots: Vec<Slot> = ranked.iter().map(slot).collect();
        let mut reach = vec![0; slots.len()];
        let mut ranks: FxHashMap<u32, SmallVec<u32, 2>> = FxHashMap::default();
        for (rank, slot) in (0..).zip(&slots) {
            reach[slot.from as usize] = rank + 1;
            ranks.entry(slot.call).or_default().push(rank);
        }
        for level in 1..reach.len() {
            reach[level] = reach[level].max(reach[level - 1]);
        }
        RealTimeOrder { slots, reach, ranks, strays: strays.iter().map(slot).collect() }
    }

    pub fn call(&self, rank: u32) -> u32 {
        self.slots[rank as usize].call
    }

    /// Returns the operation that a search most likely means by `call` at `place`, or `None` if
    /// only strays have that call.
    pub fn rank_of(&self, call: u32, place: Place) -> Option<u32> {
        let ranks = self.ranks.get(&call)?;
        let (behind, ahead) = ranks.split_at(ranks.partition_point(|&rank| rank < place.level));
        let next = ahead.iter().copied().find(|&rank| !place.has(rank));
        let distance = |rank: &u32| self.slots[*rank as usize].from.saturating_sub(place.level);
        match (next, behind.last()) {
            (Some(next), Some(&last)) if place.level - last < distance(&next) => Some(last),
            (next, last) => next.or(last.copied()).or(ahead.first().copied()),
        }
    }

    /// Returns the nearest place at which `rank` can be linearized next.
    pub fn before(&self, place: Place, rank: u32) -> Place {
        let from = self.slots[rank as usize].from;
        if place.has(rank) {
            self.invocation(rank)
        } else {
            place.advanced(from.saturating_sub(place.level))
        }
    }

    /// Returns the earliest place at which `rank` can be linearized.
    pub fn invocation(&self, rank: u32) -> Place {
        Place { level: self.slots[rank as usize].from, done: 0 }
    }

    /// Returns the place after `rank` was linearized at or near `place`.
    pub fn after(&self, place: Place, rank: u32) -> Place {
        let mut place = self.before(place, rank);
        place.done |= 1 << (rank - place.level);
        place.advanced(place.done.trailing_ones())
    }

    /// Returns the operations that can be linearized next, or after `ahead` more completions, in
    /// order of completion.
    pub fn window(&self, place: Place, ahead: u32) -> impl Iterator<Item = u32> {
        let horizon = (place.level + ahead).min(self.slots.len().saturating_sub(1) as u32);
        let end = self.reach.get(horizon as usize).copied().unwrap_or(0);
        (place.level..end)
            .filter(move |&rank| self.slots[rank as usize].from <= horizon && !place.has(rank))
    }

    /// Returns `rank`, and the operations that can follow it directly in some order of the
    /// operations around it.
    pub fn followers(&self, rank: u32) -> impl Iterator<Item = u32> {
        let start = self.invocation(rank);
        self.window(start, rank + 1 - start.level)
    }

    /// Returns the calls of the strays that were invoked by `place`, the latest first.
    pub fn strays(&self, place: Place) -> impl Iterator<Item = u32> {
        let invoked = self.strays.partition_point(|stray| stray.from <= place.level + AHEAD);
        self.strays[..invoked].iter().rev().map(|stray| stray.call)
    }
}

#[cfg(test)]
mod tests {
    use labrys_seed::Seed;
    use rand::RngExt as _;
    use rand::seq::IteratorRandom as _;

    use super::*;

    /// Linearizes random operations, and compares each window with the definition of the real-time
    /// order.
    #[test]
    fn a_window_has_exactly_the_operations_that_nothing_must_precede() {
        let mut rng = Seed(7).rng();
        for longest in [1, 3, 10, 60] {
            let mut spans: Vec<Span> = Vec::new();
            for call in 0..300 {
                let invoked_at =
                    spans.last().map_or(0, |span| span.invoked_at) + rng.random_range(0..4);
                spans.push(Span {
                    call,
                    invoked_at,
                    completed_at: Some(invoked_at + rng.random_range(0..longest)),
                });
            }
            let schedule = RealTimeOrder::new(&spans);
            let mut place = Place::default();
            while let Some(first_end) = spans.iter().filter_map(|span| span.completed_at).min() {
                let expected =
                    spans.iter().filter(|span| span.invoked_at <= first_end).map(|span| span.call);
                let mut found: Vec<u32> =
                    schedule.window(place, 0).map(|rank| schedule.call(rank)).collect();
                found.sort_unstable();
                assert_eq!(found, expected.collect::<Vec<_>>());
                let call = found.into_iter().choose(&mut rng).unwrap();
                place = schedule.after(place, schedule.rank_of(call, place).unwrap());
                spans.retain(|span| span.call != call);
            }
            assert_eq!(schedule.window(place, AHEAD).count(), 0);
        }
    }
}
