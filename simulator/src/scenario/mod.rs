//! Scenarios: what papers tell in prose, step by step in the simulated world, with the verdict that is expected of the clean store
//! and of a broken one.
//!
//! A scenario is a file (`simulator/scenarios/NAME.toml`): two paragraphs that explain it, options of a test, a script of exact steps
//! (`step`), and what is expected. Everything takes a fixed time (a message a millisecond), and elections happen only where the
//! script says so: unless a file says otherwise, election timeouts are 10 s, there is no pre-vote and no check-quorum, as in
//! section 5 of the Raft paper, and `elect n2` lets n2's clock jump over its timeout. So nothing in a scenario hangs on luck. The
//! verdict is that of the ordinary checkers and oracles; a run goes on after a violation, to show what comes of it.

mod stage;
mod step;

use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use include_dir::{Dir, File, include_dir};
use labrys_checker::Budget;
use labrys_checker::verdict::Validity;
use labrys_harness::config::{Concurrency, SimulationOptions, TestConfig, TestOptions};
use labrys_seed::Seed;
use serde::{Deserialize, Serialize};

pub use stage::{Interval, Reported};
use step::Step;

use crate::run::Simulated;

static FILES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/scenarios");

/// The scenarios that come with Labrys: name and file.
pub static SCENARIOS: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let named = |file: &'static File<'_>| Some((file.path().file_stem()?.to_str()?, file.contents_utf8()?));
    FILES.files().filter_map(named).collect()
});

/// A scenario, as its file has it.
#[allow(missing_docs, reason = "the names say it")]
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Scenario {
    pub name: String,
    /// What it is about, in a line.
    pub title: String,
    /// Two paragraphs: what happens, and why it goes right or wrong.
    pub explanation: Vec<String>,
    /// Options of a test: `nodes`, `option`, …
    #[serde(default)]
    pub options: TestOptions,
    /// Whether a leader sends one entry at a time, and the next when the last was answered, so that a step can come in between.
    #[serde(default)]
    pub one_entry_per_message: bool,
    /// A step a line; empty lines and what follows a `#` are for people.
    pub script: String,
    /// The verdict on the clean store.
    pub expected: Validity,
    /// Those that make it go wrong.
    #[serde(default)]
    pub defect: Vec<Expectation>,
}

/// What a defect makes of a scenario.
#[allow(missing_docs, reason = "the names say it")]
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Expectation {
    pub name: String,
    pub expected: Validity,
    /// The checkers and oracles' properties that see it, all of them.
    pub seen_by: Vec<String>,
}

/// What came of a scenario.
#[derive(Debug)]
pub struct ScenarioRun {
    /// Each step, with what happened.
    pub steps: Vec<Reported>,
    /// While what a node was down, stopped or slow.
    pub intervals: Vec<Interval>,
    /// History, verdict and messages.
    pub simulated: Simulated,
    /// Who saw a violation: checkers, and properties of oracles; sorted.
    pub seen_by: Vec<String>,
}

impl Scenario {
    /// The one of that name.
    pub fn named(name: &str) -> Result<Scenario> {
        let found = SCENARIOS.iter().find(|(known, _)| *known == name);
        let (_, text) = found.with_context(|| {
            let names: Vec<&str> = SCENARIOS.iter().map(|(name, _)| *name).collect();
            format!("unknown scenario `{name}`. Use one of {}", names.join(", "))
        })?;
        Scenario::parse(name, text)
    }

    /// One from the text of a file; `name` is what complaints call it.
    pub fn parse(name: &str, text: &str) -> Result<Scenario> {
        let scenario: Scenario = toml::from_str(text).with_context(|| format!("scenario `{name}`"))?;
        scenario.steps()?;
        Ok(scenario)
    }

    #[allow(missing_docs, reason = "the names say it")]
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        let spoken = self.script.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
        spoken.filter(|line| !line.is_empty())
    }

    /// What is expected with these defects; `None`: nobody has said.
    pub fn expectation(&self, defects: &[String]) -> Option<Validity> {
        match defects {
            [] => Some(self.expected),
            [one] => self.defect.iter().find(|known| known.name == *one).map(|known| known.expected),
            _ => None,
        }
    }

    /// Plays it, with these defects of the store switched on. The same every time.
    pub fn run(&self, defects: &[String]) -> Result<ScenarioRun> {
        let steps = self.steps()?;
        let named = || format!("scenario `{}`", self.name);
        let config = self.config(defects).with_context(named)?;
        let mut stage = stage::Stage::new(&config, self.one_entry_per_message).with_context(named)?;
        for (position, (line, step)) in steps.into_iter().enumerate() {
            stage.perform(line, step).map_err(|problem| self.wrong(position, problem))?;
        }
        stage.finish(Budget::unlimited()).with_context(named)
    }

    fn wrong(&self, position: usize, problem: String) -> anyhow::Error {
        anyhow!("scenario `{}`, step {}: {problem}", self.name, position + 1)
    }

    /// How many nodes there are.
    pub fn nodes(&self) -> usize {
        self.options.nodes.unwrap_or(3)
    }

    /// How many clients its script names.
    pub fn clients(&self) -> usize {
        let client_of = |(_, step): (String, Step)| match step {
            Step::Client { client, .. } | Step::WaitFor(client) | Step::LoseReply(client) => Some(client + 1),
            _ => None,
        };
        self.steps().into_iter().flatten().filter_map(client_of).max().unwrap_or(1)
    }

    /// Its steps, each as it is written.
    fn steps(&self) -> Result<Vec<(String, Step)>> {
        let parsed = |(position, line): (usize, &str)| match Step::parse(line, self.nodes()) {
            Ok(step) => Ok((line.to_owned(), step)),
            Err(problem) => Err(self.wrong(position, problem)),
        };
        self.lines().enumerate().map(parsed).collect()
    }

    fn config(&self, defects: &[String]) -> Result<TestConfig> {
        let ours = TestOptions {
            name: Some(self.name.clone()),
            nodes: Some(self.nodes()),
            concurrency: Some(Concurrency::Threads(self.clients())),
            nemesis: Some(Vec::new()),
            defect: Some(defects.to_vec()),
            simulation: Some(exact()),
            ..TestOptions::default()
        };
        let usual = TestOptions {
            operation_timeout: Some(Duration::from_secs(3)),
            recovery_timeout: Some(Duration::from_secs(120)),
            option: Some(
                ["election-timeout-ms=10000", "pre-vote=false", "check-quorum=false"]
                    .map(str::to_owned)
                    .to_vec(),
            ),
            ..TestOptions::default()
        };
        Ok(ours.or(self.options.clone()).or(usual).resolve(Seed(1))?)
    }
}

fn exact() -> SimulationOptions {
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
