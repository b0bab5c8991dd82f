//! Errors of machines that may pass.

use serde::{Deserialize, Serialize};

/// Why machines cannot be used at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Obstacle {
    /// One refuses the login, or has a full disk, a port in use or the like. If it has never worked, that is a mistake in the set-up.
    Unready,
    /// One does not answer, or was lost during a run.
    Unreachable,
}

/// An error that waiting may cure.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Unavailable {
    /// What to wait for.
    pub obstacle: Obstacle,
    /// What is wrong, where, and how to fix it.
    pub message: String,
}
