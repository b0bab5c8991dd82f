//! [`Coverage`] and [`Gap`]: the part of `verdict.json` that says what a run tested.
//! [`crate::coverage`] computes it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::types::outage_table::{LongestOutage, OutageTable};
use crate::types::usage::Growth;
use crate::types::verdict::UnknownKind;

/// What a run tested, and what it did not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Coverage {
    /// The operations, by function. Transactions without a write count as the function
    /// `read-only txn`.
    pub functions: BTreeMap<String, FunctionCoverage>,
    /// The faults, by family.
    pub faults: BTreeMap<String, FaultCoverage>,
    /// Milliseconds from the end of the last fault to the next successful operation. Null if there
    /// was no fault, or if some function did not work again.
    pub recovery_ms: Option<u64>,
    /// The longest outage. Null if there was none of 100 ms or more.
    #[serde(default)]
    pub longest_outage: Option<LongestOutage>,
    /// The outages under each kind of fault.
    #[serde(default, skip_serializing_if = "OutageTable::is_empty")]
    pub outages: OutageTable,
    /// How often a replication group got another leader. Null if the nodes report no leader.
    pub leader_changes: Option<u64>,
    /// Number of operations whose outcome is unknown.
    pub unknown_outcomes: u64,
    /// Number of writes that clients retried after an attempt with an unknown outcome. Null if the
    /// clients do not count them.
    pub retried_writes: Option<u64>,
    /// The distinct errors of commands that count as unknown outcomes, because `--finally` judges
    /// instead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excused_errors: Vec<ExcusedError>,
    /// The commands that passed only long after a fault. That may be a bug too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub late_passes: Vec<LatePass>,
    /// The features of Linux that programs have used, although the simulator lacks them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_simulated: Vec<String>,
    /// The trials that the run has made, and the others that there are.
    #[serde(default, skip_serializing_if = "TrialCoverage::is_empty")]
    pub trials: TrialCoverage,
    /// The resources of nodes that have grown steadily.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub growth: Vec<Growth>,
    /// What the run did not test. The gaps that keep it from being valid come first.
    pub gaps: Vec<Gap>,
}

/// The trials of a system, by names such as `kill at rename data/dump`.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub struct TrialCoverage {
    /// Those that were made. One that never reached its I/O point does not count.
    pub made: BTreeSet<String>,
    /// The others.
    pub left: BTreeSet<String>,
}

impl TrialCoverage {
    /// Returns whether no trial is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.made.is_empty() && self.left.is_empty()
    }

    /// Adds the trials of another run.
    pub fn add(&mut self, other: &TrialCoverage) {
        self.made.extend(other.made.iter().cloned());
        self.left.extend(other.left.iter().cloned());
        self.left.retain(|name| !self.made.contains(name));
    }
}

/// For example `14 of 36 made; further seeds try the others`.
impl fmt::Display for TrialCoverage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} of {} made", self.made.len(), self.made.len() + self.left.len())?;
        formatter.write_str(if self.left.is_empty() {
            ""
        } else {
            "; further seeds try the others"
        })
    }
}

/// A command that failed for a long time after a fault, and then passed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct LatePass {
    /// The point of a sweep, or `the faults`.
    pub after: String,
    /// Seconds from the recovery to the attempt that passed.
    pub delay_s: u64,
}

impl fmt::Display for LatePass {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "passed only {} s after {}", self.delay_s, self.after)
    }
}

/// Errors of tests or commands that differ only in their numbers and identifiers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExcusedError {
    /// The words that their messages share, and the place of an assertion.
    pub kind: String,
    /// The test or the command that had the first one.
    pub source: String,
    /// Its message.
    pub message: String,
    /// Their number.
    pub count: u64,
}

impl ExcusedError {
    /// Adds it to a list of distinct errors. O(n).
    pub fn add_to(self, errors: &mut Vec<ExcusedError>) {
        match errors.iter_mut().find(|other| other.kind == self.kind) {
            Some(same) => same.count = same.count.saturating_add(self.count),
            None => errors.push(self),
        }
    }
}

/// The operations of one function, by the time of their invocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FunctionCoverage {
    /// Before the first fault. In a run without faults, the whole main phase.
    pub before: Tally,
    /// From the start of the first fault to the end of the last.
    pub during: Tally,
    /// After the last fault, including the final phase.
    pub after: Tally,
}

/// Counts of operations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tally {
    /// Number of operations.
    pub attempts: u64,
    /// Number of those that completed as `ok`.
    pub succeeded: u64,
    /// The nodes that served the successful ones.
    pub nodes: BTreeSet<String>,
}

impl Tally {
    /// Adds the operations of `other`.
    pub(crate) fn add(&mut self, other: Tally) {
        self.attempts += other.attempts;
        self.succeeded += other.succeeded;
        self.nodes.extend(other.nodes);
    }
}

/// The faults of one family.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FaultCoverage {
    /// Number of faults that were applied.
    pub applied: u64,
    /// Number of those that took effect.
    pub took_effect: u64,
    /// Number of planned faults that were skipped: a trigger did not occur, the nemesis was late,
    /// or the outage budget was spent.
    pub skipped: u64,
    /// The nodes on which the faults that took effect were applied.
    pub nodes: BTreeSet<String>,
    /// The operations that were in flight while a fault of this family was active.
    pub operations: Tally,
}

/// Operations of which none succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Attempts {
    /// Their number.
    pub count: u64,
    /// Their most frequent error; null if they have none.
    pub error: Option<String>,
}

/// Why requested faults tested nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the variants document their fields")]
pub enum Missed {
    /// The plan has none, for this reason.
    NotPlanned { reason: String },
    /// None was injected. The first one waited for its trigger, or for the nemesis.
    NotInjected { waited_for: String },
    /// None of those that were applied took effect. `evidence` is what the first one reported.
    NoEffect { applied: u64, evidence: String },
}

/// Something that a run did not test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the variants document their fields")]
pub enum Gap {
    /// The run has clients, but they invoked nothing.
    NoOperations,
    /// Replies were garbled, or clients crashed.
    LostResults { attempts: Attempts },
    /// No operation of this function succeeded.
    NeverSucceeded { function: String, attempts: Attempts },
    /// This function had worked, but did not succeed again in the final phase.
    StoppedWorking { function: String, attempts: Attempts },
    /// This function did not succeed after the last fault, and the final phase did not try it.
    /// `is_common` says whether it made up at least 5 % of the operations during the faults.
    NotTriedAgain { function: String, is_common: bool },
    /// After the last fault this function failed on these nodes, and succeeded only on others.
    FailsOnNodes { function: String, nodes: Vec<String> },
    /// In the final phase, this function failed on this key, although it worked on others.
    FailsOnKey { function: String, key: String, attempts: Attempts },
    /// The run ended before the system had recovered.
    NoFinalPhase,
    /// The final operations of the user's workload were abandoned, for this reason.
    FinalPhaseAbandoned { reason: String },
    /// The user's workload has no final operations.
    NoFinalReads,
    /// `unread` of all `keys` have no successful final read. `examples` are the first of them.
    KeysNotRead { unread: u64, keys: u64, examples: Vec<String>, attempts: Attempts },
    /// While no fault was active, nothing succeeded for `duration_ms`, in one outage or in several
    /// that are close together. If `function` is set, only that function failed.
    Down {
        function: Option<String>,
        outages: usize,
        from_ms: u64,
        duration_ms: u64,
        limit_ms: u64,
        attempts: Attempts,
    },
    /// A requested fault, or kind of fault, had no effect. `is_required` says whether the user
    /// named it.
    Fault { name: String, is_required: bool, why: Missed },
    /// Faults were requested, but none took effect while an operation was in flight.
    NoFaultDuringOperations { applied: u64, took_effect: u64 },
    /// The user's checker also accepts the history with its results scrambled.
    BlindChecker { checker: String },
    /// A part of the test could not have failed, for this reason.
    NotTested { reason: String },
    /// No operation was sent to these nodes.
    IdleNodes { nodes: Vec<String> },
    /// Default runs of this system have faults of these families, but this one had none.
    FamiliesNotTried { families: Vec<String> },
    /// The leader never changed.
    NoLeaderChange,
    /// Every operation has a known outcome.
    NoUnknownOutcome,
    /// No client retried a write whose outcome was unknown.
    NoRetriedWrite,
    /// No node reached these states, which the system's description or its assertions name.
    StatesNotReached { states: Vec<String> },
    /// The checks of the nodes' internal state that were not possible, and why.
    HiddenState { what: String },
    /// A property that the checkers do not examine.
    NotChecked { what: String },
}

impl Gap {
    /// Returns whether a run with this gap cannot be valid.
    #[must_use]
    pub fn is_decisive(&self) -> bool {
        self.unknown_kind().is_some()
    }

    /// Returns whether every run of the system has it, whatever the user does. Only the report and
    /// the verdict list such a gap, so that it does not drown the others.
    #[must_use]
    pub fn is_inherent(&self) -> bool {
        matches!(self, Gap::HiddenState { .. })
    }

    /// Returns the kind of `unknown` that this gap causes, if it is decisive.
    pub(crate) fn unknown_kind(&self) -> Option<UnknownKind> {
        match self {
            Gap::NoOperations
            | Gap::NeverSucceeded { .. }
            | Gap::NotTriedAgain { is_common: true, .. }
            | Gap::NotTested { .. }
            | Gap::BlindChecker { .. } => Some(UnknownKind::NothingTested),
            Gap::Fault { is_required: true, .. } | Gap::NoFaultDuringOperations { .. } => {
                Some(UnknownKind::FaultMissed)
            }
            Gap::LostResults { .. } | Gap::NoFinalPhase | Gap::FinalPhaseAbandoned { .. } => {
                Some(UnknownKind::Incomplete)
            }
            Gap::StoppedWorking { .. }
            | Gap::FailsOnKey { .. }
            | Gap::KeysNotRead { .. }
            | Gap::Down { .. } => Some(UnknownKind::Unavailable),
            // A replica may refuse what only the primary serves.
            Gap::FailsOnNodes { .. }
            | Gap::NotTriedAgain { is_common: false, .. }
            | Gap::Fault { is_required: false, .. }
            | Gap::NoFinalReads
            | Gap::IdleNodes { .. }
            | Gap::FamiliesNotTried { .. }
            | Gap::NoLeaderChange
            | Gap::NoUnknownOutcome
            | Gap::NoRetriedWrite
            | Gap::StatesNotReached { .. }
            | Gap::HiddenState { .. }
            | Gap::NotChecked { .. } => None,
        }
    }
}

/// `12 attempts, most often with the error "refused"`.
impl fmt::Display for Attempts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.count, &self.error) {
            (1, Some(error)) => write!(formatter, "1 attempt, with the error {error}"),
            (1, None) => formatter.write_str("1 attempt"),
            (count, Some(error)) => {
                write!(formatter, "{count} attempts, most often with the error {error}")
            }
            (count, None) => write!(formatter, "{count} attempts"),
        }
    }
}

impl fmt::Display for Missed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Missed::NotPlanned { reason } => {
                write!(formatter, "did not fit into the run: {reason}")
            }
            Missed::NotInjected { waited_for } => {
                write!(formatter, "was never injected (it waited for: {waited_for})")
            }
            Missed::NoEffect { applied: 1, evidence } => {
                write!(formatter, "had no effect ({evidence})")
            }
            Missed::NoEffect { applied, evidence } => {
                write!(formatter, "had no effect in {applied} attempts (the first: {evidence})")
            }
        }
    }
}

const DROP_REPLIES: &str = "try --nemesis partition-client-replies:leader=10s";

/// One sentence: what is missing, and how to get it.
impl fmt::Display for Gap {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Gap::NoOperations => out.write_str("the history has no client operations"),
            Gap::LostResults { attempts } => write!(
                out,
                "results were lost to unreadable replies or a failing client, which can hide a \
                 violation: {attempts}"
            ),
            Gap::NeverSucceeded { function, attempts } => {
                write!(out, "`{function}` never succeeded: {attempts}")
            }
            Gap::StoppedWorking { function, attempts } => write!(
                out,
                "`{function}` stopped working: it did not succeed in the final phase, after \
                 {attempts}"
            ),
            Gap::NotTriedAgain { function, .. } => write!(
                out,
                "`{function}` was not seen to work after the last fault: the workload no longer \
                 generated it"
            ),
            Gap::FailsOnNodes { function, nodes } => write!(
                out,
                "`{function}` on {} after the last fault: every attempt there failed",
                nodes.join(" ")
            ),
            Gap::FailsOnKey { function, key, attempts } => {
                write!(
                    out,
                    "`{function}` stopped working on key {key}, though not on others: {attempts}"
                )
            }
            Gap::NoFinalPhase => out.write_str(
                "the run has no final phase with all nodes, because the system had not recovered",
            ),
            Gap::FinalPhaseAbandoned { reason } => {
                write!(out, "the workload's final phase is incomplete: {reason}")
            }
            Gap::NoFinalReads => {
                out.write_str("the final state: the workload has no final reads (define `final`)")
            }
            Gap::KeysNotRead { unread, keys, examples, attempts } => {
                let more = if *unread > examples.len() as u64 { ", …" } else { "" };
                write!(
                    out,
                    "{unread} of {keys} keys have no successful final read ({}{more}): {attempts}",
                    examples.join(", ")
                )
            }
            Gap::Down { function, outages, from_ms, duration_ms, limit_ms, attempts } => {
                let what = function
                    .as_ref()
                    .map_or("operation".to_owned(), |function| format!("`{function}`"));
                let [duration, from, limit] = [*duration_ms, *from_ms, *limit_ms]
                    .map(|ms| format!("{:.1} s", ms as f64 / 1e3));
                write!(out, "no {what} succeeded for {duration}")?;
                if *outages > 1 {
                    write!(out, " in {outages} outages close together")?;
                }
                write!(
                    out,
                    ", from {from} on, though no fault was active: {attempts}. The limit is \
                     {limit}. If this system needs so long, raise --failover-time"
                )
            }
            Gap::Fault { name, is_required: true, why } => {
                write!(out, "{name} {why}. To accept that, add --require-effect none")
            }
            Gap::Fault { name, is_required: false, why } => write!(out, "{name} {why}"),
            Gap::NoFaultDuringOperations { applied: 0, .. } => {
                out.write_str("faults were requested, but none was applied")
            }
            Gap::NoFaultDuringOperations { applied, took_effect: 0 } => {
                write!(out, "no fault took effect ({applied} applied)")
            }
            Gap::NoFaultDuringOperations { applied, .. } => {
                write!(out, "no fault overlapped a client operation ({applied} applied)")
            }
            Gap::NotTested { reason } => out.write_str(reason),
            Gap::BlindChecker { checker } => write!(
                out,
                "the checker `{checker}` looked at nothing: it also accepts this history with its \
                 results scrambled. Compare the functions that it looks for with those of the run"
            ),
            Gap::IdleNodes { nodes } => {
                write!(out, "operations on {}: none was answered there", nodes.join(" "))
            }
            Gap::FamiliesNotTried { families } => {
                write!(out, "default faults that were not tried: {}", families.join(", "))
            }
            Gap::NoLeaderChange => out.write_str(
                "a change of leader (if the system has failover, try --nemesis \
                 partition:leader=10s)",
            ),
            Gap::NoUnknownOutcome => {
                write!(out, "operations with an unknown outcome ({DROP_REPLIES})")
            }
            Gap::NoRetriedWrite => {
                write!(out, "retries of writes with an unknown outcome ({DROP_REPLIES})")
            }
            Gap::StatesNotReached { states } => {
                write!(out, "states that no node reached: {}", states.join(", "))
            }
            Gap::HiddenState { what } | Gap::NotChecked { what } => out.write_str(what),
        }
    }
}
