//! [`Processor`]: what `cpuid` tells programs.
//!
//! Libraries choose their code by the model, the caches and the features. So every machine shows
//! the same Intel Haswell (x86-64-v3), less the features that it really lacks, and less those whose
//! results vary, such as `rdrand`.

use super::sys;

/// eax, ebx, ecx and edx.
type Answer = [u32; 4];

const LAST_LEAF: u32 = 0xd;
const EXTENDED: u32 = 0x8000_0000;

/// The features that programs may use: the leaf, the register, and the bit and the name in
/// `/proc/cpuinfo` of each.
#[rustfmt::skip]
const FEATURES: [(u32, usize, &[(u32, &str)]); 5] = [
    (1, 3, &[(0, "fpu"), (4, "tsc"), (8, "cx8"), (15, "cmov"), (19, "clflush"),
        (23, "mmx"), (24, "fxsr"), (25, "sse"), (26, "sse2")]),
    (1, 2, &[(0, "pni"), (1, "pclmulqdq"), (9, "ssse3"), (12, "fma"), (13, "cx16"),
        (19, "sse4_1"), (20, "sse4_2"), (22, "movbe"), (23, "popcnt"), (25, "aes"), (26, "xsave"),
        (27, "osxsave"), (28, "avx"), (29, "f16c")]),
    (7, 1, &[(3, "bmi1"), (5, "avx2"), (8, "bmi2")]),
    (EXTENDED + 1, 2, &[(0, "lahf_lm"), (5, "abm")]),
    (EXTENDED + 1, 3, &[(11, "syscall"), (20, "nx"), (27, "rdtscp"), (29, "lm")]),
];

/// Leaf 4: 32 KiB each for data and instructions, 256 KiB at level 2 and 8 MiB at level 3, with
/// lines of 64 bytes.
const CACHES: [Answer; 4] = [
    [0x121, 0x1c0_003f, 63, 0],
    [0x122, 0x1c0_003f, 63, 0],
    [0x143, 0x1c0_003f, 511, 0],
    [0x163, 0x3c0_003f, 8191, 6],
];

pub struct Processor {
    /// The bits of each row of [`FEATURES`] that the real processor has.
    present: [u32; FEATURES.len()],
    /// Leaf 0xd. It must be real, because it gives the layout of what `xsave` writes.
    saved_state: Vec<Answer>,
    /// Whether `cpuid` can be made to fault. Otherwise programs see the real processor.
    is_hidden: bool,
}

impl Processor {
    /// Reads the real processor. Afterwards `cpuid` faults in this process too, as it does in the
    /// tracees. Otherwise the kernel would write a register at each switch, which is slow on a
    /// virtual machine.
    pub fn take_over() -> Processor {
        let present = FEATURES.map(|(leaf, register, bits)| {
            sys::cpuid(leaf, 0)[register] & bits.iter().map(|(bit, _)| 1 << bit).sum::<u32>()
        });
        let saved_state = (0..32).map(|subleaf| sys::cpuid(LAST_LEAF, subleaf)).collect();
        // Fill the standard library's cache of CPU features before `cpuid` starts to fault.
        std::hint::black_box(is_x86_feature_detected!("avx512f"));
        Processor { present, saved_state, is_hidden: sys::trap_cpuid().is_ok() }
    }

    pub fn cpuid(&self, leaf: u32, subleaf: u32) -> Answer {
        let word = |text: &[u8; 4]| u32::from_le_bytes(*text);
        let mut answer = match (leaf, subleaf) {
            (0, _) => [LAST_LEAF, word(b"Genu"), word(b"ntel"), word(b"ineI")],
            // The model; one thread, and the size of a cache line.
            (1, _) => [0x306c3, 0x1_0800, 0, 0],
            // The caches again, as descriptors. The C library then asks far less often.
            (2, _) => [0x2130_2c01, 0xe4, 0, 0],
            (4, _) => CACHES.get(subleaf as usize).copied().unwrap_or([0; 4]),
            (7, 1..) => return [0; 4],
            // One thread in one core.
            (0xb, 0 | 1) => [0, 1, (subleaf + 1) << 8 | subleaf, 0],
            (LAST_LEAF, _) => self.saved_state.get(subleaf as usize).copied().unwrap_or([0; 4]),
            (EXTENDED, _) => [EXTENDED + 8, 0, 0, 0],
            (0x8000_0002, _) => [word(b"Labr"), word(b"ys\0\0"), 0, 0],
            // The bits of virtual and physical addresses.
            (0x8000_0008, _) => [48 << 8 | 39, 0, 0, 0],
            _ => [0; 4],
        };
        for ((feature_leaf, register, _), bits) in FEATURES.into_iter().zip(self.present) {
            if feature_leaf == leaf {
                answer[register] |= bits;
            }
        }
        answer
    }

    /// Returns the line `flags` of `/proc/cpuinfo`.
    pub fn flags(&self) -> String {
        let mut names = Vec::new();
        for ((_, _, bits), present) in FEATURES.into_iter().zip(self.present) {
            names.extend(
                bits.iter().filter(|(bit, _)| present >> bit & 1 == 1).map(|(_, name)| *name),
            );
        }
        names.join(" ")
    }

    /// Returns a text that differs between two machines if programs can tell their processors
    /// apart.
    pub fn identity(&self) -> String {
        let model = if self.is_hidden { self.cpuid(1, 0) } else { sys::cpuid(1, 0) }[0];
        format!("model {model:x}, {} bytes of registers, {}", self.saved_state[0][1], self.flags())
    }
}
