//! Interned multisets of used crashed operations.
//!
//! A *crash set* records how many operations of each group of equal calls a configuration has used.
//! Counts are enough, because any linearization can be rewritten to use the members of a group in
//! invocation order. Crash sets are interned, so a configuration stores one integer, and the result
//! of incrementing a count is cached.

use rustc_hash::FxHashMap;

/// The pseudo-group that counts the uses of all uncounted groups together.
pub(crate) const UNCOUNTED: u32 = u32::MAX;

/// Index of an interned set.
pub type CrashSetId = u32;

/// The sets that a search has created.
#[derive(Debug)]
pub struct CrashSets {
    /// (group, count) pairs, sorted by group, with positive counts.
    sets: Vec<Box<[(u32, u32)]>>,
    ids: FxHashMap<Box<[(u32, u32)]>, CrashSetId>,
    with_one_more: FxHashMap<(CrashSetId, u32), CrashSetId>,
    heap_bytes: usize,
}

impl CrashSets {
    pub const EMPTY: CrashSetId = 0;

    pub fn new() -> CrashSets {
        let mut sets = CrashSets {
            sets: Vec::new(),
            ids: FxHashMap::default(),
            with_one_more: FxHashMap::default(),
            heap_bytes: 0,
        };
        sets.intern(Box::default());
        sets
    }

    /// Returns the count of `group` in `set`.
    pub fn used(&self, set: CrashSetId, group: u32) -> u32 {
        let counts = &self.sets[set as usize];
        counts
            .binary_search_by_key(&group, |&(group, _)| group)
            .map_or(0, |position| counts[position].1)
    }

    /// Returns `set` with the count of `group` incremented.
    pub fn with_one_more(&mut self, set: CrashSetId, group: u32) -> CrashSetId {
        if let Some(&id) = self.with_one_more.get(&(set, group)) {
            return id;
        }
        let mut counts = self.sets[set as usize].to_vec();
        match counts.binary_search_by_key(&group, |&(group, _)| group) {
            Ok(position) => counts[position].1 += 1,
            Err(position) => counts.insert(position, (group, 1)),
        }
        let id = self.intern(counts.into_boxed_slice());
        self.with_one_more.insert((set, group), id);
        id
    }

    fn intern(&mut self, counts: Box<[(u32, u32)]>) -> CrashSetId {
        if let Some(&id) = self.ids.get(&counts) {
            return id;
        }
        let id = CrashSetId::try_from(self.sets.len()).expect("fewer than 2^32 sets fit in memory");
        self.heap_bytes += 2 * size_of_val(&*counts);
        self.sets.push(counts.clone());
        self.ids.insert(counts, id);
        id
    }

    /// Returns whether no count in `small` exceeds that in `large`.
    pub fn is_subset(&self, small: CrashSetId, large: CrashSetId) -> bool {
        if small == large || small == Self::EMPTY {
            return true;
        }
        let large = &self.sets[large as usize];
        let mut rest = large.iter();
        self.sets[small as usize].iter().all(|&(group, count)| {
            rest.by_ref()
                .find(|&&(other, _)| other >= group)
                .is_some_and(|&(other, most)| other == group && count <= most)
        })
    }

    pub fn bytes(&self) -> usize {
        let per_set = 2 * size_of::<Box<[(u32, u32)]>>() + 16;
        self.sets.capacity() * per_set + self.with_one_more.capacity() * 16 + self.heap_bytes
    }
}
