//! The graph half of the [polygraph solver](super): a DAG that maintains a topological order as
//! edges are added (Marchetti-Spaccamela, Nanni and Rohnert, "Maintaining a topological order under
//! edge insertions", IPL 1996).
//!
//! Removing an edge leaves the order unchanged, so the solver keeps its progress when it backjumps.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use super::clauses::Literal;

/// An edge to or from a node, and the literal that added it; `None` if the edge holds in every
/// solution.
type Edge = (u32, Option<Literal>);

pub(super) struct Dag {
    /// The outgoing edges of each node, oldest first.
    edges: Vec<Vec<Edge>>,
    /// The source of each edge added since construction, oldest first.
    added: Vec<u32>,
    /// The nodes in topological order.
    pub order: Vec<u32>,
    /// The position of each node in `order`.
    pub positions: Vec<usize>,
    /// Scratch space of [`Dag::descendants`]: the edge by which each node was reached.
    parents: Vec<Option<Edge>>,
}

/// Returns a topological order that takes the available node with the lowest `priority` first, or
/// `None` if there is a cycle.
pub(super) fn sort(successors: &[Vec<u32>], priority: impl Fn(u32) -> u64) -> Option<Vec<u32>> {
    let mut in_degrees = vec![0_u32; successors.len()];
    successors.iter().flatten().for_each(|to| in_degrees[*to as usize] += 1);
    let roots = (0..successors.len() as u32).filter(|node| in_degrees[*node as usize] == 0);
    let mut available: BinaryHeap<_> = roots.map(|node| Reverse((priority(node), node))).collect();
    let mut order = Vec::with_capacity(successors.len());
    while let Some(Reverse((_, node))) = available.pop() {
        order.push(node);
        for &to in &successors[node as usize] {
            in_degrees[to as usize] -= 1;
            if in_degrees[to as usize] == 0 {
                available.push(Reverse((priority(to), to)));
            }
        }
    }
    (order.len() == successors.len()).then_some(order)
}

/// Re-sorts a topological `order` so that each node is midway between its earliest and its latest
/// possible depth. This approximates the order of execution without using timestamps.
pub(super) fn centered(successors: &[Vec<u32>], mut order: Vec<u32>) -> Vec<u32> {
    let mut depths = vec![0_i64; order.len()];
    let mut heights = vec![0_i64; order.len()];
    for &node in &order {
        for &to in &successors[node as usize] {
            depths[to as usize] = depths[to as usize].max(depths[node as usize] + 1);
        }
    }
    for &node in order.iter().rev() {
        let above = successors[node as usize].iter().map(|to| heights[*to as usize] + 1);
        heights[node as usize] = above.max().unwrap_or(0);
    }
    order.sort_by_key(|node| depths[*node as usize] - heights[*node as usize]);
    order
}

impl Dag {
    /// Creates the graph with these successors for each node. `order` must be topological.
    pub fn new(successors: &[Vec<u32>], order: Vec<u32>) -> Dag {
        let mut positions = vec![0; order.len()];
        order.iter().enumerate().for_each(|(position, node)| positions[*node as usize] = position);
        let edges =
            successors.iter().map(|all| all.iter().map(|to| (*to, None)).collect()).collect();
        Dag { edges, added: Vec::new(), parents: vec![None; order.len()], order, positions }
    }

    /// Returns the number of edges added since construction.
    pub fn added(&self) -> usize {
        self.added.len()
    }

    /// Removes all added edges but the first `count`.
    pub fn truncate(&mut self, count: usize) {
        for from in self.added.drain(count..) {
            self.edges[from as usize].pop();
        }
    }

    /// Adds an edge from each of `sources` to `target`. If necessary, moves `target` and its
    /// descendants to just after the last source; nodes before `target` keep their positions.
    /// Linear in the nodes and edges between `target` and the last source.
    ///
    /// # Errors
    /// If that would close a cycle, changes nothing and returns the literals on a path from
    /// `target` to a source.
    pub fn add(
        &mut self,
        sources: &[u32],
        target: u32,
        literal: Option<Literal>,
    ) -> Result<(), Vec<Literal>> {
        let first = self.positions[target as usize];
        let last = sources.iter().map(|source| self.positions[*source as usize]).max().unwrap_or(0);
        if first < last {
            let reached = self.descendants(target, last);
            let cycle = reached
                .iter()
                .find(|node| sources.contains(node))
                .map(|node| self.path(target, *node));
            if cycle.is_none() {
                self.order[first..=last].sort_by_key(|node| self.parents[*node as usize].is_some());
                (first..=last)
                    .for_each(|position| self.positions[self.order[position] as usize] = position);
            }
            reached.iter().for_each(|node| self.parents[*node as usize] = None);
            cycle.map_or(Ok(()), Err)?;
        }
        for &source in sources {
            self.edges[source as usize].push((target, literal));
            self.added.push(source);
        }
        Ok(())
    }

    /// Returns `root` and its descendants up to position `last`, and records their `parents`. A 0-1
    /// breadth-first search: each path has as few literals as possible, which keeps learned clauses
    /// short.
    fn descendants(&mut self, root: u32, last: usize) -> Vec<u32> {
        let mut reached = Vec::new();
        let mut queue: VecDeque<(u32, Edge)> = VecDeque::from([(root, (root, None))]);
        while let Some((node, parent)) = queue.pop_front() {
            if self.parents[node as usize].is_some() {
                continue;
            }
            self.parents[node as usize] = Some(parent);
            reached.push(node);
            for &(to, literal) in &self.edges[node as usize] {
                if self.positions[to as usize] > last || self.parents[to as usize].is_some() {
                    continue;
                }
                match literal {
                    None => queue.push_front((to, (node, literal))),
                    Some(_) => queue.push_back((to, (node, literal))),
                }
            }
        }
        reached
    }

    /// Returns the literals on the path that [`Dag::descendants`] found from `root` to `node`.
    fn path(&self, root: u32, mut node: u32) -> Vec<Literal> {
        let mut literals = Vec::new();
        while node != root
            && let Some((parent, literal)) = self.parents[node as usize]
        {
            literals.extend(literal);
            node = parent;
        }
        literals
    }
}
