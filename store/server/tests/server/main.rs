//! Integration tests of the server, in-process and as a binary. They share one test executable, because linking takes
//! longer than most of them.

#![allow(clippy::disallowed_methods)] // Tests own clocks and start programs.

mod binary;
mod cluster;
mod common;
mod data;
mod failpoints;
mod gateway;
mod hostile;
mod identity;
mod limits;
mod malformed;
mod members;
mod security;
