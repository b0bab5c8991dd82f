//! Failed comparisons on a register with unique writes: a compare-and-set that found a value other
//! than `a`.
//!
//! In this module, an *observation* is a failed comparison. Observations change nothing, so the
//! history must be linearizable without them. Each value is held for one contiguous *stretch*, and
//! an observation only requires that its interval [x, y] is not strictly inside the stretch of `a`.
//! Let `a` be the i-th value of its block; the notation is that of `register`.
//!
//! **A necessary condition**, independent of the order of the blocks. The stretch begins at tᵢ ≤
//! min(hᵢ…hₖ). If that is before x, the observation must follow the stretch, so the next value must
//! be written by y. Within the block, that happens no earlier than max(l₁…lᵢ₊₁). If `a` is the last
//! value of its block, the next write happens no earlier than the block's latest invocation, and
//! must come from one of two sources. The first is another block that starts with an operation
//! invoked by y and does not precede this block in real time. The second is an otherwise unused
//! incomplete operation: a write, or a compare-and-set that expects `a`. If the next value cannot
//! be written by y, the history is not linearizable.
//!
//! **A sufficient condition.** Given an order of the other operations, observations are inserted
//! greedily by invocation, each at the first place that respects real time and where the register
//! holds another value. If the observations can be inserted at all, the greedy choice succeeds,
//! because it places each of them as early as possible. Four orders are tried: all blocks as early
//! as possible, all as late as possible, and both again with unused incomplete operations inserted
//! after each block whose last value is held so long that an observation does not fit.
//!
//! **Otherwise** the general search decides. Each observation requires that a stretch either begins
//! late or ends early, and making all these choices consistently may well be a hard problem.

use super::Answer;
use super::ranks::Span;
use super::register::{Call, Clusters, INITIAL, NEVER, NONE, Zone};
use crate::support::sort::sort_by_numbers;

/// An observation that the register did not hold `value`.
#[derive(Clone, Copy, Debug)]
struct Observation {
    position: u32,
    value: u32,
    span: Span,
}

/// Decides the history, given zones that are feasible without the observations. Returns `None` if
/// the necessary condition holds but the sufficient one does not.
pub(super) fn decide(clusters: &Clusters<'_>, zones: &mut [Zone]) -> Option<Answer> {
    let observations = observations(clusters);
    let spare = Spare::of(clusters);
    if !Stretches::of(clusters, zones, &spare).allow(&observations) {
        return Some(Answer::NonLinearizable(None));
    }
    let as_early_as_possible = zones.to_vec();
    zones.sort_unstable_by_key(|zone| (zone.end(), !zone.is_forward()));
    for blocks in [&as_early_as_possible, &*zones] {
        let order = Order::of(clusters, blocks);
        let order = match order.with(&observations) {
            Ok(order) => return Some(Answer::Linearizable(order)),
            Err(held_too_long) => {
                Order::of(clusters, &spare.inserted(blocks, &order, held_too_long))
            }
        };
        if let Ok(order) = order.with(&observations) {
            return Some(Answer::Linearizable(order));
        }
    }
    None
}

/// Returns the completed observations, sorted by invocation.
fn observations(clusters: &Clusters<'_>) -> Vec<Observation> {
    let mut observations: Vec<Observation> = (0..)
        .zip(&clusters.register.calls)
        .filter_map(|(position, &call)| match (call, clusters.span(position)) {
            (Call::CompareUnequal(value), span) if span.by != NEVER => {
                Some(Observation { position, value, span })
            }
            _ => None,
        })
        .collect();
    sort_by_numbers(&mut observations, |observation| (observation.span.from.into(), 0));
    observations
}

/// Incomplete operations that need not take effect, but may be used to make a failed comparison
/// legal.
struct Spare {
    /// Plain writes as (invocation, value), sorted.
    writes: Vec<(u32, u32)>,
    /// Compare-and-sets as (expected value, invocation, new value), sorted.
    compare_and_sets: Vec<(u32, u32, u32)>,
}

impl Spare {
    fn of(clusters: &Clusters<'_>) -> Spare {
        let mut spare = Spare { writes: Vec::new(), compare_and_sets: Vec::new() };
        for (value, cluster) in (0..).zip(&clusters.clusters) {
            let invoked = cluster.writer_span.from;
            match cluster.expected {
                _ if cluster.takes_effect || cluster.writer == NONE => {}
                NONE => spare.writes.push((invoked, value)),
                expected => spare.compare_and_sets.push((expected, invoked, value)),
            }
        }
        spare.writes.sort_unstable();
        spare.compare_and_sets.sort_unstable();
        spare
    }

    /// Returns whether a spare operation that was invoked no later than `by` can overwrite `value`.
    fn can_follow(&self, value: u32, by: u32) -> bool {
        self.writes.first().is_some_and(|&(invoked, _)| invoked <= by)
            || self.compare_and_set(value, by).is_some()
    }

    /// Returns the new value of a spare compare-and-set that expects `value` and was invoked no
    /// later than `by`.
    fn compare_and_set(&self, value: u32, by: u32) -> Option<u32> {
        let first = self.compare_and_sets.partition_point(|&(expected, ..)| expected < value);
        let &(expected, invoked, new) = self.compare_and_sets.get(first)?;
        (expected == value && invoked <= by).then_some(new)
    }

    /// Returns the blocks with spare operations inserted after those whose last value is held too
    /// long. The observation that completes first gets a spare operation first, because it has the
    /// fewest choices: an operation that is invoked in time for it is in time for all the others.
    fn inserted(
        &self,
        blocks: &[Zone],
        order: &Order<'_, '_>,
        mut held_too_long: Vec<Observation>,
    ) -> Vec<Zone> {
        sort_by_numbers(&mut held_too_long, |observation| (observation.span.by.into(), 0));
        let mut writes = self.writes.iter().peekable();
        let mut successor = vec![NONE; order.clusters.clusters.len()];
        for Observation { value, span, .. } in held_too_long {
            let by = span.by;
            if successor[value as usize] == NONE {
                successor[value as usize] = self
                    .compare_and_set(value, by)
                    .or_else(|| {
                        writes.next_if(|&&(invoked, _)| invoked <= by).map(|&(_, value)| value)
                    })
                    .unwrap_or(NONE);
            }
        }
        let mut inserted = Vec::with_capacity(blocks.len());
        for &zone in blocks {
            inserted.push(zone);
            let spare = successor[order.last_of(zone) as usize];
            if spare != NONE {
                inserted.push(Zone { first: spare, ..zone });
            }
        }
        inserted
    }
}

/// Bounds on the period for which a value is held, in any order of the blocks.
#[derive(Clone, Copy)]
struct Stretch {
    begins_by: u32,
    ends_from: u32,
    /// Whether the value is the last of its block.
    is_last: bool,
    /// The first value and the latest invocation of its block.
    block: (u32, u32),
}

/// The stretches of all values that take effect.
struct Stretches<'s> {
    /// Indexed by value ID.
    of_value: Vec<Option<Stretch>>,
    /// One entry per block, sorted by the invocation of the block's first write. An entry holds
    /// that invocation, and two of the blocks up to and including its own: those whose earliest
    /// completions are latest. Each of the two is stored as (earliest completion, first value).
    latest: Vec<(u32, [(u32, u32); 2])>,
    spare: &'s Spare,
}

impl<'s> Stretches<'s> {
    fn of(clusters: &Clusters<'_>, zones: &[Zone], spare: &'s Spare) -> Stretches<'s> {
        let mut of_value = vec![None; clusters.clusters.len()];
        let mut begun: Vec<(u32, u32, u32)> = Vec::with_capacity(zones.len());
        let mut chain = Vec::new();
        for &zone in zones {
            let first_write = clusters.clusters[zone.first as usize].writer_span.from;
            begun.push((first_write, zone.earliest_completion, zone.first));
            chain.clear();
            let mut value = zone.first;
            while value != NONE {
                chain.push(value);
                value = clusters.clusters[value as usize].next;
            }
            stretch(clusters, zone, &chain, &mut of_value);
        }
        begun.sort_unstable();
        let mut best = [(0, NONE); 2];
        let latest = begun.into_iter().map(|(first_write, completion, first)| {
            let new = (completion, first);
            best = if new > best[0] { [new, best[0]] } else { [best[0], best[1].max(new)] };
            (first_write, best)
        });
        Stretches { of_value, latest: latest.collect(), spare }
    }

    /// Returns whether all observations meet the necessary condition.
    fn allow(&self, observations: &[Observation]) -> bool {
        observations.iter().all(|observation| {
            let Some(stretch) = self.of_value[observation.value as usize] else { return true };
            let Span { from: invoked, by: completed } = observation.span;
            if stretch.begins_by >= invoked {
                return true;
            }
            if stretch.ends_from > completed {
                return false;
            }
            !stretch.is_last
                || self.spare.can_follow(observation.value, completed)
                || self.can_be_followed(stretch, completed)
        })
    }

    /// Returns whether another block can follow the block of `stretch`, and begin no later than
    /// `by`.
    fn can_be_followed(&self, stretch: Stretch, by: u32) -> bool {
        let (block, latest_invocation) = stretch.block;
        let begun = self.latest.partition_point(|&(first_write, _)| first_write <= by);
        let Some(&(_, two)) = begun.checked_sub(1).and_then(|last| self.latest.get(last)) else {
            return false;
        };
        two.iter().any(|&(completion, first)| {
            first != NONE && first != block && completion >= latest_invocation
        })
    }
}

/// Computes the stretches of the block whose values are `chain`.
fn stretch(clusters: &Clusters<'_>, zone: Zone, chain: &[u32], of_value: &mut [Option<Stretch>]) {
    let mut ends_from = zone.latest_invocation;
    let mut begins_by = NEVER;
    let mut from = 0;
    // The earliest end of each stretch is the earliest start of the next.
    let mut ends = Vec::with_capacity(chain.len());
    for &value in chain {
        let cluster = &clusters.clusters[value as usize];
        from = cluster.writer_span.from.max(from);
        ends.push(from);
        from = cluster.latest_invocation.max(from);
    }
    for (number, &value) in chain.iter().enumerate().rev() {
        let cluster = &clusters.clusters[value as usize];
        begins_by = begins_by.min(cluster.writer_span.by).min(cluster.earliest_completion);
        of_value[value as usize] = Some(Stretch {
            begins_by,
            ends_from,
            is_last: number + 1 == chain.len(),
            block: (zone.first, zone.latest_invocation),
        });
        ends_from = ends[number];
    }
}

/// An order of the blocks' operations, into which observations are inserted.
struct Order<'c, 'r> {
    clusters: &'c Clusters<'r>,
    operations: Vec<u32>,
    /// The value held before each operation, and after the last.
    held: Vec<u32>,
    /// For each value, the first place at which it is no longer held.
    held_until: Vec<u32>,
    /// Prefix maxima of the invocations.
    invoked_by: Vec<u32>,
    /// Suffix minima of the completions.
    completed_from: Vec<u32>,
}

impl<'c, 'r> Order<'c, 'r> {
    fn of(clusters: &'c Clusters<'r>, blocks: &[Zone]) -> Order<'c, 'r> {
        let operations = clusters.order(blocks);
        let mut held = Vec::with_capacity(operations.len() + 1);
        let mut invoked_by = Vec::with_capacity(operations.len());
        let mut held_until = vec![0; clusters.clusters.len()];
        let mut value = INITIAL;
        let mut latest = 0;
        for (place, &position) in (0..).zip(&operations) {
            held.push(value);
            held_until[value as usize] = place + 1;
            if let Call::Write(new) | Call::CompareAndSet { new, .. } =
                clusters.register.calls[position as usize]
            {
                value = new;
            }
            latest = clusters.span(position).from.max(latest);
            invoked_by.push(latest);
        }
        held.push(value);
        held_until[value as usize] = operations.len() as u32 + 1;
        let mut completed_from = vec![NEVER; operations.len()];
        let mut earliest = NEVER;
        for (place, &position) in operations.iter().enumerate().rev() {
            earliest = clusters.span(position).by.min(earliest);
            completed_from[place] = earliest;
        }
        Order { clusters, operations, held, held_until, invoked_by, completed_from }
    }

    fn last_of(&self, block: Zone) -> u32 {
        let mut value = block.first;
        while self.clusters.clusters[value as usize].next != NONE {
            value = self.clusters.clusters[value as usize].next;
        }
        value
    }

    /// Returns the order with the observations inserted or, as the error, the observations that do
    /// not fit.
    fn with(&self, observations: &[Observation]) -> Result<Vec<u32>, Vec<Observation>> {
        let places = self.places(observations)?;
        let mut placed: Vec<(u32, u32)> = places
            .into_iter()
            .zip(observations.iter().map(|observation| observation.position))
            .collect();
        // Observations at the same place stay sorted by invocation.
        sort_by_numbers(&mut placed, |&(place, _)| (place.into(), 0));
        let mut merged = Vec::with_capacity(self.operations.len() + observations.len());
        let mut placed = placed.into_iter().peekable();
        for place in 0..=self.operations.len() as u32 {
            while let Some((_, position)) =
                placed.next_if(|&(of_observation, _)| of_observation == place)
            {
                merged.push(position);
            }
            merged.extend(self.operations.get(place as usize));
        }
        Ok(merged)
    }

    /// Returns, for each observation, the number of operations before it.
    fn places(&self, observations: &[Observation]) -> Result<Vec<u32>, Vec<Observation>> {
        let mut places = Vec::with_capacity(observations.len());
        let mut without_place = Vec::new();
        let mut by_completion: Vec<usize> = (0..observations.len()).collect();
        sort_by_numbers(&mut by_completion, |&number| (observations[number].span.by.into(), 0));
        let mut completed = by_completion.into_iter().peekable();
        // The latest place of an observation that has completed.
        let mut furthest = 0;
        for &observation in observations {
            let Span { from: invoked, by: last } = observation.span;
            while let Some(number) =
                completed.next_if(|&number| observations[number].span.by < invoked)
            {
                furthest = furthest.max(places[number]);
            }
            let from = self.completed_from.partition_point(|&completed| completed < invoked) as u32;
            let until = self.invoked_by.partition_point(|&invoked| invoked <= last) as u32;
            let mut place = from.max(furthest);
            if self.held[place as usize] == observation.value {
                place = self.held_until[observation.value as usize];
            }
            if place > until {
                without_place.push(observation);
            }
            places.push(place.min(until));
        }
        if without_place.is_empty() { Ok(places) } else { Err(without_place) }
    }
}
