//! Asks a node's disk where the node has written.

use std::path::Path;

use labrys_faults::types::DiskKind;
use labrys_host::{Host, HostError};

use crate::disk::DiskClient;
use crate::poll::Timeouts;

/// How a node has used its disk since its set-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUse {
    /// Whether it has written to its data directory, other than to a log that the description
    /// names.
    pub data: bool,
    /// Whether it has synced or renamed a file outside that directory. A mere write there is
    /// usually to a log.
    pub outside: bool,
    /// Whether it has written more often than a marker or a PID file takes.
    pub is_frequent: bool,
}

/// Returns how the disk with this command file has been used. `None` if it cannot tell, because it
/// is an ext4 disk or has died. No nemesis may be using the disk.
///
/// # Errors
/// The disk does not respond.
pub fn disk_use(host: &dyn Host, command_file: &Path) -> Result<Option<DiskUse>, HostError> {
    let disk = DiskClient { host, command_file: command_file.to_owned() };
    if disk.command()?.is_none_or(|command| command.kind == DiskKind::Ext4) {
        return Ok(None);
    }
    // A command without changes makes the disk report its counters.
    let answer = disk.change_actions(Timeouts::default(), |_| {})?;
    Ok(answer.map(|answer| DiskUse {
        data: answer.written.data,
        outside: answer.written.outside,
        is_frequent: answer.is_written,
    }))
}
