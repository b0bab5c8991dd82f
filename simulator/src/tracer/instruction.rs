//! Single-stepping, and a minimal decoder for the instructions that matter to it.

use super::memory::Memory;
use super::sys::{self, Event, Registers, Tid, Until};
use super::world::World;
use crate::Error;
use crate::error::Doing;

const STEPPING: &str = "stepping a thread";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Instruction {
    /// It has the prefix `lock`, or is an `xchg` with memory.
    Atomic,
    /// `pause`, the hint for spin loops.
    Pause,
    /// A call, a return or a computed jump.
    FarTransfer,
    /// It would reveal the trap flag, or be mistaken for a step: `syscall`, `pushf`, `int3`.
    Unsteppable,
    Other,
}

impl Instruction {
    pub fn at(tid: Tid, address: u64) -> Instruction {
        Memory(tid)
            .array::<4>(address)
            .map_or(Instruction::Unsteppable, |code| Instruction::decode(&code))
    }

    fn decode(code: &[u8]) -> Instruction {
        match *code {
            [0xf0, ..] => Instruction::Atomic,
            [0xf3, 0x90, ..] => Instruction::Pause,
            // Skip the REX, operand-size and `notrack` prefixes.
            [0x40..=0x4f | 0x66 | 0x3e, ref rest @ ..] => Instruction::decode(rest),
            [0x86 | 0x87, operands, ..] if operands >> 6 != 3 => Instruction::Atomic,
            [0x0f, 0x05, ..] | [0x9c | 0xcc, ..] => Instruction::Unsteppable,
            [0xe8 | 0xc2 | 0xc3, ..] => Instruction::FarTransfer,
            [0xff, operands, ..] if (2..=5).contains(&(operands >> 3 & 7)) => {
                Instruction::FarTransfer
            }
            _ => Instruction::Other,
        }
    }

    pub fn can_be_stepped(self) -> bool {
        self != Instruction::Unsteppable
    }
}

#[allow(clippy::large_enum_variant, reason = "it is matched at once")]
pub enum Stepped {
    To(Registers),
    /// The thread has stopped as it would have without stepping.
    Stopped(Event),
}

/// Lets a thread execute the instruction at `address`, where it is stopped. If it is in a call,
/// that is completed first. A string instruction may need many steps.
pub fn step(world: &mut World, tid: Tid, address: u64) -> Result<Stepped, Error> {
    loop {
        sys::resume(tid, Until::Step, 0).doing(STEPPING)?;
        let event = world.next_event(tid)?;
        if event != Event::Signal(libc::SIGTRAP) {
            return Ok(Stepped::Stopped(event));
        }
        // A device may have killed the thread during its call.
        let Ok(registers) = sys::registers(tid) else {
            return world.next_event(tid).map(Stepped::Stopped);
        };
        if registers.rip != address {
            return Ok(Stepped::To(registers));
        }
        match sys::signal_information(tid).doing(STEPPING)?[2] {
            libc::TRAP_TRACE => return Ok(Stepped::To(registers)),
            // This trap only marks the return from a system call, so step again.
            libc::TRAP_BRKPT => {}
            _ => return Ok(Stepped::Stopped(event)),
        }
    }
}
