//! Checkers of observer events about the nodes and their recovery. [`crate::observer`] defines the events.

use labrys_history::History;

use super::verdict;
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::observer::{Observation, groups, observations, well_formed};
use crate::types::verdict::{Anomaly, Broken, CheckVerdict, Evidence, Validity, gist};

/// A checker that is a stateless function of observer events.
#[derive(Clone, Copy, Debug)]
pub struct Observed {
    pub(super) name: &'static str,
    pub(super) check: fn(&History, &str) -> Result<CheckVerdict, CheckError>,
}

impl Checker for Observed {
    fn name(&self) -> &str {
        self.name
    }

    fn check(&self, history: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        (self.check)(history, self.name)
    }
}

/// Election safety, "at most one leader can be elected in a given term" (Ongaro and Ousterhout, "In search of an understandable consensus
/// algorithm", USENIX ATC 2014, figure 3).
pub const ONE_LEADER_PER_TERM: Observed =
    Observed { name: "one-leader-per-term", check: one_leader_per_term };

/// State machine safety (figure 3 of the Raft paper): replicas that have applied the log up to the same index are in the same state.
pub const REPLICAS_AGREE: Observed = Observed { name: "replicas-agree", check: replicas_agree };

/// A node's process exits only when the harness stops it.
///
/// A crash is *invalid*. An exit that the harness attributes to the environment (a full disk, an external `kill -9`) is
/// *unknown*; see [`environment_exit`].
pub const NO_CRASHES: Observed = Observed { name: "no-crashes", check: no_crashes };

/// No node reports a violation of its own invariants.
pub const NODE_INVARIANTS: Observed = Observed { name: "node-invariants", check: node_invariants };

/// The system recovers once all faults are undone. If it does not, its final state cannot be observed, and the verdict is
/// *unknown*. If it recovers and then fails a requested liveness check, the verdict is *invalid*.
pub const RECOVERY: Observed = Observed { name: "recovery", check: recovery };

/// One node's report: its group with a term or log index; the leader or digest that it reported, on which all nodes must agree; and a description for
/// messages.
type Claim<'a> = ((Option<&'a String>, u64), String, String);

fn one_leader_per_term(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let (groups, mut seen) = (groups(history), Vec::new());
    for (event, observation) in well_formed(history)? {
        if let Observation::Leader { node, term } = observation {
            seen.push((event.index, ((groups.get(&node), term), node.clone(), node)));
        }
    }
    Ok(check_agreement(name, Anomaly::TwoLeaders, seen, |term, nodes| {
        format!("term {term} had {} leaders: {}", nodes.len(), nodes.join(", "))
    }))
}

fn replicas_agree(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let (groups, mut seen) = (groups(history), Vec::new());
    for (event, observation) in well_formed(history)? {
        if let Observation::Digest { node, applied, digest } = observation {
            let state = format!("{node} has {digest}");
            seen.push((event.index, ((groups.get(&node), applied), digest, state)));
        }
    }
    Ok(check_agreement(name, Anomaly::DivergingReplicas, seen, |index, states| {
        let when = if index == crate::types::observer::AT_REST {
            "at rest".to_owned()
        } else {
            format!("at index {index}")
        };
        format!("replicas differ {when}: {}", states.join(", "))
    }))
}

/// Reports each term or index that has conflicting values, in ascending order.
fn check_agreement(
    checker: &str,
    anomaly: Anomaly,
    mut seen: Vec<(u64, Claim<'_>)>,
    describe: fn(u64, &[&str]) -> String,
) -> CheckVerdict {
    seen.sort_by_key(|(_, (number, ..))| *number);
    let mut violations = Vec::new();
    for equal in seen.chunk_by(|(_, a), (_, b)| a.0 == b.0) {
        let mut first: Vec<&(u64, Claim<'_>)> = Vec::new();
        for one in equal {
            if first.iter().all(|other| other.1.1 != one.1.1) {
                first.push(one);
            }
        }
        if first.len() > 1 {
            let descriptions: Vec<&str> =
                first.iter().map(|(_, (.., description))| description.as_str()).collect();
            let what = describe(first[0].1.0.1, &descriptions);
            violations.push(Evidence::broken(anomaly, what, first.iter().map(|(event, _)| *event).collect()));
        }
    }
    verdict(checker, vec![("events", seen.len().into())], violations)
}

fn no_crashes(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let (mut events, mut crashed) = (0_u64, Vec::new());
    for (event, observation) in well_formed(history)? {
        events += u64::from(matches!(observation, Observation::Exit { .. }));
        if let Observation::Exit { node, status, expected: false, environment: None, log, log_file } =
            observation
        {
            let what =
                format!("{node} exited unexpectedly ({status}){}", quoted_log(&log, log_file.as_deref()));
            crashed.push(Evidence::broken(Anomaly::NodeCrash, what, vec![event.index]));
        }
    }
    let mut verdict = verdict(name, vec![("events", events.into())], crashed);
    if verdict.validity == Validity::Valid
        && let Some(reason) = environment_exit(history)
    {
        (verdict.validity, verdict.reason) = (Validity::Unknown, reason);
    }
    Ok(verdict)
}

/// Describes the first exit of a node that the environment caused, if there is one.
#[must_use]
pub fn environment_exit(history: &History) -> Option<String> {
    observations(history).find_map(|(_, seen)| {
        let Observation::Exit { node, status, expected: false, environment: Some(why), log, log_file } = seen
        else {
            return None;
        };
        let from_log = quoted_log(&log, log_file.as_deref());
        Some(format!("{node} exited because of its environment ({status}: {why}){from_log}"))
    })
}

/// Returns the line of a log that best explains an exit, as the suffix of a reason.
fn quoted_log(log: &[String], log_file: Option<&str>) -> String {
    let log_file = log_file.unwrap_or("its log");
    let lines: Vec<&str> = log.iter().map(String::as_str).collect();
    let last_lines = || lines.iter().rev().map(|line| line.trim()).filter(|line| !line.is_empty());
    // An error can take several lines. Earlier ones are common under faults, and say nothing about the exit.
    let error = last_lines().take(LINES_OF_AN_ERROR).find(|line| line.to_lowercase().contains("error"));
    match (reason_in_log(&lines), error.or_else(|| last_lines().next())) {
        (Some(reason), _) => format!("; {log_file} says: {reason}"),
        (None, Some(line)) => format!("; {log_file} ends: {line}"),
        (None, None) => String::new(),
    }
}

const LINES_OF_AN_ERROR: usize = 3;

/// Keywords that mark the cause of a crash in a log, most specific first. They only select the line to quote, and never affect a
/// verdict.
const REASONS: [&str; 8] =
    ["panic", "segmentation fault", "sigsegv", "sigabrt", "sigbus", "assert", "out of memory", "fatal"];

/// Returns the log line that most likely explains a crash. It need not be the last one: a register dump or stack trace may
/// follow.
fn reason_in_log(lines: &[&str]) -> Option<String> {
    let line_with = |word: &&str| lines.iter().position(|line| line.to_lowercase().contains(*word));
    // A program survives most of its exceptions, so the last one counts. Indented lines are frames of a stack trace.
    let names_exception = |line: &&str| line.contains("Exception") && !line.starts_with(char::is_whitespace);
    let position = REASONS.iter().find_map(line_with).or_else(|| lines.iter().rposition(names_exception))?;
    let line = lines[position].trim();
    // Rust prints the location of a panic on one line and its message on the next.
    let message = if line.ends_with(':') { lines.get(position + 1) } else { None };
    Some(message.map_or_else(|| line.to_owned(), |message| format!("{line} {}", message.trim())))
}

fn node_invariants(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let mut violations = Vec::new();
    for (event, observation) in well_formed(history)? {
        if let Observation::Invariant { node, what, .. } = observation {
            let (anomaly, what) = (Anomaly::BrokenInvariant, format!("{node} says: {what}"));
            let (name, events) = (Some(gist(&what)).filter(|name| !name.is_empty()), vec![event.index]);
            violations.push(Evidence::Broken(Broken {
                anomaly,
                name,
                key: None,
                what,
                events,
                context: Vec::new(),
            }));
        }
    }
    Ok(verdict(name, vec![("events", violations.len().into())], violations))
}

fn recovery(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let (mut seen, mut liveness) = (Vec::new(), Vec::new());
    for (event, observation) in well_formed(history)? {
        if let Observation::Recovery { recovered, what, after_ms } = observation {
            seen.push((event.index, (recovered, what, after_ms)));
        } else if let Observation::Liveness { passed, what } = observation {
            liveness.push((event.index, (passed, what)));
        }
    }
    let mut statistics = vec![("events", seen.len().into())];
    if let Some((_, (_, _, Some(after_ms)))) = seen.last() {
        statistics.push(("recovery_ms", (*after_ms).into()));
    }
    let failed = seen.into_iter().find(|(_, (recovered, ..))| !recovered);
    let (validity, reason) = match (failed, liveness.into_iter().next()) {
        (Some((_, (_, what, _))), _) => (Validity::Unknown, what),
        (None, Some((event, (false, what)))) => {
            return Ok(verdict(
                name,
                statistics,
                vec![Evidence::broken(Anomaly::NoRecovery, what, vec![event])],
            ));
        }
        (None, passed) => (Validity::Valid, passed.map(|(_, (_, what))| what).unwrap_or_default()),
    };
    Ok(CheckVerdict::new(name, validity, reason, statistics))
}
