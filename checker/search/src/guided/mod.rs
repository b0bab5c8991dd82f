//! The guided search, which looks for a linearization and never claims that there is none.
//!
//! Operations that share a rare value form a *chain* (`chains`). Running the model on two chains
//! alone tells which operations must go first (`probe`, `guide`). That is how the search learns not
//! to overwrite what will be read, or FIFO order, without knowing a data type. It then applies an
//! operation only when a completion needs it, after those that should go first (`moves`). At a dead
//! end it takes another move, at a random distance before the furthest level.
//!
//! **Why it is sound.** The advice only chooses among the moves that real time allows (`tree`), and
//! each move is a step of the model from the state that the order has reached.
//!
//! While it is stuck, it lets [`crate::independence`] examine the operations in question.

mod chains;
mod guide;
mod moves;
mod probe;
mod tree;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use rustc_hash::FxHashSet;

use crate::budget::{Account, Exhausted, Meter};
use crate::compiled::{REFUSED, StateId};
use crate::found::{Found, Taken};
use crate::independence::{Independence, Projections};
use crate::machine::Machine;
use crate::oracle::{Oracle, RETIRED};
use crate::problem::Problem;
use crate::rival::{Refutation, Rival};
use crate::timeline::{OpId, Timeline};
use crate::values::Values;
use guide::Guide;
use tree::{NodeId, Tree, scramble};

/// The work without progress after which a suspect is examined.
const PATIENCE: u64 = 1_000;
/// The number of the guide's suspects that are examined.
const SUSPECTS: usize = 8;
/// The steps that one exhaustive search may try, in the first examination and in the second.
const EFFORTS: [usize; 2] = [1 << 12, 1 << 18];

/// A node, and the number of its alternatives that were tried. The cheapest and newest is greatest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Unfinished {
    cost: Reverse<u32>,
    node: NodeId,
    tried: usize,
}

pub(crate) struct Guided<'p> {
    oracle: Oracle<'p>,
    values: Values,
    guide: Guide,
    tree: Tree,
    independence: Independence,
    /// Whether the current node is new, and not yet settled.
    is_diving: bool,
    seen: FxHashSet<(u64, StateId)>,
    /// By level.
    agenda: BTreeMap<u32, BinaryHeap<Unfinished>>,
    /// The highest level, and the first node that reached it.
    furthest: (u32, NodeId),
    /// The number of dead ends since then.
    dead_ends: u64,
    /// The work at which the next suspect is examined, and those that have been.
    impatient_at: u64,
    examined: FxHashSet<(OpId, usize)>,
    /// Operations that are illegal by themselves.
    illegal: Option<Refutation>,
    /// The work and the memory of the preparation.
    prepared: (u64, usize),
}

impl<'p> Guided<'p> {
    /// Prepares the search for an order that reaches the level `goal`. That takes a few steps for
    /// each pair of concurrent operations, and usually far fewer.
    pub fn new(
        model: &'p dyn Machine,
        problem: &'p Problem,
        meter: &'p Meter<'p>,
        goal: u32,
    ) -> Result<Self, Exhausted> {
        let timeline = Timeline::new(problem, goal);
        let mut oracle = Oracle::new(model, problem, meter);
        let values = Values::new(model, problem, &timeline, &mut oracle)?;
        let guide = match Guide::new(&timeline.ops, &values, &mut oracle) {
            Err(RETIRED) => Guide::blank(&timeline.ops),
            guide => guide?,
        };
        let ops = timeline.ops.iter().zip(&guide.memberships).zip(&guide.windows);
        let is_spare = ops.map(|((op, member), window)| {
            op.is_optional() && member.is_none() && window.end == op.end
        });
        let is_spare = is_spare.collect();
        Ok(Guided {
            prepared: (oracle.work(), values.bytes() + guide.bytes()),
            impatient_at: PATIENCE,
            tree: Tree::new(timeline, is_spare),
            oracle,
            values,
            guide,
            independence: model.independence(),
            is_diving: true,
            seen: FxHashSet::default(),
            agenda: BTreeMap::new(),
            furthest: (0, 0),
            dead_ends: 0,
            examined: FxHashSet::default(),
            illegal: None,
        })
    }

    /// Settles the current node, and takes its advised move.
    fn dive(&mut self) -> Result<(), Exhausted> {
        let row = self.settle()?;
        let node = self.tree.node().clone();
        self.is_diving = false;
        if node.level > self.furthest.0 {
            (self.furthest, self.dead_ends) = ((node.level, self.tree.at), 0);
            self.impatient_at = self.work() + PATIENCE;
        }
        let Some(due) = self.tree.due() else { return Ok(()) };
        if self.seen.insert((node.key, node.state)) {
            self.postpone(node.cost + 1, 0);
            if let Some(op) = self.advised(due, &row)? {
                self.apply(op, node.cost)?;
            }
        }
        Ok(())
    }

    fn apply(&mut self, op: OpId, cost: u32) -> Result<(), Exhausted> {
        let next = self.oracle.step(self.tree.node().state, self.tree.timeline.ops[op].call)?;
        assert_ne!(next, REFUSED, "a move is legal");
        self.tree.branch(op, next, cost);
        self.is_diving = true;
        Ok(())
    }

    fn postpone(&mut self, cost: u32, tried: usize) {
        let unfinished = Unfinished { cost: Reverse(cost), node: self.tree.at, tried };
        self.agenda.entry(self.tree.node().level).or_default().push(unfinished);
    }

    /// Takes another move from an earlier node. Each doubling of the distance is half as frequent.
    fn resume(&mut self) -> Result<(), Exhausted> {
        self.dead_ends += 1;
        let reach = 8_u64 << self.dead_ends.trailing_zeros().min(20);
        let level = self.furthest.0.saturating_sub((scramble(self.work()) % reach) as u32);
        let nearest = self.agenda.range(..=level).next_back().or(self.agenda.first_key_value());
        let level = *nearest.ok_or(RETIRED)?.0;
        let nodes = self.agenda.get_mut(&level).expect("the level is a key");
        let Unfinished { cost: Reverse(cost), node, tried } =
            nodes.pop().expect("no heap is empty");
        if nodes.is_empty() {
            self.agenda.remove(&level);
        }
        let work = self.tree.go_to(node);
        self.oracle.spend(16 + work)?;
        let alternatives = self.alternatives()?;
        if tried + 1 < alternatives.len() {
            self.postpone(cost + 1, tried + 1);
        }
        alternatives.get(tried).map_or(Ok(()), |&op| self.apply(op, cost))
    }

    /// Looks for a few operations around the next suspect that are illegal by themselves. Returns
    /// whether there was a suspect.
    fn examine(&mut self) -> Result<bool, Exhausted> {
        let blocked = self.tree.timeline.completes[self.furthest.0 as usize];
        let efforts = match self.independence {
            Independence::Inapplicable => &[],
            Independence::Undeclared => &EFFORTS[..1],
            Independence::Declared => &EFFORTS[..],
        };
        let suspects =
            || [blocked].into_iter().chain(self.guide.suspects.iter().copied().take(SUSPECTS));
        let mut all = efforts.iter().flat_map(|&effort| suspects().map(move |op| (op, effort)));
        let next = all.find(|next| self.illegal.is_none() && !self.examined.contains(next));
        drop(all);
        let Some((suspect, effort)) = next else { return Ok(false) };
        self.examined.insert((suspect, effort));
        let began_at = self.work();
        let mut projections = Projections::new(&self.tree.timeline, &self.values, &mut self.oracle);
        self.illegal = match projections.refute_around(suspect, effort) {
            Err(RETIRED) => None,
            illegal => illegal?,
        };
        // The search gets at least as much work as the examinations.
        self.impatient_at = self.work() + PATIENCE.max(self.work() - began_at);
        Ok(true)
    }

    fn path(&self) -> Vec<Taken> {
        let order = self.tree.order(self.furthest.1);
        order.into_iter().map(|op| self.tree.timeline.ops[op].taken).collect()
    }

    fn is_refuted(&self) -> bool {
        self.independence == Independence::Declared && self.illegal.is_some()
    }

    fn bytes(&self) -> usize {
        let per_node = 2 * size_of::<(u64, StateId)>() + size_of::<Unfinished>();
        self.oracle.bytes() + self.prepared.1 + self.tree.bytes() + self.seen.len() * per_node
    }
}

impl Rival for Guided<'_> {
    fn run(&mut self, until: u64, account: &mut Account<'_>) -> Result<Option<Found>, Exhausted> {
        account.set(self.bytes())?;
        loop {
            if self.furthest.0 as usize == self.tree.timeline.completes.len() {
                return Ok(Some(Found::Linearization(self.path())));
            }
            if self.work() >= until || self.is_refuted() {
                return Ok(None);
            }
            let is_stuck = self.work() >= self.impatient_at || self.agenda.is_empty();
            if self.is_diving {
                self.dive()?;
            } else if !(is_stuck && self.examine()?) {
                self.resume()?;
            }
        }
    }

    fn refutation(&mut self) -> Option<Refutation> {
        self.illegal.clone()
    }

    fn longest(&self) -> Option<Vec<Taken>> {
        Some(self.path())
    }

    fn work(&self) -> u64 {
        self.oracle.work() - self.prepared.0
    }

    fn furthest(&self) -> u32 {
        self.furthest.0
    }
}
