//! [`SlowPoints`]: the places in a node's program at which threads often stall.
//!
//! Computing takes next to no virtual time, so a request would be handled as if atomically, and stalls at uniformly random places almost
//! never hit a given gap. Frequent stalls at a few places do: see DataCollider (Erickson et al., OSDI 2010) and TSVD (Li et al., SOSP 2019).
//!
//! A place is the site of a system call, or a hardware breakpoint. The addresses for breakpoints come from *surveys*, in which a thread is
//! stepped for a while, so they need no symbols and may lie in generated code. A survey notes each atomic instruction and the one after it,
//! each branch into code that no survey has seen, and the address at which it gives up, which is often in a long loop. Surveys begin at
//! calls and at breakpoints, and so reach ever deeper.
//!
//! Everything here follows from the seed and the execution. Stalls are too short to miss a heartbeat: longer ones are pauses, which the
//! harness injects and records. A kill or a pause may arrive during a stall.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use labrys_seed::{Rng, Seed};
use rand::Rng as _;

use super::clock::MILLISECOND;
use super::instruction::{Instruction, Stepped, step};
use super::sys::{Event, Registers, Tid};
use super::world::{FileId, World};
use crate::Error;

/// Python hands over its lock only after 5 ms.
const STALL_NS: RangeInclusive<i64> = MILLISECOND..=20 * MILLISECOND;

/// A place stalls about once in this time, however often it is reached, so that rare places get their share.
const PLACE_INTERVAL_NS: i64 = 150 * MILLISECOND;

/// The stalls of a machine add up to at most a third of the time, and this much at once.
const BURST_NS: i64 = 40 * MILLISECOND;
const TIME_PER_STALL: i64 = 3;

/// One site of a call in so many is slow.
const SITE_ONE_IN: u64 = 4;

/// A breakpoint moves on after this time. It is removed earlier if it has this many hits.
const POINT_LIFE_NS: i64 = 400 * MILLISECOND;
const MOST_HITS: u32 = 600;

/// A breakpoint with at most so many hits in its life is on a rare path, and usually stays.
const FEW_HITS: u32 = 24;

/// The steps of all surveys of a program. Each costs up to 50 µs on a virtual machine.
const MOST_STEPS: u32 = 120_000;

/// A survey gives up after so many known instructions in a row: the first one from a place, and a later one.
const FIRST_PATIENCE: u32 = 3_000;
const LATER_PATIENCE: u32 = 600;

/// A place is surveyed at its first visits, and then at those whose number is a power of two.
const SURVEYED_VISITS: u32 = 6;

/// A younger process gets no breakpoints. It may be a command that only polls the node.
const LEAST_AGE_NS: i64 = 200 * MILLISECOND;

/// Where a thread is. Many callers share a function of libc, so the depth of the stack is a part of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    address: u64,
    stack_offset: u64,
    /// The number of the call, or that of the hit since the last call.
    number: u64,
}

impl Place {
    fn new(registers: &Registers, number: u64) -> Place {
        // The smallest stacks, those of Go, are aligned to 2 KiB.
        Place { address: registers.rip, stack_offset: registers.rsp % 2048, number }
    }
}

#[derive(Default)]
struct Visits {
    count: u32,
    last_ns: i64,
}

#[derive(Clone, Copy, Default)]
struct Point {
    address: u64,
    hits: u32,
    until_ns: i64,
}

/// What is known about one executable, on all machines. Without randomized addresses, its code is at the same place in each process.
struct Program {
    random: Rng,
    places: BTreeMap<Place, Visits>,
    known: BTreeMap<u64, Instruction>,
    /// The addresses for breakpoints, in order of discovery.
    candidates: Vec<u64>,
    points: [Point; 4],
    steps: u32,
}

impl Program {
    fn add_candidate(&mut self, address: u64) {
        if !self.candidates.contains(&address) {
            self.candidates.push(address);
        }
    }

    fn move_points(&mut self, now_ns: i64) {
        for slot in 0..self.points.len() {
            let Point { mut address, hits, until_ns } = self.points[slot];
            if now_ns < until_ns || self.candidates.is_empty() {
                continue;
            }
            if !((1..=FEW_HITS).contains(&hits) && self.random.random_ratio(3, 4)) {
                // What was discovered late is on a rarer path.
                let mut draw = || self.random.random_range(0..self.candidates.len());
                address = self.candidates[draw().max(draw())];
                if self.points.iter().any(|other| other.address == address) {
                    address = 0;
                }
            }
            let life_ns = self.random.random_range(POINT_LIFE_NS / 2..POINT_LIFE_NS);
            self.points[slot] = Point { address, hits: 0, until_ns: now_ns + life_ns };
        }
    }
}

/// What happens at a place.
#[derive(Default)]
pub struct Visit {
    pub stall_ns: Option<i64>,
    /// The patience of the survey that begins here, if one does.
    pub survey: Option<u32>,
}

pub struct SlowPoints {
    seed: Seed,
    has_slow_calls: bool,
    has_breakpoints: bool,
    programs: BTreeMap<FileId, Program>,
    /// For each machine, the true time by which it will have earned the stalls that it has had.
    earned_at_ns: BTreeMap<Ipv4Addr, i64>,
}

impl SlowPoints {
    pub fn new(seed: Seed) -> SlowPoints {
        // Some bugs need a node that is fast, and each kind of place leaves less time for the other.
        let kinds = seed.fork("kinds").rng().random_range(0..8);
        SlowPoints {
            seed,
            has_slow_calls: (1..5).contains(&kinds),
            has_breakpoints: kinds >= 3,
            programs: BTreeMap::new(),
            earned_at_ns: BTreeMap::new(),
        }
    }

    fn program_of(&mut self, world: &World, tid: Tid) -> &mut Program {
        let seed = self.seed.fork_index(self.programs.len() as u64);
        self.programs.entry(world.processes[&world.threads[&tid].process].program).or_insert_with(|| {
            Program {
                random: seed.rng(),
                places: BTreeMap::new(),
                known: BTreeMap::new(),
                candidates: Vec::new(),
                points: Default::default(),
                steps: 0,
            }
        })
    }

    /// Returns whether a thread gets breakpoints: it belongs to a node, and another thread may share its memory.
    fn may_break(&self, world: &World, tid: Tid) -> bool {
        let thread = &world.threads[&tid];
        let has_company = || {
            tid != thread.process
                || world.processes[&tid].is_fork
                || world.threads.iter().any(|(&other, it)| it.process == tid && other != tid)
        };
        self.has_breakpoints
            && world.is_on_node(tid)
            && world.origin_ns.is_some()
            && world.now_ns - world.started_ns[&thread.process] >= LEAST_AGE_NS
            && has_company()
    }

    /// Returns the addresses at which a thread is to stop, with 0 for a free slot.
    pub fn breakpoints(&mut self, world: &World, tid: Tid) -> [u64; 4] {
        if !self.may_break(world, tid) {
            return [0; 4];
        }
        let program = self.program_of(world, tid);
        program.move_points(world.now_ns);
        program.points.map(|point| if point.hits < MOST_HITS { point.address } else { 0 })
    }

    /// Decides what happens to a thread that is about to make a call.
    pub fn at_call(&mut self, world: &mut World, tid: Tid, registers: &Registers) -> Visit {
        if !world.is_on_node(tid) {
            return Visit::default();
        }
        let place = Place::new(registers, registers.orig_rax);
        let lot = self.seed.fork_index(place.address).fork_index(place.stack_offset).fork_index(place.number);
        let mut visit =
            self.visit(world, tid, place, self.has_slow_calls && lot.0.is_multiple_of(SITE_ONE_IN));
        if !self.may_break(world, tid) || registers.orig_rax == libc::SYS_clone as u64 {
            visit.survey = None;
        }
        visit
    }

    /// Decides what happens to a thread that has hit one of the [`breakpoints`](SlowPoints::breakpoints).
    pub fn at_breakpoint(&mut self, world: &mut World, tid: Tid, registers: &Registers) -> Visit {
        let points = &mut self.program_of(world, tid).points;
        points.iter_mut().filter(|point| point.address == registers.rip).for_each(|point| point.hits += 1);
        let place = Place::new(registers, world.thread(tid).since_call.hits.into());
        self.visit(world, tid, place, true)
    }

    fn visit(&mut self, world: &mut World, tid: Tid, place: Place, is_slow: bool) -> Visit {
        let (now_ns, may_break) = (world.now_ns, self.may_break(world, tid));
        let program = self.program_of(world, tid);
        let visits = program.places.entry(place).or_default();
        let absence_ns = now_ns - std::mem::replace(&mut visits.last_ns, now_ns);
        visits.count += u32::from(may_break);
        let is_surveyed =
            program.steps < MOST_STEPS && (visits.count <= SURVEYED_VISITS || visits.count.is_power_of_two());
        let survey = is_surveyed.then_some(if visits.count == 1 { FIRST_PATIENCE } else { LATER_PATIENCE });

        let thread = world.thread(tid);
        let random = &mut thread.random.schedule;
        let earned_at_ns = self.earned_at_ns.entry(thread.machine).or_default();
        let stalls = is_slow
            && random.random_range(0..PLACE_INTERVAL_NS) < absence_ns.min(PLACE_INTERVAL_NS / 2)
            && *earned_at_ns - now_ns < TIME_PER_STALL * (BURST_NS - STALL_NS.end());
        let stall_ns = stalls.then(|| random.random_range(STALL_NS));
        if let Some(stall_ns) = stall_ns {
            *earned_at_ns = now_ns.max(*earned_at_ns) + TIME_PER_STALL * stall_ns;
        }
        Visit { stall_ns, survey }
    }

    /// Steps a thread, and notes addresses for breakpoints. Returns its next event, if that comes before the survey ends.
    pub fn survey(&mut self, world: &mut World, tid: Tid, patience: u32) -> Result<Option<Event>, Error> {
        let program = self.program_of(world, tid);
        let Ok(Registers { rip: mut address, .. }) = super::sys::registers(tid) else { return Ok(None) };
        let (mut known_in_a_row, mut follows_atomic) = (0, false);
        while program.steps < MOST_STEPS {
            let is_new = !program.known.contains_key(&address);
            let instruction = *program.known.entry(address).or_insert_with(|| Instruction::at(tid, address));
            if !instruction.can_be_stepped() {
                break;
            }
            let is_new_path = is_new && known_in_a_row >= 50;
            if is_new && (follows_atomic || instruction == Instruction::Atomic)
                || is_new_path
                || known_in_a_row == patience
            {
                program.add_candidate(address);
            }
            if known_in_a_row == patience {
                break;
            }
            known_in_a_row = if is_new { 0 } else { known_in_a_row + 1 };
            follows_atomic = instruction == Instruction::Atomic;
            program.steps += 1;
            match step(world, tid, address)? {
                Stepped::To(registers) => address = registers.rip,
                Stepped::Stopped(event) => return Ok(Some(event)),
            }
        }
        Ok(None)
    }
}
