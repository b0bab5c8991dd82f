//! Nodes of the store, in this process and as programs: all in one test program, because linking each takes longer than most of its tests.

#![allow(clippy::disallowed_methods)] // Tests own clocks and start programs.

mod binary;
mod cluster;
mod common;
mod data;
mod failpoints;
mod hostile;
mod identity;
mod limits;
mod malformed;
mod members;
mod security;
