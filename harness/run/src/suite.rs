//! [`Suite`]: the user's own commands as a workload, seen from the phases of a run.

use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use labrys_config::TestConfig;
use labrys_config::run_directory::RunDirectory;
use labrys_faults::types::Scheduled;
use labrys_history::Recorder;
use serde::{Deserialize, Serialize};

use crate::control::ControlSocket;
use crate::faults::FaultDriver;
use crate::runner::Message;
use crate::runner::child::tell;
use crate::under_test::Cluster;

/// Finds the suite of a run that has a command, once its cluster is up.
pub type FindSuite = fn(&TestConfig, &Arc<Cluster>) -> Result<Arc<dyn Suite>>;

/// Commands that take part in a run. The run calls these methods in their order here, and either
/// [`drive`](Suite::drive) or [`try_points`](Suite::try_points).
#[async_trait]
pub trait Suite: Send + Sync {
    /// Runs the commands that precede the faults. Returns whether the run can go on.
    async fn begin(&self, directory: &RunDirectory, warnings: &mut Vec<String>) -> Result<bool>;

    /// Records what has happened so far, and all that follows, in the history.
    fn record_in(&self, recorder: &Arc<Recorder>) -> Result<()>;

    /// Starts commands at the run's rate until its time limit, and waits for their ends. A test
    /// that drives the cluster itself runs once, and gets a `socket` for that.
    async fn drive(self: Arc<Self>, socket: Option<ControlSocket>) -> Result<()>;

    /// Tries `faults` in turn. Stops after the first that makes a command fail, because its damage
    /// would be blamed on the later ones too.
    async fn try_points(&self, faults: &[Scheduled], nemesis: &FaultDriver) -> Result<()>;

    /// Returns whether a point has failed, and [`finish`](Suite::finish) would still
    /// wait for late harm, in case that failure has a waiver.
    fn waits_after_failure(&self) -> bool {
        false
    }

    /// Runs the commands that follow the recovery, one after another.
    async fn finish(&self) -> Result<()>;
}

/// How the tests that have driven the cluster of a run have ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TestsOfRun {
    /// The command as a whole. If no tests share the cluster, this is the test.
    pub whole: EndedTest,
    /// The tests that have shared the cluster, in their order.
    pub members: Vec<EndedTest>,
    /// Whether further members may need a new cluster.
    pub is_cut_short: bool,
    /// The texts of all `note` calls.
    pub notes: String,
}

/// How one test has ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EndedTest {
    /// Its name.
    pub name: String,
    /// Its own message, if it has said that it failed.
    pub failure: Option<String>,
    /// What Labrys has found in it, such as a violation in the history that it has recorded.
    pub findings: Vec<String>,
    /// The `report` of its `finish` call.
    pub report: serde_json::Value,
}

impl TestsOfRun {
    /// Sends this to the caller of the run. No file carries it, so a full disk cannot lose it.
    pub fn tell(self) {
        tell(Message::Tests(self));
    }
}
