//! Three-valued verdicts with structured evidence: the types of `verdict.json`.
//!
//! Events are identified by their index in the history, and operations by the index of their
//! invocation. Any change of these types increments [`Verdict::SCHEMA`].
//! `docs/verdict.schema.json` is derived from these types and their comments.

use std::collections::BTreeMap;
use std::fmt;

use labrys_sort::InsertAll as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::types::account::{Coverage, Gap};
pub use crate::types::anomaly::Anomaly;
pub use crate::types::figures::Figures;
use crate::types::long_run::LongRun;
use crate::types::spec::CheckSpec;
pub use crate::types::validity::{UnknownKind, Validity};

/// The verdict on a run or a history file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Verdict {
    /// The version of this schema.
    #[schemars(extend("const" = Verdict::SCHEMA))]
    pub schema: u32,
    /// The version of Labrys that produced the verdict.
    pub labrys_version: String,
    /// The worst validity of all checks; unknown if there are none.
    #[serde(flatten)]
    pub validity: Validity,
    /// One verdict per checker, in the order in which they ran.
    pub checks: Vec<CheckVerdict>,
    /// The specification that this verdict answers, including the model that was detected and the
    /// reading that was used.
    #[serde(default)]
    pub spec: CheckSpec,
    /// What the verdict assumes, one sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub assumptions: Vec<String>,
    /// What a run of Labrys tested, and what it did not. Absent for other histories.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    /// Present if the run was checked in parts. The statistics of the checks are then those of one
    /// part.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub long_run: Option<LongRun>,
    /// What was not checked, one sentence each. A run has these among the gaps of its `coverage`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<String>,
    /// The plausible readings of the history, if they disagree. The verdict is then at best
    /// unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readings: Vec<Reading>,
}

/// One way to settle what a history and its specification leave open, and the verdict that follows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Reading {
    /// The specification, with the open points settled.
    pub spec: CheckSpec,
    /// The verdict under this reading.
    #[serde(flatten)]
    pub validity: Validity,
    /// Why it is invalid or unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The command that checks this reading alone.
    pub command: String,
}

impl Reading {
    /// The name of the check that is added to a verdict if the plausible readings of a history give
    /// different results.
    pub const CHECKER: &str = "unambiguous";
}

impl Verdict {
    /// The version written by this release.
    pub const SCHEMA: u32 = 6;

    /// Combines the verdicts of several checkers.
    #[must_use]
    pub fn of(checks: Vec<CheckVerdict>) -> Verdict {
        Verdict {
            schema: Self::SCHEMA,
            labrys_version: env!("CARGO_PKG_VERSION").to_owned(),
            validity: Verdict::worst(&checks),
            checks,
            spec: CheckSpec::default(),
            assumptions: Vec::new(),
            coverage: None,
            long_run: None,
            not_checked: Vec::new(),
            readings: Vec::new(),
        }
    }

    /// Returns the worst result of `checks`. Without any, nothing was tested.
    pub(crate) fn worst(checks: &[CheckVerdict]) -> Validity {
        let worst = checks.iter().map(|check| check.validity).max();
        worst.unwrap_or(Validity::Unknown(UnknownKind::NothingTested))
    }

    /// Adds an unknown check, which is shown first.
    pub fn doubt(&mut self, checker: &str, kind: UnknownKind, reason: String) {
        self.validity = self.validity.max(Validity::Unknown(kind));
        self.checks.insert(0, CheckVerdict::unknown_if(checker, Some((kind, reason))));
    }

    /// Returns whether the verdict is unknown only because no fault overlapped an operation.
    #[must_use]
    pub fn has_only_missed_operations(&self) -> bool {
        let objections = self.checks.iter().filter(|check| check.validity != Validity::Valid);
        let gaps = self.coverage.iter().flat_map(|coverage| &coverage.gaps);
        let decisive: Vec<&Gap> = gaps.filter(|gap| gap.is_decisive()).collect();
        objections.count() == 1 && matches!(decisive[..], [Gap::NoFaultDuringOperations { .. }])
    }

    /// Fills in, for each of the `readings`, the command that checks that reading alone. `files` is
    /// the history's path, quoted for a shell.
    pub fn set_files(&mut self, files: &str) {
        for reading in &mut self.readings {
            reading.command =
                format!("labrys check {files} {}", reading.spec.arguments().join(" "));
        }
    }
}

/// The verdict of one checker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CheckVerdict {
    /// The checker's name, e.g. `linearizable` or `one-leader-per-term`.
    pub checker: String,
    /// Its result.
    #[serde(flatten)]
    pub validity: Validity,
    /// Why the result is invalid or unknown, in one sentence. Usually empty if it is valid.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The verdicts on independent partitions, usually keys, sorted by key. Empty if the checker
    /// does not partition.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<PartitionVerdict>,
    /// Evidence that belongs to no partition.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<Evidence>,
    /// What a checker of isolation levels or session guarantees learned about each of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub levels: Option<LevelsVerdict>,
    /// The values that the checker took for the unknown initial state, e.g. `key 3 held 7`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_before: Vec<String>,
    /// What the checker left unchecked in this history, one phrase each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<String>,
    /// Named statistics, e.g. the number of operations or of explored configurations.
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
            levels: None,
            held_before: Vec::new(),
            not_checked: Vec::new(),
            statistics: statistics(numbers),
        }
    }

    /// Creates a verdict that is unknown if there is a `doubt`, and otherwise valid.
    pub(crate) fn unknown_if(checker: &str, doubt: Option<(UnknownKind, String)>) -> CheckVerdict {
        let (validity, reason) = match doubt {
            Some((kind, reason)) => (Validity::Unknown(kind), reason),
            None => (Validity::Valid, String::new()),
        };
        CheckVerdict::new(checker, validity, reason, Vec::new())
    }

    /// Returns the evidence for the whole history, followed by that of each partition.
    pub fn all_evidence(&self) -> impl Iterator<Item = &Evidence> {
        self.evidence.iter().chain(self.partitions.iter().flat_map(|partition| &partition.evidence))
    }

    /// Returns the evidence that counts against the history: all of it, except the anomalies that
    /// the requested level allows.
    pub fn violations(&self) -> impl Iterator<Item = &Evidence> {
        self.all_evidence().filter(|evidence| !evidence.is_allowed())
    }
}

/// The consistency levels that a history violates and satisfies, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LevelsVerdict {
    /// The level that the check's validity refers to.
    pub requested: String,
    /// The weakest levels that are violated. They may be stronger than the requested one.
    pub violated: Vec<String>,
    /// The strongest levels that are known to hold. Only session guarantees are listed.
    pub satisfied: Vec<String>,
    /// The strongest isolation levels below the requested one that the anomalies do not violate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_ruled_out: Vec<String>,
    /// The number of written values whose place in the version order is unknown, so that anomalies
    /// may be missing.
    pub unordered_values: u64,
}

/// The verdict on one partition of a history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PartitionVerdict {
    /// The key as JSON; null if the history has no keys.
    pub key: serde_json::Value,
    /// The result for this partition.
    #[serde(flatten)]
    pub validity: Validity,
    /// Why the result is invalid or unknown, in one sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The deciding algorithm, e.g. `wgl` or `just-in-time`.
    pub algorithm: String,
    /// Number of operations in the partition.
    pub operations: u64,
    /// The evidence of a violation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<Evidence>,
    /// A linearization, if one was requested: all completed operations and those crashed ones that
    /// took effect, by invocation index. It has been replayed through the model.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub linearization: Option<Vec<u64>>,
    /// Named statistics.
    #[serde(default, skip_serializing_if = "Figures::is_empty")]
    #[schemars(with = "BTreeMap<String, serde_json::Value>")]
    pub statistics: Figures,
}

/// Collects named statistics.
pub(crate) fn statistics(
    named: Vec<(&str, serde_json::Value)>,
) -> BTreeMap<String, serde_json::Value> {
    named.into_iter().map(|(name, value)| (name.to_owned(), value)).insert_all()
}

/// The evidence of a violation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[allow(
    clippy::large_enum_variant,
    reason = "a verdict has few of these, and a box would hinder every match"
)]
pub enum Evidence {
    /// No order of the operations that respects real time is legal for the model.
    NonLinearizable(NonLinearizable),
    /// A violated invariant, e.g. two leaders in one term.
    Broken(Broken),
    /// A transactional anomaly.
    Anomaly(IsolationAnomaly),
}

impl Evidence {
    /// Creates the evidence of a violated invariant, without a key or context.
    #[must_use]
    pub fn broken(anomaly: Anomaly, what: String, events: Vec<u64>) -> Evidence {
        Evidence::Broken(Broken::new(anomaly, what, events))
    }

    /// Like [`Evidence::broken`], with the `name` that tells the violation from others of its kind.
    pub(crate) fn named(
        anomaly: Anomaly,
        name: Option<String>,
        what: String,
        events: Vec<u64>,
    ) -> Evidence {
        Evidence::Broken(Broken { name, ..Broken::new(anomaly, what, events) })
    }

    /// Returns the kind of the violation.
    #[must_use]
    pub fn anomaly(&self) -> Anomaly {
        match self {
            Evidence::NonLinearizable(found) => found.anomaly,
            Evidence::Broken(found) => found.anomaly,
            Evidence::Anomaly(found) => found.name,
        }
    }

    /// Returns what distinguishes this violation from others with its anomaly: [`Broken::name`].
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Evidence::Broken(broken) => broken.name.as_deref(),
            Evidence::NonLinearizable(_) | Evidence::Anomaly(_) => None,
        }
    }

    /// Returns whether this is an anomaly that the requested level allows.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        matches!(self, Evidence::Anomaly(found) if found.is_allowed)
    }

    /// Returns whether this has a counterexample that [holds from any
    /// start](MinimalHistory::holds_from_any_start).
    pub(crate) fn holds_from_any_start(&self) -> bool {
        let Evidence::NonLinearizable(proof) = self else { return false };
        proof.minimal.as_ref().is_some_and(|minimal| minimal.holds_from_any_start)
    }

    /// Returns the violation in words, beginning with the title of its anomaly.
    #[must_use]
    pub fn summary(&self) -> String {
        match self {
            Evidence::NonLinearizable(found) => found.what.clone(),
            Evidence::Broken(found) => found.to_string(),
            Evidence::Anomaly(found) => format!("{}: {}", found.name.title(), found.what),
        }
    }

    /// Returns the description and the indexes of the events involved; `None` for
    /// [`NonLinearizable`], which has no one-sentence form.
    #[must_use]
    pub fn statement(&self) -> Option<(&str, Vec<u64>)> {
        match self {
            Evidence::NonLinearizable(_) => None,
            Evidence::Broken(broken) => Some((&broken.what, broken.events.clone())),
            Evidence::Anomaly(anomaly) => {
                let ends = |transaction: &InvolvedTransaction| {
                    [Some(transaction.operation), transaction.completion].into_iter().flatten()
                };
                Some((&anomaly.what, anomaly.transactions.iter().flat_map(ends).collect()))
            }
        }
    }
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Broken {
    /// The kind of the violation.
    pub anomaly: Anomaly,
    /// The name of this kind of violation: the one that a user's checker gave it, or the slug of a
    /// node's message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Whether a user's checker gave the name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_named_by_user: bool,
    /// The independent key as text, if the history has keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The violation, in one sentence.
    pub what: String,
    /// The indexes of the events involved; may be empty.
    #[serde(default)]
    pub events: Vec<u64>,
    /// The operations that `what` names although they are not part of the violation, e.g. the last
    /// correct read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub context: Vec<u64>,
    /// The texts by which a user's checker says that logs, files and messages refer to the data of
    /// the violation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub follow: Vec<String>,
}

impl Broken {
    /// Creates a violation without a name, a key or context.
    pub(crate) fn new(anomaly: Anomaly, what: String, events: Vec<u64>) -> Broken {
        Broken {
            anomaly,
            name: None,
            is_named_by_user: false,
            key: None,
            what,
            events,
            context: Vec::new(),
            follow: Vec::new(),
        }
    }
}

/// Formats the violation as `Lost write on key 3: …`.
impl fmt::Display for Broken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let on_key = self.key.as_ref().map(|key| format!(" on key {key}")).unwrap_or_default();
        let name = match &self.name {
            Some(name) if self.is_named_by_user => format!(" {name}"),
            // A slug would only repeat the message.
            Some(_) | None => String::new(),
        };
        write!(formatter, "{}{name}{on_key}: {}", self.anomaly.title(), self.what)
    }
}

/// An anomaly that some isolation levels forbid.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct IsolationAnomaly {
    /// Elle's name for the anomaly, e.g. `G-single-item`.
    pub name: Anomaly,
    /// The weakest isolation levels that it violates.
    pub violates: Vec<String>,
    /// Whether the requested level allows it.
    #[serde(default)]
    pub is_allowed: bool,
    /// The anomaly in one sentence, e.g. `#8 missed 6 in key 48, which #2 had appended 0.4 s
    /// earlier`.
    pub what: String,
    /// Invocation index of the transaction whose read is wrong. Absent if none is more at fault
    /// than the others, as in write skew.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub culprit: Option<u64>,
    /// The transactions, at most 1,000. In a cycle, each precedes the next, and the last precedes
    /// the first. A cycle begins at a read that missed a write, if it has one.
    pub transactions: Vec<InvolvedTransaction>,
    /// For a cycle, the dependency from each transaction to the next.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependencies: Vec<TransactionDependency>,
    /// Whether this is a shortest cycle of its kind in its strongly connected component. False if
    /// the search hit its limit.
    pub is_shortest: bool,
}

impl IsolationAnomaly {
    /// Returns a sentence for each dependency: `T1 did not see T2's append of 8 to key 255, so T1
    /// comes before T2`.
    pub fn sentences(&self) -> impl Iterator<Item = String> {
        (1..).zip(&self.dependencies).map(|(earlier, dependency)| {
            let later = earlier % self.transactions.len().max(1) + 1;
            format!("{}, so T{earlier} comes before T{later}", dependency.reason)
        })
    }
}

/// A transaction that is part of an anomaly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InvolvedTransaction {
    /// Index of the invocation.
    pub operation: u64,
    /// Index of the completion, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion: Option<u64>,
    /// Its micro-operations as text, e.g. `append x 1` and `read y → [2 3]`. Of a long transaction,
    /// only the first ones.
    pub steps: Vec<String>,
}

impl InvolvedTransaction {
    /// Returns the transaction as text, e.g. `append x 1, read y → [2 3]`.
    #[must_use]
    pub fn description(&self) -> String {
        self.steps.join(", ")
    }
}

/// A dependency of a transaction on the one before it in a cycle.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TransactionDependency {
    /// The kind of the dependency.
    pub kind: DependencyKind,
    /// The key that both accessed; null for process and real-time order.
    #[serde(default, skip_serializing_if = "serde_json::Value::is_null")]
    pub key: serde_json::Value,
    /// The written value that the later transaction read (`wr`), or that it wrote (`ww`, `rw`);
    /// null for process and real-time order.
    #[serde(default, skip_serializing_if = "serde_json::Value::is_null")]
    pub value: serde_json::Value,
    /// The position of the micro-operation that causes the dependency in the `steps` of the earlier
    /// transaction, if it is listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_step: Option<usize>,
    /// The same for the later transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to_step: Option<usize>,
    /// An explanation, e.g. `T1 did not see T2's append of 8 to key 255`.
    pub reason: String,
    /// The operations outside the cycle that `reason` names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub context: Vec<u64>,
}

impl TransactionDependency {
    /// Creates a dependency that involves no key.
    #[must_use]
    pub fn new(kind: DependencyKind, reason: String) -> TransactionDependency {
        TransactionDependency {
            kind,
            key: serde_json::Value::Null,
            value: serde_json::Value::Null,
            from_step: None,
            to_step: None,
            reason,
            context: Vec::new(),
        }
    }
}

/// Why one transaction must precede another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DependencyKind {
    /// The second overwrote the first's write.
    #[serde(rename = "ww")]
    WriteWrite,
    /// The second read the first's write.
    #[serde(rename = "wr")]
    WriteRead,
    /// The second overwrote a value that the first read.
    #[serde(rename = "rw")]
    ReadWrite,
    /// One process executed them in this order.
    #[serde(rename = "process")]
    Process,
    /// The first completed before the second was invoked.
    #[serde(rename = "realtime")]
    Realtime,
}

impl DependencyKind {
    /// Returns its name in the literature.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            DependencyKind::WriteWrite => "ww",
            DependencyKind::WriteRead => "wr",
            DependencyKind::ReadWrite => "rw",
            DependencyKind::Process => "process",
            DependencyKind::Realtime => "realtime",
        }
    }
}

/// The evidence that a partition is not linearizable.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NonLinearizable {
    /// The kind of the violation.
    pub anomaly: Anomaly,
    /// Index of the completion that ends the shortest non-linearizable prefix. Operations that are
    /// still pending at that point keep their later results.
    pub prefix_end: u64,
    /// Invocation index of the operation that no order explains: the culprit, unless there are
    /// `suspects`. It completes at `prefix_end`, unless only a later result rules out that an
    /// operation that timed out explains it.
    pub operation: u64,
    /// A short description, e.g. `#1258 read 4 instead of 1`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub headline: String,
    /// The violation in a few sentences, e.g. `Stale read on key 3: #1258 read 4 after write 1
    /// (#1229) had completed. …`.
    pub what: String,
    /// The operations that `headline` and `what` name. All of them are in `minimal`, if there is
    /// one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub named: Vec<u64>,
    /// The operations whose result may be the wrong one, with `operation`. Empty if it is alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suspects: Vec<MinimalOperation>,
    /// A longest legal order that includes every operation completed before `prefix_end`; only its
    /// last steps if it is long. Crashed operations appear only where needed, and do not count
    /// towards the length. After a truncated search or a polynomial algorithm, it is the longest
    /// order found, extended greedily.
    pub longest_linearization: Vec<LinearizedOperation>,
    /// The number of steps omitted from the start of `longest_linearization`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub omitted_steps: u64,
    /// The model's state after that order.
    pub state: String,
    /// The operations that could come next, each with the reason why it fails.
    pub candidates: Vec<Candidate>,
    /// A sample of the configurations just before `prefix_end`. None of them survives that
    /// completion.
    #[serde(default, skip_serializing_if = "Surviving::is_empty")]
    pub surviving: Surviving,
    /// A small non-linearizable subhistory whose violation implies one of the whole history, if one
    /// was found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimal: Option<MinimalHistory>,
    /// The parts of this explanation that are missing or incomplete. The verdict itself is certain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_short: Vec<CutShort>,
}

/// A part of an explanation that is missing or incomplete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CutShort {
    /// The affected part.
    pub part: ExplanationPart,
    /// The cause, e.g. `the time limit of 1s ran out`.
    pub reason: String,
}

/// A part of an explanation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ExplanationPart {
    /// `prefix_end`: the prefix is not linearizable, but may not be the shortest.
    ShortestPrefix,
    /// `longest_linearization`, `state` and `candidates`.
    LongestLinearization,
    /// `surviving`.
    SurvivingConfigurations,
    /// `minimal`.
    MinimalHistory,
}

/// The configurations just before the completion that none of them survives.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Surviving {
    /// A sample: first the configuration of the longest linearization, then those with the most
    /// linearized operations.
    pub configurations: Vec<Configuration>,
    /// The number of further configurations that were found.
    #[serde(default)]
    pub omitted: u64,
    /// Whether the search was exhaustive, apart from configurations that are reachable from or
    /// dominated by those found. If false, the search was bounded, or started from the longest
    /// linearization shortly before the end of the prefix.
    #[serde(default)]
    pub is_all: bool,
}

impl Surviving {
    /// Returns whether no configuration is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.configurations.is_empty()
    }
}

/// A state of the search in which all operations that completed before some event are linearized.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Configuration {
    /// The model's state.
    pub state: String,
    /// The pending operations that are already linearized, by ascending invocation index.
    pub linearized: Vec<u64>,
    /// The crashed operations that took effect, by ascending invocation index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub crashed: Vec<u64>,
    /// The number of operations omitted from the start of `crashed`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub omitted_crashed: u64,
    /// The operations that could come next, each with the reason why it fails.
    pub candidates: Vec<Candidate>,
}

/// A minimal counterexample: a few operations that are not linearizable, for the same reason as the
/// whole partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MinimalHistory {
    /// The state that the counterexample starts from, if it was inferred, or if earlier operations
    /// that are left out led to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// The operations, in order of invocation.
    pub operations: Vec<MinimalOperation>,
    /// A legal order of these operations, except the one that cannot be linearized, with the states
    /// that they alone lead to. Empty if none is known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub linearization: Vec<LinearizedOperation>,
    /// Whether the removal of every operation was tried. False if the budget ran out.
    pub is_minimal: bool,
    /// Whether it is known that no initial state makes the whole partition linearizable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds_from_any_start: bool,
}

/// An operation of a minimal counterexample.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MinimalOperation {
    /// Index of the invocation.
    pub operation: u64,
    /// The operation as text.
    pub description: String,
    /// The time of its invocation: a timestamp or a position, depending on how the history is
    /// ordered.
    pub invoked_at: u64,
    /// Index of the completion. Absent if the operation crashed or completed after `prefix_end`;
    /// the counterexample holds even though such operations are optional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion: Option<u64>,
    /// The time of its completion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<u64>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// An operation in a linearization.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LinearizedOperation {
    /// Index of the invocation.
    pub operation: u64,
    /// The operation as text, e.g. `write 3` or `read → 1`.
    pub description: String,
    /// The model's state after the operation. Of a long state, only the part that changed.
    pub state: String,
}

/// An operation that could come next in a linearization, but does not lead to a complete one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Candidate {
    /// Index of the invocation.
    pub operation: u64,
    /// The operation as text.
    pub description: String,
    /// The reason, e.g. `read 3, but the register holds 1`.
    pub reason: String,
}
