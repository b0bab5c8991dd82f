//! Searches the text files that a node appends to, although `logs.files` does not name them.
//!
//! Such a file need not be a log, so a panic in it makes the run unknown, and not invalid. The
//! files are those in the node's directory and in its image, and those that it has open for
//! writing. Those in its data directory have [rules of their own](super::data_files).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use anyhow::Result;
use labrys_catalog::description::oracles::{
    ASSERTION_FILES, ASSERTIONS_ARCHIVE, Circumstances, LogPatterns,
};
use labrys_checker::observer::Observation;
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_faults::types::{Fault, Nodes, RestartData};
use labrys_history::faults::Action;
use labrys_host::{FileSearch, Host};
use labrys_nemesis::Layout;
use labrys_testbed::image::writable_layers;
use labrys_testbed::process::lock;
use regex::bytes::Regex;

use super::Cluster;
use super::data_files::DataFiles;
use crate::under_test::Processes;

/// The name of the check that a finding makes unknown.
const CHECK: &str = "unlisted-logs";

/// The most bytes that are read of a file at once. Of a longer gain, they are the last ones.
pub(super) const MAX_GAIN_BYTES: u64 = 64 << 20;

/// The unlisted files of one node.
pub(super) struct UnlistedLogs {
    node: usize,
    host: Arc<dyn Host>,
    search: FileSearch,
    /// The node's working directory. If that is on a disk with faults, a file gets a copy in the
    /// node's directory at the first power cut, which has all of its lines.
    works_in: PathBuf,
    /// The length up to which each file has been searched, or was there before the node began, by
    /// its [name](Self::name_of).
    searched_bytes: BTreeMap<PathBuf, u64>,
    /// The number of the node's crashes at the last search.
    crashes: usize,
    has_started: bool,
    /// The ids of the active faults of its disk, which a read of its data could use up.
    disk_faults: BTreeSet<u64>,
    /// The first file with a violation, and that line.
    finding: Option<(PathBuf, String)>,
    /// `None` for an attached node.
    pub(super) data: Option<DataFiles>,
}

/// Why a node's files are searched.
#[derive(Clone, Copy)]
enum Occasion {
    /// The node has exited, or is about to be started. It may be running again already.
    Exit,
    /// Its data directory is about to be emptied or replaced.
    Wipe,
    /// The run has ended.
    End,
}

/// What is the same for the files of all nodes.
struct Rules {
    patterns: LogPatterns,
    has_disk_faults: bool,
    /// The directory of the description.
    system: PathBuf,
}

/// Returns whether Labrys has written a file in the node's directory: as the output of a command of
/// the workload, as a copy of the node's data, or for the node's disk.
fn is_ours(name: &Path) -> bool {
    let Some(top) = name.iter().next() else { return false };
    let top = top.to_string_lossy();
    let number = top.trim_end_matches(".log").strip_prefix("command-");
    number.is_some_and(|number| number.parse::<u64>().is_ok())
        || top == "commands.log"
        || top.starts_with("data.labrys-")
        || top.starts_with("disk.json")
}

/// Removes the lines that may be source code, which a node may install as it starts. A runtime does
/// not indent its report, and prints `AssertionError` before a message or alone.
fn without_source(text: &[u8]) -> Vec<u8> {
    static MENTION: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^\s|AssertionError(:\r?$|[^: \r]| [^\[])|(=|raise) AssertionError")
            .expect("the pattern is tested")
    });
    let lines = text.split(|byte| *byte == b'\n').filter(|line| !MENTION.is_match(line));
    lines.collect::<Vec<_>>().join(&b'\n')
}

/// Returns what a file has `gained`, without the lines that may be source code.
pub(super) fn may_be_log_lines(path: &Path, gained: Vec<u8>) -> Vec<u8> {
    let is_usual =
        |ending: &std::ffi::OsStr| ["log", "out", "err"].iter().any(|usual| ending == *usual);
    if path.extension().is_none_or(is_usual) { gained } else { without_source(&gained) }
}

/// Returns whether the file `name` at `path` is only a copy of one of the description's files, such
/// as a script. `system` is the directory of those.
pub(super) fn is_copy(name: &Path, path: &Path, content: &[u8], system: &Path) -> bool {
    let parts: Vec<_> = name.iter().collect();
    let mut endings = (0..parts.len()).map(|start| parts[start..].iter().collect::<PathBuf>());
    endings.any(|ending| {
        let original = system.join(&ending);
        ending.is_relative()
            && original.canonicalize().is_ok_and(|original| original != path)
            && std::fs::read(original).is_ok_and(|original| original == content)
    })
}

/// Returns the doubt that a `line` in a `file` casts. `how` precedes the advice to list the file,
/// and `more` follows all advice.
pub(super) fn doubt(node: &str, line: &str, file: &Path, how: &str, more: &str) -> Observation {
    let reason = format!(
        "{node} wrote `{line}` to {}. If that file is a log, {how}name it in `logs.files`, and \
         such a line is a violation. If the line is harmless, match it in `logs.allowed`{more}",
        file.display()
    );
    Observation::check_result(CHECK, Validity::Unknown(UnknownKind::Suspect), &reason)
}

impl UnlistedLogs {
    /// Skips what is in the node's files before its first start.
    fn skip(&mut self) -> Result<()> {
        if !std::mem::replace(&mut self.has_started, true) {
            let files = self.host.text_files(&self.search)?;
            for (path, file) in files {
                self.searched_bytes.insert(self.name_of(&path).to_owned(), file.bytes);
            }
            self.data.iter_mut().try_for_each(DataFiles::skip)?;
        }
        Ok(())
    }

    /// Returns each file's path and length by its name. One that the node has open elsewhere
    /// becomes a root, so that it is still found after the node has exited.
    fn discover(&mut self) -> Result<BTreeMap<PathBuf, (PathBuf, u64)>> {
        let mut files = BTreeMap::new();
        for (path, file) in self.host.text_files(&self.search)? {
            if !self.search.roots.iter().any(|root| path.starts_with(root)) {
                self.search.roots.push(path.clone());
                // If the run has changed it already, nothing says which of its lines are older.
                let has_changed = file.has_changed || self.host.is_supervised();
                self.searched_bytes.insert(path.clone(), if has_changed { 0 } else { file.bytes });
            }
            let name = self.name_of(&path).to_owned();
            let has_copy = files.contains_key(&name) && path.starts_with(&self.works_in);
            if !has_copy && !is_ours(&name) {
                files.insert(name, (path, file.bytes));
            }
        }
        Ok(files)
    }

    /// Searches what the files have gained. Call it after each exit of the node, so that the last
    /// words of a crash, which is judged separately, can be told from those of other processes.
    fn search(&mut self, processes: &Processes, rules: &Rules, occasion: Occasion) -> Result<()> {
        let is_data_at_risk = match occasion {
            Occasion::Exit => matches!(processes.live_daemon(self.node), Ok(None)),
            Occasion::Wipe => true,
            Occasion::End => false,
        };
        let crashes = processes.crashes(self.node).unwrap_or_default();
        let has_crashed = crashes.len() > std::mem::replace(&mut self.crashes, crashes.len());
        let crash = if has_crashed { crashes.last() } else { None };
        if let Some(data) = &mut self.data {
            let measured = data.note_exit(crash)?;
            if is_data_at_risk && self.disk_faults.is_empty() {
                // A power cut may make this fail, which must not spare the other files.
                let _ = data.search_early(processes, self.node, &rules.system, &measured);
            }
        }
        for (name, (path, bytes)) in self.discover()? {
            let searched = self.searched_bytes.get(&name).copied().unwrap_or(0);
            if bytes == searched || self.finding.is_some() {
                continue;
            }
            // A file that has shrunk was begun anew.
            let from = if bytes < searched { 0 } else { searched };
            let from = from.max(bytes.saturating_sub(MAX_GAIN_BYTES));
            // The node may have removed it since.
            let Ok(gained) = self.host.read_file_from(&path, from) else { continue };
            self.searched_bytes.insert(name, bytes);
            let is_judged =
                crash.is_some_and(|crash| processes.is_judged_with(self.node, crash, &gained));
            let circumstances = Circumstances {
                crashes: is_judged.then_some(0..u64::MAX).into_iter().collect(),
                has_disk_faults: rules.has_disk_faults,
                had_disk_errors: rules.has_disk_faults,
            };
            let lines = may_be_log_lines(&path, gained.clone());
            let found = rules.patterns.scan(self.host.name(), &lines, &circumstances, |_| 0)?;
            if let Some(Observation::Invariant { what, .. }) = found.into_iter().next()
                && !is_copy(self.name_of(&path), &path, &gained, &rules.system)
            {
                self.finding = Some((path, what));
            }
        }
        Ok(())
    }

    fn note_disk_fault(&mut self, id: u64, action: Action) {
        match action {
            Action::Apply => self.disk_faults.insert(id),
            Action::Undo => self.disk_faults.remove(&id),
        };
    }

    /// Returns the path that `logs.files` would give for a file.
    fn name_of<'p>(&self, path: &'p Path) -> &'p Path {
        let Some(directory) = &self.search.began_with else { return path };
        path.strip_prefix(&self.works_in).or(path.strip_prefix(directory)).unwrap_or(path)
    }

    fn doubt(&self) -> Option<Observation> {
        let (path, line) = self.finding.as_ref()?;
        let node = self.host.name();
        let layers = writable_layers(node);
        let (file, how) = match layers.iter().find_map(|layer| path.strip_prefix(layer).ok()) {
            Some(inside) => (Path::new("/").join(inside), "put it into a volume and "),
            None => (self.name_of(path).to_owned(), ""),
        };
        let old = if self.search.roots.contains(path) {
            ". If it is from an earlier run, empty the file"
        } else {
            ""
        };
        Some(doubt(node, line, &file, how, old))
    }
}

impl Cluster {
    /// Prepares the search of the nodes' files. `listed` are those that are searched anyway.
    pub(super) fn open_unlisted_logs(&self, node: usize, host: &Arc<dyn Host>, listed: &[PathBuf]) {
        let process = &self.processes.nodes[node];
        let mut search = FileSearch { skipped: listed.to_vec(), ..FileSearch::default() };
        let mut data = None;
        // The directory of an attached node is not on its machine.
        if !self.is_attached {
            let directory = &process.directory;
            search.began_with = Some(directory.clone());
            search.roots.push(directory.clone());
            if self.members[node].description.image.is_some() {
                search.roots.extend(writable_layers(host.name()));
            }
            search.skipped.extend([process.data_directory.clone(), process.spec.log_file.clone()]);
            // One that is listed may be in both places.
            let relative = listed.iter().filter_map(|path| path.strip_prefix(directory).ok());
            search.skipped.extend(relative.map(|name| process.spec.working_directory().join(name)));
            let is_listed = |path: &&PathBuf| **path != process.data_directory;
            let listed = search.skipped.iter().filter(is_listed).cloned().collect();
            data = Some(DataFiles::new(process, listed, self.system.description.polled_words()));
            let ours = [ASSERTIONS_ARCHIVE, "messages.txt", Layout::DATA_COPIES];
            let ours = ASSERTION_FILES.into_iter().chain(ours);
            search.skipped.extend(ours.map(|name| directory.join(name)));
        }
        lock(&self.unlisted_logs).push(UnlistedLogs {
            node,
            host: Arc::clone(host),
            search,
            works_in: process.spec.working_directory().to_owned(),
            searched_bytes: BTreeMap::new(),
            crashes: 0,
            has_started: false,
            disk_faults: BTreeSet::new(),
            finding: None,
            data,
        });
    }

    /// Notes what is in a node's files before it starts, which may empty them.
    pub(super) async fn skip_unlisted_logs(&self, node: usize) -> Result<()> {
        let all = Arc::clone(&self.unlisted_logs);
        let rules = self.rules();
        self.blocking(move |processes| {
            let mut all = lock(&all);
            let Some(logs) = all.get_mut(node) else { return Ok(()) };
            if logs.has_started {
                // What cannot be read now is left to the next search.
                let _ = logs.search(processes, &rules, Occasion::Exit);
            }
            logs.skip()
        })
        .await
    }

    /// Searches the files that a step of the fault `id` may empty. Blocks.
    pub(crate) fn search_files_before(&self, id: u64, fault: &Fault<Nodes>, action: Action) {
        let on_each = |nodes: &Nodes, work: &dyn Fn(&mut UnlistedLogs)| {
            let mut all = lock(&self.unlisted_logs);
            let is_hit = |logs: &&mut UnlistedLogs| nodes.iter().any(|it| it == logs.host.name());
            all.iter_mut().filter(is_hit).for_each(work);
        };
        let search = |logs: &mut UnlistedLogs, occasion| {
            if logs.has_started {
                // What cannot be read now is left to the next search.
                let _ = logs.search(&self.processes, &self.rules(), occasion);
            }
        };
        match (fault, action) {
            (Fault::Disk { target, .. } | Fault::IoPoint { target, .. }, _) => {
                on_each(target, &|logs| logs.note_disk_fault(id, action));
            }
            (Fault::Restart { target, data: RestartData::Empty }, Action::Apply)
            | (Fault::Restart { target, data: RestartData::Stale }, Action::Undo) => {
                on_each(target, &|logs| search(logs, Occasion::Wipe));
            }
            (
                Fault::Kill { target, .. }
                | Fault::PowerCut { target, .. }
                | Fault::Restart { target, .. },
                Action::Undo,
            ) => on_each(target, &|logs| search(logs, Occasion::Exit)),
            _ => {}
        }
    }

    /// Notes which files the nodes have open.
    pub(super) async fn discover_unlisted_logs(&self) -> Result<()> {
        let all = Arc::clone(&self.unlisted_logs);
        self.blocking(move |_| {
            // A machine that does not answer is reported elsewhere.
            for logs in lock(&all).iter_mut() {
                let _ = logs.discover();
                let _ = logs.data.as_mut().map(|data| data.survey(0));
            }
            Ok(())
        })
        .await
    }

    /// Searches the files of the nodes whose exits are among `seen`.
    pub(super) async fn search_unlisted_logs_after(&self, seen: &[Observation]) -> Result<()> {
        let exited = seen.iter().filter_map(|seen| {
            if let Observation::Exit { node, .. } = seen { Some(node.clone()) } else { None }
        });
        let exited: Vec<String> = exited.collect();
        if exited.is_empty() {
            return Ok(());
        }
        let all = Arc::clone(&self.unlisted_logs);
        let rules = self.rules();
        self.blocking(move |processes| {
            for logs in lock(&all).iter_mut() {
                if exited.iter().any(|name| name == logs.host.name()) {
                    // What cannot be read now is left to the next search.
                    let _ = logs.search(processes, &rules, Occasion::Exit);
                }
            }
            Ok(())
        })
        .await
    }

    /// Searches the files of all nodes for the last time. Returns a warning for each node on which
    /// that fails. Blocks.
    pub(super) fn close_unlisted_logs(&self) -> Vec<String> {
        let rules = self.rules();
        let search = |logs: &mut UnlistedLogs| {
            let searched = logs.search(&self.processes, &rules, Occasion::End).and_then(|()| {
                let mut data = logs.data.iter_mut();
                data.try_for_each(|data| data.search(&self.processes, logs.node, &rules.system))
            });
            let error = searched.err()?;
            Some(format!("searching the files of {}: {error:#}", logs.host.name()))
        };
        lock(&self.unlisted_logs).iter_mut().filter_map(search).collect()
    }

    /// Returns the doubt that the first finding casts on the run, if there is one.
    pub(super) fn doubt_of_unlisted_logs(&self) -> Option<Observation> {
        lock(&self.unlisted_logs).iter().find_map(UnlistedLogs::doubt)
    }

    fn rules(&self) -> Rules {
        Rules {
            patterns: self.system.description.logs.clone(),
            has_disk_faults: self.settings.disk_faults || self.settings.reboots,
            system: self.system.directory.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reports_of_runtimes_stay_and_source_code_goes() {
        let reports = "AssertionError\n12:00 ERROR AssertionError: two leaders\n\
            AssertionError [ERR_ASSERTION]: no\n\
            Exception in thread \"a\" java.lang.AssertionError\n\
            panic: index out of order";
        let source = "    raise AssertionError\nexcept AssertionError:\nfailure = AssertionError\n\
            class Failed(AssertionError):\nvar AssertionError = require('a');\n\t// panicked at";
        let text = format!("{source}\n{reports}");
        assert_eq!(String::from_utf8(without_source(text.as_bytes())).unwrap(), reports);
    }
}
