//! [`COMMANDS_PASS`]: the checker of a workload that consists of commands, such as a test suite.

use labrys_history::History;

use super::{Observed, crash, verdict};
use crate::support::slug::slug;
use crate::types::account::ExcusedError;
use crate::types::checker::CheckError;
use crate::types::observer::{
    CommandFailure, CommandPhase, CommandProblem, Observation, applied_faults, first_host_lost,
    observations, well_formed,
};
use crate::types::verdict::{Anomaly, CheckVerdict, Evidence, UnknownKind, Validity, Verdict};
use crate::types::violation::ViolationId;

/// Every command passes. One that was cut off makes the verdict *unknown*.
pub const COMMANDS_PASS: Observed = Observed { name: "commands-pass", check: commands_pass };

/// Says that a command was undecided although another has failed. Otherwise a waiver for that
/// violation would excuse both.
pub const COMMANDS_DECIDED: Observed =
    Observed { name: "commands-decided", check: commands_decided };

pub(crate) fn has_commands(history: &History) -> bool {
    observations(history).any(|(_, seen)| matches!(seen, Observation::Command { .. }))
}

/// Returns the checkers that have something to say about the commands of a run.
pub(crate) fn command_checkers(history: &History) -> Vec<Observed> {
    if !has_commands(history) {
        return Vec::new();
    }
    match Outcomes::of(history) {
        Ok(outcomes) if outcomes.undecided.is_some() && !outcomes.violations.is_empty() => {
            vec![COMMANDS_PASS, COMMANDS_DECIDED]
        }
        Ok(_) | Err(_) => vec![COMMANDS_PASS],
    }
}

/// Adds what the outcomes of the commands rest on, and what they leave out.
pub(crate) fn add_command_scope(verdict: &mut Verdict, history: &History) {
    for (_, seen) in observations(history) {
        if let Observation::CommandScope { assumptions, not_checked } = seen {
            verdict.assumptions.extend(assumptions);
            verdict.not_checked.extend(not_checked);
        }
    }
}

/// Returns the failures of commands that are no violations.
pub(crate) fn excused_errors(history: &History) -> Vec<ExcusedError> {
    // `COMMANDS_PASS` reports a malformed event.
    Outcomes::of(history).map_or(Vec::new(), |outcomes| outcomes.excused)
}

#[derive(Default)]
struct Outcomes {
    passed: u64,
    /// The first reason.
    undecided: Option<(UnknownKind, String)>,
    violations: Vec<Evidence>,
    excused: Vec<ExcusedError>,
}

impl Outcomes {
    fn of(history: &History) -> Result<Outcomes, CheckError> {
        let effective =
            applied_faults(history).into_iter().filter(|fault| fault.took_effect != Some(false));
        let first_fault_ns = effective.map(|fault| fault.began_ns).min().unwrap_or(u64::MAX);
        let lost_ns = first_host_lost(history, false).map_or(u64::MAX, |(time_ns, _)| time_ns);
        let mut outcomes = Outcomes::default();
        let mut retried_since_ns = None;
        for (event, observation) in well_formed(history)? {
            let Observation::Command { name, phase, problems, log_file, .. } = observation else {
                continue;
            };
            let follows_fault = phase == CommandPhase::OwnTest
                || (phase != CommandPhase::Repeated && event.time_ns >= first_fault_ns);
            let may_fail =
                phase == CommandPhase::Retried || phase == CommandPhase::Driving && follows_fault;
            let first_attempt_ns = retried_since_ns.take().unwrap_or(event.time_ns);
            if phase == CommandPhase::Retried {
                retried_since_ns = Some(first_attempt_ns);
            }
            let retried_s = event.time_ns.saturating_sub(first_attempt_ns) / 1_000_000_000;
            outcomes.passed += u64::from(problems.is_empty());
            for problem in problems {
                match problem {
                    CommandProblem::Undecided(kind, how) => {
                        let reason = format!("`{name}` {how}; see {log_file}");
                        outcomes.undecided.get_or_insert((kind, reason));
                    }
                    CommandProblem::Failed(_) if event.time_ns >= lost_ns => {
                        let reason =
                            format!("`{name}` failed after a machine was lost; see {log_file}");
                        outcomes.undecided.get_or_insert((UnknownKind::Suspect, reason));
                    }
                    CommandProblem::Failed(failure) if may_fail && failure.may_be_transient() => {
                        excuse(&name, failure).add_to(&mut outcomes.excused)
                    }
                    CommandProblem::Failed(failure) => {
                        let (anomaly, mut identity) = identify(&name, &failure, follows_fault);
                        // A test that is known to fail during a fault must still work again.
                        if phase == CommandPhase::Final && anomaly == Anomaly::FailedTest {
                            identity += "/after-recovery";
                        }
                        let sentence = describe(&name, &failure, phase, follows_fault);
                        let mut what = sentence.trim_end_matches('.').to_owned();
                        // The report of a test shows its steps and its output.
                        if phase != CommandPhase::OwnTest {
                            what += &format!(". See {log_file}");
                        }
                        if phase == CommandPhase::Main
                            && follows_fault
                            && failure.may_be_transient()
                        {
                            what += ". If the tests do not retry, let --finally judge instead";
                        }
                        if retried_s > 0 {
                            what +=
                                &format!(". It was retried for {retried_s} s (--recovery-timeout)");
                        }
                        outcomes.violations.push(Evidence::named(
                            anomaly,
                            Some(identity),
                            what,
                            vec![event.index],
                        ));
                    }
                }
            }
        }
        Ok(outcomes)
    }
}

fn excuse(command: &str, failure: CommandFailure) -> ExcusedError {
    let mut test = String::new();
    let (source, message) = match failure {
        CommandFailure::Exit { log, .. } => (command.to_owned(), last_words(&log)),
        CommandFailure::Deadlock { places } => (command.to_owned(), places.join(", ")),
        CommandFailure::Test { name, error, message } => {
            // Assertions may differ only in their numbers, and a wrong balance must not be counted
            // among the wrong statuses.
            if error.to_lowercase().contains("assert") {
                test.clone_from(&name);
            }
            (name, message)
        }
        CommandFailure::History { message, .. } => (command.to_owned(), message),
    };
    ExcusedError { kind: slug(&message) + &test, source, message, count: 1 }
}

fn commands_pass(history: &History, checker: &str) -> Result<CheckVerdict, CheckError> {
    let Outcomes { passed, undecided, violations, excused } = Outcomes::of(history)?;
    let mut verdict = verdict(checker, vec![("passed", passed.into())], violations);
    match undecided {
        _ if verdict.validity == Validity::Invalid => {}
        Some((kind, reason)) => {
            (verdict.validity, verdict.reason) = (Validity::Unknown(kind), reason)
        }
        None if excused.is_empty() => verdict.reason = format!("{passed} of {passed} passed"),
        None => {
            verdict.reason = format!("{passed} passed, and the errors of the others are excused")
        }
    }
    Ok(verdict)
}

fn commands_decided(history: &History, checker: &str) -> Result<CheckVerdict, CheckError> {
    Ok(CheckVerdict::unknown_if(checker, Outcomes::of(history)?.undecided))
}

/// Returns the anomaly and the name of a failure.
fn identify(command: &str, failure: &CommandFailure, follows_fault: bool) -> (Anomaly, String) {
    let of_command =
        if follows_fault { Anomaly::FailedCommand } else { Anomaly::FailsWithoutFaults };
    match failure {
        // The words help a shrinker to stay with one violation. No waiver rests on them.
        CommandFailure::Exit { log, .. } => {
            (of_command, format!("{}-{}", slug(command), slug(&last_words(log))))
        }
        // Like an exit code, it cannot be waived: it hides all later tests.
        CommandFailure::Deadlock { .. } => (of_command, format!("{}-deadlock", slug(command))),
        CommandFailure::Test { name, error, .. } => (
            if follows_fault { Anomaly::FailedTest } else { Anomaly::TestFailsWithoutFaults },
            format!("{name}/{error}"),
        ),
        CommandFailure::History { violates, .. } => (
            violates.anomaly.unwrap_or(Anomaly::BrokenInvariant),
            ViolationId { anomaly: None, ..violates.clone() }.to_string(),
        ),
    }
}

fn describe(
    command: &str,
    failure: &CommandFailure,
    phase: CommandPhase,
    follows_fault: bool,
) -> String {
    let when = match phase {
        CommandPhase::Repeated => {
            " without any fault, when it was run a second time on the same data"
        }
        CommandPhase::OwnTest => "",
        _ if !follows_fault => " before any fault took effect",
        CommandPhase::Final => " after the faults had ended",
        CommandPhase::First
        | CommandPhase::Main
        | CommandPhase::Driving
        | CommandPhase::Retried => "",
    };
    match failure {
        CommandFailure::Exit { code: 0, .. } => {
            format!(
                "`{command}` failed{when}: it exited with code 0, but its JUnit report shows a \
                 crash or an early end"
            )
        }
        CommandFailure::Exit { code, log } => {
            format!("`{command}` exited with code {code}{when}: {}", last_words(log))
        }
        CommandFailure::Deadlock { places } => {
            format!(
                "`{command}` ended in a deadlock{when}: its threads wait in {}",
                places.join(", ")
            )
        }
        CommandFailure::Test { name, message, .. } => format!("`{name}` failed{when}: {message}"),
        CommandFailure::History { message, .. } => {
            format!("`{command}` recorded an invalid history{when}: {message}")
        }
    }
}

fn last_words(log: &[String]) -> String {
    crash::last_words(log).unwrap_or_else(|| "it printed nothing".to_owned())
}
