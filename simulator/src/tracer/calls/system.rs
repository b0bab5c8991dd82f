//! What programs learn about the machine: it has one processor and plenty of memory, and is otherwise idle.

use super::call::{Call, Outcome, Step};
use super::io::fill_randomly;
use crate::tracer::clock::{MICROSECOND, SECOND, Scale};
use crate::tracer::memory::Buffer;
use crate::tracer::vdso::PAGE_BYTES;
use crate::tracer::world::TICKS_PER_SECOND;

pub const MEMORY_BYTES: u64 = 8 << 30;
pub const FREE_MEMORY_BYTES: u64 = 6 << 30;

/// The resident size of every process.
pub const RESIDENT_BYTES: u64 = 32 << 20;

pub const RUSAGE_BYTES: usize = size_of::<libc::rusage>();

/// The result of getpriority(2) for a nice value of 0.
pub const NORMAL_PRIORITY: i64 = 20;

pub fn ticks(time_ns: i64) -> u64 {
    time_ns.cast_unsigned() / (SECOND.cast_unsigned() / TICKS_PER_SECOND)
}

fn write_words(call: &Call<'_>, address: u64, words: &[u64]) -> Outcome {
    let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
    call.memory.write_optional(address, &bytes)?;
    Ok(Step::Return(0))
}

pub fn getrandom(call: &mut Call<'_>) -> Outcome {
    fill_randomly(call, &[Buffer { address: call.arguments[0], length: call.arguments[1] }])
}

pub fn getrusage(call: &mut Call<'_>) -> Outcome {
    let address = call.arguments[1];
    call.memory.write(address, &[0; RUSAGE_BYTES])?;
    if call.int(0) != libc::RUSAGE_CHILDREN {
        call.memory.write_time(address, MICROSECOND, call.world.process_of(call.tid).cpu_ns)?;
    }
    write_words(
        call,
        address + std::mem::offset_of!(libc::rusage, ru_maxrss) as u64,
        &[RESIDENT_BYTES / 1024],
    )
}

pub fn times(call: &mut Call<'_>) -> Outcome {
    let cpu_ticks = ticks(call.world.process_of(call.tid).cpu_ns);
    write_words(call, call.arguments[0], &[cpu_ticks, 0, 0, 0])?;
    Ok(Step::Return(ticks(call.now_ns(Scale::Monotonic)).cast_signed()))
}

pub fn sysinfo(call: &mut Call<'_>) -> Outcome {
    let uptime_s = (call.now_ns(Scale::Monotonic) / SECOND).cast_unsigned();
    // Three load averages follow the uptime. The last word is the unit of the sizes.
    write_words(
        call,
        call.arguments[0],
        &[uptime_s, 0, 0, 0, MEMORY_BYTES, FREE_MEMORY_BYTES, 0, 0, 0, 0, 1, 0, 0, 1],
    )
}

pub fn getcpu(call: &mut Call<'_>) -> Outcome {
    call.arguments[..2].iter().try_for_each(|&address| call.memory.write_optional(address, &[0; 4]))?;
    Ok(Step::Return(0))
}

pub fn sched_getaffinity(call: &mut Call<'_>) -> Outcome {
    if call.arguments[1] < 8 {
        return Err(rustix::io::Errno::INVAL.into());
    }
    write_words(call, call.arguments[2], &[1])?;
    Ok(Step::Return(8))
}

pub fn sched_getparam(call: &mut Call<'_>) -> Outcome {
    call.memory.write(call.arguments[1], &[0; 4])?;
    Ok(Step::Return(0))
}

/// Clears the real times of a segment of shared memory.
pub fn shmctl(call: &mut Call<'_>) -> Outcome {
    call.execute_then(|call, result| {
        if call.int(1) == libc::IPC_STAT {
            let times_at = call.arguments[2] + std::mem::offset_of!(libc::shmid_ds, shm_atime) as u64;
            write_words(call, times_at, &[0; 3])?;
        }
        Ok(result)
    })
}

/// Reports every mapped page as resident.
pub fn mincore(call: &mut Call<'_>) -> Outcome {
    call.execute_then(|call, result| {
        call.memory.write(call.arguments[2], &vec![1; call.arguments[1].div_ceil(PAGE_BYTES) as usize])?;
        Ok(result)
    })
}
