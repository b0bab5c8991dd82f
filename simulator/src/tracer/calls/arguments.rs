//! Typed arguments. An emulation declares those of its system call, as the manual page does, and
//! [`Emulation`] converts the registers.

use super::call::{Call, Outcome};
use crate::tracer::memory::Pointer;

/// A descriptor of the calling process.
pub type Fd = i32;

pub trait Argument {
    fn from_register(register: u64) -> Self;
}

impl<T> Argument for Pointer<T> {
    fn from_register(register: u64) -> Self {
        Pointer::new(register)
    }
}

macro_rules! integers {
    ($($integer:ty),+) => {$(
        impl Argument for $integer {
            fn from_register(register: u64) -> Self {
                register as $integer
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

macro_rules! emulations {
    ($(($($argument:ident $position:literal),*))+) => {$(
        impl<Function, $($argument: Argument),*> Emulation<($($argument,)*)> for Function
        where
            Function: FnOnce(&mut Call<'_>, $($argument),*) -> Outcome,
        {
            fn run(self, call: &mut Call<'_>) -> Outcome {
                let _registers = call.registers();
                call.hash_arguments(&[$($position),*]);
                self(call, $($argument::from_register(_registers[$position])),*)
            }
        }
    )+};
}

emulations! {
    ()
    (A 0)
    (A 0, B 1)
    (A 0, B 1, C 2)
    (A 0, B 1, C 2, D 3)
    (A 0, B 1, C 2, D 3, E 4)
    (A 0, B 1, C 2, D 3, E 4, F 5)
}
