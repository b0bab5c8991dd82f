//! Generators, the [`Client`] trait, and workloads. A workload consists of a generator, the
//! operations that a client must support, and the name of the model that checks the history.
//! Clients for specific systems are in `labrys-catalog`.
//!
//! This crate knows nothing about faults or hosts: nemesis operations are opaque values here.
//!
//! - [`generator`]: pure state machines that produce operations.
//! - [`testing`]: a simulated interpreter for testing generators.
//! - [`client`]: the interface to a system under test. [`clients`] has external programs and test
//!   clients.
//! - [`keys`]: where an operation has its keys.
//! - [`WORKLOADS`]: the table of workloads, which are defined in `workloads/`.

pub mod client;
pub mod clients;
pub mod generator;
pub mod keys;
pub mod replies;
mod shared;
pub mod testing;
mod workloads;

pub use client::{Client, ClientFactory, Fields, Op, OpenError, Outcome, UNSUPPORTED_OPERATION};
pub use generator::{BoxGenerator, Generator, GeneratorExt};
pub use workloads::*;
