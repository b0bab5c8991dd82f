//! [`StoredRun`]: what checking needs of the directory of a run of Labrys.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use labrys_checker::CheckSpec;

/// The directory of a run of Labrys.
#[derive(Clone)]
pub struct StoredRun {
    path: PathBuf,
}

impl StoredRun {
    /// The file with the options of the run, by which the directory is recognized.
    pub const CONFIG: &str = "test.toml";
    /// The file with the history.
    pub const HISTORY: &str = "history.jsonl";
    /// The file with the `CheckSpec`.
    pub const SPEC: &str = "internal/check.json";

    /// Returns the run in `directory`, if there is one.
    pub fn at(directory: &Path) -> Result<Option<StoredRun>> {
        if !directory.join(StoredRun::CONFIG).is_file() {
            return Ok(None);
        }
        let shown = directory.display();
        let path = directory.canonicalize().with_context(|| shown.to_string())?;
        ensure!(
            !path.join("internal").is_symlink(),
            "{shown}/internal is a symbolic link, which no run creates. Remove it"
        );
        Ok(Some(StoredRun { path }))
    }

    pub(super) fn history(&self) -> PathBuf {
        self.path.join(StoredRun::HISTORY)
    }

    pub(super) fn spec(&self) -> PathBuf {
        self.path.join(StoredRun::SPEC)
    }

    /// Reads what the run must satisfy.
    pub fn read_spec(&self) -> Result<CheckSpec> {
        let path = self.spec();
        ensure!(
            path.is_file(),
            "{} is missing, so it is unknown what the run must satisfy. Copy the history \
             elsewhere to check it by itself",
            path.display()
        );
        let read = || -> Result<CheckSpec> { Ok(serde_json::from_slice(&std::fs::read(&path)?)?) };
        read().with_context(|| path.display().to_string())
    }
}
