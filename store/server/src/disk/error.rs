//! Why the log or the snapshots of a node cannot be read or written, and what the operator is told.

use std::io;

use labrys_raft::{LogIndex, NodeId};
use thiserror::Error;

/// The files of a node cannot be used. Whatever it was, nothing is acknowledged after it.
#[allow(missing_docs, reason = "the messages say what it is")]
#[derive(Debug, Error)]
pub enum StorageError {
    #[error(
        "the disk is full: cannot {action} {file}: {source}. Nothing more is acknowledged; free some space and start the node again"
    )]
    Full { action: &'static str, file: String, source: io::Error },
    #[error("cannot {action} {file}: {source}")]
    Failed { action: &'static str, file: String, source: io::Error },
    /// `fdatasync` failed.
    #[error(
        "cannot make {file} durable: {source}. What the disk holds is unknown now and a second try would prove nothing, \
         so the node ends"
    )]
    Sync { file: String, source: io::Error },
    #[error("the log has failed before")]
    FailedBefore,
    /// More in one group than a frame can hold.
    #[error("a group of {length} bytes is too large for the log")]
    TooLarge { length: usize },
    /// Data that had been durable is damaged.
    #[error(
        "the log is damaged: {file} at byte {offset}: {detail}, although later records are intact, so this is not a \
         write that was interrupted by a crash. Do not delete the file: the node would forget what it has promised. Restore the \
         data directory from a backup, or remove this node from the cluster, empty its data directory, and add it as \
         a new node"
    )]
    CorruptLog { file: String, offset: u64, detail: String },
    #[error(
        "the log is incomplete: segment {number} is missing, which follows {after}; later segments exist. Restore the data directory from a backup, or \
         remove this node from the cluster, empty its data directory, and add it as a new node"
    )]
    MissingSegment { number: u64, after: String },
    #[error("{file} belongs to node {found}, not to node {expected}: wrong --id or wrong --data-dir")]
    OtherNode { file: String, found: NodeId, expected: NodeId },
    #[error("{file} has format version {found}; this program reads version {supported}")]
    OtherVersion { file: String, found: u32, supported: u32 },
    #[error("the snapshot {file} is damaged: {detail}; it is passed over")]
    DamagedSnapshot { file: String, detail: String },
    /// It is damaged, and the log does not have what it contained.
    #[error(
        "the snapshot {file} is damaged: {detail}, and the log does not reach from an older one to entry {index}. Do not \
         delete the file: the node would forget what it has promised. Restore the data directory from a backup, or remove \
         this node from the cluster, empty its data directory, and add it as a new node"
    )]
    IrreplaceableSnapshot { file: String, detail: String, index: LogIndex },
    /// It is what was written, and this program cannot read it.
    #[error(
        "the snapshot {file} is intact, but of another version of this program: {detail}. Start the version that wrote it, \
         or remove this node from the cluster, empty its data directory, and add it as a new node"
    )]
    UnusableSnapshot { file: String, detail: String },
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl StorageError {
    /// That `action` failed on `file`.
    pub fn of(action: &'static str, file: &str, source: io::Error) -> StorageError {
        let file = file.to_owned();
        if is_full(&source) {
            StorageError::Full { action, file, source }
        } else {
            StorageError::Failed { action, file, source }
        }
    }

    /// That the snapshot in `file` is not what was written.
    pub fn damaged(file: &str, detail: &str) -> StorageError {
        StorageError::DamagedSnapshot { file: file.to_owned(), detail: detail.to_owned() }
    }

    /// That syncing `file` failed. Some file systems find out only then that they are full.
    pub fn of_sync(file: &str, source: io::Error) -> StorageError {
        if is_full(&source) {
            return StorageError::of("sync", file, source);
        }
        StorageError::Sync { file: file.to_owned(), source }
    }
}
