//! The systems that Labrys can test: how one is described, and those that are built in.
//!
//! Each system is a directory with a description (`system.toml`) and a `README.md`. The directories
//! of the built-in ones are [`embedded`] in the program, so `labrys test --system NAME` needs no
//! other files. Users describe their own systems the same way: `labrys test --system ./my-db.toml`.
//!
//! - `description`: the contents of a `system.toml`. `compose` derives one from a Compose file.
//! - `clients`: the interface of a built-in client, and the clients themselves. `drivers` lists
//!   those that are programs.
//! - `system`: a description together with its client and its files. `load` finds one by name.
//! - [`bugs`]: the known bugs of a system.
//!
//! Reports need only [`bugs`] and [`embedded`], so only those compile on every platform. Nothing
//! here starts a node.

pub mod bugs;
#[cfg(target_os = "linux")]
pub mod clients;
#[cfg(target_os = "linux")]
pub mod compose;
#[cfg(target_os = "linux")]
pub mod description;
#[cfg(target_os = "linux")]
mod drivers;
pub mod embedded;
#[cfg(target_os = "linux")]
pub mod load;
#[cfg(target_os = "linux")]
pub mod system;
