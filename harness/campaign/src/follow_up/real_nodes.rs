//! Repeats a simulated run on real nodes if it went wrong before any fault, because the simulator
//! itself may be to blame.
//!
//! The outcome does not change the verdict: the simulator is meant to find what real nodes seldom
//! show.

use std::time::Duration;

use labrys_checker::verdict::Validity;
use labrys_config::files::from_here;
use labrys_config::run_directory::RunDirectory;
use labrys_recorded::result::RunResult;
use labrys_recorded::runs::RecordedRun;
use labrys_run::runner::{Message, Recording, faultless};

use super::Finished;

/// If a violation without a waiver has come before any fault, tells what real nodes do.
pub(super) fn after_violation(
    run: &Finished<'_>,
    directory: &RunDirectory,
    recorded: &RecordedRun,
    recording: &Recording,
) {
    let violation = run.request.main_violation(&recorded.verdict, recording.stopped_by.as_ref());
    if violation.is_none_or(|violation| run.request.is_known(&violation.id)) || !run.is_searching()
    {
        return;
    }
    let after = faultless::violation_before_faults(recorded.inputs().history, &recorded.verdict);
    if let Some(sentence) = after.and_then(|after| ask(run, directory, after)) {
        (run.caller.listener)(Message::Violation(sentence));
    }
}

/// Says what real nodes do, for a run that an error has ended before any fault.
pub(super) fn after_error(run: &Finished<'_>, directory: &RunDirectory) -> Option<String> {
    ask(run, directory, Duration::ZERO)
}

/// Repeats a run that went wrong `after` this time, and describes the outcome in a sentence.
fn ask(run: &Finished<'_>, directory: &RunDirectory, after: Duration) -> Option<String> {
    let result = match run.further(directory, faultless::on_real_nodes(run.config, after)?) {
        Ok((result, _files)) => result,
        Err(error) => RunResult::failed(run.config.seed.0, &error),
    };
    // An interrupted run says nothing about real nodes.
    if run.is_over() {
        return None;
    }
    if faultless::is_pass(&result) {
        let sentence = "on real nodes, a short run passes. Either the violation is rare there, or \
                        the simulator differs from Linux";
        return Some(sentence.to_owned());
    }
    if result.is(Validity::Invalid) {
        return Some(format!("on real nodes, it fails too ({})", result.brief()));
    }
    let outcome = result.to_string();
    let outcome = outcome.lines().next().unwrap_or_default().trim_end_matches('.');
    let campaign = labrys_sanitize::shell::path(from_here(directory.config()));
    Some(format!(
        "on real nodes, a short run gives no answer ({outcome}). To look at one: labrys test \
         {campaign}"
    ))
}
