//! Finds the histories in the named files, directories and archives.
//!
//! Every file in a directory is checked as a history, unless it is known to be something else. The
//! directories that Labrys, Jepsen and etcd's robustness tests write are recognized, and each is
//! one history.

mod archive;
mod follow_up;
mod jepsen;
mod stored_run;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use labrys_checker::CheckSpec;
use labrys_checker::verdict::Validity;
use labrys_history::{FUNCTIONS, File, Input, ReadError, ReadOptions};
use labrys_sanitize::text;
use tempfile::TempDir;

pub use follow_up::FollowUp;
pub use jepsen::{FromRun, JepsenRun};
pub use stored_run::{StoredRun, Writer};

/// Extensions of files that are never histories.
const NOT_HISTORIES: [&str; 9] = ["html", "md", "pdf", "png", "sarif", "svg", "toml", "xml", "gif"];

/// Extensions of the files that people keep beside Jepsen's runs: logs and configurations.
const LOGS: [&str; 4] = ["log", "out", "err", "conf"];

/// Extensions of the files that may be further histories within a Jepsen run.
const DATA: [&str; 5] = ["edn", "json", "jsonl", "ndjson", "csv"];

/// One history.
#[derive(Clone)]
pub struct Found {
    /// The paths that name it on the command line. There are several only for files that were
    /// joined.
    pub names: Vec<PathBuf>,
    /// Its files. A run that ended before it wrote a history has none.
    pub files: Vec<File>,
    pub(crate) origin: Origin,
    /// Its number, if it is one of several parts of its files.
    pub(crate) part: Option<u32>,
    /// The text of its files, if that has been read already. A pipe cannot be read again.
    pub input: Option<Arc<Input>>,
}

/// What wrote a history.
#[derive(Clone)]
pub enum Origin {
    /// Any program. The file may be only a part of a history.
    Unknown,
    Labrys(StoredRun),
    Jepsen(JepsenRun),
    EtcdReport,
    /// Unknown, because it is in an archive that is too large to unpack.
    LargeArchive,
}

impl Found {
    fn single(file: File, origin: Origin) -> Found {
        Found { names: vec![file.name.clone()], files: vec![file], origin, part: None, input: None }
    }

    /// Returns its number, if it is one of several parts of its files.
    pub fn part(&self) -> Option<u32> {
        self.part
    }

    /// Returns its name in messages.
    pub fn name(&self) -> String {
        let name = crate::name_of(&self.names);
        match self.part() {
            Some(number) => format!("{name}, part {number}"),
            None => name,
        }
    }

    /// Returns the history that consists of `parts`, of which there must be at least one.
    pub fn joined(parts: &[Found]) -> Found {
        Found {
            names: parts.iter().flat_map(|part| part.names.clone()).collect(),
            files: parts.iter().flat_map(|part| part.files.clone()).collect(),
            origin: parts[0].origin.clone(),
            part: None,
            input: None,
        }
    }

    /// Returns what the user should know about the other files of the run, given the history's
    /// verdict.
    pub fn note(&self, validity: Validity) -> Option<String> {
        let name = text::line(self.names[0].display());
        match &self.origin {
            Origin::Jepsen(_) if self.files.is_empty() => Some(format!(
                "{name} has no operations in history.edn, history.txt or jepsen.log. The run \
                 probably ended before its first operation"
            )),
            Origin::Jepsen(run) => Some(format!("{name}: {}", run.disagreement(validity)?)),
            Origin::EtcdReport => {
                Some(format!("{name}: the watches and the servers' data are not checked"))
            }
            Origin::Unknown | Origin::Labrys(_) | Origin::LargeArchive => None,
        }
    }

    /// Returns the check options that a run of Labrys stored, or else empty ones.
    pub fn stored_spec(&self) -> anyhow::Result<CheckSpec> {
        match &self.origin {
            Origin::Labrys(run) => run.read_spec(),
            Origin::Unknown | Origin::Jepsen(_) | Origin::EtcdReport | Origin::LargeArchive => {
                Ok(CheckSpec::default())
            }
        }
    }
}

/// The histories that the command line names.
pub struct Histories {
    /// In the order of the paths.
    pub found: Vec<Found>,
    /// The directories with the contents of archives, which are removed when this is dropped.
    extracted: Vec<TempDir>,
}

/// Performs a test of whether a file is a history. Returns `None` if that needs too much memory.
/// Its first argument lists the temporary directories that exist meanwhile.
pub type Probe<'a> = &'a mut dyn FnMut(&[PathBuf], &dyn Fn() -> bool) -> Option<bool>;

/// The state of [`find`].
struct Search<'a> {
    found: Vec<Found>,
    extracted: Vec<TempDir>,
    probe: Probe<'a>,
    /// The limit on what is unpacked from one file.
    limit_bytes: usize,
    /// The directories and files that were seen, by their real paths.
    visited: BTreeSet<PathBuf>,
    /// Whether the current directory has a run of Jepsen.
    has_jepsen_run: bool,
}

/// Returns the named files, and the histories in the named directories and archives. A path may
/// lead into an archive.
pub fn find(paths: &[PathBuf], limit_bytes: usize, probe: Probe<'_>) -> anyhow::Result<Histories> {
    let mut search = Search {
        found: Vec::new(),
        extracted: Vec::new(),
        probe,
        limit_bytes,
        visited: BTreeSet::new(),
        has_jepsen_run: false,
    };
    for path in paths {
        let file = match path.ancestors().find(|archive| archive::is_archive(archive)) {
            Some(archive) => {
                let Some(directory) = search.extract(&File::at(archive))? else { continue };
                File { name: path.clone(), path: directory.path.join(path.strip_prefix(archive)?) }
            }
            None => File::at(path),
        };
        if file.path.is_dir() {
            search.add_directory(&file)?;
        } else {
            let origin = origin_of(&file)?;
            search.found.push(Found::single(file, origin));
        }
    }
    Ok(Histories { found: search.found, extracted: search.extracted })
}

/// Returns the run that the named file is the history of.
fn origin_of(file: &File) -> anyhow::Result<Origin> {
    let Ok(path) = file.path.canonicalize() else { return Ok(Origin::Unknown) };
    let directory = File::at(path.parent().unwrap_or(&path));
    if let Some(run) = StoredRun::at(&directory.path)?
        && run.history() == path
    {
        return Ok(Origin::Labrys(run));
    }
    if !jepsen::is_history(&path) {
        return Ok(Origin::Unknown);
    }
    let run = entries(&directory).ok().and_then(|entries| JepsenRun::of(&directory, &entries));
    Ok(run.map_or(Origin::Unknown, Origin::Jepsen))
}

impl Histories {
    /// Returns the directories that are removed when this is dropped.
    pub fn temporary_directories(&self) -> Vec<PathBuf> {
        paths_of(&self.extracted)
    }
}

fn paths_of(directories: &[TempDir]) -> Vec<PathBuf> {
    directories.iter().map(|directory| directory.path().to_owned()).collect()
}

impl Search<'_> {
    /// Returns the directory with the contents of `archive`. If it is too large, adds it as a
    /// history that cannot be checked, so that the others still are.
    fn extract(&mut self, archive: &File) -> anyhow::Result<Option<File>> {
        let directory = archive::extract(archive, self.limit_bytes)
            .with_context(|| format!("unpacking {}", archive.name.display()))?;
        let Some(directory) = directory else {
            self.found.push(Found::single(archive.clone(), Origin::LargeArchive));
            return Ok(None);
        };
        let path = directory.path().to_owned();
        self.extracted.push(directory);
        Ok(Some(File { name: archive.name.clone(), path }))
    }

    /// Adds the histories below a directory that the command line names.
    fn add_directory(&mut self, directory: &File) -> anyhow::Result<()> {
        let before = self.found.len();
        self.visited.clear();
        self.has_jepsen_run = false;
        self.search(directory)?;
        let mut found = self.found.split_off(before);
        if found.iter().flat_map(|found| &found.names).any(|name| jepsen::is_history(name))
            || self.has_jepsen_run
        {
            let is_log = |found: &Found| {
                matches!(found.origin, Origin::Unknown) && has_extension(&found.names[0], &LOGS)
            };
            found.retain(|found| !is_log(found) || self.has_operations(&found.files[0]));
        }
        ensure!(
            !found.is_empty(),
            "{}: there is no history in this directory",
            directory.name.display()
        );
        self.found.append(&mut found);
        Ok(())
    }

    /// Returns whether `file` is seen for the first time, under any name.
    fn visit(&mut self, file: &File) -> anyhow::Result<bool> {
        let path = file
            .path
            .canonicalize()
            .with_context(|| format!("looking for histories in {}", file.name.display()))?;
        Ok(self.visited.insert(path))
    }

    fn search(&mut self, directory: &File) -> anyhow::Result<()> {
        if !self.visit(directory)? {
            return Ok(());
        }
        if let Some(run) = StoredRun::at(&directory.path)?
            && (run.spec().exists() || run.history().exists())
        {
            let history = if run.has_first_run() {
                child(&child(directory, StoredRun::FIRST_RUN), StoredRun::HISTORY)
            } else {
                child(directory, StoredRun::HISTORY)
            };
            let is_follow_up = run.follow_up()?.is_some();
            let mut found = Found::single(history, Origin::Labrys(run));
            // The history by itself may be valid where the whole is not.
            if is_follow_up {
                found.names = vec![directory.name.clone()];
            }
            self.found.push(found);
            return Ok(());
        }
        let mut entries = entries(directory)?;
        if let Some(run) = JepsenRun::of(directory, &entries) {
            self.has_jepsen_run = true;
            return self.add_jepsen_run(directory, &entries, &run);
        }
        self.take_etcd_report(directory, &mut entries)?;
        for entry in entries.iter().filter(|entry| !is_not_history(&entry.path)) {
            if entry.path.is_dir() {
                self.search(entry)?;
            } else if !entry.path.is_file() {
                bail!(
                    "{} is not a regular file. Name the histories instead of their directory",
                    entry.name.display()
                );
            } else if !self.visit(entry)? {
                continue;
            } else if archive::is_archive(&entry.path)
                && !self.extracted.iter().any(|outer| entry.path.starts_with(outer.path()))
            {
                // An archive in an archive stays packed, since it could contain itself.
                if let Some(contents) = self.extract(entry)? {
                    self.search(&contents)?;
                }
            } else {
                self.found.push(Found::single(entry.clone(), Origin::Unknown));
            }
        }
        Ok(())
    }

    /// Adds the history of a run. Tests put all kinds of files beside it, so another file counts
    /// only if it has operations.
    fn add_jepsen_run(
        &mut self,
        directory: &File,
        entries: &[File],
        run: &JepsenRun,
    ) -> anyhow::Result<()> {
        let before = self.found.len();
        let by_key = entries
            .iter()
            .find(|entry| entry.path.ends_with(jepsen::INDEPENDENT) && entry.path.is_dir());
        if let Some(history) = jepsen::history(entries) {
            self.found.push(Found::single(history.clone(), Origin::Jepsen(run.clone())));
        } else if let Some(by_key) = by_key {
            self.search(by_key)?;
        }
        if self.found.len() == before
            && let Some(log) = run.log_with_operations(self.limit_bytes)
        {
            self.found.push(Found::single(log.clone(), Origin::Jepsen(run.clone())));
        }
        for entry in entries.iter().filter(|entry| !jepsen::is_own_file(&entry.path)) {
            if entry.path.is_dir() {
                self.search_for_runs(entry)?;
            } else if entry.path.is_file()
                && has_extension(&entry.path, &DATA)
                && self.has_operations(entry)
                && self.visit(entry)?
            {
                self.found.push(Found::single(entry.clone(), Origin::Unknown));
            }
        }
        if self.found.len() == before {
            self.found.push(Found {
                names: vec![directory.name.clone()],
                files: Vec::new(),
                origin: Origin::Jepsen(run.clone()),
                part: None,
                input: None,
            });
        }
        Ok(())
    }

    /// Adds the runs below a directory that probably has the files of a node. It may instead be
    /// Jepsen's `store` directory, beside a stray `jepsen.log`.
    fn search_for_runs(&mut self, directory: &File) -> anyhow::Result<()> {
        // The files of a node can have any permissions, and link anywhere.
        let Ok(entries) = entries(directory) else { return Ok(()) };
        if directory.path.is_symlink() {
            return Ok(());
        }
        if JepsenRun::of(directory, &entries).is_some()
            || entries.iter().any(|entry| jepsen::is_history(&entry.path))
        {
            return self.search(directory);
        }
        entries
            .iter()
            .filter(|entry| entry.path.is_dir())
            .try_for_each(|entry| self.search_for_runs(entry))
    }

    /// If `directory` is a report of etcd's robustness tests, adds the operations of its clients as
    /// one history, and removes the report's files from `others`.
    fn take_etcd_report(&mut self, directory: &File, others: &mut Vec<File>) -> anyhow::Result<()> {
        let is_client =
            |entry: &File| plain_name(&entry.path).starts_with("client-") && entry.path.is_dir();
        let mut files = Vec::new();
        for client in others.iter().filter(|entry| is_client(entry)) {
            files.extend(entries(client)?);
        }
        files.retain(|file| plain_name(&file.path) != "watch.json" && !is_not_history(&file.path));
        if files.is_empty()
            || !files
                .iter()
                .all(|file| plain_name(&file.path) == "operations.json" && file.path.is_file())
        {
            return Ok(());
        }
        let is_server =
            |entry: &File| plain_name(&entry.path).starts_with("server-") && entry.path.is_dir();
        others.retain(|entry| {
            !is_client(entry) && !is_server(entry) && plain_name(&entry.path) != "traffic.json"
        });
        self.found.push(Found {
            names: vec![directory.name.clone()],
            files,
            origin: Origin::EtcdReport,
            part: None,
            input: None,
        });
        Ok(())
    }

    /// Returns whether a file that could be anything is a history.
    fn has_operations(&mut self, file: &File) -> bool {
        if plain_name(&file.path).starts_with("history") {
            return true;
        }
        let options =
            ReadOptions { memory_limit_bytes: Some(self.limit_bytes), ..ReadOptions::default() };
        (self.probe)(&paths_of(&self.extracted), &|| reads_as_history(file, &options))
            .unwrap_or_else(|| may_be_large_history(file))
    }
}

/// Unless a file that is too large is a log, it may hide a violation, so its check must say that it
/// is too large.
fn may_be_large_history(file: &File) -> bool {
    !has_extension(&file.name, &LOGS)
}

fn reads_as_history(file: &File, options: &ReadOptions) -> bool {
    let input = match Input::load(std::slice::from_ref(file), options) {
        Ok(input) => input,
        Err(ReadError::TooLarge { .. }) => return may_be_large_history(file),
        Err(error) => return matches!(error, ReadError::NewerVersion { .. }),
    };
    let is_function =
        |word: &str| word == "invoke" || FUNCTIONS.concat().contains(&&*word.to_lowercase());
    match input.read(options) {
        Ok(read) => read.history.events().iter().any(|event| event.process.is_client()),
        Err(
            ReadError::Inconsistent { .. }
            | ReadError::NewerVersion { .. }
            | ReadError::SeveralParts { .. }
            | ReadError::UnmatchedParts { .. },
        ) => true,
        Err(ReadError::Record { .. } | ReadError::UnknownFields { .. }) => {
            crate::outline::Outline::of(input.text())
                .is_none_or(|outline| outline.words().any(is_function))
        }
        Err(
            ReadError::Io { .. }
            | ReadError::UnknownFormat { .. }
            | ReadError::TooLarge { .. }
            | ReadError::Malformed { .. },
        ) => false,
    }
}

fn child(directory: &File, name: impl AsRef<Path>) -> File {
    File { name: directory.name.join(&name), path: directory.path.join(&name) }
}

/// Returns the entries of a directory, sorted by name. Symbolic links such as `latest` come last,
/// so that a run is reported under its own name rather than the link's.
fn entries(directory: &File) -> anyhow::Result<Vec<File>> {
    let context = || format!("looking for histories in {}", directory.name.display());
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(&directory.path).with_context(context)? {
        entries.push(child(directory, entry.with_context(context)?.file_name()));
    }
    entries.sort_by_cached_key(|entry| (entry.path.is_symlink(), entry.path.clone()));
    Ok(entries)
}

/// Returns a file's name without the extension of its compression. Compressions that cannot be read
/// count too, so that a history in one of them gets an error.
fn plain_name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    [".gz", ".zst", ".xz", ".bz2"]
        .iter()
        .find_map(|extension| name.strip_suffix(extension))
        .unwrap_or(name)
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    let extension = plain_name(path).rsplit_once('.').map(|(_, extension)| extension);
    extension.is_some_and(|extension| {
        extensions.iter().any(|known| extension.eq_ignore_ascii_case(known))
    })
}

fn is_not_history(path: &Path) -> bool {
    const IGNORED_NAMES: [&str; 7] = [
        ".git",
        ".gitignore",
        ".gitkeep",
        ".DS_Store",
        "__MACOSX",
        ".io-points.jsonl",
        ".reached.jsonl",
    ];
    let name = plain_name(path);
    if IGNORED_NAMES.contains(&name) {
        return true;
    }
    // The recorders' list of a history's parts, and its lock.
    if name.starts_with('.') && (name.ends_with(".parts") || name.ends_with(".parts.lock")) {
        return true;
    }
    // The attributes of files in an archive from macOS.
    if name.starts_with("._") {
        return true;
    }
    // In a copy of Jepsen's `store` directory, the link to the newest run often leads nowhere, or
    // has become a file with the run's path.
    if ["latest", "current"].contains(&name) && !path.is_dir() && is_path_or_nothing(path) {
        return true;
    }
    // `runs.json` lists the runs that have no run directory and so cannot be checked. Skip it if it
    // is empty. Otherwise let it fail as an unreadable history, so that the user learns of those
    // runs.
    if name == "runs.json" && path.metadata().is_ok_and(|file| file.len() <= "[]\n".len() as u64) {
        return true;
    }
    !path.is_dir() && has_extension(path, &NOT_HISTORIES)
}

fn is_path_or_nothing(link: &Path) -> bool {
    /// Linux's `PATH_MAX`.
    const MAX_PATH_BYTES: u64 = 4096;
    if !link.exists() {
        return true;
    }
    let is_path = |text: String| text.lines().count() <= 1 && !text.starts_with(['{', '[', '(']);
    let is_small = link.metadata().is_ok_and(|file| file.is_file() && file.len() <= MAX_PATH_BYTES);
    is_small && std::fs::read_to_string(link).is_ok_and(is_path)
}
