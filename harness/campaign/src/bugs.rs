//! Reproduces published bugs, each with a control in which the bug must not occur.

use anyhow::{Result, ensure};
use labrys_catalog::bugs::{self, Bug};
use labrys_catalog::system::find_programs;
use labrys_catalog::{embedded, load};
use labrys_checker::verdict::Validity;
use labrys_config::TestOptions;
use labrys_recorded::result::RunResult;
use labrys_run::runner::RunRequest;
use serde::Serialize;

use crate::series::validity_of;
use crate::{Series, SeriesObserver, Tester, is_sweep};

/// Returns the bugs of `system`, or only the one called `name`. By default, covers every built-in
/// system except `textbook`.
pub fn select(system: Option<&str>, name: Option<&str>) -> Result<Vec<Bug>> {
    let mut selected = Vec::new();
    if let Some(system) = system {
        selected = bugs::of(&load::find(system)?.name)?;
    } else {
        for system in embedded::names().into_iter().filter(|name| *name != bugs::TEXTBOOK) {
            selected.extend(bugs::of(system)?);
        }
    }
    selected.retain(|bug| name.is_none_or(|name| name == bug.name));
    ensure!(!selected.is_empty(), "no such bug. `labrys system bugs --list` lists the bugs");
    Ok(selected)
}

/// An attempt to reproduce a bug: its runs and their controls.
#[allow(missing_docs, reason = "see `Bug`")]
#[derive(Serialize)]
pub struct Attempt {
    pub system: String,
    pub bug: String,
    pub summary: String,
    pub report: String,
    pub control_is: String,
    pub runs: Vec<RunResult>,
    pub controls: Vec<RunResult>,
    pub skipped: Option<String>,
}

impl Attempt {
    /// Returns an attempt without runs.
    pub fn of(bug: &Bug) -> Attempt {
        Attempt {
            system: bug.system.clone(),
            bug: bug.name.clone(),
            summary: bug.summary.clone(),
            report: bug.report.clone(),
            control_is: bug.control_is.clone(),
            runs: Vec::new(),
            controls: Vec::new(),
            skipped: None,
        }
    }

    /// Runs `series` for the bug and for its control, with these `overrides`. Skips it if a version
    /// is missing.
    pub fn make(bug: &Bug, overrides: &TestOptions, series: &Series, tester: &Tester) -> Attempt {
        if let Err(missing) = check_installed(bug) {
            (tester.log)(&format!("{} {}: skipped: {missing}", bug.system, bug.name));
            return Attempt { skipped: Some(missing), ..Attempt::of(bug) };
        }
        let run = |is_control: bool| {
            let kind = if is_control { " control" } else { "" };
            let log = |run: &RunResult| {
                (tester.log)(&format!("{} {}{kind} seed {}: {run}", bug.system, bug.name, run.seed))
            };
            let request = RunRequest::new(overrides.clone().or(bug.options(is_control)));
            let mut series = series.clone();
            // The random faults that would follow a sweep need not find the bug.
            if is_sweep(&request.options) {
                series.seeds = series.seeds.take_next(1);
            }
            let observer = SeriesObserver { on_result: &log, ..SeriesObserver::default() };
            tester.run_series(&request, &series, &observer)
        };
        Attempt { runs: run(false), controls: run(true), ..Attempt::of(bug) }
    }

    /// Returns whether each run has found the bug, and each control is valid.
    pub fn is_as_expected(&self) -> bool {
        self.skipped.is_none()
            && self
                .runs
                .iter()
                .all(|run| run.is(Validity::Invalid) || !run.validity_or_unknown().counts())
            && validity_of(&self.runs) == Validity::Invalid
            && validity_of(&self.controls) == Validity::Valid
    }
}

/// Checks that the versions for the bug and for its control are installed.
fn check_installed(bug: &Bug) -> Result<(), String> {
    for is_control in [false, true] {
        let system = bug.options(is_control).system.unwrap_or_else(|| bug.system.clone());
        let found = load::find(&system).map_err(|error| error.to_string())?;
        let command = found.description.install.as_deref().unwrap_or_default();
        find_programs(&found).map_err(|_| format!("{system} is not installed ({command})"))?;
    }
    Ok(())
}
