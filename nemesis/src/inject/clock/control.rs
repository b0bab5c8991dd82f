//! [`DaemonClock`]: what the mechanisms for a daemon's own clock have in common.

use crate::inject::injector::{StepError, StepResult};

/// Controls and observes a daemon's clock.
pub(super) trait DaemonClock {
    /// Returns whether a running process reads this clock. Fails if the daemon is alive but does
    /// not use this clock.
    fn is_read(&self) -> Result<bool, StepError>;
    /// Returns whether the daemon has left the work to processes that do not read this clock.
    fn is_bypassed(&self) -> Result<bool, StepError> {
        Ok(false)
    }
    /// Sets the rate, and adds or removes this fault's jump.
    fn set(&self, rate_permille: u64, jump_ms: Option<i64>) -> StepResult;
    /// Verifies that the clock is configured with this rate and without this fault's jump.
    fn check(&self, rate_permille: u64) -> StepResult;
    /// Verifies this fault's jump. Returns `None` if no process reads the clock.
    fn jumped(&self, by_ms: i64) -> Result<Option<Measurement>, StepError>;
    /// Measures and verifies the rate. Returns `None` if no process reads the clock, or if the
    /// machine is too busy to measure it.
    fn watch(&self, rate_permille: u64) -> Result<Option<Measurement>, StepError>;
}

/// A clock's offset at two moments, and the time between them.
pub(super) struct Measurement {
    pub from_ns: i64,
    pub to_ns: i64,
    pub within_ns: u64,
}
