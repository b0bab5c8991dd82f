//! Follows the log files that a description names, and finds the violations in what they gain.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use labrys_catalog::description::oracles::Circumstances;
use labrys_checker::observer::Observation;
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_host::{Host, HostError, ProcessIdentity};
use labrys_sanitize::excess::{Filter, LIMIT_BYTES, has_overflowed};
use labrys_testbed::process::lock;

use super::Cluster;

/// So many bytes are read a second time, to notice that a file was emptied or replaced.
const OVERLAP_BYTES: usize = 64;

/// The most that is read at once, however fast a file grows.
const CHUNK_BYTES: u64 = 4 << 20;

/// A server that empties or renames its log when it starts takes the lines of this time with it.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One log file of one node.
pub(super) struct LogFile {
    node: usize,
    /// As the description has it.
    name: String,
    host: Arc<dyn Host>,
    path: PathBuf,
    /// The last bytes that were read, and the offset of the first of them.
    overlap: (u64, Vec<u8>),
    /// Beyond the limit of a log, it has only the lines that `filter` has kept.
    gained: Vec<u8>,
    filter: Filter,
    /// The part of `gained` that each daemon may have written.
    writers: Vec<(ProcessIdentity, Range<u64>)>,
    was_read: bool,
}

impl LogFile {
    /// Skips what the file has so far.
    fn skip(&mut self) -> Result<()> {
        let counted = self.host.run("wc", &["-c", "--", &self.path.to_string_lossy()])?;
        let length_bytes: u64 = counted.split_whitespace().next().unwrap_or_default().parse()?;
        let offset = length_bytes.saturating_sub(OVERLAP_BYTES as u64);
        self.overlap = (offset, self.host.read_file_from(&self.path, offset)?);
        Ok(())
    }

    fn follow(&mut self) -> Result<(), HostError> {
        let from = self.gained.len() as u64;
        while self.read_chunk()? {}
        self.was_read = true;
        let until = self.gained.len() as u64;
        if from < until {
            // The last daemon may have written some of it, even if it has been replaced since.
            self.writers.last_mut().into_iter().for_each(|(_, part)| part.end = until);
            let is_new = |daemon: &_| self.writers.last().is_none_or(|(last, _)| last != daemon);
            let new = self.host.daemon()?.filter(is_new);
            self.writers.extend(new.map(|daemon| (daemon, from..until)));
        }
        Ok(())
    }

    /// Reads on, and returns whether there may be more.
    fn read_chunk(&mut self) -> Result<bool, HostError> {
        let (offset, known) = (self.overlap.0, self.overlap.1.len());
        let mut content = self.host.read_part(&self.path, offset, CHUNK_BYTES)?;
        if !content.starts_with(&self.overlap.1) {
            self.overlap = Default::default();
            self.gain(b"\n");
            return Ok(true);
        }
        self.gain(&content[known..]);
        let is_full = content.len() as u64 == CHUNK_BYTES;
        let skipped = content.len().saturating_sub(OVERLAP_BYTES);
        self.overlap = (offset + skipped as u64, content.split_off(skipped));
        Ok(is_full)
    }

    fn gain(&mut self, bytes: &[u8]) {
        let room = (LIMIT_BYTES as usize).saturating_sub(self.gained.len());
        let (whole, excess) = bytes.split_at(room.min(bytes.len()));
        self.gained.extend(whole);
        self.gained.extend(self.filter.push(excess));
    }

    /// Returns why the run cannot be valid, if lines that may be violations were dropped.
    fn doubt(&self) -> Option<Observation> {
        let excess = self.gained.get(LIMIT_BYTES as usize..)?;
        let reason = format!(
            "{} of {} has passed its limit of {} MiB, and too many later lines look like \
             violations. Make the node log less",
            self.name,
            self.host.name(),
            LIMIT_BYTES >> 20
        );
        let unknown = Validity::Unknown(UnknownKind::Limit);
        has_overflowed(excess).then(|| Observation::check_result("complete-logs", unknown, &reason))
    }
}

/// Says in a violation that it is from `place`, and so has no position in the node's own log.
pub(super) fn found_in(mut seen: Observation, place: &str) -> Observation {
    if let Observation::Invariant { what, line, age_ms, .. } = &mut seen {
        *what = format!("{what} (in {place})");
        *line = None;
        *age_ms = None;
    }
    seen
}

/// Ignores errors, because `close_log_files` reports a file that can never be read.
fn follow_all(files: &Mutex<Vec<LogFile>>) {
    lock(files).iter_mut().for_each(|file| drop(file.follow()));
}

impl Cluster {
    /// Begins to follow the log files of the nodes, which are on `hosts`. Blocks.
    pub(crate) fn open_log_files(&self, hosts: &[Arc<dyn Host>]) {
        for (node, host) in hosts.iter().enumerate() {
            let mut listed = Vec::new();
            for name in &self.system.description.logs.files {
                let mut file = LogFile {
                    node,
                    name: name.clone(),
                    host: Arc::clone(host),
                    path: self.whole_log(node, name),
                    overlap: Default::default(),
                    gained: Vec::new(),
                    filter: Filter::new(&self.system.description.logs.patterns())
                        .expect("the patterns were checked"),
                    writers: Vec::new(),
                    was_read: false,
                };
                // A node that has not started yet usually has no such file.
                let _ = file.skip();
                listed.push(file.path.clone());
                lock(&self.log_files).push(file);
            }
            self.open_unlisted_logs(node, host, &listed);
        }
        if lock(&self.log_files).is_empty() {
            return;
        }
        let files = Arc::downgrade(&self.log_files);
        std::thread::spawn(move || {
            while let Some(files) = files.upgrade() {
                follow_all(&files);
                drop(files);
                std::thread::sleep(POLL_INTERVAL);
            }
        });
    }

    /// Returns the violations in the log files. A panic counts only once the run `has_ended`, when
    /// it is known which processes have crashed.
    pub(super) async fn violations_in_files(&self, has_ended: bool) -> Result<Vec<Observation>> {
        if self.system.description.logs.files.is_empty() {
            return Ok(Vec::new());
        }
        let files = Arc::clone(&self.log_files);
        let patterns = self.system.description.logs.clone();
        let has_disk_faults = self.settings.disk_faults || self.settings.reboots;
        self.blocking(move |processes| {
            if has_ended {
                follow_all(&files);
            }
            let mut found = Vec::new();
            for file in lock(&files).iter() {
                let crashed = processes.crashes(file.node).unwrap_or_default();
                let is_judged = |(daemon, part): &&(ProcessIdentity, Range<u64>)| {
                    let text = &file.gained[part.start as usize..part.end as usize];
                    let exit = crashed.iter().find(|exit| exit.daemon.process == *daemon);
                    exit.is_some_and(|exit| processes.is_judged_with(file.node, exit, text))
                };
                let excused = file.writers.iter().filter(is_judged);
                let mut crashes: Vec<_> = excused.map(|(_, part)| part.clone()).collect();
                crashes.extend((!has_ended).then_some(0..u64::MAX));
                let circumstances =
                    Circumstances { crashes, has_disk_faults, had_disk_errors: has_disk_faults };
                let is_whole = |line: &&[u8]| has_ended || line.ends_with(b"\n");
                let lines = file.gained.split_inclusive(|byte| *byte == b'\n').filter(is_whole);
                let log = &file.gained[..lines.map(<[u8]>::len).sum()];
                let name = file.path.file_name().unwrap_or_default().to_string_lossy();
                let seen = patterns.scan(file.host.name(), log, &circumstances, |_| 0)?;
                found.extend(seen.into_iter().map(|seen| found_in(seen, &name)));
                if has_ended {
                    found.extend(file.doubt());
                }
            }
            Ok(found)
        })
        .await
    }

    /// Reads what the nodes have written while they stopped. Returns a warning for each log file
    /// that could never be read on any node. Blocks.
    pub(crate) fn close_log_files(&self) -> Vec<String> {
        follow_all(&self.log_files);
        let files = lock(&self.log_files);
        let is_unread =
            |name: &&String| !files.iter().any(|file| file.name == **name && file.was_read);
        let unread = self.system.description.logs.files.iter().filter(is_unread);
        let warning = |name| format!("`logs.files`: {name} could not be read on any node");
        unread.map(warning).chain(self.close_unlisted_logs()).collect()
    }
}
