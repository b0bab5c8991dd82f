//! The file-based protocol of the disk process. All files are in one directory on the node's host.
//!
//! - `disk.json` (written by the injectors, atomically): [`DiskCommand`], the desired state.
//!   Removing the file stops the disk.
//! - `disk.json.answer` (written by the disk, after each command): [`DiskResponse`].
//! - `disk.json.errors` (written by the disk, line by line): [`DiskError`], the processes that a
//!   fault has hit.
//! - `disk.json.points` (written by the disk, line by line): the I/O points that the node has
//!   reached.
//! - `disk.json.log` (written by the disk): its error output.
//! - `disk.json.syncs` (written by the disk): a socket, through which programs let the disk see
//!   their calls of `sync` and `syncfs`.
//! - `disk.json.inodes/` (written by the disk): a hard link to every file, including removed ones
//!   that a power cut may bring back.
//! - `disk.json.ext4` (written by the kernel): the file system image, for [`DiskKind::Ext4`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use labrys_faults::types::{DiskFault, DiskKind, Lost, PointAction, PowerLoss};
use labrys_host::ProcessIdentity;
use serde::{Deserialize, Serialize};

use crate::files::with_suffix;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum DiskAction {
    /// Cuts the power. Unsynced data is lost once, when the action starts. All I/O then fails until
    /// the action is removed from the command.
    PowerCut {
        loss: PowerLoss,
        /// Determines which unsynced data survives.
        seed: u64,
        /// The node's daemon. For an ext4 disk, the disk process kills the daemon itself.
        process: Option<ProcessIdentity>,
        /// Time of the cut on CLOCK_MONOTONIC, so that several ext4 disks lose power together. If
        /// that time has passed, the cut is immediate.
        at_us: Option<u64>,
    },
    /// A disk fault, which is active until the action is removed from the command. For a
    /// corruption, the seed determines which bytes are corrupted.
    Fault {
        fault: DiskFault,
        /// Restricts a corruption to the files that match this path. As in an I/O point, `#` stands
        /// for a number: `snap/#.snap`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        files: Option<String>,
        seed: u64,
    },
    /// Fires once, when the daemon or one of its descendants reaches the I/O point.
    AtPoint(Armed),
}

/// A fault that fires when an I/O point is reached.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Armed {
    pub point: String,
    pub action: PointAction,
    /// Only this daemon, its successors and their descendants trigger the fault.
    pub process: ProcessIdentity,
    /// The process that is about to start the successor of `process`, if that is dead.
    #[serde(default)]
    pub starter: Option<i32>,
    /// Determines which unsynced data survives a power cut.
    pub seed: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DiskCommand {
    /// The mount point.
    pub directory: PathBuf,
    pub kind: DiskKind,
    /// Whether the disk is a device of the deterministic supervisor.
    pub is_supervised: bool,
    /// Sequence number.
    pub serial: u64,
    /// Active actions by fault id.
    pub acts: BTreeMap<u64, DiskAction>,
    /// `None` until the node is set up.
    #[serde(default)]
    pub layout: Option<Layout>,
}

/// What a node keeps on its disk. Paths are relative to the mount point.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Layout {
    /// The data directory. Only files in it are corrupted, or fail to be read or written.
    pub data: PathBuf,
    /// Log files. Each is copied, as it grows, to the same path beside the mount point.
    pub logs: Vec<PathBuf>,
}

impl Layout {
    /// The directory beside the mount point that stands for the data directory in the copies of the
    /// other text files.
    pub const DATA_COPIES: &str = "data.labrys-text";
}

/// The result of starting an action.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum DiskOutcome {
    /// The fault is active: it affects operations until it is removed from the command.
    Active,
    /// The power is off and the daemon has been sent SIGKILL. The response to the next command
    /// reports the lost data.
    PowerOff,
    PowerLost(Lost),
    /// A range of a file was corrupted. The path is relative to the mount point.
    Corrupted {
        file: String,
        offset: u64,
        bytes: u64,
    },
    NothingToCorrupt,
    Failed(String),
}

/// A line of `disk.json.errors`: a process that got an injected error or read corrupted data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[allow(missing_docs, reason = "self-explanatory fields")]
pub struct DiskError {
    pub pid: i32,
    pub fault_id: u64,
    /// Whether the disk killed the process at an I/O point instead of returning an error.
    #[serde(default)]
    pub is_killed: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DiskResponse {
    /// Sequence number of the last executed command.
    pub serial: u64,
    /// The disk process; `None` before its first response.
    pub process: Option<ProcessIdentity>,
    /// Number of affected operations, by fault id.
    pub operations: BTreeMap<u64, u64>,
    /// Outcomes by fault id.
    pub outcomes: BTreeMap<u64, DiskOutcome>,
    /// The last power cut at an I/O point, by the id of its fault.
    pub lost_at_point: Option<(u64, Lost)>,
    /// Total number of successful file syncs.
    pub syncs: u64,
    /// Whether the node keeps its data on the disk. On ext4, that means that a file had content at
    /// a power cut.
    pub is_written: bool,
    /// Where the node has written at all. Unknown on ext4.
    #[serde(default)]
    pub written: Written,
    /// The error, if power could not be restored.
    pub still_off: Option<String>,
}

/// The places that a node has written to since its set-up, as [`crate::DiskUse`] defines them.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Written {
    pub data: bool,
    pub outside: bool,
}

/// Returns the path of the disk's log of [`DiskError`]s.
pub fn errors_file(command_file: &Path) -> PathBuf {
    with_suffix(command_file, ".errors")
}

/// Returns the path of the disk's log of the I/O points that were reached, one per line. A point
/// appears at most once a second. [`parse_point`](super::parse_point) reads a line.
pub fn points_file(command_file: &Path) -> PathBuf {
    with_suffix(command_file, ".points")
}

pub(super) fn syncs_socket(command_file: &Path) -> PathBuf {
    with_suffix(command_file, ".syncs")
}

pub(super) fn store_directory(command_file: &Path) -> PathBuf {
    with_suffix(command_file, ".inodes")
}

pub(super) fn image_file(command_file: &Path) -> PathBuf {
    with_suffix(command_file, ".ext4")
}
