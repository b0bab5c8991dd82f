//! [`Layout`]: where a process has its libraries and other mappings.
//!
//! The kernel's own randomization is off, since no seed could repeat it. In its place, each new
//! program gets an unused gap of a seeded size, below which the kernel puts all further mappings.
//! The executable, the dynamic linker and the first stack do not move.

use super::memory::Address;
use super::sys::CLOCK_PAGE;

/// Gaps are multiples of this. It is the alignment of glibc's arenas, so the mappings keep their
/// distances from each other.
pub const GAP_UNIT_BYTES: u64 = 64 << 20;

#[derive(Clone, Copy, Default)]
pub struct Layout {
    pub gap_end: Address,
    pub gap_bytes: u64,
    /// False once the process has limited its address space, against which the gap would count.
    pub is_gap_mapped: bool,
}

impl Layout {
    /// Returns what an address of this process would be without the gap. That is the same in all
    /// processes of a program.
    pub fn without_gap(self, address: Address) -> Address {
        let has_moved = (CLOCK_PAGE..self.gap_end - self.gap_bytes).contains(&address);
        if has_moved { address + self.gap_bytes } else { address }
    }

    /// The inverse of [`Layout::without_gap`].
    pub fn with_gap(self, address: Address) -> Address {
        let has_moved = (CLOCK_PAGE + self.gap_bytes..self.gap_end).contains(&address);
        if has_moved { address - self.gap_bytes } else { address }
    }
}
