//! Chooses the configuration to expand next.
//!
//! There is one queue for each cost, which yields its most promising configuration. The queues
//! share the work: that of cost c gets about 1 / (c + 1) as much as that of cost 0, and begins
//! later. So the queue of cost 0 takes back more and more completed operations, while the others
//! try more, and older, crashed ones. The order affects only the speed: every queue is emptied
//! before the search fails.

use std::collections::BinaryHeap;

use super::nodes::NodeId;
use super::window::Window;

/// The price of the crashed operations on a path since it last reached a new level. At most
/// [`MAX_COST`].
pub(super) type Cost = u8;
/// One less than the number of bits in [`Agenda::occupied`].
pub(super) const MAX_COST: Cost = 63;
/// Each queue begins as if it had been charged this much work for each unit of its cost.
const DELAY: u64 = 16;

#[derive(Default)]
struct Queue {
    /// Promise and node. Among equally promising nodes, the newest comes first.
    items: BinaryHeap<(u64, NodeId)>,
    /// Work since the search last reached a new level.
    charged: u64,
    /// The queues are at different levels, so each has its own window, from its first use on.
    window: Option<Window>,
}

#[derive(Default)]
pub(super) struct Agenda {
    queues: Vec<Queue>,
    /// One bit for each queue that has items.
    occupied: u64,
}

impl Agenda {
    pub fn push(&mut self, cost: Cost, promise: u64, node: NodeId) {
        debug_assert!(cost <= MAX_COST);
        if self.queues.len() <= usize::from(cost) {
            self.queues.resize_with(usize::from(cost) + 1, Queue::default);
        }
        self.queues[usize::from(cost)].items.push((promise, node));
        self.occupied |= 1 << cost;
    }

    pub fn pop(&mut self) -> Option<(NodeId, Cost)> {
        let occupied = (0..).zip(&self.queues).filter(|&(cost, _)| self.occupied >> cost & 1 == 1);
        let (cost, _) = occupied
            .min_by_key(|&(cost, queue): &(u64, _)| (queue.charged + DELAY * cost) * (cost + 1))?;
        let items = &mut self.queues[cost as usize].items;
        debug_assert!(!items.is_empty(), "an occupied queue has items");
        let (_, node) = items.pop()?;
        if items.is_empty() {
            self.occupied &= !(1 << cost);
        }
        Some((node, cost as Cost))
    }

    pub fn charge(&mut self, cost: Cost, work: u64) {
        self.queues[usize::from(cost)].charged += work;
    }

    pub fn forget_charges(&mut self) {
        self.queues.iter_mut().for_each(|queue| queue.charged = 0);
    }

    /// Exchanges `window` with that of a queue.
    pub fn swap_window(&mut self, cost: Cost, window: &mut Window) {
        let own = self.queues[usize::from(cost)].window.get_or_insert_with(|| window.clone());
        std::mem::swap(own, window);
    }

    pub fn bytes(&self) -> usize {
        self.queues.iter().map(|queue| queue.items.capacity() * size_of::<(u64, NodeId)>()).sum()
    }
}
