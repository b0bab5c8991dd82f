//! The system under test while it runs: starting, observing and stopping it.
//!
//! - [`Cluster`]: a system running on a testbed.
//! - [`checkup`]: `labrys system check`.
//!
//! This module names no particular system and injects no faults. The nemesis restarts killed nodes
//! itself, from their `DaemonSpec`.

mod agreement;
mod changes;
pub mod checkup;
mod cluster;
mod fresh_keys;
mod image;
mod lifetimes;
mod node;
mod offset;
mod processes;
mod restart;
mod roles;
mod states;
mod wait;
mod watcher;

pub(crate) use cluster::{CHECK_TIMEOUT, LogScans, python_directory};
pub use cluster::{
    Cluster, ClusterSignals, CommandDirectory, Executed, Execution, HISTORIES_VARIABLE,
    MAX_HISTORY_BYTES, Readiness, Replies,
};
pub(crate) use processes::{Excuse, Excused, NodeExit, NodeProcess, Processes};
pub use states::StateSignal;
pub use wait::{
    Unhealthy, set_up_and_start, wait_until_ready, wait_until_recovered, wait_until_stable,
};
