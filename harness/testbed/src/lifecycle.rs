//! Records the starts, signals and exits of a node's daemon, to distinguish a crash from a kill by
//! the nemesis.
//!
//! `daemon.json` in the node's directory identifies the most recent daemon. `lifecycle.jsonl` gets
//! a line for each start, for each fatal signal (SIGKILL or SIGTERM) *before* it is sent, and for
//! each exit. The harness and the nemesis both start and signal daemons, so both append to this
//! file.

use std::collections::HashMap;
use std::ops::Range;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use labrys_host::{Host, HostError, ProcessIdentity, Signal};
use labrys_simulator::control::{Request, request};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::process::system_signal;

/// Where the run's init process logs the exits of orphaned processes. If the nemesis started a
/// daemon and then died, only init can see that daemon's exit status.
pub const ORPHANS_FILE: &str = "/run/labrys-orphans.jsonl";

/// One line of `lifecycle.jsonl`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(crate) enum LifecycleEvent {
    Start {
        #[serde(flatten)]
        process: ProcessIdentity,
        unix_ms: u64,
        /// The length of the node's log before this process wrote to it.
        #[serde(default)]
        log_bytes: u64,
    },
    /// A fatal signal is about to be sent.
    Signal {
        #[serde(flatten)]
        process: ProcessIdentity,
        signal: Signal,
        unix_ms: u64,
    },
    Exit {
        #[serde(flatten)]
        process: ProcessIdentity,
        exit_code: Option<i32>,
        killed_by: Option<i32>,
        unix_ms: u64,
    },
}

/// The exit of a daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DaemonExit {
    /// The process that exited.
    pub process: ProcessIdentity,
    /// Its exit code, unless a signal killed it.
    pub exit_code: Option<i32>,
    /// The signal that killed it.
    pub killed_by: Option<i32>,
    /// Whether it was sent a fatal signal through the [`Host`], and then died of that signal,
    /// exited with 0, or exited with an unknown status. A panic during shutdown therefore counts as
    /// unexpected.
    pub expected: bool,
    /// Whether it was sent SIGTERM, regardless of how it exited.
    pub got_sigterm: bool,
    /// When the exit was observed, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The bytes of the node's log that were written between this process's start and the next
    /// one's.
    pub log_range: Range<u64>,
}

impl DaemonExit {
    /// Returns the part of the node's `log` that this process wrote.
    pub fn own_part<'a>(&self, log: &'a [u8]) -> &'a [u8] {
        let clamp =
            |offset: u64| usize::try_from(offset).map_or(log.len(), |offset| offset.min(log.len()));
        log.get(clamp(self.log_range.start)..clamp(self.log_range.end)).unwrap_or_default()
    }

    /// Formats the status, e.g. `exit code 101` or `signal 6`.
    pub fn status(&self) -> String {
        match (self.exit_code, self.killed_by) {
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) => format!("signal {signal}"),
            (None, None) => "unknown".to_owned(),
        }
    }
}

/// The identity of a node's most recent daemon, in its directory.
pub(crate) const DAEMON: &str = labrys_host::DAEMON_FILE;
/// The log of a node's daemon starts, signals and exits, in its directory.
pub const LIFECYCLE: &str = "lifecycle.jsonl";

/// Returns the exits of all of a host's daemons in the order in which they were observed. Exits
/// that only init observed come last.
pub fn exits(host: &dyn Host, directory: &Path) -> Result<Vec<DaemonExit>, HostError> {
    let events = || lines_of::<LifecycleEvent>(host, &directory.join(LIFECYCLE));
    // The events are read last, so that they include the signal that led to an orphan's exit.
    let orphans = if host.is_supervised() {
        exits_seen_by_supervisor(&events()?)
    } else {
        lines_of(host, Path::new(ORPHANS_FILE))?
    };
    Ok(exits_in(&events()?, &orphans))
}

/// Returns each of a host's daemons, with the time of its start in milliseconds since the Unix
/// epoch, oldest first.
pub fn starts(host: &dyn Host, directory: &Path) -> Result<Vec<(ProcessIdentity, u64)>, HostError> {
    let events = lines_of::<LifecycleEvent>(host, &directory.join(LIFECYCLE))?;
    let start = |event| match event {
        LifecycleEvent::Start { process, unix_ms, .. } => Some((process, unix_ms)),
        LifecycleEvent::Signal { .. } | LifecycleEvent::Exit { .. } => None,
    };
    Ok(events.into_iter().filter_map(start).collect())
}

/// How much of the files behind [`exits`] and [`starts`] has been seen on real nodes.
#[derive(Clone, Copy, Default)]
pub struct Position([u64; 2]);

impl Position {
    /// Moves to the end of the files, and returns whether they have grown.
    pub fn advance(&mut self, host: &dyn Host, directory: &Path) -> Result<bool, HostError> {
        let before = self.0;
        for (offset, path) in
            self.0.iter_mut().zip([directory.join(LIFECYCLE), ORPHANS_FILE.into()])
        {
            *offset += empty_if_missing(host.read_file_from(&path, *offset))?.len() as u64;
        }
        Ok(self.0 != before)
    }
}

/// Returns the exits that `events` lack. In a simulated run, the simulator reaps orphans in place
/// of init.
fn exits_seen_by_supervisor(events: &[LifecycleEvent]) -> Vec<LifecycleEvent> {
    let mut unfinished = Vec::new();
    for event in events {
        match event {
            LifecycleEvent::Start { process, .. } => unfinished.push(*process),
            LifecycleEvent::Exit { process, .. } => unfinished.retain(|other| other != process),
            LifecycleEvent::Signal { .. } => {}
        }
    }
    unfinished.into_iter().filter_map(exit_seen_by_supervisor).collect()
}

fn exit_seen_by_supervisor(process: ProcessIdentity) -> Option<LifecycleEvent> {
    let code = i32::try_from(request(&Request::ExitOf(process.pid)).ok()?).ok()?;
    let (exit_code, killed_by) =
        if code > 128 { (None, Some(code - 128)) } else { (Some(code), None) };
    Some(LifecycleEvent::Exit { process, exit_code, killed_by, unix_ms: unix_ms() })
}

fn exits_in(events: &[LifecycleEvent], orphans: &[LifecycleEvent]) -> Vec<DaemonExit> {
    let mut log_ranges: HashMap<ProcessIdentity, Range<u64>> = HashMap::new();
    let mut signals: HashMap<ProcessIdentity, Vec<Signal>> = HashMap::new();
    let mut next_start = u64::MAX;
    for event in events.iter().rev() {
        match *event {
            LifecycleEvent::Start { process, log_bytes, .. } => {
                log_ranges.insert(process, log_bytes..next_start);
                next_start = log_bytes;
            }
            LifecycleEvent::Signal { process, signal, .. } => {
                signals.entry(process).or_default().push(signal);
            }
            LifecycleEvent::Exit { .. } => {}
        }
    }
    let signals_to = |process| signals.get(&process).into_iter().flatten().copied();
    let mut exits: Vec<DaemonExit> = Vec::new();
    for event in events.iter().chain(orphans) {
        let LifecycleEvent::Exit { process, exit_code, killed_by, unix_ms } = *event else {
            continue;
        };
        // An exit may have been seen twice.
        let Some(log_range) = log_ranges.remove(&process) else { continue };
        // The status is unknown if the parent died first. Assume that the signal worked.
        let is_unseen = exit_code.is_none() && killed_by.is_none();
        let was_caused_by = |signal: Signal| {
            exit_code == Some(0) || killed_by == Some(system_signal(signal).as_raw()) || is_unseen
        };
        exits.push(DaemonExit {
            process,
            exit_code,
            killed_by,
            expected: signals_to(process).any(was_caused_by),
            got_sigterm: signals_to(process).any(|signal| signal == Signal::Terminate),
            unix_ms,
            log_range,
        });
    }
    exits
}

/// Returns the wall-clock time, for correlating events with logs and faults.
pub(crate) fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Reads a file. A missing file reads as empty.
pub fn read_if_present(host: &dyn Host, path: &Path) -> Result<Vec<u8>, HostError> {
    empty_if_missing(host.read_file(path))
}

fn empty_if_missing(read: Result<Vec<u8>, HostError>) -> Result<Vec<u8>, HostError> {
    match read {
        Err(HostError::File { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
            Ok(Vec::new())
        }
        other => other,
    }
}

/// Parses a JSON Lines file. A missing file has no lines.
pub fn lines_of<T: DeserializeOwned>(host: &dyn Host, path: &Path) -> Result<Vec<T>, HostError> {
    Ok(lines(&read_if_present(host, path)?))
}

/// Skips lines that do not parse: the last one may still be being written.
fn lines<T: DeserializeOwned>(content: &[u8]) -> Vec<T> {
    content
        .split(|byte| *byte == b'\n')
        .filter_map(|line| serde_json::from_slice(line).ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: ProcessIdentity = ProcessIdentity { pid: 10, start_ticks: 100 };
    const SECOND: ProcessIdentity = ProcessIdentity { pid: 10, start_ticks: 200 };

    fn start(process: ProcessIdentity) -> LifecycleEvent {
        LifecycleEvent::Start { process, unix_ms: 0, log_bytes: 0 }
    }

    fn exit(
        process: ProcessIdentity,
        exit_code: Option<i32>,
        killed_by: Option<i32>,
    ) -> LifecycleEvent {
        LifecycleEvent::Exit { process, exit_code, killed_by, unix_ms: 0 }
    }

    #[test]
    fn an_exit_is_expected_only_if_that_process_was_signalled() {
        let killed = LifecycleEvent::Signal { process: FIRST, signal: Signal::Kill, unix_ms: 0 };
        let events = [
            start(FIRST),
            killed,
            exit(FIRST, None, Some(9)),
            start(SECOND),
            exit(SECOND, Some(101), None),
        ];
        let exits = exits_in(&events, &[]);
        assert_eq!(exits.iter().map(|exit| exit.expected).collect::<Vec<_>>(), [true, false]);
        assert_eq!(exits[1].status(), "exit code 101");
    }

    #[test]
    fn a_panic_during_shutdown_is_unexpected() {
        let signalled =
            || LifecycleEvent::Signal { process: FIRST, signal: Signal::Terminate, unix_ms: 0 };
        let expected = |exit_code, killed_by| {
            exits_in(&[start(FIRST), signalled(), exit(FIRST, exit_code, killed_by)], &[])[0]
                .expected
        };
        assert!(expected(Some(0), None) && expected(None, Some(15)));
        assert!(!expected(Some(101), None) && !expected(None, Some(6)));
    }

    #[test]
    fn an_unobserved_exit_is_expected_after_a_signal() {
        let signalled = LifecycleEvent::Signal { process: FIRST, signal: Signal::Kill, unix_ms: 0 };
        let exits = exits_in(&[start(FIRST), signalled, exit(FIRST, None, None)], &[]);
        assert!(exits[0].expected);
        assert!(!exits_in(&[start(FIRST), exit(FIRST, None, None)], &[])[0].expected);
    }

    #[test]
    fn orphan_exits_count_only_for_known_daemons_and_only_once() {
        let orphan = |start_ticks| exit(ProcessIdentity { pid: 10, start_ticks }, None, Some(6));
        let exits = exits_in(
            &[start(FIRST), exit(FIRST, Some(0), None), start(SECOND)],
            &[orphan(100), orphan(200), orphan(300)],
        );
        assert_eq!(exits.len(), 2);
        assert_eq!((exits[1].process, exits[1].status()), (SECOND, "signal 6".to_owned()));
    }

    #[test]
    fn a_torn_line_is_skipped() {
        let mut text = serde_json::to_vec(&exit(FIRST, Some(3), None)).expect("serialises");
        text.extend_from_slice(b"\n{\"event\":\"ex");
        assert_eq!(lines::<LifecycleEvent>(&text).len(), 1);
    }
}
