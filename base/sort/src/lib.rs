//! Sorts and collects with little machine code, to keep builds short.
//!
//! The compiler copies the standard library's sort for each closure and each type of item: 12 KB
//! before optimization. Collecting into a `BTreeMap` or a `BTreeSet` sorts too. The methods here
//! avoid those copies but are slower, so code that handles every operation keeps the standard ones.

use std::cmp::Ordering;

/// Stable sorts that share one compiled copy of the algorithm. They take O(n log n) time and O(n)
/// memory.
pub trait SharedSort<T> {
    /// Sorts as [`slice::sort`] does.
    fn shared_sort(&mut self)
    where
        T: Ord,
    {
        self.shared_sort_by(T::cmp);
    }

    /// Sorts as [`slice::sort_by`] does.
    fn shared_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// Sorts as [`slice::sort_by_cached_key`] does.
    fn shared_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K);
}

impl<T> SharedSort<T> for [T] {
    fn shared_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let swaps = sorting_swaps(self.len(), &|a, b| compare(&self[a], &self[b]));
        apply(&swaps, self);
    }

    fn shared_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        if self.len() < 2 {
            return;
        }
        let mut keys = Vec::with_capacity(self.len());
        for item in &*self {
            keys.push(key(item));
        }
        apply(&sorting_swaps(keys.len(), &|a, b| keys[a].cmp(&keys[b])), self);
    }
}

/// Returns, for each position in turn, the position to swap it with. `compare` takes positions.
fn sorting_swaps(length: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut sources: Vec<usize> = (0..length).collect();
    sources.sort_by(|&a, &b| compare(a, b));
    for target in 0..length {
        // If the item for this position was swapped away earlier, follow it to where it is now.
        while sources[target] < target {
            sources[target] = sources[sources[target]];
        }
    }
    sources
}

fn apply<T>(swaps: &[usize], items: &mut [T]) {
    for (target, &source) in swaps.iter().enumerate() {
        items.swap(target, source);
    }
}

/// Builds a `BTreeMap` or a `BTreeSet` without a sort.
pub trait InsertAll: Iterator + Sized {
    /// Inserts the items into a new collection. As with `collect`, a key keeps its last value.
    fn insert_all<C: Default + Extend<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> InsertAll for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_a_stable_sort() {
        // Every list of six keys below 4, each with its position.
        for digits in 0..4_u32.pow(6) {
            let items: Vec<(u32, u32)> =
                (0..6).map(|at| (digits / 4_u32.pow(at) % 4, at)).collect();
            let mut expected = items.clone();
            expected.sort_by_key(|item| item.0);
            let mut by_key = items.clone();
            by_key.shared_sort_by_key(|item| item.0);
            assert_eq!(by_key, expected);
            let mut by_comparison = items;
            by_comparison.shared_sort_by(|a, b| a.0.cmp(&b.0));
            assert_eq!(by_comparison, expected);
        }
    }
}
