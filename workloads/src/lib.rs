//! What clients do: generators (pure), the [`Client`] trait, and workloads, which are a generator, the operations that clients must have, and
//! the name of the model that checks the history. The clients of systems are in `labrys-systems`.
//!
//! Knows nothing of faults and hosts. A nemesis operation is an operation like any other here: what its value means is
//! the affair of whoever gave it to the generator.
//!
//! - [`generator`]: what to do next, as state machines without clock, threads or clients;
//! - [`testing`]: a simulated clock and simulated clients for generators, for our tests and those of users;
//! - [`client`]: the interface to any system; [`clients`]: programs of the user, and clients for tests;
//! - [`WORKLOADS`]: the table of workloads; each is a file in `workloads/`.

pub mod client;
pub mod clients;
pub mod generator;
pub mod testing;
mod workloads;

pub use client::{Client, ClientFactory, Op, OpenError, Outcome};
pub use generator::{BoxGenerator, Generator, GeneratorExt};
pub use workloads::*;
