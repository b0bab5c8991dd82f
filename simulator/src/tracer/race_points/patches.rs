//! [`Patches`]: the breakpoints in the code of a process.

use std::collections::BTreeMap;

use rustix::io::Result;

use crate::tracer::memory::{Address, Memory};
use crate::tracer::sys::{self, Tid};

/// The instruction `int3`.
pub const BREAKPOINT: u8 = 0xcc;

/// The original byte at each address that has ever had a breakpoint. Only the memory says which are
/// set now, so a process can share this with its children, whether those have a copy of its memory
/// or the same.
#[derive(Default)]
pub struct Patches(BTreeMap<Address, u8>);

impl Patches {
    /// Sets a breakpoint. Returns `false` if one is there already, or if the code cannot be
    /// written.
    pub fn set(&mut self, tid: Tid, address: Address) -> bool {
        match replace(tid, address, BREAKPOINT) {
            Ok(BREAKPOINT) | Err(_) => false,
            Ok(original) => {
                self.0.insert(address, original);
                true
            }
        }
    }

    pub fn contains(&self, address: Address) -> bool {
        self.0.contains_key(&address)
    }

    /// Returns whether one of these breakpoints is at `address` now.
    pub fn is_set(&self, tid: Tid, address: Address) -> bool {
        self.contains(address) && Memory(tid).array(address) == Ok([BREAKPOINT])
    }

    pub fn clear(&self, tid: Tid, address: Address) -> Result<()> {
        replace(tid, address, self.0[&address]).map(drop)
    }

    /// Gives the process its original code.
    pub fn clear_all(&self, tid: Tid) -> Result<()> {
        let mut set = self.0.keys().filter(|&&address| self.is_set(tid, address));
        set.try_for_each(|&address| self.clear(tid, address))
    }

    /// Reads code as it is without the breakpoints.
    pub fn read(&self, tid: Tid, address: Address, bytes: u64) -> Result<Vec<u8>> {
        let mut code = Memory(tid).read(address, bytes)?;
        for (at, original) in self.0.range(address..address + bytes) {
            code[(at - address) as usize] = *original;
        }
        Ok(code)
    }
}

/// Writes a byte of code, and returns the one that was there.
fn replace(tid: Tid, address: Address, byte: u8) -> Result<u8> {
    // An aligned word does not reach into the next page.
    let offset = address % 8;
    let mut word: [u8; 8] = Memory(tid).array(address - offset)?;
    let former = std::mem::replace(&mut word[offset as usize], byte);
    sys::poke(tid, address - offset, u64::from_le_bytes(word)).map(|()| former)
}
