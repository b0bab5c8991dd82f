//! The order of the versions of lists that transactions append to.
//!
//! Each list that is read shows the order of all appends to its key so far, so the longest one shows that of all keys that others may have read
//! (Kingsbury and Alvaro 2020). Every other list must be a beginning of it. What no list shows comes behind all that the longest shows. Among
//! such appends the order is unknown, but any order without a cycle will do: if nothing is wrong with the lists themselves, the transactions
//! are serializable if and only if the graph has no cycle. For levels that allow some cycles, see [`super::decider`].
//!
//! A transaction appends one element after the other. A list that shows the later one without the earlier one before it contradicts that, whatever
//! the isolation level.
//!
//! Elements that no transaction appended were there before the first one, if that is possible: then every list begins with all of them.
//!
//! O(n) for n elements in all lists that were read.

use std::ops::Range;

use labrys_history::Value;
use rustc_hash::{FxHashMap, FxHashSet};

use super::anomalies::Anomaly;
use super::explain::{VersionOrder, brief};
use super::findings::Findings;
use super::graph::{Dependency, Edges};
use super::history::{Action, INITIAL, LongestRead, NONE, Outcome, Step, Transactions, Version, elements};

/// In place of the place of a version: only lists that contradict the longest one show it.
const UNCLEAR: u32 = u32::MAX - 1;

/// The order of the versions of all keys.
pub(super) struct Lists {
    /// The transactions that appended and took effect, one key behind the other.
    order: Vec<u32>,
    /// By key, the place of its first append in `order`; one more at the end.
    starts: Vec<u32>,
    /// By version, the place in `order` behind it; [`NONE`] if no read shows it.
    behind: Vec<u32>,
}

/// The longest list that was read from a key, and what is known of its elements.
#[derive(Clone, Copy)]
struct Longest<'h> {
    read: LongestRead<'h>,
    /// The number of elements that were there before the first transaction.
    initial: usize,
    /// The position and the version of the first element that a failed transaction appended.
    aborted: Option<(usize, u32)>,
}

impl Lists {
    /// Finds the order. What is wrong with the lists goes to `findings`. Before the first transaction, lists were empty if `is_initial_known`.
    pub fn infer(
        transactions: &mut Transactions<'_>,
        is_initial_known: bool,
        findings: &mut Findings,
    ) -> Lists {
        let reads = transactions.longest_reads.iter();
        let mut longest: Vec<_> = reads.map(|&read| Longest { read, initial: 0, aborted: None }).collect();
        let versions = versions_of(&mut longest, transactions, is_initial_known, findings);
        let unclear = check_reads(&longest, transactions, findings);
        let mut lists = Lists { order: Vec::new(), starts: vec![0], behind: Vec::new() };
        lists.behind = vec![NONE; transactions.versions.len()];
        for versions in &versions {
            find_dirty_updates(versions, transactions, findings);
            for &version in versions {
                lists.order.extend(transactions.writer(version));
                lists.behind[version as usize] = lists.order.len() as u32;
            }
            lists.starts.push(lists.order.len() as u32);
        }
        for version in unclear {
            let behind = &mut lists.behind[version as usize];
            if *behind == NONE {
                *behind = UNCLEAR;
            }
        }
        lists
    }

    /// The places of a key in `order`.
    fn places_of(&self, key: u32) -> Range<usize> {
        self.starts[key as usize] as usize..self.starts[key as usize + 1] as usize
    }

    /// The transactions that appended to a key, in the order that the lists show.
    pub fn writers(&self, key: u32) -> &[u32] {
        &self.order[self.places_of(key)]
    }

    /// The place behind what a read shows.
    fn behind(&self, read: &Step<'_>) -> usize {
        match read.version {
            INITIAL => self.places_of(read.key).start,
            version => self.behind[version as usize] as usize,
        }
    }

    /// The transaction that appended the last element which `reader` read, but for its own at the end; [`INITIAL`] if there is none.
    pub fn last_shown(&self, reader: u32, read: &Step<'_>) -> u32 {
        let shown = &self.order[self.places_of(read.key).start..self.behind(read)];
        shown.iter().rev().copied().find(|writer| *writer != reader).unwrap_or(INITIAL)
    }

    /// The transactions whose appends are known to come before this one, in order.
    pub fn before(&self, append: &Step<'_>) -> &[u32] {
        let known = self.writers(append.key);
        let place = match self.behind[append.version as usize] {
            UNCLEAR => 0,
            NONE => known.len(),
            behind => behind as usize - 1 - self.places_of(append.key).start,
        };
        &known[..place]
    }

    /// Adds what follows from the order and from what was read. O(steps).
    pub fn add_dependencies(
        &self,
        transactions: &Transactions<'_>,
        edges: &mut Edges,
        findings: &mut Findings,
    ) {
        // By key: who read the last version that is known, and who appended what no read shows.
        let mut readers: Vec<(u32, u32)> = Vec::new();
        let mut unread: Vec<(u32, u32)> = Vec::new();
        // An append comes behind the one before it. If that one may have failed, also behind the last one that did not: by key and place.
        let mut last_committed: FxHashMap<(u32, usize), Option<u32>> = FxHashMap::default();
        let mut add_append = |writer: u32, append: &Step<'_>, edges: &mut Edges| {
            let Some((&last, earlier)) = self.before(append).split_last() else { return };
            edges.add(last, writer, Dependency::on_write_of(last, transactions));
            if !transactions.is_committed(last) && transactions.is_committed(writer) {
                let find = || earlier.iter().copied().rfind(|other| transactions.is_committed(*other));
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
                    if self.behind[step.version as usize] == NONE {
                        unread.push((step.key, transaction));
                    }
                    continue;
                }
                if let Some(writer) = transactions.writer(step.version) {
                    edges.add(writer, transaction, Dependency::WriteRead);
                }
                let (known, behind) = (self.places_of(step.key), self.behind(step));
                if known.contains(&behind) {
                    edges.add(transaction, self.order[behind], Dependency::ReadWrite);
                } else if behind == known.end {
                    readers.push((step.key, transaction));
                }
            }
        }
        unread.sort_unstable();
        findings.unordered += unread.windows(2).filter(|pair| pair[0].0 == pair[1].0).count();
        edges.add_anti_dependencies(readers, unread);
    }
}

impl VersionOrder for Lists {
    fn precedes(&self, earlier: u32, later: u32) -> bool {
        let behind = |version: u32| self.behind.get(version as usize).copied();
        match (behind(earlier), behind(later)) {
            (_, None | Some(UNCLEAR)) | (Some(NONE | UNCLEAR), _) => false,
            (None, _) => earlier == INITIAL,
            (Some(_), Some(NONE)) => true,
            (Some(earlier), Some(later)) => earlier < later,
        }
    }
}

/// By key, the versions that the longest list shows, each once.
fn versions_of<'h>(
    longest: &mut [Longest<'h>],
    transactions: &mut Transactions<'h>,
    is_initial_known: bool,
    findings: &mut Findings,
) -> Vec<Vec<u32>> {
    let mut all = Vec::with_capacity(longest.len());
    // By version, whether the list of its key has it already.
    let mut is_shown = vec![false; transactions.versions.len()];
    for (key, longest) in (0..).zip(longest) {
        let LongestRead { reader, list, .. } = longest.read;
        let mut versions: Vec<u32> = Vec::with_capacity(list.len());
        let mut is_behind_appends = is_initial_known;
        for (position, element) in list.iter().enumerate() {
            let version = transactions.observe(key, element);
            is_shown.resize(transactions.versions.len(), false);
            if std::mem::replace(&mut is_shown[version as usize], true) {
                add_element(transactions, Anomaly::DuplicateElements, reader, version, findings);
                continue;
            }
            let has = |previous: u32| is_shown[previous as usize];
            check_order_of_steps(transactions, reader, version, has, findings);
            if transactions.versions[version as usize].writer != NONE {
                is_behind_appends = true;
            } else if is_behind_appends {
                add_element(transactions, Anomaly::GarbageRead, reader, version, findings);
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

/// Compares each list that was read with the longest one of its key. The result is what those show that contradict it.
fn check_reads<'h>(
    longest: &[Longest<'h>],
    transactions: &mut Transactions<'h>,
    findings: &mut Findings,
) -> Vec<u32> {
    let mut contradicting: Vec<(u32, u32, &'h [Value])> = Vec::new();
    for transaction in transactions.with_effect() {
        for step in transactions.steps(transaction).iter().filter(|step| step.action == Action::Read) {
            let longest = &longest[step.key as usize];
            // Most keys: their lists need not be loaded from memory again.
            if !longest.read.is_contradicted && longest.initial == 0 && longest.aborted.is_none() {
                continue;
            }
            let (list, initial) =
                (elements(step.value).unwrap_or_default(), &longest.read.list[..longest.initial]);
            if !list.starts_with(initial) {
                findings.add(transactions, Anomaly::GarbageRead, || {
                    let (key, list) = (transactions.keys[step.key as usize], in_words(list));
                    let (other, initial) = (longest.read.reader, in_words(initial));
                    let longest = in_words(longest.read.list);
                    let what = format!("T1 read {list} from key {key}, but T2 read {longest}");
                    (vec![transaction, other], format!("{what}, and no transaction appended {initial}"))
                });
            }
            if !longest.read.list.starts_with(list) {
                contradicting.push((transaction, step.key, list));
            } else if let Some((_, version)) = longest.aborted.filter(|(position, _)| *position < list.len())
            {
                add_aborted_read(transactions, transaction, version, findings);
            }
        }
    }
    let mut unclear = Vec::new();
    for (reader, key, list) in contradicting {
        let Longest { read: LongestRead { reader: other, list: longest, .. }, initial, .. } =
            longest[key as usize];
        findings.add(transactions, Anomaly::IncompatibleOrder, || {
            let (key, list, longest) = (transactions.keys[key as usize], in_words(list), in_words(longest));
            (vec![reader, other], format!("T1 read {list} from key {key}, but T2 read {longest}"))
        });
        let mut shown: FxHashSet<u32> = FxHashSet::default();
        for element in list {
            let version = transactions.observe(key, element);
            unclear.push(version);
            shown.insert(version);
            let has = |previous: u32| shown.contains(&previous);
            check_order_of_steps(transactions, reader, version, has, findings);
            if is_aborted(transactions, version) {
                add_aborted_read(transactions, reader, version, findings);
            } else if transactions.versions[version as usize].writer == NONE
                && !longest[..initial].contains(element)
            {
                add_element(transactions, Anomaly::GarbageRead, reader, version, findings);
            }
        }
    }
    unclear
}

/// Compares the place of an element with that of the one which the same transaction had appended before. `has` says whether the list has a version
/// so far.
fn check_order_of_steps(
    transactions: &Transactions<'_>,
    reader: u32,
    version: u32,
    has: impl Fn(u32) -> bool,
    findings: &mut Findings,
) {
    let Version { key, value, writer, previous, .. } = transactions.versions[version as usize];
    // Of what failed, any part may be left.
    if previous == NONE || !transactions.took_effect(writer) || has(previous) {
        return;
    }
    let (anomaly, so) = match transactions.is_committed(writer) {
        true => (Anomaly::CyclicVersions, ""),
        false => (Anomaly::G1a, ", so T1 failed"),
    };
    findings.add(transactions, anomaly, || {
        let (key, first) = (transactions.keys[key as usize], transactions.versions[previous as usize].value);
        let (involved, who) =
            if reader == writer { (vec![writer], "") } else { (vec![writer, reader], "T2 ") };
        let what = format!("T1 appended {first} to key {key} and then {value}, but {who}read a list");
        (involved, format!("{what} that has {value} without {first} before it{so}"))
    });
}

fn in_words(list: &[Value]) -> String {
    brief(&Value::vector(list.to_vec()))
}

/// Adds a case of an element that a list should not have, or not twice.
fn add_element(
    transactions: &Transactions<'_>,
    anomaly: Anomaly,
    reader: u32,
    version: u32,
    findings: &mut Findings,
) {
    findings.add(transactions, anomaly, || {
        let version = &transactions.versions[version as usize];
        let (key, element) = (transactions.keys[version.key as usize], version.value);
        let end = if anomaly == Anomaly::GarbageRead { "no transaction appended" } else { "is in it twice" };
        (vec![reader], format!("T1 read a list from key {key} with {element}, which {end}"))
    });
}

fn add_aborted_read(transactions: &Transactions<'_>, reader: u32, version: u32, findings: &mut Findings) {
    findings.add(transactions, Anomaly::G1a, || {
        let version = &transactions.versions[version as usize];
        let (key, element) = (transactions.keys[version.key as usize], version.value);
        let what = format!("T2 read a list from key {key} with {element}, which T1 appended, but T1 failed");
        (vec![version.writer, reader], what)
    });
}

/// Finds elements of transactions that succeeded behind those of failed ones. Those of unknown outcome do not count.
fn find_dirty_updates(versions: &[u32], transactions: &Transactions<'_>, findings: &mut Findings) {
    let mut failed: Option<u32> = None;
    for &version in versions {
        let version = &transactions.versions[version as usize];
        match transactions.outcomes.get(version.writer as usize) {
            Some(Outcome::Aborted) => failed = Some(version.writer),
            Some(Outcome::Committed) => {
                let Some(failed) = failed.take() else { continue };
                findings.add(transactions, Anomaly::DirtyUpdate, || {
                    let (key, element) = (transactions.keys[version.key as usize], version.value);
                    let what = format!(
                        "T2 appended {element} to key {key} after T1 had appended to it, but T1 failed"
                    );
                    (vec![failed, version.writer], what)
                });
            }
            _ => {}
        }
    }
}
