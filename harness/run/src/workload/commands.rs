//! [`Commands`]: a workload that consists of the user's commands, such as a test suite or a [template](super::template).
//!
//! Each execution becomes an [`Observation::Command`], which the checker `commands-pass` judges.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use labrys_checker::failure::Failure;
use labrys_checker::observer::{CommandOutcome, CommandPhase, Observation};
use labrys_checker::transactions::consistency::Level;
use labrys_checker::verdict::{Validity, Verdict};
use labrys_history::Recorder;
use labrys_seed::Rng;
use labrys_simulator::control::{Request, request};
use labrys_simulator::places;
use labrys_testbed::process::lock;
use rand::Rng as _;
use rand::seq::IndexedRandom as _;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::skipped::{doubt, with_go_options};
use super::template::{Command, Kind, templates};
use crate::config::{NO_SYSTEM, TestConfig, invalid};
use crate::under_test::{Cluster, Executed, Execution, Place};

/// Commands start in bursts of about so many, so that even short ones overlap.
const BURST: u32 = 3;

/// The exit code of `labrys check` for options that do not suit a history.
const USAGE: i32 = 254;

/// What `labrys check --json` says about a history.
#[derive(Deserialize)]
struct Checked {
    /// `None` if the history or the options were refused.
    verdict: Option<Verdict>,
}

/// Where observations go. The first commands run before the history begins, so that faults are timed from their end.
enum Sink {
    Waiting(Vec<Observation>),
    History(Arc<Recorder>),
}

pub(crate) struct Commands {
    cluster: Arc<Cluster>,
    config: TestConfig,
    commands: Vec<Command>,
    working_directory: PathBuf,
    sink: Mutex<Sink>,
    executions: AtomicUsize,
    /// Whether a command has not passed, and whether one was cut off.
    has_failed: AtomicBool,
    has_cut_off: AtomicBool,
}

impl Commands {
    /// Finds the commands of a run whose cluster is up. If there are several templates, consecutive seeds take them in turn.
    pub fn find(config: &TestConfig, cluster: &Arc<Cluster>) -> Result<Arc<Commands>> {
        let path = std::path::absolute(&config.command[0])
            .map_err(|_| invalid("command", "it is empty. Name a program".to_owned()))?;
        let is_alone = config.system == NO_SYSTEM;
        // Only the threads of nodes have slow points.
        let node = is_alone.then_some(0);
        if is_alone && config.capabilities().replays {
            request(&Request::SlowFromTheStart)?;
            // A place is likelier to stall the longer no thread has been there.
            std::thread::sleep(Duration::from_secs(1));
        }
        let mut places = cluster.places_in_images(&path)?;
        if places.is_empty() && path.is_dir() {
            places.push(Place { node, content: path.clone(), path });
        }
        let (commands, working_directory) = if places.is_empty() || config.command.len() > 1 {
            let kind = if is_alone { Kind::Singleton } else { Kind::Plain };
            let command =
                Command { name: config.command.join(" "), kind, words: config.command.clone(), node };
            (
                vec![command],
                if config.capabilities().replays { places::COPY.into() } else { std::env::current_dir()? },
            )
        } else {
            let mut templates = templates(&places).with_context(|| config.command[0].clone())?;
            let none = || {
                invalid(
                    "command",
                    format!(
                        "the directory {} has no command such as `parallel_driver_NAME`. See docs/services.md",
                        config.command[0]
                    ),
                )
            };
            let turn = (config.seed.0 as usize).checked_rem(templates.len()).ok_or_else(none)?;
            (templates.swap_remove(turn), cluster.shared_directory()?)
        };
        Ok(Arc::new(Commands {
            cluster: Arc::clone(cluster),
            config: config.clone(),
            commands,
            working_directory,
            sink: Mutex::new(Sink::Waiting(Vec::new())),
            executions: AtomicUsize::new(1),
            has_failed: AtomicBool::new(false),
            has_cut_off: AtomicBool::new(false),
        }))
    }

    fn of(&self, kinds: &[Kind]) -> Vec<Command> {
        self.commands.iter().filter(|command| kinds.contains(&command.kind)).cloned().collect()
    }

    fn rng(&self, name: &str) -> Rng {
        self.config.workload_options().seed.fork(name).rng()
    }

    /// Returns why the commands cannot write to their working directory, if the simulator has failed to copy it.
    fn why_read_only(&self) -> Option<String> {
        if self.working_directory == Path::new(places::COPY) { places::copy_error() } else { None }
    }

    /// Runs the commands that precede the faults. Returns whether they have passed.
    pub async fn begin(self: &Arc<Self>, warnings: &mut Vec<String>) -> Result<bool> {
        warnings.extend(self.why_read_only().map(|error| format!("the current directory is read-only for the command, because Linux refused an overlay on it: {error}. \
                 Start Labrys in a directory that has no mounts below it, or use `labrys test`")));
        let (plain, time_limit) = (self.of(&[Kind::Plain]).pop(), self.config.time_limit);
        let deadline = Instant::now() + self.config.recovery_timeout;
        while plain.is_none() && self.config.system != NO_SYSTEM && !self.cluster.is_setup_complete()? {
            if Instant::now() >= deadline {
                warnings.push("no node has reported `setup_complete` within --recovery-timeout, so the commands begin without it".to_owned());
                break;
            }
            sleep(Duration::from_millis(200)).await;
        }
        if let Some(first) = self.of(&[Kind::First, Kind::Plain]).choose(&mut self.rng("first")) {
            Arc::clone(self).run(first.clone(), CommandPhase::First, time_limit).await?;
        }
        // A test that cannot be repeated would otherwise seem to fail because of a fault.
        if let Some(plain) = plain
            && !self.has_failed.load(Ordering::Relaxed)
        {
            Arc::clone(self).run(plain, CommandPhase::Repeated, time_limit).await?;
        }
        Ok(!self.has_failed.load(Ordering::Relaxed))
    }

    /// Records what has happened so far, and all that follows, in the history.
    pub fn record_in(&self, recorder: &Arc<Recorder>) -> Result<()> {
        let former = std::mem::replace(&mut *lock(&self.sink), Sink::History(Arc::clone(recorder)));
        if let Sink::Waiting(observations) = former { self.record(observations) } else { Ok(()) }
    }

    fn record(&self, observations: Vec<Observation>) -> Result<()> {
        match &mut *lock(&self.sink) {
            Sink::Waiting(waiting) => waiting.extend(observations),
            Sink::History(recorder) => {
                observations.iter().try_for_each(|it| recorder.record(it.draft()).map(drop))?
            }
        }
        Ok(())
    }

    /// Starts commands at the run's rate until its time limit, and waits for their ends.
    pub async fn drive(self: Arc<Self>) -> Result<()> {
        let (mut rng, deadline, mut running) =
            (self.rng("drivers"), Instant::now() + self.config.time_limit, JoinSet::new());
        let mut choices = self.of(&[Kind::Parallel, Kind::Serial, Kind::Plain]);
        if let Some(singleton) = self.of(&[Kind::Singleton]).choose(&mut rng)
            && (choices.is_empty() || rng.random())
        {
            choices.clear();
            running.spawn(Arc::clone(&self).run(
                singleton.clone(),
                CommandPhase::Main,
                self.config.time_limit,
            ));
        }
        choices.extend(self.of(&[Kind::Anytime]));
        let threads = self.config.threads();
        let [drivers, others] = [threads; 2].map(|permits| Arc::new(Semaphore::new(permits)));
        while let Some(command) = choices.choose(&mut rng) {
            let room = Arc::clone(if command.kind == Kind::Anytime { &others } else { &drivers });
            let permits =
                if matches!(command.kind, Kind::Serial | Kind::Plain) { u32::try_from(threads)? } else { 1 };
            let Ok(permit) = timeout_at(deadline, room.acquire_many_owned(permits)).await else { break };
            let run = Arc::clone(&self).run(command.clone(), CommandPhase::Main, deadline - Instant::now());
            running.spawn(async move { run.await.map(|()| drop(permit)) });
            let burst = if command.kind == Kind::Plain { 1 } else { BURST };
            if self.config.rate > 0.0 && rng.random_ratio(1, burst) {
                let pause_s = rng.random_range(0.0..2.0) * f64::from(burst) / self.config.rate;
                sleep_until(deadline.min(Instant::now() + Duration::try_from_secs_f64(pause_s)?)).await;
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        running.join_all().await.into_iter().collect()
    }

    /// Runs the commands that follow the recovery, one after another.
    pub async fn finish(self: &Arc<Self>) -> Result<()> {
        for command in self.of(&[Kind::Eventually, Kind::Finally, Kind::Plain]) {
            if command.kind == Kind::Eventually || !self.has_cut_off.load(Ordering::Relaxed) {
                Arc::clone(self).run(command, CommandPhase::Final, self.config.time_limit).await?;
            }
        }
        Ok(())
    }

    /// Runs a command and records its outcome. It is cut off once `time` and the recovery timeout have passed.
    async fn run(self: Arc<Self>, command: Command, phase: CommandPhase, time: Duration) -> Result<()> {
        let began = Instant::now();
        let within = time + self.config.recovery_timeout;
        let executed =
            self.execute(with_go_options(command.words.clone()), command.node, within, None).await?;
        let took_ms = began.elapsed().as_millis() as u64;
        let outcome = self.judge(&command, phase, &executed, within)?;
        let Executed { log, log_file, assertions, histories, .. } = executed;
        self.record(assertions)?;
        let mut outcomes = vec![(outcome, log)];
        for history in histories {
            outcomes.push(self.check(&history, command.kind).await?);
        }
        // Each problem is recorded, so that a known one cannot hide another.
        outcomes.retain(|(outcome, _)| *outcome != CommandOutcome::Passed);
        if outcomes.is_empty() {
            outcomes.push((CommandOutcome::Passed, Vec::new()));
        } else {
            self.has_failed.store(true, Ordering::Relaxed);
        }
        let observation = |(outcome, log)| Observation::Command {
            name: command.name.clone(),
            phase,
            outcome,
            took_ms,
            log,
            log_file: log_file.clone(),
        };
        self.record(outcomes.into_iter().map(observation).collect())
    }

    /// Returns the outcome of a command that was given the time `within`, apart from its histories.
    fn judge(
        &self,
        command: &Command,
        phase: CommandPhase,
        executed: &Executed,
        within: Duration,
    ) -> Result<CommandOutcome> {
        let has_passed_before = phase != CommandPhase::First && command.kind == Kind::Plain;
        let is_under_faults = phase == CommandPhase::Main && command.kind != Kind::Singleton;
        Ok(match (executed.exit_code, &executed.log[..]) {
            (Some(0), _) => match doubt(&executed.output) {
                // A test may skip itself while a fault keeps it from its service.
                Some(reason) if !is_under_faults => CommandOutcome::Undecided(reason.to_owned()),
                Some(_) | None => CommandOutcome::Passed,
            },
            // The launcher of an image reports a missing program as a shell does.
            (Some(126 | 127), [error]) if error.contains(&command.words[0]) => {
                return Err(invalid("command", format!("cannot run `{}`: {error}", command.name)).into());
            }
            (Some(code), _) if !has_passed_before && self.why_read_only().is_some() => {
                CommandOutcome::Undecided(format!(
                    "exited with code {code}, perhaps because its directory is read-only"
                ))
            }
            (Some(code), _) => CommandOutcome::Failed(format!("exited with code {code}")),
            (None, _) => {
                self.has_cut_off.store(true, Ordering::Relaxed);
                CommandOutcome::Undecided(format!(
                    "was cut off after {} s. If it needs longer, raise --recovery-timeout",
                    within.as_secs()
                ))
            }
        })
    }

    async fn execute(
        &self,
        words: Vec<String>,
        node: Option<usize>,
        within: Duration,
        stdout: Option<PathBuf>,
    ) -> Result<Executed> {
        let number = self.executions.fetch_add(1, Ordering::Relaxed);
        let cluster = Arc::clone(&self.cluster);
        let execution = Execution {
            number,
            words,
            node,
            working_directory: self.working_directory.clone(),
            within,
            stdout,
        };
        tokio::task::spawn_blocking(move || cluster.execute(&execution)).await?
    }

    /// Checks a history that a command of this kind has recorded. Returns the outcome, and the first violation as a line of a log.
    async fn check(&self, history: &Path, kind: Kind) -> Result<(CommandOutcome, Vec<String>)> {
        // Earlier commands have left data behind. But not every model can start from an unknown state.
        let mut checked = self.verdict_of(history, Some("--initial=unknown")).await?;
        if let (None, Executed { exit_code: Some(USAGE), .. }) = checked {
            checked = self.verdict_of(history, None).await?;
        }
        let (verdict, Executed { log_file, .. }) = checked;
        let is_alone = kind != Kind::Parallel && kind != Kind::Anytime;
        let outcome = match verdict.as_ref().map(|verdict| verdict.validity) {
            Some(Validity::Valid) => CommandOutcome::Passed,
            Some(Validity::Invalid) if is_alone => {
                CommandOutcome::Failed(format!("recorded an invalid history ({log_file})"))
            }
            Some(Validity::Invalid) => CommandOutcome::Undecided(format!(
                "recorded a history that is invalid ({log_file}), unless commands beside it used its keys"
            )),
            Some(Validity::Unknown) | None => CommandOutcome::Undecided(format!(
                "recorded a history that could not be decided ({log_file})"
            )),
        };
        Ok((outcome, verdict.iter().flat_map(Failure::all).take(1).map(|failure| failure.message).collect()))
    }

    /// Runs `labrys check` with a further `option`. Returns its verdict, unless it gives none, and how it has ended.
    async fn verdict_of(&self, history: &Path, option: Option<&str>) -> Result<(Option<Verdict>, Executed)> {
        let TestConfig { model, consistency, check_time_limit, .. } = &self.config;
        let mut words = vec![
            std::env::current_exe()?.display().to_string(),
            "check".to_owned(),
            history.display().to_string(),
            "--json".to_owned(),
        ];
        words.extend(option.map(str::to_owned));
        words.extend((!model.is_empty()).then(|| format!("--model={model}")));
        words
            .extend((consistency != Level::default().name()).then(|| format!("--consistency={consistency}")));
        let result = history.with_extension("verdict.json");
        let executed = self.execute(words, None, *check_time_limit, Some(result.clone())).await?;
        let json = std::fs::read(&result)?;
        std::fs::remove_file(&result)?;
        if json.is_empty() || !matches!(executed.exit_code, Some(0..=2)) {
            return Ok((None, executed));
        }
        let [Checked { verdict }]: [Checked; 1] =
            serde_json::from_slice(&json).context("reading the result of `labrys check`")?;
        Ok((verdict, executed))
    }
}
