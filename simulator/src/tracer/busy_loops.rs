//! [`BusyLoops`]: deterministic preemption of loops such as `while !stop { count += 1 }` in a
//! standalone command.
//!
//! Such a loop makes no system call, so virtual time stands still and the thread that would set
//! `stop` never runs. Only real time reveals this. A first, nondeterministic execution therefore
//! finds the loops and measures their CPU time. Later executions put a hardware breakpoint in each
//! loop, and stall the thread after a fixed number of iterations, until the stalls add up to a
//! little more than the measured time.
//!
//! The loops then complete far fewer iterations, which a program may notice. So a later execution
//! counts only if it ends as the first did.

use std::collections::BTreeMap;
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::clock::MICROSECOND;
use crate::BusyLoop;

/// The CPU time without a system call after which a thread is considered to be in a busy loop. A
/// lower value would find loops sooner, but mistake more ordinary computations for them.
/// Measurements are rounded up to a multiple of it.
pub const MIN_CPU_TIME: Duration = Duration::from_millis(500);

/// The maximum number of loops in a program. x86 has four hardware breakpoints, and a replay needs
/// one for its stalls.
pub const MAX_LOOPS: usize = 3;

/// The number of iterations between two stalls. Each iteration costs a ptrace stop. With this
/// constant and the next two, the first virtual second takes about 8,000 stops.
pub const ITERATIONS_PER_STALL: u32 = 64;
/// The length of the first stalls, which is short so that a brief loop still interleaves with other
/// threads.
const MIN_STALL_NS: i64 = 50 * MICROSECOND;
/// A later stall lasts the total so far divided by this, so the number of stops grows only
/// logarithmically with time.
const STALL_GROWTH_DIVISOR: i64 = 16;

pub struct BusyLoops {
    /// See [`Config::busy_loops`](crate::Config::busy_loops).
    known: Option<BTreeMap<String, BusyLoop>>,
    /// The loops of the programs that have started, keyed by the program's index in `World::costs`.
    active: FxHashMap<usize, Active>,
    found: BTreeMap<String, BusyLoop>,
}

struct Active {
    measured: BusyLoop,
    /// The total time during which at least one thread was stalled.
    stalled_ns: i64,
    /// The true time at which the last stall ends.
    until_ns: i64,
}

impl BusyLoops {
    pub fn new(known: Option<BTreeMap<String, BusyLoop>>) -> BusyLoops {
        BusyLoops { known, active: FxHashMap::default(), found: BTreeMap::new() }
    }

    pub fn is_searching(&self) -> bool {
        self.known.is_none()
    }

    /// Notes the first start of a program.
    pub fn add_program(&mut self, name: &str, cost_index: usize) {
        if let Some(measured) = self.known.as_ref().and_then(|known| known.get(name)) {
            self.active.insert(
                cost_index,
                Active { measured: measured.clone(), stalled_ns: 0, until_ns: 0 },
            );
        }
    }

    /// Returns the addresses of a program's loops, if it has any. The list is empty once the stalls
    /// exceed the measured time.
    pub fn of(&self, cost_index: usize) -> Option<&[u64]> {
        let Active { measured, stalled_ns, .. } = self.active.get(&cost_index)?;
        let is_spent = Duration::from_nanos(stalled_ns.cast_unsigned()) > measured.cpu_time;
        Some(if is_spent { &[] } else { &measured.addresses })
    }

    /// Accounts for a stall that begins now, and returns its length in nanoseconds.
    pub fn stall(&mut self, cost_index: usize, now_ns: i64) -> i64 {
        let active = self.active.get_mut(&cost_index).expect("the thread is in a loop");
        let stall_ns = MIN_STALL_NS.max(active.stalled_ns / STALL_GROWTH_DIVISOR);
        active.stalled_ns += now_ns + stall_ns - active.until_ns.max(now_ns);
        active.until_ns = now_ns + stall_ns;
        stall_ns
    }

    /// Records a loop. `path` holds the addresses of its instructions, in ascending order.
    pub fn note_loop(&mut self, name: &str, path: &[u64]) {
        let Some(&lowest) = path.first() else { return };
        let new = || BusyLoop { addresses: Vec::new(), cpu_time: MIN_CPU_TIME };
        let addresses = &mut self.found.entry(name.to_owned()).or_insert_with(new).addresses;
        if addresses.len() < MAX_LOOPS && !addresses.iter().any(|known| path.contains(known)) {
            addresses.push(lowest);
        }
    }

    /// Adds to the time of a program's loops. Returns `false` if none has been found.
    pub fn measure(&mut self, name: &str, cpu_time: Duration) -> bool {
        let Some(found) = self.found.get_mut(name) else { return false };
        found.cpu_time += cpu_time;
        true
    }

    pub fn into_found(mut self) -> BTreeMap<String, BusyLoop> {
        for found in self.found.values_mut() {
            found.cpu_time =
                MIN_CPU_TIME * found.cpu_time.div_duration_f64(MIN_CPU_TIME).ceil() as u32;
        }
        self.found
    }
}
