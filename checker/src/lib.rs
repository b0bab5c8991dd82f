//! History in, verdict out.
//!
//! Pure: no I/O, no clock but the one handed in by [`Budget`], no randomness, no async. Everything that a checker
//! reads is in the history and in its own configuration, so that any verdict can be recomputed from a run directory.
//!
//! [`spec::check`] chooses the checkers for a [`CheckSpec`] and runs them. [`check`] runs a list of checkers of your choice.
//!
//! ```
//! use labrys_checker::{CheckSpec, Context, spec, verdict::Validity};
//! use labrys_history::{Event, EventKind, History, Process, Value};
//!
//! let client = Process::Client(0);
//! let event = |index, kind, f, value| Event::new(index, index, client.clone(), kind, f, value);
//! let history = History::from_validated(vec![
//!     event(0, EventKind::Invoke, "write", Value::Int(1)),
//!     event(1, EventKind::Ok, "write", Value::Int(1)),
//!     event(2, EventKind::Invoke, "read", Value::Nil),
//!     event(3, EventKind::Ok, "read", Value::Int(2)),
//! ]);
//! let verdict = spec::check(&history, &CheckSpec::of_model("register"), &Context::default())?;
//! assert_eq!(verdict.validity, Validity::Invalid);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! - [`model`] is the trait of sequential specifications, [`models`] the table of those that there are.
//! - [`linearizable`], [`transactions`], [`specifications`], [`statistics`] and [`invariants`] are the checkers, each an implementation of [`Checker`].
//! - [`online`] checks a history while it grows.
//! - [`delta`] finds a small part of something that is still wrong.
//! - [`observer`] has the conventions for events that are not client operations.
//! - [`verdict`] is what comes out.

#![warn(missing_docs)]

mod budget;
mod check;
mod check_spec;
pub mod class;
pub mod delta;
mod failure;
mod interval;
pub mod invariants;
mod json;
pub mod linearizable;
pub mod model;
pub mod models;
pub mod observer;
mod persistent;
mod polynomial;
mod preexisting;
pub mod removal;
mod sort;
pub mod spec;
pub mod specifications;
pub mod statistics;
pub mod transactions;
pub mod verdict;

pub use budget::Budget;
pub use check::{CheckConfig, CheckError, Checker, Context, check, inside_of};
pub use check_spec::CheckSpec;
pub use class::{Class, Role};
pub use linearizable::{Linearizable, online};
pub use model::{Meaning, Model, ModelError};
pub use removal::Removal;
pub use transactions::Isolation;
