//! Processes on a host, and the signals that faults send to them.

use serde::{Deserialize, Serialize};

/// Identifies a process despite pid reuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ProcessIdentity {
    /// The pid on the host.
    pub pid: i32,
    /// Start time in clock ticks since boot: field 22 of `/proc/PID/stat`.
    pub start_ticks: u64,
}

impl ProcessIdentity {
    /// Identifies a process of this machine, even a zombie. `None` if there is no such process.
    pub fn of(pid: i32) -> Option<ProcessIdentity> {
        Some(ProcessIdentity { pid, start_ticks: crate::proc::stat(pid)?.starttime })
    }

    /// Identifies this process.
    pub fn of_this_process() -> ProcessIdentity {
        let pid = std::process::id().cast_signed();
        ProcessIdentity::of(pid).unwrap_or(ProcessIdentity { pid, start_ticks: 0 })
    }

    /// Returns whether this machine has the process, if only as a zombie.
    pub fn exists(self) -> bool {
        ProcessIdentity::of(self.pid) == Some(self)
    }
}

/// The state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ProcessState {
    /// Running or sleeping.
    Running,
    /// Stopped by a signal (`T`).
    Stopped,
    /// Exited: missing, a zombie without live threads, or its pid has been reused.
    Gone,
}

/// The signals that faults send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "named after the POSIX signals")]
pub enum Signal {
    Stop,
    Continue,
    Kill,
    Terminate,
}
