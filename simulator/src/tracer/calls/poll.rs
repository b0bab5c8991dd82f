//! poll(2), select(2) and epoll(7). The supervisor does the waiting, and the kernel then reports the events with a timeout of zero.

use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::{Errno, retry_on_intr};

use super::call::{Call, Failure, Outcome, Step};
use crate::tracer::clock::{MICROSECOND, MILLISECOND};

/// The number of calls in a row that a thread may make in vain before it counts as a busy loop.
const PATIENCE: u32 = 8;

/// What a thread that has waited should do.
enum Readiness {
    /// A descriptor has events, or is invalid.
    Ready,
    Interrupted,
    TimedOut,
    Waiting(Vec<(OwnedFd, PollFlags)>),
}

/// Returns how long a call with a timeout of zero waits. A busy loop would otherwise crawl through virtual time a microsecond at a time.
fn backoff_ns(idle_calls: u32) -> i64 {
    idle_calls.checked_sub(PATIENCE).map_or(0, |excess| (MICROSECOND << excess.min(10)).min(MILLISECOND))
}

fn readiness(
    call: &mut Call<'_>,
    wanted: &[(i32, PollFlags)],
    timeout_ns: Option<i64>,
    mask_at: u64,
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
    let is_ready = retry_on_intr(|| rustix::event::poll(&mut polled, Some(&Timespec::default())))? > 0;
    let thread = call.world.thread(call.tid);
    if is_ready || timeout_ns != Some(0) {
        thread.idle_calls = 0;
    } else if call.pending.is_first_attempt {
        thread.idle_calls += 1;
    }
    let least_ns = backoff_ns(thread.idle_calls);
    call.time_out_after(timeout_ns.map(|timeout_ns| timeout_ns.max(least_ns)));
    Ok(if is_ready {
        Readiness::Ready
    } else if call.has_timed_out() {
        Readiness::TimedOut
    } else if call.is_interrupted_with(mask_at)? {
        Readiness::Interrupted
    } else {
        Readiness::Waiting(descriptors)
    })
}

pub fn sched_yield(call: &mut Call<'_>) -> Outcome {
    let thread = call.world.thread(call.tid);
    thread.idle_calls += u32::from(call.pending.is_first_attempt);
    let timeout_ns = backoff_ns(thread.idle_calls).max(MICROSECOND);
    call.time_out_after(Some(timeout_ns));
    if call.has_timed_out() { Ok(Step::Return(0)) } else { call.block(Vec::new()) }
}

fn milliseconds(timeout_ms: i32) -> Option<i64> {
    (timeout_ms >= 0).then(|| i64::from(timeout_ms) * MILLISECOND)
}

pub fn epoll_wait(call: &mut Call<'_>) -> Outcome {
    epoll(call, milliseconds(call.int(3)), 0)
}

pub fn epoll_pwait(call: &mut Call<'_>) -> Outcome {
    epoll(call, milliseconds(call.int(3)), call.arguments[4])
}

pub fn epoll_pwait2(call: &mut Call<'_>) -> Outcome {
    epoll(call, call.memory.timeout_ns(call.arguments[3], 1)?, call.arguments[4])
}

fn epoll(call: &mut Call<'_>, timeout_ns: Option<i64>, mask_at: u64) -> Outcome {
    match readiness(call, &[(call.int(0), PollFlags::IN)], timeout_ns, mask_at)? {
        Readiness::Ready | Readiness::Interrupted => Ok(Step::Pass),
        Readiness::TimedOut => Ok(Step::Return(0)),
        Readiness::Waiting(descriptors) => call.block(descriptors),
    }
}

/// Reads the array of `struct pollfd`.
fn polled(call: &Call<'_>) -> Result<Vec<(i32, PollFlags)>, Errno> {
    let bytes = call.memory.read(call.arguments[0], u64::from(call.arguments[1] as u32) * 8)?;
    let entry = |&[a, b, c, d, low, high, _, _]: &[u8; 8]| {
        (i32::from_le_bytes([a, b, c, d]), PollFlags::from_bits_retain(u16::from_le_bytes([low, high])))
    };
    Ok(bytes.as_chunks().0.iter().map(entry).filter(|(descriptor, _)| *descriptor >= 0).collect())
}

pub fn poll(call: &mut Call<'_>) -> Outcome {
    let [list, count, ..] = call.arguments;
    match readiness(call, &polled(call)?, milliseconds(call.int(2)), 0)? {
        Readiness::Ready | Readiness::Interrupted => Ok(Step::Pass),
        Readiness::TimedOut => Ok(Step::Return(call.execute_with([list, count, 0, 0, 0, 0])?)),
        Readiness::Waiting(descriptors) => call.block(descriptors),
    }
}

pub fn ppoll(call: &mut Call<'_>) -> Outcome {
    wait_and_update_timeout(call, &polled(call)?, (call.arguments[2], 1), call.arguments[3])
}

/// Reads the three `fd_set`s.
fn selected(call: &Call<'_>) -> Result<Vec<(i32, PollFlags)>, Errno> {
    let count = usize::try_from(call.int(0)).map_err(|_| Errno::INVAL)?;
    let mut wanted = Vec::new();
    for (&address, events) in call.arguments[1..4].iter().zip([PollFlags::IN, PollFlags::OUT, PollFlags::PRI])
    {
        if address != 0 {
            let bits = call.memory.read(address, count.div_ceil(8) as u64)?;
            let members = (0..count).filter(|index| bits[index / 8] >> (index % 8) & 1 == 1);
            wanted.extend(members.map(|index| (index as i32, events)));
        }
    }
    Ok(wanted)
}

pub fn select(call: &mut Call<'_>) -> Outcome {
    wait_and_update_timeout(call, &selected(call)?, (call.arguments[4], MICROSECOND), 0)
}

pub fn pselect(call: &mut Call<'_>) -> Outcome {
    let mask_at = if call.arguments[5] == 0 { 0 } else { call.memory.word(call.arguments[5])? };
    wait_and_update_timeout(call, &selected(call)?, (call.arguments[4], 1), mask_at)
}

/// Emulates a call that takes its timeout from memory, and writes the remaining time back.
fn wait_and_update_timeout(
    call: &mut Call<'_>,
    wanted: &[(i32, PollFlags)],
    (timeout_at, unit_ns): (u64, i64),
    mask_at: u64,
) -> Outcome {
    let timeout_ns = call.memory.timeout_ns(timeout_at, unit_ns)?;
    if let Readiness::Waiting(descriptors) = readiness(call, wanted, timeout_ns, mask_at)? {
        return call.block(descriptors);
    }
    if timeout_ns.is_none_or(|timeout_ns| timeout_ns == 0) {
        return Ok(Step::Pass);
    }
    call.memory.write_time(timeout_at, unit_ns, 0)?;
    let result = call.execute()?;
    call.memory.write_time(timeout_at, unit_ns, call.remaining_ns().unwrap_or(0))?;
    Ok(Step::Return(result))
}
