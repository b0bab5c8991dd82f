//! [`ErrorKind`]: why a command ends without a verdict. It decides the exit code.

use std::io;

use labrys_checker::CheckError;
use labrys_checker::verdict::UnknownKind;
use labrys_programs::ProgramError;
use labrys_workloads::WorkloadError;
use serde::{Deserialize, Serialize};

use crate::ConfigError;
use crate::interrupt::Interrupted;
use crate::inventory::{Obstacle, Unavailable};

/// Why a command ends without a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorKind {
    /// The arguments or the input are invalid.
    Usage,
    /// The machine, the file system or the system under test has failed.
    Environment,
    /// Like `Environment`, but waiting may help.
    Unavailable(Obstacle),
    /// A signal or a limit has stopped the command, or it needs an option to decide. The verdict is
    /// unknown.
    Undecided(UnknownKind),
}

impl ErrorKind {
    /// Returns the kind of `error`, by the types of its causes.
    pub fn of(error: &anyhow::Error) -> ErrorKind {
        if let Some(Error { kind, .. }) = error.downcast_ref() {
            *kind
        } else if let Some(error) = error.downcast_ref() {
            match error {
                labrys_import::Error::Usage(_) => ErrorKind::Usage,
                labrys_import::Error::Undecided(kind, _) => ErrorKind::Undecided(*kind),
            }
        } else if let Some(Unavailable { obstacle, .. }) = error.downcast_ref() {
            ErrorKind::Unavailable(*obstacle)
        } else if error
            .chain()
            .filter_map(|cause| cause.downcast_ref::<io::Error>())
            .any(|cause| cause.kind() == io::ErrorKind::StorageFull)
        {
            ErrorKind::Unavailable(Obstacle::Unready)
        } else if error.is::<Interrupted>() {
            ErrorKind::Undecided(UnknownKind::Interrupted)
        } else if error.is::<WorkloadError>()
            || error.is::<ConfigError>()
            || error.is::<ProgramError>()
            || matches!(error.downcast_ref(), Some(CheckError::Program(_)))
        {
            ErrorKind::Usage
        } else {
            ErrorKind::Environment
        }
    }

    /// Returns `error` as one of this kind.
    pub fn wrap(self, error: impl Into<anyhow::Error>) -> anyhow::Error {
        Error { kind: self, message: chain(&error.into()) }.into()
    }
}

/// Returns `error` as a usage error.
pub fn usage(error: impl Into<anyhow::Error>) -> anyhow::Error {
    ErrorKind::Usage.wrap(error)
}

/// An error of a known kind, which can be sent to another process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The category of the error, which decides the exit code.
    pub kind: ErrorKind,
    /// What went wrong, where, and how to fix it.
    pub message: String,
}

impl From<anyhow::Error> for Error {
    fn from(error: anyhow::Error) -> Error {
        Error { kind: ErrorKind::of(&error), message: chain(&error) }
    }
}

/// Formats an error as `error: cause: cause`, skipping causes that an outer message already
/// includes.
pub fn chain(error: &anyhow::Error) -> String {
    let mut message = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if message.is_empty() {
            message = cause;
        } else if !message.contains(&cause) {
            message = format!("{message}: {cause}");
        }
    }
    message
}

#[cfg(test)]
mod tests {
    use anyhow::{Context, anyhow};

    use super::*;

    #[test]
    fn a_repeated_cause_is_printed_once() {
        let repeated = anyhow!("Is a directory")
            .context("/tmp: Is a directory")
            .context("reading the history");
        assert_eq!(chain(&repeated), "reading the history: /tmp: Is a directory");
        let distinct: anyhow::Error =
            Err::<(), _>(anyhow!("no space")).context("verdict.json").unwrap_err();
        assert_eq!(chain(&distinct), "verdict.json: no space");
    }
}
