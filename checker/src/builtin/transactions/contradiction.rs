//! Finds and explains a cycle among the visibility [`relations`] and the write-order constraints.
//!
//! Detection takes O(nodes + edges). To find a short cycle, breadth-first searches then start from
//! a limited number of writes in one strongly connected component. petgraph's `astar` finds the
//! same paths, but is slower (see `DECISIONS.md`).

use std::cmp::Reverse;

use labrys_search::budget::{Exhausted, Meter};
use rustc_hash::FxHashMap;

use labrys_history::Value;

use super::accesses::{Accesses, Read};
use super::cycles::Link;
use super::explain::{self, Describe, Missed};
use super::graph::{Dependency, Graph};
use super::history::{INITIAL, NONE, end_of};
use super::seen::{Constraint, SessionOrders, operation_of, read_of, relations, write_of};
use crate::support::json::to_json;
use crate::types::verdict::{Anomaly, IsolationAnomaly, TransactionDependency};

/// Maximum number of writes from which to search for a short cycle.
const STARTS: usize = 64;
/// Maximum number of operations that an explanation lists to show how a write became visible to a
/// read.
const NAMED_BETWEEN: usize = 4;

/// A cycle of operations, each of which must precede the next.
#[derive(Debug)]
pub(super) struct Contradiction {
    /// Each operation, with the kind of its edge to the next.
    links: Vec<Link>,
    /// The constraints on the cycle.
    constraints: Vec<Constraint>,
    /// Whether no shorter cycle exists in its component.
    is_shortest: bool,
}

/// Whether all sessions must agree on the order of writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Orders {
    One,
    OnePerSession,
}

/// Returns a cycle, if any, formed by `constraints` and by the visibility that the session
/// guarantees in `kept` require. `constraints` must be grouped by session.
///
/// # Errors
/// Returns the limit that was reached.
pub(super) fn find(
    accesses: &Accesses,
    kept: SessionOrders,
    constraints: &[Constraint],
    orders: Orders,
    meter: &Meter<'_>,
) -> Result<Option<Contradiction>, Exhausted> {
    let missed = constraints.iter().filter(|constraint| constraint.after == INITIAL);
    if let Some(&constraint) = missed.min_by_key(|constraint| constraint.reader) {
        // A read misses a visible write.
        let links = through_read(&relations(accesses, kept).into_graph(), constraint);
        return Ok(Some(Contradiction { links, constraints: vec![constraint], is_shortest: true }));
    }
    let graph = order(accesses, kept, constraints, meter)?;
    let parts = graph.cyclic_parts();
    let Some(part) = parts.first() else { return Ok(None) };
    if orders == Orders::One || constraints.is_empty() {
        return Ok(Some(shortest(&graph, part, constraints)));
    }
    // A session can contradict itself only if one of its constraints lies within a component.
    let mut part_of = vec![NONE; graph.nodes() as usize];
    for (number, part) in (0..).zip(&parts) {
        part.iter().for_each(|node| part_of[*node as usize] = number);
    }
    let is_in_part = |constraint: &Constraint| {
        let [before, after] = [constraint.before, constraint.after]
            .map(|operation| part_of[write_of(operation) as usize]);
        before == after && before != NONE
    };
    let session_of = |constraint: &Constraint| accesses.session_of(constraint.reader);
    let by_session = constraints.chunk_by(|a, b| session_of(a) == session_of(b));
    for of_session in by_session.filter(|of_session| of_session.iter().any(is_in_part)) {
        let found = find(accesses, kept, of_session, Orders::One, meter)?;
        if found.is_some() {
            return Ok(found);
        }
    }
    // The visibility relation may be cyclic by itself.
    find(accesses, kept, &[], Orders::One, meter)
}

/// Returns the known order of the writes. Each edge points from a node to an earlier one.
fn order(
    accesses: &Accesses,
    kept: SessionOrders,
    constraints: &[Constraint],
    meter: &Meter<'_>,
) -> Result<Graph, Exhausted> {
    meter.check_time()?;
    let mut edges = relations(accesses, kept);
    for constraint in constraints {
        edges.add(write_of(constraint.after), write_of(constraint.before), Dependency::WriteWrite);
    }
    // A read-modify-write follows the write that it read, under every guarantee.
    for operation in 0..accesses.operation_count() {
        for source in replaced(accesses, operation) {
            edges.add(write_of(operation), write_of(source.writer), Dependency::WriteRead);
        }
    }
    meter.check_memory(edges.bytes())?;
    Ok(edges.into_graph())
}

/// Returns an operation's reads of keys that it also writes.
fn replaced(accesses: &Accesses, operation: u32) -> impl Iterator<Item = &Read> {
    let writes = accesses.writes(operation);
    let reads = accesses.reads(operation).iter();
    reads.filter(move |read| read.writer != INITIAL && writes.contains(&read.key))
}

/// Returns the cycle from the reader of `constraint` to the write that it missed, and back along
/// the path by which that write is visible.
fn through_read(visibility: &Graph, constraint: Constraint) -> Vec<Link> {
    let reader = read_of(constraint.reader);
    let before = write_of(constraint.before);
    let mut steps = path(visibility, reader, before, None).unwrap_or_default();
    steps.push((before, Dependency::ReadWrite));
    explain::from_read(&links(&steps))
}

/// Shortens a cycle by real-time edges, of which the graph has only the transitive reduction. The
/// first link stays.
fn shorten(links: &mut Vec<Link>, ended_before: impl Fn(u32, u32) -> bool) {
    let Some(first) = links.first().map(|link| link.transaction) else { return };
    if let Some(last) = links.iter().position(|link| ended_before(link.transaction, first)) {
        links.truncate(last + 1);
        links[last].label = Dependency::Realtime;
    }
    links.dedup_by(|link, previous| {
        link.label == Dependency::Realtime && previous.label == Dependency::Realtime
    });
}

/// Returns a short cycle in a strongly connected component.
fn shortest(graph: &Graph, part: &[u32], constraints: &[Constraint]) -> Contradiction {
    let writes = || part.iter().filter(|node| operation_of(**node).map(write_of) == Some(**node));
    let cycles = writes().take(STARTS).filter_map(|start| path(graph, *start, *start, Some(part)));
    let links = links(&cycles.min_by_key(|steps| links(steps).len()).unwrap_or_default());
    let next = links.iter().cycle().skip(1);
    let pairs: Vec<(u32, u32)> =
        links.iter().zip(next).map(|(link, next)| (link.transaction, next.transaction)).collect();
    let is_used = |constraint: &&Constraint| pairs.contains(&(constraint.before, constraint.after));
    let constraints = constraints.iter().filter(is_used).copied().collect();
    Contradiction { links, constraints, is_shortest: writes().count() <= STARTS }
}

/// Returns the path from `from` to `to` that passes through the fewest operations. Each entry is a
/// node and the label of the edge that leaves it. If `part` is given, the path stays within those
/// nodes.
fn path(graph: &Graph, from: u32, to: u32, part: Option<&[u32]>) -> Option<Vec<(u32, Dependency)>> {
    let mut came_from: FxHashMap<u32, (u32, Dependency)> = FxHashMap::default();
    // The current and the next BFS level.
    let mut level = vec![from];
    let mut next = Vec::new();
    loop {
        let mut position = 0;
        while let Some(&node) = level.get(position) {
            position += 1;
            for edge in graph.edges_of(node) {
                if edge.to == to {
                    return Some(steps(&came_from, from, (node, edge.label)));
                }
                let is_outside = part.is_some_and(|part| part.binary_search(&edge.to).is_err());
                if edge.to == from || is_outside || came_from.contains_key(&edge.to) {
                    continue;
                }
                came_from.insert(edge.to, (node, edge.label));
                if operation_of(edge.to).is_some() {
                    next.push(edge.to)
                } else {
                    level.push(edge.to)
                }
            }
        }
        if next.is_empty() {
            return None;
        }
        level = std::mem::take(&mut next);
    }
}

/// Reconstructs the path from `from` to `last`.
fn steps(
    came_from: &FxHashMap<u32, (u32, Dependency)>,
    from: u32,
    last: (u32, Dependency),
) -> Vec<(u32, Dependency)> {
    let mut steps = vec![last];
    let mut node = last.0;
    while node != from {
        let before = came_from[&node];
        steps.push(before);
        node = before.0;
    }
    steps.reverse();
    steps
}

/// Converts a cycle of backward edges into its operations in forward order.
fn links(steps: &[(u32, Dependency)]) -> Vec<Link> {
    let of_operation = |(node, label): &(u32, Dependency)| Some((operation_of(*node)?, *label));
    let back: Vec<(u32, Dependency)> = steps.iter().filter_map(of_operation).collect();
    let labels = back.iter().cycle().skip(back.len().saturating_sub(1)).map(|(_, label)| *label);
    let mut links: Vec<Link> = back
        .iter()
        .zip(labels)
        .map(|(&(transaction, _), label)| Link { transaction, label })
        .collect();
    links.reverse();
    links
}

/// Returns whether `earlier` succeeded before `later` was invoked.
fn precedes(describer: &dyn Describe, earlier: u32, later: u32) -> bool {
    end_of(describer.recorded(earlier)) < describer.recorded(later).invoked_at()
}

impl Contradiction {
    /// Names the anomaly: `G1c-process` if operations saw each other's effects, `stale-read` if one
    /// session missed a write, and `incompatible-order` if sessions disagree on the order of
    /// writes.
    fn name(&self, accesses: &Accesses) -> Anomaly {
        let mut sessions =
            self.constraints.iter().map(|constraint| accesses.chain(constraint.reader));
        let Some(first) = sessions.next() else { return Anomaly::G1cProcess };
        if sessions.all(|session| session == first) {
            Anomaly::StaleRead
        } else {
            Anomaly::IncompatibleOrder
        }
    }

    /// Converts the contradiction to evidence.
    pub fn evidence(
        &self,
        accesses: &Accesses,
        kept: SessionOrders,
        violates: &str,
        describer: &dyn Describe,
    ) -> IsolationAnomaly {
        let graph = relations(accesses, kept).into_graph();
        let ended_before = |earlier, later| {
            !accesses.in_real_time.is_empty() && precedes(describer, earlier, later)
        };
        let stale = self.stale_read(ended_before);
        let (name, mut links) = match stale {
            Some(stale) => (Anomaly::StaleRead, through_read(&graph, stale)),
            None => (self.name(accesses), explain::from_read(&self.links)),
        };
        let blamed = match (name, stale) {
            (Anomaly::StaleRead, None) => self.most_suspect_read(&links, describer),
            _ => None,
        };
        // The headline begins with the first edge.
        links.rotate_left(blamed.map_or(0, |(position, _)| position));
        shorten(&mut links, ended_before);
        let missed = stale.map(|Constraint { before, key, .. }| Missed {
            key: describer.key(key),
            value: describer.value(before, key),
        });
        let explain = |link: Link, later, names: [&str; 2]| match stale {
            Some(stale) if link.label == Dependency::ReadWrite => {
                let is_evident = stale.after == INITIAL || ended_before(stale.after, stale.before);
                self.missed(stale, is_evident, names, describer)
            }
            Some(_) | None => self.dependency(accesses, &graph, link, later, names, describer),
        };
        let anomaly = explain::contradiction(name, &links, missed, describer, explain);
        IsolationAnomaly {
            culprit: blamed.map(|(_, read)| read).or(anomaly.culprit),
            violates: vec![violates.to_owned()],
            is_shortest: self.is_shortest || links.len() <= 2,
            ..anomaly
        }
    }

    /// Returns the constraint of the first read that is wrong by itself: real time or the rest of
    /// the cycle puts the value that it returned before a write that it must have seen.
    fn stale_read(&self, ended_before: impl Fn(u32, u32) -> bool) -> Option<Constraint> {
        let ordered = self.links.iter().filter(|link| link.label == Dependency::WriteWrite);
        let ordered: Vec<u32> = ordered.map(|link| link.transaction).collect();
        let is_stale = |&Constraint { before, after, reader, .. }: &Constraint| {
            if after == INITIAL {
                return true;
            }
            // Without a read, the constraint is an assumption of the user.
            reader != after && (ordered == [before] || ended_before(after, before))
        };
        self.constraints.iter().copied().filter(is_stale).min_by_key(|stale| stale.reader)
    }

    /// Chooses whom to blame when the reads of one session contradict each other. Returns the
    /// position of the link that rests on that read, and the read's index.
    ///
    /// It is the last read that returned the older of two writes in real time, or else the last
    /// read. The level may not require real-time order, so that order is only used for this choice.
    fn most_suspect_read(&self, links: &[Link], describer: &dyn Describe) -> Option<(usize, u64)> {
        let next = links.iter().cycle().skip(1);
        let reads = links.iter().zip(next).enumerate().filter_map(|(position, (link, next))| {
            let constraint = self.constraint_between(link.transaction, next.transaction)?;
            let is_from_read =
                link.label == Dependency::WriteWrite && constraint.reader != constraint.after;
            is_from_read.then_some((position, constraint))
        });
        let (position, constraint) = reads.min_by_key(|(_, one)| {
            Reverse((precedes(describer, one.after, one.before), describer.index(one.reader)))
        })?;
        Some((position, describer.index(constraint.reader)))
    }

    /// Returns the constraint with which the explanation puts one write before another.
    fn constraint_between(&self, earlier: u32, later: u32) -> Option<&Constraint> {
        self.constraints.iter().find(|one| (one.before, one.after) == (earlier, later))
    }

    /// Explains why the read of `stale` precedes the write that it must have seen. `is_evident`
    /// says that real time orders the two writes.
    fn missed(
        &self,
        stale: Constraint,
        is_evident: bool,
        [reader, writer]: [&str; 2],
        describer: &dyn Describe,
    ) -> TransactionDependency {
        let index = |operation| describer.index(operation);
        let key = describer.key(stale.key);
        let place = explain::place(key);
        let value = describer.value(stale.before, stale.key);
        let mut context = Vec::new();
        let reason = if stale.after == INITIAL {
            format!("{reader} did not see {value}, which {writer} wrote to {place}")
        } else {
            let on_cycle = self.links.iter().map(|link| link.transaction);
            let between = on_cycle.filter(|one| ![stale.before, stale.after].contains(one));
            let between = if is_evident { Vec::new() } else { between.map(index).collect() };
            let (phrase, named) = phrase_about(between);
            let source = index(stale.after);
            context = [vec![source], named].concat();
            format!(
                "{reader} read {} from {place}, which #{source} wrote before {writer} wrote \
                 {value}{phrase}",
                describer.value(stale.after, stale.key)
            )
        };
        TransactionDependency {
            key: to_json(key),
            value: to_json(value),
            context,
            ..TransactionDependency::new(Dependency::ReadWrite.kind(), reason)
        }
    }

    /// Explains why the operation of `link` precedes `later`.
    fn dependency(
        &self,
        accesses: &Accesses,
        graph: &Graph,
        link: Link,
        later: u32,
        [first, second]: [&str; 2],
        describer: &dyn Describe,
    ) -> TransactionDependency {
        let earlier = link.transaction;
        let because = |reason| TransactionDependency::new(link.label.kind(), reason);
        // `sentence` receives the written value and the key as text.
        let of_write = |writer: u32, key: u32, sentence: &dyn Fn(&Value, &str) -> String| {
            let value = describer.value(writer, key);
            let key = describer.key(key);
            let place = explain::place(key);
            TransactionDependency {
                key: to_json(key),
                value: to_json(value),
                ..because(sentence(value, &place))
            }
        };
        match (link.label, self.constraint_between(earlier, later)) {
            (Dependency::WriteRead, _) => {
                let shows = |read: &&Read| accesses.shown(read).contains(&earlier);
                let key = accesses.reads(later).iter().find(shows).map_or(0, |read| read.key);
                of_write(earlier, key, &|value, key| {
                    format!("{second} read {value} from {key}, which {first} wrote")
                })
            }
            (Dependency::WriteWrite, Some(Constraint { after, reader, key, .. }))
                if reader == after =>
            {
                of_write(later, *key, &|value, key| {
                    format!(
                        "{second} wrote {value} to {key} after {first}, by the per-key order of \
                         --assume"
                    )
                })
            }
            (Dependency::WriteWrite, Some(constraint)) => {
                let reader = describer.index(constraint.reader);
                let (between, mut context) = through(graph, *constraint, describer);
                context.push(reader);
                let sentence = |value: &Value, key: &str| {
                    format!(
                        "#{reader} read {value} from {key}, but must have seen {first}{between}"
                    )
                };
                TransactionDependency { context, ..of_write(later, constraint.key, &sentence) }
            }
            (Dependency::ReadWrite, _) => because(format!("{first} did not see {second}")),
            (Dependency::Realtime, _) => because(format!("{first} ended before {second} began")),
            (
                Dependency::Process | Dependency::WriteWrite | Dependency::UnconfirmedWriteWrite,
                _,
            ) => because(format!(
                "process {} executed {first} before {second}",
                describer.recorded(earlier).process()
            )),
        }
    }
}

/// Returns a phrase about the operations through which a write is visible to a read, and the
/// operations that it names.
fn through(graph: &Graph, constraint: Constraint, describer: &dyn Describe) -> (String, Vec<u64>) {
    let steps = path(graph, read_of(constraint.reader), write_of(constraint.before), None);
    let between: Vec<u64> = steps
        .unwrap_or_default()
        .iter()
        .skip(1)
        .filter_map(|(node, _)| operation_of(*node))
        .map(|operation| describer.index(operation))
        .collect();
    phrase_about(between)
}

/// Returns a phrase such as ` through #4 and #6`, and those of the operations that it names.
fn phrase_about(between: Vec<u64>) -> (String, Vec<u64>) {
    match between.len() {
        0 => (String::new(), between),
        1..=NAMED_BETWEEN => {
            let names: Vec<String> = between.iter().map(|index| format!("#{index}")).collect();
            (format!(" through {}", names.join(" and ")), between)
        }
        more => (format!(" through {more} other operations"), Vec::new()),
    }
}
