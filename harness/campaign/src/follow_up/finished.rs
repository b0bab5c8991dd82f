//! [`Finished`]: a run that has ended, and the choice of the follow-ups that explain it.

use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Instant;

use anyhow::{Context, Result};
use labrys_checker::verdict::Validity;
use labrys_config::error::{Error, ErrorKind};
use labrys_config::run_directory::RunDirectory;
use labrys_config::{TestConfig, interrupt};
use labrys_recorded::result::RunResult;
use labrys_recorded::runs::{RecordedRun, read_optional};
use labrys_recorded::violations;
use labrys_reports::ViolationSummary;
use labrys_run::runner::{
    Comparison, Message, Recording, RunRequest, Runner, UNCONFIRMED, UnnamedFile,
};
use tempfile::TempDir;

use super::{Caller, date, real_nodes, replay, steady_clocks};

/// A run that has ended, with all that its follow-ups need.
pub(crate) struct Finished<'a> {
    runner: &'a Runner,
    pub(super) request: RunRequest,
    pub(super) config: &'a TestConfig,
    pub(super) caller: Caller<'a>,
    /// The system calls of a simulated run, with which its replay is compared.
    pub(super) trace: UnnamedFile,
    pub(super) result: RunResult,
}

impl<'a> Finished<'a> {
    /// Performs the run of `request`, whose options resolve to `config`.
    ///
    /// # Errors
    /// The run has ended without a verdict.
    pub fn perform(
        runner: &'a Runner,
        request: &RunRequest,
        config: &'a TestConfig,
        caller: Caller<'a>,
    ) -> Result<Finished<'a>> {
        let trace = UnnamedFile::new()?;
        let traced = RunRequest {
            trace: Some(trace.path()),
            discards_if_valid: caller.is_one_of_many && config.is_standalone_command(),
            ..request.clone()
        };
        let began = OnceLock::new();
        let ran = runner.run(&traced, config, caller.deadline, &|message| {
            if let Message::Began(_, path, _) = &message {
                began.get_or_init(|| path.clone());
            }
            if !(caller.knows_violation && matches!(message, Message::Violation(_))) {
                (caller.listener)(message);
            }
        });
        let request = runner.completed(request);
        let run = Finished { runner, request, config, caller, trace, result: RunResult::default() };
        match (ran, began.get().and_then(|path| RunDirectory::open(path).ok())) {
            (Ok(result), _) => Ok(Finished { result, ..run }),
            (Err(error), Some(directory)) => Err(run.with_note(error, &directory)),
            (Err(error), None) => Err(error),
        }
    }

    /// If a simulated system has failed before any fault, adds to the `error` what it does with
    /// today's date, or else on real nodes.
    fn with_note(&self, error: anyhow::Error, directory: &RunDirectory) -> anyhow::Error {
        let has_had_faults = directory.schedule().metadata().is_ok_and(|file| file.len() > 0);
        if ErrorKind::of(&error) != ErrorKind::Environment || has_had_faults {
            return error;
        }
        if !self.config.capabilities().replays || !self.is_searching() {
            return error;
        }
        let note =
            date::advice(self, directory).or_else(|| real_nodes::after_error(self, directory));
        let Some(note) = note else { return error };
        let Error { kind, message } = error.into();
        Error { kind, message: format!("{message}\nNote: {note}") }.into()
    }

    /// Makes the follow-ups that explain the run, writes its report, and returns its result.
    pub fn explain(self) -> Result<RunResult> {
        // A valid run may have left nothing.
        let Some(path) = &self.result.run_directory else { return Ok(self.result) };
        let directory = RunDirectory::open(path)?;
        // The disk is full, and only the result knows of the violation.
        if !directory.has_verdict() {
            return Ok(self.result);
        }
        let validity = self.result.validity_or_unknown();
        let is_final = self.request.experiment().is_none();
        self.caller.unless_invalid(validity, self.learn_more(&directory, is_final))?;
        if validity == Validity::Invalid && self.is_over() && directory.recording().exists() {
            self.caller.note(UNCONFIRMED);
        }
        // The library of a test removes its valid runs.
        let is_discarded =
            self.caller.is_one_of_many && self.config.has_own_test() && validity == Validity::Valid;
        if is_final && !is_discarded {
            self.report(&directory)?;
        }
        Ok(self.result)
    }

    fn report(&self, directory: &RunDirectory) -> Result<()> {
        let written = RecordedRun::read(self.config, directory).and_then(|run| run.write_report());
        match written.context("the run has no report") {
            // This error must hide neither a violation, nor the error that has ended the run.
            Err(error)
                if self.result.is(Validity::Invalid) || self.result.failure.error.is_some() =>
            {
                self.caller.warn(format!("{error:#}"));
                Ok(())
            }
            written => written,
        }
    }

    /// Repeats the run if it has a new violation, if its replay is in doubt, or if the caller wants
    /// a story. `is_final` says whether the user will see its verdict.
    pub(super) fn learn_more(&self, directory: &RunDirectory, is_final: bool) -> Result<()> {
        // Only a simulated run that has reached its end has one.
        let Some(recording) = read_optional::<Recording>(&directory.recording())? else {
            return Ok(());
        };
        let is_new = is_final && !self.new_violations(directory).is_empty();
        let comparison = replay::compare_with_original(self, &recording);
        let must_repeat = match comparison {
            // Added logging can change the story even though the execution is identical.
            Some(Comparison::Identical) => self.result.is(Validity::Invalid),
            Some(Comparison::Unexplained) => true,
            Some(Comparison::Changed) | None => is_new || self.caller.story.is_some(),
        };
        if !must_repeat {
            return Ok(());
        }
        if is_final && !self.result.is(Validity::Valid) {
            (self.caller.announce)(&self.result);
        }
        let run = RecordedRun::read(self.config, directory)?;
        if is_new {
            date::after_unknown(self, directory, &run);
            real_nodes::after_violation(self, directory, &run, &recording);
            steady_clocks::examine(self, directory, &recording)?;
            // The same violation may have been seen before, and have needed a clock step there too.
            if self.new_violations(directory).is_empty() {
                return Ok(());
            }
        }
        replay::confirm(self, directory, &run, recording, comparison)
    }

    /// Executes a simulated run again, and fails unless it makes the same system calls.
    pub fn check_replay(&self) -> Result<()> {
        let directory = self.result.directory()?;
        let recording = read_optional(&directory.recording())?;
        let recording = recording.with_context(|| format!("the run is {}", self.result))?;
        let effects = replay::repeat(self, &directory, &recording, Default::default());
        effects.map(drop).context("two runs of one seed differ")
    }

    /// Returns the violations of the run that the caller has not seen.
    pub(super) fn new_violations(&self, directory: &RunDirectory) -> Vec<ViolationSummary> {
        let mut violations = violations::of_run(self.config, directory);
        violations.retain(|violation| self.caller.is_new(violation));
        violations
    }

    /// Returns whether the run has looked for violations that the user does not know of.
    pub(super) fn is_searching(&self) -> bool {
        self.request.is_searching() && !self.caller.knows_violation
    }

    /// Returns whether further runs would be interrupted.
    pub(super) fn is_over(&self) -> bool {
        interrupt::received().is_some()
            || self.request.is_cancelled.load(Ordering::Relaxed)
            || self.caller.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Performs a further run inside `directory`, which is this one's. Its files last as long as
    /// the second value.
    pub(super) fn further(
        &self,
        directory: &RunDirectory,
        request: RunRequest,
    ) -> Result<(RunResult, TempDir)> {
        anyhow::ensure!(!self.is_over(), "it was interrupted");
        let request = RunRequest {
            is_cancelled: self.request.is_cancelled.clone(),
            results: self.request.results.clone(),
            ..request
        };
        let listener = |message| {
            // Its warnings would repeat those of the first execution.
            if let Message::Progress(_) = message {
                (self.caller.listener)(message);
            }
        };
        self.runner.run_inside(directory, &request, self.caller.deadline, &listener)
    }
}
