//! [`SampledPoints`]: the points of a server.
//!
//! A server passes the same code again and again, and most of its code never. So breakpoints first find the functions that the workload
//! reaches. In those, random instructions then get a breakpoint for a single hit. One on a rare path stays until that is taken, so rare
//! paths get their share of the stalls. See DataCollider (Erickson et al., OSDI 2010).

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use rand::Rng as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use super::functions::{Code, Function};
use super::instructions;
use super::patches::Patches;
use crate::tracer::clock::MILLISECOND;
use crate::tracer::memory::Address;
use crate::tracer::random::Lots;
use crate::tracer::sys::Tid;

/// The time between two rounds, each of which adds one point. A node can afford a stall about this often.
const ROUND_NS: i64 = 20 * MILLISECOND;

/// In a round, so many functions get a breakpoint at their start. A large server is then covered within five seconds.
const STARTS_PER_ROUND: usize = 100;

/// A thread's main loop began before that, so each of the first rounds also looks inside a large function.
const SEARCHING_ROUNDS: u32 = 300;

/// How often a round draws again if its instruction has a breakpoint already. That is one which the workload does not reach.
const MAX_DRAWS: usize = 8;

/// Functions are named by their positions in [`Code::functions`].
pub struct SampledPoints {
    code: Code,
    random: Lots,
    /// The functions whose start has not had a breakpoint.
    unsearched: Vec<usize>,
    reached: BTreeSet<usize>,
    /// The same, each with the sum of the sizes so far, by which to draw one in proportion to its size.
    ends: Vec<(u64, usize)>,
    places: BTreeMap<usize, Rc<[Address]>>,
    rounds: u32,
    next_round_ns: i64,
}

impl SampledPoints {
    pub fn new(code: Code, mut random: Lots) -> SampledPoints {
        let mut unsearched = Vec::from_iter(0..code.functions.len());
        unsearched.shuffle(&mut random);
        SampledPoints {
            code,
            random,
            unsearched,
            reached: BTreeSet::new(),
            ends: Vec::new(),
            places: BTreeMap::new(),
            rounds: 0,
            next_round_ns: 0,
        }
    }

    /// Sets further breakpoints, if a round is due.
    pub fn renew(&mut self, tid: Tid, patches: &mut Patches, now_ns: i64) {
        if now_ns < self.next_round_ns || !self.code.is_loaded(tid) {
            return;
        }
        self.next_round_ns = now_ns + ROUND_NS;
        self.rounds += 1;
        for function in self.unsearched.split_off(self.unsearched.len().saturating_sub(STARTS_PER_ROUND)) {
            let address = self.code.functions[function].address;
            // Anything else may be a table, which a breakpoint would corrupt.
            let is_code = patches.read(tid, address, 4).is_ok_and(|start| instructions::is_prologue(&start))
                || !self.places_in(function, tid, patches).is_empty();
            if is_code {
                patches.set(tid, address);
            }
        }
        if self.rounds <= SEARCHING_ROUNDS {
            let drawn = (0..MAX_DRAWS).map(|_| self.random.random_range(0..self.code.functions.len()));
            let unreached = drawn.filter(|function| !self.reached.contains(function));
            if let Some(largest) = unreached.max_by_key(|&function| self.code.functions[function].bytes) {
                self.set_in(largest, tid, patches);
            }
        }
        let Some(&(total_bytes, _)) = self.ends.last() else { return };
        for _ in 0..MAX_DRAWS {
            let byte = self.random.random_range(1..=total_bytes);
            let (_, function) = self.ends[self.ends.partition_point(|(end, _)| *end < byte)];
            if self.set_in(function, tid, patches) {
                break;
            }
        }
    }

    /// Sets a breakpoint at a random place in a function, and returns whether it is new.
    fn set_in(&mut self, function: usize, tid: Tid, patches: &mut Patches) -> bool {
        let places = self.places_in(function, tid, patches);
        places.choose(&mut self.random).is_some_and(|&place| patches.set(tid, place))
    }

    fn places_in(&mut self, function: usize, tid: Tid, patches: &Patches) -> Rc<[Address]> {
        let Function { address, bytes, .. } = self.code.functions[function];
        let decode = || {
            patches
                .read(tid, address, bytes)
                .map_or(Vec::new(), |code| instructions::that_may_race(&code, address))
                .into()
        };
        Rc::clone(self.places.entry(function).or_insert_with(decode))
    }

    /// Notes a hit. Returns whether it is a reason to stall, which the first one in a function is not.
    pub fn hit(&mut self, address: Address) -> bool {
        let function = self.code.functions.partition_point(|it| it.address <= address) - 1;
        let is_new = self.reached.insert(function);
        if is_new {
            let start = self.ends.last().map_or(0, |(end, _)| *end);
            self.ends.push((start + self.code.functions[function].bytes.max(1), function));
        }
        !is_new
    }
}
