//! The conventions for what the harness itself saw: events of the process `observer`, of kind `info`, and those of the
//! nemesis. The harness writes them, the checkers in [`crate::invariants`] read them.
//!
//! | `f` | value | says |
//! | --- | --- | --- |
//! | `leader` | `{"node": "n1", "term": 5}` | node n1 is leader of term 5 (it said so itself) |
//! | `primary` | `{"node": "n1"}` | n1, of a system that shows no terms, has begun to lead (it said so itself); only reports read it |
//! | `digest` | `{"node": "n1", "applied": 123, "digest": "9f86…"}` | n1's state has that digest after the entry with index 123 |
//! | `exit` | `{"node": "n1", "status": "exit 101", "expected": false, "log": ["…"]}` | n1's process ended; `expected` if the harness ended it; the last lines of its log, and `log-file`, where that is in the run directory. With `"environment": "its disk is full"` the environment was to blame, not the node |
//! | `recovery` | `{"recovered": true, "what": "…", "after_ms": 812}` | whether the system came back when all faults were undone, in words, and how long it took if it did |
//! | `liveness` | `{"passed": true, "what": "…"}` | whether the system, once it had recovered, passed a liveness check, in words |
//! | `final-reads` | `{"recovered": true}` | from here on clients only read what is there, after a recovery or without one |
//! | `invariant` | `{"node": "n1", "what": "…"}` | n1's log says that an invariant of its own is broken |
//! | `fault-not-injected` | `{"fault": 3, "kind": "kill", "waited-for": "…"}` | a fault that waited in vain: for an event, in words, or for the nemesis, which was busy or had spent the outage budget |
//! | `retried-writes` | `12` | how often clients sent a write again although an earlier attempt may have taken effect; only reports read it |
//! | `clock` | `{"node": "n1", "offset-us": -1200}` | how far n1's clock is ahead of the machine's, as it reads them itself |
//! | `finding` | `{"check": "log-matching", "validity": "invalid", "reason": "…"}` | the result of a check that is possible only during the run, e.g. by an oracle of the simulator |
//! | `run-started` | `null` | first event of a real run; a simulated run begins with `leader` |
//! | `stopped-early` | `{"what": "interrupted by SIGTERM after 6.0 s"}` | a signal or `--fail-fast` stopped the run before its time limit |
//! | `run-ended` | `null` | last event of every run; without it, the history is truncated |
//!
//! Events of the observer with other functions are for other readers and are passed over. One with these functions and
//! another shape is an error of whoever wrote the history, not a violation.
//!
//! Nemesis events come in pairs around the work of applying or undoing a fault:
//! `{"fault": 3, "action": "apply" | "undo", "phase": "invoke" | "complete", "took_effect": true, …}`; the `fault` is whatever
//! names it within the run, and `took_effect`, at the end of a step, whether the fault has been seen to have an effect so far (a
//! pause shows when it is applied, a partition by the packets that it has dropped when it is undone). An event without a phase
//! counts as both, one with an error (the fault could not be applied) as neither.

use labrys_history::{Draft, Event, EventKind, History, Process, Value};
use rustc_hash::FxHashMap;

use crate::check::CheckError;
use crate::verdict::Validity;

/// Function of the event that [`finding`] returns.
pub const FINDING: &str = "finding";
/// Function of the first event of a real run.
pub const RUN_STARTED: &str = "run-started";
/// Function of the event that says why a run was stopped before its time limit.
pub const STOPPED_EARLY: &str = "stopped-early";
/// Function of the last event of a run.
pub const RUN_ENDED: &str = "run-ended";

/// Returns the event that records the result of a check made during the run. [`RecordedFinding`](crate::invariants::RecordedFinding) puts it
/// into the verdict.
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

/// A fault that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedFault {
    /// What kind of fault it is: the function of its events.
    pub kind: String,
    /// When it was applied.
    pub applied_ns: u64,
    /// When the last attempt to undo it began, if there was any.
    pub undo_ns: Option<u64>,
    /// When it was undone, if it was.
    pub undone_ns: Option<u64>,
    /// Whether it took effect; `None` if none of its events says.
    pub took_effect: Option<bool>,
}

/// All faults that were applied, in that order. Other events of the nemesis, phases of other names, and steps that failed are passed over.
#[must_use]
pub fn applied_faults(history: &History) -> Vec<AppliedFault> {
    let mut faults: Vec<AppliedFault> = Vec::new();
    // Those that are not undone, by name.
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
        let took_effect = event.value.get("took_effect").or_else(|| event.value.get("bit"));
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

/// What `read` makes of the value of each event of the observer with the function `f`, with the event's index.
///
/// # Errors
/// [`CheckError::Convention`] if it makes nothing of one.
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

/// Words in the line of a log that says why a program ended. The first ones are the clearest: others are also in logs of programs that go on.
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

/// What the last lines of a log say about why the program ended; `None` if no line does. Registers or a trace of the stack may follow.
pub(crate) fn reason_in_log(lines: &[&str]) -> Option<String> {
    let line_with = |word: &&str| lines.iter().position(|line| line.to_lowercase().contains(*word));
    let position = REASONS.iter().find_map(line_with)?;
    let line = lines[position].trim();
    // Rust has the place of a panic in one line, and its message in the next.
    let message = lines.get(position + 1).filter(|_| line.ends_with(':'));
    Some(message.map_or_else(|| line.to_owned(), |message| format!("{line} {}", message.trim())))
}

pub(crate) fn text(value: &Value, name: &str) -> Option<String> {
    value.get(name)?.as_text().map(str::to_owned)
}
