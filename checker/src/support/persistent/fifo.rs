//! A persistent FIFO queue.

use std::hash::{Hash, Hasher};

use rpds::QueueSync;

use super::hash_of;

/// Base of the polynomial rolling hash: the i-th element from the end has weight `BASE`^i. It is
/// odd, and hence invertible modulo 2^64, so that the first element can be subtracted.
const BASE: u64 = 0x9e37_79b9_7f4a_7c15;
/// The inverse of [`BASE`] modulo 2^64.
const INVERSE: u64 = 0xf1de_83e1_9937_733d;
const _: () = assert!(BASE.wrapping_mul(INVERSE) == 1);

/// A queue whose versions share their elements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fifo<T> {
    /// The rolling hash of the elements. It comes first, so that it is compared first.
    hash: u64,
    elements: QueueSync<T>,
    /// [`BASE`] to the power of the length.
    power: u64,
}

impl<T> Default for Fifo<T> {
    fn default() -> Self {
        Fifo { hash: 0, elements: QueueSync::new_sync(), power: 1 }
    }
}

impl<T: Clone + Hash> Fifo<T> {
    pub fn first(&self) -> Option<&T> {
        self.elements.peek()
    }

    /// Iterates from front to back.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.elements.iter()
    }

    /// Returns the queue with `value` enqueued. O(1).
    pub fn with(&self, value: T) -> Fifo<T> {
        let hash = self.hash.wrapping_mul(BASE).wrapping_add(hash_of(&value));
        Fifo { elements: self.elements.enqueue(value), hash, power: self.power.wrapping_mul(BASE) }
    }

    /// Returns the queue without its first element, or `None` if it is empty. Amortized O(1),
    /// provided that each version is updated at most once.
    pub fn without_first(&self) -> Option<Fifo<T>> {
        let elements = self.elements.dequeue()?;
        let power = self.power.wrapping_mul(INVERSE);
        let of_first = hash_of(self.first()?).wrapping_mul(power);
        Some(Fifo { elements, hash: self.hash.wrapping_sub(of_first), power })
    }

    /// Returns the approximate size of the data that this version does not share.
    pub fn own_bytes(&self) -> usize {
        // A node has two `Arc`s, for the element and the next node, plus allocator overhead.
        size_of::<T>() + 9 * size_of::<usize>()
    }
}

impl<T> Hash for Fifo<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;

    impl FromIterator<u32> for Fifo<u32> {
        fn from_iter<I: IntoIterator<Item = u32>>(elements: I) -> Self {
            elements.into_iter().fold(Self::default(), |queue, element| queue.with(element))
        }
    }

    proptest! {
        /// `Some` enqueues and `None` dequeues.
        #[test]
        fn matches_a_deque_and_hashes_by_content(
            steps in proptest::collection::vec(proptest::option::of(0..3_u32), 0..40),
        ) {
            let mut fifo = Fifo::<u32>::default();
            let mut expected = VecDeque::new();
            for step in steps {
                match step {
                    Some(value) => {
                        fifo = fifo.with(value);
                        expected.push_back(value);
                    }
                    None => {
                        prop_assert_eq!(fifo.first(), expected.front());
                        let had_first = expected.pop_front().is_some();
                        prop_assert_eq!(fifo.without_first().is_some(), had_first);
                        fifo = fifo.without_first().unwrap_or(fifo);
                    }
                }
                let fresh: Fifo<u32> = expected.iter().copied().collect();
                prop_assert_eq!((&fifo, fifo.hash, fifo.power), (&fresh, fresh.hash, fresh.power));
                prop_assert_eq!(fifo.elements.len(), expected.len());
                prop_assert!(fifo.iter().eq(expected.iter()));
            }
        }
    }

    #[test]
    fn queues_that_differ_in_order_differ() {
        let queue = |values: &[u32]| values.iter().copied().collect::<Fifo<u32>>();
        assert_ne!(queue(&[1, 2]), queue(&[2, 1]));
        assert_ne!(queue(&[1]), queue(&[1, 1]));
    }
}
