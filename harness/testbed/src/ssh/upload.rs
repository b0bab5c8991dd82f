//! [`Upload`]: the files of the system under test that remote machines need.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use walkdir::{DirEntry, WalkDir};

/// Size limit of the uploaded directory, which holds the system description (`system.toml`). A larger directory probably contains
/// unrelated files.
const MAX_MIB: u64 = 64;

/// The files to upload to remote machines.
#[derive(Clone, Copy, Debug, Default)]
pub struct Upload<'a> {
    /// The program that the nodes run. `None` if it is already installed on the machines.
    pub program: Option<&'a Path>,
    /// A directory whose files the nodes use.
    pub directory: Option<&'a Path>,
}

pub(super) struct UploadFile {
    /// Relative to the directory.
    pub path: PathBuf,
    pub content: Vec<u8>,
    pub is_executable: bool,
}

/// Reads all files below `directory`, skipping hidden files and directories. Symlinks to directories are not followed,
/// because they may form a cycle.
pub(super) fn files_below(directory: &Path) -> Result<Vec<UploadFile>> {
    let is_hidden = |entry: &DirEntry| entry.file_name().to_string_lossy().starts_with('.');
    let is_sent = |entry: &DirEntry| entry.depth() == 0 || !is_hidden(entry);
    let mut files = Vec::new();
    let mut left_bytes = MAX_MIB << 20;
    for entry in WalkDir::new(directory).into_iter().filter_entry(is_sent) {
        let path = entry?.into_path();
        if path.is_file() {
            files.push(read(directory, &path, &mut left_bytes)?);
        }
    }
    Ok(files)
}

fn read(directory: &Path, path: &Path, left_bytes: &mut u64) -> Result<UploadFile> {
    use std::os::unix::fs::PermissionsExt;
    let path_text = || path.display().to_string();
    let metadata = std::fs::metadata(path).with_context(path_text)?;
    *left_bytes = left_bytes.checked_sub(metadata.len()).with_context(|| {
        format!(
            "{} has more than {MAX_MIB} MiB. The whole directory of a system description is uploaded to remote machines. Put \
             system.toml into a directory with only the files that it uses",
            directory.display()
        )
    })?;
    let is_executable = metadata.permissions().mode() & 0o111 != 0;
    let content = std::fs::read(path).with_context(path_text)?;
    let relative = path.strip_prefix(directory).unwrap_or(path).to_owned();
    Ok(UploadFile { path: relative, content, is_executable })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn hidden_files_are_not_uploaded() {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, mode: u32| {
            let path = directory.path().join(name);
            std::fs::create_dir_all(path.parent().expect("a directory")).expect("made");
            std::fs::write(&path, name).expect("written");
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).expect("set");
        };
        for (name, mode) in [("run.sh", 0o755), ("lib/a.py", 0o644), (".git/x", 0o644), ("lib/.b", 0o644)] {
            write(name, mode);
        }
        std::os::unix::fs::symlink(directory.path(), directory.path().join("circle")).expect("a link");
        let mut files = files_below(directory.path()).expect("read");
        files.sort_by(|one, other| one.path.cmp(&other.path));
        let seen: Vec<_> = files
            .iter()
            .map(|file| (file.path.display().to_string(), file.content.len(), file.is_executable))
            .collect();
        assert_eq!(seen, [("lib/a.py".to_owned(), 8, false), ("run.sh".to_owned(), 6, true)]);
    }

    #[test]
    fn an_oversized_directory_is_rejected() {
        let directory = tempfile::tempdir().expect("a directory");
        let large = std::fs::File::create(directory.path().join("large")).expect("a file");
        large.set_len((MAX_MIB << 20) + 1).expect("a sparse file");
        let problem = files_below(directory.path()).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(problem.contains("has more than 64 MiB"), "{problem}");
    }
}
