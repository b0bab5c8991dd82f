//! [`OwnTest`]: a command whose tests drive the cluster themselves, through the control protocol.
//! It runs once, and the main phase of the run lasts as long as it does.

mod histories;
mod source;
mod tally;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result};
use async_trait::async_trait;
use labrys_config::TestConfig;
use labrys_config::run_directory::RunDirectory;
use labrys_faults::types::Scheduled;
use labrys_history::Recorder;
use labrys_run::control::protocol::{CallError, SOCKET_VARIABLE};
use labrys_run::control::{Asked, ControlSocket, TestCall};
use labrys_run::faults::FaultDriver;
use labrys_run::suite::Suite;
use labrys_run::under_test::{Cluster, Execution, HISTORIES_VARIABLE};
use labrys_simulator::places;
use serde_json::Value;

use self::histories::Histories;
use self::tally::Tally;

/// The variable with the path of a socket that leads to the user's terminal, if the test gets that.
pub const TERMINAL_VARIABLE: &str = "LABRYS_TERMINAL";

pub(super) struct OwnTest {
    cluster: Arc<Cluster>,
    config: TestConfig,
    recorder: OnceLock<Arc<Recorder>>,
    directory: OnceLock<RunDirectory>,
}

impl OwnTest {
    pub fn new(config: &TestConfig, cluster: &Arc<Cluster>) -> OwnTest {
        OwnTest {
            cluster: Arc::clone(cluster),
            config: config.clone(),
            recorder: OnceLock::new(),
            directory: OnceLock::new(),
        }
    }
}

#[async_trait]
impl Suite for OwnTest {
    async fn begin(&self, directory: &RunDirectory, _: &mut Vec<String>) -> Result<bool> {
        self.directory.get_or_init(|| directory.clone());
        Ok(true)
    }

    fn record_in(&self, recorder: &Arc<Recorder>) -> Result<()> {
        self.recorder.get_or_init(|| Arc::clone(recorder));
        Ok(())
    }

    async fn drive(self: Arc<Self>, socket: Option<ControlSocket>) -> Result<()> {
        let mut socket = socket.context("this testbed cannot be driven by a test")?;
        let recorder = self.recorder.get().expect("`record_in` has been called");
        let histories = Histories::create(self.directory.get().expect("`begin` has been called"))?;
        let working_directory: PathBuf =
            if places::is_in_sandbox() { places::COPY.into() } else { std::env::current_dir()? };
        let variables = [(SOCKET_VARIABLE, socket.path()), (HISTORIES_VARIABLE, histories.path())];
        let execution = Execution {
            number: 1,
            turn: 0,
            words: self.config.command.clone(),
            node: None,
            working_directory: working_directory.clone(),
            time_left: Box::new(socket.time_left()),
            variables: variables
                .map(|(name, path)| (name.to_owned(), path.display().to_string()))
                .into(),
            terminal: std::env::var_os(TERMINAL_VARIABLE).map(PathBuf::from),
        };
        let mut tally = Tally::new(&self.config, recorder, histories, working_directory);
        let cluster = Arc::clone(&self.cluster);
        let mut executing = tokio::task::spawn_blocking(move || cluster.execute(&execution));
        let executed = loop {
            tokio::select! {
                biased;
                Some(Asked { call, reply }) = socket.test_calls.recv() => {
                    // An error means that the test has gone, which its exit shows.
                    let _ = reply.send(answer(call, &mut tally, &socket).await?);
                }
                executed = &mut executing => break executed??,
            }
        };
        let has_failed = tally.end_command(executed, socket.has_been_called())?;
        // After a failure, the cluster may be in a state from which it cannot recover.
        if has_failed {
            socket.stop_run();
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

/// Returns the reply to a call. The outer error ends the run.
async fn answer(
    call: TestCall,
    tally: &mut Tally<'_>,
    socket: &ControlSocket,
) -> Result<Result<Value, CallError>> {
    match call {
        TestCall::BeginTest(_) if tally.is_in_member() => {
            let problem = "tests that share a cluster must run one after another";
            return Ok(Err(CallError::refused(problem)));
        }
        TestCall::BeginTest(name) => {
            socket.renew_time_limit();
            return Ok(Ok(tally.begin_member(name)?.into()));
        }
        TestCall::EndTest if !tally.is_in_member() => {
            return Ok(Err(CallError::refused("no test has begun. Call `begin-test` first")));
        }
        TestCall::EndTest => {
            socket.suspend_time_limit();
            tally.end_member()?;
            tally.is_cluster_broken = !socket.restore_cluster().await?;
            socket.renew_time_limit();
        }
        TestCall::Finish(finish) => tally.finish(finish),
        TestCall::Note(text) => return Ok(tally.note(&text).map(|()| Value::Null)),
    }
    Ok(Ok(Value::Null))
}
