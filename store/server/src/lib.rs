//! The reference Raft key-value store. Labrys is calibrated against it: Labrys must find the
//! store's deliberate defects, and report no anomaly when they are off. The code is also meant to
//! be read as an example.
//!
//! - [`disk`]: the storage trait, with a real and a fault-injecting simulated implementation
//! - [`wal`], [`database`], [`snapshots`]: the write-ahead log, the B+tree of the state, and its
//!   checkpoints, on top of that trait
//! - [`migrations`]: the formats of earlier versions, and their translation
//! - [`machine`]: the replicated state machine: keys, transactions, leases, client sessions and
//!   digests
//! - [`server`]: [`server::Replica`], which joins the Raft core and the state machine without I/O,
//!   and the threads, peer links and gRPC services around it
//! - [`client`]: [`client::logic`], which handles routing, retries and outcomes without I/O, and
//!   its tonic transport
//! - [`percolator`]: transactions across several Raft groups, without I/O; [`gateway`]: the service
//!   that runs them
//! - [`security`]: TLS and tokens
//! - [`ctl`]: the command-line client
//! - [`api`]: the gRPC interface
//! - [`options`], [`exit`], [`logging`]: the binary's flags, exit codes and log events
//!
//! All decision logic is free of clocks, sockets and threads, so that a simulator can drive it.

#![cfg(target_os = "linux")]

pub mod api;
pub mod client;
pub mod ctl;
pub mod database;
pub mod disk;
pub mod exit;
pub mod gateway;
pub mod logging;
pub mod machine;
pub mod migrations;
pub mod options;
pub mod percolator;
pub mod security;
pub mod server;
pub mod snapshots;
pub mod wal;

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex even if it is poisoned. The thread that has panicked ends the node.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a number that is derived from the operating system's randomness.
fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}
