//! Restarts under the same identity.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The data on which a node restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RestartData {
    /// An empty data directory.
    Empty,
    /// The data that the node had when the fault started.
    Stale,
    /// Its own data, after a graceful shutdown.
    Intact,
    /// Its own data, after a graceful shutdown and a switch to its other version.
    OtherVersion,
}

impl fmt::Display for RestartData {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            RestartData::Empty => "without its data",
            RestartData::Stale => "on old data",
            RestartData::Intact => "gracefully",
            RestartData::OtherVersion => "in its other version",
        })
    }
}
