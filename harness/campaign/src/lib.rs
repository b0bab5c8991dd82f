//! Performs many runs.
//!
//! A *campaign* is a file of test options; together with a seed, it determines one run. A
//! [`Tester`] makes that run, and those of its `follow_up`s, which may be many for a sweep or the
//! check of a fix. [`Tester::run_series`] does so for many [`Seeds`]. The [`gate`] gives turns to
//! several such campaigns, and tolerates known violations. Both start and stop their runs in the
//! loop of `agenda.rs`. [`shrink`] minimizes an invalid run, and [`server`] serves the index of
//! many.
//!
//! This crate prints nothing for people: see [`Tester::log`].

#![cfg(target_os = "linux")]

mod agenda;
pub mod bugs;
mod follow_up;
pub mod gate;
mod ledger;
pub mod list;
pub mod own_test;
mod placement;
mod series;
pub mod server;
pub mod shrink;
mod tester;

pub use follow_up::Caller;
pub use follow_up::sweep::{SweepLimits, is_sweep};
pub use ledger::{Ledger, Subject, progress_schema};
pub use series::{Seeds, Series, SeriesObserver, first_seed, random_seed, validity_of};
pub use tester::Tester;
