//! Registers with unique writes: Gibbons and Korach, "Testing shared memories", SIAM J. Comput.
//! 26(4), 1997, section 4, extended to compare-and-set, crashed operations and failed comparisons.
//!
//! # Blocks
//!
//! Each value is written once, so the register holds it for one contiguous period. A *cluster* is a
//! write with the reads of its value; the initial value counts as a write before everything. A
//! successful compare-and-set from a to b reads a and writes b atomically, so b's cluster directly
//! follows a's. Clusters linked in this way form a *block*: a chain v₁ → v₂ → … → vₖ that starts
//! with a plain write or the initial value. Two successful compare-and-sets from the same value, a
//! cyclic chain, and an observed value that was never written are violations.
//!
//! An incomplete read is ignored. An incomplete write or compare-and-set took effect if its value
//! is observed, either by a completed operation or by an incomplete one that took effect. It is
//! then treated as completing at infinity. Otherwise it can be dropped: the register just holds the
//! previous value longer, and nothing reads the register in that time. Only a failed comparison can
//! tell the difference; see [`unequal`].
//!
//! # One block
//!
//! Let tᵢ be the time at which vᵢ is written. Then lᵢ ≤ tᵢ ≤ hᵢ, where lᵢ is the latest invocation
//! among the writer of vᵢ and the reads of vᵢ₋₁, and hᵢ is the earliest completion among the writer
//! and the reads of vᵢ. Also t₁ ≤ t₂ ≤ … ≤ tₖ. Conversely, given such times, every read of vᵢ fits
//! between tᵢ and tᵢ₊₁. Such times exist if and only if max(l₁…lᵢ) ≤ hᵢ for every i: take tᵢ =
//! max(l₁…lᵢ).
//!
//! # All blocks
//!
//! Let f be the earliest completion in a block and s the latest invocation. The block begins by f
//! and lasts at least until s. For every start b in [l₁, f] and every end e ≥ max(b, s), the times
//! tᵢ = max(b, l₁…lᵢ) fit. So the history is linearizable if and only if the blocks can be placed
//! without overlap such that a block with f < s covers [f, s] (a *forward* zone), and a block
//! with s ≤ f occupies some instant of [s, f] (a *backward* zone).
//!
//! Intervals are closed, so blocks may touch in either order. The conditions are therefore that
//! forward zones overlap only at their ends, and that no backward zone lies strictly inside a
//! forward one. These suffice: a backward zone that is not strictly inside a single forward zone
//! has an instant outside the interiors of all of them, because disjoint open intervals cannot
//! jointly cover a connected set.
//!
//! Sorting the blocks by the start of their zones, backward before forward at ties, then gives a
//! linearization: a zone that starts inside a forward zone F must be a backward zone that extends
//! to the end of F, so it can be placed after F.
//!
//! O(n + m log m) for m values, given the ranks.

use labrys_history::Value;

use super::ranks::{Ranked, Span, sorted_by_rank};
use super::values::Values;
use super::{Answer, RankAlgorithm, Wanted, unequal};
use crate::linearizable::impasse::Witness;
use crate::types::class::ClassCall;

/// No operation, or no value.
pub(super) const NONE: u32 = u32::MAX;
/// ID of the initial value.
pub(super) const INITIAL: u32 = 0;
/// The time of the initial write. Events have times from 1 on.
const BEFORE_ALL: u32 = 0;
/// The completion time of an incomplete operation.
pub(super) const NEVER: u32 = u32::MAX;

/// Maximum number of values in a witness. Longer chains are better shown from a later start.
const WITNESS_VALUES: usize = 16;

/// The values whose blocks contradict each other or themselves. Empty for a cyclic chain.
struct Conflict(Vec<u32>);

/// A call over value IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    Read(u32),
    Write(u32),
    CompareAndSet { expected: u32, new: u32 },
    CompareUnequal(u32),
}

/// A register history in which every observed value is written at most once.
#[derive(Debug)]
pub(super) struct Register {
    pub calls: Vec<Call>,
    /// Number of value IDs.
    pub values: u32,
}

impl Register {
    /// Returns `None` if the history does not meet the precondition.
    pub fn new<'v>(
        initial: &'v Value,
        roles: impl ExactSizeIterator<Item = Option<ClassCall<'v>>>,
    ) -> Option<Register> {
        let mut values = Values::new(initial, roles.len());
        let mut calls = Vec::with_capacity(roles.len());
        for role in roles {
            calls.push(values.call(role?)?);
        }
        Some(Register { calls, values: values.unique()? })
    }
}

impl RankAlgorithm for Register {
    fn decide(&self, ranked: &Ranked, order: Wanted) -> Option<Answer> {
        let mut clusters = Clusters::of(self, ranked);
        let mut zones = match clusters.link().and_then(|()| clusters.zones()) {
            Ok(zones) => zones,
            Err(conflict) => return Some(Answer::NonLinearizable(clusters.witness(conflict))),
        };
        if self.calls.iter().any(|call| matches!(call, Call::CompareUnequal(_))) {
            return unequal::decide(&clusters, &mut zones);
        }
        Some(Answer::Linearizable(match order {
            Wanted::Order => clusters.order(&zones),
            Wanted::Existence => Vec::new(),
        }))
    }
}

/// A value with its writer and its completed reads.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cluster {
    /// Position of the writer; [`NONE`] for the initial value or an unwritten one.
    pub writer: u32,
    pub writer_span: Span,
    /// The value that the writer expected; [`NONE`] for a plain write.
    pub expected: u32,
    /// The value that a compare-and-set replaces this one with, or [`NONE`].
    pub next: u32,
    /// Whether the register holds this value in every linearization.
    pub takes_effect: bool,
    reads: u32,
    /// The earliest completion among the reads.
    pub earliest_completion: u32,
    /// The latest invocation among the reads.
    pub latest_invocation: u32,
}

impl Cluster {
    const UNWRITTEN: Cluster = Cluster {
        writer: NONE,
        writer_span: Span::ABSENT,
        expected: NONE,
        next: NONE,
        takes_effect: false,
        reads: 0,
        earliest_completion: NEVER,
        latest_invocation: BEFORE_ALL,
    };
}

/// All clusters, linked into blocks.
pub(super) struct Clusters<'r> {
    pub register: &'r Register,
    ranked: &'r Ranked,
    /// Indexed by value ID.
    pub clusters: Vec<Cluster>,
}

impl<'r> Clusters<'r> {
    /// Builds the clusters of the operations present in `ranked`.
    fn of(register: &'r Register, ranked: &'r Ranked) -> Clusters<'r> {
        let clusters = vec![Cluster::UNWRITTEN; register.values as usize];
        let mut clusters = Clusters { register, ranked, clusters };
        clusters.clusters[INITIAL as usize].writer_span = Span { from: BEFORE_ALL, by: BEFORE_ALL };
        clusters.collect();
        clusters
    }

    /// Returns the writers of the blocks in `conflict`, and the reads that bound their zones.
    fn witness(&self, Conflict(mut open): Conflict) -> Option<Witness> {
        let mut values = Vec::new();
        while let Some(value) = open.pop() {
            if value != NONE && !values.contains(&value) {
                let Cluster { expected, next, .. } = self.clusters[value as usize];
                values.push(value);
                open.extend([expected, next]);
            }
            if values.len() > WITNESS_VALUES {
                return None;
            }
        }
        let is_needed = |position: u32| {
            let span = self.span(position);
            match self.register.calls[position as usize] {
                Call::Read(value) if span.by != NEVER && values.contains(&value) => {
                    let cluster = &self.clusters[value as usize];
                    span.by == cluster.earliest_completion || span.from == cluster.latest_invocation
                }
                Call::Write(new) | Call::CompareAndSet { new, .. } => {
                    span != Span::ABSENT && values.contains(&new)
                }
                Call::Read(_) | Call::CompareUnequal(_) => false,
            }
        };
        let positions = (0..self.register.calls.len() as u32).filter(|&at| is_needed(at)).collect();
        (!values.is_empty()).then_some(Witness { positions, claim: None })
    }

    /// Returns an operation's span with ranks counted from 1. It ends at [`NEVER`] if the operation
    /// is incomplete.
    pub fn span(&self, position: u32) -> Span {
        let end = self.ranked.end;
        self.ranked.span(position).map_or(Span::ABSENT, |Span { from, by }| Span {
            from: from + 1,
            by: if by < end { by + 1 } else { NEVER },
        })
    }

    fn collect(&mut self) {
        for (position, &call) in (0..).zip(&self.register.calls) {
            let span = self.span(position);
            if span == Span::ABSENT {
                continue;
            }
            match call {
                Call::Read(value) if span.by != NEVER => {
                    let cluster = &mut self.clusters[value as usize];
                    cluster.reads += 1;
                    cluster.earliest_completion = cluster.earliest_completion.min(span.by);
                    cluster.latest_invocation = cluster.latest_invocation.max(span.from);
                }
                Call::Write(new) => self.write(new, position, span, NONE),
                Call::CompareAndSet { expected, new } => self.write(new, position, span, expected),
                Call::Read(_) | Call::CompareUnequal(_) => {}
            }
        }
    }

    fn write(&mut self, value: u32, writer: u32, writer_span: Span, expected: u32) {
        let cluster = &mut self.clusters[value as usize];
        (cluster.writer, cluster.writer_span, cluster.expected) = (writer, writer_span, expected);
    }

    /// Marks the values that took effect and links their clusters.
    fn link(&mut self) -> Result<(), Conflict> {
        for value in 0..self.register.values {
            let cluster = &self.clusters[value as usize];
            if value == INITIAL || cluster.reads > 0 || cluster.writer_span.by != NEVER {
                self.take_effect(value)?;
            }
        }
        Ok(())
    }

    /// Marks `value` as having taken effect. If a compare-and-set wrote it, also marks the value
    /// that was expected, and so on back to a plain write.
    fn take_effect(&mut self, mut value: u32) -> Result<(), Conflict> {
        loop {
            let cluster = &mut self.clusters[value as usize];
            if std::mem::replace(&mut cluster.takes_effect, true) {
                return Ok(());
            }
            if cluster.writer_span == Span::ABSENT {
                return Err(Conflict(vec![value]));
            }
            let expected = cluster.expected;
            if expected == NONE {
                return Ok(());
            }
            let rival = std::mem::replace(&mut self.clusters[expected as usize].next, value);
            if rival != NONE {
                return Err(Conflict(vec![value, rival]));
            }
            value = expected;
        }
    }

    /// Returns the zones of all blocks, sorted into a linearization.
    fn zones(&self) -> Result<Vec<Zone>, Conflict> {
        let mut zones = Vec::new();
        let mut in_blocks = 0;
        let mut in_all = 0;
        for (value, cluster) in (0..).zip(&self.clusters) {
            if cluster.takes_effect {
                in_all += 1;
                if cluster.expected == NONE {
                    zones.push(
                        self.zone(value, &mut in_blocks).ok_or_else(|| Conflict(vec![value]))?,
                    );
                }
            }
        }
        // A cluster outside all blocks is on a cycle.
        if in_blocks < in_all {
            return Err(Conflict(Vec::new()));
        }
        Zone::sort(&mut zones)?;
        Ok(zones)
    }

    /// Returns the zone of the block that starts with `first`, and adds the block's number of
    /// clusters to `clusters`.
    fn zone(&self, first: u32, clusters: &mut u32) -> Option<Zone> {
        let mut zone = Zone { earliest_completion: NEVER, latest_invocation: BEFORE_ALL, first };
        let mut value = first;
        while value != NONE {
            let cluster = &self.clusters[value as usize];
            zone.latest_invocation = zone.latest_invocation.max(cluster.writer_span.from);
            let written_by = cluster.writer_span.by.min(cluster.earliest_completion);
            if zone.latest_invocation > written_by {
                return None;
            }
            zone.earliest_completion = zone.earliest_completion.min(written_by);
            zone.latest_invocation = zone.latest_invocation.max(cluster.latest_invocation);
            *clusters += 1;
            value = cluster.next;
        }
        Some(zone)
    }

    /// Returns the operations of the blocks, in the order of `zones`.
    pub fn order(&self, zones: &[Zone]) -> Vec<u32> {
        let reads = Reads::of(self);
        let mut order = Vec::with_capacity(self.register.calls.len());
        for zone in zones {
            let mut value = zone.first;
            while value != NONE {
                let cluster = &self.clusters[value as usize];
                if cluster.writer != NONE {
                    order.push(cluster.writer);
                }
                order.extend_from_slice(reads.of_value(value));
                value = cluster.next;
            }
        }
        order
    }
}

/// The completed reads of each value, sorted by invocation.
struct Reads {
    /// The reads of value v are `positions[starts[v]..starts[v + 1]]`.
    starts: Vec<u32>,
    positions: Vec<u32>,
}

impl Reads {
    fn of(clusters: &Clusters<'_>) -> Reads {
        let mut starts = Vec::with_capacity(clusters.clusters.len() + 1);
        let mut total = 0;
        starts.push(0);
        for cluster in &clusters.clusters {
            starts.push(total);
            total += cluster.reads;
        }
        let mut positions = vec![NONE; total as usize];
        // `starts[v + 1]` is the cursor for value v, and finishes at the end of its range.
        let put = |position: u32| {
            let call = clusters.register.calls[position as usize];
            if let (Call::Read(value), true) = (call, clusters.span(position).by != NEVER) {
                let cursor = &mut starts[value as usize + 1];
                positions[*cursor as usize] = position;
                *cursor += 1;
            }
        };
        let ranked = clusters.ranked;
        let length = clusters.ranked.length();
        if ranked.is_sorted {
            (0..length as u32).for_each(put);
        } else {
            let invoked =
                |position: usize| ranked.span(position as u32).map_or(ranked.end, |span| span.from);
            sorted_by_rank(length, ranked.end, invoked).into_iter().for_each(put);
        }
        Reads { starts, positions }
    }

    fn of_value(&self, value: u32) -> &[u32] {
        &self.positions
            [self.starts[value as usize] as usize..self.starts[value as usize + 1] as usize]
    }
}

/// The interval that a block must cover (forward) or touch (backward).
#[derive(Clone, Copy, Debug)]
pub(super) struct Zone {
    pub earliest_completion: u32,
    pub latest_invocation: u32,
    /// The block's first value.
    pub first: u32,
}

impl Zone {
    pub fn is_forward(&self) -> bool {
        self.earliest_completion < self.latest_invocation
    }

    pub fn begin(&self) -> u32 {
        self.earliest_completion.min(self.latest_invocation)
    }

    pub fn end(&self) -> u32 {
        self.earliest_completion.max(self.latest_invocation)
    }

    /// Sorts the zones into a linearization of their blocks.
    fn sort(zones: &mut [Zone]) -> Result<(), Conflict> {
        zones.sort_unstable_by_key(|zone| {
            2 * u64::from(zone.begin()) + u64::from(zone.is_forward())
        });
        let mut last_forward: Option<Zone> = None;
        for zone in zones {
            let fits = if zone.is_forward() { zone.begin() } else { zone.end() };
            if let Some(last) = last_forward
                && fits < last.end()
            {
                return Err(Conflict(vec![last.first, zone.first]));
            }
            if zone.is_forward() {
                last_forward = Some(*zone);
            }
        }
        Ok(())
    }
}
