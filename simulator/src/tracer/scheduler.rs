//! The main loop: choose a thread, run it until it blocks or is preempted, and let time jump when no thread can run.

use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use labrys_seed::Rng;
use rand::Rng as _;
use rustix::event::{PollFd, Timespec, poll};
use rustix::io::retry_on_intr;

use super::calls::{self, Files};
use super::clock::{Deadline, MICROSECOND, Scale};
use super::exec;
use super::sys::{self, ClockPage, Event, Tid, Until};
use super::vdso;
use super::world::{Pending, State, Wait, World};
use crate::device::Notice;
use crate::error::Doing;
use crate::{CLOCK_FILE, Config, DIRECTORY, Error, OUTPUT, Summary, trace};

/// The virtual time that a thread takes from one stop to the next, apart from reading clocks.
const STOP_NS: i64 = MICROSECOND;

/// How far a thread can advance time by reading clocks, before it has to stop.
const SLICE_NS: i64 = 50 * MICROSECOND;

/// A thread is preempted at one call in so many.
const PREEMPT_ONE_IN: u32 = 16;

/// One preemption in so many is a stall of up to 2 to the power of [`STALL_BITS`] microseconds, as on a busy machine. Computing takes next
/// to no virtual time, so a message would otherwise never overtake a thread.
const STALL_ONE_IN: u32 = 64;
const STALL_BITS: u32 = 13;

/// Blocked threads are examined before one turn in so many, and whenever no thread is ready.
const EXAMINE_ONE_IN: u32 = 4;

const TRACING: &str = "tracing a thread";

struct Scheduler {
    world: World,
    files: Files,
    random: Rng,
}

/// Starts the program and runs it to its end. The calling process must be PID 1 of the sandbox, whose set-up began at `started`.
/// `await_visit` is called if the run stops for an inspection.
pub fn supervise(
    config: &Config,
    trace: File,
    started: SystemTime,
    await_visit: &dyn Fn() -> std::io::Result<()>,
) -> Result<Summary, Error> {
    std::fs::write(CLOCK_FILE, [0; vdso::PAGE_BYTES as usize]).doing("creating the clock page")?;
    let clock = File::options().read(true).write(true).open(CLOCK_FILE).doing("opening the clock page")?;
    let page = ClockPage::map(&clock).doing("mapping the clock page")?;
    let first = start(config).doing(&format!("starting {}", config.program.display()))?;
    sys::start_ticks().doing("starting the watchdog")?;
    let mut world = World::new(config, first, page, trace::Writer::new(trace))?;
    sys::follow(first).doing(TRACING)?;
    exec::prepare(&mut world, first)?;
    let random = config.seed.fork("scheduler").rng();
    let mut scheduler = Scheduler { world, files: Files::new(started), random };
    let exit_code = scheduler.run(await_visit);
    scheduler.world.devices.stop();
    let (calls, digest) = scheduler.world.trace.finish().doing("writing the trace")?;
    let elapsed = Duration::from_nanos(scheduler.world.now_ns.cast_unsigned());
    Ok(Summary {
        exit_code: exit_code?,
        elapsed,
        calls,
        digest,
        programs: scheduler.world.programs,
        denied: scheduler.world.denied,
        effects: scheduler.world.effects,
    })
}

fn start(config: &Config) -> std::io::Result<Tid> {
    // The child could not report a failed exec: its `write` stops for a tracer that does not follow it yet.
    rustix::fs::access(&config.program, rustix::fs::Access::EXEC_OK)?;
    let output = File::options().create(true).append(true).open(Path::new(DIRECTORY).join(OUTPUT))?;
    let mut command = Command::new(&config.program);
    command.args(&config.arguments).env_clear().envs(config.environment.iter().cloned());
    command.current_dir(DIRECTORY).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    sys::spawn_traced(&mut command, calls::filter())
}

impl Scheduler {
    /// Returns the exit code of the first process.
    fn run(&mut self, await_visit: &dyn Fn() -> std::io::Result<()>) -> Result<u8, Error> {
        loop {
            let first = self.world.first;
            if let Some(&code) = self.world.exit_codes.get(&first) {
                return Ok(code);
            }
            let now = self.world.since_origin();
            if self.world.probes.stop_at.is_some_and(|at| now >= Some(at)) {
                self.world.release_all().doing("releasing the threads")?;
                await_visit().doing("waiting for the end of the visit")?;
                return Ok(128 + libc::SIGKILL as u8);
            }
            if let Some(branch) = self.world.probes.branch.take_if(|branch| now >= Some(branch.at)) {
                self.random = branch.seed.fork("scheduler").rng();
                self.world.follow(branch);
            }
            if sys::take_interrupt() {
                sys::kill(first, None, libc::SIGTERM).doing("passing on a signal")?;
                self.world.signalled(first, None);
            }
            if self.world.ready.is_empty() || self.random.random_ratio(1, EXAMINE_ONE_IN) {
                let next_ns = self.examine()?;
                if self.world.ready.is_empty() {
                    self.world.now_ns = next_ns.ok_or(Error::Deadlock)?.max(self.world.now_ns);
                    continue;
                }
            }
            let tid = self.choose();
            self.turn(tid)?;
        }
    }

    fn choose(&mut self) -> Tid {
        let World { ready, urgent, .. } = &mut self.world;
        let first =
            std::iter::from_fn(|| urgent.pop_front()).find_map(|tid| ready.iter().position(|&it| it == tid));
        ready.swap_remove(first.unwrap_or_else(|| self.random.random_range(0..ready.len())))
    }

    /// Delivers segments, fires timers, and wakes the threads that can go on. Returns when something will next happen by itself.
    ///
    /// O(threads + descriptors waited for).
    fn examine(&mut self) -> Result<Option<i64>, Error> {
        let world = &mut self.world;
        let arrival_ns = retry_on_intr(|| world.network.advance(world.now_ns)).doing("moving segments")?;
        let expiry_ns = calls::fire_timers(world);
        calls::announce_signals(world);
        if world.devices.take_tick(world.now_ns) {
            world.notify_devices(Notice::Tick).doing("giving the devices a tick")?;
        }
        let (mut woken, mut descriptors, mut owners) = (Vec::new(), Vec::new(), Vec::new());
        let mut timeout_ns = i64::MAX;
        for (&tid, thread) in &world.threads {
            let (until_ns, waited) = match &thread.state {
                State::Blocked(wait) if !world.processes[&thread.process].is_stopped => {
                    let reaches = |deadline| world.machines[&thread.machine].clock.reaches(deadline);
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
        retry_on_intr(|| poll(&mut descriptors, Some(&Timespec::default()))).doing("polling descriptors")?;
        let has_events = descriptors.iter().map(|descriptor| !descriptor.revents().is_empty());
        woken
            .extend(owners.into_iter().zip(has_events).filter_map(|(tid, is_ready)| is_ready.then_some(tid)));
        woken.sort_unstable();
        woken.dedup();
        woken.into_iter().for_each(|tid| world.make_runnable(tid));
        // A timeout of centuries is a way to wait for ever.
        let next_ns = [arrival_ns, expiry_ns, Some(timeout_ns)].into_iter().flatten().min();
        Ok(next_ns.filter(|&at_ns| at_ns < i64::MAX / 4))
    }

    /// Runs a thread until it blocks, ends, or is preempted at a call.
    fn turn(&mut self, mut tid: Tid) -> Result<(), Error> {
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
                return Ok(());
            }
            if self.world.process_of(tid).is_stopped {
                return Ok(());
            }
            match self.resume(tid, std::mem::take(&mut signal))? {
                Event::Call => {
                    self.world.thread(tid).call = Some(Pending::new(sys::registers(tid).doing(TRACING)?));
                    if self.random.random_ratio(1, PREEMPT_ONE_IN) {
                        self.preempt(tid);
                        return Ok(());
                    }
                }
                Event::Spawned { is_vfork } => {
                    let child = self.adopt_child(tid)?;
                    if is_vfork {
                        self.world.thread(tid).state = State::Vforked(child);
                        return Ok(());
                    }
                }
                Event::Executed => tid = self.after_exec(tid)?,
                Event::Signal(number) => signal = self.filter_signal(tid, number).doing(TRACING)?,
                Event::Ended(_) => {
                    self.world.page.take_hold_ns();
                    let process = self.world.thread(tid).process;
                    return self.world.bury(process);
                }
                Event::Boundary => return Err("it stopped at the boundary of a call").doing(TRACING),
            }
        }
    }

    fn preempt(&mut self, tid: Tid) {
        if !self.random.random_ratio(1, STALL_ONE_IN) {
            return self.world.ready.push(tid);
        }
        let (now_ns, stall_ns) = (self.world.now_ns, MICROSECOND << self.random.random_range(5..=STALL_BITS));
        let at_ns = self.world.machine_of(tid).clock.read(Scale::Monotonic, now_ns + stall_ns);
        let deadline = Some(Deadline { scale: Scale::Monotonic, at_ns });
        self.world.thread(tid).state = State::Blocked(Wait { deadline, ..Wait::default() });
    }

    /// Lets a thread run to its next stop, and advances time.
    fn resume(&mut self, tid: Tid, signal: i32) -> Result<Event, Error> {
        let (before_ns, clock) = (self.world.now_ns, self.world.machine_of(tid).clock);
        let monotonic_ns = clock.read(Scale::Monotonic, before_ns);
        self.world.page.set_now(before_ns);
        self.world.page.set(monotonic_ns, clock.lead_ns(), monotonic_ns + SLICE_NS);
        let event = self.next_event(tid, signal)?;
        self.files.stamps.settle(clock.read(Scale::Wall, before_ns));
        // Programs can write to the page.
        let at_ns = self.world.page.monotonic_ns().clamp(monotonic_ns, monotonic_ns + SLICE_NS);
        self.world.now_ns =
            clock.reaches(Deadline { scale: Scale::Monotonic, at_ns }).max(before_ns) + STOP_NS;
        self.world.process_of(tid).cpu_ns += self.world.now_ns - before_ns;
        Ok(event)
    }

    /// Lets a thread run to its next stop. On the way it notes the result of a watched call, which takes no virtual time.
    fn next_event(&mut self, tid: Tid, mut signal: i32) -> Result<Event, Error> {
        if let Some((effect, None)) = self.world.thread(tid).effect {
            self.world.thread(tid).effect = None;
            sys::resume(tid, Until::Boundary, std::mem::take(&mut signal)).doing(TRACING)?;
            let event = self.world.next_event(tid)?;
            if event != Event::Boundary {
                return Ok(event);
            }
            // A device may have killed the thread during the call.
            let Ok(registers) = sys::registers(tid) else { return self.world.next_event(tid) };
            self.world.thread(tid).effect = Some((effect, Some(registers.rax.cast_signed())));
        }
        sys::resume(tid, Until::Event, signal).doing(TRACING)?;
        let event = self.world.next_event(tid)?;
        // A device holds a thread by a signal.
        if let Some((effect, result)) =
            self.world.thread(tid).effect.take_if(|_| !matches!(event, Event::Signal(_)))
        {
            self.world.effects[effect].result = self.world.since_origin().zip(result);
        }
        Ok(event)
    }

    fn adopt_child(&mut self, parent: Tid) -> Result<Tid, Error> {
        let child = sys::event_message(parent).doing(TRACING)?;
        let (process, machine) = (self.world.thread(parent).process, self.world.thread(parent).machine);
        let is_thread = sys::kill(process, Some(child), 0).is_ok();
        self.world.adopt(child, if is_thread { process } else { child }, machine)?;
        let inherited = self.world.process_of(parent);
        let inherited = (inherited.trust, inherited.session, inherited.signal_files.clone());
        let own = self.world.process_of(child);
        (own.trust, own.session, own.signal_files) = inherited;
        Ok(child)
    }

    /// Prepares the new program. The process's other threads are gone, and this one now has the ID of the process, which is returned.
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
        Ok(process)
    }

    /// Returns the signal to deliver, or 0 if it came from a device or an emulated instruction.
    fn filter_signal(&mut self, tid: Tid, signal: i32) -> rustix::io::Result<i32> {
        if signal == libc::SIGSTOP {
            return Ok(0);
        }
        let mut information = sys::signal_information(tid)?;
        if signal == libc::SIGSEGV && information[2] == libc::SI_KERNEL {
            let now_ns = self.world.now_ns;
            if exec::emulate_instruction(
                tid,
                self.world.machine_of(tid).clock.read(Scale::Monotonic, now_ns),
            )? {
                return Ok(0);
            }
        }
        if signal == libc::SIGCHLD {
            // The child's CPU times.
            information[8..12].fill(0);
            sys::set_signal_information(tid, information)?;
        }
        Ok(signal)
    }
}
