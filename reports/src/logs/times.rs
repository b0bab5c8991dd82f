//! Places the lines of a log on the history's clock.
//!
//! Labrys looks at a node's output about ten times a second, so it knows roughly when each line
//! arrived. A line's own timestamp is finer, but the node's clock may be wrong. So a timestamp
//! after the arrival never counts. One long before it may be of a line that waited in a buffer, and
//! counts unless the clock is in doubt. The order of a file counts for more than all of these.

use std::ops::Range;

use jiff::fmt::strtime::BrokenDownTime;
use labrys_checker::observer::{Observation, observations};
use labrys_history::History;

use crate::inputs::{Arrival, NodeLog};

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
/// How far a timestamp may be from the arrival of its line. Writing a line and reading it both take
/// some time.
const TOLERANCE_NS: i128 = SECOND_NS / 10;

/// The start of the period of the lines that the first look has found.
const EARLIEST_NS: i128 = i64::MIN as i128;
/// With fewer arrivals, all lines may be late because the node wrote them as it exited.
const ARRIVALS_TO_JUDGE_A_CLOCK: usize = 5;

/// The text of a line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Text<'a> {
    pub line: &'a str,
    /// Whether its arrival alone has placed it.
    pub is_moved: bool,
}

/// The earliest and the latest time that a line can have.
#[derive(Clone, Copy, PartialEq)]
struct Period {
    from_ns: i128,
    to_ns: i128,
}

impl Period {
    fn at(ns: i128) -> Period {
        Period { from_ns: ns, to_ns: ns }
    }

    fn second(from_ns: i128) -> Period {
        Period { from_ns, to_ns: from_ns + SECOND_NS - 1 }
    }

    /// Returns what `arrival` leaves of this timestamp, or `None` if they disagree.
    fn confirmed_by(self, arrival: Period) -> Option<Period> {
        let from_ns = self.from_ns.max(arrival.from_ns - TOLERANCE_NS);
        let agree = from_ns <= self.to_ns.min(arrival.to_ns + TOLERANCE_NS);
        agree.then(|| Period { from_ns, to_ns: self.to_ns.min(arrival.to_ns).max(from_ns) })
    }
}

/// Returns the Unix time, in nanoseconds, at which the history starts. A history without a
/// `run-started` event, such as that of a simulated run, is taken to start at the epoch.
pub(super) fn origin_ns(history: &History) -> i128 {
    let origin_ns = observations(history).find_map(|(event, seen)| {
        let Observation::RunStarted { unix_us, .. } = seen else { return None };
        Some(i128::from(unix_us) * 1_000 - i128::from(event.time_ns))
    });
    origin_ns.unwrap_or(0)
}

/// What a history says about the time of its run.
#[derive(Clone, Copy)]
pub(super) struct Run {
    /// See [`origin_ns`].
    pub origin_ns: i128,
    pub end_ns: u64,
    /// When the first fault of the node's clock began.
    pub clock_fault_ns: Option<u64>,
}

/// Returns the non-empty lines of a log with their times on the history's clock, or nothing if no
/// line has a timestamp or a time of arrival.
pub(super) fn timed(log: &NodeLog, run: Run) -> Vec<(i64, Text<'_>)> {
    let stamps = Stamps::of(&log.text, run.origin_ns, run.end_ns);
    if stamps.is_none() && log.arrivals.is_empty() {
        return Vec::new();
    }
    // A line without a timestamp shares that of the line before.
    let mut stamp = stamps.as_ref().map(|stamps| Period::at(stamps.first_ns));
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(log.text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let own = stamps.as_ref().zip(stamp).and_then(|(stamps, last)| stamps.read(line, last));
        stamp = own.or(stamp);
        let arrival = arrival(&log.arrivals, number, run.origin_ns);
        // That is no clue to a line that has arrived later.
        let is_apart = own.is_none()
            && lines
                .last()
                .is_some_and(|last: &Clues<'_>| last.stamp.is_none() || last.arrival != arrival);
        let stamp = if is_apart && arrival.is_some() { None } else { stamp };
        lines.push(Clues { line, stamp, arrival });
    }
    let is_slow = log.arrivals.len() >= ARRIVALS_TO_JUDGE_A_CLOCK
        && !lines.iter().any(Clues::is_on_time)
        && !lines.chunk_by(|one, next| one.arrival == next.arrival).any(were_buffered);
    let doubted_from_ns =
        if is_slow { i128::MIN } else { run.clock_fault_ns.map_or(i128::MAX, i128::from) };
    let periods: Vec<_> = lines.into_iter().map(|clues| clues.placed(doubted_from_ns)).collect();
    // A line comes as late as it can, so that it never precedes its cause.
    let mut next_ns = i128::MAX;
    let latest = |(Period { from_ns, to_ns }, text)| {
        next_ns = next_ns.clamp(from_ns, to_ns);
        (next_ns.clamp(i64::MIN.into(), i64::MAX.into()) as i64, text)
    };
    let mut lines: Vec<_> = periods.into_iter().rev().map(latest).collect();
    lines.reverse();
    keep_order(&mut lines);
    lines
}

/// What is known about the time of a line. It has a timestamp, an arrival, or both.
struct Clues<'a> {
    line: &'a str,
    stamp: Option<Period>,
    arrival: Option<Period>,
}

impl<'a> Clues<'a> {
    /// Returns whether it has arrived at the time of its timestamp, and between two looks.
    fn is_on_time(&self) -> bool {
        let arrival = self.arrival.filter(|arrival| arrival.from_ns > EARLIEST_NS);
        self.stamp
            .zip(arrival)
            .is_some_and(|(stamp, arrival)| stamp.confirmed_by(arrival).is_some())
    }

    /// Returns the line's period. The node's clock is in doubt from `doubted_from_ns` on.
    fn placed(self, doubted_from_ns: i128) -> (Period, Text<'a>) {
        let Clues { line, stamp, arrival } = self;
        let by_stamp = stamp.and_then(|stamp| {
            let Some(arrival) = arrival else { return Some(stamp) };
            let was_buffered = stamp.to_ns < arrival.from_ns && arrival.to_ns < doubted_from_ns;
            stamp.confirmed_by(arrival).or(was_buffered.then_some(stamp))
        });
        let period = by_stamp.or(arrival).unwrap_or(Period::at(i128::MAX));
        (period, Text { line, is_moved: by_stamp.is_none() })
    }
}

/// Returns whether lines that arrived together were written over a longer time. A clock that is
/// behind would not cause that.
fn were_buffered(lines: &[Clues<'_>]) -> bool {
    let mut stamps = lines.iter().filter_map(|clues| clues.stamp);
    let (Some(first), Some(last), Some(arrival)) =
        (stamps.next(), stamps.next_back(), lines[0].arrival)
    else {
        return false;
    };
    last.from_ns - first.to_ns > arrival.to_ns - arrival.from_ns + TOLERANCE_NS
}

/// Returns the period in which the line with this 1-based number arrived, if that is known.
fn arrival(arrivals: &[Arrival], number: u64, origin_ns: i128) -> Option<Period> {
    let arrival = arrivals.get(arrivals.partition_point(|arrival| arrival.lines < number))?;
    let in_history = |unix_us: i64| i128::from(unix_us) * 1_000 - origin_ns;
    let to_ns = in_history(arrival.by_unix_us);
    let from_ns = arrival.after_unix_us.map_or(EARLIEST_NS, in_history);
    Some(Period { from_ns: from_ns.min(to_ns), to_ns })
}

/// Reads the timestamps of one log.
struct Stamps {
    /// The Unix time, in the log's time zone, at which the history starts.
    local_origin_ns: i128,
    origin_ns: i128,
    first_ns: i128,
    end_ns: i128,
}

impl Stamps {
    /// Returns `None` if no line has a timestamp.
    ///
    /// Many logs use local time without naming the zone. If the first timestamp is far outside the
    /// run, the log is assumed to use the time zone that puts this timestamp closest to the start
    /// of the run.
    fn of(text: &str, origin_ns: i128, end_ns: u64) -> Option<Stamps> {
        let end_ns = i128::from(end_ns);
        let first_ns = text.lines().find_map(timestamp)?.0 - origin_ns;
        let is_utc = (-ZONE_STEP_NS / 2..end_ns + ZONE_STEP_NS / 2).contains(&first_ns);
        let zone_ns = if is_utc {
            0
        } else {
            (first_ns + ZONE_STEP_NS / 2).div_euclid(ZONE_STEP_NS) * ZONE_STEP_NS
        };
        let local_origin_ns = origin_ns + zone_ns;
        Some(Stamps { local_origin_ns, origin_ns, first_ns: first_ns - zone_ns, end_ns })
    }

    /// Returns the period that a line's own timestamp allows. `last` is the one before.
    fn read(&self, line: &str, last: Period) -> Option<Period> {
        if let Some((local_ns, at)) = timestamp(line) {
            let has_fraction = line.as_bytes()[at].iter().any(|byte| b".,".contains(byte));
            let ns = local_ns - self.local_origin_ns;
            return Some(if has_fraction { Period::at(ns) } else { Period::second(ns) });
        }
        let ns = unix_seconds_ns(line)? - self.origin_ns;
        let rest_of_run = last.from_ns - SECOND_NS..self.end_ns + ZONE_STEP_NS;
        rest_of_run.contains(&ns).then(|| Period::second(ns))
    }
}

/// Changes as few times as possible, so that they ascend. A clock may have jumped either way, so
/// those of a longest ascending subsequence stay, and each other line follows the one before.
fn keep_order(lines: &mut [(i64, Text<'_>)]) {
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

/// Returns the first timestamp in a line, as Unix time in nanoseconds, and its byte range. The
/// timestamp is read as UTC, even if it names another zone.
pub(super) fn timestamp(line: &str) -> Option<(i128, Range<usize>)> {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-11-21T03:33:56Z.
    const ORIGIN_NS: i128 = 1_795_232_036_000_000_000;

    /// Returns the lines of a log that Labrys did not follow.
    fn stamped(text: &str, origin_ns: i128, end_ns: u64) -> Vec<(i64, String)> {
        let log = NodeLog { text: text.to_owned(), ..NodeLog::default() };
        let lines = timed(&log, Run { origin_ns, end_ns, clock_fault_ns: None }).into_iter();
        lines.map(|(time_ns, text)| (time_ns, text.line.to_owned())).collect()
    }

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
            assert_eq!(stamped(line, ORIGIN_NS, 30_000_000_000), [(1_250_000_000, line.into())]);
        }
    }

    #[test]
    fn a_line_without_a_timestamp_follows_the_previous_one() {
        let log =
            "banner\n2026-11-21T03:33:55Z a\n\n2026-11-21T03:33:58Z panicked\n  at main.rs:12";
        let times: Vec<i64> =
            stamped(log, ORIGIN_NS, 1).iter().map(|(at, _)| at.div_euclid(1_000_000_000)).collect();
        assert_eq!(times, [-1, -1, 2, 2]);
        assert_eq!(stamped("no time\n12:30", ORIGIN_NS, 1), []);
    }

    #[test]
    fn unix_seconds_count_as_a_timestamp_only_if_they_are_close_to_the_run() {
        let log = "1:M 21 Nov 2026 05:33:57.250 * Ready\nerror (28)\n\
                   1:signal-handler (1795232046) Received SIGTERM\nid (1895232046)";
        let times: Vec<i64> =
            stamped(log, ORIGIN_NS, 1).iter().map(|(at, _)| at / 1_000_000).collect();
        assert_eq!(times, [1_250, 1_250, 10_999, 10_999]);
    }

    #[test]
    fn the_order_of_a_file_is_kept() {
        let stamps =
            ["57.250", "57", "57.750", "58", "59.400", "59.900", "01.000", "59.600", "59.700"];
        let log = stamps.map(|seconds| format!("2026/11/21 05:33:{seconds} a\n")).concat();
        let times: Vec<i64> =
            stamped(&log, ORIGIN_NS, 1).iter().map(|(at, _)| at / 1_000_000).collect();
        assert_eq!(times, [1_250, 1_750, 1_750, 2_999, 3_400, 3_400, 3_400, 3_600, 3_700]);
    }

    /// Places lines whose stamps are minutes and seconds, and of which each arrives in the 100 ms
    /// before its look. Returns their times in milliseconds, negated if they were moved.
    fn placed(lines: &[(&str, i64)], clock_fault_ms: Option<u64>) -> Vec<i64> {
        let unix_us = |ms: i64| (ORIGIN_NS / 1_000) as i64 + ms * 1_000;
        let mut log = NodeLog::default();
        for (number, &(stamp, by_ms)) in (1..).zip(lines) {
            log.text +=
                &if stamp.is_empty() { "a\n".into() } else { format!("2026/11/21 03:{stamp}\n") };
            log.arrivals.pop_if(|last| last.by_unix_us == unix_us(by_ms));
            let after_unix_us = (by_ms > 0).then(|| unix_us(by_ms - 100));
            log.arrivals.push(Arrival { lines: number, after_unix_us, by_unix_us: unix_us(by_ms) });
        }
        let clock_fault_ns = clock_fault_ms.map(|ms| ms * 1_000_000);
        let lines =
            timed(&log, Run { origin_ns: ORIGIN_NS, end_ns: 1, clock_fault_ns }).into_iter();
        lines.map(|(ns, text)| ns / if text.is_moved { -1_000_000 } else { 1_000_000 }).collect()
    }

    #[test]
    fn the_arrival_refines_a_timestamp_and_overrules_a_wrong_clock() {
        let lines = [
            ("33:56.000", 0),
            ("33:57.250", 1_300),
            ("33:58", 2_400),
            ("31:59.000", 3_000),
            ("35:00.000", 4_000),
            ("", 5_000),
        ];
        assert_eq!(placed(&lines, Some(2_500)), [0, 1_250, 2_400, -3_000, -4_000, -5_000]);
        assert_eq!(placed(&[("", 10), ("", 700)], None), [-10, -700]);
    }

    #[test]
    fn lines_from_a_buffer_keep_their_timestamps_and_those_of_a_slow_clock_do_not() {
        let buffered = [("33:57.000", 9_000), ("", 9_000), ("33:59.000", 9_000)];
        assert_eq!(placed(&buffered, None), [1_000, 1_000, 3_000]);
        let stamps: Vec<String> = (10..22).map(|second| format!("34:{second}.000")).collect();
        let in_pairs =
            (0..).zip(&stamps).map(|(line, stamp)| (&**stamp, 16_000 + line / 2 * 2_000));
        let times = placed(&in_pairs.collect::<Vec<_>>(), None);
        assert!(times.iter().copied().eq((14..26).map(|second| second * 1_000)), "{times:?}");
        let stamps = ["33:57.000", "33:58.000", "33:59.000", "34:00.000", "34:01.000"];
        let slow: Vec<_> = stamps.into_iter().zip([4_000, 5_000, 6_000, 7_000, 8_000]).collect();
        assert_eq!(placed(&slow, None), [-4_000, -5_000, -6_000, -7_000, -8_000]);
    }
}
