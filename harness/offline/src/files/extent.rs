//! Detects files that could be parts of a single history.

use std::collections::BTreeSet;
use std::path::Path;

use labrys_history::{Format, History, Process};

/// The clients, indices and times that a file covers. Used to decide whether it could be part of a
/// larger history.
pub struct Extent {
    format: Option<Format>,
    /// The path with its digits removed. Rotated logs, and the logs of numbered clients, have the
    /// same pattern.
    pattern: String,
    processes: BTreeSet<Process>,
    indices: (u64, u64),
    /// `None` if the file has no times.
    times_ns: Option<(u64, u64)>,
}

impl Extent {
    /// Returns `None` for an empty history.
    pub fn of(path: &Path, history: &History) -> Option<Extent> {
        let first = history.events().first()?;
        let last = history.events().last()?;
        let clients = history
            .events()
            .iter()
            .map(|event| &event.process)
            .filter(|process| process.is_client());
        Some(Extent {
            format: history.source().format,
            pattern: path.to_string_lossy().replace(|c: char| c.is_ascii_digit(), ""),
            processes: clients.collect::<BTreeSet<_>>().into_iter().cloned().collect(),
            indices: (first.index, last.index),
            times_ns: (history.source().untimed == 0).then_some((first.time_ns, last.time_ns)),
        })
    }

    /// Returns whether the two files could be parts of one history. They must have the same format,
    /// and one of the following must hold:
    ///
    /// - They have no client in common.
    /// - Their ranges of event indices do not overlap.
    /// - Both have times, and their time ranges do not overlap.
    /// - Both have times, and each has a single client. Per-client logs may all use the same client
    ///   number.
    /// - Both have times, and each host may have numbered its clients from 0: the clock was not
    ///   started with the test, or the format is none that a test framework writes for a whole
    ///   test.
    /// - At least one has no times, and their paths differ only in digits, as the paths of rotated
    ///   logs do.
    pub fn can_join(&self, other: &Extent) -> bool {
        const DAY_NS: u64 = 86_400_000_000_000;
        let are_disjoint = |a: (u64, u64), b: (u64, u64)| a.1 <= b.0 || b.1 <= a.0;
        let is_one_client_each = self.processes.len() == 1 && other.processes.len() == 1;
        let look_like_one_recording = match (self.times_ns, other.times_ns) {
            (Some(a), Some(b)) => {
                are_disjoint(a, b)
                    || is_one_client_each
                    || a.0.min(b.0) >= DAY_NS
                    || matches!(self.format, Some(Format::Json | Format::Csv))
            }
            _ => self.pattern == other.pattern,
        };
        if self.format != other.format {
            return false;
        }
        self.processes.is_disjoint(&other.processes)
            || are_disjoint(self.indices, other.indices)
            || look_like_one_recording
    }
}
