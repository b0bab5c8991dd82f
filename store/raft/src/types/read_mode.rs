//! Read modes.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// How a read is served. All modes except `Local` are linearizable.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum ReadMode {
    /// Appends an entry for the read, and serves it when that entry is applied (thesis 6.3). Leader
    /// only.
    Log,
    /// Confirms leadership with one heartbeat round for all pending reads (ReadIndex, thesis 6.4).
    /// Leader only.
    #[default]
    ReadIndex,
    /// Gets a read index from the leader and serves the read locally. Any node that knows a leader.
    Follower,
    /// Serves the read under the leader's lease, which assumes bounded clock drift (thesis 6.4.1).
    /// Falls back to ReadIndex without a valid lease. Leader only.
    Lease,
    /// Serves the read from the local state, which may be arbitrarily stale: **not** linearizable.
    /// Any node.
    Local,
}

impl ReadMode {
    /// All modes, strongest guarantee first.
    pub const ALL: &'static [ReadMode] =
        &[ReadMode::Log, ReadMode::ReadIndex, ReadMode::Follower, ReadMode::Lease, ReadMode::Local];

    /// Returns the command-line name.
    pub fn name(self) -> &'static str {
        match self {
            ReadMode::Log => "log",
            ReadMode::ReadIndex => "read-index",
            ReadMode::Follower => "follower",
            ReadMode::Lease => "lease",
            ReadMode::Local => "local",
        }
    }
}

impl fmt::Display for ReadMode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for ReadMode {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let names = || ReadMode::ALL.iter().map(|mode| mode.name()).collect::<Vec<_>>().join(", ");
        let found = ReadMode::ALL.iter().copied().find(|mode| mode.name() == name);
        found.ok_or_else(|| format!("unknown read mode `{name}`. Read modes: {}", names()))
    }
}
