//! [`StoredRun`]: what checking needs of the directory of a run of Labrys.

use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use labrys_checker::CheckSpec;
use labrys_checker::verdict::Verdict;
use labrys_stored::{FIRST_VERSION, Format, migrations};
use serde::{Deserialize, Serialize};

use super::FollowUp;
use crate::PartFiles;

/// The directory of a run of Labrys, or of a [`FollowUp`].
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
    /// The file with the verdict.
    pub const VERDICT: &str = "verdict.json";
    /// The file with the [`FollowUp`] that the directory belongs to. It is written when the first
    /// run begins, so that the verdict of that run is never taken for the whole.
    pub const FOLLOW_UP: &str = "internal/follow-up.json";
    /// The directory to which the first run of a [`FollowUp`] moves once it has passed.
    pub const FIRST_RUN: &str = "first-run";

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
        for name in ["internal", "parts", StoredRun::FIRST_RUN, "first-run/internal"] {
            ensure!(
                !path.join(name).is_symlink(),
                "{shown}/{name} is a symbolic link, which no run creates. Remove it"
            );
        }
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

    /// Returns whether the history and the nodes' files are in [`StoredRun::FIRST_RUN`].
    pub fn has_first_run(&self) -> bool {
        self.path.join(StoredRun::FIRST_RUN).join(StoredRun::CONFIG).is_file()
    }

    fn file_of_run(&self, name: &str) -> PathBuf {
        if self.has_first_run() {
            self.path.join(StoredRun::FIRST_RUN).join(name)
        } else {
            self.path.join(name)
        }
    }

    /// Returns the files of the run's finished parts, if it is a long one.
    pub(crate) fn parts(&self) -> Option<PartFiles> {
        Some(PartFiles::of_run(&self.file_of_run(""))).filter(|files| files.count() > 0)
    }

    pub(crate) fn history(&self) -> PathBuf {
        self.file_of_run(StoredRun::HISTORY)
    }

    pub(super) fn spec(&self) -> PathBuf {
        self.file_of_run(StoredRun::SPEC)
    }

    /// Returns the follow-up that the directory belongs to, if any.
    pub fn follow_up(&self) -> Result<Option<FollowUp>> {
        let path = self.path.join(StoredRun::FOLLOW_UP);
        let named = || path.display().to_string();
        let mark = if self.writer()?.schema < migrations::run::FIRST_WITH_MARK {
            let [campaign, verdict] = [StoredRun::CONFIG, StoredRun::VERDICT]
                .map(|name| labrys_stored::read(&self.path.join(name)).unwrap_or_default());
            migrations::run::mark_of_follow_up(&String::from_utf8_lossy(&campaign), &verdict)
                .map(<[u8]>::to_vec)
        } else if path.exists() || self.has_first_run() {
            Some(labrys_stored::read(&path).with_context(named)?)
        } else {
            None
        };
        mark.map(|mark| serde_json::from_slice(&mark).with_context(named)).transpose()
    }

    /// Returns the verdict of the directory, given the one of its history. They differ only for a
    /// [`FollowUp`].
    pub fn verdict_of_whole(&self, of_history: Verdict) -> Result<Verdict> {
        let Some(follow_up) = self.follow_up()? else { return Ok(of_history) };
        let path = self.path.join(StoredRun::VERDICT);
        let stored = if path.exists() { Some(read_verdict(&path)?) } else { None };
        Ok(follow_up.verdict(of_history, stored))
    }

    /// Reads the verdict of the directory. That of a [`FollowUp`] is unknown until it has ended.
    pub fn read_verdict(&self) -> Result<Verdict> {
        let own = self.path.join(StoredRun::VERDICT);
        let path = if own.exists() { own } else { self.file_of_run(StoredRun::VERDICT) };
        self.verdict_of_whole(read_verdict(&path)?)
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

fn read_verdict(path: &Path) -> Result<Verdict> {
    let read = || -> Result<Verdict> { Ok(Format::Verdict.read(&labrys_stored::read(path)?)?) };
    read().with_context(|| path.display().to_string())
}
