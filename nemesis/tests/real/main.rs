//! The nemesis on real processes, real network namespaces and real packets.
//!
//! Tests that need namespaces run themselves again inside new user, network, mount and process namespaces, which the
//! kernel takes away, with all that is in them, when the test ends.
//!
//! What takes a process of its own (a disk, a nemesis whose parent is killed) is this program again, in a [`namespaces::role`].

#![allow(clippy::disallowed_methods, reason = "what these tests are about is a real machine")]

mod bench;
mod clock;
mod disk;
mod ext4;
mod groups;
mod local_host;
mod namespaces;
mod network;
mod partition;
mod resource;
mod restart;
mod survival;
