//! Commands to a disk, and its answers: files beside each other on the node's host.
//!
//! | file | who writes it | what is in it |
//! | --- | --- | --- |
//! | `disk.json` | the injectors, each time as a whole | [`DiskCommand`]: what holds now; the disk goes when the file does |
//! | `disk.json.answer` | the disk, after each command | [`DiskAnswer`] |
//! | `disk.json.errors` | the disk, line by line | [`DiskError`]: the processes that have met a fault |
//! | `disk.json.log` | the disk | why it ended, if it should not have |
//! | `disk.json.ext4` | the kernel | the image of the file system, if it is a real one |

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use super::volume::Lost;
use crate::faults::{DiskFault, PowerLoss};
use crate::files::beside;
use crate::host::ProcessIdentity;
use crate::poll::Patience;

/// What a disk is made of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskKind {
    /// A file system in a process of ours, which keeps what POSIX promises and no more, and can do everything that a fault asks for.
    #[default]
    Fuse,
    /// The same; but a sync of any file makes all earlier changes of names durable, too, as the journals of ext4 and XFS do.
    Journaled,
    /// A real ext4 in a file, by way of a loop device: for root, and for losses of power alone.
    Ext4,
}

impl DiskKind {
    /// Every kind.
    pub const ALL: [DiskKind; 3] = [DiskKind::Fuse, DiskKind::Journaled, DiskKind::Ext4];

    /// How long its process is waited for: a real one is made, unmounted and mounted by programs that wait for the machine's own disk.
    pub(super) fn patience(self, patience: Patience) -> Patience {
        match self {
            DiskKind::Fuse | DiskKind::Journaled => patience,
            DiskKind::Ext4 => Patience { settle_ms: patience.settle_ms.saturating_mul(3), ..patience },
        }
    }
}

impl fmt::Display for DiskKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            DiskKind::Fuse => "fuse",
            DiskKind::Journaled => "journaled",
            DiskKind::Ext4 => "ext4",
        })
    }
}

impl FromStr for DiskKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let known = DiskKind::ALL.into_iter().find(|kind| kind.to_string() == text);
        known.ok_or_else(|| {
            format!("unknown disk `{text}`; known: {}", DiskKind::ALL.map(|kind| kind.to_string()).join(", "))
        })
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum DiskAct {
    /// The power is lost, once, and is off as long as it is in the command: nothing can be read or written.
    PowerCut {
        loss: PowerLoss,
        /// Of what survives.
        seed: u64,
        /// Who uses the disk: a real file system kills it.
        process: Option<ProcessIdentity>,
        /// Then, in microseconds of CLOCK_MONOTONIC, so that several real file systems of a machine lose power at once; at once if it is over.
        at_us: Option<u64>,
    },
    /// As long as it is in the command. The seed is for the places of the corruption.
    Fault { fault: DiskFault, seed: u64 },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DiskCommand {
    /// The directory that the disk is mounted over.
    pub directory: PathBuf,
    pub kind: DiskKind,
    /// Larger with each command.
    pub serial: u64,
    /// By the number of the fault.
    pub acts: BTreeMap<u64, DiskAct>,
}

/// What an act came to at the moment when it was first ordered.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum DiskOutcome {
    /// Operations fail or are slow from now on.
    Holds,
    /// The power is off, and who uses the disk was sent SIGKILL; what was lost shows with the next command.
    PowerOff,
    PowerLost(Lost),
    /// Bytes of this file, by its path on the disk, have gone wrong from here on.
    Corrupted {
        file: String,
        offset: u64,
        bytes: u64,
    },
    NothingToCorrupt,
    Failed(String),
}

/// A line of `disk.json.errors`: a process in which a fault has caused an error, or that has read what had gone wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names of the fields say what they are")]
pub struct DiskError {
    pub pid: i32,
    pub fault_id: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DiskAnswer {
    /// Of the command that it has carried out.
    pub serial: u64,
    /// The disk's own; `None` before it has answered.
    pub process: Option<ProcessIdentity>,
    /// By the number of the fault: how many operations went otherwise than they should.
    pub operations: BTreeMap<u64, u64>,
    /// By the number of the fault: what it came to.
    pub outcomes: BTreeMap<u64, DiskOutcome>,
    /// How many syncs of files have succeeded, from the beginning.
    pub syncs: u64,
    /// Why the power is not back, though it should be.
    pub still_off: Option<String>,
}

/// The file in which the disk lists processes with errors, by its command file.
pub fn errors_file(command_file: &Path) -> PathBuf {
    beside(command_file, ".errors")
}

pub(super) fn image_file(command_file: &Path) -> PathBuf {
    beside(command_file, ".ext4")
}
