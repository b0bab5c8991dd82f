//! The options `sweep` and `finally`.

use labrys_faults::types::SweepPoint;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ConfigError, NO_SYSTEM, TestConfig, TestOptions, check};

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
    /// Returns the options of the runs that follow the sweep of a series.
    pub fn after_sweep(self) -> TestOptions {
        TestOptions { sweep: Some(Sweep::OFF), ..self }
    }
}

impl TestConfig {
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
