//! [`COMMANDS_PASS`]: the checker of a workload that consists of commands, such as a test suite.

use labrys_history::History;

use super::{Observed, crash, verdict};
use crate::support::gist::gist;
use crate::types::checker::CheckError;
use crate::types::observer::{
    CommandOutcome, CommandPhase, Observation, applied_faults, first_host_lost, observations, well_formed,
};
use crate::types::verdict::{Anomaly, CheckVerdict, Evidence, Validity};

/// Every command passes. One that was cut off makes the verdict *unknown*.
pub const COMMANDS_PASS: Observed = Observed { name: "commands-pass", check: commands_pass };

/// The starts of the lines in which test runners name a test that has failed: pytest, unittest, Go, TAP, Jest, Node.js and Rust.
const FAILED_TESTS: [&str; 8] =
    ["FAILED ", "FAIL: ", "ERROR: test", "--- FAIL: ", "not ok ", "● ", "✖ ", "---- "];

/// Returns whether a test runner says in this line of its output that a test has failed.
#[must_use]
pub fn names_failed_test(line: &str) -> bool {
    FAILED_TESTS.iter().any(|start| line.trim().starts_with(start))
}

pub(crate) fn has_commands(history: &History) -> bool {
    observations(history).any(|(_, seen)| matches!(seen, Observation::Command { .. }))
}

fn commands_pass(history: &History, checker: &str) -> Result<CheckVerdict, CheckError> {
    let effective = applied_faults(history).into_iter().filter(|fault| fault.took_effect != Some(false));
    let first_fault_ns = effective.map(|fault| fault.began_ns).min().unwrap_or(u64::MAX);
    let lost_ns = first_host_lost(history, false).map_or(u64::MAX, |(time_ns, _)| time_ns);
    let (mut passed, mut undecided, mut failures) = (0_u64, None, Vec::new());
    for (event, observation) in well_formed(history)? {
        let Observation::Command { name, phase, outcome, log, log_file, .. } = observation else { continue };
        match outcome {
            CommandOutcome::Passed => passed += 1,
            CommandOutcome::Undecided(how) => {
                undecided = undecided.or(Some(format!("`{name}` {how}; see {log_file}")))
            }
            CommandOutcome::Failed(how) if event.time_ns >= lost_ns => {
                undecided.get_or_insert(format!("`{name}` {how} after a machine was lost; see {log_file}"));
            }
            CommandOutcome::Failed(how) => {
                let (anomaly, when) = match phase {
                    CommandPhase::Repeated => (
                        Anomaly::FailsWithoutFaults,
                        " without any fault, when it was run a second time on the same data",
                    ),
                    _ if event.time_ns < first_fault_ns => {
                        (Anomaly::FailsWithoutFaults, " without any fault")
                    }
                    CommandPhase::Final => (Anomaly::FailedCommand, " after the faults had ended"),
                    CommandPhase::First | CommandPhase::Main => (Anomaly::FailedCommand, ""),
                };
                let words = complaint(&log).unwrap_or_else(|| "it printed nothing".to_owned());
                let what = format!("`{name}` {how}{when}: {}. See {log_file}", words.trim_end_matches('.'));
                let identity = format!("{} {}", gist(&name), gist(&words)).replace(' ', "-");
                failures.push(Evidence::named(anomaly, Some(identity), what, vec![event.index]));
            }
        }
    }
    let mut verdict = verdict(checker, vec![("passed", passed.into())], failures);
    match undecided {
        _ if verdict.validity == Validity::Invalid => {}
        Some(reason) => (verdict.validity, verdict.reason) = (Validity::Unknown, reason),
        None => verdict.reason = format!("{passed} of {passed} passed"),
    }
    Ok(verdict)
}

/// Returns what the output of a command says about its failure. That names all tests that have failed, so that a known failure cannot
/// hide a new one.
fn complaint(log: &[String]) -> Option<String> {
    let failed = Vec::from_iter(log.iter().filter(|line| names_failed_test(line)).map(|line| line.trim()));
    if failed.is_empty() { crash::last_words(log) } else { Some(failed.join("; ")) }
}
