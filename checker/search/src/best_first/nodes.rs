//! The configurations of the best-first search, stored as a tree of nodes and indexed for
//! dominance.

use std::ops::{Index, IndexMut};

use rustc_hash::FxHashMap;

use super::agenda::{Cost, MAX_COST};
use crate::bits::{append, has};
use crate::budget::{Exhausted, Meter};
use crate::compiled::StateId;
use crate::crashed::CrashSets;
use crate::found::Taken;
use crate::memo::Memo;
use crate::problem::{NONE, Problem};
use crate::stepper::Stepper;
use crate::uses::{Uses, UsesId};

/// Nodes of one level and state that are compared for dominance. Beyond these, only duplicates are
/// detected.
const DOMINANCE_SCAN_LIMIT: usize = 64;

pub(super) type NodeId = u32;

/// The moves that a node tries next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The move that gets past the current completion.
    First,
    /// All other moves that cost nothing.
    Others,
    /// The costly moves, one at a time, the most recently invoked first. `left` items remain, and
    /// `tried` were candidates.
    Costly {
        left: u32,
        tried: u32,
    },
    Finished,
}

/// An entry that became done without being spent.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mark {
    /// It is placed directly before the operation that the move applied.
    Hidden(u32),
    /// It is placed after that operation, and leaves the state unchanged.
    Unchanging(u32),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Node {
    pub parent: NodeId,
    /// The operation that the move from the parent applied.
    pub applied: Option<Taken>,
    pub level: u32,
    pub state: StateId,
    pub used: UsesId,
    pub cost: Cost,
    pub phase: Phase,
    /// The end of its marks in [`Nodes::marks`]. They begin where those of the previous node end.
    marks_end: u32,
    /// The next undominated node of the same level and state.
    next: NodeId,
}

impl Node {
    /// Returns the cost after its next move, or `None` if it has none. Each doubling of a crashed
    /// operation's age costs one more.
    pub fn next_cost(&self) -> Option<Cost> {
        match self.phase {
            Phase::First | Phase::Others => Some(self.cost),
            Phase::Costly { tried, .. } => {
                Some(MAX_COST.min(self.cost + 1 + (tried + 1).ilog2() as Cost))
            }
            Phase::Finished => None,
        }
    }
}

/// A configuration that is not yet a node.
pub(super) struct Draft {
    pub level: u32,
    pub state: StateId,
    pub used: UsesId,
    pub done: Vec<u64>,
    pub spent: Vec<u64>,
    /// Hidden entries come first.
    pub marks: Vec<Mark>,
}

impl Draft {
    /// Creates the initial configuration.
    pub fn new(problem: &Problem) -> Draft {
        let bits = vec![0; problem.slots.div_ceil(64)];
        Draft {
            level: 0,
            state: Stepper::INITIAL,
            used: Uses::NONE,
            done: bits.clone(),
            spent: bits,
            marks: Vec::new(),
        }
    }
}

pub(super) struct Nodes {
    nodes: Vec<Node>,
    /// Words in a set of slots.
    words: usize,
    /// For each node, the slots that are done, and then those that are spent.
    bits: Vec<u64>,
    marks: Vec<Mark>,
    pub uses: Uses,
    /// The first undominated node of each level and state.
    first: FxHashMap<(u32, StateId), NodeId>,
    /// The nodes beyond [`DOMINANCE_SCAN_LIMIT`].
    others: Memo,
    no_crashed: CrashSets,
    key: Vec<u64>,
}

impl Nodes {
    pub fn new(problem: &Problem) -> Nodes {
        let words = problem.slots.div_ceil(64);
        Nodes {
            nodes: Vec::new(),
            words,
            bits: Vec::new(),
            marks: Vec::new(),
            uses: Uses::new(problem.groups.len()),
            first: FxHashMap::default(),
            others: Memo::new(2 + 2 * words, false),
            no_crashed: CrashSets::new(),
            key: Vec::new(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub fn has_hidden(&self) -> bool {
        self.marks.iter().any(|mark| matches!(mark, Mark::Hidden(_)))
    }

    pub fn done(&self, id: NodeId) -> &[u64] {
        &self.bits[2 * id as usize * self.words..][..self.words]
    }

    pub fn spent(&self, id: NodeId) -> &[u64] {
        &self.bits[(2 * id as usize + 1) * self.words..][..self.words]
    }

    pub fn done_count(&self, id: NodeId) -> u32 {
        count(self.done(id))
    }

    pub fn marks(&self, id: NodeId) -> &[Mark] {
        let start = id.checked_sub(1).map_or(0, |previous| self[previous].marks_end);
        &self.marks[start as usize..self[id].marks_end as usize]
    }

    /// Returns a number that is greater for a node that is further, and then for one that has spent
    /// less.
    pub fn promise(&self, id: NodeId, problem: &Problem) -> u64 {
        let level = self[id].level;
        let completing = problem.completes.get(level as usize);
        let can_pass = completing
            .is_some_and(|&entry| has(self.done(id), problem.entries[entry as usize].slot));
        u64::from(level) << 32
            | u64::from(can_pass) << 31
            | u64::from((u32::MAX >> 1) - count(self.spent(id)))
    }

    /// Makes `draft` a copy of a node, without its marks.
    pub fn copy_to(&self, id: NodeId, draft: &mut Draft) {
        (draft.level, draft.state, draft.used) = (self[id].level, self[id].state, self[id].used);
        draft.done.copy_from_slice(self.done(id));
        draft.spent.copy_from_slice(self.spent(id));
        draft.marks.clear();
    }

    /// Adds `draft` unless a node dominates it, and finishes the nodes that it dominates.
    pub fn insert(
        &mut self,
        draft: &Draft,
        (parent, applied): (NodeId, Option<Taken>),
        cost: Cost,
        meter: &Meter<'_>,
    ) -> Result<Option<NodeId>, Exhausted> {
        let Draft { level, state, used, .. } = *draft;
        let Some((mut next, length)) = self.undominated(draft) else { return Ok(None) };
        let id = NodeId::try_from(self.nodes.len()).map_err(|_| Exhausted::Memory(self.bytes()))?;
        if length < DOMINANCE_SCAN_LIMIT {
            if self.first.len() == self.first.capacity() {
                meter.check_memory(2 * self.first.capacity() * INDEX_BYTES)?;
            }
            self.first.insert((level, state), id);
        } else {
            next = NONE;
            self.key.clear();
            self.key.extend([u64::from(level) << 32 | u64::from(state), u64::from(used)]);
            self.key.extend(draft.done.iter().chain(&draft.spent));
            if !self.others.insert(&self.key, CrashSets::EMPTY, &self.no_crashed, meter)? {
                return Ok(None);
            }
        }
        draft.done.iter().chain(&draft.spent).for_each(|&word| append(&mut self.bits, word));
        draft.marks.iter().for_each(|&mark| append(&mut self.marks, mark));
        let marks_end =
            u32::try_from(self.marks.len()).map_err(|_| Exhausted::Memory(self.bytes()))?;
        append(
            &mut self.nodes,
            Node {
                parent,
                applied,
                level,
                state,
                used,
                cost,
                phase: Phase::First,
                marks_end,
                next,
            },
        );
        Ok(Some(id))
    }

    /// Returns `None` if a node dominates `draft`. Otherwise finishes the nodes that `draft`
    /// dominates, and returns the head and the length of the list of the others. No node of a list
    /// dominates another, so at most one of the two happens.
    fn undominated(&mut self, draft: &Draft) -> Option<(NodeId, usize)> {
        let mut head = self.first.get(&(draft.level, draft.state)).map_or(NONE, |&head| head);
        let mut at = head;
        let mut previous = NONE;
        let mut length = 0;
        while at != NONE {
            let Node { used, next, .. } = self[at];
            let done = self.done(at);
            let spent = self.spent(at);
            if is_subset(&draft.done, done)
                && is_subset(spent, &draft.spent)
                && self.uses.is_at_most(used, draft.used)
            {
                return None;
            }
            if is_subset(done, &draft.done)
                && is_subset(&draft.spent, spent)
                && self.uses.is_at_most(draft.used, used)
            {
                self[at].phase = Phase::Finished;
                if previous == NONE {
                    head = next;
                } else {
                    self[previous].next = next;
                }
            } else {
                (previous, length) = (at, length + 1);
            }
            at = next;
        }
        Some((head, length))
    }

    pub fn bytes(&self) -> usize {
        self.nodes.capacity() * size_of::<Node>()
            + self.bits.capacity() * size_of::<u64>()
            + self.marks.capacity() * size_of::<Mark>()
            + self.first.capacity() * INDEX_BYTES
            + self.others.bytes()
            + self.uses.bytes()
    }
}

/// Approximate size of an item of [`Nodes::first`].
const INDEX_BYTES: usize = 15;

fn is_subset(small: &[u64], large: &[u64]) -> bool {
    small.iter().zip(large).all(|(small, large)| small & !large == 0)
}

fn count(bits: &[u64]) -> u32 {
    bits.iter().map(|word| word.count_ones()).sum()
}

impl Index<NodeId> for Nodes {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[id as usize]
    }
}

impl IndexMut<NodeId> for Nodes {
    fn index_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id as usize]
    }
}
