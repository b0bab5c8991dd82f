//! The benchmarks of `cargo xtask bench`: the checker ([`run`], [`variations`]), `labrys check` on
//! [`files`], the reference store compared with etcd ([`store`]), and the [`simulation`].
//!
//! Each benchmark prints a table with one row per measurement. For the checker and the simulation,
//! each row is measured in a child process, started with the hidden command [`ROW_COMMAND`]. A
//! row's peak memory therefore includes nothing from other rows, and a row that exceeds its limits
//! cannot affect them. No child outlives its parent.
//!
//! These are not tests: the exit code is 0 however slow a row is. It is 1 only if a verdict is
//! wrong, for example if a history that was generated to be valid is reported as invalid.

#![warn(missing_docs)]

mod against;
pub mod files;
mod interfaces;
mod jobs;
mod measure;
mod options;
mod own;
mod row_process;
mod rows;
pub mod simulation;
pub mod store;
pub mod table;
pub mod variations;

pub use options::{AFTER_HELP, CheckOptions, run};
pub use row_process::serve_row;

/// The hidden command that must call [`serve_row`].
pub const ROW_COMMAND: &str = "bench-row";

/// The results of a benchmark.
pub struct Report {
    /// The output of `--json`.
    pub results: serde_json::Value,
    /// The same figures for a reader.
    pub table: String,
    /// Whether any verdict is wrong.
    pub is_wrong: bool,
}
