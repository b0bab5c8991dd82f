//! The emulation of system calls. `table.rs` says what happens to each one.
//!
//! A call that would block stays stopped at its entry. Its emulation runs again whenever the thread
//! is woken, so it must tolerate spurious wake-ups.

mod arguments;
mod asynchronous;
mod call;
mod class;
mod deleted;
mod effects;
mod files;
mod futex;
mod interfaces;
mod io;
mod logs;
mod options;
mod paths;
mod poll;
mod proc;
mod processes;
mod receive;
mod requests;
mod signal_files;
mod signals;
mod sockets;
mod stamps;
mod system;
mod table;
mod time;
mod timers;
mod traps;

use rustix::io::Errno;
use syscalls::Sysno;

use self::call::{Call, Disposition, Failure};
pub use self::class::class_of;
pub use self::effects::record_stall;
pub use self::files::Files;
pub use self::signal_files::announce_signals;
pub use self::table::filter;
use self::table::{Treatment, treatment};
pub use self::timers::fire_timers;
use super::sys::Tid;
use super::world::{CallClass, OnStop, World};
use crate::Error;
use crate::error::Doing;
use crate::trace::{Record, name_of};

/// Tries to carry out the pending call of a thread. Returns whether the thread can go on; otherwise
/// it has blocked or ended.
pub fn attempt(world: &mut World, files: &mut Files, tid: Tid) -> Result<bool, Error> {
    announce_signals(world);
    let thread = world.thread(tid);
    let machine = thread.machine;
    let pending = thread.call.take().expect("the scheduler has checked it");
    let number = pending.registers.orig_rax;
    let is_first_attempt = pending.is_first_attempt;
    let time_ns = world.now_ns;
    let mut call = Call::new(world, files, tid, pending);
    let known = call.known();
    let on_stop = std::mem::replace(&mut call.pending.on_stop, OnStop::GoesOn);
    let step = match known.map_or(Treatment::Fails(Errno::NOSYS), treatment) {
        _ if on_stop == OnStop::HasFailed => Err(Errno::INTR.into()),
        Treatment::Deterministic => Ok(Disposition::Pass),
        Treatment::Emulated(emulation) => emulation(&mut call),
        Treatment::Fails(errno) => Err(call.deny(&name_of(number), errno)),
    };
    call.files.forget_descriptor();
    let step = match step {
        Ok(step) => step,
        Err(Failure::Errno(errno)) => Disposition::Return((-errno.raw_os_error()).into()),
        Err(Failure::Fatal(error)) => return Err(error),
    };
    let record = Record {
        time_ns: time_ns as u64,
        machine,
        thread: tid as u32,
        number,
        data: call.data_hash,
        result: None,
    };
    let complete = match step {
        _ if call.pending.class == CallClass::Invisible => None,
        Disposition::Return(result) => Some(Record { result: Some(result), ..record }),
        Disposition::Pass
            if call.pending.class == CallClass::Visible && known != Some(Sysno::clone) =>
        {
            call.world.thread(tid).passed = Some(record);
            None
        }
        Disposition::Pass | Disposition::Block(_) | Disposition::Gone => {
            is_first_attempt.then_some(record)
        }
    };
    complete.map_or(Ok(()), |record| call.world.trace.append(record)).doing("writing the trace")?;
    // Go makes these calls only when the thread has no work.
    let is_idle = matches!(
        known,
        Some(Sysno::futex | Sysno::epoll_pwait | Sysno::nanosleep | Sysno::sched_yield)
    );
    if is_first_attempt && matches!(step, Disposition::Block(_)) && !is_idle {
        call.world.wake_sysmon(tid);
    }
    if let Some(effect) = call.pending.effect {
        call.world.thread(tid).effect = match step {
            Disposition::Return(result) => Some((effect, Some(result))),
            Disposition::Pass => Some((effect, None)),
            Disposition::Block(_) | Disposition::Gone => None,
        };
    }
    call.finish(step)
}
