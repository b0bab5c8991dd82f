//! The orders that the guided search has begun, and the one that it is working on.

use std::ops::Range;

use crate::compiled::StateId;
use crate::oracle::INITIAL;
use crate::timeline::{OpId, Timeline};

pub(super) type NodeId = usize;

/// An order. It extends that of its parent by a move, and by the reads that then fit.
#[derive(Clone)]
pub(super) struct Node {
    parent: NodeId,
    depth: usize,
    /// Its own operations, as a range of [`Tree::placed`].
    placed: Range<usize>,
    pub state: StateId,
    pub level: u32,
    /// A hash of the set of all its operations.
    pub key: u64,
    /// The number of times that it departs from the advice.
    pub cost: u32,
}

pub(super) struct Tree {
    pub timeline: Timeline,
    nodes: Vec<Node>,
    placed: Vec<OpId>,
    /// The current node.
    pub at: NodeId,
    pub is_done: Vec<bool>,
    /// The operations that can come next, except for the spare ones.
    pub pending: Vec<OpId>,
    /// For each operation, whether it is optional and nothing is known to need it.
    is_spare: Vec<bool>,
    spare: Vec<OpId>,
}

impl Tree {
    pub fn new(timeline: Timeline, is_spare: Vec<bool>) -> Tree {
        let root =
            Node { parent: 0, depth: 0, placed: 0..0, state: INITIAL, level: 0, key: 0, cost: 0 };
        Tree {
            nodes: vec![root],
            placed: Vec::new(),
            at: 0,
            is_done: vec![false; timeline.ops.len()],
            pending: (0..timeline.started_by(0)).filter(|&op| !is_spare[op]).collect(),
            spare: (0..is_spare.len()).filter(|&op| is_spare[op]).collect(),
            is_spare,
            timeline,
        }
    }

    pub fn node(&self) -> &Node {
        &self.nodes[self.at]
    }

    /// Returns the operation that completes next, or `None` if the order is complete.
    pub fn due(&self) -> Option<OpId> {
        self.timeline.completes.get(self.node().level as usize).copied()
    }

    /// Returns the move that led to the current node.
    pub fn last_move(&self) -> Option<OpId> {
        self.placed[self.node().placed.clone()].first().copied()
    }

    /// Returns whether real time allows `op` to come next.
    pub fn is_ready(&self, op: OpId) -> bool {
        !self.is_done[op] && self.timeline.ops[op].start <= self.node().level
    }

    /// Returns the spare operations that can come next, the latest first.
    pub fn spare(&self) -> impl Iterator<Item = OpId> {
        let started = self.timeline.started_by(self.node().level);
        let started = &self.spare[..self.spare.partition_point(|&op| op < started)];
        started.iter().rev().copied().filter(|&op| !self.is_done[op])
    }

    /// Goes to a new child, in which `op` has led to `state`.
    pub fn branch(&mut self, op: OpId, state: StateId, cost: u32) {
        let (placed, parent) = (self.placed.len()..self.placed.len(), self.node());
        let child =
            Node { parent: self.at, depth: parent.depth + 1, placed, state, cost, ..*parent };
        self.at = self.nodes.len();
        self.nodes.push(child);
        self.place(op);
    }

    /// Adds `op` to the current node, which must be the newest.
    pub fn place(&mut self, op: OpId) {
        assert!(
            self.is_ready(op) && self.at + 1 == self.nodes.len(),
            "an order respects real time"
        );
        self.is_done[op] = true;
        self.placed.push(op);
        self.pending.retain(|&other| other != op);
        let node = &mut self.nodes[self.at];
        node.placed.end += 1;
        node.key = node.key.wrapping_add(scramble(op as u64));
        let started = self.timeline.started_by(node.level);
        while self.timeline.completes.get(node.level as usize).is_some_and(|&due| self.is_done[due])
        {
            node.level += 1;
        }
        let arrived = started..self.timeline.started_by(node.level);
        self.pending.extend(arrived.filter(|&op| !self.is_spare[op]));
    }

    /// Makes `target` the current node. Returns the work.
    pub fn go_to(&mut self, target: NodeId) -> usize {
        let (mut from, mut to) = (self.at, target);
        let mut redone = Vec::new();
        while from != to {
            if self.nodes[from].depth >= self.nodes[to].depth {
                for &op in &self.placed[self.nodes[from].placed.clone()] {
                    self.is_done[op] = false;
                    self.pending.push(op);
                }
                from = self.nodes[from].parent;
            } else {
                redone.extend(&self.placed[self.nodes[to].placed.clone()]);
                to = self.nodes[to].parent;
            }
        }
        redone.iter().for_each(|&op: &OpId| self.is_done[op] = true);
        let started =
            [self.at, target].map(|node| self.timeline.started_by(self.nodes[node].level));
        self.at = target;
        let mut pending = std::mem::take(&mut self.pending);
        pending.extend(started[0]..started[1]);
        let work = pending.len() + redone.len();
        pending.retain(|&op| self.is_ready(op) && !self.is_spare[op]);
        pending.sort_unstable();
        self.pending = pending;
        work
    }

    /// Returns the operations of `node`, the last first, each with the node before its move.
    pub fn backwards(&self, node: NodeId) -> impl Iterator<Item = (OpId, NodeId)> {
        let nodes =
            std::iter::successors(Some(node), |&id| (id > 0).then(|| self.nodes[id].parent));
        nodes.map(|id| &self.nodes[id]).flat_map(|node| {
            self.placed[node.placed.clone()].iter().rev().map(|&op| (op, node.parent))
        })
    }

    pub fn order(&self, node: NodeId) -> Vec<OpId> {
        let mut order: Vec<OpId> = self.backwards(node).map(|(op, _)| op).collect();
        order.reverse();
        order
    }

    pub fn bytes(&self) -> usize {
        self.timeline.bytes()
            + self.nodes.capacity() * size_of::<Node>()
            + self.placed.capacity() * size_of::<OpId>()
    }
}

/// The output function of SplitMix64 (Steele, Lea and Flood, OOPSLA 2014).
pub(super) fn scramble(number: u64) -> u64 {
    let mixed = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ mixed >> 31
}
