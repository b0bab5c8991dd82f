//! The search for a linearization, for any sequential specification.
//!
//! This crate knows no file format, no value and no particular model. `labrys-checker` and the Rust
//! library, `labrys-linearizability`, both build on it; use one of those. It has no I/O, no
//! randomness, and no clock other than the one in [`budget::Budget`].
//!
//! - [`Machine`] is what the searches know of a model, and an [`Interval`] is an operation.
//! - [`problem`] preprocesses a partition. Read it first: it defines *level*, *slot* and *in
//!   flight*.
//! - [`solve`] runs all searches side by side (`portfolio`), and is never much slower than `plain`,
//!   the algorithm of Porcupine.
//! - `guided` finds an order by asking the model about operations that share `values`. `merged` and
//!   `independence` can only refute. All three use the model through an `oracle`.
//! - `best_first` is the search for models that declare nothing, and for many crashed operations.
//! - [`search`] is the depth-first search, with the proof that its pruning is complete.
//! - [`breadth`] is the breadth-first search; [`frontier`] and [`path`] are its data structures.
//! - [`race`] interleaves those two; [`domain`] exploits small state spaces. `headway` tells when
//!   a search needs such help.
//! - `refine` gets an exact answer from searches that track only some crashed operations.
//! - [`turns`] schedules the partitions of a history, and [`order`] checks an order against real
//!   time.
//! - [`counterexample`] reduces a violation to a few operations, and [`differing`] abbreviates
//!   their states.

// The modules are public for `labrys-checker`, whose explanations resume the searches. They are no
// interface for users.
#![allow(missing_docs)]

mod best_first;
pub mod breadth;
pub mod budget;
pub mod compiled;
pub mod counterexample;
mod crashed;
mod difference;
pub mod domain;
pub mod frontier;
mod guided;
mod headway;
mod independence;
mod interval;
mod lane;
mod machine;
mod memo;
mod mention;
mod merged;
mod oracle;
pub mod order;
pub mod path;
mod plain;
mod portfolio;
pub mod problem;
pub mod race;
mod refine;
pub mod search;
mod stepper;
mod timeline;
pub mod turns;
mod uses;
mod values;

pub use difference::differing;
pub use independence::{Finding, Independence};
pub use interval::{Completed, Interval};
pub use machine::{Call, Influence, Machine, State};
pub use mention::Mention;
pub use portfolio::solve;
pub use race::{Algorithm, Turn};
