//! Cycles in the graph of dependencies, the worst first.
//!
//! A cycle lies in one strongly connected component. In each component the shapes are looked for in order of gravity, and one only if it would
//! violate a level that no cycle of this component violates. So a report has the worst of each component, and no list of all that follows.
//! A cycle that needs the order of a process or of real time is weaker evidence: it must violate a level that nothing else violates.
//!
//! # Existence
//!
//! Whether there is a cycle of a shape is decided in O(nodes + edges): it is a cycle in a graph whose nodes are pairs of a node and whether it was
//! reached over an anti-dependency. For [`Shape::GNonadjacent`] such a node has no further anti-dependency; this is also the criterion of
//! snapshot isolation (Cerone and Gotsman, "Analysing snapshot isolation", J. ACM 2018). There is no such criterion for
//! [`Shape::GSingle`]: a search of bounded length decides.
//!
//! # Shortest cycles
//!
//! A breadth-first search from each transaction of the component that the dependency typical of the shape leaves, never longer than the best cycle
//! so far. O(transactions · edges) in the worst case, so the number of edges looked at is limited. Where that ends the search, there still is a
//! cycle for each shape that exists, but for G-single, and it is said that it may not be the shortest.

use super::anomalies::{Anomaly, Order, Shape};
use super::consistency::{Level, Levels};
use super::graph::{Dependency, Edge, Graph, strongly_connected};
use super::history::NONE;
use crate::budget::{Exhausted, Meter, Pace};

/// So many edges are looked at in the search for one shape in one component, at least.
const EDGES_PER_SEARCH: usize = 1 << 26;

/// A transaction on a cycle, and why it comes before the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub transaction: u32,
    pub label: Dependency,
}

/// Transactions of which each comes before the next one, and the last before the first.
#[derive(Debug)]
pub(super) struct Cycle {
    pub anomaly: Anomaly,
    pub links: Vec<Link>,
    /// Whether the component has no shorter one of this shape.
    pub is_shortest: bool,
}

/// What was found.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub cycles: Vec<Cycle>,
    /// Levels that may be violated by a cycle that was not found.
    pub undecided: Levels,
    /// Why there are any.
    pub given_up: Option<(Anomaly, Exhausted)>,
}

/// The cycles of `graph` that need no other order than `orders`. `violated` are the levels that other anomalies violate.
pub(super) fn find(graph: &Graph, orders: &[Order], violated: Levels, meter: &Meter<'_>) -> Found {
    let parts = graph.cyclic_parts();
    let mut numbers = vec![NONE; graph.nodes() as usize];
    let mut by_part = vec![Levels::default(); parts.len()];
    let mut violated = violated;
    let mut found = Found::default();
    for &order in orders {
        for (nodes, of_part) in parts.iter().zip(&mut by_part) {
            let mut part: Option<Graph> = None;
            for shape in Shape::ALL {
                let anomaly = Anomaly::Cycle(shape, order);
                let known = if order == Order::Data { *of_part } else { violated };
                if anomaly.violated().without(known).is_empty() {
                    continue;
                }
                let part = part.get_or_insert_with(|| graph.part(nodes, &mut numbers));
                let (links, exhausted) = Search::new(part, shape, order).shortest(meter);
                if let Some(links) = links {
                    let links = without_repetition(links);
                    let anomaly = anomaly_of(&links);
                    *of_part = of_part.union(anomaly.violated());
                    violated = violated.union(anomaly.violated());
                    let of_graph =
                        |link: Link| Link { transaction: nodes[link.transaction as usize], ..link };
                    let links = links.into_iter().map(of_graph).collect();
                    found.cycles.push(Cycle { anomaly, links, is_shortest: exhausted.is_none() });
                } else if let Some(exhausted) = exhausted {
                    found.undecided = found.undecided.union(anomaly.violated());
                    found.given_up.get_or_insert((anomaly, exhausted));
                }
                if let Some(exhausted) = exhausted.filter(|exhausted| *exhausted != Exhausted::Steps) {
                    // Time is up: all that was not looked for may be there.
                    found.undecided = Levels::of(Level::all());
                    found.given_up = Some((anomaly, exhausted));
                    return found;
                }
            }
        }
    }
    found
}

/// How a cycle may go on over anti-dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Further {
    /// Not at all.
    Never,
    /// If the step before was none.
    Apart,
    Always,
}

impl Shape {
    /// The dependencies of which every cycle of this shape has one, as a set.
    fn typical(self) -> u8 {
        match self {
            Shape::G0 => Dependency::WriteWrite.bit(),
            Shape::G1c => Dependency::WriteRead.bit() | Dependency::UnconfirmedWriteWrite.bit(),
            Shape::GSingle | Shape::GNonadjacent | Shape::G2 => Dependency::ReadWrite.bit(),
        }
    }

    /// Whether the typical dependency is an anti-dependency, which no other one may follow at once.
    fn keeps_apart(self) -> bool {
        matches!(self, Shape::GSingle | Shape::GNonadjacent)
    }
}

impl Order {
    /// The dependencies that this order is, as a set.
    fn bits(self) -> u8 {
        match self {
            Order::Data => 0,
            Order::Process => Dependency::Process.bit(),
            // At equal times, only the order of the process says which of its transactions came first.
            Order::Realtime => Dependency::Realtime.bit() | Dependency::Process.bit(),
        }
    }
}

/// The search for a shape in a strongly connected component.
///
/// It goes over *places*: twice the number of a node, and one more if the last step was an anti-dependency that no other may follow.
struct Search<'g> {
    graph: &'g Graph,
    shape: Shape,
    /// The dependencies besides anti-dependencies that a cycle may have, as a set.
    allowed: u8,
    further: Further,
    /// By place, the strongly connected component in the graph of places: only within one are there cycles.
    component: Vec<u32>,
    /// By place, the last round in which it was reached, and from where.
    reached: Vec<u32>,
    before: Vec<(u32, Dependency)>,
    round: u32,
}

impl<'g> Search<'g> {
    fn new(graph: &'g Graph, shape: Shape, order: Order) -> Search<'g> {
        let reads = if shape == Shape::G0 { 0 } else { Shape::G1c.typical() };
        let further = match shape {
            Shape::G0 | Shape::G1c => Further::Never,
            // A cycle with one anti-dependency has no two in a row.
            Shape::GSingle | Shape::GNonadjacent => Further::Apart,
            Shape::G2 => Further::Always,
        };
        let places = 2 * graph.nodes();
        let mut search = Search {
            graph,
            shape,
            allowed: Dependency::WriteWrite.bit() | reads | order.bits(),
            further,
            component: Vec::new(),
            reached: vec![0; places as usize],
            before: vec![(NONE, Dependency::WriteWrite); places as usize],
            round: 0,
        };
        let next = |place: u32, edge: &mut u32| {
            while let Some(&taken) = graph.edges_of(place / 2).get(*edge as usize) {
                *edge += 1;
                if let Some(to) = search.step(place, taken) {
                    return Some(to);
                }
            }
            None
        };
        let component = strongly_connected(places, next);
        search.component = component;
        if shape == Shape::GSingle {
            search.further = Further::Never;
        }
        search
    }

    /// The place that `edge` leads to from `place`, if a cycle of this shape may go there.
    fn step(&self, place: u32, edge: Edge) -> Option<u32> {
        let is_junction = place / 2 >= self.graph.transactions;
        let after_anti_dependency = place % 2;
        let state = if is_junction {
            // The same step goes on.
            after_anti_dependency
        } else if edge.label.bit() & self.allowed != 0 {
            0
        } else if edge.label == Dependency::ReadWrite {
            match self.further {
                Further::Apart if after_anti_dependency == 0 => 1,
                Further::Always => 0,
                Further::Apart | Further::Never => return None,
            }
        } else {
            return None;
        };
        Some(2 * edge.to + state)
    }

    /// A shortest cycle, and why a shorter one may have been missed.
    fn shortest(&mut self, meter: &Meter<'_>) -> (Option<Vec<Link>>, Option<Exhausted>) {
        // Enough to find one cycle in any case.
        let mut steps = Steps { pace: Pace::new(meter), left: EDGES_PER_SEARCH.max(4 * self.graph.size()) };
        // Fewer transactions would be another shape.
        let fewest = if self.shape == Shape::GNonadjacent { 4 } else { 2 };
        let mut best: Option<Vec<Link>> = None;
        for transaction in 0..self.graph.transactions {
            let limit = best.as_ref().map_or(usize::MAX, Vec::len);
            if limit <= fewest {
                break;
            }
            match self.through(transaction, limit, &mut steps) {
                Ok(cycle) => best = cycle.or(best),
                Err(exhausted) => return (best, Some(exhausted)),
            }
        }
        (best, None)
    }

    /// A shortest cycle of fewer than `limit` transactions that leaves `first` over the typical dependency.
    fn through(
        &mut self,
        first: u32,
        limit: usize,
        steps: &mut Steps<'_>,
    ) -> Result<Option<Vec<Link>>, Exhausted> {
        self.round += 1;
        let (graph, start, typical) = (self.graph, 2 * first, self.shape.typical());
        let state = u32::from(self.shape.keeps_apart());
        // Places behind as many transactions, and behind one more.
        let (mut level, mut next) = (Vec::new(), Vec::new());
        steps.take(graph.edges_of(first).len())?;
        for edge in graph.edges_of(first).iter().filter(|edge| edge.label.bit() & typical != 0) {
            self.reach(2 * edge.to + state, start, edge.label, &mut level, &mut next);
        }
        let mut transactions = 1;
        loop {
            // Junctions are added to the level while it is worked on.
            let mut position = 0;
            while let Some(&place) = level.get(position) {
                position += 1;
                steps.take(graph.edges_of(place / 2).len())?;
                for &edge in graph.edges_of(place / 2) {
                    match self.step(place, edge) {
                        Some(to) if to == start => return Ok(Some(self.way(place, edge.label, start))),
                        Some(to) => self.reach(to, place, edge.label, &mut level, &mut next),
                        None => {}
                    }
                }
            }
            transactions += 1;
            if next.is_empty() || transactions >= limit {
                return Ok(None);
            }
            level = std::mem::take(&mut next);
        }
    }

    /// Notes that `to` can be reached from `from`, unless it was reached before or no cycle leads back from it.
    fn reach(&mut self, to: u32, from: u32, label: Dependency, level: &mut Vec<u32>, next: &mut Vec<u32>) {
        let place = to as usize;
        if self.reached[place] == self.round || self.component[place] != self.component[from as usize] {
            return;
        }
        self.reached[place] = self.round;
        self.before[place] = (from, label);
        if to / 2 < self.graph.transactions { next.push(to) } else { level.push(to) }
    }

    /// The transactions from `start` to `last`, from which an edge with `label` leads back.
    fn way(&self, last: u32, label: Dependency, start: u32) -> Vec<Link> {
        let (mut place, mut label) = (last, label);
        let mut links = Vec::new();
        loop {
            if place / 2 < self.graph.transactions {
                links.push(Link { transaction: place / 2, label });
            }
            if place == start {
                break;
            }
            (place, label) = self.before[place as usize];
        }
        links.reverse();
        links
    }
}

/// The steps that a search may still take, such as looking at an edge.
pub(super) struct Steps<'m> {
    pub pace: Pace<'m>,
    pub left: usize,
}

impl Steps<'_> {
    /// So many are taken now.
    pub fn take(&mut self, steps: usize) -> Result<(), Exhausted> {
        self.pace.work(steps)?;
        self.left = self.left.checked_sub(steps).ok_or(Exhausted::Steps)?;
        Ok(())
    }
}

/// Whether no two anti-dependencies of a cycle follow one another.
fn is_apart(links: &[Link]) -> bool {
    let is_rw = |link: &Link| link.label == Dependency::ReadWrite;
    let next = links.iter().cycle().skip(1);
    !links.iter().zip(next).any(|(link, next)| is_rw(link) && is_rw(next))
}

/// A cycle through each transaction once. One that passes a transaction twice is two cycles; if no two anti-dependencies follow one
/// another in it, that holds for at least one of the two.
fn without_repetition(mut links: Vec<Link>) -> Vec<Link> {
    while let Some((first, second)) = repetition(&links) {
        let inner: Vec<Link> = links.drain(first..second).collect();
        if !is_apart(&links) {
            links = inner;
        }
    }
    links
}

/// The first transaction that comes again, by the positions of both.
fn repetition(links: &[Link]) -> Option<(usize, usize)> {
    let mut seen: Vec<(u32, u32)> = links.iter().map(|link| link.transaction).zip(0..).collect();
    seen.sort_unstable();
    let twice = seen.windows(2).find(|pair| pair[0].0 == pair[1].0)?;
    Some((twice[0].1 as usize, twice[1].1 as usize))
}

/// What a cycle is, by its dependencies.
fn anomaly_of(links: &[Link]) -> Anomaly {
    let count = |label: Dependency| links.iter().filter(|link| link.label == label).count();
    let shape = match count(Dependency::ReadWrite) {
        0 if links.iter().any(|link| link.label.bit() & Shape::G1c.typical() != 0) => Shape::G1c,
        0 => Shape::G0,
        1 => Shape::GSingle,
        _ if is_apart(links) => Shape::GNonadjacent,
        _ => Shape::G2,
    };
    let order = if count(Dependency::Realtime) > 0 {
        Order::Realtime
    } else if count(Dependency::Process) > 0 {
        Order::Process
    } else {
        Order::Data
    };
    Anomaly::Cycle(shape, order)
}
