//! Bounds the disk space of a series.
//!
//! The first and the smallest run of each violation stay complete. The others are *spare*: they
//! lose their nodes' data at once. When the rest of them exceeds an allowance, the oldest keep only
//! their configuration, their faults and their verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use labrys_checker::verdict::Validity;
use labrys_checker::violation::Violation;
use labrys_config::run_directory::RunDirectory;
use labrys_recorded::runs::{self, SUMMARY};
use labrys_sort::InsertAll as _;
use labrys_testbed::remove_data;
use walkdir::WalkDir;
use walkdir::os::unix::MetadataExt as _;

use super::salvage::Attempt;

/// Disk space for spare runs: enough for about ten at the default rate of operations.
const ALLOWANCE_BYTES: u64 = 100 << 20;

#[derive(Debug, Default)]
pub(super) struct Retention {
    /// The runs that still have their history, oldest first.
    runs: Vec<Run>,
    without_data: usize,
    trimmed: usize,
    removed_bytes: u64,
}

#[derive(Debug)]
struct Run {
    directory: RunDirectory,
    campaign: String,
    seed: u64,
    kinds: BTreeSet<Kind>,
    /// Its faults and its milliseconds, as the list of violations compares them.
    size: (usize, Option<u64>),
    /// Its disk space, once it is spare.
    spare_bytes: Option<u64>,
}

/// A class of runs, of which the first and the smallest are kept.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// A violation or an unknown check, as a series groups them.
    InSeries(String, bool, bool),
    /// A violation, as a gate groups them.
    InGate(String),
    /// Any other run that is not valid.
    Unexplained(Option<Validity>),
}

impl Retention {
    /// Takes over a complete run, and deletes what is no longer needed.
    pub fn add(&mut self, attempt: &Attempt, is_cut_short: bool) -> Result<()> {
        // A gate deletes valid runs.
        let Some(summary) = runs::recorded(&attempt.directory) else { return Ok(()) };
        let directory = RunDirectory::open(&attempt.directory)?;
        if directory.verdict().exists() && !directory.history().exists() {
            return Ok(());
        }
        let violations = summary.violations.iter().map(|violation| violation.identity());
        let mut kinds: BTreeSet<_> = violations
            .map(|(name, clock, undecided)| Kind::InSeries(name.to_owned(), clock, undecided))
            .insert_all();
        if summary.validity == Some(Validity::Invalid) {
            kinds.extend(
                Violation::all(&directory.read_verdict()?)
                    .iter()
                    .map(|violation| Kind::InGate(violation.id.to_string())),
            );
        } else if is_cut_short {
            // A run that was cut short must not displace a finished one as the example of a
            // violation.
            kinds = [Kind::Unexplained(None)].into();
        } else if summary.validity != Some(Validity::Valid) && kinds.is_empty() {
            kinds.insert(Kind::Unexplained(summary.validity));
        }
        let size = (summary.fault_count.unwrap_or(usize::MAX), summary.duration_ms);
        self.runs.push(Run {
            directory,
            campaign: attempt.campaign.clone(),
            seed: attempt.seed,
            kinds,
            size,
            spare_bytes: None,
        });
        self.enforce(ALLOWANCE_BYTES)
    }

    /// Returns the positions of the runs that stay complete.
    fn examples(&self) -> BTreeSet<usize> {
        let mut by_kind: BTreeMap<_, Vec<(usize, &Run)>> = BTreeMap::new();
        for (position, run) in self.runs.iter().enumerate() {
            run.kinds.iter().for_each(|kind| {
                by_kind.entry((&run.campaign, kind)).or_default().push((position, run))
            });
        }
        let chosen = by_kind.values().flat_map(|runs| {
            [
                runs.iter().min_by_key(|(_, run)| run.seed),
                runs.iter().min_by_key(|(_, run)| (run.size, run.seed)),
            ]
        });
        chosen.flatten().map(|(position, _)| *position).collect()
    }

    fn enforce(&mut self, allowance_bytes: u64) -> Result<()> {
        let examples = self.examples();
        for (position, run) in self.runs.iter_mut().enumerate() {
            if run.spare_bytes.is_none() && !examples.contains(&position) {
                let before_bytes = disk_bytes(run.directory.path());
                let nodes = WalkDir::new(run.directory.nodes())
                    .follow_root_links(false)
                    .min_depth(1)
                    .max_depth(1);
                nodes
                    .into_iter()
                    .flatten()
                    .filter(|node| node.file_type().is_dir())
                    .for_each(|node| remove_data(node.path()));
                let removed_bytes = before_bytes
                    .saturating_sub(*run.spare_bytes.insert(disk_bytes(run.directory.path())));
                self.without_data += usize::from(removed_bytes > 0);
                self.removed_bytes += removed_bytes;
            }
        }
        // The last run stays, because `latest` points to it.
        while self.runs.iter().flat_map(|run| run.spare_bytes).sum::<u64>() > allowance_bytes
            && let Some(oldest) =
                self.runs[..self.runs.len() - 1].iter().position(|run| run.spare_bytes.is_some())
        {
            let run = self.runs.remove(oldest).directory;
            let before_bytes = disk_bytes(run.path());
            trim(&run).with_context(|| run.path().display().to_string())?;
            self.trimmed += 1;
            self.removed_bytes += before_bytes.saturating_sub(disk_bytes(run.path()));
        }
        Ok(())
    }

    /// Returns a line about what was deleted, if anything was.
    pub fn summary(&self) -> String {
        let parts = [
            ("the nodes' data", self.without_data),
            ("the history, logs and report", self.trimmed),
        ];
        let parts = parts.iter().filter(|(_, runs)| *runs > 0);
        let parts: Vec<_> = parts.map(|(what, runs)| format!("{what} of {runs}")).collect();
        if parts.is_empty() {
            return String::new();
        }
        format!(
            "deleted {} of these runs ({} MiB). Kept: every verdict, and the first and the \
             smallest run of each violation\n",
            parts.join(", and "),
            self.removed_bytes.div_ceil(1 << 20)
        )
    }
}

fn disk_bytes(directory: &Path) -> u64 {
    WalkDir::new(directory)
        .into_iter()
        .flatten()
        .flat_map(|entry| entry.metadata())
        // The log of a node has two names.
        .map(|metadata| {
            metadata.blocks() * 512 / if metadata.is_file() { metadata.nlink().max(1) } else { 1 }
        })
        .sum()
}

/// Deletes the large files of a run, but none that the user has added.
fn trim(run: &RunDirectory) -> Result<()> {
    let kept = [
        run.path().join(SUMMARY),
        run.writer(),
        run.spec(),
        run.schedule(),
        run.suite(),
        run.recording(),
        run.follow_up(),
    ];
    let parts = run.parts().directory().to_owned();
    for part in [run.history(), parts, run.nodes(), run.logs(), run.report(), run.internal()]
        .iter()
        .filter(|part| part.exists())
    {
        for entry in WalkDir::new(part).follow_root_links(false).contents_first(true) {
            let entry = entry.map_err(labrys_sanitize::walk::with_cause)?;
            if kept.iter().any(|file| file.starts_with(entry.path())) {
                continue;
            }
            if entry.file_type().is_dir() {
                fs::remove_dir(entry.path())?
            } else {
                fs::remove_file(entry.path())?
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use labrys_config::files::write_file;

    use super::*;

    #[test]
    fn the_first_and_the_smallest_run_of_each_violation_stay_complete_and_every_verdict_stays() {
        const FILES: [&str; 4] =
            ["verdict.json", "notes.txt", "history.jsonl", "nodes/n1/data/wal"];
        let out = tempfile::tempdir().unwrap();
        let mut retention = Retention::default();
        let runs = [("a", 5), ("a", 3), ("", 1), ("a b", 9), ("a", 2), ("a", 4), ("a", 7)];
        for (seed, (violations, faults)) in (0..).zip(runs) {
            let path = out.path().join(format!("{seed}"));
            FILES.iter().for_each(|file| write_file(&path.join(file), "x").unwrap());
            retention.runs.push(Run {
                directory: RunDirectory::in_empty(path).unwrap(),
                campaign: String::new(),
                seed,
                kinds: violations
                    .split_whitespace()
                    .map(|name| Kind::InGate(name.to_owned()))
                    .collect(),
                size: (faults, None),
                spare_bytes: None,
            });
            retention.enforce(0).unwrap();
        }
        let left = |seed| {
            FILES
                .iter()
                .take_while(|file| out.path().join(format!("{seed}/{file}")).exists())
                .count()
        };
        assert_eq!((0..runs.len()).map(left).collect::<Vec<_>>(), [4, 2, 2, 4, 4, 2, 3]);
        assert!(
            retention.summary().starts_with(
                "deleted the nodes' data of 4, and the history, logs and report of 3 of"
            )
        );
    }
}
