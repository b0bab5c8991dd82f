//! futex(2). The kernel's own queues stay empty.

use rustix::io::Errno;

use super::call::{Call, Failure, Outcome, Step};
use crate::error::Doing;
use crate::tracer::clock::{Deadline, Scale};
use crate::tracer::memory::Memory;
use crate::tracer::sys::Tid;
use crate::tracer::world::{FutexKey, Queued, World};

const ALL_BITS: u32 = u32::MAX;

pub fn futex(call: &mut Call<'_>) -> Outcome {
    let [address, _, _, _, _, third] = call.arguments;
    if address % 4 != 0 {
        return Err(Errno::INVAL.into());
    }
    match call.int(1) & libc::FUTEX_CMD_MASK {
        libc::FUTEX_WAIT => {
            call.time_out_after(call.memory.timeout_ns(call.arguments[3], 1)?);
            wait(call, ALL_BITS)
        }
        libc::FUTEX_WAIT_BITSET => {
            let scale =
                if call.int(1) & libc::FUTEX_CLOCK_REALTIME == 0 { Scale::Monotonic } else { Scale::Wall };
            call.pending.deadline =
                call.memory.timeout_ns(call.arguments[3], 1)?.map(|at_ns| Deadline { scale, at_ns });
            wait(call, third as u32)
        }
        libc::FUTEX_WAKE => wake(call, ALL_BITS),
        libc::FUTEX_WAKE_BITSET => wake(call, third as u32),
        libc::FUTEX_CMP_REQUEUE if call.memory.half_word(address)? != third as u32 => {
            Err(Errno::AGAIN.into())
        }
        libc::FUTEX_REQUEUE | libc::FUTEX_CMP_REQUEUE => requeue(call),
        // glibc asks this way whether priority inheritance exists.
        libc::FUTEX_UNLOCK_PI => Err(Errno::NOSYS.into()),
        operation => Err(call.refuse(&format!("the futex operation {operation}"))),
    }
}

fn wait(call: &mut Call<'_>, bits: u32) -> Outcome {
    match call.pending.futex {
        Queued::Woken => return Ok(Step::Return(0)),
        Queued::Waiting { .. } => {}
        Queued::No => {
            let (address, value) = (call.arguments[0], call.arguments[2] as u32);
            if call.memory.half_word(address)? != value {
                return Err(Errno::AGAIN.into());
            }
            call.world.next_ticket += 1;
            let (key, ticket) = (key_of(call, address)?, call.world.next_ticket);
            call.pending.futex = Queued::Waiting { key, bits, ticket, address, value };
        }
    }
    if call.has_timed_out() {
        return Err(Errno::TIMEDOUT.into());
    }
    if call.is_interrupted()? {
        return if call.pending.deadline.is_some() {
            Err(Errno::INTR.into())
        } else {
            call.restart_after_signal()
        };
    }
    call.block(Vec::new())
}

fn wake(call: &mut Call<'_>, bits: u32) -> Outcome {
    let key = key_of(call, call.arguments[0])?;
    let mut woken = queue(call.world, key, bits);
    // Linux wakes one thread even if it is asked for none.
    woken.truncate(call.int(2).max(1) as usize);
    woken.iter().for_each(|&tid| set_woken(call.world, tid));
    Ok(Step::Return(woken.len() as i64))
}

/// Wakes the threads that would be moved to the other futex. Every user of futexes must expect a wake-up without a cause.
fn requeue(call: &mut Call<'_>) -> Outcome {
    let key = key_of(call, call.arguments[0])?;
    let mut woken = queue(call.world, key, ALL_BITS);
    woken.truncate(call.int(2).max(0) as usize + call.int(3).max(0) as usize);
    woken.iter().for_each(|&tid| set_woken(call.world, tid));
    Ok(Step::Return(woken.len() as i64))
}

/// Wakes the threads whose futex no longer has the value on which they waited.
///
/// When a thread ends, the kernel clears its ID and marks its robust mutexes, and wakes only its own queues.
pub fn wake_changed(world: &mut World, process: Tid) {
    for tid in world.threads_of(process) {
        if let Some(Queued::Waiting { address, value, .. }) =
            world.thread(tid).call.as_ref().map(|call| call.futex)
            && Memory(tid).half_word(address) != Ok(value)
        {
            set_woken(world, tid);
        }
    }
}

/// Returns the threads that wait on a futex, the longest waiting first. O(threads).
fn queue(world: &World, wanted: FutexKey, mask: u32) -> Vec<Tid> {
    let mut waiting = Vec::new();
    for (&tid, thread) in &world.threads {
        if let Some(Queued::Waiting { key, bits, ticket, .. }) = thread.call.as_ref().map(|call| call.futex)
            && key == wanted
            && bits & mask != 0
        {
            waiting.push((ticket, tid));
        }
    }
    waiting.sort_unstable();
    waiting.into_iter().map(|(_, tid)| tid).collect()
}

fn set_woken(world: &mut World, tid: Tid) {
    world.thread(tid).call.as_mut().expect("it waits in a call").futex = Queued::Woken;
    world.wake(tid);
}

fn key_of(call: &Call<'_>, address: u64) -> Result<FutexKey, Failure> {
    let private = FutexKey::Private { process: call.process, address };
    if call.int(1) & libc::FUTEX_PRIVATE_FLAG != 0 {
        return Ok(private);
    }
    let maps = std::fs::read(format!("/proc/{}/maps", call.tid)).doing("reading a memory map")?;
    Ok(String::from_utf8_lossy(&maps).lines().find_map(|line| shared_key(line, address)).unwrap_or(private))
}

/// Returns the key of `address` if this line of `/proc/PID/maps` describes a shared mapping that contains it.
fn shared_key(line: &str, address: u64) -> Option<FutexKey> {
    let hexadecimal = |text| u64::from_str_radix(text, 16).ok();
    let mut fields = line.split(' ');
    let (start, end) = fields.next()?.split_once('-')?;
    let (start, end) = (hexadecimal(start)?, hexadecimal(end)?);
    if !(start..end).contains(&address) || !fields.next()?.ends_with('s') {
        return None;
    }
    let offset = hexadecimal(fields.next()?)? + address - start;
    let (major, minor) = fields.next()?.split_once(':')?;
    Some(FutexKey::Shared {
        device: (hexadecimal(major)?, hexadecimal(minor)?),
        inode: fields.next()?.parse().ok()?,
        offset,
    })
}
