//! Integration tests of the server, in-process and as a binary. They share one test executable,
//! because linking an executable takes longer than running most of the tests.

#![allow(clippy::disallowed_methods)] // Tests need to read real clocks and start programs.

mod binary;
mod cluster;
mod common;
mod data;
mod etcd;
mod failpoints;
mod gateway;
mod hostile;
mod identity;
mod large;
mod limits;
mod malformed;
mod members;
mod security;
