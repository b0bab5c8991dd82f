//! [`RacePoints`]: software breakpoints at which the threads of a lone command stall.
//!
//! A test passes most of its code only a few times, so the breakpoints must be there before it does. They come from the executable
//! itself, when the process creates its first thread. The seed chooses a share of the instructions that may race, and gives each a scale
//! of delay. Each thread that comes there waits for a random part of that. See TSVD (Li et al., SOSP 2019).
//!
//! A choice follows from the name of a function and a position in it, so a change to one function moves no point in another.

mod functions;
mod instructions;

use std::collections::BTreeMap;

use labrys_seed::Seed;
use rand::Rng;
use rustix::io::Result;

use super::clock::{MICROSECOND, MILLISECOND};
use super::memory::{Address, Memory};
use super::random::Lots;
use super::sys::{self, Tid};

/// The instruction `int3`.
const BREAKPOINT: u8 = 0xcc;

/// A seed arms one instruction in so many. Many points shuffle a small test. Few leave time for the later tests of a suite.
const ARMED_ONE_IN: [u32; 4] = [1, 4, 16, 64];

/// A point's scale is this, doubled up to so many times: from the time of a few calls to 20 ms, which outlasts a short sleep.
const MIN_SCALE_NS: i64 = 20 * MICROSECOND;
const MAX_DOUBLINGS: u32 = 10;

/// Of a larger program, a seed takes about this much. It bounds the time for decoding and patching.
const MAX_CODE_BYTES: u64 = 128 << 10;

/// A point is removed after so many hits, so that a hot loop runs at full speed. A stall takes two.
const MAX_HITS: u32 = 200;

/// The virtual time during which any thread of a process stalls. It is less than the second that tests often wait for a result.
const MAX_STALLED_NS: i64 = 400 * MILLISECOND;

#[derive(Clone)]
struct Point {
    /// The byte that the breakpoint replaces.
    original: u8,
    scale_ns: i64,
    hits: u32,
}

/// The points of one process. A child of `fork` has a copy, as it has of the code.
#[derive(Clone, Default)]
pub struct RacePoints {
    points: BTreeMap<Address, Point>,
    /// The point at which a thread has stalled, until it has gone past that.
    waiting: BTreeMap<Tid, Address>,
    stalled_ns: i64,
    /// The true time at which the last stall ends.
    stalled_until_ns: i64,
}

/// What a thread does at a point.
pub enum Passage {
    /// It waits for so many nanoseconds, and then hits the point again.
    Stall(i64),
    /// It executes the original instruction, after which the point must be [restored](RacePoints::restore).
    Step,
    /// It goes on, since the point is gone.
    Free,
}

impl RacePoints {
    /// Sets the points in the process of a stopped thread. There are none if its executable does not name its functions.
    pub fn arm(tid: Tid, seed: Seed) -> RacePoints {
        let mut armed = RacePoints::default();
        let one_in = ARMED_ONE_IN[Lots(seed).random_range(0..ARMED_ONE_IN.len())];
        let functions = functions::of_process(tid).unwrap_or_default();
        let code_bytes: u64 = functions.iter().map(|function| function.bytes).sum();
        for function in functions {
            let mut random = Lots(seed.fork_index(function.name_hash));
            if random.random::<f64>() * code_bytes as f64 > MAX_CODE_BYTES as f64 {
                continue;
            }
            let code = Memory(tid).read(function.address, function.bytes).unwrap_or_default();
            for address in instructions::that_may_race(&code, function.address) {
                let scale_ns = MIN_SCALE_NS << random.random_range(0..=MAX_DOUBLINGS);
                if random.random_ratio(1, one_in)
                    && let Ok(original) = replace(tid, address, BREAKPOINT)
                {
                    armed.points.insert(address, Point { original, scale_ns, hits: 0 });
                }
            }
        }
        armed
    }

    pub fn is_empty(&self) -> bool {
        self.points.is_empty()
    }

    /// Decides about a thread that has executed a breakpoint at `address`. Returns `None` if that is the program's own.
    pub fn hit(
        &mut self,
        tid: Tid,
        address: Address,
        now_ns: i64,
        mut random: Lots,
    ) -> Result<Option<Passage>> {
        let Some(point) = self.points.get_mut(&address) else { return Ok(None) };
        point.hits += 1;
        let is_spent = point.hits > MAX_HITS || self.stalled_ns > MAX_STALLED_NS;
        if is_spent || self.waiting.remove(&tid) == Some(address) {
            replace(tid, address, point.original)?;
            return Ok(Some(if is_spent { Passage::Free } else { Passage::Step }));
        }
        self.waiting.insert(tid, address);
        let stall_ns = random.random_range(0..point.scale_ns);
        let until_ns = self.stalled_until_ns.max(now_ns + stall_ns);
        self.stalled_ns += until_ns - self.stalled_until_ns.max(now_ns);
        self.stalled_until_ns = until_ns;
        Ok(Some(Passage::Stall(stall_ns)))
    }

    /// Returns whether a breakpoint that is none of the points may be a copy of one, because no file has that code.
    pub fn may_be_copy(&self, tid: Tid, address: Address) -> bool {
        let has_address = |line: &str| {
            let mut bounds = line.split(['-', ' ']).map(|digits| u64::from_str_radix(digits, 16));
            matches!((bounds.next(), bounds.next()), (Some(Ok(start)), Some(Ok(end))) if (start..end).contains(&address))
        };
        let maps = std::fs::read_to_string(format!("/proc/{tid}/maps")).unwrap_or_default();
        !self.is_empty()
            && maps.lines().any(|line| has_address(line) && (!line.contains('/') || line.contains("/memfd:")))
    }

    pub fn restore(tid: Tid, address: Address) -> Result<()> {
        replace(tid, address, BREAKPOINT).map(drop)
    }

    /// Gives the process its original code.
    pub fn remove(self, tid: Tid) -> Result<()> {
        self.points.iter().try_for_each(|(&address, point)| replace(tid, address, point.original).map(drop))
    }
}

/// Writes a byte of code, and returns the one that was there.
fn replace(tid: Tid, address: Address, byte: u8) -> Result<u8> {
    // An aligned word does not reach into the next page.
    let offset = address % 8;
    let mut word: [u8; 8] = Memory(tid).array(address - offset)?;
    let former = std::mem::replace(&mut word[offset as usize], byte);
    sys::poke(tid, address - offset, u64::from_le_bytes(word)).map(|()| former)
}
