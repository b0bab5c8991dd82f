//! The simulator's event queue.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use slab::Slab;

/// A priority queue ordered by time, with ties in insertion order. O(log n) per operation.
///
/// Events are large (they hold Raft messages), so they stay in a slab and the heap orders only
/// their keys.
#[derive(Debug)]
pub struct EventQueue<T> {
    heap: BinaryHeap<Reverse<Key>>,
    events: Slab<T>,
    next_sequence: u64,
}

/// Time, sequence number and slab index. Sequence numbers are unique, so the index never affects
/// the order.
type Key = (u64, u64, usize);

impl<T> Default for EventQueue<T> {
    fn default() -> Self {
        EventQueue { heap: BinaryHeap::new(), events: Slab::new(), next_sequence: 0 }
    }
}

impl<T> EventQueue<T> {
    pub fn push(&mut self, at_ns: u64, event: T) {
        let index = self.events.insert(event);
        self.heap.push(Reverse((at_ns, self.next_sequence, index)));
        self.next_sequence += 1;
    }

    pub fn pop(&mut self) -> Option<(u64, T)> {
        let Reverse((at_ns, _, index)) = self.heap.pop()?;
        Some((at_ns, self.events.remove(index)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_and_then_by_insertion() {
        let mut event_queue = EventQueue::default();
        for (at_ns, event) in [(5, 'c'), (1, 'a'), (5, 'd'), (3, 'b'), (5, 'e')] {
            event_queue.push(at_ns, event);
        }
        let order: String =
            std::iter::from_fn(|| event_queue.pop().map(|(_, event)| event)).collect();
        assert_eq!(order, "abcde");
    }
}
