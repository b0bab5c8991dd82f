//! A node's monotonic clock, with drift.

/// A node's monotonic clock. It can drift, freeze or jump forward, but never runs backwards.
#[derive(Clone, Copy, Debug)]
pub struct NodeClock {
    /// The reading at simulated time `since_ns`.
    base_ns: u64,
    since_ns: u64,
    /// The reading at simulated time 0.
    first_ns: u64,
    /// Nanoseconds that the clock advances per 1,000 simulated nanoseconds.
    rate_permille: u64,
}

impl NodeClock {
    pub fn starting_at(offset_ns: u64) -> NodeClock {
        NodeClock { base_ns: offset_ns, since_ns: 0, first_ns: offset_ns, rate_permille: 1000 }
    }

    pub fn now_ns(&self, world_ns: u64) -> u64 {
        let elapsed_ns = u128::from(world_ns.saturating_sub(self.since_ns))
            * u128::from(self.rate_permille)
            / 1000;
        self.base_ns.saturating_add(u64::try_from(elapsed_ns).unwrap_or(u64::MAX))
    }

    /// Returns how far the clock is ahead of a perfect one, in microseconds.
    pub fn offset_us(&self, world_ns: u64) -> i64 {
        let offset_ns =
            i128::from(self.now_ns(world_ns)) - i128::from(self.first_ns) - i128::from(world_ns);
        i64::try_from(offset_ns / 1_000).unwrap_or(i64::MAX)
    }

    /// Makes the clock run `percent` faster than simulated time from now on. -100 freezes it.
    pub fn drift(&mut self, world_ns: u64, percent: i32) {
        self.base_ns = self.now_ns(world_ns);
        self.since_ns = world_ns;
        self.rate_permille = u64::try_from(1000 + i64::from(percent) * 10).unwrap_or(0);
    }

    pub fn jump(&mut self, world_ns: u64, by_ns: u64) {
        self.base_ns = self.now_ns(world_ns).saturating_add(by_ns);
        self.since_ns = world_ns;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_accumulates_and_the_clock_never_runs_backwards() {
        let mut clock = NodeClock::starting_at(7_000_000);
        let now_ms = |clock: &NodeClock, world_ns| clock.now_ns(world_ns) / 1_000_000;
        assert_eq!(now_ms(&clock, 5_000_000), 12);
        clock.drift(10_000_000, 50);
        assert_eq!(now_ms(&clock, 20_000_000), 7 + 10 + 15);
        clock.drift(20_000_000, -100);
        assert_eq!(now_ms(&clock, 90_000_000), 32);
        clock.drift(90_000_000, 0);
        clock.jump(90_000_000, 1_000_000_000);
        assert_eq!(now_ms(&clock, 91_000_000), 1033);
        assert_eq!(clock.offset_us(91_000_000), 1_033_000 - 7_000 - 91_000);
        clock.drift(91_000_000, -200);
        assert_eq!(now_ms(&clock, 99_000_000), 1033, "drift is clamped at -100%");
    }
}
