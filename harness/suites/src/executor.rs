//! [`Executor`]: runs the commands of a workload, and records how each execution ends.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use labrys_checker::observer::{CommandFailure, CommandPhase, CommandProblem, Observation};
use labrys_checker::verdict::UnknownKind;
use labrys_config::TestConfig;
use labrys_history::Recorder;
use labrys_run::under_test::{Cluster, Executed, Execution};
use labrys_simulator::{control, places};
use labrys_testbed::process::lock;
use tokio::time::{Instant, sleep};

use crate::judgement::{Circumstances, Judgement};
use crate::shell;
use crate::template::{Command, Kind};

/// Where observations go. The first commands run before the history begins, so that faults are
/// timed from their end.
enum Sink {
    Waiting(Vec<Observation>),
    History(Arc<Recorder>),
}

/// How an execution has ended.
pub(super) struct Ended {
    pub judgement: Judgement,
    pub has_timed_out: bool,
    /// The time from the first attempt to the start of the last.
    pub retried_for: Duration,
    /// The failure that a pipe has [hidden](shell), although it has exited with 0.
    hidden_failure: Option<CommandFailure>,
    exit_code: Option<i32>,
    took: Duration,
    log_file: String,
}

impl Ended {
    pub fn has_passed(&self) -> bool {
        self.judgement.problems.is_empty()
            && self.judgement.shortfall.is_none()
            && self.hidden_failure.is_none()
    }

    /// Returns whether it may have failed in a way that no test explains.
    pub fn cannot_be_waived(&self) -> bool {
        self.has_bare_exit_code() || self.hidden_failure.is_some()
    }

    fn has_bare_exit_code(&self) -> bool {
        self.failures().any(|failure| matches!(failure, CommandFailure::Exit { .. }))
    }

    pub fn failures(&self) -> impl Iterator<Item = &CommandFailure> {
        self.judgement.problems.iter().filter_map(|problem| match problem {
            CommandProblem::Failed(failure) => Some(failure),
            CommandProblem::Undecided(..) => None,
        })
    }
}

pub(super) struct Executor {
    cluster: Arc<Cluster>,
    config: TestConfig,
    working_directory: PathBuf,
    sink: Mutex<Sink>,
    executions: AtomicUsize,
    /// What has failed before any fault. It is reported once, so that the other tests can still run
    /// under faults.
    first_failures: Mutex<Vec<CommandFailure>>,
    /// How many tests each command has skipped before any fault.
    first_skips: Mutex<BTreeMap<String, usize>>,
    /// The assumptions and the notes on what was not checked that are already in the history.
    stated: Mutex<BTreeSet<String>>,
}

impl Executor {
    pub fn new(
        config: &TestConfig,
        cluster: &Arc<Cluster>,
        working_directory: PathBuf,
    ) -> Executor {
        Executor {
            cluster: Arc::clone(cluster),
            config: config.clone(),
            working_directory,
            sink: Mutex::new(Sink::Waiting(Vec::new())),
            executions: AtomicUsize::new(1),
            first_failures: Mutex::default(),
            first_skips: Mutex::default(),
            stated: Mutex::default(),
        }
    }

    /// Returns why the commands cannot write to their working directory, if the simulator has
    /// failed to copy it.
    pub fn why_read_only(&self) -> Option<String> {
        if self.working_directory == Path::new(places::COPY) { places::copy_error() } else { None }
    }

    /// Records what has happened so far, and all that follows, in the history.
    pub fn record_in(&self, recorder: &Arc<Recorder>) -> Result<()> {
        let former = std::mem::replace(&mut *lock(&self.sink), Sink::History(Arc::clone(recorder)));
        if let Sink::Waiting(observations) = former { self.record(observations) } else { Ok(()) }
    }

    pub fn record(&self, observations: Vec<Observation>) -> Result<()> {
        match &mut *lock(&self.sink) {
            Sink::Waiting(waiting) => waiting.extend(observations),
            Sink::History(recorder) => observations
                .iter()
                .try_for_each(|observation| recorder.record(observation.draft()).map(drop))?,
        }
        Ok(())
    }

    /// Records a reason why the commands have not tested the system, which no single execution
    /// shows.
    pub fn record_undecided(
        &self,
        name: String,
        phase: CommandPhase,
        kind: UnknownKind,
        how: String,
    ) -> Result<()> {
        let problems = vec![CommandProblem::Undecided(kind, how)];
        self.record(vec![Observation::Command {
            name,
            phase,
            problems,
            took_ms: 0,
            log_file: "nodes/clients".to_owned(),
        }])
    }

    /// Runs a command once. It is killed when `time` and the recovery timeout have passed. For
    /// `turn`, see [`Execution::turn`].
    pub async fn run(
        &self,
        command: &Command,
        phase: CommandPhase,
        turn: usize,
        time: Duration,
    ) -> Result<Ended> {
        let ended = self.attempt(command, phase, turn, time).await?;
        self.record_end(command, phase, &ended)?;
        Ok(ended)
    }

    /// Runs a command until it stops failing, with growing gaps, while late work may still be done.
    /// Queued work takes its time, and a pool notices a lost connection only when that is used.
    pub async fn run_with_retries(
        &self,
        command: &Command,
        phase: CommandPhase,
        turn: usize,
    ) -> Result<Ended> {
        let began = Instant::now();
        let deadline = began + self.config.late_work_timeout();
        let mut pause = self.config.failover_time;
        loop {
            let is_last = Instant::now() >= deadline;
            let retried_for = began.elapsed();
            let mut ended = self.attempt(command, phase, turn, self.config.time_limit).await?;
            let may_pass_later = ended.hidden_failure.is_some()
                || ended.failures().any(CommandFailure::may_be_transient);
            if is_last || !may_pass_later {
                self.record_end(command, phase, &ended)?;
                return Ok(Ended { retried_for, ..ended });
            }
            // Only the last attempt decides whether the command has tested enough, or is in doubt.
            ended.judgement.shortfall = None;
            ended
                .judgement
                .problems
                .extend(ended.hidden_failure.take().map(CommandProblem::Failed));
            self.record_end(command, CommandPhase::Retried, &ended)?;
            sleep(pause.min(deadline - Instant::now())).await;
            pause = pause.saturating_mul(3) / 2;
        }
    }

    /// Executes a command. If it is the text of `--finally` and exits with 0, makes sure that no
    /// pipe has hidden a failure.
    async fn attempt(
        &self,
        command: &Command,
        phase: CommandPhase,
        turn: usize,
        time: Duration,
    ) -> Result<Ended> {
        let mut ended = self.execute_and_judge(command, phase, turn, time).await?;
        if command.kind != Kind::Check || ended.exit_code != Some(0) || ended.has_bare_exit_code() {
            return Ok(ended);
        }
        let Some(words) = shell::strict(&self.config.finally) else { return Ok(ended) };
        let strict = self
            .execute_and_judge(&Command { words, ..command.clone() }, phase, turn, time)
            .await
            .context("--finally has a pipe, so it needs bash. A script of your own does not")?;
        ended.has_timed_out = strict.has_timed_out;
        for problem in strict.judgement.problems {
            if let CommandProblem::Failed(failure @ CommandFailure::Exit { .. }) = problem {
                ended.hidden_failure = Some(failure);
                ended.log_file.clone_from(&strict.log_file);
            } else if !ended.judgement.problems.contains(&problem) {
                ended.judgement.problems.push(problem);
            }
        }
        Ok(ended)
    }

    async fn execute_and_judge(
        &self,
        command: &Command,
        phase: CommandPhase,
        turn: usize,
        time: Duration,
    ) -> Result<Ended> {
        let began = Instant::now();
        let within = time + self.config.recovery_timeout();
        let executed = self.execute(command, turn, within).await?;
        let took = began.elapsed();
        let is_read_only = self.why_read_only().is_some();
        let circumstances = Circumstances {
            config: &self.config,
            command,
            phase,
            within,
            is_read_only,
            has_used_keys: false,
        };
        let mut judgement = tokio::task::block_in_place(|| circumstances.judge(&executed));
        for history in &executed.results.histories {
            // Only now, because the verdict could depend on what the masks hide.
            labrys_sanitize::secrets::mask_files(history, |_| false)?;
        }
        self.compare_skips(command, phase, &mut judgement);
        self.record(executed.results.assertions)?;
        self.record_scope(judgement.assumptions.clone(), judgement.not_checked.clone())?;
        judgement.problems.retain(|problem| {
            !lock(&self.first_failures).iter().any(|first| is_repetition(problem, first))
        });
        Ok(Ended {
            judgement,
            has_timed_out: executed.exit_code.is_none(),
            retried_for: Duration::ZERO,
            hidden_failure: None,
            exit_code: executed.exit_code,
            took,
            log_file: executed.log_file,
        })
    }

    /// Makes the result inconclusive if, without a fault, more tests are skipped than at first. A
    /// test may skip itself because its data exists already, or because its service has not
    /// recovered.
    fn compare_skips(&self, command: &Command, phase: CommandPhase, judgement: &mut Judgement) {
        let mut first_skips = lock(&self.first_skips);
        let when = match phase {
            CommandPhase::First => {
                first_skips.insert(command.name.clone(), judgement.skipped_tests);
                return;
            }
            CommandPhase::Repeated => "in its second execution",
            CommandPhase::Final => "after the recovery",
            CommandPhase::Main
            | CommandPhase::Driving
            | CommandPhase::Retried
            | CommandPhase::OwnTest => return,
        };
        if first_skips.get(&command.name).is_some_and(|first| judgement.skipped_tests > *first) {
            judgement.shortfall.get_or_insert(format!("skips tests {when} that it ran at first"));
        }
    }

    fn record_end(&self, command: &Command, phase: CommandPhase, ended: &Ended) -> Result<()> {
        if matches!(phase, CommandPhase::First | CommandPhase::Repeated)
            && command.kind != Kind::First
        {
            lock(&self.first_failures).extend(ended.failures().cloned());
        }
        let mut problems = ended.judgement.problems.clone();
        if ended.hidden_failure.is_some() {
            let how = shell::HIDDEN_FAILURE.to_owned();
            problems.push(CommandProblem::Undecided(UnknownKind::Suspect, how));
        }
        if let Some(how) = &ended.judgement.shortfall {
            problems.push(CommandProblem::Undecided(UnknownKind::NothingTested, how.clone()));
        }
        self.record(vec![Observation::Command {
            name: command.name.clone(),
            phase,
            problems,
            took_ms: ended.took.as_millis() as u64,
            log_file: ended.log_file.clone(),
        }])
    }

    /// Records which programs a command without a system has run. No traffic shows whether it has
    /// tested anything, so the user must be able to see that.
    pub fn record_programs(&self) -> Result<()> {
        let programs = if self.config.capabilities().replays {
            let names = control::programs()?;
            let others = if names.len() == control::MAX_PROGRAMS { ", and others" } else { "" };
            format!("{}{others}", names.join(", "))
        } else {
            format!(
                "{}, and what it started, which only `labrys sim` lists",
                self.config.command[0]
            )
        };
        let assumptions = vec![
            format!("the tests are among the programs that ran: {programs}"),
            "no result came from a cache. A test runner's cache is yours to turn off".to_owned(),
        ];
        self.record_scope(assumptions, Vec::new())
    }

    /// Records the assumptions and the notes on what was not checked, without duplicates.
    fn record_scope(
        &self,
        mut assumptions: Vec<String>,
        mut not_checked: Vec<String>,
    ) -> Result<()> {
        for sentences in [&mut assumptions, &mut not_checked] {
            sentences.retain(|sentence| lock(&self.stated).insert(sentence.clone()));
        }
        if assumptions.is_empty() && not_checked.is_empty() {
            return Ok(());
        }
        self.record(vec![Observation::CommandScope { assumptions, not_checked }])
    }

    async fn execute(&self, command: &Command, turn: usize, within: Duration) -> Result<Executed> {
        let cluster = Arc::clone(&self.cluster);
        let execution = Execution {
            number: self.executions.fetch_add(1, Ordering::Relaxed),
            turn,
            words: command.words.clone(),
            node: command.node,
            working_directory: self.working_directory.clone(),
            time_left: Box::new(labrys_host::countdown(within)),
            variables: Vec::new(),
            terminal: None,
        };
        tokio::task::spawn_blocking(move || cluster.execute(&execution)).await?
    }
}

fn is_repetition(problem: &CommandProblem, first: &CommandFailure) -> bool {
    let CommandProblem::Failed(failure) = problem else { return false };
    match first {
        CommandFailure::Test { name: first_name, error: first_error, .. } => {
            let CommandFailure::Test { name, error, .. } = failure else { return false };
            name == first_name && error == first_error
        }
        CommandFailure::History { violates: first, .. } => {
            matches!(failure, CommandFailure::History { violates, .. } if violates == first)
        }
        CommandFailure::Exit { .. } | CommandFailure::Deadlock { .. } => false,
    }
}
