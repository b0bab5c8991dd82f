//! Performs many runs.
//!
//! A *campaign* is a file of test options; together with a seed, it determines one run. A
//! [`Tester`] makes the runs that one request needs, which are several for a sweep or to verify a
//! fix, and [`Tester::run_series`] does so for many [`Seeds`]. The [`gate`] gives turns to several
//! such campaigns, and tolerates known violations. Both start and stop their runs by the rules in
//! `schedule.rs`. [`shrink`] minimizes an invalid run, and [`server`] serves the index of many.
//!
//! This crate prints nothing for people: see [`Tester::log`].

#![cfg(target_os = "linux")]

pub mod bugs;
mod fix;
pub mod gate;
mod ledger;
pub mod list;
pub mod own_test;
mod real_nodes;
mod schedule;
mod series;
pub mod server;
pub mod shrink;
mod tester;

pub use ledger::{Ledger, Subject, progress_schema};
pub use series::{Seeds, Series, first_seed, random_seed, validity_of};
pub use tester::Tester;
