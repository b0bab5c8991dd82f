//! How often each group of crashed operations has been used, for searches that count all groups.
//!
//! A table of counts is a binary tree with one leaf for each group. Equal subtrees are stored once
//! (hash consing), so a table is one integer, and an update costs O(log groups) in time and memory.

use rustc_hash::FxHashMap;

/// A table of counts. For a subtree that is a leaf, the count itself.
pub(crate) type UsesId = u32;

pub(crate) struct Uses {
    depth: u32,
    children: Vec<[UsesId; 2]>,
    ids: FxHashMap<[UsesId; 2], UsesId>,
}

impl Uses {
    /// The table in which every count is 0.
    pub const NONE: UsesId = 0;

    pub fn new(groups: usize) -> Uses {
        let mut ids = FxHashMap::default();
        ids.insert([Self::NONE; 2], Self::NONE);
        Uses { depth: groups.next_power_of_two().ilog2(), children: vec![[Self::NONE; 2]], ids }
    }

    pub fn count(&self, table: UsesId, group: u32) -> u32 {
        (0..self.depth)
            .rev()
            .fold(table, |tree, bit| self.children[tree as usize][side(group, bit)])
    }

    pub fn with_one_more(&mut self, table: UsesId, group: u32) -> UsesId {
        self.incremented(table, group, self.depth)
    }

    fn incremented(&mut self, tree: UsesId, group: u32, depth: u32) -> UsesId {
        let Some(bit) = depth.checked_sub(1) else { return tree + 1 };
        let mut children = self.children[tree as usize];
        children[side(group, bit)] = self.incremented(children[side(group, bit)], group, bit);
        *self.ids.entry(children).or_insert_with(|| {
            self.children.push(children);
            UsesId::try_from(self.children.len() - 1).expect("fewer than 2^32 trees fit in memory")
        })
    }

    /// Returns whether no count in `small` exceeds that in `large`.
    pub fn is_at_most(&self, small: UsesId, large: UsesId) -> bool {
        self.is_at_most_within(small, large, self.depth)
    }

    fn is_at_most_within(&self, small: UsesId, large: UsesId, depth: u32) -> bool {
        if depth == 0 || small == large || small == Self::NONE || large == Self::NONE {
            return small <= large;
        }
        let small = self.children[small as usize];
        let large = self.children[large as usize];
        (0..2).all(|side| self.is_at_most_within(small[side], large[side], depth - 1))
    }

    pub fn bytes(&self) -> usize {
        self.children.capacity() * size_of::<[UsesId; 2]>() + self.ids.capacity() * 16
    }
}

fn side(group: u32, bit: u32) -> usize {
    (group >> bit & 1) as usize
}
