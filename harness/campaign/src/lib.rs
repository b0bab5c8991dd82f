//! Runs a test many times.
//!
//! A *campaign* is a file of test options; together with a seed, it determines one run. [`Runner::run_series`] runs a campaign with many
//! [`Seeds`], on any testbed. That method is the basis of `labrys test --test-count`, `labrys sim`, `labrys system bugs` and the
//! [`gate`], which runs several campaigns and tolerates known failures. [`shrink`] minimizes a failing run. [`runs`] writes the index
//! of many runs, and [`server`] serves it.
//!
//! This crate prints nothing itself: see [`Runner::log`].

pub mod archive;
mod child;
pub mod files;
pub mod fix;
pub mod gate;
mod parallel;
pub mod problems;
mod result;
mod runner;
pub mod runs;
mod series;
pub mod server;
mod shard;
pub mod shrink;

pub use child::{JSON_MESSAGES, Message, REPLAYED_VARIABLE};
pub use parallel::{in_parallel, job_count};
pub use result::{RunResult, detection_times, first_violation};
pub use runner::{Runner, configure};
pub use series::{Seeds, Series};
pub use shard::Shard;
