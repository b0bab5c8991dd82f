//! A [`Thread`], its pending call, and what it waits for.

use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::PollFlags;

use super::Load;
use crate::trace;
use crate::tracer::clock::Deadline;
use crate::tracer::random::Streams;
use crate::tracer::sys::{Breakpoints, FileId, Registers, Tid};

pub struct Thread {
    pub process: Tid,
    pub machine: Ipv4Addr,
    pub state: State,
    /// The call at whose entry it is stopped, until that call has been carried out.
    pub call: Option<Pending>,
    /// Whether a signal may be pending for it. Finding out is slow, so that happens only if this is
    /// set.
    pub may_have_signal: bool,
    /// The number of its consecutive empty polls and yields.
    pub idle_calls: u32,
    /// The weighted count of the stops that took no virtual time since it last blocked in a call.
    pub free_stops: u32,
    /// The record of the call that the kernel is about to carry out, which still lacks the result.
    pub passed: Option<trace::Record>,
    pub random: Streams,
    /// Its random priority, redrawn for each turn. The ready thread with the lowest value runs.
    pub rank: u32,
    /// The hardware breakpoints that are currently set.
    pub breakpoints: Breakpoints,
    /// The [single-step limit](crate::tracer::slow_points), if it is to be single-stepped when it
    /// resumes.
    pub single_step_limit: Option<u32>,
    pub since_call: SinceCall,
    pub watch: Watch,
    pub load: Load,
    /// The recorded call that it is completing: the index in [`super::World::effects`], and the
    /// result once that is known. A device may still delay the return.
    pub effect: Option<(usize, Option<i64>)>,
}

impl Thread {
    /// Marks its blocked call to fail with `EINTR` after SIGCONT, if it is a call that SIGSTOP
    /// interrupts.
    pub fn note_stop(&mut self) {
        if let (State::Blocked(_), Some(call)) = (&self.state, &mut self.call)
            && call.on_stop == OnStop::Fails
        {
            call.on_stop = OnStop::HasFailed;
        }
    }
}

/// What becomes of a waiting call if its process is stopped and continued. See signal(7).
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnStop {
    GoesOn,
    /// It fails with `EINTR`, even without a handler.
    Fails,
    /// The process was stopped, and the call has yet to return `EINTR`.
    HasFailed,
}

/// What a thread has done since its last call.
#[derive(Default)]
pub struct SinceCall {
    /// The number of hardware breakpoint hits at slow points.
    pub hits: u32,
    /// The number of breakpoint hits in spin loops without a `pause`, since it last spun.
    pub spin_hits: u32,
    /// The number of times that it was found spinning.
    pub spins: u32,
    /// The number of times that it has passed the breakpoint of a [busy
    /// loop](crate::tracer::busy_loops).
    pub iterations: u32,
    /// The last race point at which it has stalled.
    pub stalled_at: Option<u64>,
    /// The hashes of its state at the breakpoints in spin loops, since it last spun. A repeated
    /// hash means that it spins.
    pub states: Vec<u64>,
    /// The single-step limit, if a system call interrupted the stepping. Stepping resumes unless
    /// the call is [`CallClass::Visible`].
    pub single_step_limit: Option<u32>,
}

impl SinceCall {
    /// Counts a spin. Other threads run next and may end it, so the next one needs new evidence.
    pub fn note_spin(&mut self) {
        self.spins += 1;
        self.spin_hits = 0;
        self.states.clear();
    }
}

/// What the [watchdog](crate::tracer::watchdog) knows about a thread.
#[derive(Default)]
pub struct Watch {
    /// The true time and the thread's CPU time at the tick from which the watchdog measures.
    pub start: Option<(i64, Duration)>,
    /// Whether it has exceeded the spin limit, and so is preempted by a real timer and charged
    /// virtual time for computing.
    pub is_time_sliced: bool,
    /// The number of times that the watchdog has found it spinning.
    pub spins: usize,
    /// Whether it has spun in a loop that cannot have a breakpoint.
    pub is_suspect: bool,
    /// Whether a SIGSTOP of the watchdog is pending.
    pub has_stray_stop: bool,
}

pub enum State {
    Runnable,
    Blocked(Wait),
    /// A device has made its last call take until this true time.
    Held(i64),
    /// It waits until this child of vfork(2) executes a program or ends.
    Vforked(Tid),
    /// It is the first thread of its process, and has exited before the others.
    Exited,
}

/// How a system call affects the schedule.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CallClass {
    /// A scheduling point: other threads can observe the call. It takes virtual time, and another
    /// thread may run first.
    Visible,
    /// A write of a log line whose first words have this hash. It takes no time and consumes no
    /// random numbers, but may be a slow point.
    LogLine(u64),
    /// A call that no node can observe, such as a lookup in a search path. It takes no time,
    /// consumes no random numbers and is left out of the trace.
    Invisible,
}

/// A call that has not been carried out yet. Its emulation is tried again whenever the thread is
/// woken.
pub struct Pending {
    pub registers: Registers,
    pub class: CallClass,
    pub is_first_attempt: bool,
    /// Whether a trap has paused it before it could send, so that its effect is still to be
    /// recorded.
    pub is_held_back: bool,
    /// When it times out. Computed in the first attempt.
    pub deadline: Option<Deadline>,
    /// The true time at which it has first blocked.
    pub blocked_at_ns: Option<i64>,
    /// Whether it would return at once on Linux, and blocks only to slow down a loop that polls.
    pub is_backoff: bool,
    pub on_stop: OnStop,
    pub futex: Queued,
    /// The reading end of the FIFO that it opens.
    pub fifo: Option<OwnedFd>,
    /// The bytes that it writes, or those that it has received so far.
    pub bytes: Vec<u8>,
    /// How many of them have been written.
    pub written: usize,
    /// Its position in [`super::World::effects`], if it is watched.
    pub effect: Option<usize>,
}

impl Pending {
    pub fn new(registers: Registers, class: CallClass) -> Pending {
        Pending {
            registers,
            class,
            is_first_attempt: true,
            is_held_back: false,
            deadline: None,
            blocked_at_ns: None,
            is_backoff: false,
            on_stop: OnStop::GoesOn,
            futex: Queued::No,
            fifo: None,
            bytes: Vec::new(),
            written: 0,
            effect: None,
        }
    }
}

/// A thread's place in the queue of a futex.
#[derive(Clone, Copy)]
pub enum Queued {
    No,
    /// `address` and `value` are what the thread has waited on. Smaller tickets are woken first.
    Waiting {
        key: FutexKey,
        bits: u32,
        ticket: u64,
        address: u64,
        value: u32,
    },
    Woken,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FutexKey {
    Private { process: Tid, address: u64 },
    Shared { file: FileId, offset: u64 },
}

/// What wakes a blocked thread, besides a signal or a futex.
#[derive(Default)]
pub struct Wait {
    pub deadline: Option<Deadline>,
    /// Copies of the thread's descriptors.
    pub descriptors: Vec<(OwnedFd, PollFlags)>,
    /// Whether the end of any process wakes it.
    pub for_child: bool,
    /// Whether it is an extended sleep of Go's sysmon thread, which [`super::World::wake_sysmon`]
    /// cuts short.
    pub is_sysmon_sleep: bool,
}
