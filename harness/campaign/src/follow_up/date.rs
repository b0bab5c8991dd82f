//! Tries today's date for a simulated run that did not get going. The usual cause is a certificate
//! that is not yet valid on the default date.
//!
//! A violation needs no follow-up: the run itself decides whether the date is to blame for one.

use std::time::Duration;

use labrys_checker::observer::applied_faults;
use labrys_config::TestConfig;
use labrys_config::run_directory::RunDirectory;
use labrys_history::EventKind;
use labrys_recorded::runs::RecordedRun;
use labrys_run::runner::{Experiment, Message, Purpose, faultless};

use super::Finished;

/// Returns the advice to set `date`, if a short run without faults passes only with today's.
pub(super) fn advice(run: &Finished<'_>, directory: &RunDirectory) -> Option<String> {
    let passes = |config: &TestConfig| {
        let short = faultless::without_faults(config, Duration::ZERO);
        let experiment = Experiment { is_only_measured: true, ..Experiment::default() };
        let request = run.request.related(&short, Purpose::Experiment(experiment));
        run.further(directory, request).is_ok_and(|(result, _files)| faultless::is_pass(&result))
    };
    let is_to_blame = passes(&run.config.with_date_of_today()?) && !passes(run.config);
    // An interrupted run has not passed, whatever its date.
    (is_to_blame && !run.is_over()).then(|| {
        format!(
            "the simulated date is {}, and a short run passes with today's. For certificates that \
             were made outside the run, set `date = \"tomorrow\"` in the campaign, the test or the \
             description's `defaults`",
            run.config.date
        )
    })
}

/// Gives that advice for an unknown run in which the system had failed before any fault.
pub(super) fn after_unknown(run: &Finished<'_>, directory: &RunDirectory, recorded: &RecordedRun) {
    if !run.result.is_unknown() || !run.is_searching() {
        return;
    }
    let history = recorded.inputs().history;
    let mut of_clients = history.events().iter().filter(|event| event.process.is_client());
    let has_worked = if of_clients.clone().next().is_some() {
        of_clients.any(|event| event.kind == EventKind::Ok)
    } else {
        !applied_faults(history).is_empty()
    };
    if !has_worked && let Some(advice) = advice(run, directory) {
        (run.caller.listener)(Message::Violation(advice));
    }
}
