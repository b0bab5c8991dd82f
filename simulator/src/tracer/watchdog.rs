//! [`Watchdog`]: ends the turn of a thread that does not stop by itself.
//!
//! The watchdog wakes on real time, so it must leave no trace of when it did. It steps a thread that has computed for a while, and looks
//! for a *spin*: a cycle after which the thread is in the same state again, or a loop with a `pause`. No other thread runs, so a spin would
//! never end. The thread is stepped to a fixed point of the cycle, and waits there. A tight loop also gets a breakpoint, so that the next
//! spin in it costs no real time. If there is no spin, the thread goes on as if nothing had happened.
//!
//! A thread that exceeds the [limit](crate::Config::spin_limit) without spinning is *metered* from then on: it is interrupted
//! wherever it is, and rests in proportion to the CPU time that it has used. That may not replay, and is
//! reported as [missing](crate::Summary::missing). A lone command is metered much sooner, to find its [busy loops](super::busy_loops).
//!
//! Many programs have a thread that loops while they shut down, which nobody notices because another thread soon exits. Such a process is
//! stopped as a whole until it is killed, so that it does not matter where the thread was.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::Rng as _;
use rustix::time::{ClockId, clock_gettime};
use xxhash_rust::xxh3::Xxh3;

use super::busy_loops::{MIN_CPU_TIME, ROUNDS_PER_REST};
use super::clock::{MICROSECOND, MILLISECOND, SECOND};
use super::instruction::{Instruction, Stepped, step};
use super::sys::{self, Event, Plain, Registers, Tid, Until};
use super::world::{FileId, Process, Stat, State, Thread, World};
use crate::Error;
use crate::error::Doing;

const WATCHING: &str = "watching a thread";

/// The interval of the ticks. They interrupt the supervisor's own calls, so they are fast only while a thread computes.
pub const TICK: Duration = Duration::from_secs(1);
const FAST_TICK: Duration = Duration::from_millis(10);

/// A metered thread computes for this long at a time, as on a machine that is so many times slower.
const METERED_TICK: Duration = Duration::from_millis(1);
const METERED_SLOWNESS: u32 = 4;

/// Once a thread is metered, the run does not replay anyway, so the limit is divided by this for the other threads of nodes. So it is after SIGTERM.
const LATER_LIMIT_DIVISOR: u32 = 10;

/// How long a thread computes before it is first examined, unless it has spun before.
const PATIENCE: Duration = Duration::from_millis(200);

/// The most instructions of a cycle, and of one that gets a breakpoint.
const LONGEST_CYCLE: usize = 3_000;
const LONGEST_TIGHT_CYCLE: usize = 64;

/// The most breakpoints of a program that are in spin loops.
const MOST_SPIN_POINTS: usize = 3;

/// A thread exceeds the limit only if it uses this many times more CPU time than virtual time passes.
const OVERRUN_RATIO: u32 = 300;

/// The CPU time that the supervisor, or a thread in one turn, may use after SIGTERM.
const GRACE: Duration = Duration::from_secs(3);

/// The real time that all threads together may use after SIGTERM.
const LONGEST_GRACE: Duration = Duration::from_secs(10);

/// Why the turn of a thread has ended.
pub enum Stop {
    Event(Event),
    /// It waits for so many nanoseconds.
    Rest(i64),
}

#[derive(Default)]
pub struct Watchdog {
    /// The addresses of the tight spin loops of each program, the latest first.
    spin_points: BTreeMap<FileId, Vec<u64>>,
    /// The supervisor's CPU time and the real time when SIGTERM or SIGINT came.
    interrupted_at: Option<(Duration, Duration)>,
    has_metered: bool,
}

impl Watchdog {
    /// Passes on SIGTERM or SIGINT.
    ///
    /// # Errors
    /// Fails if the programs take too long to end after that.
    pub fn check_interrupt(&mut self, world: &mut World) -> Result<(), Error> {
        let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
        let (cpu_time, real_time) = (|| read(ClockId::ProcessCPUTime), || read(ClockId::Monotonic));
        if sys::take_interrupt() {
            self.interrupted_at.get_or_insert_with(|| (cpu_time(), real_time()));
            sys::kill(world.first, None, libc::SIGTERM).doing("passing on a signal")?;
            world.signalled(world.first, None);
        }
        if self
            .interrupted_at
            .is_some_and(|(cpu, real)| cpu_time() > cpu + GRACE || real_time() > real + LONGEST_GRACE)
        {
            Err(Error::Interrupted)
        } else {
            Ok(())
        }
    }

    pub fn spin_points(&self, process: &Process) -> Vec<u64> {
        let points = self.spin_points.get(&process.program).into_iter().flatten();
        points.map(|&address| process.layout.with_gap(address)).collect()
    }

    /// Returns how long a thread waits that has hit one of the [`spin_points`](Watchdog::spin_points), if it does spin.
    pub fn at_spin_point(&self, world: &mut World, tid: Tid, registers: &Registers) -> Option<i64> {
        let state = state_of(tid, registers);
        let since_call = &mut world.thread(tid).since_call;
        if !since_call.states.contains(&state) && Instruction::at(tid, registers.rip) != Instruction::Pause {
            since_call.states.push(state);
            return None;
        }
        since_call.spins += 1;
        Some((MICROSECOND << since_call.spins.min(12)).min(2 * MILLISECOND))
    }

    /// Waits until a thread that has been resumed stops, or has to rest.
    pub fn await_stop(&mut self, world: &mut World, tid: Tid) -> Result<Stop, Error> {
        if world.thread(tid).watch.is_metered {
            return await_metered(world, tid);
        }
        let mut is_ticking_fast =
            world.thread(tid).watch.is_suspect || self.has_metered && may_be_told_to_stop(world, tid);
        let mut patience = if is_ticking_fast { FAST_TICK } else { PATIENCE };
        if is_ticking_fast {
            sys::start_ticks(FAST_TICK).doing(WATCHING)?;
        }
        let (mut asleep_since, mut began) = (None, None);
        let stop = loop {
            match world.next_event_or_tick(tid, &mut asleep_since)? {
                Some(Event::Signal(libc::SIGSTOP)) if take_stray_stop(world, tid) => resume(tid)?,
                Some(event) => break Stop::Event(event),
                None => {
                    if !std::mem::replace(&mut is_ticking_fast, true) {
                        sys::start_ticks(FAST_TICK).doing(WATCHING)?;
                    }
                    if let Some(stop) = self.tick(world, tid, &mut began, &mut patience)? {
                        break stop;
                    }
                }
            }
        };
        if is_ticking_fast {
            sys::start_ticks(TICK).doing(WATCHING)?;
        }
        Ok(stop)
    }

    /// `began` is the thread's CPU time at the first tick since it was resumed.
    fn tick(
        &mut self,
        world: &mut World,
        tid: Tid,
        began: &mut Option<Duration>,
        patience: &mut Duration,
    ) -> Result<Option<Stop>, Error> {
        let Some(Stat { state: 'R', cpu_time, .. }) = Stat::read(tid) else { return Ok(None) };
        let computed = cpu_time.saturating_sub(*began.get_or_insert(cpu_time));
        if computed > GRACE && (self.interrupted_at.is_some() || sys::take_interrupt()) {
            return Err(Error::Interrupted);
        }
        let divisor = if self.has_metered && world.is_on_node(tid) { LATER_LIMIT_DIVISOR } else { 1 };
        let has_overrun = has_overrun(world, tid, cpu_time, world.spin_limit / divisor);
        let loops_at_its_end = world.is_on_node(tid)
            && world.process_of(tid).is_asked_to_end
            && computed > world.spin_limit / LATER_LIMIT_DIVISOR;
        let is_busy = computed >= MIN_CPU_TIME / divisor && may_be_told_to_stop(world, tid);
        if computed < *patience && !has_overrun && !is_busy && !loops_at_its_end {
            return Ok(None);
        }
        *patience = (*patience * 4).max(computed * 2);
        if let Some(event) = interrupt(world, tid)? {
            return Ok(Some(Stop::Event(event)));
        }
        if let Some(stop) = self.examine(world, tid)? {
            return Ok(Some(stop));
        }
        if loops_at_its_end {
            let process = world.thread(tid).process;
            world.set_stopped(process, true, tid);
            world.missing.insert("long computations after SIGTERM: the process was stopped".to_owned());
            return Ok(Some(Stop::Rest(MILLISECOND)));
        }
        if is_busy && let Some(event) = note_busy_loop(world, tid)? {
            return Ok(Some(Stop::Event(event)));
        }
        if has_overrun || is_busy {
            self.has_metered = true;
            world.thread(tid).watch.is_metered = true;
            world
                .missing
                .insert("an exact measure of long computations, so the run may not replay".to_owned());
            return Ok(Some(Stop::Rest(MILLISECOND)));
        }
        resume(tid).map(|()| None)
    }

    /// Steps a stopped thread. Returns `None` if it neither spins nor stops by itself.
    fn examine(&mut self, world: &mut World, tid: Tid) -> Result<Option<Stop>, Error> {
        let mut walk = Walk { tid, registers: sys::registers(tid).doing(WATCHING)?, event: None };
        let Some(is_tight) = walk.go_to_spin(world)? else { return Ok(walk.event.map(Stop::Event)) };
        if is_tight {
            let points = self.spin_points.entry(world.process_of(tid).program).or_default();
            let address = world.process_of(tid).layout.without_gap(walk.registers.rip);
            points.retain(|other| *other != address);
            points.insert(0, address);
            points.truncate(MOST_SPIN_POINTS);
        }
        let thread = world.thread(tid);
        thread.watch.start = None;
        thread.watch.spins += 1;
        thread.watch.is_suspect |= !is_tight;
        thread.since_call.spins += 1;
        thread.since_call.spin_hits = 0;
        let least_ns = if is_tight { MICROSECOND } else { MILLISECOND };
        Ok(Some(Stop::Rest((least_ns << thread.since_call.spins.min(10)).min(SECOND))))
    }
}

/// Returns whether the run looks for busy loops, and another thread of the process would run if this one rested.
fn may_be_told_to_stop(world: &World, tid: Tid) -> bool {
    let will_run = |thread: &Thread| match &thread.state {
        State::Runnable | State::Held(_) => true,
        State::Blocked(wait) => wait.deadline.is_some(),
        State::Vforked(_) | State::Exited => false,
    };
    world.busy_loops.is_searching()
        && world.is_slow_from_the_start
        && world.is_on_node(tid)
        && world
            .threads_of(world.threads[&tid].process)
            .iter()
            .any(|other| *other != tid && will_run(&world.threads[other]))
}

/// Steps a stopped thread, and notes the instructions that it repeats. Returns its next event, if it reaches that.
fn note_busy_loop(world: &mut World, tid: Tid) -> Result<Option<Event>, Error> {
    let Process { layout, account, .. } = *world.process_of(tid);
    let mut walk = Walk { tid, registers: sys::registers(tid).doing(WATCHING)?, event: None };
    let mut counts: BTreeMap<u64, u32> = BTreeMap::new();
    for _ in 0..LONGEST_CYCLE {
        *counts.entry(layout.without_gap(walk.registers.rip)).or_default() += 1;
        if walk.step(world)?.is_none() {
            break;
        }
    }
    if counts.values().any(|&count| count > 1) {
        counts.retain(|_, count| *count > 1);
    }
    world.busy_loops.note_loop(&world.costs[account].0, &Vec::from_iter(counts.into_keys()));
    Ok(walk.event)
}

/// Counts a round of a thread that has hit the breakpoint of a busy loop. Returns `None` if it can go on.
pub fn at_busy_loop(world: &mut World, tid: Tid, registers: Registers) -> Result<Option<Stop>, Error> {
    let thread = world.thread(tid);
    thread.since_call.rounds += 1;
    if !thread.since_call.rounds.is_multiple_of(ROUNDS_PER_REST) {
        return Ok(None);
    }
    // At a fixed place, it might always rest with a lock that the others need.
    let (steps, breakpoints) =
        (thread.random.beside(0).random_range(0..LONGEST_TIGHT_CYCLE), thread.breakpoints);
    let mut walk = Walk { tid, registers, event: None };
    for _ in 0..steps {
        if walk.step(world)?.is_none() || breakpoints.contains(&walk.registers.rip) {
            break;
        }
    }
    let account = world.process_of(tid).account;
    Ok(Some(walk.event.map_or_else(|| Stop::Rest(world.busy_loops.rest(account, world.now_ns)), Stop::Event)))
}

fn resume(tid: Tid) -> Result<(), Error> {
    sys::resume(tid, Until::Event, 0).doing(WATCHING)
}

fn take_stray_stop(world: &mut World, tid: Tid) -> bool {
    std::mem::take(&mut world.thread(tid).watch.has_stray_stop) && !world.page.has_hold()
}

fn has_overrun(world: &mut World, tid: Tid, cpu_time: Duration, limit: Duration) -> bool {
    let now_ns = world.now_ns;
    let start = &mut world.thread(tid).watch.start;
    start.take_if(|(since_ns, _)| Duration::from_nanos(now_ns.abs_diff(*since_ns)) > limit / OVERRUN_RATIO);
    let (_, at_start) = *start.get_or_insert((now_ns, cpu_time));
    cpu_time.saturating_sub(at_start) >= limit
}

/// Like [`Watchdog::await_stop`], for a metered thread.
fn await_metered(world: &mut World, tid: Tid) -> Result<Stop, Error> {
    // No other thread of the process runs. The time is unknown only if the process has ended.
    let process = world.thread(tid).process;
    let cpu_time = || sys::cpu_time(process).unwrap_or_default();
    let began = cpu_time();
    let mut asleep_since = None;
    sys::start_ticks(METERED_TICK).doing(WATCHING)?;
    let stop = loop {
        match world.next_event_or_tick(tid, &mut asleep_since)? {
            Some(Event::Signal(libc::SIGSTOP)) if take_stray_stop(world, tid) => resume(tid)?,
            Some(event) => break Stop::Event(event),
            None if cpu_time() < began + METERED_TICK / 2 => {}
            None => {
                let mut rest = cpu_time().saturating_sub(began);
                let account = world.process_of(tid).account;
                if !world.busy_loops.measure(&world.costs[account].0, rest) {
                    rest *= METERED_SLOWNESS;
                }
                break interrupt(world, tid)?.map_or(Stop::Rest(rest.as_nanos() as i64), Stop::Event);
            }
        }
    };
    sys::start_ticks(TICK).doing(WATCHING).map(|()| stop)
}

/// Stops a running thread. Returns its next event, if it has reached that first.
fn interrupt(world: &mut World, tid: Tid) -> Result<Option<Event>, Error> {
    // This fails if the thread has just ended.
    let _ = sys::kill(world.thread(tid).process, Some(tid), libc::SIGSTOP);
    let event = world.next_event(tid)?;
    match event {
        Event::Signal(libc::SIGSTOP) if !world.page.has_hold() => return Ok(None),
        Event::Signal(libc::SIGSTOP) | Event::Ended(_) => {}
        // The pending signal would interrupt the call.
        Event::Call => world.enter_again(tid, sys::registers(tid).doing(WATCHING)?)?,
        Event::Boundary | Event::Spawned { .. } | Event::Executed | Event::Signal(_) => {
            world.thread(tid).watch.has_stray_stop = true;
        }
    }
    Ok(Some(event))
}

/// Returns a hash of the general registers.
fn position_of(registers: &Registers) -> u64 {
    const TRAP_AND_RESUME_FLAGS: u64 = 1 << 8 | 1 << 16;
    let plain = Registers { eflags: registers.eflags & !TRAP_AND_RESUME_FLAGS, orig_rax: 0, ..*registers };
    xxhash_rust::xxh3::xxh3_64(plain.as_bytes())
}

/// Returns a hash of all places in which a loop usually counts: the registers, and the top of the stack with its red zone.
fn state_of(tid: Tid, registers: &Registers) -> u64 {
    let mut hash = Xxh3::with_seed(position_of(registers));
    sys::vector_registers(tid).iter().flatten().for_each(|word| hash.update(&word.to_le_bytes()));
    let mut stack = [0; 1024];
    let count = sys::read_memory(tid, registers.rsp.wrapping_sub(128), &mut stack).unwrap_or(0);
    hash.update(&stack[..count]);
    hash.digest()
}

/// A thread that is being stepped.
struct Walk {
    tid: Tid,
    registers: Registers,
    /// The event that has ended the walk.
    event: Option<Event>,
}

impl Walk {
    /// Returns the instruction that was executed, or `None` if the walk cannot go on.
    fn step(&mut self, world: &mut World) -> Result<Option<Instruction>, Error> {
        let instruction = Instruction::at(self.tid, self.registers.rip);
        if !instruction.can_be_stepped() {
            return Ok(None);
        }
        match step(world, self.tid, self.registers.rip)? {
            Stepped::To(registers) => self.registers = registers,
            Stepped::Stopped(event) => self.event = Some(event),
        }
        Ok(self.event.is_none().then_some(instruction))
    }

    /// Steps until `is_there`, and returns whether it got there.
    fn go_to(&mut self, world: &mut World, is_there: impl Fn(&Registers) -> bool) -> Result<bool, Error> {
        for _ in 0..LONGEST_CYCLE {
            if self.step(world)?.is_none() {
                break;
            }
            if is_there(&self.registers) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// If the thread spins, steps it to the fixed point of its loop, and returns whether the loop is tight: no other code shares it.
    fn go_to_spin(&mut self, world: &mut World) -> Result<Option<bool>, Error> {
        let first = position_of(&self.registers);
        let mut path = Vec::new();
        while path.len() < LONGEST_CYCLE && (path.is_empty() || position_of(&self.registers) != first) {
            let place = (self.registers.rip, position_of(&self.registers));
            let Some(instruction) = self.step(world)? else { return Ok(None) };
            path.push((place, instruction));
        }
        let pauses =
            Vec::from_iter(path.iter().filter(|(_, it)| *it == Instruction::Pause).map(|((at, _), _)| *at));
        if let Some(&pause) = pauses.iter().min()
            && pauses.len() * LONGEST_TIGHT_CYCLE >= path.len()
        {
            return Ok(self.go_to(world, |registers| registers.rip == pause)?.then_some(true));
        }
        if path.len() == LONGEST_CYCLE {
            return Ok(None);
        }
        // A loop that counts in memory, or draws random numbers, has other registers somewhere in its next round.
        for ((_, position), _) in &path {
            if position_of(&self.registers) != *position || self.step(world)?.is_none() {
                return Ok(None);
            }
        }
        // A loop may poll under a lock, which another thread needs. Before one of its atomic instructions it does not hold that.
        path.sort_by_key(|(place, instruction)| (*instruction != Instruction::Atomic, *place));
        let atomics = path.iter().filter(|(_, it)| *it == Instruction::Atomic).count();
        let ((_, fixed), _) = path[world.thread(self.tid).watch.spins % atomics.max(1)];
        let is_fixed = |registers: &Registers| position_of(registers) == fixed;
        if !self.go_to(world, is_fixed)? {
            return Ok(None);
        }
        let state = state_of(self.tid, &self.registers);
        let is_same = self.go_to(world, is_fixed)? && state_of(self.tid, &self.registers) == state;
        let is_tight = atomics <= 1
            && path.len() <= LONGEST_TIGHT_CYCLE
            && path.iter().all(|(_, it)| *it != Instruction::FarTransfer);
        Ok(is_same.then_some(is_tight))
    }
}
