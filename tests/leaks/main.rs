//! However a run ends, it leaves nothing behind. These tests look at all descendants of their
//! process, so they are a program of their own, in which they take turns.

#[path = "../common/mod.rs"]
mod common;

mod consecutive;
mod runs;
mod sigkill;
