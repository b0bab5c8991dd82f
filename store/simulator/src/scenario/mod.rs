//! Scenarios: scripted simulations of examples from the literature, with the expected verdicts for
//! the correct store and a defective one.
//!
//! A scenario is a file, `store/simulator/scenarios/NAME.toml`, with a two-paragraph explanation,
//! test options, a script (see `step`) and the expected results. A scenario uses no randomness.
//! Every latency is fixed (1 ms per message), and the election timeout defaults to 10 s, so that
//! elections normally happen only when the script triggers them: `elect n2` advances n2's clock
//! past its timeout. Pre-vote and check-quorum are off by default, as in section 5 of the Raft
//! paper. The ordinary checkers and oracles give the verdict. The run continues after a violation,
//! to show its consequences.

mod runner;
mod step;

use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use include_dir::{Dir, File, include_dir};
use labrys_checker::verdict::Validity;
use labrys_config::{Concurrency, TestOptions};
use labrys_seed::Seed;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use runner::{Interval, Reported};
use step::ScriptLine;

use crate::config::{Config, SimulationOptions};
use crate::run::Simulated;

static FILES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/scenarios");

/// The name and file contents of each built-in scenario.
pub static SCENARIOS: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let named =
        |file: &'static File<'_>| Some((file.path().file_stem()?.to_str()?, file.contents_utf8()?));
    FILES.files().filter_map(named).collect()
});

/// A parsed scenario file.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Scenario {
    pub name: String,
    /// One-line summary.
    pub title: String,
    /// Two paragraphs: what happens, and why it goes right or wrong.
    pub explanation: Vec<String>,
    /// Test options, such as `nodes` and `option`.
    #[serde(default)]
    pub options: TestOptions,
    /// Whether a leader sends one entry at a time and waits for its reply, so that the script can
    /// intervene between entries.
    #[serde(default)]
    pub one_entry_per_message: bool,
    /// One step per line. Blank lines and `#` comments are ignored.
    pub script: String,
    /// The expected verdict for the correct store.
    #[serde(deserialize_with = "valid_or_invalid")]
    pub expected: Validity,
    /// The defects that the scenario exposes.
    #[serde(default)]
    pub defect: Vec<Expectation>,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn by_name<S: Serializer>(validity: &Validity, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(validity.name())
}

fn valid_or_invalid<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Validity, D::Error> {
    match String::deserialize(deserializer)?.as_str() {
        "valid" => Ok(Validity::Valid),
        "invalid" => Ok(Validity::Invalid),
        other => Err(serde::de::Error::unknown_variant(other, &["valid", "invalid"])),
    }
}

/// The expected result of a scenario with one defect enabled.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Expectation {
    pub name: String,
    #[serde(serialize_with = "by_name", deserialize_with = "valid_or_invalid")]
    pub expected: Validity,
    /// All checkers and oracle properties that detect the defect.
    pub seen_by: Vec<String>,
}

/// The result of running a scenario.
#[derive(Debug)]
pub struct ScenarioRun {
    /// Each step and its result.
    pub steps: Vec<Reported>,
    /// Periods during which a node was down, paused, partitioned or slow.
    pub intervals: Vec<Interval>,
    /// History, verdict and messages.
    pub simulated: Simulated,
    /// The violated checkers and oracle properties, sorted.
    pub seen_by: Vec<String>,
}

impl Scenario {
    /// Loads the built-in scenario called `name`.
    pub fn named(name: &str) -> Result<Scenario> {
        let found = SCENARIOS.iter().find(|(known, _)| *known == name);
        let (_, text) = found.with_context(|| {
            let names: Vec<&str> = SCENARIOS.iter().map(|(name, _)| *name).collect();
            labrys_config::unknown_name("scenario", name, &names)
        })?;
        Scenario::parse(name, text)
    }

    /// Parses a scenario file. `name` is used in error messages.
    pub fn parse(name: &str, text: &str) -> Result<Scenario> {
        let scenario: Scenario =
            toml::from_str(text).with_context(|| format!("scenario `{name}`"))?;
        scenario.steps()?;
        Ok(scenario)
    }

    /// Returns the script's lines, without comments and blank lines.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        let lines =
            self.script.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
        lines.filter(|line| !line.is_empty())
    }

    /// Returns the expected verdict with these defects, or `None` if the file does not specify one.
    pub fn expectation(&self, defects: &[String]) -> Option<Validity> {
        match defects {
            [] => Some(self.expected),
            [one] => {
                self.defect.iter().find(|known| known.name == *one).map(|known| known.expected)
            }
            _ => None,
        }
    }

    /// Runs the scenario with these defects enabled. Deterministic.
    pub fn run(&self, defects: &[String]) -> Result<ScenarioRun> {
        let steps = self.steps()?;
        let named = || format!("scenario `{}`", self.name);
        let config = self.config(defects).with_context(named)?;
        let mut runner =
            runner::ScriptRunner::new(&config, self.one_entry_per_message).with_context(named)?;
        for (position, (line, step)) in steps.into_iter().enumerate() {
            runner.perform(line, step).map_err(|problem| self.step_error(position, problem))?;
        }
        runner.finish().with_context(named)
    }

    fn step_error(&self, position: usize, problem: String) -> anyhow::Error {
        anyhow!("scenario `{}`, step {}: {problem}", self.name, position + 1)
    }

    /// Returns the number of nodes.
    pub fn nodes(&self) -> usize {
        self.options.nodes.unwrap_or(3)
    }

    /// Returns the number of clients that the script uses.
    pub fn clients(&self) -> usize {
        let client_of = |(_, step): (String, ScriptLine)| match step {
            ScriptLine::Client { client, .. }
            | ScriptLine::WaitFor(client)
            | ScriptLine::LoseReply(client) => Some(client + 1),
            _ => None,
        };
        self.steps().into_iter().flatten().filter_map(client_of).max().unwrap_or(1)
    }

    /// Parses the script, returning each step with its source line.
    fn steps(&self) -> Result<Vec<(String, ScriptLine)>> {
        let parsed = |(position, line): (usize, &str)| match ScriptLine::parse(line, self.nodes()) {
            Ok(step) => Ok((line.to_owned(), step)),
            Err(problem) => Err(self.step_error(position, problem)),
        };
        self.lines().enumerate().map(parsed).collect()
    }

    fn config(&self, defects: &[String]) -> Result<Config> {
        let overrides = TestOptions {
            name: Some(self.name.clone()),
            nodes: Some(self.nodes()),
            concurrency: Some(Concurrency::Threads(self.clients())),
            nemesis: Some(Vec::new()),
            defect: Some(defects.to_vec()),
            ..TestOptions::default()
        };
        let defaults = TestOptions {
            operation_timeout: Some(Duration::from_secs(3)),
            recovery_timeout: Some(labrys_config::RecoveryTimeout(Some(Duration::from_secs(120)))),
            option: Some(
                ["election-timeout-ms=10000", "pre-vote=false", "check-quorum=false"]
                    .map(str::to_owned)
                    .to_vec(),
            ),
            ..TestOptions::default()
        };
        let test = overrides.or(self.options.clone()).or(defaults).resolve(Seed(1))?;
        Ok(Config { test, simulation: fixed_latencies() })
    }
}

fn fixed_latencies() -> SimulationOptions {
    SimulationOptions {
        randomize_store: false,
        message_us: (1_000, 1_000),
        log_write_us: (500, 500),
        snapshot_us: (2_000, 2_000),
        wake_up_us: (10, 10),
        start_ms: (1, 1),
        ..SimulationOptions::default()
    }
}
