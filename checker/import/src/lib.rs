//! From other people's files to a complete [`CheckSpec`](labrys_checker::CheckSpec) and a verdict.
//! Whatever must be inferred about a history is inferred here, and shown as an assumption.
//!
//! [`find`] returns the histories in files, directories and archives, and [`Check`] gives each its
//! verdict. [`check()`] does that for a history in memory. This crate prints nothing.

pub mod allocator;
pub mod archive;
mod arguments;
mod check;
mod error;
mod files;
mod infer;
mod long_run;
mod meaning;
pub mod memory;
mod outline;
mod parts;
mod read;
mod refusal;

pub use arguments::{command, files_argument, has_levels, name_of};
pub use check::{Check, Checked, Content};
pub use error::Error;
pub use files::{FollowUp, Found, Histories, Probe, StoredRun, Writer, find};
pub use infer::{check, check_with, detect, notes, require_parts};
pub use long_run::{PartFiles, PartsCheck};
pub use read::{hard_limit_bytes, memory_limit_bytes};
pub use refusal::UnknownFields;
