//! [`Rows`]: the changes of one table in memory, on top of a checkpoint.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use super::{Checkpoint, successor};

/// What a row takes in memory besides its bytes: a node of the tree, two handles, and their
/// allocations.
const ROW_OVERHEAD_BYTES: usize = 192;

/// A sorted map of bytes. Cloning is O(1), and all else O(log n) for each row.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rows {
    base: Option<Arc<Checkpoint>>,
    /// These take precedence over `removed` and `base`.
    pub(super) inserted: RedBlackTreeMapSync<Bytes, Bytes>,
    /// The start and end of each run of rows that is gone from `base`. With a tombstone for each
    /// row, every scan would step over them all.
    pub(super) removed: RedBlackTreeMapSync<Bytes, Bytes>,
    /// While a checkpoint is being written, the keys whose changes it lacks.
    changed: Option<RedBlackTreeSetSync<Bytes>>,
    unsaved_bytes: usize,
}

/// Returns what is above all keys of the table that `key` belongs to.
pub(super) fn end_of_table(key: &[u8]) -> Bytes {
    Bytes::from(vec![key[0] + 1])
}

fn memory_bytes(key: &[u8], value: &[u8]) -> usize {
    key.len() + value.len() + ROW_OVERHEAD_BYTES
}

fn copied(key: &[u8], value: &[u8]) -> (Bytes, Bytes) {
    (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))
}

/// Returns the last entry whose key is at most `key`.
fn last_up_to<'a>(
    map: &'a RedBlackTreeMapSync<Bytes, Bytes>,
    key: &[u8],
) -> Option<(&'a Bytes, &'a Bytes)> {
    map.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
}

impl Rows {
    pub(super) fn get<T>(&self, key: &[u8], decode: impl FnOnce(&[u8]) -> T) -> Option<T> {
        match self.inserted.get(key) {
            Some(value) => Some(decode(value)),
            None if self.removed_around(key).is_some() => None,
            None => Some(decode(self.base.as_ref()?.get(key)?.value())),
        }
    }

    pub(super) fn insert(&mut self, key: Bytes, value: Bytes) {
        self.note_change(&key);
        self.unsaved_bytes += memory_bytes(&key, &value);
        if let Some(old) = self.inserted.get(&key) {
            self.unsaved_bytes -= memory_bytes(&key, old);
        }
        self.inserted.insert_mut(key, value);
    }

    pub(super) fn remove(&mut self, key: Bytes) {
        self.note_change(&key);
        if let Some(old) = self.inserted.get(&key) {
            self.unsaved_bytes -= memory_bytes(&key, old);
            self.inserted.remove_mut(&key);
        }
        let (Some(base), None) = (&self.base, self.removed_around(&key)) else { return };
        // Looking for a large value would read it. Only a backup scans them, so their runs need not
        // touch.
        if key[0] == super::id::VALUES {
            let end = successor(&key);
            self.unsaved_bytes += memory_bytes(&key, &end);
            self.removed.insert_mut(key, end);
            return;
        }
        let end = end_of_table(&key);
        let mut stored = base.range(&key, &end);
        if stored.next().is_none_or(|(first, _)| first.value() != key) {
            return;
        }
        // A run ends at the next stored row, so that it touches a run that starts there.
        let next = stored.next().map_or(end, |(next, _)| Bytes::copy_from_slice(next.value()));
        self.unsaved_bytes += memory_bytes(&key, &next);
        let end = match self.removed.get(&next).cloned() {
            Some(end) => {
                self.removed.remove_mut(&next);
                end
            }
            None => next,
        };
        let start = match last_up_to(&self.removed, &key) {
            Some((start, end)) if *end == key => start.clone(),
            Some(_) | None => key,
        };
        self.removed.insert_mut(start, end);
    }

    fn note_change(&mut self, key: &Bytes) {
        if let Some(changed) = &mut self.changed {
            changed.insert_mut(key.clone());
        }
    }

    fn removed_around(&self, key: &[u8]) -> Option<(&Bytes, &Bytes)> {
        last_up_to(&self.removed, key).filter(|(_, end)| key < &end[..])
    }

    /// Iterates in order from `start` to before `end`.
    pub(super) fn range(&self, start: Bytes, end: Bytes) -> impl Iterator<Item = (Bytes, Bytes)> {
        let end = end.max(start.clone());
        let mut stored = self.stored(start.clone(), end.clone()).peekable();
        let mut inserted =
            self.inserted.range(start..).take_while(move |(key, _)| **key < end).peekable();
        std::iter::from_fn(move || match (stored.peek(), inserted.peek()) {
            (Some((old, _)), Some((new, _))) if old < *new => stored.next(),
            (_, None) => stored.next(),
            (_, Some((new, _))) => {
                stored.next_if(|(old, _)| old == *new);
                inserted.next().map(|(key, value)| (key.clone(), value.clone()))
            }
        })
    }

    /// Iterates over the rows of the checkpoint that have not been removed.
    fn stored(&self, start: Bytes, end: Bytes) -> impl Iterator<Item = (Bytes, Bytes)> {
        let rows_from = move |start: &Bytes| Some(self.base.as_ref()?.range(start.min(&end), &end));
        let mut rows = rows_from(&start);
        std::iter::from_fn(move || {
            loop {
                let (key, value) = rows.as_mut()?.next()?;
                match self.removed_around(key.value()) {
                    Some((_, next)) => rows = rows_from(next),
                    None => return Some(copied(key.value(), value.value())),
                }
            }
        })
    }

    /// Returns the last row from `start` to `last`, both included.
    pub(super) fn last_in(&self, start: &[u8], last: &[u8]) -> Option<(Bytes, Bytes)> {
        let inserted = last_up_to(&self.inserted, last).filter(|(key, _)| &key[..] >= start);
        let inserted = inserted.map(|(key, value)| (key.clone(), value.clone()));
        let Some(base) = &self.base else { return inserted };
        let start =
            inserted.as_ref().map_or_else(|| start.to_vec(), |(key, _)| [key, &[0][..]].concat());
        let mut end = [last, &[0]].concat();
        while start < end
            && let Some((key, value)) = base.range(&start, &end).next_back()
        {
            match self.removed_around(key.value()) {
                Some((first, _)) => end = first.to_vec(),
                None => return Some(copied(key.value(), value.value())),
            }
        }
        inserted
    }

    /// Iterates over all rows, given the table's id.
    pub(crate) fn all(&self, id: u8) -> impl Iterator<Item = (Bytes, Bytes)> {
        self.range(vec![id].into(), end_of_table(&[id]))
    }

    pub(crate) fn base(&self) -> Option<&Arc<Checkpoint>> {
        self.base.as_ref()
    }

    /// Estimates the memory that a checkpoint would free.
    pub(crate) fn unsaved_bytes(&self) -> usize {
        self.unsaved_bytes
    }

    /// Notes that the next checkpoint will have the rows as they are now.
    pub(crate) fn begin_checkpoint(&mut self) {
        self.changed = Some(RedBlackTreeSetSync::new_sync());
    }

    /// Moves to that checkpoint, and keeps only the later changes in memory.
    pub(crate) fn rebase(&mut self, base: &Arc<Checkpoint>) {
        let old = std::mem::replace(self, Rows { base: Some(Arc::clone(base)), ..Rows::default() });
        for key in old.changed.iter().flatten() {
            match old.inserted.get(key) {
                Some(value) => self.insert(key.clone(), value.clone()),
                None => self.remove(key.clone()),
            }
        }
    }
}
