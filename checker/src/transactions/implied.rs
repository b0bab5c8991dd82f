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

    /// The choices about `operation` that are decided. `writers` are by key.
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
            for other in others(key).filter(|other| *other != writer) {
                if self.precedes(writer, other) {
                    decided.push(constraint(key, operation, other));
                } else if self.precedes(other, operation) {
                    decided.push(constraint(key, other, writer));
                }
            }
        }
        // Of a transaction of unknown outcome, only the second operation takes place.
        let beginning = |commit: u32| commit - u32::from(accesses.is_known(commit));
        for &key in accesses.writes(operation).iter().filter(|_| is_exclusive) {
            self.pace.work(writers[key as usize].len())?;
            let later = others(key).filter(|other| self.precedes(beginning(operation), *other));
            decided.extend(later.map(|other| constraint(key, operation, beginning(other))));
        }
        Ok(decided)
    }
}
