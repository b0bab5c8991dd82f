//! Clocks and sleeps.

use std::mem::offset_of;

use libc::{timespec, timeval, timex};
use rustix::io::Errno;

use super::call::{Call, Disposition, Outcome};
use crate::tracer::clock::{ClockKind, Deadline, MICROSECOND, SECOND, TICK_NS};
use crate::tracer::memory::{Pointer, Time};
use crate::tracer::world::Wait;

/// How much longer than asked Linux lets a thread sleep (`PR_SET_TIMERSLACK` in prctl(2)).
const SLACK_NS: i64 = 50 * MICROSECOND;

/// The shortest sleep of Go's monitor thread, sysmon, which doubles it while idle.
///
/// Its wake-ups are costly to trace, and it has work only when another thread blocks. So its sleeps
/// are extended until that happens. Extending them unconditionally would keep a node from working
/// during a sync, and hide bugs.
const SYSMON_SLEEP_NS: i64 = 20 * MICROSECOND;
/// The length of an extended sleep, which equals sysmon's own maximum.
const EXTENDED_SLEEP_NS: i64 = 10_000 * MICROSECOND;

fn is_coarse(clock: i32) -> bool {
    matches!(clock, libc::CLOCK_REALTIME_COARSE | libc::CLOCK_MONOTONIC_COARSE)
}

fn read_clock(call: &mut Call<'_>, clock: i32) -> Result<i64, Errno> {
    let now_ns = call.world.now_ns;
    match ClockKind::of(clock) {
        Some(clock_kind) if is_coarse(clock) => {
            Ok(call.world.machine_of(call.tid).clock.read_coarse(clock_kind, now_ns))
        }
        Some(clock_kind) => Ok(call.now_ns(clock_kind)),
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
    Ok(Disposition::Return(0))
}

pub fn clock_getres(call: &mut Call<'_>, clock: i32, resolution: Pointer<timespec>) -> Outcome {
    read_clock(call, clock)?;
    call.memory
        .set_optional(resolution, Time::from_ns(if is_coarse(clock) { TICK_NS } else { 1 }))?;
    Ok(Disposition::Return(0))
}

pub fn gettimeofday(call: &mut Call<'_>, time: Pointer<timeval>, zone: Pointer<u64>) -> Outcome {
    call.memory.set_optional(time, Time::from_ns(call.now_ns(ClockKind::Wall)))?;
    call.memory.set_optional(zone, 0)?;
    Ok(Disposition::Return(0))
}

pub fn time(call: &mut Call<'_>, result: Pointer<i64>) -> Outcome {
    let seconds = read_clock(call, libc::CLOCK_REALTIME_COARSE)? / SECOND;
    call.memory.set_optional(result, seconds)?;
    Ok(Disposition::Return(seconds))
}

/// Reports a clock that is synchronized, and has no error that it knows of.
pub fn adjtimex(call: &mut Call<'_>, state: Pointer<timex>) -> Outcome {
    if call.memory.get::<u32>(state.field(offset_of!(timex, modes)))? != 0 {
        return Err(Errno::PERM.into());
    }
    call.memory.write(state.0, &[0; size_of::<timex>()])?;
    call.memory.set(
        state.field(offset_of!(timex, time)),
        timeval::from_ns(call.now_ns(ClockKind::Wall)),
    )?;
    Ok(Disposition::Return(libc::TIME_OK.into()))
}

pub fn clock_adjtime(call: &mut Call<'_>, _clock: i32, state: Pointer<timex>) -> Outcome {
    adjtimex(call, state)
}

pub fn nanosleep(
    call: &mut Call<'_>,
    time: Pointer<timespec>,
    remaining: Pointer<timespec>,
) -> Outcome {
    if call.pending.is_first_attempt && call.world.process_of(call.tid).is_go() {
        let time_ns = call.memory.get(time)?.to_ns()?;
        let is_sysmon_sleep = (0..=8).any(|doublings| time_ns == SYSMON_SLEEP_NS << doublings);
        match &mut call.world.process_of(call.tid).exact_sysmon_sleeps {
            Some(0) if is_sysmon_sleep => {
                call.time_out_after(Some(time_ns + SLACK_NS));
                return Ok(Disposition::Block(Wait {
                    deadline: Some(call.after(EXTENDED_SLEEP_NS)),
                    is_sysmon_sleep: true,
                    ..Wait::default()
                }));
            }
            Some(left) if is_sysmon_sleep => *left -= 1,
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
    let clock_kind = ClockKind::of(clock)
        .ok_or_else(|| call.deny("sleeping on a CPU clock", Errno::OPNOTSUPP))?;
    let is_absolute = flags & libc::TIMER_ABSTIME != 0;
    let time_ns = call.memory.get(time)?.to_ns()?.saturating_add(SLACK_NS);
    if is_absolute {
        call.pending.deadline = Some(Deadline { clock_kind, at_ns: time_ns });
    } else {
        call.time_out_after(Some(time_ns));
    }
    if call.has_timed_out() {
        return Ok(Disposition::Return(0));
    }
    if !call.is_interrupted()? {
        return call.block(Vec::new());
    }
    if !is_absolute {
        call.memory.set_optional(remaining, Time::from_ns(call.remaining_ns().unwrap_or(0)))?;
    }
    Err(Errno::INTR.into())
}
