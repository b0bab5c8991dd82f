//! [`BusyLoops`]: lets time pass, repeatably, while a thread of a lone command works until another one tells it to stop.
//!
//! Only real time shows that a thread is in such a loop. So a first execution, which does not replay, finds the loops and measures them.
//! Later ones have a hardware breakpoint in each, at which the threads rest after a fixed number of rounds. The rests add up to a little more
//! than the measured time. Loops then make few rounds and may seem slow, so such an execution counts only if it ends as the first did.

use std::collections::BTreeMap;
use std::time::Duration;

use super::clock::MICROSECOND;
use crate::BusyLoop;

/// A thread that computes for so long without a call is taken to be in such a loop. Measurements are rounded up to multiples of it.
pub const MIN_CPU_TIME: Duration = Duration::from_millis(500);

/// Of the four hardware breakpoints, one must stay free for the stalls of a replay.
pub const MAX_LOOPS: usize = 3;

/// Each round costs a stop. With these numbers, a second has about 8,000.
pub const ROUNDS_PER_REST: u32 = 64;
const MIN_REST_NS: i64 = 50 * MICROSECOND;
const REST_GROWTH_DIVISOR: i64 = 16;

pub struct BusyLoops {
    /// See [`Config::busy_loops`](crate::Config::busy_loops).
    known: Option<BTreeMap<String, BusyLoop>>,
    /// By the position of their program among the costs.
    active: BTreeMap<usize, Active>,
    found: BTreeMap<String, BusyLoop>,
}

struct Active {
    measured: BusyLoop,
    /// The time during which any thread has rested, and when the last rest ends.
    rested_ns: i64,
    until_ns: i64,
}

impl BusyLoops {
    pub fn new(known: Option<BTreeMap<String, BusyLoop>>) -> BusyLoops {
        BusyLoops { known, active: BTreeMap::new(), found: BTreeMap::new() }
    }

    pub fn is_searching(&self) -> bool {
        self.known.is_none()
    }

    /// Notes the first start of a program.
    pub fn add_program(&mut self, name: &str, account: usize) {
        if let Some(measured) = self.known.as_ref().and_then(|known| known.get(name)) {
            self.active.insert(account, Active { measured: measured.clone(), rested_ns: 0, until_ns: 0 });
        }
    }

    /// Returns the addresses of a program's loops, if it has any. The list is empty once its threads have rested enough.
    pub fn of(&self, account: usize) -> Option<&[u64]> {
        let Active { measured, rested_ns, .. } = self.active.get(&account)?;
        let is_spent = Duration::from_nanos(rested_ns.cast_unsigned()) > measured.cpu_time;
        Some(if is_spent { &[] } else { &measured.addresses })
    }

    /// Returns the length of a rest that begins now.
    pub fn rest(&mut self, account: usize, now_ns: i64) -> i64 {
        let active = self.active.get_mut(&account).expect("the thread is in a loop");
        let rest_ns = MIN_REST_NS.max(active.rested_ns / REST_GROWTH_DIVISOR);
        active.rested_ns += now_ns + rest_ns - active.until_ns.max(now_ns);
        active.until_ns = now_ns + rest_ns;
        rest_ns
    }

    /// Notes that a thread has been found in a loop through these addresses, in ascending order.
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
            found.cpu_time = MIN_CPU_TIME * found.cpu_time.div_duration_f64(MIN_CPU_TIME).ceil() as u32;
        }
        self.found
    }
}
