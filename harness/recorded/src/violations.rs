//! Groups the violations of a run, with one [`ViolationSummary`] for each group. Nothing here
//! changes a verdict.

use labrys_catalog::bugs::{self, Bug};
use labrys_checker::Checker as _;
use labrys_checker::invariants::RECOVERY;
use labrys_checker::verdict::{Anomaly, UnknownKind, Validity, Verdict};
use labrys_checker::violation::Violation;
use labrys_config::TestConfig;
use labrys_config::output::MOVED_OUT;
use labrys_config::run_directory::RunDirectory;
use labrys_reports::ViolationSummary;
use labrys_stored::Format;

use crate::runs::{node_logs, read_json, read_text, read_verdict};

/// Reads the verdicts of a run's variants without clock steps, if it has any.
fn steady_verdicts(run: &RunDirectory) -> Option<Vec<Verdict>> {
    let verdicts: Vec<serde_json::Value> = read_json(&run.steady_verdicts())?;
    verdicts
        .iter()
        .map(|verdict| Format::Verdict.read(verdict.to_string().as_bytes()).ok())
        .collect()
}

/// Returns the violations of a recorded run; none if it is valid or has no verdict.
pub fn of_run(config: &TestConfig, directory: &RunDirectory) -> Vec<ViolationSummary> {
    let verdict = read_verdict(directory).filter(|verdict| verdict.validity != Validity::Valid);
    let Some(verdict) = verdict else { return Vec::new() };
    // The violation of a follow-up is in another run, which has a directory of its own.
    if directory.has_first_run() && verdict.validity == Validity::Invalid {
        return Vec::new();
    }
    // If the run was copied from another machine, the system's directory may be missing. No bug is
    // known then.
    let bugs = bugs::known(&config.system).unwrap_or_default();
    // A known bug is recognized by patterns in the run's options, its faults and the nodes' logs.
    let mut searched_texts = vec![config.to_toml()];
    if !bugs.is_empty() {
        searched_texts.extend(read_text(&directory.schedule()));
        searched_texts.extend(node_logs(directory).into_iter().map(|log| log.text));
    }
    let violations_without_clock_steps =
        steady_verdicts(directory).map(|all| all.iter().flat_map(of_verdict).collect::<Vec<_>>());
    let own_path =
        format!("{}/", std::path::absolute(directory.path()).unwrap_or_default().display());
    let moved_path = format!(
        "{MOVED_OUT}/{}/{}/",
        config.name,
        directory.path().file_name().unwrap_or_default().display()
    );
    let describe = |violation: &Violation| {
        let plain = ViolationSummary {
            needs_clock_step: violations_without_clock_steps
                .as_ref()
                .is_some_and(|all| !all.iter().any(|other| other.id.is_alike(&violation.id))),
            is_undecided: verdict.validity.is_unknown(),
            message: violation.to_string().replace(&own_path, "").replace(&moved_path, ""),
            ..of_violation(violation)
        };
        match bugs.iter().find(|bug| bug.looks_like(&plain.message, &searched_texts)) {
            Some(bug) => ViolationSummary {
                name: bug.name.clone(),
                in_report: Some(plain.name),
                known: Some(reference(bug)),
                ..plain
            },
            None => plain,
        }
    };
    distinct(of_verdict(&verdict).iter().map(describe))
}

/// Returns the summaries for a run whose directory was not kept.
pub fn summarize(violations: &[Violation]) -> Vec<ViolationSummary> {
    distinct(violations.iter().map(of_violation))
}

fn of_violation(violation: &Violation) -> ViolationSummary {
    let name = ViolationSummary::name_of(&violation.id);
    ViolationSummary { name, message: violation.to_string(), ..ViolationSummary::default() }
}

fn distinct(violations: impl Iterator<Item = ViolationSummary>) -> Vec<ViolationSummary> {
    let mut names = std::collections::BTreeSet::new();
    violations.filter(|violation| names.insert(violation.name.clone())).collect()
}

/// Returns the violations, or else the first undecided check of a complete run. A crashed node that
/// does not recover counts as one violation, not two.
fn of_verdict(verdict: &Verdict) -> Vec<Violation> {
    let mut violations = Violation::all(verdict);
    if violations.iter().any(|violation| violation.id.anomaly == Some(Anomaly::NodeCrash)) {
        violations.retain(|violation| violation.id.checker != RECOVERY.name());
    }
    let is_unrelated_to_the_system = matches!(
        verdict.validity,
        Validity::Unknown(
            UnknownKind::Interrupted | UnknownKind::Disturbed | UnknownKind::FaultMissed
        )
    );
    if violations.is_empty() && !is_unrelated_to_the_system {
        let undecided = verdict.checks.iter().find(|check| check.validity.is_unknown());
        violations.extend(undecided.map(Violation::from));
    }
    violations
}

/// `ZOOKEEPER-4394, fixed in 3.9.3 (https://…)`.
fn reference(bug: &Bug) -> String {
    let fix = bug.fixed_in.as_ref().map(|version| format!(", fixed in {version}"));
    let more = if bug.report.is_empty() { &bug.summary } else { &bug.report };
    format!("{}{} ({more})", bug.name, fix.unwrap_or_default())
}
