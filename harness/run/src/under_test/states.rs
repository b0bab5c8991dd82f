//! Tracks the states that a description names, such as "snapshot sent", during a run.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::Instant;

use labrys_host::Host;
use labrys_reports::Arrival;
use regex::Regex;

use super::cluster::{CHECK_TIMEOUT, CommandLine};

/// The most of a log that one poll reads. It bounds the memory and the duration of a poll.
const POLL_BYTES: u64 = 4 << 20;

/// The most arrivals that are stored for a log, which take under a megabyte. Beyond that, each
/// stands for several polls.
const MAX_ARRIVALS: usize = 10_000;

/// What is known about a state at one moment of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateSignal {
    /// How often the state has been reached.
    pub count: u64,
    /// Whether a node is in it now. `None` for a state that is recognized by a log line, because
    /// the log does not show when it ends.
    pub holds: Option<bool>,
}

/// Tracks the states of one node, by tailing its log and running the states' commands.
pub(super) struct StateTracker {
    patterns: Vec<(String, Regex)>,
    commands: Vec<(String, CommandLine)>,
    /// The number of bytes and lines of the log that have been read; `None` before the first poll.
    position: Option<(u64, u64)>,
    signals: BTreeMap<String, StateSignal>,
    /// Returns whether any of the given log lines may report a violation.
    is_suspect: Box<dyn Fn(&str) -> bool + Send>,
    /// The number of polls that have found such lines.
    pub suspect_polls: u64,
}

impl StateTracker {
    pub fn new(
        patterns: Vec<(String, Regex)>,
        commands: Vec<(String, CommandLine)>,
        is_suspect: Box<dyn Fn(&str) -> bool + Send>,
    ) -> StateTracker {
        StateTracker {
            patterns,
            commands,
            position: None,
            signals: BTreeMap::new(),
            is_suspect,
            suspect_polls: 0,
        }
    }

    /// Returns how much of the log has been read.
    pub fn read_bytes(&self) -> u64 {
        self.position.map_or(0, |(offset, _)| offset)
    }

    pub fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Reads the new log lines and runs each state's command once. Blocks. Returns the states, and
    /// the number of lines in the log. A log that cannot be read is tried again at the next poll.
    pub fn poll(
        &mut self,
        host: &dyn Host,
        log_file: &Path,
    ) -> (BTreeMap<String, StateSignal>, u64) {
        let (offset, lines) = self.position.unwrap_or_default();
        let added = host.read_part(log_file, offset, POLL_BYTES).unwrap_or_default();
        let complete = match added.iter().rposition(|byte| *byte == b'\n') {
            Some(newline) => &added[..=newline],
            // Waiting for the end of so long a line would stop the tracking.
            None if added.len() as u64 == POLL_BYTES => &added[..],
            None => &[],
        };
        let text = String::from_utf8_lossy(complete);
        self.suspect_polls += u64::from((self.is_suspect)(&text));
        // What a node logged before the run began must not trigger a fault.
        let new_text = if self.position.is_some() { &*text } else { "" };
        for (name, pattern) in &self.patterns {
            self.signals.entry(name.clone()).or_default().count += count_matches(pattern, new_text);
        }
        let lines = lines + text.lines().count() as u64;
        self.position = Some((offset + complete.len() as u64, lines));
        for (name, command) in &self.commands {
            let holds = command.run(host, CHECK_TIMEOUT).is_ok();
            let signal = self.signals.entry(name.clone()).or_default();
            signal.count += u64::from(holds && signal.holds != Some(true));
            signal.holds = Some(holds);
        }
        (self.signals.clone(), lines)
    }
}

/// The results of a node's [`StateTracker`] so far.
#[derive(Clone, Debug, Default)]
pub(super) struct TrackedState {
    pub signals: BTreeMap<String, StateSignal>,
    /// See [`StateTracker::suspect_polls`].
    pub suspect_polls: u64,
    growth: Vec<Growth>,
    last_poll: Option<Instant>,
}

/// A poll that found new lines.
#[derive(Clone, Copy, Debug)]
struct Growth {
    /// The log's line count.
    lines: u64,
    at: Instant,
    previous_poll: Option<Instant>,
}

impl TrackedState {
    /// Notes that a `poll` has found so many `lines` in the log.
    pub fn note_lines(&mut self, lines: u64, poll: Range<Instant>) {
        let previous_poll = self.last_poll.replace(poll.start);
        if lines > self.growth.last().map_or(0, |before| before.lines) {
            self.growth.push(Growth { lines, at: poll.end, previous_poll });
        }
    }

    /// Returns when the lines of the log arrived. `unix_us` converts a time.
    pub fn arrivals(&self, unix_us: impl Fn(Instant) -> i64) -> Vec<Arrival> {
        let arrival = |polls: &[Growth]| {
            let (first, last) = (polls[0], polls[polls.len() - 1]);
            let after_unix_us = first.previous_poll.map(&unix_us);
            Arrival { lines: last.lines, after_unix_us, by_unix_us: unix_us(last.at) }
        };
        self.growth.chunks(self.growth.len() / MAX_ARRIVALS + 1).map(arrival).collect()
    }

    /// Returns how long ago the line with this 1-based number was first seen, or 0.
    pub fn age_ms(&self, line: u64) -> u64 {
        self.first_seen(line).map_or(0, |at| at.elapsed().as_millis() as u64)
    }

    /// Returns when the line with this 1-based number was first seen, if it was.
    pub fn first_seen(&self, line: u64) -> Option<Instant> {
        let first = self.growth.partition_point(|growth| growth.lines < line);
        self.growth.get(first).map(|growth| growth.at)
    }
}

/// Combines the states of all nodes.
pub(super) fn combined(nodes: &[TrackedState]) -> BTreeMap<String, StateSignal> {
    let mut all: BTreeMap<String, StateSignal> = BTreeMap::new();
    for (name, signal) in nodes.iter().flat_map(|node| &node.signals) {
        let total = all.entry(name.clone()).or_default();
        *total =
            StateSignal { count: total.count + signal.count, holds: total.holds.max(signal.holds) };
    }
    all
}

pub(super) fn count_matches(pattern: &Regex, log: &str) -> u64 {
    log.lines().filter(|line| pattern.is_match(line)).count() as u64
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_line_gets_the_time_of_the_first_poll_that_saw_it() {
        let mut tracked = TrackedState::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for (lines, seconds) in [(2, 0), (2, 1), (5, 2)] {
            tracked.note_lines(lines, at(seconds)..at(seconds));
        }
        assert_eq!(
            [2, 3, 5, 6].map(|line| tracked.first_seen(line)),
            [Some(at(0)), Some(at(2)), Some(at(2)), None]
        );
        let arrivals = tracked.arrivals(|at| (at - start).as_secs() as i64);
        let first = Arrival { lines: 2, after_unix_us: None, by_unix_us: 0 };
        assert_eq!(arrivals, [first, Arrival { lines: 5, after_unix_us: Some(1), by_unix_us: 2 }]);
    }
}
