//! Preprocesses a partition for the searches: levels, slots and groups of crashed calls.
//!
//! **Order.** Intervals are closed. Their endpoints are sorted by time, with invocations before
//! completions at a tie, so an operation that is invoked at the instant when another completes is
//! concurrent with it. Ties occur only in histories ordered by timestamps. Remaining ties are
//! broken by event index, which affects only the choice among equally good answers.
//!
//! **Levels.** Completions are numbered 0, 1, … in this order. A search is *at level k* when the
//! operations of all earlier completions are linearized and that of completion k is not. At level
//! k, exactly the operations invoked before completion k may be linearized.
//!
//! **Slots.** A *configuration* is a node of a search. To record which operations it has
//! linearized, it needs only its level k and one bit for each operation *in flight*: invoked before
//! completion k and not completed before it. The position of that bit is the operation's slot. An
//! operation takes the lowest free slot when it is invoked and releases it when it completes. The
//! size of a configuration depends on the concurrency, not on the length of the history or of any
//! operation.
//!
//! **Crashed calls**, whose outcome is unknown, would be in flight forever, so they get no slots.
//! Equal crashed calls form a *group*. Its members are interchangeable except for their invocation
//! times, so a configuration only counts how many of each group it has used. If the model declares
//! [`Influence`], a group also records which calls can observe its effect: the group need not be
//! used until one of those calls is in flight.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rustc_hash::FxHashMap;

use super::compiled::{CallId, Calls};
use crate::bits::{Bits, set};
use crate::budget::{Exhausted, Meter, Pace};
use crate::found::Taken;
use crate::interval::{Completed, Interval};
use crate::machine::{Call, Influence, Machine};

/// No entry.
pub(crate) const NONE: u32 = u32::MAX;

/// An operation that completed.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub call: CallId,
    /// Its bit in a configuration.
    pub slot: u32,
    /// The number of its completion.
    pub level: u32,
    /// The previous entry in this slot, or `NONE`.
    pub displaced: u32,
}

/// Crashed operations with equal calls.
#[derive(Clone, Debug)]
pub struct Group {
    pub call: CallId,
    /// The level at which each operation is invoked, ascending.
    pub arrivals: Vec<u32>,
    /// The positions of their intervals, in the same order.
    pub positions: Vec<u32>,
    /// For each of them, the numbers of entries and of crashed operations that were invoked before
    /// it.
    ranks: Vec<(u32, u32)>,
    /// For each call of the partition, whether this group can influence it, directly or through
    /// other crashed calls; `None` if unknown.
    pub observers: Option<Vec<bool>>,
    /// Whether any call of the partition may observe this group.
    is_observed: bool,
}

/// A crashed operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Member {
    pub group: u32,
    /// Its position in the group.
    pub member: u32,
    /// The level at which it is invoked.
    pub arrival: u32,
    /// The number of entries that are invoked before it.
    pub entries_before: u32,
}

/// A preprocessed partition.
#[derive(Debug, Default)]
pub struct Problem {
    pub calls: Calls,
    /// The operations that completed, in order of invocation.
    pub entries: Vec<Entry>,
    /// The position of each entry's interval.
    pub positions: Vec<u32>,
    /// The entry that completes at each level.
    pub completes: Vec<u32>,
    /// The entries that *arrive* at level k, i.e. are first in flight there, are
    /// `arrivals[k]..arrivals[k + 1]`.
    pub arrivals: Vec<u32>,
    /// Maximum number of operations in flight, not counting crashed ones.
    pub slots: usize,
    /// Sorted by first arrival.
    pub groups: Vec<Group>,
    /// Whether the model declares [`Machine::growth`] for all calls.
    pub only_grows: bool,
}

impl Problem {
    pub fn crashed(&self) -> usize {
        self.groups.iter().map(|group| group.arrivals.len()).sum()
    }

    /// Returns the crashed operations in order of invocation.
    pub(crate) fn crashed_in_order(&self) -> Vec<Member> {
        let mut members = Vec::new();
        for (group, of) in (0..).zip(&self.groups) {
            for (member, (&arrival, &(entries_before, rank))) in
                (0..).zip(of.arrivals.iter().zip(&of.ranks))
            {
                members.push((rank, Member { group, member, arrival, entries_before }));
            }
        }
        members.sort_unstable_by_key(|&(rank, _)| rank);
        members.into_iter().map(|(_, member)| member).collect()
    }

    /// Returns the entries that arrive at `level`. None arrive at the last level.
    #[inline]
    pub fn arriving(&self, level: u32) -> std::ops::Range<u32> {
        match self.arrivals.get(level as usize..level as usize + 2) {
            Some(&[start, end]) => start..end,
            Some(_) | None => 0..0,
        }
    }

    /// Returns the sorted arrival levels of the crashed operations whose groups are not `counted`.
    pub fn uncounted_arrivals(&self, counted: &[bool]) -> Vec<u32> {
        let uncounted = self.groups.iter().zip(counted).filter(|&(_, &is_counted)| !is_counted);
        let mut arrivals: Vec<u32> =
            uncounted.flat_map(|(group, _)| group.arrivals.iter().copied()).collect();
        arrivals.sort_unstable();
        arrivals
    }

    pub fn call_of(&self, taken: Taken) -> CallId {
        match taken {
            Taken::Entry(entry) => self.entries[entry as usize].call,
            Taken::Crashed(group) => self.groups[group as usize].call,
        }
    }

    /// Returns the positions of the intervals that `path` linearizes.
    pub fn order(&self, path: &[Taken]) -> Vec<u32> {
        let mut used = vec![0; self.groups.len()];
        let position = |taken: &Taken| match *taken {
            Taken::Entry(entry) => self.positions[entry as usize],
            Taken::Crashed(group) => {
                used[group as usize] += 1;
                self.groups[group as usize].positions[used[group as usize] - 1]
            }
        };
        path.iter().map(position).collect()
    }

    /// Returns the position of the interval whose completion ends `level`.
    pub fn completes_at(&self, level: u32) -> u32 {
        self.positions[self.completes[level as usize] as usize]
    }

    /// Returns the slots of the operations whose positions satisfy the predicate.
    pub fn slots_of<const W: usize>(&self, is_selected: impl Fn(u32) -> bool) -> Bits<W> {
        let mut slots = [0; W];
        for (entry, &position) in self.entries.iter().zip(&self.positions) {
            if is_selected(position) {
                set(&mut slots, entry.slot);
            }
        }
        slots
    }

    /// Returns the approximate size, excluding heap memory owned by calls.
    pub fn bytes(&self) -> usize {
        self.entries.len() * (size_of::<Entry>() + 4 + 8)
            + self.calls.calls.len() * (size_of::<Call>() + 1)
    }

    /// Preprocesses `intervals`, which may be in any order. Pure crashed calls constrain nothing
    /// and are dropped. O(n log n).
    ///
    /// # Errors
    /// Fails if the budget runs out.
    pub fn new(
        model: &dyn Machine,
        intervals: &[Interval<Call>],
        meter: &Meter<'_>,
    ) -> Result<Problem, Exhausted> {
        assert!(intervals.len() < NONE as usize, "operations are numbered with 32 bits");
        meter.check_memory(intervals.len() * BYTES_PER_OPERATION)?;
        let mut pace = Pace::new(meter);
        let mut problem = Problem { arrivals: vec![0], ..Problem::default() };
        let mut ids: FxHashMap<Call, CallId> = FxHashMap::default();
        let mut call_of: Vec<CallId> = Vec::with_capacity(intervals.len());
        for interval in intervals {
            pace.work(1)?;
            let calls = &mut problem.calls;
            call_of.push(*ids.entry(interval.call).or_insert_with(|| {
                calls.calls.push(interval.call);
                calls.pure.push(model.is_pure(&interval.call));
                u32::try_from(calls.calls.len() - 1).expect("no more calls than intervals")
            }));
        }
        problem.only_grows = problem.calls.calls.iter().all(|call| model.growth(call).is_some());
        problem.sweep(intervals, &call_of, &mut pace)?;
        problem.find_observers(model, &mut pace)?;
        Ok(problem)
    }

    /// Drops the crashed calls that nothing observes. Only for a history that is complete: a later
    /// call might observe them.
    #[must_use]
    pub fn without_unobserved(mut self) -> Problem {
        self.groups.retain(|group| group.is_observed);
        self
    }

    /// Fills in [`Group::observers`] if the model declares its influences. O(groups × calls).
    fn find_observers(
        &mut self,
        model: &dyn Machine,
        pace: &mut Pace<'_>,
    ) -> Result<(), Exhausted> {
        let calls = &self.calls.calls;
        if self.groups.len() * calls.len() > OBSERVERS_LIMIT {
            return Ok(());
        }
        let mut direct: Vec<Vec<Influence>> = Vec::with_capacity(self.groups.len());
        for group in &self.groups {
            pace.work(calls.len())?;
            let influences =
                calls.iter().map(|later| model.influence(&calls[group.call as usize], later));
            let Some(influences) = influences.collect() else { return Ok(()) };
            direct.push(influences);
        }
        for number in 0..self.groups.len() {
            let mut observers = vec![false; calls.len()];
            let mut is_reached = vec![false; self.groups.len()];
            is_reached[number] = true;
            let mut stack = vec![number];
            while let Some(reached) = stack.pop() {
                pace.work(calls.len() / 64)?;
                for (observes, &influence) in observers.iter_mut().zip(&direct[reached]) {
                    *observes |= influence != Influence::Nothing;
                }
                for (other, group) in self.groups.iter().enumerate() {
                    if observers[group.call as usize]
                        && !std::mem::replace(&mut is_reached[other], true)
                    {
                        stack.push(other);
                    }
                }
            }
            self.groups[number].observers = Some(observers);
            self.groups[number].is_observed = direct[number].contains(&Influence::Observed);
        }
        Ok(())
    }

    /// Assigns levels, slots and groups in one pass over the endpoints.
    fn sweep(
        &mut self,
        intervals: &[Interval<Call>],
        call_of: &[CallId],
        pace: &mut Pace<'_>,
    ) -> Result<(), Exhausted> {
        let mut entry_of: Vec<u32> = vec![NONE; intervals.len()];
        let mut free: BinaryHeap<Reverse<u32>> = BinaryHeap::new();
        let mut last_in_slot: Vec<u32> = Vec::new();
        let mut group_of: Vec<u32> = vec![NONE; self.calls.pure.len()];
        let mut crashed = 0;
        for end in ends(intervals) {
            pace.work(1)?;
            let position = end.interval as usize;
            let call = call_of[position];
            match (end.is_completion, intervals[position].completed) {
                (false, None) if self.calls.pure[call as usize] => {}
                (false, None) => {
                    if group_of[call as usize] == NONE {
                        group_of[call as usize] = self.groups.len() as u32;
                        self.groups.push(Group {
                            call,
                            arrivals: Vec::new(),
                            positions: Vec::new(),
                            ranks: Vec::new(),
                            observers: None,
                            is_observed: true,
                        });
                    }
                    let group = &mut self.groups[group_of[call as usize] as usize];
                    group.arrivals.push(self.completes.len() as u32);
                    group.positions.push(end.interval);
                    group.ranks.push((self.entries.len() as u32, crashed));
                    crashed += 1;
                }
                (false, Some(_)) => {
                    let slot = free.pop().map_or(last_in_slot.len() as u32, |Reverse(slot)| slot);
                    if slot as usize == last_in_slot.len() {
                        last_in_slot.push(NONE);
                    }
                    let entry = self.entries.len() as u32;
                    let displaced = std::mem::replace(&mut last_in_slot[slot as usize], entry);
                    self.entries.push(Entry { call, slot, level: NONE, displaced });
                    self.positions.push(end.interval);
                    entry_of[position] = entry;
                }
                (true, _) => {
                    let entry = entry_of[position];
                    let finished = &mut self.entries[entry as usize];
                    finished.level = self.completes.len() as u32;
                    free.push(Reverse(finished.slot));
                    self.completes.push(entry);
                    self.arrivals.push(self.entries.len() as u32);
                }
            }
        }
        self.slots = last_in_slot.len();
        Ok(())
    }
}

/// Maximum number of (group, call) pairs for which [`Group::observers`] is computed.
const OBSERVERS_LIMIT: usize = 1 << 23;

/// Approximate peak memory of preprocessing, per operation.
const BYTES_PER_OPERATION: usize =
    2 * size_of::<End>() + 2 * size_of::<u32>() + size_of::<Entry>() + 12;

/// An endpoint of an interval. The derived order is that of the sweep.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct End {
    at: u64,
    is_completion: bool,
    index: u64,
    interval: u32,
}

fn ends(intervals: &[Interval<Call>]) -> Vec<End> {
    let mut ends = Vec::with_capacity(2 * intervals.len());
    for (interval, position) in intervals.iter().zip(0..) {
        let at = interval.invoked_at;
        let index = interval.operation;
        ends.push(End { at, is_completion: false, index, interval: position });
        if let Some(Completed { at, index }) = interval.completed {
            assert!(at >= interval.invoked_at, "an operation completes after its invocation");
            ends.push(End { at, is_completion: true, index, interval: position });
        }
    }
    ends.sort_unstable();
    ends
}
