//! Tests of the nemesis on real processes, network namespaces and packets.
//!
//! Tests that need namespaces re-execute themselves in new user, network, mount and PID namespaces,
//! which the kernel destroys when the test ends.
//!
//! Helper processes, such as a disk or a separate nemesis, are this binary re-executed in a
//! [`namespaces::role`].

#![allow(clippy::disallowed_methods, reason = "these tests need real time and real processes")]

mod bench;
mod clock;
mod comparison;
mod disk;
mod ext4;
mod file_system;
mod groups;
mod local_host;
mod namespaces;
mod network;
mod partition;
mod resource;
mod restart;
mod survival;
