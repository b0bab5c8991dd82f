//! A fault-injecting disk that can lose power, fill up, fail and corrupt data. It is a FUSE file
//! system over a node's directory that tracks which data is durable. Alternatively it is a real
//! ext4, which supports only power cuts.
//!
//! `docs/faults.md` specifies the states that a power cut may leave, and `tests/real/comparison/`
//! holds both this disk and ext4 to that. Every change goes straight to the underlying directory,
//! which thus holds what programs see. Memory holds only undo logs of the unsynced changes, which a
//! power cut rolls back. A sync therefore only discards log entries, and performs no I/O.
//!
//! The disk runs in a process of its own. `volume` implements the durability model, from the
//! visible `tree` and the logs in `names`, `blocks` and `unsynced`. `device` adds the faults,
//! `mount` and `syncs` receive the programs' calls, `process` executes the nemesis's commands, and
//! `remote` is the client that sends them. `logs` keeps the lines that a cut takes from the node's
//! logs.
//!
//! If the disk process dies, the underlying directory keeps all data, synced or not, as after a
//! crash of the daemon alone.

mod blocks;
mod command;
mod corruption;
mod device;
mod ext4;
mod faults;
mod fuse;
mod held;
mod logs;
mod mount;
mod names;
mod points;
mod process;
mod remote;
mod shared;
mod syncs;
mod time;
mod tree;
mod unsynced;
mod volume;

#[cfg(test)]
mod tests;

pub(crate) use command::{Armed, DiskAction, DiskOutcome, DiskResponse};
pub use command::{DiskError, Layout, errors_file, points_file};
pub use points::parse_point;
pub use process::run_disk;
pub(crate) use remote::DiskClient;
pub use remote::{describe_disk, start_disk, stop_disk};
pub use syncs::with_syncs_reported;
