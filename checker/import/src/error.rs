//! [`Error`]: why a history has no verdict.

use labrys_checker::verdict::UnknownKind;

/// Why a history has no verdict.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file or an option is refused.
    #[error(transparent)]
    Usage(anyhow::Error),
    /// A limit was reached, or an option is needed to decide. This counts as an unknown verdict.
    #[error("{1}")]
    Undecided(UnknownKind, String),
}

pub fn usage(error: impl Into<anyhow::Error>) -> anyhow::Error {
    Error::Usage(error.into()).into()
}
