//! The defects of the reference store, a file each: `store/defects/NAME.toml` says what exposes one, with the smallest campaign on real nodes
//! and the smallest one in the simulator, or why there is none.
//!
//! [`search`] runs the simulated campaign with seed after seed. The harness is good if that finds each defect, and nothing on the correct store.

use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use include_dir::{Dir, include_dir};
use labrys_checker::verdict::Verdict;
use labrys_harness::config::{ConfigError, TestConfig, TestOptions};
use labrys_seed::Seed;
use labrys_store::raft::Defect;
use serde::Deserialize;

use crate::failure::Failure;
use crate::shrink::simulate;

static FILES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../store/defects");

/// Options of all simulated campaigns that do not set them.
const USUAL: &str = "testbed = \"sim\"\nrate = 100.0\ntime-limit = \"10s\"\nnemesis-interval = \"1s\"";

/// Every defect with its file, in order of their names.
pub static DEFECTS: LazyLock<Vec<DefectFile>> = LazyLock::new(|| {
    let read = |defect: &Defect| DefectFile::read(*defect).unwrap_or_else(|error| panic!("{error}"));
    Defect::ALL.iter().map(read).collect()
});

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Written {
    explanation: Option<String>,
    exposed_by: String,
    source: Option<String>,
    not_simulated: Option<String>,
    hidden_from_clients: Option<String>,
    /// The properties and checkers whose violation in the simulator counts; empty: all.
    #[serde(default)]
    counts: Vec<String>,
    real: Option<TestOptions>,
    simulated: Option<TestOptions>,
}

/// A defect, and what exposes it.
#[derive(Clone, Debug)]
pub struct DefectFile {
    /// The defect.
    pub defect: Defect,
    written: Written,
}

impl DefectFile {
    fn read(defect: Defect) -> Result<DefectFile, ConfigError> {
        let name = format!("{}.toml", defect.name());
        let text = FILES.get_file(&name).and_then(|file| file.contents_utf8()).unwrap_or_default();
        let path = Path::new("store/defects").join(name);
        let written = toml::from_str(text)
            .map_err(|source| ConfigError::Malformed { path, source: Box::new(source) })?;
        Ok(DefectFile { defect, written })
    }

    /// The file of the defect with this name.
    pub fn of(name: &str) -> Option<&'static DefectFile> {
        DEFECTS.iter().find(|file| file.name() == name)
    }

    /// The defect's name.
    pub fn name(&self) -> &'static str {
        self.defect.name()
    }

    /// Whether the defaults of `labrys test` must not be tuned to it: about a third of the defects, chosen by their names alone, show what the
    /// defaults find that no one has had in mind.
    pub fn is_set_aside(&self) -> bool {
        Seed(0).fork(self.name()).0.is_multiple_of(3)
    }

    /// The faults and the load that expose it, in a few words.
    pub fn exposed_by(&self) -> &str {
        &self.written.exposed_by
    }

    /// Why the campaign on real nodes exposes it; empty if there is none.
    pub fn explanation(&self) -> String {
        self.written.explanation.as_deref().unwrap_or_default().replace('\n', " ")
    }

    /// Where the bug is described, or was found.
    pub fn source(&self) -> Option<&str> {
        self.written.source.as_deref()
    }

    /// Whether there is a campaign on real nodes.
    pub fn has_real(&self) -> bool {
        self.written.real.is_some()
    }

    /// Why the simulator cannot express it.
    pub fn not_simulated(&self) -> Option<&str> {
        self.written.not_simulated.as_deref()
    }

    /// Why no history of clients can show it.
    pub fn hidden_from_clients(&self) -> Option<&str> {
        self.written.hidden_from_clients.as_deref()
    }

    /// The campaign on real nodes, with the defect switched on; `None` if there is none.
    pub fn real(&self, seed: Seed) -> Result<Option<TestConfig>, ConfigError> {
        let Some(options) = self.written.real.clone() else { return Ok(None) };
        let name = self.name().to_owned();
        let own = TestOptions { name: Some(name.clone()), defect: Some(vec![name]), ..options };
        own.resolve(seed).map(Some)
    }

    /// The campaign in the simulator, with the defect switched on or not; `None` if there is none.
    pub fn simulated(&self, seed: Seed, is_defective: bool) -> Result<Option<TestConfig>, ConfigError> {
        let Some(options) = self.written.simulated.clone() else { return Ok(None) };
        let defect = is_defective.then(|| vec![self.name().to_owned()]);
        let usual = TestOptions::parse(USUAL, Path::new(self.name()))?;
        TestOptions { defect, ..options }.or(usual).resolve(seed).map(Some)
    }

    /// Whether both have the same campaign in the simulator, but for the defect.
    pub fn is_simulated_like(&self, other: &DefectFile) -> bool {
        let campaign = |file: &DefectFile| (file.written.simulated.clone(), file.written.counts.clone());
        campaign(self) == campaign(other)
    }

    /// The failure of a run that counts as a sign of the defect: any, or, where the faults alone can do harm (a corrupted disk), only those of
    /// certain properties.
    fn failure(&self, verdict: &Verdict) -> Option<Failure> {
        let counts = &self.written.counts;
        let is_counted = |failure: &Failure| counts.is_empty() || counts.contains(&failure.of);
        Failure::all(verdict).into_iter().find(is_counted)
    }
}

/// How long a search lasts.
#[derive(Clone, Copy, Debug)]
pub struct SearchBudget {
    /// Simulated time. A run that ends at once counts as a second, because it has a cost, too.
    pub simulated: Duration,
    /// Number of runs.
    pub runs: u64,
}

/// The result of a search for a defect from one seed on.
#[derive(Debug)]
pub struct SearchResult {
    /// Runs until it was found, or all of them.
    pub runs: u64,
    /// Simulated time of these runs.
    pub simulated: Duration,
    /// The run that shows the defect, and its failure.
    pub found: Option<(TestConfig, Failure)>,
}

/// Seeds of the runs of one search follow each other; those of different searches are apart.
const SEEDS_OF_A_SEARCH: u64 = 1_000_000;

/// The seed of a run of a search.
pub fn seed_of(search: u64, run: u64) -> Seed {
    Seed(search.wrapping_mul(SEEDS_OF_A_SEARCH).wrapping_add(run))
}

/// Runs the simulated campaign of `file` with seed after seed until one fails, or the budget is spent. Without the defect
/// (`is_defective` is false) a failure is a false alarm. A function of its arguments.
pub fn search(
    file: &DefectFile,
    number: u64,
    budget: SearchBudget,
    is_defective: bool,
) -> anyhow::Result<SearchResult> {
    let mut result = SearchResult { runs: 0, simulated: Duration::ZERO, found: None };
    let mut spent = Duration::ZERO;
    while spent < budget.simulated && result.runs < budget.runs {
        let Some(config) = file.simulated(seed_of(number, result.runs), is_defective)? else { break };
        let simulated = simulate(&config)?;
        result.runs += 1;
        result.simulated += simulated.simulated;
        spent += simulated.simulated.max(Duration::from_secs(1));
        if let Some(failure) = file.failure(&simulated.verdict) {
            result.found = Some((config, failure));
            break;
        }
    }
    Ok(result)
}
