//! The options `sweep` and `finally`.

use std::time::Duration;

use labrys_faults::types::{Fault, MessageAction, Scheduled, SweepAction, SweepPoint, Target};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ConfigError, NO_SYSTEM, TestConfig, TestOptions, check, milliseconds};

/// Where a command meets its faults, one in each execution.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "expected true, false, or points such as [\"kill after app to db: COMMIT\"]"
)]
pub enum Sweep {
    /// Whether to try all points. The run lists them, and further runs try them.
    All(bool),
    /// The points that this run tries, in order. It waits for late harm after each.
    Points(#[schemars(with = "Vec<String>")] Vec<SweepPoint>),
    /// A quick search, with which a whole sweep begins. It waits for late harm only at its end.
    Screening {
        /// The points, in order.
        #[schemars(with = "Vec<String>")]
        screening: Vec<SweepPoint>,
    },
}

impl Sweep {
    /// No sweep: faults follow a schedule.
    pub const OFF: Sweep = Sweep::All(false);
    /// A whole sweep: this run lists the points, and further runs try them.
    pub const WHOLE: Sweep = Sweep::All(true);

    /// Returns the points that the run itself tries.
    pub fn points(&self) -> &[SweepPoint] {
        match self {
            Sweep::All(_) => &[],
            Sweep::Points(points) | Sweep::Screening { screening: points } => points,
        }
    }
}

impl TestOptions {
    /// Returns these options with faults that follow a schedule, as in the runs after a sweep.
    pub fn with_scheduled_faults(self) -> TestOptions {
        TestOptions { sweep: Some(Sweep::OFF), ..self }
    }

    /// Returns these options without a command, and without those that only a command has.
    pub fn without_command(self) -> TestOptions {
        TestOptions { command: None, finally: None, sweep: None, ..self }
    }
}

impl TestConfig {
    /// Returns whether the faults follow a schedule. Otherwise the run belongs to a sweep.
    pub fn has_scheduled_faults(&self) -> bool {
        self.sweep == Sweep::OFF
    }

    /// Returns this configuration with faults that follow a schedule.
    pub fn with_scheduled_faults(self) -> TestConfig {
        TestConfig { sweep: Sweep::OFF, ..self }
    }

    /// Returns the points at which the run has its faults, in order.
    pub fn points(&self) -> &[SweepPoint] {
        self.sweep.points()
    }

    /// Returns the fault for each of the [points](TestConfig::points). It has no start time, and
    /// its duration counts from when it fires.
    pub fn faults_at_points(&self) -> Vec<Scheduled> {
        let numbered = (1..).zip(self.points());
        numbered.map(|(id, point)| Scheduled { id, ..self.fault_at(point) }).collect()
    }

    fn fault_at(&self, point: &SweepPoint) -> Scheduled {
        let (action, duration) = match point.action {
            SweepAction::Cut => (MessageAction::Cut, Duration::ZERO),
            SweepAction::Kill => (MessageAction::Kill, self.failover_time),
            // By default 1.5 s: long enough for a worker that polls every second to run in between.
            SweepAction::Delay => (MessageAction::Stall, self.failover_time.saturating_mul(3) / 2),
            SweepAction::Stall => (MessageAction::Stall, self.stall_time()),
            SweepAction::Error => (MessageAction::Error, Duration::ZERO),
            SweepAction::Close => (MessageAction::Close, Duration::ZERO),
            // Long enough for the retry, and for what the sender does next.
            SweepAction::Late => (MessageAction::Late, self.failover_time.saturating_mul(3) / 2),
        };
        let target = Target::Named(vec![point.at.sender().to_owned()]);
        let fault = Fault::Message { target, action, point: Some(point.at.clone()) };
        Scheduled::at(0, milliseconds(duration), fault)
    }

    /// Returns how long a stall of a sweep lasts.
    pub fn stall_time(&self) -> Duration {
        // With a failover time of 1 s, 35 s outlasts the common timeout of 30 s. Without
        // `--finally` the tests must pass despite the stall, and they seldom wait that long, so it
        // only outlasts a timeout of 5 s.
        self.failover_time.saturating_mul(if self.has_finally() { 35 } else { 6 })
    }

    /// Returns whether `--finally` is set, so that tests may fail under faults.
    pub fn has_finally(&self) -> bool {
        !self.finally.is_empty()
    }

    pub(super) fn check_sweep(&self) -> Result<(), ConfigError> {
        check(
            !self.has_finally() || self.has_command(),
            "--finally",
            "it checks what a test command has done, but there is none. Add the command after `--`",
        )?;
        check(
            !self.has_finally() || self.system != NO_SYSTEM,
            "--finally",
            "it checks the data of a system, but there is none. Add --system",
        )?;
        check(
            matches!(self.sweep, Sweep::All(_)) || !self.sweep.points().is_empty(),
            "sweep",
            "the list is empty. Use true or false",
        )?;
        check(
            self.sweep == Sweep::OFF || !self.has_faults()?,
            "sweep",
            "a sweep has no other faults. Remove this key from the file, or leave out --nemesis \
             and --faults",
        )
    }
}
