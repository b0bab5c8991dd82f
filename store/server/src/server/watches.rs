//! Watches. One that lags asks the applier for one batch at a time, so a slow client does not
//! accumulate memory. One that has caught up sleeps in an index, and is looked at only if a key
//! with the prefix of its range changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::lock;
use crate::machine::{Machine, RangeQuery, Revision};

/// Names a watch among those of its stream.
pub type WatchId = i64;

/// Names a watch on this node: the number of its stream, and its id.
pub type WatchKey = (u64, WatchId);

pub struct Sleeper {
    pub range: RangeQuery,
    /// Gets the watch's id, and the first revision that may have changed its range.
    pub alarm: mpsc::UnboundedSender<(WatchId, Revision)>,
}

/// The sleeping watches, shared by the applier and the streams.
#[derive(Clone)]
pub struct Sleepers {
    index: Arc<Mutex<Index>>,
    /// In KiB, for all watches of the node.
    room: Arc<Semaphore>,
}

const MAX_WATCHES_KIB: usize = 64 * 1024;

impl Sleepers {
    pub fn new(revision: Revision) -> Sleepers {
        Sleepers {
            index: Arc::new(Mutex::new(Index { through: revision, ..Index::default() })),
            room: Arc::new(Semaphore::new(MAX_WATCHES_KIB)),
        }
    }

    /// Reserves memory for a watch: its keys, rounded up to a KiB.
    pub fn reserve(&self, range: &RangeQuery) -> Result<OwnedSemaphorePermit, &'static str> {
        let kib = 1 + (range.start.len() + range.end.as_ref().map_or(0, Bytes::len)) / 1024;
        Arc::clone(&self.room)
            .try_acquire_many_owned(kib as u32)
            .map_err(|_| "the node has as many watches as it may")
    }

    pub fn lock(&self) -> MutexGuard<'_, Index> {
        lock(&self.index)
    }
}

/// Each watch is filed under the prefix that all keys of its range share, so a key finds its
/// watches by its own prefixes.
#[derive(Default)]
pub struct Index {
    /// No revision up to this one has anything for a sleeper.
    pub through: Revision,
    by_prefix: BTreeMap<Bytes, BTreeMap<WatchKey, Sleeper>>,
    /// The lengths that prefixes have had.
    lengths: BTreeSet<usize>,
    streams: u64,
}

/// Longer prefixes are cut, which bounds the lookups for a key.
const MAX_PREFIX_BYTES: usize = 256;

fn prefix_of(range: &RangeQuery) -> Bytes {
    let pairs = range.start.iter().zip(range.end.iter().flatten());
    range
        .start
        .slice(..pairs.take(MAX_PREFIX_BYTES).take_while(|(start, end)| start == end).count())
}

impl Index {
    pub fn new_stream(&mut self) -> u64 {
        self.streams += 1;
        self.streams
    }

    pub fn insert(&mut self, key: WatchKey, sleeper: Sleeper) {
        let prefix = prefix_of(&sleeper.range);
        self.lengths.insert(prefix.len());
        self.by_prefix.entry(prefix).or_default().insert(key, sleeper);
    }

    pub fn remove(&mut self, key: WatchKey, range: &RangeQuery) {
        let prefix = prefix_of(range);
        let Some(sleepers) = self.by_prefix.get_mut(&prefix) else { return };
        sleepers.remove(&key);
        if sleepers.is_empty() {
            self.by_prefix.remove(&prefix);
        }
    }

    /// Wakes the watches of the keys that have changed since the last call.
    pub fn update(&mut self, machine: &Machine) {
        let from = std::mem::replace(&mut self.through, machine.revision()).next();
        if self.by_prefix.is_empty() {
            return;
        }
        match machine.changed_keys(from) {
            Some(changed) => self.wake(&changed.collect(), from),
            // Each will learn that it may have missed changes.
            None => {
                for ((_, id), sleeper) in
                    std::mem::take(&mut self.by_prefix).into_values().flatten()
                {
                    let _ = sleeper.alarm.send((id, from));
                }
            }
        }
    }

    /// Looks at each sleeper at most once, however many keys have changed.
    fn wake(&mut self, keys: &BTreeSet<Bytes>, revision: Revision) {
        let prefixes = keys
            .iter()
            .flat_map(|key| self.lengths.range(..=key.len()).map(|&length| &key[..length]));
        for prefix in
            prefixes.filter(|prefix| self.by_prefix.contains_key(*prefix)).collect::<BTreeSet<_>>()
        {
            let Some(sleepers) = self.by_prefix.get_mut(prefix) else { continue };
            sleepers.retain(|&(_, id), sleeper| {
                let is_woken = keys
                    .range::<Bytes, _>(&sleeper.range.start..)
                    .next()
                    .is_some_and(|key| sleeper.range.contains(key));
                if is_woken {
                    let _ = sleeper.alarm.send((id, revision));
                }
                !is_woken
            });
            if sleepers.is_empty() {
                self.by_prefix.remove(prefix);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_key_wakes_exactly_the_watches_whose_ranges_contain_it(
            bounds in prop::collection::vec(("[ab]{0,3}", prop::option::of("[\0ab]{0,4}")), 0..20),
            key in "[ab]{0,4}",
        ) {
            let mut index = Index::default();
            let mut expected = BTreeSet::new();
            let (alarm, mut alarms) = mpsc::unbounded_channel();
            for (id, (start, end)) in (0..).zip(bounds) {
                let range = RangeQuery { start: start.into(), end: end.map(Bytes::from), limit: 0 };
                if range.contains(key.as_bytes()) {
                    expected.insert((id, Revision(7)));
                }
                index.insert((1, id), Sleeper { range, alarm: alarm.clone() });
            }
            index.wake(&BTreeSet::from([Bytes::from(key.clone())]), Revision(7));
            index.wake(&BTreeSet::from([Bytes::from(key.clone())]), Revision(8));
            let woken: BTreeSet<_> = std::iter::from_fn(|| alarms.try_recv().ok()).collect();
            prop_assert_eq!(woken, expected);
        }
    }
}
