//! [`FixedPoints`]: the points of a lone command.
//!
//! A test passes most of its code only a few times, so the breakpoints must be there before it does. The seed chooses a share of the
//! instructions that may race, and gives each a scale of delay. Each thread that comes there waits for a random part of that. See TSVD (Li
//! et al., SOSP 2019).
//!
//! A choice follows from the name of a function and a position in it, so a change to one function moves no point in another.

use std::collections::BTreeMap;

use labrys_seed::Seed;
use rand::Rng;

use super::functions::Function;
use super::patches::Patches;
use super::{Passage, instructions};
use crate::tracer::clock::{MICROSECOND, MILLISECOND};
use crate::tracer::memory::Address;
use crate::tracer::random::Lots;
use crate::tracer::sys::Tid;

/// A seed arms one instruction in so many. Many points shuffle a small test. Few leave time for the later tests of a suite.
const ARMED_ONE_IN: [u32; 4] = [1, 4, 16, 64];

/// A stall before such a store shows best in the seeds where few others drive the threads apart.
const SHARED_STORE_ONE_IN: u32 = 2;

/// A tiny program has a place in every 20 bytes or so. A seed arms at least about five of them.
const MIN_BYTES_PER_SHARE: u64 = 200;

/// A point's scale is this, doubled up to so many times: from the time of a few calls to 20 ms, which outlasts a short sleep.
const MIN_SCALE_NS: i64 = 20 * MICROSECOND;
const MAX_DOUBLINGS: u32 = 10;

/// Of a larger program, a seed takes about this much. It bounds the time for decoding and patching.
const MAX_CODE_BYTES: u64 = 128 << 10;

/// A point is removed after so many hits, so that a hot loop runs at full speed. A stall takes two.
const MAX_HITS: u32 = 200;

/// The virtual time during which any thread of a process or its forks stalls. It is less than the second that tests often wait for a result.
const MAX_STALLED_NS: i64 = 400 * MILLISECOND;

struct Point {
    scale_ns: i64,
    hits: u32,
}

#[derive(Default)]
pub struct FixedPoints {
    points: BTreeMap<Address, Point>,
    /// The point at which a thread has stalled, until it has gone past that.
    waiting: BTreeMap<Tid, Address>,
    stalled_ns: i64,
    /// The true time at which the last stall ends.
    stalled_until_ns: i64,
}

impl FixedPoints {
    pub fn arm(tid: Tid, functions: &[Function], patches: &mut Patches, seed: Seed) -> FixedPoints {
        let mut armed = FixedPoints::default();
        let one_in = ARMED_ONE_IN[Lots(seed).random_range(0..ARMED_ONE_IN.len())];
        let code_bytes: u64 = functions.iter().map(|function| function.bytes).sum();
        let one_in =
            one_in.min((code_bytes / MIN_BYTES_PER_SHARE).next_power_of_two().min(u32::MAX.into()) as u32);
        for function in functions {
            let mut random = Lots(seed.fork_index(function.name_hash));
            if random.random::<f64>() * code_bytes as f64 > MAX_CODE_BYTES as f64 {
                continue;
            }
            let Ok(code) = patches.read(tid, function.address, function.bytes) else { continue };
            for address in instructions::that_may_race(&code, function.address) {
                let scale_ns = MIN_SCALE_NS << random.random_range(0..=MAX_DOUBLINGS);
                let is_likely = instructions::is_shared_store(&code[(address - function.address) as usize..]);
                let one_in = if is_likely { one_in.min(SHARED_STORE_ONE_IN) } else { one_in };
                if random.random_ratio(1, one_in) && patches.set(tid, address) {
                    armed.points.insert(address, Point { scale_ns, hits: 0 });
                }
            }
        }
        armed
    }

    pub fn hit(&mut self, tid: Tid, address: Address, now_ns: i64, mut random: Lots) -> Passage {
        let point = self.points.get_mut(&address).expect("each breakpoint is a point");
        point.hits += 1;
        if point.hits > MAX_HITS || self.stalled_ns > MAX_STALLED_NS {
            return Passage::Free;
        }
        if self.waiting.remove(&tid) == Some(address) {
            return Passage::Step;
        }
        self.waiting.insert(tid, address);
        let stall_ns = random.random_range(0..point.scale_ns);
        let until_ns = self.stalled_until_ns.max(now_ns + stall_ns);
        self.stalled_ns += until_ns - self.stalled_until_ns.max(now_ns);
        self.stalled_until_ns = until_ns;
        Passage::Stall(stall_ns)
    }
}
