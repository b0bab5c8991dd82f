//! [`Histories`]: the files in which tests record operations of their own.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use labrys_config::run_directory::RunDirectory;
use labrys_run::under_test::MAX_HISTORY_BYTES;

/// A directory to whose files the recorders append. They keep them open from one test to the next.
pub(super) struct Histories {
    path: PathBuf,
    /// How much of each file has been taken.
    taken_bytes: BTreeMap<PathBuf, u64>,
    copies: usize,
}

/// What has been recorded since the last look.
#[derive(Default)]
pub(super) struct Taken {
    /// A file for each history.
    pub files: Vec<PathBuf>,
    /// Whether one was left out, because it is larger than [`MAX_HISTORY_BYTES`].
    pub has_excess: bool,
}

impl Histories {
    pub fn create(run: &RunDirectory) -> Result<Histories> {
        let path = run.nodes().join("clients").join("histories");
        fs::create_dir_all(&path).with_context(|| path.display().to_string())?;
        Ok(Histories { path, taken_bytes: BTreeMap::new(), copies: 0 })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Copies the lines that were added since the last call into files beside the directory.
    pub fn take(&mut self) -> Result<Taken> {
        let mut taken = Taken::default();
        for entry in fs::read_dir(&self.path)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "jsonl") {
                self.taken_bytes.entry(path).or_default();
            }
        }
        for (path, taken_bytes) in &mut self.taken_bytes {
            let mut file = File::open(path)?;
            let size_bytes = file.metadata()?.len();
            if size_bytes.saturating_sub(*taken_bytes) > MAX_HISTORY_BYTES {
                taken.has_excess = true;
                *taken_bytes = size_bytes;
                continue;
            }
            let mut lines = Vec::new();
            file.seek(SeekFrom::Start(*taken_bytes))?;
            *taken_bytes += file.read_to_end(&mut lines)? as u64;
            if lines.is_empty() {
                continue;
            }
            for part in labrys_history::split_parts(lines) {
                self.copies += 1;
                let copy = self.path.with_file_name(format!("history-{}.jsonl", self.copies));
                fs::write(&copy, part).with_context(|| copy.display().to_string())?;
                taken.files.push(copy);
            }
        }
        Ok(taken)
    }

    /// Removes the recorders' own files, of which there are copies.
    pub fn remove(&self) -> Result<()> {
        fs::remove_dir_all(&self.path).with_context(|| self.path.display().to_string())
    }
}
