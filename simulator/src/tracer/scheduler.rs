//! The main loop: choose a thread, run it until it blocks or is preempted, and let time jump when
//! no thread can run.
//!
//! A *turn* is one such run of a thread. A *stop* is a ptrace stop, at which the supervisor regains
//! control.

use std::fs::File;
use std::os::fd::AsFd;
use std::time::{Instant, SystemTime};

use rand::RngExt as _;
use rustix::event::PollFd;
use rustix::io::retry_on_intr;

use super::busy_loops::MAX_LOOPS;
use super::calls::{self, Files};
use super::clock::{ClockKind, Deadline, MICROSECOND, SECOND};
use super::deadlock;
use super::exec::{self, Trapped};
use super::instruction::{Stepped, step};
use super::mirror::Mirror;
use super::preemption;
use super::race_points::{HitAction, RacePoints};
use super::sandbox::first_command;
use super::slow_points::{Decision, SlowPoints};
use super::stacks::Stacks;
use super::sys::{self, Breakpoints, ClockPage, Event, Registers, Tid, Until};
use super::vdso;
use super::watchdog::{self, Stop, Watchdog};
use super::world::{
    CallClass, Pending, Preemption, Process, SinceCall, State, Wait, World, before_call,
};
use crate::device::Notice;
use crate::error::Doing;
use crate::{CLOCK_FILE, Config, Error, Summary, trace};

/// The virtual time from one [visible call](CallClass::Visible) to the next, unless the thread
/// reads clocks very often. It is of the order of a real system call. Time advances in multiples of
/// it, so that one more clock read, as for a log line, changes nothing.
const STOP_NS: i64 = MICROSECOND;

/// The number of stops that take no virtual time between two blocking calls. Further ones are
/// scheduling points, since the thread may be in a loop that only another can end. A lower limit
/// would end such loops sooner, but let long searches for files affect the schedule.
const MAX_FREE_STOPS: u32 = 50_000;
/// The weight of a log line against that limit, so that a loop yields after writing 1,000 lines.
const STOPS_PER_LOG_LINE: u32 = 50;

/// While the threads are never all blocked, a stop takes another [`STOP_NS`] longer after each this
/// many stops. An endless loop thus speeds up time until other threads' timeouts expire. A lower
/// value would get there with less CPU time, but also slow down ordinary bursts of work.
const STOPS_PER_SLOWDOWN: i64 = 10_000;

/// The number of hits after which a thread's hardware breakpoints are disabled until its next
/// system call. It bounds the stops that a breakpoint in a hot loop costs. The [`Watchdog`] has a
/// limit of its own for hits of a `pause`.
const MAX_HITS_PER_CALL: u32 = 32;

/// If no thread runs for this long and only network timers remain, the run is deadlocked: keepalive
/// probes alone would go on for ever. A day is well beyond TCP's default timeouts.
const MAX_SILENCE_NS: i64 = 86_400 * SECOND;

/// How far a thread can advance time through the vDSO before it must make a real system call. A
/// read takes 50 ns, so a loop that polls the clock stops once in 1,000 reads.
const SLICE_NS: i64 = 50 * MICROSECOND;

/// Replaces [`SLICE_NS`] for a node after SIGTERM. Some programs, such as MinIO, poll the clock
/// until another thread exits, which would take long to simulate.
const SHUTDOWN_SLICE_NS: i64 = 2 * MICROSECOND;
/// The virtual time charged for using up that shorter slice, so that time passes 250 times faster
/// in such a loop.
const SHUTDOWN_SLICE_COST_NS: i64 = 500 * MICROSECOND;

/// A thread is preempted at a visible call with probability 1/n. This trades fine interleavings
/// against long uninterrupted sequences of calls; a race can need either.
const PREEMPT_ONE_IN: u32 = 16;

/// A preemption becomes a stall with probability 1/n, as on a busy machine. Computing takes almost
/// no virtual time, so a message would otherwise never overtake a thread. These stalls are rare
/// because they slow down every program; nodes get more frequent ones from [`SlowPoints`].
const STALL_ONE_IN: u32 = 64;
/// Such a stall lasts 2ⁿ µs, for n from 5 up to this. That is 32 µs to 8 ms, which spans the
/// default latencies of links and syncs.
const STALL_BITS: u32 = 13;

/// Blocked threads are polled after a turn with probability 1/n, and whenever no thread is ready.
/// This trades prompt wake-ups against the cost of polling every descriptor.
const POLL_ONE_IN: u32 = 4;

const TRACING: &str = "tracing a thread";

struct Scheduler {
    world: World,
    files: Files,
    slow_points: SlowPoints,
    watchdog: Watchdog,
    stacks: Stacks,
    /// The number of stops since all threads last waited for something.
    busy_stops: i64,
    /// The true time at which the last stall ends. A thread that stalls counts as busy.
    stalled_until_ns: i64,
    /// The true time of the last turn.
    last_turn_ns: i64,
    /// How far the running thread has advanced its clock through the vDSO since the last
    /// [`Scheduler::pass_time`].
    read_ns: i64,
    /// The true time that corresponds to its last clock read.
    reached_ns: i64,
}

/// Starts the program and runs it to its end. The calling process must be PID 1 of the sandbox,
/// whose set-up began at `started`. `await_inspection` is called if the run stops for an
/// inspection.
pub fn supervise(
    config: &Config,
    trace: File,
    started: SystemTime,
    mirror: Mirror,
    await_inspection: &dyn Fn() -> std::io::Result<()>,
) -> Result<Summary, Error> {
    std::fs::write(CLOCK_FILE, [0; vdso::PAGE_BYTES as usize]).doing("creating the clock page")?;
    let clock =
        File::options().read(true).write(true).open(CLOCK_FILE).doing("opening the clock page")?;
    let page = ClockPage::map(&clock).doing("mapping the clock page")?;
    vary_process_ids(config);
    let first = first_command(config)
        .and_then(|mut command| sys::spawn_traced(&mut command, calls::filter()))
        .doing(&format!("starting {}", config.program.display()))?;
    sys::start_ticks(watchdog::TICK).doing("starting the watchdog")?;
    let mut world = World::new(config, first, page, trace::Writer::new(trace), mirror)?;
    sys::follow(first).doing(TRACING)?;
    exec::prepare(&mut world, first)?;
    let mut scheduler = Scheduler {
        world,
        files: Files::new(started, config),
        slow_points: SlowPoints::new(config),
        watchdog: Watchdog::default(),
        stacks: Stacks::default(),
        busy_stops: 0,
        stalled_until_ns: 0,
        last_turn_ns: 0,
        read_ns: 0,
        reached_ns: 0,
    };
    let exit_code = scheduler.run(await_inspection);
    let Scheduler { mut world, slow_points, .. } = scheduler;
    world.devices.stop();
    let digest = world.trace.finish().doing("writing the trace")?;
    let kernel = rustix::system::uname().release().to_string_lossy().into_owned();
    Ok(Summary {
        exit_code: exit_code?,
        digest,
        stalls: slow_points.stalls,
        busy_loops: world.busy_loops.into_found(),
        machine: [
            ("the kernel".to_owned(), kernel),
            ("the processor".to_owned(), world.processor.identity()),
        ]
        .into(),
        costs: world.costs.into_iter().collect(),
        programs: world.programs,
        missing: world.missing,
        refusals: world
            .refusals
            .into_iter()
            .map(|((machine, call), at)| crate::Refusal { machine, call, at })
            .collect(),
        effects: world.effects.kept.into(),
    })
}

fn vary_process_ids(config: &Config) {
    let last: u32 = config.seed.fork("process IDs").rng().random_range(1..2_000);
    // Without `CONFIG_CHECKPOINT_RESTORE` there is no such file, and IDs start at 2.
    let _ = std::fs::write("/proc/sys/kernel/ns_last_pid", last.to_string());
}

fn is_at_breakpoint(tid: Tid) -> Result<bool, Error> {
    Ok(sys::signal_information(tid).doing(TRACING)?[2] == libc::TRAP_HWBKPT)
}

fn rounded_up(time_ns: i64) -> i64 {
    time_ns + (-time_ns).rem_euclid(STOP_NS)
}

impl Scheduler {
    /// Returns the exit code of the first process.
    fn run(&mut self, await_inspection: &dyn Fn() -> std::io::Result<()>) -> Result<u8, Error> {
        let mut must_poll = false;
        loop {
            if let Some(&code) = self.world.exit_codes.get(&self.world.first) {
                return Ok(code);
            }
            let now = self.world.since_origin();
            if self.world.probes.stop_at.is_some_and(|at| now >= Some(at)) {
                self.world.release_all().doing("releasing the threads")?;
                await_inspection().doing("waiting for the inspection to end")?;
                return Ok(128 + libc::SIGKILL as u8);
            }
            if let Some(branch) = self.world.probes.branch.take_if(|branch| now >= Some(branch.at))
            {
                self.world.follow(branch);
            }
            self.watchdog.check_interrupt(&mut self.world)?;
            if self.world.ready.is_empty() || must_poll {
                let next_ns = self.poll_blocked()?;
                if self.world.ready.is_empty() {
                    if self.world.now_ns >= self.stalled_until_ns {
                        self.busy_stops = 0;
                    }
                    self.world.now_ns =
                        rounded_up(next_ns.ok_or(Error::Deadlock)?).max(self.world.now_ns);
                    continue;
                }
            }
            let tid = self.choose();
            let thread = self.world.thread(tid);
            thread.rank = thread.random.schedule.random();
            must_poll = thread.random.schedule.random_ratio(1, POLL_ONE_IN);
            self.last_turn_ns = self.world.now_ns;
            self.world.machine_of(tid).activity.turns += 1;
            let cost_index = self.world.process_of(tid).cost_index;
            let began = Instant::now();
            self.world.mirror.update(began).doing("copying files out")?;
            self.turn(tid)?;
            self.files.forget_descriptor();
            if self.read_ns > 0 {
                self.pass_time(tid);
            }
            self.world.costs[cost_index].1.time += began.elapsed();
        }
    }

    fn choose(&mut self) -> Tid {
        let World { ready, urgent, threads, .. } = &mut self.world;
        let first = std::iter::from_fn(|| urgent.pop_front())
            .find_map(|tid| ready.iter().position(|&candidate| candidate == tid));
        let least = || (0..ready.len()).min_by_key(|&position| threads[&ready[position]].rank);
        ready.swap_remove(first.or_else(least).expect("a thread is ready"))
    }

    /// Delivers segments, fires timers, and wakes the threads that can go on. Returns when
    /// something will next happen by itself.
    ///
    /// O(threads + descriptors waited for).
    fn poll_blocked(&mut self) -> Result<Option<i64>, Error> {
        let world = &mut self.world;
        let arrival_ns =
            retry_on_intr(|| world.network.advance(world.now_ns)).doing("moving segments")?;
        let expiry_ns = calls::fire_timers(world);
        world.notice_io_signals();
        calls::announce_signals(world);
        if world.devices.take_tick(world.now_ns) {
            world.notify_devices(Notice::Tick).doing("giving the devices a tick")?;
        }
        let mut woken = Vec::new();
        let mut descriptors = Vec::new();
        let mut owners = Vec::new();
        let mut timeout_ns = i64::MAX;
        for (&tid, thread) in &world.threads {
            let (until_ns, waited) = match &thread.state {
                State::Blocked(wait) if !world.processes[&thread.process].is_stopped => {
                    let reaches =
                        |deadline| world.machines[&thread.machine].clock.reaches(deadline);
                    (wait.deadline.map(reaches), &wait.descriptors[..])
                }
                State::Held(until_ns) => (Some(*until_ns), &[][..]),
                State::Blocked(_) | State::Runnable | State::Vforked(_) | State::Exited => continue,
            };
            match until_ns {
                Some(at_ns) if at_ns <= world.now_ns => woken.push(tid),
                Some(at_ns) => timeout_ns = timeout_ns.min(at_ns),
                None => {}
            }
            for (file, events) in waited {
                descriptors.push(PollFd::from_borrowed_fd(file.as_fd(), *events));
                owners.push(tid);
            }
        }
        sys::poll_now(&mut descriptors).doing("polling descriptors")?;
        for (tid, descriptor) in owners.into_iter().zip(&descriptors) {
            if !descriptor.revents().is_empty() {
                woken.push(tid);
            }
        }
        woken.sort_unstable();
        woken.dedup();
        woken.into_iter().for_each(|tid| world.make_runnable(tid));
        let is_quiet = world.ready.is_empty() && arrival_ns.is_none() && expiry_ns.is_none();
        if is_quiet && deadlock::end_if_found(world, &mut self.stacks)? {
            return Ok(Some(world.now_ns));
        }
        // A timeout of centuries is a way to wait for ever.
        let arrival_ns = arrival_ns.filter(|at_ns| {
            at_ns - self.last_turn_ns < MAX_SILENCE_NS
                || timeout_ns < i64::MAX / 4
                || expiry_ns.is_some()
        });
        let next_ns = [arrival_ns, expiry_ns, Some(timeout_ns)].into_iter().flatten().min();
        Ok(next_ns.filter(|&at_ns| at_ns < i64::MAX / 4))
    }

    /// Runs a thread until it blocks, ends, or is preempted at a call.
    fn turn(&mut self, tid: Tid) -> Result<(), Error> {
        let mut signal = 0;
        loop {
            if self.world.thread(tid).call.is_some()
                && !calls::attempt(&mut self.world, &mut self.files, tid)?
            {
                return Ok(());
            }
            let held_until_ns = self.world.page.take_hold_ns();
            if held_until_ns > self.world.now_ns {
                self.world.thread(tid).state = State::Held(held_until_ns);
                self.world.wake_sysmon(tid);
                return Ok(());
            }
            if self.world.process_of(tid).is_stopped {
                return Ok(());
            }
            let event = match self.resume(tid, std::mem::take(&mut signal))? {
                Stop::Event(event) => event,
                Stop::Stall(stall_ns) => {
                    self.stall(tid, stall_ns);
                    return Ok(());
                }
            };
            match event {
                Event::Call => {
                    if !self.at_call(tid)? {
                        return Ok(());
                    }
                }
                Event::Signal(libc::SIGTRAP) if is_at_breakpoint(tid)? => {
                    if !self.at_breakpoint(tid)? {
                        return Ok(());
                    }
                }
                Event::Spawned { is_vfork } => {
                    self.pass_time(tid);
                    let child = sys::event_message(tid).doing(TRACING)?;
                    self.world.adopt(tid, child)?;
                    self.slow_points.at_new_thread(&mut self.world, child);
                    if is_vfork {
                        self.world.thread(tid).state = State::Vforked(child);
                        return Ok(());
                    }
                }
                Event::Executed => {
                    // End the turn, so that further costs are charged to the new program.
                    self.pass_time(tid);
                    let process = self.after_exec(tid)?;
                    self.world.note_program_of_command(process);
                    self.world.urgent.push_front(process);
                    self.world.make_runnable(process);
                    return Ok(());
                }
                Event::Signal(number) => {
                    if number != libc::SIGTRAP || exec::restore_trap_handler(&mut self.world, tid)?
                    {
                        signal = self.filter_signal(tid, number).doing(TRACING)?;
                    }
                }
                Event::Ended(_) => {
                    self.pass_time(tid);
                    self.world.page.take_hold_ns();
                    let process = self.world.thread(tid).process;
                    return self.world.reap_process(process);
                }
                Event::Boundary => {
                    return Err("it stopped at the boundary of a call").doing(TRACING);
                }
            }
        }
    }

    /// Notes the call that a thread is about to make. Returns whether the thread keeps its turn.
    fn at_call(&mut self, tid: Tid) -> Result<bool, Error> {
        let registers = sys::registers(tid).doing(TRACING)?;
        let class = calls::class_of(&mut self.world, &mut self.files, tid, registers);
        if class == CallClass::Visible
            && let Some(stall_ns) = self.slow_points.overdue(&self.world, tid)
        {
            self.stall(tid, stall_ns);
            return sys::set_registers(tid, before_call(registers)).doing(TRACING).map(|()| false);
        }
        self.world.thread(tid).call = Some(Pending::new(registers, class));
        let stall_ns = match class {
            CallClass::Invisible if self.is_free(tid, 1) => None,
            CallClass::LogLine(words) if self.is_free(tid, STOPS_PER_LOG_LINE) => {
                self.slow_points.at_log_line(&mut self.world, tid, words)
            }
            CallClass::Visible | CallClass::Invisible | CallClass::LogLine(_) => {
                return Ok(self.at_visible_call(tid, &registers));
            }
        };
        let single_step_limit = self.world.thread(tid).since_call.single_step_limit.take();
        Ok(self.apply(tid, Decision { stall_ns, single_step_limit }))
    }

    /// Charges `weight` to the thread's allowance of stops that take no virtual time. Returns
    /// whether it is still within that.
    fn is_free(&mut self, tid: Tid, weight: u32) -> bool {
        let thread = self.world.thread(tid);
        thread.free_stops = thread.free_stops.saturating_add(weight);
        thread.free_stops <= MAX_FREE_STOPS
    }

    /// Advances time at a [visible call](CallClass::Visible), and may preempt or stall the thread.
    /// Returns whether it keeps its turn.
    fn at_visible_call(&mut self, tid: Tid, registers: &Registers) -> bool {
        self.pass_time(tid);
        self.world.thread(tid).random.begin_call(registers.orig_rax);
        let decision = self.slow_points.at_call(&mut self.world, tid, registers);
        let must_yield = preemption::at_call(&mut self.world, tid, registers.orig_rax);
        let thread = self.world.thread(tid);
        thread.since_call = SinceCall::default();
        let random = &mut thread.random.schedule;
        let is_preempted = random.random_ratio(1, PREEMPT_ONE_IN);
        let mut stall_ns = decision.stall_ns.or(must_yield.then_some(preemption::STALL_NS));
        if is_preempted && random.random_ratio(1, STALL_ONE_IN) {
            stall_ns = Some(MICROSECOND << random.random_range(5..=STALL_BITS));
        } else if is_preempted && stall_ns.is_none() {
            self.world.ready.push(tid);
        }
        self.apply(tid, Decision { stall_ns, ..decision }) && !is_preempted
    }

    /// Returns whether a thread that has hit a breakpoint keeps its turn.
    fn at_breakpoint(&mut self, tid: Tid) -> Result<bool, Error> {
        let registers = sys::registers(tid).doing(TRACING)?;
        if !self.watchdog.spin_points(self.world.process_of(tid)).contains(&registers.rip) {
            self.world.thread(tid).since_call.hits += 1;
            let decision = self.slow_points.at_breakpoint(&mut self.world, tid, &registers);
            return Ok(self.apply(tid, decision));
        }
        let stall_ns = self.watchdog.at_spin_point(&mut self.world, tid, &registers);
        Ok(self.apply(tid, Decision { stall_ns, single_step_limit: None }))
    }

    /// Applies a decision to a thread. Returns `false` if it stalls.
    fn apply(&mut self, tid: Tid, decision: Decision) -> bool {
        self.world.thread(tid).single_step_limit = decision.single_step_limit;
        decision.stall_ns.inspect(|&stall_ns| self.stall(tid, stall_ns)).is_none()
    }

    /// Stalls a thread for `stall_ns` of virtual time. A signal ends the stall early.
    fn stall(&mut self, tid: Tid, stall_ns: i64) {
        self.pass_time(tid);
        self.world.wake_sysmon(tid);
        calls::record_stall(&mut self.world, &mut self.stacks, tid, stall_ns);
        let until_ns = self.world.now_ns + stall_ns;
        self.stalled_until_ns = self.stalled_until_ns.max(until_ns);
        let at_ns = self.world.machine_of(tid).clock.read(ClockKind::Monotonic, until_ns);
        let deadline = Some(Deadline { clock_kind: ClockKind::Monotonic, at_ns });
        self.world.thread(tid).state = State::Blocked(Wait { deadline, ..Wait::default() });
    }

    /// Assigns a thread's four hardware breakpoints: first to spin loops and busy loops, and the
    /// remaining ones to slow points.
    fn set_breakpoints(&mut self, tid: Tid) {
        let spin_points = self.watchdog.spin_points(self.world.process_of(tid));
        let mut wanted = Breakpoints::default();
        if self.world.thread(tid).since_call.hits < MAX_HITS_PER_CALL {
            wanted = self
                .slow_points
                .breakpoints(&self.world, tid)
                .map(|address| if spin_points.contains(&address) { 0 } else { address });
            wanted[..spin_points.len()].fill(0);
        }
        if self.world.thread(tid).since_call.spin_hits < MAX_HITS_PER_CALL {
            wanted[..spin_points.len()].copy_from_slice(&spin_points);
        }
        for (slot, address) in wanted[..MAX_LOOPS].iter_mut().rev().zip(self.busy_loops(tid)) {
            *slot = address;
        }
        let old = std::mem::replace(&mut self.world.thread(tid).breakpoints, wanted);
        if old != wanted && sys::set_breakpoints(tid, old, wanted).is_err() {
            self.world.missing.insert("hardware breakpoints, on this machine".to_owned());
        }
    }

    /// Lets a thread run to its next stop, with its machine's clocks.
    fn resume(&mut self, tid: Tid, signal: i32) -> Result<Stop, Error> {
        self.set_breakpoints(tid);
        let before_ns = self.world.now_ns;
        let clock = self.world.machine_of(tid).clock;
        let monotonic_ns = clock.read(ClockKind::Monotonic, before_ns);
        let is_ending =
            self.world.is_on_node(tid) && self.world.process_of(tid).has_received_sigterm;
        let slice_ns = match self.world.thread(tid).load.preemption {
            _ if is_ending => SHUTDOWN_SLICE_NS,
            Some(Preemption::AtClockRead { slice_ns }) => slice_ns,
            Some(Preemption::AfterCall { .. }) | None => SLICE_NS,
        };
        let limit_ns = monotonic_ns + slice_ns;
        self.world.page.set_now(before_ns);
        self.world.page.set(monotonic_ns + self.read_ns, clock.lead_ns, limit_ns);
        let stop = self.next_stop(tid, signal)?;
        self.files.settle_creation();
        self.files.stamps.settle(clock.read(ClockKind::Wall, before_ns));
        // Programs can write to the clock page, so its value cannot be trusted.
        let at_ns = self.world.page.monotonic_ns().clamp(monotonic_ns, limit_ns);
        self.read_ns = at_ns - monotonic_ns;
        let at_ns = if is_ending && at_ns == limit_ns {
            monotonic_ns + SHUTDOWN_SLICE_COST_NS
        } else {
            at_ns
        };
        self.reached_ns = clock.reaches(Deadline { clock_kind: ClockKind::Monotonic, at_ns });
        let cost_index = self.world.process_of(tid).cost_index;
        self.world.costs[cost_index].1.stops += 1;
        Ok(stop)
    }

    /// Advances time by what a thread has taken to reach its stop.
    fn pass_time(&mut self, tid: Tid) {
        self.read_ns = 0;
        self.busy_stops += 1;
        let stop_ns = STOP_NS * (1 + self.busy_stops / STOPS_PER_SLOWDOWN);
        let passed_ns = stop_ns.max(rounded_up(self.reached_ns) - self.world.now_ns);
        self.world.now_ns += passed_ns;
        if self.world.threads.contains_key(&tid) {
            self.world.process_of(tid).cpu_ns += passed_ns;
            self.world.thread(tid).load.note_run(passed_ns);
            self.world.thread(tid).random.end_interval();
        }
    }

    /// Lets a thread run to its next stop. On the way it notes the result of its call, which takes
    /// no virtual time.
    fn next_stop(&mut self, tid: Tid, mut signal: i32) -> Result<Stop, Error> {
        let thread = self.world.thread(tid);
        let single_step_limit = thread.single_step_limit.take();
        let preempted = thread
            .load
            .preemption
            .take_if(|planned| matches!(planned, Preemption::AfterCall { .. }));
        let record = thread.passed.take();
        let effect = thread.effect.take_if(|(_, result)| result.is_none());
        if record.is_some() || effect.is_some() {
            sys::resume(tid, Until::Boundary, std::mem::take(&mut signal)).doing(TRACING)?;
            let event = self.world.next_event(tid)?;
            if event != Event::Boundary {
                return Ok(Stop::Event(event));
            }
            // A device may have killed the thread during the call.
            let Ok(registers) = sys::registers(tid) else {
                return self.world.next_event(tid).map(Stop::Event);
            };
            let result = Some(registers.rax.cast_signed());
            self.world.thread(tid).effect = effect.map(|(effect, _)| (effect, result));
            if let Some(record) = record {
                self.world
                    .trace
                    .append(trace::Record { result, ..record })
                    .doing("writing the trace")?;
            }
        }
        let stop = if let Some(Preemption::AfterCall { steps, stall_ns }) = preempted {
            let event = preemption::advance(&mut self.world, tid, steps)?;
            event.map_or(Stop::Stall(stall_ns), Stop::Event)
        } else if let Some(limit) = single_step_limit
            && let Some(event) = self.slow_points.single_step(&mut self.world, tid, limit)?
        {
            Stop::Event(event)
        } else {
            if single_step_limit.is_some() && self.world.is_standalone_command {
                self.set_breakpoints(tid);
            }
            self.run_past_race_points(tid, signal)?
        };
        // SIGSTOP may mean that a device is delaying the call, which then has not returned yet.
        let may_be_held = matches!(stop, Stop::Event(Event::Signal(libc::SIGSTOP)));
        if !may_be_held && let Some((effect, result)) = self.world.thread(tid).effect.take() {
            let result = self.world.time_of_effect().zip(result);
            if let Some(effect) = self.world.effects.get_mut(effect) {
                effect.result = result;
            }
        }
        Ok(stop)
    }

    /// Resumes a thread until it stops for another reason than a race point or a busy loop, or has
    /// to wait there.
    fn run_past_race_points(&mut self, tid: Tid, mut signal: i32) -> Result<Stop, Error> {
        loop {
            sys::resume(tid, Until::Event, std::mem::take(&mut signal)).doing(TRACING)?;
            let stop = self.watchdog.await_stop(&mut self.world, tid)?;
            if !matches!(stop, Stop::Event(Event::Signal(libc::SIGTRAP))) {
                return Ok(stop);
            }
            let registers = sys::registers(tid).doing(TRACING)?;
            let stop = match sys::signal_information(tid).doing(TRACING)?[2] {
                libc::SI_KERNEL => self.at_race_point(tid, registers)?,
                libc::TRAP_HWBKPT if self.busy_loops(tid).contains(&registers.rip) => {
                    watchdog::at_busy_loop(&mut self.world, tid, registers)?
                }
                _ => Some(stop),
            };
            if let Some(stop) = stop {
                return Ok(stop);
            }
        }
    }

    fn busy_loops(&mut self, tid: Tid) -> Vec<u64> {
        let Process { cost_index, layout, has_had_threads, .. } = *self.world.process_of(tid);
        let addresses = if has_had_threads { self.world.busy_loops.of(cost_index) } else { None };
        addresses
            .into_iter()
            .flatten()
            .take(MAX_LOOPS)
            .map(|&address| layout.with_gap(address))
            .collect()
    }

    /// Handles a thread that has executed `int3`. Returns `None` if it can continue.
    fn at_race_point(&mut self, tid: Tid, registers: Registers) -> Result<Option<Stop>, Error> {
        let own_trap = Ok(Some(Stop::Event(Event::Signal(libc::SIGTRAP))));
        let Some(points) = self.world.process_of(tid).breakpoint_source.race_points() else {
            return own_trap;
        };
        let address = registers.rip.wrapping_sub(1);
        let random = self.world.thread(tid).random.independent(0);
        let Some(action) =
            points.borrow_mut().hit(tid, address, self.world.now_ns, random).doing(TRACING)?
        else {
            if RacePoints::may_be_copy(tid, address) {
                return Err(Error::CopiedCode { thread: self.world.describe(tid) });
            }
            return own_trap;
        };
        sys::set_registers(tid, Registers { rip: address, ..registers }).doing(TRACING)?;
        Ok(match action {
            HitAction::Continue => None,
            HitAction::Stall(stall_ns) => Some(Stop::Stall(stall_ns)),
            HitAction::MayStall { code } => {
                self.slow_points.at_race_point(&mut self.world, tid, address, code).map(Stop::Stall)
            }
            // A single step would only hit the hardware breakpoint at the same address.
            HitAction::Step if self.world.thread(tid).breakpoints.contains(&address) => None,
            HitAction::Step => {
                let stepped = step(&mut self.world, tid, address)?;
                points.borrow_mut().patches.set(tid, address);
                match stepped {
                    Stepped::To(_) => None,
                    Stepped::Stopped(event) => Some(Stop::Event(event)),
                }
            }
        })
    }

    /// Prepares the new program. The process's other threads are gone, and this one now has the ID
    /// of the process, which is returned.
    fn after_exec(&mut self, tid: Tid) -> Result<Tid, Error> {
        let world = &mut self.world;
        let thread = world.threads.remove(&tid).expect("it has just run");
        let process = thread.process;
        world.threads_of(process).into_iter().for_each(|other| world.remove_thread(other));
        world.threads.insert(process, thread);
        sys::resume(process, Until::Boundary, 0).doing(TRACING)?;
        world.next_event(process)?;
        exec::prepare(world, process)?;
        world.release_parent(process);
        world.wake_changed_futexes(process);
        Ok(process)
    }

    /// Returns the signal to deliver, or 0 if it came from a device or an emulated instruction.
    fn filter_signal(&mut self, tid: Tid, signal: i32) -> rustix::io::Result<i32> {
        if signal == libc::SIGSTOP {
            return Ok(0);
        }
        let mut information = sys::signal_information(tid)?;
        let is_fault = signal == libc::SIGSEGV && information[2] == libc::SI_KERNEL;
        let trapped =
            if is_fault { exec::emulate_instruction(&mut self.world, tid)? } else { None };
        // How often a program executes `cpuid` depends on the real processor.
        if trapped != Some(Trapped::Cpuid) || !self.is_free(tid, 1) {
            self.pass_time(tid);
        }
        if trapped.is_some() {
            return Ok(0);
        }
        if signal == libc::SIGCHLD {
            // Clear the child's real CPU times.
            information[8..12].fill(0);
            sys::set_signal_information(tid, information)?;
        }
        Ok(signal)
    }
}
