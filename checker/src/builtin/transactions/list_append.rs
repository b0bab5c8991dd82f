//! Infers version orders and dependencies for list-append histories.
//!
//! The longest list read from a key shows the order of all observed appends to it (Kingsbury and
//! Alvaro 2020). Every other read must be a prefix of it. Unobserved appends follow all observed
//! ones, in any order that creates no cycle. So if the lists themselves are consistent, the history
//! is serializable if and only if the graph is acyclic. For levels that allow some cycles, see
//! [`super::decider`].
//!
//! If a committed transaction appended `a` and then `b` to a key, every list that contains `b` must
//! contain `a` before it. Otherwise every level is violated.
//!
//! If the initial state is unknown, elements that no transaction appended are taken to be initial,
//! and every read must start with all of them.
//!
//! O(n) in the total length of the lists read.

use std::ops::Range;

use labrys_history::Value;
use rustc_hash::{FxHashMap, FxHashSet};

use super::anomalies::Phenomenon;
use super::explain::{VersionOrder, brief, lost_append};
use super::graph::{Dependency, Edges};
use super::history::{
    Action, INITIAL, LongestRead, MicroOp, NONE, Outcome, Transactions, Version, elements,
};
use super::results::Results;
use crate::types::verdict::IsolationAnomaly;

/// The position of a version that appears only in reads that contradict the longest one.
const UNCLEAR: u32 = u32::MAX - 1;

/// The version order of all keys.
pub(super) struct Lists {
    /// The appenders that took effect, in version order, concatenated by key.
    order: Vec<u32>,
    /// The offset of each key in `order`, and the total at the end.
    starts: Vec<u32>,
    /// For each version, the index in `order` just after it; [`NONE`] if no read shows it.
    after: Vec<u32>,
}

/// The longest list read from a key, with facts about its elements.
#[derive(Clone, Copy)]
struct Longest<'h> {
    read: LongestRead<'h>,
    /// Number of initial elements.
    initial: usize,
    /// Position and version of the first element from a failed transaction.
    aborted: Option<(usize, u32)>,
}

impl Lists {
    /// Infers the version order and records anomalies of the lists in `results`. Lists start empty
    /// if `is_initial_known`.
    pub fn infer(
        transactions: &mut Transactions<'_>,
        is_initial_known: bool,
        results: &mut Results,
    ) -> Lists {
        let reads = transactions.longest_reads.iter();
        let mut longest: Vec<_> =
            reads.map(|&read| Longest { read, initial: 0, aborted: None }).collect();
        let versions = versions_of(&mut longest, transactions, is_initial_known, results);
        let unclear = check_reads(&longest, transactions, results);
        let after = vec![NONE; transactions.versions.len()];
        let mut lists = Lists { order: Vec::new(), starts: vec![0], after };
        for versions in &versions {
            find_dirty_updates(versions, transactions, results);
            for &version in versions {
                lists.order.extend(transactions.writer(version));
                lists.after[version as usize] = lists.order.len() as u32;
            }
            lists.starts.push(lists.order.len() as u32);
        }
        for version in unclear {
            let after = &mut lists.after[version as usize];
            if *after == NONE {
                *after = UNCLEAR;
            }
        }
        lists
    }

    /// Returns the range of a key in `order`.
    fn range_of(&self, key: u32) -> Range<usize> {
        self.starts[key as usize] as usize..self.starts[key as usize + 1] as usize
    }

    /// Returns the appenders of a key in version order.
    pub fn writers(&self, key: u32) -> &[u32] {
        &self.order[self.range_of(key)]
    }

    /// Returns the index in `order` just after the last element of a read.
    fn after(&self, read: &MicroOp<'_>) -> usize {
        match read.version {
            INITIAL => self.range_of(read.key).start,
            version => self.after[version as usize] as usize,
        }
    }

    /// Returns the transaction that appended the last element of `read`, skipping the elements that
    /// `reader` appended itself. Returns [`INITIAL`] if there is none.
    pub fn last_shown(&self, reader: u32, read: &MicroOp<'_>) -> u32 {
        let shown = &self.order[self.range_of(read.key).start..self.after(read)];
        shown.iter().rev().copied().find(|writer| *writer != reader).unwrap_or(INITIAL)
    }

    /// Returns the transactions whose appends are known to precede this one, in order.
    pub fn before(&self, append: &MicroOp<'_>) -> &[u32] {
        let known = self.writers(append.key);
        let position = match self.after[append.version as usize] {
            UNCLEAR => 0,
            NONE => known.len(),
            after => after as usize - 1 - self.range_of(append.key).start,
        };
        &known[..position]
    }

    /// Explains the first committed append that no read shows, although reads show one that
    /// began after it had completed. O(steps).
    pub fn find_lost(&self, transactions: &Transactions<'_>) -> Option<IsolationAnomaly> {
        let began = |transaction: u32| transactions.operations[transaction as usize].invoked_at();
        let ended = |transaction: u32| transactions.operations[transaction as usize].completed_at();
        let last_began: Vec<Option<u64>> = (0..transactions.keys.len() as u32)
            .map(|key| self.writers(key).iter().copied().map(began).max())
            .collect();
        let committed = || transactions.with_effect().filter(|one| transactions.is_committed(*one));
        let mut last_read = vec![0; transactions.keys.len()];
        for reader in committed() {
            for read in transactions.reads(reader) {
                last_read[read.key as usize] = began(reader).max(last_read[read.key as usize]);
            }
        }
        let (writer, ended, append) = committed().find_map(|writer| {
            let ended = ended(writer)?;
            let append = transactions.steps(writer).iter().find(|step| {
                step.action == Action::Write
                    && self.after[step.version as usize] == NONE
                    && last_began[step.key as usize] > Some(ended)
                    && last_read[step.key as usize] > ended
            })?;
            Some((writer, ended, append))
        })?;
        let misses = |step: &MicroOp<'_>| {
            step.key == append.key && self.precedes(step.version, append.version)
        };
        let reader =
            committed().find(|one| began(*one) > ended && transactions.reads(*one).any(misses))?;
        Some(lost_append(transactions, self, [reader, writer], append.version))
    }

    /// Adds the data dependencies. O(steps).
    pub fn add_dependencies(
        &self,
        transactions: &Transactions<'_>,
        edges: &mut Edges,
        results: &mut Results,
    ) {
        // (key, transaction) for reads of the last known version, and for unobserved appends.
        let mut readers: Vec<(u32, u32)> = Vec::new();
        let mut unread: Vec<(u32, u32)> = Vec::new();
        // An append depends on the previous append to its key. If the previous append is
        // indeterminate, a committed append also depends on the last committed append before it,
        // which is cached here by key and position.
        let mut last_committed: FxHashMap<(u32, usize), Option<u32>> = FxHashMap::default();
        let mut add_append = |writer: u32, append: &MicroOp<'_>, edges: &mut Edges| {
            let Some((&last, earlier)) = self.before(append).split_last() else { return };
            edges.add(last, writer, Dependency::on_write_of(last, transactions));
            if !transactions.is_committed(last) && transactions.is_committed(writer) {
                let find =
                    || earlier.iter().copied().rfind(|other| transactions.is_committed(*other));
                if let Some(committed) =
                    *last_committed.entry((append.key, earlier.len())).or_insert_with(find)
                {
                    edges.add(committed, writer, Dependency::WriteWrite);
                }
            }
        };
        for transaction in transactions.with_effect() {
            for step in transactions.steps(transaction) {
                if step.action == Action::Write {
                    add_append(transaction, step, edges);
                    if self.after[step.version as usize] == NONE {
                        unread.push((step.key, transaction));
                    }
                    continue;
                }
                if let Some(writer) = transactions.writer(step.version) {
                    edges.add(writer, transaction, Dependency::WriteRead);
                }
                let known = self.range_of(step.key);
                let after = self.after(step);
                if known.contains(&after) {
                    edges.add(transaction, self.order[after], Dependency::ReadWrite);
                } else if after == known.end {
                    readers.push((step.key, transaction));
                }
            }
        }
        unread.sort_unstable();
        results.unordered += unread.windows(2).filter(|pair| pair[0].0 == pair[1].0).count();
        edges.add_anti_dependencies(readers, unread);
    }
}

impl VersionOrder for Lists {
    fn precedes(&self, earlier: u32, later: u32) -> bool {
        let after = |version: u32| self.after.get(version as usize).copied();
        match (after(earlier), after(later)) {
            (_, None | Some(UNCLEAR)) | (Some(NONE | UNCLEAR), _) => false,
            (None, _) => earlier == INITIAL,
            (Some(_), Some(NONE)) => true,
            (Some(earlier), Some(later)) => earlier < later,
        }
    }
}

/// Returns the distinct versions in the longest list of each key.
fn versions_of<'h>(
    longest: &mut [Longest<'h>],
    transactions: &mut Transactions<'h>,
    is_initial_known: bool,
    results: &mut Results,
) -> Vec<Vec<u32>> {
    let mut all = Vec::with_capacity(longest.len());
    // Whether each version has appeared in its list yet.
    let mut is_shown = vec![false; transactions.versions.len()];
    for (key, longest) in (0..).zip(longest) {
        let LongestRead { reader, list, .. } = longest.read;
        let mut versions: Vec<u32> = Vec::with_capacity(list.len());
        let mut is_after_appends = is_initial_known;
        for (position, element) in list.iter().enumerate() {
            let version = transactions.observe(key, element);
            is_shown.resize(transactions.versions.len(), false);
            if std::mem::replace(&mut is_shown[version as usize], true) {
                add_element(transactions, Phenomenon::DuplicateElements, reader, version, results);
                continue;
            }
            let has_appeared = |previous: u32| is_shown[previous as usize];
            check_order_of_steps(transactions, reader, version, has_appeared, results);
            if transactions.versions[version as usize].writer != NONE {
                is_after_appends = true;
            } else if is_after_appends {
                add_element(transactions, Phenomenon::GarbageRead, reader, version, results);
            } else {
                longest.initial = position + 1;
            }
            if longest.aborted.is_none() && is_aborted(transactions, version) {
                longest.aborted = Some((position, version));
            }
            versions.push(version);
        }
        all.push(versions);
    }
    all
}

fn is_aborted(transactions: &Transactions<'_>, version: u32) -> bool {
    let writer = transactions.versions[version as usize].writer;
    transactions.outcomes.get(writer as usize) == Some(&Outcome::Aborted)
}

/// Compares each read with the longest list of its key. Returns the versions that appear in reads
/// which are not a prefix of that list.
fn check_reads<'h>(
    longest: &[Longest<'h>],
    transactions: &mut Transactions<'h>,
    results: &mut Results,
) -> Vec<u32> {
    let mut contradicting: Vec<(u32, u32, &'h [Value])> = Vec::new();
    for transaction in transactions.with_effect() {
        for step in transactions.reads(transaction) {
            let longest = &longest[step.key as usize];
            // The common case: avoid loading the list from memory again.
            if !longest.read.is_contradicted && longest.initial == 0 && longest.aborted.is_none() {
                continue;
            }
            let list = elements(step.value).unwrap_or_default();
            let initial = &longest.read.list[..longest.initial];
            if !list.starts_with(initial) {
                results.add(transactions, Phenomenon::GarbageRead, || {
                    let what =
                        disagreement(transactions, transaction, step.key, list, longest.read);
                    let what =
                        format!("{what}, and no transaction appended {}", format_list(initial));
                    (vec![transaction, longest.read.reader], what)
                });
            }
            if !longest.read.list.starts_with(list) {
                contradicting.push((transaction, step.key, list));
            } else if let Some((_, version)) =
                longest.aborted.filter(|(position, _)| *position < list.len())
            {
                add_aborted_read(transactions, transaction, version, results);
            }
        }
    }
    let mut unclear = Vec::new();
    for (reader, key, list) in contradicting {
        let Longest { read: longest, initial, .. } = longest[key as usize];
        results.add(transactions, Phenomenon::IncompatibleOrder, || {
            (vec![reader, longest.reader], disagreement(transactions, reader, key, list, longest))
        });
        let mut shown: FxHashSet<u32> = FxHashSet::default();
        for element in list {
            let version = transactions.observe(key, element);
            unclear.push(version);
            shown.insert(version);
            let has_appeared = |previous: u32| shown.contains(&previous);
            check_order_of_steps(transactions, reader, version, has_appeared, results);
            if is_aborted(transactions, version) {
                add_aborted_read(transactions, reader, version, results);
            } else if transactions.versions[version as usize].writer == NONE
                && !longest.list[..initial].contains(element)
            {
                add_element(transactions, Phenomenon::GarbageRead, reader, version, results);
            }
        }
    }
    unclear
}

/// Contrasts the `list` that `reader` read from `key` with the `longest` one.
fn disagreement(
    transactions: &Transactions<'_>,
    reader: u32,
    key: u32,
    list: &[Value],
    longest: LongestRead<'_>,
) -> String {
    let key = transactions.keys[key as usize];
    let [first, second] = [reader, longest.reader].map(|one| transactions.name(one));
    let [list, longest] = [list, longest.list].map(format_list);
    format!("{first} read {list} from key {key}, but {second} read {longest}")
}

/// Checks that an element follows the same transaction's previous append. `has_appeared` says
/// whether a version appeared earlier in the list.
fn check_order_of_steps(
    transactions: &Transactions<'_>,
    reader: u32,
    version: u32,
    has_appeared: impl Fn(u32) -> bool,
    results: &mut Results,
) {
    let Version { key, value, writer, previous, .. } = transactions.versions[version as usize];
    // A failed transaction may leave any subset of its appends.
    if previous == NONE || !transactions.took_effect(writer) || has_appeared(previous) {
        return;
    }
    let (anomaly, conclusion) = if transactions.is_committed(writer) {
        (Phenomenon::CyclicVersions, "")
    } else {
        (Phenomenon::G1a, ", so the writer failed")
    };
    results.add(transactions, anomaly, || {
        let key = transactions.keys[key as usize];
        let first = transactions.versions[previous as usize].value;
        let involved = if reader == writer { vec![writer] } else { vec![writer, reader] };
        let [writer, reader] = [writer, reader].map(|one| transactions.name(one));
        let what = format!(
            "{writer} appended {first} to key {key} and then {value}, but {reader} read a list"
        );
        (involved, format!("{what} that has {value} without {first} before it{conclusion}"))
    });
}

fn format_list(list: &[Value]) -> String {
    brief(&Value::vector(list.to_vec()))
}

/// Records a garbage or duplicate element.
fn add_element(
    transactions: &Transactions<'_>,
    anomaly: Phenomenon,
    reader: u32,
    version: u32,
    results: &mut Results,
) {
    results.add(transactions, anomaly, || {
        let version = &transactions.versions[version as usize];
        let key = transactions.keys[version.key as usize];
        let element = version.value;
        let end = if anomaly == Phenomenon::GarbageRead {
            "no transaction appended"
        } else {
            "is in it twice"
        };
        let name = transactions.name(reader);
        (vec![reader], format!("{name} read a list from key {key} with {element}, which {end}"))
    });
}

fn add_aborted_read(
    transactions: &Transactions<'_>,
    reader: u32,
    version: u32,
    results: &mut Results,
) {
    results.add(transactions, Phenomenon::G1a, || {
        let version = &transactions.versions[version as usize];
        let place = super::explain::place(transactions.keys[version.key as usize]);
        let element = version.value;
        let what = format!(
            "{0} read a list from {place} with {element}, which {1} appended, but {1} failed",
            transactions.name(reader),
            transactions.name(version.writer)
        );
        (vec![version.writer, reader], what)
    });
}

/// Reports each committed append that follows an append of a failed transaction. Appends of
/// indeterminate transactions are ignored.
fn find_dirty_updates(versions: &[u32], transactions: &Transactions<'_>, results: &mut Results) {
    let mut failed: Option<u32> = None;
    for &version in versions {
        let version = &transactions.versions[version as usize];
        match transactions.outcomes.get(version.writer as usize) {
            Some(Outcome::Aborted) => failed = Some(version.writer),
            Some(Outcome::Committed) => {
                let Some(failed) = failed.take() else { continue };
                results.add(transactions, Phenomenon::DirtyUpdate, || {
                    let key = transactions.keys[version.key as usize];
                    let element = version.value;
                    let what = format!(
                        "{0} appended {element} to key {key} after {1} had appended to it, but {1} \
                         failed",
                        transactions.name(version.writer),
                        transactions.name(failed)
                    );
                    (vec![failed, version.writer], what)
                });
            }
            Some(Outcome::Observed | Outcome::Unknown) | None => {}
        }
    }
}
