//! Log time: the clock with which a leader timestamps its commands.
//!
//! Leases and sessions expire by log time, the largest timestamp in the log so far. A timestamp is
//! the log time of an applied entry, the *anchor*, plus the time that the node's monotonic clock
//! has counted since. A follower re-anchors on every command that it applies. A leader re-anchors
//! only if the log time is ahead of the timestamp that it would issue.
//!
//! **Log time never runs faster than real time**, apart from clock drift: from one entry to the
//! next, it grows by at most the real time that passed between some node applying the first entry
//! and the leader proposing the second. Each timestamp adds to its anchor only time counted after
//! the anchor was applied, and the claim follows by induction over anchors.
//!
//! So no lease expires early. It may expire late, because log time misses two kinds of interval:
//! the delay between an entry's proposal and the next leader applying it, and any time when no node
//! runs. Clocks of different nodes are never compared, and the wall clock is never read.

/// One node's estimate of log time.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogClock {
    anchor_local_ms: u64,
    log_ms: u64,
}

impl LogClock {
    /// Returns the timestamp for a command proposed at local time `now_ms`.
    pub fn stamp_ms(&self, now_ms: u64) -> u64 {
        // Readings are rounded down, so their difference can exceed the real interval by up to 1
        // ms.
        let elapsed_ms = now_ms.saturating_sub(self.anchor_local_ms).saturating_sub(1);
        self.log_ms.saturating_add(elapsed_ms)
    }

    /// Records that an entry applied at local time `now_ms` left the log time at `log_ms`.
    pub fn applied(&mut self, now_ms: u64, log_ms: u64, is_leader: bool) {
        if !is_leader || log_ms > self.stamp_ms(now_ms) {
            *self = LogClock { anchor_local_ms: now_ms, log_ms };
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
        assert_eq!(clock.stamp_ms(1400), 449, "rounding may hide up to 1 ms, so only 399 ms count");
        clock.applied(1400, 60, true);
        assert_eq!(
            clock.stamp_ms(1500),
            549,
            "applying its own entries late does not slow a leader's log time"
        );
        clock.applied(1500, 900, true);
        assert_eq!(clock.stamp_ms(1600), 999, "a leader re-anchors on an entry that is ahead");
        clock.applied(1700, 910, false);
        assert_eq!(
            clock.stamp_ms(1702),
            911,
            "a follower re-anchors even on an entry that is behind"
        );
    }

    #[test]
    fn backwards_clock_does_not_decrease_the_timestamp() {
        let mut clock = LogClock::default();
        clock.applied(1000, 50, false);
        assert_eq!(clock.stamp_ms(900), 50);
    }
}
