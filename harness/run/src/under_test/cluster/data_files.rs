//! Searches the text files in a node's data directory, where some servers also keep their log.
//!
//! Most files there hold what clients have stored, which may be any text. So a line casts no doubt
//! if a client has sent it, or if a node reads its file back. All files are read when the nodes
//! have stopped. A restart or a wipe may empty a log, so some are read before those too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use labrys_catalog::description::oracles::Circumstances;
use labrys_checker::observer::Observation;
use labrys_history::{History, Value};
use labrys_host::{DataSurvey, FileSearch, Host};
use labrys_nemesis::Layout;
use labrys_testbed::process::lock;

use super::Cluster;
use super::unlisted_logs::{MAX_GAIN_BYTES, doubt, is_copy, may_be_log_lines};
use crate::under_test::{NodeExit, NodeProcess, Processes};

/// How many files are measured after an ordinary exit. Logs are near the top, and a database may
/// have thousands of files, each of which takes a request to its disk.
const MEASURED_FILES: usize = 32;

/// The most distinct lines that are kept of one file.
const MAX_SUSPECTS: usize = 10_000;

/// The data directory of one node. Files are named relative to it.
pub(super) struct DataFiles {
    host: Arc<dyn Host>,
    survey: DataSurvey,
    /// The files that are searched anyway.
    listed: Vec<PathBuf>,
    /// The words of the commands with which Labrys polls the node.
    polled: Vec<String>,
    /// The length of each file before the node's first start.
    installed: BTreeMap<PathBuf, u64>,
    /// The length of each file at the last survey that measured it.
    lengths: BTreeMap<PathBuf, u64>,
    /// For each crash, what each file has gained since the exit before it.
    last_words: Vec<(NodeExit, BTreeMap<PathBuf, Range<u64>>)>,
    read_back: BTreeSet<PathBuf>,
    /// The lines that may be violations, by file.
    suspects: BTreeMap<PathBuf, BTreeSet<String>>,
}

impl DataFiles {
    pub(super) fn new(
        process: &NodeProcess,
        listed: Vec<PathBuf>,
        polled: Vec<String>,
    ) -> DataFiles {
        let survey = DataSurvey {
            directory: process.data_directory.clone(),
            copies: process.directory.join(Layout::DATA_COPIES),
            most_files: usize::MAX,
        };
        DataFiles {
            host: Arc::clone(&process.host),
            survey,
            listed,
            polled,
            installed: BTreeMap::new(),
            lengths: BTreeMap::new(),
            last_words: Vec::new(),
            read_back: BTreeSet::new(),
            suspects: BTreeMap::new(),
        }
    }

    /// Notes which files have been read, and returns the lengths of at most `most_files`.
    pub(super) fn survey(&mut self, most_files: usize) -> Result<BTreeMap<PathBuf, u64>> {
        let found = self.host.survey_data(&DataSurvey { most_files, ..self.survey.clone() })?;
        // The reader is not known, and `ready` may well search a log.
        let is_polled = |name: &PathBuf| {
            self.polled.iter().any(|word| word.contains(&format!("/{}", name.display())))
        };
        self.read_back.extend(found.read.into_iter().filter(|name| !is_polled(name)));
        Ok(found.lengths)
    }

    /// Skips what is in the files before the node's first start.
    pub(super) fn skip(&mut self) -> Result<()> {
        self.installed = self.survey(usize::MAX)?;
        self.lengths = self.installed.clone();
        Ok(())
    }

    /// Notes how long the files are after an exit, which may be a `crash`. Returns the files that
    /// it has measured.
    pub(super) fn note_exit(&mut self, crash: Option<&NodeExit>) -> Result<Vec<PathBuf>> {
        let lengths = self.survey(if crash.is_some() { usize::MAX } else { MEASURED_FILES })?;
        if let Some(crash) = crash {
            let gain = |(name, length): (&PathBuf, &u64)| {
                // A file that has shrunk was begun anew.
                let before = self.lengths.get(name).filter(|before| *before <= length);
                (name.clone(), before.copied().unwrap_or(0)..*length)
            };
            self.last_words.push((crash.clone(), lengths.iter().map(gain).collect()));
        }
        let names = lengths.keys().cloned().collect();
        self.lengths.extend(lengths);
        Ok(names)
    }

    /// Collects the suspect lines of the disk's copies, and of the files that have just been
    /// `measured`. The node should be down or about to be killed: its own reads are missed.
    pub(super) fn search_early(
        &mut self,
        processes: &Processes,
        node: usize,
        system: &Path,
        measured: &[PathBuf],
    ) -> Result<()> {
        let unread = measured.iter().filter(|name| !self.read_back.contains(*name));
        let roots = unread.map(|name| self.survey.directory.join(name)).collect();
        let collected = self.collect(processes, node, system, roots);
        // Forget these reads, which would make each file pass for data.
        self.host.survey_data(&DataSurvey { most_files: 0, ..self.survey.clone() })?;
        collected
    }

    /// Collects the suspect lines, and removes the disk's copies. Call it when the node and its
    /// disk have stopped. `system` is the directory of the description.
    pub(super) fn search(
        &mut self,
        processes: &Processes,
        node: usize,
        system: &Path,
    ) -> Result<()> {
        self.collect(processes, node, system, vec![self.survey.directory.clone()])?;
        if processes.nodes[node].spec.disk_file.is_some() {
            self.host.run("rm", &["-rf", "--", &self.survey.copies.to_string_lossy()])?;
        }
        Ok(())
    }

    /// Collects the suspect lines of the text files in `roots`, and of the disk's copies.
    fn collect(
        &mut self,
        processes: &Processes,
        node: usize,
        system: &Path,
        mut roots: Vec<PathBuf>,
    ) -> Result<()> {
        let DataSurvey { directory, copies, .. } = self.survey.clone();
        roots.push(copies.clone());
        let search = FileSearch { roots, skipped: self.listed.clone(), began_with: None };
        let mut files = BTreeMap::new();
        for (path, file) in self.host.text_files(&search)? {
            // A copy also has the lines that power cuts have taken.
            if let Ok(name) = path.strip_prefix(&copies) {
                files.insert(name.to_owned(), (path, file.bytes));
            } else if let Ok(name) = path.strip_prefix(&directory) {
                files.entry(name.to_owned()).or_insert((path, file.bytes));
            }
        }
        files.retain(|name, _| !self.read_back.contains(name));
        let is_suspect = (!files.is_empty()).then(|| processes.logs.matcher());
        for (name, (path, bytes)) in files {
            let installed = self.installed.get(&name).copied().filter(|old| *old <= bytes);
            let from = installed.unwrap_or(0).max(bytes.saturating_sub(MAX_GAIN_BYTES));
            let mut gained = self.host.read_file_from(&path, from)?;
            if is_copy(&name, &path, &gained, system) {
                continue;
            }
            for (crash, gains) in &self.last_words {
                let Some(gain) = gains.get(&name) else { continue };
                let [start, end] = [gain.start, gain.end]
                    .map(|offset| (offset.saturating_sub(from) as usize).min(gained.len()));
                if processes.is_judged_with(node, crash, &gained[start..end]) {
                    gained[start..end].fill(b'\n');
                }
            }
            let text = may_be_log_lines(&path, gained);
            let text = String::from_utf8_lossy(&text);
            let lines = text.lines().filter(|line| is_suspect.iter().any(|matches| matches(line)));
            let room = MAX_SUSPECTS - self.suspects.get(&name).map_or(0, BTreeSet::len);
            let lines: BTreeSet<String> = lines.take(room).map(str::to_owned).collect();
            if !lines.is_empty() {
                self.suspects.entry(name).or_default().extend(lines);
            }
        }
        Ok(())
    }
}

/// Returns a name without its digits, by which the segments of a file differ.
fn name_without_numbers(name: &Path) -> String {
    name.to_string_lossy().chars().filter(|character| !character.is_ascii_digit()).collect()
}

fn add_lines_of(value: &Value, lines: &mut BTreeSet<String>) {
    if let Some(text) = value.as_text() {
        lines.extend(text.lines().map(str::to_owned));
    } else if let Some(elements) = value.as_sequence() {
        elements.iter().for_each(|element| add_lines_of(element, lines));
    } else if let Value::Map(entries) = value {
        for (key, value) in entries.iter() {
            add_lines_of(key, lines);
            add_lines_of(value, lines);
        }
    }
}

impl Cluster {
    /// Notes the `words` of a command that is the workload, or that a test or a fault runs.
    pub(crate) fn note_sent(&self, words: &[String]) {
        let lines = words.iter().flat_map(|word| word.lines());
        lock(&self.sent_lines).extend(lines.map(str::to_owned));
    }

    /// Returns the doubt that the first violation in a data directory casts on the run, if there is
    /// one. The `history` is read only if there is a suspect line.
    pub(crate) fn doubt_of_data_files(
        &self,
        history: impl FnOnce() -> Result<History>,
    ) -> Result<Option<Observation>> {
        let unlisted = lock(&self.unlisted_logs);
        let all: Vec<&DataFiles> = unlisted.iter().filter_map(|logs| logs.data.as_ref()).collect();
        if all.iter().all(|files| files.suspects.is_empty()) {
            return Ok(None);
        }
        let mut sent = lock(&self.sent_lines).clone();
        for operation in history()?.operations() {
            for value in operation.key().into_iter().chain([operation.value()]) {
                add_lines_of(value, &mut sent);
            }
        }
        let patterns = &self.system.description.logs;
        let is_suspect = patterns.matcher();
        let suspect_texts: Vec<&String> = sent.iter().filter(|text| is_suspect(text)).collect();
        // A record may have more than the text, and so may the script that has sent it.
        let is_sent = |line: &str| {
            suspect_texts.iter().any(|text| line.contains(text.trim()))
                || sent.iter().any(|text| text.contains(line.trim()))
        };
        // What one node reads back is data on the others too, although they have not restarted.
        let read_back = all.iter().flat_map(|files| &files.read_back);
        let data: BTreeSet<String> = read_back.map(|name| name_without_numbers(name)).collect();
        let has_disk_faults = self.settings.disk_faults || self.settings.reboots;
        let circumstances = Circumstances {
            crashes: Vec::new(),
            has_disk_faults,
            had_disk_errors: has_disk_faults,
        };
        for files in all {
            let node = files.host.name();
            for (name, lines) in
                files.suspects.iter().filter(|it| !data.contains(&name_without_numbers(it.0)))
            {
                let own: Vec<&str> =
                    lines.iter().map(String::as_str).filter(|line| !is_sent(line)).collect();
                let found =
                    patterns.scan(node, own.join("\n").as_bytes(), &circumstances, |_| 0)?;
                if let Some(Observation::Invariant { what, .. }) = found.first() {
                    return Ok(Some(doubt(node, what, &Path::new("{data}").join(name), "", "")));
                }
            }
        }
        Ok(None)
    }
}
