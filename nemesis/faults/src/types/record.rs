//! `schedule.jsonl`: the injected faults of a run, one JSON object per line, in the order in which
//! they ended.
//!
//! The harness writes it; reports, statistics and replays read it. A torn last line is ignored. Any
//! other malformed line is an error.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use labrys_stored::read_at_most;
use serde::{Deserialize, Serialize};

use super::evidence::Evidence;
use super::fault::{Fault, Nodes};
use super::schedule::Scheduled;
use crate::lines::{self, FileError};

/// The largest schedule. A fault takes about 1 KiB with its evidence, so this is a day of them.
const MAX_SCHEDULE_BYTES: u64 = 128 << 20;

/// A fault as it was injected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InjectedFault {
    /// Unique in the run.
    pub id: u64,
    /// The planned fault; `None` if a program or a check has begun it.
    pub planned: Option<Scheduled>,
    /// The fault, with its target resolved to nodes or links.
    pub resolved: Fault<Nodes>,
    /// When its first step and its last were due, in milliseconds since the start of the run. The
    /// steps themselves take time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due_ms: Option<(u64, u64)>,
    /// When it was verified to be applied, in milliseconds since the start of the run; `None` if
    /// never.
    pub applied_at_ms: Option<u64>,
    /// When it was verified to be undone; `None` if never.
    pub undone_at_ms: Option<u64>,
    /// Whether it affected the system under test.
    pub took_effect: bool,
    /// Its observations.
    pub evidence: Evidence,
    /// Its error messages.
    pub errors: Vec<String>,
}

/// Appends to a `schedule.jsonl`, without buffering.
#[derive(Debug)]
pub struct ScheduleWriter {
    path: PathBuf,
    file: File,
}

impl ScheduleWriter {
    /// Opens or creates the file.
    pub fn open(path: &Path) -> Result<ScheduleWriter, FileError> {
        let file = OpenOptions::new().create(true).append(true).open(path);
        let file = file.map_err(|error| FileError::new(path, error))?;
        Ok(ScheduleWriter { path: path.to_owned(), file })
    }

    /// Writes one fault.
    pub fn append(&mut self, fault: &InjectedFault) -> Result<(), FileError> {
        let written = lines::render(fault).and_then(|line| self.file.write_all(line.as_bytes()));
        written.map_err(|error| FileError::new(&self.path, error))
    }
}

/// Reads a `schedule.jsonl`.
///
/// # Errors
/// The file is unreadable, or a complete line is malformed.
pub fn read_schedule(path: &Path) -> Result<Vec<InjectedFault>, FileError> {
    let content =
        read_at_most(path, MAX_SCHEDULE_BYTES).map_err(|error| FileError::new(path, error))?;
    lines::parse_whole(path, &content)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(id: u64) -> InjectedFault {
        InjectedFault {
            id,
            planned: None,
            due_ms: None,
            resolved: Fault::Kill { target: vec!["n1".to_owned()] },
            applied_at_ms: Some(1_000),
            undone_at_ms: None,
            took_effect: true,
            evidence: Evidence::default(),
            errors: vec!["n1: undo: no such \"file\"\nor directory".to_owned()],
        }
    }

    #[test]
    fn a_schedule_is_read_back_without_a_torn_last_line() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("schedule.jsonl");
        ScheduleWriter::open(&path).unwrap().append(&fault(0)).unwrap();
        ScheduleWriter::open(&path).unwrap().append(&fault(1)).unwrap();
        assert_eq!(read_schedule(&path).unwrap(), [fault(0), fault(1)]);
        // Simulate a torn write.
        let whole = std::fs::read(&path).unwrap();
        std::fs::write(&path, &whole[..whole.len() - 1]).unwrap();
        assert_eq!(read_schedule(&path).unwrap(), [fault(0)]);
    }
}
