//! Derives write-order constraints from reads under real-time order, in one pass.
//!
//! These are the constraints that [`super::seen`] finds session by session, minus redundant ones.
//! This pass does not record why a constraint holds, so it cannot explain a violation. Its
//! constraints are used only for the search in [`super::sequence`], and only a successful search
//! counts.
//!
//! An operation has certainly taken effect when it completes, or when another operation that must
//! have seen it completes. Every operation invoked after that point must see it too. So each
//! operation is compared only with concurrent operations, and with the latest effects on the keys
//! that it reads. O(n · c) for concurrency c.

use std::mem::replace;

use labrys_search::budget::{Exhausted, Meter, Pace};

use super::accesses::{Accesses, Read};
use super::cycles::Steps;
use super::history::{INITIAL, NONE};
use super::seen::Constraint;

/// Work limit, enough for over a hundred clients. Without it, a fully concurrent history would take
/// O(n²).
const STEPS_PER_OPERATION: usize = 1 << 9;

/// Returns the constraints. `moments` are the sorted invocations and completions: see
/// [`super::history::Transactions::moments`].
///
/// # Errors
/// Returns the limit that was reached. If the concurrency is too high, that is the step limit.
pub(super) fn constraints(
    accesses: &Accesses,
    moments: &[(u64, bool, u32)],
    meter: &Meter<'_>,
) -> Result<Vec<Constraint>, Exhausted> {
    let number = accesses.operation_count() as usize;
    let mut effects = Effects {
        accesses,
        order: Vec::with_capacity(number),
        positions: vec![NONE; number],
        before: vec![0; number],
        latest: vec![Vec::new(); accesses.keys],
        seen_by: vec![NONE; number],
        steps: Steps { pace: Pace::new(meter), left: number.saturating_mul(STEPS_PER_OPERATION) },
    };
    let mut constraints = Vec::new();
    for &(_, has_ended, operation) in moments {
        if has_ended {
            effects.end(operation, &mut constraints)?;
        } else {
            effects.begin(operation, &mut constraints)?;
        }
        meter.check_memory(constraints.len() * size_of::<Constraint>())?;
    }
    Ok(constraints)
}

/// The operations that have certainly taken effect so far.
struct Effects<'a> {
    accesses: &'a Accesses,
    /// In the order in which that became certain.
    order: Vec<u32>,
    /// Each operation's index in `order`, or [`NONE`].
    positions: Vec<u32>,
    /// For each operation, the length of `order` at its invocation.
    before: Vec<u32>,
    /// For each key, the writes that may still be its latest, as (index, writer) pairs. The index
    /// is the position in `order` of an operation that made or read that write.
    latest: Vec<Vec<(u32, u32)>>,
    /// Visited marks: for each operation, the last operation found to have seen it.
    seen_by: Vec<u32>,
    steps: Steps<'a>,
}

impl Effects<'_> {
    /// Handles an invocation: the operation must see everything that has taken effect.
    fn begin(
        &mut self,
        operation: u32,
        constraints: &mut Vec<Constraint>,
    ) -> Result<(), Exhausted> {
        self.before[operation as usize] = self.order.len() as u32;
        for &read in self.accesses.reads(operation) {
            let latest = &self.latest[read.key as usize];
            self.steps.take(latest.len())?;
            let writes = latest.iter().map(|(_, write)| *write);
            constraints.extend(writes.filter_map(|write| self.constraint(operation, read, write)));
        }
        Ok(())
    }

    /// Handles a completion: the operation has taken effect, and so has everything that it must
    /// have seen.
    fn end(&mut self, operation: u32, constraints: &mut Vec<Constraint>) -> Result<(), Exhausted> {
        let accesses = self.accesses;
        let first = self.before[operation as usize];
        self.seen_by[operation as usize] = operation;
        let mut seen = vec![operation];
        let mut position = 0;
        let mut end = first;
        // Collect the operations that it read from, directly or transitively, except those that
        // took effect before it was invoked.
        while let Some(&next) = seen.get(position) {
            position += 1;
            end = end.max(self.before[next as usize]);
            for read in accesses.reads(next).iter().filter(|read| read.writer != INITIAL) {
                let writer = read.writer as usize;
                if self.positions[writer] >= first
                    && replace(&mut self.seen_by[writer], operation) != operation
                {
                    seen.push(read.writer);
                }
            }
        }
        // It must also have seen every operation that took effect before one of the collected
        // operations was invoked.
        for &other in &self.order[first as usize..end as usize] {
            if replace(&mut self.seen_by[other as usize], operation) != operation {
                seen.push(other);
            }
        }
        let reads = accesses.reads(operation);
        self.steps.take(seen.len() * (1 + reads.len()))?;
        for &read in reads {
            let writes =
                seen[1..].iter().filter(|other| accesses.writes(**other).contains(&read.key));
            constraints.extend(writes.filter_map(|write| self.constraint(operation, read, *write)));
        }
        seen.into_iter().rev().try_for_each(|seen| self.take_effect(seen))
    }

    fn take_effect(&mut self, operation: u32) -> Result<(), Exhausted> {
        if self.positions[operation as usize] != NONE {
            return Ok(());
        }
        let index = self.order.len() as u32;
        let first = self.before[operation as usize];
        self.positions[operation as usize] = index;
        self.order.push(operation);
        let writes = self.accesses.writes(operation);
        let only_read =
            self.accesses.reads(operation).iter().filter(|read| !writes.contains(&read.key));
        let shown = only_read.map(|read| (read.key, read.writer));
        for (key, write) in shown.chain(writes.iter().map(|key| (*key, operation))) {
            let latest = &mut self.latest[key as usize];
            self.steps.take(latest.len())?;
            // Writes that took effect before this operation was invoked precede the write that it
            // made or read, so they are no longer the latest.
            latest.retain(|(index, other)| *index >= first && *other != write);
            if write != INITIAL {
                latest.push((index, write));
            }
        }
        Ok(())
    }

    /// Like [`Constraint::new`], but omits constraints that real time implies.
    fn constraint(&self, reader: u32, read: Read, before: u32) -> Option<Constraint> {
        let had_taken_effect = |count: &u32| self.positions[before as usize] < *count;
        if self.before.get(read.writer as usize).is_some_and(had_taken_effect) {
            return None;
        }
        Constraint::new(self.accesses, reader, read, before)
    }
}

#[cfg(test)]
mod tests {
    use labrys_history::Value;
    use labrys_seed::Seed;
    use labrys_synthetic::{Object, Recipe};

    use super::*;
    use crate::builtin::transactions::history::{Transactions, end_of};
    use crate::builtin::transactions::seen::{self, SessionOrders};
    use crate::builtin::transactions::{DataModel, Order, decider, sequence};
    use crate::types::initial::Initial;
    use labrys_search::budget::Budget;

    /// Returns each operation's transitive predecessors as a bit set, under real time, reads and
    /// `constraints`.
    fn earlier(accesses: &Accesses, constraints: &[Constraint]) -> Vec<u64> {
        let mut pairs = accesses.in_real_time.clone();
        pairs.extend(constraints.iter().map(|constraint| (constraint.before, constraint.after)));
        for reader in 0..accesses.operation_count() {
            let writers = accesses.reads(reader).iter().map(|read| read.writer);
            pairs
                .extend(writers.filter(|writer| *writer != INITIAL).map(|writer| (writer, reader)));
        }
        let mut earlier = vec![0_u64; accesses.operation_count() as usize];
        for (first, second) in pairs {
            earlier[second as usize] |= 1 << first;
        }
        for between in 0..earlier.len() {
            let further = earlier[between];
            for operations in
                earlier.iter_mut().filter(|operations| **operations >> between & 1 == 1)
            {
                *operations |= further;
            }
        }
        earlier
    }

    #[test]
    fn one_pass_implies_the_same_order_as_the_per_session_analysis() {
        let meter = Meter::new(Budget::unlimited());
        for number in 0..300 {
            let recipe = Recipe {
                object: Object::RwRegister,
                operations: 60,
                clients: 2 + number % 9,
                keys: 1 + number % 4,
                crashed_per_mille: 100,
                violation_at_percent: None,
            };
            let history = recipe.history(Seed(number as u64)).unwrap();
            let data = DataModel::RwRegister;
            let initial = Initial::Value(Value::Nil);
            let transactions = Transactions::read(data, history.operations(), &initial).unwrap();
            let accesses = decider::accesses(&transactions, None, Order::Realtime);
            let moments = transactions.moments(transactions.with_effect());
            let found = constraints(&accesses, &moments, &meter).unwrap();
            let of_sessions = seen::constraints(&accesses, SessionOrders::ALL, &meter).unwrap();
            assert_eq!(
                earlier(&accesses, &found),
                earlier(&accesses, &of_sessions),
                "{number}: {recipe:?}"
            );
            let ends: Vec<u64> = transactions.operations.iter().map(end_of).collect();
            let exists = sequence::exists(
                &accesses,
                &found,
                &ends,
                false,
                sequence::Effort::Complete,
                &meter,
            );
            assert_eq!(exists, Ok(true), "{number}: {recipe:?}");
        }
    }
}
