//! [`RunRequest`]: all that a run is told.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Args as _, FromArgMatches as _};
use labrys_checker::failure::FailureId;
use labrys_harness::config::{ConfigError, RecordedFailure, Sweep, TestConfig, TestOptions, invalid};
use labrys_harness::under_test::System;
use labrys_reports::Problem;
use labrys_seed::Seed;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Recording;

/// All that a run is told. A child process or a queue worker gets it as JSON, with placeholders for its secrets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RunRequest {
    /// The options. With `swarm`, their seed chooses the unset ones. With `failure`, a run that passes is valid only if that is fixed.
    #[serde(serialize_with = "to_toml", deserialize_with = "from_toml")]
    pub options: TestOptions,
    /// Why the run is made.
    pub purpose: Purpose,
    /// An earlier simulated run, whose paths and variables this one gets if it is simulated too.
    pub recording: Option<Arc<Recording>>,
    /// The problems that runs with lower seeds have shown. A simulated run is repeated, for its story, only if it has another one.
    pub seen: Vec<Problem>,
    /// The files that the command writes outside `--out`, such as that of `--junit`. Simulated commands do not see them.
    pub results: Vec<PathBuf>,
    /// The failures and the checkers that a gate excuses in this campaign.
    pub known: BTreeSet<String>,
    /// What stops the run, if it has `fail-fast`.
    pub until: Until,
    /// Whether real nodes get the sandbox of the simulator.
    pub is_sandboxed: bool,
    /// Whether it belongs to a series. A lone command that passes in the simulator then leaves no files.
    pub is_one_of_many: bool,
    /// Whether the user has already been told of its failure.
    pub is_repetition: bool,
}

/// What stops a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Until {
    /// Any violation that is not known.
    #[default]
    NewViolation,
    /// This one, which has stopped an earlier run.
    Violation(FailureId),
    /// One that is like the failure of a campaign file.
    Recurrence(RecordedFailure),
    /// Only its time limit.
    TimeLimit,
}

impl Until {
    /// Returns what makes a run stop where an earlier one did.
    pub(crate) fn as_before(stopped_by: Option<FailureId>) -> Until {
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
    /// To learn about another run. It gets no report.
    Experiment(Experiment),
    /// To find out whether the system replays at all. The run is repeated, and any difference is an error.
    Determinism,
}

/// The run that a replay repeats.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Original {
    /// Its options, without those of the command line.
    #[serde(serialize_with = "to_toml", deserialize_with = "from_toml")]
    pub options: TestOptions,
    /// The run directory that has the campaign file, if one does.
    pub directory: Option<PathBuf>,
    /// Whether the command line changes at most the system. A weaker test would pass without a fix.
    pub is_same_test: bool,
    /// Whether the system is not here, and was taken from where the run was made.
    pub is_elsewhere: bool,
}

/// What a supervised run does besides being a run. Such a run is repeated only for a story.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Experiment {
    /// The archive in which an earlier run has kept its programs. They run in place of the present ones.
    pub programs: Option<PathBuf>,
    /// Where it leaves the execution of its seed.
    pub continuation: Option<Continuation>,
    /// The failure whose story it tells.
    pub story: Option<FailureId>,
}

/// How a run goes on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continuation {
    /// From when, on the clock of the history.
    pub at_ns: u64,
    /// Distinguishes the seeds of continuations. `None` keeps the seed of the run.
    pub number: Option<u64>,
    /// The IDs of the faults that go on. All others end, or never begin.
    pub kept: Vec<u64>,
}

impl RunRequest {
    /// Returns the request for an ordinary test.
    pub fn new(options: TestOptions) -> RunRequest {
        RunRequest { options, ..RunRequest::default() }
    }

    /// Returns the request for a run whose cost is measured, from flags of `labrys test`. It is not repeated if it fails, and has no report.
    pub fn for_measuring<'a>(
        flags: impl IntoIterator<Item = &'a str>,
        out: &Path,
    ) -> Result<RunRequest, clap::Error> {
        let parser = TestOptions::augment_args(clap::Command::new("labrys test").no_binary_name(true));
        let given = TestOptions::from_arg_matches(&parser.try_get_matches_from(flags)?)?;
        let defaults = TestOptions {
            swarm: Some(true),
            seed: Some(Seed(1)),
            out: Some(out.to_owned()),
            ..TestOptions::default()
        };
        Ok(RunRequest {
            purpose: Purpose::Experiment(Experiment::default()),
            ..RunRequest::new(given.or(defaults))
        })
    }

    /// Returns this request with another seed.
    pub fn with_seed(mut self, seed: u64) -> RunRequest {
        self.options.seed = Some(Seed(seed));
        self
    }

    /// Returns whether it stands for a whole sweep.
    pub fn is_sweep(&self) -> bool {
        self.options.failure.is_none()
            && configure(&self.options, Seed(0)).is_ok_and(|(config, _)| config.sweep == Sweep::WHOLE)
    }

    /// Returns the request for another run with the same paths and variables, which no other violation stops.
    pub(crate) fn related(&self, config: &TestConfig, purpose: Purpose) -> RunRequest {
        let until = Until::as_before(self.recording.as_ref().and_then(|it| it.stopped_by.clone()));
        RunRequest {
            purpose,
            until,
            recording: self.recording.clone(),
            ..RunRequest::new(config.to_options())
        }
    }

    /// Returns the configuration and the system of the run.
    pub fn configure(&self) -> Result<(TestConfig, System), ConfigError> {
        let seed = self.options.seed.ok_or_else(|| invalid("--seed", "this run needs one".to_owned()))?;
        configure(&self.options, seed)
    }

    /// Returns the files of results of this command, and of the one that has made the recording.
    pub(super) fn all_results(&self) -> BTreeSet<PathBuf> {
        self.results.iter().chain(self.recording.iter().flat_map(|it| &it.results)).cloned().collect()
    }

    pub(super) fn is_known(&self, failure: &FailureId) -> bool {
        self.known.contains(&failure.to_string())
            || failure.consistency_checker().is_some_and(|it| self.known.contains(it))
    }

    pub(crate) fn is_new(&self, problem: &Problem) -> bool {
        self.seen.iter().all(|seen| seen.identity() != problem.identity())
    }

    pub(super) fn experiment(&self) -> Option<&Experiment> {
        match &self.purpose {
            Purpose::Experiment(experiment) => Some(experiment),
            Purpose::Test | Purpose::Replay(_) | Purpose::Determinism => None,
        }
    }
}

/// Returns the configuration and the system of the run with this seed. With `swarm`, the seed also chooses the unset options.
pub fn configure(options: &TestOptions, seed: Seed) -> Result<(TestConfig, System), ConfigError> {
    labrys_catalog::resolve(TestOptions { seed: Some(seed), ..options.clone() }, seed)
}

fn to_toml<S: Serializer>(options: &TestOptions, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&options.to_toml())
}

fn from_toml<'de, D: Deserializer<'de>>(deserializer: D) -> Result<TestOptions, D::Error> {
    TestOptions::parse(&String::deserialize(deserializer)?, Path::new("the request"))
        .map_err(serde::de::Error::custom)
}
