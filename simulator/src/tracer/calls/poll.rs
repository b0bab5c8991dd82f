//! poll(2), select(2) and epoll(7). The supervisor does the waiting, and the kernel then reports
//! the events with a timeout of zero.

use std::os::fd::OwnedFd;

use libc::{pollfd, timespec, timeval};
use rustix::buffer::spare_capacity;
use rustix::event::{PollFd, PollFlags, Timespec, epoll};
use rustix::io::Errno;

use super::arguments::Fd;
use super::call::{Call, Disposition, Failure, Outcome};
use crate::tracer::clock::{MICROSECOND, MILLISECOND};
use crate::tracer::memory::{Address, Pointer, Time};
use crate::tracer::sys::poll_now;

/// The signals that are blocked during a call, or null.
type Mask = Pointer<u64>;

/// The number of consecutive empty polls or yields before exponential backoff begins. It leaves a
/// few non-blocking checks undelayed, and still limits the stops that a polling loop costs.
const POLLS_BEFORE_BACKOFF: u32 = 8;

/// What a thread that has waited should do.
enum Readiness {
    /// A descriptor has events, or is invalid.
    Ready,
    Interrupted,
    TimedOut,
    Waiting(Vec<(OwnedFd, PollFlags)>),
}

/// Returns how long a call with a timeout of zero waits. A busy loop would otherwise crawl through
/// virtual time a microsecond at a time.
fn backoff_ns(idle_calls: u32) -> i64 {
    idle_calls
        .checked_sub(POLLS_BEFORE_BACKOFF)
        .map_or(0, |excess| (MICROSECOND << excess.min(10)).min(MILLISECOND))
}

fn readiness(
    call: &mut Call<'_>,
    wanted: &[(i32, PollFlags)],
    timeout_ns: Option<i64>,
    mask: Mask,
) -> Result<Readiness, Failure> {
    let mut descriptors = Vec::new();
    for &(descriptor, events) in wanted {
        match call.copy_of(descriptor) {
            Ok(file) => descriptors.push((file, events)),
            Err(Failure::Errno(_)) => return Ok(Readiness::Ready),
            Err(fatal @ Failure::Fatal(_)) => return Err(fatal),
        }
    }
    let mut polled: Vec<PollFd<'_>> =
        descriptors.iter().map(|(file, events)| PollFd::new(file, *events)).collect();
    if poll_now(&mut polled)? == 0 {
        return without_events(call, descriptors, timeout_ns, mask);
    }
    call.world.thread(call.tid).idle_calls = 0;
    call.time_out_after(timeout_ns);
    Ok(Readiness::Ready)
}

fn without_events(
    call: &mut Call<'_>,
    descriptors: Vec<(OwnedFd, PollFlags)>,
    timeout_ns: Option<i64>,
    mask: Mask,
) -> Result<Readiness, Failure> {
    let thread = call.world.thread(call.tid);
    if timeout_ns != Some(0) {
        thread.idle_calls = 0;
    } else if call.pending.is_first_attempt {
        thread.idle_calls += 1;
    }
    let least_ns = backoff_ns(thread.idle_calls);
    call.pending.is_backoff = timeout_ns == Some(0);
    call.time_out_after(timeout_ns.map(|timeout_ns| timeout_ns.max(least_ns)));
    Ok(if call.has_timed_out() {
        Readiness::TimedOut
    } else if call.is_interrupted_with(mask)? {
        Readiness::Interrupted
    } else {
        Readiness::Waiting(descriptors)
    })
}

pub fn sched_yield(call: &mut Call<'_>) -> Outcome {
    let thread = call.world.thread(call.tid);
    thread.idle_calls += u32::from(call.pending.is_first_attempt);
    let timeout_ns = backoff_ns(thread.idle_calls).max(MICROSECOND);
    call.pending.is_backoff = true;
    call.time_out_after(Some(timeout_ns));
    if call.has_timed_out() { Ok(Disposition::Return(0)) } else { call.block(Vec::new()) }
}

fn milliseconds(timeout_ms: i32) -> Option<i64> {
    (timeout_ms >= 0).then(|| i64::from(timeout_ms) * MILLISECOND)
}

pub fn epoll_wait(
    call: &mut Call<'_>,
    fd: Fd,
    events: Address,
    most: i32,
    timeout_ms: i32,
) -> Outcome {
    epoll(call, fd, events, most, milliseconds(timeout_ms), Mask::new(0))
}

pub fn epoll_pwait(
    call: &mut Call<'_>,
    fd: Fd,
    events: Address,
    most: i32,
    timeout_ms: i32,
    mask: Mask,
) -> Outcome {
    epoll(call, fd, events, most, milliseconds(timeout_ms), mask)
}

pub fn epoll_pwait2(
    call: &mut Call<'_>,
    fd: Fd,
    events: Address,
    most: i32,
    timeout: Pointer<timespec>,
    mask: Mask,
) -> Outcome {
    epoll(call, fd, events, most, call.memory.timeout_ns(timeout)?, mask)
}

fn epoll(
    call: &mut Call<'_>,
    fd: Fd,
    events: Address,
    most: i32,
    timeout_ns: Option<i64>,
    mask: Mask,
) -> Outcome {
    // Bounds the buffer allocated here. Further events are returned by the next call.
    const MAX_EVENTS: i32 = 1 << 16;
    let file = call.copy_of(fd)?;
    let mut ready = Vec::with_capacity(most.clamp(0, MAX_EVENTS) as usize);
    if most <= 0 {
        return Err(Errno::INVAL.into());
    }
    if epoll::wait(&file, spare_capacity(&mut ready), Some(&Timespec::default()))? > 0 {
        let packed = |&epoll::Event { flags, data, .. }| {
            flags.bits().to_le_bytes().into_iter().chain(data.u64().to_le_bytes())
        };
        call.memory.write(events, &ready.iter().flat_map(packed).collect::<Vec<_>>())?;
        call.world.thread(call.tid).idle_calls = 0;
        return Ok(Disposition::Return(ready.len() as i64));
    }
    if timeout_ns != Some(0) {
        call.fail_if_stopped();
    }
    match without_events(call, vec![(file, PollFlags::IN)], timeout_ns, mask)? {
        Readiness::Ready | Readiness::Interrupted => Ok(Disposition::Pass),
        Readiness::TimedOut => Ok(Disposition::Return(0)),
        Readiness::Waiting(descriptors) => call.block(descriptors),
    }
}

fn polled(
    call: &Call<'_>,
    list: Pointer<pollfd>,
    count: u32,
) -> Result<Vec<(Fd, PollFlags)>, Errno> {
    let entries = call.memory.get_all(list, count)?.into_iter().filter(|entry| entry.fd >= 0);
    Ok(entries
        .map(|entry| (entry.fd, PollFlags::from_bits_retain(entry.events.cast_unsigned())))
        .collect())
}

pub fn poll(call: &mut Call<'_>, list: Pointer<pollfd>, count: u32, timeout_ms: i32) -> Outcome {
    match readiness(call, &polled(call, list, count)?, milliseconds(timeout_ms), Mask::new(0))? {
        Readiness::Ready | Readiness::Interrupted => Ok(Disposition::Pass),
        Readiness::TimedOut => {
            Ok(Disposition::Return(call.execute_with(&[list.0, count.into(), 0])?))
        }
        Readiness::Waiting(descriptors) => call.block(descriptors),
    }
}

pub fn ppoll(
    call: &mut Call<'_>,
    list: Pointer<pollfd>,
    count: u32,
    timeout: Pointer<timespec>,
    mask: Mask,
) -> Outcome {
    wait_and_update_timeout(call, &polled(call, list, count)?, timeout, mask)
}

/// Reads the three `fd_set`s: for input, for output, and for urgent data.
fn selected(
    call: &Call<'_>,
    count: i32,
    sets: [Address; 3],
) -> Result<Vec<(Fd, PollFlags)>, Errno> {
    let count = usize::try_from(count).map_err(|_| Errno::INVAL)?;
    let mut wanted = Vec::new();
    for (address, events) in sets.into_iter().zip([PollFlags::IN, PollFlags::OUT, PollFlags::PRI]) {
        if address != 0 {
            let bits = call.memory.read(address, count.div_ceil(8) as u64)?;
            let members = (0..count).filter(|index| bits[index / 8] >> (index % 8) & 1 == 1);
            wanted.extend(members.map(|index| (index as Fd, events)));
        }
    }
    Ok(wanted)
}

pub fn select(
    call: &mut Call<'_>,
    count: i32,
    sets: [Address; 3],
    timeout: Pointer<timeval>,
) -> Outcome {
    wait_and_update_timeout(call, &selected(call, count, sets)?, timeout, Mask::new(0))
}

/// `mask_at` points to the address of the mask.
pub fn pselect(
    call: &mut Call<'_>,
    count: i32,
    sets: [Address; 3],
    timeout: Pointer<timespec>,
    mask_at: Pointer<Address>,
) -> Outcome {
    let mask = Mask::new(if mask_at.is_null() { 0 } else { call.memory.get(mask_at)? });
    wait_and_update_timeout(call, &selected(call, count, sets)?, timeout, mask)
}

/// Emulates a call that takes its timeout from memory, and writes the remaining time back.
fn wait_and_update_timeout<T: Time>(
    call: &mut Call<'_>,
    wanted: &[(Fd, PollFlags)],
    timeout: Pointer<T>,
    mask: Mask,
) -> Outcome {
    let timeout_ns = call.memory.timeout_ns(timeout)?;
    if let Readiness::Waiting(descriptors) = readiness(call, wanted, timeout_ns, mask)? {
        return call.block(descriptors);
    }
    if timeout_ns.is_none_or(|timeout_ns| timeout_ns == 0) {
        return Ok(Disposition::Pass);
    }
    call.memory.set(timeout, T::from_ns(0))?;
    let result = call.execute()?;
    call.memory.set(timeout, T::from_ns(call.remaining_ns().unwrap_or(0)))?;
    Ok(Disposition::Return(result))
}
