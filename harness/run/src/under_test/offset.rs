//! [`ClockOffset`]: estimates a node's clock offset from the uptime that it reports.
//!
//! The first response is the baseline. The offset is the reported uptime's growth minus the real
//! elapsed time. The node has read its clock at some moment of a poll, so a response only bounds
//! the offset, and the estimate moves no further than those bounds force it. A restart resets the
//! baseline.

use std::time::{Duration, Instant};

/// The smallest change of the offset that is reported at once. A smaller one would not show in
/// a plot.
const MIN_CHANGE_US: u64 = 5_000;

/// Number of readings after which the offset is reported again, even if it has not changed. At the
/// watcher's polling interval, that is once a second.
const REPORT_EVERY: u32 = 10;

/// The uptime that a node has reported, rounded down to `ms`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Uptime {
    pub asked: Instant,
    pub answered: Instant,
    pub ms: u64,
}

/// Tracks the clock of one node.
#[derive(Debug, Default)]
pub(super) struct ClockOffset {
    baseline: Option<Uptime>,
    exits: usize,
    last_uptime_ms: u64,
    offset_us: i64,
    reported_us: i64,
    readings: u32,
}

impl ClockOffset {
    /// Records a poll, after which `exits` of the node's processes have exited in all. Returns how
    /// many microseconds the node's clock is ahead, if that should be reported.
    pub(super) fn update(&mut self, uptime: Option<Uptime>, exits: usize) -> Option<i64> {
        // Either process may have responded.
        if exits != self.exits {
            *self = ClockOffset { exits, ..ClockOffset::default() };
            return None;
        }
        let uptime = uptime?;
        if uptime.ms < self.last_uptime_ms {
            *self = ClockOffset { exits, ..ClockOffset::default() };
        }
        self.last_uptime_ms = uptime.ms;
        let baseline = self.baseline.get_or_insert(uptime);
        let offset_us = |passed: Duration, rounding_us: i128| {
            let grown_us = i128::from(uptime.ms - baseline.ms) * 1_000 + rounding_us;
            i64::try_from(grown_us - passed.as_micros().cast_signed()).unwrap_or(i64::MAX)
        };
        let least_us = offset_us(uptime.answered - baseline.asked, -1_000);
        let most_us = offset_us(uptime.asked - baseline.answered, 1_000);
        self.offset_us = self.offset_us.clamp(least_us, most_us);
        // A slow first response would hide small offsets for good.
        if self.offset_us == 0
            && uptime.answered - uptime.asked < baseline.answered - baseline.asked
        {
            *baseline = uptime;
        }
        let is_reported =
            self.readings == 0 || self.offset_us.abs_diff(self.reported_us) >= MIN_CHANGE_US;
        self.readings = (self.readings + 1) % REPORT_EVERY;
        is_reported.then(|| {
            self.reported_us = self.offset_us;
            self.offset_us
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the reports for polls given as (asked, answered, uptime, exits), in milliseconds.
    fn reports_ms(polls: &[(u64, u64, u64, usize)]) -> Vec<Option<i64>> {
        let mut clock = ClockOffset::default();
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let report = |&(asked, answered, ms, exits): &(u64, u64, u64, usize)| {
            let uptime = Uptime { asked: at(asked), answered: at(answered), ms };
            Some(clock.update(Some(uptime), exits)? / 1_000)
        };
        polls.iter().map(report).collect()
    }

    #[test]
    fn changes_are_reported_immediately_and_constant_offsets_periodically() {
        let at = |ms, uptime_ms| (ms, ms, uptime_ms, 0);
        let jump_and_freeze =
            [at(0, 70), at(100, 169), at(200, 3_270), at(300, 3_370), at(400, 3_370)];
        assert_eq!(reports_ms(&jump_and_freeze), [Some(0), None, Some(2_999), None, Some(2_901)]);
        let steady: Vec<_> = (0..21).map(|poll| at(poll * 100, poll * 100)).collect();
        assert_eq!(reports_ms(&steady).iter().flatten().count(), 3);
    }

    #[test]
    fn neither_a_slow_response_nor_a_restart_is_an_offset() {
        let slow = [(0, 350, 5, 0), (400, 401, 405, 0), (500, 850, 505, 0), (900, 901, 925, 0)];
        assert_eq!(reports_ms(&slow), [Some(0), None, None, Some(18)]);
        // The second process is older at its first poll than the first was at its last.
        let restart = [(0, 0, 90, 0), (700, 700, 440, 1), (800, 800, 540, 1), (900, 900, 9, 1)];
        assert_eq!(reports_ms(&restart), [Some(0), None, Some(0), Some(0)]);
    }
}
