//! Formats the verdict's coverage: what a run tested. [`crate::scope`] lists what it did not.

use std::collections::BTreeMap;

use labrys_checker::coverage::{Coverage, Tally};
use labrys_checker::observer::{AssertionOutcome, CommandProblem, Observation, observations};
use labrys_sort::SharedSort as _;

use crate::describe::{count, display_name};
use crate::facts::Facts;
use crate::summary::milliseconds;

/// Returns the lines that follow the counts of operations and faults: the recovery, the faults on
/// each group, and how often the situations occurred that expose many bugs. Empty for an imported
/// history.
pub(crate) fn lines(facts: &Facts<'_>) -> Vec<String> {
    let Some(coverage) = &facts.inputs.verdict.coverage else { return Vec::new() };
    let recovery = |ms| {
        let when = if ms == 0 { "at once".to_owned() } else { milliseconds(ms) };
        format!("every function worked again; the first success came {when} after the last fault")
    };
    let mut lines: Vec<_> = coverage.recovery_ms.map(recovery).into_iter().collect();
    if coverage.faults.is_empty() {
        return lines;
    }
    lines.extend(
        facts
            .inputs
            .run
            .groups
            .iter()
            .map(|(group, nodes)| faults_on_group(coverage, group, nodes)),
    );
    let situations = [
        ("leader changes", coverage.leader_changes.unwrap_or(0)),
        ("unknown outcomes", coverage.unknown_outcomes),
        ("retries of such writes", coverage.retried_writes.unwrap_or(0)),
    ];
    let seen: Vec<String> = situations
        .iter()
        .filter(|(_, number)| *number > 0)
        .map(|(what, number)| format!("{what}: {}", count(*number)))
        .collect();
    if !seen.is_empty() {
        lines.push(seen.join(", "));
    }
    lines
}

/// Returns a line for each distinct error that was excused. The rarest come first, since a wrong
/// result is rarer than a lost connection.
pub(crate) fn excused_errors(facts: &Facts<'_>) -> Vec<String> {
    let mut errors: Vec<_> = facts
        .inputs
        .verdict
        .coverage
        .iter()
        .flat_map(|coverage| &coverage.excused_errors)
        .collect();
    errors.shared_sort_by_key(|error| error.count);
    errors
        .iter()
        .map(|error| format!("{} × {} (first in {})", error.count, error.message, error.source))
        .collect()
}

/// Returns a line for each command that passed only long after a fault.
pub(crate) fn late_passes(facts: &Facts<'_>) -> Vec<String> {
    let passes = facts.inputs.verdict.coverage.iter().flat_map(|coverage| &coverage.late_passes);
    passes.map(ToString::to_string).collect()
}

/// Returns a line with the features of Linux that the simulator could only fake or refuse.
pub(crate) fn not_simulated(facts: &Facts<'_>) -> Option<String> {
    let features = &facts.inputs.verdict.coverage.as_ref()?.not_simulated;
    (!features.is_empty()).then(|| format!("lacks what a program used: {}", features.join(", ")))
}

fn faults_on_group(coverage: &Coverage, group: &str, nodes: &[String]) -> String {
    let families = coverage
        .faults
        .iter()
        .filter(|(_, faults)| nodes.iter().any(|node| faults.nodes.contains(node)));
    let families: Vec<String> = families.map(|(family, _)| display_name(family)).collect();
    let families = if families.is_empty() { "none".to_owned() } else { families.join(", ") };
    format!("faults on {}: {families}", display_name(group))
}

/// Says how the executions of one command have ended, given the problems of each.
fn executions_text(executions: &[Vec<CommandProblem>]) -> String {
    let is_failure = |problem: &CommandProblem| matches!(problem, CommandProblem::Failed(_));
    let passed = executions.iter().filter(|problems| problems.is_empty()).count();
    let failed = executions.iter().filter(|problems| problems.iter().any(is_failure)).count();
    match executions.len() - passed - failed {
        0 => format!("{passed} of {} passed", executions.len()),
        unknown => format!("{passed} passed, {failed} failed, {unknown} unknown"),
    }
}

/// Returns the name, the kind and the outcome of each command and each assertion.
pub(crate) fn properties(facts: &Facts<'_>) -> Vec<[String; 3]> {
    let mut commands = BTreeMap::<_, Vec<_>>::new();
    let mut assertions = BTreeMap::new();
    for (_, seen) in observations(facts.inputs.history) {
        if let Observation::Command { name, problems, .. } = seen {
            commands.entry(name).or_default().push(problems);
        } else if let Observation::Assertion { name, kind, outcome } = seen {
            let worst = assertions.entry((name, kind)).or_insert(outcome);
            *worst = outcome.max(*worst);
        }
    }
    let text = |outcome| match outcome {
        AssertionOutcome::NeverReached => "never reached",
        AssertionOutcome::NeverTrue => "never true",
        AssertionOutcome::Held => "held",
        AssertionOutcome::Failed => "failed",
    };
    let commands = commands
        .into_iter()
        .map(|(name, executions)| [name, "command".to_owned(), executions_text(&executions)]);
    commands
        .chain(
            assertions
                .into_iter()
                .map(|((name, kind), outcome)| [name, kind, text(outcome).to_owned()]),
        )
        .collect()
}

/// `31 of 40, on n1 n2`.
pub(crate) fn tally_text(Tally { attempts, succeeded, nodes }: &Tally) -> String {
    let nodes: Vec<String> = nodes.iter().map(display_name).collect();
    let on = if nodes.is_empty() { String::new() } else { format!(", on {}", nodes.join(" ")) };
    if *attempts == 0 {
        "–".to_owned()
    } else {
        format!("{} of {}{on}", count(*succeeded), count(*attempts))
    }
}
