//! The visited set of the depth-first search.
//!
//! Keys have a fixed number of words and are stored in chunks, so lookups allocate nothing, growth
//! moves no keys, and the size is known exactly.
//!
//! **Dominance.** A configuration need not be entered if a visited one differs only in having used
//! fewer crashed operations: any order that completes the new one also completes the old one. The
//! key therefore omits the crash set, and each entry stores a list of the crash sets with which its
//! key was visited. Supersets of other members are removed from that list.

use std::hash::Hasher;

use hashbrown::HashTable;
use rustc_hash::FxHasher;

use super::crashed::{CrashSetId, CrashSets};
use crate::budget::{Exhausted, Meter};

/// Entries in a chunk.
const CHUNK: usize = 1 << 10;
/// The end of a list of crash sets.
const END: u32 = u32::MAX;

#[derive(Debug)]
pub(crate) struct Memo {
    key_words: usize,
    /// Words per entry: the key and, if there are crashed operations, the head of its list of crash
    /// sets.
    entry_words: usize,
    chunks: Vec<Box<[u64]>>,
    entries: usize,
    table: HashTable<u32>,
    /// Linked-list nodes: a crash set and the index of the next node.
    lists: Vec<(CrashSetId, u32)>,
}

impl Memo {
    pub fn new(key_words: usize, has_crashed: bool) -> Memo {
        Memo {
            key_words,
            entry_words: key_words + usize::from(has_crashed),
            chunks: Vec::new(),
            entries: 0,
            table: HashTable::new(),
            lists: Vec::new(),
        }
    }

    /// Records `key` with the crash set `used`. Returns `false` if an equal or dominating
    /// configuration was visited.
    pub fn insert(
        &mut self,
        key: &[u64],
        used: CrashSetId,
        sets: &CrashSets,
        meter: &Meter<'_>,
    ) -> Result<bool, Exhausted> {
        debug_assert_eq!(key.len(), self.key_words);
        let hash = hash_of(key);
        let found =
            self.table.find(hash, |&entry| self.entry(entry)[..self.key_words] == *key).copied();
        match found {
            Some(_) if self.entry_words == self.key_words => Ok(false),
            Some(entry) => Ok(self.insert_used(entry, used, sets)),
            None => {
                self.append(key, used, hash, meter)?;
                Ok(true)
            }
        }
    }

    fn append(
        &mut self,
        key: &[u64],
        used: CrashSetId,
        hash: u64,
        meter: &Meter<'_>,
    ) -> Result<(), Exhausted> {
        if self.table.len() == self.table.capacity() {
            // The table is about to double, and holds both allocations while it does.
            meter.check_memory(2 * self.table.allocation_size())?;
        }
        if self.entries == self.chunks.len() * CHUNK {
            meter.check_memory(CHUNK * self.entry_words * size_of::<u64>())?;
            self.chunks.push(vec![0; CHUNK * self.entry_words].into_boxed_slice());
        }
        let entry = u32::try_from(self.entries).map_err(|_| Exhausted::Memory(self.bytes()))?;
        let key_words = self.key_words;
        let entry_words = self.entry_words;
        let words = self.entry_mut(entry);
        words[..key_words].copy_from_slice(key);
        if entry_words > key_words {
            words[key_words] = u64::from(END);
            self.push_used(entry, used);
        }
        self.entries += 1;
        let chunks = &self.chunks;
        let table = &mut self.table;
        table.insert_unique(hash, entry, |&other| {
            hash_of(&words_of(chunks, entry_words, other)[..key_words])
        });
        debug_assert_eq!(self.table.len(), self.entries);
        Ok(())
    }

    /// Returns `false` if an entry's list contains a subset of `used`. Otherwise adds `used` to the
    /// list, and removes the supersets of `used`.
    fn insert_used(&mut self, entry: u32, used: CrashSetId, sets: &CrashSets) -> bool {
        let mut position = self.entry(entry)[self.key_words] as u32;
        let mut previous = END;
        while position != END {
            let (other, next) = self.lists[position as usize];
            if sets.is_subset(other, used) {
                return false;
            }
            if sets.is_subset(used, other) {
                self.link(entry, previous, next);
            } else {
                previous = position;
            }
            position = next;
        }
        self.push_used(entry, used);
        true
    }

    fn link(&mut self, entry: u32, previous: u32, next: u32) {
        if previous == END {
            let head = self.key_words;
            self.entry_mut(entry)[head] = u64::from(next);
        } else {
            self.lists[previous as usize].1 = next;
        }
    }

    fn push_used(&mut self, entry: u32, used: CrashSetId) {
        let next = self.entry(entry)[self.key_words] as u32;
        let position = u32::try_from(self.lists.len()).expect("fewer than 2^32 sets fit in memory");
        self.lists.push((used, next));
        self.link(entry, END, position);
    }

    #[inline]
    fn entry(&self, entry: u32) -> &[u64] {
        words_of(&self.chunks, self.entry_words, entry)
    }

    fn entry_mut(&mut self, entry: u32) -> &mut [u64] {
        let start = (entry as usize % CHUNK) * self.entry_words;
        &mut self.chunks[entry as usize / CHUNK][start..start + self.entry_words]
    }

    pub fn bytes(&self) -> usize {
        self.chunks.len() * CHUNK * self.entry_words * size_of::<u64>()
            + self.table.allocation_size()
            + self.lists.capacity() * size_of::<(CrashSetId, u32)>()
    }
}

#[inline]
fn words_of(chunks: &[Box<[u64]>], entry_words: usize, entry: u32) -> &[u64] {
    let start = (entry as usize % CHUNK) * entry_words;
    &chunks[entry as usize / CHUNK][start..start + entry_words]
}

#[inline]
fn hash_of(key: &[u64]) -> u64 {
    let mut hasher = FxHasher::default();
    for &word in key {
        hasher.write_u64(word);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Budget;

    #[test]
    fn memo_stays_within_the_memory_limit() {
        let limit = 1 << 20;
        let meter = Meter::new(Budget::unlimited().with_memory_limit_bytes(limit));
        let mut account = crate::budget::Account::open(&meter);
        let mut memo = Memo::new(2, false);
        let sets = CrashSets::new();
        let refused = (0..1_000_000_u64).find_map(|key| {
            let outcome = memo.insert(&[key, key], CrashSets::EMPTY, &sets, &meter).map(|_| ());
            outcome.and_then(|()| account.set(memo.bytes())).err()
        });
        assert_eq!(refused, Some(Exhausted::Memory(limit)));
        assert!(memo.bytes() <= limit && memo.bytes() > limit / 4, "{}", memo.bytes());
    }
}
