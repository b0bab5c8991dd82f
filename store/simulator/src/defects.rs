//! The reference store's defects: known bugs that can be switched on. Each has a file,
//! `store/defects/NAME.toml`, that describes which faults expose it. The file also gives the
//! smallest campaign (test configuration) that finds the defect on real nodes and in the simulator,
//! or explains why no campaign can.
//!
//! [`search`] runs the simulated campaign with successive seeds. It should find every defect, and
//! nothing in the correct store.

use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use include_dir::{Dir, include_dir};
use labrys_checker::verdict::Verdict;
use labrys_checker::violation::Violation;
use labrys_config::{ConfigError, TestConfig, TestOptions};
use labrys_raft::Defect;
use labrys_seed::Seed;
use serde::Deserialize;

use crate::{Config, Options, simulate, violation};

static FILES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../defects");

/// Default options of simulated campaigns.
const DEFAULT_OPTIONS: &str = "rate = 100.0\ntime-limit = \"10s\"\nnemesis-interval = \"1s\"";

/// All defects, sorted by name.
pub static DEFECTS: LazyLock<Vec<DefectFile>> = LazyLock::new(|| {
    let read =
        |defect: &Defect| DefectFile::read(*defect).unwrap_or_else(|error| panic!("{error}"));
    Defect::ALL.iter().map(read).collect()
});

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Contents {
    explanation: Option<String>,
    /// The store's build reads it, for `Defect::etcd_lacks`.
    #[serde(rename = "etcd-lacks")]
    _etcd_lacks: Option<String>,
    exposed_by: String,
    source: Option<String>,
    not_simulated: Option<String>,
    /// For readers of the file: why no client history can reveal the defect.
    #[serde(rename = "hidden-from-clients")]
    _hidden_from_clients: Option<String>,
    /// The properties and checkers whose violation counts as a detection in the simulator. Empty
    /// means all.
    #[serde(default)]
    counts: Vec<String>,
    real: Option<TestOptions>,
    simulated: Option<Options>,
}

/// A defect and the campaigns that expose it.
#[derive(Clone, Debug)]
pub struct DefectFile {
    /// The defect.
    pub defect: Defect,
    contents: Contents,
}

impl DefectFile {
    fn read(defect: Defect) -> Result<DefectFile, ConfigError> {
        let name = format!("{}.toml", defect.name());
        let text = FILES
            .get_file(&name)
            .and_then(|file| file.contents_utf8())
            .expect("each defect is generated from its file");
        let path = Path::new("store/defects").join(name);
        let contents = labrys_config::files::parse_toml(text, &path)?;
        Ok(DefectFile { defect, contents })
    }

    /// Looks up a defect by name.
    pub fn of(name: &str) -> Option<&'static DefectFile> {
        DEFECTS.iter().find(|file| file.name() == name)
    }

    /// Returns the defect's name.
    pub fn name(&self) -> &'static str {
        self.defect.name()
    }

    /// Returns a short description of the faults and load that expose the defect.
    pub fn exposed_by(&self) -> &str {
        &self.contents.exposed_by
    }

    /// Returns why the campaign on real nodes exposes the defect. Empty if there is no such
    /// campaign.
    pub fn explanation(&self) -> String {
        self.contents.explanation.as_deref().unwrap_or_default().replace('\n', " ")
    }

    /// Returns where the bug was published or found.
    pub fn source(&self) -> Option<&str> {
        self.contents.source.as_deref()
    }

    /// Returns whether there is a campaign on real nodes.
    pub fn has_real(&self) -> bool {
        self.contents.real.is_some()
    }

    /// Returns why the simulator cannot express the defect, or `None` if it can.
    pub fn not_simulated(&self) -> Option<&str> {
        self.contents.not_simulated.as_deref()
    }

    /// Returns the campaign on real nodes with the defect enabled, if there is one.
    pub fn real(&self, seed: Seed) -> Result<Option<TestConfig>, ConfigError> {
        let Some(options) = self.contents.real.clone() else { return Ok(None) };
        let name = self.name().to_owned();
        let options = TestOptions { name: Some(name.clone()), defect: Some(vec![name]), ..options };
        options.resolve(seed).map(Some)
    }

    /// Returns the simulated campaign, if there is one. The defect is enabled if `is_defective`.
    pub fn simulated(&self, seed: Seed, is_defective: bool) -> Result<Option<Config>, ConfigError> {
        let Some(Options { test, simulation }) = self.contents.simulated.clone() else {
            return Ok(None);
        };
        let defect = is_defective.then(|| vec![self.name().to_owned()]);
        let defaults = TestOptions::parse(DEFAULT_OPTIONS, Path::new(self.name()))?;
        Options { test: TestOptions { defect, ..test }.or(defaults), simulation }
            .resolve(seed)
            .map(Some)
    }

    /// Returns whether both defects have the same simulated campaign.
    pub fn is_simulated_like(&self, other: &DefectFile) -> bool {
        let campaign =
            |file: &DefectFile| (file.contents.simulated.clone(), file.contents.counts.clone());
        campaign(self) == campaign(other)
    }

    /// Returns the first violation in `verdict` that counts as detecting the defect. Some faults,
    /// such as disk corruption, can make even a correct store fail. If the campaign injects such
    /// faults, the file's `counts` lists the properties and checkers whose violation points to the
    /// defect itself.
    fn violation(&self, verdict: &Verdict) -> Option<Violation> {
        let counts = &self.contents.counts;
        let is_counted =
            |violation: &Violation| counts.is_empty() || counts.contains(&violation.id.checker);
        violation::all(verdict).into_iter().find(is_counted)
    }
}

/// Limits of a search.
#[derive(Clone, Copy, Debug)]
pub struct SearchBudget {
    /// Total simulated time. Each run counts as at least one second, to cover its fixed cost.
    pub simulated: Duration,
    /// Number of runs.
    pub runs: u64,
}

/// The result of a search for a defect.
#[derive(Debug)]
pub struct SearchResult {
    /// Number of runs performed.
    pub runs: u64,
    /// Simulated time of these runs.
    pub simulated: Duration,
    /// The run that exposed the defect, and its violation.
    pub found: Option<(Config, Violation)>,
}

/// Number of consecutive seeds reserved for each search, so that searches with different numbers
/// use different seeds.
const SEEDS_PER_SEARCH: u64 = 1_000_000;

/// Returns the seed of the `run`-th run of a search.
pub fn seed_of(search: u64, run: u64) -> Seed {
    Seed(search.wrapping_mul(SEEDS_PER_SEARCH).wrapping_add(run))
}

/// Runs the simulated campaign of `file` with successive seeds until a run fails or the budget is
/// spent. `number` selects the range of seeds. If `is_defective` is false, the campaign runs
/// against the correct store, so any violation is a false positive. Deterministic.
pub fn search(
    file: &DefectFile,
    number: u64,
    budget: SearchBudget,
    is_defective: bool,
) -> anyhow::Result<SearchResult> {
    let mut result = SearchResult { runs: 0, simulated: Duration::ZERO, found: None };
    let mut spent = Duration::ZERO;
    while spent < budget.simulated && result.runs < budget.runs {
        let Some(config) = file.simulated(seed_of(number, result.runs), is_defective)? else {
            break;
        };
        let simulated = simulate(&config)?;
        result.runs += 1;
        result.simulated += simulated.simulated;
        spent += simulated.simulated.max(Duration::from_secs(1));
        if let Some(violation) = file.violation(&simulated.verdict) {
            result.found = Some((config, violation));
            break;
        }
    }
    Ok(result)
}
