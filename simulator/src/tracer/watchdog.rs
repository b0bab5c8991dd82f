//! [`Watchdog`]: preempts a thread that runs for long without a system call.
//!
//! The watchdog is driven by a real timer, so the execution must not depend on when it fires. It
//! single-steps the thread and looks for a *spin*: a cycle that returns to the same state, or a
//! loop with a `pause`. No other thread runs, so a spin would never end. The thread is stepped to a
//! canonical instruction of the cycle, and stalls there. A tight loop also gets a breakpoint, so
//! that the next spin in it is detected without the timer. If there is no spin, the thread
//! continues unaffected.
//!
//! A thread that exceeds the [limit](crate::Config::spin_limit) without spinning is time-sliced
//! from then on: it is preempted wherever it is, and stalls in proportion to the CPU time that it
//! has used. That may not replay, and is reported as [missing](crate::Summary::missing). A
//! standalone command is time-sliced much sooner, to find its [busy loops](super::busy_loops).
//!
//! Many programs have a thread that loops during shutdown, which goes unnoticed because another
//! thread soon exits. Such a process is stopped as a whole until it is killed, so that it does not
//! matter where the thread was.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use labrys_sort::SharedSort as _;
use rand::RngExt as _;
use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::Xxh3;

use super::busy_loops::{ITERATIONS_PER_STALL, MIN_CPU_TIME};
use super::clock::{MICROSECOND, MILLISECOND, SECOND};
use super::instruction::{Instruction, Stepped, step};
use super::sys::{self, Event, FileId, Plain, Registers, Tid, Until};
use super::world::{Process, Stat, State, Thread, World};
use crate::Error;
use crate::error::Doing;

const WATCHING: &str = "watching a thread";

/// The normal period of the watchdog's timer. It is long because each tick interrupts the
/// supervisor's own system calls.
pub const TICK: Duration = Duration::from_secs(1);
/// The period while a thread computes. It equals the resolution of CPU times in `/proc`.
const FAST_TICK: Duration = Duration::from_millis(10);

/// The real time slice of a time-sliced thread. It trades the latency of the other threads against
/// the cost of preemptions.
const TIME_SLICE: Duration = Duration::from_millis(1);
/// The virtual time charged for each unit of CPU time, as on a machine that is this many times
/// slower. A higher factor would finish the run sooner, but trigger more of the program's timeouts.
const TIME_SLICED_SLOWDOWN: u32 = 4;

/// Divides the limit for nodes once any thread is time-sliced: the run no longer replays, so a long
/// wait gains nothing. It also applies to a process that has received SIGTERM.
const LATER_LIMIT_DIVISOR: u32 = 10;

/// The CPU time before a thread is first checked for a spin, unless it has spun before. It is of
/// the order of a check's own cost, so that checks do not dominate real computations.
const FIRST_SPIN_CHECK: Duration = Duration::from_millis(200);

/// The length of the longest detectable cycle, in instructions. At up to 50 µs for a single step, a
/// search costs up to 150 ms.
const MAX_CYCLE: usize = 3_000;
/// The length of the longest cycle that gets a breakpoint. A longer one is more likely to include
/// code that also runs outside the spin, where each hit would waste a stop.
const MAX_TIGHT_CYCLE: usize = 64;

/// The maximum number of spin loops with a breakpoint in a program. It leaves one of the four
/// hardware breakpoints for stalls.
const MAX_SPIN_POINTS: usize = 3;

/// The number of `pause` instructions that count as a spin although no state has repeated. A
/// backoff pauses many times between two looks at its condition, and the timer may have interrupted
/// any of them, so the rest of them must take no virtual time. Most have at most 64, and one above
/// the limit may not replay. A higher limit would cost more stops for each stall.
const MAX_PAUSES: usize = 128;

/// A thread exceeds the limit only if its CPU time grows this many times faster than virtual time.
/// A lower ratio would speed up CPU-heavy runs, but make more of them nondeterministic.
const OVERRUN_RATIO: u32 = 300;

/// The CPU time that the supervisor, or a thread in one turn, may use after the run is interrupted.
/// It trades an orderly shutdown against a prompt response to Ctrl-C.
const GRACE: Duration = Duration::from_secs(3);

/// The limit on that shutdown in real time. It is longer than [`GRACE`], to allow for a loaded
/// host.
const MAX_GRACE: Duration = Duration::from_secs(10);

/// Why the turn of a thread has ended.
pub enum Stop {
    Event(Event),
    /// It stalls for this many nanoseconds.
    Stall(i64),
}

#[derive(Default)]
pub struct Watchdog {
    /// The addresses of the tight spin loops of each program, the latest first.
    spin_points: FxHashMap<FileId, Vec<u64>>,
    /// The supervisor's CPU time and the real time when SIGTERM or SIGINT came.
    interrupted_at: Option<(Duration, Instant)>,
    has_time_sliced: bool,
}

impl Watchdog {
    /// Passes on SIGTERM or SIGINT.
    ///
    /// # Errors
    /// Fails if the programs take too long to end after that.
    pub fn check_interrupt(&mut self, world: &mut World) -> Result<(), Error> {
        let cpu_time = || sys::cpu_time(0).unwrap_or_default();
        if sys::take_interrupt() {
            self.interrupted_at.get_or_insert_with(|| (cpu_time(), Instant::now()));
            sys::kill(world.first, None, libc::SIGTERM).doing("passing on a signal")?;
            world.signalled(world.first, None);
        }
        if self
            .interrupted_at
            .is_some_and(|(cpu, real)| cpu_time() > cpu + GRACE || real.elapsed() > MAX_GRACE)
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

    /// Handles a hit of one of the [`spin_points`](Watchdog::spin_points). If the thread is
    /// spinning, returns the length of its stall, which backs off exponentially.
    pub fn at_spin_point(&self, world: &mut World, tid: Tid, registers: &Registers) -> Option<i64> {
        let state = state_of(tid, registers);
        let is_pause = Instruction::at(tid, registers.rip) == Instruction::Pause;
        let since_call = &mut world.thread(tid).since_call;
        let is_spinning =
            since_call.states.contains(&state) || is_pause && since_call.states.len() >= MAX_PAUSES;
        if !is_spinning {
            since_call.states.push(state);
            since_call.spin_hits += u32::from(!is_pause);
            return None;
        }
        since_call.note_spin();
        Some((MICROSECOND << since_call.spins.min(12)).min(2 * MILLISECOND))
    }

    /// Waits until a resumed thread stops, or has to stall.
    pub fn await_stop(&mut self, world: &mut World, tid: Tid) -> Result<Stop, Error> {
        if world.thread(tid).watch.is_time_sliced {
            return await_time_sliced(world, tid);
        }
        let mut is_ticking_fast = world.thread(tid).watch.is_suspect
            || self.has_time_sliced && may_be_told_to_stop(world, tid);
        let mut check_after = if is_ticking_fast { FAST_TICK } else { FIRST_SPIN_CHECK };
        if is_ticking_fast {
            sys::start_ticks(FAST_TICK).doing(WATCHING)?;
        }
        let mut asleep_since = None;
        let mut began = None;
        let stop = loop {
            match world.next_event_or_tick(tid, &mut asleep_since)? {
                Some(Event::Signal(libc::SIGSTOP)) if take_stray_stop(world, tid) => resume(tid)?,
                Some(event) => break Stop::Event(event),
                None => {
                    if !std::mem::replace(&mut is_ticking_fast, true) {
                        sys::start_ticks(FAST_TICK).doing(WATCHING)?;
                    }
                    if let Some(stop) = self.tick(world, tid, &mut began, &mut check_after)? {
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

    /// Handles a timer tick while a thread runs. Returns `None` if it keeps running. `began` is its
    /// CPU time at the first tick since it was resumed, and `check_after` the CPU time from then
    /// until the next check for a spin.
    fn tick(
        &mut self,
        world: &mut World,
        tid: Tid,
        began: &mut Option<Duration>,
        check_after: &mut Duration,
    ) -> Result<Option<Stop>, Error> {
        let Some(Stat { state: 'R', cpu_time, .. }) = Stat::read(tid) else { return Ok(None) };
        let computed = cpu_time.saturating_sub(*began.get_or_insert(cpu_time));
        if computed > GRACE && (self.interrupted_at.is_some() || sys::take_interrupt()) {
            return Err(Error::Interrupted);
        }
        let divisor =
            if self.has_time_sliced && world.is_on_node(tid) { LATER_LIMIT_DIVISOR } else { 1 };
        let has_overrun = has_overrun(world, tid, cpu_time, world.spin_limit / divisor);
        let loops_at_its_end = world.is_on_node(tid)
            && world.process_of(tid).has_received_sigterm
            && computed > world.spin_limit / LATER_LIMIT_DIVISOR;
        let is_busy = computed >= MIN_CPU_TIME / divisor && may_be_told_to_stop(world, tid);
        if computed < *check_after && !has_overrun && !is_busy && !loops_at_its_end {
            return Ok(None);
        }
        *check_after = (*check_after * 4).max(computed * 2);
        if let Some(event) = interrupt(world, tid)? {
            return Ok(Some(Stop::Event(event)));
        }
        if let Some(stop) = self.check_for_spin(world, tid)? {
            return Ok(Some(stop));
        }
        if loops_at_its_end {
            let process = world.thread(tid).process;
            world.set_stopped(process, true, tid);
            world
                .missing
                .insert("long computations after SIGTERM: the process was stopped".to_owned());
            return Ok(Some(Stop::Stall(MILLISECOND)));
        }
        if is_busy && let Some(event) = note_busy_loop(world, tid)? {
            return Ok(Some(Stop::Event(event)));
        }
        if has_overrun || is_busy {
            self.has_time_sliced = true;
            world.thread(tid).watch.is_time_sliced = true;
            world.missing.insert(
                "an exact measure of long computations, so the run may not replay".to_owned(),
            );
            return Ok(Some(Stop::Stall(MILLISECOND)));
        }
        resume(tid).map(|()| None)
    }

    /// Single-steps a stopped thread to check for a spin. Returns `None` if it neither spins nor
    /// stops by itself.
    fn check_for_spin(&mut self, world: &mut World, tid: Tid) -> Result<Option<Stop>, Error> {
        let mut stepper =
            Stepper { tid, registers: sys::registers(tid).doing(WATCHING)?, event: None };
        let Some(is_tight) = stepper.go_to_spin(world)? else {
            return Ok(stepper.event.map(Stop::Event));
        };
        if is_tight {
            let points = self.spin_points.entry(world.process_of(tid).program).or_default();
            let address = world.process_of(tid).layout.without_gap(stepper.registers.rip);
            points.retain(|other| *other != address);
            points.insert(0, address);
            points.truncate(MAX_SPIN_POINTS);
        }
        let thread = world.thread(tid);
        thread.watch.start = None;
        thread.watch.spins += 1;
        thread.watch.is_suspect |= !is_tight;
        thread.since_call.note_spin();
        let least_ns = if is_tight { MICROSECOND } else { MILLISECOND };
        Ok(Some(Stop::Stall((least_ns << thread.since_call.spins.min(10)).min(SECOND))))
    }
}

/// Returns whether the run looks for busy loops, and another thread of the process would run if
/// this one stalled.
fn may_be_told_to_stop(world: &World, tid: Tid) -> bool {
    let will_run = |thread: &Thread| match &thread.state {
        State::Runnable | State::Held(_) => true,
        State::Blocked(wait) => wait.deadline.is_some(),
        State::Vforked(_) | State::Exited => false,
    };
    world.busy_loops.is_searching()
        && world.is_standalone_command
        && world.is_on_node(tid)
        && world
            .threads_of(world.threads[&tid].process)
            .iter()
            .any(|other| *other != tid && will_run(&world.threads[other]))
}

/// Steps a stopped thread, and notes the instructions that it repeats. Returns its next event, if
/// it reaches that.
fn note_busy_loop(world: &mut World, tid: Tid) -> Result<Option<Event>, Error> {
    let Process { layout, cost_index, .. } = *world.process_of(tid);
    let mut stepper = Stepper { tid, registers: sys::registers(tid).doing(WATCHING)?, event: None };
    let mut counts: BTreeMap<u64, u32> = BTreeMap::new();
    for _ in 0..MAX_CYCLE {
        *counts.entry(layout.without_gap(stepper.registers.rip)).or_default() += 1;
        if stepper.step(world)?.is_none() {
            break;
        }
    }
    if counts.values().any(|&count| count > 1) {
        counts.retain(|_, count| *count > 1);
    }
    world.busy_loops.note_loop(&world.costs[cost_index].0, &counts.into_keys().collect::<Vec<_>>());
    Ok(stepper.event)
}

/// Counts an iteration of a busy loop whose breakpoint a thread has hit. Returns `None` if the
/// thread can continue.
pub fn at_busy_loop(
    world: &mut World,
    tid: Tid,
    registers: Registers,
) -> Result<Option<Stop>, Error> {
    let thread = world.thread(tid);
    thread.since_call.iterations += 1;
    if !thread.since_call.iterations.is_multiple_of(ITERATIONS_PER_STALL) {
        return Ok(None);
    }
    // Step a random distance first. At a fixed address, the thread might always stall while holding
    // a lock that the others need.
    let steps = thread.random.independent(0).random_range(0..MAX_TIGHT_CYCLE);
    let breakpoints = thread.breakpoints;
    let mut stepper = Stepper { tid, registers, event: None };
    for _ in 0..steps {
        if stepper.step(world)?.is_none() || breakpoints.contains(&stepper.registers.rip) {
            break;
        }
    }
    let cost_index = world.process_of(tid).cost_index;
    Ok(Some(stepper.event.map_or_else(
        || Stop::Stall(world.busy_loops.stall(cost_index, world.now_ns)),
        Stop::Event,
    )))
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
    start.take_if(|(since_ns, _)| {
        Duration::from_nanos(now_ns.abs_diff(*since_ns)) > limit / OVERRUN_RATIO
    });
    let (_, at_start) = *start.get_or_insert((now_ns, cpu_time));
    cpu_time.saturating_sub(at_start) >= limit
}

/// Like [`Watchdog::await_stop`], for a time-sliced thread.
fn await_time_sliced(world: &mut World, tid: Tid) -> Result<Stop, Error> {
    // No other thread of the process runs. The time is unknown only if the process has ended.
    let process = world.thread(tid).process;
    let cpu_time = || sys::cpu_time(process).unwrap_or_default();
    let began = cpu_time();
    let mut asleep_since = None;
    sys::start_ticks(TIME_SLICE).doing(WATCHING)?;
    let stop = loop {
        match world.next_event_or_tick(tid, &mut asleep_since)? {
            Some(Event::Signal(libc::SIGSTOP)) if take_stray_stop(world, tid) => resume(tid)?,
            Some(event) => break Stop::Event(event),
            None if cpu_time() < began + TIME_SLICE / 2 => {}
            None => {
                let mut stall = cpu_time().saturating_sub(began);
                let cost_index = world.process_of(tid).cost_index;
                if !world.busy_loops.measure(&world.costs[cost_index].0, stall) {
                    stall *= TIME_SLICED_SLOWDOWN;
                }
                break interrupt(world, tid)?
                    .map_or(Stop::Stall(stall.as_nanos() as i64), Stop::Event);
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
    let plain =
        Registers { eflags: registers.eflags & !TRAP_AND_RESUME_FLAGS, orig_rax: 0, ..*registers };
    xxhash_rust::xxh3::xxh3_64(plain.as_bytes())
}

/// Returns a hash of the state that usually holds a loop counter: the registers, and the top of the
/// stack with its red zone.
fn state_of(tid: Tid, registers: &Registers) -> u64 {
    let mut hash = Xxh3::with_seed(position_of(registers));
    sys::vector_registers(tid).iter().flatten().for_each(|word| hash.update(&word.to_le_bytes()));
    let mut stack = [0; 1024];
    let count = sys::read_memory(tid, registers.rsp.wrapping_sub(128), &mut stack).unwrap_or(0);
    hash.update(&stack[..count]);
    hash.digest()
}

/// A thread that is being stepped.
struct Stepper {
    tid: Tid,
    registers: Registers,
    /// The ptrace event that interrupted the stepping, if any.
    event: Option<Event>,
}

impl Stepper {
    /// Executes one instruction and returns it, or `None` if stepping cannot continue.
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
    fn go_to(
        &mut self,
        world: &mut World,
        is_there: impl Fn(&Registers) -> bool,
    ) -> Result<bool, Error> {
        for _ in 0..MAX_CYCLE {
            if self.step(world)?.is_none() {
                break;
            }
            if is_there(&self.registers) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// If the thread spins, steps it to a canonical instruction of its loop. Returns whether the
    /// loop is tight (short, without calls, and with at most one atomic instruction), or `None` if
    /// it does not spin.
    fn go_to_spin(&mut self, world: &mut World) -> Result<Option<bool>, Error> {
        let first = position_of(&self.registers);
        let mut path = Vec::new();
        while path.len() < MAX_CYCLE && (path.is_empty() || position_of(&self.registers) != first) {
            let place = (self.registers.rip, position_of(&self.registers));
            let Some(instruction) = self.step(world)? else { return Ok(None) };
            path.push((place, instruction));
        }
        let pauses: Vec<_> = path
            .iter()
            .filter(|(_, instruction)| *instruction == Instruction::Pause)
            .map(|((at, _), _)| *at)
            .collect();
        if let Some(&pause) = pauses.iter().min()
            && pauses.len() * MAX_TIGHT_CYCLE >= path.len()
        {
            return Ok(self.go_to(world, |registers| registers.rip == pause)?.then_some(true));
        }
        if path.len() == MAX_CYCLE {
            return Ok(None);
        }
        // Verify a second iteration. If the loop counts in memory or draws random numbers, the
        // registers differ somewhere in it.
        for ((_, position), _) in &path {
            if position_of(&self.registers) != *position || self.step(world)?.is_none() {
                return Ok(None);
            }
        }
        // A loop may poll under a lock that another thread needs, as MongoDB does during shutdown.
        // The lock is free before one of the loop's atomic instructions, so try each in turn.
        path.shared_sort_by_key(|(place, instruction)| {
            (*instruction != Instruction::Atomic, *place)
        });
        let atomics =
            path.iter().filter(|(_, instruction)| *instruction == Instruction::Atomic).count();
        let ((_, fixed), _) = path[world.thread(self.tid).watch.spins % atomics.max(1)];
        let is_fixed = |registers: &Registers| position_of(registers) == fixed;
        if !self.go_to(world, is_fixed)? {
            return Ok(None);
        }
        let state = state_of(self.tid, &self.registers);
        let is_same = self.go_to(world, is_fixed)? && state_of(self.tid, &self.registers) == state;
        let is_tight = atomics <= 1
            && path.len() <= MAX_TIGHT_CYCLE
            && path.iter().all(|(_, instruction)| *instruction != Instruction::FarTransfer);
        Ok(is_same.then_some(is_tight))
    }
}
