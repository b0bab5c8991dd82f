//! The search for a linearization, for any sequential specification.
//!
//! This crate knows no file format, no value and no particular model. `labrys-checker` and the Rust
//! library, `labrys-linearizability`, both build on it; use one of those. It has no I/O, no
//! randomness, and no clock other than the one in [`budget::Budget`].
//!
//! - [`Machine`] is what the searches know of a model, and an [`Interval`] is an operation.
//! - [`problem`] preprocesses a partition. Read it first: it defines *level*, *slot* and *in
//!   flight*.
//! - [`solve`] runs each [`Search`] in a lane of the `portfolio`, and is never much slower than
//!   `wgl`, the algorithm of Porcupine. Each search is a [`Rival`].
//! - `guided` finds an order by asking the model about operations that share `values`. `merged` and
//!   `independence` can only refute. All three use the model through an `oracle`.
//! - `best_first` is the search for models that declare nothing, and for many crashed operations.
//! - `depth_first` is WGL with pruning, with the proof that this is complete.
//! - [`just_in_time`] goes through the history level by level.
//! - `race` interleaves those two in one lane; [`domain`] exploits small state spaces. `headway`
//!   tells when a search needs such help.
//! - `refine` gets an exact answer from searches that track only some crashed operations.
//! - [`turns`] schedules the partitions of a history, and [`order`] checks an order against real
//!   time.
//! - [`counterexample`] reduces a violation to a few operations, and [`differing`] abbreviates
//!   their states.

// The modules are public for `labrys-checker`, whose explanations resume the searches. They are no
// interface for users.
#![allow(missing_docs)]

mod algorithm;
mod best_first;
mod bits;
pub mod budget;
pub mod compiled;
pub mod counterexample;
mod crashed;
mod depth_first;
mod difference;
pub mod domain;
mod found;
mod guided;
mod headway;
mod independence;
mod interval;
pub mod just_in_time;
mod lane;
mod machine;
mod memo;
mod mention;
mod merged;
mod oracle;
pub mod order;
mod portfolio;
pub mod problem;
mod race;
mod refine;
mod rival;
mod solved;
mod stepper;
mod timeline;
mod turn;
pub mod turns;
mod uses;
mod values;
mod wgl;

pub use algorithm::{Algorithm, Search};
pub use difference::differing;
pub use found::{Found, Taken};
pub use independence::{Finding, Independence};
pub use interval::{Completed, Interval};
pub use machine::{Call, Growth, Influence, Machine, State};
pub use mention::Mention;
pub use portfolio::solve;
pub use rival::{Refutation, Rival};
pub use solved::Solved;
pub use turn::Turn;
