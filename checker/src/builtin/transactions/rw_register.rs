//! Infers version orders and dependencies for read-write register histories.
//!
//! A register does not reveal its earlier values. If a transaction reads one value of a key and
//! then writes another, the value read precedes the value written (writes follow reads). More
//! versions can be ordered with [assumptions](Assumption) about each key, or with a commit order
//! that the database reports ([`TRANSACTION_ORDER`]). The version order usually stays partial, so
//! an acyclic graph does not prove validity (Kingsbury and Alvaro 2020).
//!
//! O(n log n); with linearizable keys, O(n · c) for concurrency c on a key.

use labrys_history::{Process, TRANSACTION_ORDER};
use petgraph::visit::Dfs;
use rustc_hash::{FxHashMap, FxHashSet};

use super::anomalies::Phenomenon;
use super::consistency::Level;
use super::explain::{VersionOrder, brief};
use super::graph::{Dependency, Edges};
use super::history::{INITIAL, NONE, Transactions, Version};
use super::results::Results;
use super::seen::Constraint;
use super::within::Access;
use crate::support::sort::sort_by_numbers;

/// An assumption about each key, used to infer its version order. Each variant includes the ones
/// before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Assumption {
    /// No assumption.
    Nothing,
    /// A transaction's write to a key follows the version that it read.
    #[default]
    WritesFollowReads,
    /// Each key is sequentially consistent: no process sees an older version after a newer one.
    SequentialKeys,
    /// Each key is linearizable.
    LinearizableKeys,
}

impl Assumption {
    /// All assumptions, with their names on the command line.
    pub const NAMED: [(&'static str, Assumption); 4] = [
        ("nothing", Assumption::Nothing),
        ("writes-follow-reads", Assumption::WritesFollowReads),
        ("sequential-keys", Assumption::SequentialKeys),
        ("linearizable-keys", Assumption::LinearizableKeys),
    ];

    /// Returns the assumption that `level` guarantees.
    pub(super) fn implied_by(level: Level) -> Assumption {
        if level.includes("strong-snapshot-isolation") {
            Assumption::LinearizableKeys
        } else if level.includes("strong-session-snapshot-isolation") {
            Assumption::SequentialKeys
        } else {
            Assumption::Nothing
        }
    }
}

/// An earlier and a later version of a key, and the assumption that orders them.
type Pair = (u32, u32, Assumption);

/// The partial version order of all keys.
pub(super) struct Registers {
    /// Sorted (earlier, later) pairs. The initial version implicitly precedes all others.
    pairs: Vec<(u32, u32)>,
}

impl Access {
    /// Returns the first version read or written.
    fn first(&self) -> u32 {
        if self.read == NONE { self.wrote } else { self.read }
    }

    /// Returns the last version read or written.
    fn last(&self) -> u32 {
        if self.wrote == NONE { self.read_last } else { self.wrote }
    }
}

impl Registers {
    /// Infers the version order, and records cyclic ones in `results`.
    pub fn infer(
        transactions: &Transactions<'_>,
        accesses: &[Access],
        assumption: Assumption,
        results: &mut Results,
    ) -> Registers {
        let mut pairs = order_of_database(transactions, accesses);
        if assumption >= Assumption::WritesFollowReads {
            let updates =
                accesses.iter().filter(|access| access.read != NONE && access.wrote != NONE);
            pairs.extend(
                updates.map(|access| (access.read, access.wrote, Assumption::WritesFollowReads)),
            );
        }
        if assumption >= Assumption::SequentialKeys {
            let reads = accesses.iter().filter(|access| access.read != NONE);
            pairs.extend(
                reads.map(|access| (access.read, access.read_last, Assumption::SequentialKeys)),
            );
            add_order_of_processes(transactions, accesses, &mut pairs);
        }
        if assumption >= Assumption::LinearizableKeys {
            add_order_of_real_time(transactions, accesses, &mut pairs);
        }
        // A version without a writer was the key's initial value. If nil is read after it, assume
        // that the read's result was not recorded, rather than that the key went back to nil.
        let is_unrecorded = |earlier: u32, later: u32| {
            later == INITIAL && transactions.versions[earlier as usize].writer == NONE
        };
        pairs.retain(|&(earlier, later, _)| {
            earlier != later && earlier != INITIAL && !is_unrecorded(earlier, later)
        });
        remove_cycles(transactions, &mut pairs, results);
        let mut pairs: Vec<(u32, u32)> =
            pairs.into_iter().map(|(earlier, later, _)| (earlier, later)).collect();
        pairs.extend(across_unknown_outcomes(transactions, &pairs));
        pairs.sort_unstable();
        pairs.dedup();
        results.unordered += unordered(transactions, accesses, &pairs);
        Registers { pairs }
    }

    /// Returns the version order as constraints on the writers.
    pub fn order_of_writes(&self, transactions: &Transactions<'_>) -> Vec<Constraint> {
        let constraint = |&(earlier, later): &(u32, u32)| {
            let before = transactions.writer(earlier)?;
            let after = transactions.writer(later)?;
            let key = transactions.versions[later as usize].key;
            (before != after).then_some(Constraint { before, after, reader: after, key })
        };
        self.pairs.iter().filter_map(constraint).collect()
    }

    /// Adds the data dependencies. O(n log n).
    pub fn add_dependencies(
        &self,
        transactions: &Transactions<'_>,
        accesses: &[Access],
        edges: &mut Edges,
    ) {
        for transaction in transactions.with_effect() {
            for step in transactions.reads(transaction) {
                if let Some(writer) = transactions.writer(step.version) {
                    edges.add(writer, transaction, Dependency::WriteRead);
                }
            }
        }
        // (version, transaction that overwrote it)
        let mut replaced_by: Vec<(u32, u32)> = Vec::with_capacity(self.pairs.len());
        for &(earlier, later) in &self.pairs {
            let Some(writer) = transactions.writer(later) else { continue };
            replaced_by.push((earlier, writer));
            if let Some(before) = transactions.writer(earlier) {
                edges.add(before, writer, Dependency::on_write_of(before, transactions));
            }
        }
        let reads = accesses.iter().filter(|access| access.read != NONE);
        let (initial, later): (Vec<&Access>, Vec<&Access>) =
            reads.partition(|access| access.read == INITIAL);
        let readers = later.iter().map(|access| (access.read, access.transaction)).collect();
        edges.add_anti_dependencies(readers, replaced_by);
        // Reads of the initial version are grouped by key.
        let readers = initial.iter().map(|access| (access.key, access.transaction)).collect();
        let writes = accesses.iter().filter(|access| access.wrote != NONE);
        let writers = writes.map(|access| (access.key, access.transaction)).collect();
        edges.add_anti_dependencies(readers, writers);
    }
}

impl VersionOrder for Registers {
    fn precedes(&self, earlier: u32, later: u32) -> bool {
        earlier == INITIAL || self.pairs.binary_search(&(earlier, later)).is_ok()
    }
}

/// Orders the writes to each key by their [`TRANSACTION_ORDER`]. Writes with equal numbers stay
/// unordered.
fn order_of_database(transactions: &Transactions<'_>, accesses: &[Access]) -> Vec<Pair> {
    let numbered = |access: &Access| {
        let number = transactions.operations[access.transaction as usize]
            .completion_field(TRANSACTION_ORDER)?;
        Some((access.key, number.as_int()?, access.wrote))
    };
    let mut writes: Vec<(u32, i64, u32)> =
        accesses.iter().filter(|access| access.wrote != NONE).filter_map(numbered).collect();
    writes.sort_unstable();
    let in_order = writes.windows(2).filter(|pair| pair[0].0 == pair[1].0 && pair[0].1 < pair[1].1);
    in_order.map(|pair| (pair[0].2, pair[1].2, Assumption::Nothing)).collect()
}

/// Orders the versions of each key by process order.
fn add_order_of_processes(
    transactions: &Transactions<'_>,
    accesses: &[Access],
    pairs: &mut Vec<Pair>,
) {
    let mut latest: FxHashMap<(u32, &Process), u32> = FxHashMap::default();
    for access in accesses {
        let process = transactions.operations[access.transaction as usize].process();
        let key_and_process = (access.key, process);
        if let Some(before) = latest.get(&key_and_process) {
            pairs.push((*before, access.first(), Assumption::SequentialKeys));
        }
        if transactions.is_committed(access.transaction) {
            latest.insert(key_and_process, access.last());
        }
    }
}

/// Orders the versions of each key by real time.
fn add_order_of_real_time(
    transactions: &Transactions<'_>,
    accesses: &[Access],
    pairs: &mut Vec<Pair>,
) {
    let mut by_key: Vec<&Access> = accesses.iter().collect();
    sort_by_numbers(&mut by_key, |access| (access.key.into(), access.transaction.into()));
    for accesses in by_key.chunk_by(|a, b| a.key == b.key) {
        let access_of = |transaction: u32| {
            accesses[accesses.partition_point(|access| access.transaction < transaction)]
        };
        let of_key = accesses.iter().map(|access| access.transaction);
        for (earlier, later) in transactions.in_real_time(of_key) {
            let before = access_of(earlier).last();
            let after = access_of(later).first();
            pairs.push((before, after, Assumption::LinearizableKeys));
        }
    }
}

/// Returns the pairs of committed versions that are ordered by a path through indeterminate
/// versions. The committed versions keep that order even if the indeterminate transactions failed.
fn across_unknown_outcomes(
    transactions: &Transactions<'_>,
    pairs: &[(u32, u32)],
) -> Vec<(u32, u32)> {
    let is_committed =
        |version: u32| transactions.writer(version).map(|writer| transactions.is_committed(writer));
    // Edges lead from each indeterminate version to those that directly precede it.
    let mut edges = Edges::new(transactions.versions.len());
    for &(earlier, later) in pairs.iter().filter(|(_, later)| is_committed(*later) == Some(false)) {
        edges.add(later, earlier, Dependency::WriteWrite);
    }
    let before = edges.into_graph();
    let mut across = Vec::new();
    for &(unknown, later) in pairs {
        if before.edges_of(unknown).is_empty() || is_committed(later) != Some(true) {
            continue;
        }
        // These walks are many and short, so a bit for every version would cost too much.
        let mut walk = Dfs::from_parts(vec![unknown], FxHashSet::default());
        while let Some(version) = walk.next(&before) {
            if is_committed(version) == Some(true) {
                across.push((version, later));
            }
        }
    }
    across
}

/// Reports each key whose version order is cyclic. Then drops the pairs of that key that come from
/// the strongest assumption used on it, and repeats until the order is acyclic.
fn remove_cycles(transactions: &Transactions<'_>, pairs: &mut Vec<Pair>, results: &mut Results) {
    let key_of = |version: u32| transactions.versions[version as usize].key;
    let mut is_reported = vec![false; transactions.keys.len()];
    loop {
        let mut edges = Edges::new(transactions.versions.len());
        for &(earlier, later, _) in pairs.iter().filter(|(_, later, _)| *later != INITIAL) {
            edges.add(earlier, later, Dependency::WriteWrite);
        }
        let mut cyclic = edges.into_graph().cyclic_parts();
        // The initial version precedes all others.
        cyclic.extend(
            pairs
                .iter()
                .filter(|(_, later, _)| *later == INITIAL)
                .map(|(earlier, ..)| vec![*earlier]),
        );
        if cyclic.is_empty() {
            return;
        }
        // The strongest assumption used on each cyclic key; `None` for the other keys.
        let mut strongest: Vec<Option<Assumption>> = vec![None; transactions.keys.len()];
        for versions in &cyclic {
            strongest[key_of(versions[0]) as usize] = Some(Assumption::Nothing);
        }
        for (earlier, _, assumption) in pairs.iter() {
            if let Some(strongest) = &mut strongest[key_of(*earlier) as usize] {
                *strongest = (*strongest).max(*assumption);
            }
        }
        for versions in cyclic {
            let key = key_of(versions[0]) as usize;
            if !std::mem::replace(&mut is_reported[key], true) {
                let assumption = strongest[key].unwrap_or_default();
                let case = || describe_cycle(transactions, &versions, assumption);
                results.add(transactions, Phenomenon::CyclicVersions, case);
            }
        }
        pairs.retain(|(earlier, _, assumption)| {
            strongest[key_of(*earlier) as usize].is_none_or(|strongest| *assumption < strongest)
        });
    }
}

/// Describes a cyclic version order and the assumption that it depends on.
fn describe_cycle(
    transactions: &Transactions<'_>,
    versions: &[u32],
    assumption: Assumption,
) -> (Vec<u32>, String) {
    let versions: Vec<&Version<'_>> =
        versions.iter().take(10).map(|version| &transactions.versions[*version as usize]).collect();
    let key = transactions.keys[versions[0].key as usize];
    let what = match versions.as_slice() {
        [version] => {
            format!("key {key} had its initial value again after {}", brief(version.value))
        }
        versions => {
            let values: Vec<String> = versions.iter().map(|version| brief(version.value)).collect();
            format!(
                "the values {} of key {key} form a cycle in the version order",
                values.join(", ")
            )
        }
    };
    let condition = match assumption {
        Assumption::Nothing | Assumption::WritesFollowReads => "",
        Assumption::SequentialKeys => ", assuming sequential keys",
        Assumption::LinearizableKeys => ", assuming linearizable keys",
    };
    let writers = versions.iter().map(|version| version.writer).filter(|writer| *writer != NONE);
    (writers.collect(), what + condition)
}

/// Counts the written values that have no known predecessor. One value per key is not counted,
/// because some write must be the first.
fn unordered(transactions: &Transactions<'_>, accesses: &[Access], pairs: &[(u32, u32)]) -> usize {
    let mut has_earlier = vec![false; transactions.versions.len()];
    pairs.iter().for_each(|(_, later)| has_earlier[*later as usize] = true);
    let mut without_earlier = vec![0_usize; transactions.keys.len()];
    for access in accesses.iter().filter(|access| access.wrote != NONE) {
        without_earlier[access.key as usize] += usize::from(!has_earlier[access.wrote as usize]);
    }
    without_earlier.into_iter().map(|values| values.saturating_sub(1)).sum()
}
