//! Time and memory limits for a check, with an injected clock.
//!
//! Checking linearizability is NP-complete (Gibbons and Korach, "Testing shared memories", SIAM J.
//! Comput. 1997), so every search needs limits. A search asks the [`Meter`] whether time is left
//! about every thousand steps, and whether memory is left before it allocates. An exhausted budget
//! gives the verdict *unknown*, never *valid*.
//!
//! Searches count their memo tables, stacks and interned states. The memory limit applies to the
//! sum over all partitions searched concurrently, and to what the caller measures, if it does.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// The limits of a check.
#[derive(Clone, Copy, Default)]
pub struct Budget<'a> {
    /// A clock that returns the time since the check began, and the time limit.
    pub time: Option<(&'a (dyn Fn() -> Duration + Sync), Duration)>,
    /// Maximum memory held by all searches together.
    pub memory_limit_bytes: Option<usize>,
    /// A function that returns the bytes which the whole process holds. If there is one, the memory
    /// limit applies to those too.
    pub memory_gauge: Option<fn() -> usize>,
    /// Cancellation flag. Once it is set, the check soon ends as *unknown*.
    pub cancelled: Option<&'a AtomicBool>,
}

impl<'a> Budget<'a> {
    /// How long after the time limit a violation may still be explained.
    pub const OVERRUN: Duration = Duration::from_secs(1);

    /// Returns a budget without limits.
    #[must_use]
    pub fn unlimited() -> Budget<'a> {
        Budget::default()
    }

    /// Sets the time limit, as measured by `clock`.
    #[must_use]
    pub fn with_time_limit(
        self,
        clock: &'a (dyn Fn() -> Duration + Sync),
        limit: Duration,
    ) -> Budget<'a> {
        Budget { time: Some((clock, limit)), ..self }
    }

    /// Sets the memory limit.
    #[must_use]
    pub fn with_memory_limit_bytes(self, limit: usize) -> Budget<'a> {
        Budget { memory_limit_bytes: Some(limit), ..self }
    }
}

/// The reason why a search stopped without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exhausted {
    /// The time limit was reached.
    Time(Duration),
    /// The memory limit, in bytes, was reached.
    Memory(usize),
    /// The caller cancelled.
    Cancelled,
    /// Another partition, or another search, already decided the check.
    Decided,
    /// The step limit was reached.
    Steps,
}

impl fmt::Display for Exhausted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Exhausted::Time(limit) => write!(formatter, "the time limit of {limit:?} ran out"),
            Exhausted::Memory(limit) => {
                write!(formatter, "the memory limit of {} MiB was reached", limit.div_ceil(1 << 20))
            }
            Exhausted::Cancelled => formatter.write_str("the check was cancelled"),
            Exhausted::Decided => formatter.write_str("another partition decided the check"),
            Exhausted::Steps => formatter.write_str("the step limit was reached"),
        }
    }
}

impl std::error::Error for Exhausted {}

/// Tracks one check against its budget. Shared by the searches of all partitions.
pub struct Meter<'a> {
    budget: Budget<'a>,
    held_bytes: AtomicUsize,
}

impl<'a> Meter<'a> {
    pub fn new(budget: Budget<'a>) -> Meter<'a> {
        Meter { budget, held_bytes: AtomicUsize::new(0) }
    }

    /// Runs `work` with a time limit of its own: `allowance` from now. It may overrun the limit of
    /// the check by as much again, but at most by [`Budget::OVERRUN`]. If the check has no time
    /// limit, `work` has none either.
    pub fn with_more_time<T>(&self, allowance: Duration, work: impl FnOnce(&Meter<'_>) -> T) -> T {
        let Some((clock, limit)) = self.budget.time else { return work(self) };
        let end = limit.saturating_add(limit.min(Budget::OVERRUN));
        let allowance = allowance.min(end);
        let began = clock().min(end.saturating_sub(allowance));
        let since = || clock().saturating_sub(began);
        let budget = self.budget.with_time_limit(&since, allowance);
        work(&Meter { budget, held_bytes: AtomicUsize::new(self.held_bytes()) })
    }

    pub fn budget(&self) -> Budget<'a> {
        self.budget
    }

    /// Fails if the time is up or the check was cancelled.
    pub fn check_time(&self) -> Result<(), Exhausted> {
        self.check_time_at(self.elapsed())
    }

    fn check_time_at(&self, now: Option<Duration>) -> Result<(), Exhausted> {
        if self.budget.cancelled.is_some_and(|cancelled| cancelled.load(Ordering::Relaxed)) {
            return Err(Exhausted::Cancelled);
        }
        match (self.budget.time, now) {
            (Some((_, limit)), Some(now)) if now >= limit => Err(Exhausted::Time(limit)),
            _ => Ok(()),
        }
    }

    fn elapsed(&self) -> Option<Duration> {
        self.budget.time.map(|(clock, _)| clock())
    }

    pub fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// Fails if allocating `more_bytes` would exceed the limit. Reserves nothing.
    pub fn check_memory(&self, more_bytes: usize) -> Result<(), Exhausted> {
        let measured_bytes = self.budget.memory_gauge.map_or(0, |gauge| gauge());
        match self.budget.memory_limit_bytes {
            Some(limit)
                if self.held_bytes().max(measured_bytes).saturating_add(more_bytes) > limit =>
            {
                Err(Exhausted::Memory(limit))
            }
            _ => Ok(()),
        }
    }
}

/// Amortizes clock reads: checks the time limit once per fixed amount of work.
pub struct Pace<'m> {
    meter: &'m Meter<'m>,
    units_until_check: usize,
    /// Steps of a model between two clock reads, and those left until the next.
    steps: (u32, u32),
    last_step_check: Option<Duration>,
}

impl<'m> Pace<'m> {
    /// Units of work between two clock reads. One unit takes tens of nanoseconds, about as long as
    /// one step of a small model.
    const UNITS_PER_CHECK: usize = 1 << 12;
    /// Maximum steps of a model between two clock reads. A model that suddenly turns slow overruns
    /// the limit by this many.
    const STEPS_PER_CHECK: u32 = 32;

    pub fn new(meter: &'m Meter<'m>) -> Pace<'m> {
        Pace { meter, units_until_check: 0, steps: (1, 0), last_step_check: None }
    }

    /// Reports that a model is about to be called, which may take any time. Checks the time limit
    /// before every call while calls are slow, and less often while they are fast.
    #[inline]
    pub fn step(&mut self) -> Result<(), Exhausted> {
        let (interval, left) = &mut self.steps;
        if *left == 0 {
            let now = self.meter.elapsed();
            self.meter.check_time_at(now)?;
            let is_fast = now.is_none_or(|now| {
                self.last_step_check.is_some_and(|last| now.saturating_sub(last) < Pulse::FAST)
            });
            *interval = if is_fast { Self::STEPS_PER_CHECK.min(2 * *interval) } else { 1 };
            (*left, self.last_step_check) = (*interval, now);
        }
        *left -= 1;
        Ok(())
    }

    /// Reports `units` of work, and checks the time limit if enough work has accumulated since the
    /// last check.
    #[inline]
    pub fn work(&mut self, units: usize) -> Result<(), Exhausted> {
        match self.units_until_check.checked_sub(units) {
            Some(left) if left > 0 => {
                self.units_until_check = left;
                Ok(())
            }
            _ => {
                self.units_until_check = Self::UNITS_PER_CHECK;
                self.meter.check_time()
            }
        }
    }

    /// Returns the cost in units of creating, comparing or dropping a value of this size.
    pub fn units_of_bytes(bytes: usize) -> usize {
        1 + bytes / 128
    }
}

/// An adaptive interval between clock reads, which shrinks when steps are slow. A fixed interval is
/// not enough, because the cost of comparing, hashing and dropping a model's states is not known in
/// advance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pulse {
    steps: u64,
    last_check: Option<Duration>,
}

impl Pulse {
    /// The initial and maximum number of steps between two clock reads.
    pub const MAX_STEPS: u64 = 1 << 10;
    const SLOW: Duration = Duration::from_millis(16);
    const FAST: Duration = Duration::from_millis(4);

    pub fn new() -> Pulse {
        Pulse { steps: Self::MAX_STEPS, last_check: None }
    }

    /// Checks the time limit and returns the number of steps until the next check.
    pub fn check(&mut self, meter: &Meter<'_>) -> Result<u64, Exhausted> {
        let now = meter.elapsed();
        meter.check_time_at(now)?;
        if let (Some(now), Some(last)) = (now, self.last_check) {
            let passed = now.saturating_sub(last);
            if passed > Self::SLOW {
                self.steps = (self.steps / 4).max(1);
            } else if passed < Self::FAST {
                self.steps = (2 * self.steps).min(Self::MAX_STEPS);
            }
        }
        self.last_check = now;
        Ok(self.steps)
    }

    /// Excludes the time until the next check from the measurement, because another search runs
    /// meanwhile.
    pub fn pause(&mut self) {
        self.last_check = None;
    }
}

/// One search's share of the meter's memory. Released on drop.
pub struct Account<'m> {
    meter: &'m Meter<'m>,
    is_wanted: &'m dyn Fn(u64, u32) -> bool,
    /// The furthest level of the last report.
    furthest: u32,
    held_bytes: usize,
    peak_bytes: usize,
}

impl<'m> Account<'m> {
    pub fn open(meter: &'m Meter<'m>) -> Account<'m> {
        Account::while_wanted(meter, &|_, _| true)
    }

    /// Opens an account whose [`Account::report`] fails once `is_wanted` returns `false`.
    pub fn while_wanted(
        meter: &'m Meter<'m>,
        is_wanted: &'m dyn Fn(u64, u32) -> bool,
    ) -> Account<'m> {
        Account { meter, is_wanted, furthest: 0, held_bytes: 0, peak_bytes: 0 }
    }

    pub fn meter(&self) -> &'m Meter<'m> {
        self.meter
    }

    /// Sets the total held by this account, and fails if the limit is exceeded.
    pub fn set(&mut self, bytes: usize) -> Result<(), Exhausted> {
        if bytes >= self.held_bytes {
            self.meter.held_bytes.fetch_add(bytes - self.held_bytes, Ordering::Relaxed);
        } else {
            self.meter.held_bytes.fetch_sub(self.held_bytes - bytes, Ordering::Relaxed);
        }
        self.held_bytes = bytes;
        self.peak_bytes = self.peak_bytes.max(bytes);
        self.meter.check_memory(0)
    }

    /// Reports the work since the last report, in steps, and the `furthest` level so far. Fails if
    /// the search is no longer wanted.
    pub fn report(&mut self, work: u64, furthest: u32) -> Result<(), Exhausted> {
        // A search that begins again reports a lower level, and gains from there.
        let levels = furthest.saturating_sub(std::mem::replace(&mut self.furthest, furthest));
        if (self.is_wanted)(work, levels) { Ok(()) } else { Err(Exhausted::Decided) }
    }

    pub fn peak_bytes(&self) -> usize {
        self.peak_bytes
    }
}

impl Drop for Account<'_> {
    fn drop(&mut self) {
        self.meter.held_bytes.fetch_sub(self.held_bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_accounts_share_one_memory_limit_and_release_their_bytes() {
        let meter = Meter::new(Budget::unlimited().with_memory_limit_bytes(100));
        let mut first = Account::open(&meter);
        assert_eq!(first.set(60), Ok(()));
        {
            let mut second = Account::open(&meter);
            assert_eq!(second.set(41), Err(Exhausted::Memory(100)));
            assert_eq!(second.set(40), Ok(()));
            assert_eq!(meter.check_memory(1), Err(Exhausted::Memory(100)));
        }
        assert_eq!(meter.check_memory(40), Ok(()));
        assert_eq!(first.set(10), Ok(()));
        assert_eq!(first.peak_bytes(), 60);
    }

    #[test]
    fn the_clock_is_read_more_often_while_steps_are_slow() {
        let now_ms = AtomicUsize::new(0);
        let clock = || Duration::from_millis(now_ms.load(Ordering::Relaxed) as u64);
        let meter = Meter::new(Budget::unlimited().with_time_limit(&clock, Duration::from_secs(1)));
        let mut pulse = Pulse::new();
        let mut after = |milliseconds: usize| {
            now_ms.fetch_add(milliseconds, Ordering::Relaxed);
            pulse.check(&meter)
        };
        assert_eq!(
            [after(0), after(10), after(17), after(100)],
            [Ok(1024), Ok(1024), Ok(256), Ok(64)]
        );
        assert_eq!([after(3), after(10), after(1), after(1)], [Ok(128), Ok(128), Ok(256), Ok(512)]);
        assert_eq!(after(1_000), Err(Exhausted::Time(Duration::from_secs(1))));
        pulse.pause();
        now_ms.store(900, Ordering::Relaxed);
        assert_eq!(pulse.check(&meter), Ok(512), "time spent paused does not count");
    }
}
