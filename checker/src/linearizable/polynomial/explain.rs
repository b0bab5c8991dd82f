//! Locates the violation that a polynomial algorithm found.
//!
//! **The shortest prefix.** A prefix ends with a completion. Operations completed by then are
//! required; those in flight are optional, and have the results that they returned later. If a
//! prefix is not linearizable, then neither is any longer prefix. Proof: cut an order of the longer
//! prefix after the last required operation of the shorter one. The result is legal, and every
//! operation in it was invoked within the shorter prefix, because one invoked later follows all
//! required ones. Bisection therefore finds the shortest non-linearizable prefix with O(log n) runs
//! of the algorithm. A witness usually ends it, so the prefix just before that is tried first, and
//! then one run suffices.
//!
//! **The order before the violation** is the algorithm's linearization of the longest linearizable
//! prefix. It contains all completed operations of that prefix, but not necessarily as many
//! operations in flight as possible.

use labrys_search::budget::Meter;

use super::{Answer, Partition, Wanted};
use crate::linearizable::impasse::{Impasse, Order, Witness, guarded};
use crate::types::interval::{Completed, Interval};
use crate::types::verdict::{CutShort, ExplanationPart};

/// What to prefer if a shorter prefix than that of a witness has a violation without one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    ShortestPrefix,
    /// The witness, if it names a culprit.
    SmallProof,
}

/// Finds the shortest non-linearizable prefix of a partition that is not linearizable. If the
/// budget runs out or the algorithm cannot decide some prefix, returns the shortest one known.
pub(super) fn impasse<C>(
    intervals: &[Interval<C>],
    partition: &Partition<'_>,
    witness: Option<Witness>,
    goal: Goal,
    meter: &Meter<'_>,
) -> Impasse {
    let mut cut_short = Vec::new();
    let prefixes = Prefixes::of(intervals, partition);
    let mut shortest = prefixes.refuted(prefixes.by_completion.len(), witness);
    let order = guarded(ExplanationPart::ShortestPrefix, &mut cut_short, || {
        prefixes.narrow(&mut shortest, goal, meter)
    });
    let order = order.map(|mut positions: Vec<u32>| {
        while positions.pop_if(|last| intervals[*last as usize].completed.is_none()).is_some() {}
        Order { positions, is_longest: false }
    });
    if let Some(CutShort { reason, .. }) = cut_short.first().cloned() {
        cut_short.push(CutShort { part: ExplanationPart::LongestLinearization, reason });
    }
    let blocked = prefixes.by_completion[shortest.completions - 1];
    Impasse { blocked, order, witness: shortest.witness, rests_on_declaration: false, cut_short }
}

/// A prefix that is not linearizable.
struct Refuted {
    completions: usize,
    /// A witness that ends where the prefix does.
    witness: Option<Witness>,
}

/// The prefixes of a partition, identified by their number of completions.
struct Prefixes<'p, 'c> {
    partition: &'p Partition<'c>,
    /// Positions of the completed operations, in order of completion.
    by_completion: Vec<u32>,
    /// Each operation's index in `by_completion`, or `u32::MAX`.
    rank: Vec<u32>,
}

impl<'p, 'c> Prefixes<'p, 'c> {
    fn of<C>(intervals: &[Interval<C>], partition: &'p Partition<'c>) -> Prefixes<'p, 'c> {
        let mut completions: Vec<(Completed, u32)> = (0..)
            .zip(intervals)
            .filter_map(|(position, interval)| Some((interval.completed?, position)))
            .collect();
        completions.sort_unstable();
        let mut rank = vec![u32::MAX; intervals.len()];
        for (number, &(_, position)) in (0..).zip(&completions) {
            rank[position as usize] = number;
        }
        let by_completion = completions.into_iter().map(|(_, position)| position).collect();
        Prefixes { partition, by_completion, rank }
    }

    /// Returns a prefix that is not linearizable, cut off after its witness.
    fn refuted(&self, completions: usize, witness: Option<Witness>) -> Refuted {
        let positions = witness.iter().flat_map(|witness| &witness.positions);
        let ranks = positions.map(|&position| self.rank[position as usize] as usize);
        let last = ranks.filter(|&rank| rank < completions).max();
        Refuted { completions: last.map_or(completions, |rank| rank + 1), witness }
    }

    /// Shortens `shortest` as far as possible, and returns an order of the prefix just before it.
    fn narrow(
        &self,
        shortest: &mut Refuted,
        goal: Goal,
        meter: &Meter<'_>,
    ) -> Result<Vec<u32>, String> {
        // No prefix up to this length is known to be a violation.
        let mut possible = 0;
        // How far before a witness to look. It grows, so that this never costs more than bisection.
        let mut stride = 1_usize;
        while shortest.completions > 1 {
            meter.check_time().map_err(|why| why.to_string())?;
            let mut back = (shortest.completions.saturating_sub(possible) / 2).max(1);
            if shortest.witness.is_some() {
                back = back.min(stride);
                stride = stride.saturating_mul(4);
            }
            let completions = shortest.completions - back;
            let wanted = if back == 1 { Wanted::Order } else { Wanted::Existence };
            let has_claim = shortest.witness.as_ref().is_some_and(|known| known.claim.is_some());
            match self.decide(completions, wanted) {
                Some(Answer::NonLinearizable(None)) if has_claim && goal == Goal::SmallProof => {
                    if back == 1 {
                        return Err("an earlier violation has no small proof".to_owned());
                    }
                    possible = completions;
                }
                Some(Answer::NonLinearizable(witness)) => {
                    *shortest = self.refuted(completions, witness);
                    if shortest.completions <= possible {
                        possible = 0;
                    }
                }
                Some(Answer::Linearizable(order)) if back == 1 => return Ok(order),
                None if back == 1 => return Err("timeouts leave a prefix undecided".to_owned()),
                Some(Answer::Linearizable(_)) | None => possible = completions,
            }
        }
        Ok(Vec::new())
    }

    /// Returns `None` if the algorithm cannot decide this prefix.
    fn decide(&self, completions: usize, order: Wanted) -> Option<Answer> {
        let is_required = |position: u32| (self.rank[position as usize] as usize) < completions;
        self.partition.decide_prefix(self.by_completion[completions - 1], is_required, order)
    }
}
