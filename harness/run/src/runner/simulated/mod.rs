//! A run in the simulator.
//!
//! Two kinds of further executions decide its verdict, and so belong to it: those that slow down
//! [`busy_loops`], and those that look for a [`gap`] of the simulator.

mod busy_loops;
mod environment;
mod execution;
mod gap;
mod kept_programs;
mod recording;
mod temporary_files;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use labrys_catalog::system::System;
use labrys_checker::verdict::{Validity, Verdict};
use labrys_checker::violation::Violation;
use labrys_config::error::ErrorKind;
use labrys_config::files::write_file;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{TestConfig, interrupt};
use labrys_seed::Seed;
use labrys_simulator::Summary;
use labrys_simulator::probe::{Branch, Probes};

pub(crate) use self::execution::{Execution, explained};
pub use self::execution::{
    SUPERVISED, SUPERVISOR, UnnamedFile, serve_supervised, serve_supervisor,
};
use self::gap::Failure;
pub use self::recording::{Comparison, Recording};
use super::child::{Message, tell};
use super::{Continuation, RunRequest, harness};
use crate::faults::note_of_kept;
use crate::phases::{Checked, Recorded};

/// The note on a run that has no [`Recording`], or whose replay was interrupted.
pub const UNCONFIRMED: &str = "note    the run was cut short, so its replay is not confirmed";

/// A simulated run that has begun.
struct Run<'a> {
    request: &'a RunRequest,
    config: &'a TestConfig,
    system: &'a System,
    execution: Execution,
}

/// Performs a run in `directory`, and writes its verdict and what a replay needs.
pub(super) fn perform(
    request: &RunRequest,
    config: &TestConfig,
    system: &System,
    directory: &RunDirectory,
) -> Result<Verdict> {
    let mut execution = Execution::new(request, config, system, directory, &tell)?;
    let supervision = &mut execution.supervision;
    let experiment = request.experiment().cloned().unwrap_or_default();
    supervision.probes.branch =
        experiment.continuation.map(|continuation| branch(continuation, config.seed));
    if let Some(later) = experiment.steady_clocks {
        supervision.probes.has_steady_clocks = true;
        supervision.date += later;
    }
    let old_programs = experiment
        .programs
        .map(|archive| kept_programs::unpack(&archive, &config.out))
        .transpose()?;
    if let Some(old) = &old_programs {
        supervision.probes.substitutes =
            kept_programs::substitutes(supervision, system, old.path());
    }

    let mut run = Run { request, config, system, execution };
    let (summary, checked) = run.execute(experiment.is_only_measured)?;
    let outcome = checked.store_and_tidy(config, directory)?;
    harness::tell_notes_and_warnings(&outcome);
    let verdict = outcome.verdict;
    if !is_discarded(request, config, &verdict) {
        run.keep(summary.as_ref(), &verdict)?;
    }
    Ok(verdict)
}

/// Returns whether nothing of a run with this `verdict` is kept.
pub(super) fn is_discarded(request: &RunRequest, config: &TestConfig, verdict: &Verdict) -> bool {
    request.discards_if_valid
        && config.capabilities().has_virtual_time
        && verdict.validity == Validity::Valid
}

/// Executes a run in `directory`, and writes what the `probes` record to the file `effects`.
pub(super) fn observe(
    request: &RunRequest,
    config: &TestConfig,
    system: &System,
    directory: &RunDirectory,
    probes: &Probes,
    effects: &Path,
) -> Result<()> {
    let mut execution = Execution::new(request, config, system, directory, &tell)?;
    execution.supervision.probes = probes.clone();
    let (mut summary, _) = execution.perform(&tell)?;
    // Only this process knows the secrets that a test has chosen during the run.
    for effect in &mut summary.effects {
        effect.text = labrys_sanitize::secrets::mask(&effect.text);
    }
    std::fs::write(effects, serde_json::to_vec(&summary.effects)?)
        .context("writing a temporary file")
}

fn branch(Continuation { at_ns, number, kept }: Continuation, seed: Seed) -> Branch {
    Branch {
        at: Duration::from_nanos(at_ns),
        seed: number.map(|number| seed.fork("continuation").fork_index(at_ns).fork_index(number)),
        note: note_of_kept(&kept),
    }
}

impl Run<'_> {
    /// Executes and checks the run. There is no summary if an error has cut it short.
    fn execute(&mut self, is_only_measured: bool) -> Result<(Option<Summary>, Checked)> {
        let (mut summary, mut recorded) = match self.execution.perform(&tell) {
            Ok(ended) => ended,
            Err(error) => {
                if !self.execution.directory.has_history()
                    || ErrorKind::of(&error) == ErrorKind::Usage
                {
                    return Err(error);
                }
                // The history so far may have a violation.
                return Ok((None, self.check(&self.execution, Recorded::cut_short(error))?));
            }
        };
        if !is_only_measured {
            (summary, recorded) = self.slow_down_busy_loops(summary, recorded)?;
        }
        let mut checked = self.check(&self.execution, recorded.clone())?;
        if self.is_simulator_to_blame(&summary, &checked.verdict) {
            // The history now says so.
            checked = self.check(&self.execution, recorded)?;
        }
        Ok((Some(summary), checked))
    }

    fn check(&self, execution: &Execution, recorded: Recorded) -> Result<Checked> {
        Checked::later(self.config, self.system, &execution.directory, recorded)
    }

    /// In doubt, a violation stands.
    fn is_simulator_to_blame(&self, summary: &Summary, verdict: &Verdict) -> bool {
        if verdict.validity != Validity::Invalid || interrupt::received().is_some() {
            return false;
        }
        // An experiment varies a run for which this has been decided.
        if self.request.experiment().is_some() {
            return false;
        }
        let Run { config, system, execution, .. } = self;
        let failure = Failure { config, system, execution, summary, verdict };
        failure.investigate().unwrap_or_else(|error| {
            let warning = format!("it is not known whether the simulator is to blame: {error:#}");
            tell(Message::Warning(warning));
            false
        })
    }

    /// Writes what a replay needs.
    fn keep(&self, summary: Option<&Summary>, verdict: &Verdict) -> Result<()> {
        let is_invalid = verdict.validity == Validity::Invalid;
        // The seed does not determine when a signal comes, so an interrupted run cannot replay.
        let complete = if interrupt::received().is_none() { summary } else { None };
        let recorded = complete.map_or(Ok(()), |summary| self.record(summary));
        for written in [self.keep_violation(summary, verdict), recorded] {
            match written {
                // An error must not hide a violation.
                Err(error) if is_invalid => tell(Message::Warning(format!("{error:#}"))),
                written => written?,
            }
        }
        if summary.is_none() || (complete.is_none() && is_invalid) {
            tell(Message::Note(UNCONFIRMED.to_owned()));
        }
        Ok(())
    }

    /// If the run has a violation, makes its `test.toml` a regression test, wherever it is copied
    /// to, and keeps the programs that have failed.
    fn keep_violation(&self, summary: Option<&Summary>, verdict: &Verdict) -> Result<()> {
        let Execution { supervision, directory, online_checker, .. } = &self.execution;
        let stopped_by = online_checker.stopped_by();
        let Some(violation) = self.request.main_violation(verdict, stopped_by.as_ref()) else {
            return Ok(());
        };
        let Violation { id, .. } = violation;
        directory.write_regression_test(self.config, &id)?;
        match summary {
            Some(summary) if self.request.experiment().is_none() => {
                kept_programs::keep(supervision, &summary.programs, self.system, directory)
                    .context("the programs of this run could not be kept")
            }
            Some(_) | None => Ok(()),
        }
    }

    fn record(&self, summary: &Summary) -> Result<()> {
        let directory = &self.execution.directory;
        Recording::of(self.request, self.config, &self.execution, summary)?.write(directory)?;
        write_file(&directory.costs(), serde_json::to_vec_pretty(&summary.costs)?)
    }
}
