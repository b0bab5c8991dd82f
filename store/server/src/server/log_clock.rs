//! Log time: the clock with which a leader timestamps its commands.
//!
//! Leases and sessions expire by log time, the largest timestamp in the log so far. A timestamp is the log time of an
//! applied entry, the *anchor*, plus the time that the node's monotonic clock has counted since. A follower re-anchors
//! on every command that it applies. A leader keeps its anchor unless the log is ahead of it.
//!
//! **Log time never runs faster than real time**, apart from clock drift: between two entries it grows by at most the
//! real time between the application of the first on some node and the proposal of the second. Each timestamp adds to
//! its anchor only time counted after the anchor was applied, and the claim follows by induction over anchors.
//!
//! So no lease expires early. It may expire late, because neither the delay until the next leader applies an entry nor
//! the time when no node runs is counted. Clocks of different nodes are never compared, and the wall clock is never
//! read.

/// One node's estimate of log time.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogClock {
    own_ms: u64,
    log_ms: u64,
}

impl LogClock {
    /// Returns the timestamp for a command proposed at local time `now_ms`.
    pub fn stamp_ms(&self, now_ms: u64) -> u64 {
        // Readings are rounded down, so their difference can exceed the real interval by up to 1 ms.
        let passed_ms = now_ms.saturating_sub(self.own_ms).saturating_sub(1);
        self.log_ms.saturating_add(passed_ms)
    }

    /// Records that an entry applied at local time `now_ms` left the log time at `log_ms`.
    pub fn applied(&mut self, now_ms: u64, log_ms: u64, leads: bool) {
        if !leads || log_ms > self.stamp_ms(now_ms) {
            *self = LogClock { own_ms: now_ms, log_ms };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follower_reanchors_on_every_entry_and_leader_only_when_behind() {
        let mut clock = LogClock::default();
        clock.applied(1000, 50, false);
        assert_eq!(clock.stamp_ms(1000), 50);
        assert_eq!(clock.stamp_ms(1400), 449, "from 1000.9 to 1400.0 it is less than 400");
        clock.applied(1400, 60, true);
        assert_eq!(
            clock.stamp_ms(1500),
            549,
            "its own entries, applied late, do not hold a leader's time up"
        );
        clock.applied(1500, 900, true);
        assert_eq!(clock.stamp_ms(1600), 999, "an entry that is ahead of it is believed");
        clock.applied(1700, 910, false);
        assert_eq!(clock.stamp_ms(1702), 911, "a follower counts no time that its leader has not counted");
    }

    #[test]
    fn backwards_clock_does_not_decrease_the_timestamp() {
        let mut clock = LogClock::default();
        clock.applied(1000, 50, false);
        assert_eq!(clock.stamp_ms(900), 50);
    }
}
