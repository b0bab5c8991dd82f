//! Clocks and sleeps.

use std::mem::offset_of;

use libc::{timespec, timeval, timex};
use rustix::io::Errno;

use super::call::{Call, Outcome, Step};
use crate::tracer::clock::{Deadline, MICROSECOND, SECOND, Scale, TICK_NS};
use crate::tracer::memory::{Pointer, Time};
use crate::tracer::world::Wait;

/// How much longer than asked Linux lets a thread sleep (`PR_SET_TIMERSLACK` in prctl(2)).
const SLACK_NS: i64 = 50 * MICROSECOND;

/// Go's monitor thread naps for this long, or for a few doublings of it. It has work only when another thread is stuck, so its naps are
/// stretched until then. Stretching them regardless would keep a node from working during a sync, and hide bugs.
const NAP_NS: i64 = 20 * MICROSECOND;
const STRETCHED_NAP_NS: i64 = 10_000 * MICROSECOND;

fn is_coarse(clock: i32) -> bool {
    matches!(clock, libc::CLOCK_REALTIME_COARSE | libc::CLOCK_MONOTONIC_COARSE)
}

fn read_clock(call: &mut Call<'_>, clock: i32) -> Result<i64, Errno> {
    let now_ns = call.world.now_ns;
    match Scale::of(clock) {
        Some(scale) if is_coarse(clock) => {
            Ok(call.world.machine_of(call.tid).clock.read_coarse(scale, now_ns))
        }
        Some(scale) => Ok(call.now_ns(scale)),
        // Negative IDs are the CPU clocks of particular threads and processes.
        None if clock < 0
            || matches!(clock, libc::CLOCK_PROCESS_CPUTIME_ID | libc::CLOCK_THREAD_CPUTIME_ID) =>
        {
            Ok(call.world.process_of(call.tid).cpu_ns)
        }
        None => Err(Errno::INVAL),
    }
}

pub fn clock_gettime(call: &mut Call<'_>, clock: i32, time: Pointer<timespec>) -> Outcome {
    call.memory.set(time, Time::from_ns(read_clock(call, clock)?))?;
    Ok(Step::Return(0))
}

pub fn clock_getres(call: &mut Call<'_>, clock: i32, resolution: Pointer<timespec>) -> Outcome {
    read_clock(call, clock)?;
    call.memory.set_optional(resolution, Time::from_ns(if is_coarse(clock) { TICK_NS } else { 1 }))?;
    Ok(Step::Return(0))
}

pub fn gettimeofday(call: &mut Call<'_>, time: Pointer<timeval>, zone: Pointer<u64>) -> Outcome {
    call.memory.set_optional(time, Time::from_ns(call.now_ns(Scale::Wall)))?;
    call.memory.set_optional(zone, 0)?;
    Ok(Step::Return(0))
}

pub fn time(call: &mut Call<'_>, result: Pointer<i64>) -> Outcome {
    let seconds = read_clock(call, libc::CLOCK_REALTIME_COARSE)? / SECOND;
    call.memory.set_optional(result, seconds)?;
    Ok(Step::Return(seconds))
}

/// Reports a clock that is synchronized, and has no error that it knows of.
pub fn adjtimex(call: &mut Call<'_>, state: Pointer<timex>) -> Outcome {
    if call.memory.get::<u32>(state.field(offset_of!(timex, modes)))? != 0 {
        return Err(Errno::PERM.into());
    }
    call.memory.write(state.0, &[0; size_of::<timex>()])?;
    call.memory.set(state.field(offset_of!(timex, time)), timeval::from_ns(call.now_ns(Scale::Wall)))?;
    Ok(Step::Return(libc::TIME_OK.into()))
}

pub fn clock_adjtime(call: &mut Call<'_>, _clock: i32, state: Pointer<timex>) -> Outcome {
    adjtimex(call, state)
}

pub fn nanosleep(call: &mut Call<'_>, time: Pointer<timespec>, remaining: Pointer<timespec>) -> Outcome {
    if call.pending.is_first_attempt && call.world.process_of(call.tid).exact_naps.is_some() {
        let time_ns = call.memory.get(time)?.to_ns()?;
        let is_nap = (0..=8).any(|doublings| time_ns == NAP_NS << doublings);
        match &mut call.world.process_of(call.tid).exact_naps {
            Some(0) if is_nap => {
                call.time_out_after(Some(time_ns + SLACK_NS));
                return Ok(Step::Block(Wait {
                    deadline: Some(call.after(STRETCHED_NAP_NS)),
                    is_nap: true,
                    ..Wait::default()
                }));
            }
            Some(left) if is_nap => *left -= 1,
            Some(_) | None => {}
        }
    }
    clock_nanosleep(call, libc::CLOCK_MONOTONIC, 0, time, remaining)
}

pub fn clock_nanosleep(
    call: &mut Call<'_>,
    clock: i32,
    flags: i32,
    time: Pointer<timespec>,
    remaining: Pointer<timespec>,
) -> Outcome {
    let scale = Scale::of(clock).ok_or_else(|| call.deny("sleeping on a CPU clock", Errno::OPNOTSUPP))?;
    let is_absolute = flags & libc::TIMER_ABSTIME != 0;
    let time_ns = call.memory.get(time)?.to_ns()?.saturating_add(SLACK_NS);
    if is_absolute {
        call.pending.deadline = Some(Deadline { scale, at_ns: time_ns });
    } else {
        call.time_out_after(Some(time_ns));
    }
    if call.has_timed_out() {
        return Ok(Step::Return(0));
    }
    if !call.is_interrupted()? {
        return call.block(Vec::new());
    }
    if !is_absolute {
        call.memory.set_optional(remaining, Time::from_ns(call.remaining_ns().unwrap_or(0)))?;
    }
    Err(Errno::INTR.into())
}
