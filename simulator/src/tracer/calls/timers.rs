//! Timers. None of the kernel's is ever armed: [`fire_timers`] sends the signals, and sets the
//! counts of timerfds.
//!
//! All timerfds have the same inode. To tell them apart, under any descriptor and in any process,
//! each carries a *tag* as the interval of its real timer.

use std::os::fd::AsFd;

use libc::{itimerspec, itimerval, sigevent};
use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec};

use super::arguments::Fd;
use super::call::{Call, Descriptor, Disposition, Outcome};
use crate::tracer::clock::{ClockKind, Deadline, MICROSECOND, SECOND};
use crate::tracer::memory::{Pointer, Time};
use crate::tracer::sys::{self, Readable, Tid};
use crate::tracer::world::{Expiry, Timer, TimerId, World};

/// Returns the interval of a timer and the time until it expires. Both are 0 if it is not set.
fn setting<T: Time>(call: &mut Call<'_>, id: TimerId) -> (T, T) {
    let Some(&Timer { deadline: Some(deadline), interval_ns, .. }) = call.world.timers.get(&id)
    else {
        return (T::from_ns(0), T::from_ns(0));
    };
    (
        T::from_ns(interval_ns),
        T::from_ns((deadline.at_ns - call.now_ns(deadline.clock_kind)).max(MICROSECOND)),
    )
}

fn write_setting(call: &mut Call<'_>, id: TimerId, result: Pointer<itimerspec>) -> Outcome {
    let (it_interval, it_value) = setting(call, id);
    call.memory.set_optional(result, itimerspec { it_interval, it_value })?;
    Ok(Disposition::Return(0))
}

fn unset_timer(call: &Call<'_>, clock_kind: ClockKind, expiry: Expiry) -> Timer {
    Timer { machine: call.machine, clock_kind, deadline: None, interval_ns: 0, expiry }
}

fn set_timer(
    call: &mut Call<'_>,
    id: TimerId,
    timer: Timer,
    is_absolute: bool,
    new: Pointer<itimerspec>,
    old: Pointer<itimerspec>,
) -> Outcome {
    let new = call.memory.get(new)?;
    let interval_ns = new.it_interval.to_ns()?;
    let value_ns = new.it_value.to_ns()?;
    write_setting(call, id, old)?;
    let deadline = if is_absolute {
        Deadline { clock_kind: timer.clock_kind, at_ns: value_ns }
    } else {
        call.after(value_ns)
    };
    call.world
        .timers
        .insert(id, Timer { deadline: (value_ns > 0).then_some(deadline), interval_ns, ..timer });
    Ok(Disposition::Return(0))
}

fn set_alarm(call: &mut Call<'_>, value_ns: i64, interval_ns: i64) {
    let timer = unset_timer(
        call,
        ClockKind::Monotonic,
        Expiry::Signal { signal: libc::SIGALRM, thread: None, value: 0 },
    );
    let deadline = (value_ns > 0).then(|| call.after(value_ns));
    call.world
        .timers
        .insert(TimerId::Alarm(call.process), Timer { deadline, interval_ns, ..timer });
}

pub fn alarm(call: &mut Call<'_>, seconds: u32) -> Outcome {
    let remaining_ns = setting::<libc::timespec>(call, TimerId::Alarm(call.process)).1.to_ns()?;
    set_alarm(call, i64::from(seconds) * SECOND, 0);
    // Linux rounds to the nearest second, but not to 0.
    Ok(Disposition::Return(((remaining_ns + SECOND / 2) / SECOND).max((remaining_ns > 0).into())))
}

pub fn setitimer(
    call: &mut Call<'_>,
    which: i32,
    new: Pointer<itimerval>,
    old: Pointer<itimerval>,
) -> Outcome {
    let new = call.memory.get(new)?;
    let interval_ns = new.it_interval.to_ns()?;
    let value_ns = new.it_value.to_ns()?;
    getitimer(call, which, old)?;
    if which == libc::ITIMER_REAL {
        set_alarm(call, value_ns, interval_ns);
    } else if value_ns != 0 {
        call.note_missing("timers of CPU time");
    }
    Ok(Disposition::Return(0))
}

pub fn getitimer(call: &mut Call<'_>, which: i32, result: Pointer<itimerval>) -> Outcome {
    let value = match which {
        libc::ITIMER_REAL => {
            let (it_interval, it_value) = setting(call, TimerId::Alarm(call.process));
            itimerval { it_interval, it_value }
        }
        libc::ITIMER_VIRTUAL | libc::ITIMER_PROF => itimerval::zeroed(),
        _ => return Err(Errno::INVAL.into()),
    };
    call.memory.set_optional(result, value)?;
    Ok(Disposition::Return(0))
}

pub fn timer_create(
    call: &mut Call<'_>,
    clock: i32,
    event: Pointer<sigevent>,
    result: Pointer<i32>,
) -> Outcome {
    let clock_kind =
        ClockKind::of(clock).ok_or_else(|| call.deny("timers of CPU time", Errno::OPNOTSUPP))?;
    let is_free =
        |number: &i32| !call.world.timers.contains_key(&TimerId::Posix(call.process, *number));
    let number = (0..i32::MAX).find(is_free).ok_or(Errno::AGAIN)?;
    let expiry = match (!event.is_null()).then(|| call.memory.get(event)).transpose()? {
        None => Expiry::Signal { signal: libc::SIGALRM, thread: None, value: number as u64 },
        Some(sigevent { sigev_notify: libc::SIGEV_NONE, .. }) => Expiry::Nothing,
        Some(event) => Expiry::Signal {
            signal: event.sigev_signo,
            thread: (event.sigev_notify == libc::SIGEV_THREAD_ID)
                .then_some(event.sigev_notify_thread_id),
            value: event.sigev_value.sival_ptr as u64,
        },
    };
    call.memory.set(result, number)?;
    call.world
        .timers
        .insert(TimerId::Posix(call.process, number), unset_timer(call, clock_kind, expiry));
    Ok(Disposition::Return(0))
}

pub fn timer_settime(
    call: &mut Call<'_>,
    number: i32,
    flags: i32,
    new: Pointer<itimerspec>,
    old: Pointer<itimerspec>,
) -> Outcome {
    let id = TimerId::Posix(call.process, number);
    let timer = *call.world.timers.get(&id).ok_or(Errno::INVAL)?;
    set_timer(call, id, timer, flags & libc::TIMER_ABSTIME != 0, new, old)
}

pub fn timer_gettime(call: &mut Call<'_>, number: i32, result: Pointer<itimerspec>) -> Outcome {
    let id = TimerId::Posix(call.process, number);
    call.world.timers.get(&id).ok_or(Errno::INVAL)?;
    write_setting(call, id, result)
}

pub fn timer_delete(call: &mut Call<'_>, number: i32) -> Outcome {
    call.world.timers.remove(&TimerId::Posix(call.process, number)).ok_or(Errno::INVAL)?;
    Ok(Disposition::Return(0))
}

/// Returns the tag of a timerfd, which is odd for a wall clock, and 0 for one that stands in for a
/// signalfd.
pub fn tag_of(descriptor: &Descriptor) -> Result<i64, Errno> {
    Ok(rustix::time::timerfd_gettime(&descriptor.file)?.it_interval.tv_nsec)
}

pub fn timerfd_create(call: &mut Call<'_>, clock: i32) -> Outcome {
    call.execute_then(|call, fd| {
        call.world.next_ticket += 1;
        let tag = 2 * (call.world.next_ticket.cast_signed() % (SECOND / 2))
            + i64::from(ClockKind::of(clock) == Some(ClockKind::Wall));
        let real = Itimerspec {
            it_interval: Timespec { tv_sec: 0, tv_nsec: tag },
            it_value: Timespec::default(),
        };
        rustix::time::timerfd_settime(call.copy_of(fd as Fd)?, TimerfdTimerFlags::empty(), &real)?;
        Ok(fd)
    })
}

pub fn timerfd_settime(
    call: &mut Call<'_>,
    fd: Fd,
    flags: i32,
    new: Pointer<itimerspec>,
    old: Pointer<itimerspec>,
) -> Outcome {
    let file = call.descriptor(fd)?;
    let tag = tag_of(&file)?;
    if flags & libc::TFD_TIMER_CANCEL_ON_SET != 0 {
        call.note_missing("TFD_TIMER_CANCEL_ON_SET");
    }
    take_expirations(&file)?;
    let clock_kind = if tag % 2 == 1 { ClockKind::Wall } else { ClockKind::Monotonic };
    let timer = unset_timer(call, clock_kind, Expiry::File(call.process, fd));
    set_timer(call, TimerId::File(tag), timer, flags & libc::TFD_TIMER_ABSTIME != 0, new, old)
}

pub fn timerfd_gettime(call: &mut Call<'_>, fd: Fd, result: Pointer<itimerspec>) -> Outcome {
    let id = TimerId::File(tag_of(&call.descriptor(fd)?)?);
    write_setting(call, id, result)
}

pub fn take_expirations(timer: &Descriptor) -> Result<u64, Errno> {
    let mut count = [0; 8];
    if timer.is_ready(PollFlags::IN)? {
        rustix::io::read(&timer.file, &mut count)?;
    }
    Ok(u64::from_le_bytes(count))
}

/// Fires the timers that have expired, and returns the true time at which the next one does.
/// O(timers).
pub fn fire_timers(world: &mut World) -> Option<i64> {
    let mut fired = Vec::new();
    world.timers.retain(|&id, timer| {
        if let Some(deadline) = timer.deadline
            && let late_ns @ 0.. =
                world.machines[&timer.machine].clock.read(deadline.clock_kind, world.now_ns)
                    - deadline.at_ns
        {
            let count = 1 + late_ns.checked_div(timer.interval_ns).unwrap_or(0);
            let at_ns = deadline.at_ns.saturating_add(count.saturating_mul(timer.interval_ns));
            timer.deadline = (timer.interval_ns > 0).then_some(Deadline { at_ns, ..deadline });
            fired.push((id, *timer, count.cast_unsigned()));
        }
        timer.deadline.is_some() || matches!(id, TimerId::Posix(..))
    });
    for (id, timer, count) in fired {
        // A timer whose file has been closed, or whose thread has ended, is forgotten now.
        if fire(world, id, timer, count).is_err() {
            world.timers.remove(&id);
        }
    }
    world
        .timers
        .values()
        .filter_map(|timer| Some(world.machines[&timer.machine].clock.reaches(timer.deadline?)))
        .min()
}

fn fire(world: &mut World, id: TimerId, timer: Timer, count: u64) -> Result<(), Errno> {
    match (id, timer.expiry) {
        (TimerId::Alarm(process), Expiry::Signal { signal, .. }) => {
            sys::kill(process, None, signal)?;
            world.signalled(process, None);
        }
        (TimerId::Posix(process, number), Expiry::Signal { signal, thread, value }) => {
            sys::send_timer_signal(process, thread, signal, (number, value))?;
            world.signalled(process, thread);
        }
        (TimerId::File(tag), Expiry::File(process, fd)) => {
            let (file, process, fd) =
                find_timerfd(world, tag, timer, (process, fd)).ok_or(Errno::BADF)?;
            world.timers.entry(id).and_modify(|timer| timer.expiry = Expiry::File(process, fd));
            sys::set_expirations(file.file.as_fd(), take_expirations(&file)? + count)?;
        }
        (TimerId::Alarm(_) | TimerId::Posix(..) | TimerId::File(_), _) => {}
    }
    Ok(())
}

/// Finds an open timerfd. If it is no longer where it was `last` seen, searches all descriptors on
/// its machine.
fn find_timerfd(
    world: &World,
    tag: i64,
    timer: Timer,
    last: (Tid, Fd),
) -> Option<(Descriptor, Tid, Fd)> {
    let descriptors = |&process: &Tid| {
        let entries =
            std::fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
        let is_timer = |entry: &std::fs::DirEntry| {
            entry
                .path()
                .read_link()
                .is_ok_and(|target| target.as_os_str() == "anon_inode:[timerfd]")
        };
        entries
            .filter(is_timer)
            .filter_map(move |entry| Some((process, entry.file_name().to_str()?.parse().ok()?)))
    };
    let on_machine =
        world.processes.keys().filter(|process| world.threads[process].machine == timer.machine);
    std::iter::once(last).chain(on_machine.flat_map(descriptors)).find_map(|(process, fd)| {
        let file = Descriptor::of(world.processes.get(&process)?, fd).ok()?;
        (tag_of(&file) == Ok(tag)).then_some((file, process, fd))
    })
}
