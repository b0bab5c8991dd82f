//! [`OutageBudget`]: how much of `--outage-budget` real nodes have spent.
//!
//! The plan keeps to the budget if a new leader takes `--failover-time`. Real systems often take longer: they start slowly, elect several times,
//! or wait for TCP. So a run also counts the seconds in which no operation succeeded.

use crate::config::TestConfig;

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

/// The budget of so many seconds may be spent at the start of a run. Otherwise the first fault would end before a slow system has reacted.
const ADVANCE_S: u64 = 20;

/// The same for systems that are slower still, in times that they take to choose a new leader.
const ADVANCE_FAILOVERS: u32 = 10;

/// With fewer operations per second, a second without a success can be chance.
const LOWEST_RATE: f64 = 10.0;

/// The seconds of a run in which no operation succeeded, against the share that may be so. O(1).
#[derive(Clone, Copy, Debug)]
pub(crate) struct OutageBudget {
    percent: u64,
    advance_s: u64,
    /// Seconds without a success before `counted_until_s`.
    lost_s: u64,
    /// The second after that of the last success.
    counted_until_s: u64,
}

impl OutageBudget {
    /// `None` if there is no limit, the user has listed faults or requires their effect, or operations are too few to show an outage.
    pub(crate) fn of(config: &TestConfig) -> Option<OutageBudget> {
        let is_frequent = config.workload_options().rate_per_second.is_none_or(|rate| rate >= LOWEST_RATE);
        let may_skip = config.faults.0.is_empty() && config.require_effect.is_empty();
        let advance_s = config.failover_time.saturating_mul(ADVANCE_FAILOVERS).as_secs().max(ADVANCE_S);
        (config.outage_budget < 100 && may_skip && is_frequent).then_some(OutageBudget {
            percent: config.outage_budget.into(),
            advance_s: advance_s.min(config.time_limit.as_secs()),
            lost_s: 0,
            counted_until_s: 0,
        })
    }

    /// An operation has succeeded, so long after the start of the run.
    pub(super) fn note_success(&mut self, now_ns: u64) {
        let second = now_ns / NANOSECONDS_PER_SECOND;
        self.lost_s = self.lost_before_s(second);
        self.counted_until_s = self.counted_until_s.max(second + 1);
    }

    /// Whether one more second without a success would exceed the budget, and one was lost already.
    pub(super) fn is_spent(&self, now_ns: u64) -> bool {
        let second = now_ns / NANOSECONDS_PER_SECOND;
        let lost_s = self.lost_before_s(second);
        lost_s > 0 && (lost_s + 1) * 100 > (second + 1).max(self.advance_s) * self.percent
    }

    /// When [`OutageBudget::is_spent`] can change next.
    pub(super) fn next_second_ns(now_ns: u64) -> u64 {
        (now_ns / NANOSECONDS_PER_SECOND + 1) * NANOSECONDS_PER_SECOND
    }

    fn lost_before_s(&self, second: u64) -> u64 {
        self.lost_s + second.saturating_sub(self.counted_until_s)
    }
}
