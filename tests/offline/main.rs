//! End-to-end tests of the commands that only read and write histories. They run on any machine.

#[path = "../common/mod.rs"]
mod common;

mod check;
mod convert;
mod doubts;
#[cfg(target_os = "linux")]
mod limits;
#[cfg(target_os = "linux")]
mod option_sources;
mod own_files;
mod parts;
mod tables;
#[cfg(target_os = "linux")]
mod unknown_keys;
