//! Startup errors and fatal errors.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use crate::client::AddressError;
use crate::disk::StorageError;
use crate::server::data_dir::DataDirError;
use crate::server::failpoints::Reached;

/// A node cannot start.
#[allow(missing_docs, reason = "the error messages document the variants")]
#[derive(Debug, Error)]
pub enum StartError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The configuration is invalid, or the log and the snapshot are inconsistent.
    #[error(transparent)]
    Raft(#[from] labrys_raft::StartError),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("cannot restore {file}: {source}")]
    Backup { file: PathBuf, source: io::Error },
    #[error("cannot {action}: {source}")]
    System { action: &'static str, source: io::Error },
}

/// An error that stops a running node.
#[allow(missing_docs, reason = "the error messages document the variants")]
#[derive(Debug, Error)]
pub enum Fatal {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Failpoint(#[from] Reached),
    #[error("Raft invariant violated: {what}")]
    InvariantBroken { what: String },
    #[error("the {thread} thread panicked; this is a bug")]
    Panicked { thread: &'static str },
    #[error("the gRPC server failed: {detail}")]
    Serve { detail: String },
}
