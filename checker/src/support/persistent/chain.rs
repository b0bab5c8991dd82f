//! A persistent singly linked list that grows and shrinks at its end.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::hash_of;

/// A list whose versions share their common prefix.
pub struct Chain<T> {
    last: Option<Arc<Link<T>>>,
}

struct Link<T> {
    before: Chain<T>,
    value: T,
    length: usize,
    hash: u64,
}

impl<T> Chain<T> {
    pub const fn new() -> Chain<T> {
        Chain { last: None }
    }

    pub fn len(&self) -> usize {
        self.last.as_ref().map_or(0, |link| link.length)
    }

    pub fn is_empty(&self) -> bool {
        self.last.is_none()
    }

    pub fn last(&self) -> Option<&T> {
        self.last.as_ref().map(|link| &link.value)
    }

    /// Returns the list without its last element, or `None` if it is empty. O(1).
    pub fn without_last(&self) -> Option<Chain<T>> {
        self.last.as_ref().map(|link| link.before.clone())
    }

    /// Iterates from the last element to the first.
    pub fn backwards(&self) -> impl Iterator<Item = &T> {
        std::iter::successors(self.last.as_deref(), |link| link.before.last.as_deref())
            .map(|link| &link.value)
    }

    /// Returns the elements in order. O(n) time and memory.
    pub fn forwards(&self) -> Vec<&T> {
        let mut elements: Vec<&T> = self.backwards().collect();
        elements.reverse();
        elements
    }

    /// Returns the approximate size of the data that this version does not share.
    pub fn own_bytes(&self) -> usize {
        // Includes the reference counts and allocator overhead.
        size_of::<Link<T>>() + 3 * size_of::<usize>()
    }

    fn hash(&self) -> u64 {
        self.last.as_ref().map_or(0, |link| link.hash)
    }
}

impl<T: Hash> Chain<T> {
    /// Returns the list with `value` appended. O(1).
    pub fn with(&self, value: T) -> Chain<T> {
        let hash = hash_of(&(self.hash(), hash_of(&value)));
        let link = Link { before: self.clone(), value, length: self.len() + 1, hash };
        Chain { last: Some(Arc::new(link)) }
    }
}

impl<T> Clone for Chain<T> {
    fn clone(&self) -> Self {
        Chain { last: self.last.clone() }
    }
}

impl<T> Default for Chain<T> {
    fn default() -> Self {
        Chain::new()
    }
}

impl<T: Hash> FromIterator<T> for Chain<T> {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        elements.into_iter().fold(Chain::new(), |chain, element| chain.with(element))
    }
}

impl<T: PartialEq> PartialEq for Chain<T> {
    fn eq(&self, other: &Self) -> bool {
        if self.len() != other.len() || self.hash() != other.hash() {
            return false;
        }
        let mut a = self.last.as_ref();
        let mut b = other.last.as_ref();
        while let (Some(link_a), Some(link_b)) = (a, b) {
            if Arc::ptr_eq(link_a, link_b) {
                return true;
            }
            if link_a.value != link_b.value {
                return false;
            }
            (a, b) = (link_a.before.last.as_ref(), link_b.before.last.as_ref());
        }
        true
    }
}

impl<T: Eq> Eq for Chain<T> {}

impl<T> Hash for Chain<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash());
    }
}

impl<T: fmt::Debug> fmt::Debug for Chain<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.forwards()).finish()
    }
}

/// Iterative, because a recursive drop of a long chain would overflow the stack.
impl<T> Drop for Chain<T> {
    fn drop(&mut self) {
        let mut next = self.last.take();
        while let Some(mut link) = next.and_then(Arc::into_inner) {
            next = link.before.last.take();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_with_equal_elements_are_equal_and_have_the_same_hash() {
        let a: Chain<u32> = [1, 2, 3].into_iter().collect();
        let b = a.without_last().unwrap().with(3);
        assert_eq!((&a, hash_of(&a)), (&b, hash_of(&b)));
        assert_ne!(a, a.with(3));
        assert_ne!(a, [1, 3, 2].into_iter().collect());
        assert_ne!(a, [2, 2, 3].into_iter().collect());
        assert_eq!(
            Chain::<u32>::new(),
            [1].into_iter().collect::<Chain<u32>>().without_last().unwrap()
        );
    }

    #[test]
    fn lists_of_equal_hash_are_still_compared() {
        let list = |value| Chain {
            last: Some(Arc::new(Link { before: Chain::new(), value, length: 1, hash: 7 })),
        };
        assert_ne!(list(1), list(2));
        assert_eq!(list(1), list(1));
    }

    #[test]
    fn a_long_chain_can_be_dropped() {
        let chain: Chain<u32> = (0..1_000_000).collect();
        let shared = chain.clone();
        drop(chain);
        assert_eq!(shared.len(), 1_000_000);
    }
}
