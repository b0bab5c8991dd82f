//! The best-first search, for models that declare nothing and histories with many crashed
//! operations.
//!
//! A depth-first search that is stuck must choose between two remedies: taking completed operations
//! back, and using crashed ones. If it exhausts either before it tries the other, there are small
//! histories on which it never finishes. This search pursues both at once (`agenda`): it keeps
//! every configuration that it has not finished, with the *cost* of the crashed operations that led
//! to it.
//!
//! # Configurations
//!
//! A configuration has a level (see [`crate::problem`]), a state, the number of uses of each group
//! of crashed operations, and two bits for each operation in flight. It is *done* if it has a place
//! in the order, and *spent* if it was applied to the state. There are three kinds of moves: to
//! apply an operation in flight that is not spent, to apply a crashed one, and to *pass* the
//! current completion, if its operation is done.
//!
//! The two bits give every model the shortcuts that otherwise need a declaration:
//!
//! - **Reads.** An operation that is legal and leaves the state unchanged is done at once. It might
//!   be a write of the value that is already there, so it is not spent, and can still be applied in
//!   another state. It then gives up its first place.
//! - **Blind writes.** If y followed by w leads to the same state as w alone, then applying w also
//!   makes y done: y is *hidden* before w. That is tested for each y separately, so the hidden
//!   operations together might be illegal. Every order is therefore replayed, and if that fails,
//!   the search restarts without hiding.
//!
//! Both only add done bits, so neither can lose a linearization.
//!
//! # Pruning rules and their proof
//!
//! Configuration A *dominates* B if it has the same level and state, all of B's done bits, only
//! spent bits of B, and no more uses of any group. Every sequence of moves from B is then possible
//! from A. A dominated configuration is dropped, even if it came first.
//!
//! Suppose that a sequence of moves leads from a kept configuration C to some level, and that it
//! begins with crashed operations X, followed by a move y that is not crashed. The claim is that a
//! kept configuration has such a sequence without y. By induction, the search then reaches every
//! level that can be reached, with the greatest number of operations done. The search follows X and
//! y, up to dominance, unless one of these rules skips a move:
//!
//! - **Influence.** Members of X that cannot influence y, not even through each other, can be
//!   dropped or moved after y ([`crate::Influence`]). No others are skipped by this rule.
//! - **Equal calls.** An operation is skipped if an equal one that completes earlier is not spent,
//!   unless only the earlier one is done. Swapping the two keeps the sequence possible.
//! - **Crashed operations come as late as possible.** Let a crashed x lead from B to C without
//!   making anything done. A move from C is skipped if it leads from B to the same state; or if it
//!   is not crashed, and leads there when x follows it. The sequence is then possible from B, with
//!   x dropped or postponed. B has fewer uses than C, so this argument repeats only finitely often.
//!
//! The last rule is what makes a crashed write cheap if nobody observes it: it is tried, but
//! nothing completed follows it.

mod agenda;
mod moves;
mod nodes;
mod window;

use crate::budget::{Account, Exhausted, Meter};
use crate::compiled::{REFUSED, StateId};
use crate::found::{Found, Taken};
use crate::machine::Machine;
use crate::problem::{NONE, Problem};
use crate::rival::Rival;
use crate::stepper::Stepper;
use agenda::Agenda;
use moves::Behaviour;
use nodes::{Draft, Mark, NodeId, Nodes, Phase};
use window::Window;

/// An operation that is applied only at a cost: a group of crashed operations, or an entry that
/// *lingers*, i.e. completes after all invocations. Histories that were recorded for Porcupine have
/// timeouts in that form.
#[derive(Clone, Copy)]
struct Costly {
    taken: Taken,
    /// The levels at which this item stands for its operation. A group has one item for each
    /// member, until the next member is invoked.
    from: u32,
    until: u32,
}

pub(crate) struct BestFirst<'p> {
    problem: &'p Problem,
    meter: &'p Meter<'p>,
    stepper: Stepper<'p>,
    nodes: Nodes,
    agenda: Agenda,
    /// The operations in flight at the level of the node that is being expanded.
    window: Window,
    /// The configuration that a move leads to, and the operations in flight in it.
    draft: Draft,
    draft_window: Window,
    /// In order of invocation.
    costly: Vec<Costly>,
    /// Entries that complete at this level or later linger.
    lingering_from: u32,
    /// What is known of each call.
    behaviour: Vec<Behaviour>,
    may_hide: bool,
    /// The greatest (level, operations in flight that are done) so far, and its node.
    best: ((u32, u32), NodeId),
    /// Work other than steps, in units of about one step.
    overhead: u64,
}

impl<'p> BestFirst<'p> {
    pub fn new(model: &'p dyn Machine, problem: &'p Problem, meter: &'p Meter<'p>) -> Self {
        let last_arrival =
            problem.arrivals.partition_point(|&arrived| (arrived as usize) < problem.entries.len());
        let lingering_from = last_arrival.saturating_sub(1) as u32;
        let window = Window::new(problem);
        BestFirst {
            problem,
            meter,
            stepper: Stepper::new(model, problem, meter),
            nodes: Nodes::new(problem),
            agenda: Agenda::default(),
            draft: Draft::new(problem),
            draft_window: window.clone(),
            window,
            costly: costly(problem, lingering_from),
            lingering_from,
            behaviour: vec![Behaviour::Unknown; problem.calls.calls.len()],
            may_hide: true,
            best: ((0, 0), 0),
            overhead: 0,
        }
    }

    fn start(&mut self) -> Result<(), Exhausted> {
        self.window = Window::new(self.problem);
        self.draft = Draft::new(self.problem);
        self.finish_draft(NONE, None, 0)
    }

    /// Tries the next moves of the most promising node. Returns `false` if no node has any left.
    fn expand_next(&mut self) -> Result<bool, Exhausted> {
        let Some((id, cost)) = self.agenda.pop() else { return Ok(false) };
        let node = self.nodes[id];
        // A node is listed again when its cost is forgiven, which leaves a stale item.
        if node.next_cost() != Some(cost) {
            return Ok(true);
        }
        let before = self.work();
        self.overhead += 1;
        self.agenda.swap_window(cost, &mut self.window);
        self.window.move_to(node.level, self.problem);
        let next = match node.phase {
            Phase::First => self.try_first(id)?,
            Phase::Others => self.try_others(id)?,
            Phase::Costly { left, tried } => self.try_costly(id, left, tried, cost)?,
            Phase::Finished => unreachable!("a finished node has no cost"),
        };
        self.agenda.swap_window(cost, &mut self.window);
        self.agenda.charge(cost, self.work() - before);
        // One of its own children may have dominated the node.
        if self.nodes[id].phase != Phase::Finished {
            self.nodes[id].phase = next;
            self.enqueue(id);
        }
        Ok(true)
    }

    fn enqueue(&mut self, id: NodeId) {
        if let Some(cost) = self.nodes[id].next_cost() {
            self.agenda.push(cost, self.nodes.promise(id, self.problem), id);
        }
    }

    /// Notes a new node. If it is the first at its level, the crashed operations that led to it
    /// were probably the right ones, so their cost is forgiven.
    fn note(&mut self, id: NodeId) {
        self.enqueue(id);
        let reached = (self.nodes[id].level, self.nodes.done_count(id));
        if reached.0 > self.furthest() {
            self.agenda.forget_charges();
            let mut at = id;
            while at != NONE && self.nodes[at].cost > 0 {
                self.nodes[at].cost = 0;
                self.enqueue(at);
                at = self.nodes[at].parent;
            }
        }
        if reached > self.best.0 {
            self.best = (reached, id);
        }
    }

    /// Returns the order that leads to a node. An operation that was done and later spent takes the
    /// later place.
    fn order_to(&self, end: NodeId) -> Vec<Taken> {
        let mut is_placed = vec![false; self.problem.entries.len()];
        let mut order = Vec::new();
        let mut place = |taken: Taken| match taken {
            Taken::Entry(entry) if std::mem::replace(&mut is_placed[entry as usize], true) => {}
            Taken::Entry(_) | Taken::Crashed(_) => order.push(taken),
        };
        let mut at = end;
        while at != NONE {
            let mut applied = self.nodes[at].applied;
            for &mark in self.nodes.marks(at).iter().rev() {
                match mark {
                    Mark::Unchanging(entry) => place(Taken::Entry(entry)),
                    Mark::Hidden(entry) => {
                        applied.take().into_iter().chain([Taken::Entry(entry)]).for_each(&mut place)
                    }
                }
            }
            applied.into_iter().for_each(&mut place);
            at = self.nodes[at].parent;
        }
        order.reverse();
        order
    }

    fn is_legal(&mut self, order: &[Taken]) -> Result<bool, Exhausted> {
        let mut state: StateId = Stepper::INITIAL;
        for &taken in order {
            state = self.stepper.step(state, self.problem.call_of(taken))?;
            if state == REFUSED {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn bytes(&self) -> usize {
        self.stepper.bytes() + self.nodes.bytes() + self.agenda.bytes() + size_of_val(&*self.costly)
    }
}

impl Rival for BestFirst<'_> {
    fn work(&self) -> u64 {
        self.stepper.tried + self.overhead
    }

    fn furthest(&self) -> u32 {
        self.best.0.0
    }

    fn run(&mut self, until: u64, account: &mut Account<'_>) -> Result<Option<Found>, Exhausted> {
        account.set(self.bytes())?;
        while self.work() < until {
            if self.nodes.is_empty() {
                self.start()?;
            }
            let is_linearized = self.furthest() as usize == self.problem.completes.len();
            if !is_linearized && self.expand_next()? {
                continue;
            }
            let order = self.order_to(self.best.1);
            if !self.nodes.has_hidden() || self.is_legal(&order)? {
                let level = self.furthest();
                return Ok(Some(if is_linearized {
                    Found::Linearization(order)
                } else {
                    Found::Nothing { level, longest: order }
                }));
            }
            (self.nodes, self.agenda) = (Nodes::new(self.problem), Agenda::default());
            (self.may_hide, self.best) = (false, ((0, 0), 0));
        }
        Ok(None)
    }
}

fn costly(problem: &Problem, lingering_from: u32) -> Vec<Costly> {
    let crashed = problem.crashed_in_order().into_iter().map(|one| {
        let until = problem.groups[one.group as usize].arrivals.get(one.member as usize + 1);
        Costly {
            taken: Taken::Crashed(one.group),
            from: one.arrival,
            until: until.map_or(u32::MAX, |&until| until),
        }
    });
    let lingering = (lingering_from..).zip(&problem.completes[lingering_from as usize..]).map(
        |(until, &entry)| {
            let from = problem.arrivals.partition_point(|&arrived| arrived <= entry) as u32 - 1;
            Costly { taken: Taken::Entry(entry), from, until }
        },
    );
    let mut costly: Vec<Costly> = crashed.chain(lingering).collect();
    costly.sort_by_key(|one| one.from);
    costly
}
