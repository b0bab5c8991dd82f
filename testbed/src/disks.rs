//! [`Disks`]: disks under the nodes' directories that can lose power, fill up, fail and corrupt data, for runs that ask for that.
//!
//! Each is a process of its own ([`labrys_nemesis::run_disk`]) with a file system mounted over a directory of its node. What
//! programs see there is in the directory underneath, and stays when the disk is stopped, or dies with the isolation; of an ext4
//! it is put there when the disk is stopped, and stays in an image (`disk.json.ext4`) if that never happens.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use labrys_nemesis::{DiskKind, Host, HostError, Patience, start_disk, stop_disk};

/// The command of `labrys` that is a disk.
pub const DISK_PROCESS: &str = "disk-process";

/// How the process of a disk is started: this very program, by a name that stays its own whatever becomes of its file.
pub fn disk_program() -> Vec<String> {
    vec![format!("/proc/{}/exe", std::process::id()), DISK_PROCESS.to_owned()]
}

/// Its name in a node's directory.
pub const DISK_DIRECTORY: &str = "disk";

/// The directories of a node that can hold its data: the plain one, and the mount point of the fault-injecting disk.
pub(crate) const DATA_DIRECTORIES: [&str; 2] = ["data", DISK_DIRECTORY];

/// Over which directory of a node's the disk is mounted.
pub fn mount_point(directory: &Path) -> PathBuf {
    directory.join(DISK_DIRECTORY)
}

/// Where the disk of a node takes commands from.
pub fn command_file(directory: &Path) -> PathBuf {
    directory.join("disk.json")
}

/// The disks of a testbed.
pub struct Disks {
    nodes: Vec<(Arc<dyn Host>, PathBuf)>,
}

impl Disks {
    /// Mounts one of this kind for each node, by its host and directory. `program` is how the process of a disk is started. If one cannot be mounted, those
    /// that were are unmounted again.
    pub fn start(
        nodes: Vec<(Arc<dyn Host>, PathBuf)>,
        program: &[String],
        kind: DiskKind,
    ) -> Result<Disks, HostError> {
        let mut disks = Disks { nodes: Vec::new() };
        for (host, directory) in nodes {
            let (command, mount) = (command_file(&directory), mount_point(&directory));
            if let Err(error) = start_disk(&*host, program, &command, (&mount, kind), Patience::default()) {
                disks.stop();
                return Err(error);
            }
            disks.nodes.push((host, directory));
        }
        Ok(disks)
    }

    /// Unmounts them; what went wrong.
    pub fn stop(&mut self) -> Vec<HostError> {
        let stop = |(host, directory): (Arc<dyn Host>, PathBuf)| {
            stop_disk(&*host, &command_file(&directory), &mount_point(&directory), Patience::default()).err()
        };
        self.nodes.drain(..).filter_map(stop).collect()
    }
}
