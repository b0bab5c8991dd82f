//! [`Tally`]: judges each test of a command as it ends.

use std::path::PathBuf;

use anyhow::Result;
use labrys_checker::observer::{CommandFailure, CommandPhase, CommandProblem, Observation};
use labrys_checker::verdict::UnknownKind;
use labrys_config::{NO_WORKLOAD, TestConfig, milliseconds};
use labrys_history::Recorder;
use labrys_run::control::protocol::{CallError, Finish, TestFailure};
use labrys_run::suite::{EndedTest, TestsOfRun};
use labrys_run::under_test::{Executed, MAX_HISTORY_BYTES};
use labrys_sanitize::secrets;
use tokio::time::Instant;

use super::histories::Histories;
use super::source;
use crate::judgement::{Circumstances, Judgement};
use crate::template::{Command, Kind};

/// How much of a failure's message the history keeps. The test's own output has all of it.
const MAX_MESSAGE_CHARS: usize = 2_000;

/// How many of the innermost places of a failure the history keeps.
const MAX_PLACES: usize = 10;

/// The most notes that a run holds in memory. pytest sends what its tests print in them.
const MAX_NOTE_BYTES: usize = 1 << 30;

/// Where the output of the command is, once it has ended.
const LOGS: &str = "nodes/clients";

/// A test that has begun.
struct Running {
    name: String,
    began: Instant,
    finish: Finish,
    judgement: Judgement,
}

impl Running {
    fn new(name: String) -> Running {
        let judgement = Judgement::default();
        Running { name, began: Instant::now(), finish: Finish::default(), judgement }
    }
}

/// The tests of one command. Dropping it tells the caller of the run how they have ended, also if a
/// violation or an error has stopped the run first.
pub(super) struct Tally<'a> {
    config: &'a TestConfig,
    recorder: &'a Recorder,
    histories: Histories,
    working_directory: PathBuf,
    /// The command as a whole, and on top of it the member that is running, if any.
    running: Vec<Running>,
    ended: TestsOfRun,
    /// Whether further members must wait for a new cluster.
    pub is_cluster_broken: bool,
}

impl<'a> Tally<'a> {
    pub fn new(
        config: &'a TestConfig,
        recorder: &'a Recorder,
        histories: Histories,
        working_directory: PathBuf,
    ) -> Tally<'a> {
        Tally {
            config,
            recorder,
            histories,
            working_directory,
            running: vec![Running::new(config.own_test.clone())],
            ended: TestsOfRun::default(),
            is_cluster_broken: false,
        }
    }

    pub fn is_in_member(&self) -> bool {
        self.running.len() > 1
    }

    fn current(&mut self) -> &mut Running {
        self.running.last_mut().expect("the command has not ended")
    }

    /// Returns whether the member is to run.
    pub fn begin_member(&mut self, name: String) -> Result<bool> {
        if self.config.finished_tests.contains(&name) {
            return Ok(false);
        }
        if self.is_cluster_broken {
            self.ended.is_cut_short = true;
            return Ok(false);
        }
        self.record(Observation::TestBegan { name: name.clone() })?;
        self.running.push(Running::new(name));
        Ok(true)
    }

    pub fn end_member(&mut self) -> Result<()> {
        self.judge_histories(Vec::new())?;
        self.close(LOGS)
    }

    pub fn finish(&mut self, finish: Finish) {
        if let (None, Some(failure)) = (&self.current().finish.failure, &finish.failure) {
            let places = &failure.stack[failure.stack.len().saturating_sub(MAX_PLACES)..];
            let stack = places.iter().map(|at| source::line_at(at, &self.working_directory));
            let stack = stack.collect();
            let name = self.current().name.clone();
            // If the disk is full, the run's next event says so. The failure must still be kept.
            let _ = self.record(Observation::TestFailed { name, message: excerpt(failure), stack });
        }
        self.current().finish.update(finish);
    }

    pub fn note(&mut self, text: &str) -> Result<(), CallError> {
        if self.ended.notes.len() + text.len() > MAX_NOTE_BYTES {
            let limit = MAX_NOTE_BYTES >> 20;
            return Err(CallError::refused(format!("the notes exceed {limit} MiB. Print less")));
        }
        self.ended.notes += text;
        Ok(())
    }

    /// Judges the command, and the member that it has left unfinished. Returns whether one of those
    /// two has failed.
    pub fn end_command(mut self, executed: Executed, has_called: bool) -> Result<bool> {
        self.ended.is_cut_short |= self.is_in_member();
        let problem = self.problem_of_exit(&executed, has_called);
        let excesses = executed.results.excesses.into_iter();
        let problems = &mut self.current().judgement.problems;
        problems.extend(problem);
        problems.extend(excesses.map(|how| CommandProblem::Undecided(UnknownKind::Limit, how)));
        self.judge_histories(executed.results.histories)?;
        self.histories.remove()?;
        executed.results.assertions.into_iter().try_for_each(|seen| self.record(seen))?;
        let has_failed = self.running.iter().any(|test| {
            let mut problems = test.judgement.problems.iter();
            test.finish.failure.is_some()
                || problems.any(|problem| matches!(problem, CommandProblem::Failed(_)))
        });
        while !self.running.is_empty() {
            self.close(&executed.log_file)?;
        }
        Ok(has_failed)
    }

    fn problem_of_exit(&mut self, executed: &Executed, has_called: bool) -> Option<CommandProblem> {
        // Its own failure says more, also if its teardown has hung.
        if self.current().finish.failure.is_some() {
            return None;
        }
        let Some(code) = executed.exit_code else {
            let limit_s = self.config.time_limit.as_secs();
            let how = format!(
                "was cut off after {limit_s} s. If it needs longer, raise its `time-limit`"
            );
            return Some(CommandProblem::Undecided(UnknownKind::Suspect, how));
        };
        // The system is not to blame for a test that has never reached it.
        if !has_called {
            let how = format!(
                "exited with code {code} before it made any call, so the test has not run. If it \
                 needs a variable, name that in the description's `pass-environment`"
            );
            return Some(CommandProblem::Undecided(UnknownKind::NothingTested, how));
        }
        if code == 0 && self.is_in_member() {
            let how = "ended its process before it was over".to_owned();
            return Some(CommandProblem::Undecided(UnknownKind::Incomplete, how));
        }
        let is_explained = !self.is_in_member()
            && self.ended.members.iter().any(|member| member.failure.is_some());
        if code == 0 || is_explained {
            return None;
        }
        Some(CommandProblem::Failed(CommandFailure::Exit { code, log: executed.log.clone() }))
    }

    /// Checks what the current test has recorded, and the `others` files.
    fn judge_histories(&mut self, others: Vec<PathBuf>) -> Result<()> {
        let taken = self.histories.take()?;
        let mut config = self.config.clone();
        if config.workload != NO_WORKLOAD {
            // The model is that of the workload.
            config.model.clear();
        }
        let command = Command {
            name: config.own_test.clone(),
            kind: Kind::Singleton,
            words: config.command.clone(),
            node: None,
        };
        let circumstances = Circumstances {
            config: &config,
            command: &command,
            phase: CommandPhase::OwnTest,
            within: config.time_limit,
            is_read_only: false,
            has_used_keys: self.is_in_member() || !self.ended.members.is_empty(),
        };
        let judgement = &mut self.current().judgement;
        if taken.has_excess {
            let how = format!("recorded more than {} MiB of operations", MAX_HISTORY_BYTES >> 20);
            judgement.problems.push(CommandProblem::Undecided(UnknownKind::Limit, how));
        }
        for history in others.iter().chain(&taken.files) {
            tokio::task::block_in_place(|| circumstances.judge_history(history, judgement));
            // Only now, because the verdict could depend on what the masks hide.
            secrets::mask_files(history, |_| false)?;
        }
        Ok(())
    }

    /// Ends the current test, and records its outcome.
    fn close(&mut self, log_file: &str) -> Result<()> {
        let Running { name, began, finish, judgement } =
            self.running.pop().expect("the command has not ended");
        let Judgement { mut problems, assumptions, not_checked, .. } = judgement;
        let ended = EndedTest {
            // Not masked, because the runner finds the test by it, and prints it anyway.
            name: name.clone(),
            failure: finish.failure.as_ref().map(excerpt),
            findings: problems.iter().map(|problem| finding(&name, problem)).collect(),
            report: masked(finish.report),
        };
        if self.running.is_empty() {
            self.ended.whole = ended;
        } else {
            self.ended.members.push(ended);
        }
        if let Some(failure) = finish.failure {
            // A verdict shows it on one line.
            let message = excerpt(&failure).lines().map(str::trim).collect::<Vec<_>>().join("; ");
            let failure =
                CommandFailure::Test { name: name.clone(), error: failure.error, message };
            problems.insert(0, CommandProblem::Failed(failure));
        }
        if !assumptions.is_empty() || !not_checked.is_empty() {
            self.record(Observation::CommandScope { assumptions, not_checked })?;
        }
        self.record(Observation::Command {
            name,
            phase: CommandPhase::OwnTest,
            problems,
            took_ms: milliseconds(began.elapsed()),
            log_file: log_file.to_owned(),
        })
    }

    fn record(&self, observation: Observation) -> Result<()> {
        self.recorder.record(observation.draft())?;
        Ok(())
    }
}

impl Drop for Tally<'_> {
    fn drop(&mut self) {
        self.ended.is_cut_short |= !self.running.is_empty();
        // Whatever has stopped the run is in its verdict, and fails the last test.
        while !self.running.is_empty() {
            // The run has ended with an error already, or its next event fails too.
            let _ = self.close(LOGS);
        }
        let mut ended = std::mem::take(&mut self.ended);
        ended.notes = secrets::mask(&ended.notes);
        ended.tell();
    }
}

fn excerpt(failure: &TestFailure) -> String {
    secrets::mask(&failure.message).chars().take(MAX_MESSAGE_CHARS).collect()
}

fn masked(report: serde_json::Value) -> serde_json::Value {
    // A secret such as `true` may be part of the syntax. Then the report is lost, not leaked.
    serde_json::from_str(&secrets::mask(&report.to_string())).unwrap_or_default()
}

fn finding(test: &str, problem: &CommandProblem) -> String {
    secrets::mask(&match problem {
        CommandProblem::Undecided(_, how) => format!("the result is unknown: `{test}` {how}"),
        CommandProblem::Failed(CommandFailure::Exit { code, .. }) => {
            format!("`{test}` exited with code {code}")
        }
        CommandProblem::Failed(CommandFailure::Deadlock { places }) => {
            format!("`{test}` ended in a deadlock: its threads wait in {}", places.join(", "))
        }
        CommandProblem::Failed(CommandFailure::History { message, .. }) => {
            format!("`{test}` recorded an invalid history: {message}")
        }
        CommandProblem::Failed(CommandFailure::Test { message, .. }) => {
            format!("`{test}` failed: {message}")
        }
    })
}
