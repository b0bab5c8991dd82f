//! The file of a ledger: JSON Lines in `OUT/.NAME.CHECKSUM.jsonl`, readable after a crash at any
//! byte.
//!
//! The checksum covers the options and the files under test, so that no result of another system is
//! resumed. A run is known by its name, because `OUT` may be restored on another machine. The file
//! is not trusted.

use std::fs::{self, File, TryLockError};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use labrys_config::TestOptions;
use labrys_config::date::TOMORROW;
use labrys_config::error::usage;
use labrys_faults::lines::{render, whole_bytes};
use labrys_recorded::result::RunResult;
use labrys_run::runner::configure;
use labrys_seed::Seed;
use labrys_stored::migrations::campaign::{EARLIER_PREFIXES, with_earlier_prefix};
use labrys_stored::{FIRST_VERSION, Format};
use serde::{Deserialize, Serialize};

use super::salvage::Attempt;
use super::{FIRST_WITH_DEFAULT_RUNS, Subject};

#[derive(Clone, Debug, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Entry {
    /// The version of the lines that follow. A series that a later Labrys resumes has several.
    Schema(u32),
    /// A series starts. Any earlier entries belong to an abandoned series.
    Series {
        seed: u64,
    },
    Began(Attempt),
    Ended {
        campaign: String,
        result: Box<RunResult>,
        spent: Duration,
    },
    /// A run could not finish because machines were unavailable. This result stands until a resumed
    /// series retries the seed.
    Prevented {
        campaign: String,
        result: Box<RunResult>,
    },
    /// The series has ended, and only some machines remain to be cleaned.
    Finished,
}

impl Entry {
    /// Returns the entry's campaign and run directory.
    fn place(&mut self) -> Option<(&str, Option<&mut PathBuf>)> {
        match self {
            Entry::Schema(_) | Entry::Series { .. } | Entry::Finished => None,
            Entry::Began(Attempt { campaign, directory, .. }) => Some((campaign, Some(directory))),
            Entry::Ended { campaign, result, .. } | Entry::Prevented { campaign, result } => {
                Some((campaign, result.run_directory.as_mut()))
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct LedgerFile {
    pub path: PathBuf,
    /// `None` if an identical command is running, and has the lock.
    file: Option<File>,
    /// The end of the last complete line.
    end_bytes: u64,
    /// Lines that could not be written yet, because the disk was full.
    unwritten: Vec<u8>,
}

impl LedgerFile {
    /// Opens the file of `subject`. If an earlier version has begun it, `subject` gets the
    /// campaigns with which it began.
    pub fn open(out: &Path, subject: &mut Subject<'_>) -> Result<(LedgerFile, Vec<Entry>)> {
        let mut path = path_of(out, subject, subject.campaigns.values().map(TestOptions::to_toml))?;
        if subject.resume {
            // A campaign that only this version accepts cannot have been begun by another.
            let earlier = begun_earlier(out, subject).ok().flatten();
            if let Some(earlier) = earlier.filter(|earlier| *earlier == path || !path.exists()) {
                path = earlier;
                subject.campaigns.clone_from(&subject.earlier_campaigns);
                for options in subject.campaigns.values_mut() {
                    options.swarm.get_or_insert(false);
                    options.date.get_or_insert_with(|| TOMORROW.to_owned());
                }
            } else if !path.exists() {
                refuse_other_series(out, &format!(".{}.", subject.name))?;
            }
        }
        let named = || path.display().to_string();
        ensure!(
            !fs::symlink_metadata(&path).is_ok_and(|metadata| !metadata.is_file()),
            "{} is not a regular file. Remove it",
            named()
        );
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .with_context(named)?;
        let mut content = Vec::new();
        let file = match file.try_lock() {
            Err(TryLockError::WouldBlock) if subject.resume => {
                bail!(usage(anyhow!("--resume: that command is still running")))
            }
            Err(TryLockError::WouldBlock) => None,
            // Some file systems have no locks.
            Ok(()) | Err(TryLockError::Error(_)) => {
                content = labrys_stored::read(&path).map_err(|error| refusal(&path, &error))?;
                Some(file)
            }
        };
        content.truncate(whole_bytes(&content));
        let Content { mut entries, version, .. } =
            parse(&content).map_err(|error| refusal(&path, &error))?;
        for entry in &mut entries {
            locate(entry, out, subject).map_err(|error| refusal(&path, &error))?;
        }
        let mut unwritten = Vec::new();
        if version != Format::Progress.version() {
            unwritten.extend(render(&Entry::Schema(Format::Progress.version()))?.bytes());
        }
        Ok((LedgerFile { path, file, end_bytes: content.len() as u64, unwritten }, entries))
    }

    /// Appends durably. After an error, the next call tries this entry again.
    pub fn append(&mut self, entry: &Entry) -> Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let mut entry = entry.clone();
        if let Some((_, Some(directory))) = entry.place() {
            *directory = directory.file_name().context("a run directory has a name")?.into();
        }
        self.unwritten.extend(render(&entry)?.bytes());
        let written = file
            .set_len(self.end_bytes)
            .and_then(|()| file.write_all_at(&self.unwritten, self.end_bytes));
        written.and_then(|()| file.sync_data()).with_context(|| self.path.display().to_string())?;
        self.end_bytes += std::mem::take(&mut self.unwritten).len() as u64;
        Ok(())
    }

    pub fn remove(&self) -> Result<()> {
        if self.file.is_some() {
            fs::remove_file(&self.path).with_context(|| self.path.display().to_string())?;
        }
        Ok(())
    }
}

/// The complete lines of a file.
struct Content {
    entries: Vec<Entry>,
    /// The version of the last line.
    version: u32,
    /// The version that has begun the last series.
    begun_by: Option<u32>,
}

impl Content {
    fn is_finished(&self) -> bool {
        matches!(self.entries.last(), Some(Entry::Finished))
    }
}

fn parse(bytes: &[u8]) -> Result<Content, labrys_stored::Error> {
    let mut content = Content { entries: Vec::new(), version: FIRST_VERSION, begun_by: None };
    for line in bytes[..whole_bytes(bytes)].split_inclusive(|byte| *byte == b'\n') {
        content.version = content.version.max(Format::Progress.check(line)?);
        match Format::Progress.read_as(content.version, line)? {
            Entry::Schema(_) => {}
            series @ Entry::Series { .. } => {
                content.begun_by = Some(content.version);
                content.entries.push(series);
            }
            entry => content.entries.push(entry),
        }
    }
    Ok(content)
}

fn refusal(file: &Path, problem: &dyn std::fmt::Display) -> anyhow::Error {
    usage(anyhow!("{}: {problem}. To start again, remove this file", file.display()))
}

/// Gives an entry the path of its run directory below `out`.
fn locate(entry: &mut Entry, out: &Path, subject: &Subject<'_>) -> Result<()> {
    let Some((campaign, directory)) = entry.place() else { return Ok(()) };
    ensure!(subject.campaigns.contains_key(campaign), "unknown campaign `{campaign}`");
    if let Some(directory) = directory {
        labrys_sanitize::fs::check_name(&directory.to_string_lossy())
            .map_err(anyhow::Error::msg)?;
        *directory = out.join(campaign).join(&directory);
        ensure!(
            !directory.ancestors().take(2).any(Path::is_symlink),
            "{} is behind a link",
            directory.display()
        );
    }
    Ok(())
}

fn refuse_other_series(out: &Path, prefix: &str) -> Result<()> {
    for entry in fs::read_dir(out).with_context(|| out.display().to_string())? {
        let entry = entry?;
        if entry
            .file_name()
            .to_str()
            .is_some_and(|name| name.starts_with(prefix) && name.ends_with(".jsonl"))
            && !is_finished(&entry.path())?
        {
            bail!(usage(anyhow!(
                "--resume: the interrupted command had other options, hosts or programs, such as \
                 another labrys-store. Repeat it as it was. To start again, remove {}, and \
                 clean its hosts with `labrys heal RUN_DIR`",
                entry.path().display()
            )));
        }
    }
    Ok(())
}

fn is_finished(file: &Path) -> Result<bool> {
    match parse(&labrys_stored::read(file).unwrap_or_default()) {
        Ok(content) => Ok(content.is_finished()),
        Err(newer @ labrys_stored::Error::Newer { .. }) => Err(refusal(file, &newer)),
        Err(labrys_stored::Error::Malformed(_)) => Ok(false),
    }
}

/// Returns the file in which an earlier version has begun `subject`, unless it has ended.
fn begun_earlier(out: &Path, subject: &Subject<'_>) -> Result<Option<PathBuf>> {
    let texts = || subject.earlier_campaigns.values().map(TestOptions::to_toml);
    let mut paths = vec![path_of(out, subject, texts())?];
    for prefix in EARLIER_PREFIXES {
        paths.push(path_of(out, subject, texts().map(|text| with_earlier_prefix(&text, prefix)))?);
    }
    let is_earlier = |path: &PathBuf| {
        parse(&labrys_stored::read(path).unwrap_or_default()).is_ok_and(|content| {
            content.begun_by.is_some_and(|version| version < FIRST_WITH_DEFAULT_RUNS)
                && !content.is_finished()
        })
    };
    Ok(paths.into_iter().find(is_earlier))
}

/// Returns the path of the file of `subject`, whose campaigns are written as these `texts`.
fn path_of(
    out: &Path,
    subject: &Subject<'_>,
    texts: impl Iterator<Item = String>,
) -> Result<PathBuf> {
    let mut sum = crc32c::crc32c(subject.selection.as_bytes());
    for (options, text) in subject.campaigns.values().zip(texts) {
        let (config, system) = configure(options, Seed(0))?;
        sum = crc32c::crc32c_append(sum, (text + &system.text).as_bytes());
        for file in system.files_under_test(&config) {
            let mut reader = crc32c::Crc32cReader::new_with_seed(
                File::open(&file).with_context(|| file.display().to_string())?,
                sum,
            );
            std::io::copy(&mut reader, &mut std::io::sink())
                .with_context(|| file.display().to_string())?;
            sum = reader.crc32c();
        }
    }
    Ok(out.join(format!(".{}.{sum:08x}.jsonl", subject.name)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_series_that_began_with_an_earlier_name_of_its_faults_is_resumed() {
        for (prefix, schema, resumes) in
            [("episode-", 1, true), ("final-", 1, true), ("final-", 4, false)]
        {
            let out = tempfile::tempdir().unwrap();
            let system = out.path().join("system.toml");
            fs::write(&system, "port = 1\nstart = ['true']\nclient = 'redis'").unwrap();
            let campaign = format!("system = {system:?}\nnemesis = ['{prefix}kill']");
            let options = TestOptions::parse(&campaign, Path::new("a.toml")).unwrap();
            let text = options.to_toml().replace("trial-", prefix);
            let campaigns = BTreeMap::from([("a".to_owned(), options)]);
            let mut subject = Subject {
                out: out.path(),
                name: "a",
                earlier_campaigns: campaigns.clone(),
                campaigns,
                selection: String::new(),
                seed: 1,
                budget: None,
                resume: true,
            };
            let path = path_of(out.path(), &subject, [text].into_iter()).unwrap();
            fs::write(path, format!("{{\"schema\":{schema}}}\n{{\"series\":{{\"seed\":7}}}}\n"))
                .unwrap();
            let entries = LedgerFile::open(out.path(), &mut subject).map(|(_, entries)| entries);
            assert_eq!(matches!(entries.as_deref(), Ok([Entry::Series { seed: 7 }])), resumes);
            assert_eq!(subject.campaigns["a"].date.as_deref(), resumes.then_some(TOMORROW));
        }
    }
}
