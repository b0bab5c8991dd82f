//! Finds the text files that a node may have written.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use walkdir::WalkDir;

use crate::ProcessIdentity;

/// A file is text if it has no zero byte among its first so many, as Git decides it.
const SNIFFED_BYTES: u64 = 8_000;

/// The most entries that are visited below one root. Logs are near the top, but a node may unpack a
/// whole runtime beside them.
const MAX_ENTRIES: usize = 100_000;

/// Where to look for text files, besides among those that the node has open for writing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSearch {
    /// Directories and files. They need not exist.
    pub roots: Vec<PathBuf>,
    /// Directories and files that are left out.
    pub skipped: Vec<PathBuf>,
    /// A directory that was created when the run began.
    pub began_with: Option<PathBuf>,
}

/// A text file that is not empty, and is no program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextFile {
    /// Its length.
    pub bytes: u64,
    /// Whether it is certain that it was changed during the run.
    pub has_changed: bool,
}

impl FileSearch {
    /// Searches this machine. What cannot be read, or vanishes meanwhile, is left out.
    pub(crate) fn run(&self, writers: &[ProcessIdentity]) -> BTreeMap<PathBuf, TextFile> {
        let mut paths = Vec::new();
        for root in &self.roots {
            let entries = WalkDir::new(root)
                .into_iter()
                .filter_entry(|entry| !self.skipped.iter().any(|path| path == entry.path()));
            let files = entries.flatten().take(MAX_ENTRIES);
            paths.extend(files.filter(|it| it.file_type().is_file()).map(|it| it.into_path()));
        }
        // The kernel names an open file by its canonical path.
        let covered = self.roots.iter().chain(&self.skipped);
        let covered: Vec<_> = covered.filter_map(|path| path.canonicalize().ok()).collect();
        let open = writers.iter().flat_map(|process| open_for_writing(process.pid));
        paths.extend(open.filter(|path| !covered.iter().any(|other| path.starts_with(other))));
        let began = self.began_with.as_ref().and_then(|path| path.metadata().ok()?.created().ok());
        let describe = |path: PathBuf| {
            // The answer may be sent as JSON.
            path.to_str()?;
            let file = path.metadata().ok()?;
            let is_program = file.mode() & 0o111 != 0;
            if file.len() == 0 || is_program || !is_text(&path) {
                return None;
            }
            let has_changed =
                began.is_some_and(|began| file.modified().is_ok_and(|at| at >= began));
            Some((path, TextFile { bytes: file.len(), has_changed }))
        };
        paths.into_iter().filter_map(describe).collect()
    }
}

/// Returns the regular files that a process has open for writing, and that have the same path here.
fn open_for_writing(pid: i32) -> Vec<PathBuf> {
    let path_of = |link: PathBuf| {
        // The permissions of the link are the mode of the descriptor (proc_pid_fd(5)).
        if link.symlink_metadata().ok()?.mode() & 0o200 == 0 {
            return None;
        }
        let path = fs::read_link(&link).ok().filter(|path| path.is_absolute())?;
        let named = path.metadata().ok()?;
        let open = link.metadata().ok()?;
        (named.is_file() && (named.dev(), named.ino()) == (open.dev(), open.ino())).then_some(path)
    };
    let links = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    links.filter_map(|entry| path_of(entry.path())).collect()
}

fn is_text(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SNIFFED_BYTES).read_to_end(&mut start));
    read.is_ok() && !start.contains(&0)
}
