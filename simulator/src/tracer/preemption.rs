//! Preempts a thread *between* its system calls, so that it starves no other.
//!
//! Other threads normally run only while a thread is at a call. If a loop makes all its calls in
//! one state, they never see another, and may starve:
//!
//! - A goroutine that only allocates makes its calls while the garbage collector has stopped the
//!   world. Go's monitor thread preempts only a goroutine that it sees running.
//! - A loop that makes its calls under a lock has taken that again before a waiter gets to run.
//!
//! Linux preempts a thread anywhere. So a thread that has been busy for a while also stalls at
//! places that the seed chooses: some instructions after a call, which reaches the code near it, or
//! at a later read of a clock, which reaches further at no cost. Neither depends on real time.
//! A thread that wakes a starved one stalls too, just after that call.
//!
//! Loops without calls are left to the [watchdog](super::watchdog).

use rand::RngExt as _;

use super::clock::{MICROSECOND, MILLISECOND};
use super::instruction::{Instruction, Stepped, step};
use super::random::CheapRng;
use super::sys::{self, Breakpoints, CLOCK_READ_NS, Event, Tid};
use super::world::{Preemption, Trust, World};
use crate::Error;
use crate::error::Doing;

const PREEMPTING: &str = "preempting a thread";

/// The length of a stall, and the least time for which a thread runs between two. A busy thread
/// thus gets half of a processor, as on Linux beside one other.
pub const STALL_NS: i64 = MILLISECOND;

/// A stall comes after fewer than 2ⁿ steps, for n below this. A step costs as much as a call, and
/// 256 lead from a call through its wrappers to the code around it.
const STEP_BITS: u32 = 9;
/// Likewise for the reads of a clock. A cycle of Go's garbage collector has some dozens.
const READ_BITS: u32 = 6;

/// A thread counts as starved once it has been woken so often, and has only waited again. With a
/// lock that is held for a millisecond at a time, Linux lets it in after about as many attempts.
const MAX_FRUITLESS_WAKES: u32 = 32;
/// How long its waker then stalls: enough for a few calls, but too little to slow down a producer
/// whose consumer merely looks starved.
const HEAD_START_NS: i64 = 10 * MICROSECOND;

/// Plans a preemption, if one is due, for a thread at the visible call with this `number`. Returns
/// whether the call is the read of a clock at which it stalls now.
pub fn at_call(world: &mut World, tid: Tid, number: u64) -> bool {
    if number != libc::SYS_futex as u64 {
        world.thread(tid).load.fruitless_wakes = 0;
    }
    let process = world.process_of(tid);
    // Only the threads of one process wait for each other without a call.
    if !process.has_had_threads || process.trust == Trust::Controller {
        return false;
    }
    let thread = world.thread(tid);
    let is_clock_read = number == libc::SYS_clock_gettime as u64;
    let load = &mut thread.load;
    if !load.is_busy() || thread.watch.is_time_sliced {
        load.preemption = None;
        return false;
    }
    if is_clock_read && matches!(load.preemption, Some(Preemption::AtClockRead { .. })) {
        load.preemption = None;
        return true;
    }
    // A new thread would inherit the flag for single steps.
    if load.since_preemption_ns < STALL_NS || number == libc::SYS_clone as u64 {
        return false;
    }
    // Slow points use the occasions from 0 upwards.
    let mut random = thread.random.independent(u64::MAX);
    let planned = match random.random_range(0..4) {
        // Otherwise it would always be the same call of a loop.
        0 => return false,
        1 => Preemption::AfterCall { steps: any_scale(&mut random, STEP_BITS), stall_ns: STALL_NS },
        _ => {
            let reads = any_scale(&mut random, READ_BITS);
            Preemption::AtClockRead { slice_ns: i64::from(reads) * CLOCK_READ_NS }
        }
    };
    load.since_preemption_ns = 0;
    load.preemption = Some(planned);
    false
}

/// Returns a number below 2ⁿ, for a random n below `bits`.
fn any_scale(random: &mut CheapRng, bits: u32) -> u32 {
    let scale = random.random_range(0..bits);
    random.random_range(0..1 << scale)
}

/// Notes that `waker` wakes a thread from a futex. If that one seems to lose each race for a lock,
/// it may run before the waker goes on.
pub fn at_wake(world: &mut World, waker: Tid, woken: Tid) {
    let process = world.process_of(waker);
    // Go's futexes only park idle threads, and its locks hand themselves over.
    if process.trust == Trust::Controller || process.is_go() {
        return;
    }
    world.thread(waker).load.fruitless_wakes = 0;
    let load = &mut world.thread(woken).load;
    load.fruitless_wakes = load.fruitless_wakes.saturating_add(1);
    if load.fruitless_wakes <= MAX_FRUITLESS_WAKES {
        return;
    }
    let thread = world.thread(waker);
    // Either order can starve one of the two.
    if thread.random.independent(u64::MAX - 1).random() {
        let planned = Preemption::AfterCall { steps: 0, stall_ns: HEAD_START_NS };
        thread.load.preemption.get_or_insert(planned);
    }
}

/// Lets a thread execute up to `steps` instructions, and stops it before its next call. Returns the
/// event that has stopped it sooner, if any.
///
/// It passes all breakpoints, because a replay has other ones and must reach the same place.
pub fn advance(world: &mut World, tid: Tid, steps: u32) -> Result<Option<Event>, Error> {
    // A device may have killed the thread during its call.
    let Ok(registers) = sys::registers(tid) else { return world.next_event(tid).map(Some) };
    let breakpoints = std::mem::take(&mut world.thread(tid).breakpoints);
    if breakpoints != Breakpoints::default() {
        // This fails only where they could not be set either.
        let _ = sys::set_breakpoints(tid, breakpoints, Breakpoints::default());
    }
    let points = world.process_of(tid).breakpoint_source.race_points();
    let mut address = registers.rip;
    for _ in 0..steps {
        let patched = points.as_ref().filter(|points| points.borrow().patches.is_set(tid, address));
        if let Some(points) = patched {
            points.borrow().patches.clear(tid, address).doing(PREEMPTING)?;
        }
        let can_be_stepped = Instruction::at(tid, address).can_be_stepped();
        let stepped = if can_be_stepped { Some(step(world, tid, address)?) } else { None };
        if let Some(points) = patched {
            points.borrow_mut().patches.set(tid, address);
        }
        match stepped {
            Some(Stepped::To(registers)) => address = registers.rip,
            Some(Stepped::Stopped(event)) => return Ok(Some(event)),
            None => break,
        }
    }
    Ok(None)
}
