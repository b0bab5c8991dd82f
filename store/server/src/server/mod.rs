//! The server: the Raft core and the state machine, with the clocks, disks and sockets around them.

mod addresses;
pub mod clock;
mod cluster_id;
pub(crate) mod connections;
pub(crate) mod data_dir;
#[allow(clippy::disallowed_methods)] // Reads the real clock.
mod disk_thread;
#[allow(clippy::disallowed_methods)] // Reads the real clock.
mod etcd;
pub mod failpoints;
mod feed;
mod histogram;
mod links;
mod log_clock;
mod metrics;
#[allow(clippy::disallowed_methods)] // Reads the real clock.
mod node_loop;
mod oracle;
pub mod replica;
mod reply_memory;
pub mod run;
#[allow(clippy::disallowed_methods)] // Reads the real clock.
mod services;
#[allow(clippy::disallowed_methods)] // Reads the real clock.
pub mod snapshot_thread;
mod watches;

pub use replica::{
    Applier, ApplyJob, ClientRequest, Replica, ReplicaInput, ReplicaOutput, SnapshotEvent,
    SnapshotJob, SnapshotPolicy,
};
#[cfg(test)]
pub(crate) use run::restore_or_migrate;
pub use run::{Fatal, Restored, Server, ServerOptions, StartError, create_from_backup, restore};
