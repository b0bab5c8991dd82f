//! Groups the violations of a run, with one [`ViolationSummary`] for each group. Nothing here changes a verdict.

use labrys_checker::Checker as _;
use labrys_checker::failure::{Failure, FailureId};
use labrys_checker::invariants::{RECOVERY, RUN_COMPLETED};
use labrys_checker::verdict::{Anomaly, Validity, Verdict};
use labrys_common::config::TestConfig;
use labrys_common::output::MOVED_OUT;
use labrys_common::run_directory::RunDirectory;
use labrys_reports::ViolationSummary;
use labrys_systems::bugs::{self, Bug};

use crate::runs::{node_logs, read_json, read_text};

/// Returns the violations of a recorded run; none if it is valid or has no verdict.
pub fn of_run(config: &TestConfig, directory: &RunDirectory) -> Vec<ViolationSummary> {
    let verdict = read_json::<Verdict>(&directory.verdict()).filter(|it| it.validity != Validity::Valid);
    let Some(verdict) = verdict else { return Vec::new() };
    // The run may come from another machine, without its system.
    let bugs = bugs::known(&config.system).unwrap_or_default();
    let mut files = vec![config.to_toml()];
    if !bugs.is_empty() {
        files.extend(read_text(&directory.schedule()));
        files.extend(node_logs(directory).into_iter().map(|log| log.text));
    }
    let of_steady_runs = read_json::<Vec<Verdict>>(&directory.steady_verdicts())
        .map(|all| Vec::from_iter(all.iter().flat_map(failures)));
    let own_path = format!("{}/", std::path::absolute(directory.path()).unwrap_or_default().display());
    let moved_path = format!(
        "{MOVED_OUT}/{}/{}/",
        config.name,
        directory.path().file_name().unwrap_or_default().display()
    );
    let describe = |failure: &Failure| {
        let plain = ViolationSummary {
            needs_clock_step: of_steady_runs
                .as_ref()
                .is_some_and(|all| !all.iter().any(|it| it.id.is_alike(&failure.id))),
            is_undecided: verdict.validity == Validity::Unknown,
            message: failure.to_string().replace(&own_path, "").replace(&moved_path, ""),
            ..of_failure(failure)
        };
        match bugs.iter().find(|bug| bug.looks_like(&plain.message, &files)) {
            Some(bug) => ViolationSummary { name: bug.name.clone(), known: Some(reference(bug)), ..plain },
            None => plain,
        }
    };
    distinct(failures(&verdict).iter().map(describe))
}

/// Returns the summaries for a run whose directory was not kept.
pub fn summarize(violations: &[Failure]) -> Vec<ViolationSummary> {
    distinct(violations.iter().map(of_failure))
}

fn of_failure(failure: &Failure) -> ViolationSummary {
    let name = FailureId { anomaly: None, ..failure.id.clone() }.to_string();
    ViolationSummary { name, message: failure.to_string(), ..ViolationSummary::default() }
}

fn distinct(violations: impl Iterator<Item = ViolationSummary>) -> Vec<ViolationSummary> {
    let mut names = std::collections::BTreeSet::new();
    violations.filter(|violation| names.insert(violation.name.clone())).collect()
}

/// Returns the violations, or else the first undecided check of a complete run. A crashed node that does not
/// recover counts as one violation, not two.
fn failures(verdict: &Verdict) -> Vec<Failure> {
    let mut failures = Failure::all(verdict);
    if failures.iter().any(|failure| failure.id.anomaly == Some(Anomaly::NodeCrash)) {
        failures.retain(|failure| failure.id.checker != RECOVERY.name());
    }
    let was_cut_short =
        verdict.checks.iter().any(|it| it.checker == RUN_COMPLETED.name() && it.validity != Validity::Valid);
    if failures.is_empty() && !was_cut_short {
        let undecided = verdict.checks.iter().find(|check| check.validity == Validity::Unknown);
        failures.extend(undecided.map(Failure::from));
    }
    failures
}

/// `ZOOKEEPER-4394, fixed in 3.9.3 (https://…)`.
fn reference(bug: &Bug) -> String {
    let fix = bug.fixed_in.as_ref().map(|version| format!(", fixed in {version}"));
    let more = if bug.report.is_empty() { &bug.summary } else { &bug.report };
    format!("{}{} ({more})", bug.name, fix.unwrap_or_default())
}
