//! Merges the nodes' logs with the events of the nemesis and the observer into one list, ordered by
//! the history's time.
//!
//! Large logs are reduced to the lines closest to the violations and to the faults.

mod times;

use std::collections::BTreeSet;

use labrys_checker::observer::{Observation, observations};
use labrys_history::{EventRef, Process};
use labrys_sanitize::secrets;

use self::times::{Run, Text, origin_ns, timed, timestamp};
use crate::describe::{display_name, shortened};
use crate::facts::Facts;
use crate::faults::Family;
use crate::inputs::NodeLog;

/// Maximum number of lines from all log files together.
const LINES_LIMIT: usize = 6_000;
/// Approximate size budget of those lines, which makes for fewer if they are long.
const LINES_BYTES: usize = 600_000;
/// Maximum number of lines from the nemesis, and from the observer.
const EVENTS_LIMIT: usize = 1_000;
/// Number of violations whose lines are kept, so that each has some hundreds.
const VIOLATIONS_LIMIT: usize = 10;
/// Maximum length of a line, in characters.
const LINE_LIMIT: usize = 400;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    /// Negative before the start of the history.
    pub time_ns: i64,
    /// A node, `nemesis` or `observer`.
    pub source: String,
    pub text: String,
}

/// A log file, and how much of it the page contains.
#[derive(Clone, Debug)]
pub(crate) struct File<'a> {
    pub log: &'a NodeLog,
    pub lines: usize,
    pub included: usize,
    /// Whether lines were left out to bound the size of the page.
    pub is_truncated: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Logs<'a> {
    /// Sorted by time.
    pub lines: Vec<Line>,
    pub files: Vec<File<'a>>,
    /// The number of events of the nemesis and the observer that are left out.
    pub omitted_events: usize,
}

impl<'a> Logs<'a> {
    pub fn of(facts: &Facts<'a>) -> Logs<'a> {
        let anchors = Anchors::of(facts);
        let mut logs = Logs::default();
        for (source, events) in
            [(Process::NEMESIS, faults(facts)), (Process::OBSERVER, observed(facts))]
        {
            let line = |(time_ns, text): (i64, String)| Line {
                time_ns,
                source: source.to_owned(),
                text: shortened(&text, LINE_LIMIT),
            };
            logs.omitted_events += events.len().saturating_sub(EVENTS_LIMIT);
            logs.lines.extend(anchors.closest(events, EVENTS_LIMIT).into_iter().map(line));
        }
        let origin_ns = origin_ns(facts.inputs.history);
        let files = &facts.inputs.run.logs;
        for log in files {
            let of_clock = (facts.faults.iter())
                .filter(|fault| fault.family == Family::Clock && fault.nodes.contains(&log.node));
            let clock_fault_ns = of_clock.map(|fault| fault.began_ns).min();
            let timed = timed(log, Run { origin_ns, end_ns: facts.end_ns, clock_fault_ns });
            let line_bytes = (log.text.len() / timed.len().max(1)).clamp(1, LINE_LIMIT);
            let limit = LINES_LIMIT.min(LINES_BYTES / line_bytes) / files.len();
            let is_truncated = timed.len() > limit;
            let kept = anchors.closest(timed, limit);
            let lines = log.text.lines().count();
            logs.files.push(File { log, lines, included: kept.len(), is_truncated });
            let line = |(time_ns, text)| Line {
                time_ns,
                source: display_name(&log.node),
                text: readable(text),
            };
            logs.lines.extend(kept.into_iter().map(line));
        }
        logs.lines.sort_by_key(|line| line.time_ns);
        logs
    }
}

/// Converts a time of the history to the signed time of a [`Line`].
pub(crate) fn signed(time_ns: u64) -> i64 {
    i64::try_from(time_ns).unwrap_or(i64::MAX)
}

fn faults(facts: &Facts<'_>) -> Vec<(i64, String)> {
    let mut lines = Vec::new();
    for fault in &facts.faults {
        lines.push((signed(fault.began_ns), format!("start: {}", fault.what)));
        let evidence = if fault.evidence.is_empty() {
            String::new()
        } else {
            format!(" ({})", fault.evidence)
        };
        lines.extend(
            fault.undone_ns.map(|at_ns| (signed(at_ns), format!("end: {}{evidence}", fault.what))),
        );
    }
    lines
}

fn observed(facts: &Facts<'_>) -> Vec<(i64, String)> {
    let mut leading = BTreeSet::new();
    let line = |(event, seen): (EventRef<'_>, Observation)| {
        if let Observation::Role { node, leads, ages_ms, .. } = &seen {
            let has_led = if *leads { !leading.insert(node.clone()) } else { leading.remove(node) };
            // A follower's term has changed.
            if !has_led {
                return None;
            }
            let age_ns = ages_ms.map_or(0, |(_, ms)| ms.saturating_mul(1_000_000));
            return Some((signed(event.time_ns.saturating_sub(age_ns)), describe(event, seen)?));
        }
        Some((signed(event.time_ns), describe(event, seen)?))
    };
    observations(facts.inputs.history).filter_map(line).collect()
}

/// Returns an observation as a line of the log, unless it is too frequent or repeats another one.
fn describe(event: EventRef<'_>, seen: Observation) -> Option<String> {
    use Observation::*;
    let f = event.f;
    Some(match seen {
        Digest { .. }
        | Clock { .. }
        | RunStarted { .. }
        | Planned(_)
        | ImpliedFaults(_)
        | Wrote { .. }
        | Usage { .. }
        | KeysRetired
        | Attached { .. }
        | Assertion { .. }
        | CommandScope { .. }
        | Step(_)
        | TestFailed { .. }
        | Role { leads: true, .. } => {
            return None;
        }
        Role { node, leads: false, .. } => format!("{node} no longer reports that it leads"),
        Leader { node, term } => format!("{node} is the leader of term {term}"),
        Primary { node } => format!("{node} is the leader"),
        Exit { node, status, .. } => format!("{node} exited ({status})"),
        Started { node, .. } => format!("{node} has started"),
        PartBegan { part, .. } => format!("part {part} of the run begins"),
        TestBegan { name } => format!("`{name}` begins"),
        AllReady => "all nodes are ready".to_owned(),
        Overloaded { .. } => "the machine is overloaded".to_owned(),
        TearingDown | RunEnded => f.to_string(),
        LatePass(pass) => pass.to_string(),
        Invariant { what, .. }
        | Liveness { what, .. }
        | Recovery { what, .. }
        | HostLost { what, .. }
        | StoppedEarly { what, .. } => format!("{f}: {what}"),
        Group { .. }
        | State { .. }
        | Command { .. }
        | FinalPhaseAbandoned(_)
        | NotTested(_)
        | LastingFaultMissed { .. }
        | FaultNotInjected { .. }
        | MonotonicClocksSpared
        | NotSimulated(_)
        | SimulatorGap { .. }
        | WrongDate { .. }
        | RetriedWrites(_)
        | Core(_)
        | InboundCut(_)
        | FinalReads { .. }
        | CheckResult { .. }
        | Other => format!("{f}: {}", event.value.unquoted()),
    })
}

/// Formats a line for display, without a timestamp that repeats its place. A JSON object becomes
/// `LEVEL message name=value …`, without its source location.
fn readable(Text { line, is_moved }: Text<'_>) -> String {
    let line = secrets::mask(line).replace('\t', " ");
    let Ok(serde_json::Value::Object(mut fields)) = serde_json::from_str(&line) else {
        let repeated = if is_moved { None } else { timestamp(&line) };
        let rest = repeated.and_then(|(_, at)| {
            let after = line.get(at.end..)?;
            let after = after.strip_prefix('Z').unwrap_or(after).trim_start();
            Some(format!("{}{after}", line.get(..at.start)?))
        });
        return shortened(&rest.unwrap_or(line), LINE_LIMIT);
    };
    let text =
        |value: &serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    fields.retain(|name, _| match name.as_str() {
        "timestamp" | "ts" | "time" => is_moved,
        "target" | "caller" => false,
        _ => true,
    });
    let mut words: Vec<String> = ["level", "message", "msg"]
        .iter()
        .filter_map(|name| fields.remove(*name))
        .map(|v| text(&v))
        .collect();
    words.extend(fields.iter().map(|(name, value)| format!("{name}={}", text(value))));
    shortened(&words.join(" "), LINE_LIMIT)
}

/// The times around which lines are kept.
struct Anchors {
    /// Sorted.
    violations_ns: Vec<i64>,
    /// The start of the run, and the starts and ends of faults. Sorted.
    faults_ns: Vec<i64>,
}

impl Anchors {
    fn of(facts: &Facts<'_>) -> Anchors {
        let ends =
            facts.faults.iter().flat_map(|fault| [fault.began_ns, fault.end_ns(facts.end_ns)]);
        let faults_ns: BTreeSet<i64> = ends.chain([0]).map(signed).collect();
        let statements = facts.statements.iter().filter(|statement| statement.is_violation);
        let proofs = facts
            .leading_statement()
            .map(|statement| &statement.proof)
            .into_iter()
            .chain(facts.violations.iter().map(|violation| &violation.shown))
            .chain(statements.map(|statement| &statement.proof));
        let violations_ns: BTreeSet<i64> =
            proofs.take(VIOLATIONS_LIMIT).map(|proof| signed(proof.at_ns)).collect();
        Anchors {
            violations_ns: violations_ns.into_iter().collect(),
            faults_ns: faults_ns.into_iter().collect(),
        }
    }

    /// Keeps at most `limit` lines, in their original order. If there are violations, half of the
    /// limit goes to the lines closest to them. The rest goes to the lines closest to the start of
    /// the run, or to the start or end of a fault.
    fn closest<T>(&self, lines: Vec<(i64, T)>, limit: usize) -> Vec<(i64, T)> {
        if lines.len() <= limit {
            return lines;
        }
        let mut order: Vec<usize> = (0..lines.len()).collect();
        let mut reserved = 0;
        if !self.violations_ns.is_empty() {
            order.sort_by_cached_key(|&at| distance(&self.violations_ns, lines[at].0));
            reserved = limit / 2;
        }
        order[reserved..].sort_by_cached_key(|&at| distance(&self.faults_ns, lines[at].0));
        let kept: BTreeSet<usize> = order[..limit].iter().copied().collect();
        lines
            .into_iter()
            .enumerate()
            .filter(|(at, _)| kept.contains(at))
            .map(|(_, line)| line)
            .collect()
    }
}

/// Returns the distance from `time_ns` to the closest of the sorted `times_ns`.
fn distance(times_ns: &[i64], time_ns: i64) -> u64 {
    let next = times_ns.partition_point(|at_ns| *at_ns < time_ns);
    let neighbours = times_ns[next.saturating_sub(1)..].iter().take(2);
    neighbours.map(|at_ns| at_ns.abs_diff(time_ns)).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_is_cut_around_the_violation_and_the_faults() {
        let anchors = Anchors { violations_ns: vec![900], faults_ns: vec![0, 300] };
        let kept = anchors.closest((100..1000).map(|time| (time, ())).collect(), 6);
        assert_eq!(
            kept.iter().map(|(time, ())| *time).collect::<Vec<_>>(),
            [299, 300, 301, 899, 900, 901]
        );
    }

    #[test]
    fn lines_are_shown_as_text_without_their_timestamps_unless_they_were_moved() {
        let line = concat!(
            r#"{"timestamp":"x","level":"INFO","message":"became leader","term":3,"#,
            r#""target":"a::b"}"#
        );
        let plain = "47:M 21 Nov 2026 03:33:57.250 * Ready";
        let shown = |is_moved| [line, plain].map(|line| readable(Text { line, is_moved }));
        assert_eq!(shown(false), ["INFO became leader term=3", "47:M * Ready"]);
        let [json, text] = shown(true);
        assert!(json.contains("timestamp=x") && text == plain, "{json}\n{text}");
    }
}
