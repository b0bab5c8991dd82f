//! The kernel's asynchronous I/O (io_submit(2)). On the file systems that programs can write, a
//! read or a write is complete when it has been submitted. Only those are allowed.

use libc::{iocb, timespec};
use rustix::fs::FileType;
use rustix::io::Errno;

use super::call::{Call, Disposition, Failure, Outcome};
use super::stamps::is_read_only;
use crate::tracer::memory::{Address, Pointer};

/// The operations of `struct iocb`.
const READS: [u16; 2] = [0, 7];
const WRITES: [u16; 2] = [1, 8];

pub fn submit(
    call: &mut Call<'_>,
    _context: Address,
    count: i64,
    requests: Pointer<Address>,
) -> Outcome {
    for request in call.memory.get_all(requests, count.try_into().map_err(|_| Errno::INVAL)?)? {
        let request = call.memory.get(Pointer::<iocb>::new(request))?;
        let operation = request.aio_lio_opcode;
        let file = call.descriptor(request.aio_fildes.cast_signed())?;
        let is_plain = READS.contains(&operation) || WRITES.contains(&operation);
        if !is_plain || file.kind != FileType::RegularFile || is_read_only(&file.file) {
            return Err(call.deny(
                "io_submit for anything other than reading or writing a file of the run",
                Errno::INVAL,
            ));
        }
        if WRITES.contains(&operation) {
            call.note_write(&file);
        }
    }
    wake_waiters(call)
}

/// Wakes the threads that are blocked in io_getevents(2), so that they check again after this call.
pub fn wake_waiters(call: &mut Call<'_>) -> Outcome {
    for tid in call.world.threads_of(call.process) {
        let thread = &call.world.threads[&tid];
        let number = thread.call.as_ref().map(|pending| pending.registers.orig_rax.cast_signed());
        if number == Some(libc::SYS_io_getevents) {
            call.world.wake(tid);
        }
    }
    Ok(Disposition::Pass)
}

pub fn get_events(
    call: &mut Call<'_>,
    context: Address,
    least: u64,
    most: u64,
    events: Address,
    timeout: Pointer<timespec>,
) -> Outcome {
    call.time_out_after(call.memory.timeout_ns(timeout)?);
    if completed(call, context)? >= least || call.has_timed_out() {
        return Ok(Disposition::Return(call.execute_with(&[context, 0, most, events])?));
    }
    if call.is_interrupted()? { Err(Errno::INTR.into()) } else { call.block(Vec::new()) }
}

/// Counts the events in a context, which is the address of a `struct aio_ring`.
fn completed(call: &Call<'_>, context: u64) -> Result<u64, Failure> {
    let field = |index: u64| {
        call.memory.half_word(context + 4 * index).map(u64::from).map_err(|_| Errno::INVAL)
    };
    let size = field(1)?;
    let head = field(2)?;
    let tail = field(3)?;
    Ok((tail + size).saturating_sub(head).checked_rem(size).ok_or(Errno::INVAL)?)
}
