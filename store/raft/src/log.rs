//! The in-memory log, and which part of it has been *issued*, that is, passed to the driver for
//! writing. `durability` tracks which part is durable.
//!
//! The *base* is the position before the first retained entry: 0, or an index that a durable
//! snapshot covers.
//!
//! Complexity: O(1) amortized, except `slice` (O(entries returned)), `compact` (O(entries dropped))
//! and `last_at_or_below` (a binary search).
//!
//! Invariants: indexes are consecutive; terms never decrease; `issued <= last_index()`.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use crate::types::{Entry, LogIndex, Payload, PersistBatch, Snapshot, Term};

#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    base_index: LogIndex,
    base_term: Term,
    entries: VecDeque<Entry>,
    /// Cumulative payload bytes after each entry, from an arbitrary origin.
    ends: VecDeque<u64>,
    /// The last entry that was put into a [`PersistBatch`].
    issued: LogIndex,
    /// The lowest issued index that was truncated since the last batch.
    dropped_from: Option<LogIndex>,
    /// Set if a snapshot at this index has replaced the whole log since the last batch.
    reset_after: Option<LogIndex>,
}

impl Log {
    /// Builds the log from durable, consecutive entries that start at most one past the snapshot.
    ///
    /// If they conflict with the snapshot or end before it, the node crashed while it was
    /// installing the snapshot. The snapshot is committed, so the entries are discarded.
    pub(crate) fn recovered(snapshot: Option<&Snapshot>, entries: Vec<Entry>) -> Log {
        let mut log = Log::default();
        let first = entries.first().map_or(LogIndex(1), |entry| entry.index);
        entries.into_iter().for_each(|entry| log.push(entry));
        if let Some(snapshot) = snapshot {
            if first == snapshot.index().next() {
                (log.base_index, log.base_term) = (snapshot.index(), snapshot.term());
            } else if first > LogIndex(1) {
                // The term before the first entry is unknown, so that entry becomes the base.
                let base = log.entries.pop_front();
                log.ends.pop_front();
                (log.base_index, log.base_term) =
                    base.map_or_else(Default::default, |e| (e.index, e.term));
            }
            if log.term_at(snapshot.index()) != Some(snapshot.term()) || log.entries.is_empty() {
                log.reset(snapshot.index(), snapshot.term());
            }
        }
        log.issued = log.last_index();
        log
    }

    /// Discards all entries and sets the base to a snapshot's position.
    pub(crate) fn reset(&mut self, index: LogIndex, term: Term) {
        self.entries.clear();
        self.ends.clear();
        (self.base_index, self.base_term) = (index, term);
        self.issued = index;
        self.dropped_from = None;
        self.reset_after = Some(index);
    }

    /// Discards the entries up to and including `up_to`, which must have been issued.
    pub(crate) fn compact(&mut self, up_to: LogIndex) {
        let Some(term) = self.term_at(up_to) else { return };
        assert!(up_to <= self.issued, "compacted entries must have been issued for writing");
        let dropped = (up_to.0 - self.base_index.0) as usize;
        self.entries.drain(..dropped);
        self.ends.drain(..dropped);
        (self.base_index, self.base_term) = (up_to, term);
    }

    /// Returns the position before the first retained entry. Everything up to it is committed.
    pub(crate) fn base_index(&self) -> LogIndex {
        self.base_index
    }

    pub(crate) fn last_index(&self) -> LogIndex {
        LogIndex(self.base_index.0 + self.entries.len() as u64)
    }

    pub(crate) fn last_term(&self) -> Term {
        self.entries.back().map_or(self.base_term, |entry| entry.term)
    }

    pub(crate) fn get(&self, index: LogIndex) -> Option<&Entry> {
        let offset = index.0.checked_sub(self.base_index.0 + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    pub(crate) fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index == self.base_index {
            Some(self.base_term)
        } else {
            self.get(index).map(|entry| entry.term)
        }
    }

    /// Returns the largest index up to `index` whose term is at most `term`, or the base if there
    /// is none.
    pub(crate) fn last_at_or_below(&self, index: LogIndex, term: Term) -> LogIndex {
        let with_lower_term = self.entries.partition_point(|entry| entry.term <= term) as u64;
        LogIndex(self.base_index.0 + with_lower_term).min(index).max(self.base_index)
    }

    /// Returns entries starting at `from`, limited by `max_entries` and `max_bytes` of payload. The
    /// first entry may exceed `max_bytes`.
    pub(crate) fn slice(&self, from: LogIndex, max_entries: usize, max_bytes: usize) -> Vec<Entry> {
        let start = from.0.saturating_sub(self.base_index.0 + 1) as usize;
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let first = bytes == 0;
            bytes += entry.payload.size_bytes().max(1);
            first || bytes <= max_bytes
        };
        self.entries
            .range(start.min(self.entries.len())..)
            .take(max_entries)
            .take_while(fits)
            .cloned()
            .collect()
    }

    /// Finds the longest run of entries that ends at `end` and has at most `max_bytes` of payload,
    /// and returns the index just before it. The result is at least the base. Uses a binary search.
    pub(crate) fn start_of_tail(&self, end: LogIndex, max_bytes: u64) -> LogIndex {
        let count = (end.0.saturating_sub(self.base_index.0) as usize).min(self.ends.len());
        let Some(total) = count.checked_sub(1).map(|last| self.ends[last]) else {
            return self.base_index;
        };
        let first = self.entries.front().map_or(0, |entry| entry.payload.size_bytes() as u64);
        if total - (self.ends[0] - first) <= max_bytes {
            return self.base_index;
        }
        let dropped =
            self.ends.partition_point(|up_to| total.saturating_sub(*up_to) > max_bytes) as u64;
        LogIndex(self.base_index.0 + dropped + 1)
    }

    /// See [`crate::fingerprint`]. The origin of `ends` does not affect behaviour.
    pub(crate) fn fingerprint(&self, hasher: &mut impl Hasher) {
        let Log { base_index, base_term, entries, ends: _, issued, dropped_from, reset_after } =
            self;
        (base_index, base_term, entries, issued, dropped_from, reset_after).hash(hasher);
    }

    /// Iterates over the entries after `index`, which must be at least the base.
    pub(crate) fn after(&self, index: LogIndex) -> impl Iterator<Item = &Entry> {
        self.entries.iter().skip_while(move |entry| entry.index <= index)
    }

    pub(crate) fn append(&mut self, term: Term, payload: Payload) -> LogIndex {
        let index = self.last_index().next();
        self.push(Entry { term, index, payload });
        index
    }

    /// Appends entries, which must continue the log without a gap.
    pub(crate) fn extend(&mut self, entries: impl IntoIterator<Item = Entry>) {
        for entry in entries {
            assert_eq!(
                entry.index,
                self.last_index().next(),
                "an entry must follow the one before it"
            );
            self.push(entry);
        }
    }

    fn push(&mut self, entry: Entry) {
        let before = self.ends.back().copied().unwrap_or_default();
        self.ends.push_back(before + entry.payload.size_bytes() as u64);
        self.entries.push_back(entry);
    }

    pub(crate) fn truncate_from(&mut self, from: LogIndex) {
        assert!(from > self.base_index, "the compacted part of a log cannot be truncated");
        let left = (from.0 - self.base_index.0 - 1) as usize;
        self.entries.truncate(left);
        self.ends.truncate(left);
        if from <= self.issued {
            self.issued = LogIndex(from.0 - 1);
            self.dropped_from = Some(self.dropped_from.map_or(from, |earlier| earlier.min(from)));
        }
    }

    /// Moves the changes since the last call into `batch`. O(entries moved).
    pub(crate) fn drain_into(&mut self, batch: &mut PersistBatch) {
        batch.reset_after = self.reset_after.take();
        batch.truncate_from = self.dropped_from.take();
        if self.issued < self.last_index() {
            batch.entries = self.slice(self.issued.next(), usize::MAX, usize::MAX);
            self.issued = self.last_index();
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn log_of(terms: &[u64]) -> Log {
        let mut log = Log::recovered(None, Vec::new());
        for term in terms {
            log.append(Term(*term), Payload::Command(Bytes::from_static(b"four")));
        }
        log
    }

    fn issued(log: &mut Log) -> (Option<u64>, Vec<u64>) {
        let mut batch = PersistBatch::default();
        log.drain_into(&mut batch);
        (
            batch.truncate_from.map(|index| index.0),
            batch.entries.iter().map(|entry| entry.index.0).collect(),
        )
    }

    #[test]
    fn the_position_before_the_log_has_term_zero_and_positions_after_it_have_none() {
        let log = log_of(&[1, 3]);
        assert_eq!(log.term_at(LogIndex(0)), Some(Term(0)));
        assert_eq!(log.term_at(LogIndex(2)), Some(Term(3)));
        assert_eq!(log.term_at(LogIndex(3)), None);
        assert_eq!(log.term_at(LogIndex(u64::MAX)), None);
    }

    #[test]
    fn the_last_entry_at_or_below_a_term_is_found_by_binary_search() {
        let log = log_of(&[1, 1, 3, 3, 6]);
        for (index, term, expected) in
            [(5, 6, 5), (5, 5, 4), (4, 3, 4), (5, 2, 2), (1, 9, 1), (5, 0, 0), (9, 9, 5)]
        {
            assert_eq!(
                log.last_at_or_below(LogIndex(index), Term(term)),
                LogIndex(expected),
                "{index} {term}"
            );
        }
    }

    #[test]
    fn slice_respects_both_limits_but_returns_at_least_one_entry() {
        let log = log_of(&[1; 10]);
        assert_eq!(log.slice(LogIndex(3), 2, 1000).len(), 2);
        assert_eq!(log.slice(LogIndex(3), 100, 12).len(), 3);
        assert_eq!(log.slice(LogIndex(3), 100, 1).len(), 1);
        assert_eq!(log.slice(LogIndex(11), 100, 1).len(), 0);
        assert_eq!(log.slice(LogIndex(3), 1, 1)[0].index, LogIndex(3));
    }

    #[test]
    fn start_of_tail_is_unaffected_by_truncation_and_compaction() {
        // Payloads of 0, 1, 2, … bytes, at indexes 1, 2, 3, …
        let payload = |bytes: u64| Payload::Command(Bytes::from(vec![0; bytes as usize]));
        let mut log = log_of(&[]);
        (0..9).for_each(|bytes| _ = log.append(Term(1), payload(bytes)));
        issued(&mut log);
        log.truncate_from(LogIndex(8));
        (7..9).for_each(|bytes| _ = log.append(Term(1), payload(bytes)));
        issued(&mut log);
        for base in 0..9 {
            log.compact(LogIndex(base));
            for end in base..=9 {
                for max_bytes in 0..40 {
                    let bytes_after = |index| (index..end).sum::<u64>();
                    let expected = (base..=end).find(|index| bytes_after(*index) <= max_bytes);
                    let found = log.start_of_tail(LogIndex(end), max_bytes);
                    assert_eq!(
                        Some(found.0),
                        expected,
                        "after {base} up to {end}, {max_bytes} bytes"
                    );
                }
            }
        }
    }

    #[test]
    fn truncating_unissued_entries_writes_nothing() {
        let mut log = log_of(&[1, 1]);
        assert_eq!(issued(&mut log), (None, vec![1, 2]));
        log.append(Term(1), Payload::Noop);
        log.truncate_from(LogIndex(3));
        assert_eq!(issued(&mut log), (None, vec![]));
    }

    #[test]
    fn repeated_truncations_are_issued_from_the_lowest_index() {
        let mut log = log_of(&[1, 1, 1]);
        issued(&mut log);
        log.truncate_from(LogIndex(3));
        log.append(Term(2), Payload::Noop);
        log.truncate_from(LogIndex(2));
        log.append(Term(3), Payload::Noop);
        assert_eq!(issued(&mut log), (Some(2), vec![2]));
        assert_eq!(issued(&mut log), (None, vec![]));
    }
}
