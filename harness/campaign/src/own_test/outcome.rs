//! [`TestOutcome`]: what a library learns about its test.

use std::path::Path;

use labrys_checker::verdict::Validity;
use labrys_config::run_directory::RunDirectory;
use labrys_recorded::result::RunResult;
use labrys_recorded::runs::read_optional;
use labrys_run::control::protocol::Finish;
use labrys_sanitize::shell;
use schemars::JsonSchema;
use serde::Serialize;

use super::{Switches, TestRequest};

/// The result of a test, for all its seeds.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct TestOutcome {
    /// Whether the test has passed, and Labrys has found nothing.
    pub passed: bool,
    /// Unless it has passed, what to show after the test's own failure: what Labrys has found, the
    /// path of the report, and the command that repeats the test.
    pub message: String,
    /// What the test has printed, in the run that has failed or else in the first.
    pub output: String,
    /// Whether that output has already been shown.
    pub was_live: bool,
    /// The `report` of the test's `finish` call in that run.
    pub report: serde_json::Value,
}

impl TestOutcome {
    /// Returns the outcome of a test that could not be run.
    pub fn of_error(error: &anyhow::Error) -> TestOutcome {
        let message = labrys_sanitize::secrets::mask(&format!("labrys: {error:#}"));
        TestOutcome { message, ..TestOutcome::default() }
    }

    pub(super) fn of(
        request: &TestRequest,
        switches: &Switches,
        run: &RunResult,
        passed: bool,
    ) -> TestOutcome {
        let directory = run.run_directory.as_deref().and_then(|path| RunDirectory::open(path).ok());
        // A run that was cut short has neither.
        let finish = directory.as_ref().and_then(|directory| {
            read_optional::<Finish>(&directory.finish_of_test()).ok().flatten()
        });
        let output = directory.iter().flat_map(RunDirectory::logs_of_test).map(std::fs::read);
        let output: Vec<u8> = output.flatten().flatten().collect();
        let finish = finish.unwrap_or_default();
        let mut lines = Vec::new();
        if !passed {
            lines = findings(request, run, finish.failure.is_some());
            lines.extend(next_steps(request, switches, run));
        }
        TestOutcome {
            passed,
            message: lines.join("\n"),
            output: String::from_utf8_lossy(&output).into_owned(),
            was_live: request.is_live && !switches.is_simulated,
            report: finish.report,
        }
    }
}

/// Returns what Labrys has found. The library has already shown the test's own failure, if it
/// `has_failed`.
fn findings(request: &TestRequest, run: &RunResult, has_failed: bool) -> Vec<String> {
    if let Some(error) = &run.failure.error {
        return vec![format!("labrys: {error}")];
    }
    if !run.is(Validity::Invalid) {
        return vec![format!("labrys: the result is unknown: {}", run.reason)];
    }
    let own_failure = format!("`{}` failed", request.name);
    let messages = run.violates.iter().map(|violation| &violation.message);
    let others = messages.filter(|message| !(has_failed && message.contains(&own_failure)));
    others.map(|message| format!("labrys: {message}")).collect()
}

fn next_steps(request: &TestRequest, switches: &Switches, run: &RunResult) -> Vec<String> {
    // A runner starts its tests in another directory than the user's.
    let path = |path: &Path| shell::path(std::path::absolute(path).unwrap_or_default());
    let mut lines = Vec::new();
    if let Some(directory) = &run.run_directory {
        let page = directory.join("report").join("index.html");
        if page.is_file() {
            lines.push(format!("report  {}", path(&page)));
        } else {
            lines.push(format!("logs    {}", path(&directory.join("nodes"))));
        }
    }
    // A mistake in the options has nothing to do with the seed.
    if !run.failure.is_usage_error {
        lines.push(format!("repeat  {}", repeating_command(request, switches, run.seed)));
    }
    if let Some(directory) = &run.run_directory
        && switches.is_simulated
        && run.is(Validity::Invalid)
    {
        lines.push(format!("inspect labrys inspect {}", path(directory)));
    }
    lines
}

fn repeating_command(request: &TestRequest, switches: &Switches, seed: u64) -> String {
    let mut words = Vec::new();
    if switches.is_simulated {
        words.push("LABRYS_SIM=1".to_owned());
    }
    words.push(format!("LABRYS_SEED={seed}"));
    words.extend(switches.date.iter().map(|date| format!("LABRYS_DATE={}", shell::word(date))));
    words.extend(request.repeat.iter().map(|word| shell::word(word)));
    words.join(" ")
}
