//! [`RunRequest`]: the complete input of a run.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use clap::{Args as _, FromArgMatches as _};
use labrys_catalog::system::System;
use labrys_checker::verdict::Verdict;
use labrys_checker::violation::{Violation, ViolationId};
use labrys_config::{ConfigError, RecordedViolation, TestConfig, TestOptions, invalid};
use labrys_seed::Seed;
use labrys_simulator::probe::Probes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Recording;

/// The complete input of a run. A child process or a queue worker receives it as JSON, with
/// placeholders for its secrets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RunRequest {
    /// The options. With `swarm`, their seed chooses the unset ones.
    #[serde(serialize_with = "to_toml", deserialize_with = "from_toml")]
    pub options: TestOptions,
    /// Why the run is made.
    pub purpose: Purpose,
    /// An earlier simulated run, whose paths and variables this one gets if it is simulated too.
    pub recording: Option<Arc<Recording>>,
    /// The files that the command writes outside `--out`, such as that of `--junit`. Simulated
    /// commands do not see them.
    pub results: Vec<PathBuf>,
    /// The violations and checkers for which the gate has waivers in this campaign.
    pub known: BTreeSet<String>,
    /// What stops the run, if it has `fail-fast`.
    pub until: Until,
    /// What a run on real nodes is kept from.
    pub isolation: Isolation,
    /// Whether a valid simulated run removes its directory.
    pub discards_if_valid: bool,
    /// Where the run writes, if not to a new directory in `--out`.
    pub scratch: Option<Scratch>,
    /// The file that gets the trace of a simulated run, if that is to outlive the run.
    pub trace: Option<PathBuf>,
    /// Interrupts the run once it is set.
    #[serde(skip)]
    pub is_cancelled: Arc<AtomicBool>,
}

/// What the programs of a run on real nodes are kept from. A simulated run changes no file of the
/// user, so neither may the real ones that Labrys makes in its place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Isolation {
    /// Nothing, as with `labrys test`.
    #[default]
    None,
    /// What they write outside the run directory is discarded.
    Writes,
    /// Clients and commands also get only the nodes' variables, as in the simulator.
    WritesAndVariables,
}

/// A temporary directory for a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Scratch {
    /// The directory, which is empty.
    pub directory: PathBuf,
    /// The run directory that contains it. The same output is hidden as from a run there.
    pub host: PathBuf,
}

/// The condition that stops a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Until {
    /// Any violation that is not known.
    #[default]
    NewViolation,
    /// The given violation, which stopped an earlier run.
    Violation(ViolationId),
    /// A violation like the one that a campaign file records.
    Recurrence(RecordedViolation),
    /// Only its time limit.
    TimeLimit,
}

impl Until {
    /// Returns the condition that stops a run where an earlier one stopped.
    pub fn as_before(stopped_by: Option<ViolationId>) -> Until {
        stopped_by.map_or(Until::TimeLimit, Until::Violation)
    }
}

/// Why a run is made.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub enum Purpose {
    /// To find violations.
    #[default]
    Test,
    /// To repeat the simulated run that a campaign file describes, perhaps with a changed system.
    Replay(Box<Original>),
    /// To analyse another run, e.g. to shrink it. No report is written.
    Experiment(Experiment),
    /// To watch a simulated run. Its history is not checked, so its result has no verdict.
    Observation {
        /// What to record.
        probes: Box<Probes>,
        /// The file that gets the [effects](labrys_simulator::probe::Effect), masked, as JSON.
        effects: PathBuf,
    },
}

/// The run that a replay repeats.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Original {
    /// Its options, without those of the command line.
    #[serde(serialize_with = "to_toml", deserialize_with = "from_toml")]
    pub options: TestOptions,
    /// The run directory that has the campaign file, if one does.
    pub directory: Option<PathBuf>,
    /// Whether the command line changes at most the system. A weaker test would pass anyway.
    pub is_same_test: bool,
    /// Whether the system was not found here, and was taken from the original run's working
    /// directory.
    pub is_elsewhere: bool,
}

/// Settings of a simulated run that analyses another one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Experiment {
    /// The archive in which an earlier run has kept its programs. They run in place of the present
    /// ones.
    pub programs: Option<PathBuf>,
    /// The point at which the run diverges from the original.
    pub continuation: Option<Continuation>,
    /// If set, the clocks ignore their steps, and start this much later than the `date`.
    pub steady_clocks: Option<Duration>,
    /// Whether nothing will replay the run, so that its busy loops need not be slowed down.
    pub is_only_measured: bool,
}

/// A replay up to a given time, which then continues with another seed or fewer faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continuation {
    /// The time of divergence, on the history's clock.
    pub at_ns: u64,
    /// The index from which the new seed is derived. `None` keeps the run's seed.
    pub number: Option<u64>,
    /// The IDs of the faults to keep. All others are undone at `at_ns`, or never injected.
    pub kept: Vec<u64>,
}

impl RunRequest {
    /// Returns the request for an ordinary test.
    pub fn new(options: TestOptions) -> RunRequest {
        RunRequest { options, ..RunRequest::default() }
    }

    /// Builds the request for a benchmark run from flags of `labrys test`. The run is never
    /// repeated, and has no report.
    pub fn for_measuring<'a>(
        flags: impl IntoIterator<Item = &'a str>,
        out: &Path,
    ) -> Result<RunRequest, clap::Error> {
        let parser =
            TestOptions::augment_args(clap::Command::new("labrys test").no_binary_name(true));
        let given = TestOptions::from_arg_matches(&parser.try_get_matches_from(flags)?)?;
        let defaults = TestOptions {
            swarm: Some(true),
            seed: Some(Seed(1)),
            out: Some(out.to_owned()),
            ..TestOptions::default()
        };
        Ok(RunRequest {
            purpose: Purpose::Experiment(Experiment {
                is_only_measured: true,
                ..Experiment::default()
            }),
            ..RunRequest::new(given.or(defaults))
        })
    }

    /// Returns this request with another seed.
    pub fn with_seed(mut self, seed: u64) -> RunRequest {
        self.options.seed = Some(Seed(seed));
        self
    }

    /// Returns the request for another run with the same paths and variables, which no other
    /// violation stops.
    pub fn related(&self, config: &TestConfig, purpose: Purpose) -> RunRequest {
        let until = Until::as_before(
            self.recording.as_ref().and_then(|recording| recording.stopped_by.clone()),
        );
        RunRequest {
            purpose,
            until,
            recording: self.recording.clone(),
            ..RunRequest::new(config.to_options())
        }
    }

    /// Returns the configuration and the system of the run.
    pub fn configure(&self) -> Result<(TestConfig, System), ConfigError> {
        let seed = self.options.seed.ok_or_else(|| invalid("--seed", "this run needs one"))?;
        configure(&self.options, seed)
    }

    /// Returns the result files, such as JUnit XML, of this command and of the recorded one.
    pub(super) fn all_results(&self) -> BTreeSet<PathBuf> {
        self.results
            .iter()
            .chain(self.recording.iter().flat_map(|recording| &recording.results))
            .cloned()
            .collect()
    }

    /// Returns whether the run looks for new violations, rather than reproducing one for a replay
    /// or for shrinking.
    pub fn is_searching(&self) -> bool {
        matches!(self.purpose, Purpose::Test)
            && self.until == Until::NewViolation
            && labrys_config::interrupt::received().is_none()
    }

    /// Returns whether the violation has a waiver.
    pub fn is_known(&self, violation: &ViolationId) -> bool {
        self.known.contains(&violation.to_string())
            || violation.consistency_checker().is_some_and(|checker| self.known.contains(checker))
    }

    /// Returns the violation that has stopped the run, or else the first that is not known, or else
    /// the first.
    pub fn main_violation(
        &self,
        verdict: &Verdict,
        stopped_by: Option<&ViolationId>,
    ) -> Option<Violation> {
        Violation::all(verdict).into_iter().min_by_key(|violation| {
            (Some(&violation.id) != stopped_by, self.is_known(&violation.id))
        })
    }

    /// Returns the settings of the run, if it is an experiment.
    pub fn experiment(&self) -> Option<&Experiment> {
        match &self.purpose {
            Purpose::Experiment(experiment) => Some(experiment),
            Purpose::Test | Purpose::Replay(_) | Purpose::Observation { .. } => None,
        }
    }
}

/// Returns the configuration and the system of the run with this seed. With `swarm`, the seed also
/// chooses the unset options.
pub fn configure(options: &TestOptions, seed: Seed) -> Result<(TestConfig, System), ConfigError> {
    crate::resolve::resolve(TestOptions { seed: Some(seed), ..options.clone() }, seed)
}

fn to_toml<S: Serializer>(options: &TestOptions, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&options.to_toml())
}

fn from_toml<'de, D: Deserializer<'de>>(deserializer: D) -> Result<TestOptions, D::Error> {
    TestOptions::parse(&String::deserialize(deserializer)?, Path::new("the request"))
        .map_err(serde::de::Error::custom)
}
