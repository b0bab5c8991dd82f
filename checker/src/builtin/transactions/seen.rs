//! Computes what each session must have seen, and the resulting constraints on the order of writes.
//!
//! A read returns the last write to its key among those visible to it, so every other visible write
//! to that key precedes the write that it returned. Each such pair of writes is a [`Constraint`].
//! If the constraints are acyclic, some order of the writes explains every read (Bouajjani et al.,
//! "On verifying causal consistency", POPL 2017; Biswas and Enea, "On the complexity of checking
//! transactional consistency", OOPSLA 2019). A list read shows every visible append, so a missing
//! one is a contradiction by itself.
//!
//! Visibility depends on the session guarantees in force ([`SessionOrders`]). O(sessions ·
//! operations).

use labrys_search::budget::{Exhausted, Meter, Pace};
use petgraph::visit::{Dfs, VisitMap};

use super::accesses::{Accesses, Read};
use super::graph::{Dependency, Edges, Graph};
use super::history::{INITIAL, NONE};

/// The parts of session order that visibility respects: the session guarantees of Terry et
/// al. 1994.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SessionOrders {
    /// A write is ordered before the session's later reads.
    pub read_your_writes: bool,
    /// A read is ordered before the session's later reads.
    pub monotonic_reads: bool,
    /// A write is ordered before the session's later writes.
    pub monotonic_writes: bool,
    /// A read is ordered before the session's later writes.
    pub writes_follow_reads: bool,
}

impl SessionOrders {
    /// All four: causal consistency.
    pub const ALL: SessionOrders = SessionOrders {
        read_your_writes: true,
        monotonic_reads: true,
        monotonic_writes: true,
        writes_follow_reads: true,
    };
}

/// The write `before` precedes the write `after`, because `reader` returned `after` from `key`
/// although it must have seen `before`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Constraint {
    pub before: u32,
    /// [`INITIAL`] marks a contradiction: nothing precedes the initial value.
    pub after: u32,
    /// Equal to `after` if the constraint comes from the version order rather than from a read.
    pub reader: u32,
    pub key: u32,
}

impl Constraint {
    /// Returns the constraint, if any, that follows if the write `before` is visible to this
    /// `read`.
    pub fn new(accesses: &Accesses, reader: u32, read: Read, before: u32) -> Option<Constraint> {
        let Read { key, writer } = read;
        let in_list = accesses.list_index(before, key);
        let is_in_list_read = in_list.is_some() && accesses.list_index(writer, key) >= in_list;
        if before == writer || is_in_list_read {
            return None;
        }
        // A list that lacks a visible append is a contradiction.
        let after = if in_list.is_some() { INITIAL } else { writer };
        Some(Constraint { before, after, reader, key })
    }
}

/// Graph nodes per operation.
const PARTS: u32 = 4;

/// Returns an operation's four nodes. They stand for its reads, its writes, all reads of its
/// session up to and including it, and all writes of its session up to and including it.
fn nodes(operation: u32) -> [u32; 4] {
    [0, 1, 2, 3].map(|part| PARTS * operation + part)
}

/// Returns the node of an operation's reads.
pub(super) fn read_of(operation: u32) -> u32 {
    nodes(operation)[0]
}

/// Returns the node of an operation's writes.
pub(super) fn write_of(operation: u32) -> u32 {
    nodes(operation)[1]
}

/// Returns the node of the list prefix that ends at `index`.
fn list_of(accesses: &Accesses, index: u32) -> u32 {
    nodes(accesses.operation_count() + index)[2]
}

/// Returns the operation of a read or write node, or `None` if the node stands for a prefix of a
/// session or of a list.
pub(super) fn operation_of(node: u32) -> Option<u32> {
    (node % PARTS < 2).then_some(node / PARTS)
}

/// Returns the visibility graph. Each edge points from a node to one that it must have seen.
pub(super) fn relations(accesses: &Accesses, kept: SessionOrders) -> Edges {
    let mut edges =
        Edges::new(PARTS as usize * (accesses.operation_count() as usize + accesses.lists.len()));
    for (index, pair) in (1..).zip(accesses.lists.windows(2)).filter(|(_, pair)| pair[1] != INITIAL)
    {
        let list = list_of(accesses, index);
        edges.add(list, write_of(pair[1]), Dependency::WriteRead);
        if pair[0] != INITIAL {
            edges.add(list, list_of(accesses, index - 1), Dependency::WriteRead);
        }
    }
    for operation in 0..accesses.operation_count() {
        let [read, write, all_read, all_written] = nodes(operation);
        let reads = accesses.reads(operation);
        for source in reads.iter().filter(|read| read.writer != INITIAL) {
            let list = accesses
                .list_index(source.writer, source.key)
                .map(|index| list_of(accesses, index));
            let shown = list.unwrap_or(write_of(source.writer));
            edges.add(read, shown, Dependency::WriteRead);
            if kept.writes_follow_reads {
                edges.add(write, shown, Dependency::WriteRead);
            }
        }
        if !reads.is_empty() {
            edges.add(all_read, read, Dependency::Process);
        }
        if !accesses.writes(operation).is_empty() {
            edges.add(all_written, write, Dependency::Process);
        }
        let previous = accesses.previous[operation as usize];
        if previous == NONE {
            continue;
        }
        let [_, _, read_before, written_before] = nodes(previous);
        let orders = [
            (true, all_read, read_before),
            (true, all_written, written_before),
            (kept.monotonic_reads, read, read_before),
            (kept.read_your_writes, read, written_before),
            (kept.writes_follow_reads, write, read_before),
            (kept.monotonic_writes, write, written_before),
        ];
        for (is_kept, later, earlier) in orders {
            if is_kept {
                edges.add(later, earlier, Dependency::Process);
            }
        }
    }
    for &(earlier, later) in &accesses.in_real_time {
        let [_, _, all_read, all_written] = nodes(earlier);
        for node in [read_of(later), write_of(later)] {
            edges.add(node, all_read, Dependency::Realtime);
            edges.add(node, all_written, Dependency::Realtime);
        }
    }
    edges
}

/// Returns the constraints that follow from the reads, grouped by session.
///
/// # Errors
/// Returns the limit that was reached.
pub(super) fn constraints(
    accesses: &Accesses,
    kept: SessionOrders,
    meter: &Meter<'_>,
) -> Result<Vec<Constraint>, Exhausted> {
    if !kept.monotonic_reads {
        return Ok(of_own_writes(accesses));
    }
    let edges = relations(accesses, kept);
    meter.check_memory(edges.bytes())?;
    let graph = edges.into_graph();
    let mut observer = Observer {
        accesses,
        walk: Dfs::from_parts(
            Vec::new(),
            SeenBy { session: NONE, last: vec![NONE; graph.nodes() as usize] },
        ),
        graph,
        by_key: vec![Progress { session: NONE, seen: Vec::new(), latest: NONE }; accesses.keys],
    };
    let mut constraints = Vec::new();
    let mut pace = Pace::new(meter);
    for session in 0..accesses.sessions.len() as u32 {
        for operation in accesses.in_session(session) {
            let reads = accesses.reads(operation);
            if !reads.is_empty() {
                observer.see(session, read_of(operation), &mut pace)?;
            }
            for &read in reads {
                observer.compare(session, operation, read, kept.monotonic_writes, &mut constraints);
            }
        }
        meter.check_memory(constraints.len() * size_of::<Constraint>())?;
    }
    Ok(constraints)
}

/// Returns the constraints of read-your-writes alone: a session's last write to a key is visible to
/// its reads.
pub(super) fn of_own_writes(accesses: &Accesses) -> Vec<Constraint> {
    let mut constraints = Vec::new();
    // The last session and operation that wrote each key.
    let mut written: Vec<(u32, u32)> = vec![(NONE, NONE); accesses.keys];
    for session in 0..accesses.sessions.len() as u32 {
        for operation in accesses.in_session(session) {
            for &read in accesses.reads(operation) {
                let (by, before) = written[read.key as usize];
                if by == session {
                    constraints.extend(Constraint::new(accesses, operation, read, before));
                }
            }
            for &key in accesses.writes(operation) {
                written[key as usize] = (session, operation);
            }
        }
    }
    constraints
}

/// A session's view of a key.
#[derive(Clone)]
struct Progress {
    /// The session that this entry belongs to.
    session: u32,
    /// (chain, write) for the writes that became visible since the session's last read of the key.
    seen: Vec<(u32, u32)>,
    /// The write that the session's last read of the key returned. It follows all other writes that
    /// were visible to that read.
    latest: u32,
}

/// Traverses the visibility graph from the reads of one session at a time.
struct Observer<'a> {
    accesses: &'a Accesses,
    graph: Graph,
    walk: Dfs<u32, SeenBy>,
    by_key: Vec<Progress>,
}

/// The nodes that one session has seen. Unlike a bit set, it need not be cleared for the next
/// session, which would take quadratic time if there are many short sessions.
struct SeenBy {
    session: u32,
    /// The last session that reached each node.
    last: Vec<u32>,
}

impl VisitMap<u32> for SeenBy {
    fn visit(&mut self, node: u32) -> bool {
        std::mem::replace(&mut self.last[node as usize], self.session) != self.session
    }

    fn is_visited(&self, node: &u32) -> bool {
        self.last[*node as usize] == self.session
    }

    fn unvisit(&mut self, node: u32) -> bool {
        std::mem::replace(&mut self.last[node as usize], NONE) == self.session
    }
}

impl Observer<'_> {
    /// Makes `node` and everything reachable from it visible to `session`.
    fn see(&mut self, session: u32, node: u32, pace: &mut Pace<'_>) -> Result<(), Exhausted> {
        self.walk.discovered.session = session;
        self.walk.move_to(node);
        while let Some(node) = self.walk.next(&self.graph) {
            let accesses = self.accesses;
            if let Some(operation) =
                operation_of(node).filter(|operation| write_of(*operation) == node)
            {
                let chain = accesses.chain(operation);
                for &key in accesses.writes(operation) {
                    self.progress(session, key).seen.push((chain, operation));
                }
            }
            pace.work(1 + self.graph.edges_of(node).len())?;
        }
        Ok(())
    }

    fn progress(&mut self, session: u32, key: u32) -> &mut Progress {
        let progress = &mut self.by_key[key as usize];
        if progress.session != session {
            progress.session = session;
            progress.seen.clear();
            progress.latest = NONE;
        }
        progress
    }

    /// Adds the constraints of one read. If `is_chain_ordered`, the writes of a chain (see
    /// `Accesses::chain`) are already ordered, so only the last write of each chain needs a
    /// constraint.
    fn compare(
        &mut self,
        session: u32,
        reader: u32,
        read: Read,
        is_chain_ordered: bool,
        constraints: &mut Vec<Constraint>,
    ) {
        let accesses = self.accesses;
        let progress = self.progress(session, read.key);
        let mut seen = std::mem::take(&mut progress.seen);
        let latest = std::mem::replace(&mut progress.latest, read.writer);
        seen.sort_unstable();
        let last =
            seen.chunk_by(|a, b| is_chain_ordered && a.0 == b.0).filter_map(<[(u32, u32)]>::last);
        for &(_, before) in last {
            constraints.extend(Constraint::new(accesses, reader, read, before));
        }
        if latest < INITIAL {
            constraints.extend(Constraint::new(accesses, reader, read, latest));
        }
    }
}
