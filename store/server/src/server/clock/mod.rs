//! The node's clock. It is monotonic, and keeps counting while the machine is suspended.
//!
//! [`std::time::Instant`] uses `CLOCK_MONOTONIC`, which stops during suspend. A suspended leader
//! would wake up with its lease intact and serve stale reads, so this clock uses `CLOCK_BOOTTIME`.
//!
//! For testing, the clock can be subjected to [`injected`] faults, or follow the wall clock
//! ([`Clock::start_wall`]).

pub mod injected;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use injected::InjectedClock;

use crate::lock;

/// Measures the time since its start. Clones share the origin and any injected fault.
#[derive(Clone, Debug)]
pub struct Clock {
    id: ClockId,
    zero: Duration,
    fault: Fault,
}

/// The kind of fault that the clock is subject to.
#[derive(Clone, Debug)]
enum Fault {
    None,
    Injected(Arc<Mutex<InjectedClock>>),
    /// The wall clock, which may be set back. Holds the highest reading so far, in nanoseconds, to
    /// stay monotonic.
    WallClock(Arc<AtomicU64>),
}

fn read(id: ClockId) -> nix::Result<Duration> {
    clock_gettime(id).map(Duration::from)
}

impl Clock {
    /// Starts a correct clock.
    pub fn start() -> Clock {
        let clock = |id| read(id).map(|zero| Clock { id, zero, fault: Fault::None });
        let boot_time = clock(ClockId::CLOCK_BOOTTIME);
        boot_time
            .or_else(|_| clock(ClockId::CLOCK_MONOTONIC))
            .expect("CLOCK_MONOTONIC is always available")
    }

    /// Starts a clock that follows the commands in `file`.
    pub fn start_injected(file: &Path) -> Clock {
        let injected = Arc::new(Mutex::new(InjectedClock::new(file)));
        Clock { fault: Fault::Injected(injected), ..Clock::start() }
    }

    /// Starts a clock that follows the wall clock, including its forward jumps. For testing only.
    pub fn start_wall() -> Clock {
        let id = ClockId::CLOCK_REALTIME;
        let zero = read(id).expect("CLOCK_REALTIME is always available");
        Clock { id, zero, fault: Fault::WallClock(Arc::default()) }
    }

    /// Returns the time since the start.
    pub fn elapsed(&self) -> Duration {
        let since_zero =
            || read(self.id).expect("clock_gettime succeeded at startup").saturating_sub(self.zero);
        match &self.fault {
            Fault::None => since_zero(),
            // Read under the lock, so that readings are ordered.
            Fault::Injected(injected) => {
                let mut injected = lock(injected);
                injected.reading_at(since_zero())
            }
            Fault::WallClock(highest_ns) => {
                let now_ns = u64::try_from(since_zero().as_nanos()).unwrap_or(u64::MAX);
                let before_ns = highest_ns.fetch_max(now_ns, Ordering::Relaxed);
                Duration::from_nanos(now_ns.max(before_ns))
            }
        }
    }

    /// Returns the time since the start in milliseconds, rounded down.
    pub fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_includes_suspend_and_is_monotonic() {
        let clock = Clock::start();
        assert_eq!(clock.id, ClockId::CLOCK_BOOTTIME);
        let readings: Vec<Duration> = (0..1000).map(|_| clock.elapsed()).collect();
        assert!(readings.is_sorted());
        let clone = clock.clone();
        assert!(clone.elapsed() >= readings[999]);
    }

    #[test]
    fn wall_clock_that_is_set_back_freezes_until_it_catches_up() {
        let mut clock = Clock::start_wall();
        let reached = clock.elapsed();
        clock.zero += Duration::from_secs(3_600);
        assert_eq!(clock.elapsed(), reached, "the reading is frozen after a step back of one hour");
        clock.zero -= Duration::from_secs(7_200);
        assert!(clock.clone().elapsed() >= Duration::from_secs(3_600));
    }

    #[test]
    fn an_injected_clock_and_its_clones_jump_together() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("clock.json");
        let clock = Clock::start_injected(&file);
        let clone = clock.clone();
        assert!(clock.elapsed() < Duration::from_secs(3_600));
        std::fs::write(&file, r#"{"serial":1,"rate_permille":1000,"jumps_ms":{"4":7200000}}"#)
            .unwrap();
        while clone.elapsed() < Duration::from_secs(7_200) {
            std::thread::yield_now();
        }
        assert!(clock.elapsed() >= Duration::from_secs(7_200));
    }
}
