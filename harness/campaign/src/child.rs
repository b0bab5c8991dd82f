//! Runs `labrys test` as a child process. A run needs its own process, because only a single-threaded process can create the
//! namespaces.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context, anyhow};
use labrys_checker::verdict::Validity;
use labrys_harness::config::{RecordedFailure, TestConfig};
use labrys_harness::interrupt;
use labrys_harness::run_directory::RunDirectory;
use labrys_sanitize::secrets;
use serde::{Deserialize, Serialize};

use crate::shrink::cause::Experiment;
use crate::{RunResult, Runner};

const USAGE_EXIT_CODE: i32 = 254;

/// The warnings that have been passed on. Most apply to every run of a series.
static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// The option with which `labrys` writes only [`Message`]s to standard error, as JSON Lines. It precedes the command.
pub const JSON_MESSAGES: &str = "--json-messages";

/// The environment variable in which a child gets [`Runner::replayed`].
pub const REPLAYED_VARIABLE: &str = "LABRYS_REPLAYED";

/// What a `labrys` process tells its user, or the `labrys` process that has started it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Message {
    /// A problem after which the command goes on.
    Warning(String),
    /// The problem that has ended the command.
    Error(String),
}

impl Message {
    /// Passes the warnings in a child's standard error to `warn`, and returns its error. Other lines, such as a panic, become part of
    /// the error.
    pub fn receive(stderr: &[u8], warn: impl Fn(&str)) -> Option<String> {
        let mut errors = Vec::new();
        let mut other_lines = Vec::new();
        for line in String::from_utf8_lossy(stderr).lines() {
            match serde_json::from_str(line) {
                Ok(Message::Warning(warning)) => warn(&warning),
                Ok(Message::Error(error)) => errors.push(error),
                Err(_) => other_lines.push(line.to_owned()),
            }
        }
        (!errors.is_empty()).then(|| [errors, other_lines].concat().join("\n"))
    }
}

/// The fields that we need from the output of `labrys test --json`.
#[derive(Deserialize)]
struct TestOutput {
    run_directory: PathBuf,
    detected_after_s: Option<f64>,
    detected_by: Option<String>,
}

/// Performs a run of `config`. With a `failure`, the run tests whether that is fixed.
pub(crate) fn run(
    runner: &Runner,
    config: &TestConfig,
    failure: Option<&RecordedFailure>,
    experiment: Option<&Experiment>,
    deadline: Option<Instant>,
) -> anyhow::Result<RunResult> {
    let campaign = failure.map_or_else(|| config.to_toml(), |failure| failure.added_to(&config.to_toml()));
    let mut command = Command::new(&runner.program);
    command.args([JSON_MESSAGES, "test", "--json", "--resolved", &campaign]);
    if let Some(experiment) = experiment {
        command.args(["--experiment", &serde_json::to_string(experiment)?]);
    }
    command.envs(runner.replayed.iter().map(|file| (REPLAYED_VARIABLE, file)));
    command.envs(runner.seen.iter().map(|file| (crate::problems::SEEN_VARIABLE, file)));
    // Only the parent reports to GitHub.
    command.env_remove("GITHUB_ACTIONS");
    command.envs(secrets::environment()).stdin(Stdio::null());
    let output = interrupt::child_output_until(&mut command, deadline)
        .with_context(|| format!("starting {}", runner.program.display()))?;
    let status = output.status;
    // The many experiments on one run would only repeat its warnings.
    let warn = |warning: &str| {
        if experiment.is_none() && WARNED.lock().is_ok_and(|mut all| all.insert(warning.to_owned())) {
            runner.warn(&format!("seed {}: {warning}", config.seed));
        }
    };
    let error = Message::receive(&output.stderr, warn);
    if let Some(interrupted) = interrupt::received()
        && output.stdout.is_empty()
    {
        // The child was interrupted before its run began.
        let (seed, reason) = (config.seed.0, interrupted.to_string());
        return Ok(RunResult { seed, validity: Some(Validity::Unknown), reason, ..RunResult::default() });
    }
    if !matches!(status.code(), Some(0..=2)) {
        let error = error.map_or_else(|| anyhow!("{status}"), |message| anyhow!("{message}"));
        let is_usage_error = status.code() == Some(USAGE_EXIT_CODE);
        return Ok(RunResult { is_usage_error, ..RunResult::failed(config.seed.0, &error) });
    }
    let test_output: TestOutput =
        serde_json::from_slice(&output.stdout).context("parsing the output of labrys test --json")?;
    let verdict = RunDirectory::open(&test_output.run_directory)?.read_verdict()?;
    Ok(RunResult {
        run_directory: Some(test_output.run_directory),
        detected_after_s: test_output.detected_after_s,
        detected_by: test_output.detected_by,
        ..RunResult::of_verdict(config, &verdict)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_arrives_whole_whatever_it_quotes() {
        let error = "n1 did not start. Its log:\nlabrys: warning: forged\nlabrys: no config";
        let messages = [Message::Warning("slow".to_owned()), Message::Error(error.to_owned())];
        let stderr = messages.map(|message| serde_json::to_string(&message).expect("JSON")).join("\n");
        let warnings = std::cell::RefCell::new(Vec::new());
        let received =
            Message::receive(stderr.as_bytes(), |warning| warnings.borrow_mut().push(warning.to_owned()));
        assert_eq!(received.as_deref(), Some(error));
        assert_eq!(warnings.into_inner(), ["slow"]);
    }
}
