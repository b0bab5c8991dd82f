//! Finds, reads and checks recorded histories, for `labrys check`.
//!
//! [`find`] returns the histories in files, directories and archives, and [`Check`] gives each its
//! verdict. This crate prints nothing.

mod arguments;
mod check;
mod files;
mod outline;
mod parts;
mod read;
mod refusal;

pub use arguments::{command, files_argument, has_levels, name_of};
pub use check::{Check, Checked};
pub use files::{Found, Histories, find};
pub use read::memory_limit_bytes;
