//! Faults of disks, power cuts, and the disks that implement them.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::range::{MAX_DELAY_MS, not_in};

/// A fault of a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DiskFault {
    /// Each sync takes this many milliseconds longer.
    SlowSyncMs(u64),
    /// The disk has no space left.
    Full,
    /// The next sync fails. Later syncs succeed, but do not write its data.
    #[serde(rename = "sync-fails")]
    NextSyncFails,
    /// A bit of a file is flipped.
    FlipBit,
    /// All reads fail.
    ReadsFail,
    /// All writes fail.
    WritesFail,
    /// All syncs fail.
    SyncsFail,
    /// No sync returns until the fault ends.
    SyncsHang,
    /// The next read fails.
    NextReadFails,
    /// The next write fails.
    NextWriteFails,
    /// A file loses its end.
    Truncate,
    /// A lost write: a range of a file reverts to its previous content, or to zeros.
    StaleChunk,
    /// A misdirected write: two ranges of a file change places.
    SwapChunks,
}

impl DiskFault {
    /// Returns whether the fault corrupts data rather than affecting operations.
    pub fn is_corruption(self) -> bool {
        use DiskFault::{FlipBit, StaleChunk, SwapChunks, Truncate};
        matches!(self, FlipBit | Truncate | StaleChunk | SwapChunks)
    }

    /// Returns whether operations only take longer, and none fails.
    pub fn only_delays(self) -> bool {
        matches!(self, DiskFault::SlowSyncMs(_) | DiskFault::SyncsHang)
    }

    pub(super) fn out_of_range(self) -> Option<String> {
        match self {
            DiskFault::SlowSyncMs(ms) => not_in("slow-sync-ms", ms, 1..=MAX_DELAY_MS),
            _ => None,
        }
    }
}

impl fmt::Display for DiskFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            DiskFault::SlowSyncMs(ms) => return write!(formatter, "syncs {ms} ms slower"),
            DiskFault::Full => "full",
            DiskFault::NextSyncFails => "one sync fails",
            DiskFault::FlipBit => "one bit flipped",
            DiskFault::ReadsFail => "reads fail",
            DiskFault::WritesFail => "writes fail",
            DiskFault::SyncsFail => "syncs fail",
            DiskFault::SyncsHang => "syncs hang",
            DiskFault::NextReadFails => "one read fails",
            DiskFault::NextWriteFails => "one write fails",
            DiskFault::Truncate => "one file truncated",
            DiskFault::StaleChunk => "a part of a file as it was before",
            DiskFault::SwapChunks => "two parts of a file swapped",
        })
    }
}

/// What happens at an I/O point.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum PointAction {
    /// The daemon is killed before the operation returns to it.
    Kill,
    /// The daemon is killed, and the disk loses a random part of its unsynced data. A sync at the
    /// point does not complete.
    PowerCut,
    /// The operation fails with `EIO`.
    Error,
    /// The disk stalls for half a second before the operation.
    Delay,
    /// A bit is flipped in one of the files that match the point's path. This happens at once,
    /// without waiting for the daemon to reach the point.
    Corrupt,
}

impl PointAction {
    /// Returns whether the daemon dies.
    pub fn kills(self) -> bool {
        matches!(self, PointAction::Kill | PointAction::PowerCut)
    }
}

impl fmt::Display for PointAction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            PointAction::Kill => "kill",
            PointAction::PowerCut => "power cut",
            PointAction::Error => "error",
            PointAction::Delay => "delay",
            PointAction::Corrupt => "corruption",
        })
    }
}

/// Which unsynced data a power cut loses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PowerLoss {
    /// All unsynced data is lost.
    Everything,
    /// Each file keeps a prefix of its unsynced changes, and the leading sectors of the first
    /// change after that prefix.
    Torn,
    /// Each file keeps a random subset of its unsynced sectors, as if the disk had reordered
    /// writes. The other sectors keep their old content, or read as zeros if they had none.
    #[default]
    Reordered,
}

impl fmt::Display for PowerLoss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            PowerLoss::Everything => "all unsynced lost",
            PowerLoss::Torn => "torn",
            PowerLoss::Reordered => "reordered",
        })
    }
}

/// The result of a power cut. ext4 does not report surviving unsynced changes, so `kept_names` is 0
/// there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Lost {
    /// The files that lost data, relative to the disk's root.
    pub files: Vec<String>,
    /// Unsynced bytes lost.
    pub bytes: u64,
    /// Unsynced directory changes lost.
    pub names: u64,
    /// Unsynced directory changes that survived.
    pub kept_names: u64,
    /// A sentence for each of the first few losses, renames first. ext4 gives none.
    #[serde(default)]
    pub discarded: Vec<String>,
}

/// The implementation of a node's fault-injecting disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DiskKind {
    /// A FUSE file system with the weakest durability that POSIX allows. Supports all disk faults.
    #[default]
    Fuse,
    /// Like [`DiskKind::Fuse`], but a sync also makes names durable up to the last change of its
    /// file, as the journals of ext4 and XFS do.
    Journaled,
    /// A real ext4 on a loop device. Requires root and supports only power cuts.
    Ext4,
}
