//! Progress reports of a running test, which the command line prints.

use std::fmt;
use std::time::Duration;

/// The phase of a run.
#[allow(missing_docs, reason = "self-explanatory")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    SettingUp,
    Starting,
    Running,
    Recovering,
    HoldingFaults,
    CheckingLiveness,
    FinalReads,
    TearingDown,
    Checking,
}

impl fmt::Display for Phase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Phase::SettingUp => "setting up",
            Phase::Starting => "waiting until the nodes are ready",
            Phase::Running => "running",
            Phase::Recovering => "faults undone, waiting for recovery",
            Phase::HoldingFaults => "lasting faults: waiting until the other nodes serve",
            Phase::CheckingLiveness => {
                "liveness check: one node receives nothing, waiting for the others"
            }
            Phase::FinalReads => "final reads",
            Phase::TearingDown => "tearing down",
            Phase::Checking => "checking",
        })
    }
}

/// A snapshot of a run's state.
#[allow(missing_docs, reason = "self-explanatory")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub phase: Phase,
    pub elapsed: Duration,
    pub time_limit: Duration,
    pub ok: u64,
    pub fail: u64,
    pub info: u64,
    pub operations_per_s: u64,
    pub leaders: Vec<String>,
    /// Descriptions of the active faults.
    pub faults: Vec<String>,
    /// The step of the set-up that is taking long, if any.
    pub slow_step: Option<String>,
    /// Requested features that this run will not exercise. Known once the clients start.
    pub warnings: Vec<String>,
}

impl fmt::Display for Progress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(step) = &self.slow_step {
            return formatter.write_str(step);
        }
        if self.phase != Phase::Running {
            return write!(formatter, "{}", self.phase);
        }
        let leaders =
            if self.leaders.is_empty() { "none".to_owned() } else { self.leaders.join("+") };
        let faults =
            if self.faults.is_empty() { "none".to_owned() } else { self.faults.join("; ") };
        // A command as the workload has no operations to count.
        if self.ok + self.fail + self.info == 0 {
            return write!(formatter, "running: {} s  faults: {faults}", self.elapsed.as_secs());
        }
        write!(
            formatter,
            "running: {}/{} s  {} ops/s  ok {} fail {} info {}  leader {leaders}  faults: {faults}",
            self.elapsed.as_secs(),
            self.time_limit.as_secs(),
            self.operations_per_s,
            self.ok,
            self.fail,
            self.info,
        )
    }
}
