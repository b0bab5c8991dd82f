//! [`World`]: the threads, processes and machines of a run.
//!
//! Between two steps of the scheduler, every thread is in a ptrace stop. Whatever the kernel does
//! in the background, such as ending a killed process, is awaited here before any other thread
//! runs.

mod effects;
mod load;
mod process;
mod thread;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use labrys_seed::{Rng, Seed};
use labrys_sort::InsertAll as _;
use rand::RngExt as _;
use rustc_hash::{FxHashMap, FxHashSet};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, pidfd_open};

pub use self::load::{Load, Preemption};
pub use self::process::{Process, Stat, TICKS_PER_SECOND, Trust};
pub use self::thread::{
    CallClass, FutexKey, OnStop, Pending, Queued, SinceCall, State, Thread, Wait, Watch,
};
use super::busy_loops::BusyLoops;
use super::clock::{Clock, ClockKind, Deadline};
use super::devices::Devices;
use super::layout::Layout;
use super::memory::Memory;
use super::messages::Messages;
use super::mirror::Mirror;
use super::network::Network;
use super::processor::Processor;
use super::race_points::BreakpointSource;
use super::random::Streams;
use super::sandbox::processors;
use super::sys::{self, Breakpoints, ClockPage, Event, FileId, Registers, Tid, Until};
use crate::control::Activity;
use crate::control::MAX_PROGRAMS;
use crate::device::{Notice, never_ns};
use crate::error::Doing;
use crate::probe::{self, Branch, Probes};
use crate::{Config, Cost, Error, trace};

pub struct Machine {
    pub clock: Clock,
    /// Decides how long its syncs take.
    pub disk: Rng,
    pub activity: Activity,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimerId {
    /// The timer of alarm(2) and setitimer(2), in a process.
    Alarm(Tid),
    /// A timer of timer_create(2), in a process.
    Posix(Tid, i32),
    /// A timerfd, by the tag that its open file carries.
    File(i64),
}

#[derive(Clone, Copy)]
pub struct Timer {
    pub machine: Ipv4Addr,
    /// The clock of an absolute expiry.
    pub clock_kind: ClockKind,
    /// `None` if it is not set.
    pub deadline: Option<Deadline>,
    /// 0 if it expires only once.
    pub interval_ns: i64,
    pub expiry: Expiry,
}

/// What happens when a timer expires.
#[derive(Clone, Copy)]
pub enum Expiry {
    Nothing,
    Signal {
        signal: i32,
        thread: Option<Tid>,
        value: u64,
    },
    /// The file becomes readable. It was last seen as this descriptor of this process.
    File(Tid, i32),
}

pub struct World {
    /// The true time.
    pub now_ns: i64,
    /// The wall time at the start.
    pub epoch_ns: i64,
    pub processors: u32,
    pub processor: Processor,
    /// See [`Summary::costs`](crate::Summary::costs).
    pub costs: Vec<(String, Cost)>,
    pub timers: BTreeMap<TimerId, Timer>,
    pub threads: BTreeMap<Tid, Thread>,
    pub processes: BTreeMap<Tid, Process>,
    /// The true time at which each thread was created, also of those that have ended.
    pub started_ns: FxHashMap<Tid, i64>,
    pub machines: BTreeMap<Ipv4Addr, Machine>,
    pub network: Network,
    pub devices: Devices,
    /// See [`Request::SetLatency`](crate::control::Request::SetLatency).
    pub sync_latency_us: i64,
    pub mirror: Mirror,
    pub busy_loops: BusyLoops,
    pub page: ClockPage,
    /// The processes whose pending signals have changed since their signalfds were updated.
    pub newly_signalled: BTreeSet<Tid>,
    /// The runnable threads of processes that are not stopped, apart from the running one.
    pub ready: Vec<Tid>,
    /// Threads that run before all others, if they are ready.
    pub urgent: VecDeque<Tid>,
    pub next_ticket: u64,
    /// See [`Summary::programs`](crate::Summary::programs).
    pub programs: BTreeSet<PathBuf>,
    /// See [`Summary::missing`](crate::Summary::missing).
    pub missing: BTreeSet<String>,
    /// When each machine first had each call [refused](crate::Summary::refusals).
    pub refusals: BTreeMap<(Ipv4Addr, String), Option<Duration>>,
    /// The stopped processes whose parents have not waited for that yet.
    pub unreported_stops: BTreeSet<Tid>,
    pub trace: trace::Writer,
    /// The exit codes of the processes that have ended.
    pub exit_codes: FxHashMap<Tid, u8>,
    pub messages: Messages,
    /// See [`Request::StandaloneCommand`](crate::control::Request::StandaloneCommand).
    pub is_standalone_command: bool,
    /// See [`Request::WatchForDeadlock`](crate::control::Request::WatchForDeadlock).
    pub watches_for_deadlock_since_ns: Option<i64>,
    /// The stack of each thread in the deadlock, if one was found.
    pub deadlock: Vec<Vec<probe::Frame>>,
    /// See [`Request::Programs`](crate::control::Request::Programs).
    pub programs_of_command: Vec<String>,
    pub first: Tid,
    /// The machine and the [`identity`] of the first program.
    pub controller: (Ipv4Addr, FileId),
    /// The probes. A branch is removed once it has been taken.
    pub probes: Probes,
    /// The true time from which probes measure time, once a program has set it.
    pub origin_ns: Option<i64>,
    pub prelude_ns: Option<i64>,
    /// See [`Request::Note`](crate::control::Request::Note).
    pub note: Vec<i64>,
    pub effects: effects::Effects,
    pub seed: Seed,
    /// Threads whose end has been reported, but which are still in `threads`.
    ended: FxHashMap<Tid, u8>,
    /// New threads whose first stop was reported before their creation.
    newborn: BTreeSet<Tid>,
    /// Whether the last wait for a thread has ended without an event.
    has_waited_in_vain: bool,
    /// See [`Config::spin_limit`].
    pub spin_limit: Duration,
}

impl World {
    /// Creates the world of a process that has just been started.
    pub fn new(
        config: &Config,
        first: Tid,
        page: ClockPage,
        trace: trace::Writer,
        mirror: Mirror,
    ) -> Result<World, Error> {
        let machine = config
            .addresses
            .first()
            .copied()
            .ok_or("it has no address")
            .doing("creating the machine")?;
        let program = identity(format!("/proc/{first}/exe")).doing("identifying the program")?;
        let date = config.date.duration_since(SystemTime::UNIX_EPOCH).doing("reading the date")?;
        // A real run starts at any fraction of a second.
        let date =
            date + Duration::from_micros(config.seed.fork("date").rng().random_range(0..1_000_000));
        let mut world = World {
            now_ns: 0,
            epoch_ns: date.as_nanos().try_into().doing("reading the date")?,
            processors: processors(config),
            processor: Processor::take_over(),
            costs: Vec::new(),
            timers: BTreeMap::new(),
            threads: BTreeMap::new(),
            processes: BTreeMap::new(),
            started_ns: FxHashMap::default(),
            machines: BTreeMap::new(),
            network: Network::new(config.seed.fork("network")).doing("creating the network")?,
            devices: Devices::default(),
            sync_latency_us: 0,
            mirror,
            busy_loops: BusyLoops::new(config.busy_loops.clone()),
            page,
            newly_signalled: BTreeSet::new(),
            ready: Vec::new(),
            urgent: VecDeque::new(),
            next_ticket: 0,
            programs: BTreeSet::new(),
            missing: BTreeSet::new(),
            refusals: BTreeMap::new(),
            unreported_stops: BTreeSet::new(),
            trace,
            exit_codes: FxHashMap::default(),
            messages: Messages::default(),
            is_standalone_command: false,
            watches_for_deadlock_since_ns: None,
            deadlock: Vec::new(),
            programs_of_command: Vec::new(),
            first,
            controller: (machine, program),
            probes: config.probes.clone(),
            origin_ns: None,
            prelude_ns: None,
            note: Vec::new(),
            effects: effects::Effects::default(),
            seed: config.seed,
            ended: FxHashMap::default(),
            newborn: BTreeSet::new(),
            has_waited_in_vain: false,
            spin_limit: config.spin_limit,
        };
        world.network.machines.extend(config.addresses.iter().map(|&address| (address, machine)));
        world.machine_at(machine);
        let process = Process {
            trust: Trust::Controller,
            pidfd: pidfd_of(first)?,
            is_stopped: false,
            cpu_ns: 0,
            program,
            layout: Layout::default(),
            trap_action: None,
            breakpoint_source: BreakpointSource::Unknown,
            synced: FxHashSet::default(),
            cost_index: 0,
            has_had_threads: false,
            has_received_sigterm: false,
            exact_sysmon_sleeps: None,
            is_fork: false,
            had_io_signal: None,
            signal_files: BTreeMap::new(),
            session: first,
        };
        world.processes.insert(first, process);
        world.add_thread(first, first, machine, Seed(0))?;
        Ok(world)
    }

    /// Returns the machine that has `address`, and creates it if there is none.
    pub fn machine_at(&mut self, address: Ipv4Addr) -> Ipv4Addr {
        let machine = *self.network.machines.entry(address).or_insert(address);
        let new = || Machine {
            clock: Clock::new(self.epoch_ns),
            disk: disk_stream(machine, self.seed),
            activity: Activity::default(),
        };
        self.machines.entry(machine).or_insert_with(new);
        machine
    }

    /// Returns the time since the probes' origin, or `None` if that has not been set.
    pub fn since_origin(&self) -> Option<Duration> {
        Some(Duration::from_nanos((self.now_ns - self.origin_ns?).cast_unsigned()))
    }

    /// Returns the timestamp for an effect that happens now.
    pub fn time_of_effect(&self) -> Option<Duration> {
        match self.probes.watch.as_ref()? {
            probe::Watch::Period(_) => self.since_origin(),
            probe::Watch::Prelude => {
                Some(Duration::from_nanos((self.now_ns - self.prelude_ns?).cast_unsigned()))
            }
        }
    }

    /// Takes all further latencies and random numbers from the seed of the branch.
    pub fn follow(&mut self, branch: Branch) {
        self.note = branch.note;
        let Some(seed) = branch.seed else { return };
        self.seed = seed;
        self.network.links.reseed(seed.fork("network"));
        for (&address, machine) in &mut self.machines {
            machine.disk = disk_stream(address, seed);
        }
        for thread in self.threads.values_mut() {
            thread.random.reseed(seed);
            thread.rank = thread.random.schedule.random();
        }
    }

    /// Stops tracing, and leaves every thread stopped by SIGSTOP. No pending call is carried out.
    pub fn release_all(&mut self) -> rustix::io::Result<()> {
        for tid in self.live_threads().into_values() {
            if let Some(points) = self.process_of(tid).breakpoint_source.race_points() {
                points.borrow().patches.clear_all(tid)?;
            }
        }
        for (&tid, thread) in
            self.threads.iter().filter(|(_, thread)| !matches!(thread.state, State::Exited))
        {
            if let Some(Pending { registers: entry, .. }) = thread.call {
                sys::set_registers(tid, before_call(entry))?;
            }
            if thread.breakpoints != Breakpoints::default() {
                sys::set_breakpoints(tid, thread.breakpoints, Breakpoints::default())?;
            }
            sys::kill(thread.process, Some(tid), libc::SIGSTOP)?;
            sys::release(tid)?;
        }
        Ok(())
    }

    pub fn thread(&mut self, tid: Tid) -> &mut Thread {
        self.threads.get_mut(&tid).expect("a thread is removed only when it has ended")
    }

    pub fn process_of(&mut self, tid: Tid) -> &mut Process {
        self.processes.get_mut(&self.threads[&tid].process).expect("a process outlives its threads")
    }

    pub fn machine_of(&mut self, tid: Tid) -> &mut Machine {
        self.machines.get_mut(&self.threads[&tid].machine).expect("machines are never removed")
    }

    /// Returns whether a thread belongs to a node. A thread of the controller does not, even while
    /// it has joined a node's machine.
    pub fn is_on_node(&self, tid: Tid) -> bool {
        let thread = &self.threads[&tid];
        thread.machine != self.controller.0
            && self.processes[&thread.process].trust != Trust::Controller
    }

    pub fn threads_of(&self, process: Tid) -> Vec<Tid> {
        self.threads
            .iter()
            .filter(|(_, thread)| thread.process == process)
            .map(|(&tid, _)| tid)
            .collect()
    }

    /// Adds the file behind a link in `/proc` to the programs, unless its path means another file
    /// outside its container.
    pub fn note_program(&mut self, link: &Path) {
        if let Ok(path) = std::fs::read_link(link)
            && !path.starts_with("/proc")
            && !self.programs.contains(&path)
            && identity(&path).is_ok_and(|file| identity(link) == Ok(file))
        {
            self.programs.insert(crate::places::original(&path).unwrap_or(path));
        }
    }

    /// Notes the program that a process has just executed, if it belongs to a standalone command.
    pub fn note_program_of_command(&mut self, process: Tid) {
        if !self.is_standalone_command || !self.is_on_node(process) {
            return;
        }
        // This is the name of a script, and not of its interpreter. But it has at most 15 bytes.
        let short = std::fs::read_to_string(format!("/proc/{process}/comm")).unwrap_or_default();
        let short = short.trim_end();
        let file = std::fs::read_link(format!("/proc/{process}/exe")).unwrap_or_default();
        let file = file.file_name().unwrap_or_default().to_string_lossy();
        let name = format!("{:.50}", if file.starts_with(short) { &file } else { short });
        let programs = &mut self.programs_of_command;
        if programs.len() < MAX_PROGRAMS && !programs.contains(&name) {
            programs.push(name);
        }
    }

    /// Charges the future costs of a process to the program that it has just executed.
    pub fn charge_to_program(&mut self, tid: Tid, program: &Path) {
        let side = if self.is_on_node(tid) { " on nodes" } else { "" };
        let name = format!("{}{side}", program.file_name().unwrap_or_default().display());
        let cost_index =
            self.costs.iter().position(|(known, _)| *known == name).unwrap_or_else(|| {
                self.busy_loops.add_program(&name, self.costs.len());
                self.costs.push((name, Cost::default()));
                self.costs.len() - 1
            });
        self.process_of(tid).cost_index = cost_index;
        self.costs[cost_index].1.starts += 1;
    }

    /// Wakes Go's sysmon thread, because another thread of its process has blocked. Its next two
    /// sleeps are not extended, since it must see the blocked thread twice before it hands off that
    /// thread's work.
    pub fn wake_sysmon(&mut self, stuck: Tid) {
        let Some(exact_sysmon_sleeps) = &mut self.process_of(stuck).exact_sysmon_sleeps else {
            return;
        };
        *exact_sysmon_sleeps = 2;
        self.wake_where(self.threads[&stuck].process, |wait| wait.is_sysmon_sleep);
    }

    /// Returns a thread's name for messages.
    pub fn describe(&self, tid: Tid) -> String {
        let Some(thread) = self.threads.get(&tid) else { return format!("thread {tid}") };
        let program =
            std::fs::read_to_string(format!("/proc/{}/comm", thread.process)).unwrap_or_default();
        format!("{} (thread {tid} on {})", program.trim(), thread.machine)
    }

    /// Registers the thread or process that `parent` has just created.
    pub fn adopt(&mut self, parent: Tid, child: Tid) -> Result<(), Error> {
        let Thread { mut process, machine, ref mut random, .. } = *self.thread(parent);
        let lineage = random.next_child();
        let is_thread = sys::kill(process, Some(child), 0).is_ok();
        self.process_of(parent).has_had_threads |= is_thread;
        if !is_thread {
            let inherited = &self.processes[&process];
            let new = Process {
                pidfd: pidfd_of(child)?,
                is_stopped: false,
                cpu_ns: 0,
                has_had_threads: false,
                has_received_sigterm: false,
                is_fork: true,
                had_io_signal: None,
                breakpoint_source: inherited.breakpoint_source.clone(),
                synced: FxHashSet::default(),
                signal_files: inherited.signal_files.clone(),
                ..*inherited
            };
            self.processes.insert(child, new);
            process = child;
        }
        self.add_thread(child, process, machine, lineage)
    }

    /// Waits for the first stop of a new thread, and makes it runnable.
    fn add_thread(
        &mut self,
        tid: Tid,
        process: Tid,
        machine: Ipv4Addr,
        lineage: Seed,
    ) -> Result<(), Error> {
        let may_have_signal =
            tid != process && self.threads.get(&process).is_some_and(|first| first.may_have_signal);
        let mut random = Streams::new(self.seed, lineage);
        let thread = Thread {
            process,
            machine,
            state: State::Runnable,
            call: None,
            may_have_signal,
            idle_calls: 0,
            free_stops: 0,
            passed: None,
            rank: random.schedule.random(),
            random,
            breakpoints: Breakpoints::default(),
            single_step_limit: None,
            since_call: SinceCall::default(),
            watch: Watch::default(),
            load: Load::default(),
            effect: None,
        };
        self.threads.insert(tid, thread);
        self.started_ns.insert(tid, self.now_ns);
        if !self.newborn.remove(&tid) {
            self.next_event(tid)?;
        }
        self.ready.push(tid);
        Ok(())
    }

    /// Lets a blocked thread try its call again.
    pub fn wake(&mut self, tid: Tid) {
        if matches!(self.thread(tid).state, State::Blocked(_)) {
            self.make_runnable(tid);
        }
    }

    pub fn make_runnable(&mut self, tid: Tid) {
        self.thread(tid).state = State::Runnable;
        if !self.process_of(tid).is_stopped {
            self.ready.push(tid);
        }
    }

    /// Emulates SIGSTOP or SIGCONT. `running` is the thread that has sent it.
    pub fn set_stopped(&mut self, process: Tid, is_stopped: bool, running: Tid) {
        let Some(entry) = self.processes.get_mut(&process) else { return };
        entry.is_stopped = is_stopped;
        let threads = self.threads_of(process);
        self.ready.retain(|tid| !threads.contains(tid));
        if is_stopped {
            threads.iter().for_each(|&tid| self.thread(tid).note_stop());
            self.unreported_stops.insert(process);
            if let Some(stat) = Stat::read(process) {
                self.wake_where(stat.parent, |wait| wait.for_child);
            }
        } else {
            self.unreported_stops.remove(&process);
            let is_ready =
                |tid: &Tid| *tid != running && matches!(self.threads[tid].state, State::Runnable);
            self.ready.extend(threads.into_iter().filter(is_ready));
        }
    }

    /// Notes that a signal was sent to a process, or to one of its threads.
    pub fn signalled(&mut self, process: Tid, thread: Option<Tid>) {
        for tid in self
            .threads_of(process)
            .into_iter()
            .filter(|&tid| thread.is_none_or(|only| only == tid))
        {
            self.thread(tid).may_have_signal = true;
            self.wake(tid);
        }
        self.newly_signalled.insert(process);
        if thread.is_none() {
            // Whichever thread runs first takes the signal. Linux prefers the first thread, and
            // Python relies on that.
            self.urgent.push_back(process);
        }
    }

    /// Sends a notice to the devices. Returns the first error that one of them reports.
    pub fn notify_devices(&mut self, notice: Notice) -> Result<(), Errno> {
        self.page.set_now(self.now_ns);
        let mut released = Vec::new();
        let result = self.devices.notify(notice, |device| {
            if self.page.take_release() {
                released.push(never_ns(device));
            }
        });
        for thread in self.threads.values_mut() {
            if let State::Held(until_ns) = &mut thread.state
                && released.contains(until_ns)
            {
                *until_ns = self.now_ns;
            }
        }
        result
    }

    /// Lets the parent of a child of vfork(2) go on.
    pub fn release_parent(&mut self, child: Tid) {
        if let Some(parent) = self.vfork_parent(child) {
            self.make_runnable(parent);
        }
    }

    /// Returns the thread that waits for `child` after vfork(2), and shares its memory.
    pub fn vfork_parent(&self, child: Tid) -> Option<Tid> {
        let waits = |thread: &Thread| matches!(thread.state, State::Vforked(tid) if tid == child);
        self.threads.iter().find(|(_, thread)| waits(thread)).map(|(&parent, _)| parent)
    }

    /// Waits until the thread `tid`, which has been resumed or killed, stops or ends.
    ///
    /// # Errors
    /// Fails if it blocks in the kernel.
    pub fn next_event(&mut self, tid: Tid) -> Result<Event, Error> {
        let mut asleep_since = None;
        loop {
            if let Some(event) = self.next_event_or_tick(tid, &mut asleep_since)? {
                return Ok(event);
            }
        }
    }

    /// Like [`World::next_event`], but returns `None` at a [tick](sys::start_ticks). `asleep_since`
    /// is kept from one call to the next.
    pub fn next_event_or_tick(
        &mut self,
        tid: Tid,
        asleep_since: &mut Option<Instant>,
    ) -> Result<Option<Event>, Error> {
        loop {
            if let Some(&code) = self.ended.get(&tid) {
                return Ok(Some(Event::Ended(code)));
            }
            // Waiting for one thread is much faster. But the end of a first thread is reported only
            // once the others have been reaped.
            let is_first_of_many =
                self.processes.get(&tid).is_some_and(|process| process.has_had_threads);
            let only = (!is_first_of_many && !self.has_waited_in_vain).then_some(tid);
            let waited = sys::wait(only, true);
            self.has_waited_in_vain = match waited {
                Ok(Some((from, _))) => only.is_none() && from != tid,
                Ok(None) | Err(_) => true,
            };
            match waited {
                Err(Errno::CHILD) if only.is_some() => {}
                Ok(Some((from, Event::Ended(code)))) => self.note_end(from, code),
                // A thread that executes a program takes the ID of its process.
                Ok(Some((from, event))) if from == tid || event == Event::Executed => {
                    return Ok(Some(event));
                }
                Ok(Some((from, _))) => drop(self.newborn.insert(from)),
                Ok(None) => {}
                Err(Errno::INTR) => {
                    return self.check_not_blocked(tid, asleep_since).map(|()| None);
                }
                Err(errno) => return Err(errno).doing("waiting for a thread"),
            }
        }
    }

    /// Moves a thread from the entry or the exit of a call to its entry, where it had these
    /// registers. Pending signals are discarded on the way, so they must be ones that it ignores.
    pub fn enter_again(&mut self, tid: Tid, entry: Registers) -> Result<(), Error> {
        const RESTARTING: &str = "restarting a system call";
        sys::set_registers(tid, before_call(entry)).doing(RESTARTING)?;
        loop {
            sys::resume(tid, Until::Event, 0).doing(RESTARTING)?;
            match self.next_event(tid)? {
                Event::Call => return Ok(()),
                Event::Signal(_) => {}
                event @ (Event::Boundary
                | Event::Spawned { .. }
                | Event::Executed
                | Event::Ended(_)) => {
                    return Err(format!("unexpected {event:?}")).doing(RESTARTING);
                }
            }
        }
    }

    fn note_end(&mut self, tid: Tid, code: u8) {
        // An orphan is reported a second time, to its new parent.
        if self.threads.contains_key(&tid) {
            self.ended.insert(tid, code);
        }
    }

    fn check_not_blocked(&self, tid: Tid, asleep_since: &mut Option<Instant>) -> Result<(), Error> {
        // Waiting for the CPU is 'R' and waiting for a disk is 'D', so a busy machine does not
        // count.
        if Stat::read(tid).is_none_or(|stat| stat.state != 'S') {
            *asleep_since = None;
        } else if asleep_since.get_or_insert_with(Instant::now).elapsed() > 3 * self.spin_limit {
            let call = std::fs::read_to_string(format!("/proc/{tid}/syscall")).unwrap_or_default();
            let number = call.split(' ').next().and_then(|number| number.parse().ok());
            let call = number.map_or_else(|| "the kernel".to_owned(), trace::name_of);
            return Err(Error::Blocked { thread: self.describe(tid), call });
        }
        Ok(())
    }

    /// Forgets a thread that has ended while its process goes on.
    pub fn remove_thread(&mut self, tid: Tid) {
        self.threads.remove(&tid);
        self.ended.remove(&tid);
        self.ready.retain(|&other| other != tid);
    }

    /// Reaps an exiting process and any that die with it, and then wakes the threads that this
    /// affects.
    ///
    /// Processes that die together exit in any order, so the state of the survivors is
    /// deterministic only after the last exit.
    pub fn reap_process(&mut self, process: Tid) -> Result<(), Error> {
        if self.page.take_power_cut() {
            self.network.forget_connections(self.threads[&process].machine);
        }
        let mut dead = BTreeSet::new();
        let mut dying = Some(process);
        while let Some(process) = dying {
            // The end of the first thread is reported last.
            let Event::Ended(code) = self.next_event(process)? else {
                return Err("it has stopped instead").doing("waiting for a process to end");
            };
            self.machine_of(process).activity.exits += 1;
            self.threads_of(process).into_iter().for_each(|tid| self.remove_thread(tid));
            self.processes.remove(&process);
            self.exit_codes.insert(process, code);
            dead.insert(process);
            // Look for another dying process, killed by a device or by its parent-death signal
            // (prctl(2)).
            let is_killed = |&(_, live): &(Tid, Tid)| sys::event_message(live) == Err(Errno::SRCH);
            dying = self.live_threads().into_iter().find(is_killed).map(|(process, _)| process);
        }
        // Reap the orphans now, so that no program sees one at a time that depends on the kernel.
        while let Ok(Some((tid, Event::Ended(code)))) = sys::wait(None, false) {
            self.note_end(tid, code);
        }
        self.timers.retain(|id, _| match id {
            TimerId::Alarm(process) | TimerId::Posix(process, _) => !dead.contains(process),
            TimerId::File(_) => true,
        });
        dead.into_iter().for_each(|process| self.release_parent(process));
        self.wake_changed_futexes(process);
        for (process, live) in self.live_threads() {
            if sys::has_process_signal(live) == Ok(true) {
                self.signalled(process, None);
            }
            self.wake_where(process, |wait| wait.for_child);
        }
        Ok(())
    }

    /// Wakes the threads whose futex no longer has the value on which they waited, if `process`
    /// could have changed it.
    ///
    /// When a thread ends or executes a program, the kernel clears its ID and marks its robust
    /// mutexes, and wakes only its own queues.
    pub fn wake_changed_futexes(&mut self, process: Tid) {
        let has_changed = |(&tid, thread): (&Tid, &Thread)| {
            let Queued::Waiting { key, address, value, .. } = thread.call.as_ref()?.futex else {
                return None;
            };
            let is_reachable = thread.process == process || matches!(key, FutexKey::Shared { .. });
            (is_reachable && Memory(tid).half_word(address) != Ok(value)).then_some(tid)
        };
        for tid in self.threads.iter().filter_map(has_changed).collect::<Vec<_>>() {
            self.wake_from_futex(tid);
        }
    }

    pub fn wake_from_futex(&mut self, tid: Tid) {
        self.thread(tid).call.as_mut().expect("it waits in a call").futex = Queued::Woken;
        self.wake(tid);
    }

    /// Wakes the processes to which the kernel has sent a signal about a descriptor.
    pub fn notice_io_signals(&mut self) {
        let mut signalled = Vec::new();
        for (&pid, process) in &mut self.processes {
            if let Some(had_signal) = &mut process.had_io_signal {
                let has_signal = sys::has_process_signal(pid) == Ok(true);
                if !std::mem::replace(had_signal, has_signal) && has_signal {
                    signalled.push(pid);
                }
            }
        }
        signalled.into_iter().for_each(|process| self.signalled(process, None));
    }

    /// Returns, for each process, one of its threads that has not exited.
    fn live_threads(&self) -> BTreeMap<Tid, Tid> {
        let live =
            self.threads.iter().rev().filter(|(_, thread)| !matches!(thread.state, State::Exited));
        live.map(|(&tid, thread)| (thread.process, tid)).insert_all()
    }

    /// Wakes the blocked threads of `process` whose wait `is_over` accepts.
    fn wake_where(&mut self, process: Tid, is_over: fn(&Wait) -> bool) {
        for tid in self.threads_of(process) {
            if matches!(&self.threads[&tid].state, State::Blocked(wait) if is_over(wait)) {
                self.make_runnable(tid);
            }
        }
    }
}

/// Returns the real device and inode numbers of a file.
pub fn identity(path: impl AsRef<Path>) -> Result<FileId, Errno> {
    rustix::fs::stat(path.as_ref()).map(|file| (file.st_dev, file.st_ino))
}

/// Returns the registers that skip the call, and go back to the instruction that made it.
pub fn before_call(entry: Registers) -> Registers {
    Registers { orig_rax: u64::MAX, rax: entry.orig_rax, rip: entry.rip - 2, ..entry }
}

fn pidfd_of(process: Tid) -> Result<OwnedFd, Error> {
    let pid = Pid::from_raw(process).expect("the kernel has chosen the ID");
    pidfd_open(pid, PidfdFlags::empty()).doing("opening a pidfd")
}

fn disk_stream(machine: Ipv4Addr, seed: Seed) -> Rng {
    seed.fork("disk").fork_index(machine.to_bits().into()).rng()
}
