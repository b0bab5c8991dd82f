//! A node as a program: the Raft core and the state machine, joined, and everything with clocks, disks and sockets.
//!
//! ```text
//!   gRPC services ──requests──►┌───────────┐──batches──► disk thread (one frame, one fdatasync per group)
//!   peers' streams ─messages──►│ node loop │◄─durable────────┘
//!             ◄───answers──────└───────────┘──messages──► one link per peer
//! ```
//!
//! - [`replica`]: all that decides; no I/O. The node loop hands it inputs and carries out its outputs;
//! - `log_clock`: with what time the leader stamps commands;
//! - `node_loop`: one thread, one bounded queue;
//! - `disk_thread`: group commit; [`snapshot_thread`]: snapshot files, beside it;
//! - `addresses`: where the nodes are reached;
//! - [`clock`]: what a node counts its promises by, and how testers make it run wrong;
//! - [`failpoints`]: places at which testers make a node pause, fail or end;
//! - `connections`: the limit on inbound connections;
//! - `links`: messages to the peers, which may be lost;
//! - `services`: gRPC in, gRPC out; `metrics`: what a node says over plain HTTP;
//! - `data_dir`: whose directory it is, and that only one process uses it;
//! - [`run`]: puts these together and takes them apart.

mod addresses;
pub mod clock;
mod connections;
pub(crate) mod data_dir;
mod disk_thread;
pub mod failpoints;
mod links;
mod log_clock;
mod metrics;
#[allow(clippy::disallowed_methods)] // It owns a clock.
mod node_loop;
pub mod replica;
pub mod run;
#[allow(clippy::disallowed_methods)] // It owns a clock.
mod services;
#[allow(clippy::disallowed_methods)] // It owns a clock.
pub mod snapshot_thread;

pub use replica::{
    ClientRequest, Replica, ReplicaInput, ReplicaOutput, SnapshotEvent, SnapshotJob, SnapshotPolicy,
};
pub use run::{Fatal, Restored, Server, ServerOptions, StartError, restore};
