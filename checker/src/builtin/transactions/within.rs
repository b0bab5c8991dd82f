//! Summarizes each transaction's accesses, and finds the anomalies that need no graph.
//!
//! `internal` is the axiom INT of Cerone, Bernardi and Gotsman 2015. G1a and G1b are from Adya,
//! Liskov and O'Neil 2000. The check makes one pass over all micro-operations, in O(n). In
//! addition, each write rescans its transaction's earlier steps on the same key.

use labrys_history::Value;

use super::DataModel;
use super::anomalies::Phenomenon;
use super::explain::brief;
use super::history::{Action, INITIAL, MicroOp, NONE, Outcome, Transactions, elements, end_of};
use super::results::Results;

/// A transaction's externally visible access to a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Access {
    pub key: u32,
    pub transaction: u32,
    /// The version that it read before writing, or [`NONE`].
    pub read: u32,
    /// The version that its last read returned, or [`NONE`].
    pub read_last: u32,
    /// The last version that it wrote, or [`NONE`].
    pub wrote: u32,
}

/// The current transaction's state for a key.
#[derive(Clone, Copy)]
struct Progress {
    transaction: u32,
    /// Position of its last step on the key.
    last: u32,
    /// Index of its [`Access`].
    access: u32,
}

/// Returns all accesses in transaction order, and records their anomalies in `results`. Unless
/// `is_initial_known`, a value that no transaction wrote is assumed to be an initial value.
pub(super) fn accesses(
    transactions: &Transactions<'_>,
    is_initial_known: bool,
    results: &mut Results,
) -> Vec<Access> {
    let mut accesses: Vec<Access> = Vec::new();
    let untouched = Progress { transaction: NONE, last: NONE, access: NONE };
    let mut by_key = vec![untouched; transactions.keys.len()];
    // For each step, the transaction's previous step on the same key.
    let mut before: Vec<u32> = Vec::new();
    for transaction in transactions.with_effect() {
        let steps = transactions.steps(transaction);
        before.clear();
        for (position, step) in (0..).zip(steps) {
            let progress = &mut by_key[step.key as usize];
            if progress.transaction != transaction {
                *progress = Progress { transaction, access: accesses.len() as u32, ..untouched };
                accesses.push(Access {
                    key: step.key,
                    transaction,
                    read: NONE,
                    read_last: NONE,
                    wrote: NONE,
                });
            }
            before.push(progress.last);
            let access = &mut accesses[progress.access as usize];
            match step.action {
                Action::Read => {
                    if progress.last == NONE {
                        access.read = step.version;
                    }
                    access.read_last = step.version;
                    check_read(
                        transactions,
                        transaction,
                        position,
                        &before,
                        is_initial_known,
                        results,
                    );
                }
                Action::Write => {
                    if !transactions.versions[step.version as usize].is_intermediate {
                        access.wrote = step.version;
                    }
                    if was_read(transactions.data, steps, position, &before) {
                        results.add(transactions, Phenomenon::FutureRead, || {
                            let key = transactions.keys[step.key as usize];
                            let value = brief(step.value);
                            let reader = transactions.name(transaction);
                            let what = format!(
                                "{reader} read {value} from key {key}, which it wrote later"
                            );
                            (vec![transaction], what)
                        });
                    }
                }
            }
            progress.last = position;
        }
    }
    accesses
}

/// Returns whether an earlier read of the transaction returned the write at `position`.
fn was_read(data: DataModel, steps: &[MicroOp<'_>], position: u32, before: &[u32]) -> bool {
    let write = &steps[position as usize];
    let mut earlier = before[position as usize];
    while let Some(step) = steps.get(earlier as usize) {
        if step.action == Action::Read && has_seen(data, step, write) {
            return true;
        }
        earlier = before[earlier as usize];
    }
    false
}

/// Returns whether `read` shows `write`.
fn has_seen(data: DataModel, read: &MicroOp<'_>, write: &MicroOp<'_>) -> bool {
    match data {
        DataModel::ListAppend => {
            elements(read.value).is_some_and(|elements| elements.contains(write.value))
        }
        DataModel::RwRegister => read.value == write.value,
    }
}

fn check_read(
    transactions: &Transactions<'_>,
    transaction: u32,
    position: u32,
    before: &[u32],
    is_initial_known: bool,
    results: &mut Results,
) {
    let steps = transactions.steps(transaction);
    let step = &steps[position as usize];
    let key = transactions.keys[step.key as usize];
    if !agrees(transactions.data, steps, position, before) {
        results.add(transactions, Phenomenon::Internal, || {
            let what = format!(
                "{} read {} from key {key}, which contradicts its own earlier read or write",
                transactions.name(transaction),
                brief(step.value)
            );
            (vec![transaction], what)
        });
    }
    let Some(version) = transactions.versions.get(step.version as usize) else { return };
    let writer = version.writer;
    let found = |end: &str| {
        let reader = transactions.name(transaction);
        format!("{reader} read {} from key {key}, which {end}", brief(version.value))
    };
    if version.is_intermediate && writer != transaction {
        results.add(transactions, Phenomenon::G1b, || {
            let end = format!("{} overwrote before it committed", transactions.name(writer));
            (vec![writer, transaction], found(&end))
        });
    }
    // For lists, `list_append` checks every element.
    if transactions.data == DataModel::ListAppend {
        return;
    }
    if transactions.outcomes.get(writer as usize) == Some(&Outcome::Aborted) {
        results.add(transactions, Phenomenon::G1a, || {
            let end = format!("{0} wrote, but {0} failed", transactions.name(writer));
            (vec![writer, transaction], found(&end))
        });
    } else if writer == NONE && is_initial_known {
        results.add(transactions, Phenomenon::GarbageRead, || {
            (vec![transaction], found("no transaction wrote"))
        });
    }
}

/// Returns whether the read at `position` is consistent with its transaction's earlier steps on the
/// key.
fn agrees(data: DataModel, steps: &[MicroOp<'_>], position: u32, before: &[u32]) -> bool {
    let read = &steps[position as usize];
    let mut earlier = before[position as usize];
    let Some(last) = steps.get(earlier as usize) else { return true };
    if data == DataModel::RwRegister {
        return last.value == read.value;
    }
    // Strip the transaction's own appends from the end, back to its last read.
    let mut list = elements(read.value).unwrap_or_default();
    while let Some(step) = steps.get(earlier as usize) {
        match (step.action, list.split_last()) {
            (Action::Read, _) => return elements(step.value).unwrap_or_default() == list,
            (Action::Write, Some((last, rest))) if last == step.value => list = rest,
            (Action::Write, _) => return false,
        }
        earlier = before[earlier as usize];
    }
    true
}

/// Reports each register from which two different values were read that no transaction wrote,
/// because only one of them can be its initial value. Nil counts as a value. O(n).
pub(super) fn find_initial_values(transactions: &Transactions<'_>, results: &mut Results) {
    // The first such value of each key, and its reader.
    let mut initial_reads: Vec<Option<(u32, &Value)>> = vec![None; transactions.keys.len()];
    for transaction in transactions.with_effect() {
        for step in transactions.reads(transaction) {
            let version = transactions.versions.get(step.version as usize);
            if step.version != INITIAL && version.is_none_or(|version| version.writer != NONE) {
                continue;
            }
            let (first, value) =
                *initial_reads[step.key as usize].get_or_insert((transaction, step.value));
            if value == step.value {
                continue;
            }
            results.add(transactions, Phenomenon::GarbageRead, || {
                let key = transactions.keys[step.key as usize];
                let other = brief(step.value);
                let what = format!(
                    "{} read {} from key {key}, and {} read {other}, but no transaction wrote \
                     either",
                    transactions.name(first),
                    brief(value),
                    transactions.name(transaction)
                );
                (vec![first, transaction], what)
            });
        }
    }
}

/// Finds committed transactions that read the same version of a key and then overwrote it. O(n log
/// n).
pub(super) fn find_lost_updates(
    transactions: &Transactions<'_>,
    accesses: &[Access],
    results: &mut Results,
) {
    let updates = accesses.iter().filter(|access| access.read != NONE && access.wrote != NONE);
    let mut updates: Vec<(u32, u32, u32)> =
        updates.map(|access| (access.key, access.read, access.transaction)).collect();
    updates.sort_unstable();
    for same in updates.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)).filter(|same| same.len() > 1) {
        results.add(transactions, Phenomenon::LostUpdate, || {
            let (key, version, _) = same[0];
            let value = match version {
                INITIAL => "the initial value".to_owned(),
                version => brief(transactions.versions[version as usize].value),
            };
            let (what, changed) = match transactions.data {
                DataModel::ListAppend => {
                    (format!("the list that ends with {value}"), "appended to")
                }
                DataModel::RwRegister => (value, "overwrote"),
            };
            let operation = |transaction: u32| &transactions.operations[transaction as usize];
            let mut involved: Vec<u32> =
                same.iter().take(10).map(|(_, _, transaction)| *transaction).collect();
            involved.sort_by_key(|transaction| end_of(operation(*transaction)));
            let key = transactions.keys[key as usize];
            let [first, second] = [0, 1].map(|position| transactions.name(involved[position]));
            if end_of(operation(involved[0])) < operation(involved[1]).invoked_at() {
                let what = format!(
                    "{second} missed the {} of {first} to key {key}, which had completed before it \
                     began: both read {what}, and then {changed} it",
                    transactions.data.verb()
                );
                return (involved, what);
            }
            let all = match same.len() {
                2 => format!("{first} and {second}"),
                number => format!("{first}, {second} and {} more", number - 2),
            };
            let what = format!("{all} read {what} from key {key}, and each {changed} it");
            (involved, what)
        });
    }
}
