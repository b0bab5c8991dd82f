//! The results of a gate or of some of its shards, as stored in `gate.json`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use labrys_checker::violation::ViolationId;
use labrys_config::files::{check_own_file, write_file};
use labrys_config::shard::MAX_SHARDS;
use labrys_recorded::result::RunResult;
use labrys_sort::SharedSort as _;
use labrys_stored::Format;
use serde::{Deserialize, Serialize};

use super::summary::{Report, Summary};
use super::waivers::{Day, Waivers, covering};

/// Name of the results file.
pub const FILE: &str = "gate.json";

/// The runs of a gate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Results {
    /// Version of this format.
    pub schema: u32,
    /// The seed from which the seeds of all runs derive.
    pub seed: u64,
    /// The day on which the gate ran, which decides whether a waiver has expired.
    pub day: Day,
    /// Total number of shards.
    pub shard_count: u64,
    /// The shards included here, numbered from 1.
    pub shards: BTreeSet<u64>,
    /// Whether the gate, or one of its shards, was stopped early or is still running.
    pub interrupted: bool,
    /// The runs of each campaign, ordered by seed.
    pub campaigns: BTreeMap<String, Vec<RunResult>>,
    /// The waivers.
    pub waivers: Waivers,
    /// How to repeat each new violation, by signature.
    pub reproductions: BTreeMap<String, Reproduction>,
}

/// A new violation, repeated with the same seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Reproduction {
    pub file: PathBuf,
    #[serde(default)]
    pub testbed: labrys_config::TestbedKind,
    pub repetitions: u64,
    /// Number of repetitions with the same violation.
    pub failed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    New,
    /// The violation has a waiver, but it has expired. Counts as new.
    Expired,
    Known,
}

impl Results {
    pub(super) const SCHEMA: u32 = Format::Gate.version();

    /// Reads `gate.json` from `directory`, and makes its paths absolute.
    pub fn read(directory: &Path) -> anyhow::Result<Results> {
        let path = directory.join(FILE);
        let in_file = || path.display().to_string();
        let text = labrys_stored::read(&path).with_context(in_file)?;
        let mut results: Results = Format::Gate.read(&text).with_context(in_file)?;
        ensure!(
            results.shard_count <= MAX_SHARDS,
            "{}: {} shards cannot be merged, only {MAX_SHARDS}",
            path.display(),
            results.shard_count
        );
        for name in results.campaigns.keys() {
            labrys_sanitize::fs::check_name(name)
                .map_err(anyhow::Error::msg)
                .with_context(in_file)?;
        }
        let directory = fs::canonicalize(directory).with_context(in_file)?;
        for path in results.paths() {
            *path = directory.join(&*path);
        }
        Ok(results)
    }

    /// Writes `gate.json` into `directory`, with relative paths so that the directory can be moved
    /// to another machine.
    pub(super) fn write(&self, directory: &Path) -> anyhow::Result<()> {
        let mut results = self.clone();
        for path in results.paths() {
            if let Ok(below) = path.strip_prefix(directory) {
                *path = below.to_owned();
            }
        }
        let report = Report { results: &results, summary: &Summary::of(&results, Vec::new()) };
        Results::check_replaceable(directory)?;
        write_file(&directory.join(FILE), serde_json::to_vec_pretty(&report)?)
    }

    /// Fails if `directory` has a `gate.json` that no gate has written.
    pub fn check_replaceable(directory: &Path) -> anyhow::Result<()> {
        let is_own = |start: &str| {
            [r#""schema":"#, r#""shard_count":"#].iter().all(|field| start.contains(field))
        };
        check_own_file(&directory.join(FILE), &is_own)
    }

    fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let runs = self.campaigns.values_mut().flatten();
        let run_directories = runs.flat_map(|run| {
            run.run_directory
                .iter_mut()
                .chain(run.in_campaign.shown_in.iter_mut().map(|(_, path)| path))
        });
        run_directories
            .chain(self.reproductions.values_mut().map(|reproduction| &mut reproduction.file))
    }

    /// Adds the results of other shards. If `self` and `other` both contain a run, its results are
    /// [merged](RunResult::merge).
    ///
    /// # Errors
    /// The results belong to different gates.
    pub fn join(&mut self, other: Results) -> anyhow::Result<()> {
        let differing = [
            ("seed", self.seed != other.seed),
            ("number of shards", self.shard_count != other.shard_count),
            ("campaigns", !self.campaigns.keys().eq(other.campaigns.keys())),
            ("waivers", self.waivers != other.waivers),
        ];
        if let Some((what, _)) = differing.iter().find(|(_, differs)| *differs) {
            bail!(
                "the shards differ in their {what}. Run all shards with the same files and --seed"
            );
        }
        self.day = self.day.max(other.day);
        self.interrupted |= other.interrupted;
        self.shards.extend(other.shards);
        for (name, runs) in other.campaigns {
            let all = self.campaigns.entry(name).or_default();
            all.extend(runs);
            all.shared_sort_by_key(|run| run.seed);
            all.dedup_by(|later, kept| {
                let is_same_run = later.seed == kept.seed;
                if is_same_run {
                    kept.merge(later.clone());
                }
                is_same_run
            });
        }
        for (signature, reproduction) in other.reproductions {
            self.reproductions.entry(signature).or_insert(reproduction);
        }
        Ok(())
    }

    pub(super) fn status(&self, campaign: &str, violation: &ViolationId) -> Status {
        match covering(&self.waivers, campaign, violation) {
            None => Status::New,
            Some((_, waiver)) if waiver.expires < self.day => Status::Expired,
            Some(_) => Status::Known,
        }
    }

    /// Returns the numbers of the shards that are not included.
    pub fn missing_shards(&self) -> Vec<u64> {
        (1..=self.shard_count).filter(|shard| !self.shards.contains(shard)).collect()
    }
}
