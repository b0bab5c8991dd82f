//! What a run is told to do, and where it keeps its files. Nothing here needs Linux.
//!
//! - [`TestOptions`] and [`TestConfig`]: the options of a test, before and after they are resolved.
//!   [`inventory`]: the machines that it may use. [`shard`]: this machine's part of many runs.
//! - [`run_directory`]: the files of a run. [`output`]: directories of output. [`verdict`]: checks
//!   the history of a run as its options say.
//! - [`error`]: the kinds of errors. [`interrupt`]: signals that stop a command early.

pub mod error;
pub mod files;
pub mod interrupt;
pub mod inventory;
mod options;
pub mod output;
pub mod run_directory;
pub mod shard;
pub mod verdict;

pub use options::*;
