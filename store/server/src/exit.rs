//! Exit codes. Each cause of an exit has its own code, so that a supervisor need not parse the log.

use std::process::ExitCode;

use crate::disk::StorageError;
use crate::server::data_dir::DataDirError;
use crate::server::failpoints::Reached;
use crate::server::{Fatal, StartError};

/// The exit code of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Stopped by SIGTERM or SIGINT, or the command succeeded.
    Success = 0,
    /// A failure that has no code of its own.
    Other = 1,
    /// Invalid flags, or initial members that differ from those of the node's first start.
    Usage = 2,
    /// Cannot listen: the address is in use or not local.
    Listen = 3,
    /// The data directory is in use, is inaccessible, or belongs to another node or format version.
    DataDir = 4,
    /// The log, a snapshot or a backup is corrupt, incomplete, or in another format version.
    Corrupt = 5,
    /// The disk is full.
    DiskFull = 6,
    /// A disk operation failed, typically `fdatasync`.
    DiskFailed = 7,
    /// A Raft invariant was violated with no defect enabled.
    InvariantBroken = 8,
    /// A thread panicked: a bug.
    Panicked = 9,
    /// The operating system refused a thread, socket or signal handler.
    System = 10,
    /// `ctl`: the operation definitely failed.
    DidNotHappen = 11,
    /// `ctl`: the outcome of the operation is unknown.
    MayHaveHappened = 12,
    /// A failpoint made the process exit, or injected the error that stopped it.
    Failpoint = 14,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

impl From<&StorageError> for Exit {
    fn from(error: &StorageError) -> Exit {
        match error {
            StorageError::Failed { source, .. } | StorageError::Sync { source, .. }
                if source.get_ref().is_some_and(|source| source.is::<Reached>()) =>
            {
                Exit::Failpoint
            }
            StorageError::Database(first) => Exit::from(&**first),
            StorageError::Full { .. } => Exit::DiskFull,
            StorageError::Failed { .. }
            | StorageError::Sync { .. }
            | StorageError::FailedBefore => Exit::DiskFailed,
            StorageError::OtherNode { .. } => Exit::DataDir,
            StorageError::TooLarge { .. } => Exit::Other,
            StorageError::CorruptLog { .. }
            | StorageError::MissingSegment { .. }
            | StorageError::OtherVersion { .. }
            | StorageError::Damaged { .. } => Exit::Corrupt,
        }
    }
}

impl From<&StartError> for Exit {
    fn from(error: &StartError) -> Exit {
        match error {
            StartError::DataDir(DataDirError::Io { source, .. })
                if source.kind() == std::io::ErrorKind::StorageFull =>
            {
                Exit::DiskFull
            }
            StartError::DataDir(DataDirError::OtherMembers { .. }) => Exit::Usage,
            StartError::DataDir(DataDirError::NoLog { .. }) => Exit::Corrupt,
            StartError::DataDir(_) => Exit::DataDir,
            StartError::Storage(error) => Exit::from(error),
            StartError::Raft(labrys_raft::StartError::Inconsistent(_)) => Exit::Corrupt,
            StartError::Raft(_) | StartError::Address(_) => Exit::Usage,
            StartError::Backup { .. } => Exit::Corrupt,
            StartError::System { .. } => Exit::System,
        }
    }
}

impl From<&Fatal> for Exit {
    fn from(fatal: &Fatal) -> Exit {
        match fatal {
            Fatal::Storage(error) => Exit::from(error),
            Fatal::Failpoint(_) => Exit::Failpoint,
            Fatal::InvariantBroken { .. } => Exit::InvariantBroken,
            Fatal::Panicked { .. } => Exit::Panicked,
            Fatal::Serve { .. } => Exit::Other,
        }
    }
}
