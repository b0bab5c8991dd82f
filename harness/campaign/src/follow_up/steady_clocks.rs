//! Finds out which violations of a simulated run need its clock steps.
//!
//! The run is repeated, but the simulator ignores those steps. Unlike a run without the faults,
//! that one keeps all of its timing until a program acts on the time of day.

use std::time::Duration;

use anyhow::{Result, ensure};
use labrys_config::files::write_file;
use labrys_config::run_directory::RunDirectory;
use labrys_faults::types::{Family, read_schedule};
use labrys_run::faults::planned;
use labrys_run::only_steps_wall_clocks;
use labrys_run::runner::{Experiment, Purpose, Recording};

use super::{Finished, replay};

/// A violation is attributed to a clock step if it occurs in none of this many runs with steady
/// clocks. One run could pass by luck, and each further one costs a whole execution.
const STEADY_RUNS: u32 = 4;

/// How much later each of those runs starts, because a program that seeds its random choices with
/// the time may pass by luck. It changes both the second and the minute.
const LATER: Duration = Duration::from_secs(61);

/// Writes the verdicts with steady clocks into `directory`, if the run has had clock steps.
pub(super) fn examine(
    run: &Finished<'_>,
    directory: &RunDirectory,
    recording: &Recording,
) -> Result<()> {
    if run.is_over() {
        return Ok(());
    }
    let (_, system) = run.request.configure()?;
    if !only_steps_wall_clocks(run.config, &system, &planned(run.config)?.possible()) {
        return Ok(());
    }
    // A run may have stopped at its violation before the first step.
    let injected = read_schedule(&directory.schedule())?;
    if injected.iter().all(|fault| fault.resolved.family() != Family::Clock) {
        return Ok(());
    }
    if let Err(error) = repeat(run, directory, recording) {
        // Fewer runs may have passed by luck. There is no file if the first has failed.
        let _ = std::fs::remove_file(directory.steady_verdicts());
        run.caller
            .warn(format!("it is not known whether this run needs its clock steps: {error:#}"));
    }
    Ok(())
}

fn repeat(run: &Finished<'_>, directory: &RunDirectory, recording: &Recording) -> Result<()> {
    let mut verdicts = Vec::new();
    for number in 0..STEADY_RUNS {
        let experiment = Experiment {
            steady_clocks: Some(number * LATER),
            is_only_measured: true,
            ..Experiment::default()
        };
        let request = replay::request(run, recording, Purpose::Experiment(experiment));
        let (result, _files) = run.further(directory, request)?;
        ensure!(!run.is_over(), "it was interrupted");
        verdicts.push(result.directory()?.read_verdict()?);
        write_file(&directory.steady_verdicts(), serde_json::to_vec(&verdicts)?)?;
        if !run.new_violations(directory).iter().any(|violation| violation.needs_clock_step) {
            break;
        }
    }
    Ok(())
}
