//! [`StoredRun`]: what checking needs of the directory of a run of Labrys.

use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use labrys_checker::CheckSpec;
use labrys_stored::{FIRST_VERSION, Format};
use serde::{Deserialize, Serialize};

/// The directory of a run of Labrys.
#[derive(Clone)]
pub struct StoredRun {
    path: PathBuf,
}

/// What has written a run: the content of [`StoredRun::WRITER`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Writer {
    /// The version of the run directory's format.
    schema: u32,
    labrys_version: String,
}

impl Writer {
    /// Returns this Labrys.
    pub fn current() -> Writer {
        let labrys_version = env!("CARGO_PKG_VERSION").to_owned();
        Writer { schema: Format::Run.version(), labrys_version }
    }

    /// Returns the writer of the runs that do not name one.
    pub fn first() -> Writer {
        Writer { schema: FIRST_VERSION, labrys_version: "0.1.0".to_owned() }
    }
}

impl fmt::Display for Writer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Labrys {} with run format {}", self.labrys_version, self.schema)
    }
}

impl StoredRun {
    /// The file with the options of the run, by which the directory is recognized.
    pub const CONFIG: &str = "test.toml";
    /// The file with the history.
    pub const HISTORY: &str = "history.jsonl";
    /// The file with the `CheckSpec`.
    pub const SPEC: &str = "internal/check.json";
    /// The file with the [`Writer`].
    pub const WRITER: &str = "internal/version.json";

    /// Returns the run in `directory`, if there is one.
    ///
    /// # Errors
    /// A newer Labrys has written it, or it is not safe to read.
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
        let run = StoredRun { path };
        run.writer()?;
        Ok(Some(run))
    }

    /// Returns what has written the run.
    pub fn writer(&self) -> Result<Writer> {
        let path = self.path.join(StoredRun::WRITER);
        if !path.is_file() {
            return Ok(Writer::first());
        }
        let read = || -> Result<Writer> { Ok(Format::Run.read(&labrys_stored::read(&path)?)?) };
        read().with_context(|| path.display().to_string())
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
        let read =
            || -> Result<CheckSpec> { Ok(serde_json::from_slice(&labrys_stored::read(&path)?)?) };
        read().with_context(|| path.display().to_string())
    }
}
