//! The journal: a write-ahead log of the faults that may be active.
//!
//! The format is JSON Lines. The first entry identifies the run. Each fault then gets three kinds
//! of entries: *intent* (written before anything is changed), *applied* (with the evidence, which
//! identifies the affected processes) and *undone*. An entry is durable when [`Journal::append`]
//! returns. A fault is outstanding from its intent until it is undone. The journal and the hosts
//! suffice to undo everything ([`crate::heal`]).
//!
//! A last line without a newline is a torn write: it is ignored, and truncated before the next
//! append. That is safe, because the nemesis changes a host only after the intent entry has been
//! written completely. Any other malformed line is an error, since it may hide an outstanding
//! fault.
//!
//! A writer holds an exclusive `flock`, which the kernel releases when the process dies.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use labrys_faults::lines::{self, FileError, serde_as_string};
use labrys_faults::types::{ActiveFault, Evidence, Fault, FaultReport, Nodes};
use labrys_host::DaemonSpec;
use labrys_sanitize::secrets;
use labrys_stored::{FIRST_VERSION, Format};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Identifies a run's rules, files and cgroups: 1 to 20 letters, digits, `-` or `_`.
///
/// It is part of the name of an iptables chain, which has at most 28 characters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RunTag(String);

serde_as_string!(RunTag);

/// An invalid run tag.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{0}` is not a run tag: 1 to 20 ASCII letters, digits, - or _")]
pub struct BadRunTag(pub String);

impl FromStr for RunTag {
    type Err = BadRunTag;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        if (1..=20).contains(&text.len()) && text.bytes().all(is_allowed) {
            Ok(RunTag(text.to_owned()))
        } else {
            Err(BadRunTag(text.to_owned()))
        }
    }
}

impl fmt::Display for RunTag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// Identifies the run that owns a journal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct RunIdentity {
    /// The version of the journal's format.
    #[serde(default = "first_version")]
    pub schema: u32,
    /// The tag of everything that the run creates on hosts.
    #[schemars(with = "String")]
    pub run_tag: RunTag,
    /// The testbed's configuration, with which the harness can reach the hosts again. Opaque to
    /// this crate.
    pub testbed: serde_json::Value,
}

fn first_version() -> u32 {
    FIRST_VERSION
}

/// A line of the journal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(tag = "entry", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "documented at the variants")]
pub enum Entry {
    /// The first entry.
    Run(RunIdentity),
    /// New daemon specifications, by node. Nodes that are not listed keep their previous
    /// specification.
    Daemons { daemons: BTreeMap<String, DaemonSpec> },
    /// The fault is about to be applied. Its id is unique in the run.
    Intent { fault_id: u64, resolved: Fault<Nodes> },
    /// The fault's evidence so far. It is written after the fault has been prepared, and again
    /// after it has been applied. A later entry replaces an earlier one.
    Applied { fault_id: u64, evidence: Evidence },
    /// The fault has been undone, and that has been verified.
    Undone { fault_id: u64 },
}

/// Returns the schema of a line of the journal.
pub fn journal_schema() -> schemars::Schema {
    schemars::schema_for!(Entry)
}

/// The state that results from replaying a journal.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JournalState {
    /// The owning run; `None` only for an empty journal.
    pub run: Option<RunIdentity>,
    /// The daemon specifications, by node.
    pub daemons: BTreeMap<String, DaemonSpec>,
    /// The faults that may still be active, by id. The evidence is empty if the nemesis died before
    /// recording it.
    pub outstanding: BTreeMap<u64, ActiveFault>,
    /// The ids of the faults that are known to be gone.
    pub undone: Vec<u64>,
}

/// A journal could not be used.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the error messages document the fields")]
pub enum JournalError {
    #[error("{path}: {source}")]
    File { path: PathBuf, source: std::io::Error },
    /// Another process holds the lock. That process will undo the journal's faults itself.
    #[error(
        "{path}: in use by another process (a nemesis that is still alive undoes its faults itself)"
    )]
    InUse { path: PathBuf },
    #[error(transparent)]
    Content(#[from] FileError),
}

/// A journal open for writing.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    file: File,
    /// End of the last complete line. Each append first truncates the file to this length, which
    /// removes the remains of a failed write.
    end_bytes: u64,
}

impl Journal {
    /// Opens or creates a run's journal, and returns the state that an earlier process left in it.
    ///
    /// # Errors
    /// The file is inaccessible, locked, corrupt, or belongs to another run.
    pub fn open(
        path: &Path,
        run_tag: &RunTag,
        testbed: &serde_json::Value,
    ) -> Result<(Journal, JournalState), JournalError> {
        let (mut journal, mut state) = Journal::open_file(path, true)?;
        match &state.run {
            Some(run) if run.run_tag != *run_tag => {
                let other = format!("it belongs to run {}, not {run_tag}", run.run_tag);
                return Err(FileError::new(path, other).into());
            }
            Some(_) => {}
            None => {
                let run = RunIdentity {
                    schema: Format::Journal.version(),
                    run_tag: run_tag.clone(),
                    testbed: testbed.clone(),
                };
                journal.append(&Entry::Run(run.clone()))?;
                sync_directory_of(path).map_err(|source| journal.failed(source))?;
                state.run = Some(run);
            }
        }
        Ok((journal, state))
    }

    /// Opens an existing journal of any run.
    ///
    /// # Errors
    /// The file is missing, inaccessible, locked or corrupt.
    pub fn open_existing(path: &Path) -> Result<(Journal, JournalState), JournalError> {
        Journal::open_file(path, false)
    }

    fn open_file(path: &Path, create: bool) -> Result<(Journal, JournalState), JournalError> {
        let failed = |source| JournalError::File { path: path.to_owned(), source };
        let file =
            OpenOptions::new().read(true).write(true).create(create).open(path).map_err(failed)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => JournalError::InUse { path: path.to_owned() },
            TryLockError::Error(source) => failed(source),
        })?;
        let content = labrys_stored::read(path).map_err(failed)?;
        let state = parse(path, &content)?;
        Ok((
            Journal { path: path.to_owned(), file, end_bytes: lines::whole_bytes(&content) as u64 },
            state,
        ))
    }

    /// Appends an entry and syncs it.
    ///
    /// # Errors
    /// The write failed. The entry does not count then, even if part of it was written.
    pub fn append(&mut self, entry: &Entry) -> Result<(), JournalError> {
        self.write(entry).map_err(|source| self.failed(source))
    }

    fn write(&mut self, entry: &Entry) -> std::io::Result<()> {
        let has_arguments = matches!(entry, Entry::Daemons { .. });
        if has_arguments {
            // A test may have given a node a secret since this process started.
            secrets::adopt_shared();
        }
        let conceal = if has_arguments { secrets::conceal_argument } else { secrets::conceal };
        let line = lines::render(&rewritten(entry, conceal)?)?;
        self.file.set_len(self.end_bytes)?;
        self.file.seek(SeekFrom::Start(self.end_bytes))?;
        self.file.write_all(line.as_bytes())?;
        self.file.sync_data()?;
        self.end_bytes += line.len() as u64;
        Ok(())
    }

    /// Redirects later entries to `file`.
    #[cfg(test)]
    pub(crate) fn replace_file_for_test(&mut self, file: File) {
        self.file = file;
    }

    fn failed(&self, source: std::io::Error) -> JournalError {
        JournalError::File { path: self.path.clone(), source }
    }
}

impl Drop for Journal {
    /// Releases the lock explicitly. Closing the file is not enough: a child forked by another
    /// thread shares the lock until it calls exec.
    fn drop(&mut self) {
        let _ = self.file.unlock();
    }
}

/// Reads a journal without locking it, so this works while its nemesis is still alive.
///
/// # Errors
/// The file is unreadable or corrupt.
pub fn read_journal(path: &Path) -> Result<JournalState, JournalError> {
    let content = labrys_stored::read(path)
        .map_err(|source| JournalError::File { path: path.to_owned(), source })?;
    parse(path, &content)
}

/// Returns `entry` with `rewrite` applied to its strings. This conceals secrets when an entry is
/// written, and reveals them when it is read.
fn rewritten(entry: &Entry, mut rewrite: impl FnMut(&str) -> String) -> serde_json::Result<Entry> {
    let original = serde_json::to_value(entry)?;
    let mut json = original.clone();
    secrets::rewrite_strings(&mut json, &mut rewrite);
    // The first entry only locates the hosts, and must stay usable without the secrets.
    if json == original || matches!(entry, Entry::Run(_)) {
        Ok(entry.clone())
    } else {
        serde_json::from_value(json)
    }
}

fn parse(path: &Path, content: &[u8]) -> Result<JournalState, JournalError> {
    let header = content.split(|byte| *byte == b'\n').next().unwrap_or_default();
    if let Err(newer @ labrys_stored::Error::Newer { .. }) = Format::Journal.check(header) {
        return Err(FileError::new(path, newer).into());
    }
    let mut state = JournalState::default();
    for entry in lines::parse_whole(path, content)? {
        // `labrys heal` may not have the secrets, and does not need them.
        let reveal = |text: &str| secrets::reveal(text).unwrap_or_else(|_| text.to_owned());
        match rewritten(&entry, reveal).map_err(|error| FileError::new(path, error))? {
            Entry::Run(run) => state.run = Some(run),
            _ if state.run.is_none() => {
                return Err(FileError::new(path, "the run header is missing").into());
            }
            Entry::Daemons { daemons } => state.daemons.extend(daemons),
            Entry::Intent { fault_id, resolved } => {
                let report = FaultReport::new(fault_id);
                state.outstanding.insert(fault_id, ActiveFault { resolved, report });
            }
            Entry::Applied { fault_id, evidence } => {
                if let Some(outstanding) = state.outstanding.get_mut(&fault_id) {
                    outstanding.report.evidence = evidence;
                }
            }
            Entry::Undone { fault_id } => {
                state.outstanding.remove(&fault_id);
                state.undone.push(fault_id);
            }
        }
    }
    Ok(state)
}

/// Syncs the directory that contains `path`. A new file is not durable until then.
fn sync_directory_of(path: &Path) -> std::io::Result<()> {
    let directory = path
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag() -> RunTag {
        "run-1".parse().unwrap()
    }

    fn intent(fault_id: u64) -> Entry {
        Entry::Intent { fault_id, resolved: Fault::Pause { target: vec!["n1".to_owned()] } }
    }

    fn open(path: &Path) -> (Journal, JournalState) {
        Journal::open(path, &tag(), &serde_json::json!({"hosts": ["n1"]})).unwrap()
    }

    #[test]
    fn a_fault_is_outstanding_from_intent_to_undo() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal.jsonl");
        let (mut journal, state) = open(&path);
        assert!(state.outstanding.is_empty());
        let ids = || read_journal(&path).unwrap().outstanding.into_keys().collect::<Vec<_>>();
        journal.append(&intent(0)).unwrap();
        journal.append(&intent(1)).unwrap();
        assert_eq!(ids(), [0, 1]);
        journal
            .append(&Entry::Applied {
                fault_id: 1,
                evidence: Evidence { took_effect: true, details: vec![] },
            })
            .unwrap();
        journal.append(&Entry::Undone { fault_id: 0 }).unwrap();
        assert_eq!(ids(), [1]);
        let state = read_journal(&path).unwrap();
        assert!(state.outstanding[&1].report.evidence.took_effect);
        assert_eq!(state.run.unwrap().testbed, serde_json::json!({"hosts": ["n1"]}));
        assert_eq!(state.undone, [0]);
    }

    #[test]
    fn a_journal_truncated_at_any_byte_keeps_its_complete_lines_and_can_be_continued() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal.jsonl");
        let (mut journal, _) = open(&path);
        journal.append(&intent(0)).unwrap();
        journal.append(&intent(1)).unwrap();
        drop(journal);
        let whole = std::fs::read(&path).unwrap();
        for length in 0..=whole.len() {
            std::fs::write(&path, &whole[..length]).unwrap();
            let whole_lines = whole[..length].iter().filter(|byte| **byte == b'\n').count();
            let (mut journal, state) = open(&path);
            assert_eq!(state.outstanding.len(), whole_lines.saturating_sub(1), "{length}");
            // This entry is shorter than the torn one, so the test shows that no byte of the torn
            // entry remains.
            journal.append(&Entry::Undone { fault_id: 9 }).unwrap();
            drop(journal);
            assert_eq!(read_journal(&path).unwrap().undone, [9], "{length}");
            assert!(std::fs::read(&path).unwrap().ends_with(b"}\n"), "{length}");
        }
    }

    #[test]
    fn a_damaged_line_in_the_middle_is_an_error_with_its_number_and_never_skipped() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal.jsonl");
        drop(open(&path));
        let mut content = std::fs::read_to_string(&path).unwrap();
        content += "{\"entry\":\"inte\n{\"entry\":\"undone\",\"fault_id\":0}\n";
        std::fs::write(&path, content).unwrap();
        let error = read_journal(&path).unwrap_err().to_string();
        assert!(error.contains("journal.jsonl:2: "), "{error}");
        assert!(Journal::open_existing(&path).is_err());
    }

    #[test]
    fn the_journal_of_another_run_or_of_no_run_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal.jsonl");
        drop(open(&path));
        let error =
            Journal::open(&path, &"run-2".parse().unwrap(), &serde_json::Value::Null).unwrap_err();
        assert!(error.to_string().contains("it belongs to run run-1"), "{error}");
        std::fs::write(&path, "{\"entry\":\"undone\",\"fault_id\":0}\n").unwrap();
        assert!(matches!(read_journal(&path), Err(JournalError::Content(_))));
        assert!(matches!(
            Journal::open_existing(&directory.path().join("no")),
            Err(JournalError::File { .. })
        ));
    }

    #[test]
    fn only_one_process_has_a_journal_open_and_others_can_read_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal.jsonl");
        let (journal, _) = open(&path);
        assert!(matches!(Journal::open_existing(&path), Err(JournalError::InUse { .. })));
        assert!(read_journal(&path).unwrap().run.is_some());
        drop(journal);
        Journal::open_existing(&path).unwrap();
    }

    #[test]
    fn a_closed_journal_is_free_although_a_child_still_has_its_descriptor() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal.jsonl");
        let (journal, _) = open(&path);
        let _inherited = journal.file.try_clone().unwrap();
        drop(journal);
        Journal::open_existing(&path).unwrap();
    }

    #[test]
    fn run_tags_fit_into_the_name_of_a_chain() {
        for good in ["a", "0123456789abcdefghij", "a-b_C"] {
            assert_eq!(good.parse::<RunTag>().unwrap().to_string(), good);
        }
        for bad in ["", "0123456789abcdefghijk", "a b", "ä", "a\n", "a;b"] {
            assert!(bad.parse::<RunTag>().is_err(), "{bad:?}");
        }
        assert!(serde_json::from_str::<RunTag>("\"a b\"").is_err());
    }
}
