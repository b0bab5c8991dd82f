//! Typed arguments. An emulation declares those of its system call, as the manual page does, and
//! [`Emulation`] converts the registers.

use super::call::{Call, Outcome};
use crate::tracer::memory::{Address, Buffer, Pointer};

/// A descriptor of the calling process.
pub type Fd = i32;

/// One argument of a system call, or consecutive ones that belong together.
pub trait Argument {
    /// The number of registers that it occupies.
    const REGISTERS: usize = 1;

    fn from_registers(registers: &[u64]) -> Self;
}

impl<T> Argument for Pointer<T> {
    fn from_registers(registers: &[u64]) -> Self {
        Pointer::new(registers[0])
    }
}

impl Argument for Buffer {
    const REGISTERS: usize = 2;

    fn from_registers(registers: &[u64]) -> Self {
        Buffer { address: registers[0], length: registers[1] }
    }
}

impl<const COUNT: usize> Argument for [Address; COUNT] {
    const REGISTERS: usize = COUNT;

    fn from_registers(registers: &[u64]) -> Self {
        std::array::from_fn(|position| registers[position])
    }
}

macro_rules! integers {
    ($($integer:ty),+) => {$(
        impl Argument for $integer {
            fn from_registers(registers: &[u64]) -> Self {
                registers[0] as $integer
            }
        }
    )+};
}

integers!(i32, u32, i64, u64);

/// A function that takes a [`Call`], followed by as many of the system call's arguments as it
/// needs.
pub trait Emulation<Arguments> {
    fn run(self, call: &mut Call<'_>) -> Outcome;
}

/// Converts the first of `registers`, and leaves the rest.
fn take<A: Argument>(registers: &mut &[u64]) -> A {
    let (own, rest) = registers.split_at(A::REGISTERS);
    *registers = rest;
    A::from_registers(own)
}

macro_rules! emulations {
    ($(($($argument:ident),*))+) => {$(
        impl<Function, $($argument: Argument),*> Emulation<($($argument,)*)> for Function
        where
            Function: FnOnce(&mut Call<'_>, $($argument),*) -> Outcome,
        {
            fn run(self, call: &mut Call<'_>) -> Outcome {
                let mut _registers = &call.registers()[..];
                call.hash_arguments(0 $(+ $argument::REGISTERS)*);
                self(call, $(take::<$argument>(&mut _registers)),*)
            }
        }
    )+};
}

emulations! {
    ()
    (A)
    (A, B)
    (A, B, C)
    (A, B, C, D)
    (A, B, C, D, E)
    (A, B, C, D, E, F)
}
