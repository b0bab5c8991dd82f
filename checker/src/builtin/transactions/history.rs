//! The transactions of a history in flat arrays, with dense IDs for transactions, keys and
//! versions.
//!
//! A **version** is a value of a key. Written values are unique per key, so a value identifies its
//! writer. A list's version is identified by its last element.
//!
//! An indeterminate transaction counts only if another one read from it. The reads of indeterminate
//! and failed transactions are unknown.
//!
//! O(n): one hash lookup and about 50 bytes per micro-operation.

use std::collections::hash_map::Entry;

use labrys_history::{Completion, Operation, Process, Value};
use rustc_hash::FxHashMap;

use super::DataModel;
use crate::types::initial::Initial;
use crate::types::model::ModelError;

/// No transaction, step or version.
pub(super) const NONE: u32 = u32::MAX;

/// The initial version of any key.
pub(super) const INITIAL: u32 = u32::MAX - 1;

/// The `:f` of a transaction.
const TXN: &str = "txn";

/// The expected shape, for error messages.
const EXPECTED: &str = "micro-operations [[f key value] …]";

/// Batch size for [`preload`].
const PRELOADED: usize = 64;

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It took effect, and its reads are known.
    Committed,
    /// Indeterminate, but another transaction read from it, so it counts as having taken effect. If
    /// it actually failed, that read is an aborted read (G1a), which violates every level except
    /// read uncommitted. So the assumption is safe for those levels, but must not be used to report
    /// a violation of read uncommitted.
    Observed,
    /// Indeterminate.
    Unknown,
    /// It did not take effect.
    Aborted,
}

/// The kind of a micro-operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Read,
    /// An append to a list, or a write to a register.
    Write,
}

/// A micro-operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct MicroOp<'h> {
    pub action: Action,
    pub key: u32,
    /// The value read or written.
    pub value: &'h Value,
    /// The version read or written.
    pub version: u32,
}

/// A value of a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Version<'h> {
    pub key: u32,
    /// The value or, for a list, its last element.
    pub value: &'h Value,
    /// The transaction that wrote it, or [`NONE`].
    pub writer: u32,
    /// The same transaction's previous version of this key, or [`NONE`].
    pub previous: u32,
    /// Whether the same transaction wrote this key again.
    pub is_intermediate: bool,
}

impl<'h> Version<'h> {
    fn new(key: u32, value: &'h Value, writer: u32) -> Version<'h> {
        Version { key, value, writer, previous: NONE, is_intermediate: false }
    }
}

/// The longest list read from a key.
#[derive(Clone, Copy)]
pub(super) struct LongestRead<'h> {
    pub reader: u32,
    pub list: &'h [Value],
    /// Whether some list read from the key is not a prefix of this one.
    pub is_contradicted: bool,
}

impl<'h> LongestRead<'h> {
    const NONE: LongestRead<'static> =
        LongestRead { reader: NONE, list: &[], is_contradicted: false };

    fn compare(&mut self, reader: u32, list: &'h [Value]) {
        self.is_contradicted |= list.iter().zip(self.list).any(|(one, other)| one != other);
        if list.len() > self.list.len() {
            self.reader = reader;
            self.list = list;
        }
    }
}

/// The transactions of a history.
pub(super) struct Transactions<'h> {
    pub data: DataModel,
    pub operations: Vec<Operation<'h>>,
    /// Whether the times are known to be nanoseconds.
    pub has_time_unit: bool,
    pub outcomes: Vec<Outcome>,
    pub keys: Vec<&'h Value>,
    /// The initial value of each key.
    initial_values: Vec<Value>,
    /// Indexed by key; empty for registers. Computed during parsing, while the lists are in the CPU
    /// cache.
    pub longest_reads: Vec<LongestRead<'h>>,
    pub versions: Vec<Version<'h>>,
    steps: Vec<MicroOp<'h>>,
    /// The offset of each transaction's first step, and the total at the end.
    first_steps: Vec<u32>,
    key_numbers: FxHashMap<&'h Value, u32>,
    /// One table per key: a history uses few keys at a time, so these stay in the CPU cache.
    version_numbers: Vec<FxHashMap<&'h Value, u32>>,
}

impl<'h> Transactions<'h> {
    /// Parses the micro-operations of `operations` and resolves the versions read.
    ///
    /// # Errors
    /// Fails if an operation is not a transaction of this data model, or a value is written twice
    /// to one key.
    pub fn read(
        data: DataModel,
        operations: Vec<Operation<'h>>,
        initial: &Initial,
    ) -> Result<Transactions<'h>, ModelError> {
        let mut transactions = Transactions::read_steps(data, operations, initial)?;
        transactions.order_own_writes();
        transactions.resolve_reads();
        Ok(transactions)
    }

    /// Like [`Transactions::read`], but leaves some reads unresolved. This suffices to detect the
    /// data model.
    ///
    /// # Errors
    /// See [`Transactions::read`].
    pub fn read_steps(
        data: DataModel,
        operations: Vec<Operation<'h>>,
        initial: &Initial,
    ) -> Result<Transactions<'h>, ModelError> {
        let mut transactions = Transactions {
            data,
            operations: Vec::new(),
            has_time_unit: false,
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
            batch
                .iter()
                .try_for_each(|operation| transactions.take(operation, &operations, initial))?;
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
        let model = self.data.declaration();
        if operation.f() != TXN {
            return Err(model.unknown_function(operation));
        }
        let transaction = self.outcomes.len() as u32;
        let steps = steps_of(operation);
        let outcome = match operation.completion() {
            Completion::Ok { .. } => Outcome::Committed,
            Completion::Info { .. } => Outcome::Unknown,
            Completion::Fail { .. } => Outcome::Aborted,
        };
        self.outcomes.push(outcome);
        let is_committed = outcome == Outcome::Committed;
        let wrong = || {
            if is_committed {
                model.wrong_result(operation, EXPECTED, steps)
            } else {
                model.wrong_argument(operation, EXPECTED)
            }
        };
        for step in steps.as_sequence().ok_or_else(wrong)? {
            let (action, key, value) = self.data.parts(step).ok_or_else(wrong)?;
            let is_list = self.data == DataModel::RwRegister || elements(value).is_some();
            match action {
                Action::Read if !is_committed => continue,
                Action::Read if !is_list => return Err(wrong()),
                Action::Read | Action::Write => {}
            }
            let key = self.number_of_key(key, initial);
            if action == Action::Read && self.data == DataModel::ListAppend {
                self.longest_reads[key as usize]
                    .compare(transaction, elements(value).unwrap_or_default());
            }
            let version = match action {
                // Resolve it now if possible: the value is in the CPU cache, and its writer usually
                // came earlier.
                Action::Read => self.shown(key, value).map_or(INITIAL, |shown| {
                    self.version_numbers[key as usize].get(shown).copied().unwrap_or(NONE)
                }),
                Action::Write => self.write(key, value, transaction, operations)?,
            };
            self.steps.push(MicroOp { action, key, value, version });
        }
        self.first_steps.push(self.steps.len() as u32);
        Ok(())
    }

    fn number_of_key(&mut self, key: &'h Value, initial: &Initial) -> u32 {
        let next = self.keys.len() as u32;
        let number = *self.key_numbers.entry(key).or_insert(next);
        if number == next {
            self.keys.push(key);
            if self.data == DataModel::ListAppend {
                self.longest_reads.push(LongestRead::NONE);
            }
            self.version_numbers.push(FxHashMap::default());
            self.initial_values.push(initial_value(initial, key));
        }
        number
    }

    /// Returns the version that this write creates.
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
            expected: "values that are unique per key".to_owned(),
            found: format!("{value}, which {before} too"),
        };
        if self.data == DataModel::RwRegister && *value == self.initial_values[key as usize] {
            return Err(twice("the key held before the first transaction".to_owned()));
        }
        let next = self.versions.len() as u32;
        match self.version_numbers[key as usize].entry(value) {
            Entry::Vacant(entry) => {
                entry.insert(next);
                self.versions.push(Version::new(key, value, transaction));
                Ok(next)
            }
            Entry::Occupied(entry) => {
                let version = *entry.get();
                let writer = &mut self.versions[version as usize].writer;
                let is_aborted =
                    |transaction: u32| self.outcomes[transaction as usize] == Outcome::Aborted;
                if !is_aborted(*writer) && !is_aborted(transaction) {
                    let event = operations[*writer as usize].invoke_index();
                    return Err(twice(format!("event {event} writes")));
                }
                // A retry of a failed transaction.
                if is_aborted(*writer) {
                    *writer = transaction;
                }
                Ok(version)
            }
        }
    }

    /// Links each transaction's successive writes to a key.
    fn order_own_writes(&mut self) {
        // The last writer and version of each key.
        let mut written = vec![(NONE, NONE); self.keys.len()];
        for transaction in 0..self.outcomes.len() as u32 {
            for position in self.positions(transaction) {
                let MicroOp { action, key, version, .. } = self.steps[position];
                // If a failed transaction was retried with the same value, the version belongs to
                // only one of the attempts.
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

    /// Resolves the version of each read.
    fn resolve_reads(&mut self) {
        for position in 0..self.steps.len() {
            let MicroOp { action, key, value, version } = self.steps[position];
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

    /// Returns the value that identifies the version read, or `None` for the initial version.
    fn shown(&self, key: u32, read: &'h Value) -> Option<&'h Value> {
        match self.data {
            DataModel::ListAppend => elements(read)?.last(),
            DataModel::RwRegister => {
                Some(read).filter(|read| **read != self.initial_values[key as usize])
            }
        }
    }

    /// Records that a committed transaction read `value` from `key`, and returns that version. If
    /// its writer is indeterminate, the writer becomes [`Outcome::Observed`].
    pub fn observe(&mut self, key: u32, value: &'h Value) -> u32 {
        let next = self.versions.len() as u32;
        let version = *self.version_numbers[key as usize].entry(value).or_insert(next);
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

    /// Frees the lookup tables. [`Transactions::observe`] must not be called afterwards.
    pub fn free_lookup_tables(&mut self) {
        self.key_numbers = FxHashMap::default();
        self.version_numbers = Vec::new();
    }

    fn positions(&self, transaction: u32) -> std::ops::Range<usize> {
        let transaction = transaction as usize;
        self.first_steps[transaction] as usize..self.first_steps[transaction + 1] as usize
    }

    /// Returns a transaction's micro-operations in order. Reads are included only if it committed.
    pub fn steps(&self, transaction: u32) -> &[MicroOp<'h>] {
        &self.steps[self.positions(transaction)]
    }

    /// Returns a transaction's reads in order.
    pub fn reads(&self, transaction: u32) -> impl Iterator<Item = &MicroOp<'h>> {
        self.steps(transaction).iter().filter(|step| step.action == Action::Read)
    }

    /// Returns the name of a transaction in a sentence: `#12`.
    pub fn name(&self, transaction: u32) -> String {
        format!("#{}", self.operations[transaction as usize].invoke_index())
    }

    /// Returns whether the commit was acknowledged.
    pub fn is_committed(&self, transaction: u32) -> bool {
        self.outcomes[transaction as usize] == Outcome::Committed
    }

    /// Returns whether a transaction committed or was [observed](Outcome::Observed).
    pub fn took_effect(&self, transaction: u32) -> bool {
        let outcome = self.outcomes.get(transaction as usize);
        matches!(outcome, Some(Outcome::Committed | Outcome::Observed))
    }

    /// Returns the transactions that [took effect](Self::took_effect), in order of invocation.
    pub fn with_effect(&self) -> impl Iterator<Item = u32> {
        (0..self.outcomes.len() as u32).filter(move |transaction| self.took_effect(*transaction))
    }

    /// Returns the sorted (time, is a completion, transaction) events of these transactions. Only
    /// committed ones have a completion. At a tie, invocations come first. O(n log n).
    pub fn moments(&self, transactions: impl Iterator<Item = u32>) -> Vec<(u64, bool, u32)> {
        let mut moments = Vec::new();
        for transaction in transactions {
            let operation = &self.operations[transaction as usize];
            moments.push((operation.invoked_at(), false, transaction));
            if self.is_committed(transaction)
                && let Some(at) = operation.completed_at()
            {
                moments.push((at, true, transaction));
            }
        }
        moments.sort_unstable();
        moments
    }

    /// Returns the transitive reduction of real-time order on these transactions. O(n log n + n ·
    /// c) for concurrency c.
    pub fn in_real_time(&self, transactions: impl Iterator<Item = u32>) -> Vec<(u32, u32)> {
        let mut pairs = Vec::new();
        // The completed transactions that precede no other completed one.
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

    /// Returns the writer of a version, if it took effect.
    pub fn writer(&self, version: u32) -> Option<u32> {
        let writer = self.versions.get(version as usize)?.writer;
        self.took_effect(writer).then_some(writer)
    }

    /// Returns the approximate memory in use.
    pub fn bytes(&self) -> usize {
        let of_version = size_of::<Version<'_>>() + 2 * size_of::<(&Value, u32)>();
        self.steps.len() * size_of::<MicroOp<'_>>()
            + self.versions.len() * of_version
            + self.operations.len() * size_of::<Operation<'_>>()
    }
}

/// Returns the micro-operations of a transaction, with their results if it committed.
pub(super) fn steps_of<'h>(operation: &Operation<'h>) -> &'h Value {
    operation.result().unwrap_or(operation.value())
}

/// Prefetches the values of `operations`, one nesting level at a time. The memory loads within a
/// level are independent, so the CPU overlaps them. Walking one transaction at a time would stall
/// on every load.
fn preload(operations: &[Operation<'_>]) {
    let results: Vec<&Value> = operations.iter().map(steps_of).collect();
    let mut level: Vec<&[Value]> = results.into_iter().filter_map(Value::as_sequence).collect();
    // Two levels: steps, then lists.
    for _ in 0..2 {
        let values: Vec<&Value> = level.iter().flat_map(|values| values.iter()).collect();
        let nested: Vec<&Value> =
            values.into_iter().filter(|value| matches!(value, Value::Vector(_))).collect();
        level = nested.into_iter().filter_map(Value::as_sequence).collect();
    }
    std::hint::black_box(
        level.iter().filter(|list| list.last().is_some_and(Value::is_nil)).count(),
    );
}

/// Returns the session ID of each operation, and the number of sessions.
pub(super) fn sessions_of(operations: &[Operation<'_>]) -> (Vec<u32>, usize) {
    let mut numbers: FxHashMap<&Process, u32> = FxHashMap::default();
    let mut sessions = Vec::with_capacity(operations.len());
    for operation in operations {
        let next = numbers.len() as u32;
        sessions.push(*numbers.entry(operation.process()).or_insert(next));
    }
    (sessions, numbers.len())
}

/// Returns the completion time of a successful operation, and otherwise `u64::MAX`.
pub(super) fn end_of(operation: &Operation<'_>) -> u64 {
    if operation.is_ok() { operation.completed_at().unwrap_or(u64::MAX) } else { u64::MAX }
}

/// Returns the elements of a list. Nil is the empty list.
pub(super) fn elements(list: &Value) -> Option<&[Value]> {
    if list.is_nil() { Some(&[]) } else { list.as_sequence() }
}

/// Returns the initial value of `key`.
pub(super) fn initial_value(initial: &Initial, key: &Value) -> Value {
    let Initial::Value(Value::Map(entries)) = initial else { return initial.of(Some(key)) };
    let entry = entries.iter().find(|(other, _)| other == key);
    entry.map(|(_, value)| value.clone()).unwrap_or_default()
}
