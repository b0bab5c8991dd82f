//! Virtual time. The *true time* counts nanoseconds from the start of the run. Each machine's
//! [`Clock`] derives from it.

pub const MICROSECOND: i64 = 1_000;
pub const MILLISECOND: i64 = 1_000_000;
pub const SECOND: i64 = 1_000_000_000;

/// The resolution of the coarse clocks: a tick of a kernel with `CONFIG_HZ=250`, as Debian's.
pub const TICK_NS: i64 = 4 * MILLISECOND;

/// Returns the monotonic clock at the start of a run: one to thirteen days, derived from the random
/// sub-second part of `epoch_ns`. It is large because programs subtract timeouts from it and expect
/// a positive result.
pub fn first_uptime_ns(epoch_ns: i64) -> i64 {
    100_000 * SECOND + epoch_ns % SECOND * 999_983
}

const MILLION: i128 = 1_000_000;

/// Which clock of a machine is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockKind {
    Monotonic,
    Wall,
}

impl ClockKind {
    /// Returns the kind of a `clockid_t`, or `None` if it measures CPU time or is unknown.
    pub fn of(clock: i32) -> Option<ClockKind> {
        match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE | libc::CLOCK_TAI => {
                Some(ClockKind::Wall)
            }
            libc::CLOCK_MONOTONIC
            | libc::CLOCK_MONOTONIC_RAW
            | libc::CLOCK_MONOTONIC_COARSE
            | libc::CLOCK_BOOTTIME => Some(ClockKind::Monotonic),
            _ => None,
        }
    }
}

/// A reading of one of a machine's clocks. If the wall clock jumps, a deadline on it moves in true
/// time, as in Linux.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    pub clock_kind: ClockKind,
    pub at_ns: i64,
}

/// The clocks of a machine.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The true wall time at the start of the run.
    epoch_ns: i64,
    /// The true time of the last change.
    since_ns: i64,
    /// The monotonic clock at that time.
    monotonic_ns: i64,
    /// The wall clock minus the monotonic one.
    pub lead_ns: i64,
    /// Its speed, in millionths of that of the true time. Positive.
    rate_ppm: i128,
}

impl Clock {
    /// Returns an accurate clock, for a run that starts at the wall time `epoch_ns`.
    pub fn new(epoch_ns: i64) -> Clock {
        Clock {
            epoch_ns,
            since_ns: 0,
            monotonic_ns: first_uptime_ns(epoch_ns),
            lead_ns: epoch_ns - first_uptime_ns(epoch_ns),
            rate_ppm: MILLION,
        }
    }

    /// Returns the reading at the last tick before the true time `now_ns`.
    pub fn read_coarse(&self, clock_kind: ClockKind, now_ns: i64) -> i64 {
        self.read(clock_kind, now_ns) - self.read(ClockKind::Monotonic, now_ns) % TICK_NS
    }

    /// Returns the reading at the true time `now_ns`.
    pub fn read(&self, clock_kind: ClockKind, now_ns: i64) -> i64 {
        let passed_ns = i128::from(now_ns - self.since_ns) * self.rate_ppm / MILLION;
        saturated(i128::from(self.origin_ns(clock_kind)) + passed_ns)
    }

    /// Returns the earliest true time at which the clock has reached `deadline`.
    pub fn reaches(&self, deadline: Deadline) -> i64 {
        let ahead_ns =
            (i128::from(deadline.at_ns) - i128::from(self.origin_ns(deadline.clock_kind))).max(0);
        saturated(
            i128::from(self.since_ns) + (ahead_ns * MILLION + self.rate_ppm - 1) / self.rate_ppm,
        )
    }

    /// Returns the clock with its wall time set to the true one plus `offset_ns`, and with a new
    /// drift. Returns `None` if it would stand still, run backwards, or show a time before 1970 or
    /// beyond an `i64`.
    pub fn adjusted(&self, now_ns: i64, offset_ns: i64, drift_ppm: i64) -> Option<Clock> {
        let monotonic_ns = self.read(ClockKind::Monotonic, now_ns);
        let wall_ns = (self.epoch_ns + now_ns).checked_add(offset_ns)?;
        let rate_ppm = MILLION + i128::from(drift_ppm);
        let lead_ns = wall_ns.checked_sub(monotonic_ns)?;
        (rate_ppm > 0 && wall_ns > 0).then_some(Clock {
            since_ns: now_ns,
            monotonic_ns,
            lead_ns,
            rate_ppm,
            ..*self
        })
    }

    fn origin_ns(&self, clock_kind: ClockKind) -> i64 {
        match clock_kind {
            ClockKind::Monotonic => self.monotonic_ns,
            ClockKind::Wall => self.monotonic_ns + self.lead_ns,
        }
    }
}

fn saturated(value: i128) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_reached_at_the_first_true_time_that_shows_it() {
        for drift_ppm in [-999_999, -333_333, -1, 0, 7, 2_000_000] {
            let clock = Clock::new(1_900_000_000 * SECOND)
                .adjusted(5 * SECOND, -3 * SECOND, drift_ppm)
                .unwrap();
            for clock_kind in [ClockKind::Monotonic, ClockKind::Wall] {
                for ahead_ns in [1, 2, 999, SECOND + 1] {
                    let at_ns = clock.read(clock_kind, 6 * SECOND) + ahead_ns;
                    let reached_ns = clock.reaches(Deadline { clock_kind, at_ns });
                    assert!(clock.read(clock_kind, reached_ns) >= at_ns);
                    assert!(clock.read(clock_kind, reached_ns - 1) < at_ns);
                }
            }
        }
    }
}
