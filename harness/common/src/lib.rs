//! Code that is needed both to execute runs and to read recorded ones. Nothing here needs Linux.
//!
//! - [`config`]: the options of a test. [`verdict`]: checks the history of a run.
//! - [`run_directory`]: the files of a run. [`archive`]: the same, packed. [`output`]: directories
//!   of output.
//! - [`error`]: the kinds of errors. [`interrupt`]: signals that stop a command early. [`memory`]:
//!   the memory limit of this process.

pub mod archive;
pub mod config;
pub mod error;
pub mod interrupt;
pub mod memory;
pub mod output;
pub mod run_directory;
pub mod verdict;
