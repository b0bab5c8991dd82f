//! Merges the nodes' logs with the events of the nemesis and the observer into one list, ordered by
//! the history's time.
//!
//! A line is placed by the first timestamp in it, and a line without one follows the previous line.
//! The order of a file counts for more than its timestamps.
//! The `run-started` event relates wall-clock time to the history. Large logs are reduced to the
//! lines closest to the violations and to the faults.

use std::collections::BTreeSet;
use std::ops::Range;

use jiff::fmt::strtime::BrokenDownTime;
use labrys_checker::observer::{Observation, observations};
use labrys_history::{EventRef, History, Process};
use labrys_sanitize::secrets;

use crate::describe::{display_name, shortened};
use crate::facts::Facts;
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
/// A timestamp must start within this many bytes of the start of its line. A later one is more
/// likely to be part of the message.
const TIMESTAMP_WITHIN: usize = 120;
/// Timestamp formats, in order: RFC 3339; PostgreSQL, MariaDB and Log4j; Go; Redis.
const FORMATS: [&str; 4] = [
    "%Y-%m-%dT%H:%M:%S%.f",
    "%Y-%m-%d %H:%M:%S%.f",
    "%Y/%m/%d %H:%M:%S%.f",
    "%d %b %Y %H:%M:%S%.f",
];
const SECOND_NS: i128 = 1_000_000_000;
/// Every time zone's offset is a multiple of this.
const ZONE_STEP_NS: i128 = 15 * 60 * SECOND_NS;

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
            let timed = timed(&log.text, origin_ns, facts.end_ns);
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

/// Returns the Unix time, in nanoseconds, at which the history starts. A history without a
/// `run-started` event, such as that of a simulated run, is taken to start at the epoch.
fn origin_ns(history: &History) -> i128 {
    let origin_ns = observations(history).find_map(|(event, seen)| {
        let Observation::RunStarted { unix_us, .. } = seen else { return None };
        Some(i128::from(unix_us) * 1_000 - i128::from(event.time_ns))
    });
    origin_ns.unwrap_or(0)
}

/// Returns the non-empty lines of a log with their times on the history's clock, or nothing if no
/// line has a timestamp.
///
/// Many logs use local time without naming the zone. If the first timestamp is far outside the run,
/// the log is assumed to use the time zone that puts this timestamp closest to the start of the
/// run.
fn timed(text: &str, origin_ns: i128, end_ns: u64) -> Vec<(i64, &str)> {
    let Some(first_ns) = text.lines().find_map(timestamp_ns).map(|unix_ns| unix_ns - origin_ns)
    else {
        return Vec::new();
    };
    let is_utc = (-ZONE_STEP_NS / 2..i128::from(end_ns) + ZONE_STEP_NS / 2).contains(&first_ns);
    let zone_ns = if is_utc {
        0
    } else {
        (first_ns + ZONE_STEP_NS / 2).div_euclid(ZONE_STEP_NS) * ZONE_STEP_NS
    };
    // The earliest and the latest time that a line's stamp allows.
    let mut period_ns = (first_ns - zone_ns, first_ns - zone_ns);
    let line = |line| {
        let rest_of_run = period_ns.0 - SECOND_NS..i128::from(end_ns) + ZONE_STEP_NS;
        let in_seconds = || {
            let ns = unix_seconds_ns(line)? - origin_ns;
            rest_of_run.contains(&ns).then_some((ns, ns + SECOND_NS - 1))
        };
        let stamped = timestamp(line).map(|(unix_ns, at)| {
            let has_fraction = line.as_bytes()[at].iter().any(|byte| b".,".contains(byte));
            let ns = unix_ns - origin_ns - zone_ns;
            (ns, if has_fraction { ns } else { ns + SECOND_NS - 1 })
        });
        period_ns = stamped.or_else(in_seconds).unwrap_or(period_ns);
        (period_ns, line)
    };
    let periods: Vec<_> = text.lines().filter(|line| !line.trim().is_empty()).map(line).collect();
    // A line in whole seconds comes as late as it can, so that it never precedes its cause.
    let mut next_ns = i128::MAX;
    let latest = |((from_ns, to_ns), line)| {
        next_ns = next_ns.clamp(from_ns, to_ns);
        (next_ns.clamp(i64::MIN.into(), i64::MAX.into()) as i64, line)
    };
    let mut lines: Vec<_> = periods.into_iter().rev().map(latest).collect();
    lines.reverse();
    keep_order(&mut lines);
    lines
}

/// Changes as few times as possible, so that they ascend. A clock may have jumped either way, so
/// those of a longest ascending subsequence stay, and each other line follows the one before.
fn keep_order(lines: &mut [(i64, &str)]) {
    // By length: the least time at which a subsequence ends.
    let mut ends_ns: Vec<i64> = Vec::new();
    let mut lengths = Vec::with_capacity(lines.len());
    for &(time_ns, _) in lines.iter() {
        let shorter = ends_ns.partition_point(|&end_ns| end_ns <= time_ns);
        match ends_ns.get_mut(shorter) {
            Some(end_ns) => *end_ns = time_ns,
            None => ends_ns.push(time_ns),
        }
        lengths.push(shorter + 1);
    }
    let mut wanted = ends_ns.len();
    let mut stays = vec![false; lines.len()];
    for position in (0..lines.len()).rev() {
        stays[position] = lengths[position] == wanted;
        wanted -= usize::from(stays[position]);
    }
    let mut last_ns = stays.iter().position(|&stays| stays).map_or(0, |first| lines[first].0);
    for ((time_ns, _), stays) in lines.iter_mut().zip(stays) {
        last_ns = if stays { *time_ns } else { last_ns };
        *time_ns = last_ns;
    }
}

/// Reads Unix seconds in parentheses, as in `71:signal-handler (1798548882) Received
/// SIGTERM`, which Redis logs. Returns nanoseconds.
fn unix_seconds_ns(line: &str) -> Option<i128> {
    let (digits, _) = line.split_once('(')?.1.split_once(')')?;
    Some(i128::from(digits.parse::<u32>().ok()?) * 1_000_000_000)
}

fn timestamp_ns(line: &str) -> Option<i128> {
    timestamp(line).map(|(unix_ns, _)| unix_ns)
}

/// Returns the first timestamp in a line, as Unix time in nanoseconds, and its byte range. The
/// timestamp is read as UTC, even if it names another zone.
fn timestamp(line: &str) -> Option<(i128, Range<usize>)> {
    let bytes = line.as_bytes();
    let starts_number =
        |at: &usize| bytes[*at].is_ascii_digit() && (*at == 0 || !bytes[at - 1].is_ascii_digit());
    (0..bytes.len().min(TIMESTAMP_WITHIN)).filter(starts_number).find_map(|at| {
        let candidate =
            bytes[at..].iter().take(40).map(|&byte| if byte == b',' { b'.' } else { byte });
        let candidate: Vec<u8> = candidate.collect();
        FORMATS.iter().find_map(|format| {
            let (parsed, length) = BrokenDownTime::parse_prefix(format, &candidate).ok()?;
            let time = jiff::tz::Offset::UTC.to_timestamp(parsed.to_datetime().ok()?).ok()?;
            Some((time.as_nanosecond(), at..at + length))
        })
    })
}

/// Formats a line for display, without its timestamp. A JSON object becomes
/// `LEVEL message name=value …`, without its source location.
fn readable(line: &str) -> String {
    let line = secrets::mask(line).replace('\t', " ");
    let Ok(serde_json::Value::Object(mut fields)) = serde_json::from_str(&line) else {
        let rest = timestamp(&line).and_then(|(_, at)| {
            let after = line.get(at.end..)?;
            let after = after.strip_prefix('Z').unwrap_or(after).trim_start();
            Some(format!("{}{after}", line.get(..at.start)?))
        });
        return shortened(&rest.unwrap_or(line), LINE_LIMIT);
    };
    let text =
        |value: &serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    fields.retain(|name, _| {
        !matches!(name.as_str(), "timestamp" | "ts" | "time" | "target" | "caller")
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

    /// 2026-11-21T03:33:56Z.
    const ORIGIN_NS: i128 = 1_795_232_036_000_000_000;

    #[test]
    fn common_log_formats_are_placed_on_the_clock_of_the_history() {
        for line in [
            r#"{"timestamp":"2026-11-21T03:33:57.250000Z","level":"INFO"}"#,
            "2026-11-21 03:33:57.250 UTC [71] LOG:  database system is ready",
            "2026-11-21 03:33:57,250 [myid:1] - INFO",
            "[12] 2026/11/21 03:33:57.250000 [INF] Server is ready",
            "4711:M 21 Nov 2026 03:33:57.250 * Ready",
            // Local time, five and a half hours ahead and eight hours behind.
            "2026-11-21  9:03:57.25 0 [Note] WSREP",
            "2026-11-20T19:33:57.250-0800 x",
        ] {
            assert_eq!(timed(line, ORIGIN_NS, 30_000_000_000), [(1_250_000_000, line)]);
        }
    }

    #[test]
    fn a_line_without_a_timestamp_follows_the_previous_one() {
        let log =
            "banner\n2026-11-21T03:33:55Z a\n\n2026-11-21T03:33:58Z panicked\n  at main.rs:12";
        let times: Vec<i64> =
            timed(log, ORIGIN_NS, 1).iter().map(|(at, _)| at.div_euclid(1_000_000_000)).collect();
        assert_eq!(times, [-1, -1, 2, 2]);
        assert_eq!(timed("no time\n12:30", ORIGIN_NS, 1), []);
    }

    #[test]
    fn unix_seconds_count_as_a_timestamp_only_if_they_are_close_to_the_run() {
        let log = "1:M 21 Nov 2026 05:33:57.250 * Ready\nerror (28)\n\
                   1:signal-handler (1795232046) Received SIGTERM\nid (1895232046)";
        let times: Vec<i64> =
            timed(log, ORIGIN_NS, 1).iter().map(|(at, _)| at / 1_000_000).collect();
        assert_eq!(times, [1_250, 1_250, 10_999, 10_999]);
    }

    #[test]
    fn the_order_of_a_file_is_kept() {
        let stamps =
            ["57.250", "57", "57.750", "58", "59.400", "59.900", "01.000", "59.600", "59.700"];
        let log = stamps.map(|seconds| format!("2026/11/21 05:33:{seconds} a\n")).concat();
        let times: Vec<i64> =
            timed(&log, ORIGIN_NS, 1).iter().map(|(at, _)| at / 1_000_000).collect();
        assert_eq!(times, [1_250, 1_750, 1_750, 2_999, 3_400, 3_400, 3_400, 3_600, 3_700]);
    }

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
    fn lines_are_shown_as_text_without_their_timestamps() {
        let line = concat!(
            r#"{"timestamp":"x","level":"INFO","message":"became leader","term":3,"#,
            r#""target":"a::b"}"#
        );
        assert_eq!(readable(line), "INFO became leader term=3");
        assert_eq!(readable("47:M 21 Nov 2026 03:33:57.250 * Ready"), "47:M * Ready");
    }
}
