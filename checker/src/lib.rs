//! Consistency checkers: a history goes in, and a verdict comes out.
//!
//! The crate is pure: it has no I/O, no randomness, no async, and no clock other than the one in
//! [`Budget`]. A verdict can therefore be recomputed from a run directory.
//!
//! [`check()`] chooses the checkers for a [`CheckSpec`] and runs them. [`CheckConfig::check`] runs
//! a list of checkers of your choice.
//!
//! ```
//! use labrys_checker::{CheckSpec, Context, check, verdict::Validity};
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
//! let verdict = check(&history, &CheckSpec::of_model("register"), &Context::default())?;
//! assert_eq!(verdict.validity, Validity::Invalid);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The source has six layers, and each imports only from those before it: `support`, `types`,
//! `linearizable`, `run`, `builtin` and `check`. `ARCHITECTURE.md` describes them. The re-exports
//! below are for other crates.

#![warn(missing_docs)]

mod builtin;
mod check;
pub mod linearizable;
mod run;
mod support;
mod types;

pub use builtin::{catalog, declaration, inference, models, transactions, workload_checkers};
pub use linearizable::removal;
pub use run::usage::{Samples, samples};
pub use run::{availability, coverage, invariants, nodes, statistics};
pub use support::delta;
pub use types::{
    access, class, initial, lasting, long_run, model, observer, spec, test_step, usage, verdict,
    violation,
};

pub use builtin::catalog::ModelId;
pub use builtin::transactions::Isolation;
pub use check::{
    COMPLETE_INPUT, CheckConfig, Property, Question, check, consistency_names, fields_of, is_path,
    is_run, keys_in_argument, listed, model_names, models_with_field, rewrite,
};
pub use labrys_search::budget::Budget;
pub use linearizable::Linearizable;
pub use linearizable::removal::Removal;
pub use types::checker::{CheckError, Checker, Context};
pub use types::class::{Class, ClassCall};
pub use types::earlier::Earlier;
pub use types::model::{Meaning, Model, ModelError};
pub use types::spec::CheckSpec;
