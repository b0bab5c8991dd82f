//! Checks the independent partitions of a history in turns, so that a hard one does not delay the
//! verdict that an easy one gives.
//!
//! In each turn, every undecided partition gets a fixed number of steps, largest first. Its search
//! restarts in the next turn with four times as many, so all the turns that it loses cost at most
//! 4/3 of the steps that it needs.
//!
//! The result does not depend on the number or speed of threads. Unless all partitions are
//! requested, the check ends with the first turn in which a partition is found invalid, and reports
//! the largest invalid partition of that turn. Smaller partitions of that turn are not reported,
//! even if they finished, because that depends on timing.

use std::cmp::Reverse;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::turn::Turn;

/// Smaller histories are checked on one thread.
const PARALLEL_FROM_OPERATIONS: usize = 4_000;
/// Factor by which the step limit grows in each later turn. There is no limit when only one
/// partition is undecided.
const GROWTH: u64 = 4;

/// The partitions of a history, and how to run their checks.
pub struct Turns<'a> {
    /// The number of operations in each partition.
    pub sizes: &'a [usize],
    /// See [`crate::Machine::is_well_known`].
    pub is_well_known: bool,
    /// Whether to go on after the first invalid partition.
    pub all: bool,
    /// Runs its argument once on each of several threads, and waits for them.
    pub on_all_threads: &'a dyn Fn(&(dyn Fn() + Sync)),
}

impl Turns<'_> {
    /// Returns the verdicts of the decided partitions with their positions, in ascending order.
    /// `check` returns `None` if the turn ends before the partition at that position is decided.
    pub fn run<V: Send + Sync>(
        &self,
        check: impl Fn(usize, Turn<'_>) -> Option<V> + Sync,
        is_invalid: impl Fn(&V) -> bool + Sync,
    ) -> Vec<(usize, V)> {
        let Turns { sizes, is_well_known, all, on_all_threads } = *self;
        let is_parallel = sizes.iter().sum::<usize>() >= PARALLEL_FROM_OPERATIONS;
        // The position in this list is a partition's rank.
        let mut open: Vec<usize> = (0..sizes.len()).collect();
        open.sort_unstable_by_key(|&position| (Reverse(sizes[position]), position));
        let mut verdicts: Vec<OnceLock<V>> = sizes.iter().map(|_| OnceLock::new()).collect();
        let mut factor = 1_u64;
        while !open.is_empty() {
            let next_rank = AtomicUsize::new(0);
            let first_invalid = AtomicUsize::new(usize::MAX);
            let is_wanted = |rank: usize| all || rank <= first_invalid.load(Ordering::Relaxed);
            let drain = || {
                let ranks = std::iter::repeat_with(|| next_rank.fetch_add(1, Ordering::Relaxed));
                for rank in ranks.take_while(|&rank| rank < open.len() && is_wanted(rank)) {
                    let steps = first_turn(sizes[open[rank]], is_well_known).saturating_mul(factor);
                    let steps = if open.len() == 1 { u64::MAX } else { steps };
                    let Some(verdict) =
                        check(open[rank], Turn { steps, is_wanted: &|_, _| is_wanted(rank) })
                    else {
                        continue;
                    };
                    if is_invalid(&verdict) {
                        first_invalid.fetch_min(rank, Ordering::Relaxed);
                    }
                    assert!(
                        verdicts[open[rank]].set(verdict).is_ok(),
                        "each partition is checked once in a turn"
                    );
                }
            };
            if is_parallel && open.len() > 1 {
                on_all_threads(&drain);
            } else {
                drain();
            }
            let mut rest = Vec::new();
            for (rank, position) in open.into_iter().enumerate() {
                if !is_wanted(rank) {
                    verdicts[position].take();
                }
                if verdicts[position].get().is_none() {
                    rest.push(position);
                }
            }
            let is_over = !all && first_invalid.into_inner() < usize::MAX;
            (open, factor) =
                (if is_over { Vec::new() } else { rest }, factor.saturating_mul(GROWTH));
        }
        let decided =
            |(position, verdict): (usize, OnceLock<V>)| Some((position, verdict.into_inner()?));
        verdicts.into_iter().enumerate().filter_map(decided).collect()
    }
}

/// Returns the step limit of a partition's first turn. The steps of a well-known data type are
/// cheap, and others may not be.
fn first_turn(operations: usize, is_well_known: bool) -> u64 {
    let steps = (1 << 10) + 16 * operations as u64;
    if is_well_known { GROWTH * steps } else { steps }
}
