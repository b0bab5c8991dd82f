//! Configurations of the just-in-time search, and sets of them without dominated members.
//!
//! A configuration has two bits for each operation in flight. *Done* means that the operation has a
//! place in the order, so the configuration will survive its completion. *Available* means that a
//! later step can still apply the operation to the state. An unlinearized operation is available
//! but not done, and a used one is done but not available. An operation that can be hidden before a
//! blind write is both (see [`super`]).
//!
//! **Dominance.** Configuration A dominates B if it has the same state, has all bits of B, and has
//! used no more crashed operations. Every step of B is then a step of A that preserves this
//! relation, and A survives every completion that B survives.

use std::hash::Hasher;

use hashbrown::HashTable;
use rustc_hash::FxHasher;

use super::path::PathId;
use crate::bits::{Bits, append};
use crate::compiled::StateId;
use crate::crashed::{CrashSetId, CrashSets};

/// Configurations per state that are scanned for dominance. Beyond these, only duplicates are
/// detected.
const DOMINANCE_SCAN_LIMIT: usize = 512;

/// A node of the just-in-time search.
#[derive(Clone, Copy, Debug)]
pub struct Configuration<const W: usize> {
    /// Operations in flight that already have a place in the order.
    pub done: Bits<W>,
    /// Non-pure operations in flight that can still be used.
    pub available: Bits<W>,
    pub state: StateId,
    pub used: CrashSetId,
    /// The steps that led here. Not part of the configuration's identity.
    pub path: PathId,
}

impl<const W: usize> Configuration<W> {
    /// Returns the number of set bits. A dominating configuration has at least as many.
    pub fn score(&self) -> u32 {
        self.done.iter().chain(&self.available).map(|word| word.count_ones()).sum()
    }

    /// Returns a key for deterministic sorting.
    pub fn key(&self) -> (StateId, Bits<W>, Bits<W>, CrashSetId) {
        (self.state, self.done, self.available, self.used)
    }

    fn hash(&self) -> u64 {
        let mut hasher = FxHasher::default();
        hasher.write_u64(u64::from(self.state) << 32 | u64::from(self.used));
        for &word in self.done.iter().chain(&self.available) {
            hasher.write_u64(word);
        }
        hasher.finish()
    }

    #[inline]
    fn dominates(&self, other: &Self, sets: &CrashSets) -> bool {
        let missing = (0..W).fold(0, |missing, word| {
            missing
                | (other.done[word] & !self.done[word])
                | (other.available[word] & !self.available[word])
        });
        missing == 0 && sets.is_subset(self.used, other.used)
    }
}

/// A list of configurations that rejects a new one if a member dominates it. The test is limited by
/// `DOMINANCE_SCAN_LIMIT`.
#[derive(Debug, Default)]
pub(crate) struct Antichain<const W: usize> {
    pub members: Vec<Configuration<W>>,
    by_state: Vec<Vec<u32>>,
    /// The states that have members.
    states: Vec<StateId>,
    /// Members beyond the first [`DOMINANCE_SCAN_LIMIT`] of their state.
    others: HashTable<u32>,
}

impl<const W: usize> Antichain<W> {
    pub fn clear(&mut self) {
        self.members.clear();
        for state in self.states.drain(..) {
            self.by_state[state as usize].clear();
        }
        self.others.clear();
    }

    /// Adds a configuration unless a member dominates it. Returns whether it was added.
    pub fn insert(&mut self, configuration: Configuration<W>, sets: &CrashSets) -> bool {
        let state = configuration.state as usize;
        if self.by_state.len() <= state {
            self.by_state.resize_with(state + 1, Vec::new);
        }
        let members = &self.members;
        let of_state = &mut self.by_state[state];
        if of_state.iter().any(|&member| members[member as usize].dominates(&configuration, sets)) {
            return false;
        }
        let number =
            u32::try_from(members.len()).expect("fewer than 2^32 configurations fit in memory");
        if of_state.len() < DOMINANCE_SCAN_LIMIT {
            if of_state.is_empty() {
                self.states.push(configuration.state);
            }
            of_state.push(number);
        } else {
            let hash = configuration.hash();
            let is_known = |&member: &u32| members[member as usize].key() == configuration.key();
            if self.others.find(hash, is_known).is_some() {
                return false;
            }
            self.others.insert_unique(hash, number, |&member| members[member as usize].hash());
        }
        append(&mut self.members, configuration);
        true
    }

    pub fn bytes(&self) -> usize {
        let listed = self.members.capacity().min(self.by_state.len() * DOMINANCE_SCAN_LIMIT);
        self.members.capacity() * size_of::<Configuration<W>>()
            // While the table grows, the old allocation is live too.
            + 3 * self.others.allocation_size()
            + self.by_state.capacity() * (size_of::<Vec<u32>>() + 16)
            + listed * 2 * size_of::<u32>()
    }
}
