//! Performs runs: one, or many.
//!
//! [`Runner::run`] is the one way into a run. It takes a [`RunRequest`] and returns a
//! [`RunResult`], on any testbed; [`run`] has what happens in between.
//!
//! A *campaign* is a file of test options; together with a seed, it determines one run.
//! [`Runner::run_series`] runs a campaign with many [`Seeds`]. The [`gate`] runs several campaigns
//! and tolerates known violations. [`shrink`] minimizes an invalid run, and [`inspect`] stops its
//! replay. [`runs`] writes reports and the index of many runs, and [`server`] serves it.
//!
//! This crate prints nothing for people: see [`Message`] and [`Runner::log`].

#![cfg(target_os = "linux")]

pub mod bugs;
mod campaign_file;
mod fix;
pub mod gate;
pub mod inspect;
mod ledger;
mod parallel;
mod real_nodes;
pub mod run;
mod runner;
pub mod runs;
mod series;
pub mod server;
mod shard;
pub mod shrink;
mod sweep;
pub mod system_check;

use labrys_recorded::{result, violations};

pub use campaign_file::CampaignFile;
pub use labrys_recorded::files;
pub use ledger::{Ledger, Subject};
pub use parallel::{in_parallel, job_count};
pub use result::{RunResult, detection_times, first_violation};
pub use run::{Message, RunRequest, configure};
pub use runner::Runner;
pub use series::{Seeds, Series, first_seed, random_seed, validity_of};
pub use shard::Shard;
pub use sweep::SweepLimits;
