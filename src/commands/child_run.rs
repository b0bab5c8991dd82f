//! [`RunResult`]: what came of a run; and `labrys test` in a process of its own: a run re-executes itself in namespaces, which a process can
//! do only once.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, bail};
use labrys_checker::transactions::consistency::Level;
use labrys_checker::verdict::{CheckVerdict, Evidence, Validity, Verdict};
use labrys_harness::interrupt;
use labrys_harness::run_directory::RunDirectory;
use labrys_history::{History, ReadOptions, read_history};
use labrys_reports::ci::{Case, Suite};
use labrys_reports::{Inputs, RunDescription};
use labrys_simulator::failure::Failure as Violation;
use serde::{Deserialize, Serialize};

use crate::pipeline::{GITHUB, from_here};

/// What came of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunResult {
    pub seed: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub validity: Option<Validity>,
    /// The reason for the verdict; empty for most valid runs.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// What it violates, as [`violations`] has it; empty unless it is invalid.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub violates: Vec<Violation>,
    /// Seconds of the run until the event at which the violation is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detected_after_s: Option<f64>,
    /// The checker that found it first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detected_by: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_directory: Option<PathBuf>,
    /// Why there is no verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl RunResult {
    /// Runs `labrys test` with these arguments. A signal to this process is forwarded to it.
    pub fn of(arguments: &[String], seed: u64, out: &Path) -> RunResult {
        let interrupted = || {
            let reason = interrupt::received()?.to_string();
            Some(RunResult { seed, validity: Some(Validity::Unknown), reason, ..RunResult::default() })
        };
        interrupted().unwrap_or_else(|| {
            // A child that is interrupted before its run begins prints no result.
            let failed = |error| interrupted().unwrap_or_else(|| RunResult::failed(seed, &error));
            result_of(arguments, seed, out).unwrap_or_else(failed)
        })
    }

    pub fn failed(seed: u64, error: &anyhow::Error) -> RunResult {
        RunResult { seed, error: Some(format!("{error:#}")), ..RunResult::default() }
    }

    pub fn is(&self, validity: Validity) -> bool {
        self.validity == Some(validity)
    }

    pub fn in_words(&self) -> String {
        if let Some(error) = &self.error {
            return format!("failed: {error}");
        }
        match self.validity {
            None => "no verdict".to_owned(),
            Some(Validity::Valid) => "valid".to_owned(),
            Some(Validity::Unknown) => format!("unknown: {}", self.reason),
            Some(Validity::Invalid) => {
                let after = self.detected_after_s.map(|seconds| format!(" after {seconds:.1} s"));
                let violation = self.violates.first().map(|violation| format!(": {violation}"));
                format!("invalid{}{}", after.unwrap_or_default(), violation.unwrap_or_default())
            }
        }
    }
}

/// What a run violates that promises `level`. The anomalies of transactions that a checker finds are different violations:
/// `isolation/G-single-item`.
pub fn violations(verdict: &Verdict, level: Level) -> Vec<Violation> {
    let all = Violation::all(verdict).into_iter();
    all.flat_map(|violation| by_anomaly(violation, verdict, level)).collect()
}

/// The checker, or the property, of one of the [`violations`].
pub fn checker_of(violation: &Violation) -> &str {
    violation.of.split('/').next().unwrap_or_default()
}

/// The anomalies that a checker reports, each name once. The violation itself is among them if there is other evidence, or none.
fn by_anomaly(violation: Violation, verdict: &Verdict, level: Level) -> Vec<Violation> {
    let is_it = |check: &&CheckVerdict| check.checker == violation.of && check.validity == Validity::Invalid;
    let evidence = verdict.checks.iter().filter(is_it).flat_map(CheckVerdict::all_evidence);
    let (mut anomalies, mut has_other_evidence): (Vec<Violation>, bool) = (Vec::new(), false);
    for evidence in evidence.filter(|evidence| level.is_violated_by(evidence)) {
        let Evidence::Anomaly(anomaly) = evidence else {
            has_other_evidence = true;
            continue;
        };
        let of = format!("{}/{}", violation.of, anomaly.name);
        if anomalies.iter().all(|known| known.of != of) {
            anomalies.push(Violation { of, what: anomaly.what.clone() });
        }
    }
    if has_other_evidence || anomalies.is_empty() {
        anomalies.push(violation);
    }
    anomalies
}

/// The time of the event at which the earliest violation is complete, and the checker that found it. Transactions must satisfy `level`.
pub fn first_violation(history: &History, verdict: &Verdict, level: Level) -> Option<(u64, String)> {
    let complete_ns = |evidence: &Evidence| {
        let index = match evidence {
            Evidence::NonLinearizable(found) => found.prefix_end,
            other => other.statement()?.1.into_iter().max()?,
        };
        Some(history.event(index)?.time_ns)
    };
    let of_check = |check: &CheckVerdict| {
        let evidence = check.all_evidence().filter(|evidence| level.is_violated_by(evidence));
        Some((evidence.filter_map(complete_ns).min()?, check.checker.clone()))
    };
    let invalid = verdict.checks.iter().filter(|check| check.validity == Validity::Invalid);
    invalid.filter_map(of_check).min_by_key(|(time_ns, _)| *time_ns)
}

/// What the run in this directory shows of one of its [`violations`], as lines of plain text. `None` if the run is not on this machine.
pub fn evidence(run_directory: &Path, violation: &str) -> Option<String> {
    let directory = RunDirectory::open(run_directory).ok()?;
    let verdict = directory.read_verdict().ok()?;
    let history = read_history(directory.history(), ReadOptions::default()).ok()?.history;
    let run = RunDescription { history: from_here(directory.history()), ..RunDescription::default() };
    let inputs = Inputs { history: &history, verdict: &verdict, run: &run };
    let checker = violation.split('/').next();
    let mut cases = Suite::of(&inputs, &directory.history(), None).cases.into_iter();
    let is_it =
        |case: &Case| case.validity == Some(Validity::Invalid) && checker == Some(case.checker.as_str());
    cases.find(is_it).map(|case| case.evidence)
}

fn result_of(arguments: &[String], seed: u64, out: &Path) -> anyhow::Result<RunResult> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("test").args(arguments);
    command.args(["--seed", &seed.to_string(), "--json", "--out"]).arg(out).stdin(Stdio::null());
    // Its verdict is for this command, not for the pipeline.
    command.env_remove(GITHUB).envs(labrys_sanitize::secrets::environment());
    let output = interrupt::child_output(&mut command).context("starting labrys test")?;
    if !matches!(output.status.code(), Some(0..=2)) {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let last =
            stderr.lines().rev().find(|line| line.starts_with("labrys: ")).unwrap_or("no error was printed");
        bail!("{}: {last}", output.status);
    }
    let mut run: RunResult =
        serde_json::from_slice(&output.stdout).context("reading what labrys test --json printed")?;
    let directory = RunDirectory::open(run.run_directory.as_deref().context("a run without a directory")?)?;
    run.violates = violations(&directory.read_verdict()?, directory.read_config()?.consistency_level());
    Ok(run)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::SystemTime;

    use labrys_checker::CheckConfig;
    use labrys_checker::verdict::IsolationAnomaly;
    use labrys_harness::config::TestConfig;
    use labrys_history::{Event, EventKind, Process, Value, write_json_lines};
    use labrys_seed::Seed;

    use super::*;

    fn anomaly(name: &str, violates: &str) -> Evidence {
        Evidence::Anomaly(IsolationAnomaly {
            name: name.to_owned(),
            violates: vec![violates.to_owned()],
            what: format!("{name} of T1"),
            transactions: Vec::new(),
            dependencies: Vec::new(),
            is_shortest: true,
        })
    }

    /// The names of what a run violates whose only checker has this evidence.
    fn names(evidence: Vec<Evidence>) -> Vec<String> {
        let check = CheckVerdict {
            checker: "isolation".to_owned(),
            validity: Validity::Invalid,
            reason: "wrong".to_owned(),
            partitions: Vec::new(),
            evidence,
            statistics: BTreeMap::new(),
        };
        let level = Level::named("snapshot-isolation").expect("a level");
        let violations = violations(&Verdict::of(vec![check]), level);
        assert!(violations.iter().all(|violation| checker_of(violation) == "isolation"));
        violations.into_iter().map(|violation| violation.of).collect()
    }

    #[test]
    fn a_run_directory_has_the_operations_that_show_a_violation() {
        let out = tempfile::tempdir().expect("a directory");
        let directory = RunDirectory::create(out.path(), "a", SystemTime::UNIX_EPOCH, Seed(1)).expect("made");
        directory.write_config(&TestConfig::defaults()).expect("written");
        let event = |index: u64, kind, f: &str, value| {
            Event::new(index, index * 1_000, Process::Client(0), kind, f, value)
        };
        let history = History::from_validated(vec![
            event(0, EventKind::Invoke, "write", Value::Int(1)),
            event(1, EventKind::Ok, "write", Value::Int(1)),
            event(2, EventKind::Invoke, "read", Value::Nil),
            event(3, EventKind::Ok, "read", Value::Int(0)),
        ]);
        let config = CheckConfig::linearizable("register", Some(Value::Int(0))).expect("a model");
        let verdict = labrys_checker::check(&history, &config).expect("a history of a register");
        directory.write_verdict(&verdict).expect("written");
        let mut lines = Vec::new();
        write_json_lines(&mut lines, history.events()).expect("written");
        std::fs::write(directory.history(), lines).expect("written");
        let text = evidence(directory.path(), "linearizable").expect("evidence");
        assert!(text.contains("├─────┤") && text.ends_with("read → 0"), "{text}");
        assert_eq!(evidence(directory.path(), "isolation/G0"), None);
        assert_eq!(evidence(Path::new("worker:/runs/a"), "linearizable"), None);
    }

    #[test]
    fn each_anomaly_that_the_level_excludes_is_a_violation_once() {
        let lost = || anomaly("lost-update", "snapshot-isolation");
        let other = || Evidence::Broken { what: "two leaders".to_owned(), events: Vec::new() };
        assert_eq!(names(Vec::new()), ["isolation"]);
        assert_eq!(names(vec![other()]), ["isolation"]);
        let several =
            vec![anomaly("G0", "read-committed"), lost(), lost(), anomaly("G2-item", "repeatable-read")];
        assert_eq!(names(several), ["isolation/G0", "isolation/lost-update"]);
        assert_eq!(names(vec![other(), lost()]), ["isolation/lost-update", "isolation"]);
    }
}
