//! The interface through which a run applies and undoes faults.

use std::time::Duration;

use labrys_faults::types::{FaultReport, Request};
use labrys_nemesis::ClientError;

/// A connection to the fault injector: a nemesis process, or the agents on remote machines.
pub trait FaultLink: Send + Sync {
    /// Executes one request and waits for its result.
    fn request(&self, request: Request) -> Result<Vec<FaultReport>, ClientError>;

    /// Returns whether it serves several requests at a time.
    fn is_concurrent(&self) -> bool;

    /// Shuts down gracefully, or by force after `within`.
    fn finish(self: Box<Self>, within: Duration) -> std::io::Result<()>;
}
