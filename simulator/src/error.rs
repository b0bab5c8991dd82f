//! [`Error`]: why a run could not go on.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

/// Why a run could not go on. A `thread` is a description such as "etcd (thread 12 on 10.0.0.1)".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the messages document the variants")]
pub enum Error {
    #[error("deterministic execution needs an x86-64 processor")]
    Architecture,
    #[error("{thread} used {call}, which cannot be run deterministically")]
    Refused { thread: String, call: String },
    #[error("{thread} is blocked in {call}, which the supervisor cannot wait for")]
    Blocked { thread: String, call: String },
    #[error(
        "{thread} seems to run a copy of its own code, with the simulator's breakpoints. Strip \
         its symbols, so that it gets none"
    )]
    CopiedCode { thread: String },
    #[error("interrupted, and the programs did not end by themselves")]
    Interrupted,
    #[error("all threads wait for each other, and no timer is set")]
    Deadlock,
    #[error("the supervisor failed while {doing}: {detail}")]
    Environment { doing: String, detail: String },
}

/// Adds context to an error of the host, and converts it to [`Error::Environment`].
pub(crate) trait Doing<T> {
    /// Says what the supervisor was doing, e.g. "mounting /proc".
    fn doing(self, doing: &str) -> Result<T, Error>;
}

impl<T, E: Display> Doing<T> for Result<T, E> {
    fn doing(self, doing: &str) -> Result<T, Error> {
        self.map_err(|error| Error::Environment {
            doing: doing.to_owned(),
            detail: error.to_string(),
        })
    }
}
