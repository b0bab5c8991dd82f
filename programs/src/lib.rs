//! Models, checkers and workloads that are external programs. They speak the JSON Lines protocol of `docs/protocol.md`.
//!
//! A [`Program`] is an executable, or a Python file, which `python3` runs through the embedded `sdk/python/labrys/program.py`.
//! Its first answer says what it provides:
//!
//! - `step`: a model. The search for a linearization stays in `labrys-checker`, and asks the program for transitions.
//! - `check`: a checker of whole histories.
//! - `generate`: a workload.
//!
//! A program that fails in any way causes a [`ProgramError`], never a verdict.

mod checker;
mod model;
mod process;
mod wire;

pub use process::{Program, ProgramError};

/// Returns whether the value of `--model` or `--workload` is the path of a program. Built-in names contain neither `/` nor `.`.
#[must_use]
pub fn is_path(name: &str) -> bool {
    name.contains(['/', '.'])
}
