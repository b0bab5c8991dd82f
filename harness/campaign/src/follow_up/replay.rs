//! Executes a simulated run again, to confirm that it replays and to record its [`story`].

use std::sync::Arc;

use anyhow::{Context, Result, bail};
use labrys_checker::verdict::Validity;
use labrys_config::run_directory::RunDirectory;
use labrys_recorded::runs::RecordedRun;
use labrys_reports::story::Subject;
use labrys_run::runner::{Comparison, Purpose, Recording, RunRequest, UnnamedFile, Until};
use labrys_simulator::probe::{Effect, Probes};
use labrys_simulator::trace::first_difference;

use super::{Finished, story};

/// Compares a run that the user has replayed with the original, if that has the same options, and
/// tells the result.
pub(super) fn compare_with_original(run: &Finished<'_>, own: &Recording) -> Option<Comparison> {
    let Purpose::Replay(_) = run.request.purpose else { return None };
    let original = run.request.recording.as_ref()?;
    if !original.has_options_of(run.config) {
        return None;
    }
    let (comparison, message) = own.compare(original);
    (run.caller.listener)(message);
    Some(comparison)
}

/// Repeats the run, tells whether it replays, and writes its story if it needs one.
pub(super) fn confirm(
    run: &Finished<'_>,
    directory: &RunDirectory,
    recorded: &RecordedRun<'_>,
    mut recording: Recording,
    comparison: Option<Comparison>,
) -> Result<()> {
    let wanted = run.caller.story;
    let needs_story = run.result.is(Validity::Invalid) || wanted.is_some();
    let subject = needs_story.then(|| Subject::of(recorded.inputs(), wanted));
    let probes = subject.as_ref().map(story::probes).unwrap_or_default();
    let effects = match repeat(run, directory, &recording, probes) {
        Ok(effects) => effects,
        // The signal has made the difference.
        Err(_) if run.is_over() => return Ok(()),
        Err(difference) => {
            run.caller.warn(format!("this run does not replay: {difference:#}"));
            recording.difference = Some(format!("{difference:#}"));
            return recording.write(directory);
        }
    };
    if comparison != Some(Comparison::Identical) {
        run.caller.note("repeated: the second run was identical");
    }
    let Some(subject) = subject else { return Ok(()) };
    story::write(directory, &subject, &effects, &run.config.node_names())
}

/// Executes the run again, and returns what the `probes` recorded. Fails unless the execution is
/// identical.
pub(super) fn repeat(
    run: &Finished<'_>,
    directory: &RunDirectory,
    recording: &Recording,
    probes: Probes,
) -> Result<Vec<Effect>> {
    let trace = UnnamedFile::new()?;
    let effects = UnnamedFile::new()?;
    let purpose = Purpose::Observation { probes: Box::new(probes), effects: effects.path() };
    let request = RunRequest { trace: Some(trace.path()), ..request(run, recording, purpose) };
    let ended = run.further(directory, request).context("the second run has failed");
    match (first_difference(&run.trace.path(), &trace.path())?, ended) {
        (None, Ok(_)) => Ok(serde_json::from_slice(&std::fs::read(effects.path())?)?),
        (None, Err(error)) => Err(error),
        (Some(difference), Ok(_)) => bail!("{difference}"),
        (Some(difference), Err(error)) => bail!("{difference}; {error:#}"),
    }
}

/// Returns the request for the same run, as a replay from its directory would make it.
pub(super) fn request(run: &Finished<'_>, recording: &Recording, purpose: Purpose) -> RunRequest {
    RunRequest {
        purpose,
        until: Until::as_before(recording.stopped_by.clone()),
        recording: Some(Arc::new(recording.clone())),
        ..RunRequest::new(run.config.to_options())
    }
}
