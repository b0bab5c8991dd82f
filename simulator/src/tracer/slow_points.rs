//! [`SlowPoints`]: the places in a node's program at which threads often stall.
//!
//! Computing takes next to no virtual time, so a request would be handled as if atomically, and stalls at uniformly random places almost
//! never hit a given gap. Frequent stalls at a few places do: see DataCollider (Erickson et al., OSDI 2010) and TSVD (Li et al., SOSP 2019).
//!
//! A place is the site of a system call, or one of the [race points](super::race_points). Java, Python and stripped programs have none of
//! those, and get hardware breakpoints instead. Their addresses come from *surveys*, in which a thread is
//! stepped for a while, so they need no symbols and may lie in generated code. A survey notes each atomic instruction and the one after it,
//! each branch into code that no survey has seen, and the address at which it gives up, which is often in a long loop. Surveys begin at
//! calls and at breakpoints, and so reach ever deeper.
//!
//! Sites of calls are chosen by their order and not by their address, so they survive a small change to the program. Breakpoints do not, so a
//! replay chooses none, and repeats the recorded [`Stall`]s.
//!
//! Everything here follows from the seed and the execution. Stalls are too short to miss a heartbeat: longer ones are pauses, which the
//! harness injects and records. A kill or a pause may arrive during a stall.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use labrys_seed::Seed;
use rand::Rng as _;

use super::clock::MILLISECOND;
use super::instruction::{Instruction, Stepped, step};
use super::memory::Memory;
use super::race_points::{Modules, Places, SIGNATURE_BYTES, signature};
use super::random::Lots;
use super::sys::{Event, Registers, Tid};
use super::world::{FileId, State, World};
use crate::{Config, Error, Site, Stall};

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

/// The steps of all surveys of a program: with most seeds, and with one in eight. Each costs up to 50 µs on a virtual machine.
const USUAL_STEPS: u32 = 15_000;
const MOST_STEPS: u32 = 120_000;

/// A survey gives up after so many known instructions in a row: the first one from a place, and a later one.
const FIRST_PATIENCE: u32 = 3_000;
const LATER_PATIENCE: u32 = 600;

/// A place is surveyed at its first visits, and then at those whose number is a power of two.
const SURVEYED_VISITS: u32 = 6;

/// A younger process gets no breakpoints. It may be a command that only polls the node.
const LEAST_AGE_NS: i64 = 200 * MILLISECOND;

/// In a program that is slow from its start, a survey puts a breakpoint on one new instruction in 2 to the power of so many. Its stalls
/// may add up to this much at once.
const AMBUSH_BITS: RangeInclusive<u32> = 2..=8;
const SHORT_PROGRAM_BURST_NS: i64 = 400 * MILLISECOND;

/// A lone command that exits while it has other threads first waits for up to this long, which outlasts a few of their stalls.
const MAX_EXIT_STALL_NS: i64 = 100 * MILLISECOND;

/// How far a replay looks for an instruction that has moved.
const FARTHEST_MOVE_BYTES: u64 = 2048;

/// Where a thread is. Many callers share a function of libc, so the depth of the stack is a part of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Call { number: u64, address: u64, stack_offset: u64 },
    Breakpoint { hits_since_call: u32, address: u64, stack_offset: u64 },
    LogLine { words: u64 },
}

/// The smallest stacks, those of Go, are aligned to this.
const STACK_BYTES: u64 = 2048;

struct Visits {
    is_slow: bool,
    count: u32,
    last_ns: i64,
}

#[derive(Clone, Copy, Default)]
struct Point {
    address: u64,
    hits: u32,
    until_ns: i64,
}

/// What is known about one executable, on all machines. Its addresses are [without the gap](super::layout::Layout::without_gap).
struct Program {
    seed: Seed,
    places: BTreeMap<Place, Visits>,
    /// The number of known sites of each system call.
    sites: BTreeMap<u64, u64>,
    known: BTreeMap<u64, Instruction>,
    /// The addresses for breakpoints, in order of discovery.
    candidates: Vec<u64>,
    random: Lots,
    points: [Point; 4],
    steps_left: u32,
}

impl Program {
    fn add_candidate(&mut self, address: u64) {
        if !self.candidates.contains(&address) {
            self.candidates.push(address);
        }
    }

    /// Points move only when time has passed, so a breakpoint sees all passes of a thread's stretch.
    fn move_points(&mut self, now_ns: i64) {
        for slot in 0..self.points.len() {
            let Point { mut address, hits, until_ns } = self.points[slot];
            if now_ns < until_ns || self.candidates.is_empty() {
                self.points[slot].until_ns = until_ns.max(now_ns + 1);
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

    fn visits_of(&mut self, place: Place) -> &mut Visits {
        self.places.entry(place).or_insert_with(|| {
            let is_chosen = |lot: Seed| lot.0.is_multiple_of(SITE_ONE_IN);
            let is_slow = match place {
                Place::Call { number, .. } => {
                    let sites = self.sites.entry(number).or_default();
                    *sites += 1;
                    is_chosen(self.seed.fork_index(number).fork_index(*sites))
                }
                Place::LogLine { words } => is_chosen(self.seed.fork_index(words)),
                Place::Breakpoint { .. } => true,
            };
            Visits { is_slow, count: 0, last_ns: 0 }
        })
    }
}

/// Returns the address nearest to `address` that has this code, or 0.
fn find_code(tid: Tid, address: u64, code: u64) -> u64 {
    let mut near = (0..FARTHEST_MOVE_BYTES)
        .flat_map(|distance| [address.wrapping_add(distance), address.wrapping_sub(distance)]);
    near.find(|&address| signature_at(tid, address) == Some(code)).unwrap_or(0)
}

fn signature_at(tid: Tid, address: u64) -> Option<u64> {
    Memory(tid).read(address, SIGNATURE_BYTES).ok().map(|code| signature(&code))
}

/// The programs of the nodes.
struct Programs {
    seed: Seed,
    steps: u32,
    by_file: BTreeMap<FileId, Program>,
}

impl Programs {
    fn of(&mut self, world: &World, tid: Tid) -> &mut Program {
        let process = &world.processes[&world.threads[&tid].process];
        self.by_file.entry(process.program).or_insert_with(|| Program {
            seed: self.seed.fork(&world.costs[process.account].0),
            places: BTreeMap::new(),
            sites: BTreeMap::new(),
            known: BTreeMap::new(),
            candidates: Vec::new(),
            points: Default::default(),
            random: Lots(self.seed),
            steps_left: self.steps,
        })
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
    /// See [`Summary::stalls`](crate::Summary::stalls).
    pub stalls: BTreeMap<u64, Stall>,
    /// The seed of a replay, and the stalls that it repeats.
    recorded: Option<(Seed, BTreeMap<u64, Stall>)>,
    /// The sites that the running thread has passed, each with its stretch.
    passed: Vec<(u64, Site)>,
    has_slow_calls: bool,
    /// The number of exits that have stalled.
    exits: i64,
    has_breakpoints: bool,
    programs: Programs,
    modules: Modules,
    /// For each machine, the true time by which it will have earned the stalls that it has had.
    earned_at_ns: BTreeMap<Ipv4Addr, i64>,
}

impl SlowPoints {
    pub fn new(config: &Config) -> SlowPoints {
        let seed = config.seed.fork("slow points");
        // Some bugs need a node that is fast, and each kind of place leaves less time for the other.
        let kinds = seed.fork("kinds").rng().random_range(0..8);
        let steps = if kinds == 7 { MOST_STEPS } else { USUAL_STEPS };
        SlowPoints {
            stalls: BTreeMap::new(),
            recorded: config.stalls.clone().map(|stalls| (config.seed, stalls)),
            passed: Vec::new(),
            exits: 0,
            has_slow_calls: (1..5).contains(&kinds),
            has_breakpoints: kinds >= 3,
            programs: Programs { seed, steps, by_file: BTreeMap::new() },
            modules: Modules::default(),
            earned_at_ns: BTreeMap::new(),
        }
    }

    fn recorded(&self, world: &World) -> Option<&BTreeMap<u64, Stall>> {
        self.recorded.as_ref().filter(|(seed, _)| *seed == world.seed).map(|(_, stalls)| stalls)
    }

    /// Returns the recorded stall of a thread's present stretch.
    fn due(&self, world: &World, tid: Tid) -> Option<Stall> {
        self.recorded(world)?.get(&world.threads[&tid].random.stretch()).copied()
    }

    /// Returns the length of a recorded stall whose site the thread has not reached. If it stalls now, the others keep their schedule.
    pub fn overdue(&mut self, world: &World, tid: Tid) -> Option<i64> {
        self.due(world, tid).map(|stall| self.begin(world, tid, stall))
    }

    /// Notes a stall, and returns its length.
    fn begin(&mut self, world: &World, tid: Tid, stall: Stall) -> i64 {
        self.stalls.insert(world.threads[&tid].random.stretch(), stall);
        self.spend(world, tid, stall.length_ns.into());
        stall.length_ns.into()
    }

    fn spend(&mut self, world: &World, tid: Tid, stall_ns: i64) {
        let earned_at_ns = self.earned_at_ns.entry(world.threads[&tid].machine).or_default();
        *earned_at_ns = world.now_ns.max(*earned_at_ns) + TIME_PER_STALL * stall_ns;
    }

    /// Returns whether a thread gets breakpoints: it belongs to a node, and another thread may share its memory.
    fn may_break(&self, world: &World, tid: Tid) -> bool {
        let thread = &world.threads[&tid];
        let has_company = || {
            tid != thread.process
                || world.processes[&tid].is_fork
                || world.threads.iter().any(|(&other, it)| it.process == tid && other != tid)
        };
        (self.has_breakpoints || world.is_slow_from_the_start)
            && self.recorded(world).is_none()
            && world.is_on_node(tid)
            && world.origin_ns.is_some()
            && (world.is_slow_from_the_start
                || world.now_ns - world.started_ns[&thread.process] >= LEAST_AGE_NS)
            && has_company()
    }

    fn may_survey(&self, world: &World, tid: Tid) -> bool {
        let process = &world.processes[&world.threads[&tid].process];
        // A survey would step through the breakpoints of busy loops, which a replay counts.
        self.may_break(world, tid)
            && process.places.race_points().is_none()
            && world.busy_loops.of(process.account).is_none()
    }

    /// Gives breakpoints to a lone command that has just created its first thread.
    pub fn at_new_thread(&mut self, world: &mut World, tid: Tid) {
        if world.is_slow_from_the_start && world.is_on_node(tid) && world.thread(tid).process != tid {
            self.find_places(world, tid);
        }
    }

    fn find_places(&mut self, world: &mut World, tid: Tid) {
        if !matches!(world.process_of(tid).places, Places::Unknown) {
            return;
        }
        // The parent would not know the breakpoints in the memory that it has lent.
        if !world.threads.values().any(|it| matches!(it.state, State::Vforked(child) if child == tid)) {
            let seed = self.programs.seed.fork("race points");
            world.process_of(tid).places =
                Places::find(tid, self.modules.code_of(tid), world.is_slow_from_the_start, seed);
        }
    }

    /// Returns how long a thread of a server stalls at a race point, if it does.
    pub fn at_race_point(&mut self, world: &mut World, tid: Tid, address: u64, code: u64) -> Option<i64> {
        // A replay's hardware breakpoint cannot fire again before the instruction has been executed.
        if !self.can_afford_stall(world, tid)
            || world.thread(tid).since_call.stalled_at.replace(address) == Some(address)
        {
            return None;
        }
        let site = Site::Instruction { address: world.process_of(tid).layout.without_gap(address), code };
        let length_ns = world.thread(tid).random.beside(0).random_range(STALL_NS) as u32;
        Some(self.begin(world, tid, Stall { site, passes: 0, length_ns }))
    }

    fn can_afford_stall(&self, world: &World, tid: Tid) -> bool {
        let burst_ns = if world.is_slow_from_the_start { SHORT_PROGRAM_BURST_NS } else { BURST_NS };
        let earned_at_ns = self.earned_at_ns.get(&world.threads[&tid].machine).unwrap_or(&0);
        earned_at_ns - world.now_ns < TIME_PER_STALL * (burst_ns - STALL_NS.end())
    }

    /// Returns the patience of the survey with which a new thread begins, if it does.
    pub fn first_survey(&self, world: &World, tid: Tid) -> Option<u32> {
        (world.is_slow_from_the_start && world.threads[&tid].process != tid && self.may_survey(world, tid))
            .then_some(FIRST_PATIENCE)
    }

    /// Returns the addresses at which a thread is to stop, with 0 for a free slot.
    pub fn breakpoints(&mut self, world: &World, tid: Tid) -> [u64; 4] {
        let layout = world.processes[&world.threads[&tid].process].layout;
        if let Some(Stall { site: Site::Instruction { address, code }, .. }) = self.due(world, tid) {
            return [0, 0, 0, find_code(tid, layout.with_gap(address), code)];
        }
        if !self.may_survey(world, tid) {
            return [0; 4];
        }
        let program = self.programs.of(world, tid);
        program.move_points(world.now_ns);

        program.points.map(|point| if point.hits < MOST_HITS { layout.with_gap(point.address) } else { 0 })
    }

    /// Decides what happens to a thread that is about to make a call.
    pub fn at_call(&mut self, world: &mut World, tid: Tid, registers: &Registers) -> Visit {
        if !world.is_on_node(tid) {
            return Visit::default();
        }
        if registers.orig_rax == libc::SYS_exit_group as u64 {
            return Visit { stall_ns: self.at_exit(world, tid, registers.rdi as u8), survey: None };
        }
        if !world.is_slow_from_the_start && self.may_break(world, tid) {
            self.find_places(world, tid);
            if let Some(points) = world.process_of(tid).places.race_points() {
                points.borrow_mut().renew(tid, world.now_ns);
            }
        }
        let place = Place::Call {
            number: registers.orig_rax,
            address: world.process_of(tid).layout.without_gap(registers.rip),
            stack_offset: registers.rsp % STACK_BYTES,
        };
        let mut visit = self.visit(world, tid, place);
        if let Some(stall_ns) = visit.stall_ns {
            self.spend(world, tid, stall_ns);
        }
        if !self.may_survey(world, tid) || registers.orig_rax == libc::SYS_clone as u64 {
            visit.survey = None;
        }
        visit
    }

    /// Returns how long the other threads of a lone command may still run. A failure does not wait, or one of them might exit with 0 first.
    fn at_exit(&mut self, world: &mut World, tid: Tid, code: u8) -> Option<i64> {
        if code != 0 || !world.is_slow_from_the_start {
            return None;
        }
        // The stalls of a script that runs many programs must not add up to a timeout.
        self.exits += 1;
        Some(world.thread(tid).random.beside(0).random_range(0..MAX_EXIT_STALL_NS) / self.exits)
    }

    /// Returns how long a thread stalls before it writes a line of a log, if it does.
    pub fn at_log_line(&mut self, world: &mut World, tid: Tid, words: u64) -> Option<i64> {
        if !world.is_on_node(tid) || world.origin_ns.is_none() {
            return None;
        }
        self.between_calls(world, tid, Place::LogLine { words }, Site::LogLine { words }).stall_ns
    }

    /// Decides what happens to a thread that has hit one of the [`breakpoints`](SlowPoints::breakpoints).
    pub fn at_breakpoint(&mut self, world: &mut World, tid: Tid, registers: &Registers) -> Visit {
        let address = world.process_of(tid).layout.without_gap(registers.rip);
        let points = &mut self.programs.of(world, tid).points;
        points.iter_mut().filter(|point| point.address == address).for_each(|point| point.hits += 1);
        let hits_since_call = world.thread(tid).since_call.hits;
        let place = Place::Breakpoint { hits_since_call, address, stack_offset: registers.rsp % STACK_BYTES };
        self.between_calls(
            world,
            tid,
            place,
            Site::Instruction { address, code: signature_at(tid, registers.rip).unwrap_or(0) },
        )
    }

    fn between_calls(&mut self, world: &mut World, tid: Tid, place: Place, site: Site) -> Visit {
        let stretch = world.thread(tid).random.stretch();
        self.passed.retain(|(other, _)| *other == stretch);
        let passes = self.passed.iter().filter(|(_, other)| *other == site).count();
        self.passed.push((stretch, site));
        let mut visit = Visit::default();
        if self.recorded(world).is_none() {
            visit = self.visit(world, tid, place);
        } else if let Some(due) = self.due(world, tid)
            && due.passes == passes
        {
            // A replay has only the breakpoint that is due.
            let is_there = due.site == site || matches!(site, Site::Instruction { .. });
            visit.stall_ns = is_there.then_some(due.length_ns.into());
        }
        if let Some(stall_ns) = visit.stall_ns {
            self.begin(world, tid, Stall { site, passes, length_ns: stall_ns as u32 });
        }
        visit
    }

    fn visit(&mut self, world: &mut World, tid: Tid, place: Place) -> Visit {
        let now_ns = world.now_ns;
        let may_survey = self.may_survey(world, tid);
        let program = self.programs.of(world, tid);
        let has_steps = program.steps_left > 0;
        let visits = program.visits_of(place);
        let absence_ns = now_ns - std::mem::replace(&mut visits.last_ns, now_ns);
        visits.count += u32::from(may_survey);
        let is_surveyed = has_steps && (visits.count <= SURVEYED_VISITS || visits.count.is_power_of_two());
        let survey = is_surveyed.then_some(if visits.count == 1 { FIRST_PATIENCE } else { LATER_PATIENCE });

        let thread = world.thread(tid);
        let (is_slow, occasion) = match place {
            Place::Call { .. } => (visits.is_slow && self.has_slow_calls, 0),
            Place::LogLine { words } => (visits.is_slow && self.has_slow_calls, words),
            Place::Breakpoint { hits_since_call, .. } => (true, hits_since_call.into()),
        };
        let mut random = thread.random.beside(occasion);

        let stalls = is_slow
            && random.random_range(0..PLACE_INTERVAL_NS) < absence_ns.min(PLACE_INTERVAL_NS / 2)
            && self.can_afford_stall(world, tid);
        Visit { stall_ns: stalls.then(|| random.random_range(STALL_NS)), survey }
    }

    /// Steps a thread, and notes addresses for breakpoints. Returns its next event, if that comes before the survey ends.
    pub fn survey(&mut self, world: &mut World, tid: Tid, patience: u32) -> Result<Option<Event>, Error> {
        let ambush_one_in = 1 << self.programs.seed.fork("ambush").rng().random_range(AMBUSH_BITS);
        let program = self.programs.of(world, tid);
        let layout = world.process_of(tid).layout;
        let Ok(Registers { mut rip, .. }) = super::sys::registers(tid) else { return Ok(None) };
        let (mut known_in_a_row, mut follows_atomic) = (0, false);
        while program.steps_left > 0 {
            let address = layout.without_gap(rip);
            let is_new = !program.known.contains_key(&address);
            let instruction = *program.known.entry(address).or_insert_with(|| Instruction::at(tid, rip));
            if !instruction.can_be_stepped() {
                world.thread(tid).since_call.survey = Some(patience);
                // The first calls of a thread do not stop it, so a breakpoint after the call lets the survey go on.
                if world.is_slow_from_the_start {
                    program.points[2] =
                        Point { address: address + 2, hits: 0, until_ns: world.now_ns + POINT_LIFE_NS };
                }
                break;
            }
            // A short program may pass an instruction only once, so a breakpoint must be there before the first time.
            if world.is_slow_from_the_start && is_new && program.random.random_ratio(1, ambush_one_in) {
                program.points[3] = Point { address, hits: 0, until_ns: world.now_ns + POINT_LIFE_NS };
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
            program.steps_left -= 1;
            match step(world, tid, rip)? {
                Stepped::To(registers) => rip = registers.rip,
                Stepped::Stopped(event) => return Ok(Some(event)),
            }
        }
        Ok(None)
    }
}
