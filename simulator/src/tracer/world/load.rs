//! [`Load`]: how busy a thread is, which decides about its
//! [preemption](crate::tracer::preemption).

use crate::tracer::clock::MILLISECOND;

/// A thread is busy once it has run for so much longer than it has waited. A lower limit would
/// end starvation sooner, but include a thread that spins while a slow point stalls another for up
/// to 20 ms. It takes 25,000 ordinary calls, so a thread that serves requests never reaches it.
const BUSY_NS: i64 = 25 * MILLISECOND;

#[derive(Default)]
pub struct Load {
    /// The virtual time for which the thread has run or polled, less that for which it has waited.
    /// It stays between 0 and twice [`BUSY_NS`], so that only the recent past counts.
    balance_ns: i64,
    /// The time for which it has run or polled since its last preemption was planned.
    pub since_preemption_ns: i64,
    /// How often it has been woken from a futex since it last woke another thread, or made
    /// another kind of call.
    pub fruitless_wakes: u32,
    /// Where it stalls next.
    pub preemption: Option<Preemption>,
}

#[derive(Clone, Copy)]
pub enum Preemption {
    /// So many instructions after its current call.
    AfterCall { steps: u32, stall_ns: i64 },
    /// At the first read of a clock that is more than `slice_ns` after a visible call.
    AtClockRead { slice_ns: i64 },
}

impl Load {
    pub fn note_run(&mut self, time_ns: i64) {
        self.balance_ns = (self.balance_ns + time_ns).min(2 * BUSY_NS);
        self.since_preemption_ns += time_ns;
    }

    pub fn note_wait(&mut self, time_ns: i64) {
        self.balance_ns = (self.balance_ns - time_ns).max(0);
    }

    pub fn is_busy(&self) -> bool {
        self.balance_ns >= BUSY_NS
    }
}
