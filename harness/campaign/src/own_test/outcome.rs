//! [`TestOutcome`]: what a library learns about its test.

use std::path::Path;

use labrys_checker::Checker as _;
use labrys_checker::invariants::{COMMANDS_DECIDED, COMMANDS_PASS};
use labrys_checker::verdict::Validity;
use labrys_config::run_directory::RunDirectory;
use labrys_recorded::result::RunResult;
use labrys_run::suite::EndedTest;
use labrys_sanitize::shell;
use schemars::JsonSchema;
use serde::Serialize;

use super::{Deciding, Switches, TestRequest, directory_of};

/// How many of the earlier tests on a shared cluster a failure names.
const EARLIER_TESTS_NAMED: usize = 10;

/// The result of a test or a group of tests, for all its seeds.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct TestOutcome {
    /// Whether all has passed, and Labrys has found nothing.
    pub passed: bool,
    /// Unless it has passed, what to show after the test's own failure: what Labrys has found, the
    /// path of the report, and the command that repeats the test. It is empty if the messages of
    /// `tests` say all that.
    pub message: String,
    /// What the command has printed, with the seed that has failed or else with the first.
    pub output: String,
    /// Whether that output has already been shown.
    pub was_live: bool,
    /// The `report` of the `finish` call outside of `begin-test` and `end-test`.
    pub report: serde_json::Value,
    /// The texts of all `note` calls.
    pub notes: String,
    /// The tests that have called `begin-test`, in their order.
    pub tests: Vec<MemberOutcome>,
}

/// The result of one of the tests that share a cluster. The fields are as in a `TestOutcome`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct MemberOutcome {
    /// The name that it gave to `begin-test`.
    pub name: String,
    passed: bool,
    message: String,
    report: serde_json::Value,
}

impl TestOutcome {
    /// Returns the outcome of a test that could not be run.
    pub fn of_error(error: &anyhow::Error) -> TestOutcome {
        let message = labrys_sanitize::secrets::mask(&format!("labrys: {error:#}"));
        TestOutcome { message, ..TestOutcome::default() }
    }

    pub(super) fn new(request: &TestRequest, switches: &Switches) -> TestOutcome {
        let was_live = request.is_live && !switches.is_simulated;
        TestOutcome { passed: true, was_live, ..TestOutcome::default() }
    }

    /// Adds what has happened on one cluster.
    pub(super) fn add(&mut self, request: &TestRequest, switches: &Switches, deciding: &Deciding) {
        let Deciding { run, tests, has_passed } = deciding;
        let logs = directory_of(run).into_iter().flat_map(|run| RunDirectory::logs_of_test(&run));
        // The exit code decides which of them exists.
        for output in logs.flat_map(std::fs::read) {
            self.output += &String::from_utf8_lossy(&output);
        }
        self.passed &= has_passed;
        self.notes += &tests.notes;
        self.report.clone_from(&tests.whole.report);

        let next_steps = next_steps(request, switches, run);
        let mut of_cluster = tests.whole.findings.clone();
        if !has_passed {
            of_cluster.extend(findings_of_cluster(deciding));
        }
        if tests.members.is_empty() {
            if !has_passed {
                self.message = message(&of_cluster, next_steps);
            }
            return;
        }
        if let Some(failure) = &tests.whole.failure {
            of_cluster.push(format!("`{}` failed outside its tests: {failure}", tests.whole.name));
        }
        for (position, member) in tests.members.iter().enumerate() {
            let mut findings = member.findings.clone();
            // No test follows the one that has broken the cluster.
            if position + 1 == tests.members.len() {
                findings.append(&mut of_cluster);
            }
            let passed = member.failure.is_none() && findings.is_empty();
            let mut lines = context(&tests.members[..position], switches);
            lines.extend(next_steps.iter().cloned());
            self.tests.push(MemberOutcome {
                name: member.name.clone(),
                passed,
                message: if passed { String::new() } else { message(&findings, lines) },
                report: member.report.clone(),
            });
        }
    }
}

fn message(findings: &[String], next_steps: Vec<String>) -> String {
    let findings = findings.iter().map(|finding| format!("labrys: {finding}"));
    findings.chain(next_steps).collect::<Vec<_>>().join("\n")
}

/// Returns why a series is not valid, besides the failures and findings of its tests.
fn findings_of_cluster(Deciding { run, tests, .. }: &Deciding) -> Vec<String> {
    if let Some(error) = &run.failure.error {
        return vec![error.to_string()];
    }
    if !run.is(Validity::Invalid) {
        let mut all = tests.members.iter().chain([&tests.whole]);
        if all.any(|test| !test.findings.is_empty()) {
            return Vec::new();
        }
        return vec![format!("the result is unknown: {}", run.reason)];
    }
    let is_of_tests =
        |checker: &str| [COMMANDS_PASS.name(), COMMANDS_DECIDED.name()].contains(&checker);
    let violations = run.violates.iter().filter(|violation| !is_of_tests(&violation.id.checker));
    let mut findings: Vec<String> = violations.map(|violation| violation.message.clone()).collect();
    // An earlier test's failure must not hide that the last one has left a doubt.
    if findings.is_empty() && tests.members.last().is_some_and(|last| last.failure.is_none()) {
        let doubts = run.undecided.iter().filter(|check| !is_of_tests(&check.id.checker));
        findings.extend(doubts.map(|check| format!("the result is unknown: {}", check.message)));
    }
    findings
}

/// Returns the lines that tell a test's reader that it did not have the cluster for itself.
fn context(earlier: &[EndedTest], switches: &Switches) -> Vec<String> {
    let mut lines = Vec::new();
    let (unnamed, named) = earlier.split_at(earlier.len().saturating_sub(EARLIER_TESTS_NAMED));
    let mut names: Vec<String> = named.iter().map(|test| test.name.clone()).collect();
    if !unnamed.is_empty() {
        names.insert(0, format!("{} others", unnamed.len()));
    }
    if !names.is_empty() {
        lines.push(format!("earlier {}, on the same cluster", names.join(", ")));
    }
    if switches.is_simulated {
        lines.push("note    the tests share a cluster, so they replay only as a whole".to_owned());
    }
    lines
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
