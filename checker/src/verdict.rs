//! What a checker says: three-valued, with evidence as data. This is the schema of `verdict.json`.
//!
//! Reports draw it and decide nothing. Fields may be added within a schema version; a changed meaning raises
//! [`Verdict::SCHEMA`]. Events are named by their index in the history. `docs/verdict.schema.json` describes the same for other programs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::check_spec::CheckSpec;

/// Whether a history is what it should be. Never a bool: `Unknown` is not `Valid`.
///
/// The order is by gravity for a combination of checks: any `Invalid` outweighs all, any `Unknown` outweighs `Valid`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Validity {
    /// Checked completely, and nothing was wrong.
    Valid,
    /// Not decided: a budget ran out, or nothing was exercised.
    Unknown,
    /// Wrong, with evidence.
    Invalid,
}

/// The verdict on a whole run or file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Verdict {
    /// Version of this schema.
    pub schema: u32,
    /// Version of Labrys that checked.
    pub labrys_version: String,
    /// The gravest validity of all checks; `Unknown` when there are none.
    pub validity: Validity,
    /// One verdict per checker, in the order in which they were asked for.
    pub checks: Vec<CheckVerdict>,
    /// The specification that this verdict answers, including the model that was detected and the reading that was used.
    #[serde(default)]
    pub spec: CheckSpec,
    /// What the verdict assumes, one sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub assumptions: Vec<String>,
    /// What was not checked, one sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<String>,
    /// The plausible readings of the history, if they disagree. The verdict is then at best unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readings: Vec<Reading>,
}

/// One way to settle what a history and its specification leave open, and the verdict that follows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    /// The specification, with the open points settled.
    pub spec: CheckSpec,
    /// The verdict of the model's checkers.
    pub validity: Validity,
    /// Why it is invalid or unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The command that checks this reading alone.
    pub command: String,
}

impl Reading {
    /// The name of the check that reports that readings disagree.
    pub const CHECKER: &str = "unambiguous";
}

impl Verdict {
    /// The version written by this release.
    pub const SCHEMA: u32 = 1;

    /// The combination of `checks`.
    #[must_use]
    pub fn of(checks: Vec<CheckVerdict>) -> Verdict {
        let validity = checks.iter().map(|check| check.validity).max().unwrap_or(Validity::Unknown);
        Verdict {
            schema: Self::SCHEMA,
            labrys_version: env!("CARGO_PKG_VERSION").to_owned(),
            validity,
            checks,
            spec: CheckSpec::default(),
            assumptions: Vec::new(),
            not_checked: Vec::new(),
            readings: Vec::new(),
        }
    }

    /// Sets the commands of the readings. `files` is the history's path, quoted for a shell.
    pub fn set_files(&mut self, files: &str) {
        for reading in &mut self.readings {
            reading.command = format!("labrys check {files} {}", reading.spec.arguments().join(" "));
        }
    }
}

/// The verdict of one checker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CheckVerdict {
    /// The checker: `linearizable`, `statistics`, `one-leader-per-term`, …
    pub checker: String,
    /// What it says.
    pub validity: Validity,
    /// One sentence for a person: why it is invalid or unknown; empty for most valid ones.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The independent partitions (keys) that it checked one by one, where it does so, in order of key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<PartitionVerdict>,
    /// Evidence that belongs to no partition.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<Evidence>,
    /// Numbers by name: operations, configurations explored, milliseconds, bytes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub statistics: BTreeMap<String, serde_json::Value>,
}

impl CheckVerdict {
    /// Creates a verdict on the whole history, without evidence.
    #[must_use]
    pub fn new(
        checker: &str,
        validity: Validity,
        reason: String,
        numbers: Vec<(&str, serde_json::Value)>,
    ) -> CheckVerdict {
        CheckVerdict {
            checker: checker.to_owned(),
            validity,
            reason,
            partitions: Vec::new(),
            evidence: Vec::new(),
            statistics: statistics(numbers),
        }
    }

    /// What it found in the whole history, then what it found in each partition.
    pub fn all_evidence(&self) -> impl Iterator<Item = &Evidence> {
        self.evidence.iter().chain(self.partitions.iter().flat_map(|partition| &partition.evidence))
    }
}

/// The verdict on one partition of a history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionVerdict {
    /// The key, as it is in the history file (JSON form); null for a history without keys.
    pub key: serde_json::Value,
    /// What was found.
    pub validity: Validity,
    /// One sentence: why it is invalid or unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The algorithm that decided: `wgl`, `breadth-first`, …
    pub algorithm: String,
    /// Number of operations in the partition.
    pub operations: u64,
    /// What proves it invalid.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<Evidence>,
    /// What proves it valid, if it was asked for ([`crate::Context::linearization`]): its operations, each by the index of its
    /// invocation, in an order that is legal for the model and respects real time. All that completed stand in it, and of those
    /// that crashed the ones that took effect. It was checked by stepping the model through it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub linearization: Option<Vec<u64>>,
    /// Numbers by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub statistics: BTreeMap<String, serde_json::Value>,
}

/// Numbers by name, as verdicts have them.
pub(crate) fn statistics(named: Vec<(&str, serde_json::Value)>) -> BTreeMap<String, serde_json::Value> {
    let mut statistics = BTreeMap::new();
    for (name, value) in named {
        statistics.insert(name.to_owned(), value);
    }
    statistics
}

/// Evidence as data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Evidence {
    /// No order of the operations that respects real time is legal for the model.
    NonLinearizable(NonLinearizable),
    /// A statement about some events that breaks an invariant: two leaders in a term, unequal digests, a panic.
    Broken {
        /// One sentence.
        what: String,
        /// The events it is about, by index; possibly none.
        #[serde(default)]
        events: Vec<u64>,
    },
    /// Transactions that some isolation levels forbid.
    Anomaly(IsolationAnomaly),
}

impl Evidence {
    /// What is wrong, and the events that it is about, by index; `None` for [`NonLinearizable`], which needs more than a sentence.
    #[must_use]
    pub fn statement(&self) -> Option<(&str, Vec<u64>)> {
        match self {
            Evidence::NonLinearizable(_) => None,
            Evidence::Broken { what, events } => Some((what, events.clone())),
            Evidence::Anomaly(anomaly) => {
                let ends = |transaction: &InvolvedTransaction| {
                    [Some(transaction.operation), transaction.completion].into_iter().flatten()
                };
                Some((&anomaly.what, anomaly.transactions.iter().flat_map(ends).collect()))
            }
        }
    }
}

/// Transactions that no execution at some isolation levels has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct IsolationAnomaly {
    /// The name, as Elle has it: `G-single-item`.
    pub name: String,
    /// The weakest isolation levels that it violates.
    pub violates: Vec<String>,
    /// What is wrong, in words that call the transactions T1, T2 and so on.
    pub what: String,
    /// The transactions. On a cycle, each comes before the next one, and the last before the first. Of a very long one the first thousand.
    pub transactions: Vec<InvolvedTransaction>,
    /// Of a cycle, why each transaction comes before the next one, in the same order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependencies: Vec<TransactionDependency>,
    /// Whether there is no shorter cycle of this kind among transactions that depend on these. If not, the search was too long.
    pub is_shortest: bool,
}

/// A transaction that is part of an anomaly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvolvedTransaction {
    /// Index of the invocation.
    pub operation: u64,
    /// Index of the completion, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion: Option<u64>,
    /// The transaction in words: `append x 1, read y → [2 3]`.
    pub description: String,
}

/// Why a transaction comes before another one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TransactionDependency {
    /// `ww`, `wr`, `rw`, `process` or `realtime`.
    pub kind: String,
    /// The key that both accessed; null for an order that does not come from the data.
    #[serde(default, skip_serializing_if = "serde_json::Value::is_null")]
    pub key: serde_json::Value,
    /// The reason in words: `T1 did not see T2's append of 8 to key 255, so T1 comes before T2`.
    pub reason: String,
}

/// Why a partition cannot be linearized.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NonLinearizable {
    /// Index of the completion event that ends the shortest prefix which cannot be linearized. Operations that are in flight
    /// at its end are known by what they returned later.
    pub prefix_end: u64,
    /// Index of the invocation of the operation which that event completes.
    pub operation: u64,
    /// What is wrong with it, in a few words: `#1258 read 4 instead of 1`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub headline: String,
    /// A longest legal order of operations of that prefix which has all that completed before its end. Crashed operations
    /// stand in it only where they are needed and count for nothing. (Where crashed operations make the search very large:
    /// the longest of those that were found; where a polynomial algorithm decided: one that ends in whatever could be appended.) Only the last steps, if it is very long.
    pub longest_linearization: Vec<Step>,
    /// So many steps at its beginning were left out.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub omitted_steps: u64,
    /// The model's state after it, in words.
    pub state: String,
    /// For every operation that could come next: why the model refuses it, or why it leads nowhere.
    pub candidates: Vec<Candidate>,
    /// The configurations that are left just before `prefix_end`, of which none survives it: a few.
    #[serde(default, skip_serializing_if = "Surviving::is_empty")]
    pub surviving: Surviving,
    /// A small part of the history that cannot be linearized either, and whose violation is one of the whole; if one was found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimal: Option<MinimalHistory>,
    /// What of this is missing or less than it could be, and why: a budget ran out, or it failed. That the partition cannot
    /// be linearized is certain all the same.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_short: Vec<CutShort>,
}

/// A part of an explanation that is missing, or less than it could be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutShort {
    /// Which.
    pub part: ExplanationPart,
    /// Why: `the time limit of 1s ran out`.
    pub reason: String,
}

/// A part of an explanation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExplanationPart {
    /// `prefix_end`: no order explains the prefix that ends there, but perhaps a shorter one is not explained either.
    ShortestPrefix,
    /// `longest_linearization`, `state` and `candidates`.
    LongestLinearization,
    /// `surviving`.
    SurvivingConfigurations,
    /// `minimal`.
    MinimalHistory,
}

/// What is left of all orders just before the completion that none survives.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Surviving {
    /// A few configurations: first that of the longest linearization, then those with the most operations linearized.
    pub configurations: Vec<Configuration>,
    /// So many more were found.
    #[serde(default)]
    pub omitted: u64,
    /// Whether there are no others than these and the omitted ones, except such as follow from one of them by linearizing operations in
    /// flight, and such as can do no more than one of them. If not, the search was narrow, or began at the order of the longest
    /// linearization a little before the end of the prefix.
    #[serde(default)]
    pub is_all: bool,
}

impl Surviving {
    /// Whether nothing is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.configurations.is_empty()
    }
}

/// Where an order of the operations may be when all that completed before some event are linearized.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Configuration {
    /// The model's state, in words.
    pub state: String,
    /// The operations in flight that are linearized already, by index of the invocation, ascending.
    pub linearized: Vec<u64>,
    /// The crashed operations that took effect, likewise.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub crashed: Vec<u64>,
    /// So many crashed operations that took effect, the first ones, are left out of `crashed`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub omitted_crashed: u64,
    /// For every operation that could come next: why the model refuses it, or why it leads nowhere.
    pub candidates: Vec<Candidate>,
}

/// A part of a history that cannot be linearized, from which nothing can be left out: see [`crate::removal`] for what may be left
/// out at all.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MinimalHistory {
    /// The operations, in order of invocation.
    pub operations: Vec<MinimalOperation>,
    /// Whether it was tried for each operation whether it can be left out, with whatever has to go with it. If not, a budget ran out.
    pub is_minimal: bool,
}

/// An operation of a minimal counterexample.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MinimalOperation {
    /// Index of the invocation.
    pub operation: u64,
    /// The operation in words.
    pub description: String,
    /// The moment of its invocation, as in [`labrys_history::Operation::invoked_at`].
    #[serde(alias = "invoked_ns")]
    pub invoked_at: u64,
    /// Index of the completion; none if it crashed, or completed behind the end of the shortest prefix that cannot be linearized:
    /// the part cannot be linearized even if such operations may be left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion: Option<u64>,
    /// The moment of its completion.
    #[serde(default, alias = "completed_ns", skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<u64>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// An operation in a linearization.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// Index of the invocation.
    pub operation: u64,
    /// The operation in words: `write 3`, `read → 1`.
    pub description: String,
    /// The model's state after it, in words.
    pub state: String,
}

/// An operation that could have come next, and why it does not help.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Candidate {
    /// Index of the invocation.
    pub operation: u64,
    /// The operation in words.
    pub description: String,
    /// The model's reason: `read 3, but the register holds 1`.
    pub reason: String,
}
