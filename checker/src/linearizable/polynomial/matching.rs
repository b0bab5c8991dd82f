//! A heuristic for queues with repeated values and timeouts: match insertions and removals in FIFO
//! order.
//!
//! A search in the order of time must choose the order of two insertions long before a removal
//! shows whether that was right. This one extends the insertions and the removals together, by a
//! pair with the same value, and puts each at the earliest time possible. It keeps only the most
//! promising matchings of each length, so *a failure proves nothing*.

use std::cmp::Reverse;

use labrys_history::Value;
use labrys_search::budget::{Exhausted, Meter};
use rustc_hash::FxHashSet;

use super::ClassInterval;
use crate::types::class::ClassCall;

/// The number of matchings that are kept for each number of crashed operations.
const WIDTH: usize = 3;
/// At a dead end, the search goes back by so many removals, and passes them with that width.
const RETRIES: [(usize, usize); 4] = [(16, 16), (64, 32), (256, 48), (2_048, 96)];
/// More layers than all retries together go back.
const KEPT_LAYERS: usize = 2_500;
/// How many more crashed operations a matching may use than the thriftiest.
const SLACK: usize = 3;

#[derive(Clone, Copy)]
struct Op<'c> {
    position: u32,
    start: u64,
    end: u64,
    /// The earliest start of this operation and of those after it in its list.
    earliest: u64,
    /// `None` if it found the queue empty, or if its result is unknown.
    value: Option<&'c Value>,
}

/// Which completed operations of one kind are matched.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Progress {
    /// The first one that is not, in order of completion.
    first: usize,
    /// Bit i is set if the operation `first + i` is.
    done: u128,
}

impl Progress {
    fn deadline(self, ops: &[Op<'_>]) -> u64 {
        ops.get(self.first).map_or(u64::MAX, |op| op.end)
    }

    /// Returns the operations that can come next, with the progress after each. Of those with one
    /// value, the first to complete is as good as any, unless it starts after `other_deadline`.
    fn choices<'c>(self, ops: &[Op<'c>], other_deadline: u64) -> Vec<(Op<'c>, Progress)> {
        let mut choices: Vec<(Op<'c>, Progress)> = Vec::new();
        let deadline = self.deadline(ops);
        let near = ops[self.first..].iter().take_while(|op| op.earliest <= deadline);
        for (bit, &op) in (0..u128::BITS).zip(near) {
            let is_ready = self.done >> bit & 1 == 0 && op.start <= deadline;
            let is_as_good = |(other, _): &(Op<'c>, _)| {
                other.value == op.value && other.start <= op.start.max(other_deadline)
            };
            if is_ready && !choices.iter().any(is_as_good) {
                let done = self.done | 1 << bit;
                let passed = done.trailing_ones();
                let done = done.checked_shr(passed).unwrap_or(0);
                choices.push((op, Progress { first: self.first + passed as usize, done }));
            }
        }
        choices
    }
}

#[derive(Clone, Default)]
struct Matching {
    inserts: Progress,
    removals: Progress,
    /// The times of the last insertion and of the last removal.
    inserted_at: u64,
    removed_at: u64,
    /// The positions of the crashed insertions that are used, and the number of crashed removals.
    crashed_inserts: Vec<u32>,
    crashed_removals: usize,
    /// Its last step, in [`Search::steps`].
    last: Option<usize>,
}

impl Matching {
    fn cost(&self) -> usize {
        self.crashed_inserts.len() + self.crashed_removals
    }
}

/// The times and positions of an insertion, if there is one, and of a removal.
struct Step {
    previous: Option<usize>,
    insert: Option<(u64, u32)>,
    removal: (u64, u32),
}

#[derive(Default)]
struct Search<'c> {
    /// In order of completion.
    inserts: Vec<Op<'c>>,
    removals: Vec<Op<'c>>,
    /// In order of invocation.
    crashed_inserts: Vec<Op<'c>>,
    crashed_removals: Vec<Op<'c>>,
    steps: Vec<Step>,
}

/// Returns a linearization of a queue that is empty at first, if it finds one.
pub(super) fn linearization(
    intervals: &[ClassInterval<'_>],
    meter: &Meter<'_>,
) -> Result<Option<Vec<u32>>, Exhausted> {
    let mut search = Search::default();
    for (position, interval) in (0..).zip(intervals) {
        let end = interval.completed_at();
        let (list, value) = match (interval.call, end) {
            (Some(ClassCall::Insert(value)), Some(_)) => (&mut search.inserts, Some(value)),
            (Some(ClassCall::Insert(value)), None) => (&mut search.crashed_inserts, Some(value)),
            (Some(ClassCall::Remove(value)), Some(_)) => (&mut search.removals, Some(value)),
            (Some(ClassCall::Empty), Some(_)) => (&mut search.removals, None),
            (Some(ClassCall::RemoveAny), None) => (&mut search.crashed_removals, None),
            (_, None) => continue,
            (_, Some(_)) => return Ok(None),
        };
        let (start, end) = (interval.invoked_at, end.unwrap_or(u64::MAX));
        list.push(Op { position, start, end, earliest: start, value });
    }
    let Search { inserts, removals, crashed_inserts, crashed_removals, .. } = &mut search;
    for list in [inserts, removals, crashed_inserts, crashed_removals] {
        list.sort_unstable_by_key(|op| (op.end, op.start, op.position));
        for later in (1..list.len()).rev() {
            list[later - 1].earliest = list[later - 1].start.min(list[later].earliest);
        }
    }
    Ok(search.run(meter)?.map(|matching| search.order(&matching)))
}

impl<'c> Search<'c> {
    fn run(&mut self, meter: &Meter<'_>) -> Result<Option<Matching>, Exhausted> {
        // By the number of completed removals.
        let mut layers = vec![vec![Matching::default()]];
        let (mut dead_end, mut retries, mut wide) = (0, RETRIES.iter(), WIDTH);
        while layers.len() <= self.removals.len() {
            meter.check_time()?;
            meter.check_memory(self.steps.len() * (size_of::<Step>() + size_of::<Matching>()))?;
            let width = if layers.len() <= dead_end + RETRIES[0].0 { wide } else { WIDTH };
            let next = self.next_layer(layers[layers.len() - 1].clone(), width);
            if !next.is_empty() {
                layers.push(next);
                if let Some(unreachable) = layers.len().checked_sub(KEPT_LAYERS) {
                    layers[unreachable] = Vec::new();
                }
                continue;
            }
            if layers.len() > dead_end + RETRIES[0].0 {
                (dead_end, retries) = (layers.len(), RETRIES.iter());
            }
            let Some(&(distance, width)) = retries.next() else { return Ok(None) };
            layers.truncate(layers.len().saturating_sub(distance).max(1));
            wide = width;
        }
        Ok(layers.pop().and_then(|last| last.into_iter().next()))
    }

    fn next_layer(&mut self, mut kept: Vec<Matching>, width: usize) -> Vec<Matching> {
        let mut longer = Vec::new();
        // Each round lets one more crashed removal take a value first.
        for _ in 0..SLACK {
            let mut skipping = Vec::new();
            kept.iter().for_each(|matching| self.extend(matching, &mut longer, &mut skipping));
            kept = self.best(skipping, width);
        }
        self.best(longer, width)
    }

    /// Adds the matchings with one more completed removal to `longer`, and those with one more
    /// crashed one to `skipping`.
    fn extend(
        &self,
        from: &Matching,
        longer: &mut Vec<(Matching, Step)>,
        skipping: &mut Vec<(Matching, Step)>,
    ) {
        let inserts = from.inserts.choices(&self.inserts, from.removals.deadline(&self.removals));
        for (removal, removals) in
            from.removals.choices(&self.removals, from.inserts.deadline(&self.inserts))
        {
            let next = || Matching { removals, ..from.clone() };
            if removal.value.is_none() {
                longer.extend(self.timed(from, next(), None, removal));
            }
            for &(insert, inserts) in inserts.iter().filter(|(op, _)| op.value == removal.value) {
                longer.extend(self.timed(
                    from,
                    Matching { inserts, ..next() },
                    Some(insert),
                    removal,
                ));
            }
            let is_unused = |op: &&Op<'_>| {
                op.value == removal.value && !from.crashed_inserts.contains(&op.position)
            };
            if let Some(&insert) = self.crashed_inserts.iter().find(is_unused) {
                let mut next = next();
                next.crashed_inserts.push(insert.position);
                longer.extend(self.timed(from, next, Some(insert), removal));
            }
        }
        if let Some(&removal) = self.crashed_removals.get(from.crashed_removals) {
            for (insert, inserts) in inserts {
                let crashed_removals = from.crashed_removals + 1;
                let next = Matching { inserts, crashed_removals, ..from.clone() };
                skipping.extend(self.timed(from, next, Some(insert), removal));
            }
        }
    }

    /// Gives the next pair its times, unless they are too late for an operation that is not
    /// matched. Without an insertion the queue is empty, so later insertions must wait for the
    /// removal.
    fn timed(
        &self,
        from: &Matching,
        next: Matching,
        insert: Option<Op<'c>>,
        removal: Op<'c>,
    ) -> Option<(Matching, Step)> {
        let insert = insert.map(|op| (from.inserted_at.max(op.start), op.position));
        let removed_at = from.removed_at.max(removal.start).max(insert.map_or(0, |(at, _)| at));
        let inserted_at = insert.map_or(removed_at, |(at, _)| at);
        let is_in_time = inserted_at <= from.inserts.deadline(&self.inserts)
            && removed_at <= from.removals.deadline(&self.removals);
        let step = Step { previous: from.last, insert, removal: (removed_at, removal.position) };
        is_in_time.then_some((Matching { inserted_at, removed_at, ..next }, step))
    }

    /// Keeps the `width` matchings of each cost that have served the most urgent operations.
    fn best(&mut self, mut all: Vec<(Matching, Step)>, width: usize) -> Vec<Matching> {
        all.sort_by_key(|(matching, _)| {
            let served = matching.inserts.first + matching.removals.first;
            (matching.cost(), Reverse(served), matching.inserts.done, matching.removals.done)
        });
        let least = all.first().map_or(0, |(matching, _)| matching.cost());
        let (mut kept, mut seen, mut counts) = (Vec::new(), FxHashSet::default(), [0; SLACK]);
        for (matching, step) in all {
            let Some(count) = counts.get_mut(matching.cost() - least) else { break };
            if *count < width && seen.insert((matching.inserts, matching.removals)) {
                *count += 1;
                kept.push(Matching { last: Some(self.steps.len()), ..matching });
                self.steps.push(step);
            }
        }
        kept
    }

    fn order(&self, matching: &Matching) -> Vec<u32> {
        let step = |number: Option<usize>| Some(&self.steps[number?]);
        let steps = std::iter::successors(step(matching.last), |later| step(later.previous));
        let mut events: Vec<(u64, u32)> =
            steps.flat_map(|step| [Some(step.removal), step.insert]).flatten().collect();
        events.reverse();
        let Progress { first, done } = matching.inserts;
        let is_left = |&(bit, _): &(u32, _)| done.checked_shr(bit).is_none_or(|bits| bits & 1 == 0);
        let left = (0..).zip(&self.inserts[first..]).filter(is_left);
        events.extend(left.map(|(_, op)| (matching.inserted_at.max(op.start), op.position)));
        events.sort_by_key(|&(at, _)| at);
        events.into_iter().map(|(_, position)| position).collect()
    }
}
