//! One module per command, and the helpers that they share.

pub mod check;
pub mod completions;
pub mod convert;
#[cfg(target_os = "linux")]
mod linux;
pub mod man;
#[cfg(any(test, not(target_os = "linux")))]
pub mod needs_linux;
mod reading;
pub mod report;

use labrys_history::Format;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(not(target_os = "linux"))]
pub use needs_linux::{
    self as doctor, self as gate, self as heal, self as inspect, self as serve, self as shrink,
    self as sim, self as system, self as test,
};

pub fn format_named(name: &str) -> Result<Format, String> {
    let known = || Format::names(Format::ALL);
    Format::named(name).ok_or_else(|| format!("unknown format `{name}`. Formats: {}", known()))
}
