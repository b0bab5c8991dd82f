//! [`OutageBudget`]: tracks how much of `outage-budget` a run on real nodes has used. That option
//! limits the share of the run in which the cluster may be unavailable.
//!
//! The planner assumes that an election takes `--failover-time`. Real systems are often slower:
//! they start slowly, hold several elections, or wait for TCP retransmissions. So a run also counts
//! the seconds in which no operation succeeded.

use labrys_config::{NO_WORKLOAD, TestConfig};

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

/// The budget grows with the elapsed time, but has a head start: it is computed as if at least this
/// many seconds had elapsed. Otherwise the first fault would end before a slow system reacts.
const MIN_HEAD_START_S: u64 = 20;

/// For slower systems, the head start of `MIN_HEAD_START_S` grows to this many times the failover
/// time, if that is longer.
const HEAD_START_FAILOVERS: u32 = 10;

/// Below this many operations per second, a second without a success may occur by chance.
const MIN_RATE: f64 = 10.0;

/// Compares the seconds without a successful operation to the allowed share. All methods are O(1).
#[derive(Clone, Copy, Debug)]
pub(crate) struct OutageBudget {
    percent: u64,
    head_start_s: u64,
    /// Seconds without a success before `counted_until_s`.
    lost_s: u64,
    /// The second after the last success.
    counted_until_s: u64,
}

impl OutageBudget {
    /// Returns the budget of a run, or `None` if none applies: the option sets no limit; no fault
    /// may be skipped, because of `--faults` or `--require-effect`; or there are too few operations
    /// to detect an outage.
    pub(crate) fn of(config: &TestConfig) -> Option<OutageBudget> {
        let is_frequent =
            config.workload_options().rate_per_second.is_none_or(|rate| rate >= MIN_RATE)
                && config.workload != NO_WORKLOAD;
        let may_skip = config.faults.0.is_empty() && config.require_effect.is_empty();
        let head_start_s = config
            .failover_time
            .saturating_mul(HEAD_START_FAILOVERS)
            .as_secs()
            .max(MIN_HEAD_START_S);
        (config.outage_budget < 100 && may_skip && is_frequent).then_some(OutageBudget {
            percent: config.outage_budget.into(),
            head_start_s: head_start_s.min(config.time_limit.as_secs()),
            lost_s: 0,
            counted_until_s: 0,
        })
    }

    /// Records a successful operation at `now_ns` since the start of the run.
    pub(super) fn record_success(&mut self, now_ns: u64) {
        let second = now_ns / NANOSECONDS_PER_SECOND;
        self.lost_s = self.lost_before_s(second);
        self.counted_until_s = self.counted_until_s.max(second + 1);
    }

    /// Returns whether there has been an outage, and one more second of it would exceed the budget.
    pub(super) fn is_spent(&self, now_ns: u64) -> bool {
        let second = now_ns / NANOSECONDS_PER_SECOND;
        let lost_s = self.lost_before_s(second);
        lost_s > 0 && (lost_s + 1) * 100 > (second + 1).max(self.head_start_s) * self.percent
    }

    /// Returns the next time at which [`OutageBudget::is_spent`] can change.
    pub(super) fn next_second_ns(now_ns: u64) -> u64 {
        (now_ns / NANOSECONDS_PER_SECOND + 1) * NANOSECONDS_PER_SECOND
    }

    fn lost_before_s(&self, second: u64) -> u64 {
        self.lost_s + second.saturating_sub(self.counted_until_s)
    }
}
