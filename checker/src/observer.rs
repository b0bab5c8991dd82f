//! The schema of observer and nemesis events. The harness writes them, and the checkers in [`crate::invariants`] read them.
//! Observer events have the process `observer` and the kind `info`.
//!
//! | `f` | value | meaning |
//! | --- | --- | --- |
//! | `group` | `{"name": "shard-1", "nodes": ["n1", "n2"]}` | a replication group; terms and digests are compared only within one. Nodes in no group form one together |
//! | `leader` | `{"node": "n1", "term": 5}` | n1 reports that it is the leader of term 5 |
//! | `primary` | `{"node": "n1"}` | n1 reports that it became leader, in a system without terms; for reports only |
//! | `role` | `{"node": "n1", "leads": false, "term": 6}` | n1 started or stopped considering itself the leader; for reports only |
//! | `digest` | `{"node": "n1", "applied": 123, "digest": "9f86…"}` | digest of n1's state after applying entry 123 |
//! | `exit` | `{"node": "n1", "status": "exit 101", "expected": false, "log": ["…"]}` | n1's process exited; `expected` if the harness caused it. `log` is the tail of its log, and `log-file` the path in the run directory. `"environment": "its disk is full"` attributes the exit to the environment |
//! | `recovery` | `{"recovered": true, "what": "…", "after_ms": 812}` | whether the system recovered after all faults were undone, and how long that took |
//! | `liveness` | `{"passed": true, "what": "…"}` | result of a liveness check after recovery |
//! | `final-reads` | `{"recovered": true}` | start of the final reads |
//! | `invariant` | `{"node": "n1", "what": "…"}` | n1 logged a violated internal invariant; an optional `age-ms` says how long ago |
//! | `fault-not-planned` | `"kill:leader"` | a kind of fault was requested, but the plan had no room for it |
//! | `fault-not-injected` | `{"fault": 3, "kind": "kill", "waited-for": "…"}` | a fault was skipped: its trigger did not occur, the nemesis was busy, or the outage budget was spent |
//! | `retried-writes` | `12` | number of writes retried after an attempt with an unknown outcome; for reports only |
//! | `clock` | `{"node": "n1", "offset-us": -1200}` | offset of n1's clock from its machine's clock, as measured by n1 |
//! | `state` | `{"node": "n1", "name": "snapshot sent", "count": 2}` | how often n1 reached a state that tests should cover; may be 0 |
//! | `finding` | `{"check": "log-matching", "validity": "invalid", "reason": "…"}` | result of a check that is possible only during the run, e.g. by a simulator oracle |
//! | `run-started` | `{"unix-us": 1795232036000000, "version": "3.5.1"}` | first event of a real run, with the wall-clock time and the system's version; a simulated run begins with `leader` |
//! | `stopped-early` | `{"what": "interrupted by SIGTERM after 6.0 s"}` | a signal or `--fail-fast` stopped the run before its time limit |
//! | `run-ended` | `null` | last event of every run; without it, the history is truncated |
//!
//! Checkers ignore observer events with other functions. A malformed event is an input error, not a violation.
//!
//! Nemesis events come in pairs that bracket the step of applying or undoing a fault:
//! `{"fault": 3, "action": "apply" | "undo", "phase": "invoke" | "complete", "took_effect": true, …}`. `fault` identifies the
//! fault within the run. On completion, `took_effect` says whether an effect has been observed so far: a pause is confirmed as
//! soon as it is applied, but a partition only when it is undone and its counters of dropped packets are read. An event without a
//! phase counts as both phases. An event with an error is ignored. An applied partition lists the links that drop packets as
//! `"cut": [[sender, receiver], …]`.

use std::collections::BTreeMap;

use labrys_history::{Draft, Event, EventKind, History, Process, Value};
use rustc_hash::FxHashMap;

use crate::checker::CheckError;
use crate::verdict::Validity;

/// Function of the event that [`finding`] returns.
pub const FINDING: &str = "finding";
/// Function of the first event of a real run.
pub const RUN_STARTED: &str = "run-started";
/// Function of the event that says why a run was stopped before its time limit.
pub const STOPPED_EARLY: &str = "stopped-early";
/// Function of the last event of a run.
pub const RUN_ENDED: &str = "run-ended";

/// Returns the event that records the result of a check made during the run.
/// [`RecordedFinding`](crate::invariants::RecordedFinding) puts it into the verdict.
#[must_use]
pub fn finding(check: &str, validity: Validity, reason: &str) -> Draft {
    let validity = match validity {
        Validity::Valid => "valid",
        Validity::Unknown => "unknown",
        Validity::Invalid => "invalid",
    };
    let fields = [("check", check), ("validity", validity), ("reason", reason)];
    let value = Value::fields(fields.map(|(name, text)| (name, Value::from(text))));
    Draft::new(Process::observer(), EventKind::Info, FINDING, value)
}

/// Returns the name of each node's group.
///
/// # Errors
/// [`CheckError::Convention`] if a `group` event is malformed.
pub fn groups(history: &History) -> Result<BTreeMap<String, String>, CheckError> {
    let groups = observed(history, "group", "{name: string, nodes: [string]}", |value| {
        let name = text(value, "name")?;
        let nodes = value.get("nodes")?.as_sequence()?.iter();
        nodes.map(|node| Some((node.as_text()?.to_owned(), name.clone()))).collect::<Option<Vec<_>>>()
    })?;
    Ok(groups.into_iter().flat_map(|(_, members)| members).collect())
}

/// A fault that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedFault {
    /// The fault's kind: the function of its events.
    pub kind: String,
    /// When it was applied.
    pub applied_ns: u64,
    /// Time at which the last attempt to undo it began, if any.
    pub undo_ns: Option<u64>,
    /// Time at which it was successfully undone, if ever.
    pub undone_ns: Option<u64>,
    /// Whether it took effect; `None` if its events do not say.
    pub took_effect: Option<bool>,
}

/// Returns the applied faults in order of application. Ignores other nemesis events, unknown phases and failed steps.
#[must_use]
pub fn applied_faults(history: &History) -> Vec<AppliedFault> {
    let mut faults: Vec<AppliedFault> = Vec::new();
    // Positions of the active faults, by id.
    let mut open: FxHashMap<&Value, usize> = FxHashMap::default();
    for event in history.named(Process::NEMESIS).filter(|event| event.error().is_none()) {
        let Some(name) = event.value.get("fault") else { continue };
        let (begins, ends) = match event.value.get("phase").map(Value::as_text) {
            None => (true, true),
            Some(Some("invoke")) => (true, false),
            Some(Some("complete")) => (false, true),
            Some(_) => continue,
        };
        let is_undoing = match event.value.get("action").and_then(Value::as_text) {
            Some("apply") if ends => false,
            Some("undo") => true,
            _ => continue,
        };
        if !is_undoing {
            open.entry(name).or_insert_with(|| {
                let (kind, applied_ns) = (event.f.to_string(), event.time_ns);
                faults.push(AppliedFault {
                    kind,
                    applied_ns,
                    undo_ns: None,
                    undone_ns: None,
                    took_effect: None,
                });
                faults.len() - 1
            });
        }
        let Some(&position) = open.get(name) else { continue };
        let fault = &mut faults[position];
        let took_effect = event.value.get("took_effect");
        if let Some(Value::Bool(took_effect)) = took_effect {
            fault.took_effect = Some(*took_effect || fault.took_effect == Some(true));
        }
        if is_undoing && begins {
            fault.undo_ns = Some(event.time_ns);
        }
        if is_undoing && ends {
            fault.undone_ns = Some(event.time_ns);
            open.remove(name);
        }
    }
    faults
}

/// Parses each observer event with the function `f`, and returns the results with their event indices.
///
/// # Errors
/// [`CheckError::Convention`] if `read` rejects a value.
pub(crate) fn observed<T>(
    history: &History,
    f: &str,
    expected: &'static str,
    read: impl Fn(&Value) -> Option<T>,
) -> Result<Vec<(u64, T)>, CheckError> {
    let events = history.named(Process::OBSERVER).filter(|event| &*event.f == f);
    events.map(|event| Ok((event.index, parse_event(event, expected, &read)?))).collect()
}

/// Parses the value of an observer event. `expected` describes its shape, for the error.
pub(crate) fn parse_event<T>(
    event: &Event,
    expected: &'static str,
    parse: impl Fn(&Value) -> Option<T>,
) -> Result<T, CheckError> {
    parse(&event.value).ok_or_else(|| CheckError::Convention {
        event: event.index,
        process: Process::OBSERVER,
        f: event.f.to_string(),
        expected,
        found: event.value.to_string(),
    })
}

/// Keywords that mark the cause of a crash in a log, most specific first. They only select the line to quote, and never affect a
/// verdict.
const REASONS: [&str; 9] = [
    "panic",
    "segmentation fault",
    "sigsegv",
    "sigabrt",
    "sigbus",
    "assert",
    "out of memory",
    "fatal",
    "exception",
];

/// Returns the log line that most likely explains a crash. It need not be the last one: a register dump or stack trace may
/// follow.
pub(crate) fn reason_in_log(lines: &[&str]) -> Option<String> {
    let line_with = |word: &&str| lines.iter().position(|line| line.to_lowercase().contains(*word));
    let position = REASONS.iter().find_map(line_with)?;
    let line = lines[position].trim();
    // Rust prints the location of a panic on one line and its message on the next.
    let message = lines.get(position + 1).filter(|_| line.ends_with(':'));
    Some(message.map_or_else(|| line.to_owned(), |message| format!("{line} {}", message.trim())))
}

pub(crate) fn text(value: &Value, name: &str) -> Option<String> {
    value.get(name)?.as_text().map(str::to_owned)
}
