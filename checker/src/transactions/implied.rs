//! Which choices of the search for an order ([`super::sequence`]) are none: one of their two possibilities contradicts what is known.
//!
//! Each other write of a key comes before the write that a read returned, or behind that read. With snapshot isolation, one of two transactions that write
//! the same key ends before the other begins. What follows is known from then on, and may decide further choices. Without sessions, the search alone
//! can try all orders of unrelated transactions before it gives up for the few that contradict each other. (Tan, Zhao, Mu and Walfish, "Cobra: making
//! transactional key-value stores verifiably serializable", OSDI 2020; Huang et al., "Efficient black-box checking of snapshot isolation in databases",
//! VLDB 2023)
//!
//! O(n²) bits for n operations. Each round looks at all pairs of a read and a write of one key, and each constraint that it finds takes O(n²).

use fixedbitset::FixedBitSet;

use super::accesses::{Accesses, Read};
use super::graph::Graph;
use super::history::INITIAL;
use super::seen::Constraint;
use crate::budget::{Exhausted, Meter, Pace};

/// With more operations, this would take longer than most searches. The relation then has 8 MiB.
pub(super) const MOST_OPERATIONS: u32 = 1 << 13;

/// What holds in every order that explains the reads and has the edges of `known`; `None` if there is no such order. See
/// [`super::sequence::exists`] for `is_exclusive`.
///
/// # Errors
/// What ran out.
pub(super) fn constraints(
    accesses: &Accesses,
    known: &Graph,
    is_exclusive: bool,
    meter: &Meter<'_>,
) -> Result<Option<Vec<Constraint>>, Exhausted> {
    let number = accesses.number();
    let closure_bytes = (number as usize).pow(2) / 8;
    meter.check_memory(closure_bytes)?;
    let later = vec![FixedBitSet::with_capacity(number as usize); number as usize];
    let mut closure = Closure { later, is_cyclic: false, pace: Pace::new(meter) };
    let mut writers = vec![Vec::new(); accesses.keys];
    // Most edges lead to later operations. In this order, an edge changes the rows of few others.
    for operation in (0..number).rev() {
        accesses.writes(operation).iter().for_each(|key| writers[*key as usize].push(operation));
        for edge in known.edges_of(operation) {
            closure.add(operation, edge.to)?;
        }
    }
    let mut constraints = Vec::new();
    loop {
        let found = constraints.len();
        for operation in (0..number).rev() {
            for constraint in closure.decided(accesses, operation, &writers, is_exclusive)? {
                if closure.add(constraint.before, constraint.after)? {
                    constraints.push(constraint);
                }
            }
            if closure.is_cyclic {
                return Ok(None);
            }
            // The search makes a copy of them, and a graph.
            meter.check_memory(closure_bytes + 3 * size_of_val(constraints.as_slice()))?;
        }
        if constraints.len() == found {
            return Ok(Some(constraints));
        }
    }
}

/// The transitive closure of what is known of the order.
struct Closure<'m> {
    /// By operation, all that come behind it.
    later: Vec<FixedBitSet>,
    is_cyclic: bool,
    pace: Pace<'m>,
}

impl Closure<'_> {
    fn precedes(&self, before: u32, after: u32) -> bool {
        before == INITIAL || self.later[before as usize].contains(after as usize)
    }

    /// Adds that one operation comes before another one. The result is whether that is new.
    fn add(&mut self, before: u32, after: u32) -> Result<bool, Exhausted> {
        if self.precedes(before, after) {
            return Ok(false);
        }
        self.pace.work(self.later.len())?;
        self.is_cyclic |= self.precedes(after, before);
        let mut behind = self.later[after as usize].clone();
        behind.insert(after as usize);
        for (operation, later) in (0..).zip(&mut self.later) {
            if (operation == before || later.contains(before as usize)) && !later.contains(after as usize) {
                later.union_with(&behind);
            }
        }
        Ok(true)
    }

    /// The choices about `operation` that are decided. `writers` are by key, the last one first. Of the writes before or behind an operation, the nearest
    /// come first, because most others follow from them.
    fn decided(
        &mut self,
        accesses: &Accesses,
        operation: u32,
        writers: &[Vec<u32>],
        is_exclusive: bool,
    ) -> Result<Vec<Constraint>, Exhausted> {
        let others = |key: u32| writers[key as usize].iter().copied().filter(|other| *other != operation);
        let constraint = |key, before, after| Constraint { before, after, reader: operation, key };
        let mut decided = Vec::new();
        for &Read { key, writer } in accesses.reads(operation) {
            self.pace.work(writers[key as usize].len())?;
            let (later, open): (Vec<u32>, Vec<u32>) =
                others(key).filter(|other| *other != writer).partition(|other| self.precedes(writer, *other));
            decided.extend(later.into_iter().rev().map(|other| constraint(key, operation, other)));
            let earlier = open.into_iter().filter(|other| self.precedes(*other, operation));
            decided.extend(earlier.map(|other| constraint(key, other, writer)));
        }
        // Of a transaction of unknown outcome, only the second operation takes place.
        let beginning = |commit: u32| commit - u32::from(accesses.is_known(commit));
        for &key in accesses.writes(operation).iter().filter(|_| is_exclusive) {
            self.pace.work(writers[key as usize].len())?;
            let later = others(key).rev().filter(|other| self.precedes(beginning(operation), *other));
            decided.extend(later.map(|other| constraint(key, operation, beginning(other))));
        }
        Ok(decided)
    }
}
