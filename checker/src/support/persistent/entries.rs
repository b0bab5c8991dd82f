//! A persistent sorted map.

use std::hash::{Hash, Hasher};

use rpds::RedBlackTreeMapSync;

use super::hash_of;

/// A map. With `()` values it is a set, and with `usize` values a multiset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entries<K: Ord, V> {
    /// The sum of the entries' hashes, which is independent of insertion order. It comes first, so
    /// that it is compared first.
    hash: u64,
    entries: RedBlackTreeMapSync<K, V>,
}

impl<K: Ord + Clone + Hash, V: Clone + Hash> Entries<K, V> {
    pub fn new() -> Entries<K, V> {
        Entries { entries: RedBlackTreeMapSync::new_sync(), hash: 0 }
    }

    /// Returns the number of keys. O(1).
    pub fn len(&self) -> usize {
        self.entries.size()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(key)
    }

    pub fn contains(&self, key: &K) -> bool {
        self.entries.contains_key(key)
    }

    /// Returns the entry with the least key. O(log n).
    pub fn first(&self) -> Option<(&K, &V)> {
        self.entries.first()
    }

    /// Iterates in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter()
    }

    /// Returns the map with `key` set to `value`. O(log n).
    pub fn with(&self, key: K, value: V) -> Entries<K, V> {
        let hash = self.hash_without(&key).wrapping_add(hash_of(&(&key, &value)));
        Entries { entries: self.entries.insert(key, value), hash }
    }

    /// Returns the map without `key`. O(log n).
    pub fn without(&self, key: &K) -> Entries<K, V> {
        Entries { hash: self.hash_without(key), entries: self.entries.remove(key) }
    }

    fn hash_without(&self, key: &K) -> u64 {
        self.get(key).map_or(self.hash, |value| self.hash.wrapping_sub(hash_of(&(key, value))))
    }

    /// Returns the approximate size of the data that this version does not share.
    pub fn own_bytes(&self) -> usize {
        // An update copies one root-to-leaf path and allocates one entry.
        let path = (usize::BITS - self.len().leading_zeros()) as usize;
        path * 8 * size_of::<usize>() + size_of::<(K, V)>()
    }
}

impl<K: Ord + Clone + Hash> Entries<K, ()> {
    /// Returns the set with `key` added. O(log n).
    pub fn with_member(&self, key: &K) -> Entries<K, ()> {
        if self.contains(key) { self.clone() } else { self.with(key.clone(), ()) }
    }
}

impl<K: Ord + Clone + Hash> Entries<K, usize> {
    /// Returns the multiset with the count of `key` incremented. O(log n).
    pub fn with_one_more(&self, key: &K) -> Entries<K, usize> {
        let number = self.get(key).copied().unwrap_or(0);
        self.with(key.clone(), number + 1)
    }

    /// Returns the multiset with the count of `key` decremented, or `None` if it is absent. O(log
    /// n).
    pub fn with_one_less(&self, key: &K) -> Option<Entries<K, usize>> {
        match *self.get(key)? {
            1 => Some(self.without(key)),
            number => Some(self.with(key.clone(), number - 1)),
        }
    }
}

impl<K: Ord + Clone + Hash, V: Clone + Hash> Default for Entries<K, V> {
    fn default() -> Self {
        Entries::new()
    }
}

impl<K: Ord + Clone + Hash, V: Clone + Hash> FromIterator<(K, V)> for Entries<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        entries.into_iter().fold(Entries::new(), |map, (key, value)| map.with(key, value))
    }
}

impl<K: Ord, V> Hash for Entries<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// `Some` inserts and `None` removes.
        #[test]
        fn matches_a_btree_map_and_hashes_by_content(
            steps in proptest::collection::vec((0..4_u32, proptest::option::of(0..3_u32)), 0..40),
        ) {
            let mut entries = Entries::new();
            let mut expected = BTreeMap::new();
            for (key, value) in steps {
                match value {
                    Some(value) => {
                        entries = entries.with(key, value);
                        expected.insert(key, value);
                    }
                    None => {
                        entries = entries.without(&key);
                        expected.remove(&key);
                    }
                }
                let fresh: Entries<u32, u32> =
                    expected.iter().rev().map(|(key, value)| (*key, *value)).collect();
                prop_assert_eq!((&entries, entries.hash), (&fresh, fresh.hash));
                prop_assert!(entries.iter().eq(expected.iter()));
                prop_assert_eq!(entries.first(), expected.first_key_value());
            }
        }
    }
}
