//! Transient errors of remote machines.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Why machines cannot be used at the moment.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Obstacle {
    /// A machine refuses the login, or has a full disk, a port in use or the like. If it has never
    /// worked, it is misconfigured.
    Unready,
    /// A machine does not respond, or was lost during a run.
    Unreachable,
}

/// An error that may go away by itself, so that retrying makes sense.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Unavailable {
    /// What to wait for.
    pub obstacle: Obstacle,
    /// What is wrong, where, and how to fix it.
    pub message: String,
}
