//! Prepares a program that has just been executed, and emulates the instructions that would reveal the real machine.

use rand::RngCore;
use rustix::io::Errno;

use super::memory::Memory;
use super::sys::{self, Breakpoints, CLOCK_PAGE, Event, Registers, Tid, Until};
use super::vdso::{self, PAGE_BYTES};
use super::world::{TimerId, Trust, World, identity};
use crate::error::Doing;
use crate::{CLOCK_FILE, Error};

const PREPARING: &str = "preparing a new program";

/// The `syscall` instruction.
const SYSCALL: u64 = 0x050f;

/// Gives a thread that is about to run its first instruction the virtual clocks and seeded random bytes, and lowers its [`Trust`].
pub fn prepare(world: &mut World, tid: Tid) -> Result<(), Error> {
    let program = format!("/proc/{tid}/exe");
    let file = identity(&program).doing(PREPARING)?;
    let is_controller = (world.thread(tid).machine, file) == world.controller;
    let process = world.process_of(tid);
    process.program = file;
    process.is_fork = false;
    if !is_controller {
        process.trust = process.trust.min(Trust::Program);
    }
    world.thread(tid).breakpoints = Breakpoints::default();
    world.timers.retain(|id, _| !matches!(*id, TimerId::Posix(process, _) if process == tid));
    world.note_program(program.as_ref());
    let registers = sys::registers(tid).doing(PREPARING)?;
    let code = Memory(tid).word(registers.rip).doing(PREPARING)?;
    let mask = sys::swap_signal_mask(tid, u64::MAX).doing(PREPARING)?;
    sys::poke(tid, registers.rip, SYSCALL).doing(PREPARING)?;
    map_vdso(world, tid, registers)?;
    // Make `cpuid` fault. Where the processor cannot, only repeating a run shows that a program uses `rdrand`.
    const ARCH_SET_CPUID: u64 = 0x1012;
    let _ = inject(world, tid, registers, libc::SYS_arch_prctl, [ARCH_SET_CPUID, 0, 0, 0, 0, 0])?;
    sys::poke(tid, registers.rip, code).doing(PREPARING)?;
    sys::set_registers(tid, registers).doing(PREPARING)?;
    sys::swap_signal_mask(tid, mask).doing(PREPARING)?;
    let mut random = [0; 16];
    world.thread(tid).random.bytes.fill_bytes(&mut random);
    rewrite_auxiliary_vector(Memory(tid), registers.rsp, random).doing(PREPARING)
}

fn map_vdso(world: &mut World, tid: Tid, registers: Registers) -> Result<(), Error> {
    let path_at = registers.rsp - 256;
    Memory(tid).write(path_at, format!("{CLOCK_FILE}\0").as_bytes()).doing(PREPARING)?;
    let mut call =
        |number, arguments| inject(world, tid, registers, number, arguments)?.doing("mapping the vDSO");
    let file = call(libc::SYS_open, [path_at, libc::O_RDWR as u64, 0, 0, 0, 0])?;
    let writable = (libc::PROT_READ | libc::PROT_WRITE) as u64;
    let shared = (libc::MAP_SHARED | libc::MAP_FIXED) as u64;
    call(libc::SYS_mmap, [CLOCK_PAGE, PAGE_BYTES, writable, shared, file, 0])?;
    // Each program gets its own copy of the code. Through a shared one, a container could run code in every process.
    let private = (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED) as u64;
    call(libc::SYS_mmap, [vdso::ADDRESS, PAGE_BYTES, writable, private, u64::MAX, 0])?;
    Memory(tid).write(vdso::ADDRESS, &vdso::image()).doing(PREPARING)?;
    let executable = (libc::PROT_READ | libc::PROT_EXEC) as u64;
    call(libc::SYS_mprotect, [vdso::ADDRESS, PAGE_BYTES, executable, 0, 0, 0])?;
    call(libc::SYS_close, [file, 0, 0, 0, 0, 0]).map(drop)
}

/// Makes the thread execute the `syscall` instruction at its entry point, and returns the call's result.
fn inject(
    world: &mut World,
    tid: Tid,
    at_entry: Registers,
    number: i64,
    [rdi, rsi, rdx, r10, r8, r9]: [u64; 6],
) -> Result<Result<u64, Errno>, Error> {
    sys::set_registers(tid, Registers { rax: number as u64, rdi, rsi, rdx, r10, r8, r9, ..at_entry })
        .doing(PREPARING)?;
    let mut boundaries = 0;
    while boundaries < 2 {
        sys::resume(tid, Until::Boundary, 0).doing(PREPARING)?;
        match world.next_event(tid)? {
            Event::Boundary => boundaries += 1,
            Event::Call => {}
            event @ (Event::Spawned { .. } | Event::Executed | Event::Signal(_) | Event::Ended(_)) => {
                return Err(format!("unexpected {event:?}")).doing(PREPARING);
            }
        }
    }
    let result = sys::registers(tid).doing(PREPARING)?.rax.cast_signed();
    Ok(u64::try_from(result).map_err(|_| Errno::from_raw_os_error(-result as i32)))
}

/// Points the auxiliary vector (getauxval(3)) to our vDSO, and replaces its random bytes.
fn rewrite_auxiliary_vector(memory: Memory, stack: u64, random: [u8; 16]) -> rustix::io::Result<()> {
    // The vector follows the number of arguments, the arguments and the environment. A null pointer ends each list.
    let mut at = stack + 8 * (memory.word(stack)? + 2);
    while memory.word(at)? != 0 {
        at += 8;
    }
    at += 8;
    loop {
        match memory.word(at)? {
            libc::AT_NULL => return Ok(()),
            libc::AT_SYSINFO_EHDR => memory.write(at + 8, &vdso::ADDRESS.to_le_bytes())?,
            libc::AT_RANDOM => memory.write(memory.word(at + 8)?, &random)?,
            _ => {}
        }
        at += 16;
    }
}

/// Emulates `rdtsc`, `rdtscp` or `cpuid`, if one of them has caused the thread's SIGSEGV. Returns whether it has.
pub fn emulate_instruction(tid: Tid, monotonic_ns: i64) -> rustix::io::Result<bool> {
    let mut registers = sys::registers(tid)?;
    let Ok(code) = Memory(tid).array::<3>(registers.rip) else { return Ok(false) };
    let cycles = monotonic_ns.cast_unsigned();
    match code {
        [0x0f, 0x31, _] => {
            (registers.rax, registers.rdx) = (cycles & 0xffff_ffff, cycles >> 32);
            registers.rip += 2;
        }
        [0x0f, 0x01, 0xf9] => {
            (registers.rax, registers.rdx, registers.rcx) = (cycles & 0xffff_ffff, cycles >> 32, 0);
            registers.rip += 3;
        }
        [0x0f, 0xa2, _] => {
            let result = cpuid(registers.rax as u32, registers.rcx as u32).map(u64::from);
            [registers.rax, registers.rbx, registers.rcx, registers.rdx] = result;
            registers.rip += 2;
        }
        _ => return Ok(false),
    }
    sys::set_registers(tid, registers).map(|()| true)
}

/// Returns the real `cpuid`, without the number of the core and without the instructions whose results vary.
fn cpuid(leaf: u32, subleaf: u32) -> [u32; 4] {
    const RDRAND: u32 = 1 << 30;
    const HLE_RTM_RDSEED: u32 = 1 << 4 | 1 << 11 | 1 << 18;
    const WAITPKG_RDPID: u32 = 1 << 5 | 1 << 22;
    let [eax, ebx, ecx, edx] = sys::cpuid(leaf, subleaf);
    match (leaf, subleaf) {
        (1, _) => [eax, ebx & 0x00ff_ffff, ecx & !RDRAND, edx],
        (7, 0) => [eax, ebx & !HLE_RTM_RDSEED, ecx & !WAITPKG_RDPID, edx],
        (0xb | 0x1f | 0x8000_0026, _) => [eax, ebx, ecx, 0],
        (0x8000_001e, _) => [0, ebx & !0xff, ecx & !0xff, edx],
        _ => [eax, ebx, ecx, edx],
    }
}
