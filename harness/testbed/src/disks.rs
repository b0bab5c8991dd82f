//! [`Disk`]: a fault-injecting disk that can lose power, fill up, fail and corrupt data.
//!
//! Each disk is a process ([`labrys_nemesis::run_disk`]) that mounts a file system over a
//! subdirectory of its node's directory. The disk's contents are stored in that same subdirectory,
//! underneath the mount, so they survive when the disk is stopped or killed. An ext4 disk is the
//! exception: its contents are in an image file (`disk.json.ext4`), and are copied to the
//! subdirectory only when the disk is stopped, not when it is killed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use labrys_faults::types::DiskKind;
use labrys_host::{Host, HostError};
use labrys_nemesis::{Timeouts, start_disk, stop_disk};

/// The `labrys` subcommand that runs a disk.
pub const DISK_PROCESS: &str = "disk-process";

/// Returns the command that starts a disk process. The `/proc` path stays valid even if the
/// executable is replaced or deleted.
pub fn disk_program() -> Vec<String> {
    vec![format!("/proc/{}/exe", std::process::id()), DISK_PROCESS.to_owned()]
}

/// The name of the mount point in a node's directory.
pub const DISK_DIRECTORY: &str = "disk";

/// The directories of a node that can hold its data: the ordinary data directory, and the mount
/// point of the fault-injecting disk.
pub(crate) const DATA_DIRECTORIES: [&str; 2] = ["data", DISK_DIRECTORY];

/// Returns the disk's mount point for a node's `directory`.
pub fn mount_point(directory: &Path) -> PathBuf {
    directory.join(DISK_DIRECTORY)
}

/// Returns the file from which a node's disk reads commands.
pub fn command_file(directory: &Path) -> PathBuf {
    directory.join("disk.json")
}

/// The disk of a node.
pub struct Disk {
    host: Arc<dyn Host>,
    directory: PathBuf,
}

impl Disk {
    /// Mounts a disk for a node, given as host and directory. `program` starts a disk process.
    pub fn start(
        (host, directory): (Arc<dyn Host>, PathBuf),
        program: &[String],
        kind: DiskKind,
    ) -> Result<Disk, HostError> {
        let mount = mount_point(&directory);
        start_disk(
            &*host,
            program,
            &command_file(&directory),
            (&mount, kind),
            Timeouts::default(),
        )?;
        Ok(Disk { host, directory })
    }

    /// Unmounts the disk.
    pub fn stop(self) -> Result<(), HostError> {
        let Disk { host, directory } = self;
        stop_disk(&*host, &command_file(&directory), &mount_point(&directory), Timeouts::default())
    }
}
