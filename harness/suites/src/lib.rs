//! The user's own commands as a workload: a test suite, a template of commands, or a test
//! that drives the cluster itself.
//!
//! Within a run, [`find`] returns the commands as a [`Suite`](labrys_run::suite::Suite). The module
//! `executor` runs each, and `judgement` and `junit` say how it went.

#![cfg(target_os = "linux")]

mod commands;
mod executor;
mod judgement;
mod junit;
mod own_test;
mod shell;
mod template;

pub use commands::find;
pub use own_test::TERMINAL_VARIABLE;
