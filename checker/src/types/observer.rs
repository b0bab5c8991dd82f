//! The events of a history that are not client operations: [`Observation`]s, and faults. The
//! harness and the simulator write them; the checkers and the reports read them.

use std::collections::BTreeMap;

use labrys_history::faults::{RecordedFault, faults};
use labrys_history::{Draft, EventKind, EventRef, History, Process, Value};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::account::TrialCoverage;
use super::lasting::{LastingFault, Promise};
use super::test_step::{SourceLine, TestStep};
use super::usage::Resource;
use super::violation::ViolationId;
use serde_json::{Value as Json, json};

use crate::types::checker::CheckError;
pub use crate::types::exit_status::{ExitExcuse, ExitStatus};
use crate::types::verdict::{UnknownKind, Validity};

/// The index of an [`Observation::Digest`] that was taken at the end of a run, after the replicas
/// had had time to converge.
pub const AT_REST: u64 = 0;

/// A fact about a node or about the run.
///
/// In a history it is an event of the process `observer` and the kind `info`. The event's `f` is
/// the variant's name, and its value has the variant's fields, both in kebab case:
/// `"f": "leader", "value": {"node": "n1", "term": 5}`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case", rename_all_fields = "kebab-case")]
#[allow(missing_docs, reason = "the variants document their fields")]
pub enum Observation {
    /// The first event of a real run, with the wall-clock time and the system's version. A
    /// simulated run begins with `Leader`.
    RunStarted { unix_us: i64, version: Option<String> },
    /// A replication group. Terms and digests are compared only within one. Nodes in no group form
    /// one together.
    Group { name: String, nodes: Vec<String> },
    /// The node reports that it is or was the leader of a term.
    Leader { node: String, term: u64 },
    /// In a system without terms, the node has started to report that it is the leader.
    Primary { node: String },
    /// Whether the node considers itself the leader, or its term, has changed. `term` is 0 in a
    /// system without terms. `ages_ms` says how long ago the node was last seen as it was before,
    /// and first seen as it is now. Its role in between is not known.
    Role {
        node: String,
        leads: bool,
        term: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ages_ms: Option<(u64, u64)>,
    },
    /// The digest of the node's state after applying this log index.
    Digest { node: String, applied: u64, digest: String },
    /// A process of the node has started. `unix_ms` says when, if the node shares the clock of
    /// `RunStarted`. Otherwise it was at most a poll before this event.
    Started {
        node: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unix_ms: Option<u64>,
    },
    /// The node's process exited. `expected` says that this is no crash, and `excuse` why.
    /// `environment` is the reason, if the environment is to blame. `log` is the tail of
    /// `log_file`, a path in the run directory. `is_restarted` says that the node's restart policy
    /// covers the exit, which a fault can then explain. `unix_ms` is as in `Started`.
    Exit {
        node: String,
        status: ExitStatus,
        expected: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        excuse: Option<ExitExcuse>,
        #[serde(skip_serializing_if = "Option::is_none")]
        environment: Option<String>,
        #[serde(default)]
        log: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        log_file: Option<String>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_restarted: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unix_ms: Option<u64>,
    },
    /// A command of the workload has ended, after `took_ms`. Its output is in `log_file`. It has
    /// passed if it has no `problems`.
    Command {
        name: String,
        phase: CommandPhase,
        problems: Vec<CommandProblem>,
        took_ms: u64,
        log_file: String,
    },
    /// One of several tests that share the cluster begins.
    TestBegan { name: String },
    /// A call of a test that drives the cluster has ended.
    Step(TestStep),
    /// Such a test says that it has failed. `stack` has the places in its source, the innermost
    /// last. The `Command` at its end is the violation.
    TestFailed { name: String, message: String, stack: Vec<SourceLine> },
    /// What the outcomes of the commands rest on, and what they leave out, in the words of a
    /// verdict.
    CommandScope { assumptions: Vec<String>, not_checked: Vec<String> },
    /// A command has passed only long after a fault.
    LatePass(super::account::LatePass),
    /// What has become of an assertion of an Antithesis SDK in one process. `kind` is e.g.
    /// `always`.
    Assertion { name: String, kind: String, outcome: AssertionOutcome },
    /// How far the node's clock is ahead of its machine's. Negative if it is behind.
    Clock { node: String, offset_us: i64 },
    /// The clock faults of this run change only wall clocks, so the nodes can still measure
    /// durations.
    MonotonicClocksSpared,
    /// Programs have used these features of Linux, which the simulator lacks.
    NotSimulated(Vec<String>),
    /// These violations came before any fault, and after the simulator had refused these calls.
    /// They recur with other seeds, but not on real nodes.
    SimulatorGap { violations: Vec<ViolationId>, calls: Vec<String> },
    /// These violations came before any fault, on this simulated date. They recur with other seeds,
    /// but not with today's date.
    WrongDate { violations: Vec<ViolationId>, date: String },
    /// How often the node reached a state that the description or an assertion names; may be 0.
    State { node: String, name: String, count: u64 },
    /// The node's log reports a violation of one of its own invariants, in the line with the number
    /// `line`. `age_ms` says how long ago that was written, if it could be judged only at the end
    /// of the run.
    Invariant {
        node: String,
        what: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        line: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        age_ms: Option<u64>,
        /// The name of the assertion, if it has one.
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<String>,
    },
    /// What the run is meant to test. It precedes the first operation.
    Planned(Planned),
    /// Faults that must have tested something, although the plan does not require them.
    ImpliedFaults(ImpliedFaults),
    /// Whether the node has written to its disk during the run, and to its data directory there.
    /// It is recorded only if some [`ImpliedFaults`] depend on it.
    Wrote { node: String, disk: bool, data: bool },
    /// A fault was skipped: its trigger did not occur, the nemesis was busy, or the outage budget
    /// was spent.
    FaultNotInjected { fault: u64, kind: String, waited_for: String },
    /// The number of writes that were retried after an attempt with an unknown outcome.
    RetriedWrites(u64),
    /// The simulator has killed all nodes but this majority, which must make progress.
    Core(Vec<String>),
    /// The simulator drops all messages to this node, and the others must make progress.
    InboundCut(String),
    /// No fault is active, and every node has been seen to be ready.
    AllReady,
    /// For the last `age_ms`, the machine of the harness had far more work than CPUs.
    Overloaded { age_ms: u64 },
    /// How much of each resource the node uses now.
    Usage { node: String, amounts: BTreeMap<Resource, u64> },
    /// The first event of a part of a long run, but the first. The keys below `first_key` are
    /// retired, and are only read from now on.
    PartBegan { part: u32, first_key: i64 },
    /// All operations on the keys of this part have ended. Each key is now read once more.
    KeysRetired,
    /// The result of a liveness check after recovery.
    Liveness { passed: bool, what: String },
    /// The end of the wait for recovery, which took `after_ms`. If the system has not recovered,
    /// `what` says what is missing.
    Recovery {
        recovered: bool,
        #[serde(default)]
        what: String,
        #[serde(rename = "after_ms", skip_serializing_if = "Option::is_none")]
        after_ms: Option<u64>,
    },
    /// The start of the final reads. `is_custom` says that the user's workload chooses them;
    /// otherwise they read every key.
    FinalReads {
        #[serde(default)]
        is_custom: bool,
    },
    /// The final operations of the user's workload were abandoned, for this reason.
    FinalPhaseAbandoned(String),
    /// The harness has seen that a part of the test could not have failed, for this reason.
    NotTested(String),
    /// This lasting fault has tested nothing, for this reason. `is_required` says whether
    /// the user has chosen the faults.
    LastingFaultMissed { fault: LastingFault, reason: String, is_required: bool },
    /// The result of a check that is possible only during the run, e.g. by an oracle of the
    /// simulator. [`RecordedCheck`](crate::invariants::RecordedCheck) puts it into the verdict.
    CheckResult {
        check: String,
        #[serde(flatten)]
        validity: Validity,
        reason: String,
    },
    /// A signal or `--fail-fast` stopped the run before its time limit.
    StoppedEarly { what: String },
    /// A node's machine has been out of reach or out of order for `age_ms`, which no fault had
    /// asked for. If that `is_final`, it ends the run.
    HostLost { node: String, what: String, age_ms: u64, is_final: bool },
    /// The nodes were running already, so the run has no `Exit` of theirs. If it
    /// `watches_processes`, it ends with a `CheckResult` about them.
    Attached { watches_processes: bool },
    /// The harness begins to stop the nodes.
    TearingDown,
    /// The last event of every run. Without it, the history is truncated.
    RunEnded,
    /// An event that this version of Labrys does not know. Checkers ignore it.
    #[serde(other)]
    Other,
}

/// When a command ran.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum CommandPhase {
    /// Before the history began.
    First,
    /// Before the history began, and after it had passed once.
    Repeated,
    /// During the faults, which it must withstand.
    Main,
    /// During the faults, under which its tests may fail, because another command judges the
    /// outcome.
    Driving,
    /// While the system was still catching up, so it was run again.
    Retried,
    /// After the system had recovered.
    Final,
    /// As a test that drives the cluster itself, and so chooses its faults.
    OwnTest,
}

/// Why a command has not passed. The texts complete a sentence that begins with the command's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CommandProblem {
    /// It was cut off, has tested nothing, or has left results that could not be decided.
    Undecided(UnknownKind, String),
    /// It has failed.
    Failed(CommandFailure),
}

/// One way in which a command has failed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CommandFailure {
    /// It exited with an error that no failed test explains.
    Exit {
        /// The exit code, or 128 plus a signal.
        code: i32,
        /// The end of its output.
        log: Vec<String>,
    },
    /// All its threads waited, and nothing could have woken them.
    Deadlock {
        /// The distinct functions in which they waited.
        places: Vec<String>,
    },
    /// It has reported a failed test.
    Test {
        /// The exact name, with those of its suites.
        name: String,
        /// The kind of the error, e.g. `TypeError-fetch-failed`.
        error: String,
        /// What the error says.
        message: String,
    },
    /// It has recorded a history with a violation.
    History {
        /// Which violation it is.
        violates: ViolationId,
        /// The violation in words.
        message: String,
    },
}

impl CommandFailure {
    /// Returns whether it may only mean that a request has an unknown outcome. A history records
    /// that itself.
    #[must_use]
    pub fn may_be_transient(&self) -> bool {
        match self {
            CommandFailure::Exit { .. } | CommandFailure::Test { .. } => true,
            CommandFailure::History { .. } | CommandFailure::Deadlock { .. } => false,
        }
    }
}

/// What has become of an assertion. Over a run, the greatest counts.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum AssertionOutcome {
    /// It was registered, but not evaluated.
    NeverReached,
    /// It should sometimes be true, and was only false.
    NeverTrue,
    /// It was true.
    Held,
    /// It was false, or should be unreachable.
    Failed,
}

/// What a run is meant to test. [`crate::coverage`] compares the history with it.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub struct Planned {
    /// Roughly how long the system takes to elect a leader.
    pub failover_ms: u64,
    /// How long the cluster took to start.
    pub start_ms: u64,
    /// The nodes that serve clients. Empty in a run without clients.
    pub client_nodes: Vec<String>,
    /// With n of those nodes, process p is a client of the one at (p mod this) mod n. 0 if that is
    /// not known.
    #[serde(default)]
    pub client_period: u64,
    /// The system's promise to stay available, if it makes one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promise: Option<Promise>,
    /// The requested faults.
    pub faults: Vec<RequestedFaults>,
    /// Whether Labrys has chosen the times and the targets of the faults, rather than the user.
    #[serde(default)]
    pub are_random: bool,
    /// The families of faults that default runs of this system have, and the user's own faults and
    /// commands in them. Empty if the user chose the faults.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub default_families: Vec<String>,
    /// The trials. These are known only afterwards, so a run that has any records its plan again.
    #[serde(default, skip_serializing_if = "TrialCoverage::is_empty")]
    pub trials: TrialCoverage,
}

impl Planned {
    /// Returns the node of a client process, if that is known.
    #[must_use]
    pub fn node_of(&self, process: u64) -> Option<&str> {
        let thread = process.checked_rem(self.client_period)?;
        Some(&self.client_nodes[thread.checked_rem(self.client_nodes.len() as u64)? as usize])
    }
}

/// A fault of a list, or a kind of fault such as `kill:leader`. It is covered if one of its faults
/// takes effect.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub struct RequestedFaults {
    /// The subject of a sentence about it, e.g. `fault 2 (kill)`.
    pub name: String,
    /// The ids of its faults in the plan.
    pub ids: Vec<u64>,
    /// Whether the run is unknown unless it is covered.
    pub is_required: bool,
    /// Why the plan has no such fault, if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_out: Option<String>,
}

/// The faults of one kind that a test or one of the user's faults has begun, or that a default run
/// has because the system promises to survive them. It is covered if one of them takes effect, or
/// has within its reach something that is in use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct ImpliedFaults {
    /// The subject of a sentence about it, e.g. ``the test's `power-cut` ``.
    pub name: String,
    /// The ids of its faults.
    pub ids: Vec<u64>,
    /// What its faults reach. Without a reach, only an effect counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reach: Option<Reach>,
    /// Whether the user has chosen their nodes. Otherwise they could have hit any node.
    pub are_aimed: bool,
}

/// What a fault holds while it is active, whether or not the system uses that meanwhile.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Reach {
    /// A node's process, clock or links.
    Node,
    /// A node's working directory, including its data directory.
    Disk,
    /// A node's data directory.
    Data,
}

impl Observation {
    /// Creates a [`CheckResult`](Observation::CheckResult).
    #[must_use]
    pub fn check_result(check: &str, validity: Validity, reason: &str) -> Observation {
        Observation::CheckResult { check: check.to_owned(), validity, reason: reason.to_owned() }
    }

    /// Creates a [`Recovery`](Observation::Recovery). `failure` says why the system did not
    /// recover, if it did not.
    #[must_use]
    pub fn recovery(after_ms: u64, failure: Option<String>) -> Observation {
        match failure {
            Some(what) => Observation::Recovery { recovered: false, what, after_ms: None },
            None => Observation::Recovery {
                recovered: true,
                what: format!("recovered after {after_ms} ms"),
                after_ms: Some(after_ms),
            },
        }
    }

    /// Converts the observation to an event.
    #[must_use]
    pub fn draft(&self) -> Draft {
        let event = json!(self);
        let Json::String(f) = &event["f"] else { unreachable!("serde writes the tag") };
        Draft::new(Process::observer(), EventKind::Info, f.as_str(), from_json(&event["value"]))
    }

    /// Reads an event of the observer.
    ///
    /// # Errors
    /// [`CheckError::Convention`] if the event's `f` is known, but its value has another shape.
    pub fn of(event: EventRef<'_>) -> Result<Observation, CheckError> {
        // Serde accepts an unknown tag only without content.
        if let Ok(Observation::Other) = serde_json::from_value(json!({ "f": event.f.as_str() })) {
            return Ok(Observation::Other);
        }
        serde_json::from_value(json!({ "f": event.f.as_str(), "value": to_json(event.value) }))
            .map_err(|error| CheckError::Convention {
                event: event.index,
                f: event.f.to_string(),
                problem: error.to_string(),
            })
    }
}

fn from_json(json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(flag) => Value::Bool(*flag),
        // Terms, indices and times do not reach the limit.
        Json::Number(number) => Value::Int(number.as_i64().unwrap_or(i64::MAX)),
        Json::String(text) => Value::from(text.as_str()),
        Json::Array(elements) => Value::Vector(elements.iter().map(from_json).collect()),
        Json::Object(fields) => {
            Value::fields(fields.iter().map(|(name, field)| (name.as_str(), from_json(field))))
        }
    }
}

/// Converts a value so that it does not matter whether the history was written as JSON or as EDN.
fn to_json(value: &Value) -> Json {
    if let Some(text) = value.as_text() {
        text.into()
    } else if let Some(elements) = value.as_sequence() {
        elements.iter().map(to_json).collect()
    } else if let Value::Map(fields) = value {
        fields.iter().filter_map(|(name, field)| Some((name.as_text()?, to_json(field)))).collect()
    } else {
        crate::support::json::to_json(value)
    }
}

/// Returns the observations of a history, with their events. A malformed one becomes
/// [`Observation::Other`]. O(n).
pub fn observations(history: &History) -> impl Iterator<Item = (EventRef<'_>, Observation)> {
    history
        .named(Process::OBSERVER)
        .map(|event| (event, Observation::of(event).unwrap_or(Observation::Other)))
}

/// Like [`observations`], for checkers: a malformed event is an input error, not a violation.
pub(crate) fn well_formed(
    history: &History,
) -> Result<Vec<(EventRef<'_>, Observation)>, CheckError> {
    history.named(Process::OBSERVER).map(|event| Ok((event, Observation::of(event)?))).collect()
}

/// Returns the name of each node's group.
#[must_use]
pub fn groups(history: &History) -> BTreeMap<String, String> {
    let mut groups = BTreeMap::new();
    for (_, seen) in observations(history) {
        if let Observation::Group { name, nodes } = seen {
            groups.extend(nodes.into_iter().map(|node| (node, name.clone())));
        }
    }
    groups
}

/// Returns the event that ends the wait for recovery, and how long that wait took, in milliseconds.
pub(crate) fn recovery(history: &History) -> Option<(EventRef<'_>, Option<u64>)> {
    observations(history).find_map(|(event, seen)| {
        let Observation::Recovery { after_ms, .. } = seen else { return None };
        Some((event, after_ms))
    })
}

/// Returns from when some machine was missing, and why. The system is not to blame for being down
/// from then on.
pub(crate) fn first_host_lost(history: &History, only_final: bool) -> Option<(u64, String)> {
    let losses = observations(history).filter_map(|(event, seen)| {
        let Observation::HostLost { what, age_ms, is_final, .. } = seen else { return None };
        (is_final || !only_final)
            .then(|| (event.time_ns.saturating_sub(age_ms.saturating_mul(1_000_000)), what))
    });
    losses.min()
}

/// Returns the faults that Labrys has applied, in the order in which they began. Another tool's
/// events prove neither that a fault was applied nor that it has ended.
#[must_use]
pub fn applied_faults(history: &History) -> Vec<RecordedFault> {
    faults(history).into_iter().filter(|fault| fault.id.is_some() && fault.is_applied).collect()
}

#[cfg(test)]
mod tests {
    use labrys_history::Event;

    use super::*;

    fn event(draft: Draft) -> Event {
        Event::new(0, 0, draft.process, draft.kind, draft.f, draft.value)
    }

    #[test]
    fn an_observation_is_read_back_from_its_event() {
        let node = || ":n1".to_owned();
        for seen in [
            Observation::RunEnded,
            Observation::RunStarted { unix_us: 1, version: None },
            Observation::RetriedWrites(3),
            Observation::Core(vec![node()]),
            Observation::Clock { node: node(), offset_us: -4 },
            Observation::Invariant {
                name: None,
                node: node(),
                what: "{}".to_owned(),
                line: Some(1),
                age_ms: Some(2),
            },
            Observation::recovery(8, None),
            Observation::check_result("oracles", Validity::Unknown(UnknownKind::Limit), "why"),
        ] {
            assert_eq!(Observation::of((&event(seen.draft())).into()), Ok(seen));
        }
    }

    #[test]
    fn an_unknown_event_is_ignored_and_a_malformed_one_is_an_error() {
        let of = |f: &str| {
            Observation::of(
                (&event(Draft::new(Process::observer(), EventKind::Info, f, Value::Int(1)))).into(),
            )
        };
        assert_eq!(of("weather"), Ok(Observation::Other));
        assert!(matches!(of("leader"), Err(CheckError::Convention { .. })));
    }
}
