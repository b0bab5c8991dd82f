//! Emulates signalfd(2). The readiness of a real signalfd depends on which process polls it, so the
//! supervisor cannot wait on one. The program gets a timerfd instead, which is made readable while
//! one of its signals is pending.

use std::os::fd::AsFd;

use rustix::io::Errno;

use super::arguments::Fd;
use super::call::{Call, Descriptor, Disposition, Failure, Outcome, Signals};
use super::timers::{tag_of, take_expirations};
use crate::tracer::memory::{Buffer, Pointer};
use crate::tracer::sys::{self, Tid};
use crate::tracer::world::World;

/// The size of `siginfo_t` and of `struct signalfd_siginfo`.
const INFORMATION_BYTES: usize = 128;

pub fn signalfd(call: &mut Call<'_>, fd: Fd, mask: Pointer<u64>) -> Outcome {
    signalfd4(call, fd, mask, 0, 0)
}

pub fn signalfd4(
    call: &mut Call<'_>,
    fd: Fd,
    mask: Pointer<u64>,
    _size: u64,
    flags: u64,
) -> Outcome {
    let mask = call.memory.get(mask)?;
    let descriptor = match fd {
        // The two calls have the same flags.
        -1 => call.execute_as(libc::SYS_timerfd_create, &[libc::CLOCK_MONOTONIC as u64, flags])?,
        known if call.world.process_of(call.tid).signal_files.contains_key(&known) => known.into(),
        _ => return Err(Errno::INVAL.into()),
    };
    if descriptor >= 0 {
        call.world.process_of(call.tid).signal_files.insert(descriptor as i32, mask);
        call.world.newly_signalled.insert(call.process);
    }
    Ok(Disposition::Return(descriptor))
}

/// Returns the signals of a descriptor, if that is a signalfd.
pub fn mask_of(call: &mut Call<'_>, fd: Fd, descriptor: &Descriptor) -> Option<u64> {
    let mask = *call.world.process_of(call.tid).signal_files.get(&fd)?;
    // The number may have been closed and used again.
    (tag_of(descriptor) == Ok(0)).then_some(mask)
}

/// Takes one of the pending signals in `mask`.
pub fn read(
    call: &mut Call<'_>,
    descriptor: &Descriptor,
    mask: u64,
    buffers: &[Buffer],
) -> Outcome {
    if buffers.first().is_none_or(|buffer| buffer.length < INFORMATION_BYTES as u64) {
        return Err(Errno::INVAL.into());
    }
    take_expirations(descriptor)?;
    call.world.newly_signalled.insert(call.process);
    if call.signals()?.pending & mask != 0 {
        let information = take_signal(call, mask)?;
        return Ok(Disposition::Return(call.memory.scatter(buffers, &information)? as i64));
    }
    if !descriptor.is_blocking()? {
        return Err(Errno::AGAIN.into());
    }
    if call.is_interrupted()? { call.restart_after_signal() } else { call.block(Vec::new()) }
}

/// Lets the thread accept a pending signal, and returns its `struct signalfd_siginfo`.
fn take_signal(call: &mut Call<'_>, mask: u64) -> Result<Vec<u8>, Failure> {
    let mask_at = call.scratch();
    call.memory.write(mask_at, &mask.to_le_bytes())?;
    call.execute_as(libc::SYS_rt_sigtimedwait, &[mask_at, mask_at + 8, 0, 8])?;
    let real: [u8; INFORMATION_BYTES] = call.memory.array(mask_at + 8)?;
    // The number, the error and the code; then the sender's process and user.
    let mut information = [&real[..12], &real[16..24]].concat();
    information.resize(INFORMATION_BYTES, 0);
    if real.starts_with(&libc::SIGCHLD.to_le_bytes()) {
        let status_at = std::mem::offset_of!(libc::signalfd_siginfo, ssi_status);
        information[status_at..][..4].copy_from_slice(&real[24..28]);
    }
    Ok(information)
}

/// Updates the readiness of the signalfds of each process whose pending signals have changed.
pub fn announce_signals(world: &mut World) {
    while let Some(process) = world.newly_signalled.pop_first() {
        let Some(files) = world.processes.get(&process).map(|owner| owner.signal_files.clone())
        else {
            continue;
        };
        for (descriptor, mask) in files {
            if announce(world, process, descriptor, mask).is_err() {
                world.process_of(process).signal_files.remove(&descriptor);
            }
        }
    }
}

/// Updates the readiness of one signalfd. Fails if the descriptor has been closed.
fn announce(world: &World, process: Tid, descriptor: i32, mask: u64) -> Result<(), Failure> {
    let file = Descriptor::of(&world.processes[&process], descriptor)?;
    if tag_of(&file)? != 0 {
        return Err(Errno::BADF.into());
    }
    take_expirations(&file)?;
    for tid in world.threads_of(process) {
        if Signals::of(tid)?.pending & mask != 0 {
            return Ok(sys::set_expirations(file.file.as_fd(), 1)?);
        }
    }
    Ok(())
}
