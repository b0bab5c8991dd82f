//! Exit codes, which are the same as Jepsen's.

use std::process::ExitCode;

use labrys_checker::verdict::Validity;
use labrys_config::error::{ErrorKind, chain};
use labrys_reports::summary::Colour;

use crate::output::is_terminal;

/// A usage or input error.
pub const USAGE: u8 = 254;
/// The harness or the environment failed.
pub const ENVIRONMENT: u8 = 255;

/// Returns the exit code of a verdict: 0 valid, 1 invalid, 2 unknown.
pub fn of(validity: Validity) -> u8 {
    match validity {
        Validity::Valid => 0,
        Validity::Invalid => 1,
        Validity::Unknown(_) => 2,
    }
}

/// An error that ends a command, and its exit code.
#[derive(Debug)]
pub struct Failure {
    pub code: u8,
    /// Says what went wrong, where, and how to fix it.
    pub error: anyhow::Error,
}

impl Failure {
    /// The arguments or the input are invalid.
    pub fn usage(error: impl Into<anyhow::Error>) -> Failure {
        Failure { code: USAGE, error: error.into() }
    }

    /// The machine, the file system or the system under test failed.
    pub fn environment(error: impl Into<anyhow::Error>) -> Failure {
        Failure { code: ENVIRONMENT, error: error.into() }
    }

    /// Takes the exit code from the kind of `error`.
    pub fn of(error: impl Into<anyhow::Error>) -> Failure {
        let error = error.into();
        let code = match ErrorKind::of(&error) {
            ErrorKind::Usage => USAGE,
            ErrorKind::Environment | ErrorKind::Unavailable(_) => ENVIRONMENT,
            ErrorKind::Undecided(kind) => of(Validity::Unknown(kind)),
        };
        Failure { code, error }
    }

    /// Returns the error with its causes.
    pub fn message(&self) -> String {
        chain(&self.error)
    }

    /// Prints the error on standard error and returns its exit code.
    pub fn report(&self) -> ExitCode {
        eprintln!("labrys: {}", self.message());
        ExitCode::from(self.code)
    }
}

/// Errors are environment failures unless marked as usage errors.
impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure::environment(error)
    }
}

/// The exit code of a command, or its error.
pub type Outcome = Result<u8, Failure>;

/// Enables colours on a terminal, unless `NO_COLOR` is set.
pub fn colour() -> Colour {
    let wanted = is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    if wanted { Colour::Ansi } else { Colour::Never }
}
