//! Polling with deadlines, and access to the monotonic clock.

use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// The timeouts and retry limits of the nemesis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeouts {
    /// Timeout for an effect to show, e.g. for a process to stop or exit.
    pub settle_ms: u64,
    /// Polling interval at the beginning of a wait.
    pub poll_ms: u64,
    /// Maximum number of attempts to undo all faults.
    pub undo_attempts: u32,
    /// Delay between two attempts to undo all faults.
    pub retry_ms: u64,
    /// Time after which no further attempt to undo all faults is started.
    pub undo_ms: u64,
}

/// Returns the time of CLOCK_MONOTONIC, which all processes of the machine share.
pub(crate) fn machine_us() -> u64 {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from).unwrap_or_default();
    u64::try_from(now.as_micros()).unwrap_or(u64::MAX)
}

/// Sleeps until [`machine_us`] reaches `at_us`, but at most for `at_most`.
#[allow(clippy::disallowed_methods, reason = "waiting is what this module is for")]
pub(crate) fn wait_until_us(at_us: u64, at_most: Duration) {
    std::thread::sleep(Duration::from_micros(at_us.saturating_sub(machine_us())).min(at_most));
}

impl Default for Timeouts {
    fn default() -> Self {
        Timeouts { settle_ms: 5_000, poll_ms: 2, undo_attempts: 20, retry_ms: 250, undo_ms: 15_000 }
    }
}

impl Timeouts {
    /// Returns the timeouts for the start of a helper process, which takes many seconds on a slow
    /// machine. A helper that fails says so, and nobody waits for it that long.
    pub(crate) fn for_start(self) -> Timeouts {
        Timeouts { settle_ms: self.settle_ms.saturating_mul(6), ..self }
    }

    /// Polls `condition` until it returns a value; `None` after `settle_ms`. Polls at least once.
    #[allow(clippy::disallowed_methods, reason = "waiting is what this module is for")]
    pub(crate) fn wait_for<T, E>(
        &self,
        mut condition: impl FnMut() -> Result<Option<T>, E>,
    ) -> Result<Option<T>, E> {
        let began = Instant::now();
        let deadline = began + Duration::from_millis(self.settle_ms);
        loop {
            if let Some(value) = condition()? {
                return Ok(Some(value));
            }
            if Instant::now() >= deadline {
                return Ok(None);
            }
            // On a slow machine, frequent polls take the CPU from the process that is waited for.
            std::thread::sleep(Duration::from_millis(self.poll_ms).max(began.elapsed() / 16));
        }
    }

    /// Repeats `attempt` until it succeeds. After `settle_ms`, returns its last error.
    pub(crate) fn retry<E>(&self, mut attempt: impl FnMut() -> Result<(), E>) -> Result<(), E> {
        let mut result = Ok(());
        let _: Result<_, ()> = self.wait_for(|| {
            result = attempt();
            Ok(result.is_ok().then_some(()))
        });
        result
    }

    /// Retries `attempt` within the limits `undo_attempts` and `undo_ms`, and returns whether it
    /// succeeded.
    #[allow(clippy::disallowed_methods, reason = "waiting is what this module is for")]
    pub(crate) fn retry_undo(&self, mut attempt: impl FnMut() -> bool) -> bool {
        let deadline = Instant::now() + Duration::from_millis(self.undo_ms);
        for attempts_left in (0..self.undo_attempts.max(1)).rev() {
            if attempt() {
                return true;
            }
            if attempts_left == 0 || Instant::now() >= deadline {
                break;
            }
            std::thread::sleep(Duration::from_millis(self.retry_ms));
        }
        false
    }
}
