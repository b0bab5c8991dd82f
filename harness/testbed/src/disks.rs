//! [`Disk`]: a fault-injecting disk that can lose power, fill up, fail and corrupt data.
//!
//! Each disk is a process ([`labrys_nemesis::run_disk`]) that mounts a file system over a
//! subdirectory of its node's directory. The disk's contents are stored in that same subdirectory,
//! underneath the mount, so they survive when the disk is stopped or killed. An ext4 disk is the
//! exception: its contents are in an image file (`disk.json.ext4`), and are copied to the
//! subdirectory only when the disk is stopped, not when it is killed.
//!
//! The mount point is the node's working directory, and holds its data directory. Labrys's own
//! files stay beside it, out of the reach of faults. When the disk stops, the node's other files
//! join them, so that they are where a run without a disk leaves them.

use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use labrys_faults::types::DiskKind;
use labrys_host::{Host, HostError};
use labrys_nemesis::{Layout, Timeouts, describe_disk, start_disk, stop_disk};

/// The `labrys` subcommand that runs a disk.
pub const DISK_PROCESS: &str = "disk-process";

/// Returns the command that starts a disk process. The `/proc` path stays valid even if the
/// executable is replaced or deleted.
pub fn disk_program() -> Vec<String> {
    vec![format!("/proc/{}/exe", std::process::id()), DISK_PROCESS.to_owned()]
}

/// The name of the mount point in a node's directory.
pub const DISK_DIRECTORY: &str = "disk";

/// The name of the data directory in a node's working directory.
const DATA: &str = "data";

/// The directories of a node that can hold its data: the ordinary data directory, and the mount
/// point of the fault-injecting disk.
pub(crate) const DATA_DIRECTORIES: [&str; 2] = [DATA, DISK_DIRECTORY];

/// Moves the entries of the mount point `$2` to the node's directory `$1`, and replaces nothing.
/// Leaves the data directory `$3`, its copies, and the links of [`link_outside`].
const MOVE_OUT: &str = r#"
move() {
    for entry in "$2"/* "$2"/.[!.]* "$2"/..?*; do
        name=${entry##*/}
        case $entry in "$data" | "$data".labrys-*) continue; esac
        if [ -L "$entry" ]; then
            [ "$(readlink -- "$entry")" != "../$name" ] || continue
        elif [ ! -e "$entry" ]; then
            continue
        fi
        if [ ! -e "$1/$name" ] && [ ! -L "$1/$name" ]; then
            mv -- "$entry" "$1/$name" || exit
        elif [ -d "$entry" ] && [ ! -L "$entry" ] && [ -d "$1/$name" ] && [ ! -L "$1/$name" ]; then
            move "$1/$name" "$entry"
        fi
    done
}
data=$3
move "$1" "$2"
"#;

/// Returns the disk's mount point for a node's `directory`.
pub fn mount_point(directory: &Path) -> PathBuf {
    directory.join(DISK_DIRECTORY)
}

/// Returns the file from which a node's disk reads commands.
pub fn command_file(directory: &Path) -> PathBuf {
    directory.join("disk.json")
}

/// Returns the path of a file relative to the mount point, if it is on the node's disk.
fn on_disk(directory: &Path, file: &Path) -> Option<PathBuf> {
    let relative = file.strip_prefix(mount_point(directory)).ok()?;
    let stays_inside = relative.components().all(|part| part != Component::ParentDir);
    stays_inside.then(|| relative.components().collect())
}

/// Returns where one of the `logs` of [`end_set_up`] can be read with all of its lines: in its copy
/// if it is on the disk, and otherwise in place.
pub fn whole_log(directory: &Path, log: &Path) -> PathBuf {
    on_disk(directory, log).map_or_else(|| log.to_owned(), |relative| directory.join(relative))
}

/// Makes files of the node's `directory` appear in its working directory on the disk.
pub fn link_outside(host: &dyn Host, directory: &Path, names: &[&str]) -> Result<(), HostError> {
    let targets: Vec<String> = names.iter().map(|name| format!("../{name}")).collect();
    let mount = mount_point(directory);
    let mount = mount.to_string_lossy();
    let mut arguments = vec!["-s", "--"];
    arguments.extend(targets.iter().map(String::as_str));
    arguments.push(&mount);
    host.run("ln", &arguments).map(drop)
}

/// Tells a node's disk that the node is about to start, and which log files it writes.
pub fn end_set_up(host: &dyn Host, directory: &Path, logs: &[PathBuf]) -> Result<(), HostError> {
    let logs = logs.iter().filter_map(|log| on_disk(directory, log)).collect();
    let layout = Layout { data: DATA.into(), logs };
    describe_disk(host, &command_file(directory), layout, Timeouts::default())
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

    /// Unmounts the disk, and moves all but the node's data to the node's directory.
    pub fn stop(self) -> Result<(), HostError> {
        let Disk { host, directory } = self;
        let mount = mount_point(&directory);
        stop_disk(&*host, &command_file(&directory), &mount, Timeouts::default())?;
        let data = mount.join(DATA);
        let [directory, mount, data] = [&directory, &mount, &data].map(|it| it.to_string_lossy());
        host.run("sh", &["-c", MOVE_OUT, "sh", &directory, &mount, &data]).map(drop)
    }
}
