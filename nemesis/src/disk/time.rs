//! [`Time`]: what the disk's delays and write-back follow.

use std::io;
use std::time::{Duration, Instant};

use labrys_simulator::device::Clock;

#[derive(Debug)]
pub(super) enum Time {
    /// The time of this machine, since the disk was started.
    Real(Instant),
    /// The time of the deterministic supervisor, whose [device](labrys_simulator::device) the disk
    /// is. The disk then never waits, and has no threads that act by themselves.
    Virtual(Clock),
}

impl Time {
    #[allow(clippy::disallowed_methods, reason = "a real disk follows this machine's clock")]
    pub fn start(is_supervised: bool) -> io::Result<Time> {
        Ok(if is_supervised { Time::Virtual(Clock::open()?) } else { Time::Real(Instant::now()) })
    }

    pub fn now(&self) -> Duration {
        match self {
            Time::Real(began) => began.elapsed(),
            Time::Virtual(clock) => clock.now(),
        }
    }

    pub fn is_virtual(&self) -> bool {
        matches!(self, Time::Virtual(_))
    }

    /// Makes the current request of `thread` take `delay` longer.
    #[allow(clippy::disallowed_methods, reason = "the delay is the fault")]
    pub fn delay(&self, thread: u32, delay: Duration) {
        match self {
            Time::Real(_) => std::thread::sleep(delay),
            // This fails if the request is the kernel's own, which nobody waits for.
            Time::Virtual(clock) => drop(clock.hold(thread, clock.now() + delay)),
        }
    }

    /// On virtual time, keeps the current request of `thread` from returning until
    /// [`Time::release`].
    pub fn hold_until_released(&self, thread: u32) {
        if let Time::Virtual(clock) = self {
            // This fails if the request is the kernel's own, which nobody waits for.
            let _ = clock.hold_until_released(thread);
        }
    }

    pub fn release(&self) {
        if let Time::Virtual(clock) = self {
            clock.release().expect("the clock's file is in memory");
        }
    }
}
