//! [`Transactions`]: the transactions of a history in flat lists, with dense numbers for transactions, keys and versions.
//!
//! A **version** is a value under a key. Every value is written once, so a value names the transaction that wrote it. Of a list the last element
//! names the version: each list is the one before it with one element more.
//!
//! A transaction whose outcome is unknown counts only if somebody read what it wrote; otherwise it may never have taken effect. What it read is
//! unknown. The same holds for what failed ones read.
//!
//! One hash lookup for each micro-operation, so O(n); about 50 bytes for each.

use std::collections::hash_map::Entry;

use labrys_history::{Completion, Operation, Process, Value};
use rustc_hash::FxHashMap;

use super::DataModel;
use crate::linearizable::Initial;
use crate::model::ModelError;
use crate::models::{unknown_function, wrong_argument, wrong_result};

/// No transaction, step or version.
pub(super) const NONE: u32 = u32::MAX;

/// What a key held before the first transaction, as a version.
pub(super) const INITIAL: u32 = u32::MAX - 1;

/// The function of transactions.
const TXN: &str = "txn";

/// What a transaction must look like.
const EXPECTED: &str = "micro-operations [[f key value] …]";

/// So many transactions are loaded into the processor's cache at a time.
const PRELOADED: usize = 64;

/// How a transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It took effect, and what it read is known.
    Committed,
    /// Its client does not know, but another transaction read what it wrote. It counts as having taken effect. If it has not, that read is G1a, which
    /// only read-uncommitted allows: so no violation of that level may rest on it.
    Observed,
    /// It may have taken effect.
    Unknown,
    /// It did not take effect.
    Aborted,
}

/// What a micro-operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Read,
    /// An append to a list, or a write to a register.
    Write,
}

/// A micro-operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step<'h> {
    pub action: Action,
    pub key: u32,
    /// What was read or written.
    pub value: &'h Value,
    /// The version that was read or made.
    pub version: u32,
}

/// A value under a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Version<'h> {
    pub key: u32,
    /// The value; of a list the last element.
    pub value: &'h Value,
    /// The transaction that wrote it; [`NONE`] if no transaction did.
    pub writer: u32,
    /// The version that its writer had made of the same key before, or [`NONE`].
    pub previous: u32,
    /// Whether its writer wrote to the same key again.
    pub is_intermediate: bool,
}

impl<'h> Version<'h> {
    fn new(key: u32, value: &'h Value, writer: u32) -> Version<'h> {
        Version { key, value, writer, previous: NONE, is_intermediate: false }
    }
}

/// The longest list that was read from a key.
#[derive(Clone, Copy)]
pub(super) struct LongestRead<'h> {
    pub reader: u32,
    pub list: &'h [Value],
    /// Whether some list that was read from the key is not a beginning of this one.
    pub is_contradicted: bool,
}

impl<'h> LongestRead<'h> {
    const NONE: LongestRead<'static> = LongestRead { reader: NONE, list: &[], is_contradicted: false };

    fn compare(&mut self, reader: u32, list: &'h [Value]) {
        self.is_contradicted |= list.iter().zip(self.list).any(|(one, other)| one != other);
        if list.len() > self.list.len() {
            (self.reader, self.list) = (reader, list);
        }
    }
}

/// The transactions of a history.
pub(super) struct Transactions<'h> {
    pub data: DataModel,
    pub operations: Vec<Operation<'h>>,
    pub outcomes: Vec<Outcome>,
    pub keys: Vec<&'h Value>,
    /// By key, what it held before the first transaction.
    initial_values: Vec<Value>,
    /// By key, if keys hold lists. Lists are compared while they are in the cache anyway.
    pub longest_reads: Vec<LongestRead<'h>>,
    pub versions: Vec<Version<'h>>,
    steps: Vec<Step<'h>>,
    /// By transaction, the position of its first step; one more at the end.
    first_steps: Vec<u32>,
    key_numbers: FxHashMap<&'h Value, u32>,
    /// By key. A history works on few keys at a time, so their tables stay in the cache, as one table for all keys would not.
    version_numbers: Vec<FxHashMap<Value, u32>>,
}

impl<'h> Transactions<'h> {
    /// Reads the micro-operations of `operations`. `initial` is what keys held before the first transaction.
    ///
    /// # Errors
    /// If an operation is not a transaction on such data, or a value was written twice under one key.
    pub fn read(
        data: DataModel,
        operations: Vec<Operation<'h>>,
        initial: &Initial,
    ) -> Result<Transactions<'h>, ModelError> {
        let mut transactions = Transactions::read_steps(data, operations, initial)?;
        transactions.order_own_writes();
        transactions.name_versions_read();
        Ok(transactions)
    }

    /// The same, but some versions that were read are not yet known. This is enough to know whether these are transactions on such data.
    ///
    /// # Errors
    /// Those of [`Transactions::read`].
    pub fn read_steps(
        data: DataModel,
        operations: Vec<Operation<'h>>,
        initial: &Initial,
    ) -> Result<Transactions<'h>, ModelError> {
        let mut transactions = Transactions {
            data,
            operations: Vec::new(),
            outcomes: Vec::with_capacity(operations.len()),
            keys: Vec::new(),
            initial_values: Vec::new(),
            longest_reads: Vec::new(),
            versions: Vec::new(),
            steps: Vec::new(),
            first_steps: vec![0],
            key_numbers: FxHashMap::default(),
            version_numbers: Vec::new(),
        };
        for batch in operations.chunks(PRELOADED) {
            preload(batch);
            batch.iter().try_for_each(|operation| transactions.take(operation, &operations, initial))?;
        }
        transactions.operations = operations;
        Ok(transactions)
    }

    fn take(
        &mut self,
        operation: &Operation<'h>,
        operations: &[Operation<'h>],
        initial: &Initial,
    ) -> Result<(), ModelError> {
        let model = self.data.name();
        if operation.f() != TXN {
            return Err(unknown_function(model, operation, TXN));
        }
        let transaction = self.outcomes.len() as u32;
        let (outcome, steps) = match operation.completion() {
            Completion::Ok { value, .. } => (Outcome::Committed, value),
            Completion::Info { .. } => (Outcome::Unknown, operation.value()),
            Completion::Fail { .. } => (Outcome::Aborted, operation.value()),
        };
        self.outcomes.push(outcome);
        let is_committed = outcome == Outcome::Committed;
        let wrong = || match is_committed {
            true => wrong_result(model, operation, EXPECTED, steps),
            false => wrong_argument(model, operation, EXPECTED),
        };
        for step in steps.as_sequence().ok_or_else(wrong)? {
            let (action, key, value) = self.data.parts(step).ok_or_else(wrong)?;
            let is_list = self.data == DataModel::RwRegister || elements(value).is_some();
            match action {
                Action::Read if !is_committed => continue,
                Action::Read if !is_list => return Err(wrong()),
                _ => {}
            }
            let key = self.number_of_key(key, initial);
            if action == Action::Read && self.data == DataModel::ListAppend {
                self.longest_reads[key as usize].compare(transaction, elements(value).unwrap_or_default());
            }
            let version = match action {
                // Now the value is in the cache, and mostly its writer came before.
                Action::Read => self.shown(key, value).map_or(INITIAL, |shown| {
                    self.version_numbers[key as usize].get(shown).copied().unwrap_or(NONE)
                }),
                Action::Write => self.write(key, value, transaction, operations)?,
            };
            self.steps.push(Step { action, key, value, version });
        }
        self.first_steps.push(self.steps.len() as u32);
        Ok(())
    }

    fn number_of_key(&mut self, key: &'h Value, initial: &Initial) -> u32 {
        let next = self.keys.len() as u32;
        let number = *self.key_numbers.entry(key).or_insert(next);
        if number == next {
            self.keys.push(key);
            self.longest_reads.extend((self.data == DataModel::ListAppend).then_some(LongestRead::NONE));
            self.version_numbers.push(FxHashMap::default());
            self.initial_values.push(initial_value(initial, key));
        }
        number
    }

    /// The version that `transaction` makes with this write.
    fn write(
        &mut self,
        key: u32,
        value: &'h Value,
        transaction: u32,
        operations: &[Operation<'h>],
    ) -> Result<u32, ModelError> {
        let twice = |before: String| ModelError::WrongShape {
            event: operations[transaction as usize].invoke_index(),
            f: TXN.to_owned(),
            model: self.data.name().to_owned(),
            expected: "each value written only once under a key".to_owned(),
            found: format!("{value}, which {before} too"),
        };
        if self.data == DataModel::RwRegister && *value == self.initial_values[key as usize] {
            return Err(twice("the key held before the first transaction".to_owned()));
        }
        let next = self.versions.len() as u32;
        match self.version_numbers[key as usize].entry(value.clone()) {
            Entry::Vacant(entry) => {
                entry.insert(next);
                self.versions.push(Version::new(key, value, transaction));
                Ok(next)
            }
            Entry::Occupied(entry) => {
                let version = *entry.get();
                let writer = &mut self.versions[version as usize].writer;
                let is_aborted = |transaction: u32| self.outcomes[transaction as usize] == Outcome::Aborted;
                if !is_aborted(*writer) && !is_aborted(transaction) {
                    let event = operations[*writer as usize].invoke_index();
                    return Err(twice(format!("event {event} writes")));
                }
                // A second attempt after one that failed.
                if is_aborted(*writer) {
                    *writer = transaction;
                }
                Ok(version)
            }
        }
    }

    /// Finds the order of the writes of each transaction to one key.
    fn order_own_writes(&mut self) {
        // By key, the transaction that wrote to it last, and the version.
        let mut written = vec![(NONE, NONE); self.keys.len()];
        for transaction in 0..self.outcomes.len() as u32 {
            for position in self.positions(transaction) {
                let Step { action, key, version, .. } = self.steps[position];
                // Another attempt may have written the same value.
                if action == Action::Read || self.versions[version as usize].writer != transaction {
                    continue;
                }
                let (writer, previous) =
                    std::mem::replace(&mut written[key as usize], (transaction, version));
                if writer == transaction {
                    self.versions[version as usize].previous = previous;
                    self.versions[previous as usize].is_intermediate = true;
                }
            }
        }
    }

    /// Finds out which version each read returned.
    fn name_versions_read(&mut self) {
        for position in 0..self.steps.len() {
            let Step { action, key, value, version } = self.steps[position];
            if action == Action::Write || version == INITIAL {
                continue;
            }
            if version != NONE {
                self.observe_version(version);
            } else if let Some(shown) = self.shown(key, value) {
                self.steps[position].version = self.observe(key, shown);
            }
        }
    }

    /// The value that names the version which a read of `key` returned; `None` for the initial one.
    fn shown(&self, key: u32, read: &'h Value) -> Option<&'h Value> {
        match self.data {
            DataModel::ListAppend => elements(read)?.last(),
            DataModel::RwRegister => Some(read).filter(|read| **read != self.initial_values[key as usize]),
        }
    }

    /// The version of `key` with this value, which a committed transaction read: so its writer is [`Outcome::Observed`], if nothing else is known.
    pub fn observe(&mut self, key: u32, value: &'h Value) -> u32 {
        let next = self.versions.len() as u32;
        let version = *self.version_numbers[key as usize].entry(value.clone()).or_insert(next);
        if version == next {
            self.versions.push(Version::new(key, value, NONE));
        }
        self.observe_version(version);
        version
    }

    fn observe_version(&mut self, version: u32) {
        let writer = self.versions[version as usize].writer;
        if let Some(outcome) = self.outcomes.get_mut(writer as usize)
            && *outcome == Outcome::Unknown
        {
            *outcome = Outcome::Observed;
        }
    }

    /// Frees what only [`Transactions::observe`] needs.
    pub fn forget_numbers(&mut self) {
        self.key_numbers = FxHashMap::default();
        self.version_numbers = Vec::new();
    }

    fn positions(&self, transaction: u32) -> std::ops::Range<usize> {
        let transaction = transaction as usize;
        self.first_steps[transaction] as usize..self.first_steps[transaction + 1] as usize
    }

    /// The micro-operations of a transaction, in their order; those that read only if it committed.
    pub fn steps(&self, transaction: u32) -> &[Step<'h>] {
        &self.steps[self.positions(transaction)]
    }

    /// Whether the client of a transaction was told that it committed.
    pub fn is_committed(&self, transaction: u32) -> bool {
        self.outcomes[transaction as usize] == Outcome::Committed
    }

    /// Whether a transaction committed, or was [observed](Outcome::Observed).
    pub fn took_effect(&self, transaction: u32) -> bool {
        let outcome = self.outcomes.get(transaction as usize);
        matches!(outcome, Some(Outcome::Committed | Outcome::Observed))
    }

    /// The transactions that [took effect](Self::took_effect), in order of invocation.
    pub fn with_effect(&self) -> impl Iterator<Item = u32> {
        (0..self.outcomes.len() as u32).filter(move |transaction| self.took_effect(*transaction))
    }

    /// The moments at which these transactions began and, if their clients know it, ended, in order: each with whether it is an end. At one moment
    /// the beginnings come first: intervals are closed. O(n log n).
    pub fn moments(&self, transactions: impl Iterator<Item = u32>) -> Vec<(u64, bool, u32)> {
        let mut moments = Vec::new();
        for transaction in transactions {
            let operation = &self.operations[transaction as usize];
            moments.push((operation.invoked_at(), false, transaction));
            if self.is_committed(transaction) {
                moments.extend(operation.completed_at().map(|at| (at, true, transaction)));
            }
        }
        moments.sort_unstable();
        moments
    }

    /// Pairs of these transactions of which the first ended before the second began, without those that follow from others. O(n log n + n · c) for n
    /// transactions, of which c are concurrent.
    pub fn in_real_time(&self, transactions: impl Iterator<Item = u32>) -> Vec<(u32, u32)> {
        let mut pairs = Vec::new();
        // What has ended, but for what ended before another one of these began.
        let mut latest: Vec<(u64, u32)> = Vec::new();
        for (at, has_ended, transaction) in self.moments(transactions) {
            if has_ended {
                let began = self.operations[transaction as usize].invoked_at();
                latest.retain(|(ended, _)| *ended >= began);
                latest.push((at, transaction));
            } else {
                pairs.extend(latest.iter().map(|(_, earlier)| (*earlier, transaction)));
            }
        }
        pairs
    }

    /// The transaction that made a version, if one did that took effect.
    pub fn writer(&self, version: u32) -> Option<u32> {
        let writer = self.versions.get(version as usize)?.writer;
        self.took_effect(writer).then_some(writer)
    }

    /// About how many bytes this holds.
    pub fn bytes(&self) -> usize {
        let of_version = size_of::<Version<'_>>() + 2 * size_of::<(Value, u32)>();
        self.steps.len() * size_of::<Step<'_>>()
            + self.versions.len() * of_version
            + self.operations.len() * size_of::<Operation<'_>>()
    }
}

/// Loads the values of `operations` into the processor's cache, one level of nesting after the other. Loads of one level do not depend on each other,
/// so they overlap; a walk through one transaction waits for each.
fn preload(operations: &[Operation<'_>]) {
    let results = operations.iter().map(|operation| match operation.completion() {
        Completion::Ok { value, .. } => value,
        _ => operation.value(),
    });
    let results: Vec<&Value> = results.collect();
    let mut level: Vec<&[Value]> = results.into_iter().filter_map(Value::as_sequence).collect();
    // Transactions have steps, and steps have lists.
    for _ in 0..2 {
        let values: Vec<&Value> = level.iter().flat_map(|values| values.iter()).collect();
        let nested: Vec<&Value> =
            values.into_iter().filter(|value| matches!(value, Value::Vector(_))).collect();
        level = nested.into_iter().filter_map(Value::as_sequence).collect();
    }
    std::hint::black_box(level.iter().filter(|list| list.last().is_some_and(Value::is_nil)).count());
}

/// By operation, the number of its process; and the number of processes.
pub(super) fn sessions_of(operations: &[Operation<'_>]) -> (Vec<u32>, usize) {
    let mut numbers: FxHashMap<&Process, u32> = FxHashMap::default();
    let mut sessions = Vec::with_capacity(operations.len());
    for operation in operations {
        let next = numbers.len() as u32;
        sessions.push(*numbers.entry(operation.process()).or_insert(next));
    }
    (sessions, numbers.len())
}

/// The moment at which an operation ended, or the last one, if its outcome is unknown.
pub(super) fn end_of(operation: &Operation<'_>) -> u64 {
    match operation.completion() {
        Completion::Ok { .. } => operation.completed_at().unwrap_or(u64::MAX),
        _ => u64::MAX,
    }
}

/// The elements of a list; none of nil.
pub(super) fn elements(list: &Value) -> Option<&[Value]> {
    if list.is_nil() { Some(&[]) } else { list.as_sequence() }
}

/// What `key` held before the first transaction.
pub(super) fn initial_value(initial: &Initial, key: &Value) -> Value {
    match initial {
        Initial::Value(Value::Map(entries)) => {
            let entry = entries.iter().find(|(other, _)| other == key);
            entry.map(|(_, value)| value.clone()).unwrap_or_default()
        }
        Initial::Value(value) => value.clone(),
        Initial::ByKey(by_key) => by_key.get(key).cloned().unwrap_or_default(),
        Initial::Unknown | Initial::NotSaid => Value::Nil,
    }
}
