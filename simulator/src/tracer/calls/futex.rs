//! Emulates futex(2). The supervisor keeps the wait queues, so no thread waits in the kernel.

use libc::{FUTEX_OWNER_DIED, FUTEX_TID_MASK, FUTEX_WAITERS, timespec};
use rustix::io::Errno;

use super::call::{Call, Disposition, Failure, Outcome};
use crate::error::Doing;
use crate::tracer::clock::{ClockKind, Deadline};
use crate::tracer::maps::Mapping;
use crate::tracer::memory::{Address, Pointer};
use crate::tracer::preemption;
use crate::tracer::sys::Tid;
use crate::tracer::world::{FutexKey, Queued, World};

const ALL_BITS: u32 = u32::MAX;

/// The kernel's code for a call that is restarted after any handler of a signal.
const ERESTARTNOINTR: i64 = 513;

#[derive(Clone, Copy)]
struct Futex {
    word: Pointer<u32>,
    is_private: bool,
}

/// The meaning of the last four arguments depends on the operation. For those that requeue,
/// `timeout` is a second count.
pub fn futex(
    call: &mut Call<'_>,
    word: Pointer<u32>,
    operation: i32,
    value: u32,
    timeout: Pointer<timespec>,
    _second_word: Address,
    third: u32,
) -> Outcome {
    if !word.0.is_multiple_of(4) {
        return Err(Errno::INVAL.into());
    }
    let futex = Futex { word, is_private: operation & libc::FUTEX_PRIVATE_FLAG != 0 };
    let count = |value: u32| value.cast_signed().max(0) as usize;
    let clock_kind = if operation & libc::FUTEX_CLOCK_REALTIME == 0 {
        ClockKind::Monotonic
    } else {
        ClockKind::Wall
    };
    let deadline = |call: &Call<'_>, clock_kind| {
        call.memory.timeout_ns(timeout).map(|at_ns| Some(Deadline { clock_kind, at_ns: at_ns? }))
    };
    match operation & libc::FUTEX_CMD_MASK {
        libc::FUTEX_WAIT => {
            call.time_out_after(call.memory.timeout_ns(timeout)?);
            wait(call, futex, value, ALL_BITS)
        }
        libc::FUTEX_WAIT_BITSET => {
            call.pending.deadline = deadline(call, clock_kind)?;
            wait(call, futex, value, third)
        }
        // Linux wakes one thread even if it is asked for none.
        libc::FUTEX_WAKE => wake(call, futex, count(value).max(1), ALL_BITS),
        libc::FUTEX_WAKE_BITSET => wake(call, futex, count(value).max(1), third),
        libc::FUTEX_CMP_REQUEUE if call.memory.get(word)? != third => Err(Errno::AGAIN.into()),
        // Wake the threads instead of requeueing them. Users of futexes must tolerate spurious
        // wake-ups.
        libc::FUTEX_REQUEUE | libc::FUTEX_CMP_REQUEUE => {
            wake(call, futex, count(value) + count(timeout.0 as u32), ALL_BITS)
        }
        command @ (libc::FUTEX_LOCK_PI | libc::FUTEX_LOCK_PI2) => {
            call.pending.deadline = deadline(
                call,
                if command == libc::FUTEX_LOCK_PI { ClockKind::Wall } else { clock_kind },
            )?;
            lock(call, futex, true)
        }
        libc::FUTEX_TRYLOCK_PI => lock(call, futex, false),
        libc::FUTEX_UNLOCK_PI
            if call.memory.get(word)? & FUTEX_TID_MASK != call.tid.cast_unsigned() =>
        {
            Err(Errno::PERM.into())
        }
        libc::FUTEX_UNLOCK_PI => {
            call.memory.set(word, 0)?;
            wake(call, futex, usize::MAX, ALL_BITS).map(|_| Disposition::Return(0))
        }
        command => Err(call.deny(&format!("the futex operation {command}"), Errno::NOSYS)),
    }
}

fn wait(call: &mut Call<'_>, futex: Futex, value: u32, bits: u32) -> Outcome {
    match call.pending.futex {
        Queued::Woken => return Ok(Disposition::Return(0)),
        Queued::Waiting { .. } => {}
        Queued::No => {
            if call.memory.get(futex.word)? != value {
                return Err(Errno::AGAIN.into());
            }
            call.world.next_ticket += 1;
            let key = key_of(call, futex)?;
            let ticket = call.world.next_ticket;
            call.pending.futex =
                Queued::Waiting { key, bits, ticket, address: futex.word.0, value };
        }
    }
    if call.has_timed_out() {
        return Err(Errno::TIMEDOUT.into());
    }
    if call.is_interrupted()? { call.end_by_signal() } else { call.block(Vec::new()) }
}

/// Takes a futex with priority inheritance, whose word is the ID of its owner. There are no
/// priorities to inherit.
fn lock(call: &mut Call<'_>, futex: Futex, waits: bool) -> Outcome {
    let word = call.memory.get(futex.word)?;
    let own = call.tid.cast_unsigned();
    match word & FUTEX_TID_MASK {
        0 => {
            call.memory.set(futex.word, own | word & (FUTEX_OWNER_DIED | FUTEX_WAITERS))?;
            Ok(Disposition::Return(0))
        }
        owner if owner == own => Err(Errno::DEADLK.into()),
        _ if !waits => Err(Errno::AGAIN.into()),
        // Signals do not make this fail.
        _ if call.is_interrupted()? => {
            call.restart_after_signal().map(|_| Disposition::Return(-ERESTARTNOINTR))
        }
        _ => {
            call.memory.set(futex.word, word | FUTEX_WAITERS)?;
            call.pending.futex = Queued::No;
            wait(call, futex, word | FUTEX_WAITERS, ALL_BITS)
        }
    }
}

fn wake(call: &mut Call<'_>, futex: Futex, most: usize, bits: u32) -> Outcome {
    let mut woken = queue(call.world, key_of(call, futex)?, bits);
    woken.truncate(most);
    for &tid in &woken {
        call.world.wake_from_futex(tid);
        preemption::at_wake(call.world, call.tid, tid);
    }
    Ok(Disposition::Return(woken.len() as i64))
}

/// Returns the threads that wait on a futex, the longest waiting first. O(threads).
fn queue(world: &World, wanted: FutexKey, mask: u32) -> Vec<Tid> {
    let mut waiting = Vec::new();
    for (&tid, thread) in &world.threads {
        if let Some(Queued::Waiting { key, bits, ticket, .. }) =
            thread.call.as_ref().map(|call| call.futex)
            && key == wanted
            && bits & mask != 0
        {
            waiting.push((ticket, tid));
        }
    }
    waiting.sort_unstable();
    waiting.into_iter().map(|(_, tid)| tid).collect()
}

fn key_of(call: &Call<'_>, futex: Futex) -> Result<FutexKey, Failure> {
    let address = futex.word.0;
    let private = FutexKey::Private { process: call.process, address };
    if futex.is_private {
        return Ok(private);
    }
    let maps = std::fs::read(format!("/proc/{}/maps", call.tid)).doing("reading a memory map")?;
    let maps = String::from_utf8_lossy(&maps);
    Ok(match Mapping::at(&maps, address) {
        Some(mapping) if mapping.access.ends_with('s') => {
            FutexKey::Shared { file: mapping.file, offset: mapping.offset_of(address) }
        }
        Some(_) | None => private,
    })
}
