//! The errors and warnings from reading a file.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use thiserror::Error;

use crate::diagnostic::visible;
use crate::{Format, Problem, Remedy, Text};

/// A position in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// The file.
    pub file: PathBuf,
    /// The line, from 1.
    pub line: u64,
    /// The column in characters, from 1.
    pub column: u64,
    /// The byte in [`Input::text`](crate::Input::text).
    pub offset: usize,
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}:{}", self.file.display(), self.line, self.column)
    }
}

/// A problem in a file that could still be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The first occurrence of the problem.
    pub location: Location,
    /// The message.
    pub message: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.location, self.message)
    }
}

/// Why a file could not be read.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum ReadError {
    /// An I/O error.
    #[error("cannot read {}: {source}", file.display())]
    Io { file: PathBuf, source: std::io::Error },
    /// The content is in no known format.
    #[error("{}: {message}; the formats are {}", file.display(), Format::names(Format::ALL))]
    UnknownFormat { file: PathBuf, message: String },
    /// Reading would exceed
    /// [`ReadOptions::memory_limit_bytes`](crate::ReadOptions::memory_limit_bytes).
    #[error(
        "{}: reading it needs more than the memory limit of {} MiB. Raise --memory-limit",
        file.display(),
        limit_bytes.div_ceil(1 << 20)
    )]
    TooLarge { file: PathBuf, limit_bytes: usize },
    /// A later version of Labrys has written the file.
    #[error(
        "{}: the history has version {version}, and this Labrys reads only up to version {}. \
         Upgrade Labrys",
        file.display(),
        crate::VERSION
    )]
    NewerVersion { file: PathBuf, version: u32 },
    /// Several recorders have written the file, and none was chosen.
    #[error(
        "{}: {} recorders have each written a part of this file. Choose one, as in --part {}",
        file.display(),
        parts.len(),
        parts[0]
    )]
    SeveralParts { file: PathBuf, parts: Vec<u32> },
    /// Files with different numbers of parts were joined or concatenated.
    #[error(
        "{}: the joined files have different numbers of parts, so it is unknown which were \
         recorded together. Use one recorder in each process, or choose a number with --part",
        file.display()
    )]
    UnmatchedParts { file: PathBuf },
    /// The content violates its format.
    #[error("{location}: {message}")]
    Malformed { location: Location, message: String },
    /// The syntax is right, but a record lacks something, or contradicts itself or another.
    #[error("{location}: {message}")]
    Record { location: Location, message: String, remedy: Option<Remedy> },
    /// The file has fields whose meaning is unknown.
    #[error(
        "{location}: found fields that are not standard: {}",
        fields.iter().take(20).map(visible).collect::<Vec<_>>().join(", ")
    )]
    UnknownFields { location: Location, fields: BTreeSet<Text> },
    /// An event cannot follow the events before it.
    #[error("{location}: {problem}")]
    Inconsistent { location: Location, problem: Problem },
}
