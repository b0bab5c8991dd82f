//! Tests the declaration that values are independent, on a legal order of the history.

use rustc_hash::{FxHashMap, FxHashSet};

use super::{Projections, Relation, crowding};
use crate::budget::{Exhausted, Meter};
use crate::compiled::{REFUSED, StateId};
use crate::found::Taken;
use crate::machine::Machine;
use crate::oracle::{INITIAL, Oracle};
use crate::problem::Problem;
use crate::timeline::{Op, Timeline};
use crate::values::{ValueId, Values};

/// The number of places in the order whose values are kept, spread evenly; and at its end.
const SAMPLES: usize = 48;
const LAST_SAMPLES: usize = 16;
/// The numbers of consecutive operations whose values are kept together.
const WIDTHS: [usize; 3] = [1, 2, 5];
/// A projection whose optional operations lead to more states than this shows nothing.
const STATES_LIMIT: usize = 64;

/// Returns the positions of what remains of a legal sequence without some values, up to an
/// operation that the model then refuses. The sequence is `path`, or one with the operations at the
/// positions `proof`. Stops sampling `path` after `effort` units of work.
pub(crate) fn find_breach(
    model: &dyn Machine,
    problem: &Problem,
    path: &[Taken],
    proof: &[u32],
    meter: &Meter<'_>,
    effort: u64,
) -> Result<Option<Vec<u32>>, Exhausted> {
    let timeline = Timeline::whole(problem);
    let mut oracle = Oracle::new(model, problem, meter);
    let values = Values::new(model, problem, &timeline, &mut oracle)?;
    let by_position: FxHashMap<u32, Op> =
        timeline.ops.iter().map(|&op| (op.position, op)).collect();
    let ops_at = |positions: &[u32]| -> Vec<Op> {
        positions.iter().filter_map(|at| by_position.get(at).copied()).collect()
    };
    let order = ops_at(&problem.order(path));
    let mut projections = Projections::new(&timeline, &values, &mut oracle);
    let spread = (0..order.len()).step_by(1 + order.len() / SAMPLES);
    let mut samples = vec![&order[..0]];
    for first in spread.chain(order.len().saturating_sub(LAST_SAMPLES)..order.len()) {
        samples.extend(WIDTHS.map(|width| &order[first..order.len().min(first + width)]));
    }
    let until = projections.oracle.work().saturating_add(effort);
    for sample in samples {
        if projections.oracle.work() > until {
            break;
        }
        let kept = sample.iter().flat_map(|op| projections.values_of(op.call)).collect();
        // Most projections are legal as they are, which is much cheaper to find out.
        if projections.refused(&order, &kept, false)?.is_some()
            && let Some(refused) = projections.refused(&order, &kept, true)?
        {
            return Ok(Some(refused));
        }
    }
    crowding::find_breach(&mut projections, &ops_at(proof), &order)
}

impl Projections<'_, '_> {
    /// Replays what remains of `order` with the `kept` values. Returns it up to the first operation
    /// that is refused. If it `is_lenient`, each operation that might or might not remain is
    /// optional.
    pub(super) fn refused(
        &mut self,
        order: &[Op],
        kept: &FxHashSet<ValueId>,
        is_lenient: bool,
    ) -> Result<Option<Vec<u32>>, Exhausted> {
        let mut states: Vec<StateId> = vec![INITIAL];
        let mut remaining = Vec::new();
        self.oracle.spend(order.len())?;
        let mut texts = Vec::new();
        if is_lenient {
            let stays =
                |op: &Op| matches!(self.relation(op, kept), Relation::Inside | Relation::Blank);
            texts = self.whole_texts(&order.iter().copied().filter(stays).collect::<Vec<_>>());
        }
        for op in order {
            let is_source = self.values.is_source(op.call);
            let is_optional = match self.relation(op, kept) {
                Relation::Inside => false,
                Relation::Blank => op.is_optional(),
                Relation::Across if is_lenient => true,
                Relation::Outside if is_lenient && is_source && self.is_quoted(op, &texts) => true,
                Relation::Across | Relation::Outside => continue,
            };
            let steps: Vec<_> = states.iter().map(|&state| (state, op.call)).collect();
            let mut next = self.oracle.all(&steps)?;
            if is_optional {
                next.append(&mut states);
            } else {
                remaining.push(op.position);
            }
            next.retain(|&state| state != REFUSED);
            next.sort_unstable();
            next.dedup();
            match next.len() {
                0 => return Ok(Some(remaining)),
                1..=STATES_LIMIT => states = next,
                _ => return Ok(None),
            }
        }
        Ok(None)
    }
}
