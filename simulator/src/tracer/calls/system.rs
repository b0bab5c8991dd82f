//! What programs learn about the machine, which has plenty of memory and is otherwise idle; and the
//! IPC of System V.

use std::mem::offset_of;

use libc::{rusage, sembuf, semid_ds, shmid_ds, timespec};
use rustix::io::Errno;
use rustix::process::{Pid, Resource, Rlimit};

use super::call::{Call, Disposition, Outcome, is_error};
use super::io::fill_randomly;
use crate::tracer::clock::{ClockKind, SECOND};
use crate::tracer::memory::{Address, Buffer, Pointer, Time};
use crate::tracer::sys::{Plain, Readable, Tid};
use crate::tracer::vdso::PAGE_BYTES;
use crate::tracer::world::TICKS_PER_SECOND;

/// The memory size that programs see. It is fixed because programs size their heaps and caches by
/// it.
pub const MEMORY_BYTES: u64 = 8 << 30;
/// The free memory that programs see: most of the total, so that they sense no memory pressure.
pub const FREE_MEMORY_BYTES: u64 = 6 << 30;

/// The resident size reported for every process. The value is arbitrary; the real one is
/// nondeterministic.
pub const RESIDENT_BYTES: u64 = 32 << 20;

/// What a run lacks if a node reads one of the two values above.
pub const REAL_FREE_MEMORY: &str = "real free memory";
pub const REAL_RESIDENT_SIZES: &str = "real resident sizes";

/// The result of getpriority(2) for a nice value of 0.
pub const NORMAL_PRIORITY: i64 = 20;

/// The kernel that programs are told of: the oldest on which the supervisor runs.
pub const RELEASE: &str = "5.12.0-labrys";

pub fn ticks(time_ns: i64) -> u64 {
    time_ns.cast_unsigned() / (SECOND.cast_unsigned() / TICKS_PER_SECOND)
}

pub fn getrandom(call: &mut Call<'_>, address: Address, length: u64) -> Outcome {
    fill_randomly(call, &[Buffer { address, length }])
}

pub fn uname(call: &mut Call<'_>, names: Pointer<libc::utsname>) -> Outcome {
    call.execute_then(|call, result| {
        // The release and the version are adjacent, with 65 bytes each.
        let fields = format!("{RELEASE:\0<65}{:\0<65}", "#1 SMP");
        call.memory
            .write(names.0 + offset_of!(libc::utsname, release) as u64, fields.as_bytes())?;
        Ok(result)
    })
}

pub fn getrusage(call: &mut Call<'_>, who: i32, result: Pointer<rusage>) -> Outcome {
    call.note_faked(REAL_RESIDENT_SIZES);
    let mut usage = rusage::zeroed();
    usage.ru_maxrss = (RESIDENT_BYTES / 1024).cast_signed();
    if who != libc::RUSAGE_CHILDREN {
        usage.ru_utime = Time::from_ns(call.world.process_of(call.tid).cpu_ns);
    }
    call.memory.set(result, usage)?;
    Ok(Disposition::Return(0))
}

pub fn setrlimit(call: &mut Call<'_>, resource: u32, new: Pointer<u64>) -> Outcome {
    prlimit(call, 0, resource, new, Pointer::new(0))
}

/// Frees the gap in the [layout](crate::tracer::layout) of a process that limits its own address
/// space.
pub fn prlimit(
    call: &mut Call<'_>,
    pid: Tid,
    resource: u32,
    new: Pointer<u64>,
    old: Pointer<u64>,
) -> Outcome {
    let layout = call.world.process_of(call.tid).layout;
    let limits_itself =
        resource == Resource::As as u32 && !new.is_null() && [0, call.process].contains(&pid);
    if !limits_itself || !layout.is_gap_mapped || call.world.vfork_parent(call.tid).is_some() {
        return Ok(Disposition::Pass);
    }
    // The thread can make only one call, so the supervisor sets the limit.
    let limits = Rlimit {
        current: Some(call.memory.get(new)?),
        maximum: Some(call.memory.get(new.field(8))?),
    };
    let former = rustix::process::prlimit(Pid::from_raw(call.process), Resource::As, limits)?;
    call.execute_as(libc::SYS_munmap, &[layout.gap_end - layout.gap_bytes, layout.gap_bytes])?;
    call.world.process_of(call.tid).layout.is_gap_mapped = false;
    let former = [former.current, former.maximum]
        .map(|limit| limit.unwrap_or(libc::RLIM_INFINITY).to_le_bytes());
    call.memory.write_optional(old.0, former.as_flattened())?;
    Ok(Disposition::Return(0))
}

pub fn times(call: &mut Call<'_>, result: Pointer<libc::tms>) -> Outcome {
    let tms_utime = ticks(call.world.process_of(call.tid).cpu_ns).cast_signed();
    call.memory.set_optional(result, libc::tms { tms_utime, ..Readable::zeroed() })?;
    Ok(Disposition::Return(ticks(call.now_ns(ClockKind::Monotonic)).cast_signed()))
}

pub fn sysinfo(call: &mut Call<'_>, result: Pointer<libc::sysinfo>) -> Outcome {
    call.note_faked(REAL_FREE_MEMORY);
    call.memory.write(result.0, &[0; size_of::<libc::sysinfo>()])?;
    call.memory.set(
        result.field(offset_of!(libc::sysinfo, uptime)),
        call.now_ns(ClockKind::Monotonic) / SECOND,
    )?;
    call.memory.set(result.field(offset_of!(libc::sysinfo, totalram)), MEMORY_BYTES)?;
    call.memory.set(result.field(offset_of!(libc::sysinfo, freeram)), FREE_MEMORY_BYTES)?;
    call.memory.set(result.field(offset_of!(libc::sysinfo, procs)), 1_u16)?;
    call.memory.set(result.field(offset_of!(libc::sysinfo, mem_unit)), 1_u32)?;
    Ok(Disposition::Return(0))
}

pub fn getcpu(call: &mut Call<'_>, cpu: Pointer<u32>, node: Pointer<u32>) -> Outcome {
    call.memory.set_optional(cpu, call.tid.cast_unsigned() % call.world.processors)?;
    call.memory.set_optional(node, 0)?;
    Ok(Disposition::Return(0))
}

pub fn sched_getaffinity(
    call: &mut Call<'_>,
    tid: Tid,
    length: u32,
    mask: Pointer<u64>,
) -> Outcome {
    if length < 8 {
        return Err(Errno::INVAL.into());
    }
    if tid != 0 && !call.world.threads.contains_key(&tid) {
        return Err(Errno::SRCH.into());
    }
    call.memory.set(mask, (1 << call.world.processors) - 1)?;
    Ok(Disposition::Return(8))
}

pub fn sched_getparam(call: &mut Call<'_>, _: Tid, priority: Pointer<i32>) -> Outcome {
    call.memory.set(priority, 0)?;
    Ok(Disposition::Return(0))
}

/// Clears the three real times of a segment of shared memory.
pub fn shmctl(call: &mut Call<'_>, _id: i32, command: i32, state: Pointer<shmid_ds>) -> Outcome {
    call.execute_then(|call, result| {
        if command == libc::IPC_STAT {
            call.memory.write(state.0 + offset_of!(shmid_ds, shm_atime) as u64, &[0; 24])?;
        }
        Ok(result)
    })
}

/// Replaces the real timestamps of a semaphore set with 0 or 1. Programs only check whether
/// `sem_otime` is nonzero.
pub fn semctl(
    call: &mut Call<'_>,
    _id: i32,
    _number: i32,
    command: i32,
    state: Pointer<semid_ds>,
) -> Outcome {
    call.execute_then(|call, result| {
        if command == libc::IPC_STAT {
            for time in [offset_of!(semid_ds, sem_otime), offset_of!(semid_ds, sem_ctime)]
                .map(|at| state.field::<u64>(at))
            {
                call.memory.set(time, call.memory.get(time)?.min(1))?;
            }
        }
        Ok(result)
    })
}

pub fn semop(call: &mut Call<'_>, id: i32, operations: Pointer<sembuf>, count: u32) -> Outcome {
    semtimedop(call, id, operations, count, Pointer::new(0))
}

pub fn semtimedop(
    call: &mut Call<'_>,
    id: i32,
    operations: Pointer<sembuf>,
    count: u32,
    timeout: Pointer<timespec>,
) -> Outcome {
    const NO_WAIT: i16 = libc::IPC_NOWAIT as i16;
    call.time_out_after(call.memory.timeout_ns(timeout)?);
    // 32 is `SEMOPM` of older kernels, and that many operations fit in the scratch space.
    if count > 32 {
        return Err(Errno::TOOBIG.into());
    }
    let original = call.memory.get_all(operations, count)?;
    let not_waiting = original.iter().map(|operation| {
        sembuf { sem_flg: operation.sem_flg | NO_WAIT, ..*operation }.as_bytes().to_vec()
    });
    call.memory.write(call.scratch(), &not_waiting.flatten().collect::<Vec<_>>())?;
    let result = call.execute_as(libc::SYS_semop, &[id as u64, call.scratch(), count.into()])?;
    if !is_error(result, Errno::AGAIN)
        || original.iter().any(|operation| operation.sem_flg & NO_WAIT != 0)
        || call.has_timed_out()
    {
        return Ok(Disposition::Return(result));
    }
    call.fail_if_stopped();
    if call.is_interrupted()? { Err(Errno::INTR.into()) } else { call.retry() }
}

/// Reports every mapped page as resident.
pub fn mincore(call: &mut Call<'_>, _start: Address, length: u64, pages: Address) -> Outcome {
    call.execute_then(|call, result| {
        call.memory.write(pages, &vec![1; length.div_ceil(PAGE_BYTES) as usize])?;
        Ok(result)
    })
}
