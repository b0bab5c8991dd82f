//! Checkers of observer events about the nodes and their recovery. [`crate::observer`] defines the events.

use labrys_history::{EventKind, History, Value};

use super::verdict;
use crate::checker::{CheckError, Checker, Context};
use crate::observer::{groups, observed, reason_in_log, text};
use crate::verdict::{CheckVerdict, Evidence, Validity};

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
/// *unknown*, and is counted in the statistic [`ENDED_BY_ENVIRONMENT`].
pub const NO_CRASHES: Observed = Observed { name: "no-crashes", check: no_crashes };

/// Name of the statistic that counts node exits caused by the environment.
pub const ENDED_BY_ENVIRONMENT: &str = "ended-by-environment";

/// No node reports a violation of its own invariants.
pub const NODE_INVARIANTS: Observed = Observed { name: "node-invariants", check: node_invariants };

/// The system recovers once all faults are undone. If it does not, its final state cannot be observed, and the verdict is
/// *unknown*. If it recovers and then fails a requested liveness check, the verdict is *invalid*.
pub const RECOVERY: Observed = Observed { name: "recovery", check: recovery };

/// After recovery, every key is read once more.
///
/// Only a final read can reveal the loss of an acknowledged write that no later operation observed, so a missing final read makes
/// the run *unknown*. No reads are required of a system that did not recover. A history without a `final-reads` event is valid,
/// with the statistic `keys` at 0. O(n log n) for n operations.
pub const FINAL_READS: Observed = Observed { name: "final-reads", check: final_reads };

/// Maximum number of keys listed in a reason.
const NAMED_KEYS: usize = 5;

/// One node's report: its group with a term or log index; the leader or digest that it reported, on which all nodes must agree; and a description for
/// messages.
type Claim<'a> = ((Option<&'a String>, i64), String, String);

fn one_leader_per_term(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let groups = groups(history)?;
    let seen = observed(history, "leader", "{node: string, term: integer}", |value| {
        let node = text(value, "node")?;
        Some(((groups.get(&node), value.get("term")?.as_int()?), node.clone(), node))
    })?;
    Ok(check_agreement(name, seen, |term, nodes| {
        format!("term {term} had {} leaders: {}", nodes.len(), nodes.join(", "))
    }))
}

fn replicas_agree(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let expected = "{node: string, applied: integer, digest: string}";
    let groups = groups(history)?;
    let seen = observed(history, "digest", expected, |value| {
        let (node, digest) = (text(value, "node")?, text(value, "digest")?);
        let state = format!("{node} has {digest}");
        Some(((groups.get(&node), value.get("applied")?.as_int()?), digest, state))
    })?;
    Ok(check_agreement(name, seen, |index, states| {
        format!("replicas differ at index {index}: {}", states.join(", "))
    }))
}

/// Reports each term or index that has conflicting values, in ascending order.
fn check_agreement(
    checker: &str,
    mut seen: Vec<(u64, Claim<'_>)>,
    describe: fn(i64, &[&str]) -> String,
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
            violations
                .push(Evidence::Broken { what, events: first.iter().map(|(event, _)| *event).collect() });
        }
    }
    verdict(checker, vec![("events", seen.len().into())], violations)
}

fn no_crashes(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let expected = "{node: string, status: string, expected: boolean, log: [string]}";
    let seen = observed(history, "exit", expected, |value| {
        let Some(Value::Bool(is_expected)) = value.get("expected") else { return None };
        let log = match value.get("log") {
            None => &[],
            Some(lines) => lines.as_sequence()?,
        };
        let lines: Vec<&str> = log.iter().map(Value::as_text).collect::<Option<_>>()?;
        let last_line = lines.iter().rev().map(|line| line.trim()).find(|line| !line.is_empty());
        let log_file = text(value, "log-file").unwrap_or_else(|| "its log".to_owned());
        let from_log = match (reason_in_log(&lines), last_line) {
            (Some(reason), _) => format!("; {log_file} says: {reason}"),
            (None, Some(line)) => format!("; {log_file} ends: {line}"),
            (None, None) => String::new(),
        };
        let (node, status) = (text(value, "node")?, text(value, "status")?);
        let environment = text(value, "environment");
        let what = match &environment {
            Some(why) => format!("{node} exited because of its environment ({status}: {why}){from_log}"),
            None => format!("{node} exited unexpectedly ({status}){from_log}"),
        };
        Some((*is_expected, environment.is_some(), what))
    })?;
    let events = seen.len();
    let (mut crashed, mut environment_exits) = (Vec::new(), Vec::new());
    for (event, (is_expected, is_by_environment, what)) in seen {
        match (is_expected, is_by_environment) {
            (true, _) => {}
            (false, true) => environment_exits.push(what),
            (false, false) => crashed.push(Evidence::Broken { what, events: vec![event] }),
        }
    }
    let mut verdict = verdict(name, vec![("events", events.into())], crashed);
    verdict.statistics.insert(ENDED_BY_ENVIRONMENT.to_owned(), environment_exits.len().into());
    if verdict.validity == Validity::Valid && !environment_exits.is_empty() {
        (verdict.validity, verdict.reason) = (Validity::Unknown, environment_exits.swap_remove(0));
    }
    Ok(verdict)
}

fn node_invariants(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let seen = observed(history, "invariant", "{node: string, what: string}", |value| {
        Some(format!("{} says: {}", text(value, "node")?, text(value, "what")?))
    })?;
    let violations: Vec<Evidence> =
        seen.into_iter().map(|(event, what)| Evidence::Broken { what, events: vec![event] }).collect();
    Ok(verdict(name, vec![("events", violations.len().into())], violations))
}

fn recovery(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let seen = observed(history, "recovery", "{recovered: boolean, what: string}", |value| {
        let Some(Value::Bool(recovered)) = value.get("recovered") else { return None };
        Some((*recovered, text(value, "what")?, value.get("after_ms").and_then(Value::as_int)))
    })?;
    let mut statistics = vec![("events", seen.len().into())];
    if let Some((_, (_, _, Some(after_ms)))) = seen.last() {
        statistics.push(("recovery_ms", (*after_ms).into()));
    }
    let liveness = observed(history, "liveness", "{passed: boolean, what: string}", |value| {
        let Some(Value::Bool(passed)) = value.get("passed") else { return None };
        Some((*passed, text(value, "what")?))
    })?;
    let failed = seen.into_iter().find(|(_, (recovered, ..))| !recovered);
    let (validity, reason) = match (failed, liveness.into_iter().next()) {
        (Some((_, (_, what, _))), _) => (Validity::Unknown, what),
        (None, Some((event, (false, what)))) => {
            return Ok(verdict(name, statistics, vec![Evidence::Broken { what, events: vec![event] }]));
        }
        (None, passed) => (Validity::Valid, passed.map(|(_, (_, what))| what).unwrap_or_default()),
    };
    Ok(CheckVerdict::new(name, validity, reason, statistics))
}

fn final_reads(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let begins = observed(history, "final-reads", "{recovered: boolean}", |value| {
        if let Some(Value::Bool(recovered)) = value.get("recovered") { Some(*recovered) } else { None }
    })?;
    let (mut keys, mut missing) = (0, Vec::new());
    if let Some((begin, _)) = begins.into_iter().find(|(_, recovered)| *recovered) {
        for (key, operations) in history.by_key() {
            let (before, last) =
                operations.split_at(operations.partition_point(|operation| operation.invoke_index() < begin));
            let is_read = last.iter().any(|operation| operation.completion().kind() == EventKind::Ok);
            keys += usize::from(!before.is_empty());
            if !before.is_empty() && !is_read {
                missing.push(key);
            }
        }
    }
    missing.sort_unstable();
    let statistics = vec![("keys", keys.into()), ("keys-without-final-read", missing.len().into())];
    let validity = if missing.is_empty() { Validity::Valid } else { Validity::Unknown };
    Ok(CheckVerdict::new(name, validity, without_final_read(&missing, keys), statistics))
}

fn without_final_read(missing: &[Option<&Value>], keys: usize) -> String {
    let named: Vec<String> =
        missing.iter().take(NAMED_KEYS).copied().flatten().map(Value::to_string).collect();
    let more = if missing.len() > NAMED_KEYS { ", …" } else { "" };
    match (missing.len(), named.is_empty()) {
        (0, _) => String::new(),
        (_, true) => "the system had recovered, but no final read succeeded".to_owned(),
        (count, false) => format!(
            "the system had recovered, but {count} of {keys} keys have no successful final read: {}{more}",
            named.join(", ")
        ),
    }
}
