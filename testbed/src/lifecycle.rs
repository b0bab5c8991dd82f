//! What a host notes of its daemon, so that an end that nobody intended is told from the nemesis's kill.
//!
//! Two files in the node's directory. `daemon.json` holds the identity of the daemon started last. `lifecycle.jsonl` gets a
//! line for each start, for each deadly signal *before* it is sent, and for each end, from whichever process did it: the
//! harness and the nemesis share the host. Neither is ever rewritten by a reader.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use labrys_nemesis::{Host, HostError, ProcessIdentity, Signal};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::process::system_signal;
use crate::supervisor::ORPHANS_FILE;

/// One line of `lifecycle.jsonl`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(crate) enum LifecycleEvent {
    Start {
        #[serde(flatten)]
        process: ProcessIdentity,
        unix_ms: u64,
    },
    /// A signal that ends it is about to be sent.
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

/// How a daemon ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DaemonExit {
    /// Who it was.
    pub process: ProcessIdentity,
    /// Its exit status, if it ended by itself.
    pub exit_code: Option<i32>,
    /// The signal that killed it.
    pub killed_by: Option<i32>,
    /// Whether somebody sent it a signal to that purpose through the [`Host`] before, and it ended accordingly: by that
    /// signal, or with 0. A panic on the way down is not expected.
    pub expected: bool,
    /// Whether it was asked to end (SIGTERM), whatever its exit code is.
    pub was_asked: bool,
    /// When that was noticed, in milliseconds since 1970.
    pub unix_ms: u64,
}

impl DaemonExit {
    /// `exit code 101`, `signal 6`.
    pub fn status(&self) -> String {
        match (self.exit_code, self.killed_by) {
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) => format!("signal {signal}"),
            (None, None) => "unknown".to_owned(),
        }
    }
}

/// Files of a host in its directory: who the daemon is, and what became of all that it has had.
pub(crate) const DAEMON: &str = "daemon.json";
/// The log of a node's daemon starts, signals and exits, in its directory.
pub const LIFECYCLE: &str = "lifecycle.jsonl";

/// The ends of all daemons that `host` has had, in the order in which they were noticed, those of orphans last.
pub fn exits(host: &dyn Host, directory: &Path) -> Result<Vec<DaemonExit>, HostError> {
    let events = lines_of::<LifecycleEvent>(host, &directory.join(LIFECYCLE))?;
    Ok(exits_in(&events, &lines_of::<LifecycleEvent>(host, Path::new(ORPHANS_FILE))?))
}

fn exits_in(events: &[LifecycleEvent], orphans: &[LifecycleEvent]) -> Vec<DaemonExit> {
    let was_started = |who: ProcessIdentity| {
        events.iter().any(|event| matches!(event, LifecycleEvent::Start { process, .. } if *process == who))
    };
    let signals_to = |who: ProcessIdentity| {
        events.iter().filter_map(move |event| match event {
            LifecycleEvent::Signal { process, signal, .. } if *process == who => Some(*signal),
            _ => None,
        })
    };
    let mut exits: Vec<DaemonExit> = Vec::new();
    for event in events.iter().chain(orphans) {
        let LifecycleEvent::Exit { process, exit_code, killed_by, unix_ms } = *event else { continue };
        if !was_started(process) || exits.iter().any(|known| known.process == process) {
            continue;
        }
        // Nobody saw how it ended if whoever had started it died before it: then it has done as it was told.
        let is_unseen = exit_code.is_none() && killed_by.is_none();
        let has_ended = |signal: Signal| {
            exit_code == Some(0) || killed_by == Some(system_signal(signal).as_raw()) || is_unseen
        };
        exits.push(DaemonExit {
            process,
            exit_code,
            killed_by,
            expected: signals_to(process).any(has_ended),
            was_asked: signals_to(process).any(|signal| signal == Signal::Terminate),
            unix_ms,
        });
    }
    exits
}

/// For people who compare the notes with a log, and for ends soon after a fault.
pub(crate) fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The content of a file; empty if there is none.
pub fn read_if_present(host: &dyn Host, path: &Path) -> Result<Vec<u8>, HostError> {
    match host.read_file(path) {
        Err(HostError::File { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
            Ok(Vec::new())
        }
        other => other,
    }
}

/// The lines of a file, if it is there.
pub fn lines_of<T: DeserializeOwned>(host: &dyn Host, path: &Path) -> Result<Vec<T>, HostError> {
    Ok(lines(&read_if_present(host, path)?))
}

/// The lines that can be understood: the last one may be on its way, and a later version may write others.
fn lines<T: DeserializeOwned>(content: &[u8]) -> Vec<T> {
    content.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: ProcessIdentity = ProcessIdentity { pid: 10, start_ticks: 100 };
    const SECOND: ProcessIdentity = ProcessIdentity { pid: 10, start_ticks: 200 };

    fn start(process: ProcessIdentity) -> LifecycleEvent {
        LifecycleEvent::Start { process, unix_ms: 0 }
    }

    fn exit(process: ProcessIdentity, exit_code: Option<i32>, killed_by: Option<i32>) -> LifecycleEvent {
        LifecycleEvent::Exit { process, exit_code, killed_by, unix_ms: 0 }
    }

    #[test]
    fn an_exit_is_expected_only_if_that_process_was_signalled() {
        let killed = LifecycleEvent::Signal { process: FIRST, signal: Signal::Kill, unix_ms: 0 };
        let events =
            [start(FIRST), killed, exit(FIRST, None, Some(9)), start(SECOND), exit(SECOND, Some(101), None)];
        let exits = exits_in(&events, &[]);
        assert_eq!(exits.iter().map(|exit| exit.expected).collect::<Vec<_>>(), [true, false]);
        assert_eq!(exits[1].status(), "exit code 101");
    }

    #[test]
    fn a_panic_during_the_shutdown_of_a_daemon_is_not_an_expected_exit() {
        let signalled = || LifecycleEvent::Signal { process: FIRST, signal: Signal::Terminate, unix_ms: 0 };
        let expected = |exit_code, killed_by| {
            exits_in(&[start(FIRST), signalled(), exit(FIRST, exit_code, killed_by)], &[])[0].expected
        };
        assert!(expected(Some(0), None) && expected(None, Some(15)));
        assert!(!expected(Some(101), None) && !expected(None, Some(6)));
    }

    #[test]
    fn an_exit_that_was_not_observed_is_expected_if_the_process_was_told_to_end() {
        let signalled = LifecycleEvent::Signal { process: FIRST, signal: Signal::Kill, unix_ms: 0 };
        let exits = exits_in(&[start(FIRST), signalled, exit(FIRST, None, None)], &[]);
        assert!(exits[0].expected);
        assert!(!exits_in(&[start(FIRST), exit(FIRST, None, None)], &[])[0].expected);
    }

    #[test]
    fn the_exit_of_an_orphan_counts_if_it_was_our_daemon_and_no_other_exit_is_recorded() {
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
