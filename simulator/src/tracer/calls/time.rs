//! Clocks, sleeps and timers.

use std::os::fd::{AsFd, AsRawFd};

use rustix::io::Errno;

use super::call::{Call, Descriptor, Failure, Outcome, Step};
use crate::tracer::clock::{Deadline, MICROSECOND, SECOND, Scale};
use crate::tracer::sys::{self, Tid};
use crate::tracer::world::{Timer, TimerId, World};

/// How much longer than asked Linux lets a thread sleep (`PR_SET_TIMERSLACK` in prctl(2)).
const SLACK_NS: i64 = 50 * MICROSECOND;

/// The size of `timespec` and of `timeval`.
const TIME_BYTES: u64 = 16;

fn read_clock(call: &mut Call<'_>, clock: i32) -> Result<i64, Errno> {
    match Scale::of(clock) {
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

pub fn clock_gettime(call: &mut Call<'_>) -> Outcome {
    let now_ns = read_clock(call, call.int(0))?;
    call.memory.write_time(call.arguments[1], 1, now_ns)?;
    Ok(Step::Return(0))
}

pub fn clock_getres(call: &mut Call<'_>) -> Outcome {
    read_clock(call, call.int(0))?;
    call.memory.write_time(call.arguments[1], 1, 1)?;
    Ok(Step::Return(0))
}

pub fn gettimeofday(call: &mut Call<'_>) -> Outcome {
    call.memory.write_time(call.arguments[0], MICROSECOND, call.now_ns(Scale::Wall))?;
    call.memory.write_optional(call.arguments[1], &[0; 8])?;
    Ok(Step::Return(0))
}

pub fn time(call: &mut Call<'_>) -> Outcome {
    let seconds = call.now_ns(Scale::Wall) / SECOND;
    call.memory.write_optional(call.arguments[0], &seconds.to_le_bytes())?;
    Ok(Step::Return(seconds))
}

pub fn nanosleep(call: &mut Call<'_>) -> Outcome {
    call.time_out_after(Some(call.memory.time_ns(call.arguments[0], 1)?.saturating_add(SLACK_NS)));
    sleep(call, call.arguments[1])
}

pub fn clock_nanosleep(call: &mut Call<'_>) -> Outcome {
    let scale = Scale::of(call.int(0)).ok_or_else(|| call.refuse("clock_nanosleep on a CPU clock"))?;
    let at_ns = call.memory.time_ns(call.arguments[2], 1)?.saturating_add(SLACK_NS);
    if call.int(1) & libc::TIMER_ABSTIME != 0 {
        call.pending.deadline = Some(Deadline { scale, at_ns });
        return sleep(call, 0);
    }
    call.time_out_after(Some(at_ns));
    sleep(call, call.arguments[3])
}

fn sleep(call: &mut Call<'_>, remaining_at: u64) -> Outcome {
    if call.has_timed_out() {
        return Ok(Step::Return(0));
    }
    if call.is_interrupted()? {
        call.memory.write_time(remaining_at, 1, call.remaining_ns().unwrap_or(0))?;
        return Err(Errno::INTR.into());
    }
    call.block(Vec::new())
}

/// Returns the interval of a timer and the time until it expires. Both are 0 if it is not set.
fn setting(call: &mut Call<'_>, id: TimerId) -> (i64, i64) {
    let Some(timer) = call.world.process_of(call.tid).timers.get(&id).copied() else { return (0, 0) };
    (timer.interval_ns, (timer.deadline.at_ns - call.now_ns(timer.deadline.scale)).max(MICROSECOND))
}

/// Writes a timer's setting as `itimerval` or `itimerspec`, unless `address` is null.
fn write_setting(call: &mut Call<'_>, id: TimerId, address: u64, unit_ns: i64) -> Outcome {
    if address != 0 {
        let (interval_ns, remaining_ns) = setting(call, id);
        call.memory.write_time(address, unit_ns, interval_ns)?;
        call.memory.write_time(address + TIME_BYTES, unit_ns, remaining_ns)?;
    }
    Ok(Step::Return(0))
}

fn set_timer(call: &mut Call<'_>, id: TimerId, deadline: Option<Deadline>, interval_ns: i64) {
    let timers = &mut call.world.process_of(call.tid).timers;
    match deadline {
        Some(deadline) => timers.insert(id, Timer { machine: call.machine, deadline, interval_ns }),
        None => timers.remove(&id),
    };
}

pub fn alarm(call: &mut Call<'_>) -> Outcome {
    let (_, remaining_ns) = setting(call, TimerId::Alarm);
    let seconds = i64::from(call.arguments[0] as u32);
    let deadline = (seconds > 0).then(|| call.after(seconds * SECOND));
    set_timer(call, TimerId::Alarm, deadline, 0);
    // Linux rounds to the nearest second, but not to 0.
    Ok(Step::Return(((remaining_ns + SECOND / 2) / SECOND).max((remaining_ns > 0).into())))
}

pub fn setitimer(call: &mut Call<'_>) -> Outcome {
    let [_, new, old, ..] = call.arguments;
    let (interval_ns, value_ns) =
        (call.memory.time_ns(new, MICROSECOND)?, call.memory.time_ns(new + TIME_BYTES, MICROSECOND)?);
    if call.int(0) != libc::ITIMER_REAL {
        if value_ns != 0 {
            return Err(call.refuse("setitimer on CPU time"));
        }
        return Ok(call.memory.write_optional(old, &[0; 32]).map(|()| Step::Return(0))?);
    }
    write_setting(call, TimerId::Alarm, old, MICROSECOND)?;
    let deadline = (value_ns > 0).then(|| call.after(value_ns));
    set_timer(call, TimerId::Alarm, deadline, interval_ns);
    Ok(Step::Return(0))
}

pub fn getitimer(call: &mut Call<'_>) -> Outcome {
    if call.int(0) != libc::ITIMER_REAL {
        return Ok(call.memory.write(call.arguments[1], &[0; 32]).map(|()| Step::Return(0))?);
    }
    write_setting(call, TimerId::Alarm, call.arguments[1], MICROSECOND)
}

/// Creates a real timerfd, which is never armed. [`fire_timers`] sets its count.
pub fn timerfd_create(call: &mut Call<'_>) -> Outcome {
    call.execute_then(|call, descriptor| {
        // An earlier timer or signalfd with this descriptor has been closed.
        call.world.process_of(call.tid).signal_files.remove(&(descriptor as i32));
        set_timer(call, TimerId::Descriptor(descriptor as i32), None, 0);
        Ok(descriptor)
    })
}

pub fn scale_of_timer(timer: &Descriptor) -> Result<Scale, Failure> {
    let information = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", timer.file.as_raw_fd()));
    let clock = information
        .ok()
        .and_then(|text| text.lines().find_map(|line| line.strip_prefix("clockid: ")?.parse().ok()));
    Ok(clock.and_then(Scale::of).ok_or(Errno::INVAL)?)
}

pub fn timerfd_settime(call: &mut Call<'_>) -> Outcome {
    let (id, [_, _, new, old, ..]) = (TimerId::Descriptor(call.int(0)), call.arguments);
    let timer = call.descriptor(call.int(0))?;
    let scale = scale_of_timer(&timer)?;
    let (interval_ns, value_ns) = (call.memory.time_ns(new, 1)?, call.memory.time_ns(new + TIME_BYTES, 1)?);
    write_setting(call, id, old, 1)?;
    take_expirations(&timer)?;
    let is_absolute = call.int(1) & libc::TFD_TIMER_ABSTIME != 0;
    let deadline = if is_absolute { Deadline { scale, at_ns: value_ns } } else { call.after(value_ns) };
    set_timer(call, id, (value_ns > 0).then_some(deadline), interval_ns);
    Ok(Step::Return(0))
}

pub fn timerfd_gettime(call: &mut Call<'_>) -> Outcome {
    scale_of_timer(&call.descriptor(call.int(0))?)?;
    write_setting(call, TimerId::Descriptor(call.int(0)), call.arguments[1], 1)
}

pub fn take_expirations(timer: &Descriptor) -> Result<u64, Errno> {
    let mut count = [0; 8];
    if timer.is_ready(rustix::event::PollFlags::IN)? {
        rustix::io::read(&timer.file, &mut count)?;
    }
    Ok(u64::from_le_bytes(count))
}

/// Fires the timers that have expired, and returns the true time at which the next one does. O(processes + timers).
pub fn fire_timers(world: &mut World) -> Option<i64> {
    let (mut fired, mut next_ns) = (Vec::new(), None::<i64>);
    for (&pid, process) in &mut world.processes {
        process.timers.retain(|&id, timer| {
            let clock = world.machines[&timer.machine].clock;
            let late_ns = clock.read(timer.deadline.scale, world.now_ns) - timer.deadline.at_ns;
            if late_ns >= 0 {
                let count = 1 + late_ns.checked_div(timer.interval_ns).unwrap_or(0);
                fired.push((pid, id, count.cast_unsigned()));
                if timer.interval_ns == 0 {
                    return false;
                }
                timer.deadline.at_ns =
                    timer.deadline.at_ns.saturating_add(count.saturating_mul(timer.interval_ns));
            }
            let at_ns = clock.reaches(timer.deadline);
            next_ns = Some(next_ns.map_or(at_ns, |next_ns| next_ns.min(at_ns)));
            true
        });
    }
    for (pid, id, count) in fired {
        // A timerfd that was closed while it was armed is forgotten now.
        if fire(world, pid, id, count).is_err() {
            world.process_of(pid).timers.remove(&id);
        }
    }
    next_ns
}

fn fire(world: &mut World, process: Tid, id: TimerId, count: u64) -> Result<(), Failure> {
    match id {
        TimerId::Alarm => {
            sys::kill(process, None, libc::SIGALRM)?;
            world.signalled(process, None);
        }
        TimerId::Descriptor(descriptor) => {
            let timer = Descriptor::of(&world.processes[&process], descriptor)?;
            scale_of_timer(&timer)?;
            sys::set_expirations(timer.file.as_fd(), take_expirations(&timer)? + count)?;
        }
    }
    Ok(())
}
