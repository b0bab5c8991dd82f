//! The server: the Raft core and the state machine, with the clocks, disks and sockets around them.

mod addresses;
pub mod clock;
pub(crate) mod connections;
pub(crate) mod data_dir;
mod disk_thread;
pub mod failpoints;
mod links;
mod log_clock;
mod metrics;
#[allow(clippy::disallowed_methods)] // Reads the real clock.
mod node_loop;
mod oracle;
pub mod replica;
pub mod run;
#[allow(clippy::disallowed_methods)] // Reads the real clock.
mod services;
#[allow(clippy::disallowed_methods)] // Reads the real clock.
pub mod snapshot_thread;

pub use replica::{
    ClientRequest, Replica, ReplicaInput, ReplicaOutput, SnapshotEvent, SnapshotJob, SnapshotPolicy,
};
pub use run::{Fatal, Restored, Server, ServerOptions, StartError, restore};
