//! Measures what a node holds of its machine.

use std::path::Path;

use serde::{Deserialize, Serialize};
use walkdir::WalkDir;

use crate::proc;
use crate::process::ProcessIdentity;

/// The most entries of a data directory that are measured. Each may take a request to a disk that
/// the node needs too.
const MAX_ENTRIES: usize = 10_000;

/// What the processes of a node use together, and the size of its data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "self-explanatory")]
pub struct Usage {
    /// The resident memory that no file backs. Mapped files would count as they are read.
    pub memory_bytes: u64,
    pub open_files: u64,
    pub threads: u64,
    /// `None` if it has too many files to measure.
    pub data_bytes: Option<u64>,
}

impl Usage {
    /// Measures on this machine. Returns `None` if one of `processes` has just ended, because the
    /// sums would then be too low.
    pub(crate) fn of(processes: &[ProcessIdentity], data: &Path) -> Option<Usage> {
        let mut usage = Usage::default();
        for ProcessIdentity { pid, .. } in processes {
            let status = proc::status(*pid)?;
            usage.memory_bytes += (status.rssanon? + status.rssshmem.unwrap_or(0)) << 10;
            usage.threads += status.threads;
            let files = std::fs::read_dir(format!("/proc/{pid}/fd"));
            // Only root may list those of a process that has changed its user.
            usage.open_files += files.map_or(0, Iterator::count) as u64;
        }
        Some(Usage { data_bytes: size_bytes(data), ..usage })
    }
}

fn size_bytes(directory: &Path) -> Option<u64> {
    let mut entries = WalkDir::new(directory).into_iter().flatten();
    let files = entries.by_ref().take(MAX_ENTRIES).filter(|entry| entry.file_type().is_file());
    let size_bytes = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
    crate::data_survey::reads::collect(directory);
    entries.next().is_none().then_some(size_bytes)
}
