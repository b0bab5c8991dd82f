//! A conflict-driven solver for the orders that the greedy search in [`super::sequence`] does not
//! find quickly.
//!
//! For any two writers `a` and `b` of a key, either `a` and all readers of its value precede `b`,
//! or the reverse. Under snapshot isolation, `a` must also commit before `b` starts. An order
//! exists if and only if these choices can be made without closing a cycle: the polygraph is
//! acyclic (Papadimitriou, "The serializability of concurrent database updates", JACM 1979). Cobra
//! (OSDI 2020) and PolySI (VLDB 2023) give all choices to an SMT solver. The number of choices is
//! quadratic, so this solver creates them lazily:
//!
//! 1. Replay a topological order of the known edges, up to the first write that overwrites a value
//!    too early.
//! 2. Decide the order of the two writers, and add the edges of that choice, which repairs the
//!    topological order.
//! 3. If they close a cycle, learn a clause from the choices on it and backjump.
//!
//! If a replay reaches the end, its order is a solution. If a cycle depends on no decision, there
//! is no solution. Every step assigns a new variable or learns a new clause, so the solver
//! terminates. Clause learning matters because chronological backtracking would retry all the
//! unrelated choices made since the wrong choice.
//!
//! The running time depends on the initial order, so two solvers alternate: one starts from the
//! timestamps, and one from the shape of the graph, because many histories have no meaningful
//! timestamps. The solver that has done less work runs next. No clock is involved, so the result is
//! deterministic.

mod clauses;
mod dag;

use labrys_search::budget::{Account, Exhausted, Meter, Pace};
use rustc_hash::FxHashMap;

use super::accesses::Accesses;
use super::history::{INITIAL, NONE};
use clauses::{Clauses, Literal};
use dag::Dag;

/// Returns an order of all operations that respects the `known` pairs and explains every read, or
/// `None` if there is none. `known` must put each write before its readers. See
/// [`super::sequence::exists`] for `ends` and `is_exclusive`.
///
/// # Errors
/// Returns the limit that was reached.
pub(super) fn solve(
    accesses: &Accesses,
    known: impl Iterator<Item = (u32, u32)>,
    ends: &[u64],
    is_exclusive: bool,
    meter: &Meter<'_>,
) -> Result<Option<Vec<u32>>, Exhausted> {
    let successors = successors(accesses, known);
    let edges: usize = successors.iter().map(Vec::len).sum();
    let nodes = successors.len() + accesses.number_of_writes();
    let fixed_bytes = 2 * (edges * BYTES_PER_EDGE + nodes * BYTES_PER_NODE);
    let mut account = Account::open(meter);
    let mut pace = Pace::new(meter);
    account.set(fixed_bytes)?;
    let end = |node: u32| ends.get(node as usize).copied().unwrap_or(0);
    let Some(by_time) = dag::sort(&successors, end) else { return Ok(None) };
    let orders = [dag::centered(&successors, by_time.clone()), by_time];
    let mut solvers =
        orders.map(|order| Solver::new(accesses, Dag::new(&successors, order), is_exclusive));
    loop {
        account.set(fixed_bytes + solvers.iter().map(Solver::bytes).sum::<usize>())?;
        let solver = &mut solvers[usize::from(solvers[1].work < solvers[0].work)];
        let work_before = solver.work;
        match solver.propagate() {
            Ok(()) => match solver.replay() {
                Some((earlier, later)) => solver.decide(earlier, later),
                None => {
                    let operations = solver
                        .dag
                        .order
                        .iter()
                        .copied()
                        .filter(|node| *node < accesses.operation_count());
                    return Ok(Some(operations.collect()));
                }
            },
            Err(_) if !solver.clauses.has_decisions() => return Ok(None),
            Err(conflict) => solver.backjump(&conflict),
        }
        pace.work(solver.work - work_before)?;
    }
}

/// Approximate memory for each edge, and for each node or write.
const BYTES_PER_EDGE: usize = 24;
const BYTES_PER_NODE: usize = 64;

/// Returns the edges that need no choice: `known`, and those from each reader of an initial value
/// to the writers of that key. The edges from readers pass through one extra node for each key,
/// which keeps their number linear.
fn successors(accesses: &Accesses, known: impl Iterator<Item = (u32, u32)>) -> Vec<Vec<u32>> {
    let number = accesses.operation_count();
    let mut successors = vec![Vec::new(); number as usize + accesses.keys];
    known.for_each(|(from, to)| successors[from as usize].push(to));
    for operation in 0..number {
        accesses
            .writes(operation)
            .iter()
            .for_each(|key| successors[(number + key) as usize].push(operation));
    }
    let mut first_writers = vec![NONE; accesses.keys];
    for operation in 0..number {
        for read in accesses.reads(operation).iter().filter(|read| read.writer == INITIAL) {
            let hub = number + read.key;
            let first = &mut first_writers[read.key as usize];
            let targets = if !accesses.writes(operation).contains(&read.key) {
                vec![hub]
            } else if *first == NONE {
                *first = operation;
                successors[hub as usize].clone()
            } else {
                // Two operations both read the initial value and overwrite it: this edge closes a
                // cycle.
                vec![*first]
            };
            successors[operation as usize]
                .extend(targets.into_iter().filter(|to| *to != operation));
        }
    }
    successors
}

struct Solver<'a> {
    accesses: &'a Accesses,
    is_exclusive: bool,
    /// The operations that read each write.
    readers: Vec<Vec<u32>>,
    dag: Dag,
    clauses: Clauses,
    /// For each variable, the two writers whose order it stands for, lower ID first. The positive
    /// literal says that they commit in this order.
    pairs: Vec<(u32, u32)>,
    literals: FxHashMap<(u32, u32), Literal>,
    /// For each propagated literal of the trail, the value of [`Dag::added`] before that literal's
    /// edges were added.
    propagated: Vec<usize>,
    /// For each replayed node, the length of `overwritten` before it.
    replayed: Vec<usize>,
    /// For each key, its last replayed writer and that write.
    latest: Vec<Option<(u32, usize)>>,
    /// Undo log of `latest`.
    overwritten: Vec<(u32, Option<(u32, usize)>)>,
    /// Work done so far, in units of [`Pace`].
    work: usize,
}

impl<'a> Solver<'a> {
    fn new(accesses: &'a Accesses, dag: Dag, is_exclusive: bool) -> Solver<'a> {
        let mut readers = vec![Vec::new(); accesses.number_of_writes()];
        for reader in 0..accesses.operation_count() {
            let reads = accesses.reads(reader).iter().filter(|read| read.writer != INITIAL);
            for write in reads.filter_map(|read| accesses.write(read.writer, read.key)) {
                readers[write].push(reader);
            }
        }
        Solver {
            accesses,
            is_exclusive,
            readers,
            dag,
            clauses: Clauses::default(),
            pairs: Vec::new(),
            literals: FxHashMap::default(),
            propagated: Vec::new(),
            replayed: Vec::new(),
            latest: vec![None; accesses.keys],
            overwritten: Vec::new(),
            work: 0,
        }
    }

    /// Returns the approximate size of the learned clauses and the added edges.
    fn bytes(&self) -> usize {
        self.clauses.bytes() + (self.dag.added() + self.pairs.len()) * BYTES_PER_EDGE
    }

    /// Returns the operation that must come after the previous writer of each key that `writer`
    /// writes. If `is_exclusive`, that is the start of `writer`'s transaction; otherwise it is
    /// `writer` itself.
    fn start(&self, writer: u32) -> u32 {
        writer - u32::from(self.is_exclusive && self.accesses.is_known(writer))
    }

    /// Continues the replay of the current order. Stops at the first write that comes too early:
    /// the value that it overwrites still has readers or, if `is_exclusive`, the two transactions
    /// overlap. Returns the previous writer and the early one, or `None` if the order is a
    /// solution.
    fn replay(&mut self) -> Option<(u32, u32)> {
        while let Some(&node) = self.dag.order.get(self.replayed.len()) {
            let undo = self.overwritten.len();
            if node < self.accesses.operation_count() {
                let writes = self.accesses.writes(node);
                self.work += 1 + writes.len();
                let position = |node: u32| self.dag.positions[node as usize];
                let is_in_use = |&(writer, write): &(u32, usize)| {
                    position(writer) > position(self.start(node))
                        || self.readers[write]
                            .iter()
                            .any(|reader| position(*reader) > position(node))
                };
                if let Some((writer, _)) =
                    writes.iter().filter_map(|key| self.latest[*key as usize]).find(is_in_use)
                {
                    return Some((writer, node));
                }
                for (write, key) in self.accesses.numbered_writes(node) {
                    self.overwritten.push((key, self.latest[key as usize].replace((node, write))));
                }
            }
            self.replayed.push(undo);
        }
        None
    }

    /// Undoes the replay from `position` on.
    fn rewind(&mut self, position: usize) {
        let Some(&undo) = self.replayed.get(position) else { return };
        for (key, previous) in self.overwritten.drain(undo..).rev() {
            self.latest[key as usize] = previous;
        }
        self.replayed.truncate(position);
    }

    /// Returns the operations, other than `later`, that read `earlier`'s write to a key that
    /// `later` also writes. If `earlier` comes first, they must come between the two.
    fn readers_between(&self, earlier: u32, later: u32) -> impl Iterator<Item = u32> {
        let writes = self.accesses.numbered_writes(earlier);
        let shared = writes.filter(move |(_, key)| self.accesses.writes(later).contains(key));
        shared
            .flat_map(|(write, _)| &self.readers[write])
            .copied()
            .filter(move |reader| *reader != later)
    }

    /// Returns how far `later` must move in the current order if it commits after `earlier`.
    fn displacement(&self, earlier: u32, later: u32) -> usize {
        let position = |node: u32| self.dag.positions[node as usize];
        let last_reader = self.readers_between(earlier, later).map(position).max().unwrap_or(0);
        let of_start = position(earlier).saturating_sub(position(self.start(later)));
        of_start.max(last_reader.saturating_sub(position(later)))
    }

    /// Decides the order of two writers, choosing the direction that changes the current
    /// topological order least.
    fn decide(&mut self, one: u32, other: u32) {
        let is_kept = self.displacement(one, other) <= self.displacement(other, one);
        let (earlier, later) = if is_kept { (one, other) } else { (other, one) };
        let pair = (earlier.min(later), earlier.max(later));
        let literal = *self.literals.entry(pair).or_insert_with(|| {
            self.pairs.push(pair);
            self.clauses.new_variable()
        });
        self.clauses.decide(if earlier < later { literal } else { !literal });
    }

    /// Adds the edges of all new literals, and assigns the literals that follow from learned
    /// clauses.
    ///
    /// # Errors
    /// Returns a clause whose literals are all false.
    fn propagate(&mut self) -> Result<(), Vec<Literal>> {
        while let Some(&literal) = self.clauses.trail().get(self.propagated.len()) {
            self.propagated.push(self.dag.added());
            let cycle = |path: Vec<Literal>| {
                path.into_iter().chain([literal]).map(|on_cycle| !on_cycle).collect::<Vec<_>>()
            };
            self.add_edges(literal).map_err(cycle)?;
            self.clauses.propagate(literal)?;
        }
        Ok(())
    }

    /// Adds the edges that `literal` stands for. Fails like [`Dag::add`].
    fn add_edges(&mut self, literal: Literal) -> Result<(), Vec<Literal>> {
        let (low, high) = self.pairs[literal.variable()];
        let (earlier, later) = if literal.is_negated() { (high, low) } else { (low, high) };
        let readers: Vec<u32> = self.readers_between(earlier, later).collect();
        let label = self.clauses.has_decisions().then_some(literal);
        for (sources, target) in [(&[earlier][..], self.start(later)), (&readers, later)] {
            let position = self.dag.positions[target as usize];
            let last = sources
                .iter()
                .map(|source| self.dag.positions[*source as usize])
                .max()
                .unwrap_or(0);
            self.work += 1 + last.saturating_sub(position);
            self.dag.add(sources, target, label)?;
            if position < last {
                self.rewind(position);
            }
        }
        Ok(())
    }

    /// Learns from `conflict`, and removes the edges of the literals that this unassigns.
    fn backjump(&mut self, conflict: &[Literal]) {
        self.clauses.learn(conflict);
        let kept = self.clauses.trail().len() - 1;
        self.dag.truncate(self.propagated[kept]);
        self.propagated.truncate(kept);
    }
}
