//! [`ClockOffset`]: estimates a node's clock offset from the uptime that it reports.
//!
//! The first response is the baseline. The offset is the reported uptime's growth minus the real
//! elapsed time, so its error is the response latency. A restart resets the baseline.

use std::time::Instant;

/// The smallest change of the offset that is reported at once. A smaller one may be due to response
/// latency.
const MIN_CHANGE_US: i64 = 5_000;

/// Number of readings after which the offset is reported again, even if it has not changed. At the
/// watcher's polling interval, that is once a second.
const REPORT_EVERY: u32 = 10;

/// Tracks the clock of one node.
#[derive(Debug, Default)]
pub(super) struct ClockOffset {
    first: Option<(Instant, u64)>,
    last_uptime_ms: u64,
    reported_us: i64,
    readings: u32,
}

impl ClockOffset {
    /// Records a reading. Returns how many microseconds the node's clock is ahead, if that should
    /// be reported.
    pub(super) fn update(&mut self, at: Instant, uptime_ms: u64) -> Option<i64> {
        if uptime_ms < self.last_uptime_ms {
            *self = ClockOffset::default();
        }
        self.last_uptime_ms = uptime_ms;
        let (first_at, first_ms) = *self.first.get_or_insert((at, uptime_ms));
        let passed_us = at.duration_since(first_at).as_micros().cast_signed();
        let offset_us = i128::from(uptime_ms.saturating_sub(first_ms)) * 1_000 - passed_us;
        let offset_us = i64::try_from(offset_us).unwrap_or(i64::MAX);
        let is_reported =
            self.readings == 0 || (offset_us - self.reported_us).abs() >= MIN_CHANGE_US;
        self.readings = (self.readings + 1) % REPORT_EVERY;
        is_reported.then(|| {
            self.reported_us = offset_us;
            offset_us
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn changes_are_reported_immediately_and_constant_offsets_periodically() {
        let mut clock = ClockOffset::default();
        let begin = Instant::now();
        let mut update = |after_ms: u64, uptime_ms| {
            clock.update(begin + Duration::from_millis(after_ms), uptime_ms)
        };
        assert_eq!(update(0, 70), Some(0));
        assert_eq!(update(100, 169), None);
        assert_eq!(update(200, 3_270), Some(3_000_000));
        assert_eq!(update(300, 3_370), None);
        assert_eq!(update(400, 3_370), Some(2_900_000), "frozen clock");
        assert_eq!(update(500, 9), Some(0), "restarted");
        let reported = (1..=20)
            .filter(|reading| update(500 + reading * 100, 9 + reading * 100).is_some())
            .count();
        assert_eq!(reported, 2);
    }
}
