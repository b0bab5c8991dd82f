//! Runs `labrys test` as a child process. A real run needs its own process, because only a single-threaded process can create the
//! namespaces.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, anyhow};
use labrys_checker::verdict::Validity;
use labrys_harness::config::TestConfig;
use labrys_harness::interrupt;
use labrys_harness::run_directory::RunDirectory;
use labrys_sanitize::secrets;
use serde::Deserialize;

use crate::shrink::cause::Experiment;
use crate::{RunResult, Runner};

const USAGE_EXIT_CODE: i32 = 254;

/// The fields that we need from the output of `labrys test --json`.
#[derive(Deserialize)]
struct TestOutput {
    run_directory: PathBuf,
    detected_after_s: Option<f64>,
    detected_by: Option<String>,
}

pub(crate) fn run(
    runner: &Runner,
    config: &TestConfig,
    experiment: Option<&Experiment>,
) -> anyhow::Result<RunResult> {
    let mut command = Command::new(&runner.program);
    command.args(["test", "--json", "--resolved", &config.to_toml()]);
    if let Some(experiment) = experiment {
        command.args(["--experiment", &serde_json::to_string(experiment)?]);
    }
    // Only the parent reports to GitHub.
    command.env_remove("GITHUB_ACTIONS");
    command.envs(secrets::environment()).stdin(Stdio::null());
    let output = interrupt::child_output(&mut command)
        .with_context(|| format!("starting {}", runner.program.display()))?;
    let (status, stderr) = (output.status, String::from_utf8_lossy(&output.stderr));
    for warning in stderr.lines().filter_map(|line| line.strip_prefix("labrys: warning: ")) {
        runner.warn(&format!("seed {}: {warning}", config.seed));
    }
    if let Some(interrupted) = interrupt::received()
        && output.stdout.is_empty()
    {
        // The child was interrupted before its run began.
        let (seed, reason) = (config.seed.0, interrupted.to_string());
        return Ok(RunResult { seed, validity: Some(Validity::Unknown), reason, ..RunResult::default() });
    }
    if !matches!(status.code(), Some(0..=2)) {
        let error = last_message(&stderr).map_or_else(|| anyhow!("{status}"), |message| anyhow!("{message}"));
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

/// Returns the last message that `labrys` printed. It can span several lines.
fn last_message(stderr: &str) -> Option<&str> {
    let message = stderr.rsplit_once("\nlabrys: ").map(|(_, message)| message);
    message.or_else(|| stderr.strip_prefix("labrys: ")).map(str::trim_end)
}
