//! Finds the instructions of a function before which a context switch may expose a race.

use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind, Register};

use crate::tracer::memory::Address;

/// Returns the calls, the returns, and the accesses to memory other than the thread's own. `code`
/// is a whole function at `start`.
///
/// Returns nothing if the function may contain data, which a breakpoint would corrupt. Assembly
/// that is written by hand sometimes does.
pub fn that_may_race(code: &[u8], start: Address) -> Vec<Address> {
    let all: Vec<_> = Decoder::with_ip(64, code, start, DecoderOptions::NONE).into_iter().collect();
    let inside = start + 1..start + code.len() as u64;
    let is_suspect = |instruction: &Instruction| {
        let addresses_own_code = instruction.is_ip_rel_memory_operand()
            && inside.contains(&instruction.ip_rel_memory_address());
        let target = instruction.near_branch_target();
        let jumps_into_instruction =
            inside.contains(&target) && all.binary_search_by_key(&target, Instruction::ip).is_err();
        instruction.is_invalid() || addresses_own_code || jumps_into_instruction
    };
    if all.iter().any(is_suspect) {
        return Vec::new();
    }
    let has_frame_pointer = all.iter().any(|instruction| {
        (instruction.mnemonic(), instruction.op0_register(), instruction.op1_register())
            == (Mnemonic::Mov, Register::RBP, Register::RSP)
    });
    all.iter()
        .filter(|instruction| may_race(instruction, has_frame_pointer))
        .map(Instruction::ip)
        .collect()
}

/// Returns whether `code` begins with an atomic store, or a store to a global variable. Such
/// instructions are rare, and most of them write shared data.
pub fn is_shared_store(code: &[u8]) -> bool {
    let instruction = Decoder::new(64, code, DecoderOptions::NONE).decode();
    let is_global =
        instruction.op0_kind() == OpKind::Memory && instruction.is_ip_rel_memory_operand();
    instruction.mnemonic() == Mnemonic::Xchg || instruction.mnemonic() == Mnemonic::Mov && is_global
}

/// The number of bytes to read for a [`signature`]: room for three x86 instructions of the maximum
/// length, 15 bytes.
pub const SIGNATURE_BYTES: u64 = 48;

/// Returns the first eight bytes of `code`, without the relative displacements, which change with
/// each build.
pub fn signature(code: &[u8]) -> u64 {
    let mut decoder = Decoder::new(64, code, DecoderOptions::NONE);
    let mut kept = Vec::new();
    while kept.len() < 8 && decoder.can_decode() {
        let start = decoder.position();
        let instruction = decoder.decode();
        let offsets = decoder.get_constant_offsets(&instruction);
        let end = if instruction.is_ip_rel_memory_operand() {
            start + offsets.displacement_offset()
        } else if instruction.op0_kind() == OpKind::NearBranch64 {
            start + offsets.immediate_offset()
        } else {
            decoder.position()
        };
        kept.extend(&code[start..end]);
    }
    u64::from_le_bytes(std::array::from_fn(|index| kept.get(index).copied().unwrap_or(0)))
}

/// Returns whether `start` is a common function prologue. This check avoids decoding all of a large
/// program.
pub fn is_prologue(start: &[u8]) -> bool {
    const PROLOGUES: [&[u8]; 10] = [
        b"\xf3\x0f\x1e\xfa", // endbr64
        b"\x55\x48\x89\xe5", // push rbp; mov rbp, rsp
        b"\x55\x41\x57",     // push rbp; push r15
        b"\x41\x57\x41\x56", // push r15; push r14
        b"\x48\x83\xec",     // sub rsp, a byte
        b"\x48\x81\xec",     // sub rsp, four bytes
        b"\x49\x3b\x66\x10", // Go checks its stack for a small frame,
        b"\x4c\x8d\x64\x24", // for a medium one,
        b"\x4c\x8d\xa4\x24", // for a large one,
        b"\x64\x48\x8b\x0c", // and as it did before version 1.17.
    ];
    PROLOGUES.iter().any(|prologue| start.starts_with(prologue))
}

fn may_race(instruction: &Instruction, has_frame_pointer: bool) -> bool {
    let base = instruction.memory_base();
    let is_on_stack = base == Register::RSP || (base == Register::RBP && has_frame_pointer);
    let is_thread_local = instruction.segment_prefix() == Register::FS;
    let is_private = is_on_stack || is_thread_local;
    let accesses_memory = instruction.op_kinds().any(|kind| kind == OpKind::Memory)
        && !matches!(instruction.mnemonic(), Mnemonic::Lea | Mnemonic::Nop);
    // Calls and returns surround locking, `close`, thread creation and exits.
    matches!(instruction.mnemonic(), Mnemonic::Call | Mnemonic::Ret)
        || accesses_memory && !is_private
}

#[cfg(test)]
mod tests {
    use super::that_may_race;

    const RETURN: &[u8] = b"\xc3";

    #[test]
    fn only_shared_memory_calls_and_returns_count() {
        let instructions: [(&str, &[u8], bool); 7] = [
            ("mov eax, [rdi]", b"\x8b\x07", true),
            ("mov eax, [rbp]", b"\x8b\x45\0", true),
            ("call rax", b"\xff\xd0", true),
            ("mov eax, [rsp]", b"\x8b\x04\x24", false),
            ("mov eax, fs:[rdi]", b"\x64\x8b\x07", false),
            ("lea eax, [rdi]", b"\x8d\x07", false),
            ("mov rbp, rsp; mov eax, [rbp]", b"\x48\x89\xe5\x8b\x45\0", false),
        ];
        for (text, code, may_race) in instructions {
            let end = 100 + code.len() as u64;
            let expected = if may_race { vec![100, end] } else { vec![end] };
            assert_eq!(that_may_race(&[code, RETURN].concat(), 100), expected, "{text}");
        }
    }

    #[test]
    fn a_function_that_may_contain_data_is_left_alone() {
        let starts: [(&str, &[u8]); 3] = [
            ("an invalid instruction", b"\x06\x90"),
            ("a read of its own bytes", b"\x8b\x05\0\0\0\0"),
            ("a jump into an instruction", b"\xeb\x01\x8b\x07"),
        ];
        for (text, code) in starts {
            assert!(that_may_race(&[code, RETURN].concat(), 100).is_empty(), "{text}");
        }
    }
}
