//! [`OwnTest`]: a test that drives the cluster itself, through the control protocol. It runs once,
//! and the main phase of the run lasts as long as it does.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result};
use async_trait::async_trait;
use labrys_checker::observer::{CommandFailure, CommandPhase, CommandProblem, Observation};
use labrys_checker::verdict::UnknownKind;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{NO_WORKLOAD, TestConfig};
use labrys_faults::types::Scheduled;
use labrys_history::Recorder;
use labrys_run::control::ControlSocket;
use labrys_run::control::protocol::{Finish, SOCKET_VARIABLE, TestFailure};
use labrys_run::faults::FaultDriver;
use labrys_run::suite::Suite;
use labrys_run::under_test::{Cluster, Executed, Execution};
use labrys_sanitize::secrets;
use labrys_simulator::places;
use tokio::time::Instant;

use crate::judgement::{Circumstances, Judgement};
use crate::template::{Command, Kind};

/// The variable with the path of a socket that leads to the user's terminal, if the test gets that.
pub const TERMINAL_VARIABLE: &str = "LABRYS_TERMINAL";

/// How much of a failure's message the history keeps. The test's own output has all of it.
const MAX_MESSAGE_CHARS: usize = 2_000;

pub(super) struct OwnTest {
    cluster: Arc<Cluster>,
    config: TestConfig,
    recorder: OnceLock<Arc<Recorder>>,
    /// Where the test's own account of its end is kept for its library.
    finish_file: OnceLock<PathBuf>,
}

impl OwnTest {
    pub fn new(config: &TestConfig, cluster: &Arc<Cluster>) -> OwnTest {
        OwnTest {
            cluster: Arc::clone(cluster),
            config: config.clone(),
            recorder: OnceLock::new(),
            finish_file: OnceLock::new(),
        }
    }

    async fn execute(&self, socket: &ControlSocket) -> Result<Executed> {
        let execution = Execution {
            number: 1,
            turn: 0,
            words: self.config.command.clone(),
            node: None,
            working_directory: if places::is_in_sandbox() {
                places::COPY.into()
            } else {
                std::env::current_dir()?
            },
            within: self.config.time_limit,
            variables: vec![(SOCKET_VARIABLE.to_owned(), socket.path().display().to_string())],
            terminal: std::env::var_os(TERMINAL_VARIABLE).map(PathBuf::from),
        };
        let cluster = Arc::clone(&self.cluster);
        tokio::task::spawn_blocking(move || cluster.execute(&execution)).await?
    }

    fn judge(&self, executed: &Executed, finish: Option<&Finish>) -> Judgement {
        let mut judgement = Judgement::default();
        let failure = finish.and_then(|finish| finish.failure.clone());
        let undecided = |kind, how: String| Some(CommandProblem::Undecided(kind, how));
        judgement.problems.extend(match (executed.exit_code, failure) {
            (_, Some(TestFailure { error, message })) => {
                // A verdict shows it on one line.
                let lines: Vec<&str> = message.lines().map(str::trim).collect();
                let message = lines.join("; ").chars().take(MAX_MESSAGE_CHARS).collect();
                let name = self.config.own_test.clone();
                Some(CommandProblem::Failed(CommandFailure::Test { name, error, message }))
            }
            (None, None) => {
                let limit_s = self.config.time_limit.as_secs();
                let how = format!(
                    "was cut off after {limit_s} s. If it needs longer, raise its `time-limit`"
                );
                undecided(UnknownKind::Suspect, how)
            }
            // The system is not to blame for a test that has never reached it.
            (Some(code), None) if finish.is_none() => undecided(
                UnknownKind::NothingTested,
                format!(
                    "exited with code {code} before it made any call, so the test has not run. If \
                     it needs a variable, name that in the description's `pass-environment`"
                ),
            ),
            (Some(0), None) => None,
            (Some(code), None) => Some(CommandProblem::Failed(CommandFailure::Exit {
                code,
                log: executed.log.clone(),
            })),
        });
        for excess in &executed.results.excesses {
            judgement.problems.extend(undecided(UnknownKind::Limit, excess.clone()));
        }
        let mut config = self.config.clone();
        if config.workload != NO_WORKLOAD {
            // The model is that of the workload.
            config.model.clear();
        }
        let words = config.command.clone();
        let circumstances = Circumstances {
            config: &config,
            command: &Command {
                name: config.own_test.clone(),
                kind: Kind::Singleton,
                words,
                node: None,
            },
            phase: CommandPhase::OwnTest,
            within: config.time_limit,
            is_read_only: false,
        };
        for history in &executed.results.histories {
            circumstances.judge_history(history, &mut judgement);
        }
        judgement
    }
}

#[async_trait]
impl Suite for OwnTest {
    async fn begin(&self, directory: &RunDirectory, _: &mut Vec<String>) -> Result<bool> {
        self.finish_file.get_or_init(|| directory.finish_of_test());
        Ok(true)
    }

    fn record_in(&self, recorder: &Arc<Recorder>) -> Result<()> {
        self.recorder.get_or_init(|| Arc::clone(recorder));
        Ok(())
    }

    async fn drive(self: Arc<Self>, socket: Option<ControlSocket>) -> Result<()> {
        let socket = socket.context("this testbed cannot be driven by a test")?;
        let began = Instant::now();
        let executed = self.execute(&socket).await?;
        let took_ms = began.elapsed().as_millis() as u64;
        let finish = socket.finish();
        let Judgement { problems, assumptions, not_checked, .. } =
            tokio::task::block_in_place(|| self.judge(&executed, finish.as_ref()));
        for history in &executed.results.histories {
            // Only now, because the verdict could depend on what the masks hide.
            secrets::mask_files(history, |_| false)?;
        }
        let file = self.finish_file.get().expect("`begin` has been called");
        std::fs::write(file, secrets::mask(&serde_json::to_string(&finish.unwrap_or_default())?))
            .with_context(|| file.display().to_string())?;
        // After a failure, the cluster may be in a state from which it cannot recover.
        if problems.iter().any(|problem| matches!(problem, CommandProblem::Failed(_))) {
            socket.stop_run();
        }
        let mut observations = executed.results.assertions;
        observations.push(Observation::CommandScope { assumptions, not_checked });
        observations.push(Observation::Command {
            name: self.config.own_test.clone(),
            phase: CommandPhase::OwnTest,
            problems,
            took_ms,
            log_file: executed.log_file,
        });
        let recorder = self.recorder.get().expect("`record_in` has been called");
        for observation in observations {
            recorder.record(observation.draft())?;
        }
        Ok(())
    }

    async fn try_points(&self, _: &[Scheduled], _: &FaultDriver) -> Result<()> {
        unreachable!("the configuration of a test has no sweep")
    }

    async fn finish(&self) -> Result<()> {
        Ok(())
    }
}
